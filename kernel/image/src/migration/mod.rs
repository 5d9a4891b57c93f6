//! Guests move while they run.
//!
//! How a guest becomes a record while it runs, and a record a guest, is [`el2_hyp::migration`]'s.
//!
//! - [`place`]: what that needs of the board.
//! - [`sender`], [`receiver`]: what is told of it.
//! - [`dirty_rate`]: how much a guest writes, measured.
//! - [`history`]: how a move went over time.
//! - [`packing`]: what it would bring to pack pages. - [`breakpoint`]: moves that wait for who tests them.
//! - [`departure`], [`arrival`]: the ends of a move, to another board or to another place of this one, or to or from a
//!   tool's file, each on its own.
//! - [`tasks`]: who takes them up, and when.
//! - [`inbox`]: what comes for them.
//! - [`stream`]: how they speak.
//! - [`pending`]: who asks to be let in. - [`events`], [`progress`], [`report`]: what is told of moves.
//!
//! **Who works.** Any core that is free for it ([`crate::work`]), in steps of at most a section, between which it runs
//! vCPUs and serves the board.

mod arrival;
pub mod breakpoint;
mod departure;
pub mod dirty_rate;
pub mod events;
pub mod history;
pub mod inbox;
pub mod packing;
pub mod pending;
mod place;
pub mod progress;
pub mod receiver;
pub mod report;
mod sender;
pub mod stream;
pub mod tasks;

use alloc::boxed::Box;

use el2_hyp::record::MAX_SECTION;
use el2_hyp::record::precopy::Limits;

pub use arrival::Arrival;
pub use departure::{Departure, Target};

/// How long a guest is to be still at most, and may be if rounds do not bring it there, where the operator says
/// nothing.
const DOWNTIME_US: u64 = 10_000;
const AT_WORST_US: u64 = 300_000;
/// The same for one that is saved.
const SAVE_AT_WORST_US: u64 = 1_000_000;
/// Percent of its speed that it keeps at the least while it is slowed down to get there.
const SLOWEST: u8 = 20;

/// What a move may cost its guest where the operator says nothing.
const LIMITS: Limits = Limits {
    downtime: DOWNTIME_US,
    at_worst: AT_WORST_US,
    slowest: SLOWEST,
};

/// What a move may cost its guest that the operator allows to be still for so many milliseconds: it stops as soon as
/// that is kept, and never for longer.
pub fn limits(downtime: Option<u16>) -> Limits {
    downtime.map_or(LIMITS, |milliseconds| {
        let microseconds = u64::from(milliseconds) * 1000;
        Limits {
            downtime: microseconds,
            at_worst: microseconds,
            ..LIMITS
        }
    })
}

/// What a guest may have to bear when it is saved: nobody waits for an answer of its copy elsewhere.
pub const SAVE_LIMITS: Limits = Limits {
    at_worst: SAVE_AT_WORST_US,
    ..LIMITS
};

/// Room for a section. It is made where it stays: a stack has none for it.
fn room() -> Box<[u8; MAX_SECTION]> {
    let bytes = alloc::vec![0; MAX_SECTION].into_boxed_slice();
    bytes.try_into().expect("as many bytes")
}
