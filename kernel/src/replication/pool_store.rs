//! A replica's [`Store`] in a storage pool, on its request queue.
//!
//! The pool keeps data and checksums together, so a checksum always decides. The store
//! is two clients of the queue. One carries the stream's updates, and stops at the first failure, so that the log holds
//! a prefix of the stream. The other carries reads, flushes, repairs and metadata, which go on while the pool is full.
//!
//! - `updates`: the stream's updates, and the protocol's questions about the pool.
//! - `catalog`: changes of the datasets and their metadata. `durable`: those that have to be flushed.
//! - `reads`: reads into the ring and for the guest.

mod catalog;
mod durable;
mod reads;
mod updates;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::DerefMut;
use core::task::Poll;

use cluster_proto::replication::barriers::Barriers;
use cluster_proto::replication::pool::PoolVolumes;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::volume_change::VolumeChange;
use cluster_proto::replication::{
    BLOCK, Board, Damage, NO_CHECKSUM, Operation, ReplicaMetadata, Tag, Verified,
};
use storage::requests::{BLOCK_SECTORS, Client, OnFailure, Requests, Sectors};
use storage::{DatasetId, DatasetInfo, Error};

use super::store::{
    ChangeError, DeliverRead, MAX_STORE_REQUESTS, Outcome, Store, StoreCompletion, StoreRequest,
    VolumeSizes, newest_metadata,
};
pub use catalog::{block_version, pool_metadata, pool_version};
use durable::{DurableChange, Prune};
use reads::{GuestReads, RingTransfer};

/// How a [`PoolStore`] reaches its pool, its ring and the operator.
pub trait PoolAccess {
    /// Locks the queue, and also returns the [ring](Self::ring).
    fn lock(&mut self) -> (impl DerefMut<Target = Requests>, &mut [u8]);
    /// The ring, which is empty unless it is acquired.
    fn ring(&mut self) -> &mut [u8];
    /// See [`Store::acquire_ring`].
    fn acquire_ring(&mut self) -> bool;
    /// See [`Store::release_ring`].
    fn release_ring(&mut self);
    /// Seconds since 1970, or zero without a clock.
    fn date(&self) -> u32 {
        0
    }
    /// Reports what has become of a damaged block of the dataset with this name.
    fn report_damage(&mut self, dataset: &str, block: u64, damage: Damage);
    /// Whether the block with which these sectors begin is listed as damaged.
    fn is_listed_as_damaged(&mut self, _block: Sectors) -> bool {
        false
    }
    /// Reports that the blocks among these sectors that are listed as damaged have been repaired.
    fn note_repaired(&mut self, sectors: Sectors);
    /// Reports that these sectors are being overwritten.
    fn clear_damage(&mut self, range: SectorRange);
}

/// What a request to the queue is for. It is the top byte of the request's ID.
#[derive(Clone, Copy)]
enum Purpose {
    /// The rest of the ID is the protocol's tag.
    Protocol,
    /// The same, and the volumes' sizes may have changed.
    Growth,
    /// The same, and there is a [`RingTransfer`].
    RingTransfer,
    /// A part of a guest's read, with its slot and offset.
    GuestRead,
    /// A step of the [`DurableChange`].
    DurableChange,
}

impl Purpose {
    const SHIFT: u32 = u64::BITS - u8::BITS;

    fn id(self, rest: impl Into<u64>) -> u64 {
        (self as u64) << Self::SHIFT | rest.into()
    }

    fn of(id: u64) -> Self {
        [
            Self::Protocol,
            Self::Growth,
            Self::RingTransfer,
            Self::GuestRead,
            Self::DurableChange,
        ][(id >> Self::SHIFT) as usize]
    }
}

struct Volume {
    dataset: DatasetId,
    sectors: u64,
}

