//! Runs el2-hyp's pre-copy serialiser, and turns its counters into log lines, progress reports and a history.

use core::fmt;

use cluster_proto::service::progress::{Progress, Step as ProgressStep};
use el2_hyp::migration::sender::{Report, SendError, Sender, Step};
use el2_hyp::record::precopy::Limits;

use super::breakpoint::Stage;
use super::history::History;
use crate::info;
use crate::stream::{StreamedGuest, saturate};
use crate::time::{self, Ticks, microseconds};

/// How far into the first round [`Stage::FirstRound`] begins.
const FIRST_ROUND_BYTES: u64 = 1 << 20;

/// A guest that is being serialised.
pub(super) struct Precopy {
    pub record: Sender<StreamedGuest>,
    pub history: History,
}

impl Precopy {
    pub fn new(limits: Limits) -> Self {
        Self {
            record: Sender::new(limits),
            history: History::new(time::now()),
        }
    }

    /// Runs one [`Sender::step`], and records what it has done.
    pub fn step(&mut self, guest: &StreamedGuest, buffer: &mut [u8]) -> Result<Step, SendError> {
        let rounds_before = self.record.report().rounds;
        let step = self.record.step(guest, buffer)?;
        let report = self.record.report();
        let log = guest.slot.guest.memory.dirty();
        let dirty_pages = || log.count(0..log.words());
        match step {
            Step::Section(_) => self.history.sample(report.sent, dirty_pages),
            Step::End => self.history.finish(report.sent, Ticks(report.frozen_at)),
            Step::More => {}
        }
        if report.rounds != rounds_before {
            self.history.record(report.sent, dirty_pages());
            let round = self.record.last_round();
            info!(
                "guest {}: round {}: {} bytes in {} us, {} left",
                guest.name(),
                report.rounds,
                round.sent,
                round.took,
                round.left
            );
        }
        Ok(step)
    }

    /// Fills in the figures that the tool shows while it follows the migration.
    pub fn report_to(&self, progress: &mut Progress) {
        let (report, round) = (self.record.report(), self.record.current_round());
        let elapsed_us = microseconds(time::now().since(Ticks(round.began)));
        progress.step = if self.record.is_paused() {
            ProgressStep::Stopped
        } else {
            ProgressStep::Copies
        };
        progress.rounds = report.rounds;
        progress.sent = report.sent;
        progress.left = round.left;
        progress.rate = round.sent.saturating_mul(1_000_000) / elapsed_us.max(1);
        progress.left_ms = match round.due - round.left {
            0 => Progress::UNKNOWN,
            done => saturate(round.left.saturating_mul(elapsed_us / 1000) / done),
        };
        progress.speed = self.record.speed();
        progress.stop_us = saturate(microseconds(
            Ticks(report.still_at).since(Ticks(report.frozen_at)),
        ));
    }

    /// The current breakpoint stage. There is none while the vCPUs are leaving their cores.
    pub fn stage(&self) -> Option<Stage> {
        let report = self.record.report();
        match (self.record.is_paused(), report.rounds) {
            (true, _) => (report.still_at != 0).then_some(Stage::Paused),
            (false, 0) if report.sent < FIRST_ROUND_BYTES => Some(Stage::Accepted),
            (false, 0) => Some(Stage::FirstRound),
            (false, _) => Some(Stage::LaterRound),
        }
    }
}

/// Formats the figures of a migration that ends `now`. Tests and benchmarks parse this text.
pub(crate) fn summary(report: Report, now: Ticks) -> impl fmt::Display {
    let [started, pause_requested, paused, copied] = [
        report.begun,
        report.frozen_at,
        report.still_at,
        report.copied_at,
    ]
    .map(Ticks);
    fmt::from_fn(move |f| {
        write!(
            f,
            "{} rounds, {} bytes, {} us in all, {} us still, of which {} us to stop and {} us for what was left",
            report.rounds,
            report.sent,
            microseconds(now.since(started)),
            microseconds(now.since(pause_requested)),
            microseconds(paused.since(pause_requested)),
            microseconds(copied.since(paused)),
        )
    })
}
