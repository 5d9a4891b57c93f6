//! The card's way out.
//!
//! Descriptor `n` always has buffer `n` modulo [`TRANSMIT_SLOTS`], so a frame costs one register and its cache lines,
//! and a batch one register and one barrier.

use tock_registers::{Read as _, Write as _};

use super::control::{RETURNED, State, UP};
use super::registers::{
    CLEAR, Cause, Control, DESCRIPTORS, Descriptor, Index, MASK, RING_BIT, Status, TRANSMIT, UNMASK,
};
use super::{FRAME_AT, Frames, align};
use crate::device::Host;
use crate::dma;
use crate::nic::{FRAME_BYTES, Fault, TRANSMIT_SLOTS, Transmit, TransmitError};

/// The shortest frame on a cable, without its check sequence.
pub const SHORTEST: usize = 60;

/// The card's way out.
pub struct GenetTransmit<H> {
    host: H,
    state: State,
    frames: &'static Frames<TRANSMIT_SLOTS>,
    /// Frames that were put, those of them that the controller knows of, and those that it has sent; all modulo 2^16.
    put: u16,
    published: u16,
    sent: u16,
    fault: Option<Fault>,
}

impl<H: Host> GenetTransmit<H> {
    pub(super) fn new(host: H, state: State, frames: &'static Frames<TRANSMIT_SLOTS>) -> Self {
        Self {
            host,
            state,
            frames,
            put: 0,
            published: 0,
            sent: 0,
            fault: None,
        }
    }

    #[inline(always)]
    fn free(&self) -> usize {
        TRANSMIT_SLOTS - usize::from(self.put.wrapping_sub(self.sent))
    }

    /// Whether frames go out. If not, none waits.
    #[inline(always)]
    fn is_up(&mut self) -> bool {
        self.state.get() == UP || self.begin_again()
    }

    #[cold]
    fn begin_again(&mut self) -> bool {
        (self.published, self.sent) = (self.put, self.put);
        let has_stopped = || TRANSMIT.status().of(&self.host).is_set(Status::STOPPED);
        if self.state.get() != RETURNED || !has_stopped() {
            return false;
        }
        let index = align(&self.host, &TRANSMIT);
        (self.put, self.published, self.sent) = (index, index, index);
        if !self.state.begin() {
            return false;
        }
        let control = Control::ENABLE::SET + Control::RINGS.val(RING_BIT);
        TRANSMIT.control().of(&self.host).write(control);
        true
    }

    /// Takes back what was sent.
    fn reclaim(&mut self) -> Result<(), Fault> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        if !self.is_up() {
            return Ok(());
        }
        let index = TRANSMIT.device_index().of(&self.host).read(Index::INDEX) as u16;
        let (claimed, given) = (
            index.wrapping_sub(self.sent),
            self.published.wrapping_sub(self.sent),
        );
        if claimed > given {
            let fault = Fault::TooMany { claimed, given };
            self.fault = Some(fault);
            self.state.give_up(&self.host);
            return Err(fault);
        }
        self.sent = index;
        Ok(())
    }
}

impl<H: Host> Transmit for GenetTransmit<H> {
    fn room(&mut self) -> Result<usize, Fault> {
        self.reclaim()?;
        Ok(self.free())
    }

    #[inline]
    fn put(&mut self, write: impl FnOnce(&mut [u8]) -> usize) -> Result<(), TransmitError> {
        if self.free() == 0 || self.fault.is_some() {
            self.reclaim().map_err(TransmitError::Broken)?;
            if self.free() == 0 {
                return Err(TransmitError::Full);
            }
        }
        let is_up = self.is_up();
        let index = usize::from(self.put);
        let buffer = &self.frames[index % TRANSMIT_SLOTS];
        // SAFETY: the controller has sent what was in the buffer: of the last `TRANSMIT_SLOTS` frames one is free, and
        // it is the oldest. Without a link it has stopped, and what is written here is not written back.
        let bytes = unsafe { buffer.bytes() };
        let frame = &mut bytes[FRAME_AT..FRAME_AT + FRAME_BYTES];
        let mut length = write(frame).min(FRAME_BYTES);
        if length == 0 || !is_up {
            return Ok(());
        }
        if length < SHORTEST {
            // Nothing of an older frame leaves the board.
            frame[length..SHORTEST].fill(0);
            length = SHORTEST;
        }
        self.host
            .clean(dma::address(buffer) + FRAME_AT as u64, length as u64);
        TRANSMIT
            .descriptor(index % DESCRIPTORS)
            .of(&self.host)
            .write(
                Descriptor::LENGTH.val((FRAME_AT + length) as u32)
                    + Descriptor::QUEUE_TAG::Usual
                    + Descriptor::FIRST::SET
                    + Descriptor::LAST::SET
                    + Descriptor::APPEND_CHECK::SET,
            );
        self.put = self.put.wrapping_add(1);
        Ok(())
    }

    #[inline]
    fn kick(&mut self) {
        if self.put != self.published && self.is_up() {
            self.host.settle();
            let index = Index::INDEX.val(self.put.into());
            TRANSMIT.driver_index().of(&self.host).write(index);
            self.published = self.put;
        }
    }

    fn listen(&mut self, frames: usize) -> Result<bool, Fault> {
        self.reclaim()?;
        let enough = frames.min(TRANSMIT_SLOTS);
        let missing = enough.saturating_sub(self.free());
        if missing == 0 {
            return Ok(true);
        }
        // The controller may count from before: then it interrupts too early. It never forgets to when it has sent all.
        TRANSMIT.threshold().of(&self.host).set(missing as u32);
        CLEAR.of(&self.host).write(Cause::SENT::SET);
        UNMASK.of(&self.host).write(Cause::SENT::SET);
        self.reclaim()?;
        Ok(self.free() >= enough)
    }

    fn suppress(&mut self) {
        MASK.of(&self.host).write(Cause::SENT::SET);
    }
}
