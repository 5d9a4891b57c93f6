//! The leader's decisions: [fencing](super::fencing) lost boards, admitting boards, and placing guests.
//!
//! A failover takes three steps here. The leader finds a board lost and says so in its heartbeat, so that voters stop
//! renewing the board's [lease](crate::lease). When its own promise to the board has expired, it proposes a fence,
//! which takes the board's guests away. Once that is applied, it proposes a new owner for each guest that has none.
//!
//! Four values expose stale messages. An *era* is one history of the cluster, an *incarnation* one boot of a board, a
//! *tenure* the period from a board's join to its fence, and an *epoch* one ownership of a guest.
//!
//! Every decision is only a proposal for the log, and is checked again when it is applied.

use core::cmp::Reverse;

use super::guest_copy::is_board_failure;
use super::sweep::PlacementPass;
use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, GuestId, GuestSet, Incarnation, Micros, Span};
use crate::limits::REPORT_GAP;
use crate::placement::{
    Choice, PlacementHints, Verdict, choose_except, choose_live_except, failed_board, fits_except,
    verdict,
};
use crate::state::types::{Command, Guest, Observation, Phase, Reason, Wanted};
use crate::wire::auth::Authenticator;
use crate::wire::message::{HandOver, JoinRequest, Report, Role};

/// How soon a paused pass over the waiting guests continues.
const PLACEMENT_PAUSE: Span = Span::millis(2);

