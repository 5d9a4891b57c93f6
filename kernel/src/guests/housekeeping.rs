//! What the housekeeping core does for guests over time: it checks watchdogs and alarms, sends announcements, reports
//! silent guests and tears down destroyed ones.

use core::mem;
use el2_hyp::guest::{Stop, WatchdogStatus};
use el2_hyp::lock::MutexGuard;

use super::host::GuestHost;
use super::lifecycle::{GuestEvent, Lifecycle, Stage, Teardown};
use super::slot::GuestSlot;
use super::table::Guests;
use super::{announce, guest_agent};
use crate::cores;
use crate::time::{self, Ticks};

/// The interval between the steps of a teardown.
const TEARDOWN_POLL_US: u64 = 100;
/// How long the check of a watchdog is put off while its guest is paused for a checkpoint.
const PAUSED_POLL_US: u64 = 1_000;

impl Guests {
    /// Does a bounded amount of the work that is due. Only the housekeeping core calls this, with no lock held.
    pub fn poll(&self, host: &impl GuestHost) {
        let mut slots = self.to_poll.take();
        while slots != 0 {
            let id = slots.trailing_zeros() as usize;
            slots &= slots - 1;
            if let Some(due) = self.poll_slot(host, id) {
                self.to_poll.add(id, due);
            }
        }
    }

    /// For how many seconds a guest has run without a sign of life, if that is suspiciously long.
    pub fn silent_for(&self, host: &impl GuestHost, id: usize) -> Option<u32> {
        let mut lifecycle = self.lifecycles[id].lock();
        lifecycle
            .silence
            .observe(&self.find(id)?.guest, || host.console_position(id));
        lifecycle
            .silence
            .overdue_seconds()
            .filter(|_| lifecycle.is_active())
    }

    /// Returns when the slot is due again.
    fn poll_slot(&self, host: &impl GuestHost, id: usize) -> Option<Ticks> {
        let mut lifecycle = self.lifecycles[id].lock();
        match mem::replace(&mut lifecycle.stage, Stage::Free) {
            // The teardown of a pinned guest waits until its stream lets go and requests another poll.
            Stage::Teardown(step) if !lifecycle.is_being_copied => {
                if let Some(next) = self.tear_down(host, id, step) {
                    lifecycle.stage = Stage::Teardown(next);
                    return Some(time::after_us(TEARDOWN_POLL_US));
                }
                self.run_queue().forget(id);
                *lifecycle = Lifecycle::new(Stage::Free);
                self.emit(&mut lifecycle, GuestEvent::Destroyed);
                None
            }
            stage => {
                lifecycle.stage = stage;
                self.poll_timers(host, self.find(id)?, lifecycle)
            }
        }
    }

    fn poll_timers(
        &self,
        host: &impl GuestHost,
        slot: &GuestSlot,
        mut lifecycle: MutexGuard<'_, Lifecycle>,
    ) -> Option<Ticks> {
        // A suspended guest can show no sign of life. Resuming it restarts all these timers.
        if !lifecycle.is_active() {
            return None;
        }
        lifecycle
            .silence
            .observe(&slot.guest, || host.console_position(slot.guest.id));
        let silence = lifecycle.silence.poll(&slot.guest.name);
        let watchdog = self.poll_watchdog(host, slot, &mut lifecycle);
        let agent = guest_agent::poll(host, slot, &mut lifecycle.lost_time);
        let alarm = slot.guest.poll_alarm(host).map(Ticks);
        let announces = lifecycle.announcements.take_due();
        let announcement = lifecycle.announcements.next_due();
        drop(lifecycle);
        if announces {
            announce::send(host, slot, |port| host.stations_behind(port));
        }
        [silence, watchdog, agent, alarm, announcement]
            .into_iter()
            .flatten()
            .min()
    }

    fn poll_watchdog(
        &self,
        host: &impl GuestHost,
        slot: &GuestSlot,
        lifecycle: &mut Lifecycle,
    ) -> Option<Ticks> {
        if lifecycle.holds.checkpoint {
            // If the pause turns out to be long, the watchdog is restarted at its end.
            return Some(time::after_us(PAUSED_POLL_US));
        }
        match slot.guest.poll_watchdog(host) {
            WatchdogStatus::Off => None,
            WatchdogStatus::Until(due) => Some(Ticks(due)),
            WatchdogStatus::Over => {
                self.request_stop(host, slot, lifecycle, Stop::Watchdog);
                None
            }
        }
    }

    /// Tries one step. Returns the step to try next, or `None` when nothing is left of the guest.
    fn tear_down(&self, host: &impl GuestHost, id: usize, step: Teardown) -> Option<Teardown> {
        match step {
            Teardown::Draining => {
                let slot = self.find(id).expect("only this step withdraws a guest");
                if slot.guest.in_flight() > 0 {
                    return Some(Teardown::Draining);
                }
                slot.resources.detach_ports(host);
                host.remove_console(id);
                Some(Teardown::Withdrawn(
                    self.withdraw(id).expect("it was just found"),
                ))
            }
            Teardown::Withdrawn(withdrawn) => Some(match withdrawn.take(cores::quiescence()) {
                Ok(slot) => Teardown::Releasing(slot.into_resources()),
                Err(withdrawn) => Teardown::Withdrawn(withdrawn),
            }),
            Teardown::Releasing(resources) => {
                resources.release_some(host, id).map(Teardown::Releasing)
            }
        }
    }
}
