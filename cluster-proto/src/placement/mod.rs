//! Where a guest should run: a pure function of the cluster state, with its explanation as a value.

use crate::contention::{SLIGHT, contention_by};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::BOARD_GUESTS;
use crate::shares::keeps_caps;
use crate::state::ClusterState;
use crate::state::class::{Class, Incompatibility};
use crate::state::events::{Event, EventKind};
use crate::state::records::{Board, Guest, Migration, Phase, Reason, VolumeKind, Wanted};

mod memory;
mod preemption;
mod spare;
mod spread;
mod standbys;
pub(crate) use memory::anti_affinity_conflict;
pub use memory::free_mib;
use memory::{Accounting, guests_on, used_mib};
use preemption::displace;
pub use spare::{absorbs, lacks_service_memory, missing_spare};
pub(crate) use spare::{fits_instead_of, fits_somewhere};
pub use spread::{Crowding, crowding, is_more_crowded, less_crowded_board, unwanted_neighbours};
pub use standbys::{choose_standby, displaces_standby, free_mib_as_standby, is_overfull};

/// Guests go on on fewer cores than they have vCPUs where nobody is in who is older than this version.
pub const SHARED_SINCE: u8 = 6;
/// From then on all boards count images, too.
const IMAGES_SINCE: u8 = 6;

/// What a guest is taken to want of the cores that nobody has seen running, thousandths of one: enough to keep it from
/// a busy board.
const DEFAULT_DEMAND: u32 = 200;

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
    Class(Incompatibility),
    /// It has fewer cores than the guest has vCPUs, and the guest is to go on there as it is: boards of version 5,
    /// which may still be in, know no such move.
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
pub struct Explanation<const B: usize> {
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
    pub moving: Option<Migration>,
    /// How many moves were given up since it last changed its place; the next one is tried after a pause that grows
    /// with it.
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
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Option<Explanation<B>> {
    let guest = state.guest(id)?;
    Some(Explanation {
        wanted: guest.wanted,
        phase: guest.phase,
        owner: (guest.phase != Phase::Unowned).then_some(guest.owner),
        reason: guest.reason,
        failures: guest.failures,
        moving: guest.moving.clone(),
        stays: guest.stays,
        stay: guest.stay,
        choice: choose(state, id),
        // B is at most 64.
        verdicts: core::array::from_fn(|board| verdict(state, id, BoardId(board as u8))),
        no_spare_for: missing_spare(state),
    })
}

/// How many guests other than `id` need a place on `board`.
fn others_on<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> usize {
    state.bound_to(board).filter(|other| other.0 != id).count()
}

/// The board on which a local volume holds `guest`, if one does.
#[must_use]
pub fn pinned_by_volume<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
) -> Option<BoardId> {
    let local = |volume: &&crate::state::records::Volume| {
        volume.guest == guest && volume.kind == VolumeKind::Local
    };
    state
        .volumes
        .iter()
        .flatten()
        .find(local)
        .map(|volume| volume.board)
}

/// Whether a guest's volumes lie on boards' disks.
#[must_use]
pub fn has_disk_volumes<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
) -> bool {
    pinned_by_volume(state, guest).is_some() || state.replicas(guest).is_some()
}

/// What keeps `id` from `board`, leaving room and company aside.
fn hard_constraint<'a, const B: usize, const G: usize, const D: usize>(
    state: &'a ClusterState<B, G, D>,
    id: GuestId,
    guest: &Guest,
    board: BoardId,
) -> Result<&'a Board, Verdict> {
    let entry = state.board(board).ok_or(Verdict::Absent)?;
    let spec = &guest.spec;
    if entry.witness {
        return Err(Verdict::Witness);
    }
    if entry.tenure.0 == 0 {
        return Err(Verdict::Out);
    }
    if let Some(other) = pinned_by_volume(state, id).filter(|&other| other != board) {
        return Err(Verdict::VolumeOn(other));
    }
    if !state.has_data_on(id, board) {
        return Err(Verdict::NoReplica(state.with_data(id)));
    }
    if entry.drained {
        return Err(Verdict::Drained);
    }
    if !spec.allowed.is_empty() && !spec.allowed.has(board) {
        return Err(Verdict::NotAllowed);
    }
    Ok(entry)
}

/// How many vCPUs guest `id` has and how many cores `board` has, if those are fewer: there the guest's own vCPUs share
/// cores, and it is slower than it could be.
#[must_use]
pub fn shares_cores<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Option<(u16, u16)> {
    let need = state.guest(id)?.spec.vcpus;
    let has = state.board(board)?.capacity.cores;
    (need > has).then_some((need, has))
}

/// What keeps guest `id` from `board`, or how well it would fit. The guest's own present place is not counted against
/// it.
#[must_use]
pub fn verdict<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Verdict {
    evaluate(state, id, board, Accounting::All)
}

/// What all boards count.
fn agreed_accounting<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
) -> Accounting {
    match state.terms.version {
        IMAGES_SINCE.. => Accounting::All,
        _ => Accounting::Guests,
    }
}

