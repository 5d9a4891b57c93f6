//! `Noise_NNpsk0_25519_ChaChaPoly_SHA256`, by the crate `noise-protocol`.
//!
//! Each function here does at most one scalar multiplication, which takes about half a million instructions. None keeps
//! state: the initiator hashes its first message again when the answer comes.

use curve25519_dalek::MontgomeryPoint;
use curve25519_dalek::constants::X25519_BASEPOINT;
use noise_protocol::patterns::noise_nn_psk0;
use noise_protocol::{Cipher, DH, HandshakeState, Hash};
use sha2::Digest as _;
use vector::aead::{self, Key, Nonce};

use super::peer::{Peer, Seed};
use crate::wire::auth::{
    Authenticator as _, ClusterKey, FrameKey, IncarnationKey, TAG, handshake_key,
};
use crate::wire::codec::{Wire as _, Writer};
use crate::wire::message::NoiseMessage;

const KEY_BYTES: usize = size_of::<Key>();
/// The start of the prologue.
const LABEL: [u8; 8] = *b"hearth 1";
const PROLOGUE_BYTES: usize = LABEL.len() + 3 * size_of::<u32>() + 2 * (1 + size_of::<u64>());

/// Noise's nonce for a counter.
#[inline]
pub fn nonce(counter: u64) -> Nonce {
    let mut nonce = [0; _];
    nonce[size_of::<u32>()..].copy_from_slice(&counter.to_le_bytes());
    nonce
}

/// An X25519 key for one handshake: the secret half, and then the public one.
pub struct Ephemeral([u8; 2 * KEY_BYTES]);

impl Ephemeral {
    /// Draws a key, and replaces `seed`, so that the key cannot be computed from it afterwards.
    pub fn draw(seed: &mut Seed) -> Self {
        let derive = |purpose: u8| -> Key {
            let hash = sha2::Sha256::new_with_prefix([purpose]);
            hash.chain_update(&seed[..]).finalize().into()
        };
        let secret = derive(0);
        *seed = derive(1);
        let mut pair = [0; _];
        pair[..KEY_BYTES].copy_from_slice(&secret);
        pair[KEY_BYTES..].copy_from_slice(X25519_BASEPOINT.mul_clamped(secret).as_bytes());
        Self(pair)
    }
}

/// The keys that a handshake yields, as one side uses them.
pub struct SessionKeys {
    pub send: Key,
    pub receive: Key,
    pub origin: Origin,
}

/// The cluster key that a session was made with.
#[derive(Clone, Copy, Default)]
pub struct Origin {
    /// Its tag.
    pub cluster: u32,
    /// The key of the peer's frames under it.
    pub frame_key: IncarnationKey,
}

/// What both sides of a handshake must agree on.
#[derive(Clone, Copy)]
pub struct Parameters {
    pub key: FrameKey,
    /// The number of the new session.
    pub number: u32,
    /// The number of the session that the initiator is using; zero for none.
    pub held: u32,
    pub initiator: Peer,
    pub responder: Peer,
}

type State = HandshakeState<X25519, ChaChaPoly, Sha256>;

impl Parameters {
    #[inline(never)]
    fn start(&self, is_initiator: bool, own: &Ephemeral) -> State {
        let mut prologue = [0; PROLOGUE_BYTES];
        let to = &mut Writer::new(&mut prologue);
        let mut written = to.put(&LABEL);
        for number in [self.key.cluster, self.number, self.held] {
            written = written.and(number.put(to));
        }
        for peer in [self.initiator, self.responder] {
            written = written.and(peer.party.number().put(to));
            written = written.and(peer.incarnation.put(to));
        }
        assert!(written.is_ok() && to.used() == PROLOGUE_BYTES);
        let (pattern, own) = (noise_nn_psk0(), Some(own.0));
        let mut state = State::new(pattern, is_initiator, prologue, None, own, None, None);
        state.push_psk(&handshake_key(&self.key.key));
        state
    }

    /// The first message.
    pub fn initiate(&self, own: &Ephemeral) -> NoiseMessage {
        write(&mut self.start(true, own)).expect("the first message needs no shared secret")
    }

