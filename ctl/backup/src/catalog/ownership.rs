//! Decides whose backups are whose (`docs/reference/backups.md`, "Whose backups they are").
//!
//! A backup is *marked* with the IDs of its cluster and its guest. One from before 0.4.0 is not: its guest's ID is
//! derived from its series, and it belongs to a cluster only if that can prove to have made it.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::ids::{GuestId, Uid};
use cluster_proto::service::volume_stream::content_id;
use cluster_proto::state::types::BackupRecord;
use hearth_client::words::listed;
use hearth_client::{Client, Code, Error, Result, Text};
use hearth_pack::FullClusterState;

use super::{Backup, Catalog, record_time};

/// What is known of the cluster on whose behalf a repository is read.
#[derive(Clone, Debug)]
pub struct ClusterIdentity {
    name: String,
    key_tag: Option<u32>,
    /// Only the cluster state has this and the guests.
    id: Option<Uid>,
    guests: BTreeMap<String, (Uid, BackupRecord)>,
}

impl ClusterIdentity {
    /// What the files in its folder say: its name, and the public tag of its key if that is there.
    pub fn new(name: &str, key_tag: Option<u32>) -> Self {
        Self {
            name: name.into(),
            key_tag,
            id: None,
            guests: BTreeMap::new(),
        }
    }

    /// Adds what its state says.
    #[must_use]
    pub fn with_state(self, state: &FullClusterState) -> Self {
        let guests = state.guests().map(|(id, _, it)| {
            (
                it.name.to_string(),
                (own_guest_id(state, id), state.backup_record(id)),
            )
        });
        Self {
            id: state.cluster_id,
            guests: guests.collect(),
            ..self
        }
    }

    /// Asks a cluster.
    ///
    /// # Errors
    /// It does not answer.
    pub fn of(client: &mut Client) -> Result<Self> {
        let known = Self::new(client.outline.cluster.as_str(), Some(client.key().cluster));
        Ok(known.with_state(&client.view()?.state))
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Its ID, as backups have it.
    pub(crate) fn id(&self) -> Result<String> {
        let missing =
            || Code::NoLeader.error(text!("the cluster has not formed yet: see `hearth status`"));
        self.id.map(id_text).ok_or_else(missing)
    }

    /// Its guests' names and records.
    pub(crate) fn records(&self) -> impl Iterator<Item = (&str, BackupRecord)> {
        self.guests.iter().map(|(name, it)| (name.as_str(), it.1))
    }

    fn has_key_of(&self, backup: &Backup) -> bool {
        backup.cluster == self.name && Some(backup.key_tag) == self.key_tag
    }
}

/// How close a backup is to the cluster. The closest one is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ownership {
    /// Another cluster has made it.
    #[default]
    Other,
    /// It was made under the same name and key, and may be this cluster's, a predecessor's or a rehearsal's.
    SameKey,
    /// It is this cluster's. Only such a backup is pruned.
    Own,
}

/// The guest that has a name now.
#[derive(Clone, Debug, Default)]
pub struct PresentGuest {
    /// The ID in its backups.
    pub id: String,
    /// The time of its last good backup, or 0.
    pub succeeded_at: u32,
}

/// The ID in the backups of a guest that was not restored. Its ID in the cluster state would not do, since the guests
/// of a boot package have the same one in each cluster that is founded from it.
pub fn own_guest_id(state: &FullClusterState, guest: GuestId) -> Uid {
    let ids = [state.cluster_id, state.guest(guest).map(|it| it.uid())];
    let bytes = ids.map(|it| it.unwrap_or_default().0.to_le_bytes());
    Uid(content_id(&hearth_pack::digest(bytes.as_flattened()).0))
}

pub fn id_text(id: Uid) -> String {
    format!("{:016x}", id.0)
}

pub fn parse_id(text: &str) -> Option<Uid> {
    u64::from_str_radix(text, 16)
        .ok()
        .map(Uid)
        .filter(|it| id_text(*it) == text)
}

impl Backup {
    /// The IDs of a backup that has none. The tag of its key stands for its cluster.
    pub(super) fn with_derived_ids(self) -> Self {
        let series = format!("{} {:?} {}", self.cluster, self.guest, self.series);
        let mut guest_id = hearth_pack::digest(series.as_bytes()).to_string();
        guest_id.truncate(16);
        Self {
            cluster_id: format!("{:08x}", self.key_tag),
            guest_id,
            ..self
        }
    }

