//! The explanations of `hearth why`.

#[cfg(test)]
mod tests;

use std::fmt;

use hearth_client::why::{Explanation, GuestExplanation, Namesakes};

use super::time::LocalTime;
use super::{Render, epoch_suffix, row, table};
use crate::render;

impl Render for Explanation {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Guest(guest) => guest.render(f),
            Self::Other(other) => other.render(f),
        }
    }
}

impl Render for GuestExplanation {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}{}", self.summary, epoch_suffix(self.epoch))?;
        if let Some(since) = self.since_unix_ms {
            let since = LocalTime::now().show(since);
            writeln!(f, "  it has been there since {since}")?;
        }
        for address in &self.addresses {
            writeln!(f, "  {address}")?;
        }
        for claim in &self.agent_addresses {
            writeln!(f, "  {claim}")?;
        }
        for note in &self.notes {
            writeln!(f, "  {note}")?;
        }
        let rows: Vec<_> = self
            .boards
            .iter()
            .map(|judged| row![format!("  {}", judged.board), judged.why])
            .collect();
        table::write(f, &rows)?;
        self.same_name
            .iter()
            .try_for_each(|it| write!(f, "\n{}", render::text(it)))
    }
}

impl Render for Namesakes {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.service
            .iter()
            .try_for_each(|it| writeln!(f, "{}", render::text(it)))?;
        self.group
            .iter()
            .try_for_each(|it| writeln!(f, "{}", render::text(it)))
    }
}
