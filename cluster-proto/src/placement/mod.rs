//! Where a guest should run: a pure function of the ledger, with its explanation as a value.

use crate::contention::{SLIGHT, contention_by};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::ledger::Ledger;
use crate::ledger::class::{Class, Difference};
use crate::ledger::events::{Event, Happening};
use crate::ledger::records::{Board, Guest, Move, Phase, Reason, VolumeKind, Wanted};
use crate::limits::BOARD_GUESTS;
use crate::shares::keeps_caps;

mod backups;
mod displace;
mod room;
mod spare;
mod spread;
pub use backups::{choose_backup, displaces_backup, has_room_as_backup, is_overfull};
use displace::displace;
pub(crate) use room::kept_apart;
pub use room::left;
use room::{Counts, guests_on, taken};
pub use spare::{absorbs, lacks_service_memory, missing_spare};
pub(crate) use spare::{fits_instead_of, fits_somewhere};
pub use spread::{Crowding, crowding, is_more_crowded, less_crowded_board, unwanted_neighbours};

/// Guests go on on fewer cores than they have vCPUs where nobody is in who is older than this version.
pub const SHARED_SINCE: u8 = 6;
/// From then on all boards count images, too.
const IMAGES_SINCE: u8 = 6;

/// What a guest is taken to want of the cores that nobody has seen running, thousandths of one: enough to keep it from a busy board.
const NEWCOMER: u32 = 200;

/// What keeps a guest from a board, or does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// There is no such board.
    Absent,
    /// It only votes.
    Witness,
    /// It is out: fenced, or never let in.
    Out,
    /// Guests are to leave it.
    Drained,
    /// The operator does not allow it.
    NotAllowed,
    /// A local volume of the guest lies on that other board.
    VolumeOn(BoardId),
    /// No replica of the guest's volumes is there that has all that was written; these boards have one.
    NoReplica(BoardSet),
    /// It is of another class than the guest's, which differs in that.
    Class(Difference),
    /// It has fewer cores than the guest has vCPUs, and the guest is to go on there as it is: boards of version 5, which may still be in, know no such move.
    Cores {
        /// What the guest needs.
        need: u16,
        /// What the board has.
        has: u16,
    },
    /// That guest is to be kept apart from this one.
    Apart(GuestId),
    /// It has as many guests as a board can run ([`BOARD_GUESTS`]).
    Full,
    /// It has too little memory left.
    Memory {
        /// What the guest and the images that come with it need, in MiB.
        need: u32,
        /// What is left, in MiB.
        left: u32,
    },
    /// It would do, and would have so much memory left, in MiB.
    Fits {
        /// Memory left after it, in MiB.
        left: u32,
    },
}

/// Where a guest should run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Choice {
    /// There.
    Board(BoardId),
    /// There, once this guest of lower priority has left.
    Displace(BoardId, GuestId),
    /// Nowhere; [`verdict`] says why, for each board.
    Nowhere,
}

/// Why a guest is where it is, and what keeps it from being elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Why<const B: usize> {
    /// What the operator wants of it.
    pub wanted: Wanted,
    /// How far it is.
    pub phase: Phase,
    /// On whose board, if it has an owner.
    pub owner: Option<BoardId>,
    /// Why it last changed its place.
    pub reason: Reason,
    /// How often it failed since it last ran for long; it is tried again after a pause that grows with it.
    pub failures: u8,
    /// The move under way, if there is one.
    pub moving: Option<Move>,
    /// How many moves were given up since it last changed its place; the next one is tried after a pause that grows with it.
    pub stays: u8,
    /// Why the last of them was given up.
    pub stay: Reason,
    /// Where it would go now, if it had no owner.
    pub choice: Choice,
    /// What keeps it from each board, by number.
    pub verdicts: [Verdict; B],
    /// The first board whose loss the others could not absorb, if there is one (N+1).
    pub no_spare_for: Option<BoardId>,
}

/// The whole explanation for guest `id`, if there is such a guest.
#[must_use]
pub fn why<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
) -> Option<Why<B>> {
    let guest = ledger.guest(id)?;
    Some(Why {
        wanted: guest.wanted,
        phase: guest.phase,
        owner: (guest.phase != Phase::Unowned).then_some(guest.owner),
        reason: guest.reason,
        failures: guest.failures,
        moving: guest.moving.clone(),
        stays: guest.stays,
        stay: guest.stay,
        choice: choose(ledger, id),
        // B is at most 64.
        verdicts: core::array::from_fn(|board| verdict(ledger, id, BoardId(board as u8))),
        no_spare_for: missing_spare(ledger),
    })
}

