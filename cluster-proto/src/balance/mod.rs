//! When the cluster moves a guest by itself, which, and where to.
//!
//! It moves guests against contention, not for evenness: only when a board has been short of cores for a minute, and a
//! guest there has waited for one. A move has to pay: the shortage is expected to last as long again as it has lasted,
//! and after that guests want what they usually want; copying a guest's memory takes cores, too. So small guests go
//! soon, large ones when the trouble stays. Whoever was moved today needs better reasons with each further time.
//!
//! [`Balancer`] is a board's memory of it, and a pure function of what it was told; [`Controller`] has caps follow
//! needs, too, and says what is to be decreed. All boards hear how busy the others are, so a new leader knows what
//! guests want. It has patience of its own: nothing moves in its first minute. [`Rule`] names what may not be broken.

mod autoscale;
mod controller;
pub mod group_scaler;
mod groups;
mod headroom;
mod rule;

pub use autoscale::{CapScaler, QUIET_FOR};
pub use controller::Controller;
pub use groups::GroupScaling;
pub use rule::Rule;

use crate::contention::contention_on;
use crate::ids::{BoardId, GuestId, GuestSet, Micros, Span};
use crate::limits::MIGRATIONS_PER_DAY;
use crate::placement::{Verdict, displaces_standby, is_more_crowded, shares_cores, verdict_live};
use crate::service::load::{BoardLoad, GuestLoad};
use crate::shares::{keeps_promises, share_of};
use crate::state::ClusterState;
use crate::state::types::{Board, Guest, Overload, Phase, Wanted};

/// A board is short of cores when more than this part of their time is used, in thousandths, and a guest
/// [waits](WAITS).
pub const BUSY: u16 = 850;
/// A guest counts as waiting from here on, thousandths of a core.
pub const WAITS: u16 = 50;
/// For so long a board has to be short of cores, or of what a guest needs, before that guest leaves it.
pub const SHORTAGE_DURATION: Span = Span::millis(60_000);
/// A guest that was moved, or whose move failed, is left alone for so long.
pub const COOLDOWN: Span = Span::millis(30 * 60_000);
/// What a board said longer ago says nothing of now.
pub const MAX_REPORT_AGE: Span = Span::millis(30_000);

/// Moves that save less are not worth the trouble, thousandths of a core.
const MIN_GAIN: i64 = 400;
/// What copying a MiB of a guest there and back takes, on both boards together: thousandths of a core for a second.
/// Nobody knows how long a shortage lasts.
const COPY_COST: i64 = 40;
/// What a move has to save beyond its cost if the guest was moved once today: thousandths of a core for a second. More
/// than twice as much after the next.
const REPEAT_PENALTY: i64 = 600_000;
/// What such a move has to save when all guests want what they usually want, thousandths of a core.
const REPEAT_MIN_GAIN: i64 = 200;
/// So far ahead is looked, seconds.
const HORIZON_S: i64 = 3_600;
const DAY: Span = Span::millis(24 * 3_600_000);

/// Times that boards tell of their load over which what a guest wants is averaged: now, and usually. Half a minute and
/// an hour.
const AVERAGES: [u32; 2] = [10, 1_200];
/// A shortage is over when that was heard this many times more often than the contrary.
const CALM_REPORTS: u8 = 3;
/// Fraction bits of an average.
const FRACTION: u32 = 16;

/// A move that would help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rebalancing {
    /// Who is to go.
    pub guest: GuestId,
    /// Where to.
    pub to: BoardId,
}

/// What is known of the load of `B` boards and `G` guests.
#[derive(Clone, Debug)]
pub struct Balancer<const B: usize, const G: usize> {
    boards: [BoardHistory; B],
    guests: [GuestHistory; G],
    unresponsive: GuestSet,
    /// The rule that it breaks: a deliberate fault.
    #[cfg(feature = "mutations")]
    pub broken: Option<Rule>,
}

/// How long a board has been short of cores, or a guest.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    /// When it was last heard whether it is.
    heard: Option<Micros>,
    /// Since when it has been.
    since: Option<Micros>,
    /// How many times more often it was heard since then that it is not.
    calm: u8,
}

impl Shortage {
    /// That of which nobody has heard.
    const NONE: Self = Self {
        heard: None,
        since: None,
        calm: 0,
    };

    /// It is looked at anew.
    fn reset(&mut self) {
        (self.since, self.calm) = (None, 0);
    }

