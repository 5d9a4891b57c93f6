//! Reads into the ring and for the guest, and the repair of what they find damaged.

use alloc::collections::VecDeque;
use core::task::Poll;

use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::repair::VOID_CHECKSUM;
use cluster_proto::replication::{BLOCK, Damage, NO_CHECKSUM, SECTOR, Tag};
use storage::requests::{BLOCK_SECTORS, Client, Completion, MAX_TRANSFER_BYTES, Requests, Sectors};
use storage::{Error, StoredChecksum};

use super::{DeliverRead, PoolAccess, PoolStore, Purpose, StoreCompletion, StoreRequest, catalog};
use crate::replication::bits::each_bit;

const PART_SECTORS: u32 = (MAX_TRANSFER_BYTES / SECTOR) as u32;

/// A pool's checksum as the protocol has it, which reserves the lowest and the highest value. In a converted pool, a
/// block that ends in its own CRC-32C can have the highest in all its versions.
pub fn protocol_checksum(checksum: u32) -> u32 {
    checksum.clamp(NO_CHECKSUM + 1, VOID_CHECKSUM - 1)
}

/// A read into the ring, or the repair of a block from there.
pub struct RingTransfer {
    pub tag: Tag,
    sectors: Sectors,
    at: usize,
    is_heal: bool,
    step: Step,
}

#[derive(Clone, Copy)]
enum Step {
    /// A volume's block is repaired in place, which keeps it shared with its snapshots.
    RepairingVolume,
    /// That block is read back.
    Confirming,
    /// The disk has not kept it, so it has to be written somewhere else.
    MustRelocate,
    Relocating,
    Repairing,
    Reading,
    Ended {
        succeeded: bool,
        bad_blocks: u32,
    },
}

impl RingTransfer {
    pub fn complete(&mut self, done: &Completion<'_>, ring: &mut [u8]) {
        if let (Step::Confirming, Err(_)) = (self.step, done.result) {
            self.step = Step::MustRelocate;
            return;
        }
        ring[self.at..][..done.data.len()].copy_from_slice(done.data);
        self.step = Step::Ended {
            succeeded: done.result.is_ok(),
            bad_blocks: done.bad,
        };
    }
}

impl<A: PoolAccess> PoolStore<A> {
    pub(super) fn read_to_ring(&mut self, tag: Tag, sectors: Sectors, at: usize) -> bool {
        let has_started = self
            .access
            .lock()
            .0
            .read(
                self.general_client,
                Purpose::RingTransfer.id(tag.0),
                sectors,
            )
            .is_ok();
        if has_started {
            self.ring_transfers.push(RingTransfer {
                tag,
                sectors,
                at,
                is_heal: false,
                step: Step::Reading,
            });
        }
        has_started
    }

    /// Starts to rewrite a damaged block in place, which repairs all datasets that share it.
    #[cold]
    fn repair_in_place(&mut self, sectors: Sectors, at: usize) -> storage::Result<()> {
        let (mut queue, ring) = self.access.lock();
        // A running checkpoint may have copied the bad bytes, and a full pool could not relocate the block then.
        if queue.pool().is_applying() && !catalog::Headroom::of(queue.pool()).is_ample() {
            return Err(Error::Busy);
        }
        let (block, data) = (
            (sectors.first / BLOCK_SECTORS) as u32,
            &ring[at..][..sectors.count as usize * SECTOR],
        );
        queue.with_pool(|pool, io| pool.repair(io, sectors.dataset, block, data))
    }

    /// Starts to repair a snapshot's block. Reading it back tells whether that has worked.
    pub(super) fn heal(&mut self, tag: Tag, sectors: Sectors, at: usize) -> bool {
        match self.repair_in_place(sectors, at) {
            Ok(()) => self.ring_transfers.push(RingTransfer {
                tag,
                sectors,
                at,
                is_heal: true,
                step: Step::Repairing,
            }),
            Err(Error::Busy) => return false,
            Err(_) => return self.complete_early(tag, false),
        }
        true
    }

