//! When the cluster moves a guest by itself, which, and where to.
//!
//! It moves guests against contention, not for evenness: only when a board has been short of cores for a minute, and a guest there has waited for one. A move has to pay: the shortage
//! is expected to last as long again as it has lasted, and after that guests want what they usually want; copying a guest's memory takes cores, too. So small guests go soon,
//! large ones when the trouble stays. Whoever was moved today needs better reasons with each further time.
//!
//! [`Balancer`] is a board's memory of it, and a pure function of what it was told; [`Steering`] has caps follow needs, too, and says what is to be decreed. All boards
//! hear how busy the others are, so a new leader knows what guests want. It has patience of its own: nothing moves in its first minute. [`Rule`] names what may not be broken.

mod autoscale;
pub mod group_scaler;
mod groups;
mod room;
mod rule;
mod steering;

pub use autoscale::{Need, QUIET_FOR};
pub use groups::GroupScaling;
pub use rule::Rule;
pub use steering::Steering;

use crate::contention::contention_on;
use crate::ids::{BoardId, GuestId, Micros, Span};
use crate::ledger::Ledger;
use crate::ledger::types::{Board, Guest, Phase, Strain, Wanted};
use crate::limits::MOVES_A_DAY;
use crate::placement::{Verdict, displaces_backup, is_more_crowded, shares_cores, verdict_live};
use crate::service::load::{BoardLoad, GuestLoad};
use crate::shares::{keeps_promises, share_of};

/// A board is short of cores when more than this part of their time is used, in thousandths, and a guest [waits](WAITS).
pub const BUSY: u16 = 850;
/// A guest counts as waiting from here on, thousandths of a core.
pub const WAITS: u16 = 50;
/// For so long a board has to be short of cores, or of what a guest needs, before that guest leaves it.
pub const PATIENCE: Span = Span::millis(60_000);
/// A guest that was moved, or whose move failed, is left alone for so long.
pub const REST: Span = Span::millis(30 * 60_000);
/// What a board said longer ago says nothing of now.
pub const FRESH: Span = Span::millis(30_000);

/// Moves that save less are not worth the trouble, thousandths of a core.
const LEAST_GAIN: i64 = 400;
/// What copying a MiB of a guest there and back takes, on both boards together: thousandths of a core for a second. Nobody knows how long a shortage lasts.
const COPY: i64 = 40;
/// What a move has to save beyond its cost if the guest was moved once today: thousandths of a core for a second. More than twice as much after the next.
const AGAIN: i64 = 600_000;
/// What such a move has to save when all guests want what they usually want, thousandths of a core.
const AGAIN_USUALLY: i64 = 200;
/// So far ahead is looked, seconds.
const FORESIGHT: i64 = 3_600;
const DAY: Span = Span::millis(24 * 3_600_000);

/// Times that boards tell of their load over which what a guest wants is averaged: now, and usually. Half a minute and an hour.
const AVERAGES: [u32; 2] = [10, 1_200];
/// A shortage is over when that was heard this many times more often than the contrary.
const RELIEVED: u8 = 3;
/// Fraction bits of an average.
const FRACTION: u32 = 16;

/// A move that would help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relief {
    /// Who is to go.
    pub guest: GuestId,
    /// Where to.
    pub to: BoardId,
}

/// What is known of the load of `B` boards and `G` guests.
#[derive(Clone, Debug)]
pub struct Balancer<const B: usize, const G: usize> {
    boards: [Bustle; B],
    guests: [Habit; G],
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
    fn forget(&mut self) {
        (self.since, self.calm) = (None, 0);
    }

    fn hear(&mut self, now: Micros, is_short: bool) {
        let goes_on = self.heard.is_some_and(|heard| now.since(heard) <= FRESH);
        self.heard = Some(now);
        if !goes_on {
            self.since = None;
        }
        let since = *self.since.get_or_insert(now);
        self.calm = match is_short {
            true => self.calm.saturating_sub(1),
            false => self.calm + 1,
        };
        if self.calm == RELIEVED || (!is_short && since == now) {
            self.forget();
        }
    }

    /// For how long it has lasted.
    fn lasts(&self, now: Micros) -> Option<Span> {
        Some(now.since(self.since?))
    }
}

#[derive(Clone, Copy, Debug)]
struct Bustle {
    /// How busy it last said that it is, thousandths.
    busy: u16,
    short: Shortage,
}

impl Bustle {
    /// That of a board that has said nothing.
    const NONE: Self = Self {
        busy: 0,
        short: Shortage::NONE,
    };
}

#[derive(Clone, Copy, Debug)]
struct Habit {
    /// What it wants, over each of the [`AVERAGES`]: thousandths of a core, with [`FRACTION`] bits behind the point.
    wants: [u64; 2],
    /// What it waited for a core the last time, thousandths of one.
    waited: u16,
    /// So often it was told of.
    heard: u32,
    /// When it was moved, the newest first.
    moved: [Option<Micros>; MOVES_A_DAY],
}

