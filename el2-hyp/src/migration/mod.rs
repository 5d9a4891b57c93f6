//! A guest becomes a record while it runs, and a record becomes a guest. How the bytes get from one to the other is not
//! known here, nor who decides which of the two copies is the guest.
//!
//! - [`sender`]: pages and blocks in rounds, then the guest is stopped for the rest.
//! - [`receiver`]: the other end.
//! - [`log`]: the log of what the guest writes.
//! - here: what both need of the board.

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

/// A guest where it is, as whoever copies it uses the board.
pub trait Migratable {
    /// Where the tables of its stage 2 are.
    type Tables: Tables;
    /// A moment that every core of the board is to pass.
    type Lap: Copy + fmt::Debug;

    /// The guest.
    fn guest(&self) -> &Guest;
    /// Its stage 2, with the log of what it writes.
    fn stage2(&self) -> &Mutex<Logged<Self::Tables>>;
    /// What it was started from.
    fn images(&self) -> Images;
    /// Every core is to pass from now on: to come to where it has nothing of a guest in hand.
    fn begin_lap(&self) -> Self::Lap;
    /// Whether every core has.
    fn is_over(&self, lap: &Self::Lap) -> bool;
    /// Takes its vCPUs off the cores, soon, and has its devices do nothing.
    fn stop(&self);
    /// Ends that.
    fn go_on(&self);
    /// Whether it is stopped, and no vCPU is on a core any more.
    fn is_at_rest(&self) -> bool;
    /// Leaves it so many percent of its speed, or all.
    fn slow(&self, speed: Option<u8>);
    /// The stations that the board's switch knows behind a port.
    fn behind(&self, port: PortId) -> Stations;
    /// The board's balancer, which has the guest's connections if it is a back end.
    fn balancer(&self) -> Option<&Balancer> {
        None
    }
    /// What it has said on its console from `from` on, counted in bytes, as far as that is kept: where it begins, and
    /// how much was read.
    fn said(&self, from: u64, to: &mut [u8]) -> Option<(u64, usize)>;
    /// It had said this elsewhere, from byte `from` on.
    fn has_said(&self, from: u64, said: &[u8]);
}

pub(crate) fn tlb(guest: &Guest) -> GuestTlb {
    GuestTlb(guest.vttbr())
}

/// Writes a page of a guest's RAM back from the caches and drops it there. The guest's own may be off: then it finds
/// what EL2 wrote, and EL2 what it wrote.
pub(crate) fn clean_page(memory: &GuestMemory, page: u32) {
    let page = memory.page(page);
    if !memory.is_untouched(page)
        && let Ok((at, length)) = memory.physical(page, PAGE_SIZE as u32)
    {
        maintenance::clean_to_coherency(at.0 as *const u8, length as usize);
    }
}
