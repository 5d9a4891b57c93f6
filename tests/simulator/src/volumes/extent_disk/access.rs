//! How the simulated disk takes the extent store's requests, and which misuse it notices.

use std::task::Poll;

use cluster_proto::ids::Micros;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{BLOCK, Damage, NO_CHECKSUM, Operation, SECTOR, Tag};
use el2_hyp::device::virtio::block::disk::DmaSegment;
use el2_hyp::volume::{Extent, Sector};
use hearth_convert::extents::checksums::Sum;
use kernel::disk::ReplicaIo;
use kernel::replication::{ExtentAccess, MetadataPayload};
use platform::disk::{Flush, SubmitError};

use super::{ExtentDisk, InFlight, Request, RequestName};
use crate::violation::Violation;
use crate::volumes::checksums::{BLOCK_SECTORS, BlockId, checksum_of_bytes};
use crate::volumes::disk::QUEUE_DEPTH;

/// The sectors from the start of one volume to the start of the next.
const VOLUME_STRIDE: u64 = 1 << 20;

fn range_at(first: Sector, bytes: usize) -> SectorRange {
    SectorRange {
        volume: (first.0 / VOLUME_STRIDE) as u8,
        first: first.0 % VOLUME_STRIDE,
        sectors: (bytes / SECTOR) as u32,
    }
}

fn block_at(sector: Sector) -> BlockId {
    let run = range_at(sector, BLOCK);
    (run.volume.into(), run.first as usize / BLOCK_SECTORS)
}

impl ExtentDisk {
    fn submit(&mut self, io: ReplicaIo, id: u32, request: Request) -> Result<(), SubmitError> {
        let name = RequestName { io, id };
        if self.in_flight.iter().any(|it| it.name == Some(name)) {
            self.drive.violation.get_or_insert(Violation {
                property: "tags",
                detail: format!("{name:?} is under way already"),
            });
        }
        if self.in_flight.len() >= QUEUE_DEPTH {
            return Err(SubmitError::Full);
        }
        self.begin(Some(name), request);
        Ok(())
    }

    fn begin(&mut self, name: Option<RequestName>, request: Request) {
        let due = Micros(self.drive.clock.0 + self.drive.dice.below(self.drive.slowness));
        self.in_flight.push(InFlight { name, due, request });
    }
}

impl ExtentAccess for ExtentDisk {
    fn extent(&self, volume: u8) -> Option<Extent> {
        let sectors = self.now.get(usize::from(volume))?.len() as u64;
        Extent::new(Sector(u64::from(volume) * VOLUME_STRIDE), sectors)
    }

    fn metadata(&self, volume: u8) -> Option<MetadataPayload> {
        self.metadata[usize::from(volume)].current
    }

    fn acquire_ring(&mut self) -> bool {
        self.has_ring = true;
        true
    }

    fn release_ring(&mut self) {
        let uses_ring = |it: &InFlight| matches!(it.request, Request::Transfer(..));
        assert!(
            !self.in_flight.iter().any(uses_ring),
            "the disk uses the ring"
        );
        self.has_ring = false;
    }

    fn ring(&mut self, at: usize, bytes: usize) -> &[u8] {
        self.ring_mut(at, bytes)
    }

    fn ring_mut(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        assert!(self.has_ring, "the ring was given back");
        let is_lent = |it: &InFlight| match it.request {
            Request::Transfer(Operation::Read, run, its) => {
                its < at + bytes && at < its + run.bytes()
            }
            _ => false,
        };
        if self.in_flight.iter().any(is_lent) {
            self.drive.violation.get_or_insert(Violation {
                property: "memory",
                detail: format!("{bytes} bytes at {at} are used, and the disk reads there"),
            });
        }
        &mut self.memory[at..at + bytes]
    }

    fn transfer(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        at: usize,
        bytes: usize,
    ) -> Result<(), SubmitError> {
        let request = Request::Transfer(operation, range_at(first, bytes), at);
        self.submit(ReplicaIo::Protocol, tag.0, request)
    }

    fn read_for_guest(&mut self, slot: u8, first: Sector, buffers: &[DmaSegment]) -> bool {
        let request = Request::GuestRead(buffers[0], range_at(first, buffers[0].bytes as usize));
        self.submit(ReplicaIo::GuestRead, slot.into(), request)
            .is_ok()
    }

    fn write_metadata(&mut self, volume: u8, payload: &MetadataPayload) -> Result<(), SubmitError> {
        self.metadata[usize::from(volume)].current = Some(*payload);
        let request = Request::Metadata(volume.into(), *payload);
        self.submit(ReplicaIo::Metadata, volume.into(), request)
    }

    fn flush(&mut self, io: ReplicaIo, id: u32) -> Result<Flush, SubmitError> {
        self.flushes.0 += 1;
        let request = match io {
            ReplicaIo::Metadata => Request::MetadataFlush,
            _ => Request::Flush(self.flushes.0, self.now.clone()),
        };
        self.submit(io, id, request).map(|()| Flush::Underway)
    }

    fn lose_disk(&mut self) {
        self.in_flight.clear();
    }

    fn checksum_of(block: &[u8]) -> Sum {
        Sum::from_bits(checksum_of_bytes(block)).expect("it is odd")
    }

    fn find_checksum(&mut self, block: Sector) -> Poll<Option<Sum>> {
        let (volume, block) = block_at(block);
        Poll::Ready(Sum::from_bits(self.checksums.current[volume][block]))
    }

    fn can_update_checksums(&self) -> bool {
        true
    }

    fn update_checksums(&mut self, first: Sector, at: usize, bytes: usize) {
        self.note(&range_at(first, bytes), at);
    }

    fn set_checksum(&mut self, first: Sector, checksum: Option<Sum>) {
        let id @ (volume, block) = block_at(first);
        self.checksums.current[volume][block] = checksum.map_or(NO_CHECKSUM, Sum::to_bits);
        if checksum.is_some() {
            self.damaged.insert(id);
        } else if self.damaged.contains(&id) && !self.is_settled(&range_at(first, BLOCK)) {
            self.drive.unguarded.push(id);
        }
    }

    /// As on a board, the disk's queue has a slot reserved for this. It takes the place of an unfinished save.
    fn save_checksums(&mut self) {
        self.in_flight.retain(|it| it.name.is_some());
        self.begin(None, Request::Save(self.checksums.current.clone()));
    }

    fn poll_save(&mut self) -> Poll<bool> {
        match self.in_flight.iter().any(|it| it.name.is_none()) {
            true => Poll::Pending,
            false => Poll::Ready(!self.has_save_failed),
        }
    }

    fn report_damage(&mut self, _: SectorRange, _: Damage) {}

    fn clear_damage(&mut self, _: SectorRange) {}
}