    /// True if both are of one guest under one name, in one repository.
    pub(crate) fn is_in_series_of(&self, other: &Self) -> bool {
        (&self.guest_id, &self.guest, &self.repository)
            == (&other.guest_id, &other.guest, &other.repository)
    }

    pub(crate) fn is_own(&self) -> bool {
        self.ownership == Ownership::Own
    }

    /// True if it is known to be another cluster's.
    fn is_inherited(&self) -> bool {
        self.ownership == Ownership::Other || self.ownership == Ownership::SameKey && self.is_marked
    }

    /// Names its cluster, as in "home (ID 0123456789abcdef)".
    pub(crate) fn origin(&self) -> String {
        format!("{} (ID {})", self.cluster, self.cluster_id)
    }

    /// Says so if another cluster has made it.
    pub(crate) fn origin_warning(&self) -> Option<String> {
        self.inherited.then(|| {
            format!(
                "{self} comes from cluster {}, which is not known to be this one",
                self.origin()
            )
        })
    }
}

/// Names the clusters of these backups, each with the time of its newest.
pub fn describe_clusters<'a>(backups: impl Iterator<Item = &'a Backup>) -> Vec<String> {
    let mut newest = BTreeMap::<_, &Backup>::new();
    for backup in backups {
        let known = newest.entry(&backup.cluster_id).or_insert(backup);
        *known = std::cmp::max_by_key(*known, backup, |it| it.time);
    }
    let describe = |it: &Backup| {
        format!(
            "{} (ID {}, until {})",
            it.cluster,
            it.cluster_id,
            it.timestamp().strftime("%F")
        )
    };
    newest.into_values().map(describe).collect()
}

/// The refusal to choose among the backups of several clusters.
pub fn ambiguity(subject: &str, clusters: &[String]) -> Error {
    Code::InvalidRequest.error(text!(
        "there are {subject} from the clusters {}: choose one with --from-cluster and its name or ID",
        listed(clusters, "and")
    ))
}

