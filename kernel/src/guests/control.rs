//! Freezing, resuming, stopping and destroying a guest.
//!
//! None of these commands waits for another core. Callers poll [`Guests::is_quiescent`], or wait for a [`GuestEvent`].

use el2_hyp::guest::{Leave, Stop};
use el2_hyp::host::Host;

use super::announce::Announcements;
use super::health::HealthMonitor;
use super::lifecycle::{GuestEvent, Holds, Lifecycle, Stage, Teardown};
use super::silence::SilenceDetector;
use super::slot::GuestSlot;
use super::table::Guests;
use crate::time::Ticks;
use crate::{info, run_queue, warn};

impl Guests {
    /// Takes a guest's vCPUs off the cores and stops its devices from sending, until [`resume`](Self::resume). A board
    /// does this when its lease runs out, because the cluster may be about to start the guest elsewhere.
    pub fn freeze(&self, id: usize) {
        self.hold(id, |holds| holds.frozen = true);
    }

    /// Undoes [`freeze`](Self::freeze). A guest that is also stopped for migration stays stopped.
    pub fn resume(&self, id: usize) {
        self.release(id, |_, holds| holds.frozen = false);
    }

    /// Like [`freeze`](Self::freeze), and the NICs stop receiving, too, so that the guest's RAM no longer changes.
    pub fn stop_for_migration(&self, id: usize) {
        self.hold(id, |holds| holds.migration = true);
    }

    /// Undoes [`stop_for_migration`](Self::stop_for_migration). A guest that is also frozen stays frozen.
    pub fn resume_after_migration(&self, id: usize) {
        self.release(id, |slot, holds| {
            holds.migration = false;
            slot.guest.set_quiesced(false);
        });
    }

    /// Like [`freeze`](Self::freeze), for the moment that a checkpoint takes.
    pub fn pause(&self, id: usize) {
        self.hold(id, |holds| holds.checkpoint = true);
    }

    /// Undoes [`pause`](Self::pause), without restarting the watchdog or announcing the guest.
    pub fn unpause(&self, slot: &GuestSlot) {
        let mut lifecycle = self.lifecycles[slot.guest.id].lock();
        lifecycle.holds.checkpoint = false;
        self.apply_holds(slot, lifecycle.holds);
    }

    fn hold(&self, id: usize, set: impl FnOnce(&mut Holds)) {
        let mut lifecycle = self.lifecycles[id].lock();
        let Some(slot) = self.find(id) else { return };
        // The vCPUs of a stopping guest need a core to turn themselves off.
        if lifecycle.is_doomed || slot.guest.is_stopping() && lifecycle.is_running() {
            return;
        }
        if !lifecycle.holds.is_suspended() {
            lifecycle.lost_time.note_suspension();
        }
        set(&mut lifecycle.holds);
        self.apply_holds(slot, lifecycle.holds);
        if lifecycle.holds.migration {
            slot.guest.set_quiesced(true);
        }
    }

    fn release(&self, id: usize, clear: impl FnOnce(&GuestSlot, &mut Holds)) {
        let mut lifecycle = self.lifecycles[id].lock();
        let Some(slot) = self.find(id) else { return };
        let was_suspended = lifecycle.holds.is_suspended();
        clear(slot, &mut lifecycle.holds);
        if lifecycle.holds.is_suspended() {
            return;
        }
        if was_suspended {
            // The time for which the guest could not run must not count against it.
            slot.guest.restart_watchdog();
            lifecycle.silence.restart();
            lifecycle.lost_time.note_resumption();
            self.apply_holds(slot, lifecycle.holds);
        }
        if lifecycle.is_running() {
            self.start_announcing(id, &mut lifecycle);
        }
    }

    fn release_all_holds(&self, slot: &GuestSlot, lifecycle: &mut Lifecycle) {
        if lifecycle.holds.migration {
            slot.guest.set_quiesced(false);
        }
        lifecycle.holds = Holds::NONE;
        self.apply_holds(slot, lifecycle.holds);
    }

    /// Brings the guest's devices and the run queue in line with `holds`.
    fn apply_holds(&self, slot: &GuestSlot, holds: Holds) {
        if holds.any() != slot.guest.is_frozen() {
            slot.guest.set_frozen(holds.any());
            match holds.any() {
                true => self.run_queue().hold(slot.guest.id),
                false => self.run_queue().release(slot.guest.id),
            }
        }
    }

    pub(super) fn start_announcing(&self, id: usize, lifecycle: &mut Lifecycle) {
        lifecycle.announcements = Announcements::start();
        self.request_poll(id);
    }

