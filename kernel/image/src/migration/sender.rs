//! A guest that is sent, and what is told of it meanwhile.

use core::ops::Deref;

use cluster_proto::service::progress::{Progress, Step as Told};
use el2_hyp::arch::timer::{self, microseconds};
use el2_hyp::migration::sender::{self, SendError};
use el2_hyp::record::precopy::Limits;

use super::breakpoint;
use super::history::History;
use super::progress::saturate;
use crate::guests::GuestSlot;
use crate::info;

pub use sender::Step;

/// Bytes of the first round after which it is under way.
const FIRST_BYTES: u64 = 1 << 20;

/// A guest that is sent.
pub struct Sender {
    it: sender::Sender<GuestSlot>,
    course: History,
}

impl Deref for Sender {
    type Target = sender::Sender<GuestSlot>;
    fn deref(&self) -> &Self::Target {
        &self.it
    }
}

impl Sender {
    /// A guest that is to be sent within `limits`.
    pub fn new(limits: Limits) -> Self {
        Self {
            it: sender::Sender::new(limits),
            course: History::new(timer::now()),
        }
    }

    /// Goes on by a step of bounded length. A section is written to `buffer`.
    ///
    /// # Errors
    /// [`Stopped`]: the caller [gives up](Self::give_up).
    pub fn step(&mut self, slot: &GuestSlot, buffer: &mut [u8]) -> Result<Step, SendError> {
        let before = *self.report();
        let step = self.it.step(slot, buffer)?;
        let now = *self.it.report();
        let log = slot.guest.memory.dirty();
        let pages = || log.count(0..log.words());
        if let Step::Section(_) = step {
            self.course.note(now.sent, pages);
        }
        if now.rounds != before.rounds {
            self.course.keep(now.sent, pages());
            let round = self.it.last_round();
            info!(
                "guest {}: round {}: {} bytes in {} us, {} left",
                slot.guest.name, now.rounds, round.sent, round.took, round.left
            );
        }
        if now.frozen_at != before.frozen_at {
            self.course.stops();
        }
        if now.copied_at != before.copied_at {
            self.course.keep(now.sent, 0);
            self.course.publish();
        }
        Ok(step)
    }

    /// See [`sender::Sender::hands_over_in`].
    pub fn hands_over_in(&mut self, took: u64) {
        self.it.set_handover_estimate(took);
    }

    /// See [`sender::Sender::is_taken`].
    pub fn is_taken(&mut self) {
        self.it.restart_round_timer();
    }

    /// See [`sender::Sender::give_up`].
    pub fn give_up(&mut self, slot: &GuestSlot) {
        self.it.abort(slot);
    }

    /// Tells how it goes.
    pub fn tell(&self, progress: &mut Progress) {
        let (report, round) = (self.report(), self.current_round());
        let took = microseconds(timer::now() - round.began);
        progress.step = if self.is_paused() {
            Told::Stopped
        } else {
            Told::Copies
        };
        progress.rounds = report.rounds;
        progress.sent = report.sent;
        progress.left = round.left;
        progress.rate = round.sent.saturating_mul(1_000_000) / took.max(1);
        progress.left_ms = match round.due - round.left {
            0 => Progress::UNKNOWN,
            done => saturate(round.left.saturating_mul(took / 1000) / done),
        };
        progress.speed = self.speed();
        if let Some(stop) = report.still_at.checked_sub(report.frozen_at) {
            progress.stop_us = saturate(microseconds(stop));
        }
    }

    /// How long the guest has been at rest, microseconds.
    pub fn rests(&self) -> u64 {
        microseconds(timer::now() - self.report().still_at)
    }

    /// Where it stands in what can be [held](super::breakpoint).
    pub fn stands(&self) -> Option<breakpoint::Step> {
        let report = self.report();
        match (self.is_paused(), report.rounds) {
            (true, _) => (report.still_at != 0).then_some(breakpoint::Step::Stopped),
            (false, 0) if report.sent < FIRST_BYTES => Some(breakpoint::Step::LetIn),
            (false, 0) => Some(breakpoint::Step::First),
            (false, _) => Some(breakpoint::Step::Later),
        }
    }
}
