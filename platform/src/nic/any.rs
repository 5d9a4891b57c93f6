//! The board's card, whichever kind it is.

use super::{
    Control, Fault, Interrupts, Link, MacAddress, Nic, Receive, Transmit, TransmitError, genet,
    virtio,
};
use crate::device::BoardHost;

/// A part of a card of one kind, or of the other.
pub enum Either<V, G> {
    /// Of an emulated board's.
    Virtio(V),
    /// Of a Raspberry Pi 4's.
    Genet(G),
}

/// What the board has.
pub type AnyNic = Nic<AnyControl, AnyTransmit, AnyReceive>;
/// What does not belong to one direction of it.
pub type AnyControl = Either<virtio::VirtioControl, genet::GenetControl<BoardHost>>;
/// Its way out.
pub type AnyTransmit = Either<virtio::VirtioTransmit, genet::GenetTransmit<BoardHost>>;
/// Its way in.
pub type AnyReceive = Either<virtio::VirtioReceive, genet::GenetReceive<BoardHost>>;

impl From<virtio::VirtioNic> for AnyNic {
    fn from(card: virtio::VirtioNic) -> Self {
        Self {
            control: Either::Virtio(card.control),
            transmit: Either::Virtio(card.transmit),
            receive: Either::Virtio(card.receive),
        }
    }
}

impl From<genet::GenetNic> for AnyNic {
    fn from(card: genet::GenetNic) -> Self {
        Self {
            control: Either::Genet(card.control),
            transmit: Either::Genet(card.transmit),
            receive: Either::Genet(card.receive),
        }
    }
}

/// Has whichever it is do it.
macro_rules! each {
    ($either:expr, $it:ident => $does:expr) => {
        match $either {
            Either::Virtio($it) => $does,
            Either::Genet($it) => $does,
        }
    };
}

impl<A: Control, B: Control> Control for Either<A, B> {
    fn mac(&self) -> MacAddress {
        each!(self, it => it.mac())
    }

    fn mtu(&self) -> u16 {
        each!(self, it => it.mtu())
    }

    fn link(&self) -> Link {
        each!(self, it => it.link())
    }

    fn speed(&self) -> Option<u32> {
        each!(self, it => it.speed())
    }

    fn tend(&mut self, now_us: u64) -> u64 {
        each!(self, it => it.tend(now_us))
    }

    fn acknowledge_interrupt(&self) -> Interrupts {
        each!(self, it => it.acknowledge_interrupt())
    }
}

impl<A: Transmit, B: Transmit> Transmit for Either<A, B> {
    #[inline]
    fn room(&mut self) -> Result<usize, Fault> {
        each!(self, it => it.room())
    }

    #[inline(always)]
    fn put(&mut self, write: impl FnOnce(&mut [u8]) -> usize) -> Result<(), TransmitError> {
        each!(self, it => it.put(write))
    }

    #[inline]
    fn kick(&mut self) {
        each!(self, it => it.kick());
    }

    fn listen(&mut self, frames: usize) -> Result<bool, Fault> {
        each!(self, it => it.listen(frames))
    }

    fn suppress(&mut self) {
        each!(self, it => it.suppress());
    }
}

impl<A: Receive, B: Receive> Receive for Either<A, B> {
    #[inline]
    fn receive(&mut self, budget: usize, take: impl FnMut(&[u8])) -> Result<usize, Fault> {
        each!(self, it => it.receive(budget, take))
    }

    fn listen(&mut self) -> Result<bool, Fault> {
        each!(self, it => it.listen())
    }

    fn suppress(&mut self) {
        each!(self, it => it.suppress());
    }

    fn dropped(&self) -> u64 {
        each!(self, it => it.dropped())
    }
}
