//! A fake board's disk: volumes in memory, behind the jobs of the real protocol.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::agent::{Reconciled, VolumeJobs};
use cluster_proto::ids::{BoardId, GuestId, VolumeId};
use cluster_proto::service::datasets::{DiskFormat, DiskReport};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::CopyRole;
use cluster_proto::state::types::Reason;

use crate::FullState;
use crate::import::Import;

pub(crate) const MIB: usize = 1 << 20;
pub(crate) const DISK_MIB: usize = 64;

/// A volume on a fake disk.
#[derive(Clone, Default)]
pub struct Volume {
    /// The ID that it is marked with.
    pub id: VolumeId,
    /// Its contents.
    pub bytes: Vec<u8>,
    /// Whether it has been a member of an in-sync set.
    pub is_replica: bool,
    /// Whether it takes only the space of what is not zeros.
    pub is_thin: bool,
    /// Its snapshots.
    pub snapshots: Vec<Snapshot>,
}

/// A snapshot or a template.
#[derive(Clone)]
pub struct Snapshot {
    /// Its name.
    pub name: String,
    /// Its ID.
    pub id: u64,
    /// When it was made, in seconds since 1970.
    pub time: u64,
    /// Its contents.
    pub bytes: Vec<u8>,
}

/// What a disk's pool has beside its volumes.
pub struct Pool {
    /// Its templates.
    pub templates: Vec<Snapshot>,
    /// What it reports, apart from its space.
    pub report: DiskReport,
    /// Selects the jobs that fail.
    pub fails: Option<fn(&JobTask) -> bool>,
    /// While this is set, no job ends.
    pub hangs: bool,
    /// The volumes that it lists as still being written.
    pub unfinished: BTreeSet<String>,
    /// Changes to running guests' volumes that their other copies have yet to get.
    pub(crate) unreplicated: BTreeMap<GuestId, Vec<JobTask>>,
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            templates: Vec::new(),
            report: DiskReport::new(DiskFormat::Pool),
            fails: None,
            hangs: false,
            unfinished: BTreeSet::new(),
            unreplicated: BTreeMap::new(),
        }
    }
}

/// A disk of 64 MiB.
#[derive(Default)]
pub struct Disk {
    /// Its volumes, by name.
    pub volumes: BTreeMap<String, Volume>,
    /// The rest of its pool.
    pub pool: Pool,
    /// The tool has asked the pool to grow. The restart, and its outcome, are up to the test.
    pub wants_growth: bool,
    /// What the pool reports as its size beyond the usual.
    pub grown_bytes: u64,
    /// The volumes that the board's running guests have open.
    pub(crate) open: BTreeMap<GuestId, Vec<String>>,
    /// While this is set, no import gets ready for its stream, so the tool has to wait.
    pub stalls: bool,
    /// The latest import. It stays after its end, to repeat its last ack.
    pub(crate) import: Option<Import>,
    /// Requests are repeated on the wire, and carried out once.
    pub(crate) finished: BTreeSet<u64>,
}

impl Disk {
    /// Whether the tool is sending a volume.
    pub fn is_filling(&self) -> bool {
        self.import
            .as_ref()
            .is_some_and(|it| !self.finished.contains(&it.job))
    }

    /// Opens the volumes of a guest that starts on this disk's board. Those that were never used begin on their first
    /// board only.
    pub(crate) fn open(
        &mut self,
        state: &FullState,
        guest: GuestId,
        here: BoardId,
    ) -> Result<(), Reason> {
        let volumes = state.all_volumes();
        let its = Vec::from_iter(volumes.filter(|it| it.guest == guest && it.is_stored()));
        let names: Vec<_> = its.iter().map(|it| it.name.to_string()).collect();
        let is_missing = |volume: &&cluster_proto::state::types::Volume| {
            let found = self.volumes.get(volume.name.as_str());
            found.is_none_or(|it| !volume.owns_dataset(it.id))
        };
        if its.iter().any(is_missing) {
            return Err(Reason::NoVolume);
        }
        let set = state.replicas(guest);
        if set.is_some_and(|it| it.in_sync.is_empty() && it.first != here) {
            return Err(Reason::OldVolumes);
        }
        self.open.insert(guest, names);
        Ok(())
    }

    /// Closes a guest's volumes, or those of all guests.
    pub(crate) fn close(&mut self, guest: Option<GuestId>) {
        self.open
            .retain(|it, _| guest.is_some_and(|guest| guest != *it));
    }

    pub(crate) fn is_open(&self, name: &str) -> bool {
        self.open.values().flatten().any(|it| it == name)
    }

    /// Marks, deletes, creates, grows and reports volumes as a board does.
    pub(crate) fn reconcile(&mut self, state: &FullState, here: BoardId) -> Reconciled {
        for (name, volume) in &mut self.volumes {
            volume.id = state.dataset_id(here, name, volume.id);
        }
        let mut outcome = Reconciled::default();
        for volume in state.detached.iter().filter(|it| it.boards.has(here)) {
            let name = volume.name.as_str();
            let found = self.volumes.get(name).filter(|it| it.id == volume.id);
            match found.map(|it| (state.copy_role(here, name, it.id), it.snapshots.is_empty())) {
                Some(_) if volume.is_kept() => continue,
                Some(_) if self.is_open(name) || self.pool.hangs => continue,
                Some((CopyRole::Deleted { unless_snapshot }, is_bare))
                    if is_bare || !unless_snapshot =>
                {
                    self.volumes.remove(name);
                }
                _ => {}
            }
            _ = outcome.absent.push(volume.id);
        }
        let due = VolumeJobs { state, board: here };
        for volume in due.volumes() {
            let task = match self.volumes.get(volume.name.as_str()) {
                _ if self.pool.hangs => None,
                Some(it) if it.id == volume.id => due.growth(volume, it.bytes.len() as u64),
                Some(_) => None,
                None => due.creation(volume).filter(|_| volume.is_blank),
            };
            // As on a board, the next look tries again.
            _ = task.map(|it| self.carry_out(&it));
        }
        outcome.created = due.unconfirmed(&|volume| {
            let found = self.volumes.get(volume.name.as_str());
            found.is_some_and(|it| it.id == volume.id)
        });
        outcome
    }

    /// Creates a volume without an ID, as an offline command does, or replaces the contents of one.
    pub fn put(&mut self, name: &str, bytes: Vec<u8>) {
        let id = self.volumes.get(name).map(|it| it.id).unwrap_or_default();
        self.volumes.insert(
            name.into(),
            Volume {
                id,
                bytes,
                ..Volume::default()
            },
        );
    }
}
