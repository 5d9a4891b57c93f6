//! Serialises a running guest into a [record](crate::record), and restores a guest from one. This module does not know
//! how the bytes are transported, or who decides which of the two copies runs.
//!
//! In reading order:
//! - [`Migratable`]: what both ends need from the board.
//! - [`sender`]: pre-copy rounds, and then the final copy while the guest is paused.
//! - [`log`]: turns dirty page logging on and off.
//! - [`receiver`]: restores the guest.

pub(crate) mod devices;
mod disks;
pub mod log;
pub mod receiver;
pub(crate) mod sections;
pub mod sender;
#[cfg(test)]
pub(crate) mod tests;

use core::fmt;

use heapless::Vec;

use crate::addr::PAGE_SIZE;
use crate::arch::maintenance::{self, GuestTlb};
use crate::balancer::Balancer;
use crate::guest::Guest;
use crate::lock::Mutex;
use crate::machine::VIRTIO_SLOTS;
use crate::memory::GuestMemory;
use crate::record::images::Digest;
use crate::stage2::{Logged, Tables};
use crate::switch::{PortId, Stations};

/// The digests of a guest's images: the kernel's, the initial RAM disk's, and each disk's.
pub type Images = Vec<Digest, { 2 + VIRTIO_SLOTS as usize }>;

/// A guest, together with the services of its board that are needed to copy it.
pub trait Migratable {
    /// The allocator of the guest's stage 2 tables.
    type Tables: Tables;
    /// A grace period, as in RCU: it is over when every core has passed a point where it accesses no guest's memory.
    type Lap: Copy + fmt::Debug;

    /// The guest.
    fn guest(&self) -> &Guest;
    /// The guest's stage 2 translation, with dirty logging.
    fn stage2(&self) -> &Mutex<Logged<Self::Tables>>;
    /// The digests of the images that the guest was booted from.
    fn images(&self) -> Images;
    /// Starts a grace period.
    fn begin_lap(&self) -> Self::Lap;
    /// True if the grace period is over.
    fn is_over(&self, lap: &Self::Lap) -> bool;
    /// Pauses the guest's devices, and asks its vCPUs to leave their cores. It does not wait for them.
    fn stop(&self);
    /// Resumes the guest after [`stop`](Self::stop).
    fn go_on(&self);
    /// True if the guest is paused and none of its vCPUs is on a core.
    fn is_at_rest(&self) -> bool;
    /// Throttles the vCPUs to `speed` percent. `None` removes the throttle.
    fn slow(&self, speed: Option<u8>);
    /// The MAC addresses that the board's switch has learned behind a port.
    fn behind(&self, port: PortId) -> Stations;
    /// The board's balancer, which has the guest's connections if it is a back end.
    fn balancer(&self) -> Option<&Balancer> {
        None
    }
    /// Reads the guest's console output from byte position `from`, or from the nearest position that is buffered.
    /// Returns that position and the number of bytes read.
    fn said(&self, from: u64, to: &mut [u8]) -> Option<(u64, usize)>;
    /// Restores console output that the guest has produced on another board, from byte position `from` on.
    fn has_said(&self, from: u64, said: &[u8]);
}

pub(crate) fn tlb(guest: &Guest) -> GuestTlb {
    GuestTlb(guest.vttbr())
}

/// Cleans and invalidates a page of guest RAM in the data caches. The guest may run with its caches off, and it and EL2
/// must still see each other's writes.
#[inline]
pub(crate) fn clean_page(memory: &GuestMemory, page: u32) {
    if let Some(at) = memory.touched_page(page) {
        maintenance::clean_to_coherency(at, PAGE_SIZE as usize);
    }
}
