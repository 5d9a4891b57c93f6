//! Image transfer: a board downloads the images that it lacks, from another board or from a tool, and serves its own.
//!
//! A board runs one download from other boards and accepts one upload at a time. It announces what it holds in the
//! cluster state. That is only a hint: a board that lacks an image it is listed for is skipped, and corrects the entry.
//! A second board fetches a spare copy of every image that a guest needs, so that no image is lost with one board.
//!
//! This file decides what to download and from whom, and exchanges pieces while no stream flows. `streams` carries
//! the bytes otherwise, and `retention` decides which images a board keeps.

mod retention;
mod streams;

use heapless::Vec;

use super::{Agent, AgentHost};
use crate::ids::{BoardId, BoardSet, GuestId, Micros, Span};
use crate::node::Setup;
use crate::service::fetch::{self, Fetch, State};
use crate::service::{ImageRefusal, PIECE, ServiceMessage, WINDOW, piece_range};
use crate::state::ClusterState;
use crate::state::types::{Digest, Image};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};
use retention::RecentUploads;
use streams::Streams;
pub use streams::{STREAM_INBOX, StreamRings};

/// How long a board that has denied having an image is not asked for it again.
const DENIAL_LIFETIME: Span = Span::millis(1_000);
/// How many denials are remembered.
const MAX_DENIALS: usize = 16;

/// Where a download comes from. There is at most one of each.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Board,
    Tool,
}

impl Origin {
    const ALL: [Self; 2] = [Self::Board, Self::Tool];
}

/// An image that this board is receiving.
struct Download {
    fetch: Fetch,
    source: Party,
    /// The other boards that are listed as holding the image, and have not been tried yet.
    untried: BoardSet,
    /// True if no guest on this board waits for the image. Such a download yields to one that a guest needs.
    is_spare: bool,
}

/// A board's answer that it does not have an image.
struct Denial {
    board: BoardId,
    digest: Digest,
    until: Micros,
}

/// The agent's state for image transfer.
pub(super) struct Images {
    /// Indexed by [`Origin`].
    downloads: [Option<Download>; Origin::ALL.len()],
    streams: Streams,
    /// When any download last received data.
    progress_at: Micros,
    /// Oldest first.
    denials: Vec<Denial, MAX_DENIALS>,
    uploads: RecentUploads,
    /// When `retention` next checks an image of the cluster state, and that image's index.
    scan_at: Micros,
    scan_index: usize,
}

impl Images {
    pub(super) const fn new() -> Self {
        Self {
            downloads: [None, None],
            streams: Streams::new(),
            progress_at: Micros(0),
            denials: Vec::new(),
            uploads: RecentUploads::NONE,
            scan_at: Micros(0),
            scan_index: 0,
        }
    }

    /// Drops all transfers at the start of an incarnation.
    pub(super) fn reset(&mut self, setup: &Setup) {
        self.downloads = [None, None];
        self.streams.reset(setup);
        self.denials.clear();
        self.uploads = RecentUploads::NONE;
    }

    pub(super) fn deadline(&self) -> Micros {
        let mut due = self.streams.deadline();
        for origin in Origin::ALL {
            if let Some(download) = &self.downloads[origin as usize]
                && !self.streams.is_flowing(origin)
            {
                due = due.min(download.fetch.deadline());
            }
        }
        due
    }

    fn download(&mut self, origin: Origin) -> &mut Option<Download> {
        &mut self.downloads[origin as usize]
    }

    /// The download of this image, if there is one.
    fn find(&mut self, digest: &Digest) -> Option<(Origin, &mut Download)> {
        Origin::ALL
            .into_iter()
            .zip(&mut self.downloads)
            .find_map(|(origin, download)| {
                Some((
                    origin,
                    download.as_mut().filter(|it| it.fetch.digest() == digest)?,
                ))
            })
    }

    fn deny(&mut self, board: BoardId, digest: Digest, now: Micros) {
        if self.denials.is_full() {
            self.denials.remove(0);
        }
        let until = now.after(DENIAL_LIFETIME);
        self.denials.extend([Denial {
            board,
            digest,
            until,
        }]);
    }

    /// The boards that have recently denied having this image.
    fn denied(&self, digest: &Digest, now: Micros) -> BoardSet {
        let denials = self
            .denials
            .iter()
            .filter(|it| it.digest == *digest && now < it.until);
        denials.map(|it| it.board).collect()
    }
}

