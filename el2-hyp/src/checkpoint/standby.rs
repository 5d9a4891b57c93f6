//! The end at which the copy is.
//!
//! What comes is staged, and changes the copy only when its record is whole: half a checkpoint never touches the last
//! good one. The first record has none to spoil, and goes in as it comes.

use alloc::boxed::Box;

use super::Buffer;
use super::spool::Spool;
use crate::arch::timer;
use crate::guest::Guest;
use crate::migration::Migratable;
use crate::migration::receiver::{ReceiveError, Receiver};
use crate::record::intake::GuestState;
use crate::record::section::{HEAD_BYTES, peek_head};
use crate::record::{Kind, MAX_SECTION};

/// Why no more is taken. What was whole before is as good as it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StageError {
    /// The board has no memory for it.
    NoMemory,
    /// It is no section.
    Malformed,
}

/// The copy of a guest that runs elsewhere.
pub struct Standby<B> {
    staged: Spool<B>,
    /// Bytes of the section that is coming.
    partial_bytes: usize,
    /// Records that are staged whole.
    complete_records: u32,
    /// When the guest's time came, by the counter: of the record that is coming, and of the last whole one.
    time_came: (u64, u64),
    receiver: Receiver,
    /// The guest's state that goes with its memory, when no whole record is staged.
    state: Option<Box<GuestState>>,
}

impl<B: Buffer> Standby<B> {
    /// Nothing has come for `guest`, which was made for it; none if the board has no memory.
    pub fn new(guest: &Guest) -> Option<Self> {
        Some(Self {
            staged: Spool::new()?,
            partial_bytes: 0,
            complete_records: 0,
            time_came: (0, 0),
            receiver: Receiver::new(guest),
            state: None,
        })
    }

    /// Takes the next bytes of the stream. A checkpoint is safe when its last byte was taken.
    ///
    /// # Errors
    /// [`StageError`].
    pub fn stage(&mut self, mut bytes: &[u8]) -> Result<(), StageError> {
        while !bytes.is_empty() {
            let buffer = self.staged.reserve().ok_or(StageError::NoMemory)?;
            let wanted =
                peek_head(&buffer[..self.partial_bytes]).map_or(HEAD_BYTES, |(_, length)| length);
            if wanted > MAX_SECTION {
                return Err(StageError::Malformed);
            }
            let (part, rest) = bytes.split_at(bytes.len().min(wanted - self.partial_bytes));
            buffer[self.partial_bytes..][..part.len()].copy_from_slice(part);
            (self.partial_bytes, bytes) = (self.partial_bytes + part.len(), rest);
            let Some((kind, _)) =
                peek_head(&buffer[..self.partial_bytes]).filter(|it| it.1 == self.partial_bytes)
            else {
                continue;
            };
            self.staged.commit(core::mem::take(&mut self.partial_bytes));
            match kind {
                Some(Kind::Time) => self.time_came.0 = timer::now(),
                Some(Kind::End) => {
                    self.time_came.1 = self.time_came.0;
                    self.complete_records += 1;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether a first record has gone into the copy.
    pub fn has_copy(&self) -> bool {
        self.state.is_some()
    }

    /// Whether there is something to [apply](Self::apply).
    pub fn is_behind(&self) -> bool {
        self.complete_records > 0 || !self.has_copy() && self.staged.waiting() > 0
    }

    /// Puts a section into the copy, if that [is behind](Self::is_behind).
    ///
    /// # Errors
    /// [`ReceiveError`]: the copy is of no use any more, and this value neither.
    pub fn apply(&mut self, slot: &impl Migratable) -> Result<(), ReceiveError> {
        let first = self.staged.first();
        let Some((_, length)) = peek_head(first).filter(|_| self.is_behind()) else {
            return Ok(());
        };
        let is_last = self.receiver.take_if_complete(slot, &first[..length])?;
        self.staged.consume(length);
        if is_last.ok_or(ReceiveError::Cut)? {
            self.state = Some(Box::new(self.receiver.finish(slot)?));
            self.receiver = Receiver::new(slot.guest());
            self.complete_records -= 1;
        }
        Ok(())
    }

    /// The guest as of the last whole checkpoint; none if there was none, or the copy [is behind](Self::is_behind) it.
    pub fn finish(self) -> Option<Box<GuestState>> {
        let mut parts = self.state.filter(|_| self.complete_records == 0)?;
        parts.since = self.time_came.1;
        Some(parts)
    }
}
