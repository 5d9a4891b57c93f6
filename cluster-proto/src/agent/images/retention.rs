//! Which images a board keeps, and what the cluster is told of them.
//!
//! What no guest names any more is let go of, unless a tool has brought it a moment ago. A copy for guests of others
//! stays while there is room.

use heapless::Vec;

use super::super::{Agent, AgentHost};
use crate::ids::{BoardId, BoardSet, Micros, Span};
use crate::limits::IMAGES_PER_GUEST;
use crate::service::{IMAGE_MAX, ImageRefusal};
use crate::state::types::{Digest, Operation, fetched_marker};
use crate::wire::auth::Authenticator;

/// Between two looks at the cluster state's images, of which each is at one.
const SCAN_INTERVAL: Span = Span::millis(100);
/// What a tool has brought is kept for so long after it was last heard with an image: it may be about to have a guest
/// made of it.
const UPLOAD_GRACE: Span = Span::millis(10_000);

/// Images that a tool has brought of late: those of a guest at the most.
pub(super) struct RecentUploads {
    images: Vec<Digest, IMAGES_PER_GUEST>,
    /// When a tool was last heard with an image.
    at: Option<Micros>,
}

impl RecentUploads {
    pub(super) const NONE: Self = Self {
        images: Vec::new(),
        at: None,
    };

    /// Whether guests may yet be made of what was brought.
    fn are_awaited(&self, now: Micros) -> bool {
        self.at.is_some_and(|at| now.since(at) < UPLOAD_GRACE)
    }

    fn awaits(&self, digest: &Digest, now: Micros) -> bool {
        self.are_awaited(now) && self.images.contains(digest)
    }

    /// A tool has, or brings, an image.
    pub(super) fn note(&mut self, digest: &Digest, now: Micros) {
        if !self.are_awaited(now) {
            self.images.clear();
        }
        self.at = Some(now);
        if !self.images.contains(digest) {
            if self.images.is_full() {
                self.images.remove(0);
            }
            let room = self.images.push(*digest);
            assert!(room.is_ok(), "the oldest made room");
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Looks at one of the cluster state's images: lets go of it if no guest needs it any more, corrects what is said
    /// there of this board, and fetches it if this board is to keep a copy for guests of others.
    pub(in crate::agent) fn scan_next_image<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        let (due, at) = self.images.next_scan;
        let (state, board) = (self.node.cluster_state(), self.node.board());
        if self.now < due || state.tenure(board).0 == 0 || self.node.leader().is_none() {
            return;
        }
        let found = state.images.get(at).map(|image| image.digest);
        let next = if found.is_some() { at + 1 } else { 0 };
        self.images.next_scan = (self.now.after(SCAN_INTERVAL), next);
        let Some(digest) = found else {
            return;
        };
        if !state.names_image(&digest)
            && host.is_fetched(&digest)
            && !self.images.uploads.are_awaited(self.now)
        {
            host.drop_images(&|other| *other != digest);
        }
        self.announce(&digest, host);
        let state = self.node.cluster_state();
        if self.images.wanted.is_none()
            && !host.has_image(&digest)
            && state.next_holder(&digest) == Some(board)
        {
            // If it cannot be had now, there is another look.
            let _ = self.want_image(&digest, true, host);
        }
    }

    /// Has room made for an image, at the cost of those that no guest needs any more; and unless it is `spare` itself,
    /// at that of copies for guests of others.
    pub(super) fn allocate_image<H: AgentHost<B, G, D>>(
        &mut self,
        (digest, length): (&Digest, u32),
        spare: bool,
        host: &mut H,
    ) -> Result<(), ImageRefusal> {
        if !(1..=IMAGE_MAX).contains(&length) {
            return Err(ImageRefusal::Length);
        }
        if host.begin_image(digest, length) {
            return Ok(());
        }
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let awaited = |digest: &Digest| self.images.uploads.awaits(digest, self.now);
        host.drop_images(&|digest| state.names_image(digest) || awaited(digest));
        if host.begin_image(digest, length) {
            return Ok(());
        }
        if !spare {
            host.drop_images(&|digest| !state.is_spare(digest, board) || awaited(digest));
            if host.begin_image(digest, length) {
                return Ok(());
            }
        }
        Err(ImageRefusal::NoRoom)
    }

    /// Has it agreed whether this board holds an image, and whether it took memory for it, if the cluster state says
    /// otherwise.
    pub(super) fn announce<H: AgentHost<B, G, D>>(&mut self, digest: &Digest, host: &mut H) {
        let (board, length) = (self.node.board(), host.image_length(digest));
        let known = self
            .image_record(digest)
            .map_or(BoardSet(0), |image| image.held);
        // In this order, so that nobody takes it for one of the package meanwhile.
        let notes = [
            (fetched_marker(board), host.is_fetched(digest)),
            (board, length.is_some()),
        ];
        for (board, holds) in notes {
            if known.has(board) != holds {
                let size = length.map_or(0, u64::from);
                self.note_held((digest, size), board, holds, host);
            }
        }
    }

    fn note_held<H: AgentHost<B, G, D>>(
        &mut self,
        (digest, size): (&Digest, u64),
        board: BoardId,
        holds: bool,
        host: &mut H,
    ) {
        let operation = Operation::HoldImage {
            digest: *digest,
            size,
            board,
            holds,
        };
        self.submit_operation(operation, host);
    }
}