impl Habit {
    /// That of a guest of which nothing is known.
    const NEW: Self = Self {
        wants: [0; 2],
        waited: 0,
        heard: 0,
        moved: [None; MOVES_A_DAY],
    };

    fn hear(&mut self, load: &GuestLoad) {
        self.waited = load.waited;
        let wants = (u64::from(load.used) + u64::from(load.waited)) << FRACTION;
        self.heard = self.heard.saturating_add(1);
        for (average, most) in self.wants.iter_mut().zip(AVERAGES) {
            let heard = u64::from(self.heard.min(most));
            *average = (*average * (heard - 1) + wants) / heard;
        }
    }

    fn moves_today(&self, now: Micros) -> usize {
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
        boards: [Bustle::NONE; B],
        guests: [Habit::NEW; G],
        #[cfg(feature = "mutations")]
        broken: None,
    };

    /// A board has said how busy it was for the last [period](crate::service::load::PERIOD), with its guests.
    pub fn hear(&mut self, now: Micros, board: BoardId, load: &BoardLoad) {
        for guest in &load.guests {
            if let Some(habit) = self.guests.get_mut(guest.guest.at()) {
                habit.hear(guest);
            }
        }
        let busy = load.busy();
        let waits = load.guests.iter().any(|it| it.waited >= WAITS);
        let is_busy = busy >= BUSY || !self.keeps(Rule::Busy);
        let is_short = is_busy && (waits || !self.keeps(Rule::Waiting));
        if let Some(board) = self.boards.get_mut(board.at()) {
            board.busy = busy;
            board.short.hear(now, is_short);
        }
    }

    /// A guest is moved from one board to another, for whatever reason, or its move has failed: it rests, and both boards are looked at anew.
    pub fn moved<const N: usize>(&mut self, now: Micros, guest: GuestId, boards: [BoardId; N]) {
        if let Some(habit) = self.guests.get_mut(guest.at()) {
            habit.moved.rotate_right(1);
            habit.moved[0] = Some(now);
        }
        for board in boards {
            if let Some(board) = self.boards.get_mut(board.at()) {
                board.short.forget();
            }
        }
    }

    /// Begins to decide: who was moved is to be told anew, and boards have been short of cores from now on. What guests want is as it was heard before.
    fn begin(&mut self) {
        for board in &mut self.boards {
            board.short.forget();
        }
        for habit in &mut self.guests {
            habit.moved = Habit::NEW.moved;
        }
    }

    /// What a guest wants of the cores now, thousandths of one, if any board has said so.
    #[must_use]
    pub fn wants(&self, guest: GuestId) -> Option<u16> {
        let habit = self.guests.get(guest.at()).filter(|it| it.heard > 0)?;
        Some(u16::try_from(habit.wants[0] >> FRACTION).unwrap_or(u16::MAX))
    }

    /// A guest's last move counts as if it had been now.
    fn rests(&mut self, now: Micros, guest: GuestId) {
        if let Some(habit) = self.guests.get_mut(guest.at()) {
            habit.moved[0] = Some(now);
        }
    }

    /// Another guest has this place now.
    pub fn forget(&mut self, guest: GuestId) {
        if let Some(habit) = self.guests.get_mut(guest.at()) {
            *habit = Habit::NEW;
        }
    }

    /// The move that helps most for what it costs, if one pays. None while a board is away or drained, or a guest is on its way.
    #[must_use]
    pub fn relief<const D: usize>(&self, now: Micros, ledger: &Ledger<B, G, D>) -> Option<Relief> {
        if !self.is_calm(ledger) {
            return None;
        }
        let mut best: Option<(i64, Relief)> = None;
        for (from, _) in ledger.boards() {
            let Some(lasted) = self.short_for(now, from) else {
                continue;
            };
            for (guest, ..) in ledger
                .owned_by(from)
                .filter(|it| self.may_go(now, ledger, it.0))
            {
                for (to, _) in ledger.boards().filter(|other| other.0 != from) {
                    let relief = Relief { guest, to };
                    let pays = self.pays(now, ledger, &relief, (from, lasted));
                    if let Some(pays) = pays.filter(|pays| best.is_none_or(|it| it.0 < *pays)) {
                        best = Some((pays, relief));
                    }
                }
            }
        }
        best.map(|best| best.1)
    }

    /// For how long a board has been short of cores, if that tries the patience.
    fn short_for(&self, now: Micros, board: BoardId) -> Option<Span> {
        let lasted = self.boards.get(board.at())?.short.lasts(now)?;
        (self.is_long(lasted) && self.hears(now, board)).then_some(lasted)
    }

    /// Whether a shortage has lasted for so long that a guest may be moved for it.
    fn is_long(&self, lasted: Span) -> bool {
        lasted >= PATIENCE || !self.keeps(Rule::Patience)
    }

