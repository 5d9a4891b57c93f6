//! What must hold of guests with a standby: no output that left is undone, a checkpoint is whole or not there, and a
//! ready standby is used.
//!
//! A guest's state is a count ([`crate::handover`]), and its output tells how far that has come.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, BoardSet, Era, GuestId, Index, Tenure};
use cluster_proto::placement::choose_standby;
use cluster_proto::state::types::{Command, Origin, Phase, Protection, Standby};

use crate::handover::EFFECTS;
use crate::machine::{GUESTS, Machine, SimNode, StandbyCopy, effective};
use crate::stats::Stats;
use crate::violation::{Violation, violation};

/// A standby that is agreed to be ready, and the owner whose fence it waits for.
#[derive(Clone, Copy, Debug)]
struct Ready {
    standby: Standby,
    owner: (BoardId, Tenure),
}

/// What the oracle knows of guests' output and their standbys.
#[derive(Debug, Default)]
pub struct Outputs {
    /// For each beginning of a guest, the newest state of which output has left.
    heard: BTreeMap<u64, u64>,
    /// The newest cluster state that any board has had, and its ready standbys.
    newest: (Era, Index),
    ready: [Option<Ready>; GUESTS],
}

impl Outputs {
    /// Looks at `board`, which has just done something; `era` is the newest.
    pub(crate) fn check(
        &mut self,
        board: usize,
        now: u64,
        machines: &[Machine],
        era: Era,
        stats: &mut Stats,
    ) -> Result<(), Violation> {
        let machine = &machines[board];
        let node = &*machine.node;
        if node.era() == era && (self.newest.0 != era || node.cluster_state().index > self.newest.1)
        {
            self.follow(node, stats)?;
        }
        for guest in 0..GUESTS {
            let Some(copy) = &machine.copies[guest] else {
                continue;
            };
            if copy.gate.is_some() && copy.moved.is_some() {
                return violation(
                    "one purpose",
                    format!("guest {guest} moves, and has a backup"),
                );
            }
            if effective(machine, guest, now).is_some() {
                let left = copy.gate.and_then(|it| it.cleared).unwrap_or(copy.count);
                let heard = self.heard.entry(copy.count >> EFFECTS).or_default();
                *heard = left.max(*heard);
            }
            // A fence may come at any moment.
            if let Some(Ready {
                standby: backup, ..
            }) = self.ready[guest]
                && let Some(mut standby) = machines[backup.board.at()].standbys[guest]
                && (standby.era, standby.id) == (era, backup.id)
            {
                standby.apply();
                self.may_resume(guest, &standby)?;
            }
        }
        Ok(())
    }

    /// A guest may go on only from one whole checkpoint, which has all that was heard of it.
    pub(crate) fn may_resume(&self, guest: usize, standby: &StandbyCopy) -> Result<(), Violation> {
        let [first, second] = standby.memory;
        let Some(state) = first.filter(|_| first == second) else {
            return violation(
                "whole checkpoint",
                format!("guest {guest} is to go on from {standby:?}"),
            );
        };
        let heard = self.heard.get(&(state >> EFFECTS)).copied().unwrap_or(0);
        if standby.wanted == Protection::Memory && state < heard {
            return violation(
                "output",
                format!("guest {guest} is to go on at {state}; {heard} was heard"),
            );
        }
        Ok(())
    }

    /// A node has a newer cluster state than any had. Where the owner's fence is the only news, a ready standby has the
    /// guest now.
    fn follow(&mut self, node: &SimNode, stats: &mut Stats) -> Result<(), Violation> {
        let state = node.cluster_state();
        let (era, before) = std::mem::replace(&mut self.newest, (node.era(), state.index));
        let is_only_fenced = |ready: &Ready| {
            let mut news = (before.0 + 1..=state.index.0).map(|at| node.entry(Index(at)));
            era == node.era()
                && state.tenure(ready.owner.0) != ready.owner.1
                && news.all(|entry| match entry.map(|it| &it.command) {
                    Some(Command::Fence { board, .. }) => *board == ready.owner.0,
                    Some(Command::Begin {} | Command::Configure { .. }) => true,
                    _ => false,
                })
        };
        for (id, ready) in (0..).map(GuestId).zip(&mut self.ready) {
            let guest = state.guest(id);
            if let Some(Ready { standby, .. }) = ready.filter(is_only_fenced) {
                check_takeover(node, id, standby, stats)?;
            }
            let standby = state.protection_state(id).backup.filter(|it| it.ready);
            *ready = standby.zip(guest).map(|(standby, it)| Ready {
                standby,
                owner: (it.owner, it.tenure),
            });
        }
        Ok(())
    }
}

/// Checks that a guest whose owner has just been fenced is starting on its standby.
fn check_takeover(
    node: &SimNode,
    id: GuestId,
    standby: Standby,
    stats: &mut Stats,
) -> Result<(), Violation> {
    let state = node.cluster_state();
    let expected = (
        Phase::Starting,
        standby.board,
        &Origin::Arrived { id: standby.id },
    );
    if state.guest(id).map(|it| (it.phase, it.owner, &it.origin)) != Some(expected) {
        return violation(
            "takeover",
            format!("guest {id} does not go on at {standby:?}"),
        );
    }
    // The same entry may let a roll retire the member that has just failed over. It drains, or shuts down there.
    if state.groups().any(|it| it.1.retiring.has(id)) {
        if state.services().any(|it| it.1.draining.has(id)) {
            stats.see("draining_at_takeover");
        } else if state.forced_shutdown(id).is_some() {
            stats.see("stopping_at_takeover");
        } else {
            return violation("takeover", format!("retired guest {id} is not stopped"));
        }
    }
    Ok(())
}

/// What is amiss with standbys in a cluster whose guests are all in their places, if anything is.
pub(crate) fn unprotected(machines: &[Machine], leader: usize) -> Option<String> {
    let state = machines[leader].node.cluster_state();
    state.guests().find_map(|(id, _, guest)| {
        let mut gates = machines.iter().filter_map(|it| it.copies[id.at()]?.gate);
        let kept = machines
            .iter()
            .filter_map(|it| Some((it.node.board(), it.standbys[id.at()]?.id)));
        let wants_one = state.is_protected(id) && guest.phase == Phase::Running;
        let has_room = wants_one && choose_standby(state, id, BoardSet(0)).is_some();
        let standby = state.protection_state(id).backup;
        let is_well = match standby {
            None => !has_room && gates.next().is_none(),
            Some(standby) => {
                let is_to_leave =
                    has_room && state.board(standby.board).is_some_and(|it| it.drained);
                standby.ready
                    && !is_to_leave
                    && gates.any(|it| it.id == standby.id && !it.is_given_up)
            }
        };
        let is_kept = kept.eq(standby.map(|it| (it.board, it.id)));
        (!is_well || !is_kept).then(|| {
            format!(
                "guest {id} is not protected as it should be: {:?}",
                state.protection_state(id)
            )
        })
    })
}