/// The volumes of one replica group in a pool.
pub struct PoolStore<A> {
    access: A,
    volumes: Vec<Volume>,
    update_client: Client,
    general_client: Client,
    metadata: ReplicaMetadata,
    joining_generation: u32,
    barriers: Barriers,
    durable_change: Option<DurableChange>,
    /// The deletion that has just ended, and whether it succeeded.
    finished_prune: Option<(Prune, bool)>,
    ring_transfers: Vec<RingTransfer>,
    /// The request that last rewrote a damaged block. The owner reports that repair itself.
    last_rewrite: Option<Tag>,
    /// The update that is repairing a follower's block. Later ones wait, since it may yet have to write elsewhere.
    follower_repair: Option<(Tag, SectorRange)>,
    guest_reads: GuestReads,
    completions: VecDeque<StoreCompletion>,
    /// After an update has found the pool full: the least headroom since.
    space_when_full: Option<catalog::Headroom>,
    /// The protocol was told to ask again when the pool has progressed.
    is_awaited: bool,
    /// Volumes that are not replicated, and that the owner's snapshots include.
    local_volumes: Vec<DatasetId>,
    is_owner: bool,
    has_grown: bool,
    is_disk_lost: bool,
}

/// Opens the client for updates and the general one, or neither.
fn open_clients(queue: &mut Requests) -> Option<[Client; 2]> {
    let update_client = queue.open_client(OnFailure::Stop)?;
    let Some(general_client) = queue.open_client(OnFailure::Continue) else {
        queue.close_client(update_client);
        return None;
    };
    Some([update_client, general_client])
}

impl<A: PoolAccess> PoolStore<A> {
    /// Opens the volumes with these names; `None` if one is missing or the queue has too many clients.
    ///
    /// A volume that [is joining](cluster_proto::state::types::Volume::is_joining) may carry the marks of another
    /// guest's replicas. They say nothing about this one, and the next change of its metadata replaces them.
    #[cold]
    pub fn open(mut access: A, names: &[&str], is_joining: &dyn Fn(&str) -> bool) -> Option<Self> {
        let (mut queue, _) = access.lock();
        let datasets = names
            .iter()
            .map(|name| queue.pool().find(name))
            .collect::<Option<Vec<_>>>()?;
        let mark_of = |it: &&DatasetInfo<'_>| pool_metadata(&it.metadata().replication);
        let (joining, own): (Vec<_>, Vec<_>) = datasets
            .iter()
            .partition(|it| is_joining(&it.properties.name));
        let foreign_marks = || joining.iter().filter_map(mark_of);
        let joining_generation = foreign_marks().map(|it| it.generation).max().unwrap_or(0);
        let gaps = foreign_marks()
            .filter(ReplicaMetadata::is_incomplete)
            .map(|_| ReplicaMetadata::INCOMPLETE);
        let mut metadata = newest_metadata(own.iter().filter_map(mark_of).chain(gaps));
        if own
            .iter()
            .any(|it| it.position > 0 && mark_of(it).is_none())
            || joining
                .iter()
                .any(|it| it.position > 0 && mark_of(it).is_none_or(|mark| !mark.is_disposable()))
        {
            metadata = metadata.with_unreplicated_data();
        }
        let barriers = Barriers::new(own.into_iter().map(catalog::barrier_record));
        let volumes: Vec<_> = datasets
            .iter()
            .map(|it| Volume {
                dataset: it.id,
                sectors: catalog::sectors_of(it),
            })
            .collect();
        let [update_client, general_client] = open_clients(&mut queue)?;
        drop(queue);
        Some(Self {
            access,
            volumes,
            update_client,
            general_client,
            metadata,
            joining_generation,
            barriers,
            durable_change: None,
            finished_prune: None,
            ring_transfers: Vec::new(),
            last_rewrite: None,
            follower_repair: None,
            guest_reads: GuestReads::default(),
            completions: VecDeque::with_capacity(MAX_STORE_REQUESTS),
            space_when_full: None,
            is_awaited: false,
            local_volumes: Vec::new(),
            is_owner: false,
            has_grown: false,
            is_disk_lost: false,
        })
    }

    /// Gives up the queue's clients, and returns what the store was opened with.
    #[cold]
    pub fn close(mut self) -> A {
        for client in [self.update_client, self.general_client] {
            self.access.lock().0.close_client(client);
        }
        self.access
    }

