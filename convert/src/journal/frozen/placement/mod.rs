//! Chooses the board on which a guest should run, as a pure function of the cluster state.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};

use crate::journal::frozen::contention::{SLIGHT, contention_by};
use crate::journal::frozen::limits::BOARD_GUESTS;
use crate::journal::frozen::shares::keeps_caps;
use crate::journal::frozen::state::ClusterState;
use crate::journal::frozen::state::class::{Class, Incompatibility};
use crate::journal::frozen::state::events::{Event, EventKind};
use crate::journal::frozen::state::records::{Board, Guest, Phase, Reason, VolumeKind};

mod memory;
mod spare;
mod spread;
mod standbys;
pub(crate) use memory::anti_affinity_conflict;
use memory::{Accounting, guests_on, used_mib};
pub use spare::lacks_service_memory;
pub(crate) use spare::{fits_instead_of, fits_somewhere};
use spread::Crowding;
pub(crate) use spread::crowding;
pub use standbys::{displaces_standby, free_mib_as_standby, is_overfull};

/// The first protocol version in which a guest may migrate to a board with fewer cores than it has vCPUs.
pub const SHARED_SINCE: u8 = 6;
/// The first protocol version in which all boards count the memory of images.
const IMAGES_SINCE: u8 = 6;

/// The CPU demand assumed for a guest that has never been measured, in thousandths of a core. It is enough to keep the
/// guest off a busy board.
const DEFAULT_DEMAND: u32 = 200;

/// Whether a guest fits on a board, or the first reason why not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Absent,
    Witness,
    Out,
    Drained,
    NotAllowed,
    VolumeOn(BoardId),
    NoReplica(BoardSet),
    Class(Incompatibility),
    Cores { need: u16, has: u16 },
    Apart(GuestId),
    Full,
    Memory { need: u32, left: u32 },
    Fits { left: u32 },
}

/// How many guests other than `id` are on `board` or migrating to it.
fn others_on(state: &ClusterState, id: GuestId, board: BoardId) -> usize {
    state.bound_to(board).filter(|other| other.0 != id).count()
}

/// The board to which a local volume pins `guest`.
pub fn pinned_by_volume(state: &ClusterState, guest: GuestId) -> Option<BoardId> {
    let local = state
        .volumes_of(guest)
        .find(|it| it.kind == VolumeKind::Local);
    local.map(|volume| volume.board)
}

/// True if a guest has local or replicated volumes.
pub fn has_disk_volumes(state: &ClusterState, guest: GuestId) -> bool {
    pinned_by_volume(state, guest).is_some() || state.replicas(guest).is_some()
}

/// Checks the constraints that do not depend on other guests, and that preemption therefore cannot lift.
fn hard_constraint<'a>(
    state: &'a ClusterState,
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

/// The guest's vCPUs and the board's cores, if the cores are fewer. The guest's vCPUs would then slow each other down.
pub fn shares_cores(state: &ClusterState, id: GuestId, board: BoardId) -> Option<(u16, u16)> {
    let need = state.guest(id)?.spec.vcpus;
    let has = state.board(board)?.capacity.cores;
    (need > has).then_some((need, has))
}

/// Whether guest `id` fits on `board`. What the guest already occupies there counts as free.
pub fn verdict(state: &ClusterState, id: GuestId, board: BoardId) -> Verdict {
    evaluate(state, id, board, Accounting::All)
}

/// The memory accounting that every board of this cluster implements.
fn agreed_accounting(state: &ClusterState) -> Accounting {
    match state.terms.version {
        IMAGES_SINCE.. => Accounting::All,
        _ => Accounting::Guests,
    }
}

fn evaluate(state: &ClusterState, id: GuestId, board: BoardId, accounting: Accounting) -> Verdict {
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
    let others = used_mib(state, board, &guests, accounting);
    guests[id.at()] = true;
    let all = used_mib(state, board, &guests, accounting);
    let has = entry.capacity.memory_mib;
    match has.checked_sub(all) {
        Some(left) => Verdict::Fits { left },
        None => Verdict::Memory {
            need: all - others,
            left: has.saturating_sub(others),
        },
    }
}

/// What the leader knows beyond the cluster state. A choice made while applying an entry must be the same on all
/// boards, and so uses `Self::NOTHING`.
#[derive(Clone, Copy)]
pub struct PlacementHints<'a> {
    pub away: BoardSet,
    pub wants: &'a [Option<u16>],
}

