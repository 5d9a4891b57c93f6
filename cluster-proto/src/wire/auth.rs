//! Who may speak: a keyed tag over every frame.
//!
//! From the cluster's 256-bit key HChaCha20 derives one key per life of a sender, once; a frame's tag is SipHash-2-4
//! with 128 bits of output under that key. Both are pseudo-random functions: unlike with a one-time authenticator,
//! nothing is lost should two lives ever draw the same incarnation. The tag needs no handshake, so it also covers
//! heartbeats and the handshakes of [encryption](crate::encryption).

use core::hash::Hasher;

use chacha20::{Key, R20, hchacha};
use siphasher::sip128::{Hasher128, SipHasher24};

use crate::ids::{Era, GuestId, Incarnation, MigrationId};

/// Bytes of a tag.
pub const TAG: usize = 16;

/// The key of one life of one sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct IncarnationKey(pub [u8; 16]);

/// Byte 1 of what a cluster's tag is derived from; zero is for lives.
const TAG_USE: u8 = 1;
/// Byte 1 of what the key of an era's moves is derived from, and of what the secret of their
/// [digest](crate::bulk::digest) is.
const MIGRATION_USE: u8 = 2;
const DIGEST_USE: u8 = 3;
/// Byte 1 of what the key is derived from under which boards' cards are written over the network.
const CARD_USE: u8 = 4;
/// Byte 1 of what the handshakes' pre-shared key is derived from.
const HANDSHAKE_USE: u8 = 5;

/// The 32 bits that name a cluster in every frame's header ([`super::frame::Envelope::cluster`]), from its key and its
/// name. Who sees them learns nothing of the key: they are a part of a pseudo-random function's output under a key that
/// serves nothing else.
#[must_use]
pub fn cluster_tag(key: &[u8; 32], name: &str) -> u32 {
    let mut input = [0; 16];
    input[1] = TAG_USE;
    let [a, b, c, d, ..] = tag(&derive(key, &input), name.as_bytes());
    u32::from_le_bytes([a, b, c, d])
}

/// The key under which a move's bulk stream is authentic, from the cluster's. Names of moves begin anew with each
/// [`Era`], so that its nonce is a part of it.
#[must_use]
pub fn migration_key(key: &[u8; 32], era: Era, guest: GuestId, id: MigrationId) -> IncarnationKey {
    let mut input = [0; 16];
    input[1] = MIGRATION_USE;
    input[8..].copy_from_slice(&era.nonce.to_le_bytes());
    let of_era = derived(key, &input);
    let mut input = [0; 16];
    input[..2].copy_from_slice(&guest.0.to_le_bytes());
    input[8..].copy_from_slice(&id.0.to_le_bytes());
    derive(&of_era, &input)
}

/// The words numbered from `4 * at` on of the secret of a cluster's digests.
#[must_use]
pub fn digest_words(key: &[u8; 32], at: u16) -> [u64; 4] {
    let mut input = [0; 16];
    input[1] = DIGEST_USE;
    input[2..4].copy_from_slice(&at.to_le_bytes());
    let derived = derived(key, &input);
    let (words, _) = derived.as_chunks::<8>();
    core::array::from_fn(|at| u64::from_le_bytes(words[at]))
}

/// The key of what is brought to boards' cards, from the cluster's.
#[must_use]
pub fn card_key(key: &[u8; 32]) -> [u8; 32] {
    let mut input = [0; 16];
    input[1] = CARD_USE;
    derived(key, &input)
}

/// The pre-shared key of [encryption](crate::encryption)'s handshakes, from the cluster's.
pub(crate) fn handshake_key(key: &[u8; 32]) -> [u8; 32] {
    let mut input = [0; 16];
    input[1] = HANDSHAKE_USE;
    derived(key, &input)
}

fn derived(key: &[u8; 32], input: &[u8; 16]) -> [u8; 32] {
    hchacha::<R20>(&Key::from(*key), &(*input).into()).into()
}

fn derive(key: &[u8; 32], input: &[u8; 16]) -> IncarnationKey {
    let mut own = IncarnationKey::default();
    own.0.copy_from_slice(&derived(key, input)[..16]);
    own
}

/// The tag of `bytes`.
#[must_use]
#[inline]
pub fn tag(life: &IncarnationKey, bytes: &[u8]) -> [u8; TAG] {
    let mut hasher = SipHasher24::new_with_key(&life.0);
    hasher.write(bytes);
    hasher.finish128().as_bytes()
}

/// Whether `its` is the tag of `bytes`; takes the same time wherever they differ.
#[must_use]
pub fn is_tag(life: &IncarnationKey, bytes: &[u8], its: &[u8; TAG]) -> bool {
    constant_time_eq(&tag(life, bytes), its)
}

fn constant_time_eq(right: &[u8; TAG], its: &[u8; TAG]) -> bool {
    let differences = u128::from_ne_bytes(*right) ^ u128::from_ne_bytes(*its);
    core::hint::black_box(differences) == 0
}

/// Makes and checks tags. There is one for boards; a simulation may bring a cheaper one, since what it tests is not the
/// cipher.
pub trait Authenticator: Clone {
    /// One without a key, which a node holds until it boots.
    const BLANK: Self;

    /// Takes the cluster's key.
    fn set_key(&mut self, key: &[u8; 32]);

    /// The key of a life of a sender.
    fn life(&self, sender: u8, incarnation: Incarnation) -> IncarnationKey;

    /// The tag of a frame's bytes, its header with the sequence number among them.
    fn tag(&self, life: &IncarnationKey, bytes: &[u8]) -> [u8; TAG];

    /// Whether `tag` is the tag of `bytes`; takes the same time wherever they differ.
    fn check(&self, life: &IncarnationKey, bytes: &[u8], tag: &[u8; TAG]) -> bool {
        constant_time_eq(&self.tag(life, bytes), tag)
    }
}

/// The authenticator of boards, witnesses and operators.
#[derive(Clone)]
pub struct ClusterKey {
    key: [u8; 32],
}

impl ClusterKey {
    /// From the 256-bit key of the boot package.
    #[must_use]
    pub fn new(key: &[u8; 32]) -> Self {
        Self { key: *key }
    }
}

impl core::fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("ClusterKey(..)")
    }
}

impl Authenticator for ClusterKey {
    const BLANK: Self = Self { key: [0; 32] };

    fn set_key(&mut self, key: &[u8; 32]) {
        self.key = *key;
    }

    fn life(&self, sender: u8, incarnation: Incarnation) -> IncarnationKey {
        let mut input = [0; 16];
        input[0] = sender;
        input[8..].copy_from_slice(&incarnation.0.to_le_bytes());
        derive(&self.key, &input)
    }

    #[inline]
    fn tag(&self, life: &IncarnationKey, bytes: &[u8]) -> [u8; TAG] {
        tag(life, bytes)
    }
}

/// A cluster's key, and the tag of frames under it ([`cluster_tag`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameKey {
    /// The key.
    pub key: [u8; 32],
    /// The tag.
    pub cluster: u32,
}

impl FrameKey {
    /// The key of the cluster with this name.
    #[must_use]
    pub fn new(key: [u8; 32], cluster_name: &str) -> Self {
        Self {
            cluster: cluster_tag(&key, cluster_name),
            key,
        }
    }
}