    /// Disowns the requests that wait for a disk which may still carry them out, so that their completions never come.
    /// Returns false, and changes nothing, if the queue has too many clients.
    #[cold]
    pub(super) fn disown_requests(&mut self) -> bool {
        let (mut queue, _) = self.access.lock();
        let Some(clients) = open_clients(&mut queue) else {
            return false;
        };
        queue.close_client(self.update_client);
        queue.close_client(self.general_client);
        [self.update_client, self.general_client] = clients;
        self.durable_change
            .iter_mut()
            .for_each(|it| it.complete(false));
        true
    }

    /// What the store was opened with.
    pub fn access(&mut self) -> &mut A {
        &mut self.access
    }

    /// Has this owner's snapshots include the guest's local volumes, so that they show all its disks at one moment.
    pub fn set_local_volumes(&mut self, volumes: Vec<DatasetId>) {
        self.local_volumes = volumes;
    }

    /// The replicated volumes, and then the local ones.
    #[cold]
    fn all_volumes(&self) -> Vec<DatasetId> {
        let mut all = catalog::handles(&self.volumes);
        all.extend_from_slice(&self.local_volumes);
        all
    }

    /// Returns true once after a volume has grown.
    pub fn take_growth(&mut self) -> bool {
        core::mem::take(&mut self.has_grown)
    }

    /// The protocol and the guest's device have checked that the volume exists.
    fn sectors(&self, range: SectorRange) -> Sectors {
        Sectors {
            dataset: self.volumes[usize::from(range.volume)].dataset,
            first: range.first,
            count: range.sectors,
        }
    }

    /// Completes a request that never reaches the queue. Returns true.
    fn complete_early(&mut self, tag: Tag, succeeded: bool) -> bool {
        self.completions.push_back(StoreCompletion {
            request: StoreRequest::Protocol(tag),
            outcome: succeeded.into(),
        });
        true
    }

    #[cold]
    fn report_damage(&mut self, dataset: DatasetId, block: u64, damage: Damage) {
        let name = self
            .access
            .lock()
            .0
            .pool()
            .get(dataset)
            .map(|it| it.properties.name.clone());
        if let Ok(name) = name {
            self.access.report_damage(&name, block, damage);
        }
    }
}

impl<A: PoolAccess> Store for PoolStore<A> {
    fn sizes(&self) -> VolumeSizes {
        self.volumes.iter().map(|it| it.sectors).collect()
    }

    fn metadata(&self) -> ReplicaMetadata {
        self.metadata
    }

    fn joining_generation(&self) -> u32 {
        self.joining_generation
    }

    fn begin_role(&mut self, is_owner: bool) {
        (self.is_owner, self.last_rewrite) = (is_owner, None);
        self.local_volumes.clear();
    }

    fn acquire_ring(&mut self) -> bool {
        self.access.acquire_ring()
    }

    fn release_ring(&mut self) {
        self.access.release_ring();
    }

    fn read_for_guest(&mut self, slot: u8, range: SectorRange) {
        self.guest_reads.push(slot, self.sectors(range));
    }

    fn check_change(&mut self, change: &VolumeChange) -> Result<(), ChangeError> {
        let volumes = self.all_volumes();
        catalog::check_change(self.access.lock().0.pool(), &volumes, change)
    }

