//! The disk as a guest's device has it: a local volume's requests go straight there, a replicated one's to its set.

use el2_hyp::device::virtio::block::disk::{
    self as requests, DmaSegment, Flushed, MAX_DMA_SEGMENTS, Refused,
};
use el2_hyp::volume::Sector;
use platform::disk::{Disk, Flush, Operation, Segment, SubmitError, Tag};

use super::{disk, room, segment};
use crate::volumes::snapshot;

/// The disk for the requests of one device. They begin when this is dropped.
pub struct GuestDisk {
    guest: usize,
    slot: usize,
    submitted: bool,
    /// Its volume is replicated.
    replicated: Option<crate::replication::ReplicatedDevice>,
}

impl GuestDisk {
    /// For the device in a slot of a guest.
    pub fn new(guest: usize, slot: usize) -> Self {
        Self {
            guest,
            slot,
            submitted: false,
            replicated: crate::replication::device(guest, slot),
        }
    }

    fn tag(&self, tag: requests::Tag) -> Tag {
        Tag((self.guest as u64) << 40 | (self.slot as u64) << 32 | u64::from(tag.0))
    }
}

impl requests::BoardDisk for GuestDisk {
    #[inline]
    fn room(&mut self) -> usize {
        if let Some(device) = self.replicated {
            return device.free_slots();
        }
        disk().map_or(0, |disk| room(&disk.device.lock()))
    }

    fn submit(
        &mut self,
        tag: requests::Tag,
        operation: requests::Operation,
        first: Sector,
        pieces: &[DmaSegment],
    ) -> Result<(), Refused> {
        if let Some(device) = self.replicated {
            return device.submit(tag, operation, first, pieces);
        }
        let mut data: heapless::Vec<Segment, MAX_DMA_SEGMENTS> = heapless::Vec::new();
        for piece in pieces {
            data.push(segment(piece)).map_err(|_| Refused)?;
        }
        let operation = match operation {
            requests::Operation::Read => Operation::Read,
            requests::Operation::Write => Operation::Write,
        };
        let disk = disk().ok_or(Refused)?;
        disk.count(operation, &data);
        if operation == Operation::Write && snapshot::hold(self.tag(tag), first, &data) {
            return Ok(());
        }
        let first = platform::disk::Sector(disk.absolute(first).0);
        let mut device = disk.device.lock();
        // SAFETY: the pieces are a guest's memory, to which EL2 has no references, and which is not used otherwise
        // until the request has completed: `guests` waits for that before it starts a guest anew.
        let taken = unsafe { device.submit(self.tag(tag), operation, first, &data) };
        drop(device);
        self.submitted = true;
        taken.map_err(refused)
    }

    fn flush(&mut self, tag: requests::Tag) -> Result<Flushed, Refused> {
        if let Some(device) = self.replicated {
            return device.flush(tag).map(|()| Flushed::Underway);
        }
        let disk = disk().ok_or(Refused)?;
        let flush = disk.device.lock().flush(self.tag(tag));
        self.submitted = true;
        match flush {
            Ok(Flush::Underway) => Ok(Flushed::Underway),
            Ok(Flush::Needless) => Ok(Flushed::Needless),
            Err(SubmitError::Full) => {
                let kept = disk.late.lock().push_back(self.tag(tag));
                kept.map(|()| Flushed::Underway).map_err(|_| Refused)
            }
            Err(_) => Err(Refused),
        }
    }
}

fn refused(_: SubmitError) -> Refused {
    Refused
}

impl Drop for GuestDisk {
    #[inline]
    fn drop(&mut self) {
        if self.submitted
            && let Some(disk) = disk()
        {
            let mut device = disk.device.lock();
            device.kick();
            disk.note_next_look(&device);
        }
    }
}