    /// Whether the cluster may move a guest by itself: not one that is to stay, or was moved lately or too often today, or is protected: it has no backup while it moves.
    fn may_go<const D: usize>(
        &self,
        now: Micros,
        ledger: &Ledger<B, G, D>,
        guest: GuestId,
    ) -> bool {
        let Some(habit) = self.guests.get(guest.at()) else {
            return false;
        };
        let stays = ledger.is_to_stay(guest) && self.keeps(Rule::Stay);
        let is_tired = habit.moved[0].is_some_and(|moved| now.since(moved) < REST);
        let rests = is_tired && self.keeps(Rule::Rest);
        let often = habit.moves_today(now) == MOVES_A_DAY && self.keeps(Rule::MovesADay);
        !stays && !rests && !often && !ledger.is_protected(guest)
    }

    /// Whether the cluster has nothing more important to do.
    fn is_calm<const D: usize>(&self, ledger: &Ledger<B, G, D>) -> bool {
        is_calm(ledger) || !self.keeps(Rule::Calm)
    }

    /// Whether it keeps a rule: always, but where a test has it broken.
    #[cfg(feature = "mutations")]
    fn keeps(&self, rule: Rule) -> bool {
        self.broken != Some(rule)
    }

    #[cfg(not(feature = "mutations"))]
    fn keeps(&self, _: Rule) -> bool {
        true
    }

    /// How things are for a guest on that board.
    #[must_use]
    pub fn strain(&self, board: BoardId, guest: GuestId) -> Strain {
        Strain {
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

    fn hears(&self, now: Micros, board: BoardId) -> bool {
        self.heard(board)
            .is_some_and(|heard| now.since(heard) <= FRESH || !self.keeps(Rule::Fresh))
    }

    /// What a move saves beyond its cost, if it may be and pays: thousandths of a core for a second. Its board has been short of cores for so long.
    fn pays<const D: usize>(
        &self,
        now: Micros,
        ledger: &Ledger<B, G, D>,
        &Relief { guest, to }: &Relief,
        (from, lasted): (BoardId, Span),
    ) -> Option<i64> {
        let fits = self.hears(now, to)
            && matches!(verdict_live(ledger, guest, to), Verdict::Fits { .. })
            && !displaces_backup(ledger, guest, to)
            && !is_more_crowded(ledger, guest, to)
            && shares_cores(ledger, guest, to).is_none()
            && (keeps_promises(ledger, guest, share_of(ledger, guest), to)
                || !self.keeps(Rule::Caps));
        if !fits {
            return None;
        }
        let gain = |average: usize| {
            let waits = |board: BoardId, with: bool| {
                let there = ledger
                    .bound_to(board)
                    .map(|it| it.0)
                    .filter(|it| *it != guest);
                let there = there.chain(with.then_some(guest));
                i64::from(self.contention(ledger, board, there, average))
            };
            waits(from, true) + waits(to, false) - waits(from, false) - waits(to, true)
        };
        let (gain, usual) = (gain(0), gain(1));
        if !self.keeps(Rule::Gain) {
            return Some(gain);
        }
        let today = self.guests.get(guest.at())?.moves_today(now);
        if gain < LEAST_GAIN || (today > 0 && usual < AGAIN_USUALLY) {
            return None;
        }
        // A span of microseconds in seconds is far below 2^63.
        let lasts = ((lasted.0 / 1_000_000) as i64).min(FORESIGHT);
        let saves = gain * lasts + usual * (FORESIGHT - lasts);
        let costs = i64::from(ledger.guest(guest)?.spec.memory_mib) * COPY;
        let again = AGAIN * ((1 << today) - 1);
        Some(saves - costs - again).filter(|pays| *pays > 0)
    }

    /// How much these guests would wait for each other on `board`, thousandths of a core.
    fn contention<const D: usize>(
        &self,
        ledger: &Ledger<B, G, D>,
        board: BoardId,
        guests: impl Iterator<Item = GuestId>,
        average: usize,
    ) -> u32 {
        contention_on(ledger, board, guests, |id| self.wanted(id, average))
    }

    /// What a guest wants of the cores by one of the [`AVERAGES`], thousandths of one.
    fn wanted(&self, guest: GuestId, average: usize) -> u32 {
        let habit = self.guests.get(guest.at());
        let wants = habit.map_or(0, |it| it.wants[average] >> FRACTION);
        u32::try_from(wants).unwrap_or(u32::MAX)
    }
}

/// Whether the cluster has nothing more important to do than to balance itself, as far as the ledger says.
#[must_use]
pub fn is_calm<const B: usize, const G: usize, const D: usize>(ledger: &Ledger<B, G, D>) -> bool {
    let is_there =
        |board: &Board| board.witness || (board.tenure.0 != 0 && !board.drained && !board.disarmed);
    let is_settled = |guest: &Guest| match guest.phase {
        Phase::Running => guest.moving.is_none(),
        Phase::Unowned => guest.wanted == Wanted::Stopped,
        Phase::Starting | Phase::Leaving => false,
    };
    !ledger.disarmed
        && ledger.boards().all(|(_, board)| is_there(board))
        && ledger
            .guests()
            .all(|(id, _, guest)| is_settled(guest) && ledger.lagging(id).is_empty())
}

#[cfg(test)]
mod tests;