fn evaluate<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
    counts: Accounting,
) -> Verdict {
    let Some(guest) = state.guest(id) else {
        return Verdict::Absent;
    };
    let entry = match hard_constraint(state, id, guest, board) {
        Ok(entry) => entry,
        Err(verdict) => return verdict,
    };
    if let Some(other) = anti_affinity_conflict(state, id, board) {
        return Verdict::Apart(other);
    }
    if others_on(state, id, board) >= BOARD_GUESTS {
        return Verdict::Full;
    }
    let mut guests = guests_on(state, board);
    guests[id.at()] = false;
    let others = used_mib(state, board, &guests, counts);
    guests[id.at()] = true;
    let all = used_mib(state, board, &guests, counts);
    let has = entry.capacity.memory_mib;
    match has.checked_sub(all) {
        Some(left) => Verdict::Fits { left },
        None => Verdict::Memory {
            need: all - others,
            left: has.saturating_sub(others),
        },
    }
}

/// Where guest `id` should run: the best board into which it fits; else the one on which displacing guests of lower
/// priority makes room, with the first of them to go. After a board that could not start it, the next that fits, by
/// number.
#[must_use]
pub fn choose<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Choice {
    choose_except(state, id, PlacementHints::NOTHING)
}

/// What a leader knows beyond the cluster state of where a guest had better not go. Boards that decide by the cluster
/// state what all have to agree on know [nothing](Self::NOTHING).
#[derive(Clone, Copy, Debug)]
pub struct PlacementHints<'a> {
    /// To these boards not at all.
    pub away: BoardSet,
    /// What guests want of the cores, by place, thousandths of one: to a board where they would wait for each other a
    /// guest goes only if no other does.
    pub wants: &'a [Option<u16>],
}

impl PlacementHints<'_> {
    /// Nothing is known.
    pub const NOTHING: Self = Self {
        away: BoardSet(0),
        wants: &[],
    };

    /// How much longer guests would wait for cores on `board` with guest `id` there, thousandths of a core; zero if
    /// hardly.
    fn added_contention<const B: usize, const G: usize, const D: usize>(
        self,
        state: &ClusterState<B, G, D>,
        id: GuestId,
        board: BoardId,
    ) -> u32 {
        let known = |other: GuestId| self.wants.get(other.at()).copied().flatten();
        let wants = |other: GuestId| {
            let unknown = if other == id { DEFAULT_DEMAND } else { 0 };
            known(other).map_or(unknown, u32::from)
        };
        let waits = contention_by(state, id, board, wants);
        if waits > SLIGHT { waits } else { 0 }
    }
}

/// As [`choose`] says, but avoiding some boards.
#[must_use]
pub fn choose_except<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    hints: PlacementHints<'_>,
) -> Choice {
    let judged = state
        .boards()
        .map(|(board, _)| (board, verdict(state, id, board)));
    let failed = |guest: &&Guest| {
        let could_not = matches!(
            guest.reason,
            Reason::StartFailed | Reason::NoImage | Reason::OldVolumes | Reason::NoVolume
        );
        // An operator who touches it, or describes it anew, has it begin anew.
        could_not && guest.phase == Phase::Unowned && guest.failures > 0
    };
    let failed = state.guest(id).filter(failed).map(|guest| guest.owner);
    if let Some(board) = best_board(state, id, judged, (hints, failed), Accounting::All) {
        return Choice::Board(board);
    }
    displace(state, id, hints.away).map_or(Choice::Nowhere, |(board, guest)| {
        Choice::Displace(board, guest)
    })
}

/// Whether a guest has replicated volumes of which nobody knows yet which board has the newest: then the one is to be
/// tried first where they began.
fn begins_elsewhere<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let replicas = state.replicas(id);
    replicas.is_some_and(|it| it.in_sync.is_empty() && it.first != board)
}

/// Of the boards that fit and are not `away`, one on which no standby has to give way, then one that has a core for
/// each vCPU, if there is one, then one on which all caps can be kept, then the least [crowded](crowding), then one
/// where guests do not wait for cores, or the least, then one that has the guest's images, then the one that would have
/// the most memory left, then the lowest number: a guest with too little of the cores is better off than one that does
/// not run. If one has just `failed`, the next by number instead: so each has its turn before that one is tried again.
fn best_board<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    judged: impl Iterator<Item = (BoardId, Verdict)>,
    (hints, failed): (PlacementHints<'_>, Option<BoardId>),
    counts: Accounting,
) -> Option<BoardId> {
    let fits = judged.filter_map(|(board, verdict)| match verdict {
        Verdict::Fits { left } if !hints.away.has(board) => Some((board, left)),
        _ => None,
    });
    let rank = |&(board, left): &(BoardId, u32)| match failed {
        Some(failed) => (
            [board <= failed, false, false, false],
            Default::default(),
            board,
        ),
        None => {
            let is_slow = shares_cores(state, id, board).is_some();
            let is_short = !keeps_caps(state, id, board);
            let waits = hints.added_contention(state, id, board);
            let is_second = begins_elsewhere(state, id, board);
            let fetches = counts == Accounting::All && !state.has_images(id, board);
            let displaces = displaces_standby(state, id, board);
            let is_worse = [is_second, displaces, is_slow, is_short];
            let costs = (crowding(state, id, board), waits, fetches, u32::MAX - left);
            (is_worse, costs, board)
        }
    };
    fits.min_by_key(rank).map(|(board, _)| board)
}

