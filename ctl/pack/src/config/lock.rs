//! `cluster.lock` beside `cluster.toml`: what has to stay the same from one edition of a configuration to the next.
//!
//! A board keeps its number, whatever is written before it later; a guest keeps the Ethernet addresses that were made
//! for it, even under another name; and editions are counted, so that nobody carries out an older one over a newer. A
//! cluster whose key was there before its lock has none until `hearth apply` makes it: its boards are numbered as they
//! are written.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use cluster_proto::manifest::{MAX_BOARDS, Mac, Name};
use cluster_proto::timing::Timing;
use hearth_common::private::{Access, PartialFile};
use hearth_common::report::Failure;
use serde::Deserialize;

use crate::config::disk_pins::{DiskPins, PinnedDisks};
use crate::config::full_state::comparable_digest;
use crate::config::guest::container::ContainerPin;
use crate::config::pins::{Pin, PinnedSeeds};
use crate::secret;

const ABOUT: &str = "\
# hearth keeps this file beside the cluster's description. Do not edit it, and put it under version control with that.
";

/// What is kept.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
pub struct Lock {
    /// From what guests' Ethernet addresses are made; none: from the cluster's name.
    pub id: Option<String>,
    /// How many different configurations there were.
    #[serde(default)]
    pub edition: u32,
    /// What tells the newest from another.
    #[serde(default)]
    pub digest: String,
    /// The [digest](crate::configuration_digest) of the newest's initial state, which boards report of their packages.
    pub package: Option<String>,
    /// The names of boards and witnesses, by number; empty where one was removed.
    #[serde(default)]
    pub boards: Vec<String>,
    /// The longest `failover_timeout` of all editions that boards may still have, milliseconds; none: the usual one.
    pub patience: Option<u16>,
    /// Guests whose addresses were made for another name.
    #[serde(default)]
    pub names: BTreeMap<String, String>,
    /// Guests whose Ethernet addresses are not derived from `id`, with one address for each NIC: those that the cluster
    /// had when this file was rebuilt, or that a restored guest has brought.
    #[serde(default)]
    pub addresses: BTreeMap<String, Vec<String>>,
    /// What guests with firmware keep.
    #[serde(default)]
    pub machines: BTreeMap<String, Pin>,
    /// The SHA-256 of each guest's cloud-init seeds; `None` if none were ever recorded.
    pub seeds: Option<BTreeMap<String, Vec<String>>>,
    /// The pins of guests' disks; `None` if none were ever recorded.
    pub disks: Option<DiskPins>,
    /// The pins of container guests.
    #[serde(default)]
    pub containers: BTreeMap<String, Vec<ContainerPin>>,
    /// The names that renamed guests have left, and what stands for each in the addresses of its next guest.
    #[serde(default)]
    pub vacated: BTreeMap<String, String>,
    /// The boards that could take no copy when the cluster was last asked about a new guest.
    #[serde(default)]
    pub unusable_boards: Vec<String>,
    /// All other keys, which are written back as they are.
    #[serde(flatten)]
    pub later: BTreeMap<String, toml::Value>,
}

/// Where the lock of `configuration` is.
pub fn path_of(configuration: &Path) -> PathBuf {
    configuration.with_extension("lock")
}

