//! Applies checkpoints to the standby copy of a guest.
//!
//! Each checkpoint is one [record](crate::record): a series of *sections*, each with its kind and length in a header.
//!
//! Incoming bytes are staged, and change the copy only when their checkpoint is complete. So if the primary fails half
//! way, the previous checkpoint is intact. The first checkpoint has no predecessor to protect, and is applied as it
//! arrives.

use alloc::boxed::Box;

use super::Buffer;
use super::spool::Spool;
use crate::arch::timer;
use crate::gate::Ticks;
use crate::guest::Guest;
use crate::migration::Migratable;
use crate::migration::receiver::{ReceiveError, Receiver};
use crate::record::intake::GuestState;
use crate::record::section::{HEAD_BYTES, peek_head};
use crate::record::{Kind, MAX_SECTION};

/// Why bytes could not be staged. Earlier complete checkpoints remain valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StageError {
    /// The board is out of memory.
    NoMemory,
    /// A section's header gives an impossible length.
    Malformed,
}

/// The copy of a guest that runs elsewhere.
pub struct Standby<B> {
    staged: Spool<B>,
    /// How much of the current section has arrived.
    partial_bytes: usize,
    /// The number of checkpoints that are completely staged, but not yet applied.
    complete_checkpoints: u32,
    /// When the current checkpoint's reading of the guest's clock arrived.
    staged_clock_at: Ticks,
    /// The same for the last complete checkpoint. After a failover the guest's clock continues from then.
    complete_clock_at: Ticks,
    receiver: Receiver,
    /// The vCPU and device state of the last applied checkpoint.
    state: Option<Box<GuestState>>,
}

impl<B: Buffer> Standby<B> {
    /// Prepares to receive into `guest`, which must be newly created. Returns `None` if the board is out of memory.
    pub fn new(guest: &Guest) -> Option<Self> {
        Some(Self {
            staged: Spool::new()?,
            partial_bytes: 0,
            complete_checkpoints: 0,
            staged_clock_at: Ticks(0),
            complete_clock_at: Ticks(0),
            receiver: Receiver::new(guest),
            state: None,
        })
    }

    /// Stages the next bytes of the stream. A checkpoint may be acknowledged once its last byte is staged.
    ///
    /// # Errors
    /// If the bytes cannot be staged. The stream must then be refused.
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
                Some(Kind::Time) => self.staged_clock_at = Ticks(timer::now()),
                Some(Kind::End) => {
                    self.complete_clock_at = self.staged_clock_at;
                    self.complete_checkpoints += 1;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// True once the first checkpoint has been applied.
    pub fn has_copy(&self) -> bool {
        self.state.is_some()
    }

    /// Whether there is something to [apply](Self::apply).
    pub fn is_behind(&self) -> bool {
        self.complete_checkpoints > 0 || !self.has_copy() && self.staged.waiting() > 0
    }

    /// Applies one staged section, if the copy [is behind](Self::is_behind).
    ///
    /// # Errors
    /// If the section is invalid or does not fit this board. The copy is then inconsistent and must be discarded.
    pub fn apply(&mut self, slot: &impl Migratable) -> Result<(), ReceiveError> {
        let first = self.staged.first();
        let Some((_, length)) = peek_head(first).filter(|_| self.is_behind()) else {
            return Ok(());
        };
        let is_last = self.receiver.take_if_complete(slot, &first[..length])?;
        self.staged.consume(length);
        // `None` means that the section was truncated.
        if is_last.ok_or(ReceiveError::Cut)? {
            self.state = Some(Box::new(self.receiver.finish(slot)?));
            self.receiver = Receiver::new(slot.guest());
            self.complete_checkpoints -= 1;
        }
        Ok(())
    }

    /// Returns the state to resume the guest with, or `None` if no checkpoint is complete or the copy [is
    /// behind](Self::is_behind).
    pub fn finish(self) -> Option<Box<GuestState>> {
        let mut state = self.state.filter(|_| self.complete_checkpoints == 0)?;
        state.since = self.complete_clock_at.0;
        Some(state)
    }
}
