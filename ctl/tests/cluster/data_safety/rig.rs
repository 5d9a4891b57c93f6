//! Runs one row of the table on a cluster of its own.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use cluster_proto::state::types::{Class, Manager, Phase, Service, Wanted};
use el2_hyp::record::header::{Header, VERSIONS};
use el2_hyp::record::{Decoder, Section};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::fleet::{Fleet, volume_with};
use super::{Row, Step};
use crate::NAMES;
use crate::boards::command;

/// The cluster from which every row starts. `db.hearth` is a saved `db` of another cluster.
pub const CLUSTER: &str = "\
[cluster]
name = 'home'
failover_timeout = '1500ms'
[[board]]
name = 'alpha'
address = '10.7.0.1/24'
[[board]]
name = 'beta'
address = '10.7.0.2/24'
[[board]]
name = 'gamma'
address = '10.7.0.3/24'
[[guest]]
name = 'db'
memory = 16
kernel = 'count.elf'
[[guest.nic]]
[[guest.disk]]
image = 'seed.img'
volume = 'data'
size = 4
copies = 2
[[guest]]
name = 'files'
memory = 32
kernel = 'kernel'
board = 'gamma'
[[guest.nic]]
[[guest.disk]]
image = 'seed.img'
volume = 'store'
copies = 1
# end
";

pub struct Rig {
    fleet: Fleet,
    /// Stands in for boards and witnesses that are configured and never switched on.
    nobody: UdpSocket,
    /// Ethernet addresses are random, so the inventory numbers them in the order in which they appear.
    addresses: RefCell<Vec<[u8; 6]>>,
}

pub fn run(row: &Row) {
    let rig = Rig::start(row);
    let before = rig.inventory();
    row.steps.iter().for_each(|step| rig.take(step));
    let expected: BTreeSet<_> = row.changes.iter().map(ToString::to_string).collect();
    rig.fleet.eventually(|| {
        let found = differences(&before, &rig.inventory());
        (found != expected).then(|| format!("expected {expected:#?}, found {found:#?}"))
    });
}

/// The entries that are new or have changed, and "KEY: gone" for those that are gone.
fn differences(before: &BTreeSet<String>, after: &BTreeSet<String>) -> BTreeSet<String> {
    let key = |entry: &String| entry.split(':').next().unwrap().to_string();
    let keys: BTreeSet<_> = after.iter().map(key).collect();
    let gone = before.iter().map(key).filter(|it| !keys.contains(it));
    let gone = gone.map(|key| format!("{key}: gone"));
    after.difference(before).cloned().chain(gone).collect()
}