impl Lock {
    /// That of a new cluster.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new() -> Result<Self, String> {
        let mut lock = Self {
            id: Some(format!("{:016x}", secret::random_number()?)),
            ..Self::default()
        };
        lock.set_disk_pins(&DiskPins::new());
        Ok(lock)
    }

    /// Reads the lock of `configuration`, if there is one.
    ///
    /// # Errors
    /// It cannot be read, or was edited.
    pub fn read(configuration: &Path) -> Result<Option<Self>, Failure> {
        let path = path_of(configuration);
        let text = match hearth_common::source::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Failure::file("read", &path, error)),
        };
        let lock: Result<Self, _> = toml::from_str(&text);
        let lock = lock.map_err(|error| error.message().to_string());
        lock.and_then(Self::checked).map(Some).map_err(|why| {
            Failure::Trouble(format!(
                "{} is not as hearth wrote it: {why}. Put it back as it was, from version control or a copy; or remove it while the cluster runs, and `hearth apply` rebuilds it",
                path.display()
            ))
        })
    }

    fn checked(self) -> Result<Self, String> {
        if self.boards.len() > MAX_BOARDS {
            return Err(format!("it names more than {MAX_BOARDS} boards"));
        }
        let mut addresses = self.addresses.values().flatten();
        match addresses.find(|it| it.parse::<Mac>().is_err()) {
            Some(wrong) => Err(format!("\"{wrong}\" is no Ethernet address")),
            None => Ok(self),
        }
    }

    /// Writes it, whole or not at all.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn write(&self, configuration: &Path) -> Result<(), Failure> {
        self.put(configuration, false).map(|_| ())
    }

    /// Writes it where there is none, and gives the one that is there then.
    ///
    /// # Errors
    /// It can be neither written nor read.
    pub fn make(self, configuration: &Path) -> Result<Self, Failure> {
        match self.put(configuration, true)? {
            true => Ok(self),
            // Somebody else made it meanwhile: theirs is the cluster's.
            false => Ok(Self::read(configuration)?.unwrap_or(self)),
        }
    }

    /// Whether it was written: with `new`, only where there is none.
    fn put(&self, configuration: &Path, new: bool) -> Result<bool, Failure> {
        let path = path_of(configuration);
        let mut file = PartialFile::with_access(&path, Access::Public)?;
        file.write(self.text().as_bytes())?;
        match new {
            true => file.finish_new(),
            false => file.finish().map(|()| true),
        }
    }

    /// The file's text. Names hold nothing that TOML minds.
    fn text(&self) -> String {
        let mut text = String::from(ABOUT);
        // A string takes everything.
        if let Some(id) = &self.id {
            let _ = writeln!(text, "id = \"{id}\"");
        }
        let _ = writeln!(text, "edition = {}", self.edition);
        let _ = writeln!(text, "digest = \"{}\"", self.digest);
        if let Some(package) = &self.package {
            let _ = writeln!(text, "package = \"{package}\"");
        }
        let boards: Vec<_> = self.boards.iter().map(|it| format!("\"{it}\"")).collect();
        let _ = writeln!(text, "boards = [{}]", boards.join(", "));
        if let Some(ms) = self.patience {
            let _ = writeln!(text, "patience = {ms}");
        }
        let mut others = self.later.clone();
        if !self.unusable_boards.is_empty() {
            let names = self.unusable_boards.clone();
            others.insert("unusable_boards".into(), names.into());
        }
        if !self.vacated.is_empty() {
            others.insert("vacated".into(), self.vacated.clone().into());
        }
        for (key, value) in others {
            let _ = writeln!(text, "{key} = {value}");
        }
        if !self.names.is_empty() {
            let _ = writeln!(text, "\n[names]");
            for (name, former) in &self.names {
                let _ = writeln!(text, "{name} = \"{former}\"");
            }
        }
        if !self.addresses.is_empty() {
            let _ = writeln!(text, "\n[addresses]");
            for (guest, addresses) in &self.addresses {
                let _ = writeln!(text, "{guest:?} = {addresses:?}");
            }
        }
        if let Some(seeds) = &self.seeds {
            let _ = writeln!(text, "\n[seeds]");
            for (guest, digests) in seeds {
                let _ = writeln!(text, "{guest:?} = {digests:?}");
            }
        }
        if let Some(pins) = &self.disks {
            let _ = writeln!(text, "\n[disks]");
            for (guest, pin) in pins {
                let pin = toml::Value::try_from(pin).expect("pins have only texts and numbers");
                let _ = writeln!(text, "{guest:?} = {pin}");
            }
        }
        for (guest, pins) in &self.containers {
            for pin in pins {
                let keys = toml::to_string(pin).unwrap_or_default();
                let _ = write!(text, "\n[[containers.{guest:?}]]\n{keys}");
            }
        }
        for (guest, pin) in &self.machines {
            let _ = write!(
                text,
                "\n[machines.{guest:?}]\n{}",
                toml::to_string(pin).unwrap_or_default()
            );
        }
        text
    }

    /// Records that a guest's NICs keep these addresses, unless the configuration gives them a `mac`.
    pub fn pin(&mut self, guest: &str, addresses: &[[u8; 6]]) {
        if !addresses.is_empty() {
            let addresses = addresses.iter().map(crate::written).collect();
            self.addresses.insert(guest.into(), addresses);
        }
    }

    /// Records the SHA-256 of these guests' cloud-init seeds. From then on, a guest without an entry has no seed.
    pub fn pin_cloud_seeds(&mut self, seeds: BTreeMap<String, Vec<String>>) {
        self.seeds.get_or_insert_default().extend(seeds);
    }

    /// Records that no guest has a cloud-init seed.
    pub fn clear_cloud_seeds(&mut self) {
        self.seeds = Some(BTreeMap::new());
    }

    /// The pins of container guests, by name. A guest with pending changes has two, of which the newer comes first.
    pub fn containers(&self) -> BTreeMap<String, Vec<ContainerPin>> {
        self.containers.clone()
    }

    /// Replaces the pins of all container guests.
    pub fn set_containers(&mut self, pins: &BTreeMap<String, Vec<ContainerPin>>) {
        self.containers.clone_from(pins);
    }

    /// The pins of the guests' disks; `None` if none were ever recorded, so that any guest may be an existing one.
    pub fn disk_pins(&self) -> Option<DiskPins> {
        self.disks.clone()
    }

    /// Replaces the pins of all guests' disks. From then on, a guest without one is new.
    pub fn set_disk_pins(&mut self, pins: &DiskPins) {
        self.disks = Some(pins.clone());
    }

    /// What is known of the disks of a guest, which may have had a `former` name.
    pub(crate) fn pinned_disks(&self, name: Option<&Name>, former: Option<&Name>) -> PinnedDisks {
        let Some(pins) = &self.disks else {
            return PinnedDisks::Unrecorded;
        };
        let mut names = self.pin_names(name, former);
        let pin = names.find_map(|it| pins.get(it.as_str()).cloned());
        PinnedDisks::Recorded(pin.unwrap_or_default())
    }

    /// Records the boards that do not count for the default number of copies.
    pub fn set_unusable_boards(&mut self, names: Vec<String>) {
        self.unusable_boards = names;
    }

    pub(crate) fn is_unusable_board(&self, name: &Name) -> bool {
        self.unusable_boards.iter().any(|it| it == name.as_str())
    }

    /// The seeds of a guest that has a pin, and may have had a `former` name.
    pub(crate) fn pinned_seeds(&self, name: Option<&Name>, former: Option<&Name>) -> PinnedSeeds {
        let Some(seeds) = &self.seeds else {
            return PinnedSeeds::Unrecorded;
        };
        let digests = self
            .pin_names(name, former)
            .find_map(|it| seeds.get(it.as_str()).cloned());
        PinnedSeeds::Recorded(digests.unwrap_or_default())
    }

    /// The numbers of these boards and witnesses: those that they have, and for a new one the first that nobody had, or
    /// else that nobody has. None where there are too many.
    pub fn numbers(&self, names: &[Option<&Name>]) -> Vec<Option<u8>> {
        let never_used = self.boards.len()..MAX_BOARDS;
        let removed = (0..self.boards.len()).filter(|at| self.boards[*at].is_empty());
        let mut free = never_used.chain(removed);
        let known = |name: &Name| self.boards.iter().position(|it| it == name.as_str());
        let number = |name: &Option<&Name>| {
            let index = name.and_then(known).or_else(|| free.next())?;
            // There are at most 16.
            index.try_into().ok()
        };
        names.iter().map(number).collect()
    }

    /// Gives the board called `name` another number, so that its former one is nobody's.
    ///
    /// # Errors
    /// There is no such board, or no number left.
    pub fn renumber(&mut self, name: &str) -> Result<(), String> {
        let at = self.boards.iter().position(|it| it == name);
        let at = at.ok_or_else(|| format!("the cluster has no board {name}"))?;
        if self.boards.len() == MAX_BOARDS {
            let free = self.boards.iter().position(String::is_empty);
            let free = free.ok_or("all numbers of boards are taken: remove one first")?;
            self.boards.swap(at, free);
        } else {
            let name = core::mem::take(&mut self.boards[at]);
            self.boards.push(name);
        }
        Ok(())
    }

    /// How patient the cluster may be, whatever the newest configuration says.
    pub fn pace(&self) -> Timing {
        self.patience.and_then(Timing::new).unwrap_or_default()
    }

    /// Takes note that boards may be as patient as that, or as before.
    pub fn allow(&mut self, pace: Timing) {
        let longest = pace.max(self.pace());
        self.patience = (longest != Timing::DEFAULT).then_some(longest.milliseconds());
    }

    /// The names under which to look for what a guest keeps. Until a rename is recorded, an entry under the new name
    /// may be that of a guest that was removed.
    pub(crate) fn pin_names<'a>(
        &self,
        name: Option<&'a Name>,
        former: Option<&'a Name>,
    ) -> impl Iterator<Item = &'a Name> {
        let is_recorded = name.is_some_and(|it| self.names.contains_key(it.as_str()));
        let names = if is_recorded {
            [name, former]
        } else {
            [former, name]
        };
        names.into_iter().flatten()
    }

    /// For which name a guest's addresses are made.
    pub fn seed<'a>(&'a self, guest: &'a str) -> &'a str {
        let first = self.names.get(guest).or(self.vacated.get(guest));
        first.map_or(guest, String::as_str)
    }

    /// Records that a guest gets another name, and that its table spells out its addresses and UUID from now on. The
    /// next guest with the `old` name gets others.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn rename_guest(&mut self, old: &str, new: &str) -> Result<(), String> {
        for name in [old, new] {
            self.names.remove(name);
            self.addresses.remove(name);
        }
        rename(&mut self.containers, old, new);
        rename(&mut self.machines, old, new);
        if let Some(pins) = &mut self.disks {
            rename(pins, old, new);
        }
        if let Some(seeds) = &mut self.seeds {
            rename(seeds, old, new);
        }
        // No guest's name has a dot.
        let substitute = format!("{old}.{:016x}", secret::random_number()?);
        self.vacated.insert(old.into(), substitute);
        Ok(())
    }

    /// What boards that were packed from the newest edition say of their package, if that is known.
    pub fn package(&self) -> Option<u64> {
        comparable_digest(self.package.as_ref()?)
    }

    /// Takes note of an edition that is told from others by `digest`. Returns whether it is a new one.
    pub fn follow(&mut self, digest: String, boards: Vec<String>) -> bool {
        let new = self.digest != digest;
        self.edition += u32::from(new);
        (self.digest, self.boards) = (digest, boards);
        new
    }
}

