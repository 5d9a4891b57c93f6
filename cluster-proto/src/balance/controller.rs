//! What a leader has decreed since it knows how busy boards are: guests leave boards that are short of cores, and caps
//! follow needs.

use super::{Balancer, CapScaler, DAY, QUIET_FOR, Rebalancing, Rule, Shortage};
use crate::ids::{BoardId, GuestId, Index, Micros, MigrationId, Span};
use crate::placement::{Verdict, displaces_standby, is_more_crowded, shares_cores, verdict_live};
use crate::service::load::BoardLoad;
use crate::state::ClusterState;
use crate::state::types::{CapLimits, Command, Guest, Origin, Phase, Reason};

/// If a board cannot give a guest the cap that it needs, it gives as much as it can, in steps of so many percent of a
/// core.
const STEP: usize = 10;

/// What a board remembers, and a leader decides by. It knows no clock, and goes by what it was told alone.
#[derive(Debug)]
pub struct Controller<const B: usize, const G: usize> {
    /// How busy boards are, and who was moved.
    pub balancer: Balancer<B, G>,
    scalers: [CapScaler; G],
    /// The cap that each guest should have; zero: as it is.
    caps: [u16; G],
    /// How long its board has not had that.
    shortages: [Shortage; G],
    migrations: [ObservedMigration; G],
}

/// What was seen of a guest's moves last. One may begin and end between two looks.
#[derive(Clone, Copy, Debug)]
struct ObservedMigration {
    /// The newest that is under way, or has brought it where it is; zero: none.
    id: MigrationId,
    /// Whether it is under way.
    in_flight: bool,
    /// How many were given up.
    aborted: u8,
}

impl ObservedMigration {
    const NONE: Self = Self {
        id: MigrationId(0),
        in_flight: false,
        aborted: 0,
    };

    fn of(guest: &Guest) -> Self {
        let id = match (&guest.moving, &guest.origin) {
            (Some(order), _) => order.id,
            (None, Origin::Arrived { id }) => *id,
            _ => MigrationId(0),
        };
        Self {
            id,
            in_flight: guest.moving.is_some(),
            aborted: guest.stays,
        }
    }

    /// Whether another move was ordered since.
    fn is_followed_by(self, next: Self) -> bool {
        next.id > self.id || (next.aborted > self.aborted && !self.in_flight)
    }
}

impl<const B: usize, const G: usize> Controller<B, G> {
    /// That of a board that has heard nothing.
    pub const NEW: Self = Self {
        balancer: Balancer::NEW,
        scalers: [CapScaler::NONE; G],
        caps: [0; G],
        shortages: [Shortage::NONE; G],
        migrations: [ObservedMigration::NONE; G],
    };

    /// Makes it [`Self::NEW`] without a second one on the stack or in the image.
    pub(crate) fn reset(&mut self) {
        self.balancer.boards.fill(super::BoardHistory::NONE);
        self.balancer.guests.fill(super::GuestHistory::NEW);
        self.balancer.unresponsive = crate::ids::GuestSet::EMPTY;
        self.scalers.fill(CapScaler::NONE);
        self.caps.fill(0);
        self.shortages.fill(Shortage::NONE);
        self.migrations.fill(ObservedMigration::NONE);
    }

    /// Begins to lead with that cluster state, at `unix_ms`, if that is known, and with what boards have said of late.
    /// Guests that were moved today count as that. The last of their moves, and one of an unknown day, counts as if it
    /// had been now.
    pub fn begin<const D: usize>(
        &mut self,
        now: Micros,
        unix_ms: Option<u64>,
        state: &ClusterState<B, G, D>,
    ) {
        self.balancer.begin();
        self.scalers.fill(CapScaler::NONE);
        self.caps.fill(0);
        self.shortages.fill(Shortage::NONE);
        let age = |index: Index| {
            let then = state.happened_at(index).zip(unix_ms);
            let ms = then.map_or(0, |(then, now)| now.saturating_sub(then));
            Span(ms.saturating_mul(1_000))
        };
        for (id, _, guest) in state.guests() {
            let today = state.migrations_of(id).map(age).filter(|age| *age < DAY);
            for age in today {
                // A board's clock may have begun after that: then it was at its beginning.
                self.balancer
                    .moved(Micros(now.0.saturating_sub(age.0)), id, []);
            }
            let was_moved = matches!(
                guest.reason,
                Reason::Balanced
                    | Reason::Needed
                    | Reason::Operator
                    | Reason::Drained
                    | Reason::DiskFailed
            );
            if was_moved || guest.stays > 0 || guest.moving.is_some() {
                self.balancer.start_cooldown(now, id);
            }
            self.migrations[id.at()] = ObservedMigration::of(guest);
        }
    }

