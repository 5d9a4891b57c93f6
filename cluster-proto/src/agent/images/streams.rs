//! The agent's [image streams](crate::service::image_stream): one for each download, and a few to other boards.
//!
//! A stream is an optimisation that may fail at any time. If the peer has no free stream, lacks the stream's key while
//! the cluster key is being changed, or cannot be reached on the bulk port, the download continues by pieces.

use heapless::Vec;

use super::Origin;
use crate::agent::peers::Destination;
use crate::agent::{Agent, AgentHost, StreamPeer};
use crate::bulk::frame::{Body, StreamKey, peek};
use crate::bulk::{Chunk, MAX_RING};
use crate::encryption::Plaintext;
use crate::ids::{BoardId, Micros, Span};
use crate::node::{FrameKey, Setup};
use crate::service::image_stream::{ImageIo, ImageReceiver, ImageSender, StreamRequest};
use crate::service::{ServiceMessage, fetch};
use crate::state::types::Digest;
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};

/// The most boards to which images are streamed at a time.
const MAX_OUTBOUND: usize = 2;
/// One ring for every stream that can be open.
const RINGS: usize = MAX_OUTBOUND + Origin::ALL.len();
/// The chunks that all downloads together may have in flight. They share them as credit.
const DOWNLOAD_CREDIT: usize = MAX_RING;
/// How many frames a host should be able to queue for [`Agent::receive_stream`]: the downloads' credit, and a margin
/// for the acks and credits of outbound streams. On a board with two networks, every frame may arrive twice.
pub const STREAM_INBOX: usize = 2 * (DOWNLOAD_CREDIT + MAX_OUTBOUND * 16);
/// The time from one batch of an outbound stream to the next, about what a batch takes on a gigabit link. It lets the
/// core run its vCPUs in between.
const BATCH_INTERVAL: Span = Span(200);

const NEVER: Micros = Micros(u64::MAX);

/// The buffers of an agent's image streams, 512 KiB. They are apart from the agent so that a witness needs none, and so
/// that a board can keep them in zeroed memory outside its image.
pub type StreamRings = [Chunk; RINGS * MAX_RING];

type Ring = &'static mut [Chunk];

/// The stream of a download.
struct Inbound {
    receiver: ImageReceiver<Ring>,
    peer: StreamPeer,
}

/// A stream to another board.
struct Outbound {
    sender: ImageSender<Ring>,
    board: BoardId,
    peer: StreamPeer,
    digest: Digest,
}

pub(super) struct Streams {
    free_rings: Vec<Ring, RINGS>,
    /// Indexed by [`Origin`].
    inbound: [Option<Inbound>; Origin::ALL.len()],
    outbound: Vec<Outbound, MAX_OUTBOUND>,
    key: Option<FrameKey>,
    former_key: Option<FrameKey>,
    /// The nonce of the last request.
    nonce: u64,
    poll_at: Micros,
}

impl Streams {
    pub const fn new() -> Self {
        Self {
            free_rings: Vec::new(),
            inbound: [None, None],
            outbound: Vec::new(),
            key: None,
            former_key: None,
            nonce: 0,
            poll_at: NEVER,
        }
    }

    /// Drops all streams, and keeps their rings.
    pub fn reset(&mut self, setup: &Setup) {
        let inbound = self.inbound.iter_mut().filter_map(Option::take);
        self.free_rings
            .extend(inbound.map(|it| it.receiver.close(Micros(0), |_, _| {})));
        while !self.outbound.is_empty() {
            self.drop_outbound(0);
        }
        (self.key, self.former_key) = (Some(setup.key), setup.former_key);
        // Boards without random numbers can have equal incarnations.
        self.nonce = setup.incarnation.0 ^ u64::from(setup.board.0).reverse_bits();
        self.poll_at = NEVER;
    }

    pub fn deadline(&self) -> Micros {
        self.poll_at
    }

    /// Whether a stream carries this download, so that no pieces are needed.
    pub fn is_flowing(&self, origin: Origin) -> bool {
        self.inbound[origin as usize]
            .as_ref()
            .is_some_and(|it| it.receiver.is_flowing())
    }

    /// Closes a download's stream, if it has one.
    pub fn close<const B: usize, const G: usize, const D: usize>(
        &mut self,
        origin: Origin,
        now: Micros,
        host: &mut impl AgentHost<B, G, D>,
    ) {
        if let Some(Inbound { receiver, peer }) = self.inbound[origin as usize].take() {
            let ring = receiver.close(now, |key, body| host.send_stream(peer, key, body));
            self.free_rings.extend([ring]);
        }
    }

