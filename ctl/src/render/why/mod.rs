//! The explanations of `hearth why`.

#[cfg(test)]
mod tests;

use std::fmt;

use hearth_client::why::{Explanation, GuestExplanation, Namesakes};

use super::time::LocalTime;
use super::{Render, epoch_suffix, row, table, write_lines};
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
        write_lines(f, "  ", &self.addresses)?;
        write_lines(f, "  ", &self.agent_addresses)?;
        write_lines(f, "  ", &self.notes)?;
        let rows = self.boards.iter().map(|it| row!["", it.board, it.why]);
        table::write(f, &Vec::from_iter(rows))?;
        self.same_name
            .iter()
            .try_for_each(|it| write!(f, "\n{}", render::text(it)))
    }
}

impl Render for Namesakes {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_lines(f, "", self.service.iter().map(render::text))?;
        write_lines(f, "", self.group.iter().map(render::text))
    }
}