/// How many guests other than `id` need a place on `board`.
fn others_on<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> usize {
    ledger.bound_to(board).filter(|other| other.0 != id).count()
}

/// The board on which a local volume holds `guest`, if one does.
#[must_use]
pub fn held_by_volume<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    guest: GuestId,
) -> Option<BoardId> {
    let local = |volume: &&crate::ledger::records::Volume| {
        volume.guest == guest && volume.kind == VolumeKind::Local
    };
    ledger
        .volumes
        .iter()
        .flatten()
        .find(local)
        .map(|volume| volume.board)
}

/// Whether a guest's volumes lie on boards' disks.
#[must_use]
pub fn is_tied<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    guest: GuestId,
) -> bool {
    held_by_volume(ledger, guest).is_some() || ledger.replicas(guest).is_some()
}

/// What keeps `id` from `board`, leaving room and company aside.
fn fixed<'a, const B: usize, const G: usize, const D: usize>(
    ledger: &'a Ledger<B, G, D>,
    id: GuestId,
    guest: &Guest,
    board: BoardId,
) -> Result<&'a Board, Verdict> {
    let entry = ledger.board(board).ok_or(Verdict::Absent)?;
    let spec = &guest.spec;
    if entry.witness {
        return Err(Verdict::Witness);
    }
    if entry.tenure.0 == 0 {
        return Err(Verdict::Out);
    }
    if let Some(other) = held_by_volume(ledger, id).filter(|&other| other != board) {
        return Err(Verdict::VolumeOn(other));
    }
    if !ledger.has_data_on(id, board) {
        return Err(Verdict::NoReplica(ledger.with_data(id)));
    }
    if entry.drained {
        return Err(Verdict::Drained);
    }
    if !spec.allowed.is_empty() && !spec.allowed.has(board) {
        return Err(Verdict::NotAllowed);
    }
    Ok(entry)
}

/// How many vCPUs guest `id` has and how many cores `board` has, if those are fewer: there the guest's own vCPUs share cores, and it is slower than it could be.
#[must_use]
pub fn shares_cores<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Option<(u16, u16)> {
    let need = ledger.guest(id)?.spec.vcpus;
    let has = ledger.board(board)?.capacity.cores;
    (need > has).then_some((need, has))
}

/// What keeps guest `id` from `board`, or how well it would fit. The guest's own present place is not counted against it.
#[must_use]
pub fn verdict<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Verdict {
    judge(ledger, id, board, Counts::All)
}

/// What all boards count.
fn agreed<const B: usize, const G: usize, const D: usize>(ledger: &Ledger<B, G, D>) -> Counts {
    match ledger.terms.version {
        IMAGES_SINCE.. => Counts::All,
        _ => Counts::Guests,
    }
}

fn judge<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
    counts: Counts,
) -> Verdict {
    let Some(guest) = ledger.guest(id) else {
        return Verdict::Absent;
    };
    let entry = match fixed(ledger, id, guest, board) {
        Ok(entry) => entry,
        Err(verdict) => return verdict,
    };
    if let Some(other) = kept_apart(ledger, id, board) {
        return Verdict::Apart(other);
    }
    if others_on(ledger, id, board) >= BOARD_GUESTS {
        return Verdict::Full;
    }
    let mut guests = guests_on(ledger, board);
    guests[id.at()] = false;
    let others = taken(ledger, board, &guests, counts);
    guests[id.at()] = true;
    let all = taken(ledger, board, &guests, counts);
    let has = entry.capacity.memory_mib;
    match has.checked_sub(all) {
        Some(left) => Verdict::Fits { left },
        None => Verdict::Memory {
            need: all - others,
            left: has.saturating_sub(others),
        },
    }
}

/// Where guest `id` should run: the best board into which it fits; else the one on which displacing guests of lower priority makes room, with the first of them to go. After a board
/// that could not start it, the next that fits, by number.
#[must_use]
pub fn choose<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
) -> Choice {
    choose_except(ledger, id, Avoid::NOTHING)
}

