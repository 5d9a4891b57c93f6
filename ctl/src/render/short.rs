//! Answers that take only a few lines each.

use std::fmt;

use hearth_client::Done;
use hearth_client::boards::log::{LogExcerpt, PreviousLog};
use hearth_client::edit::{Edited, GuestSettings};
use hearth_client::guests::console::ConsoleOutput;
use hearth_client::metrics::Metrics;
use hearth_client::protection::ProtectionReport;
use hearth_client::scheduling::balance::{BalanceStatus, SuggestedMigration};

use super::{Render, write_lines};

impl Render for Done {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)?;
        write_lines(f, "  ", &self.waits_for)
    }
}

impl Render for Edited {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

/// All of it is TOML, so that it can be appended to a configuration.
impl Render for GuestSettings {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.pending.is_empty() {
            writeln!(f, "# Pending until its next start:")?;
            write_lines(f, "#   ", &self.pending)?;
        }
        write!(f, "{}", self.table)
    }
}

impl Render for ProtectionReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.done.render(f)?;
        write_lines(f, "  ", &self.notes)
    }
}

impl Render for BalanceStatus {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.on {
            true => writeln!(f, "automatic balancing is on")?,
            false => writeln!(
                f,
                "automatic balancing is off: `hearth balance --on` turns it on"
            )?,
        }
        match (&self.would_move, &self.held_back) {
            (_, Some(why)) => writeln!(f, "  none would be migrated now: {why}"),
            (Some(SuggestedMigration { guest, to, why, .. }), _) => {
                writeln!(f, "  it would help now to migrate {guest} to {to}: {why}")
            }
            (None, None) => writeln!(f, "  no migration would help now"),
        }
    }
}

impl Render for LogExcerpt {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (board, dropped) = (&self.board, self.dropped_bytes);
        if !self.answers {
            writeln!(f, "-- {board} does not answer; waiting for it --")?;
        }
        if self.restarted {
            writeln!(f, "-- {board} has restarted --")?;
        }
        if dropped > 0 {
            writeln!(f, "-- {board} has dropped {dropped} earlier bytes --")?;
        }
        write_lines(f, "", &self.lines)
    }
}

impl Render for PreviousLog {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (board, dropped) = (&self.board, self.dropped_bytes);
        if dropped > 0 {
            writeln!(f, "-- {board} has dropped {dropped} earlier bytes --")?;
        }
        write_lines(f, "", &self.lines)?;
        writeln!(f, "-- {} --", self.text)
    }
}

impl Render for ConsoleOutput {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.said)
    }
}

impl Render for Metrics {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