/// The order in which waiting guests are placed: by descending priority, then by ascending slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct QueuePosition {
    priority: Reverse<u8>,
    /// A guest that reboots itself must not lose its memory on its board to one that was waiting.
    is_rebooting: Reverse<bool>,
    guest: GuestId,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Does the leader's work if it is due: once per heartbeat interval, and whenever one of its inputs has changed.
    pub(super) fn poll_leader(&mut self, out: &mut dyn Sink) {
        if self.now < self.leader_poll_at {
            return;
        }
        self.leader_poll_at = self.now.after(self.heartbeat);
        self.advance_commit(out);
        if self.commit >= self.term_start {
            // The cluster state was current at that time. Guests that were frozen before it may resume.
            self.confirmed = self.confirmed.max(self.last_quorum_contact());
            let away = self.fence_lost_boards(out);
            self.poll_membership(out);
            self.propose_timing(out);
            self.propose_disks(out);

            self.watch_reachability(away, out);
            // Decide one thing at a time, on a cluster state that includes all earlier decisions.
            if self.cluster_state.index == self.log.last() && !self.log.is_full() {
                self.place_guests(away | self.outage.awaited(), out);
                self.timestamp_events(out);
            }
            self.advance_commit(out);
        }
        self.broadcast_append(out);
        self.leader_poll_at = self.leader_poll_at.max(Micros(self.now.0 + 1));
    }

    /// Proposes a new tenure for a board that asks to join.
    pub(super) fn on_join(&mut self, board: BoardId, join: &JoinRequest, out: &mut dyn Sink) {
        if !self.leads() || join.era != self.era || self.defers_joins() || self.keeps_out(board) {
            return;
        }

        let Some(peer) = self.peers.get_mut(board.at()) else {
            return;
        };

        let incarnation = if board == self.board {
            self.incarnation
        } else {
            peer.incarnation
        };
        if self.now < peer.join_at || incarnation == Incarnation(0) {
            return;
        }
        if self.cluster_state.may_join(board, incarnation, join.after) {
            peer.join_at = self.now.after(REPORT_GAP);
            self.propose(
                Command::Join {
                    board,
                    incarnation,
                    after: join.after,
                    capacity: join.capacity.clone(),
                },
                out,
            );
        }
    }

    /// Proposes an owner's report about its guest, unless the report is stale.
    pub(super) fn on_report(&mut self, report: &Report, out: &mut dyn Sink) {
        if !self.leads() || report.era != self.era {
            return;
        }
        let Some(guest) = self.cluster_state.guest(report.guest) else {
            return;
        };
        let is_keepers = matches!(report.seen, Observation::Replicated { .. })
            && self.cluster_state.keeper(report.guest).is_some();
        if self.cluster_state.epoch(report.guest) != report.epoch
            || guest.phase == Phase::Unowned && !is_keepers
        {
            return;
        }
        // A fenced owner changes nothing about its guest, but may still say whether it has the copy.
        let is_lifecycle = matches!(
            report.seen,
            Observation::Running {} | Observation::Gone { .. }
        );
        if self.cluster_state.awaits_board(report.guest) && !is_lifecycle {
            return;
        }
        // `Unbacked` asks to drop the guest's standby.
        if matches!(report.seen, Observation::Unbacked { .. }) && self.needs_standby(report.guest) {
            return;
        }
        let command = match report.seen.clone() {
            Observation::Gone {
                reason: Reason::Reset,
            } => self.command_for_reset(report.guest, report.epoch),
            seen => Command::Observe {
                guest: report.guest,
                epoch: report.epoch,
                seen,
            },
        };
        if !self.is_pending(&command) {
            self.propose(command, out);
        }
    }

    /// Proposes the entry that decides whether a migration's source or its destination continues the guest.
    pub(super) fn on_hand_over(&mut self, request: &HandOver, out: &mut dyn Sink) {
        if !self.leads() || request.era != self.era {
            return;
        }
        let Some(guest) = self.cluster_state.guest(request.guest) else {
            return;
        };
        if self.cluster_state.epoch(request.guest) != request.epoch
            || guest.phase != Phase::Running
            || self.cluster_state.awaits_board(request.guest)
        {
            return;
        }
        // The migration that the destination has received in full, or `None` to keep the guest on the source.
        let complete = request.complete;
        #[cfg(feature = "mutations")]
        let complete = match &guest.moving {
            Some(migration) if self.mutated(super::Mutation::HandUnnamed) => {
                complete.map(|_| migration.id)
            }
            _ => complete,
        };
        let command = Command::Hand {
            guest: request.guest,
            epoch: request.epoch,
            complete,
            reason: request.reason,
        };
        if !self.is_pending(&command) {
            self.propose(command, out);
        }
    }

    /// True if the same command is already in the log, waiting to be applied.
    pub(super) fn is_pending(&self, command: &Command) -> bool {
        let mut index = self.log.last();
        while index > self.cluster_state.index {
            if self
                .log
                .get(index)
                .is_some_and(|entry| entry.command == *command)
            {
                return true;
            }
            index = index.previous();
        }
        false
    }

    /// Proposes the most urgent step: ending a guest's wait, placing a guest, evacuating a drained board, or
    /// assigning a standby. `away` are the boards that are lost but not fenced.
    fn place_guests(&mut self, away: BoardSet, out: &mut dyn Sink) {
        let overdue = self.overdue_guests();
        if let Some(guest) = self.next_to_give_up(overdue) {
            self.propose(self.end_wait_command(guest), out);
            return;
        }
        if self.cluster_state.is_shutting_down() {
            return self.start_order.clear();
        }
        // A board that is cut off from the guests' network keeps its guests, but gets no new ones.
        let wants = self.cpu_demand;
        let hints = PlacementHints {
            away: away | self.cut_off(),
            wants: &wants,
        };
        let mut pass = self.placement_pass.resume(self.cluster_state.index);
        let passed_over = pass.unplaceable;
        self.reset_replica_waits();
        let placement = self.next_placement(&mut pass, overdue, hints);
        if pass.sweep.is_paused() {
            self.placement_pass = pass;
            return self.poll_leader_soon();
        }
        let urgent = placement.or_else(|| self.next_evacuation(away, hints));
        if let Some(command) = &urgent
            && self.could_any_use(passed_over, self.boards_claimed_by(command) - hints.away)
        {
            // The room has appeared since an earlier guest had its turn, so a new pass decides who gets it.
            return self.poll_leader_soon();
        }
        if let Some(command) = urgent.or_else(|| self.next_standby(hints.away)) {
            // `Send` starts a live migration, and `Back` assigns a standby.
            match &command {
                Command::Place { guest, .. } => self.backoff[guest.at()].tried(),
                Command::Send { guest, .. } => self.migration_backoff[guest.at()].tried(),
                Command::Back { guest, .. } => self.standby_backoff[guest.at()].tried(),
                _ => {}
            }
            self.propose(command, out);
        }
    }

    fn poll_leader_soon(&mut self) {
        self.leader_poll_at = self.leader_poll_at.min(self.now.after(PLACEMENT_PAUSE));
    }

    /// The boards on whose free room a placement, a preemption or an evacuation counts.
    fn boards_claimed_by(&self, command: &Command) -> BoardSet {
        let state = &self.cluster_state;
        match *command {
            Command::Place { board, .. } | Command::Send { to: board, .. } => BoardSet::of(board),
            Command::Retire {
                guest,
                reason: Reason::Displaced,
                ..
            }
            | Command::Stop {
                guest,
                reason: Reason::Displaced,
                ..
            } => state.guest(guest).iter().map(|it| it.owner).collect(),
            Command::Retire { guest, .. } | Command::Stop { guest, .. } => {
                let fits =
                    |it: &BoardId| matches!(verdict(state, guest, *it), Verdict::Fits { .. });
                state.board_set().iter().filter(fits).collect()
            }
            _ => BoardSet(0),
        }
    }

    /// True if one of these waiting guests could start on one of `boards`, if necessary by preemption.
    pub(super) fn could_any_use(&self, guests: GuestSet, boards: BoardSet) -> bool {
        let others = self.cluster_state.board_set() - boards;
        guests.iter().any(|id| {
            let hints = PlacementHints {
                away: others | self.unready_boards(id),
                ..PlacementHints::NOTHING
            };
            choose_except(&self.cluster_state, id, hints) != Choice::Nowhere
        })
    }

    /// The command that gives the next waiting guest an owner, or preempts another guest for it; highest priority
    /// first. A board that is being cleared for one guest takes none of lower priority, or the preemption would never
    /// end. An `overdue` guest first leaves its fenced board, once there is another for it.
    fn next_placement(
        &mut self,
        pass: &mut PlacementPass,
        overdue: GuestSet,
        hints: PlacementHints<'_>,
    ) -> Option<Command> {
        let PlacementPass {
            sweep,
            cleared,
            unplaceable,
            ..
        } = pass;
        let mut next = self.next_waiting(overdue, None);
        let held = if next.is_some() {
            self.held_guests()
        } else {
            self.start_order.clear();
            GuestSet::EMPTY
        };
        while let Some(position) = next
            && !sweep.is_paused()
        {
            next = self.next_waiting(overdue, Some(position));
            let id = position.guest;
            let is_held = !overdue.has(id) && (held.has(id) || !self.may_restart(id));
            if is_held || self.awaits_replica(id) || !sweep.admit(id) {
                continue;
            }
            let away = hints.away | self.unready_boards(id);
            let choose = |hints| choose_except(&self.cluster_state, id, hints);
            // After a failed start every board gets its turn, since an unsteady one may have the newest copy.
            let has_failed = failed_board(&self.cluster_state, id).is_some();
            let fits = |hints| !has_failed && matches!(choose(hints), Choice::Board(_));
            let hints = self.prefer_steady(PlacementHints { away, ..hints }, fits);
            match choose(hints) {
                // An awaited board may have space, so no running guest is stopped yet.
                Choice::Displace(..) if self.is_in_outage() => {}
                Choice::Board(board) if self.endangers_standby(id, board) => {}
                Choice::Board(board) if self.awaits_joining_board(id, board) => {}
                Choice::Board(board) if !self.to_fence.has(board) && !cleared.has(board) => {
                    if overdue.has(id) {
                        return Some(self.end_wait_command(id));
                    }
                    let (epoch, tenure) = (
                        self.cluster_state.epoch(id),
                        self.cluster_state.tenure(board),
                    );
                    return Some(Command::Place {
                        guest: id,
                        epoch,
                        board,
                        tenure,
                        reason: Reason::Placed,
                    });
                }
                Choice::Displace(board, victim) if !cleared.has(board) => {
                    let is_leaving =
                        |guest: &Guest| guest.phase == Phase::Leaving || guest.moving.is_some();
                    let state = &self.cluster_state;
                    if !state.is_about_to_stop(victim)
                        && !state.owned_by(board).any(|it| is_leaving(it.2))
                    {
                        return Some(match overdue.has(id) {
                            true => self.end_wait_command(id),
                            false => self.stop_command(victim, Reason::Displaced),
                        });
                    }
                    cleared.set(board, true);
                }
                Choice::Board(_) | Choice::Displace(..) => {}
                Choice::Nowhere => unplaceable.set(id, true),
            }
        }
        None
    }

    /// The command that stops a guest, which then waits to be placed again.
    fn stop_command(&self, guest: GuestId, reason: Reason) -> Command {
        Command::Stop {
            guest,
            epoch: self.cluster_state.epoch(guest),
            reason,
        }
    }

    /// The next guest after `last` that should run but has no owner, or is `overdue`.
    fn next_waiting(
        &self,
        overdue: GuestSet,
        last: Option<QueuePosition>,
    ) -> Option<QueuePosition> {
        let waits =
            |guest: &Guest| guest.phase == Phase::Unowned && guest.wanted == Wanted::Running;
        self.cluster_state
            .guests()
            .filter(|(id, _, guest)| waits(guest) || overdue.has(*id))
            .map(|(id, _, guest)| QueuePosition {
                priority: Reverse(guest.settings.priority),
                is_rebooting: Reverse(guest.cause() == Reason::Reset),
                guest: id,
            })
            .filter(|&position| Some(position) > last)
            .min()
    }

    /// True if the backoff after a guest's failures has passed. There is none after a reboot or a lost board.
    fn may_restart(&mut self, id: GuestId) -> bool {
        let guest = self.cluster_state.guest(id);
        let guest =
            guest.filter(|guest| !is_board_failure(guest.reason) && guest.cause() != Reason::Reset);
        let failures = guest.map_or(0, |guest| guest.failures);
        let until = self.backoff[id.at()].until(failures, self.now);
        self.is_due(until)
    }

    /// True if the backoff after a guest's aborted migrations has passed.
    fn may_migrate(&mut self, id: GuestId) -> bool {
        let aborts = self.cluster_state.guest(id).map_or(0, |guest| guest.stays);
        let until = self.migration_backoff[id.at()].until(aborts, self.now);
        self.is_due(until)
    }

    /// True if `until` has passed. Otherwise schedules a poll for that time.
    pub(super) fn is_due(&mut self, until: Micros) -> bool {
        if self.now < until {
            self.leader_poll_at = self.leader_poll_at.min(until);
        }
        self.now >= until
    }

    /// The command that takes the next guest off a drained board. Guests leave one at a time. One whose board is `away`
    /// leaves when the board is back, and does not hold up the others.
    fn next_evacuation(&mut self, away: BoardSet, hints: PlacementHints<'_>) -> Option<Command> {
        let drains = |guest: &Guest| match &guest.moving {
            Some(migration) => migration.reason == Reason::Drained,
            None => guest.phase == Phase::Leaving && guest.reason == Reason::Drained,
        };
        let shuts_down = |id| {
            self.cluster_state
                .forced_shutdown(id)
                .is_some_and(|it| it.reason == Reason::Drained)
        };
        if self
            .cluster_state
            .guests()
            .any(|(id, _, guest)| (drains(guest) || shuts_down(id)) && !away.has(guest.owner))
        {
            return None;
        }
        // G is a small capacity, far below 65,536.
        let command = (0..self.cluster_state.guest_slots())
            .find_map(|at| self.evacuation(GuestId(at as u16), away, hints));
        self.evacuation_sweep.end_poll();
        command
    }

    /// The command that takes a guest off its board, if that is drained: a live migration if possible, or else a stop
    /// so that it restarts elsewhere.
    fn evacuation(
        &mut self,
        id: GuestId,
        away: BoardSet,
        mut hints: PlacementHints<'_>,
    ) -> Option<Command> {
        let guest = self.cluster_state.guest(id)?;
        let board = self.cluster_state.board(guest.owner)?;
        let drained = board.drained && board.tenure.0 != 0 && !away.has(guest.owner);
        if !guest.is_settled()
            || !drained
            || self.needs_standby(id)
            || !self.evacuation_sweep.admit(id)
        {
            return None;
        }
        // `stay` is why the guest's last migration was aborted.
        let (owner, movable) = (guest.owner, guest.stay != Reason::CannotMove);
        let (epoch, reason) = (self.cluster_state.epoch(id), Reason::Drained);
        match self.live_destination(id, hints).filter(|_| movable) {
            Some(to) if self.endangers_standby(id, to) => None,
            Some(to) => self.may_migrate(id).then(|| Command::Send {
                guest: id,
                epoch,
                to,
                tenure: self.cluster_state.tenure(to),
                reason,
            }),
            None if self.is_in_outage() || self.cluster_state.forced_shutdown(id).is_some() => None,
            None => {
                hints.away.set(owner, true);
                fits_except(&self.cluster_state, id, hints.away)
                    .then(|| self.stop_command(id, reason))
            }
        }
    }

    /// The best destination for a live migration of guest `id`.
    pub(super) fn live_destination(
        &self,
        id: GuestId,
        hints: PlacementHints<'_>,
    ) -> Option<BoardId> {
        let choose = |hints| choose_live_except(&self.cluster_state, id, hints);
        choose(self.prefer_steady(hints, |hints| choose(hints).is_some()))
    }

    /// True if this board is the leader and has applied its whole log, so that its cluster state is the newest.
    #[must_use]
    pub fn is_settled_leader(&self) -> bool {
        self.leads() && self.role == Role::Leader && self.cluster_state.index == self.log.last()
    }
}