/// Gives `new` the entry of `old`, or none if that has none.
fn rename<T>(entries: &mut BTreeMap<String, T>, old: &str, new: &str) {
    entries.remove(new);
    if let Some(entry) = entries.remove(old) {
        entries.insert(new.into(), entry);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    #[test]
    fn a_lock_is_read_as_it_was_written_and_made_once() {
        let folder = tempfile::tempdir().unwrap();
        let configuration = folder.path().join("cluster.toml");
        assert_eq!(Lock::read(&configuration).unwrap(), None);
        let mut lock = Lock::new().unwrap().make(&configuration).unwrap();
        let other = Lock::new().unwrap().make(&configuration).unwrap();
        assert_eq!(other, lock, "the first one counts");
        assert!(lock.follow("12ab".into(), vec!["alpha".into(), String::new()]));
        assert!(!lock.follow("12ab".into(), lock.boards.clone()));
        lock.names.insert("shop".into(), "web".into());
        lock.pin("db", &[[2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]]);
        lock.pin_cloud_seeds([("db".into(), vec!["12".into(), "34".into()])].into());
        lock.allow(Timing::new(900).unwrap());
        lock.allow(Timing::DEFAULT);
        assert_eq!(lock.pace().milliseconds(), 900);
        lock.write(&configuration).unwrap();
        assert_eq!(Lock::read(&configuration).unwrap(), Some(lock.clone()));
        // What a later tool has added outlives this one.
        let path = path_of(&configuration);
        let later = format!("shape = {{ sides = 3 }}\nage = 7\n{}", lock.text());
        fs::write(&path, later).unwrap();
        Lock::read(&configuration)
            .unwrap()
            .unwrap()
            .write(&configuration)
            .unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("\nage = 7\n") && text.contains("shape = { sides = 3 }"));
        lock.write(&configuration).unwrap();
        assert_eq!(
            (lock.edition, lock.seed("shop"), lock.seed("db")),
            (1, "web", "db")
        );
        fs::write(path_of(&configuration), "edition = \"many\"\n").unwrap();
        assert!(Lock::read(&configuration).is_err());
        fs::write(path_of(&configuration), "addresses.db = [\"02:00\"]\n").unwrap();
        assert!(Lock::read(&configuration).is_err());
    }

    #[test]
    fn only_a_package_digest_of_this_protocol_version_counts() {
        let package = |digest: String| {
            let lock = Lock {
                package: Some(digest),
                ..Lock::default()
            };
            lock.package()
        };
        let state = Box::new(crate::FullClusterState::new());
        let digest = state.checksum();
        assert_eq!(package(crate::configuration_digest(&state)), Some(digest));
        assert_eq!(package(format!("{digest:016x}")), None);
    }

    #[test]
    fn who_has_a_number_keeps_it_and_new_ones_take_none_that_was_used() {
        let lock = Lock {
            boards: ["alpha", "", "desk"].map(String::from).to_vec(),
            ..Lock::default()
        };
        let [alpha, gamma, delta, desk] = ["alpha", "gamma", "delta", "desk"].map(name);
        let names = [Some(&alpha), Some(&gamma), Some(&delta), None, Some(&desk)];
        assert_eq!(
            lock.numbers(&names),
            [Some(0), Some(3), Some(4), Some(5), Some(2)]
        );
        let full = Lock {
            boards: (0..16)
                .map(|at| {
                    if at == 5 {
                        String::new()
                    } else {
                        format!("b{at}")
                    }
                })
                .collect(),
            ..Lock::default()
        };
        assert_eq!(full.numbers(&[Some(&gamma), Some(&delta)]), [Some(5), None]);
        let (mut lock, mut full) = (lock, full);
        lock.renumber("alpha").unwrap();
        assert_eq!(lock.boards, ["", "", "desk", "alpha"]);
        full.renumber("b3").unwrap();
        assert_eq!(
            (full.boards[3].as_str(), full.boards[5].as_str()),
            ("", "b3")
        );
        assert!(lock.renumber("gamma").is_err());
    }
}
