//! The backups in a repository, as restic's snapshots and their tags describe them.

mod moved;
pub(super) mod renamed;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::words::listed;
use hearth_client::{Code, Environment, Error, Result};
use hearth_pack::backup::Retention;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::renamed::FormerName;
use super::restic::Restic;

/// The tag of all snapshots that Hearth makes. It leaves others alone.
const OWN_TAG: &str = "hearth";
/// The tag that a snapshot gets last, once every file is accounted for.
pub const COMPLETE_TAG: &str = "complete";

/// A complete backup of a guest, or of the site's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// The guest's name; absent for the site's groups, services and configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guest: Option<String>,
    /// Counts the backups under that name from 1. It gives their order, whatever the clock has done.
    pub number: u32,
    /// The number of the first backup of the same guest. An earlier guest of that name has another.
    pub series: u32,
    /// The moment that it holds, in seconds since 1970.
    pub time: u64,
    /// The size of its volumes' and images' segments that are not all zeros.
    pub data_bytes: u64,
    /// True if the guest's file systems were frozen for it.
    pub frozen: bool,
    /// The name of the cluster that made it.
    pub cluster: String,
    /// Where it is.
    pub repository: String,
    /// The ID of restic's snapshot.
    pub id: String,
    /// True if Kubernetes had stopped the guest, to move it to another cluster.
    #[serde(skip)]
    pub(super) held: bool,
    /// The guest's move count, which orders its backups across clusters; 0 if it had none.
    #[serde(skip)]
    pub(super) moves: u32,
    /// The ID of the volumes' snapshot that was read; for a site, a digest of what it holds.
    #[serde(skip)]
    pub(super) source: u64,
    /// For a pass that can be continued, its number from 1; otherwise 0.
    #[serde(skip)]
    pub(super) pass: u32,
    /// The public tag of the cluster's key.
    #[serde(skip)]
    pub(super) key_tag: u32,
    /// The guest's retention, if it had settings of its own. It still counts when its table is gone.
    #[serde(skip)]
    pub(super) keep: Option<Retention>,
    /// The names that the guest has given up since, the one in the backup's files first.
    #[serde(skip)]
    pub(super) former_names: Vec<FormerName>,
}

impl Backup {
    /// True if it is the last backup of a guest whose record at the cluster says `succeeded_at`.
    pub(super) fn is_recorded_as(&self, succeeded_at: u32) -> bool {
        record_time(self.time) == succeeded_at
    }

    /// Orders the backups and passes of one guest by how far they have come.
    pub(super) fn progress(&self) -> impl Ord + use<> {
        (self.time, self.number, self.pass == 0, self.pass)
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp::from_second(self.time.cast_signed()).unwrap_or_default()
    }

    /// The arguments that give restic's snapshot these properties.
    pub(super) fn arguments(&self) -> Vec<String> {
        let subject = self.guest.as_ref().map(|it| format!("guest={it}"));
        let mut tags = format!(
            "{OWN_TAG},{},number={},series={},source={:016x},bytes={}",
            subject.as_deref().unwrap_or("site"),
            self.number,
            self.series,
            self.source,
            self.data_bytes
        );
        tags += &format!(",key={:08x}", self.key_tag);
        if let Some(it) = self.keep {
            tags += &format!(
                ",keep={}-{}-{}-{}",
                it.last, it.daily, it.weekly, it.monthly
            );
        }
        if self.frozen {
            tags += ",frozen";
        }
        if self.held {
            tags += ",held";
        }
        if self.pass > 0 {
            tags += &format!(",pass={}", self.pass);
        }
        if self.moves > 0 {
            tags += &format!(",moves={}", self.moves);
        }
        vec![
            format!("--host={}", self.cluster),
            format!("--tag={tags}"),
            format!("--time={}", self.timestamp().strftime("%F %T")),
        ]
    }
}

/// A time in seconds since 1970, as a guest's record in the cluster state has it.
pub fn record_time(seconds: u64) -> u32 {
    u32::try_from(seconds).unwrap_or(u32::MAX)
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.guest.as_deref().unwrap_or("the site");
        write!(f, "backup {} of {subject}", self.number)
    }
}

/// Which of a guest's backups is meant. The default is the newest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Selection {
    /// The backup with this number.
    pub number: Option<u32>,
    /// The newest one from before this time, in seconds since 1970.
    pub before: Option<u64>,
}

