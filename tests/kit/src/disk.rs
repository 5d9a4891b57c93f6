//! A fake board's disk: volumes in memory, behind the volume commands of the real protocol.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE, ChunkProgress};
use cluster_proto::service::datasets::{ConvertObstacle, DiskFormat, DiskReport, PoolReport};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::service::volumes::{
    DiskVolume, DiskVolumes, VOLUMES_AT_ONCE, VolumeError, VolumeRequest, VolumeState, VolumeTask,
};
use cluster_proto::state::types::{Reason, VolumeKind};

use crate::FullState;

pub(crate) const MIB: usize = 1 << 20;
pub(crate) const DISK_MIB: usize = 64;
const DONE: VolumeState = VolumeState {
    done: VolumeState::DONE,
    trouble: VolumeError::None,
    gathered: None,
};

/// A volume on a fake disk.
#[derive(Clone, Default)]
pub struct Volume {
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

/// What a disk with a pool has beside its volumes.
pub struct Pool {
    /// Its templates.
    pub templates: Vec<Snapshot>,
    /// What it reports, apart from its space.
    pub report: DiskReport,
    /// Selects the jobs that fail.
    pub fails: Option<fn(&JobTask) -> bool>,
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
            unfinished: BTreeSet::new(),
            unreplicated: BTreeMap::new(),
        }
    }
}

/// A volume whose contents the tool is sending or reading.
struct Transfer {
    request: VolumeRequest,
    bytes: Vec<u8>,
    gathered: ChunkProgress,
}

/// A disk of 64 MiB.
#[derive(Default)]
pub struct Disk {
    /// Its volumes, by name.
    pub volumes: BTreeMap<String, Volume>,
    /// Without a pool it has extents.
    pub pool: Option<Pool>,
    /// Why its extents cannot be converted.
    pub convert_obstacle: Option<ConvertObstacle>,
    /// The tool has asked for a conversion. The restart, and its outcome, are up to the test.
    pub wants_conversion: bool,
    /// What it says about growth and images.
    pub pool_report: PoolReport,
    /// The tool has asked the pool to grow. The restart, and its outcome, are up to the test.
    pub wants_growth: bool,
    /// What the pool reports as its size beyond the usual.
    pub grown_bytes: u64,
    /// The volumes that the board's running guests have open.
    pub(crate) open: BTreeMap<GuestId, Vec<String>>,
    /// While this is set, no volume gets ready to be filled and no job of a pool ends, so the tool has to wait.
    pub stalls: bool,
    transfer: Option<Transfer>,
    /// Commands are repeated on the wire, and carried out once.
    pub(crate) finished: BTreeSet<u64>,
}

impl Disk {
    /// Whether the tool is sending a volume.
    pub fn is_filling(&self) -> bool {
        let transfer = self.transfer.as_ref();
        transfer.is_some_and(|it| it.request.task == VolumeTask::Fill)
    }

