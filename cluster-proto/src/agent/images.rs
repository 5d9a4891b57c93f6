//! Images that are not here: fetched for a guest that is to start, or taken from a tool that offers one; and given to
//! others.
//!
//! One image is fetched for guests and one is taken from a tool at a time. What came is announced in the cluster state,
//! which is a hint: a board that is said to hold an image and does not is passed over, and corrects that. Of what
//! guests need, a second board fetches a copy before it is needed there, so that no image is lost with one board.
//! [`retention`] has what is kept.

mod retention;

use heapless::Vec;

use super::{Agent, AgentHost};
use crate::ids::{BoardId, BoardSet, GuestId, Micros, Span};
use crate::service::fetch::{Fetch, State, TIMEOUT};
use crate::service::{ImageRefusal, PIECE, ServiceMessage, WINDOW, piece_range};
use crate::state::ClusterState;
use crate::state::types::{Digest, Image};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};
use retention::RecentUploads;

/// How long a board that has not what the cluster state says is not asked for it again.
const DENIED: Span = Span::millis(1_000);
/// How many such answers are remembered.
const DENIALS: usize = 16;

/// An image on its way here, and from whom.
struct Download {
    fetch: Fetch,
    source: Party,
    /// Boards that have it as the cluster state says, and were not tried in vain.
    untried: BoardSet,
    /// Whether no guest waits for it here: then it makes way for one that a guest waits for.
    spare: bool,
}

/// What is on its way.
pub(super) struct Images {
    /// For a guest.
    wanted: Option<Download>,
    /// From a tool.
    offered: Option<Download>,
    /// When a piece last came.
    progress_at: Micros,
    /// Who does not have what, and until when that is believed; the oldest first.
    denials: Vec<(BoardId, Digest, Micros), DENIALS>,
    uploads: RecentUploads,
    /// When to look at the cluster state's images next, and at which.
    next_scan: (Micros, usize),
}

impl Images {
    pub(super) const fn new() -> Self {
        Self {
            wanted: None,
            offered: None,
            progress_at: Micros(0),
            denials: Vec::new(),
            uploads: RecentUploads::NONE,
            next_scan: (Micros(0), 0),
        }
    }

    pub(super) fn forget(&mut self) {
        (self.wanted, self.offered) = (None, None);
        self.denials.clear();
        self.uploads = RecentUploads::NONE;
    }

    pub(super) fn deadline(&self) -> Micros {
        let due = |incoming: &Option<Download>| incoming.as_ref().map(|one| one.fetch.deadline());
        let all = [due(&self.wanted), due(&self.offered)];
        all.into_iter().flatten().min().unwrap_or(Micros(u64::MAX))
    }

    /// A board has answered that it does not have an image.
    fn deny(&mut self, board: BoardId, digest: &Digest, now: Micros) {
        if self.denials.is_full() {
            self.denials.remove(0);
        }
        let room = self.denials.push((board, *digest, now.after(DENIED)));
        assert!(room.is_ok(), "the oldest made room");
    }

    /// Whom it is of no use to ask for an image now.
    fn denied(&self, digest: &Digest, now: Micros) -> BoardSet {
        let denials = self.denials.iter();
        let denials = denials.filter(|(_, what, until)| what == digest && now < *until);
        BoardSet(denials.fold(0, |all, (board, ..)| all | board.bit()))
    }
}

/// The first image that a guest needs and that is not here.
pub(super) fn first_missing<
    H: AgentHost<B, G, D>,
    const B: usize,
    const G: usize,
    const D: usize,