impl Catalog {
    /// All backups and passes, whoever has made them.
    pub fn all(&self) -> impl Iterator<Item = &Backup> {
        self.complete
            .iter()
            .chain(&self.partial)
            .chain(&self.foreign)
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Backup> {
        self.complete
            .iter_mut()
            .chain(&mut self.partial)
            .chain(&mut self.foreign)
    }

    /// Finds out how close each backup is to `cluster`, and which are those of its guests.
    pub fn attribute(&mut self, cluster: Option<&ClusterIdentity>) {
        let mut users = BTreeMap::<_, BTreeSet<_>>::new();
        for backup in self.all().filter(|it| it.is_marked) {
            users
                .entry((backup.cluster.clone(), backup.key_tag))
                .or_default()
                .insert(backup.cluster_id.clone());
        }
        users.retain(|_, ids| ids.len() == 1);
        let only_user = |name: &str, key_tag| users.get(&(name.into(), key_tag))?.first().cloned();
        // Without the state, the cluster is the only one that has used its key. That is not so if unmarked backups have
        // been made beside that one's.
        let infer = |cluster: &ClusterIdentity| {
            let times = |is_marked| {
                self.all()
                    .filter(move |it| cluster.has_key_of(it) && it.is_marked == is_marked)
                    .map(|it| it.time)
            };
            only_user(&cluster.name, cluster.key_tag?)
                .filter(|_| times(false).max() <= times(true).min())
        };
        let own_id = cluster.and_then(|it| it.id.map(id_text).or_else(|| infer(it)));
        for backup in self.all_mut() {
            // So that one ID chooses all of a cluster's backups. That does not make them its own.
            if let Some(id) =
                only_user(&backup.cluster, backup.key_tag).filter(|_| !backup.is_marked)
            {
                backup.cluster_id = id;
            }
            backup.ownership = if backup.is_marked && Some(&backup.cluster_id) == own_id.as_ref() {
                Ownership::Own
            } else if cluster.is_some_and(|it| it.has_key_of(backup)) {
                Ownership::SameKey
            } else {
                Ownership::Other
            };
        }
        let Some(cluster) = cluster else { return };
        for (name, (uid, record)) in &cluster.guests {
            let recorded = self.recorded(name, *record).cloned();
            // A guest that was restored has the time of another cluster's backup, from before its own first attempt.
            let has_made_it =
                record.guest_id.is_none() && (1..=record.succeeded_at).contains(&record.since);
            if let Some(backup) = recorded
                .as_ref()
                .filter(|it| has_made_it && !it.is_inherited())
            {
                self.claim(backup);
            }
            let present = PresentGuest {
                id: record
                    .guest_id
                    .map(id_text)
                    .or(recorded.map(|it| it.guest_id))
                    .unwrap_or(id_text(*uid)),
                succeeded_at: record.succeeded_at,
            };
            self.present.insert(name.clone(), present);
        }
    }

    /// The backup of that name which a guest's record calls its last.
    pub fn recorded<'a>(&'a self, name: &'a str, record: BackupRecord) -> Option<&'a Backup> {
        let all = self.complete.iter().chain(&self.foreign);
        let matching = all.filter(|it| {
            it.guest.as_deref() == Some(name) && it.is_recorded_as(record.succeeded_at)
        });
        // The last one may be damaged. Any since the guest's first attempt under this key is its own too.
        let earlier = || {
            let period = record.since..record.succeeded_at;
            let mut own = self
                .of(Some(name))
                .filter(|it| !it.is_marked && !it.is_inherited());
            own.rfind(|it| {
                record.guest_id.is_none()
                    && record.since != 0
                    && period.contains(&record_time(it.time))
            })
        };
        matching.max_by_key(|it| it.ownership).or_else(earlier)
    }

    /// Takes it as proven that the cluster has made `proof`. The unmarked backups of the same guest and of the site are
    /// then its own too, if they have the same key.
    pub fn claim(&mut self, proof: &Backup) {
        for backup in self.all_mut().filter(|it| !it.is_marked) {
            if (&backup.cluster, backup.key_tag) == (&proof.cluster, proof.key_tag)
                && (backup.guest.is_none() || backup.is_in_series_of(proof))
            {
                backup.ownership = Ownership::Own;
            }
        }
    }

    /// Leaves the backups that the cluster of that name can restore unasked: its own, and those of the clusters that it
    /// may have replaced. Those have its name, and its key or one of its guests. Until it has made a backup, the name
    /// is enough.
    pub fn retain_related(&mut self, name: &str) {
        let is_close = |it: &Backup| it.ownership != Ownership::Other;
        let own = self
            .complete
            .iter()
            .filter(|it| is_close(it))
            .map(|it| &it.guest_id);
        let guests = BTreeSet::from_iter(own.chain(self.present.values().map(|it| &it.id)));
        let is_new = !self.complete.iter().any(is_close);
        let namesakes = self.complete.iter().filter(|it| it.cluster == name);
        let related = namesakes.filter(|it| is_new || guests.contains(&it.guest_id));
        let related = BTreeSet::from_iter(related.map(|it| it.cluster_id.clone()));
        let is_foreign = |it: &mut Backup| !is_close(it) && !related.contains(&it.cluster_id);
        self.foreign
            .extend(self.complete.extract_if(.., is_foreign));
        self.partial.retain(|it| !it.is_inherited());
        self.all_mut()
            .for_each(|it| it.inherited = it.is_inherited());
    }

    /// Leaves the backups that an operator has chosen. If they are one cluster's, they count as the own ones.
    pub fn retain_chosen(&mut self, is_chosen: impl Fn(&Backup) -> bool) {
        self.foreign
            .extend(self.complete.extract_if(.., |it| !is_chosen(it)));
        self.partial.retain(is_chosen);
        let clusters = BTreeSet::from_iter(self.complete.iter().map(|it| &it.cluster_id));
        let ownership = match clusters.len() {
            0 | 1 => Ownership::Own,
            _ => Ownership::Other,
        };
        for backup in self.complete.iter_mut().chain(&mut self.partial) {
            backup.ownership = ownership;
            backup.inherited = ownership == Ownership::Other;
        }
    }

    /// Says which other clusters have backups that `is_meant` selects.
    pub fn elsewhere(&self, is_meant: impl Fn(&Backup) -> bool) -> Option<Text> {
        let clusters = describe_clusters(self.foreign.iter().filter(|it| is_meant(it)));
        (!clusters.is_empty()).then(|| {
            text!(
                "--from-cluster with a name or ID chooses the backups of {}",
                listed(&clusters, "or")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Selection;

    const KEY: u32 = 1;
    const OWN: u64 = 0xa;
    const DB: u64 = 0xd;

    /// A backup of `db` by a cluster named `home`. Without `ids` it is unmarked. Its time is its number.
    fn backup(number: u32, key_tag: u32, ids: Option<(u64, u64)>) -> Backup {
        let backup = Backup {
            guest: Some("db".into()),
            cluster: "home".into(),
            number,
            series: 1,
            time: number.into(),
            key_tag,
            ..Backup::default()
        };
        match ids.map(|(cluster, guest)| [cluster, guest].map(|it| id_text(Uid(it)))) {
            Some([cluster_id, guest_id]) => Backup {
                cluster_id,
                guest_id,
                is_marked: true,
                ..backup
            },
            None => backup.with_derived_ids(),
        }
    }

    /// `None` stands for a cluster that is not asked.
    fn seen_with(record: Option<BackupRecord>, backups: &[Backup]) -> Catalog {
        let mut cluster = ClusterIdentity::new("home", Some(KEY));
        cluster.id = record.map(|_| Uid(OWN));
        cluster
            .guests
            .extend(record.map(|it| ("db".into(), (Uid(DB), it))));
        let mut catalog = Catalog {
            complete: backups.to_vec(),
            ..Catalog::default()
        };
        catalog.attribute(Some(&cluster));
        catalog.retain_related("home");
        catalog
    }

    fn newest(catalog: &Catalog) -> Result<u32, Code> {
        catalog
            .select(Some("db"), &Selection::default())
            .map(|it| it.number)
            .map_err(|it| it.code)
    }

    fn own(catalog: &Catalog) -> Vec<u32> {
        catalog
            .all()
            .filter(|it| it.is_own())
            .map(|it| it.number)
            .collect()
    }

    fn old_record(since: u32, succeeded_at: u32) -> Option<BackupRecord> {
        Some(BackupRecord {
            since,
            succeeded_at,
            ..BackupRecord::NONE
        })
    }

    #[test]
    fn a_namesakes_backups_are_out_of_sight_with_and_without_the_boards() {
        let backups = [
            backup(1, KEY, Some((OWN, DB))),
            backup(2, 2, Some((0xb, 0xe))),
        ];
        for record in [Some(BackupRecord::NONE), None] {
            let catalog = seen_with(record, &backups);
            assert_eq!(
                (catalog.complete.len(), own(&catalog), newest(&catalog)),
                (1, vec![1], Ok(1))
            );
        }
    }

    #[test]
    fn a_new_cluster_can_restore_its_only_namesakes_backups_and_owns_none() {
        let mut backups = vec![backup(1, 2, Some((0xb, 0xe)))];
        let catalog = seen_with(Some(BackupRecord::NONE), &backups);
        assert_eq!((own(&catalog), newest(&catalog)), (vec![], Ok(1)));
        assert!(catalog.complete[0].origin_warning().is_some());
        backups.push(backup(2, 3, Some((0xc, 0xf))));
        assert_eq!(
            newest(&seen_with(Some(BackupRecord::NONE), &backups)),
            Err(Code::InvalidRequest)
        );
    }

    #[test]
    fn a_rehearsal_under_the_same_key_is_told_apart_by_the_state_or_else_by_the_operator() {
        let backups = [
            backup(1, KEY, Some((OWN, DB))),
            backup(2, KEY, Some((0xb, DB))),
        ];
        let catalog = seen_with(Some(BackupRecord::NONE), &backups);
        assert_eq!((own(&catalog), newest(&catalog)), (vec![1], Ok(1)));
        let catalog = seen_with(None, &backups);
        assert_eq!(
            (own(&catalog), newest(&catalog)),
            (vec![], Err(Code::InvalidRequest))
        );
    }

    #[test]
    fn unmarked_backups_belong_only_to_the_cluster_that_has_made_them() {
        let deleted = Backup {
            series: 4,
            ..backup(4, KEY, None)
        }
        .with_derived_ids();
        let backups = [
            backup(1, KEY, None),
            backup(2, 2, None),
            backup(3, KEY, None),
            deleted,
        ];
        let catalog = seen_with(old_record(1, 3), &backups);
        assert_eq!((own(&catalog), newest(&catalog)), (vec![1, 3], Ok(3)));
        // These have only restored the third, or have made none, or are not asked.
        for record in [old_record(0, 3), old_record(9, 3), old_record(1, 0), None] {
            assert_eq!(own(&seen_with(record, &backups)), [0; 0]);
        }
    }
}