/// What keeps guest `id` from going on on `board` as a copy from a board of that class, or how well it would fit: as
/// [`verdict`] says, and such a guest cannot leave its class. Every board decides by this when it applies an order, so
/// all must come to the same: boards of version 5 take no guest on fewer cores than it has vCPUs, and do not count
/// images.
#[must_use]
pub fn verdict_in_class<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    class: &Class,
    board: BoardId,
) -> Verdict {
    let verdict = evaluate(state, id, board, agreed_accounting(state));
    if !matches!(verdict, Verdict::Fits { .. }) {
        return verdict;
    }
    if let Some((need, has)) = shares_cores(state, id, board)
        && state.terms.version < SHARED_SINCE
    {
        return Verdict::Cores { need, has };
    }
    let there = state.board(board).map(|entry| &entry.capacity.class);
    let difference = there.and_then(|there| class.incompatibility(there));
    difference.map_or(verdict, Verdict::Class)
}

/// What keeps guest `id` from going on on `board` as it is now, or how well it would fit.
#[must_use]
pub fn verdict_live<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Verdict {
    let owner = state.guest(id).map(|guest| guest.owner);
    let verdict = match owner.and_then(|owner| state.board(owner)) {
        Some(owner) => verdict_in_class(state, id, &owner.capacity.class, board),
        None => verdict(state, id, board),
    };
    let in_sync = state.in_sync(id);
    match verdict {
        Verdict::Fits { .. } if !in_sync.has(board) => Verdict::NoReplica(in_sync),
        verdict => verdict,
    }
}

/// Where guest `id` should go on, if it is to leave its board while it runs: the best other board that can take it so;
/// after one that would not take it, the next that fits, by number. Nobody is displaced for that.
#[must_use]
pub fn choose_live<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Option<BoardId> {
    choose_live_except(state, id, PlacementHints::NOTHING)
}

/// As [`choose_live`] says, but avoiding some boards.
#[must_use]
pub fn choose_live_except<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    mut hints: PlacementHints<'_>,
) -> Option<BoardId> {
    hints.away.set(state.guest(id)?.owner, true);
    let judged = state
        .boards()
        .map(|(board, _)| (board, verdict_live(state, id, board)));
    let failed = refused_by(state, id);
    best_board(state, id, judged, (hints, failed), agreed_accounting(state))
}

/// The board that would not take guest `id`, or fell silent, if that is why its last move was given up; as far as the
/// cluster state's events go back.
fn refused_by<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Option<BoardId> {
    let ordered = |event: &&Event| event.what == EventKind::Moving && event.guest == Some(id);
    let refused = matches!(
        state.guest(id)?.stay,
        Reason::DestinationRefused | Reason::DestinationLost
    );
    let last = state.events.iter().filter(ordered).last();
    last.filter(|_| refused)?.board
}

/// Where guest `id`, which has no owner, should go on as it was saved on a board of that class: there, if a board is
/// named and can take it, or on the best board of that class. Nobody is displaced for that.
#[must_use]
pub fn choose_in_class<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    class: &Class,
    to: Option<BoardId>,
) -> Option<BoardId> {
    let asked = state
        .boards()
        .filter(|(board, _)| to.is_none_or(|to| to == *board));
    let judged = asked.map(|(board, _)| (board, verdict_in_class(state, id, class, board)));
    best_board(
        state,
        id,
        judged,
        (PlacementHints::NOTHING, None),
        agreed_accounting(state),
    )
}

/// Whether guest `id` could run where it is not now: on a board other than `from`, without displacing anybody.
#[must_use]
pub fn fits_elsewhere<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    from: BoardId,
) -> bool {
    fits_except(state, id, BoardSet(from.bit()))
}

/// True if guest `id` has an owner and replicated volumes without an in-sync set, which is formed when the guest first
/// uses them. Until then no other board is known to be able to open them.
#[must_use]
pub fn awaits_first_use<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> bool {
    let is_owned = |guest: &Guest| guest.phase != Phase::Unowned;
    state.guest(id).is_some_and(is_owned)
        && state.replicas(id).is_some_and(|it| it.in_sync.is_empty())
}

/// Whether guest `id` could run on a board that is not one of `away`, without displacing anybody.
#[must_use]
pub fn fits_except<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    away: BoardSet,
) -> bool {
    let fits = |board| matches!(verdict(state, id, board), Verdict::Fits { .. });
    let mut others = state.boards().filter(|it| !away.has(it.0));
    !awaits_first_use(state, id) && others.any(|it| fits(it.0))
}
