//! Seals and opens the protocol's frames. A sealed frame is as long as one in the clear, so it needs no larger MTU.
//!
//! Poly1305's tag takes the place of the frame's own. Opening gives the frame the tag that the session's peer would
//! have made with the session's cluster key, so that the node or client checks it like any other. A session therefore
//! proves no more than the key that it was made with.

use vector::aead;

use super::keyring::{Keyring, Lookup, Protection};
use super::noise::nonce;
use super::peer::Support;
use crate::limits::MAX_FRAME;
use crate::wire::auth::{self, TAG};
use crate::wire::frame::offset::{CLUSTER, INCARNATION, KIND, LENGTH, SENDER};
use crate::wire::frame::{HEADER, MAGIC, Party, Recipient, SEALED_MAGIC};
use crate::wire::message::has_secrets;

/// Whether a datagram says that it is an encrypted frame of the protocol.
#[must_use]
pub fn is_sealed(datagram: &[u8]) -> bool {
    datagram.starts_with(&SEALED_MAGIC)
}

/// The sender and the cluster tag that a frame names, sealed or not. Nothing is checked.
pub(crate) fn sender_of(datagram: &[u8]) -> Option<(Party, u32)> {
    let header = datagram.first_chunk()?;
    let cluster = u32::from_le_bytes(field(header, CLUSTER));
    Some((Party::from_number(header[SENDER])?, cluster))
}

fn field<const N: usize>(header: &[u8; HEADER], offset: usize) -> [u8; N] {
    core::array::from_fn(|index| header[offset + index])
}

fn set_field(header: &mut [u8], offset: usize, bytes: &[u8]) {
    header[offset..][..bytes.len()].copy_from_slice(bytes);
}

impl Keyring {
    /// Returns what to send in place of one of this party's frames: the frame itself, or its sealed form in `buffer`,
    /// which is cleared only when it is needed. Returns `None` if it has secrets and `to` has no session yet.
    #[inline(never)]
    pub(crate) fn prepare<'a>(
        &self,
        to: Recipient,
        frame: &'a [u8],
        buffer: &'a mut Option<[u8; MAX_FRAME]>,
    ) -> Option<&'a [u8]> {
        if !is_secret(frame) {
            return Some(frame);
        }
        let ticket = match self.protect(to.party().map(Lookup::Party), Support::Messages) {
            Protection::Clear => return Some(frame),
            Protection::Withheld => return None,
            Protection::Sealed(ticket) => ticket,
        };
        let body = &frame[HEADER..frame.len() - TAG];
        let sealed = &mut buffer.get_or_insert([0; _])[..frame.len()];
        let (header, rest) = sealed.split_at_mut(HEADER);
        header.copy_from_slice(&frame[..HEADER]);
        set_field(header, 0, &SEALED_MAGIC);
        set_field(header, LENGTH, &ticket.key_id.to_le_bytes());
        set_field(header, INCARNATION, &ticket.counter.to_le_bytes());
        let (ciphertext, tag) = rest.split_at_mut(body.len());
        let nonce = nonce(ticket.counter.into());
        tag.copy_from_slice(&aead::seal(&ticket.key, &nonce, header, body, ciphertext));
        Some(sealed)
    }

    /// Returns the frame in a [sealed](is_sealed) datagram; `None` if no session opens it. The frame has yet to be
    /// checked like any other, with [`ClusterKey`](auth::ClusterKey).
    #[inline(never)]
    pub fn open_frame<'a>(
        &self,
        datagram: &[u8],
        buffer: &'a mut [u8; MAX_FRAME],
    ) -> Option<&'a [u8]> {
        let (header, rest) = datagram.split_first_chunk()?;
        let (ciphertext, tag) = rest.split_last_chunk()?;
        let frame = buffer.get_mut(..datagram.len())?;
        let (covered, own_tag) = frame.split_last_chunk_mut()?;
        let (key_id, counter) = (field(header, LENGTH), field(header, INCARNATION));
        let (sender, origin) = self.open(
            Party::from_number(header[SENDER])?,
            (u16::from_le_bytes(key_id), u32::from_le_bytes(counter)),
            &mut |key, nonce| {
                aead::open(key, nonce, header, ciphertext, tag, &mut covered[HEADER..])
            },
        )?;
        if let Party::Operator(_) = sender.party {
            self.touch(&sender);
        }
        set_field(covered, 0, header);
        set_field(covered, 0, &MAGIC);
        set_field(covered, CLUSTER, &origin.cluster.to_le_bytes());
        // The buffer has bounded the length.
        set_field(covered, LENGTH, &(ciphertext.len() as u16).to_le_bytes());
        set_field(covered, INCARNATION, &sender.incarnation.0.to_le_bytes());
        *own_tag = auth::tag(&origin.frame_key, covered);
        Some(frame)
    }
}

/// Whether one of this party's frames is to be encrypted.
pub(super) fn is_secret(frame: &[u8]) -> bool {
    has_secrets(frame[KIND])
}