    fn drop_outbound(&mut self, index: usize) {
        self.free_rings
            .extend([self.outbound.swap_remove(index).sender.into_ring()]);
    }

    /// Sends the acks and chunks that are due, and closes streams that have ended or stalled.
    fn poll<const B: usize, const G: usize, const D: usize>(
        &mut self,
        now: Micros,
        host: &mut impl AgentHost<B, G, D>,
    ) {
        self.poll_at = NEVER;
        for origin in Origin::ALL {
            match &mut self.inbound[origin as usize] {
                Some(stream) if stream.receiver.is_stalled(now) => self.close(origin, now, host),
                Some(Inbound { receiver, peer }) => {
                    receiver.poll(now, |key, body| host.send_stream(*peer, key, body));
                    self.poll_at = self.poll_at.min(receiver.deadline(now));
                }
                None => {}
            }
        }
        for index in (0..self.outbound.len()).rev() {
            match self.outbound[index].poll(now, host) {
                Some(due) => self.poll_at = self.poll_at.min(due),
                None => self.drop_outbound(index),
            }
        }
    }
}

impl Outbound {
    /// Sends a batch. Returns when to poll again, or `None` if the stream has ended.
    fn poll<const B: usize, const G: usize, const D: usize>(
        &mut self,
        now: Micros,
        host: &mut impl AgentHost<B, G, D>,
    ) -> Option<Micros> {
        if self.sender.is_over(now) {
            return None;
        }
        if let StreamPeer::Board(endpoint) = self.peer
            && self.sender.has_lost(now)
        {
            host.doubt_link(Destination::One(endpoint));
        }
        let mut io = HostIo::<_, B, G, D> {
            host,
            peer: self.peer,
            digest: &self.digest,
        };
        let sent = self.sender.poll(now, &mut io).ok()?;
        Some(if sent.chunks > 0 {
            now.after(BATCH_INTERVAL)
        } else {
            self.sender.deadline().clamp(now, now.after(fetch::TIMEOUT))
        })
    }
}

/// Connects an outbound stream to the board's images and network.
struct HostIo<'a, H, const B: usize, const G: usize, const D: usize> {
    host: &'a mut H,
    peer: StreamPeer,
    digest: &'a Digest,
}

/// The board has dropped the image in the middle of a stream.
struct ImageGone;

