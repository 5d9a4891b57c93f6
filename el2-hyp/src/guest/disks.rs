//! The path between a guest's virtio disks and the board's disk.
//!
//! The vCPU that notifies a queue submits its requests (`serve_block`). They complete later, on the core that takes the
//! disk's interrupt ([`Guest::complete`]).

use core::sync::atomic::Ordering;

use crate::device::virtio::Served;
use crate::device::virtio::block::disk::{NoDisk, Tag};
use crate::device::virtio::block::{Block, Counters, FullDisk};
use crate::device::virtio::signals::Signals;
use crate::guest::Guest;
use crate::guest::devices::{Device, STEP};
use crate::host::Host;

impl Guest {
    /// Submits up to [`STEP`] requests from a disk's queue.
    pub(super) fn serve_block<H: Host>(
        &self,
        host: &H,
        slot: usize,
        block: &mut Block<'static>,
        signals: &Signals,
    ) {
        if self.defer_if_frozen(host, slot) {
            return;
        }
        let mut disk = host.disk(self.id, slot);
        let served = block.serve(&self.memory, signals, &mut disk, STEP);
        drop(disk);
        match served {
            Served::Rest => {}
            Served::More => self.defer(host, slot),
            Served::Full => {
                self.stalled.fetch_or(1 << slot, Ordering::AcqRel);
                // Another device's last completion may have come before the bit was set, and then nobody would resume
                // this one. Its own completions cannot race, since they need its lock.
                if block.has_room(&mut host.disk(self.id, slot)) {
                    self.defer(host, slot);
                }
            }
        }
    }

    /// Returns finished requests to the guest and interrupts it. `done` has each one's tag, and true if it succeeded.
    pub fn complete<H: Host>(
        &self,
        host: &H,
        slot: usize,
        done: impl IntoIterator<Item = (Tag, bool)>,
    ) {
        if self.variables_slot == Some(slot as u8) {
            return done
                .into_iter()
                .for_each(|(_, ok)| self.complete_flash(host, ok));
        }
        let Some(Device::Block(signals, block)) = self.devices.get(slot) else {
            return;
        };
        let mut block = block.lock();
        if block.is_write_through() {
            let mut disk = host.disk(self.id, slot);
            for done in done {
                block.complete(&self.memory, signals, done, &mut disk);
            }
        } else {
            for done in done {
                block.complete(&self.memory, signals, done, &mut NoDisk);
            }
        }
        if block.has_next_part() {
            self.defer(host, slot);
        }
        block.finish(&self.memory, signals);
        self.update_line(host, slot, signals);
    }

    /// Resumes the devices that found the queue of the board's disk full.
    pub fn resume_disks<H: Host>(&self, host: &H) {
        let mut left = self.stalled.swap(0, Ordering::AcqRel);
        while left != 0 {
            let slot = left.trailing_zeros() as usize;
            left &= left - 1;
            self.serve_slot(host, slot);
        }
    }

    /// Grows the local disk in virtio slot `slot` to `sectors`, and tells the guest. Repeating it has no effect.
    pub fn grow_disk<H: Host>(&self, host: &H, slot: usize, sectors: u64) {
        if let Some(Device::Block(signals, block)) = self.devices.get(slot) {
            let mut block = block.lock();
            block.grow(sectors, signals);
            self.update_line(host, slot, signals);
        }
    }

    /// The [orphans](Block::orphans) of the disk in virtio slot `slot`. A reset stalls its vCPU until they have ended,
    /// so one that waits indefinitely should be failed.
    pub fn orphaned_requests(&self, slot: usize) -> u32 {
        match self.devices.get(slot) {
            Some(Device::Block(_, block)) => block.lock().orphans(),
            _ => 0,
        }
    }

    /// Ends a request without telling the guest. It is submitted again when the disk has room, which may be after a
    /// migration. The board's disk must no longer access its buffers.
    #[cold]
    pub fn requeue<H: Host>(&self, host: &H, slot: usize, tag: Tag) {
        if self.variables_slot == Some(slot as u8) {
            return self.flash().iter_mut().for_each(|it| it.requeue());
        }
        let Some(Device::Block(_, block)) = self.devices.get(slot) else {
            return;
        };
        let is_queued = block.lock().requeue(tag);
        match is_queued {
            true => _ = self.stalled.fetch_or(1 << slot, Ordering::AcqRel),
            false => self.complete(host, slot, [(tag, false)]),
        }
    }

    /// Fails all requests in flight, because the board's disk is broken.
    pub fn lose_disk<H: Host>(&self, host: &H) {
        (0..self.devices.len()).for_each(|slot| self.fail_requests(host, slot));
    }

    /// Like [`lose_disk`](Self::lose_disk), for the device in one virtio slot.
    pub fn fail_requests<H: Host>(&self, host: &H, slot: usize) {
        if self.variables_slot == Some(slot as u8) {
            self.complete_flash(host, false);
        } else if let Some(Device::Block(signals, block)) = self.devices.get(slot) {
            let mut block = block.lock();
            block.lose_disk(&self.memory, signals);
            self.update_line(host, slot, signals);
        }
    }

    /// The counters of all its disks, summed.
    pub fn disk_counters(&self) -> Counters {
        let mut all = Counters::default();
        for device in &self.devices {
            if let Device::Block(_, block) = device {
                all.add(block.lock().counters());
            }
        }
        all
    }

    /// Its ephemeral disks whose overlays are full or nearly full.
    pub fn full_disks(&self) -> impl Iterator<Item = FullDisk> {
        self.devices.iter().filter_map(|device| match device {
            Device::Block(_, block) => block.lock().fullness(),
            _ => None,
        })
    }

    /// True if the board keeps the guest waiting for a disk: a request has been in flight since the last call, or none
    /// is accepted at all.
    pub fn poll_disk_stall(&self) -> bool {
        let mut is_stalled = self.flash().is_some_and(|it| it.is_in_flight());
        let refused = self.stalled.load(Ordering::Acquire);
        for (slot, device) in self.devices.iter().enumerate() {
            if let Device::Block(_, block) = device {
                let mut block = block.lock();
                is_stalled |=
                    block.poll_stall() || (refused >> slot & 1 != 0 && block.in_flight() == 0);
            }
        }
        is_stalled
    }

    /// The number of this guest's requests at the board's disk. They may do DMA, so the guest's RAM must not be reused
    /// before this is zero.
    pub fn in_flight(&self) -> usize {
        let disks = self.devices.iter().map(|device| match device {
            Device::Block(_, block) => block.lock().in_flight(),
            _ => 0,
        });
        disks.sum::<usize>() + usize::from(self.flash().is_some_and(|it| it.is_in_flight()))
    }
}