    /// Takes in what boards have said of themselves, and when, and which guests are on their way. What was taken in
    /// before changes nothing.
    pub fn observe<'l, const D: usize>(
        &mut self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        told: impl Iterator<Item = (BoardId, Micros, &'l BoardLoad)>,
    ) {
        // G is a small capacity, far below 65,536.
        for id in (0..state.guest_slots()).map(|at| GuestId(at as u16)) {
            let Some(guest) = state.guest(id) else {
                // The next one in its place is another.
                self.balancer.forget(id);
                (self.scalers[id.at()], self.caps[id.at()]) = (CapScaler::NONE, 0);
                self.shortages[id.at()] = Shortage::NONE;
                self.migrations[id.at()] = ObservedMigration::NONE;
                continue;
            };
            let seen = ObservedMigration::of(guest);
            let before = core::mem::replace(&mut self.migrations[id.at()], seen);
            if !before.is_followed_by(seen) {
                continue;
            }
            let order = guest.moving.as_ref();
            let (to, reason) = order.map_or((guest.owner, guest.reason), |it| (it.to, it.reason));
            let is_own = matches!(reason, Reason::Balanced | Reason::Needed);
            if is_own || self.balancer.obeys(Rule::Orders) {
                self.balancer.moved(now, id, [guest.owner, to]);
            }
        }
        for (board, at, load) in told {
            if self.balancer.heard(board) == Some(at) {
                continue;
            }
            self.balancer.observe(at, board, load);
            for load in &load.guests {
                let guest = state.guest(load.guest);
                let limits = state.limits(load.guest);
                if let (Some(guest), Some(limits)) = (guest, limits)
                    && guest.owner == board
                {
                    let limits = CapLimits {
                        most: match self.balancer.obeys(Rule::Limits) {
                            true => limits.most,
                            false => u16::MAX,
                        },
                        ..limits
                    };
                    let quiet_for = match self.balancer.obeys(Rule::Quiet) {
                        true => QUIET_FOR,
                        false => Span(0),
                    };
                    let need = &mut self.scalers[load.guest.at()];
                    let cap = need.observe(at, guest.share.cap, (limits, quiet_for), load);
                    self.caps[load.guest.at()] = cap.unwrap_or(0);
                    let more = cap.filter(|cap| *cap > guest.share.cap);
                    let lacks = more.is_some_and(|cap| {
                        let id = load.guest;
                        !self.balancer.has_headroom(at, state, (id, cap), board)
                    });
                    self.shortages[load.guest.at()].observe(at, lacks);
                }
            }
        }
    }

    /// What is to be done next, if anything. No guest is moved unless all voters are there.
    #[must_use]
    pub fn next<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        all_vote: bool,
    ) -> Option<Command> {
        let is_on = state.settings.balances || !self.balancer.obeys(Rule::Off);
        let may_move = is_on && (all_vote || !self.balancer.obeys(Rule::Calm));
        // What nobody has said anew may have been carried out, or be no more.
        let follows = |id: GuestId, guest: &Guest| {
            let cap = self.caps[id.at()];
            cap != 0
                && cap != guest.share.cap
                && guest.phase == Phase::Running
                && self.balancer.has_fresh_report(now, guest.owner)
                && state.limits(id).is_some()
        };
        let needs = state.guests().filter(|it| follows(it.0, it.2));
        let mut steps = needs.filter_map(|(id, ..)| self.grant_cap(now, state, id, may_move));
        if let Some(step) = steps.next() {
            return Some(step);
        }
        if !may_move {
            return None;
        }
        let relief = self.balancer.best_migration(now, state)?;
        self.migrate(state, relief, Reason::Balanced)
    }

    /// Gives a guest the cap that it needs: where it is, if its board has as much; else, after a while, on the one that
    /// will be least busy of those that have; else as much as its own has.
    fn grant_cap<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        id: GuestId,
        may_move: bool,
    ) -> Option<Command> {
        let guest = state.guest(id)?;
        let (cap, has) = (self.caps[id.at()], guest.share.cap);
        let has_room =
            |cap: u16, board: BoardId| self.balancer.has_headroom(now, state, (id, cap), board);
        let give = |cap: u16| Command::Cap {
            guest: id,
            epoch: state.epoch(id),
            cap,
        };
        if cap < has || has_room(cap, guest.owner) {
            return Some(give(cap));
        }
        let lacks = self.shortages[id.at()].duration(now);
        let is_long = lacks.is_some_and(|lasted| self.balancer.is_long(lasted));
        let may_go = may_move && is_long && self.balancer.may_migrate(now, state, id);
        let hears = |board: BoardId| self.balancer.has_fresh_report(now, board);
        if may_go && hears(guest.owner) && self.balancer.is_calm(state) {
            let fits = |board: &BoardId| {
                *board != guest.owner
                    && hears(*board)
                    && matches!(verdict_live(state, id, *board), Verdict::Fits { .. })
                    && !displaces_standby(state, id, *board)
                    && !is_more_crowded(state, id, *board)
                    && shares_cores(state, id, *board).is_none()
                    && has_room(cap, *board)
            };
            let boards = state.boards().map(|it| it.0).filter(fits);
            let busy = |board: &BoardId| self.balancer.busy_with(state, (id, cap), *board);
            if let Some(to) = boards.min_by_key(busy) {
                return self.migrate(state, Rebalancing { guest: id, to }, Reason::Needed);
            }
        }
        let less = (has + 1..cap).rev().step_by(STEP);
        less.into_iter()
            .find(|cap| has_room(*cap, guest.owner))
            .map(give)
    }

    fn migrate<const D: usize>(
        &self,
        state: &ClusterState<B, G, D>,
        Rebalancing { guest, to }: Rebalancing,
        reason: Reason,
    ) -> Option<Command> {
        Some(Command::Relieve {
            guest,
            epoch: state.epoch(guest),
            to,
            tenure: state.tenure(to),
            reason,
            strain: self.balancer.overload(state.guest(guest)?.owner, guest),
        })
    }
}
