//! Decoders that turn a driver's register accesses into [`Handover`]s for rule 2.
//!
//! They follow the device's interface and share nothing with the drivers. To check another device, implement
//! [`Decoder`] and name it in [`Device::new`].

mod genet;
mod mailbox;
mod sdhci;
mod xhci;

use std::ops::Range;

use crate::machine::Machine;
use crate::rules::dma::Handover;

/// A driver's access to a 32-bit register, by its offset and with the value.
#[derive(Clone, Copy, Debug)]
pub enum RegisterAccess {
    /// A load.
    Read(u64, u32),
    /// A store.
    Write(u64, u32),
}

/// What a device makes of its registers and descriptors.
pub trait Decoder: Send {
    /// The buffers and descriptors that change hands with this access. Each one that goes to the driver has gone to the
    /// device before.
    fn decode(&mut self, access: RegisterAccess, machine: &dyn Machine) -> Vec<Handover>;

    /// The byte of memory from which the driver learns of the next completion, if it does not from a register.
    fn polled_address(&self) -> Option<u64> {
        None
    }

    /// What changes hands when the driver has loaded that byte.
    fn poll(&mut self, _machine: &dyn Machine) -> Vec<Handover> {
        Vec::new()
    }
}

/// A device of the board.
pub struct Device {
    /// The physical addresses of its registers.
    pub registers: Range<u64>,
    /// Its decoder.
    pub decoder: Box<dyn Decoder>,
}

impl Device {
    /// A device of that kind with its registers at `base`, if the kind is known.
    pub fn new(kind: &str, base: u64) -> Option<Self> {
        let (bytes, decoder): (_, Box<dyn Decoder>) = match kind {
            "genet" => (genet::REGISTER_BYTES, Box::new(genet::Genet::new())),
            "mailbox" => (mailbox::REGISTER_BYTES, Box::<mailbox::Mailbox>::default()),
            "sdhci" => (sdhci::REGISTER_BYTES, Box::<sdhci::Sdhci>::default()),
            "xhci" => (xhci::REGISTER_BYTES, Box::<xhci::Xhci>::default()),
            _ => return None,
        };
        let registers = base..base.checked_add(bytes)?;
        Some(Self { registers, decoder })
    }
}

#[cfg(test)]
mod tests;
