//! The rules by which guests may be moved, and given more or less of the cores, written down a second time: from what
//! boards have said, and what was ordered.

use std::collections::VecDeque;

use cluster_proto::balance::Rule;
use cluster_proto::ids::{BoardId, GuestId, Micros, Span};
use cluster_proto::service::load::BoardLoad;
use cluster_proto::shares::{keeps_promises, share_of};
use cluster_proto::state::types::{Reason, Share};

use super::{BOARDS, GUESTS, Places};

const MINUTE: u64 = 60_000_000;
const HALF_HOUR: u64 = 30 * MINUTE;
const DAY: u64 = 24 * 60 * MINUTE;
/// Of the twenty times that a board speaks in a minute, so often it has to say that it is short of cores.
const OFTEN: usize = 8;

/// A rule that was not kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which.
    pub rule: Rule,
    /// When, by whom and how.
    pub detail: String,
}

fn demand(holds: bool, rule: Rule, detail: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds {
        return Ok(());
    }
    let detail = detail();
    Err(Violation { rule, detail })
}

/// What a board has said.
struct ReportedLoad {
    at: Micros,
    is_busy: bool,
    /// Whether a guest waits there.
    waits: bool,
}

/// What was seen of a cluster.
#[derive(Default)]
pub(super) struct Judge {
    /// The last minute of each board.
    boards: [VecDeque<ReportedLoad>; BOARDS],
    /// When each guest was ordered to move, and why.
    moves: [Vec<(Micros, Reason)>; GUESTS],
    /// When each guest was last given another cap, or wanted more than half of the one that it had.
    needed: [Micros; GUESTS],
    /// Whether all voters are there.
    pub all_vote: bool,
}

impl Judge {
    /// A board says how busy it is.
    pub fn record_load(&mut self, now: Micros, places: &Places, board: BoardId, load: &BoardLoad) {
        for load in &load.guests {
            let wants = u32::from(load.used) + u32::from(load.waited);
            if wants > u32::from(share_of(places, load.guest).cap) * 5 {
                self.needed[load.guest.at()] = now;
            }
        }
        let said = &mut self.boards[board.at()];
        said.push_back(ReportedLoad {
            at: now,
            is_busy: load.busy() >= 850,
            waits: load.guests.iter().any(|it| it.waited >= 50),
        });
        while said.front().is_some_and(|it| now.since(it.at).0 > MINUTE) {
            said.pop_front();
        }
    }

    /// A guest was ordered to move, by whomever.
    pub fn moved(&mut self, now: Micros, guest: GuestId, reason: Reason) {
        self.moves[guest.at()].push((now, reason));
    }

    /// Whether the cluster may move a guest from one board to another by itself.
    ///
    /// # Errors
    /// The rule that it would break.
    pub fn check(
        &self,
        now: Micros,
        places: &Places,
        (guest, [from, to], reason): (GuestId, [BoardId; 2], Reason),
    ) -> Result<(), Violation> {
        let demand = |holds: bool, rule: Rule, why: &str| {
            demand(holds, rule, || {
                format!("{guest:?} from {from:?} to {to:?} at {now:?}: {why}")
            })
        };
        demand(places.settings.balances, Rule::Off, "balancing is off")?;
        demand(!places.is_to_stay(guest), Rule::Stay, "it is to stay")?;
        let drained = places.boards().any(|it| it.1.drained);
        demand(!drained, Rule::Calm, "a board is drained")?;
        let away = places.boards().any(|it| it.1.tenure.0 == 0);
        demand(!away, Rule::Calm, "a board is away")?;
        demand(self.all_vote, Rule::Calm, "a voter is away")?;
        let moving = places.guests().any(|it| it.2.moving.is_some());
        demand(!moving, Rule::Calm, "a guest is on its way")?;
        let caps = keeps_promises(places, guest, share_of(places, guest), to);
        demand(caps, Rule::Caps, "caps could not be kept")?;

        let moves = &self.moves[guest.at()];
        let lately = moves.iter().rfind(|it| now.since(it.0).0 < HALF_HOUR);
        let of_operator =
            |it: &(Micros, Reason)| matches!(it.1, Reason::Operator | Reason::Drained);
        let was_ordered = lately.is_some_and(of_operator);
        demand(!was_ordered, Rule::Orders, "an operator has just moved it")?;
        demand(lately.is_none(), Rule::Rest, "it has just been moved")?;
        let since = |it: &&(Micros, Reason)| now.since(it.0).0 < DAY;
        let today = moves.iter().filter(since).count();
        demand(today < 4, Rule::MovesADay, "it was moved four times today")?;

        for board in [from, to] {
            let last = self.boards[board.at()].back();
            let is_fresh = last.is_some_and(|it| now.since(it.at) <= Span::millis(30_000));
            demand(is_fresh, Rule::Fresh, "a board has said nothing for long")?;
        }
        if reason == Reason::Needed {
            return Ok(());
        }
        let said = &self.boards[from.at()];
        let busy = said.iter().filter(|it| it.is_busy).count();
        let short = said.iter().filter(|it| it.is_busy && it.waits).count();
        demand(busy > 0, Rule::Busy, "its board was not busy")?;
        demand(
            busy >= OFTEN,
            Rule::Patience,
            "its board was not busy for long",
        )?;
        demand(short >= OFTEN, Rule::Waiting, "nobody waited there")
    }

    /// Whether the cluster may give a guest another cap by itself. It is given.
    ///
    /// # Errors
    /// The rule that it would break.
    pub fn check_cap(
        &mut self,
        now: Micros,
        places: &Places,
        (guest, cap): (GuestId, u16),
    ) -> Result<(), Violation> {
        let before = share_of(places, guest);
        let needed = std::mem::replace(&mut self.needed[guest.at()], now);
        let demand = |holds: bool, rule: Rule, why: &str| {
            demand(holds, rule, || {
                let had = before.cap;
                format!("{guest:?} has {cap} % after {had} % at {now:?}: {why}")
            })
        };
        let limits = places.limits(guest);
        let may = limits.is_some_and(|it| (it.least..=it.most).contains(&cap));
        demand(may, Rule::Limits, "its owner does not allow that")?;
        if cap < before.cap {
            let was_quiet = now.since(needed).0 >= 5 * MINUTE;
            return demand(was_quiet, Rule::Quiet, "it has just needed more");
        }
        let owner = places.guest(guest).expect("a guest").owner;
        let share = Share { cap, ..before };
        let kept = keeps_promises(places, guest, share, owner);
        demand(kept, Rule::Caps, "others were promised that")
    }
}
