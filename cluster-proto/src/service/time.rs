//! How late it is, as boards, witnesses and tools tell one another.

use crate::ids::Span;
pub use crate::state::timestamps::{END_MS, FIRST_MS, is_time};
use crate::wire::codec::{choice, record};

choice! {
    /// Who says how late it is, the best first.
    Source {
        /// An NTP server, which a board asks.
        Ntp = 0,
        /// The clock of a witness' machine.
        Witness = 1,
        /// The clock of an operator's machine.
        Tool = 2,
    }
}

record! {
    /// How late it is, as somebody knows it.
    TimeOfDay {
        /// Milliseconds since 1970 (UTC), when this is sent.
        unix_ms: u64,
        /// Who said so first.
        source: Source,
        /// How long ago that was. It grows on the way from board to board, so that what is told on never looks newer
        /// than it is.
        age: Span,
    }
}

impl Copy for TimeOfDay {}
