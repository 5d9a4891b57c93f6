//! Keeps looking for a USB disk that was missing at boot. Only a boot can open its journal, so the board restarts then.

use alloc::boxed::Box;
use alloc::rc::Rc;
use core::task::Poll;

use platform::usb::poll_task;
use storage::label::MIN_DISK_BYTES;

use super::boot::Wanted;
use super::contents::inspect;
use super::usb::SpareDisk;
use super::{Disks, STEP_US, Task, UsbDevice};
use crate::disk::DiskDriver;
use crate::info;
use crate::time::{self, AT_ONCE, Ticks};

/// The time between two searches.
const SEARCH_INTERVAL_US: u64 = 2_000_000;

/// The search for the board's disk.
pub struct LateDisk {
    wanted: Wanted,
    search: Option<Task<bool>>,
    search_at: Ticks,
    is_attached: bool,
}

impl LateDisk {
    pub fn new(wanted: Wanted) -> Self {
        Self {
            wanted,
            search: None,
            search_at: AT_ONCE,
            is_attached: false,
        }
    }

    /// Returns true if the last search has found the disk, and no copy of it.
    pub fn is_attached(&self) -> bool {
        self.is_attached
    }

    /// Returns true while a search may have a disk open.
    pub fn is_searching(&self) -> bool {
        self.search.is_some()
    }

    /// Takes a step, and returns when the next one is due. A search begins only if `may_search`.
    pub fn poll<D: DiskDriver>(&mut self, disks: &Rc<Disks<D>>, may_search: bool) -> Ticks {
        if self.search.is_none() && self.search_at <= time::now() {
            self.search_at = time::after_us(SEARCH_INTERVAL_US);
            if may_search {
                self.search = Some(Box::pin(search(disks.clone(), self.wanted.clone())));
            }
        }
        match self.search.as_mut().map(poll_task) {
            Some(Poll::Pending) => return time::after_us(STEP_US),
            Some(Poll::Ready(is_attached)) => {
                if is_attached && !self.is_attached {
                    info!(
                        "disk: this board's USB disk has appeared, and it restarts to use it as soon as it can"
                    );
                }
                self.is_attached = is_attached;
                self.search = None;
                self.search_at = time::after_us(SEARCH_INTERVAL_US);
            }
            None => {}
        }
        self.search_at
    }
}

async fn search<D: DiskDriver>(disks: Rc<Disks<D>>, wanted: Wanted) -> bool {
    let mut matches = 0;
    for device in disks.usb.scan().await.unwrap_or_default() {
        let has_serial = wanted.matches(&device.serial, None, None);
        match is_wanted(&disks, Rc::new(device), &wanted).await {
            // The boot would take it for the disk or for its twin, and fail again.
            None if has_serial => return false,
            found => matches += usize::from(found == Some(true)),
        }
    }
    matches == 1
}

/// Returns `None` if the disk cannot be used.
async fn is_wanted<D: DiskDriver>(
    disks: &Disks<D>,
    device: Rc<UsbDevice<D>>,
    wanted: &Wanted,
) -> Option<bool> {
    let mut disk = SpareDisk::open(device.clone(), disks.hooks).await.ok()?;
    if disk.bytes() < MIN_DISK_BYTES {
        return None;
    }
    let contents = inspect(&mut disk).await.ok()?;
    Some(wanted.matches(&device.serial, contents.mark.as_ref(), contents.flashed_for))
}
