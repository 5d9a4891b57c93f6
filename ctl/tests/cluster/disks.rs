//! A fake board's disk: volumes in memory, behind the volume commands of the real protocol.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE, ChunkProgress};
use cluster_proto::service::volumes::{
    DiskVolume, DiskVolumes, VOLUMES_AT_ONCE, VolumeError, VolumeRequest, VolumeState, VolumeTask,
};
use cluster_proto::state::types::{Reason, Sizes, VolumeKind};
use hearth_pack::FullClusterState;

const MIB: usize = 1 << 20;
const DISK_MIB: usize = 64;
const DONE: VolumeState = VolumeState {
    done: VolumeState::DONE,
    trouble: VolumeError::None,
    gathered: None,
};

#[derive(Clone, Default)]
pub struct Volume {
    pub bytes: Vec<u8>,
    /// Whether it has been a member of an in-sync set.
    pub is_replica: bool,
}

/// A volume whose contents the tool is sending or reading.
struct Transfer {
    order: VolumeRequest,
    bytes: Vec<u8>,
    gathered: ChunkProgress,
}

#[derive(Default)]
pub struct Disk {
    pub volumes: BTreeMap<String, Volume>,
    /// The volumes that the board's running guests have open.
    open: BTreeMap<GuestId, Vec<String>>,
    /// While this is set, a volume that is to be filled never gets ready, so that a test can interrupt the tool.
    pub stalls: bool,
    transfer: Option<Transfer>,
    /// Commands are repeated on the wire, and carried out once.
    finished: BTreeSet<u64>,
}

impl Disk {
    /// Whether the tool is sending a volume.
    pub fn is_filling(&self) -> bool {
        let transfer = self.transfer.as_ref();
        transfer.is_some_and(|it| it.order.task == VolumeTask::Fill)
    }

    /// Opens the volumes of a guest that starts on this disk's board. Those that were never used begin on their first
    /// board only.
    pub fn open(
        &mut self,
        state: &FullClusterState,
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
    pub fn close(&mut self, guest: Option<GuestId>) {
        self.open
            .retain(|it, _| guest.is_some_and(|guest| guest != *it));
    }

    fn is_open(&self, name: &str) -> bool {
        self.open.values().flatten().any(|it| it == name)
    }

    pub fn list(&self, from: u8) -> DiskVolumes {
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

    pub fn change(&mut self, order: &VolumeRequest) -> VolumeState {
        if self.state(order.id).trouble == VolumeError::Unknown
            && let Err(why) = self.begin(order)
        {
            return VolumeState::refused(why);
        }
        self.state(order.id)
    }

    fn state(&self, id: u64) -> VolumeState {
        match self.transfer.as_ref().filter(|it| it.order.id == id) {
            Some(transfer) => VolumeState {
                done: 0,
                gathered: (!self.stalls).then_some(transfer.gathered),
                ..DONE
            },
            None if self.finished.contains(&id) => DONE,
            None => VolumeState::refused(VolumeError::Unknown),
        }
    }

    fn begin(&mut self, order: &VolumeRequest) -> Result<(), VolumeError> {
        use VolumeTask::{Copy, CopyWhenSaved, Exchange, Fill, Grow, Make, Read, Remove, Salvage};
        let (name, length) = (order.name.to_string(), order.mib as usize * MIB);
        let contents = |name: &str| {
            let volume = self.volumes.get(name).ok_or(VolumeError::Unknown);
            volume.map(|it| it.bytes.clone())
        };
        let mut bytes = match order.task {
            Make | Fill | Copy if contents(&name).is_ok() => return Err(VolumeError::Exists),
            Remove | Grow | Exchange if self.is_open(&name) => return Err(VolumeError::Taken),
            CopyWhenSaved => return Err(VolumeError::Busy),
            Make | Fill => vec![0; length],
            Copy | Exchange => contents(&order.others[0])?,
            Remove | Grow | Read | Salvage => contents(&name)?,
        };
        match order.task {
            Fill | Read | Salvage => {
                let (order, gathered) = (order.clone(), ChunkProgress::NONE);
                self.transfer = Some(Transfer {
                    order,
                    bytes,
                    gathered,
                });
                return Ok(());
            }
            Remove => _ = self.volumes.remove(&name),
            Exchange => {
                let former = contents(&name)?;
                self.volumes.remove(order.others[0].as_str());
                self.put(&order.others[1], former);
                self.put(&name, bytes);
            }
            _ => {
                bytes.resize(length.max(bytes.len()), 0);
                self.volumes.entry(name).or_default().bytes = bytes;
            }
        }
        self.finished.insert(order.id);
        Ok(())
    }

    /// Creates a volume, or replaces one.
    pub fn put(&mut self, name: &str, bytes: Vec<u8>) {
        let is_replica = false;
        self.volumes
            .insert(name.into(), Volume { bytes, is_replica });
    }

    /// Takes a piece of a chunk. An empty one ends the transfer, or cancels it if it is of no chunk.
    pub fn fill(&mut self, id: u64, (chunk, piece): (u32, u8), bytes: &[u8]) -> VolumeState {
        if let Some(ended) = self
            .transfer
            .take_if(|it| it.order.id == id && bytes.is_empty())
        {
            if ended.order.task == VolumeTask::Fill && chunk != u32::MAX {
                self.put(&ended.order.name, ended.bytes);
            }
            self.finished.insert(id);
        } else if let Some(transfer) = self.transfer.as_mut().filter(|it| it.order.id == id)
            && let Some(at) = transfer.gathered.take(chunk, piece)
        {
            transfer.bytes[chunk as usize * CHUNK + at..][..CHUNK_PIECE].copy_from_slice(bytes);
            transfer.gathered.has_room = transfer.gathered.missing == 0;
        }
        self.state(id)
    }

    /// Finds the first chunk from `from` on that is not all zeros.
    pub fn seek(&mut self, id: u64, from: u32) -> VolumeState {
        if let Some(transfer) = self.transfer.as_mut().filter(|it| it.order.id == id) {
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

    /// Reads a piece of the chunk that was found.
    pub fn read(&self, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
        let transfer = self.transfer.as_ref().expect("a chunk was found");
        let at = transfer.gathered.chunk as usize * CHUNK + usize::from(piece) * CHUNK_PIECE;
        to.copy_from_slice(&transfer.bytes[at..][..CHUNK_PIECE]);
    }
}

/// Overwrites the members' copies of a guest's replicated volumes with the owner's, and returns their sizes. Boards
/// without disks pretend to have 1 MiB.
pub fn resync(
    disks: &mut [Disk],
    (state, guest): (&FullClusterState, GuestId),
    owner: BoardId,
    members: impl Iterator<Item = BoardId> + Clone,
) -> Sizes {
    let resynced = |name: &str| {
        let mut volume = disks.get(owner.at())?.volumes.get(name)?.clone();
        volume.is_replica = true;
        for member in members.clone() {
            disks[member.at()]
                .volumes
                .insert(name.into(), volume.clone());
        }
        Some((volume.bytes.len() / MIB) as u32)
    };
    let names = state.replicated(guest).map(|it| it.name.as_str());
    names.map(resynced).map(|mib| mib.unwrap_or(1)).collect()
}