    /// Opens the volumes of a guest that starts on this disk's board. Those that were never used begin on their first
    /// board only.
    pub(crate) fn open(
        &mut self,
        state: &FullState,
        guest: GuestId,
        here: BoardId,
    ) -> Result<(), Reason> {
        let volumes = state.volumes.iter().flatten();
        let its = volumes.filter(|it| it.guest == guest && it.kind != VolumeKind::Ephemeral);
        let names: Vec<_> = its.map(|it| it.name.to_string()).collect();
        if !names.iter().all(|name| self.volumes.contains_key(name)) {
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

    pub(crate) fn list(&self, from: u8) -> DiskVolumes {
        let used: usize = self.volumes.values().map(|it| it.bytes.len() / MIB).sum();
        let page = self.volumes.iter().skip(from.into()).take(VOLUMES_AT_ONCE);
        let listed = |(name, volume): (&String, &Volume)| DiskVolume {
            name: name.as_str().try_into().unwrap(),
            mib: (volume.bytes.len() / MIB) as u32,
            read_only: false,
            taken: self.is_open(name),
            ready: true,
            replica: volume.is_replica.into(),
        };
        DiskVolumes {
            mib: DISK_MIB as u32,
            free_mib: (DISK_MIB - used) as u32,
            count: self.volumes.len() as u8,
            volumes: page.map(listed).collect(),
        }
    }

    pub(crate) fn change(&mut self, request: &VolumeRequest) -> VolumeState {
        if self.state(request.id).trouble == VolumeError::Unknown {
            if let Err(why) = self.begin(request) {
                return VolumeState::refused(why);
            }
            // A real board has to flush first, so the tool can be interrupted between two exchanges.
            if request.task == VolumeTask::Exchange {
                return VolumeState { done: 0, ..DONE };
            }
        }
        self.state(request.id)
    }

    fn state(&self, id: u64) -> VolumeState {
        match self.transfer.as_ref().filter(|it| it.request.id == id) {
            Some(transfer) => VolumeState {
                done: 0,
                gathered: (!self.stalls).then_some(transfer.gathered),
                ..DONE
            },
            None if self.finished.contains(&id) => DONE,
            None => VolumeState::refused(VolumeError::Unknown),
        }
    }

    fn begin(&mut self, request: &VolumeRequest) -> Result<(), VolumeError> {
        use VolumeTask::{Copy, CopyWhenSaved, Exchange, Fill, Grow, Make, Read, Remove, Salvage};
        let (name, length) = (request.name.to_string(), request.mib as usize * MIB);
        let contents = |name: &str| {
            let volume = self.volumes.get(name).ok_or(VolumeError::Unknown);
            volume.map(|it| it.bytes.clone())
        };
        let mut bytes = match request.task {
            Make | Fill | Copy if contents(&name).is_ok() => return Err(VolumeError::Exists),
            Remove | Grow | Exchange if self.is_open(&name) => return Err(VolumeError::Taken),
            CopyWhenSaved if self.pool.is_none() => return Err(VolumeError::Busy),
            CopyWhenSaved => {
                let parts: Result<Vec<_>, _> =
                    request.others.iter().map(|it| contents(it)).collect();
                parts?.concat()
            }
            Make | Fill => vec![0; length],
            Copy | Exchange => contents(&request.others[0])?,
            Remove | Grow | Read | Salvage => contents(&name)?,
        };
        match request.task {
            Fill | Read | Salvage => {
                // To a reader `NONE` means the volume's end, which a late reply to the request must not announce.
                let gathered = ChunkProgress {
                    has_room: request.task == Fill,
                    ..ChunkProgress::NONE
                };
                self.transfer = Some(Transfer {
                    request: request.clone(),
                    bytes,
                    gathered,
                });
                return Ok(());
            }
            Remove => _ = self.volumes.remove(&name),
            Exchange => {
                let former = contents(&name)?;
                let replacement = self.volumes.remove(request.others[0].as_str());
                let is_thin = replacement.is_some_and(|it| it.is_thin);
                self.put(&request.others[1], former);
                let snapshots = self.volumes[&name].snapshots.clone();
                self.volumes.insert(
                    name,
                    Volume {
                        bytes,
                        is_thin,
                        snapshots,
                        ..Volume::default()
                    },
                );
            }
            _ => {
                bytes.resize(length.max(bytes.len()), 0);
                self.volumes.entry(name).or_default().bytes = bytes;
            }
        }
        self.finished.insert(request.id);
        Ok(())
    }

    /// Creates a volume, or replaces one.
    pub fn put(&mut self, name: &str, bytes: Vec<u8>) {
        self.volumes.insert(
            name.into(),
            Volume {
                bytes,
                ..Volume::default()
            },
        );
    }

    /// Takes a fragment of a chunk. An empty one ends the transfer, or cancels it if it is of no chunk.
    pub(crate) fn fill(&mut self, id: u64, chunk: u32, fragment: u8, bytes: &[u8]) -> VolumeState {
        if let Some(ended) = self
            .transfer
            .take_if(|it| it.request.id == id && bytes.is_empty())
        {
            if ended.request.task == VolumeTask::Fill && chunk != u32::MAX {
                self.put(&ended.request.name, ended.bytes);
            }
            self.finished.insert(id);
        } else if let Some(transfer) = self.transfer.as_mut().filter(|it| it.request.id == id)
            && let Some(at) = transfer.gathered.take(chunk, fragment)
        {
            transfer.bytes[chunk as usize * CHUNK + at..][..CHUNK_PIECE].copy_from_slice(bytes);
            transfer.gathered.has_room = transfer.gathered.missing == 0;
        }
        self.state(id)
    }

    /// Finds the first chunk from `from` on that is not all zeros.
    pub(crate) fn seek(&mut self, id: u64, from: u32) -> VolumeState {
        if let Some(transfer) = self.transfer.as_mut().filter(|it| it.request.id == id) {
            let mut chunks = (0..).zip(transfer.bytes.chunks(CHUNK)).skip(from as usize);
            let found = chunks.find(|it| it.1 != [0; CHUNK]);
            transfer.gathered = found.map_or(ChunkProgress::NONE, |(chunk, _)| ChunkProgress {
                chunk,
                missing: u64::MAX,
                has_room: true,
            });
        }
        self.state(id)
    }

    /// Reads a fragment of the chunk that was found.
    pub(crate) fn read(&self, fragment: u8, to: &mut [u8; CHUNK_PIECE]) {
        let transfer = self.transfer.as_ref().expect("a chunk was found");
        let at = transfer.gathered.chunk as usize * CHUNK + usize::from(fragment) * CHUNK_PIECE;
        to.copy_from_slice(&transfer.bytes[at..][..CHUNK_PIECE]);
    }
}
