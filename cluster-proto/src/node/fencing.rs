//! The leader decides which boards are lost, and takes their guests away.

use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, GuestId, GuestSet, Micros, Span, StorageId};
use crate::limits::{DETECT_MIN, LEASELESS_TIMEOUT};
use crate::state::types::{Command, Reason, ShutdownStage};
use crate::wire::auth::Authenticator;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Marks lost boards for fencing, and proposes each fence once this voter's promise to the board has expired.
    ///
    /// Returns the lost boards that are *disarmed*, which means that an operator has turned their failover off. They
    /// keep their guests, and get no new ones.
    pub(super) fn fence_lost_boards(&mut self, out: &mut dyn Sink) -> BoardSet {
        let mut away = BoardSet(0);
        for at in 0..B {
            // B is at most 64.
            let board = BoardId(at as u8);
            let mut reason = self.loss_reason(board);
            // A board that has rebooted has no guests left to keep, so it is fenced in any case.
            if reason.is_some_and(|it| it != Reason::Rebooted) && self.keeps_guests(board) {
                away.set(board, self.is_disarmed(board));
                reason = None;
            }
            let wanted = reason.is_some();
            if wanted && !self.to_fence.has(board) {
                // Send a heartbeat at once, so that all voters stop promising at the same time.
                self.heartbeat_at = self.heartbeat_at.min(self.now);
            }
            self.to_fence.set(board, wanted);
            let Some(reason) = reason else { continue };
            if self.pending_fences.has(board) || !self.has_fresh_contact() {
                continue;
            }
            let tenure = self.cluster_state.tenure(board);
            match self.fence_delay(board, tenure) {
                Some(wait) => self.leader_poll_at = self.leader_poll_at.min(self.now.after(wait)),
                None => {
                    self.propose(
                        Command::Fence {
                            board,
                            tenure,
                            reason,
                        },
                        out,
                    );
                }
            }
        }
        away
    }

    /// The guests that wait for their fenced board only until another board can run them.
    pub(super) fn overdue_guests(&self) -> GuestSet {
        let state = &self.cluster_state;
        let overdue = state.guests().filter(|(id, _, guest)| {
            state.awaits_board(*id)
                && self.outage.absent_for(guest.owner) >= state.failover_delay(*id)
                && !self.keeps_guests(guest.owner)
        });
        overdue.map(|it| it.0).collect()
    }

    /// The next waiting guest that must leave its board even if no other can run it.
    pub(super) fn next_to_give_up(&self, overdue: GuestSet) -> Option<GuestId> {
        let state = &self.cluster_state;
        let (guest, ..) = state.guests().find(|(id, _, guest)| {
            let is_stopping = || state.is_shutting_down() || state.forced_shutdown(*id).is_some();
            state.awaits_board(*id) && is_stopping()
                || overdue.has(*id)
                    && (state.holds_up_resync(*id) || self.is_rebuild_due(*id, guest.owner))
        })?;
        Some(guest)
    }

    /// True if it is time for another board to take over the replica on a waiting guest's `owner`.
    fn is_rebuild_due(&self, guest: GuestId, owner: BoardId) -> bool {
        let state = &self.cluster_state;
        let after_s = state
            .replicas(guest)
            .map_or(0, |it| it.rules.replace_after_s);
        after_s != 0
            && self.outage.absent_for(owner) >= Span::millis(u64::from(after_s) * 1_000)
            && state.holds_up_rebuild(guest)
    }

    /// The command that takes a waiting guest from its fenced board.
    pub(super) fn end_wait_command(&self, guest: GuestId) -> Command {
        Command::Retire {
            guest,
            epoch: self.cluster_state.epoch(guest),
            reason: Reason::Silent,
        }
    }

    /// True if the guests of `board` must not fail over now, even though it seems lost.
    fn keeps_guests(&self, board: BoardId) -> bool {
        // With three voters the grace would hide this fault.
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::NoQuietTime) {
            return self.is_disarmed(board);
        }
        self.is_disarmed(board)
            || !self.outage.has_contact(self.now)
            || self.outage.awaited().has(board)
    }

    fn is_disarmed(&self, board: BoardId) -> bool {
        match self.cluster_state.shutdown_stage() {
            // A guest on a lost board would hold the shutdown up, and a fence starts it nowhere else.
            Some(ShutdownStage::Guests) => false,
            // Boards fall silent because they halt.
            Some(ShutdownStage::Boards) => true,
            None => {
                let entry = self.cluster_state.board(board);
                self.cluster_state.disarmed || entry.is_some_and(|entry| entry.disarmed)
            }
        }
    }

    /// Why `board` must be fenced; `None` if it is healthy or has not joined.
    fn loss_reason(&mut self, board: BoardId) -> Option<Reason> {
        let entry = self.cluster_state.board(board)?;
        if entry.tenure.0 == 0 {
            return None;
        }
        let (tenure, incarnation) = (entry.tenure, entry.incarnation);
        if board == self.board {
            return if incarnation == self.incarnation {
                None
            } else {
                Some(Reason::Rebooted)
            };
        }
        let peer = self.peers.get(board.at())?;
        if peer.incarnation.0 != 0 && peer.incarnation != incarnation {
            return Some(Reason::Rebooted);
        }

        let awaits_contact =
            self.now.since(self.led_since) < self.quorum_timeout() && peer.incarnation.0 == 0;
        if awaits_contact && !self.is_disarmed(board) {
            // A new leader has no session with this board yet, and gives it time to make contact.
            return None;
        }
        // Only a status from the current tenure counts, since the board could have no lease before it joined.
        let present = peer
            .status
            .as_ref()
            .filter(|status| status.tenure == tenure);
        let leaseless = present.map_or(0, |status| u64::from(status.leaseless_ms));
        let heard_here = peer.detector.is_alive(self.now);
        // Restarted voters promise only once they follow a leader, so the time before this leadership does not count.
        let leaseless = Span::millis(leaseless).min(self.now.since(self.led_since));
        if heard_here && leaseless > self.timing.scaled(LEASELESS_TIMEOUT) {
            return Some(Reason::Leaseless);
        }
        if let Some(deadline) = peer.detector.deadline().filter(|_| heard_here) {
            self.leader_poll_at = self.leader_poll_at.min(Micros(deadline.0 + 1));
        }
        let listens_until = self.woke_at.after(self.timing.scaled(DETECT_MIN));
        if self.now < listens_until {
            // This leader has just resumed from a pause, so its peers' silence proves nothing yet.
            self.leader_poll_at = self.leader_poll_at.min(listens_until);
            return None;
        }
        let heard = self.voters_hearing(board, heard_here);
        (heard < self.config.majority()).then_some(Reason::Silent)
    }

    /// How many voters receive the heartbeats of `board`. If it is a voter and any other hears it, it counts too.
    fn voters_hearing(&self, board: BoardId, heard_here: bool) -> usize {
        let hears = |voter: BoardId| {
            if voter == self.board {
                return heard_here;
            }
            let Some(peer) = self.peers.get(voter.at()) else {
                return false;
            };
            if !peer.detector.is_alive(self.now) {
                return false;
            }
            peer.hears.has(board)
        };
        let counts = |voter: BoardId, storage_id: StorageId| {
            voter == self.board || self.has_storage_id(voter, storage_id)
        };
        let others = || self.config.members().filter(|slot| slot.1 != board);
        let heard = others()
            .filter(|&(_, voter, storage_id)| counts(voter, storage_id) && hears(voter))
            .count();
        heard + usize::from(heard > 0 && self.config.members().any(|slot| slot.1 == board))
    }
}
