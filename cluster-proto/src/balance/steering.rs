//! What a leader has decreed since it knows how busy boards are: guests leave boards that are short of cores, and caps follow needs.

use super::{Balancer, DAY, Need, QUIET_FOR, Relief, Rule, Shortage};
use crate::ids::{BoardId, GuestId, Index, Micros, MoveId, Span};
use crate::ledger::Ledger;
use crate::ledger::types::{Decree, Guest, Limits, Origin, Phase, Reason};
use crate::placement::{Verdict, displaces_backup, is_more_crowded, shares_cores, verdict_live};
use crate::service::load::BoardLoad;

/// If a board cannot give a guest the cap that it needs, it gives as much as it can, in steps of so many percent of a core.
const STEP: usize = 10;

/// What a board remembers, and a leader decides by. It knows no clock, and goes by what it was told alone.
#[derive(Debug)]
pub struct Steering<const B: usize, const G: usize> {
    /// How busy boards are, and who was moved.
    pub balancer: Balancer<B, G>,
    needs: [Need; G],
    /// The cap that each guest should have; zero: as it is.
    caps: [u16; G],
    /// How long its board has not had that.
    lacks: [Shortage; G],
    moves: [Seen; G],
}

/// What was seen of a guest's moves last. One may begin and end between two looks.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// The newest that is under way, or has brought it where it is; zero: none.
    id: MoveId,
    /// Whether it is under way.
    moves: bool,
    /// How many were given up.
    stays: u8,
}

impl Seen {
    const NONE: Self = Self {
        id: MoveId(0),
        moves: false,
        stays: 0,
    };

    fn of(guest: &Guest) -> Self {
        let id = match (&guest.moving, &guest.origin) {
            (Some(order), _) => order.id,
            (None, Origin::Arrived { id }) => *id,
            _ => MoveId(0),
        };
        Self {
            id,
            moves: guest.moving.is_some(),
            stays: guest.stays,
        }
    }

    /// Whether another move was ordered since.
    fn is_followed_by(self, next: Self) -> bool {
        next.id > self.id || (next.stays > self.stays && !self.moves)
    }
}

impl<const B: usize, const G: usize> Steering<B, G> {
    /// That of a board that has heard nothing.
    pub const NEW: Self = Self {
        balancer: Balancer::NEW,
        needs: [Need::NONE; G],
        caps: [0; G],
        lacks: [Shortage::NONE; G],
        moves: [Seen::NONE; G],
    };

    /// Begins to lead with that ledger, at `unix_ms`, if that is known, and with what boards have said of late. Guests that were moved today count as that. The last of their moves, and
    /// one of an unknown day, counts as if it had been now.
    pub fn begin<const D: usize>(
        &mut self,
        now: Micros,
        unix_ms: Option<u64>,
        ledger: &Ledger<B, G, D>,
    ) {
        self.balancer.begin();
        self.needs.fill(Need::NONE);
        self.caps.fill(0);
        self.lacks.fill(Shortage::NONE);
        let age = |index: Index| {
            let then = ledger.happened_at(index).zip(unix_ms);
            let ms = then.map_or(0, |(then, now)| now.saturating_sub(then));
            Span(ms.saturating_mul(1_000))
        };
        for (id, _, guest) in ledger.guests() {
            let today = ledger.moves_of(id).map(age).filter(|age| *age < DAY);
            for age in today {
                // A board's clock may have begun after that: then it was at its beginning.
                self.balancer
                    .moved(Micros(now.0.saturating_sub(age.0)), id, []);
            }
            let was_moved = matches!(
                guest.reason,
                Reason::Balanced | Reason::Needed | Reason::Operator | Reason::Drained
            );
            if was_moved || guest.stays > 0 || guest.moving.is_some() {
                self.balancer.rests(now, id);
            }
            self.moves[id.at()] = Seen::of(guest);
        }
    }

