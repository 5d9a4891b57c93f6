//! The agent's part in [encryption](crate::encryption): it opens frames for the node, and schedules the handshakes.

use heapless::Vec;

use super::peers::{Destination, Endpoint};
use super::{Agent, AgentHost, EffectSink, node_and_out};
use crate::encryption::{Handshakes, Keyring, Peer, Seed, sender_of};
use crate::ids::{Micros, Span};
use crate::limits::MAX_FRAME;
use crate::node::{Path, Setup};
use crate::service::is_image_request;
use crate::wire::auth::Authenticator;
use crate::wire::codec::whole;
use crate::wire::frame::{Party, View};
use crate::wire::message::{Handshake, KIND_HANDSHAKE};

/// The shortest time from one step of a handshake to the next. A step takes about half a millisecond.
const STEP_INTERVAL: Span = Span::millis(2);
/// No step begins this shortly before a heartbeat.
const HEARTBEAT_MARGIN: Span = Span::millis(3);
/// How long a step waits for a heartbeat that has just been queued to leave the board.
const HEARTBEAT_DEPARTURE: Span = Span(100);

/// What one input can make the handshakes send: an answer, and a repetition.
type Outbox = Vec<(Party, Handshake), 2>;

/// The handshakes, and when their next step may run.
pub(super) struct Sessions {
    handshakes: Handshakes,
    step_at: Micros,
}

impl Sessions {
    pub const fn new() -> Self {
        Self {
            handshakes: Handshakes::new(),
            step_at: Micros(0),
        }
    }

    /// Drops the work of the previous incarnation.
    pub fn stop(&mut self) {
        self.handshakes.stop();
    }

    /// When the next step is due, which is not before `now`, the time of the latest input.
    pub fn deadline(&self, now: Micros) -> Option<Micros> {
        self.handshakes.is_busy().then_some(self.step_at.max(now))
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Makes this incarnation encrypt. Call it after [`boot`](Self::boot) with the same `setup`, before any other
    /// input. [`AgentHost::keyring`] has to return `keyring` from then on.
    ///
    /// `seed` is ignored unless the setup [is random](Setup::is_random). `is_required` is the `encrypt` setting.
    pub fn enable_encryption(
        &mut self,
        setup: &Setup,
        keyring: &Keyring,
        seed: Seed,
        is_required: bool,
    ) {
        let own = (Party::Board(setup.board), setup.incarnation);
        let keys = [Some(setup.key), setup.former_key];
        let seed = setup.is_random.then_some(seed);
        let handshakes = &mut self.sessions.handshakes;
        let support = handshakes.reset(keyring, own, keys, seed, is_required);
        self.node.announce_support(support);
        self.sessions.step_at = self.now;
    }

    /// Opens a sealed datagram, and handles the frame in it.
    #[inline(never)]
    pub(super) fn receive_sealed<H: AgentHost<B, G, D>>(
        &mut self,
        path: Path,
        from: Endpoint,
        datagram: &[u8],
        host: &mut H,
    ) -> bool {
        let mut buffer = [0; MAX_FRAME];
        let opened = host
            .keyring()
            .and_then(|keyring| keyring.open_frame(datagram, &mut buffer));
        let Some(frame) = opened else {
            if let Some((sender, cluster)) = sender_of(datagram).filter(|_| path == Path::Network) {
                self.peers.begin_datagram(path, datagram, from);
                let now = self.now;
                let (node, out) = node_and_out!(self, host);
                node.on_unreadable_frame(now, sender, cluster, out);
                self.peers.end_datagram(false);
            }
            return false;
        };
        if path == Path::Network && is_image_request(frame) {
            // A board on the link asks this way only after the link has lost a request or a reply.
            host.doubt_link(Destination::One(from));
        }
        self.receive_frame(path, from, frame, host)
    }

    /// Tells the handshakes of a frame that the node has accepted.
    pub(super) fn note_sender<H: AgentHost<B, G, D>>(
        &mut self,
        frame: &View<'_>,
        cluster: u32,
        from: Endpoint,
        host: &mut H,
    ) {
        let Some(keyring) = host.keyring() else {
            return;
        };
        let is_handshake = frame.kind == KIND_HANDSHAKE;
        let message = is_handshake.then(|| whole(frame.body).ok()).flatten();
        let sender = (Peer::of(frame), (from.address, from.port), cluster);
        let mut outbox = Outbox::new();
        let send = &mut |to, message| outbox.extend([(to, message)]);
        let handshakes = &mut self.sessions.handshakes;
        handshakes.on_frame(self.now, keyring, sender, message.as_ref(), send);
        self.send_handshakes(outbox, host);
    }

    /// Runs one step of the handshakes, unless a heartbeat would have to wait for it. `has_ticked` says that the node
    /// may just have queued one.
    pub(super) fn step_handshakes<H: AgentHost<B, G, D>>(
        &mut self,
        has_ticked: bool,
        host: &mut H,
    ) {
        let (now, heartbeat_at) = (self.now, self.node.heartbeat_at());
        let Sessions {
            handshakes,
            step_at,
        } = &mut self.sessions;
        if !handshakes.is_busy() || now < *step_at {
            return;
        }
        if heartbeat_at.since(now) < HEARTBEAT_MARGIN {
            *step_at = heartbeat_at.max(now).after(HEARTBEAT_DEPARTURE);
        } else if has_ticked {
            *step_at = now.after(HEARTBEAT_DEPARTURE);
        } else if let Some(keyring) = host.keyring() {
            *step_at = now.after(STEP_INTERVAL);
            let mut outbox = Outbox::new();
            handshakes.step(now, keyring, &mut |to, it| outbox.extend([(to, it)]));
            self.send_handshakes(outbox, host);
        } else {
            handshakes.stop();
        }
    }

    fn send_handshakes<H: AgentHost<B, G, D>>(&mut self, outbox: Outbox, host: &mut H) {
        for (to, message) in outbox {
            let (node, out) = node_and_out!(self, host);
            node.send_handshake(to, message, out);
        }
    }
}
