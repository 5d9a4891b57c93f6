//! A frame: header, body, tag. Its checks are in the order of their cost, so that a stranger's frame costs little.

use crate::ids::{BoardId, Incarnation};
use crate::limits::{BOARDS_MAX, MAX_FRAME};
use crate::wire::auth::TAG;

/// The first bytes of every frame.
pub const MAGIC: [u8; 2] = *b"He";
/// The first bytes of an [encrypted](crate::encryption) one.
pub(crate) const SEALED_MAGIC: [u8; 2] = *b"Hx";
/// The protocol version. Parties of different versions only tell each other theirs, so the header, the tag and
/// [`Hello`](super::message::Hello) are the same in all.
pub const VERSION: u8 = 10;
/// Bytes before the body.
pub const HEADER: usize = 28;
/// The kind of a service message.
pub const KIND_SERVICE_MESSAGE: u8 = 18;
/// The largest body in bytes.
pub const MAX_BODY: usize = MAX_FRAME - HEADER - TAG;
/// The destination that means every board.
pub const ALL: u8 = 64;
/// Operators have numbers from here to 255.
pub const FIRST_OPERATOR: u8 = 128;

/// Where the header's fields begin.
pub(crate) mod offset {
    pub const VERSION: usize = 2;
    pub const KIND: usize = 3;
    pub const CLUSTER: usize = 4;
    pub const SENDER: usize = 8;
    pub const RECIPIENT: usize = 9;
    /// A sealed frame has its key ID here.
    pub const LENGTH: usize = 10;
    /// A sealed frame has its counter in the first half.
    pub const INCARNATION: usize = 12;
    pub const SEQUENCE: usize = 20;
}

const _: () = assert!(BOARDS_MAX <= ALL as usize && ALL < FIRST_OPERATOR);

/// Who sends or receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Party {
    /// A board or a witness.
    Board(BoardId),
    /// An operator's tool, with a number from [`FIRST_OPERATOR`] that it chose at random.
    Operator(u8),
}

impl Party {
    /// As a byte of the header.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Board(board) => board.0,
            Self::Operator(number) => number,
        }
    }

    /// From a byte of the header.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            0..ALL => Some(Self::Board(BoardId(number))),
            FIRST_OPERATOR.. => Some(Self::Operator(number)),
            _ => None,
        }
    }
}

/// Where a frame goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Recipient {
    /// Every board: multicast.
    All,
    /// One board or operator.
    One(Party),
}

impl Recipient {
    fn number(self) -> u8 {
        match self {
            Self::All => ALL,
            Self::One(party) => party.number(),
        }
    }
}

/// Why bytes are no frame for this receiver. Each has a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Too short, too long, or not ours at all.
    Noise,
    /// A version that this code does not speak.
    Version(u8),
    /// Another cluster's.
    Stranger,
    /// No such sender, or not for this receiver.
    Address,
}

/// A frame's header, and where its parts are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View<'a> {
    /// The kind of message.
    pub kind: u8,
    /// Who says that it sent it; true only after the tag was checked.
    pub sender: Party,
    /// For whom.
    pub recipient: Recipient,
    /// The sender's life.
    pub incarnation: Incarnation,
    /// The sender's number for this frame.
    pub sequence: u64,
    /// The message.
    pub body: &'a [u8],
    /// All that the tag covers.
    pub covered: &'a [u8],
    /// The tag.
    pub tag: &'a [u8; TAG],
}

/// Looks at `bytes` as a frame of this version and of the cluster `cluster`.
///
/// # Errors
/// The first [`Refusal`] that applies, cheapest first. The tag is not checked here.
#[inline]
pub fn view(bytes: &[u8], cluster: u32) -> Result<View<'_>, Refusal> {
    view_of_version(VERSION, bytes, cluster)
}

