//! Creates, updates and retires replica groups as the cluster state changes.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use cluster_proto::agent::KeeperStatus;
use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::StreamSecret;
use cluster_proto::ids::{BoardId, GuestId, VolumeId};
use cluster_proto::replication::fault::Fault;
use cluster_proto::state::types::{Volume, VolumeKind};
use el2_hyp::lock::Mutex;
use storage::VolumeName;

use super::device::VolumeAddress;
use super::evacuation::Evacuation;
use super::repairs::PendingRepairs;
use super::{Conversion, Endpoints, MAX_GROUPS, PoolStore, Replica, ReplicaParts, Replicator};
use crate::disk::{DiskDriver, Holder, VolumeError};
use crate::guests::DeviceAddress;
use crate::limits::{BoardAgent, BoardClusterState};
use crate::net::datagram::BULK_PORT;
use crate::replication::group::{FOLLOWER_HEAP_BYTES, OWNER_HEAP_BYTES, ReplicaGroup};
use crate::replication::store::Store as _;
use crate::replication::view::{ClusterView, LocalBoard};
use crate::replication::volumes::GroupDisk;
use crate::time::now_micros;
use crate::{memory, warn};

/// The heap grows for groups in steps of this size.
const HEAP_STEP_BYTES: usize = 1 << 20;
/// The heap for a group's own struct, its volumes' names and its store's queues.
const GROUP_HEAP_BYTES: usize = 16 << 10;

pub struct Reconciler {
    /// One more than the log index of the cluster state that was last reconciled; zero to reconcile again.
    reconciled: AtomicU64,
    /// The same for the state for which missing volumes were last reported, so that the warning comes once.
    warned: AtomicU64,
    /// How much the heap has been grown for groups. It cannot shrink.
    heap_bytes: AtomicUsize,
    repairs: Mutex<Option<Box<PendingRepairs>>>,
    /// The disk has recovered from a failure since the boot.
    has_disk_recovered: AtomicBool,
}

impl Reconciler {
    pub const fn new() -> Self {
        Self {
            reconciled: AtomicU64::new(0),
            warned: AtomicU64::new(0),
            heap_bytes: AtomicUsize::new(0),
            repairs: Mutex::new(None),
            has_disk_recovered: AtomicBool::new(false),
        }
    }
}

impl<D: DiskDriver> Replica<D> {
    #[cold]
    fn close(self) {
        let mut store = self.group.into_store();
        store.release_ring();
        store.close();
    }

    /// Returns true if the group consists of exactly these volumes, in this order.
    fn has_volumes<'a>(&self, volumes: impl Iterator<Item = &'a Volume>) -> bool {
        volumes.map(|it| &it.id).eq(&self.ids)
    }
}

impl<D: DiskDriver> Replicator<D> {
    /// Gives each replica the role that the cluster state assigns. `slot_of` finds the guests that this board owns.
    #[inline]
    pub fn reconcile(
        &'static self,
        agent: &BoardAgent,
        secret: &StreamSecret,
        slot_of: &dyn Fn(GuestId) -> Option<usize>,
    ) {
        let version = agent.node().cluster_state().index.0 + 1;
        if self.reconciler.reconciled.swap(version, Ordering::Relaxed) != version
            && !(self.create_groups(agent, slot_of) & self.update_groups(agent, secret))
        {
            self.reconciler.reconciled.store(0, Ordering::Relaxed);
        }
        self.reconciler
            .repairs
            .lock()
            .take_if(|it| self.poll_repairs(it));
    }

    /// Makes the next [`reconcile`](Self::reconcile) run in full, for example because a missing volume was created.
    pub fn request_reconcile(&self) {
        self.reconciler.reconciled.store(0, Ordering::Relaxed);
        self.reconciler.warned.store(0, Ordering::Relaxed);
    }

    /// Returns false if it has to run again even though the cluster state stays the same.
    #[cold]
    fn create_groups(
        &'static self,
        agent: &BoardAgent,
        slot_of: &dyn Fn(GuestId) -> Option<usize>,
    ) -> bool {
        let (state, board) = (agent.node().cluster_state(), agent.node().board());
        let (version, mut is_finished) = (state.index.0 + 1, true);
        for (id, ..) in state.guests() {
            let replicas = state.replicas(id);
            let Some(replicas) = replicas.filter(|it| it.boards.has(board)) else {
                continue;
            };
            match self.create_group(state, id, slot_of(id)) {
                // A volume job or the previous group still holds the volumes.
                Err(VolumeError::Taken) => is_finished = false,
                // The volumes have yet to be made.
                Err(error) if error.is_absent() && replicas.generation == 0 => {}
                Err(error)
                    if self.reconciler.warned.swap(version, Ordering::Relaxed) != version =>
                {
                    warn!("guest {id}: this board has no replica of its volumes: {error}");
                }
                _ => {}
            }
        }
        is_finished
    }