>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
    host: &H,
) -> Option<Digest> {
    let missing = state
        .images_of(guest)
        .find(|digest| !host.has_image(digest));
    missing.copied()
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// An image of the cluster state.
    fn image_record(&self, digest: &Digest) -> Option<&Image> {
        let mut all = self.node.cluster_state().images.iter();
        all.find(|image| image.digest == *digest)
    }

    /// Has an image sent for that a guest lacks which has waited since `since`. From when on it is to be counted now,
    /// since something may have come; none if it waits in vain.
    pub(super) fn await_image<H: AgentHost<B, G, D>>(
        &mut self,
        digest: &Digest,
        since: Micros,
        host: &mut H,
    ) -> Option<Micros> {
        let since = match self.want_image(digest, false, host) {
            Ok(()) => since.max(self.images.progress_at),
            // Somebody may come who has it.
            Err(ImageRefusal::Silent) => since,
            Err(_) => return None,
        };
        (self.now.since(since) < super::START_TIMEOUT).then_some(since)
    }

    /// Sees to it that an image comes, now or after the one that is on its way.
    ///
    /// # Errors
    /// Why it will not; `Silent` if nobody is known who has it.
    fn want_image<H: AgentHost<B, G, D>>(
        &mut self,
        digest: &Digest,
        spare: bool,
        host: &mut H,
    ) -> Result<(), ImageRefusal> {
        for is_upload in [false, true] {
            if let Some(one) = self.download(is_upload)
                && one.fetch.digest() == digest
            {
                one.spare &= spare;
                return Ok(());
            }
        }
        let now = self.now;
        let Some(image) = self.image_record(digest) else {
            return Err(ImageRefusal::Silent);
        };
        let length = u32::try_from(image.size).map_err(|_| ImageRefusal::Length)?;
        let mut untried = image.held - self.images.denied(digest, now);
        untried.set(self.node.board(), false);
        let source = self.next_source(&mut untried).ok_or(ImageRefusal::Silent)?;
        match &self.images.wanted {
            Some(other) if other.spare && !spare => {
                host.end_image(other.fetch.digest(), false);
                self.images.wanted = None;
            }
            Some(_) => return Ok(()),
            None => {}
        }
        self.allocate_image((digest, length), spare, host)?;
        self.images.wanted = Some(Download {
            fetch: Fetch::new(*digest, length, now),
            source: Party::Board(source),
            untried,
            spare,
        });
        self.poll_images(host);
        Ok(())
    }

    /// Takes the next board that lives out of those that were not tried.
    fn next_source(&self, untried: &mut BoardSet) -> Option<BoardId> {
        // B is at most 64.
        let own = self.node.board().at();
        let mut after = (1..B).map(|step| BoardId(((own + step) % B) as u8));
        let lives = |board: &BoardId| {
            let peer = self.node.peer(*board);
            untried.has(*board) && peer.is_some_and(|peer| peer.heard)
        };
        let found = after.find(lives)?;
        untried.set(found, false);
        Some(found)
    }

    /// Asks for what is due, and gives up who is silent.
    pub(super) fn poll_images<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        if let Some(mut incoming) = self.images.wanted.take() {
            if incoming.fetch.is_stuck(self.now) {
                match self.next_source(&mut incoming.untried) {
                    Some(source) => {
                        incoming.source = Party::Board(source);
                        incoming.fetch.switch_source(self.now);
                        self.images.wanted = Some(incoming);
                    }
                    None => host.end_image(incoming.fetch.digest(), false),
                }
            } else {
                self.images.wanted = Some(incoming);
            }
        }
        if let Some(incoming) = self.images.offered.take() {
            if incoming.fetch.is_stuck(self.now) {
                let digest = *incoming.fetch.digest();
                host.end_image(&digest, false);
                let why = ImageRefusal::Silent;
                self.send_message(
                    incoming.source,
                    &ServiceMessage::Refuse { digest, why },
                    host,
                );
            } else {
                self.images.offered = Some(incoming);
            }
        }
        for is_upload in [false, true] {
            let now = self.now;
            let asked = self.download(is_upload).as_mut().and_then(|one| {
                let again = one.fetch.is_retry_due(now);
                let ask = one.fetch.ask(now)?;
                Some((one.source, again, ask))
            });
            if let Some((source, again, ask)) = asked {
                if again && let Some(at) = self.peers.find(Recipient::One(source)) {
                    host.doubt_link(at);
                }
                self.send_message(source, &ask, host);
            }
        }
    }

    fn download(&mut self, is_upload: bool) -> &mut Option<Download> {
        if is_upload {
            &mut self.images.offered
        } else {
            &mut self.images.wanted
        }
    }

    /// What concerns images.
    pub(super) fn on_image_message<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        message: &ServiceMessage<'_>,
        host: &mut H,
    ) {
        match *message {
            ServiceMessage::Ask {
                digest,
                first,
                wanted,
            } => self.send_pieces(from, &digest, first, wanted, host),
            ServiceMessage::Piece {
                digest,
                number,
                bytes,
            } => self.take_piece(from, &digest, number, bytes, host),
            ServiceMessage::NotHere { digest } => {
                // As if it had been silent for too long.
                let long_ago = Micros(self.now.0.saturating_sub(TIMEOUT.0));
                if let Some(one) = &mut self.images.wanted
                    && let Party::Board(board) = from
                    && one.source == from
                    && *one.fetch.digest() == digest
                {
                    one.fetch.switch_source(long_ago);
                    self.images.deny(board, &digest, self.now);
                }
                self.poll_images(host);
            }
            ServiceMessage::Offer { digest, length } => self.on_offer(from, digest, length, host),
            _ => {}
        }
    }

    /// Gives pieces of an image that is here.
    fn send_pieces<H: AgentHost<B, G, D>>(
        &mut self,
        to: Party,
        digest: &Digest,
        first: u32,
        wanted: u16,
        host: &mut H,
    ) {
        let Some(length) = host.image_length(digest) else {
            return self.send_message(to, &ServiceMessage::NotHere { digest: *digest }, host);
        };
        let numbers = (0..WINDOW).filter(|bit| wanted >> bit & 1 != 0);
        for number in numbers.filter_map(|bit| first.checked_add(bit)) {
            let mut bytes = [0; PIECE];
            let Some((from, size)) = piece_range(number, length) else {
                return;
            };
            if !host.read(digest, from, &mut bytes[..size]) {
                return;
            }
            let piece = ServiceMessage::Piece {
                digest: *digest,
                number,
                bytes: &bytes[..size],
            };
            self.send_message(to, &piece, host);
        }
    }

    fn take_piece<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        digest: &Digest,
        number: u32,
        bytes: &[u8],
        host: &mut H,
    ) {
        let now = self.now;
        for is_upload in [false, true] {
            let slot = self.download(is_upload);
            let Some(one) = slot else { continue };
            if one.source != from || one.fetch.digest() != digest {
                continue;
            }
            let state = one.fetch.take(number, bytes, now, host);
            if state != State::Going {
                *slot = None;
                self.finish_download(from, digest, state, host);
            }
            if is_upload {
                self.images.uploads.note(digest, now);
            }
            self.images.progress_at = now;
        }
        self.poll_images(host);
    }

    /// An image came to its end.
    fn finish_download<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        digest: &Digest,
        state: State,
        host: &mut H,
    ) {
        let whole = state == State::Whole;
        host.end_image(digest, whole);
        if whole {
            self.announce(digest, host);
        }
        if let Party::Operator(_) = from {
            let length = host.image_length(digest).filter(|_| whole);
            let answer = match length {
                Some(bytes) => ServiceMessage::Have {
                    digest: *digest,
                    bytes,
                },
                None => ServiceMessage::Refuse {
                    digest: *digest,
                    why: ImageRefusal::Digest,
                },
            };
            self.send_message(from, &answer, host);
        }
    }

    /// A tool has an image to give.
    fn on_offer<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        digest: Digest,
        length: u32,
        host: &mut H,
    ) {
        if !matches!(from, Party::Operator(_)) {
            return;
        }
        self.images.uploads.note(&digest, self.now);
        if let Some(bytes) = host.image_length(&digest) {
            // The first announcement may have been lost with a leader.
            self.announce(&digest, host);
            return self.send_message(from, &ServiceMessage::Have { digest, bytes }, host);
        }
        if let Some(one) = &mut self.images.offered
            && *one.fetch.digest() == digest
        {
            let bytes = one.fetch.received();
            one.source = from;
            return self.send_message(from, &ServiceMessage::Have { digest, bytes }, host);
        }
        if let Some(one) = &self.images.wanted
            && *one.fetch.digest() == digest
        {
            // It comes from another board.
            let bytes = one.fetch.received();
            return self.send_message(from, &ServiceMessage::Have { digest, bytes }, host);
        }
        let outcome = match self.images.offered {
            Some(_) => Err(ImageRefusal::Busy),
            None => self.allocate_image((&digest, length), false, host),
        };
        match outcome {
            Ok(()) => {
                self.images.offered = Some(Download {
                    fetch: Fetch::new(digest, length, self.now),
                    source: from,
                    untried: BoardSet(0),
                    spare: false,
                });
                self.send_message(from, &ServiceMessage::Have { digest, bytes: 0 }, host);
                self.poll_images(host);
            }
            Err(why) => self.send_message(from, &ServiceMessage::Refuse { digest, why }, host),
        }
    }
}
