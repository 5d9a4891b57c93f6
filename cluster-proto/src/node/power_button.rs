//! The owner's part in a shutdown: it presses the guest's power button, and reports when the time has run out.

use super::{CopyState, Effect, Node, Sink};
use crate::ids::{Epoch, GuestId, Index, Micros, Span};
use crate::limits::{BUTTON_REPEAT, REPORT_GAP};
use crate::state::types::{Observation, Shutdown, ShutdownMode};
use crate::wire::auth::Authenticator;

/// The timers of one shutdown. A new owner starts them again, so a guest never gets less than its timeout.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct ShutdownTimer {
    guest: GuestId,
    id: Index,
    deadline: Micros,
    /// When the next press is due, or after the deadline the next report.
    due: Micros,
    has_button: bool,
    /// How often the button has been pressed.
    presses: u8,
    /// The node's outage time that `deadline` already allows for.
    outage_time: Span,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Drops the timers of shutdowns that are over, and of copies that have ended. A frozen copy loses its timer too,
    /// since it cannot use the time.
    pub(super) fn drop_shutdown_timers(&mut self) {
        self.shutdown_timers.retain(|timer| {
            let shutdown = self.cluster_state.shutdown(timer.guest);
            shutdown.is_some_and(|it| it.id == timer.id) && self.copies[timer.guest.at()].runs()
        });
    }

    /// Presses the button or reports, if the guest runs here and is shutting down.
    #[inline(never)]
    pub(super) fn poll_shutdown(&mut self, guest: GuestId, out: &mut dyn Sink) {
        let (copy, now) = (&self.copies[guest.at()], self.now);
        let shutdown = self.cluster_state.shutdown(guest);
        let Some(shutdown) = shutdown.filter(|_| copy.state == CopyState::Running && copy.runs())
        else {
            return;
        };
        let (epoch, outage_time) = (copy.epoch, self.outage_time());
        if self.shutdown_timer(guest).is_none() {
            // There is a place for each guest that a board can run.
            let _ = self.shutdown_timers.push(ShutdownTimer {
                guest,
                id: shutdown.id,
                deadline: now.after(Span::millis(u64::from(shutdown.timeout_s) * 1_000)),
                due: now,
                has_button: true,
                presses: 0,
                outage_time,
            });
        }
        let Some(timer) = self.shutdown_timer(guest).filter(|it| it.due <= now) else {
            return;
        };
        // A guest that runs during an outage may be waiting for a replica or a standby.
        let outage = Span(outage_time.0.saturating_sub(timer.outage_time.0));
        if timer.has_button {
            (timer.deadline, timer.outage_time) = (timer.deadline.after(outage), outage_time);
        }
        if now < timer.deadline {
            timer.due = now.after(BUTTON_REPEAT).min(timer.deadline);
            if shutdown.mode != ShutdownMode::Withdrawn {
                timer.presses = timer.presses.saturating_add(1);
                out.emit(Effect::PressButton { guest, epoch });
            }
        } else {
            timer.due = now.after(REPORT_GAP);
            let failed = Observation::ShutdownFailed {
                id: timer.id,
                has_button: timer.has_button,
            };
            self.report(guest, epoch, failed, out);
        }
    }

    pub(super) fn on_button_missing(&mut self, guest: GuestId, epoch: Epoch) {
        let now = self.now;
        if self
            .copies
            .get(guest.at())
            .is_some_and(|it| it.epoch == epoch)
            && let Some(timer) = self.shutdown_timer(guest)
        {
            (timer.has_button, timer.deadline, timer.due) = (false, now, now);
        }
    }

    /// Ends the wait of a stop for a guest that will not react. One that has heard the first press keeps its time,
    /// since a guest may disable its button while it shuts down.
    pub(super) fn on_press_unheard(&mut self, guest: GuestId, epoch: Epoch, is_dead: bool) {
        let state = &self.cluster_state;
        // The shutdown of the whole cluster stops its guests, although stored entries give it the mode `Force`.
        let is_stop = |it: Shutdown| it.mode == ShutdownMode::Stop || state.is_shutting_down();
        let is_stopping = state.forced_shutdown(guest).is_some_and(is_stop);
        let is_first = self.shutdown_timer(guest).is_some_and(|it| it.presses == 1);
        if is_stopping && (is_dead || is_first) {
            self.on_button_missing(guest, epoch);
        }
    }

    fn shutdown_timer(&mut self, guest: GuestId) -> Option<&mut ShutdownTimer> {
        self.shutdown_timers.iter_mut().find(|it| it.guest == guest)
    }
}