    fn observe(&mut self, now: Micros, is_short: bool) {
        let goes_on = self
            .heard
            .is_some_and(|heard| now.since(heard) <= MAX_REPORT_AGE);
        self.heard = Some(now);
        if !goes_on {
            self.since = None;
        }
        let since = *self.since.get_or_insert(now);
        self.calm = match is_short {
            true => self.calm.saturating_sub(1),
            false => self.calm + 1,
        };
        if self.calm == CALM_REPORTS || (!is_short && since == now) {
            self.reset();
        }
    }

    /// For how long it has lasted.
    fn duration(&self, now: Micros) -> Option<Span> {
        Some(now.since(self.since?))
    }
}

#[derive(Clone, Copy, Debug)]
struct BoardHistory {
    /// How busy it last said that it is, thousandths.
    busy: u16,
    short: Shortage,
}

impl BoardHistory {
    /// That of a board that has said nothing.
    const NONE: Self = Self {
        busy: 0,
        short: Shortage::NONE,
    };
}

#[derive(Clone, Copy, Debug)]
struct GuestHistory {
    /// What it wants, over each of the [`AVERAGES`]: thousandths of a core, with [`FRACTION`] bits behind the point.
    demand: [u64; 2],
    /// What it waited for a core the last time, thousandths of one.
    waited: u16,
    /// So often it was told of.
    reports: u32,
    /// When it was moved, the newest first.
    moved: [Option<Micros>; MIGRATIONS_PER_DAY],
}

impl GuestHistory {
    /// That of a guest of which nothing is known.
    const NEW: Self = Self {
        demand: [0; 2],
        waited: 0,
        reports: 0,
        moved: [None; MIGRATIONS_PER_DAY],
    };

    fn observe(&mut self, load: &GuestLoad) {
        self.waited = load.waited;
        let wants = (u64::from(load.used) + u64::from(load.waited)) << FRACTION;
        self.reports = self.reports.saturating_add(1);
        for (average, most) in self.demand.iter_mut().zip(AVERAGES) {
            let heard = u64::from(self.reports.min(most));
            *average = (*average * (heard - 1) + wants) / heard;
        }
    }

    fn migrations_today(&self, now: Micros) -> usize {
        let moved = self.moved.iter().flatten();
        moved.filter(|moved| now.since(**moved) < DAY).count()
    }
}

impl<const B: usize, const G: usize> Default for Balancer<B, G> {
    fn default() -> Self {
        Self::NEW
    }
}

impl<const B: usize, const G: usize> Balancer<B, G> {
    /// That of a leader who has heard nothing.
    pub const NEW: Self = Self {
        boards: [BoardHistory::NONE; B],
        guests: [GuestHistory::NEW; G],
        unresponsive: GuestSet::EMPTY,
        #[cfg(feature = "mutations")]
        broken: None,
    };

    /// A board has said how busy it was for the last [period](crate::service::load::PERIOD), with its guests.
    pub fn observe(&mut self, now: Micros, board: BoardId, load: &BoardLoad) {
        for guest in &load.guests {
            if let Some(history) = self.guests.get_mut(guest.guest.at()) {
                history.observe(guest);
            }
        }
        let busy = load.busy();
        let waits = load.guests.iter().any(|it| it.waited >= WAITS);
        let is_busy = busy >= BUSY || !self.obeys(Rule::Busy);
        let is_short = is_busy && (waits || !self.obeys(Rule::Waiting));
        if let Some(board) = self.boards.get_mut(board.at()) {
            board.busy = busy;
            board.short.observe(now, is_short);
        }
    }

    /// Names the guests that are dead or seem so. They are not migrated, but their load still counts for their boards.
    pub fn set_unresponsive(&mut self, guests: GuestSet) {
        self.unresponsive = guests;
    }

    /// A guest is moved from one board to another, for whatever reason, or its move has failed: it rests, and both
    /// boards are looked at anew.
    pub fn moved<const N: usize>(&mut self, now: Micros, guest: GuestId, boards: [BoardId; N]) {
        if let Some(history) = self.guests.get_mut(guest.at()) {
            history.moved.rotate_right(1);
            history.moved[0] = Some(now);
        }
        for board in boards {
            if let Some(board) = self.boards.get_mut(board.at()) {
                board.short.reset();
            }
        }
    }