impl<H: AgentHost<B, G, D>, const B: usize, const G: usize, const D: usize> ImageIo
    for HostIo<'_, H, B, G, D>
{
    type Error = ImageGone;

    fn read(&mut self, offset: u32, buffer: &mut [u8]) -> Result<(), ImageGone> {
        let is_read =
            self.host.has_image(self.digest) && self.host.read(self.digest, offset, buffer);
        is_read.then_some(()).ok_or(ImageGone)
    }

    fn capacity(&mut self) -> usize {
        self.host.stream_capacity(self.peer)
    }

    fn send(&mut self, key: &StreamKey, body: &Body<'_>) {
        self.host.send_stream(self.peer, key, body);
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Lets the agent transfer images as bulk streams, in this and all later incarnations. The host has to implement
    /// [`AgentHost::send_stream`], and to pass [image frames](crate::bulk::frame::StreamId::is_image) to
    /// [`receive_stream`](Self::receive_stream).
    ///
    /// # Panics
    /// If it has been called before.
    pub fn enable_image_streams(&mut self, rings: &'static mut StreamRings) {
        self.images
            .streams
            .free_rings
            .extend(rings.chunks_mut(MAX_RING));
    }

    /// Handles a frame of an image stream. The next [`tick`](Self::tick) answers, so a batch of frames gets one ack.
    pub fn receive_stream<H: AgentHost<B, G, D>>(
        &mut self,
        now: Micros,
        frame: &[u8],
        host: &mut H,
    ) {
        self.now = self.now.max(now);
        let (now, streams) = (self.now, &mut self.images.streams);
        if streams
            .outbound
            .iter_mut()
            .any(|it| it.sender.on_frame(now, frame))
        {
            streams.poll_at = now;
            return;
        }
        let Some((name, _)) = peek(frame) else { return };
        let mut plaintext = Plaintext::new();
        for origin in Origin::ALL {
            let stream = self.images.streams.inbound[origin as usize].as_ref();
            if let Some(key) = stream.map(|it| it.receiver.key())
                && key.name() == name
                && let Some(body) = plaintext.read(host.keyring(), key, frame)
            {
                self.feed_download(origin, Some(&body), host);
            }
        }
    }

    /// Continues with the downloads' backlogs, and then sends what is due on all streams.
    pub(super) fn poll_streams<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        if self.now < self.images.streams.poll_at {
            return;
        }
        for origin in Origin::ALL {
            let stream = self.images.streams.inbound[origin as usize].as_ref();
            if stream.is_some_and(|it| it.receiver.has_backlog()) {
                self.feed_download(origin, None, host);
            }
        }
        self.images.streams.poll(self.now, host);
    }

    /// Passes a frame's body to a download's stream, or without one continues with its backlog.
    #[inline(never)]
    fn feed_download<H: AgentHost<B, G, D>>(
        &mut self,
        origin: Origin,
        body: Option<&Body<'_>>,
        host: &mut H,
    ) {
        let (now, streams) = (self.now, &mut self.images.streams);
        let answered = streams
            .inbound
            .iter()
            .flatten()
            .filter(|it| it.receiver.is_answered());
        let credit = (DOWNLOAD_CREDIT / answered.count().max(1)) as u32;
        if let Some(Inbound { receiver, .. }) = &mut streams.inbound[origin as usize]
            && let Some(download) = &mut self.images.downloads[origin as usize]
        {
            let progress = receiver.receive(now, body, credit, &mut download.fetch, host);
            streams.poll_at = streams.poll_at.min(receiver.deadline(now));
            if let Some(state) = progress {
                let digest = *download.fetch.digest();
                self.on_download_progress(origin, &digest, state, host);
            }
        }
    }

    /// The cluster keys that are valid now. While the key is being changed the former comes first, since all boards
    /// have it.
    fn stream_keys(&self) -> impl Iterator<Item = FrameKey> + use<A, B, G, D, L> {
        let streams = &self.images.streams;
        streams
            .former_key
            .filter(|_| self.node.keeps_former_key())
            .into_iter()
            .chain(streams.key)
    }

    /// Where to send a stream's frames.
    fn stream_peer(&self, party: Party) -> Option<StreamPeer> {
        let Destination::One(endpoint) = self.peers.find(Recipient::One(party))? else {
            return None;
        };
        match party {
            Party::Board(_) => Some(StreamPeer::Board(endpoint)),
            Party::Operator(_) => Some(StreamPeer::Tool(endpoint)),
        }
    }

    /// Asks a download's source for the rest of the image as a stream, unless one is open.
    #[inline(never)]
    pub(super) fn request_stream<H: AgentHost<B, G, D>>(&mut self, origin: Origin, host: &mut H) {
        if self.images.streams.inbound[origin as usize].is_none()
            && let Some(download) = &self.images.downloads[origin as usize]
            && let Some(peer) = self.stream_peer(download.source)
            && let Some(key) = self.stream_keys().next()
            && let Some(ring) = self.images.streams.free_rings.pop()
        {
            let streams = &mut self.images.streams;
            streams.nonce = streams.nonce.wrapping_add(1);
            let request = StreamRequest {
                digest: *download.fetch.digest(),
                offset: download.fetch.received(),
                nonce: streams.nonce,
                cluster: key.cluster,
            };
            let receiver = ImageReceiver::new(&request, &key, ring, self.now);
            streams.poll_at = streams.poll_at.min(receiver.deadline(self.now));
            streams.inbound[origin as usize] = Some(Inbound { receiver, peer });
            self.send_message(
                download.source,
                &ServiceMessage::AskStream { request },
                host,
            );
        }
    }

    /// Answers another board's request for a stream, if possible.
    #[inline(never)]
    pub(super) fn serve_stream<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        request: &StreamRequest,
        host: &mut H,
    ) {
        let Party::Board(board) = from else { return };
        // A board downloads one image at a time, so it has abandoned its earlier stream.
        if let Some(index) = self
            .images
            .streams
            .outbound
            .iter()
            .position(|it| it.board == board)
        {
            self.images.streams.drop_outbound(index);
        }
        if !self.images.streams.outbound.is_full()
            && let Some(length) = host.image_length(&request.digest)
            && let Some(peer) = self.stream_peer(from)
            && let Some(key) = self
                .stream_keys()
                .find(|key| key.cluster == request.cluster)
            && let Some(ring) = self.images.streams.free_rings.pop()
        {
            let sender = ImageSender::new(request, length, &key, ring, self.now).to(board);
            let streams = &mut self.images.streams;
            streams.outbound.extend([Outbound {
                sender,
                board,
                peer,
                digest: request.digest,
            }]);
            streams.poll_at = self.now;
        }
    }
}