/// What a leader knows beyond the ledger of where a guest had better not go. Boards that decide by the ledger what all have to agree on know [nothing](Self::NOTHING).
#[derive(Clone, Copy, Debug)]
pub struct Avoid<'a> {
    /// To these boards not at all.
    pub away: BoardSet,
    /// What guests want of the cores, by place, thousandths of one: to a board where they would wait for each other a guest goes only if no other does.
    pub wants: &'a [Option<u16>],
}

impl Avoid<'_> {
    /// Nothing is known.
    pub const NOTHING: Self = Self {
        away: BoardSet(0),
        wants: &[],
    };

    /// How much longer guests would wait for cores on `board` with guest `id` there, thousandths of a core; zero if hardly.
    fn waits<const B: usize, const G: usize, const D: usize>(
        self,
        ledger: &Ledger<B, G, D>,
        id: GuestId,
        board: BoardId,
    ) -> u32 {
        let known = |other: GuestId| self.wants.get(other.at()).copied().flatten();
        let wants = |other: GuestId| {
            let unknown = if other == id { NEWCOMER } else { 0 };
            known(other).map_or(unknown, u32::from)
        };
        let waits = contention_by(ledger, id, board, wants);
        if waits > SLIGHT { waits } else { 0 }
    }
}

/// As [`choose`] says, but avoiding some boards.
#[must_use]
pub fn choose_except<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    avoid: Avoid<'_>,
) -> Choice {
    let judged = ledger
        .boards()
        .map(|(board, _)| (board, verdict(ledger, id, board)));
    let failed = |guest: &&Guest| {
        let could_not = matches!(
            guest.reason,
            Reason::StartFailed | Reason::NoImage | Reason::OldVolumes | Reason::NoVolume
        );
        // An operator who touches it, or describes it anew, has it begin anew.
        could_not && guest.phase == Phase::Unowned && guest.failures > 0
    };
    let failed = ledger.guest(id).filter(failed).map(|guest| guest.owner);
    if let Some(board) = best(ledger, id, judged, (avoid, failed), Counts::All) {
        return Choice::Board(board);
    }
    displace(ledger, id, avoid.away).map_or(Choice::Nowhere, |(board, guest)| {
        Choice::Displace(board, guest)
    })
}

/// Whether a guest has replicated volumes of which nobody knows yet which board has the newest: then the one is to be tried first where they began.
fn begins_elsewhere<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let replicas = ledger.replicas(id);
    replicas.is_some_and(|it| it.in_sync.is_empty() && it.first != board)
}

/// Of the boards that fit and are not `away`, one on which no backup has to give way, then one that has a core for each
/// vCPU, if there is one, then one on which all caps can be kept, then the least [crowded](crowding), then one where
/// guests do not wait for cores, or the least, then one that has the guest's images, then the one that would have the
/// most memory left, then the lowest number: a guest with too little of the cores is better off than one that does not
/// run. If one has just `failed`, the next by number instead: so each has its turn before that one is tried again.
fn best<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    judged: impl Iterator<Item = (BoardId, Verdict)>,
    (avoid, failed): (Avoid<'_>, Option<BoardId>),
    counts: Counts,
) -> Option<BoardId> {
    let fits = judged.filter_map(|(board, verdict)| match verdict {
        Verdict::Fits { left } if !avoid.away.has(board) => Some((board, left)),
        _ => None,
    });
    let rank = |&(board, left): &(BoardId, u32)| match failed {
        Some(failed) => (
            [board <= failed, false, false, false],
            Default::default(),
            board,
        ),
        None => {
            let is_slow = shares_cores(ledger, id, board).is_some();
            let is_short = !keeps_caps(ledger, id, board);
            let waits = avoid.waits(ledger, id, board);
            let is_second = begins_elsewhere(ledger, id, board);
            let fetches = counts == Counts::All && !ledger.has_images(id, board);
            let displaces = displaces_backup(ledger, id, board);
            let is_worse = [is_second, displaces, is_slow, is_short];
            let costs = (crowding(ledger, id, board), waits, fetches, u32::MAX - left);
            (is_worse, costs, board)
        }
    };
    fits.min_by_key(rank).map(|(board, _)| board)
}

