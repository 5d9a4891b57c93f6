//! Decides when this board asks to be the keeper of a guest's replicas, and when it stops
//! (`docs/reference/replication.md`, "Keepers").
//!
//! The board asks, and not the leader, because only it knows whether its copy can be opened just now.

use super::{Agent, AgentHost};
use crate::ids::{BoardSet, Epoch, GuestId, Micros, Span};
use crate::state::readiness::Readiness;
use crate::state::types::{Operation, Wanted};
use crate::wire::auth::Authenticator;

/// The most guests that a board keeps at a time. Each takes as much memory as a running guest's replica.
const MAX_KEPT: usize = 3;
/// How long a need has to last. It covers a heartbeat that is behind the cluster state.
const SHORT_DELAY: Span = Span::millis(1_000);
/// The same for new volumes, whose guest a tool may still be defining.
const NEW_DELAY: Span = Span::millis(3_000);
/// The same if a tool may be at work on the volumes, or the guest may be about to start.
const LONG_DELAY: Span = Span::millis(15_000);
/// How long the other boards leave a guest to the one whose copy is most likely the newest.
const FIRST_CHOICE: Span = Span::millis(4_000);
/// How long a board that has been named may take to begin.
const BEGIN_TIMEOUT: Span = Span::millis(1_000);
/// A keeper that resyncs nothing for this long makes room for another guest.
const IDLE_TIMEOUT: Span = Span::millis(60_000);
/// The pause after an attempt that has achieved nothing. It gives the other boards their turn, and doubles with each.
const FIRST_PAUSE: Span = Span(2 * FIRST_CHOICE.0);
/// The pause stops doubling at about half an hour.
const MAX_DOUBLINGS: u8 = 8;

/// What a board's replica can do for a guest that has no owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeeperStatus {
    /// Nothing: its volumes are missing or in use, or its disk has failed.
    Unable,
    /// It could become the keeper.
    Able,
    /// It is the keeper, and no resync is in progress.
    Waiting,
    /// It is the keeper, and resyncs another replica.
    Resyncing,
    /// It is the keeper, and has found that its copy may not be the newest.
    Outdated,
}

/// Times one guest's need for a keeper, or this board's work as that keeper.
#[derive(Clone, Copy)]
pub(super) struct KeeperTimer {
    /// The guest's epoch and keeping revision, and whether it had a keeper. The timer restarts when they change.
    timed: (Epoch, u16, bool),
    since: Micros,
    /// How often in a row this board has ended without resyncing anything.
    fruitless: u8,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Asks to keep the replicas that need it, and gives up those that no longer do.
    pub(super) fn poll_keepers<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        // The cluster state of a board without a lease may be old.
        if !self.node.lease().holds(self.now) {
            return;
        }
        let guests = (0..).map(GuestId).take(state.guest_slots());
        let kept = guests.clone().filter(|it| state.keeper(*it) == Some(board));
        let mut free_slots = MAX_KEPT.saturating_sub(kept.count());
        let mut requests = heapless::Vec::<Operation, MAX_KEPT>::new();
        for guest in guests {
            let request = self.keeper_request(guest, free_slots > 0, host);
            free_slots -= usize::from(matches!(request, Some(Operation::Keep { .. })));
            // Each request has a slot, and one that is left out is repeated.
            if let Some(request) = request {
                _ = requests.push(request);
            }
        }
        for request in &requests {
            self.request_operation(request.clone(), host);
        }
    }

    fn keeper_request<H: AgentHost<B, G, D>>(
        &mut self,
        guest: GuestId,
        has_free_slot: bool,
        host: &mut H,
    ) -> Option<Operation> {
        let (is_needed, now) = (self.needs_keeper(guest), self.vacancy_clock());
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let (epoch, revision) = (state.epoch(guest), state.keeping_revision(guest));
        let keeper = state.keeper(guest);
        let end = |is_outdated| Operation::EndKeeping {
            guest,
            epoch,
            is_outdated,
        };
        if !is_needed {
            self.repairs.keepers[guest.at()] = None;
            return (keeper == Some(board)).then(|| end(false));
        }
        let delay = self.keeper_delay(guest);
        let timed = (epoch, revision, keeper.is_some());
        let timer = self.repairs.keepers[guest.at()].get_or_insert(KeeperTimer {
            timed,
            since: now,
            fruitless: 0,
        });
        if timer.timed != timed {
            let is_same_need = timer.timed.1 == revision;
            let fruitless = if is_same_need { timer.fruitless } else { 0 };
            (timer.timed, timer.since, timer.fruitless) = (timed, now, fruitless);
        }
        let waited = now.since(timer.since);
        match (keeper, host.keeper_status(guest)) {
            (Some(keeper), _) if keeper != board => None,
            (Some(_), KeeperStatus::Outdated) => Some(end(true)),
            (Some(_), KeeperStatus::Resyncing) => {
                (timer.since, timer.fruitless) = (now, 0);
                None
            }
            (Some(_), status) => {
                // Unless it is waiting, it lacks the memory or has given way to a job.
                let timeout = if status == KeeperStatus::Waiting {
                    IDLE_TIMEOUT
                } else {
                    BEGIN_TIMEOUT
                };
                (waited >= timeout).then(|| {
                    timer.fruitless = timer.fruitless.saturating_add(1);
                    end(false)
                })
            }
            (None, KeeperStatus::Able) => {
                let doublings = timer.fruitless.checked_sub(1);
                let pause = doublings.map_or(0, |it| FIRST_PAUSE.0 << it.min(MAX_DOUBLINGS));
                let is_due = waited >= Span(delay.0 + pause);
                let request = Operation::Keep {
                    guest,
                    epoch,
                    revision,
                    board,
                };
                (is_due && has_free_slot && state.may_keep(guest, board)).then_some(request)
            }
            // The delay counts from the end of a job.
            (None, _) => {
                timer.since = now;
                None
            }
        }
    }

    /// Whether a keeper could resync a copy, or has to record a set without one that another board would replace.
    fn needs_keeper(&self, guest: GuestId) -> bool {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let set = state.replicas(guest).filter(|it| it.boards.has(board));
        let Some(set) = set.filter(|_| state.is_kept_by_boards(guest)) else {
            return false;
        };
        let is_missing = |it: &_| self.node.volume_report(*it).of(guest) == Readiness::Missing;
        let missing: BoardSet = set.boards.iter().filter(is_missing).collect();
        let lost = self.wanted_vacancy(guest);
        state.needs_keeper(guest, missing) || lost.is_some_and(|it| !state.may_replace(guest, it))
    }

    fn keeper_delay(&self, guest: GuestId) -> Span {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let Some((set, entry)) = state.replicas(guest).zip(state.guest(guest)) else {
            return LONG_DELAY;
        };
        let (delay, favourite) = match set.in_sync.is_empty() {
            _ if entry.wanted == Wanted::Running => (LONG_DELAY, set.first),
            true if set.generation == 0 && !set.forced => (NEW_DELAY, set.first),
            true => (LONG_DELAY, set.first),
            false => (SHORT_DELAY, entry.owner),
        };
        match favourite != board && state.may_keep(guest, favourite) {
            true => Span(delay.0 + FIRST_CHOICE.0),
            false => delay,
        }
    }
}