/// A line of `restic snapshots --json`.
#[derive(Deserialize)]
struct Snapshot {
    id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl Snapshot {
    fn has(&self, tag: &str) -> bool {
        self.tags.iter().any(|it| it == tag)
    }

    fn values(&self, key: &'static str) -> impl Iterator<Item = &str> {
        let tags = self.tags.iter();
        tags.filter_map(move |it| it.strip_prefix(key)?.strip_prefix('='))
    }

    fn value(&self, key: &'static str) -> Option<&str> {
        self.values(key).next()
    }

    fn to_backup(&self, repository: &str) -> Option<Backup> {
        let is_name = |it: &&str| storage::VolumeName::new(it).is_some();
        let guest = self.value("guest").filter(is_name);
        let is_id = !self.id.is_empty() && self.id.bytes().all(|it| it.is_ascii_hexdigit());
        let is_own = self.has(OWN_TAG) && is_name(&self.hostname.as_str());
        if !is_own || !is_id || guest.is_some() == self.has("site") {
            return None;
        }
        let time: Timestamp = self.time.parse().ok()?;
        let backup = Backup {
            guest: guest.map(String::from),
            number: self.value("number")?.parse().ok()?,
            series: self.value("series")?.parse().ok()?,
            time: u64::try_from(time.as_second()).ok()?,
            data_bytes: self.value("bytes")?.parse().ok()?,
            frozen: self.has("frozen"),
            held: self.has("held"),
            moves: self.value("moves").map_or(Ok(0), str::parse).ok()?,
            pass: self.value("pass").map_or(Ok(0), str::parse).ok()?,
            cluster: self.hostname.clone(),
            repository: repository.into(),
            id: self.id.clone(),
            key_tag: u32::from_str_radix(self.value("key")?, 16).ok()?,
            keep: self.value("keep").and_then(parse_retention),
            source: u64::from_str_radix(self.value("source")?, 16).ok()?,
            former_names: Vec::new(),
        };
        self.values(renamed::TAG).try_fold(backup, Backup::renamed)
    }
}

fn parse_retention(text: &str) -> Option<Retention> {
    let numbers: Vec<u32> = text
        .split('-')
        .map(|it| it.parse().ok())
        .collect::<Option<_>>()?;
    let [last, daily, weekly, monthly] = numbers.try_into().ok()?;
    Some(Retention {
        last: last.max(1),
        daily,
        weekly,
        monthly,
    })
}

/// What one or more repositories hold.
#[derive(Clone, Default)]
pub struct Catalog {
    /// By guest, and then oldest first.
    pub complete: Vec<Backup>,
    /// The passes of backups that are in flight, or have failed.
    pub partial: Vec<Backup>,
    /// The complete backups of the other clusters, once one is chosen.
    foreign: Vec<Backup>,
    /// restic's warnings about the snapshots that it cannot read. Any of them may be the newest backup.
    pub unreadable: Vec<String>,
}

impl Catalog {
    /// Adds the snapshots of a repository.
    pub fn read(&mut self, restic: &Restic) -> Result<()> {
        let list = || {
            let ended = restic.run_in(
                None,
                &["snapshots", "--json", "--no-lock", "--tag", OWN_TAG],
            );
            let warnings = ended
                .errors
                .lines()
                .filter(|it| it.contains("load snapshot"));
            let warnings = Vec::from_iter(warnings.map(|it| it.replace(char::is_control, " ")));
            ended.output.map(|output| (output, warnings))
        };
        // A snapshot that another program removes meanwhile causes a warning too, but only once.
        let (output, warnings) = match list()? {
            (_, warnings) if !warnings.is_empty() => list()?,
            listed => listed,
        };
        self.unreadable.extend(warnings);
        let snapshots: Option<Vec<Snapshot>> = serde_json::from_slice(&output)
            .map_err(|why| Code::Failed.error(format!("cannot read restic's list: {why}")))?;
        for snapshot in snapshots.unwrap_or_default() {
            let list = match snapshot.has(COMPLETE_TAG) {
                true => &mut self.complete,
                false => &mut self.partial,
            };
            list.extend(snapshot.to_backup(&restic.config.location));
        }
        self.complete
            .sort_by_key(|it| (it.guest.clone(), it.number, it.time));
        Ok(())
    }

    /// Says that some snapshots cannot be read, if that is so.
    pub fn unreadable_warning(&self) -> Option<String> {
        let (first, count) = (self.unreadable.first()?, self.unreadable.len());
        Some(format!(
            "restic cannot read {count} of its snapshots ({first}), so a newer backup may be missing"
        ))
    }

    /// Refuses to call `chosen` the newest backup while a snapshot cannot be read. A choice that the operator has made
    /// gets a warning instead.
    pub fn check_is_newest(
        &self,
        chosen: &Backup,
        selection: &Selection,
        environment: &Environment,
    ) -> Result<()> {
        let option = match chosen.guest {
            Some(_) => format!("--number {}", chosen.number),
            None => "--before 0s".into(),
        };
        match self.unreadable_warning() {
            Some(warning) if *selection == Selection::default() => Err(Code::Damaged.error(text!(
                "{warning}. `{option}` restores {chosen} ({}) all the same. {REPAIR_ADVICE}",
                environment.clock.format(chosen.time * 1000)
            ))),
            warning => {
                environment.notes(warning.filter(|_| selection.number.is_none()));
                Ok(())
            }
        }
    }

    /// Leaves only what that cluster has made.
    pub fn retain_cluster(&mut self, cluster: &str) {
        let foreign = self.complete.extract_if(.., |it| it.cluster != cluster);
        self.foreign.extend(foreign);
        self.partial.retain(|it| it.cluster == cluster);
    }