    /// Starts to write a damaged block of the owner's volume again.
    #[cold]
    pub(super) fn repair_for_owner(&mut self, tag: Tag, block: SectorRange, at: usize) -> bool {
        let sectors = self.sectors(block);
        let step = match self.repair_in_place(sectors, at) {
            Ok(()) => Step::RepairingVolume,
            Err(Error::Busy) => return false,
            // The block has no checksum that these bytes could match.
            Err(_) if self.relocate(tag, sectors, at) => Step::Relocating,
            Err(_) => return false,
        };
        self.last_rewrite = Some(tag);
        self.ring_transfers.push(RingTransfer {
            tag,
            sectors,
            at,
            is_heal: false,
            step,
        });
        true
    }

    /// Starts to repair a follower's damaged block in place. Returns whether that has started, or `None` if these
    /// sectors need an ordinary write.
    #[cold]
    pub(super) fn repair_for_follower(
        &mut self,
        tag: Tag,
        block: SectorRange,
        at: usize,
    ) -> Option<bool> {
        let sectors = self.sectors(block);
        let is_block = block.is_aligned() && block.bytes() == BLOCK;
        (is_block && self.access.is_listed_as_damaged(sectors)).then_some(())?;
        match self.repair_in_place(sectors, at) {
            Ok(()) => {}
            Err(Error::Busy) => {
                self.is_awaited = true;
                return Some(false);
            }
            Err(_) => return None,
        }
        self.follower_repair = Some((tag, block));
        self.ring_transfers.push(RingTransfer {
            tag,
            sectors,
            at,
            is_heal: false,
            step: Step::RepairingVolume,
        });
        Some(true)
    }

    /// Starts to write a volume's block to new space. Returns false if the queue is busy.
    #[cold]
    fn relocate(&mut self, tag: Tag, sectors: Sectors, at: usize) -> bool {
        let (mut queue, ring) = self.access.lock();
        let stamp = catalog::outside_stamp(queue.pool(), sectors.dataset);
        let (id, data) = (
            Purpose::RingTransfer.id(tag.0),
            &ring[at..][..sectors.count as usize * SECTOR],
        );
        queue
            .write(self.general_client, id, sectors, stamp, data)
            .is_ok()
    }

    #[inline(never)]
    pub(super) fn poll_ring_transfers(&mut self) {
        for index in (0..self.ring_transfers.len()).rev() {
            let RingTransfer {
                tag,
                sectors,
                is_heal,
                step,
                at,
            } = self.ring_transfers[index];
            // A checkpoint may have copied the bad bytes, and a read would not see that until it has committed. A full
            // pool has waited for that checkpoint instead.
            let must_relocate = match step {
                Step::RepairingVolume => {
                    let (queue, _) = self.access.lock();
                    let pool = queue.pool();
                    !pool.is_repairing()
                        && pool.is_applying()
                        && catalog::Headroom::of(pool).is_ample()
                }
                _ => matches!(step, Step::MustRelocate),
            };
            if must_relocate {
                self.ring_transfers[index].step = Step::MustRelocate;
                match self.follower_repair.filter(|it| it.0 == tag) {
                    // As an ordinary update, it waits if the pool is full.
                    Some((_, block)) if self.update_data(tag, block, Some(at), None) => {
                        self.follower_repair = None;
                        self.ring_transfers.swap_remove(index);
                    }
                    None if self.relocate(tag, sectors, at) => {
                        self.ring_transfers[index].step = Step::Relocating;
                    }
                    _ => {}
                }
                continue;
            }
            if let Step::Repairing | Step::RepairingVolume = step {
                let (mut queue, _) = self.access.lock();
                if !queue.pool().is_repairing()
                    && queue
                        .read(
                            self.general_client,
                            Purpose::RingTransfer.id(tag.0),
                            sectors,
                        )
                        .is_ok()
                {
                    self.ring_transfers[index].step = match step {
                        Step::RepairingVolume => Step::Confirming,
                        _ => Step::Reading,
                    };
                }
            }
            let Step::Ended {
                succeeded,
                bad_blocks,
            } = step
            else {
                continue;
            };
            self.ring_transfers.swap_remove(index);
            self.follower_repair.take_if(|it| it.0 == tag);
            let first = sectors.first / BLOCK_SECTORS;
            // An owner reports a volume's bad block itself, when it knows whether that could be repaired.
            let is_left_to_owner =
                self.is_owner && self.volumes.iter().any(|it| it.dataset == sectors.dataset);
            for block in each_bit(bad_blocks.into()).filter(|_| !is_left_to_owner) {
                self.report_damage(sectors.dataset, first + block as u64, Damage::Found);
            }
            if is_heal && succeeded {
                self.report_damage(sectors.dataset, first, Damage::Repaired);
            } else if succeeded && self.last_rewrite != Some(tag) {
                // The repair of another dataset may have healed a block that this one shares.
                self.access.note_repaired(sectors);
            }
            self.complete_early(tag, succeeded);
        }
    }

