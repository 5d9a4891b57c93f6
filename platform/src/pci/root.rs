//! A host bridge that has been started, and the configuration space behind it.

use super::{Board, Error, brcmstb};
use crate::device::Host;
use crate::tree::{PciHost, PciKind, Region};

/// The most buses that are numbered. It bounds the time of a search.
const MAX_BUSES: u64 = 16;
const ECAM_BUS_BYTES: u64 = 1 << 20;

/// The words of a function's configuration header.
pub mod header {
    pub const ID: usize = 0x00;
    pub const COMMAND: usize = 0x04;
    pub const CLASS: usize = 0x08;
    pub const KIND: usize = 0x0c;
    pub const BARS: core::ops::Range<usize> = 0x10..0x28;
    pub const CAPABILITIES: usize = 0x34;
    pub const INTERRUPT: usize = 0x3c;

    pub const BRIDGE_BUSES: usize = 0x18;
    pub const BRIDGE_MEMORY: usize = 0x20;
    pub const BRIDGE_PREFETCHABLE: usize = 0x24;
    pub const BRIDGE_PREFETCHABLE_LIMIT_HIGH: usize = 0x2c;
}

/// Where a function is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    pub bus: u8,
    pub device: u8,
    pub function: u8,
}

impl Address {
    /// The offset of its configuration space from that of bus 0.
    pub fn ecam_offset(self) -> u32 {
        u32::from(self.bus) << 20 | u32::from(self.device) << 15 | u32::from(self.function) << 12
    }
}

/// A host bridge.
pub struct Root<H> {
    host: H,
    kind: PciKind,
    pub first_bus: u8,
    pub last_bus: u8,
}

impl<H: Host> Root<H> {
    /// Maps the bridge. If it is not the firmware's to set up, this resets it and all that is behind it.
    pub async fn start(board: &impl Board<Host = H>, tree: &PciHost) -> Result<Self, Error> {
        let [first_bus, last_bus] = tree.buses;
        let mut buses = (u64::from(last_bus.saturating_sub(first_bus)) + 1).min(MAX_BUSES);
        let mut bytes = tree.registers.size();
        let is_sound = match tree.kind {
            PciKind::Ecam => {
                buses = buses.min(bytes / ECAM_BUS_BYTES);
                bytes = buses * ECAM_BUS_BYTES;
                buses > 0
            }
            PciKind::Bcm2711 => first_bus == 0 && bytes >= brcmstb::REGISTER_BYTES,
        };
        let region = Region::new(tree.registers.base(), bytes).filter(|_| is_sound);
        let host = region.and_then(|it| board.map(it, tree.coherent));
        let host = host.ok_or(Error::Windows)?;
        if tree.kind == PciKind::Bcm2711 {
            brcmstb::start(&host, tree).await?;
        }
        Ok(Self {
            host,
            kind: tree.kind,
            first_bus,
            last_bus: first_bus + (buses - 1) as u8,
        })
    }

    /// Returns false if an access to a device would abort.
    #[inline(always)]
    pub fn is_link_up(&self) -> bool {
        self.kind == PciKind::Ecam || brcmstb::is_link_up(&self.host)
    }

    /// Holds the devices in reset, if this bridge can.
    pub fn hold_in_reset(&self) {
        if self.kind == PciKind::Bcm2711 {
            brcmstb::hold_in_reset(&self.host);
        }
    }

    /// Where a function's configuration space is in the registers, if it may be accessed.
    fn select(&self, address: Address) -> Option<usize> {
        match self.kind {
            PciKind::Ecam => {
                let bus = address.bus - self.first_bus;
                Some(Address { bus, ..address }.ecam_offset() as usize)
            }
            PciKind::Bcm2711 => brcmstb::select(&self.host, address),
        }
    }

    /// Reads a word of configuration space. An absent function has all bits set.
    pub fn read(&self, address: Address, offset: usize) -> u32 {
        self.select(address)
            .map_or(!0, |base| self.host.read(base + offset))
    }

    pub fn write(&self, address: Address, offset: usize, value: u32) {
        if let Some(base) = self.select(address) {
            self.host.write(base + offset, value);
        }
    }
}
