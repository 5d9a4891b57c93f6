//! A console command that holds the next migration at a chosen stage, so that a test can kill a board or cut a cable at
//! exactly that point.
//!
//! A held migration behaves as on a slow network: the rest of the board keeps running, and it can be cancelled. It
//! continues when the breakpoint is cleared or moved, or after [`MAX_HOLD_US`].

use core::sync::atomic::{AtomicU8, Ordering};

use crate::guests::Guests;
use crate::time::{self, AtomicTicks, Ticks};
use crate::{info, warn};

const MAX_HOLD_US: u64 = 30_000_000;
/// How often a held migration checks whether it may continue.
const POLL_INTERVAL_US: u64 = 10_000;
/// A key that selects no stage.
const NO_STAGE: u8 = 0;
/// The deadline while no migration has reached the breakpoint.
const NOT_REACHED: Ticks = Ticks(0);

/// Where a migration can be held. The value is the console key. The last three stages are the destination's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Stage {
    Requested = b'o',
    Connecting = b'k',
    Accepted = b'l',
    FirstRound = b'1',
    LaterRound = b'2',
    Paused = b's',
    Sent = b'e',
    Confirmed = b'c',
    SlotCreated = b'n',
    Received = b'w',
    HandedOver = b'g',
}

/// What a migration does next at each stage.
const NEXT_ACTIONS: [(Stage, &str); 11] = [
    (Stage::Requested, "it begins"),
    (Stage::Connecting, "it contacts the destination"),
    (Stage::Accepted, "it is copied"),
    (Stage::FirstRound, "the rest of the first round"),
    (Stage::LaterRound, "the rest of a later round"),
    (Stage::Paused, "the final copy"),
    (Stage::Sent, "the destination's confirmation"),
    (Stage::Confirmed, "the handover is proposed"),
    (Stage::SlotCreated, "its first chunk is accepted"),
    (Stage::Received, "its arrival is confirmed"),
    (Stage::HandedOver, "it resumes here"),
];

fn next_action(key: u8) -> Option<&'static str> {
    NEXT_ACTIONS
        .iter()
        .find(|(stage, _)| *stage as u8 == key)
        .map(|(_, action)| *action)
}

/// The board's one migration breakpoint.
pub struct Breakpoint {
    key: AtomicU8,
    deadline: AtomicTicks,
}

impl Breakpoint {
    pub(super) const fn new() -> Self {
        Self {
            key: AtomicU8::new(NO_STAGE),
            deadline: AtomicTicks::new(NOT_REACHED),
        }
    }

    /// Sets the breakpoint to the stage with this console key. Any other key clears it.
    pub fn set(&self, key: u8) {
        self.deadline.store(NOT_REACHED, Ordering::Relaxed);
        self.key.store(key, Ordering::SeqCst);
        match next_action(key) {
            Some(action) => info!("hold: the next migration waits before {action}"),
            None => info!("hold: no migration waits"),
        }
    }

    /// Returns when to check again if the migration of the guest in `slot` has to wait at `stage`.
    #[inline]
    pub(crate) fn check(&self, guests: &Guests, slot: usize, stage: Stage) -> Option<Ticks> {
        if self.key.load(Ordering::Relaxed) != stage as u8 {
            return None;
        }
        self.hold(&guests.find(slot)?.guest.name, stage)
    }

    #[cold]
    fn hold(&self, name: &str, stage: Stage) -> Option<Ticks> {
        let deadline = self.deadline.load(Ordering::Relaxed);
        if deadline == NOT_REACHED {
            self.deadline
                .store(time::after_us(MAX_HOLD_US), Ordering::Relaxed);
            let action = next_action(stage as u8)?;
            info!("hold: guest {name} waits before {action}");
        } else if deadline <= time::now() {
            warn!("hold: guest {name} has waited long enough");
            self.set(NO_STAGE);
            return None;
        }
        Some(time::after_us(POLL_INTERVAL_US))
    }
}
