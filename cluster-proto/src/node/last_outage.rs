//! Remembers a board's last outage, so that an operator can learn afterwards why its guests stood still.
//!
//! The log cannot hold this: nothing commits without a quorum, and an outage that is only a pause changes no state.

use crate::ids::{Micros, Span};
use crate::wire::note::Note;

/// A shorter loss of the quorum is not worth an operator's attention.
const SHORTEST: Span = Span::millis(1_000);

/// The last time that one board had no contact with a quorum for at least [`SHORTEST`].
#[derive(Clone, Debug, Hash)]
pub(super) struct LastOutage {
    /// When the contact was lost, while it still is.
    began_at: Option<Micros>,
    /// When it returned, and after how long.
    ended: Option<(Micros, Span)>,
}

impl LastOutage {
    pub const NONE: Self = Self {
        began_at: None,
        ended: None,
    };

    pub fn observe(&mut self, now: Micros, has_contact: bool) {
        if !has_contact {
            self.began_at.get_or_insert(now);
        } else if let Some(length) = self.began_at.take().map(|it| now.since(it))
            && length >= SHORTEST
        {
            self.ended = Some((now, length));
        }
    }

    pub fn note(&self, now: Micros) -> Option<Note> {
        let seconds =
            |span: Span| u32::try_from((span.0 + 500_000) / 1_000_000).unwrap_or(u32::MAX);
        self.ended.map(|(at, length)| Note::LastOutage {
            length_s: seconds(length),
            ago_s: seconds(now.since(at)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_loss_of_contact_does_not_replace_an_outage() {
        let mut last = LastOutage::NONE;
        for ms in (0..60_000).step_by(50) {
            let is_cut = (1_000..41_000).contains(&ms) || (50_000..50_500).contains(&ms);
            last.observe(Micros(ms * 1_000), !is_cut);
            assert_eq!(last.ended.is_some(), ms >= 41_000);
        }
        let (length_s, ago_s) = (40, 19);
        assert_eq!(
            last.note(Micros(60_000_000)),
            Some(Note::LastOutage { length_s, ago_s })
        );
    }
}
