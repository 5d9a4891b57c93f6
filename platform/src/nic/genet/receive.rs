//! The card's way in.
//!
//! Descriptor `n` always has buffer `n`. Nobody but the controller ever writes to a buffer: since the beginning no line
//! of one is dirty, so none can be written back over a frame, and each has only to be forgotten before a frame is read.

use tock_registers::LocalRegisterCopy;
use tock_registers::{Read as _, Write as _};

use super::control::State;
use super::registers::{
    CLEAR, Cause, DESCRIPTORS, Descriptor, Index, MASK, OVERFLOWS, RECEIVE, UNMASK,
};
use super::{FRAME_AT, Frames, align};
use crate::device::Host;
use crate::dma;
use crate::nic::{FRAME_BYTES, Fault, Receive};

/// Where a frame begins in its buffer, behind its status and two bytes.
const RECEIVED_AT: usize = FRAME_AT + 2;
/// Two addresses and a type.
const SHORTEST: usize = 14;

/// The card's way in.
pub struct GenetReceive<H> {
    host: H,
    state: State,
    frames: &'static Frames<DESCRIPTORS>,
    /// Frames that were taken, modulo 2^16.
    taken: u16,
    dropped: u64,
    /// How many frames have found no descriptor, as the controller counts them.
    discarded: u16,
    /// The controller's count of overflows at the beginning.
    overflows: u32,
    fault: Option<Fault>,
}

impl<H: Host> GenetReceive<H> {
    /// Over a ring that is set up and stands still.
    pub(super) fn new(host: H, state: State, frames: &'static Frames<DESCRIPTORS>) -> Self {
        let taken = align(&host, &RECEIVE);
        let index = RECEIVE.device_index().of(&host).extract();
        let overflows = OVERFLOWS.of(&host).get();
        Self {
            host,
            state,
            frames,
            taken,
            dropped: 0,
            discarded: index.read(Index::DISCARDED) as u16,
            overflows,
            fault: None,
        }
    }

    /// How many frames wait.
    #[inline]
    fn ready(&mut self) -> Result<u16, Fault> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        let index = RECEIVE.device_index().of(&self.host).extract();
        let discarded = index.read(Index::DISCARDED) as u16;
        self.dropped += u64::from(discarded.saturating_sub(self.discarded));
        self.discarded = discarded;
        let claimed = (index.read(Index::INDEX) as u16).wrapping_sub(self.taken);
        let given = DESCRIPTORS as u16;
        if claimed > given {
            let fault = Fault::TooMany { claimed, given };
            self.fault = Some(fault);
            self.state.give_up(&self.host);
            return Err(fault);
        }
        Ok(claimed)
    }

    /// The next frame, if it is sound. Its status block has been invalidated.
    #[inline]
    fn next(&mut self) -> Option<&[u8]> {
        let buffer = &self.frames[usize::from(self.taken) % DESCRIPTORS];
        let at = dma::address(buffer);
        self.taken = self.taken.wrapping_add(1);
        // SAFETY: the controller has moved its index past the buffer, and gets it back by the driver's index, when no
        // borrow of it is left. No core ever writes to it.
        let [a, b, c, d, ..] = *unsafe { buffer.bytes() };
        let status =
            LocalRegisterCopy::<u32, Descriptor::Register>::new(u32::from_le_bytes([a, b, c, d]));
        let end = status.read(Descriptor::LENGTH) as usize;
        let fits = (RECEIVED_AT + SHORTEST..=RECEIVED_AT + FRAME_BYTES).contains(&end);
        let is_whole = status.matches_all(Descriptor::FIRST::SET + Descriptor::LAST::SET);
        if !fits || !is_whole || status.is_set(Descriptor::FAULTS) {
            self.dropped += 1;
            return None;
        }
        // SAFETY: as above.
        let bytes = unsafe {
            let rest = (end - FRAME_AT) as u64;
            self.host.take(at + FRAME_AT as u64, rest);
            &*buffer.bytes()
        };
        Some(&bytes[RECEIVED_AT..end])
    }
}

impl<H: Host> Receive for GenetReceive<H> {
    fn receive(&mut self, budget: usize, mut take: impl FnMut(&[u8])) -> Result<usize, Fault> {
        let count = usize::from(self.ready()?).min(budget);
        if count == 0 {
            return Ok(0);
        }
        // Nothing of a buffer is looked at before the index that gives it.
        self.host.settle();
        // One barrier completes the invalidation of all status blocks.
        for index in (usize::from(self.taken)..).take(count) {
            let at = dma::address(&self.frames[index % DESCRIPTORS]);
            // SAFETY: the controller has moved its index past the buffer, and no core ever writes to it.
            unsafe { self.host.invalidate(at, FRAME_AT as u64) };
        }
        self.host.settle();
        for _ in 0..count {
            if let Some(frame) = self.next() {
                take(frame);
            }
        }
        // And nothing after it is given back.
        self.host.settle();
        let index = Index::INDEX.val(self.taken.into());
        RECEIVE.driver_index().of(&self.host).write(index);
        Ok(count)
    }

    fn listen(&mut self) -> Result<bool, Fault> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        CLEAR.of(&self.host).write(Cause::RECEIVED::SET);
        UNMASK.of(&self.host).write(Cause::RECEIVED::SET);
        Ok(self.ready()? != 0)
    }

    fn suppress(&mut self) {
        MASK.of(&self.host).write(Cause::RECEIVED::SET);
    }

    fn dropped(&self) -> u64 {
        let overflows = OVERFLOWS.of(&self.host).get().wrapping_sub(self.overflows);
        self.dropped + u64::from(overflows)
    }
}
