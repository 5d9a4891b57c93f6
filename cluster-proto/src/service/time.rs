//! How late it is, as boards, witnesses and tools tell one another.

use crate::ids::Span;
use crate::wire::codec::{choice, record};

/// The first moment that is a time of day: 2026-01-01, 00:00 UTC, milliseconds since 1970. A clock that says less was
/// never set.
pub const FIRST_MS: u64 = 1_767_225_600_000;
/// The first moment behind the last one: 2101-01-01, 00:00 UTC, milliseconds since 1970.
pub const END_MS: u64 = 4_133_980_800_000;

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

/// Whether so many milliseconds since 1970 are a time of day: nothing before 2026 or after 2100 is.
#[must_use]
pub fn is_time(unix_ms: u64) -> bool {
    (FIRST_MS..END_MS).contains(&unix_ms)
}
