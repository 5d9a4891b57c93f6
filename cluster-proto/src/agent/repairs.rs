//! Lost copies of guests' volumes are made anew by themselves (`docs/concepts/replication.md`).
//!
//! Only a board knows what its disk has room for. So each speaks for itself: the one that is to have a copy makes its
//! volumes or declines, and others volunteer for a copy that is vacant, in the order of their free space. Only
//! the owner knows what such a copy takes with its snapshots, and names that *footprint* in its heartbeats.

use super::keeping::KeeperTimer;
use super::readiness::ReadinessCache;
use super::{Agent, AgentHost};
use crate::ids::{BoardId, GuestId, Index, Micros, Span, Tenure};
use crate::node::Footprints;
use crate::state::readiness::Readiness;
use crate::state::readiness::keeps_volumes;
use crate::state::types::{
    AbsentVolumes, DiskSummary, Operation, Phase, Replica, ReplicaObstacle, Revision,
};
use crate::wire::auth::Authenticator;

/// Between two looks. An order that is given at each one is answered, or given up, long before orders pile up.
const POLL_PERIOD: Span = Span::millis(2_000);
/// How long a board leaves a vacant copy to each board with more free space. That one may notice it a period later.
const VOLUNTEER_TURN: Span = Span(2 * POLL_PERIOD.0);
/// How long a failed disk keeps its copies, so that one that is plugged in again only has to catch up.
const DISK_RETURN_GRACE: Span = Span::millis(60_000);
/// How long a board waits for a footprint. After that it volunteers without one, since a copy is better than none.
const FOOTPRINT_TIMEOUT: Span = Span::millis(120_000);
/// What a pool must have left beside a footprint, in MiB.
const SPARE_MIB: u32 = 4;

/// What is asked of a board's disk for a guest's replicated volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provision {
    /// It is to have them: what it lacks is made.
    Make,
    /// Whether it could have them. It can use what is left of a former copy, but no other dataset of the same name.
    Offer,
}

/// How far a board's pool matches the cluster state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// The detached volumes that name this board, and of which its pool has nothing to keep or to delete.
    pub absent: AbsentVolumes,
    /// A guest whose blank volumes this board has created, and has yet to confirm.
    pub created: Option<GuestId>,
    /// A deletion or a creation has yet to end.
    pub is_busy: bool,
}

/// What a board remembers between two looks. Vacancies are timed by a clock that stands still during outages.
pub(super) struct Repairs<const G: usize> {
    polled_at: Micros,
    /// When a vacancy last ended. That has changed the boards' free space, so their turns begin again.
    filled_at: Micros,
    /// The cluster state for which the host was asked to reconcile its volumes since the last look.
    reconciled: Option<Index>,
    /// The volumes that this board has reported as absent since then.
    absent: AbsentVolumes,
    /// The guest's revision whose blank volumes it has last confirmed since then.
    confirmed: Option<Revision>,
    vacant: [Option<Vacant>; G],
    pub(super) keepers: [Option<KeeperTimer>; G],
    /// For each guest, the tenure in which this board has had a copy with no write that the others lack.
    subset_in: [Option<Tenure>; G],
    /// The cluster state against which that was last checked.
    subsets_checked: Option<Index>,
    /// The slot at which the next footprints start, so that each vacancy has its turn.
    next_footprint: usize,
    readiness: ReadinessCache,
}

/// A copy of a guest's volumes that another board may take over.
#[derive(Clone, Copy)]
struct Vacant {
    /// Whose copy it is.
    board: BoardId,
    /// From when on it may be taken over.
    due: Micros,
    since: Micros,
    /// When its footprint was first heard, and the latest one in MiB.
    footprint: Option<(Micros, u32)>,
}

impl<const G: usize> Repairs<G> {
    pub(super) const NONE: Self = Self {
        polled_at: Micros(0),
        filled_at: Micros(0),
        reconciled: None,
        absent: AbsentVolumes::new(),
        confirmed: None,
        vacant: [None; G],
        keepers: [None; G],
        subset_in: [None; G],
        subsets_checked: None,
        next_footprint: 0,
        readiness: ReadinessCache::EMPTY,
    };

    /// Makes it [`Self::NONE`] in place.
    pub(super) fn reset(&mut self) {
        (self.polled_at, self.filled_at) = (Micros(0), Micros(0));
        self.reconciled = None;
        self.absent.clear();
        self.confirmed = None;
        self.vacant.fill(None);
        self.keepers.fill(None);
        self.subset_in.fill(None);
        self.subsets_checked = None;
        self.next_footprint = 0;
        self.readiness = ReadinessCache::EMPTY;
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Tells the node for which guests without an owner this board's disk is not ready, and has the host make it
    /// match the cluster state.
    pub(super) fn report_volumes<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        if self.node.disk_of(self.node.board()).is_none() {
            self.report_disk(host);
        }
        // The cluster state of a board that has not joined may be old, or only its package's.
        let has_joined = self.node.lease().holds(self.now);
        if has_joined && self.repairs.reconciled != Some(self.node.cluster_state().index) {
            self.reconcile_volumes(host);
        }
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let waiting = state.guests().filter_map(|(id, _, guest)| {
            let has_copy = || keeps_volumes(state, id, board) || state.has_had_copy(id, board);
            (guest.phase == Phase::Unowned && has_copy()).then_some(id)
        });
        let look_up = &mut |id| host.volume_readiness(state, id);
        let report = self.repairs.readiness.report(waiting.collect(), look_up);
        self.node.report_volumes(report);
    }

