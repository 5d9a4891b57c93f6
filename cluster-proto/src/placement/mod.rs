//! Chooses the board on which a guest should run, as a pure function of the cluster state.
//!
//! [`verdict`] filters: it says whether a guest fits on a board, or why not. [`choose`] ranks the boards that pass, and
//! falls back to preempting guests of lower priority. The `_live` and `_in_class` variants are for a guest that keeps
//! its memory, and so needs a compatible CPU. [`why`] returns the same reasoning for `hearth why`.
//!
//! This module and [`crate::state`] import each other on purpose. Applying a command checks again that the guest fits,
//! so these rules are part of the replicated state machine, and every board must evaluate them alike.

use crate::contention::{SLIGHT, contention_by};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::BOARD_GUESTS;
use crate::shares::keeps_caps;
use crate::state::ClusterState;
use crate::state::class::{Class, Incompatibility};
use crate::state::events::{Event, EventKind};
use crate::state::records::{Board, Migration, Phase, Reason, Wanted};
use crate::state::types::Guest;

mod make_way;
mod memory;
mod preemption;
mod spare;
mod spread;
mod standbys;
pub use make_way::make_way;
pub(crate) use memory::anti_affinity_conflict;
pub use memory::free_mib;
use memory::{guests_on, used_mib};
use preemption::displace;
pub use spare::{absorbs, failover_targets, lacks_service_memory, missing_spare};
pub(crate) use spare::{fits_instead_of, fits_somewhere, guests_with_room};
use spread::Crowding;
pub(crate) use spread::crowding;
pub use spread::{is_more_crowded, less_crowded_board, unwanted_neighbours};
pub use standbys::{choose_standby, displaces_standby, free_mib_as_standby, is_overfull};

/// The CPU demand assumed for a guest that has never been measured, in thousandths of a core. It is enough to keep the
/// guest off a busy board.
const DEFAULT_DEMAND: u32 = 200;

/// Whether a guest fits on a board, or the first reason why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// There is no such board.
    Absent,
    /// The board is a witness, which only votes.
    Witness,
    /// The board was fenced, or has never joined.
    Out,
    /// The board is being drained.
    Drained,
    /// The board is not among the guest's allowed boards.
    NotAllowed,
    /// A local volume pins the guest to this other board.
    VolumeOn(BoardId),
    /// The board has no in-sync replica of the guest's volumes; these boards have one.
    NoReplica(BoardSet),
    /// The board's hardware differs in this way from what the running guest has seen.
    Class(Incompatibility),
    /// Anti-affinity: this other guest is on the board.
    Apart(GuestId),
    /// The board already has [`BOARD_GUESTS`] guests.
    Full,
    /// The board has too little free memory.
    Memory {
        /// What the guest and the images that come with it need, in MiB.
        need: u32,
        /// The free memory, in MiB.
        left: u32,
    },
    /// The guest fits.
    Fits {
        /// The memory that would remain free, in MiB.
        left: u32,
    },
}

/// Where a guest should run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Choice {
    /// On this board.
    Board(BoardId),
    /// On this board, after preempting this guest of lower priority.
    Displace(BoardId, GuestId),
    /// Nowhere; [`verdict`] says why, for each board.
    Nowhere,
}

/// Why a guest is where it is, and what keeps it from being elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation<const B: usize> {
    /// The desired state.
    pub wanted: Wanted,
    /// The lifecycle phase.
    pub phase: Phase,
    /// The owner.
    pub owner: Option<BoardId>,
    /// Why the guest last got or lost an owner.
    pub reason: Reason,
    /// Its failures since it last ran steadily. The backoff before a restart grows with them.
    pub failures: u8,
    /// The live migration in flight.
    pub moving: Option<Migration>,
    /// The migrations that were aborted since it got this owner. The backoff before the next grows with them.
    pub stays: u8,
    /// Why the last migration was aborted.
    pub stay: Reason,
    /// Where it would go now, if it had no owner.
    pub choice: Choice,
    /// The verdict for each board, by number.
    pub verdicts: [Verdict; B],
    /// The first board whose loss the others could not absorb, if there is one (N+1).
    pub no_spare_for: Option<BoardId>,
}

/// Explains the placement of guest `id`; `None` if there is no such guest.
#[must_use]
pub fn why<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Option<Explanation<B>> {
    why_with_spare(state, id, missing_spare(state))
}