    fn collect(&mut self, deliver: &mut DeliverRead<'_>) {
        self.is_awaited = false;
        let (mut queue, ring) = self.access.lock();
        while let Some(done) = queue.take_completion(self.update_client) {
            let (id, result) = (done.id, done.result);
            let outcome = match result {
                Ok(()) => Outcome::Done,
                Err(Error::Full | Error::TooManyDatasets) => {
                    let space = catalog::Headroom::of(queue.pool());
                    self.space_when_full =
                        Some(self.space_when_full.map_or(space, |it| it.least(space)));
                    Outcome::Full
                }
                Err(_) => Outcome::Failed,
            };
            if let Purpose::Growth = Purpose::of(id) {
                self.has_grown |= catalog::reload_sizes(queue.pool(), &mut self.volumes);
            }
            self.completions.push_back(StoreCompletion {
                request: StoreRequest::Protocol(Tag(id as u32)),
                outcome,
            });
        }
        while let Some(done) = queue.take_completion(self.general_client) {
            let (tag, succeeded) = (Tag(done.id as u32), done.result.is_ok());
            match Purpose::of(done.id) {
                Purpose::Protocol | Purpose::Growth => {
                    self.completions.push_back(StoreCompletion {
                        request: StoreRequest::Protocol(tag),
                        outcome: succeeded.into(),
                    });
                }
                Purpose::RingTransfer => {
                    let transfers = self.ring_transfers.iter_mut().filter(|it| it.tag == tag);
                    transfers.for_each(|it| it.complete(&done, ring));
                }
                Purpose::GuestRead => self
                    .completions
                    .extend(self.guest_reads.complete(&done, deliver)),
                Purpose::DurableChange => self
                    .durable_change
                    .iter_mut()
                    .for_each(|it| it.complete(succeeded)),
            }
        }
        drop(queue);
        if !self.ring_transfers.is_empty() {
            self.poll_ring_transfers();
        }
        if self.durable_change.is_some() {
            self.poll_durable_change();
        }
    }

    fn next_completion(&mut self) -> Option<StoreCompletion> {
        self.completions.pop_front()
    }

    fn poll(&mut self) -> bool {
        if self.guest_reads.has_unsubmitted() {
            self.guest_reads
                .submit(&mut self.access.lock().0, self.general_client);
        }
        if self.durable_change.is_none() && !self.is_disk_lost && self.barriers.is_due() {
            self.begin_metadata_write(None, self.metadata);
        }
        !self.completions.is_empty()
    }

    fn is_idle(&self) -> bool {
        self.durable_change.is_none() && !self.is_awaited
    }

    /// The queue fails what is in flight by itself.
    fn lose_disk(&mut self) {
        self.is_disk_lost = true;
        self.guest_reads = GuestReads::default();
        self.ring_transfers.clear();
        self.follower_repair = None;
        self.completions.clear();
    }
}

impl<A: PoolAccess> Board for PoolStore<A> {
    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        &mut self.access.ring()[at..][..bytes]
    }

    #[inline(never)]
    fn submit(&mut self, tag: Tag, operation: Operation, range: SectorRange, at: usize) -> bool {
        match operation {
            Operation::Read => self.read_to_ring(tag, self.sectors(range), at),
            Operation::Write => self.repair_for_owner(tag, range, at),
        }
    }

    fn flush(&mut self, tag: Tag) -> bool {
        self.access
            .lock()
            .0
            .flush(self.general_client, Purpose::Protocol.id(tag.0))
            .is_ok()
    }

    fn write_mark(&mut self, tag: Tag, metadata: &ReplicaMetadata) -> bool {
        let is_free = self.durable_change.is_none();
        if is_free {
            self.begin_metadata_write(Some(tag), *metadata);
        }
        is_free
    }

    #[cold]
    fn verify(&mut self, range: SectorRange, at: usize) -> Option<Verified> {
        let mut verified = Verified::default();
        let functions = self.access.lock().0.pool().checksums().of_blocks();
        for index in 0..range.bytes() / BLOCK {
            let first = range.first + index as u64 * BLOCK_SECTORS;
            let expected = match self.checksum(SectorRange { first, ..range }) {
                Poll::Pending => return None,
                Poll::Ready(NO_CHECKSUM) => continue,
                Poll::Ready(expected) => expected,
            };
            let block = self.memory(at + index * BLOCK, BLOCK);
            match (functions.iter()).any(|sum| reads::protocol_checksum(sum(block)) == expected) {
                true => verified.right |= 1 << index,
                false => verified.wrong |= 1 << index,
            }
        }
        Some(verified)
    }

    fn checksum(&mut self, block: SectorRange) -> Poll<u32> {
        self.expected_checksum(self.sectors(block))
    }

    fn barriers(&mut self) -> &mut Barriers {
        &mut self.barriers
    }

    fn report(&mut self, block: SectorRange, damage: Damage) {
        self.report_damage(
            self.sectors(block).dataset,
            block.first / BLOCK_SECTORS,
            damage,
        );
    }

    fn pool(&mut self) -> &mut dyn PoolVolumes {
        self
    }
}