    /// Begins to decide: who was moved is to be told anew, and boards have been short of cores from now on. What guests
    /// want is as it was heard before.
    fn begin(&mut self) {
        for board in &mut self.boards {
            board.short.reset();
        }
        for history in &mut self.guests {
            history.moved = GuestHistory::NEW.moved;
        }
    }

    /// What a guest wants of the cores now, thousandths of one, if any board has said so.
    #[must_use]
    pub fn wants(&self, guest: GuestId) -> Option<u16> {
        let history = self.guests.get(guest.at()).filter(|it| it.reports > 0)?;
        Some(u16::try_from(history.demand[0] >> FRACTION).unwrap_or(u16::MAX))
    }

    /// A guest's last move counts as if it had been now.
    fn start_cooldown(&mut self, now: Micros, guest: GuestId) {
        if let Some(history) = self.guests.get_mut(guest.at()) {
            history.moved[0] = Some(now);
        }
    }

    /// Another guest has this place now.
    pub fn forget(&mut self, guest: GuestId) {
        if let Some(history) = self.guests.get_mut(guest.at()) {
            *history = GuestHistory::NEW;
        }
    }

    /// The move that helps most for what it costs, if one pays. None while a board is away or drained, or a guest is on
    /// its way.
    #[must_use]
    pub fn best_migration<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
    ) -> Option<Rebalancing> {
        if !self.is_calm(state) {
            return None;
        }
        // A large cluster has thousands of candidates, so most must be ruled out without a look at all guests.
        let mut bound = [GuestSet::EMPTY; B];
        for (board, _) in state.boards() {
            bound[board.at()] = state.bound_to(board).map(|it| it.0).collect();
        }
        let added_contention = |guest: GuestId, board: BoardId, average: usize| {
            let others = bound[board.at()] - GuestSet::of(guest);
            let with = self.contention(state, board, others.iter().chain([guest]), average);
            i64::from(with) - i64::from(self.contention(state, board, others.iter(), average))
        };
        let mut best: Option<(i64, Rebalancing)> = None;
        for (from, _) in state.boards() {
            let Some(lasted) = self.short_for(now, from) else {
                continue;
            };
            for (guest, ..) in state
                .owned_by(from)
                .filter(|it| self.may_migrate(now, state, it.0))
            {
                let here = [0, 1].map(|average| added_contention(guest, from, average));
                for (to, _) in state.boards().filter(|other| other.0 != from) {
                    let relief = Rebalancing { guest, to };
                    let gain =
                        |average: usize| here[average] - added_contention(guest, to, average);
                    let pays = self.net_gain(now, state, guest, lasted, gain);
                    if let Some(pays) = pays.filter(|pays| best.is_none_or(|it| it.0 < *pays))
                        && self.is_allowed(now, state, relief)
                    {
                        best = Some((pays, relief));
                    }
                }
            }
        }
        best.map(|best| best.1)
    }

    /// For how long a board has been short of cores, if that tries the patience.
    fn short_for(&self, now: Micros, board: BoardId) -> Option<Span> {
        let lasted = self.boards.get(board.at())?.short.duration(now)?;
        (self.is_long(lasted) && self.has_fresh_report(now, board)).then_some(lasted)
    }

    /// Whether a shortage has lasted for so long that a guest may be moved for it.
    fn is_long(&self, lasted: Span) -> bool {
        lasted >= SHORTAGE_DURATION || !self.obeys(Rule::Patience)
    }

    /// Whether the cluster may move a guest by itself: not one that is to stay, or was moved lately or too often today,
    /// or seems dead, or is protected: it has no standby while it moves.
    fn may_migrate<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        guest: GuestId,
    ) -> bool {
        let Some(history) = self.guests.get(guest.at()) else {
            return false;
        };
        let stays = state.is_to_stay(guest) && self.obeys(Rule::Stay);
        let is_tired = history.moved[0].is_some_and(|moved| now.since(moved) < COOLDOWN);
        let rests = is_tired && self.obeys(Rule::Rest);
        let often =
            history.migrations_today(now) == MIGRATIONS_PER_DAY && self.obeys(Rule::MovesADay);
        !stays && !rests && !often && !state.is_protected(guest) && !self.unresponsive.has(guest)
    }

    /// Whether the cluster has nothing more important to do.
    fn is_calm<const D: usize>(&self, state: &ClusterState<B, G, D>) -> bool {
        is_calm(state) || !self.obeys(Rule::Calm)
    }

    /// Whether it keeps a rule: always, but where a test has it broken.
    #[cfg(feature = "mutations")]
    fn obeys(&self, rule: Rule) -> bool {
        self.broken != Some(rule)
    }

    #[cfg(not(feature = "mutations"))]
    fn obeys(&self, _: Rule) -> bool {
        true
    }

    /// How things are for a guest on that board.
    #[must_use]
    pub fn overload(&self, board: BoardId, guest: GuestId) -> Overload {
        Overload {
            board,
            busy: self.boards.get(board.at()).map_or(0, |it| it.busy),
            waited: self.guests.get(guest.at()).map_or(0, |it| it.waited),
        }
    }

    /// When a board last said how busy it is.
    #[must_use]
    pub fn heard(&self, board: BoardId) -> Option<Micros> {
        self.boards.get(board.at())?.short.heard
    }

    fn has_fresh_report(&self, now: Micros, board: BoardId) -> bool {
        self.heard(board)
            .is_some_and(|heard| now.since(heard) <= MAX_REPORT_AGE || !self.obeys(Rule::Fresh))
    }

    /// True if the destination can take the guest without harm to it or to others.
    fn is_allowed<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        Rebalancing { guest, to }: Rebalancing,
    ) -> bool {
        self.has_fresh_report(now, to)
            && matches!(verdict_live(state, guest, to), Verdict::Fits { .. })
            && !displaces_standby(state, guest, to)
            && !is_more_crowded(state, guest, to)
            && shares_cores(state, guest, to).is_none()
            && (keeps_promises(state, guest, share_of(state, guest), to) || !self.obeys(Rule::Caps))
    }

    /// What a migration saves beyond its cost, in thousandths of a core for a second; `None` if it does not pay. The
    /// shortage on the guest's board has `lasted` so long. `gain_by` is the drop in contention by one of [`AVERAGES`].
    fn net_gain<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        guest: GuestId,
        lasted: Span,
        gain_by: impl Fn(usize) -> i64,
    ) -> Option<i64> {
        let gain = gain_by(0);
        if !self.obeys(Rule::Gain) {
            return Some(gain);
        }
        if gain < MIN_GAIN {
            return None;
        }
        let usual = gain_by(1);
        let today = self.guests.get(guest.at())?.migrations_today(now);
        if today > 0 && usual < REPEAT_MIN_GAIN {
            return None;
        }
        // A span of microseconds in seconds is far below 2^63.
        let lasts = ((lasted.0 / 1_000_000) as i64).min(HORIZON_S);
        let saves = gain * lasts + usual * (HORIZON_S - lasts);
        let costs = i64::from(state.definition(guest).memory_mib) * COPY_COST;
        let again = REPEAT_PENALTY * ((1 << today) - 1);
        Some(saves - costs - again).filter(|pays| *pays > 0)
    }

    /// How much these guests would wait for each other on `board`, thousandths of a core.
    fn contention<const D: usize>(
        &self,
        state: &ClusterState<B, G, D>,
        board: BoardId,
        guests: impl Iterator<Item = GuestId>,
        average: usize,
    ) -> u32 {
        contention_on(state, board, guests, |id| self.wanted(id, average))
    }

    /// What a guest wants of the cores by one of the [`AVERAGES`], thousandths of one.
    fn wanted(&self, guest: GuestId, average: usize) -> u32 {
        let history = self.guests.get(guest.at());
        let wants = history.map_or(0, |it| it.demand[average] >> FRACTION);
        u32::try_from(wants).unwrap_or(u32::MAX)
    }
}

/// Whether the cluster has nothing more important to do than to balance itself, as far as the cluster state says.
#[must_use]
pub fn is_calm<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
) -> bool {
    let is_there =
        |board: &Board| board.witness || (board.tenure.0 != 0 && !board.drained && !board.disarmed);
    let is_settled = |guest: &Guest| match guest.phase {
        Phase::Running => guest.moving.is_none(),
        Phase::Unowned => guest.wanted == Wanted::Stopped,
        Phase::Starting | Phase::Leaving => false,
    };
    !state.disarmed
        && state.boards().all(|(_, board)| is_there(board))
        && state
            .guests()
            .all(|(id, _, guest)| is_settled(guest) && state.lagging(id).is_empty())
}

#[cfg(test)]
mod tests;
