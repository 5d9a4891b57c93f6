//! What a virtual machine needs from the board that runs it. The kernel implements these traits. They are on the exit
//! path, so they are always used through generics and never as `dyn`.

use crate::device::pl011::Sink;
use crate::device::virtio::block::disk::BoardDisk;
use crate::frame::{Frame, Malformed};
use crate::meter::Meter;
use crate::stage2::{Fault, dirty};
use crate::switch::{Forwarded, PortId};

/// What a physical interrupt means for the loaded vCPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostInterrupt {
    /// EL1's virtual timer. It stays active until the guest deactivates it.
    VirtualTimer,
    /// The virtual CPU interface asks for maintenance.
    Maintenance,
    /// An interrupt of the board itself, already handled: an IPI, EL2's timer or a device.
    Other,
}

/// The board's switch, for one batch of frames.
pub trait Network {
    /// Forwards a frame from a guest's NIC, or buffers it until the guest's [gate](crate::gate) releases it.
    fn forward(
        &self,
        guest: usize,
        from: PortId,
        frame: Result<&Frame<'_>, Malformed>,
    ) -> Forwarded;
    /// Cancels a NIC's wait for space on the uplink, because its queue was reset.
    fn forget(&self, port: PortId);
    /// Ends the batch: rings the doorbell and interrupts the receivers. No device lock may be held.
    fn finish(self);
}

/// The board, as the calling core sees it. A guest is named by the number of its slot on the board.
pub trait Host {
    /// Where a guest's console output goes.
    type Console<'a>: Sink
    where
        Self: 'a;
    /// The board's Ethernet.
    type Network<'a>: Network
    where
        Self: 'a;
    /// The board's disk, for the requests of one device.
    type Disk<'a>: BoardDisk
    where
        Self: 'a;

    /// This core's number.
    fn core(&self) -> u8;
    /// Takes one physical interrupt.
    fn interrupt(&self) -> HostInterrupt;
    /// Whether a reschedule was requested on this core. It is checked before every entry into the guest.
    fn is_asked(&self) -> bool;
    /// Serves that request, and returns whether the loaded vCPU must leave the core. A vCPU that may hold a spinlock
    /// gets a short extension of its time slice.
    fn should_leave(&self, may_hold_lock: bool) -> bool;
    /// Whether others need this core, so that an idle vCPU must leave it.
    fn is_shared(&self) -> bool;
    /// Makes a private physical interrupt of this core active, as if it had been acknowledged.
    fn activate(&self, intid: u32);
    /// Makes a private physical interrupt of this core inactive.
    fn deactivate(&self, intid: u32);
    /// Sends an inter-processor interrupt, which makes another core exit its guest.
    fn kick(&self, core: u8);
    /// Waits for a physical interrupt, leaves it pending, and adds the idle time to `meter`.
    fn rest(&self, meter: &Meter);
    /// Makes a vCPU runnable if it is parked.
    fn wake(&self, guest: usize, vcpu: usize);
    /// Makes a vCPU runnable that was powered off.
    fn turn_on(&self, guest: usize, vcpu: usize);
    /// Sets or clears the value of the physical counter at which this core must exit the guest.
    fn set_deadline(&self, deadline: Option<u64>);
    /// Reports that the deadline of a guest's watchdog or alarm has become earlier.
    fn watch(&self, guest: usize);
    /// Seconds since 1970 (UTC), modulo 2^32: as well as the board knows.
    fn time_of_day(&self) -> u32;
    /// Handles a stage 2 fault in the loaded guest's RAM: a first touch, or a write that has to be logged.
    fn memory_fault(&self, guest: usize, fault: Fault) -> dirty::FaultOutcome;
    /// Maps or unmaps the variable bank of the loaded guest, for all cores. Only guests with firmware call it.
    fn map_variables(&self, _guest: usize, _is_mapped: bool) {}
    /// A guest's console.
    fn console(&self, guest: usize) -> Self::Console<'_>;
    /// Starts a batch of frames.
    fn network(&self) -> Self::Network<'_>;
    /// The board's disk, for the device in a virtio slot. Submitted requests start when the value is dropped.
    fn disk(&self, guest: usize, slot: usize) -> Self::Disk<'_>;
}