    /// The checksum that the pool has for the first block of these sectors.
    #[cold]
    pub(super) fn expected_checksum(&mut self, sectors: Sectors) -> Poll<u32> {
        let block = (sectors.first / BLOCK_SECTORS) as u32;
        match self
            .access
            .lock()
            .0
            .with_pool(|pool, io| pool.stored_checksum(io, sectors.dataset, block))
        {
            Err(Error::Busy) => Poll::Pending,
            Err(_) | Ok(StoredChecksum::Lost) => Poll::Ready(VOID_CHECKSUM),
            Ok(StoredChecksum::Zeros | StoredChecksum::Unverified) => Poll::Ready(NO_CHECKSUM),
            Ok(StoredChecksum::Known(checksum)) => Poll::Ready(protocol_checksum(checksum)),
        }
    }
}

struct GuestRead {
    slot: u8,
    sectors: Sectors,
    /// The sectors that have been submitted.
    submitted: u32,
    parts_in_flight: u32,
    has_failed: bool,
}

/// The guest's reads, oldest first. Each is cut into parts of the size that the queue takes.
#[derive(Default)]
pub struct GuestReads(VecDeque<GuestRead>);

impl GuestReads {
    pub fn push(&mut self, slot: u8, sectors: Sectors) {
        self.0.push_back(GuestRead {
            slot,
            sectors,
            submitted: 0,
            parts_in_flight: 0,
            has_failed: false,
        });
    }

    pub fn has_unsubmitted(&self) -> bool {
        self.0
            .back()
            .is_some_and(|it| it.submitted < it.sectors.count)
    }

    /// Submits parts in order, until the queue takes no more.
    pub fn submit(&mut self, queue: &mut Requests, client: Client) {
        for read in &mut self.0 {
            while read.submitted < read.sectors.count {
                let first = read.sectors.first + u64::from(read.submitted);
                let to_boundary = PART_SECTORS - (first % u64::from(PART_SECTORS)) as u32;
                let count = (read.sectors.count - read.submitted).min(to_boundary);
                let id = Purpose::GuestRead
                    .id(u64::from(read.slot) << u32::BITS | u64::from(read.submitted));
                if queue
                    .read(
                        client,
                        id,
                        Sectors {
                            first,
                            count,
                            ..read.sectors
                        },
                    )
                    .is_err()
                {
                    return;
                }
                read.submitted += count;
                read.parts_in_flight += 1;
            }
        }
    }

    /// Delivers a part, and returns the read's completion after its last.
    pub fn complete(
        &mut self,
        done: &Completion<'_>,
        deliver: &mut DeliverRead<'_>,
    ) -> Option<StoreCompletion> {
        let (slot, skipped) = ((done.id >> u32::BITS) as u8, done.id as u32);
        let index = self.0.iter().position(|it| it.slot == slot)?;
        let read = &mut self.0[index];
        match done.result {
            Ok(()) => deliver(slot, skipped as usize * SECTOR, done.data),
            Err(_) => read.has_failed = true,
        }
        read.parts_in_flight -= 1;
        if read.parts_in_flight > 0 || read.submitted < read.sectors.count {
            return None;
        }
        let succeeded = !self.0.remove(index)?.has_failed;
        Some(StoreCompletion {
            request: StoreRequest::GuestRead(slot),
            outcome: succeeded.into(),
        })
    }
}