    /// Gives a guest as many of these bytes as its console has space for, and returns how many that is.
    ///
    /// A guest that is still starting, is frozen, or is stopped for its migration takes none: its console is about to
    /// be reset, or may have been copied already.
    pub fn offer_input(&self, host: &impl Host, id: usize, bytes: &[u8]) -> usize {
        let is_taken = |byte: &&u8| {
            let lifecycle = self.lifecycles[id].lock();
            lifecycle.is_active()
                && self
                    .find(id)
                    .is_some_and(|slot| slot.guest.receive(host, **byte).is_ok())
        };
        bytes.iter().take_while(is_taken).count()
    }

    /// Destroys a guest in any stage. Its output stops at once; [`GuestEvent::Destroyed`] follows when its slot and
    /// resources are free.
    pub fn destroy(&self, host: &impl Host, id: usize) {
        self.gate(id).close();
        let lifecycle = &mut *self.lifecycles[id].lock();
        let Some(slot) = self.find(id) else { return };
        lifecycle.is_doomed = true;
        match lifecycle.stage {
            Stage::Waiting => self.mark_stopped(slot, lifecycle, Stop::Ended),
            Stage::Running => self.request_stop(host, slot, lifecycle, Stop::Ended),
            Stage::Created | Stage::Arriving | Stage::Stopped => {
                self.tear_down_if_doomed(id, lifecycle)
            }
            // The core that loads a guest checks `is_doomed` after each step.
            Stage::Loading | Stage::Free | Stage::Teardown(_) => {}
        }
    }

    /// Asks the vCPUs of a running guest to turn off.
    pub(super) fn request_stop(
        &self,
        host: &impl Host,
        slot: &GuestSlot,
        lifecycle: &mut Lifecycle,
        reason: Stop,
    ) {
        slot.guest.end(host, reason);
        // No vCPU enters the guest again, but each has to be scheduled once more to turn off.
        self.release_all_holds(slot, lifecycle);
        // If all are off already, nobody will call `requeue`.
        self.finish_stop(slot, lifecycle);
    }

    /// Returns a vCPU that has left its core to the run queue.
    #[inline]
    pub fn requeue(&self, slot: &GuestSlot, vcpu: usize, reason: Leave) {
        let (guest, queue) = (&slot.guest, self.run_queue());
        let entity = run_queue::entity(guest.id, vcpu);
        match reason {
            Leave::Preempted => queue.preempt(entity),
            Leave::GivesWay => queue.give_way(entity),
            Leave::Parked(until) => queue.park(entity, until.map(Ticks), || {
                guest.vcpus()[vcpu].has_attention()
            }),
            Leave::Off | Leave::Stopped => {
                queue.turn_off(entity, || reason == Leave::Off && guest.is_on_pending(vcpu));
                // Even a vCPU that turned itself off may be the last one of a guest that has been stopped since.
                if guest.is_stopping() {
                    self.finish_stop(slot, &mut self.lifecycles[guest.id].lock());
                }
            }
        }
    }

    /// Completes a stop if the last vCPU is off. Several cores may get here for one stop, and only the first finds the
    /// guest still `Running`.
    fn finish_stop(&self, slot: &GuestSlot, lifecycle: &mut Lifecycle) {
        let guest = &slot.guest;
        if !lifecycle.is_running()
            || !guest.is_stopping()
            || !self.run_queue().are_all_off(guest.id)
        {
            return;
        }
        guest.stop_nics();
        let (name, reason) = (&guest.name, guest.stop_reason().unwrap_or(Stop::Ended));
        match reason {
            Stop::Ended if lifecycle.has_departed => {}
            Stop::PowerOff | Stop::Reset | Stop::Ended => {
                info!("guest {name} has stopped: {reason}")
            }
            _ => warn!("guest {name} was stopped: {reason}"),
        }
        self.mark_stopped(slot, lifecycle, reason);
    }

    pub(super) fn mark_stopped(&self, slot: &GuestSlot, lifecycle: &mut Lifecycle, reason: Stop) {
        lifecycle.stage = Stage::Stopped;
        lifecycle.announcements = Announcements::NONE;
        lifecycle.silence = SilenceDetector::OFF;
        lifecycle.health = HealthMonitor::NEW;
        self.emit(lifecycle, GuestEvent::Ended(reason));
        self.release_all_holds(slot, lifecycle);
        self.tear_down_if_doomed(slot.guest.id, lifecycle);
    }

    pub(super) fn tear_down_if_doomed(&self, id: usize, lifecycle: &mut Lifecycle) {
        if lifecycle.is_doomed
            && matches!(
                lifecycle.stage,
                Stage::Created | Stage::Arriving | Stage::Stopped
            )
        {
            lifecycle.stage = Stage::Teardown(Teardown::Draining);
            self.request_poll(id);
        }
    }
}