    /// The second message and the responder's keys; `None` if `initiation` is not for these parameters.
    pub fn respond(
        &self,
        own: &Ephemeral,
        initiation: &NoiseMessage,
    ) -> Option<(NoiseMessage, SessionKeys)> {
        let mut state = self.start(false, own);
        state.read_message(initiation, &mut []).ok()?;
        let response = write(&mut state)?;
        let [receive, send] = split(&state);
        Some((response, self.session(send, receive, &self.initiator)))
    }

    /// The initiator's keys; `None` if `response` does not answer the first message that `own` has made.
    pub fn finish(&self, own: &Ephemeral, response: &NoiseMessage) -> Option<SessionKeys> {
        let mut state = self.start(true, own);
        write(&mut state)?;
        state.read_message(response, &mut []).ok()?;
        let [send, receive] = split(&state);
        Some(self.session(send, receive, &self.responder))
    }

    fn session(&self, send: Key, receive: Key, peer: &Peer) -> SessionKeys {
        let origin = Origin {
            cluster: self.key.cluster,
            frame_key: ClusterKey::new(&self.key.key).life(peer.party.number(), peer.incarnation),
        };
        SessionKeys {
            send,
            receive,
            origin,
        }
    }
}

#[inline(never)]
fn write(state: &mut State) -> Option<NoiseMessage> {
    let mut message = [0; _];
    state.write_message(&[], &mut message).ok()?;
    Some(message)
}

/// The keys from the initiator and to it.
#[inline(never)]
fn split(state: &State) -> [Key; 2] {
    let (from, to) = state.get_ciphers();
    [from.extract().0, to.extract().0]
}

enum X25519 {}

impl DH for X25519 {
    /// As in [`Ephemeral`].
    type Key = [u8; 2 * KEY_BYTES];
    type Pubkey = Key;
    type Output = Key;

    fn name() -> &'static str {
        "25519"
    }

    fn genkey() -> Self::Key {
        unreachable!("each handshake is given its key")
    }

    fn pubkey(pair: &Self::Key) -> Key {
        *pair.last_chunk().expect("half of the pair")
    }

    fn dh(pair: &Self::Key, public: &Key) -> Result<Key, ()> {
        let secret = *pair.first_chunk().expect("half of the pair");
        let shared = MontgomeryPoint(*public).mul_clamped(secret);
        // A point of low order would leave the session to the pre-shared key alone. The comparison takes constant time.
        (shared != MontgomeryPoint([0; _]))
            .then_some(shared.0)
            .ok_or(())
    }
}

enum ChaChaPoly {}

impl Cipher for ChaChaPoly {
    type Key = Key;

    fn name() -> &'static str {
        "ChaChaPoly"
    }

    fn encrypt(key: &Key, counter: u64, associated: &[u8], plaintext: &[u8], out: &mut [u8]) {
        let (to, tag) = out.split_last_chunk_mut::<TAG>().expect("space for a tag");
        *tag = aead::seal(key, &nonce(counter), associated, plaintext, to);
    }

    fn decrypt(
        key: &Key,
        counter: u64,
        associated: &[u8],
        sealed: &[u8],
        out: &mut [u8],
    ) -> Result<(), ()> {
        let (ciphertext, tag) = sealed.split_last_chunk().ok_or(())?;
        aead::open(key, &nonce(counter), associated, ciphertext, tag, out).map_err(drop)
    }

    fn encrypt_in_place(_: &Key, _: u64, _: &[u8], _: &mut [u8], _: usize) -> usize {
        unreachable!("handshakes do not encrypt in place")
    }

    fn decrypt_in_place(_: &Key, _: u64, _: &[u8], _: &mut [u8], _: usize) -> Result<usize, ()> {
        unreachable!("handshakes do not decrypt in place")
    }
}

#[derive(Default)]
struct Sha256(sha2::Sha256);

impl Hash for Sha256 {
    type Block = [u8; 64];
    type Output = [u8; 32];

    fn name() -> &'static str {
        "SHA256"
    }

    #[inline(never)]
    fn input(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    #[inline(never)]
    fn result(&mut self) -> Self::Output {
        self.0.finalize_reset().into()
    }
}
