//! Sends and receives heartbeats. Every board multicasts them, not only the leader.
//!
//! A heartbeat carries the sender's [`Status`], with its clock as a *stamp*, and an [`Echo`] of each peer's newest
//! stamp. A voter marks an echo as a promise not to accept a fence of that peer for a while. The peer extends its
//! [lease](crate::lease) when a majority has promised, so leases do not depend on having a leader.

use super::paths::by_link;
use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, Incarnation, Index, Micros, StorageId, Tenure};
use crate::lease::{Promise, PromiseBasis};
use crate::limits::BOARDS_MAX;
use crate::state::readiness::VolumeReport;
use crate::state::types::Board;
use crate::wire::auth::Authenticator;
use crate::wire::codec::{Wire, Writer};
use crate::wire::frame::Recipient;
use crate::wire::message::{ECHO, Echo, Message, Paths, Role, Status, read_echoes};
use crate::wire::note::{Note, read_notes};

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Sends a heartbeat, and runs the tasks that repeat at the same interval.
    pub(super) fn send_heartbeat(&mut self, out: &mut dyn Sink) {
        // Heartbeats that were missed during a pause are skipped rather than sent in a burst.
        let planned = self.heartbeat_at.after(self.heartbeat);
        self.heartbeat_at = if planned <= self.now {
            self.now.after(self.heartbeat)
        } else {
            planned
        };
        if self.stands_aside() {
            self.send_presence(out);
        }
        self.retire_former_key();
        self.poll_recovery(out);
        self.poll_outage();
        self.count_dropouts();
        let status = self.status();
        let mut scratch = [0; ECHO * BOARDS_MAX];
        let note = self.announce_durable().or_else(|| self.edition_note());
        let echoes = self.write_echoes(&[note, self.trial_note()], &mut scratch);
        self.send(
            Recipient::All,
            &Message::Heartbeat(status.clone(), echoes),
            out,
        );
        self.send_unicast_heartbeats(&status, echoes, out);
        self.promise_to_self(&status);
        self.introduce(out);
        self.request_join(out);
        self.poll_forwards(out);
        self.poll_halt();
        self.save_announced_if_due(out);
        self.dirty = true;
    }

    /// This board's status for a heartbeat.
    pub(super) fn status(&self) -> Status {
        let leaseless = if self.lease.holds(self.now) {
            0
        } else {
            (self.now.since(self.leaseless_since).0 / 1_000).max(1)
        };
        Status {
            era: self.era,
            memory: self.storage_id,
            term: self.term,
            role: self.role,
            // A non-voter or a recovering voter starts no election, so it would otherwise name a lost leader for ever.
            leader: self
                .leader
                .filter(|_| self.may_vote() && self.recovery.is_none() || self.hears_leader()),
            commit: self.commit,
            last: self.log.last(),
            last_term: self.log.last_term(),
            votes: self.may_vote(),
            reforming: self.bootstrap.reform.is_some(),
            tenure: self.own_tenure(),
            stamp: self.now,
            leaseless_ms: u16::try_from(leaseless).unwrap_or(u16::MAX),
            config_at: self.config_at,
            // A board whose fence is in the log stays listed even if it is heard again, because the log cannot advance
            // until the promises to it have expired.
            unwanted: if self.role == Role::Leader {
                self.to_fence | self.pending_fences
            } else {
                BoardSet(0)
            },
            manifest: self.manifest,
        }
    }

    /// Encodes an echo for each peer, followed by this board's notes (optional fields), including `notes`.
    pub(super) fn write_echoes<'a>(
        &self,
        notes: &[Option<Note>],
        scratch: &'a mut [u8; ECHO * BOARDS_MAX],
    ) -> &'a [u8] {
        let mut to = Writer::new(scratch);

        for (at, peer) in self.peers.iter().enumerate() {
            let Some(status) = peer.status.as_ref() else {
                continue;
            };
            let echo = Echo {
                // B is at most 64.
                board: BoardId(at as u8),
                heard: peer.detector.is_alive(self.now),
                promised: peer.promised,
                unicast: peer.unicast.is_unicast_only(self.now),
                paths: match self.links.has(BoardId(at as u8)) {
                    true => peer.histories.paths(self.now),
                    false => Paths::Untold,
                },
                incarnation: peer.incarnation,
                stamp: status.stamp,
            };
            if echo.put(&mut to).is_err() {
                break;
            }
        }
        let behind = self.behind_notes().chain(self.outdated_leader_notes());
        for note in behind.chain(notes.iter().flatten().cloned()) {
            note.append(&mut to);
        }
        self.append_disk_notes(&mut to);
        for note in self.absence_notes().chain(self.unsteady_note()) {
            note.append(&mut to);
        }
        let used = to.used();
        &scratch[..used]
    }

    /// This incarnation's tenure; zero if it has not joined, or was fenced.
    pub(super) fn own_tenure(&self) -> Tenure {
        match self.cluster_state.board(self.board) {
            Some(Board {
                incarnation,
                tenure,
                ..
            }) if *incarnation == self.incarnation => *tenure,
            _ => Tenure(0),
        }
    }

    /// True if this node may promise to the sender of `status`: this node is a voter in good standing, and the sender
    /// is in its current tenure and is not about to be fenced.
    fn may_promise(&self, board: BoardId, incarnation: Incarnation, status: &Status) -> bool {
        (self.may_vote() || self.is_outgoing_voter())
            && self.recovery.is_none()
            && self.bootstrap.reform.is_none()
            && status.era == self.era
            && status.tenure.0 != 0
            && !self.pending_fences.has(board)
            && !self.to_fence.has(board)
            && self.cluster_state.board(board).is_some_and(|entry| {
                entry.tenure == status.tenure && entry.incarnation == incarnation
            })
    }

    /// For a node without a vote: true while a leader has yet to commit its removal. Until then leases need a majority
    /// of the old membership, and a slow disk can delay the commit for longer than a lease lasts.
    fn is_outgoing_voter(&self) -> bool {
        !self.era.is_blank()
            && self
                .cluster_state
                .membership
                .votes(self.board, self.storage_id)
            && self.hears_leader()
    }

    /// A voter's own promise counts towards its lease, and binds it like any other.
    fn promise_to_self(&mut self, status: &Status) {
        if !self.may_promise(self.board, self.incarnation, status) {
            return;
        }
        self.promises
            .promise(self.board, self.now.after(self.promise_span));
        self.count_promise(self.board, self.storage_id, status, status.stamp);
    }

    /// Counts the promise of a voter for the heartbeat that this board sent at `stamp`. `status` is the voter's.
    /// Returns true if that extends the lease.
    fn count_promise(
        &mut self,
        voter: BoardId,
        storage_id: StorageId,
        status: &Status,
        stamp: Micros,
    ) -> bool {
        // One leader writes all entries of a term. So if two logs share their shorter one's last entry, or end in the
        // same term, one is a prefix of the other, and equal indexes mean equal memberships.
        let logs_match = self.log.term_at(status.last) == Some(status.last_term)
            || (self.log.last() < status.last && self.log.last_term() == status.last_term);
        let under = if status.config_at <= self.cluster_state.membership_at {
            PromiseBasis::Applied
        } else if status.config_at == self.config_at && logs_match {
            PromiseBasis::Logged
        } else {
            return false;
        };
        let promise = Promise {
            voter: (voter, storage_id),
            stamp,
            under,
        };
        let membership = (&self.cluster_state.membership, &self.config);
        self.lease
            .on_promise(&promise, membership, self.now, self.timing.lease())
    }

    /// Handles a peer's heartbeat: feeds its failure detector, promises to it, and counts its promise to this board.
    pub(super) fn on_heartbeat(
        &mut self,
        board: BoardId,
        status: Status,
        echoes: &[u8],
        out: &mut dyn Sink,
    ) {
        let now = self.now;
        let Some(incarnation) = self.peers.get(board.at()).map(|peer| peer.incarnation) else {
            return;
        };
        self.newest_generation = self.newest_generation.max(status.era.generation);
        if status.role == Role::Leader && !self.check_era(status.era, out) {
            return;
        }
        let is_outdated_leader = self.is_outdated_leader(&status);
        let has_newer_term = status.era == self.era && status.term > self.term;
        if self.role == Role::Leader && has_newer_term && !is_outdated_leader {
            // A node with a newer term never follows this leader. That term began with a majority of pre-votes, so step
            // down.
            self.become_follower(status.term, None, out);
        }
        let Some(peer) = self.peers.get_mut(board.at()) else {
            return;
        };
        if peer
            .status
            .as_ref()
            .is_some_and(|old| old.stamp >= status.stamp)
        {
            // A newer heartbeat has overtaken this one.
            return;
        }
        peer.detector.on_heartbeat(now);
        if status.reforming && self.bootstrap.reform.is_none() {
            // The reforming board takes the echo of this heartbeat as a guarantee that this board will not complete a
            // bootstrap that it accepted earlier.
            self.withdraw_bootstrap_ack(out);
        }
        let promised = self.may_promise(board, incarnation, &status);
        if promised {
            #[cfg(feature = "mutations")]
            let keeps = !self.mutated(super::Mutation::EmptyPromise);
            #[cfg(not(feature = "mutations"))]
            let keeps = true;
            if keeps {
                self.promises.promise(board, now.after(self.promise_span));
            }
        }
        if status.role == Role::Leader && status.era == self.era && !is_outdated_leader {
            self.on_leader_heartbeat(board, &status, out);
        } else if self.leader == Some(board)
            && (status.era, status.term) == (self.era, self.term)
            && let Some(next) = status.leader
        {
            self.expect_leader(next);
        }
        let hears = self.read_peer_echoes(board, &status, echoes);
        let Some(peer) = self.peers.get_mut(board.at()) else {
            return;
        };
        let old = peer.status.as_ref();
        let leader_inputs = |status: &Status| {
            (
                status.memory,
                status.tenure,
                status.era,
                status.leaseless_ms == 0,
                status.commit,
            )
        };
        let has_changed =
            peer.hears != hears || old.map(leader_inputs) != Some(leader_inputs(&status));
        peer.promised = promised;
        let has_lost_us = (peer.hears - hears).has(self.board);
        peer.hears = hears;
        (peer.volumes, peer.disk, peer.unsteady) = (VolumeReport::READY, None, BoardSet(0));
        (peer.is_on_trial, peer.is_outdated_leader) = (false, is_outdated_leader);
        peer.footprints.clear();
        peer.status = Some(status);
        if has_lost_us {
            self.poll_outage();
        }
        if has_changed && self.role == Role::Leader {
            // An input to the leader's decisions has changed, so do not wait for the next periodic poll.
            self.leader_poll_at = now;
        }
        for note in read_notes(echoes) {
            self.on_note(board, &note, out);
        }
        self.on_recovery_answer(board, out);
    }

    /// Handles a note in the heartbeat that `board` has just sent.
    fn on_note(&mut self, board: BoardId, note: &Note, out: &mut dyn Sink) {
        match *note {
            Note::Durable { index } => self.on_durable(board, index),
            Note::Behind {
                memory: storage_id,
                index,
            } => self.on_behind(board, storage_id, index, out),
            Note::Edition { edition } => self.peers[board.at()].edition = edition,
            Note::Volumes { part } => self.peers[board.at()].volumes.merge(part),
            Note::Disk { disk } => self.peers[board.at()].disk = Some(disk),
            // A board sends no more than fit.
            Note::Footprint { guest, mib } => {
                _ = self.peers[board.at()].footprints.push((guest, mib));
            }
            Note::Absent {
                board: absent,
                grace_ms,
                ..
            } => self.on_absence_note(board, absent, grace_ms),
            Note::Unsteady { boards } => self.peers[board.at()].unsteady = boards,
            Note::Package { is_on_trial, .. } => self.peers[board.at()].is_on_trial = is_on_trial,
            Note::ReturnBlocked { .. } | Note::Encryption { .. } | Note::LastOutage { .. } => {}
        }
    }

    /// Counts `board`'s promise to this board, if its echoes have one. Returns the boards that it hears.
    fn read_peer_echoes(&mut self, board: BoardId, status: &Status, echoes: &[u8]) -> BoardSet {
        let mut hears = BoardSet(0);
        let mut own = None;
        if let Some(peer) = self.peers.get_mut(board.at()) {
            peer.by_link = by_link(echoes, peer.by_link);
        }
        for echo in read_echoes(echoes) {
            if echo.board == self.board {
                own = Some(echo).filter(|echo| echo.incarnation == self.incarnation);
                hears.set(echo.board, own.is_some() && echo.heard);
            } else if echo.heard {
                let incarnation = self.cluster_state.board(echo.board).map(|entry| {
                    // A witness never joins, so the cluster state lacks its incarnation. The session has it.
                    let session = self.peers.get(echo.board.at()).filter(|_| entry.witness);
                    session.map_or(entry.incarnation, |peer| peer.incarnation)
                });
                hears.set(echo.board, incarnation == Some(echo.incarnation));
            }
        }
        let Some(echo) = own else { return hears };
        if let Some(peer) = self.peers.get_mut(board.at()) {
            let stamp = echo.stamp.min(self.now);
            peer.unicast.on_echo(&echo, stamp > peer.echoed, self.now);
            peer.echoed = peer.echoed.max(stamp);
            peer.reached = echo.paths;
        }
        if echo.promised && status.era == self.era {
            #[cfg(feature = "mutations")]
            let storage_id =
                self.counted_storage_id(&self.cluster_state.membership, board, status.memory);
            #[cfg(not(feature = "mutations"))]
            let storage_id = status.memory;
            let longer = self.count_promise(board, storage_id, status, echo.stamp);
            if longer && self.froze_at >= self.confirmed {
                self.dirty = true;
            }
        }
        hears
    }

    /// The storage id under which `board` is counted: its own, unless the deliberate fault `AmnesiacCounts` is set.
    #[cfg(feature = "mutations")]
    pub(super) fn counted_storage_id(
        &self,
        membership: &crate::state::types::Membership,
        board: BoardId,
        storage_id: StorageId,
    ) -> StorageId {
        if self.mutated(super::Mutation::AmnesiacCounts) {
            membership.storage_id(board).unwrap_or(storage_id)
        } else {
            storage_id
        }
    }

    /// Handles the heartbeat of a leader of this era, like Raft's empty AppendEntries.
    fn on_leader_heartbeat(&mut self, board: BoardId, status: &Status, out: &mut dyn Sink) {
        if status.term < self.term {
            return;
        }
        if status.term > self.term || self.leader != Some(board) {
            self.become_follower(status.term, Some(board), out);
        }
        self.leader_heard = self.now;
        self.era_heard = self.now;
        self.to_fence = status.unwanted;
        self.reset_election_timer();
        self.confirm_ownership(status.commit);
        self.commit_to(status.commit.min(self.verified), out);
    }

    /// Handles a leader's commit index. If this board has applied that much, its view of who owns what is current, and
    /// its frozen guests may resume.
    pub(super) fn confirm_ownership(&mut self, commit: Index) {
        if commit <= self.cluster_state.index {
            if self.confirmed <= self.froze_at {
                self.dirty = true;
            }
            self.confirmed = self.now;
        }
    }
}
