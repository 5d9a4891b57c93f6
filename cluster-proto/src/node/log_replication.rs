//! Raft's log replication: AppendEntries on both sides, the commit rule, and applying committed entries.
//!
//! Two rules go beyond Raft. A follower does not append a fence while its [promise](crate::lease) to that board is
//! running, and tells the leader how long to wait. And a voter does not count towards the entry that admits it.

use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, Index, Span, Tenure, Term};
use crate::limits::{APPEND_ENTRIES, APPEND_RETRY, FRAME_HEADS, NARROW_FRAME, PATH_FRAME};
use crate::state::page::Cursor;
use crate::state::types::{Command, Entry};
use crate::wire::auth::Authenticator;
use crate::wire::codec::{Wire as _, Writer};
use crate::wire::message::{AppendHead, AppendResponse, Message, Role, read_entries};

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// As leader, appends a command to the log; [`Self::broadcast_append`] sends it. Returns false if the log is full.
    pub(super) fn propose(&mut self, command: Command, out: &mut dyn Sink) -> bool {
        // The last quarter is reserved for new terms' no-op entries, without which earlier entries could not commit.
        let waiting = self.log.last().0 - self.cluster_state.index.0;
        let reserved = !matches!(command, Command::Begin {}) && waiting >= (L - L / 4) as u64;
        let entry = Entry {
            term: self.term,
            command,
        };
        if reserved || self.append_entry(entry, out).is_err() {
            self.counters.log_full += 1;
            return false;
        }
        self.leader_poll_at = self.now;
        true
    }

    /// Appends and persists an entry. Fences, memberships and timings have effects before they commit, which start
    /// here.
    fn append_entry(
        &mut self,
        entry: Entry,
        out: &mut dyn Sink,
    ) -> Result<Index, crate::log::LogFull> {
        if self.log.is_full() {
            self.log.compact(self.cluster_state.index);
        }
        if self.log.last().next().0 - self.journaled_commit.0 >= L as u64 {
            // Replaying the journal must never yield more uncommitted entries than the log can hold.
            self.persist_commit(out);
        }
        if let Command::Fence { board, .. } = &entry.command {
            self.pending_fences.set(*board, true);
        }
        let configured = match &entry.command {
            Command::Configure {
                membership,
                previous,
                board,
            } => Some((*membership, *previous, *board)),
            _ => None,
        };
        let is_timing = matches!(&entry.command, Command::Pace { .. });
        let index = self.log.push(entry)?;
        if is_timing {
            self.adopt_timing();
        }
        if let Some((membership, previous, board)) = configured {
            self.adopt_membership(index, membership, previous, board, out);
        }
        self.persist_entry(index, out);
        Ok(index)
    }

    /// Puts a membership into force. As in Raft, that happens when it is appended, not when it commits.
    fn adopt_membership(
        &mut self,
        index: Index,
        membership: crate::state::types::Membership,
        previous: Index,
        board: BoardId,
        out: &mut dyn Sink,
    ) {
        self.config = membership;
        self.config_at = index;
        self.newcomer = Some(board);
        // A majority of the new membership must not override promises that others gave under the old one.
        self.hold_fences();
        // A leader proposes a membership change only after the previous one has committed.
        self.commit_to(previous, out);
    }

    /// As leader, sends every peer the entries that it lacks.
    pub(super) fn broadcast_append(&mut self, out: &mut dyn Sink) {
        for at in 0..B {
            // B is at most 64.
            let board = BoardId(at as u8);
            if board != self.board && self.has_session(board) {
                self.replicate_to(board, out);
            }
        }
    }

    /// Sends a heartbeat and the first entries of the term at once.
    pub(super) fn announce_leadership(&mut self, out: &mut dyn Sink) {
        self.heartbeat_at = self.now;
        self.send_heartbeat(out);
        self.broadcast_append(out);
    }

    /// Sends `board` new entries, a retransmission, the commit index or a snapshot page, whichever is due.
    fn replicate_to(&mut self, board: BoardId, out: &mut dyn Sink) {
        let (now, last, base, commit) = (self.now, self.log.last(), self.log.base(), self.commit);
        let peer = &mut self.peers[board.at()];
        if peer.status.is_none() {
            return;
        }
        let reported = peer
            .status
            .as_ref()
            .map(|it| (it.era, it.memory, it.commit));
        let known = reported.map_or(commit, |it| it.2);
        let progress = &mut peer.progress;
        // A follower whose disk has failed has a new storage id, and its log must be probed again.
        let has_new_storage =
            reported.is_some_and(|it| it.0 == self.era && it.1 != progress.storage_id);
        if (known < commit || has_new_storage) && now.since(progress.sent_at) >= APPEND_RETRY {
            // Its heartbeat shows that it has missed the commit index.
            let known = if has_new_storage { Index(0) } else { known };
            progress.sent_commit = progress.sent_commit.min(known);
        }
        if progress.sent < progress.next.previous() {
            progress.sent = progress.next.previous();
        }
        let waits = progress.matched < progress.sent || progress.page.is_some();
        let late = now.since(progress.sent_at) >= APPEND_RETRY;
        if waits && late {
            progress.sent = progress.next.previous();
        }
        if progress.next <= base {
            if progress.page.is_none() || late {
                let from = progress.page.unwrap_or(Cursor::START);
                self.send_page(board, from, out);
            }
            return;
        }
        progress.page = None;
        let held = now < progress.hold_until;
        if (progress.sent < last && !held)
            || progress.sent_commit < commit
            || (waits && late && !held)
        {
            self.send_append(board, held, out);
        }
    }

    fn send_append(&mut self, board: BoardId, only_commit: bool, out: &mut dyn Sink) {
        let mut scratch = [0; PATH_FRAME - FRAME_HEADS];
        let mut to = Writer::new(&mut scratch);
        let peer = &self.peers[board.at()];
        let previous = peer.progress.sent;
        let Some(previous_term) = self.log.term_at(previous) else {
            return;
        };
        let mut sent = previous;
        let mut count = 0u8;
        while !only_commit && usize::from(count) < APPEND_ENTRIES {
            let Some(entry) = self.log.get(sent.next()) else {
                break;
            };
            let before = to.used();
            let fits = entry.put(&mut to).is_ok();
            if !fits || count > 0 && to.used() > NARROW_FRAME - FRAME_HEADS {
                to.truncate(before);
                break;
            }
            sent = sent.next();
            count += 1;
        }
        let head = AppendHead {
            era: self.era,
            term: self.term,
            previous,
            previous_term,
            commit: self.commit,
            count,
        };
        let progress = &mut self.peers[board.at()].progress;
        if previous < progress.next {
            // Later entries must not postpone the retransmission of an earlier one that is unacknowledged.
            progress.sent_at = self.now;
        }
        (progress.sent, progress.sent_commit) = (sent, self.commit);
        self.send_board(board, &Message::Append(head, to.bytes()), out);
    }

    /// Handles AppendEntries.
    pub(super) fn on_append(
        &mut self,
        board: BoardId,
        head: &AppendHead,
        entries: &[u8],
        out: &mut dyn Sink,
    ) {
        if !self.accept_leader(board, head.era, head.term, out) {
            return;
        }
        if self.contradicts_commit(head.previous, head.previous_term) {
            return self.leave_contradicted(out);
        }
        let previous_fits = match self.log.term_at(head.previous) {
            Some(term) => term == head.previous_term,
            // Compacted entries are committed, so they match the leader's.
            None => head.previous < self.log.base(),
        };
        if !previous_fits {
            let matched = self
                .log
                .last()
                .min(head.previous.previous())
                .max(self.cluster_state.index.min(head.previous.previous()));
            self.send_append_response(board, matched, false, Span(0), out);
            return;
        }
        let Some((matched, hold)) = self.append_entries(head, entries, out) else {
            return self.leave_contradicted(out);
        };
        self.verified = self.verified.max(matched);
        self.commit_to(head.commit.min(self.verified), out);
        self.confirm_ownership(head.commit);
        self.acknowledge(hold, out);
    }

    /// True if the leader's entry of `term` at `index` differs from the one that is committed here.
    fn contradicts_commit(&self, index: Index, term: Term) -> bool {
        // Terms never fall along a log, so no compacted entry is of a later term than the log's base.
        let is_later_than_base = || self.log.term_at(self.log.base()) < Some(term);
        let own = self.log.term_at(index);
        index <= self.commit && own.map_or_else(is_later_than_base, |own| own != term)
    }

    /// Discards this board's state, with which it could never follow the leader. Two histories in one era can only come
    /// from an outdated journal that went undetected.
    fn leave_contradicted(&mut self, out: &mut dyn Sink) {
        self.counters.contradictions += 1;
        self.drop_journal(out);
    }

    /// Appends the new entries, stopping at a fence that must wait. Returns up to where the log matches the leader's,
    /// and how long that fence must wait; `None` if an entry contradicts a committed one.
    fn append_entries(
        &mut self,
        head: &AppendHead,
        entries: &[u8],
        out: &mut dyn Sink,
    ) -> Option<(Index, Span)> {
        let mut matched = head.previous;
        for entry in read_entries(entries).take(usize::from(head.count)) {
            let index = matched.next();
            if self.contradicts_commit(index, entry.term) {
                return None;
            }
            if index <= self.log.base() || self.log.term_at(index) == Some(entry.term) {
                matched = index;
                continue;
            }
            if index <= self.log.last() {
                self.truncate_from(index, out);
            }
            // A fence that has committed without this voter breaks none of its promises.
            if let Command::Fence { board, tenure, .. } = &entry.command
                && index > head.commit
                && let Some(hold) = self.fence_delay(*board, *tenure)
            {
                self.counters.fence_held += 1;
                self.to_fence.set(*board, true);
                return Some((matched, hold));
            }
            if self.append_entry(entry, out).is_err() {
                break;
            }
            matched = index;
        }
        Some((matched, Span(0)))
    }

    /// How much longer this voter's promises forbid a fence of `board`; `None` if they allow it.
    pub(super) fn fence_delay(&self, board: BoardId, tenure: Tenure) -> Option<Span> {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::FenceAtOnce) {
            return None;
        }
        let wait = self.promises.free_at(board).since(self.now);
        (tenure.0 != 0 && wait.0 > 0).then_some(wait)
    }

    /// Drops the entries that a newer leader replaces, and undoes their early effects.
    fn truncate_from(&mut self, index: Index, out: &mut dyn Sink) {
        self.counters.truncated += 1;
        self.log.truncate(index);
        self.find_config();
        self.find_fences();
        self.persist_truncation(index, out);
    }

    /// Recomputes the membership in force: the newest in the log, or else the applied one.
    pub(super) fn find_config(&mut self) {
        let newest = self.log.newest_membership(self.cluster_state.membership_at);
        let (at, membership) = newest.unwrap_or((
            self.cluster_state.membership_at,
            self.cluster_state.membership,
        ));
        if at != self.config_at {
            self.hold_fences();
        }
        (self.config_at, self.config) = (at, membership);
        self.newcomer = match self.log.get(at).map(|entry| &entry.command) {
            Some(Command::Configure { board, .. }) => Some(*board),
            _ => None,
        };
    }

    pub(super) fn find_fences(&mut self) {
        let mut fences = BoardSet(0);
        for (_, entry) in self
            .log
            .iter()
            .filter(|(index, _)| *index > self.cluster_state.index)
        {
            if let Command::Fence { board, .. } = &entry.command {
                fences.set(*board, true);
            }
        }
        self.pending_fences = fences;
    }

    pub(super) fn send_append_response(
        &mut self,
        board: BoardId,
        matched: Index,
        fits: bool,
        hold: Span,
        out: &mut dyn Sink,
    ) {
        let reply = AppendResponse {
            era: self.era,
            term: self.term,
            memory: self.storage_id,
            matched,
            fits,
            hold,
        };
        self.send_board(board, &Message::Appended(reply), out);
    }

    /// Follows the sender of entries or of a snapshot page, unless it is stale. Returns false if the message must be
    /// dropped.
    pub(super) fn accept_leader(
        &mut self,
        board: BoardId,
        era: crate::ids::Era,
        term: Term,
        out: &mut dyn Sink,
    ) -> bool {
        if !self.check_era(era, out) {
            return false;
        }
        if term < self.term {
            self.send_append_response(board, Index(0), false, Span(0), out);
            return false;
        }
        if term > self.term || self.leader != Some(board) {
            // A rightful leader's next heartbeat shows its membership.
            let status = self.peers.get(board.at()).and_then(|it| it.status.as_ref());
            let is_unproven = self.cluster_state.index.0 > 0 && term > self.term;
            if status.map_or(is_unproven, |it| self.cannot_lead(it, term)) {
                return false;
            }
            if term == self.term && self.role == Role::Leader {
                // Two leaders in one term should be impossible. If it happens anyway, the one that notices steps down.
                self.counters.contradictions += 1;
            }
            self.become_follower(term, Some(board), out);
        }
        (self.leader_heard, self.era_heard) = (self.now, self.now);
        self.reset_election_timer();
        !self.is_listening()
    }

    pub(super) fn on_append_response(
        &mut self,
        board: BoardId,
        reply: &AppendResponse,
        out: &mut dyn Sink,
    ) {
        if reply.era != self.era {
            return;
        }
        if reply.term > self.term {
            self.become_follower(reply.term, None, out);
            return;
        }
        if self.role != Role::Leader || reply.term != self.term {
            return;
        }
        let (now, last) = (self.now, self.log.last());
        let progress = &mut self.peers[board.at()].progress;
        if progress.storage_id != reply.memory {
            (progress.storage_id, progress.matched) = (reply.memory, Index(0));
        }
        self.leader_poll_at = now;
        let matched = reply.matched.min(last);
        if !reply.fits {
            if matched < progress.next.previous() {
                progress.next = matched.next();
                progress.sent = matched;
                progress.page = None;
            }
            return;
        }
        if matched > progress.matched {
            (progress.matched, progress.sent_at) = (matched, now);
        }
        progress.next = progress.next.max(progress.matched.next());
        if progress.page.take().is_some() {
            progress.sent = progress.matched;
        }
        if reply.hold.0 > 0 {
            progress.hold_until = now.after(reply.hold);
            progress.sent = progress.matched;
        }
        self.advance_commit(out);
    }

    /// As leader, commits the newest entry of its term that a quorum has.
    pub(super) fn advance_commit(&mut self, out: &mut dyn Sink) {
        loop {
            let mut index = self.log.last();
            while index > self.commit
                && self.log.term_at(index) == Some(self.term)
                && !self.has_quorum(index)
            {
                index = index.previous();
            }
            if index <= self.commit || self.log.term_at(index) != Some(self.term) {
                return;
            }
            self.commit_to(index, out);
        }
    }

    /// True if enough voters have the log up to `index`. The entry that admits a voter needs a majority of the others.
    /// Later entries also need a majority of the new membership.
    fn has_quorum(&self, index: Index) -> bool {
        let uncounted = self.uncounted();
        let by_others = uncounted.is_none() || self.majority_has(index, uncounted);
        let by_all =
            (uncounted.is_some() && index <= self.config_at) || self.majority_has(index, None);
        by_others && by_all
    }

    /// The voter whose admission this leader has proposed and not yet committed. A later leader counts it like any
    /// other, since its slot was vacated earlier without its help.
    pub(super) fn uncounted(&self) -> Option<BoardId> {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::AmnesiacCounts) {
            return None;
        }
        let pending =
            self.commit < self.config_at && self.log.term_at(self.config_at) == Some(self.term);
        self.newcomer.filter(|_| pending)
    }

    /// True if a majority of the voters other than `uncounted` have the log up to `index`.
    fn majority_has(&self, index: Index, uncounted: Option<BoardId>) -> bool {
        let has = |board: BoardId, storage_id: crate::ids::StorageId| {
            if board == self.board {
                return storage_id == self.storage_id && self.durable_log() >= index;
            }
            let Some(peer) = self.peers.get(board.at()) else {
                return false;
            };
            #[cfg(feature = "mutations")]
            let storage_id = if self.mutated(super::Mutation::AmnesiacCounts) {
                peer.progress.storage_id
            } else {
                storage_id
            };
            peer.progress.storage_id == storage_id && peer.progress.matched >= index
        };
        let (mut members, mut holders) = (0, 0);
        for (_, board, storage_id) in self
            .config
            .members()
            .filter(|slot| Some(slot.1) != uncounted)
        {
            members += 1;
            holders += usize::from(has(board, storage_id));
        }
        holders > members / 2
    }

    /// Raises the commit index to `index`, applies the entries, and compacts the log.
    pub(super) fn commit_to(&mut self, index: Index, out: &mut dyn Sink) {
        let index = index.min(self.log.last());
        if index <= self.commit {
            return;
        }
        self.commit = index;
        let (membership_at, retired_key) = (
            self.cluster_state.membership_at,
            self.cluster_state.retired_key,
        );
        while self.cluster_state.index < self.commit {
            let next = self.cluster_state.index.next();
            let Some(entry) = self.log.get(next).cloned() else {
                debug_assert!(false, "an agreed entry is in the log until it is applied");
                return;
            };
            let volumes_added_at = self.cluster_state.volumes_added_at;
            if let Some((id, outcome)) = self.cluster_state.apply(next, &entry) {
                self.answer(&id, outcome, out);
            }
            if self.cluster_state.volumes_added_at != volumes_added_at {
                self.volumes.created_at = next;
            }
        }
        self.after_apply();
        let kept = L / 2;
        if self.log.len() > kept {
            self.log.compact(
                self.cluster_state
                    .index
                    .min(Index(self.log.last().0 - kept as u64)),
            );
        }
        if self.cluster_state.membership_at > membership_at
            || self.cluster_state.retired_key != retired_key
        {
            // After a reboot, recovery must know which voters to wait for, and which key to refuse.
            self.persist_commit(out);
        }
        self.persist_commit_if_due(out);
    }

    /// Updates what is derived from the cluster state: pending fences, the timing, and this board's tenure.
    pub(super) fn after_apply(&mut self) {
        if !self.pending_fences.is_empty() {
            self.find_fences();
        }
        self.adopt_timing();
        self.count_dropouts();
        let tenure = self.own_tenure();
        if self.lease.tenure() != tenure {
            self.lease.begin_tenure(tenure, self.now);
            self.leaseless_since = self.now;
        }
        self.dirty = true;
        self.leader_poll_at = self.now;
    }
}