/// Like [`view`], for a frame of any one `version`. Only today's has a body that can be read.
///
/// # Errors
/// As [`view`].
#[inline]
pub fn view_of_version(version: u8, bytes: &[u8], cluster: u32) -> Result<View<'_>, Refusal> {
    let (header, _) = bytes.split_first_chunk::<HEADER>().ok_or(Refusal::Noise)?;
    let (covered, tag) = bytes.split_last_chunk::<TAG>().ok_or(Refusal::Noise)?;
    if header[..2] != MAGIC {
        return Err(Refusal::Noise);
    }
    if header[offset::VERSION] != version {
        return Err(Refusal::Version(header[offset::VERSION]));
    }
    if header[offset::CLUSTER..offset::SENDER] != cluster.to_le_bytes() {
        return Err(Refusal::Stranger);
    }
    let body = covered.get(HEADER..).ok_or(Refusal::Noise)?;
    if body.len() > MAX_BODY
        || body.len()
            != usize::from(u16::from_le_bytes([
                header[offset::LENGTH],
                header[offset::LENGTH + 1],
            ]))
    {
        return Err(Refusal::Noise);
    }
    let sender = Party::from_number(header[offset::SENDER]).ok_or(Refusal::Address)?;
    let recipient = match header[offset::RECIPIENT] {
        ALL => Recipient::All,
        number => Recipient::One(Party::from_number(number).ok_or(Refusal::Address)?),
    };
    let word = |at: usize| {
        let mut word = [0; 8];
        word.copy_from_slice(&header[at..at + 8]);
        u64::from_le_bytes(word)
    };
    let (incarnation, sequence) = (
        Incarnation(word(offset::INCARNATION)),
        word(offset::SEQUENCE),
    );
    if incarnation.0 == 0 || sequence == 0 {
        return Err(Refusal::Noise);
    }
    Ok(View {
        kind: header[offset::KIND],
        sender,
        recipient,
        incarnation,
        sequence,
        body,
        covered,
        tag,
    })
}

/// The incarnation and sequence number in a frame's header, unchecked.
pub(crate) fn origin(frame: &[u8]) -> Option<(Incarnation, u64)> {
    let word = |at: usize| Some(u64::from_le_bytes(*frame.get(at..)?.first_chunk::<8>()?));
    Some((
        Incarnation(word(offset::INCARNATION)?),
        word(offset::SEQUENCE)?,
    ))
}

/// Whether a frame is, or says that it is, a service message, which is long, and which nobody relies on.
#[must_use]
pub fn is_service_message(frame: &[u8]) -> bool {
    frame.get(offset::KIND) == Some(&KIND_SERVICE_MESSAGE)
}

/// Whether a frame that this board has made is for one board or witness.
#[must_use]
pub fn is_for_board(frame: &[u8]) -> bool {
    let recipient = frame
        .get(offset::RECIPIENT)
        .copied()
        .and_then(Party::from_number);
    matches!(recipient, Some(Party::Board(_)))
}

/// What a header says, for [`seal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Which cluster.
    pub cluster: u32,
    /// The kind of message.
    pub kind: u8,
    /// From whom.
    pub sender: Party,
    /// For whom.
    pub recipient: Recipient,
    /// The sender's life.
    pub incarnation: Incarnation,
    /// The number of this frame in that life, never used before.
    pub sequence: u64,
}

/// Completes the frame whose body of `body` bytes stands in `buffer` from [`HEADER`] on: writes the header before and
/// the tag, which `tag` makes, behind it. Returns the whole length.
pub fn seal(
    buffer: &mut [u8; MAX_FRAME],
    body: usize,
    envelope: &Envelope,
    tag: impl FnOnce(&[u8]) -> [u8; TAG],
) -> usize {
    let body = body.min(MAX_BODY);
    let covered = HEADER + body;
    buffer[..2].copy_from_slice(&MAGIC);
    buffer[offset::VERSION] = VERSION;
    buffer[offset::KIND] = envelope.kind;
    buffer[offset::CLUSTER..offset::SENDER].copy_from_slice(&envelope.cluster.to_le_bytes());
    buffer[offset::SENDER] = envelope.sender.number();
    buffer[offset::RECIPIENT] = envelope.recipient.number();
    // MAX_BODY is far below 65,536.
    buffer[offset::LENGTH..offset::INCARNATION].copy_from_slice(&(body as u16).to_le_bytes());
    buffer[offset::INCARNATION..offset::SEQUENCE]
        .copy_from_slice(&envelope.incarnation.0.to_le_bytes());
    buffer[offset::SEQUENCE..HEADER].copy_from_slice(&envelope.sequence.to_le_bytes());
    let made = tag(&buffer[..covered]);
    buffer[covered..covered + TAG].copy_from_slice(&made);
    covered + TAG
}
