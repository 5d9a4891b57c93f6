//! What a running vCPU calls when it exits: [`Host`], implemented by the parts of the board.

use core::sync::atomic::Ordering;

use el2_hyp::device::pl011::Sink;
use el2_hyp::host::{Host, HostInterrupt};
use el2_hyp::meter::Meter;
use el2_hyp::stage2::Fault;
use el2_hyp::stage2::dirty::FaultOutcome;

use super::core::Core;
use super::device_disk::{Backend, DeviceDisk};
use super::parts::Platform;
use crate::guests::DeviceAddress;
use crate::net::Batch;
use crate::pool::LocalDevice;
use crate::protection::Traffic;
use crate::run_queue::entity;
use crate::time::{self, Ticks};

impl<P: Platform> Host for Core<P> {
    type Console<'a> = GuestConsole<'a, P>;
    type Network<'a> = Batch<'a, Self>;
    type Disk<'a> = DeviceDisk<P::Disk>;

    #[inline(always)]
    fn core(&self) -> u8 {
        self.platform.core()
    }

    #[inline]
    fn interrupt(&self) -> HostInterrupt {
        self.platform.interrupt(|| self.rearm())
    }

    #[inline(always)]
    fn is_asked(&self) -> bool {
        self.state().needs_reschedule.load(Ordering::SeqCst)
    }

    fn should_leave(&self, may_hold_lock: bool) -> bool {
        self.reschedule_loaded(may_hold_lock)
    }

    fn is_shared(&self) -> bool {
        self.state().is_shared.load(Ordering::Relaxed)
    }

    fn activate(&self, intid: u32) {
        self.platform.activate(intid);
    }

    fn deactivate(&self, intid: u32) {
        self.platform.deactivate(intid);
    }

    #[inline]
    fn kick(&self, core: u8) {
        self.platform.kick(core);
    }

    fn rest(&self, meter: &Meter) {
        if self.board().pool.plugs.note_idle(self.core()) {
            self.wake_housekeeper();
        }
        let idle = &self.state().idle;
        // Reading the counter starts with a barrier, which also puts a timer that was just set into effect.
        let Ticks(start) = time::now();
        idle.begin(start);
        meter.begin(start);
        self.platform.wait_for_interrupt();
        let Ticks(end) = time::now();
        idle.end(end);
        meter.end(end);
    }

    fn wake(&self, guest: usize, vcpu: usize) {
        self.board().guests.run_queue().wake(entity(guest, vcpu));
    }

    fn turn_on(&self, guest: usize, vcpu: usize) {
        self.board().guests.run_queue().turn_on(entity(guest, vcpu));
    }

    fn set_deadline(&self, deadline: Option<u64>) {
        let deadline = deadline.map_or(Ticks::NEVER, Ticks);
        if self.state().guest_deadline.load(Ordering::Relaxed) != deadline {
            self.state()
                .guest_deadline
                .store(deadline, Ordering::Relaxed);
            self.rearm();
        }
    }

    fn watch(&self, guest: usize) {
        self.board().guests.request_poll(guest);
    }

    fn time_of_day(&self) -> u32 {
        self.board().wall_clock.seconds()
    }

    fn memory_fault(&self, guest: usize, fault: Fault) -> FaultOutcome {
        self.board().guests.memory_fault(guest, fault)
    }

    fn map_variables(&self, guest: usize, is_mapped: bool) {
        let slot = self
            .board()
            .guests
            .find(guest)
            .expect("one of its vCPUs is loaded");
        slot.map_variables(is_mapped);
    }

    #[inline]
    fn console(&self, guest: usize) -> Self::Console<'_> {
        GuestConsole { core: self, guest }
    }

    #[inline]
    fn network(&self) -> Self::Network<'_> {
        self.board().net().batch(self)
    }

    #[inline(always)]
    fn disk(&self, guest: usize, slot: usize) -> Self::Disk<'_> {
        let (board, address) = (
            self.board(),
            DeviceAddress {
                guest,
                device: slot,
            },
        );
        let has_pool = board.pool.is_present();
        let plug = match has_pool {
            true => Some(board.pool.plugs.of(address, self.core())),
            false => None,
        };
        let backend = match board.replication.device(guest, slot) {
            Some(device) => Backend::Replicated(device),
            None if has_pool && let Some(disk) = board.disk.get() => {
                Backend::Local(LocalDevice::new(board.pool, disk, address))
            }
            None => Backend::Absent,
        };
        DeviceDisk { backend, plug }
    }
}

/// Takes a guest's console output to the serial line, or holds it back until the standby has the next checkpoint.
pub struct GuestConsole<'a, P> {
    core: &'a Core<P>,
    guest: usize,
}

impl<P: Platform> Sink for GuestConsole<'_, P> {
    #[inline]
    fn put(&mut self, byte: u8) {
        let board = self.core.board();
        match board.guests.gate(self.guest).clear() {
            Some(cleared) => board.console.put(self.guest, byte, &cleared),
            None => Traffic::of(self.core, self.guest).hold_console_byte(byte),
        }
    }

    #[inline]
    fn waiting(&self) -> usize {
        self.core.board().console.waiting(self.guest)
    }
}
