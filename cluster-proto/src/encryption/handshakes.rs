//! Makes and replaces a party's sessions.
//!
//! It has no timers. A handshake with a peer is begun or repeated when that peer is heard, or when a tool has something
//! for it, so a silent peer costs nothing. Scalar multiplications are left to [`Handshakes::step`], which the caller
//! runs when it has the time.

use super::keyring::{Address, Keyring, SLOTS, SlotStatus};
use super::noise::{Ephemeral, Parameters};
use super::peer::{Peer, Seed, Support};
use crate::ids::{Incarnation, Micros, Span};
use crate::wire::auth::FrameKey;
use crate::wire::frame::Party;
use crate::wire::message::{Handshake, NoiseMessage};

/// The age at which a session is replaced.
pub const REKEY_INTERVAL: Span = Span::millis(600_000);
/// The shortest time between two copies of an initiation or a request. It is just below the heartbeats' interval.
const RETRY_INTERVAL: Span = Span::millis(45);

const _: () = assert!(SLOTS <= u32::BITS as usize);

/// Sends a message to a peer in an authenticated frame.
type Send<'a> = dyn FnMut(Party, Handshake) + 'a;

enum Stage {
    Idle,
    /// The initiator waits for a key pair.
    Wanted,
    /// The initiator waits for the response, and then for a step in which to finish.
    Initiated {
        parameters: Parameters,
        own: Ephemeral,
        initiation: NoiseMessage,
        response: Option<NoiseMessage>,
    },
    /// The responder waits for a step in which to answer.
    Received(Parameters, NoiseMessage),
    /// The responder keeps its answer for copies of the initiation.
    Responded(NoiseMessage),
}

/// The handshakes with the peer in one slot of the keyring.
struct Exchange {
    stage: Stage,
    /// The number of the latest handshake.
    number: u32,
    /// The tag of the cluster key under which the peer was last heard.
    cluster: u32,
    /// When the initiator replaces the session.
    rekey_at: Micros,
    retry_at: Micros,
}

impl Exchange {
    const NEW: Self = Self {
        stage: Stage::Idle,
        number: 0,
        cluster: 0,
        rekey_at: Micros(0),
        retry_at: Micros(0),
    };
}

/// The handshakes of one board, witness or tool.
pub(crate) struct Handshakes {
    seed: Seed,
    /// The key pair for the next handshake.
    spare: Option<Ephemeral>,
    /// Whether to have a key pair ready before it is needed.
    keeps_spare: bool,
    /// The cluster key, and during a rotation the former one.
    keys: [Option<FrameKey>; 2],
    /// The number of this party's latest initiation, to any peer.
    initiations: u32,
    /// The slots that wait for a step, a bit each.
    waiting: u32,
    exchanges: [Exchange; SLOTS],
}

impl Handshakes {
    pub const fn new() -> Self {
        Self {
            seed: [0; _],
            spare: None,
            keeps_spare: false,
            keys: [None; 2],
            initiations: 0,
            waiting: 0,
            exchanges: [Exchange::NEW; _],
        }
    }

    /// Begins an incarnation, also in the keyring, and returns what it supports. Without a `seed` it makes no
    /// handshakes.
    pub fn reset(
        &mut self,
        keyring: &Keyring,
        (party, incarnation): (Party, Incarnation),
        keys: [Option<FrameKey>; 2],
        seed: Option<Seed>,
        is_required: bool,
    ) -> Support {
        let support = Support::new(seed.is_some(), is_required);
        let own = Peer {
            party,
            incarnation,
            support,
        };
        keyring.reset(own, is_required);
        self.keeps_spare = seed.is_some() && matches!(party, Party::Board(_));
        (self.seed, self.spare, self.keys) = (seed.unwrap_or_default(), None, keys);
        (self.initiations, self.waiting) = (0, 0);
        self.exchanges.fill_with(|| Exchange::NEW);
        support
    }

    /// Drops all work, until the next [`reset`](Self::reset).
    pub fn stop(&mut self) {
        (self.waiting, self.keeps_spare) = (0, false);
    }

    /// Takes note of an authentic and fresh frame under the key with the tag `cluster`, and of the handshake `message`
    /// in it, if there is one.
    #[inline(never)]
    pub fn on_frame(
        &mut self,
        now: Micros,
        keyring: &Keyring,
        (peer, address, cluster): (Peer, Address, u32),
        message: Option<&Handshake>,
        send: &mut Send<'_>,
    ) {
        let Some((index, is_new)) = keyring.note(peer, address) else {
            return;
        };
        let exchange = &mut self.exchanges[index];
        if is_new {
            *exchange = Exchange::NEW;
            self.waiting &= !(1 << index);
        }
        if core::mem::replace(&mut exchange.cluster, cluster) != cluster {
            exchange.rekey_at = now;
        }
        let Some(status) = keyring.status(index) else {
            return;
        };
        if let Some(message) = message {
            self.on_message(now, index, &status, message, send);
        }
        self.maintain(now, index, &status, send);
    }

    /// Begins or repeats the handshake with the peer in a slot, if that is due.
    pub fn poll(&mut self, now: Micros, keyring: &Keyring, index: usize, send: &mut Send<'_>) {
        if let Some(status) = keyring.status(index) {
            self.maintain(now, index, &status, send);
        }
    }