    /// Returns false if it has to run again even though the cluster state stays the same.
    #[cold]
    fn update_groups(&self, agent: &BoardAgent, secret: &StreamSecret) -> bool {
        let node = agent.node();
        let local = LocalBoard {
            board: node.board(),
            incarnation: node.incarnation(),
            era: node.era(),
            secret: secret.clone(),
        };
        let (mut is_finished, mut may_repair) = (true, false);
        for index in self.existing() {
            let has_ended = self.with(index, |replica| {
                is_finished &= update_group(replica, agent, &local, &mut may_repair);
                self.update_keeping(index, replica);
                replica.group.has_ended()
            });
            if has_ended == Some(true) {
                self.free_group(index);
            }
            self.wake(1 << index);
        }
        if may_repair {
            *self.reconciler.repairs.lock() = self.list_repairs();
        }
        is_finished
    }

    /// Gives a group that has been named keeper an owner's memory and attention, and takes them back afterwards.
    fn update_keeping(&self, index: usize, replica: &mut Replica<D>) {
        let (bit, group) = (1 << index, &mut replica.group);
        if group.is_named_keeper() {
            group.begin_keeping(self.reserve_memory(0, bit).is_ok());
        }
        if group.is_keeping() {
            self.attached.fetch_or(bit, Ordering::Relaxed);
        } else if replica.guest_slot.is_none()
            && self.attached.fetch_and(!bit, Ordering::Relaxed) & bit != 0
        {
            // Fewer owners need no more memory.
            let _ = self.reserve_memory(0, 0);
        }
    }

    /// What this board's replica can do for a guest that has no owner.
    #[cold]
    pub(crate) fn keeper_status(&self, guest: GuestId) -> KeeperStatus {
        let status = |index| self.with(index, |it| it.group.keeper_status(now_micros()));
        self.index_of(guest)
            .and_then(status)
            .unwrap_or(KeeperStatus::Unable)
    }

    /// Opens the replicas of a guest that is about to boot here.
    ///
    /// # Errors
    /// The volumes cannot be used. The error is also `Taken` while the guest's previous group is still draining.
    pub fn prepare(
        &'static self,
        state: &BoardClusterState,
        guest: GuestId,
    ) -> Result<(), VolumeError> {
        self.create_group(state, guest, None)
    }

    /// Returns true while a guest's previous group is waiting for the disk to finish its requests.
    #[cold]
    pub(crate) fn is_draining(&self, guest: GuestId) -> bool {
        let index = self.index_of(guest);
        index.and_then(|index| self.with(index, |it| it.group.is_retired())) == Some(true)
    }