/// The first image that `guest` needs and this board lacks.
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
    state
        .images_of(guest)
        .find(|digest| !host.has_image(digest))
        .copied()
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    fn image_record(&self, digest: &Digest) -> Option<&Image> {
        self.node
            .cluster_state()
            .images
            .iter()
            .find(|image| image.digest == *digest)
    }

    /// Requests an image for a guest that has been waiting `since` then. Returns the new start of the wait, which moves
    /// forward while data arrives, or `None` if the guest should give up.
    pub(super) fn await_image<H: AgentHost<B, G, D>>(
        &mut self,
        digest: &Digest,
        since: Micros,
        host: &mut H,
    ) -> Option<Micros> {
        let since = match self.want_image(digest, false, host) {
            Ok(()) => since.max(self.images.progress_at),
            // A board that has the image may still appear.
            Err(ImageRefusal::Silent) => since,
            // The copy that is being read from the pool may have taken the memory.
            Err(_) if host.can_load_image(digest) => since,
            Err(_) => return None,
        };
        // Reading a large image from an SD card takes longer than a start may.
        let since = match host.can_load_image(digest) {
            true => self.now,
            false => since.max(self.outages.ran_at()),
        };
        (self.now.since(since) < super::START_TIMEOUT).then_some(since)
    }

    /// Starts downloading an image, unless it has to wait for the current download. The caller asks again until the
    /// image is here.
    ///
    /// # Errors
    /// Why the image cannot be downloaded: `Silent` if no live board is known to have it.
    fn want_image<H: AgentHost<B, G, D>>(
        &mut self,
        digest: &Digest,
        is_spare: bool,
        host: &mut H,
    ) -> Result<(), ImageRefusal> {
        if let Some((_, download)) = self.images.find(digest) {
            download.is_spare &= is_spare;
            return Ok(());
        }
        let image = self.image_record(digest).ok_or(ImageRefusal::Silent)?;
        let length = u32::try_from(image.size).map_err(|_| ImageRefusal::Length)?;
        let holders = image.held - self.images.denied(digest, self.now);
        let source = self.next_source(holders).ok_or(ImageRefusal::Silent)?;
        match self.images.download(Origin::Board) {
            Some(other) if other.is_spare && !is_spare => {
                self.end_download(Origin::Board, Err(ImageRefusal::Busy), host)
            }
            Some(_) => return Ok(()),
            None => {}
        }
        self.allocate_image(digest, length, is_spare, host)?;
        *self.images.download(Origin::Board) = Some(Download {
            fetch: Fetch::new(*digest, length, self.now),
            source: Party::Board(source),
            untried: holders - BoardSet::of(source),
            is_spare,
        });
        self.poll_images(host);
        Ok(())
    }

    /// The first live board among `candidates`, counting on from this one so that downloads spread over the sources.
    fn next_source(&self, candidates: BoardSet) -> Option<BoardId> {
        let own = self.node.board().at();
        // B is at most 64.
        let mut others = (1..B).map(|step| BoardId(((own + step) % B) as u8));
        others.find(|&board| {
            candidates.has(board) && self.node.peer(board).is_some_and(|peer| peer.heard)
        })
    }

    /// Sends the requests, chunks and acks that are due, and replaces silent sources.
    pub(super) fn poll_images<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        self.poll_streams(host);
        for origin in Origin::ALL {
            let Some(download) = self.images.download(origin) else {
                continue;
            };
            let untried = download.untried;
            if download.fetch.is_stuck(self.now) && !self.retry_after_outage(origin, untried) {
                self.switch_source(origin, untried, host);
            }
            self.request_stream(origin, host);
            if !self.images.streams.is_flowing(origin) {
                self.request_pieces(origin, host);
            }
        }
    }

    /// Gives a silent board another timeout if an outage may be the cause, and no other source is heard. Returns true
    /// if it has.
    #[cold]
    fn retry_after_outage(&mut self, origin: Origin, untried: BoardSet) -> bool {
        let retries = origin == Origin::Board
            && self.now.since(self.outages.ran_at()) < fetch::TIMEOUT
            && self.next_source(untried).is_none();
        if retries && let Some(download) = self.images.download(origin) {
            download.fetch.switch_source(self.now);
        }
        retries
    }

    /// Continues a download from one of the `untried` boards, or gives it up.
    fn switch_source<H: AgentHost<B, G, D>>(
        &mut self,
        origin: Origin,
        untried: BoardSet,
        host: &mut H,
    ) {
        let (Some(source), Some(download)) =
            (self.next_source(untried), self.images.download(origin))
        else {
            return self.end_download(origin, Err(ImageRefusal::Silent), host);
        };
        download.source = Party::Board(source);
        download.untried.set(source, false);
        download.fetch.switch_source(self.now);
        self.images.streams.close(origin, self.now, host);
    }

    fn request_pieces<H: AgentHost<B, G, D>>(&mut self, origin: Origin, host: &mut H) {
        let Some(download) = self.images.download(origin) else {
            return;
        };
        let (source, is_retry) = (download.source, download.fetch.is_retry_due(self.now));
        let Some(request) = download.fetch.ask(self.now) else {
            return;
        };
        if is_retry && let Some(destination) = self.peers.find(Recipient::One(source)) {
            host.doubt_link(destination);
        }
        self.send_message(source, &request, host);
    }

    /// Handles the service messages of image transfer, and ignores all others.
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
            } => self.send_pieces(from, digest, first, wanted, host),
            ServiceMessage::AskStream { request } => self.serve_stream(from, &request, host),
            ServiceMessage::Piece {
                digest,
                number,
                bytes,
            } => {
                if let Some((origin, download)) = self.images.find(&digest)
                    && download.source == from
                {
                    let state = download.fetch.take(number, bytes, self.now, host);
                    self.on_download_progress(origin, &digest, state, host);
                }
            }
            ServiceMessage::NotHere { digest } => {
                if let Party::Board(board) = from
                    && let Some((origin, download)) = self.images.find(&digest)
                    && download.source == from
                {
                    let untried = download.untried;
                    self.images.deny(board, digest, self.now);
                    self.switch_source(origin, untried, host);
                }
            }
            ServiceMessage::Offer { digest, length } if matches!(from, Party::Operator(_)) => {
                let outcome = self.on_offer(from, digest, length, host);
                self.answer_tool(from, digest, outcome, host);
            }
            _ => {}
        }
    }

    /// Answers a request for pieces. Bit `n` of `wanted` asks for piece `first + n`.
    fn send_pieces<H: AgentHost<B, G, D>>(
        &mut self,
        to: Party,
        digest: Digest,
        first: u32,
        wanted: u16,
        host: &mut H,
    ) {
        let Some(length) = host.image_length(&digest) else {
            return self.send_message(to, &ServiceMessage::NotHere { digest }, host);
        };
        let bits = (0..WINDOW).filter(|bit| wanted >> bit & 1 != 0);
        for number in bits.filter_map(|bit| first.checked_add(bit)) {
            let Some((offset, size)) = piece_range(number, length) else {
                return;
            };
            let bytes = &mut [0; PIECE][..size];
            if !host.read(&digest, offset, bytes) {
                return;
            }
            self.send_message(
                to,
                &ServiceMessage::Piece {
                    digest,
                    number,
                    bytes,
                },
                host,
            );
        }
    }

    /// Notes that a download has received data, and ends it if that was the last.
    fn on_download_progress<H: AgentHost<B, G, D>>(
        &mut self,
        origin: Origin,
        digest: &Digest,
        state: State,
        host: &mut H,
    ) {
        self.images.progress_at = self.now;
        if origin == Origin::Tool {
            self.images.uploads.note(digest, self.now);
        }
        match state {
            State::Going => {}
            State::Whole => self.end_download(origin, Ok(()), host),
            State::Wrong => self.end_download(origin, Err(ImageRefusal::Digest), host),
        }
    }

    /// Keeps or discards a download's image, and reports the outcome of an upload to its tool.
    fn end_download<H: AgentHost<B, G, D>>(
        &mut self,
        origin: Origin,
        outcome: Result<(), ImageRefusal>,
        host: &mut H,
    ) {
        let Some(Download { fetch, source, .. }) = self.images.download(origin).take() else {
            return;
        };
        self.images.streams.close(origin, self.now, host);
        host.end_image(fetch.digest(), outcome.is_ok());
        if outcome.is_ok() {
            self.announce(fetch.digest(), host);
        }
        if origin == Origin::Tool {
            self.answer_tool(
                source,
                *fetch.digest(),
                outcome.map(|()| fetch.received()),
                host,
            );
        }
    }

    /// Handles a tool's offer of an image, which it repeats until the upload has ended. Returns how many bytes of the
    /// image are here.
    fn on_offer<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        digest: Digest,
        length: u32,
        host: &mut H,
    ) -> Result<u32, ImageRefusal> {
        self.images.uploads.note(&digest, self.now);
        if let Some(bytes) = host.image_length(&digest) {
            // The first announcement may have been lost in a change of leader.
            self.announce(&digest, host);
            return Ok(bytes);
        }
        if let Some((origin, download)) = self.images.find(&digest) {
            if origin == Origin::Tool {
                // A restarted tool continues its upload.
                download.source = from;
            }
            return Ok(download.fetch.received());
        }
        if self.images.download(Origin::Tool).is_some() {
            return Err(ImageRefusal::Busy);
        }
        self.allocate_image(&digest, length, false, host)?;
        *self.images.download(Origin::Tool) = Some(Download {
            fetch: Fetch::new(digest, length, self.now),
            source: from,
            untried: BoardSet(0),
            is_spare: false,
        });
        Ok(0)
    }

    fn answer_tool<H: AgentHost<B, G, D>>(
        &mut self,
        tool: Party,
        digest: Digest,
        received: Result<u32, ImageRefusal>,
        host: &mut H,
    ) {
        let answer = match received {
            Ok(bytes) => ServiceMessage::Have { digest, bytes },
            Err(why) => ServiceMessage::Refuse { digest, why },
        };
        self.send_message(tool, &answer, host);
    }
}
