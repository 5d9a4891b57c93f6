//! Why the board restarted, and the end of the log that it had before.
//!
//! There are two witnesses, and either may be missing. The [`RetainedLog`] knows what the board did last. A Raspberry
//! Pi's boot loader knows whether the power came on or the watchdog reset the chip, but every restart that the board
//! orders uses the watchdog too. [`LastRestart`] says only what follows from them.

mod retained;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::fmt::{self, Write as _};

use cluster_proto::service::alerts::{Alert, Kind, RESTART_PREFIX};
use cluster_proto::service::log::{LogRange, PREVIOUS_BOOT};
use platform::tree::ResetCause;

use crate::time::now_micros;
pub use retained::{Ending, Phase, Remains, RetainedLog};

/// What begins each line of a fault report.
const REPORT_PREFIX: &[u8] = b"hearth: ";

/// What is known about the end of the previous boot.
pub struct LastRestart {
    alert: Alert,
    needs_report: bool,
    is_own_restart: bool,
    phase: Phase,
    text: Vec<u8>,
    dropped: u64,
}

/// The reason's name for programs, and a sentence.
fn explain(
    ending: Option<Ending>,
    cause: Option<ResetCause>,
) -> Option<(&'static str, &'static str)> {
    use ResetCause::{PowerOn, Trial, Watchdog};
    Some(match (ending, cause) {
        (Some(Ending::Panic), _) => ("panic", "restarted after a bug in Hearth"),
        (Some(Ending::Fault), _) => ("fault", "restarted after a bug in Hearth"),
        (Some(Ending::FailedBoot), _) => ("failed", "restarted because it could not run guests"),
        (Some(Ending::Restart), _) | (None, Some(Trial)) => ("ordered", "restarted as ordered"),
        (Some(Ending::PowerOff), _) => ("ordered", "was switched on after an ordered shutdown"),
        (Some(Ending::None), Some(Watchdog | Trial)) => {
            ("watchdog", "hung, and its watchdog restarted it")
        }
        (Some(Ending::None), Some(PowerOn)) => {
            ("power", "lost power briefly, or was reset from outside")
        }
        (Some(Ending::None), None) => ("unknown", "was reset while it ran; the cause is unknown"),
        (None, Some(PowerOn)) => ("power", "was switched on, or had lost power"),
        (None, Some(Watchdog)) => (
            "unknown",
            "restarted without losing power; the cause is unknown",
        ),
        (None, None) => return None,
    })
}

/// The start of a fault report on one line: what has happened, and for a panic where.
struct Headline<'a>(&'a [u8]);

impl fmt::Display for Headline<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.0.split(|byte| *byte == b'\n');
        let mut lines = lines.filter_map(|line| line.strip_prefix(REPORT_PREFIX));
        let (first, second) = (lines.next(), lines.next());
        let parts = [first, second.filter(|line| line.starts_with(b"at "))];
        for (separator, part) in [": ", ", "].into_iter().zip(parts.into_iter().flatten()) {
            f.write_str(separator)?;
            part.iter().try_for_each(|it| f.write_char((*it).into()))?;
        }
        Ok(())
    }
}

impl LastRestart {
    /// Weighs the witnesses. Returns `None` if there is neither, as on an emulator that has just been started.
    #[inline(never)]
    pub fn new(remains: Option<Remains>, cause: Option<ResetCause>) -> Option<Self> {
        // A log that did not ask for this trial is stale: a release that keeps no log has run since.
        let remains = remains
            .filter(|it| cause != Some(ResetCause::Trial) || it.phase == Phase::TrialRequested);
        let phase = remains.as_ref().map_or(Phase::Normal, |it| it.phase);
        let ending = remains.as_ref().map(|it| it.ending);
        let (reason, sentence) = explain(ending, cause)?;
        let (text, dropped, mark) =
            remains.map_or((Vec::new(), 0, None), |it| (it.text, it.dropped, it.mark));
        let has_report = matches!(ending, Some(Ending::Panic | Ending::Fault));
        let report = Headline(mark.filter(|_| has_report).map_or(&[], |at| &text[at..]));
        // An alert that has ended is an event, and no trouble.
        let now = now_micros();
        let mut alert = Alert::new(Kind::Hardware, now, format_args!("{sentence}{report}"));
        alert.cleared_at = Some(now);
        alert.kind.clear();
        write!(alert.kind, "{RESTART_PREFIX}{reason}").expect("the reasons' names are short");
        Some(Self {
            alert,
            is_own_restart: phase != Phase::TrialRequested
                && matches!(
                    (ending, cause),
                    (Some(Ending::Restart), _) | (None, Some(ResetCause::Watchdog))
                ),
            needs_report: matches!(reason, "panic" | "fault" | "failed" | "watchdog")
                && phase != Phase::SavingReport,
            phase,
            text,
            dropped,
        })
    }

    /// The reason, as tools get it. Its text is a sentence about the board, without the subject.
    pub fn alert(&self) -> &Alert {
        &self.alert
    }

    /// Whether the previous boot may have restarted the board, other than to try an upgrade.
    pub fn is_own_restart(&self) -> bool {
        self.is_own_restart
    }

    /// Whether the previous boot crashed, hung or failed, so that its log belongs on the SD card. That is not so if it
    /// was saving a report itself: trying again could keep the board from ever booting.
    pub(crate) fn needs_report(&self) -> bool {
        self.needs_report
    }

    /// Whether the previous boot ended soon after a crash whose report is on the SD card.
    pub(crate) fn follows_report(&self) -> bool {
        self.phase == Phase::Reported
    }

    /// Copies the previous boot's log into `to`. Its positions count from [`PREVIOUS_BOOT`].
    pub fn read(&self, from: u64, to: &mut [u8]) -> LogRange {
        let first = PREVIOUS_BOOT + self.dropped;
        let end = first + self.text.len() as u64;
        let from = from.clamp(first, end);
        let rest = &self.text[(from - first) as usize..];
        let length = to.len().min(rest.len());
        to[..length].copy_from_slice(&rest[..length]);
        LogRange { from, length, end }
    }
}
