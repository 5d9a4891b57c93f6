//! How a guest boots, and which optional parts its machine has.

use crate::journal::frozen::codec::{Full, Malformed, Reader, Wire, Writer, choice, record};
use crate::journal::frozen::frame::{SERVICES_SINCE, VERSION_8};

/// The serial number that marks the disk behind a guest's UEFI variables. The guest sees it as flash, not as a disk.
pub const VARIABLES_SERIAL: &str = "hearth-efivars";
/// The serial number that marks a container's settings, a read-only ephemeral disk.
pub const CONTAINER_SERIAL: &str = "hearth-container";

choice! {
    /// What a guest's `kernel` image is, and how the guest learns about its hardware.
    BootMethod {
        Kernel = 0,
        UefiAcpi = 1,
        UefiDeviceTree = 2,
    }
}

/// The bus of a guest's virtio devices.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum VirtioBus {
    Mmio,
    Pci,
    SparsePci { vacant: u16 },
}

impl VirtioBus {
    /// The oldest protocol version that knows it.
    pub(crate) const fn version(self) -> u8 {
        match self {
            Self::SparsePci { .. } => VERSION_8,
            Self::Mmio | Self::Pci => SERVICES_SINCE,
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
        Restart = 0,
        Stop = 1,
    }
}

record! {
    /// A guest's settings that came with guest machine 4.
    #[derive(Copy)]
    MachineOptions {
        boot: BootMethod,
        bus: VirtioBus,
        on_poweroff: PowerOffAction,
        has_agent_port: bool,
        uuid: [u8; 16],
    }
}

impl MachineOptions {
    /// The defaults of a guest with a kernel. Earlier releases know no others.
    pub const KERNEL: Self = Self {
        boot: BootMethod::Kernel,
        bus: VirtioBus::Mmio,
        on_poweroff: PowerOffAction::Restart,
        has_agent_port: false,
        uuid: [0; 16],
    };

    /// Whether the guest's `kernel` image is firmware.
    pub fn has_firmware(&self) -> bool {
        self.boot != BootMethod::Kernel
    }
}