    /// Creates the group for a guest's volumes, unless it exists. If the guest is running in `guest_slot` with these
    /// volumes as local ones, its requests switch over to the group.
    #[cold]
    #[inline(never)]
    fn create_group(
        &'static self,
        state: &BoardClusterState,
        id: GuestId,
        guest_slot: Option<usize>,
    ) -> Result<(), VolumeError> {
        let is_usable =
            |it: &mut Replica<D>| it.has_volumes(state.replicated(id)) && !it.group.is_retired();
        if let Some(is_usable) = self
            .index_of(id)
            .and_then(|index| self.with(index, is_usable))
        {
            return is_usable.then_some(()).ok_or(VolumeError::Taken);
        }
        let parts = self.parts.get().ok_or(VolumeError::NoPool)?;
        if parts.pool.lock().is_some_and(|it| it.is_disk_lost()) {
            return Err(VolumeError::NoPool);
        }
        let index = self.existing.load(Ordering::Relaxed).trailing_ones() as usize;
        if index >= MAX_GROUPS {
            return Err(VolumeError::TooManyReplicas);
        }
        let guest_slot = guest_slot.filter(|slot| parts.disk.holders().has(Holder::Guest(*slot)));
        let guest = guest_slot
            .and_then(|slot| parts.guests.find(slot))
            .map(|it| &it.guest);
        let holder = guest.map(|it| Holder::Guest(it.id));
        let mut volumes = Vec::new();
        for volume in state.replicated(id) {
            let name = VolumeName::new(&volume.name).ok_or(VolumeError::Unknown)?;
            let is_read_only = is_read_only(parts, volume)?;
            if parts.disk.holders().of(&name) != holder {
                return Err(VolumeError::Taken);
            }
            if is_read_only {
                return Err(VolumeError::ReadOnly);
            }
            volumes.push(name);
        }

        self.reserve_memory(1 << index, u64::from(guest.is_some()) << index)?;
        let disk = GroupDisk::new(parts, &self.rings, volumes.clone());
        let names: Vec<_> = volumes.iter().map(VolumeName::as_str).collect();
        let is_joining = |name: &str| {
            state
                .replicated(id)
                .any(|it| it.is_joining && it.name == name)
        };
        let store =
            PoolStore::open(disk, &names, &is_joining).ok_or(VolumeError::TooManyReplicas)?;
        let mut replica = Box::new(Replica {
            group: ReplicaGroup::new(id, store, Fault::NONE),
            volumes: volumes.clone(),
            ids: state.replicated(id).map(|it| it.id).collect(),
            guest_slot: None,
            endpoints: Endpoints::new(),
            conversion: guest.map(|_| Conversion::ToReplicated),
            stop_reason: None,
            evacuation: Evacuation::NEW,
            must_announce_sizes: false,
            must_seal: false,
        });
        if guest.is_none() && self.reconciler.has_disk_recovered.load(Ordering::Relaxed) {
            replica.group.note_disk_recovery();
        }
        if let Some(guest) = guest
            && let Err(error) = self.attach_guest(index, &mut replica, guest.id)
        {
            replica.close();
            return Err(error);
        }

        match holder {
            Some(holder) => parts.disk.holders().transfer(holder, Holder::Group(index)),
            None => volumes
                .iter()
                .for_each(|it| parts.disk.holders().add(it.clone(), Holder::Group(index))),
        }
        *self.replicas[index].lock() = Some(replica);
        self.existing.fetch_or(1 << index, Ordering::Relaxed);
        self.group_of_guest[usize::from(id.0)].store(index as u8 + 1, Ordering::Relaxed);
        // The new group has no view of the cluster yet.
        self.reconciler.reconciled.store(0, Ordering::Relaxed);
        for (volume, name) in (0..).zip(volumes) {
            if let Some(guest) = guest
                && let Some(device) = parts.pool.device_of(guest.id, &name)
            {
                self.route(
                    DeviceAddress {
                        guest: guest.id,
                        device,
                    },
                    VolumeAddress {
                        group: index,
                        volume,
                    },
                );
            }
        }
        Ok(())
    }

    /// Sets heap and rings aside for the present groups, and for those that are about to be `created` or `attached`.
    #[cold]
    pub(super) fn reserve_memory(&self, created: u64, attached: u64) -> Result<(), VolumeError> {
        let groups = self.existing.load(Ordering::Relaxed) | created;
        let attached = (self.attached.load(Ordering::Relaxed) | attached).count_ones() as usize;
        let heap_bytes = &self.reconciler.heap_bytes;
        let needed = groups.count_ones() as usize * (GROUP_HEAP_BYTES + FOLLOWER_HEAP_BYTES)
            + attached * OWNER_HEAP_BYTES;
        while heap_bytes.load(Ordering::Relaxed) < needed {
            memory::grow_heap(HEAP_STEP_BYTES).ok_or(VolumeError::Memory)?;
            heap_bytes.fetch_add(HEAP_STEP_BYTES, Ordering::Relaxed);
        }
        self.rings
            .reserve(groups.count_ones() as usize, attached)
            .ok_or(VolumeError::Memory)
    }

    /// Drops an idle group, and releases the volumes that it still holds.
    #[cold]
    pub(super) fn free_group(&self, index: usize) {
        let (Some(replica), Some(parts)) = (self.replicas[index].lock().take(), self.parts.get())
        else {
            return;
        };
        self.group_of_guest[usize::from(replica.group.guest().0)].store(0, Ordering::Relaxed);
        for set in [&self.existing, &self.attached, &self.busy] {
            set.fetch_and(!(1 << index), Ordering::Relaxed);
        }
        replica.close();
        parts.disk.holders().release(Holder::Group(index));
        // Fewer groups need no more memory.
        let _ = self.reserve_memory(0, 0);
    }