    fn maintain(&mut self, now: Micros, index: usize, status: &SlotStatus, send: &mut Send<'_>) {
        let exchange = &mut self.exchanges[index];
        let is_initiator = status.own.initiates_with(&status.peer);
        let message = match &exchange.stage {
            Stage::Idle if is_initiator => {
                if status.needs_session || now >= exchange.rekey_at {
                    self.defer(index, Stage::Wanted);
                }
                return;
            }
            _ if now < exchange.retry_at => return,
            Stage::Initiated {
                parameters,
                initiation,
                response: None,
                ..
            } => Handshake::Initiation {
                cluster: parameters.key.cluster,
                number: parameters.number,
                held: parameters.held,
                noise: *initiation,
            },
            Stage::Idle | Stage::Responded(_) if status.needs_session => Handshake::Request {},
            _ => return,
        };
        exchange.retry_at = now.after(RETRY_INTERVAL);
        send(status.peer.party, message);
    }

    #[cold]
    fn on_message(
        &mut self,
        now: Micros,
        index: usize,
        status: &SlotStatus,
        message: &Handshake,
        send: &mut Send<'_>,
    ) {
        let is_initiator = status.own.initiates_with(&status.peer);
        let exchange = &mut self.exchanges[index];
        match (message, &mut exchange.stage) {
            (Handshake::Request {}, Stage::Idle) => exchange.rekey_at = now,
            (&Handshake::Response { number, noise }, Stage::Initiated { response, .. })
                if number == exchange.number =>
            {
                *response = Some(noise);
                self.waiting |= 1 << index;
            }
            (&Handshake::Initiation { number, .. }, &mut Stage::Responded(noise))
                if number == exchange.number =>
            {
                send(status.peer.party, Handshake::Response { number, noise });
            }
            (
                &Handshake::Initiation {
                    cluster,
                    number,
                    held,
                    noise,
                },
                _,
            ) if !is_initiator && number > exchange.number => {
                if let Some(key) = self.key(cluster) {
                    let parameters = Parameters {
                        key,
                        number,
                        held,
                        initiator: status.peer,
                        responder: status.own,
                    };
                    self.exchanges[index].number = number;
                    self.defer(index, Stage::Received(parameters, noise));
                }
            }
            _ => {}
        }
    }

    fn key(&self, cluster: u32) -> Option<FrameKey> {
        let mut keys = self.keys.iter().flatten();
        keys.find(|key| key.cluster == cluster).copied()
    }

    fn defer(&mut self, index: usize, stage: Stage) {
        self.exchanges[index].stage = stage;
        self.waiting |= 1 << index;
    }

    /// Whether [`step`](Self::step) has work.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.waiting != 0 || self.keeps_spare && self.spare.is_none()
    }

    /// Does at most one scalar multiplication. Boards come before tools.
    #[cold]
    #[inline(never)]
    pub fn step(&mut self, now: Micros, keyring: &Keyring, send: &mut Send<'_>) {
        let index = self.waiting.trailing_zeros() as usize;
        let stage = self.exchanges.get(index).map(|it| &it.stage);
        if self.spare.is_none() && !matches!(stage, Some(Stage::Initiated { .. })) {
            self.spare = Some(Ephemeral::draw(&mut self.seed));
            if !matches!(stage, Some(Stage::Wanted)) {
                return;
            }
        }
        let Some(exchange) = self.exchanges.get_mut(index) else {
            return;
        };
        self.waiting &= !(1 << index);
        let Some(status) = keyring.status(index) else {
            return;
        };
        match core::mem::replace(&mut exchange.stage, Stage::Idle) {
            Stage::Wanted => {
                if let Some(stage) = self.initiate(index, &status) {
                    self.exchanges[index].stage = stage;
                    self.exchanges[index].rekey_at = now.after(REKEY_INTERVAL);
                    self.maintain(now, index, &status, send);
                }
            }
            Stage::Initiated {
                parameters,
                own,
                response: Some(response),
                ..
            } => match parameters.finish(&own, &response) {
                Some(keys) => keyring.install(index, parameters.number, keys, None),
                None => exchange.rekey_at = now,
            },
            Stage::Received(parameters, initiation) => {
                let own = self.spare.take();
                // This fails if it was meant for an earlier incarnation. The initiator starts again when it hears
                // this one.
                if let Some((noise, keys)) = own.and_then(|it| parameters.respond(&it, &initiation))
                {
                    let number = parameters.number;
                    keyring.install(index, number, keys, Some(parameters.held));
                    exchange.stage = Stage::Responded(noise);
                    send(status.peer.party, Handshake::Response { number, noise });
                }
            }
            other => exchange.stage = other,
        }
    }

    fn initiate(&mut self, index: usize, status: &SlotStatus) -> Option<Stage> {
        let (key, own) = (self.key(self.exchanges[index].cluster)?, self.spare.take()?);
        // The key ID has to differ from that of the session which stays.
        let is_taken = self.initiations.wrapping_add(1) as u16 == status.held as u16;
        self.initiations = self.initiations.checked_add(1 + u32::from(is_taken))?;
        let parameters = Parameters {
            key,
            number: self.initiations,
            held: status.held,
            initiator: status.own,
            responder: status.peer,
        };
        let exchange = &mut self.exchanges[index];
        (exchange.number, exchange.retry_at) = (parameters.number, Micros(0));
        Some(Stage::Initiated {
            initiation: parameters.initiate(&own),
            parameters,
            own,
            response: None,
        })
    }
}
