//! Seals and opens the frames of [streams](crate::bulk). A sealed frame is as long as one in the clear.

use unaligned::{PAIR_BYTES, load, store};
use vector::aead;

use super::keyring::{Keyring, Lookup, Protection, Ticket};
use super::noise::nonce;
use super::peer::Support;
use crate::bulk::CHUNK;
use crate::bulk::frame::{
    Addressee, Body, HEADER, MAX_FRAME, SEALED_VERSION, StreamKey, header_words,
};
use crate::wire::auth::TAG;
use crate::wire::frame::Party;

/// The associated data: the header, and the stream's own key, which is not sent.
#[inline(always)]
fn associated(key: &StreamKey, header: &[u8; HEADER]) -> [u8; HEADER + PAIR_BYTES] {
    let mut bytes = [0; _];
    store(&mut bytes, load(header));
    store(&mut bytes[PAIR_BYTES..], load(&header[PAIR_BYTES..]));
    store(&mut bytes[HEADER..], key.binding());
    bytes
}

/// A stream's frame that may be sent.
pub struct StreamFrame<'a> {
    key: &'a StreamKey,
    body: &'a Body<'a>,
    /// `None` for a frame in the clear.
    ticket: Option<Ticket>,
}

impl StreamFrame<'_> {
    /// Whether it is encrypted.
    #[must_use]
    #[inline(always)]
    pub fn is_sealed(&self) -> bool {
        self.ticket.is_some()
    }

    /// Encodes the frame at the start of `to`, and returns its length.
    ///
    /// # Panics
    /// Like [`StreamKey::write`].
    #[inline(always)]
    pub fn write(self, to: &mut [u8; MAX_FRAME]) -> usize {
        match &self.ticket {
            None => self.key.write(self.body, to),
            Some(ticket) => seal(self.key, ticket, self.body, to),
        }
    }
}

impl Keyring {
    /// Decides whether a stream's frame is encrypted, which it is if either end wants that. Returns `None` if it has to
    /// be, and there is no session with the [addressee](StreamKey::to).
    #[inline(always)]
    pub fn prepare_stream<'a>(
        &self,
        key: &'a StreamKey,
        body: &'a Body<'a>,
    ) -> Option<StreamFrame<'a>> {
        if self.has_sealed_streams() {
            return self.prepare_for(key.addressee(), Support::Streams, key, body);
        }
        let ticket = None;
        Some(StreamFrame { key, body, ticket })
    }

    /// Like [`prepare_stream`](Self::prepare_stream), but encrypts if either end supports at least `least`.
    #[inline(never)]
    pub(super) fn prepare_for<'a>(
        &self,
        addressee: Addressee,
        least: Support,
        key: &'a StreamKey,
        body: &'a Body<'a>,
    ) -> Option<StreamFrame<'a>> {
        let lookup = match addressee {
            Addressee::Nobody => None,
            Addressee::Board(board) => Some(Lookup::Party(Party::Board(board))),
            Addressee::Tool(incarnation) => Some(Lookup::Incarnation(incarnation)),
        };
        let ticket = match body.secret_fields().map(|_| self.protect(lookup, least)) {
            None | Some(Protection::Clear) => None,
            Some(Protection::Sealed(ticket)) => Some(ticket),
            Some(Protection::Withheld) => return None,
        };
        Some(StreamFrame { key, body, ticket })
    }
}

#[inline(never)]
fn seal(key: &StreamKey, ticket: &Ticket, body: &Body<'_>, to: &mut [u8; MAX_FRAME]) -> usize {
    let fields = body.secret_fields().expect("only those get a ticket");
    let (name, part) = (key.name(), fields.part);
    let first = u64::from(SEALED_VERSION)
        | u64::from(fields.kind) << 8
        | u64::from(name.guest.0) << 16
        | u64::from(ticket.sender) << 32
        | u64::from(part.index & 0xf | part.count << 4) << 40
        | u64::from(ticket.key_id) << 48;
    let last = u64::from(fields.number) | u64::from(ticket.counter) << 32;
    let (header, rest) = to.split_first_chunk_mut().expect("a frame has a header");
    store(header, [first, name.epoch.0]);
    store(&mut header[PAIR_BYTES..], [name.id.0, last]);
    let (ciphertext, tag) = rest[..fields.bytes.len() + TAG].split_at_mut(fields.bytes.len());
    let (nonce, associated) = (nonce(ticket.counter.into()), associated(key, header));
    let made = aead::seal(&ticket.key, &nonce, &associated, fields.bytes, ciphertext);
    store(tag, load(&made));
    HEADER + fields.bytes.len() + TAG
}

/// The buffer into which a stream's frame is decrypted. It is cleared only when the first sealed frame comes, so one
/// should serve a whole batch.
#[derive(Default)]
pub struct Plaintext(Option<[u8; CHUNK]>);

impl Plaintext {
    /// Creates an unused buffer.
    #[must_use]
    #[inline(always)]
    pub const fn new() -> Self {
        Self(None)
    }

    /// Like [`StreamKey::read`], but also opens a sealed frame if there is a `keyring`.
    #[inline(always)]
    pub fn read<'a>(
        &'a mut self,
        keyring: Option<&Keyring>,
        key: &StreamKey,
        frame: &'a [u8],
    ) -> Option<Body<'a>> {
        match frame.first() {
            Some(&SEALED_VERSION) => self.open(keyring?, key, frame),
            _ => key.read(frame),
        }
    }

    #[inline(never)]
    fn open(&mut self, keyring: &Keyring, key: &StreamKey, frame: &[u8]) -> Option<Body<'_>> {
        let (header, rest) = frame.split_first_chunk()?;
        let (ciphertext, tag) = rest.split_last_chunk()?;
        let ([first, epoch, id, last], name) = (header_words(header), key.name());
        if ((first >> 16) as u16, epoch, id) != (name.guest.0, name.epoch.0, name.id.0) {
            return None;
        }
        let [_, kind, _, _, sender, part, ..] = first.to_le_bytes();
        #[expect(
            clippy::unnecessary_lazy_evaluations,
            reason = "the buffer is to be zeroed once, not for every frame"
        )]
        let plaintext = self.0.get_or_insert_with(|| [0; _]);
        let plaintext = plaintext.get_mut(..ciphertext.len())?;
        let associated = associated(key, header);
        keyring.open(
            Party::from_number(sender)?,
            ((first >> 48) as u16, (last >> 32) as u32),
            &mut |key, nonce| aead::open(key, nonce, &associated, ciphertext, tag, plaintext),
        )?;
        Body::decode(kind, last as u32, [part & 0xf, part >> 4], plaintext)
    }
}
