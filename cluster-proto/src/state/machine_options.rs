//! How a guest boots, and which optional parts its machine has (docs/internals/firmware.md).

use crate::wire::codec::{choice, record};

/// The serial number that marks the disk behind a guest's UEFI variables. The guest sees it as flash, not as a disk.
pub const VARIABLES_SERIAL: &str = "hearth-efivars";
/// The size of the volume behind a guest's UEFI variables, in MiB.
pub const VARIABLES_MIB: u32 = 1;
/// The serial number that marks cloud-init's seed, a read-only ephemeral disk.
pub const SEED_SERIAL: &str = "hearth-cidata";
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

choice! {
    /// The bus of a guest's virtio devices.
    VirtioBus {
        /// The virtio-mmio slots.
        Mmio = 0,
        /// PCI Express.
        Pci = 1,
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
    /// A guest's settings that came with guest machine 4.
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
    /// The defaults of a guest with a kernel. Earlier releases know no others.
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
