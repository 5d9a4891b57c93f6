//! What must hold of guests that move: who has asked for a hand-over stands still until the cluster state has answered,
//! and a guest goes on as it was when it was stopped.

use std::collections::HashMap;

use cluster_proto::ids::{Epoch, GuestId};

use crate::machine::{GUESTS, Machine, effective};
use crate::violation::{Violation, violation};

/// Bits of a guest's state that count its effects; above them is which beginning it comes from.
pub const EFFECTS: u32 = 32;

/// What the oracle knows of moves.
#[derive(Debug, Default)]
pub struct HandOvers {
    /// Each guest's state, as its effects have shown it.
    counts: [u64; GUESTS],
    /// How many copies began anew.
    begun: u64,
    /// For which epoch of a guest a life of a board has asked for a hand-over.
    asked: HashMap<(usize, u64, usize), Epoch>,
}

impl HandOvers {
    /// A guest's state, as its effects have shown it.
    #[must_use]
    pub fn count(&self, guest: GuestId) -> u64 {
        self.counts[guest.at()]
    }

    /// A copy starts from its images, perhaps on a board that has not heard yet that the guest is elsewhere. Gives its
    /// state: no other copy's is ever equal to it.
    pub fn begin(&mut self) -> u64 {
        self.begun += 1;
        self.begun << EFFECTS
    }

    /// Whatever has effects on a board has them now.
    pub fn live(&mut self, machine: &mut Machine, now: u64) {
        for guest in 0..GUESTS {
            if effective(machine, guest, now).is_some()
                && let Some(copy) = &mut machine.copies[guest]
            {
                copy.count += 1;
                self.counts[guest] = copy.count;
            }
        }
    }

    /// A board has asked for a hand-over.
    pub fn asked(&mut self, board: usize, life: u64, guest: GuestId, epoch: Epoch) {
        self.asked.insert((board, life, guest.at()), epoch);
    }

    /// A board resumes a copy that arrived or was frozen. It must be in the state that the guest has last shown.
    pub fn taken_over(&self, board: usize, guest: GuestId, count: u64) -> Result<(), Violation> {
        let shown = self.counts[guest.at()];
        let had_no_effects = count.trailing_zeros() >= EFFECTS;
        if count == shown || had_no_effects {
            return Ok(());
        }
        violation(
            "state",
            format!("guest {guest} goes on at {count} on board {board}; it had come to {shown}"),
        )
    }

    /// No copy for which a hand-over was asked may have effects in that epoch any more.
    pub fn check(&self, board: usize, machine: &Machine, now: u64) -> Result<(), Violation> {
        for guest in 0..GUESTS {
            let Some(asked) = self.asked.get(&(board, machine.life, guest)) else {
                continue;
            };
            let permit = machine
                .node
                .permit(GuestId(guest as u16), machine.clock.local(now));
            let runs = effective(machine, guest, now) == Some(*asked);
            if runs || permit.is_some_and(|permit| permit.epoch() == *asked) {
                return violation(
                    "hand-over",
                    format!(
                        "board {board} asked for a hand-over of guest {guest} in epoch {asked}, and goes on in it"
                    ),
                );
            }
        }
        Ok(())
    }
}