    #[inline(never)]
    fn reconcile_volumes<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let Reconciled {
            absent,
            created,
            is_busy,
        } = host.reconcile_volumes(state, board);
        self.repairs.reconciled = (!is_busy).then_some(state.index);
        let revision = created.and_then(|it| Some(state.guest(it)?.revision));
        if let Some((guest, expected)) = created.zip(revision)
            && revision != self.repairs.confirmed
        {
            let confirmation = Operation::ConfirmCreated {
                guest,
                expected,
                board,
            };
            self.request_operation(confirmation, host);
        }
        self.repairs.confirmed = revision;
        if !absent.is_empty() && absent != self.repairs.absent {
            let volumes = absent.clone();
            self.request_operation(Operation::ConfirmAbsent { board, volumes }, host);
        }
        self.repairs.absent = absent;
    }

    fn report_disk<H: AgentHost<B, G, D>>(&mut self, host: &H) {
        let free_bytes = host.pool_free_bytes();
        self.node.report_disk(DiskSummary {
            has_pool: free_bytes.is_some(),
            free_mib: u32::try_from(free_bytes.unwrap_or(0) >> 20).unwrap_or(u32::MAX),
            has_journal: host.has_journal(),
        });
    }

    /// How long this board leaves a guest's vacant copy to boards with more free space.
    fn volunteer_delay(&self, guest: GuestId) -> Span {
        let state = self.node.cluster_state();
        let merit = |board| {
            let is_steady = !self.node.unsteady_boards().has(board);
            self.node
                .disk_of(board)
                .map(|it| (is_steady, it.has_pool, it.free_mib))
        };
        let is_better = |other: &BoardId| {
            merit(*other) > merit(self.node.board()) && state.may_volunteer(guest, *other)
        };
        Span(VOLUNTEER_TURN.0 * state.board_set().iter().filter(is_better).count() as u64)
    }

    /// Looks now and then what this board can do for guests that lack a copy.
    pub(super) fn poll_replicas<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        if self.repairs.subsets_checked != Some(self.node.cluster_state().index) {
            self.check_subsets();
        }
        if self.now.since(self.repairs.polled_at) < POLL_PERIOD {
            return;
        }
        (self.repairs.polled_at, self.repairs.reconciled) = (self.now, None);
        self.repairs.absent.clear();
        self.repairs.confirmed = None;
        self.report_disk(host);
        let mut first = None;
        for at in 0..self.node.copy_slots() {
            // G is a small capacity, far below 65,536.
            let guest = GuestId(at as u16);
            self.watch_vacancy(guest);
            self.remove_former_copy(guest, host);
            first = first.or(self.repair(guest, host));
        }
        self.report_footprints(host);
        if let Some(operation) = first {
            self.request_operation(operation, host);
        }
        self.poll_keepers(host);
    }

    /// The time by which vacancies go.
    pub(super) fn vacancy_clock(&self) -> Micros {
        Micros(self.now.0.saturating_sub(self.outages.total().0))
    }

    fn watch_vacancy(&mut self, guest: GuestId) {
        let (state, now) = (self.node.cluster_state(), self.vacancy_clock());
        let (vacancy, vacant) = (state.vacancy(guest), &mut self.repairs.vacant[guest.at()]);
        if vacant.is_some() && vacancy.is_none() {
            self.repairs.filled_at = now;
        }
        let heard = state
            .footprint_source(guest)
            .and_then(|it| self.node.footprint(it, guest));
        *vacant = vacancy.map(|it| {
            let known = vacant.filter(|known| known.board == it.board);
            let since = known.map_or(now, |known| known.since);
            let grace = match (state.obstacle(guest, it.board), state.replicas(guest)) {
                (Some(ReplicaObstacle::DiskFailed), Some(set)) => {
                    Span::millis(u64::from(set.rules.replace_after_s) * 1000).min(DISK_RETURN_GRACE)
                }
                _ => Span(0),
            };
            let earlier = known.and_then(|known| known.footprint);
            let heard = heard.map(|mib| (earlier.map_or(now, |it| it.0), mib));
            Vacant {
                board: it.board,
                due: since.after(it.after.max(grace)),
                since,
                footprint: heard.or(earlier),
            }
        });
    }

    /// The board whose copy of a guest's volumes is due to be taken over, if another board may do that.
    pub(super) fn wanted_vacancy(&self, guest: GuestId) -> Option<BoardId> {
        let state = self.node.cluster_state();
        let vacant = self.repairs.vacant[guest.at()].filter(|it| it.due <= self.vacancy_clock())?;
        let mut boards = state.board_set().iter();
        boards
            .any(|it| state.may_volunteer(guest, it))
            .then_some(vacant.board)
    }

    /// As their source, names the footprints of guests whose copy another board could take over now.
    fn report_footprints<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        let state = self.node.cluster_state();
        let (first, mut footprints) = (self.repairs.next_footprint, Footprints::new());
        for at in (first..G).chain(0..first) {
            let guest = GuestId(at as u16);
            let is_wanted = self.wanted_vacancy(guest).is_some()
                && state.footprint_source(guest) == Some(self.node.board());
            if is_wanted
                && let Some(mib) = host.replica_footprint(state, guest)
                && footprints.push((guest, mib)).is_err()
            {
                self.repairs.next_footprint = at;
                break;
            }
        }
        self.node.report_footprints(footprints);
    }

    /// Notes for which guests this board's copy is in sync, and for which it may have writes that the others lack. A
    /// forced copy shows only until its guest has started, so this cannot wait for the next period.
    #[inline(never)]
    fn check_subsets(&mut self) {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        self.repairs.subsets_checked = Some(state.index);
        let slots = self.repairs.subset_in.iter_mut().enumerate();
        for (at, subset_in) in slots.take(self.node.copy_slots()) {
            let guest = GuestId(at as u16);
            let set = state.replicas(guest);
            // A member that has restarted may have an old disk, so the guest may continue without this copy's writes.
            let has_restarted = |it: &Replica| {
                state
                    .board(it.board)
                    .is_none_or(|now| now.incarnation != it.incarnation)
            };
            if set.is_none_or(|it| it.forced || it.in_sync.iter().all(has_restarted)) {
                *subset_in = None;
            } else if state.in_sync(guest).has(board) {
                *subset_in = Some(state.tenure(board));
            }
        }
    }

    /// Removes the copy that this board has had to give up, once the guest has all its copies elsewhere.
    ///
    /// That takes having watched it since it was in sync. A board that was away may have missed a forced copy, a
    /// reform or a start from an old disk, and so have the only copy of some writes.
    fn remove_former_copy<H: AgentHost<B, G, D>>(&mut self, guest: GuestId, host: &mut H) {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        if self.repairs.subset_in[guest.at()] == Some(state.tenure(board))
            && let Some(set) = state.replicas(guest)
            && (set.former - set.boards).has(board)
            && state.in_sync(guest) == set.boards
            && self.node.lease().holds(self.now)
        {
            host.remove_former_replica(state, (board, guest));
        }
    }

    /// What this board has to say of a guest's copies.
    fn repair<H: AgentHost<B, G, D>>(&mut self, guest: GuestId, host: &mut H) -> Option<Operation> {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        // This comes before the copy is made again, so that a blank disk is never in sync while it counts as complete.
        let mut gained = state.gained_volumes(guest);
        if gained.any(|it| it.complete_on.boards().has(board) && host.lacks_volume(it))
            && self.node.lease().holds(self.now)
        {
            return Some(Operation::LackVolumes { guest, board });
        }
        let set = state.replicas(guest)?;
        // The cluster state of a board that is out may be old.
        if state.incomplete_copies(guest).has(board) && state.tenure(board).0 != 0 {
            let why = host
                .provide_replica(state, (board, guest), Provision::Make)
                .err();
            if why != state.obstacle(guest, board) {
                return Some(Operation::Decline { guest, board, why });
            }
        }
        let vacant = self.repairs.vacant[guest.at()]?;
        let (heard_at, footprint_mib) = vacant
            .footprint
            .unwrap_or((vacant.due.after(FOOTPRINT_TIMEOUT), 0));
        let due = vacant.due.max(heard_at).max(self.repairs.filled_at);
        if self.vacancy_clock() < due.after(self.volunteer_delay(guest))
            || !state.may_volunteer(guest, board)
            || !state.may_replace(guest, vacant.board)
        {
            return None;
        }
        let generation = set.generation;
        let rebuild = Operation::RebuildReplica {
            guest,
            generation,
            board,
        };
        if set.leaving() == Some(board) {
            return Some(rebuild);
        }
        let offered = host.provide_replica(state, (board, guest), Provision::Offer);
        offered.ok()?;
        let pool = self.node.disk_of(board).filter(|it| it.has_pool);
        if let Some(pool) = pool.filter(|_| footprint_mib > 0) {
            let space_mib = (pool.free_mib).saturating_add(host.replica_footprint(state, guest)?);
            (space_mib >= footprint_mib.saturating_add(SPARE_MIB)).then_some(())?;
        }
        // A copy that is made from nothing has no write of its own.
        if !state.has_had_copy(guest, board)
            && host.volume_readiness(state, guest) == Readiness::Missing
        {
            self.repairs.subset_in[guest.at()] = Some(state.tenure(board));
        }
        Some(rebuild)
    }
}