/// What keeps guest `id` from going on on `board` as a copy from a board of that class, or how well it would fit: as [`verdict`] says, and such a guest cannot leave its class.
/// Every board decides by this when it applies an order, so all must come to the same: boards of version 5 take no guest on fewer cores than it has vCPUs, and do not count images.
#[must_use]
pub fn verdict_in_class<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    class: &Class,
    board: BoardId,
) -> Verdict {
    let verdict = judge(ledger, id, board, agreed(ledger));
    if !matches!(verdict, Verdict::Fits { .. }) {
        return verdict;
    }
    if let Some((need, has)) = shares_cores(ledger, id, board)
        && ledger.terms.version < SHARED_SINCE
    {
        return Verdict::Cores { need, has };
    }
    let there = ledger.board(board).map(|entry| &entry.capacity.class);
    let difference = there.and_then(|there| class.misses(there));
    difference.map_or(verdict, Verdict::Class)
}

/// What keeps guest `id` from going on on `board` as it is now, or how well it would fit.
#[must_use]
pub fn verdict_live<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Verdict {
    let owner = ledger.guest(id).map(|guest| guest.owner);
    let verdict = match owner.and_then(|owner| ledger.board(owner)) {
        Some(owner) => verdict_in_class(ledger, id, &owner.capacity.class, board),
        None => verdict(ledger, id, board),
    };
    let in_step = ledger.in_step(id);
    match verdict {
        Verdict::Fits { .. } if !in_step.has(board) => Verdict::NoReplica(in_step),
        verdict => verdict,
    }
}

/// Where guest `id` should go on, if it is to leave its board while it runs: the best other board that can take it so; after one that would not take it, the next that fits, by
/// number. Nobody is displaced for that.
#[must_use]
pub fn choose_live<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
) -> Option<BoardId> {
    choose_live_except(ledger, id, Avoid::NOTHING)
}

/// As [`choose_live`] says, but avoiding some boards.
#[must_use]
pub fn choose_live_except<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    mut avoid: Avoid<'_>,
) -> Option<BoardId> {
    avoid.away.set(ledger.guest(id)?.owner, true);
    let judged = ledger
        .boards()
        .map(|(board, _)| (board, verdict_live(ledger, id, board)));
    let failed = refused_by(ledger, id);
    best(ledger, id, judged, (avoid, failed), agreed(ledger))
}

/// The board that would not take guest `id`, or fell silent, if that is why its last move was given up; as far as the ledger's events go back.
fn refused_by<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
) -> Option<BoardId> {
    let ordered = |event: &&Event| event.what == Happening::Moving && event.guest == Some(id);
    let refused = matches!(
        ledger.guest(id)?.stay,
        Reason::DestinationRefused | Reason::DestinationLost
    );
    let last = ledger.events.iter().filter(ordered).last();
    last.filter(|_| refused)?.board
}

/// Where guest `id`, which has no owner, should go on as it was saved on a board of that class: there, if a board is named and can take it, or on the best board of that
/// class. Nobody is displaced for that.
#[must_use]
pub fn choose_in_class<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    class: &Class,
    to: Option<BoardId>,
) -> Option<BoardId> {
    let asked = ledger
        .boards()
        .filter(|(board, _)| to.is_none_or(|to| to == *board));
    let judged = asked.map(|(board, _)| (board, verdict_in_class(ledger, id, class, board)));
    best(ledger, id, judged, (Avoid::NOTHING, None), agreed(ledger))
}

/// Whether guest `id` could run where it is not now: on a board other than `from`, without displacing anybody.
#[must_use]
pub fn fits_elsewhere<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    from: BoardId,
) -> bool {
    fits_except(ledger, id, BoardSet(from.bit()))
}

/// True if guest `id` has an owner and replicated volumes without an in-sync set, which is formed when the guest first
/// uses them. Until then no other board is known to be able to open them.
#[must_use]
pub fn awaits_first_use<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
) -> bool {
    let is_owned = |guest: &Guest| guest.phase != Phase::Unowned;
    ledger.guest(id).is_some_and(is_owned)
        && ledger.replicas(id).is_some_and(|it| it.in_sync.is_empty())
}

/// Whether guest `id` could run on a board that is not one of `away`, without displacing anybody.
#[must_use]
pub fn fits_except<const B: usize, const G: usize, const D: usize>(
    ledger: &Ledger<B, G, D>,
    id: GuestId,
    away: BoardSet,
) -> bool {
    let fits = |board| matches!(verdict(ledger, id, board), Verdict::Fits { .. });
    let mut others = ledger.boards().filter(|it| !away.has(it.0));
    !awaits_first_use(ledger, id) && others.any(|it| fits(it.0))
}