    /// Takes in what boards have said of themselves, and when, and which guests are on their way. What was taken in before changes nothing.
    pub fn hear<'l, const D: usize>(
        &mut self,
        now: Micros,
        ledger: &Ledger<B, G, D>,
        told: impl Iterator<Item = (BoardId, Micros, &'l BoardLoad)>,
    ) {
        // G is a small capacity, far below 65,536.
        for id in (0..G).map(|at| GuestId(at as u16)) {
            let Some(guest) = ledger.guest(id) else {
                // The next one in its place is another.
                self.balancer.forget(id);
                (self.needs[id.at()], self.caps[id.at()]) = (Need::NONE, 0);
                self.lacks[id.at()] = Shortage::NONE;
                self.moves[id.at()] = Seen::NONE;
                continue;
            };
            let seen = Seen::of(guest);
            let before = core::mem::replace(&mut self.moves[id.at()], seen);
            if !before.is_followed_by(seen) {
                continue;
            }
            let order = guest.moving.as_ref();
            let (to, reason) = order.map_or((guest.owner, guest.reason), |it| (it.to, it.reason));
            let is_own = matches!(reason, Reason::Balanced | Reason::Needed);
            if is_own || self.balancer.keeps(Rule::Orders) {
                self.balancer.moved(now, id, [guest.owner, to]);
            }
        }
        for (board, at, load) in told {
            if self.balancer.heard(board) == Some(at) {
                continue;
            }
            self.balancer.hear(at, board, load);
            for load in &load.guests {
                let guest = ledger.guest(load.guest);
                let limits = ledger.limits(load.guest);
                if let (Some(guest), Some(limits)) = (guest, limits)
                    && guest.owner == board
                {
                    let limits = Limits {
                        most: match self.balancer.keeps(Rule::Limits) {
                            true => limits.most,
                            false => u16::MAX,
                        },
                        ..limits
                    };
                    let quiet_for = match self.balancer.keeps(Rule::Quiet) {
                        true => QUIET_FOR,
                        false => Span(0),
                    };
                    let need = &mut self.needs[load.guest.at()];
                    let cap = need.hear(at, guest.share.cap, (limits, quiet_for), load);
                    self.caps[load.guest.at()] = cap.unwrap_or(0);
                    let more = cap.filter(|cap| *cap > guest.share.cap);
                    let lacks = more.is_some_and(|cap| {
                        let id = load.guest;
                        !self.balancer.has_room(at, ledger, (id, cap), board)
                    });
                    self.lacks[load.guest.at()].hear(at, lacks);
                }
            }
        }
    }

    /// What is to be done next, if anything. No guest is moved unless all voters are there.
    #[must_use]
    pub fn next<const D: usize>(
        &self,
        now: Micros,
        ledger: &Ledger<B, G, D>,
        all_vote: bool,
    ) -> Option<Decree> {
        let is_on = ledger.terms.balances || !self.balancer.keeps(Rule::Off);
        let may_move = is_on && (all_vote || !self.balancer.keeps(Rule::Calm));
        // What nobody has said anew may have been carried out, or be no more.
        let follows = |id: GuestId, guest: &Guest| {
            let cap = self.caps[id.at()];
            cap != 0
                && cap != guest.share.cap
                && guest.phase == Phase::Running
                && self.balancer.hears(now, guest.owner)
                && ledger.limits(id).is_some()
        };
        let needs = ledger.guests().filter(|it| follows(it.0, it.2));
        let mut steps = needs.filter_map(|(id, ..)| self.give(now, ledger, id, may_move));
        if let Some(step) = steps.next() {
            return Some(step);
        }
        if !may_move {
            return None;
        }
        let relief = self.balancer.relief(now, ledger)?;
        self.send(ledger, relief, Reason::Balanced)
    }

    /// Gives a guest the cap that it needs: where it is, if its board has as much; else, after a while, on the one that will be least busy of those that have; else as much as its own has.
    fn give<const D: usize>(
        &self,
        now: Micros,
        ledger: &Ledger<B, G, D>,
        id: GuestId,
        may_move: bool,
    ) -> Option<Decree> {
        let guest = ledger.guest(id)?;
        let (cap, has) = (self.caps[id.at()], guest.share.cap);
        let has_room =
            |cap: u16, board: BoardId| self.balancer.has_room(now, ledger, (id, cap), board);
        let give = |cap: u16| Decree::Cap {
            guest: id,
            epoch: ledger.epoch(id),
            cap,
        };
        if cap < has || has_room(cap, guest.owner) {
            return Some(give(cap));
        }
        let lacks = self.lacks[id.at()].lasts(now);
        let is_long = lacks.is_some_and(|lasted| self.balancer.is_long(lasted));
        let may_go = may_move && is_long && self.balancer.may_go(now, ledger, id);
        let hears = |board: BoardId| self.balancer.hears(now, board);
        if may_go && hears(guest.owner) && self.balancer.is_calm(ledger) {
            let fits = |board: &BoardId| {
                *board != guest.owner
                    && hears(*board)
                    && matches!(verdict_live(ledger, id, *board), Verdict::Fits { .. })
                    && !displaces_backup(ledger, id, *board)
                    && !is_more_crowded(ledger, id, *board)
                    && shares_cores(ledger, id, *board).is_none()
                    && has_room(cap, *board)
            };
            let boards = ledger.boards().map(|it| it.0).filter(fits);
            let busy = |board: &BoardId| self.balancer.busy_with(ledger, (id, cap), *board);
            if let Some(to) = boards.min_by_key(busy) {
                return self.send(ledger, Relief { guest: id, to }, Reason::Needed);
            }
        }
        let less = (has + 1..cap).rev().step_by(STEP);
        less.into_iter()
            .find(|cap| has_room(*cap, guest.owner))
            .map(give)
    }

    fn send<const D: usize>(
        &self,
        ledger: &Ledger<B, G, D>,
        Relief { guest, to }: Relief,
        reason: Reason,
    ) -> Option<Decree> {
        Some(Decree::Relieve {
            guest,
            epoch: ledger.epoch(guest),
            to,
            tenure: ledger.tenure(to),
            reason,
            strain: self.balancer.strain(ledger.guest(guest)?.owner, guest),
        })
    }
}
