//! Seals and opens the protocol's frames. The header stays readable, and the rest is encrypted with its tag.

use vector::aead;

use super::keyring::{Keyring, Lookup, Protection};
use super::noise::nonce;
use super::peer::Support;
use crate::limits::MAX_FRAME;
use crate::wire::auth::TAG;
use crate::wire::frame::{HEADER, MAGIC, Party, Recipient, SEALED_MAGIC};
use crate::wire::message::has_secrets;

/// What follows the ciphertext: the counter and the tag.
const TRAILER: usize = size_of::<u32>() + TAG;
/// The longest sealed frame, in bytes. Its packet fits an MTU of 1,450.
pub const MAX_SEALED_FRAME: usize = MAX_FRAME + TRAILER;
/// Offsets in the header.
const KIND: usize = 3;
const SENDER: usize = 8;
const LENGTH: usize = 10;

/// Whether a datagram says that it is an encrypted frame of the protocol.
#[must_use]
pub fn is_sealed(datagram: &[u8]) -> bool {
    datagram.starts_with(&SEALED_MAGIC)
}

/// The sender and the cluster tag that a frame names, sealed or not. Nothing is checked.
pub(crate) fn sender_of(datagram: &[u8]) -> Option<(Party, u32)> {
    let &[_, _, _, _, a, b, c, d, sender] = datagram.first_chunk::<{ SENDER + 1 }>()?;
    let cluster = u32::from_le_bytes([a, b, c, d]);
    Some((Party::from_number(sender)?, cluster))
}

/// What to send in place of a frame.
pub(crate) enum Prepared {
    /// The frame itself.
    Clear,
    /// So many bytes of the buffer.
    Sealed(usize),
    /// Nothing.
    Withheld,
}

/// A buffer that is cleared only when it is needed.
type LazyBuffer = Option<[u8; MAX_SEALED_FRAME]>;

impl Keyring {
    /// Seals one of this party's frames into `buffer`, if it has secrets and `to` can read it then.
    #[inline(never)]
    pub(crate) fn prepare(&self, to: Recipient, frame: &[u8], buffer: &mut LazyBuffer) -> Prepared {
        if !has_secrets(frame[KIND]) {
            return Prepared::Clear;
        }
        let ticket = match self.protect(to.party().map(Lookup::Party), Support::Messages) {
            Protection::Clear => return Prepared::Clear,
            Protection::Withheld => return Prepared::Withheld,
            Protection::Sealed(ticket) => ticket,
        };
        let sealed = &mut buffer.get_or_insert([0; _])[..frame.len() + TRAILER];
        let (header, rest) = sealed.split_at_mut(HEADER);
        header.copy_from_slice(&frame[..HEADER]);
        header[..SEALED_MAGIC.len()].copy_from_slice(&SEALED_MAGIC);
        header[LENGTH..][..size_of::<u16>()].copy_from_slice(&ticket.key_id.to_le_bytes());
        let (ciphertext, trailer) = rest.split_at_mut(frame.len() - HEADER);
        let (counter, tag) = trailer.split_at_mut(size_of::<u32>());
        counter.copy_from_slice(&ticket.counter.to_le_bytes());
        let (key, nonce) = (&ticket.key, &nonce(ticket.counter.into()));
        tag.copy_from_slice(&aead::seal(
            key,
            nonce,
            header,
            &frame[HEADER..],
            ciphertext,
        ));
        Prepared::Sealed(frame.len() + TRAILER)
    }

    /// Returns the frame in a [sealed](is_sealed) datagram; `None` if no session opens it. The frame has yet to be
    /// checked like any other.
    #[inline(never)]
    pub fn open_frame<'a>(
        &self,
        datagram: &[u8],
        buffer: &'a mut [u8; MAX_FRAME],
    ) -> Option<&'a [u8]> {
        let (header, rest) = datagram.split_first_chunk::<HEADER>()?;
        let (rest, tag) = rest.split_last_chunk()?;
        let (ciphertext, counter) = rest.split_last_chunk()?;
        let body_length = ciphertext.len().checked_sub(TAG)?;
        let frame = buffer.get_mut(..HEADER + ciphertext.len())?;
        let (clear_header, plaintext) = frame.split_at_mut(HEADER);
        let key_id = u16::from_le_bytes([header[LENGTH], header[LENGTH + 1]]);
        let sender = self.open(
            Party::from_number(header[SENDER])?,
            (key_id, u32::from_le_bytes(*counter)),
            &mut |key, nonce| aead::open(key, nonce, header, ciphertext, tag, plaintext),
        )?;
        if let Party::Operator(_) = sender.party {
            self.touch(&sender);
        }
        clear_header.copy_from_slice(header);
        clear_header[..MAGIC.len()].copy_from_slice(&MAGIC);
        // The buffer has bounded the length.
        let length = (body_length as u16).to_le_bytes();
        clear_header[LENGTH..][..length.len()].copy_from_slice(&length);
        Some(frame)
    }
}
