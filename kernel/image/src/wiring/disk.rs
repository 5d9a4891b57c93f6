//! Routes guests' disk requests to replication and snapshots, and the disk's completions to whoever submitted them.

use el2_hyp::device::virtio::block::disk as device;
use el2_hyp::volume::Sector;
use kernel::disk::{BoardIo, Completion, Requester, VolumeRouter};
use kernel::guests::GuestHost;
use platform::disk::any::AnyDisk;
use platform::disk::{Segment, Tag};

use crate::disk::{BoardDisk, JOURNAL, UPGRADE, disk};
use crate::replication::{self, ReplicatedDevice, checksums};
use crate::volumes::{self, snapshot};

/// The board's volumes, local and replicated.
pub struct Volumes;

impl VolumeRouter for Volumes {
    type Driver = AnyDisk;
    type Replicated = ReplicatedDevice;

    #[inline]
    fn disk(&self) -> Option<&BoardDisk> {
        disk()
    }

    #[inline]
    fn replicated(&self, guest: usize, device: usize) -> Option<ReplicatedDevice> {
        replication::device(guest, device)
    }

    #[inline]
    fn hold_write(&self, tag: Tag, first: Sector, data: &[Segment]) -> bool {
        snapshot::hold(tag, first, data)
    }
}

/// Delivers the disk's completions, and resumes those who wait for a slot in its queue. Call it with no lock held.
pub fn poll(host: &impl GuestHost, disk: &BoardDisk) {
    let guests = host.guests();
    if disk
        .poll(|requester, completions| deliver(host, requester, completions))
        .is_ok()
    {
        // These two come first: each needs only one slot, and the guests would take all.
        JOURNAL.poll();
        volumes::poll();
        guests.all().for_each(|slot| slot.guest.resume_disks(host));
    } else {
        volumes::completed(false);
        JOURNAL.lose_disk();
        guests.all().for_each(|slot| slot.guest.lose_disk(host));
        replication::lose_disk();
    }
}

fn deliver(host: &impl GuestHost, requester: Requester, completions: &[Completion]) {
    let first = completions[0].result;
    match requester {
        Requester::Guest { guest, device } => {
            if let Some(slot) = host.guests().find(guest) {
                let results = completions
                    .iter()
                    .map(|done| (device::Tag(done.id()), done.result.is_ok()));
                slot.guest.complete(host, device, results);
            }
        }
        Requester::Replica(group, io) => {
            for done in completions {
                replication::completed(group, io, done.id(), done.result);
            }
        }
        Requester::Board(BoardIo::Journal) => JOURNAL.complete(first),
        Requester::Board(BoardIo::Upgrade) => UPGRADE.complete(first),
        Requester::Board(BoardIo::VolumeJob) => volumes::completed(first.is_ok()),
        Requester::Board(BoardIo::Checksums) => checksums::completed(first.is_ok()),
    }
}
