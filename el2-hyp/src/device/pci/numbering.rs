//! Assigns PCI device numbers. Guests name their NICs and boot entries after them, so they must not depend on how many
//! devices of other kinds there are.

use core::ops::Range;

use crate::machine::VIRTIO_SPI;

/// What a virtio device is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A network card.
    Nic,
    /// A disk.
    Disk,
    /// The virtio console.
    Console,
    /// The source of random bytes.
    Entropy,
    /// The guest agent's port.
    AgentPort,
    /// The keyboard with the power key.
    PowerKey,
}

impl Role {
    const fn pci_numbers(self) -> Range<u8> {
        match self {
            Self::Nic => 1..8,
            Self::Disk => 8..24,
            Self::Console => 24..25,
            Self::Entropy => 25..26,
            Self::AgentPort => 26..27,
            Self::PowerKey => 27..28,
        }
    }

    /// The PCI class and subclass.
    pub(super) const fn class(self) -> u32 {
        match self {
            Self::Nic => 0x0200,
            Self::Disk => 0x0100,
            Self::Console | Self::AgentPort => 0x0780,
            Self::Entropy => 0x00ff,
            Self::PowerKey => 0x0900,
        }
    }
}

/// A virtio device that the guest can see, on either bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BusDevice {
    /// Its virtio slot.
    pub slot: u8,
    /// What it is for.
    pub role: Role,
    /// Its device number if the guest has PCI, 1 to 31. It is function 0 on bus 0.
    pub pci_number: u8,
}

impl BusDevice {
    /// Its shared interrupt, which is level-triggered. On PCI this is pin INTA.
    pub const fn spi(self) -> u32 {
        VIRTIO_SPI + self.slot as u32
    }
}

/// Numbers a guest's devices. `roles` has an entry for each slot, `None` if its device is on no bus.
/// It skips the numbers whose bits are set in `vacant`, as long as there are others.
///
/// # Panics
/// If there are more than 7 NICs, 16 disks, or one device of another role.
pub fn number_devices(
    vacant: u16,
    roles: impl Iterator<Item = Option<Role>>,
) -> impl Iterator<Item = BusDevice> {
    let mut taken = 0_u32;
    (0..).zip(roles).filter_map(move |(slot, role)| {
        let role = role?;
        let first_outside = |set: u32| role.pci_numbers().find(|number| set >> number & 1 == 0);
        let free = first_outside(taken | u32::from(vacant)).or(first_outside(taken));
        let pci_number = free.expect("a guest has fewer devices of one role");
        taken |= 1 << pci_number;
        Some(BusDevice {
            slot,
            role,
            pci_number,
        })
    })
}