impl PlacementHints<'_> {
    /// No hints.
    pub const NOTHING: Self = Self {
        away: BoardSet(0),
        wants: &[],
    };

    /// How much CPU contention guest `id` would add on `board`, in thousandths of a core; zero if it is negligible.
    fn added_contention(self, state: &ClusterState, id: GuestId, board: BoardId) -> u32 {
        let known = |other: GuestId| self.wants.get(other.at()).copied().flatten();
        let wants = |other: GuestId| {
            let unknown = if other == id { DEFAULT_DEMAND } else { 0 };
            known(other).map_or(unknown, u32::from)
        };
        let waits = contention_by(state, id, board, wants);
        if waits > SLIGHT { waits } else { 0 }
    }
}

/// True if the guest's replicated volumes have no in-sync set yet, and were created on another board. That board should
/// be tried first.
fn begins_elsewhere(state: &ClusterState, id: GuestId, board: BoardId) -> bool {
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

/// The board with the best `Rank` among those that fit and that the hints allow. If a board has just `failed`, the
/// next by number is taken instead, so that all others are tried before it is again.
fn best_board(
    state: &ClusterState,
    id: GuestId,
    verdicts: impl Iterator<Item = (BoardId, Verdict)>,
    hints: PlacementHints<'_>,
    failed: Option<BoardId>,
    accounting: Accounting,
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
        lacks_images: accounting == Accounting::All && !state.has_images(id, board),
        free_mib: core::cmp::Reverse(left),
        board,
    });
    ranks.min().map(|rank| rank.board)
}

/// Like `verdict`, for a guest that resumes from a board of `class` and needs compatible hardware.
///
/// Every board evaluates this when it applies a command, and all must agree. So while version 5 may be present, its
/// rules hold: no more vCPUs than cores, and images are not counted.
pub fn verdict_in_class(
    state: &ClusterState,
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

/// Like `verdict`, for a live migration or a standby of guest `id`.
pub fn verdict_live(state: &ClusterState, id: GuestId, board: BoardId) -> Verdict {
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
pub fn choose_live(state: &ClusterState, id: GuestId) -> Option<BoardId> {
    choose_live_except(state, id, PlacementHints::NOTHING)
}

/// Like `choose_live`, with the leader's hints.
pub fn choose_live_except(
    state: &ClusterState,
    id: GuestId,
    mut hints: PlacementHints<'_>,
) -> Option<BoardId> {
    hints.away.set(state.guest(id)?.owner, true);
    let verdicts = state
        .boards()
        .map(|(board, _)| (board, verdict_live(state, id, board)));
    let failed = refused_by(state, id);
    best_board(state, id, verdicts, hints, failed, agreed_accounting(state))
}

/// The destination of the guest's last migration, if it refused or was lost, and the event is still recorded.
fn refused_by(state: &ClusterState, id: GuestId) -> Option<BoardId> {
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
pub fn choose_in_class(
    state: &ClusterState,
    id: GuestId,
    class: &Class,
    to: Option<BoardId>,
) -> Option<BoardId> {
    let asked = state
        .boards()
        .filter(|(board, _)| to.is_none_or(|to| to == *board));
    let verdicts = asked.map(|(board, _)| (board, verdict_in_class(state, id, class, board)));
    best_board(
        state,
        id,
        verdicts,
        PlacementHints::NOTHING,
        None,
        agreed_accounting(state),
    )
}

/// True if guest `id` has an owner and replicated volumes without an in-sync set, which is formed when the guest first
/// uses them. Until then no other board is known to be able to open them.
pub fn awaits_first_use(state: &ClusterState, id: GuestId) -> bool {
    let is_owned = |guest: &Guest| guest.phase != Phase::Unowned;
    state.guest(id).is_some_and(is_owned)
        && state.replicas(id).is_some_and(|it| it.in_sync.is_empty())
}

/// True if guest `id` fits on a board outside `away` without preemption.
pub fn fits_except(state: &ClusterState, id: GuestId, away: BoardSet) -> bool {
    let fits = |board| matches!(verdict(state, id, board), Verdict::Fits { .. });
    let mut others = state.boards().filter(|it| !away.has(it.0));
    !awaits_first_use(state, id) && others.any(|it| fits(it.0))
}