/// Writes the files that the configuration and the rows name, and returns the class of the board that saved `db`.
pub fn write_files(folder: &Path) -> Class {
    let release = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../tests/releases/d9584c5");
    fs::copy(release.join("count.elf"), folder.join("count.elf")).unwrap();
    fs::write(folder.join("kernel"), vec![1; 5_000]).unwrap();
    fs::write(folder.join("seed.img"), volume_with("seed")).unwrap();
    let mut image = [0; 128];
    image[56..60].copy_from_slice(b"ARM\x64");
    image[64] = 1;
    image[80..84].copy_from_slice(b"PROT");
    image[84] = cluster_proto::wire::frame::VERSION;
    fs::write(folder.join("hearth.img"), image).unwrap();
    let mut xz = Command::new("xz");
    let saved = xz.arg("-dc").arg(release.join("count.hearth.xz")).output();
    let saved = saved.expect("xz is installed").stdout;
    fs::write(folder.join("db.hearth"), &saved).unwrap();
    let first = Section::read(&saved, 0).unwrap().unwrap();
    let header = Header::from_record(&mut Decoder::new(first.payload)).unwrap();
    Class {
        processor: header.identity.midr as u32,
        features: header.identity.features(),
        gic: header.gic.number(),
        priorities: header.priority_registers,
        frequency: header.frequency,
        format: VERSIONS,
    }
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// The indented lines of an output, which begin with the plan.
fn indented(bytes: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    let lines = text.lines().filter(|line| line.starts_with("  "));
    lines.map(Into::into).collect()
}

fn check(line: &str, output: &Output, code: i32, says: &str) {
    let text = text(output);
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    assert!(text.contains(says), "{line} does not say {says:?}: {text}");
}

impl Rig {
    fn start(row: &Row) -> Self {
        let rig = Self {
            fleet: match row.steps[0] {
                Step::Scripted => Fleet::scripted(),
                _ => Fleet::real(),
            },
            nobody: UdpSocket::bind("127.0.0.1:0").unwrap(),
            addresses: RefCell::default(),
        };
        rig.wait_until_well();
        rig
    }

    fn path(&self, file: &str) -> PathBuf {
        self.fleet.folder().join(file)
    }

    fn wait_until_well(&self) {
        self.fleet.eventually(|| {
            let output = self.command("status --check").output().unwrap();
            (!output.status.success()).then(|| text(&output))
        });
    }

    /// All data and identities: the first word and size of each volume and snapshot, each board's number, and each
    /// guest's state, Ethernet address and volumes, and the IPv4 addresses of guests and services. Members have no
    /// identity, so a group has only their number.
    pub fn inventory(&self) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for board in NAMES {
            let listing = self.fleet.listing(board).into_iter();
            all.extend(listing.map(|(name, holds)| format!("{board}/{name}: {holds}")));
        }
        let state = self.fleet.state();
        all.extend(
            state
                .boards()
                .map(|(id, it)| format!("{}: board {}", it.name, id.0)),
        );
        for (_, it) in state.groups() {
            all.insert(format!(
                "group {}: {} members",
                it.spec.name,
                it.members.len()
            ));
        }
        for (_, Service { spec, .. }) in state.services() {
            let (address, mac) = (Ipv4Addr::from(spec.address), self.number_of(spec.mac));
            all.insert(format!("service {}: address {mac}, {address}", spec.name));
        }
        let has_identity = |id| state.manager(id) != Manager::Group;
        for (id, _, guest) in state.guests().filter(|it| has_identity(it.0)) {
            let phase = match (guest.wanted, guest.phase) {
                (_, Phase::Running) => "runs",
                (Wanted::Stopped, Phase::Unowned) => "stopped",
                _ => "waits",
            };
            let mut entry = format!("{}: {phase}", guest.name);
            let definition = state.definition(id);
            if let Some(mac) = definition.macs().next() {
                entry += &format!(", address {}", self.number_of(mac));
            }
            for configured in definition.nics.iter().flat_map(|it| &it.address) {
                entry += &format!(", {}", Ipv4Addr::from(configured.address));
            }
            for volume in definition.stored() {
                entry += &format!(", {}", volume.name);
            }
            all.insert(entry);
        }
        all
    }

    fn number_of(&self, address: [u8; 6]) -> usize {
        let mut seen = self.addresses.borrow_mut();
        if !seen.contains(&address) {
            seen.push(address);
        }
        seen.iter().position(|it| *it == address).unwrap() + 1
    }

    /// `hearth` with these words. Every configured board and witness is at a socket of this test.
    fn command(&self, line: &str) -> Command {
        let mut hearth = command(self.fleet.folder(), &line.split(' ').collect::<Vec<_>>());
        let configuration = fs::read_to_string(self.path("cluster.toml")).unwrap_or_default();
        let tables = configuration.split("[[").filter_map(|table| {
            let name = |heading| table.strip_prefix(heading)?.split('\'').nth(1);
            name("board]]").or_else(|| name("witness]]"))
        });
        for name in tables {
            let at = NAMES.iter().position(|it| *it == name);
            let nobody = self.nobody.local_addr().unwrap();
            let at = at.map_or(nobody, |at| self.fleet.address(at));
            hearth.arg(format!("--at={name}={at}"));
        }
        hearth
    }

    fn run(&self, line: &str, code: i32, says: &str) -> Output {
        let output = self.command(line).output().unwrap();
        check(line, &output, code, says);
        output
    }

    /// Does something that must leave the inventory and the lock as they are.
    fn harmless<T>(&self, line: &str, act: impl FnOnce() -> T) -> T {
        let lock = || fs::read_to_string(self.path("cluster.lock")).ok();
        // A guest may be failing over meanwhile.
        let steady = || -> BTreeSet<_> {
            let entries = self.inventory().into_iter();
            entries.map(|it| it.replace(": waits", ": runs")).collect()
        };
        let (before, kept) = (steady(), lock());
        let result = act();
        let changed = differences(&before, &steady());
        assert!(changed.is_empty(), "{line} has changed {changed:#?}");
        assert!(
            kept.is_none() || kept == lock(),
            "{line} has changed the lock"
        );
        result
    }

    fn asks(&self, line: &str, code: i32, says: &str) {
        let asked = self.harmless(line, || self.run(line, 3, "cannot ask without a terminal"));
        let plan = indented(&asked.stderr);
        assert!(
            plan.concat().contains(says),
            "{line}: no {says:?} in {plan:#?}"
        );
        if line.starts_with("apply") || line.starts_with("upgrade") {
            let line = format!("{line} --dry-run");
            let shown = self.harmless(&line, || self.run(&line, 0, "nothing was changed"));
            assert!(
                indented(&shown.stdout).starts_with(&plan),
                "{}",
                text(&shown)
            );
        }
        let done = self.run(&format!("{line} --yes"), code, "");
        assert!(indented(&done.stderr).starts_with(&plan), "{}", text(&done));
        if line == "apply --restart" {
            self.run(line, 0, "");
        }
    }

    fn interrupt(&self, line: &str) {
        let is_filling = |board: &&str| self.fleet.is_filling(board);
        self.fleet.stall(true);
        let mut hearth = self.command(line);
        let child = hearth
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let child = child.spawn().unwrap();
        self.fleet.eventually(|| {
            (!NAMES.iter().any(is_filling)).then(|| format!("{line} fills no volume"))
        });
        kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
        check(line, &child.wait_with_output().unwrap(), 3, "cancelled");
        self.fleet.stall(false);
    }

    fn power(&self, board: &str, on: bool) {
        self.fleet.power(board, on);
        self.fleet.eventually(|| {
            let state = self.fleet.state();
            let is_in = state
                .boards()
                .any(|it| it.1.name == board && it.1.tenure.0 != 0);
            (is_in != on).then(|| format!("the cluster has not noticed that of {board}"))
        });
    }

    fn take(&self, step: &Step) {
        let (fleet, path) = (&self.fleet, |file| self.path(file));
        match *step {
            Step::Edit(old, new) => {
                let text = fs::read_to_string(path("cluster.toml")).unwrap();
                assert!(text.contains(old), "there is no {old:?} to edit");
                fs::write(path("cluster.toml"), text.replacen(old, new, 1)).unwrap();
            }
            Step::Write(file, text) => fs::write(path(file), text).unwrap(),
            Step::Copy(from, to) => _ = fs::copy(path(from), path(to)).unwrap(),
            Step::Lose(file) => fs::remove_file(path(file)).unwrap(),
            Step::Put(board, name, word) => fleet.put(board, name, word),
            Step::Scripted => {}
            Step::Template => {
                fs::write(path("base.img"), volume_with("base")).unwrap();
                self.run("image add base base.img", 0, "");
            }
            Step::Archive(file) => test_images::Image::tiny(file).write_archive(&path(file)),
            Step::Writes(guest, word) => fleet.whole().with(move |it| {
                it.write(guest, 0, format!("{word:\0<512}").as_bytes());
            }),
            Step::Wipe(board) => fleet.wipe(board),
            Step::Plug(board) => fleet.plug(board),
            Step::Off(board) => self.power(board, false),
            Step::On(board) => self.power(board, true),
            Step::Idle => fleet.script().idle(),
            Step::Await(entry) => self.fleet.eventually(|| {
                let all = self.inventory();
                (!all.contains(entry)).then(|| format!("no {entry:?} in {all:#?}"))
            }),
            Step::Well => self.wait_until_well(),
            Step::Run(line, says) => _ = self.run(line, 0, says),
            Step::Refused(line, code, says) => {
                _ = self.harmless(line, || self.run(line, code, says))
            }
            Step::Asks(line, code, says) => self.asks(line, code, says),
            Step::Interrupted(line) => self.harmless(line, || self.interrupt(line)),
            Step::Offline(line, code, says) => {
                let words: Vec<_> = line.split(' ').collect();
                check(
                    line,
                    &command(fleet.folder(), &words).output().unwrap(),
                    code,
                    says,
                );
            }
        }
    }
}
