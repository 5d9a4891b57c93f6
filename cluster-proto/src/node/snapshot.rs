//! The cluster state as a whole, for whom the log is too long ago: page by page, checked as a whole, and only then in
//! the place of the old one.

use super::state::{IncomingSnapshot, Peer};
use super::{Node, Sink};
use crate::ids::{BoardId, Index, Span};
use crate::limits::{FIRST_GUEST_SLOTS, FRAME_HEADS, MAX_FRAME, NARROW_FRAME, PATH_FRAME};
use crate::state::ClusterState;
use crate::state::page::Cursor;
use crate::wire::auth::Authenticator;
use crate::wire::codec::Writer;
use crate::wire::message::{Message, PageAck, PageHead, Role};

/// Room for a page that goes in a frame.
pub(super) type PageBuffer = [u8; PATH_FRAME - FRAME_HEADS];

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Writes the page from `from` on that goes in a frame, and where the next one begins.
    /// It is short, unless its first item is not.
    pub(super) fn write_sent_page<'a>(
        &self,
        from: Cursor,
        buffer: &'a mut PageBuffer,
    ) -> (&'a [u8], Cursor) {
        let mut page = Writer::new(&mut buffer[..NARROW_FRAME - FRAME_HEADS]);
        let mut next = self.write_page(from, &mut page);
        let mut used = page.used();
        if used == 0 && next != Cursor::END {
            let mut page = Writer::new(buffer);
            next = self.write_page(from, &mut page);
            used = page.used();
        }
        (&buffer[..used], next)
    }

    /// Makes this cluster state the same as `other`, page by page, without a third one on the stack.
    pub(super) fn copy_from(&mut self, other: &Self) {
        let mut scratch = [0; MAX_FRAME];
        let mut at = Cursor::START;
        self.clear();
        while at != Cursor::END {
            let mut page = Writer::new(&mut scratch);
            let next = other.write_page(at, &mut page);
            let read = self.read_page(page.bytes());
            debug_assert!(
                read.is_ok() && next != at,
                "a ledger's own page is readable and not empty"
            );
            if next == at {
                return;
            }
            at = next;
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    pub(super) fn staging_free(&mut self) {
        self.incoming_snapshot = IncomingSnapshot::NONE;
        self.outgoing_snapshot = Index(0);
        self.shows_staging = false;
    }

    /// The state from which a tool gets the page at `from`.
    ///
    /// A tool starts over when the state changes between two pages. With the hundreds of pages of a large, busy cluster
    /// it might never finish, so it reads a copy that is made for its first page, unless a snapshot needs that space.
    pub(super) fn state_to_show(&mut self, from: Cursor) -> &ClusterState<B, G, D> {
        let is_current = self.shows_staging && self.staging.index == self.cluster_state.index;
        if from == Cursor::START && !is_current {
            let sends =
                |peer: &Peer| peer.progress.page.is_some() && peer.detector.is_alive(self.now);
            let is_taken = self.incoming_snapshot.index.0 != 0
                || (self.role == Role::Leader && self.peers.iter().any(sends));
            self.shows_staging = self.cluster_state.guest_slots() > FIRST_GUEST_SLOTS && !is_taken;
            if self.shows_staging {
                self.staging.copy_from(&self.cluster_state);
                self.outgoing_snapshot = Index(0);
            }
        }
        if self.shows_staging {
            &self.staging
        } else {
            &self.cluster_state
        }
    }

    pub(super) fn send_page(&mut self, board: BoardId, from: Cursor, out: &mut dyn Sink) {
        if self.outgoing_snapshot.0 == 0 || self.outgoing_snapshot < self.log.base() {
            self.staging.copy_from(&self.cluster_state);
            self.outgoing_snapshot = self.cluster_state.index;
        }

        let mut buffer = [0; _];
        let (page, next) = self.staging.write_sent_page(from, &mut buffer);
        let head = PageHead {
            era: self.era,
            term: self.term,
            index: self.outgoing_snapshot,
            from,
            next,
            // Only the last page needs it, and it costs a walk over the cluster state.
            checksum: if next == Cursor::END {
                self.staging.checksum()
            } else {
                0
            },
        };
        let progress = &mut self.peers[board.at()].progress;
        (progress.page, progress.sent_at) = (Some(from), self.now);
        self.send_board(board, &Message::Page(head, page), out);
    }

    pub(super) fn on_page(
        &mut self,
        board: BoardId,
        head: &PageHead,
        page: &[u8],
        out: &mut dyn Sink,
    ) {
        if !self.accept_leader(board, head.era, head.term, out) {
            return;
        }
        if head.index <= self.commit {
            self.verified = self.verified.max(head.index);
            self.acknowledge(Span(0), out);
            return;
        }
        if self.incoming_snapshot.index != head.index || head.from == Cursor::START {
            self.staging.clear();
            self.shows_staging = false;
            self.incoming_snapshot = IncomingSnapshot {
                index: head.index,
                ..IncomingSnapshot::NONE
            };
        }
        if head.from == self.incoming_snapshot.next
            && head.next > head.from
            && self.staging.read_page(page).is_ok()
        {
            self.incoming_snapshot.next = head.next;
        }
        if self.incoming_snapshot.next == Cursor::END {
            let whole =
                self.staging.index == head.index && self.staging.checksum() == head.checksum;
            self.incoming_snapshot = IncomingSnapshot::NONE;
            if whole {
                self.install_snapshot(out);
                self.verified = self.verified.max(head.index);
                self.acknowledge(Span(0), out);
                return;
            }
        }
        let ack = PageAck {
            era: self.era,
            term: self.term,
            index: head.index,
            next: self.incoming_snapshot.next,
        };
        self.send_board(board, &Message::PageAck(ack), out);
    }

    /// Makes the received cluster state this board's own.
    fn install_snapshot(&mut self, out: &mut dyn Sink) {
        self.counters.snapshots += 1;
        self.cluster_state.copy_from(&self.staging);
        let (index, term) = (self.cluster_state.index, self.cluster_state.term);
        if self.log.term_at(index) == Some(term) {
            // What was acknowledged behind it stays.
            self.log.compact(index);
        } else {
            self.log.restart(index, term);
        }
        self.commit = index;
        self.find_config();
        self.find_fences();
        self.hold_fences();
        self.has_initial_state = false;
        self.after_apply();
        self.restart_journal(out);
    }

    pub(super) fn on_page_ack(&mut self, board: BoardId, ack: &PageAck, out: &mut dyn Sink) {
        if ack.era != self.era || self.role != Role::Leader || ack.term != self.term {
            return;
        }
        let peer = &self.peers[board.at()];
        if peer.progress.page.is_none() {
            return;
        }
        let from = if ack.index == self.outgoing_snapshot {
            ack.next
        } else {
            Cursor::START
        };
        self.send_page(board, from, out);
    }
}
