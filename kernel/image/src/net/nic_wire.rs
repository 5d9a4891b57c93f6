//! The board's card as the uplink drives it.

use el2_hyp::switch::Wire;
use platform::nic::any::AnyTransmit;
use platform::nic::{TRANSMIT_SLOTS, Transmit};

/// The card's way out.
pub struct NicWire(AnyTransmit);

impl NicWire {
    /// Over a card that has sent nothing.
    pub fn new(transmit: AnyTransmit) -> Self {
        Self(transmit)
    }
}

impl Wire for NicWire {
    fn slots(&self) -> usize {
        TRANSMIT_SLOTS
    }

    #[inline]
    fn room(&mut self) -> Option<usize> {
        self.0.room().ok()
    }

    #[inline(always)]
    fn put(&mut self, write: impl FnOnce(&mut [u8]) -> usize) -> bool {
        self.0.put(write).is_ok()
    }

    #[inline]
    fn kick(&mut self) {
        self.0.kick();
    }

    fn listen(&mut self, frames: usize) -> bool {
        // A card that broke has no room, ever: `room` says so.
        self.0.listen(frames).unwrap_or(false)
    }
}