/// The same as [`why`], given the result of [`missing_spare`]. That is most of the work, and the same for all guests.
#[must_use]
pub fn why_with_spare<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    no_spare_for: Option<BoardId>,
) -> Option<Explanation<B>> {
    let guest = state.guest(id)?;
    Some(Explanation {
        wanted: guest.wanted,
        phase: guest.phase,
        owner: (guest.phase != Phase::Unowned).then_some(guest.owner),
        reason: guest.cause(),
        failures: guest.failures,
        moving: guest.moving.clone(),
        stays: guest.stays,
        stay: guest.stay,
        choice: choose(state, id),
        // B is at most 64.
        verdicts: core::array::from_fn(|board| verdict(state, id, BoardId(board as u8))),
        no_spare_for,
    })
}

/// How many guests other than `id` are on `board` or migrating to it.
fn others_on<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> usize {
    state.bound_to(board).filter(|other| other.0 != id).count()
}

/// The board to which a local volume pins `guest`.
#[must_use]
pub fn pinned_by_volume<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
) -> Option<BoardId> {
    state.definition(guest).local_board()
}

/// True if a guest has local or replicated volumes.
#[must_use]
pub fn has_disk_volumes<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
) -> bool {
    pinned_by_volume(state, guest).is_some() || state.replicas(guest).is_some()
}

/// Checks the constraints that do not depend on other guests, and that preemption therefore cannot lift.
fn hard_constraint<'a, const B: usize, const G: usize, const D: usize>(
    state: &'a ClusterState<B, G, D>,
    id: GuestId,
    guest: &Guest,
    board: BoardId,
) -> Result<&'a Board, Verdict> {
    let entry = state.board(board).ok_or(Verdict::Absent)?;
    if entry.witness {
        return Err(Verdict::Witness);
    }
    if entry.tenure.0 == 0 {
        return Err(Verdict::Out);
    }
    let pinned = state.definition_on(id, board).local_board();
    if let Some(other) = pinned.filter(|&other| other != board) {
        return Err(Verdict::VolumeOn(other));
    }
    if !state.would_have_data_on(id, board) {
        return Err(Verdict::NoReplica(state.with_data(id)));
    }
    if entry.drained {
        return Err(Verdict::Drained);
    }
    if !guest.settings.allows(board) {
        return Err(Verdict::NotAllowed);
    }
    Ok(entry)
}

/// The guest's vCPUs and the board's cores, if the cores are fewer. The guest's vCPUs would then slow each other down.
#[must_use]
pub fn shares_cores<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Option<(u16, u16)> {
    let need = state.definition(id).vcpus;
    let has = state.board(board)?.capacity.cores;
    (need > has).then_some((need, has))
}

/// Whether guest `id` fits on `board`. What the guest already occupies there counts as free.
#[must_use]
pub fn verdict<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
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
    let others = used_mib(state, board, &guests);
    guests[id.at()] = true;
    let all = used_mib(state, board, &guests);
    let has = entry.capacity.memory_mib;
    match has.checked_sub(all) {
        Some(left) => Verdict::Fits { left },
        None => Verdict::Memory {
            need: all - others,
            left: has.saturating_sub(others),
        },
    }
}

/// Chooses the best board on which guest `id` fits, or else one on which preemption makes it fit. After a failed start,
/// the boards that fit are tried in turn. A guest that reboots itself keeps its board.
#[must_use]
pub fn choose<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Choice {
    choose_except(state, id, PlacementHints::NOTHING)
}

/// What the leader knows beyond the cluster state. A choice made while applying an entry must be the same on all
/// boards, and so uses [`Self::NOTHING`].
#[derive(Clone, Copy, Debug)]
pub struct PlacementHints<'a> {
    /// The boards that must not be chosen.
    pub away: BoardSet,
    /// Each guest's CPU demand by slot, in thousandths of a core. A board on which guests would compete for cores is a
    /// last resort.
    pub wants: &'a [Option<u16>],
}

impl PlacementHints<'_> {
    /// No hints.
    pub const NOTHING: Self = Self {
        away: BoardSet(0),
        wants: &[],
    };

    /// How much CPU contention guest `id` would add on `board`, in thousandths of a core; zero if it is negligible.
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

/// Like [`choose`], with the leader's hints.
#[must_use]
pub fn choose_except<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    hints: PlacementHints<'_>,
) -> Choice {
    let own = state.reboots_on(id).filter(|it| !hints.away.has(*it));
    if let Some(board) = own
        && matches!(verdict(state, id, board), Verdict::Fits { .. })
    {
        return Choice::Board(board);
    }
    let verdicts = state
        .boards()
        .filter(|(board, _)| !hints.away.has(*board))
        .map(|(board, _)| (board, verdict(state, id, board)));
    let failed = failed_board(state, id);
    if let Some(board) = best_board(state, id, verdicts, hints, failed) {
        return Choice::Board(board);
    }
    // A drain leaves a guest running that no other board can take, and its reboot must not change that.
    if let Some(board) = own
        && verdict(state, id, board) == Verdict::Drained
    {
        return Choice::Board(board);
    }
    displace(state, id, hints.away).map_or(Choice::Nowhere, |(board, guest)| {
        Choice::Displace(board, guest)
    })
}

