//! The backups in a repository, as restic's snapshots and their tags describe them.

mod moved;
pub(super) mod ownership;
pub(super) mod renamed;

use std::collections::BTreeMap;
use std::fmt;

use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::words::listed;
use hearth_client::{Code, Environment, Error, Result};
use hearth_pack::backup::Retention;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::ownership::{Ownership, PresentGuest, ambiguity, describe_clusters, parse_id};
use self::renamed::FormerName;
use super::restic::Restic;

/// The tag of all snapshots that Hearth makes. It leaves others alone.
const OWN_TAG: &str = "hearth";
/// The tag that a snapshot gets last, once every file is accounted for.
pub const COMPLETE_TAG: &str = "complete";
/// The keys of the tags that say whose a backup is.
pub const CLUSTER_ID_TAG: &str = "cluster-id";
pub const GUEST_ID_TAG: &str = "guest-id";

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
    /// The ID of the cluster that it belongs to, which `from_cluster` takes like a name.
    #[serde(default)]
    pub cluster_id: String,
    /// An ID that all backups of one guest have, also after it was restored. A namesake's have another.
    #[serde(default)]
    pub guest_id: String,
    /// True if it belongs to another cluster, which this one may have replaced. It is not pruned until it is adopted.
    #[serde(default)]
    pub inherited: bool,
    /// Where it is.
    pub repository: String,
    /// The ID of restic's snapshot.
    pub id: String,
    /// False if it is from before 0.4.0, so that the two IDs are derived.
    #[serde(skip)]
    pub(super) is_marked: bool,
    #[serde(skip)]
    pub(super) ownership: Ownership,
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
        tags += &format!(
            ",{CLUSTER_ID_TAG}={},{GUEST_ID_TAG}={}",
            self.cluster_id, self.guest_id
        );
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
            ..Backup::default()
        };
        let backup = self
            .values(renamed::TAG)
            .try_fold(backup, Backup::renamed)?;
        let id = |key| {
            self.value(key)
                .filter(|it| parse_id(it).is_some())
                .map(String::from)
        };
        Some(match id(CLUSTER_ID_TAG).zip(id(GUEST_ID_TAG)) {
            Some((cluster_id, guest_id)) => Backup {
                cluster_id,
                guest_id,
                is_marked: true,
                ..backup
            },
            None => backup.with_derived_ids(),
        })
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
    /// The cluster's guests by name, if it has been asked.
    pub present: BTreeMap<String, PresentGuest>,
    /// The ID of the cluster whose backups are chosen over those of other predecessors.
    pub preferred: Option<String>,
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
        // One that is only out of reach says nothing about the repository, and may still be the newest.
        if let Some(warning) = warnings.iter().find(|it| !restic.shows_bad_snapshot(it)) {
            let location = &restic.config.location;
            return Err(Code::Unreachable.error(format!(
                "restic cannot read all backups in {location}: {warning}"
            )));
        }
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

    /// The complete backups, whoever has made them.
    pub fn all_complete(&self) -> impl Iterator<Item = &Backup> {
        self.complete.iter().chain(&self.foreign)
    }

    /// The time of the last good backup of the cluster's guest of that name, or 0.
    pub fn succeeded_at(&self, guest: Option<&str>) -> u32 {
        guest
            .and_then(|it| self.present.get(it))
            .map_or(0, |it| it.succeeded_at)
    }

    /// True if it is a backup of the guest that has its name now.
    pub fn is_of_present_guest(&self, backup: &Backup) -> bool {
        let present = backup.guest.as_ref().and_then(|it| self.present.get(it));
        present.is_some_and(|it| it.id == backup.guest_id)
    }

    /// The first number that is free for a backup like `backup`. It is also free among those of the cluster's
    /// namesakes, so that a number chooses one backup, and they can be adopted.
    pub fn next_number(&self, backup: &Backup) -> u32 {
        let rivals = self.all_complete().filter(|it| {
            (&it.guest, &it.repository) == (&backup.guest, &backup.repository)
                && (it.is_own() || it.cluster == backup.cluster || it.guest_id == backup.guest_id)
        });
        rivals
            .map(|it| it.number)
            .max()
            .unwrap_or(0)
            .saturating_add(1)
    }

    /// The backups of a guest, or with `None` those of the site, oldest first.
    pub fn of<'a>(&'a self, guest: Option<&'a str>) -> impl DoubleEndedIterator<Item = &'a Backup> {
        let all = self.complete.iter();
        all.filter(move |it| it.guest.as_deref() == guest)
    }

    /// True if the backup that `pass` belongs to, or a later one, is complete.
    pub fn is_overtaken(&self, pass: &Backup) -> bool {
        let mut complete = self.of(pass.guest.as_deref());
        complete
            .any(|it| !it.inherited && it.repository == pass.repository && it.number >= pass.number)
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
        for backup in self.all_complete() {
            let bytes = largest
                .entry((&backup.cluster_id, &backup.guest))
                .or_insert(0);
            *bytes = backup.data_bytes.max(*bytes);
        }
        largest.into_values().fold(0, u64::saturating_add)
    }

    /// The backup that `selection` means. Those of the guest that has the name now come first, and then the cluster's
    /// own. It does not choose among other clusters.
    pub fn select(&self, guest: Option<&str>, selection: &Selection) -> Result<Backup> {
        let matches = |it: &&Backup| {
            selection.number.is_none_or(|number| it.number == number)
                && selection.before.is_none_or(|time| it.time < time)
        };
        let recorded = self
            .of(guest)
            .rfind(|it| it.is_recorded_as(self.succeeded_at(guest)));
        let preferred = recorded
            .map(|it| &it.cluster_id)
            .or(self.preferred.as_ref());
        let rank = |it: &Backup| {
            (
                self.is_of_present_guest(it),
                it.ownership,
                !it.is_own() && Some(&it.cluster_id) == preferred,
            )
        };
        let best = self.of(guest).filter(matches).map(rank).max();
        let candidates = || {
            self.of(guest)
                .filter(matches)
                .filter(|it| Some(rank(it)) == best)
        };
        let clusters = describe_clusters(candidates().filter(|it| !it.is_own()));
        if clusters.len() > 1 {
            return Err(ambiguity(
                &format!("backups of {}", guest.unwrap_or("the site")),
                &clusters,
            ));
        }
        // Numbers give the order only within a series: a guest may have been given another repository, and an adopted
        // backup may have been counted under another cluster's name.
        let mut newest: Vec<&Backup> = Vec::new();
        for backup in candidates().rev() {
            if !newest.iter().any(|it| it.is_in_series_of(backup)) {
                newest.push(backup);
            }
        }
        let found = newest.into_iter().max_by_key(|it| (it.time, it.number));
        found.cloned().ok_or_else(|| {
            let mut error = self.no_backup(guest);
            if let Some(elsewhere) =
                self.elsewhere(|it| it.guest.as_deref() == guest && matches(&it))
            {
                error = error.map_message(|why| text!("{why}. {elsewhere}"));
            }
            match self.unreadable_warning() {
                Some(warning) => Code::Damaged.error(text!("{error}: {warning}")),
                None => error,
            }
        })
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

    /// Warnings if `chosen` is another cluster's or another guest's, or hides the backups of an earlier guest or site.
    pub fn warnings(&self, chosen: &Backup, environment: &Environment) -> Vec<String> {
        let is_namesakes = chosen.guest.as_ref().filter(|name| {
            self.present.contains_key(*name)
                && !self.is_of_present_guest(chosen)
                && !chosen.inherited
        });
        let namesake =
            is_namesakes.map(|name| format!("{chosen} was made of an earlier guest {name}"));
        let all = [
            chosen.origin_warning(),
            namesake,
            self.earlier_series(chosen, environment),
        ];
        all.into_iter().flatten().collect()
    }

    /// A warning if `chosen` hides the backups of an earlier guest or site of the same name.
    pub fn earlier_series(&self, chosen: &Backup, environment: &Environment) -> Option<String> {
        let all = || {
            let namesakes = self
                .all_complete()
                .filter(|it| it.is_own() || it.cluster == chosen.cluster);
            namesakes
                .filter(|it| (&it.guest, &it.repository) == (&chosen.guest, &chosen.repository))
        };
        let earlier =
            all().filter(|it| it.guest_id != chosen.guest_id && it.number < chosen.number);
        let earlier = earlier.max_by_key(|it| it.number)?;
        let is_listed = self.complete.contains(earlier);
        Some(match &chosen.guest {
            Some(name) if !is_listed => format!(
                "cluster {} has backups of another {name}; --from-cluster {} chooses those",
                earlier.origin(),
                earlier.cluster_id
            ),
            Some(name) => format!(
                "an earlier guest {name} has backups until {}; --number {} chooses those",
                environment.clock.format(earlier.time * 1000),
                earlier.number
            ),
            None => {
                // A site's backup comes first in a run, and is made only after a change.
                let next = all()
                    .filter(|it| it.number > earlier.number)
                    .min_by_key(|it| it.number)?;
                let option = match earlier.cluster_id == chosen.cluster_id {
                    true => format!("--before {}", next.timestamp()),
                    false => format!("--from-cluster {}", earlier.cluster_id),
                };
                format!(
                    "an earlier site has backups, which are older. Choose them with {option} only if this cluster \
                     replaces that site, and the newer ones are of empty guests"
                )
            }
        })
    }
}
