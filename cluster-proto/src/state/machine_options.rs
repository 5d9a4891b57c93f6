//! How a guest boots, and which optional parts its machine has (docs/internals/firmware.md).

use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer, choice, record};

/// The serial number that marks the disk behind a guest's UEFI variables. The guest sees it as flash, not as a disk.
pub const VARIABLES_SERIAL: &str = "hearth-efivars";
/// The size of the volume behind a guest's UEFI variables, in MiB.
pub const VARIABLES_MIB: u32 = 1;
/// The serial number that marks cloud-init's seed, a read-only ephemeral disk.
pub const SEED_SERIAL: &str = "hearth-cidata";
/// The serial number that marks a container's settings, a read-only ephemeral disk.
pub const CONTAINER_SERIAL: &str = "hearth-container";
/// The board memory that a guest's two flash banks take, in MiB.
pub const FLASH_MEMORY_MIB: u32 = 6;

choice! {
    /// What a guest's `kernel` image is, and how the guest learns about its hardware.
    BootMethod {
        /// A kernel, which is loaded into RAM and gets a device tree.
        Kernel = 0,
        /// UEFI firmware, which runs from flash and gives the operating system ACPI tables.
        UefiAcpi = 1,
        /// UEFI firmware, which runs from flash and gives the operating system a device tree.
        UefiDeviceTree = 2,
    }
}

/// The bus of a guest's virtio devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VirtioBus {
    /// The virtio-mmio slots.
    Mmio,
    /// PCI Express.
    Pci,
    /// PCI Express on which some device numbers are skipped, so that devices keep their addresses when one before them
    /// is removed. It is made by [`VirtioBus::pci`].
    SparsePci {
        /// Bit *n* is set if device number *n* is skipped. At least one is.
        vacant: u16,
    },
}

impl VirtioBus {
    /// PCI Express without the device numbers whose bits are set in `vacant`.
    #[must_use]
    pub const fn pci(vacant: u16) -> Self {
        match vacant {
            0 => Self::Pci,
            _ => Self::SparsePci { vacant },
        }
    }

    /// Whether it is PCI Express.
    #[must_use]
    pub const fn is_pci(self) -> bool {
        !matches!(self, Self::Mmio)
    }

    /// A bit for each PCI device number that is skipped.
    #[must_use]
    pub const fn vacant(self) -> u16 {
        match self {
            Self::SparsePci { vacant } => vacant,
            Self::Mmio | Self::Pci => 0,
        }
    }
}

impl Wire for VirtioBus {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        match self {
            Self::Mmio => 0_u8.put(to),
            Self::Pci => 1_u8.put(to),
            Self::SparsePci { vacant } => 2_u8.put(to).and_then(|()| vacant.put(to)),
        }
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        match u8::get(from)? {
            0 => Ok(Self::Mmio),
            1 => Ok(Self::Pci),
            2 => match u16::get(from)? {
                0 => Err(Malformed::Range),
                vacant => Ok(Self::SparsePci { vacant }),
            },
            _ => Err(Malformed::Range),
        }
    }
}

choice! {
    /// What the cluster does when a guest powers itself off.
    PowerOffAction {
        /// It starts the guest again.
        Restart = 0,
        /// It leaves the guest stopped.
        Stop = 1,
    }
}

record! {
    /// A guest's settings for its firmware and its bus.
    #[derive(Copy)]
    MachineOptions {
        /// How it boots.
        boot: BootMethod,
        /// The bus of its virtio devices.
        bus: VirtioBus,
        /// What happens when it powers itself off.
        on_poweroff: PowerOffAction,
        /// Whether it has a port for `qemu-guest-agent`.
        has_agent_port: bool,
        /// Its SMBIOS UUID and cloud-init instance ID, in the byte order of the text form; zeros for none.
        uuid: [u8; 16],
    }
}

impl MachineOptions {
    /// The defaults of a guest with a kernel.
    pub const KERNEL: Self = Self {
        boot: BootMethod::Kernel,
        bus: VirtioBus::Mmio,
        on_poweroff: PowerOffAction::Restart,
        has_agent_port: false,
        uuid: [0; 16],
    };

    /// The defaults of a guest with firmware.
    #[must_use]
    pub const fn uefi(uuid: [u8; 16]) -> Self {
        Self {
            boot: BootMethod::UefiAcpi,
            bus: VirtioBus::Pci,
            on_poweroff: PowerOffAction::Stop,
            has_agent_port: true,
            uuid,
        }
    }

    /// Whether the guest's `kernel` image is firmware.
    #[must_use]
    pub fn has_firmware(&self) -> bool {
        self.boot != BootMethod::Kernel
    }

    /// What the guest's flash adds to its `memory_mib` in the cluster state.
    #[must_use]
    pub fn flash_mib(&self) -> u32 {
        if self.has_firmware() {
            FLASH_MEMORY_MIB
        } else {
            0
        }
    }

    /// True if a guest could not tell the two apart: they differ in `on_poweroff` at most.
    #[must_use]
    pub fn is_same_machine(&self, other: &Self) -> bool {
        *self
            == Self {
                on_poweroff: self.on_poweroff,
                ..*other
            }
    }
}

impl Default for MachineOptions {
    fn default() -> Self {
        Self::KERNEL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bus_is_read_back_and_a_sparse_one_skips_a_number() {
        for (bus, bytes) in [
            (VirtioBus::Mmio, &[0][..]),
            (VirtioBus::pci(0), &[1]),
            (VirtioBus::pci(0x0102), &[2, 2, 1]),
        ] {
            let mut buffer = [0; 3];
            bus.put(&mut Writer::new(&mut buffer)).unwrap();
            assert_eq!(&buffer[..bytes.len()], bytes);
            assert_eq!(VirtioBus::get(&mut Reader::new(bytes)), Ok(bus));
        }
        assert!(VirtioBus::get(&mut Reader::new(&[2, 0, 0])).is_err());
    }
}