    /// Retires a group so that a volume job can change its volumes. Returns false if the group must stay.
    /// [`reconcile`](Self::reconcile) creates a new one after the job.
    #[cold]
    pub fn release(&self, group: usize) -> bool {
        self.request_reconcile();
        self.wake(1 << group);
        self.with(group, |replica| replica.group.release())
            .unwrap_or(true)
    }

    /// Retires the groups whose disk has failed, as far as that is safe now, and returns true if none is left.
    /// [`reconcile`](Self::reconcile) creates new ones when the pool has its disk.
    #[cold]
    pub(crate) fn replace_failed_groups(&self) -> bool {
        (self.reconciler.has_disk_recovered).store(true, Ordering::Relaxed);
        self.reconciler.reconciled.store(0, Ordering::Relaxed);
        let mut is_finished = true;
        for index in self.existing() {
            self.with(index, |Replica { group, .. }| {
                if group.has_disk_failed() {
                    group.retire_failed();
                    is_finished = false;
                }
            });
        }
        is_finished
    }

    /// Returns false if the [prepared](Self::prepare) replica is known to be stale, so that booting here is pointless.
    #[cold]
    pub fn may_be_current(&self, state: &BoardClusterState, id: GuestId) -> bool {
        let metadata = self
            .index_of(id)
            .and_then(|index| self.with(index, |it| it.group.store().metadata()));
        let known = state.replicas(id).zip(state.guest(id)).zip(metadata);
        known.is_none_or(|((replicas, guest), metadata)| {
            !metadata.is_incomplete() && metadata.may_count(replicas, guest.owner)
        })
    }
}

/// Whether the pool's copy of a volume cannot be written.
fn is_read_only(
    parts: &ReplicaParts<impl DiskDriver>,
    volume: &Volume,
) -> Result<bool, VolumeError> {
    let queue = parts.pool.lock().ok_or(VolumeError::NoPool)?;
    let dataset = queue
        .pool()
        .find(&volume.name)
        .ok_or(VolumeError::Unknown)?;
    if !volume.owns_dataset(VolumeId(dataset.volume_id())) {
        return Err(VolumeError::Foreign);
    }
    Ok(dataset.metadata().is_read_only || parts.disk.is_read_only())
}

/// Gives a group its view, or winds it down. Returns false if that has to be repeated. Sets `may_repair` if the group
/// has gained a copy to repair from.
fn update_group<D: DiskDriver>(
    replica: &mut Replica<D>,
    agent: &BoardAgent,
    local: &LocalBoard,
    may_repair: &mut bool,
) -> bool {
    let (state, id) = (agent.node().cluster_state(), replica.group.guest());
    let is_same = replica.has_volumes(state.replicated(id));
    let is_local = !is_same && replica.has_volumes(local_volumes(state, id, local.board));
    let mut has_all_endpoints = true;
    match (
        ClusterView::new(state, local, id).filter(|_| is_same),
        replica.conversion,
    ) {
        // A conversion runs to its end whatever the state is now, and then reconciles again.
        (_, Some(Conversion::RecordingSoleCopy | Conversion::ToLocal)) => {}
        (None, Some(Conversion::ToReplicated)) if is_local => {}
        (Some(view), _) => {
            replica.endpoints.clear();
            for other in &view.others {
                match agent.find(other.board) {
                    Some(Destination::One(endpoint)) => {
                        _ = replica.endpoints.insert(
                            other.board,
                            Endpoint {
                                port: BULK_PORT,
                                ..endpoint
                            },
                        )
                    }
                    _ => has_all_endpoints &= !other.is_in,
                }
            }
            *may_repair |= replica.group.gains_a_copy(&view);
            replica.must_seal |= replica.group.loses_writer(&view);
            replica.group.set_view(view);
        }
        (None, _) if is_local && replica.group.declare_sole_copy(state.epoch(id)) => {
            replica.endpoints.clear();
            replica.conversion = Some(Conversion::RecordingSoleCopy);
        }
        (None, _) if is_same => replica.group.dismiss(local.era, state.epoch(id)),
        (None, _) => replica.group.retire(),
    }
    has_all_endpoints && !replica.group.is_retired() && !replica.group.is_dismissed()
}

/// A guest's local volumes on a board.
fn local_volumes(
    state: &BoardClusterState,
    id: GuestId,
    board: BoardId,
) -> impl Iterator<Item = &Volume> {
    let local = state.definition(id).volumes_of_kind(VolumeKind::Local);
    local.filter(move |it| it.board == board)
}