    /// The names of the clusters that have backups here.
    pub fn clusters(&self) -> Vec<String> {
        Vec::from_iter(BTreeSet::from_iter(
            self.complete.iter().map(|it| it.cluster.clone()),
        ))
    }

    /// The backups of a guest, or with `None` those of the site, oldest first.
    pub fn of<'a>(&'a self, guest: Option<&'a str>) -> impl DoubleEndedIterator<Item = &'a Backup> {
        let all = self.complete.iter();
        all.filter(move |it| it.guest.as_deref() == guest)
    }

    /// True if the backup that `pass` belongs to, or a later one, is complete.
    pub fn is_overtaken(&self, pass: &Backup) -> bool {
        let mut complete = self.of(pass.guest.as_deref());
        complete.any(|it| it.repository == pass.repository && it.number >= pass.number)
    }

    /// The passes that can be continued, because no later backup is complete. The newest comes first.
    pub fn resumable(&self) -> Vec<&Backup> {
        let mut passes = Vec::from_iter(
            self.partial
                .iter()
                .filter(|it| it.pass > 0 && !self.is_overtaken(it)),
        );
        passes.sort_by_key(|it| std::cmp::Reverse(it.progress()));
        passes
    }

    /// The size of the largest backup of each guest and site, of all clusters.
    pub fn data_bytes(&self) -> u64 {
        let mut largest = BTreeMap::new();
        for backup in self.complete.iter().chain(&self.foreign) {
            let bytes = largest.entry((&backup.cluster, &backup.guest)).or_insert(0);
            *bytes = backup.data_bytes.max(*bytes);
        }
        largest.into_values().fold(0, u64::saturating_add)
    }

    /// The backup that `selection` means.
    pub fn select(&self, guest: Option<&str>, selection: &Selection) -> Result<Backup> {
        let matches = |it: &&Backup| {
            selection.number.is_none_or(|number| it.number == number)
                && selection.before.is_none_or(|time| it.time < time)
        };
        // Numbers count within one repository, and a guest may have been given another.
        let mut newest: Vec<&Backup> = Vec::new();
        for backup in self.of(guest).filter(matches).rev() {
            if newest.iter().all(|it| it.repository != backup.repository) {
                newest.push(backup);
            }
        }
        let found = newest.into_iter().max_by_key(|it| it.time);
        found
            .cloned()
            .ok_or_else(|| self.no_backup(guest))
            .map_err(|error| match self.unreadable_warning() {
                Some(warning) => Code::Damaged.error(text!("{error}: {warning}")),
                None => error,
            })
    }

    /// Like [`Self::select`], but the default is the newest backup of the guest that the cluster has now. That may
    /// have been restored from an older series than the last. `succeeded_at` is from its record.
    pub fn select_for(
        &self,
        guest: &str,
        succeeded_at: u32,
        selection: &Selection,
    ) -> Result<Backup> {
        let chosen = self.select(Some(guest), selection)?;
        let all = || {
            self.of(Some(guest))
                .filter(|it| it.repository == chosen.repository)
        };
        let recorded = all().rfind(|it| it.is_recorded_as(succeeded_at));
        let Some(recorded) = recorded.filter(|_| *selection == Selection::default()) else {
            return Ok(chosen);
        };
        let newest = all().rfind(|it| it.series == recorded.series);
        Ok(newest.unwrap_or(recorded).clone())
    }

    fn no_backup(&self, guest: Option<&str>) -> Error {
        let subject = guest.unwrap_or("the site");
        if self.of(guest).next().is_some() {
            return Code::NotFound.error(text!(
                "{subject} has no such backup: `hearth backup list` shows those that it has"
            ));
        }
        let mut guests: Vec<_> = self
            .complete
            .iter()
            .flat_map(|it| it.guest.clone())
            .collect();
        guests.dedup();
        let missing = format!("there is no backup of {subject}");
        match guests.is_empty() {
            true => Code::NotFound.error(format!("{missing}, nor of any guest")),
            false => Code::NotFound
                .error(missing)
                .with_listing(&format!("there are backups of {}", listed(&guests, "and"))),
        }
    }

    /// A warning if `chosen` hides the backups of an earlier guest or site of the same name.
    pub fn earlier_series(&self, chosen: &Backup, environment: &Environment) -> Option<String> {
        let all = || {
            self.of(chosen.guest.as_deref())
                .filter(|it| it.repository == chosen.repository)
        };
        let earlier = all().rfind(|it| it.series < chosen.series)?;
        Some(match &chosen.guest {
            Some(name) => format!(
                "an earlier guest {name} has backups until {}; --number {} chooses those",
                environment.clock.format(earlier.time * 1000),
                earlier.number
            ),
            // A site's backup comes first in a run, and is made only after a change.
            None => format!(
                "an earlier site has backups, which are older. Choose them with --before {} only if they were never \
                 restored, and the newer ones are of empty guests",
                all().find(|it| it.number > earlier.number)?.timestamp()
            ),
        })
    }
}