/// The board on which a guest has just been unable to run. The boards are then tried in turn.
pub(crate) fn failed_board<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Option<BoardId> {
    let failed = |guest: &&Guest| {
        let could_not = matches!(
            guest.reason,
            Reason::StartFailed | Reason::NoImage | Reason::OldVolumes | Reason::NoVolume
        );
        // An operator's command or update resets `failures`, and so ends the rotation.
        guest.phase == Phase::Unowned
            && (could_not && guest.failures > 0 || guest.reason == Reason::PoolFull)
    };
    state.guest(id).filter(failed).map(|guest| guest.owner)
}

/// True if the guest's replicated volumes have no in-sync set yet, and were created on another board. That board should
/// be tried first.
fn begins_elsewhere<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let replicas = state.replicas(id);
    replicas.is_some_and(|it| it.in_sync.is_empty() && it.first != board)
}

/// How well a board suits a guest. Less is better, and earlier fields weigh more. A shortage of CPU time only lowers
/// the rank, since a slow guest is better than one that does not run.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    volumes_begin_elsewhere: bool,
    evicts_standby: bool,
    has_too_few_cores: bool,
    /// True if some guest on the board could no longer be sure to reach its CPU cap.
    breaks_caps: bool,
    /// Soft anti-affinity.
    crowding: Crowding,
    added_contention: u32,
    lacks_images: bool,
    free_mib: core::cmp::Reverse<u32>,
    board: BoardId,
}

/// The board with the best [`Rank`] among those that fit and that the hints allow. If a board has just `failed`, the
/// next by number is taken instead, so that all others are tried before it is again.
fn best_board<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    verdicts: impl Iterator<Item = (BoardId, Verdict)>,
    hints: PlacementHints<'_>,
    failed: Option<BoardId>,
) -> Option<BoardId> {
    let fits = verdicts.filter_map(|(board, verdict)| match verdict {
        Verdict::Fits { left } if !hints.away.has(board) => Some((board, left)),
        _ => None,
    });
    if let Some(failed) = failed {
        return fits
            .map(|(board, _)| board)
            .min_by_key(|&board| (board <= failed, board));
    }
    let ranks = fits.map(|(board, left)| Rank {
        volumes_begin_elsewhere: begins_elsewhere(state, id, board),
        evicts_standby: displaces_standby(state, id, board),
        has_too_few_cores: shares_cores(state, id, board).is_some(),
        breaks_caps: !keeps_caps(state, id, board),
        crowding: crowding(state, id, board),
        added_contention: hints.added_contention(state, id, board),
        lacks_images: !state.has_images(id, board),
        free_mib: core::cmp::Reverse(left),
        board,
    });
    ranks.min().map(|rank| rank.board)
}

/// Like [`verdict`], for a guest that resumes from a board of `class` and needs compatible hardware.
#[must_use]
pub fn verdict_in_class<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    class: &Class,
    board: BoardId,
) -> Verdict {
    let verdict = verdict(state, id, board);
    if !matches!(verdict, Verdict::Fits { .. }) {
        return verdict;
    }

    let there = state.board(board).map(|entry| &entry.capacity.class);
    let difference = there.and_then(|there| class.incompatibility(there));
    difference.map_or(verdict, Verdict::Class)
}

/// Like [`verdict`], for a live migration or a standby of guest `id`.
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

/// Chooses the destination of a live migration. After a destination has failed, the boards that fit are tried in turn.
/// No guest is preempted.
#[must_use]
pub fn choose_live<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Option<BoardId> {
    choose_live_except(state, id, PlacementHints::NOTHING)
}

/// Like [`choose_live`], with the leader's hints.
#[must_use]
pub fn choose_live_except<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    mut hints: PlacementHints<'_>,
) -> Option<BoardId> {
    hints.away.set(state.guest(id)?.owner, true);
    let verdicts = state
        .boards()
        .map(|(board, _)| (board, verdict_live(state, id, board)));
    let failed = refused_by(state, id);
    best_board(state, id, verdicts, hints, failed)
}

/// The destination of the guest's last migration, if it refused or was lost, and the event is still recorded.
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

/// Chooses the board on which to restore a guest that was saved on a board of `class`. If `to` is given, only that
/// board is considered. No guest is preempted.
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
    let verdicts = asked.map(|(board, _)| (board, verdict_in_class(state, id, class, board)));
    best_board(state, id, verdicts, PlacementHints::NOTHING, None)
}

/// True if guest `id` fits on a board other than `from` without preemption.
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

/// True if guest `id` fits on a board outside `away` without preemption.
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
