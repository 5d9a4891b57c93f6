//! Soft anti-affinity: a group's members, and guests with the same `prefer_apart`, avoid each other's boards.

use super::{Avoid, choose_live_except, displaces_backup, shares_cores};
use crate::ids::{BoardId, GuestId, GuestSet};
use crate::ledger::Ledger;
use crate::ledger::records::Reason;
use crate::shares::keeps_caps;

/// After this many failed migrations a guest is left on its crowded board.
const MAX_ATTEMPTS: u8 = 3;

/// How much company a guest has on a board that it would rather not have. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Crowding {
    /// Such guests that will stay.
    pub staying: usize,
    /// Members of its group that are retiring, or that a roll will remove.
    pub leaving: usize,
}

/// The guests on `board`, or on their way there, from which guest `id` prefers to be apart.
#[must_use]
pub fn unwanted_neighbours<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> GuestSet {
    let group = ledger.group_of(id).and_then(|it| ledger.group(it));
    let set = ledger.prefer_apart(id);
    if group.is_none() && set == 0 {
        return GuestSet::EMPTY;
    }
    let is_peer = |other| {
        group.is_some_and(|it| it.members.has(other))
            || (set != 0 && ledger.prefer_apart(other) == set)
    };
    let there = ledger.bound_to(board).map(|it| it.0);
    there
        .filter(|other| *other != id && is_peer(*other))
        .collect()
}

/// How crowded `board` is for guest `id`.
#[must_use]
pub fn crowding<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Crowding {
    if !ledger.is_version_7() {
        return Crowding::default();
    }
    let all = unwanted_neighbours(ledger, id, board);
    let staying = ledger
        .groups()
        .fold(all, |left, it| left - it.1.retiring - it.1.replacing);
    Crowding {
        staying: staying.len(),
        leaving: (all - staying).len(),
    }
}

/// True if migrating to `board` would put guest `id` with more unwanted neighbours than it has.
#[must_use]
pub fn is_more_crowded<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let guest = ledger.guest(id);
    guest.is_some_and(|it| crowding(ledger, id, board) > crowding(ledger, id, it.owner))
}

/// The board to which guest `id` should migrate to have fewer unwanted neighbours, if that costs nobody anything.
///
/// Every such migration lowers the number of pairs that share a board, and the balancer never raises it, so they end.
#[must_use]
pub fn less_crowded_board<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    avoid: Avoid<'_>,
) -> Option<BoardId> {
    let guest = ledger
        .guest(id)
        .filter(|it| it.is_settled() && it.stays < MAX_ATTEMPTS)?;
    let here = crowding(ledger, id, guest.owner).staying;
    let group = ledger.group_of(id).and_then(|it| ledger.group(it));
    let is_changing = group.is_some_and(|it| it.is_rolling() || !it.retiring.is_empty());
    if here == 0 || is_changing || ledger.is_to_stay(id) || ledger.is_protected(id) {
        return None;
    }
    // What an operator has put together stays together.
    let together = unwanted_neighbours(ledger, id, guest.owner) | GuestSet::of(id);
    if together
        .iter()
        .filter_map(|it| ledger.guest(it))
        .any(|it| it.reason == Reason::Operator)
    {
        return None;
    }
    choose_live_except(ledger, id, avoid).filter(|&to| {
        crowding(ledger, id, to).staying < here
            && !displaces_backup(ledger, id, to)
            && shares_cores(ledger, id, to).is_none()
            && keeps_caps(ledger, id, to)
    })
}
