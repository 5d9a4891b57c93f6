//! What a party can encrypt, and how it tells the others.

use crate::ids::Incarnation;
use crate::wire::frame::{Party, View};

/// 256 secret random bits, drawn anew for each incarnation. All of its handshakes' keys come from them.
pub type Seed = [u8; 32];

/// The position of a sender's [`Support`] in its sequence numbers. No incarnation sends 2^60 frames.
const SUPPORT_SHIFT: u32 = 60;

/// What a board, witness or tool encrypts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Support {
    /// Nothing, since it has no source of random numbers.
    LacksEntropy = 0,
    /// Commands, consoles and the log; streams only if the other end wants that.
    Messages = 1,
    /// Streams as well: it has `encrypt = true`.
    Streams = 2,
}

impl Support {
    /// The support of a party. `is_required` is its `encrypt` setting.
    pub(super) fn new(has_entropy: bool, is_required: bool) -> Self {
        match (has_entropy, is_required) {
            (false, _) => Self::LacksEntropy,
            (true, false) => Self::Messages,
            (true, true) => Self::Streams,
        }
    }

    /// What the sender of a frame with this sequence number supports.
    #[must_use]
    pub fn of(sequence: u64) -> Self {
        match sequence >> SUPPORT_SHIFT {
            0 => Self::LacksEntropy,
            1 => Self::Messages,
            _ => Self::Streams,
        }
    }

    /// The number from which such a sender counts its frames.
    pub(crate) fn first_sequence(self) -> u64 {
        (self as u64) << SUPPORT_SHIFT
    }

    /// Whether it makes handshakes.
    #[must_use]
    pub fn encrypts(self) -> bool {
        self >= Self::Messages
    }
}

/// One incarnation of a board, witness or tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub party: Party,
    pub incarnation: Incarnation,
    pub support: Support,
}

impl Peer {
    /// The sender that a frame names. That is true only if the frame is authentic and fresh.
    pub fn of(frame: &View<'_>) -> Self {
        Self {
            party: frame.sender,
            incarnation: frame.incarnation,
            support: Support::of(frame.sequence),
        }
    }

    /// Whether this party begins the handshakes with `other`.
    pub(super) fn initiates_with(&self, other: &Self) -> bool {
        match (self.party, other.party) {
            (Party::Board(own), Party::Board(other)) => own < other,
            (own, _) => matches!(own, Party::Operator(_)),
        }
    }
}
