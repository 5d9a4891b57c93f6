//! Virtio functions on PCI. Their BARs stay where the machine has put them.
//!
//! A `function` is the address of a configuration space on bus 0.

use virtio_drivers::transport::pci::PciTransport;
use virtio_drivers::transport::pci::bus::{ConfigurationAccess, DeviceFunction, PciRoot};

use super::{Device, Memory};
use crate::mmio;

/// The offset of the command register.
pub const COMMAND: usize = 0x04;
/// The offset of the first BAR.
pub const BAR0: usize = 0x10;
const CAPABILITY_POINTER: usize = 0x34;

/// The `cfg_type` of a virtio capability (VIRTIO 1.2, section 4.1.4).
#[derive(Clone, Copy)]
pub enum Structure {
    /// The common configuration.
    Common = 1,
    /// The notification registers.
    Notify = 2,
    /// The ISR status.
    Isr = 3,
    /// The device's own configuration.
    Device = 4,
    /// Access to a BAR through the configuration space.
    Window = 5,
}

/// The virtio device ID.
pub fn kind(function: usize) -> u32 {
    (mmio::read32(function) >> 16).wrapping_sub(0x1040)
}

/// Turns on memory decoding, bus mastering and INTx.
pub fn enable(function: usize) {
    mmio::write16(function + COMMAND, 0b110);
}

/// The address of a capability.
///
/// # Panics
/// If the function lacks it.
pub fn capability(function: usize, structure: Structure) -> usize {
    const VENDOR_SPECIFIC: u8 = 9;
    let follow =
        |pointer| Some(function + usize::from(mmio::read8(pointer))).filter(|&at| at != function);
    core::iter::successors(follow(function + CAPABILITY_POINTER), |at| follow(at + 1))
        .find(|&at| mmio::read8(at) == VENDOR_SPECIFIC && mmio::read8(at + 3) == structure as u8)
        .expect("a virtio capability")
}

/// The address of a structure in a 32-bit BAR.
pub fn address_of(function: usize, structure: Structure) -> usize {
    let capability = capability(function, structure);
    let bar = mmio::read32(function + BAR0 + 4 * usize::from(mmio::read8(capability + 4)));
    (bar & !0xf) as usize + mmio::read32(capability + 8) as usize
}

/// One function's configuration space, whichever the crate asks for.
struct Function(usize);

impl ConfigurationAccess for Function {
    fn read_word(&self, _: DeviceFunction, register: u8) -> u32 {
        mmio::read32(self.0 + usize::from(register))
    }

    fn write_word(&mut self, _: DeviceFunction, register: u8, value: u32) {
        mmio::write32(self.0 + usize::from(register), value);
    }

    unsafe fn unsafe_clone(&self) -> Self {
        Self(self.0)
    }
}

pub(super) fn open(function: usize) -> Option<Device> {
    enable(function);
    let any = DeviceFunction {
        bus: 0,
        device: 0,
        function: 0,
    };
    let mut root = PciRoot::new(Function(function));
    // SAFETY: the transport holds only pointers to the device's registers. Tests also reach those directly, but by
    // volatile accesses, and never during one of its calls.
    let transport = unsafe { PciTransport::new::<Memory, _>(&mut root, any) }.ok()?;
    let multiplier = mmio::read32(capability(function, Structure::Notify) + 16);
    Some(Device {
        transport: transport.into(),
        doorbell: (multiplier == 0).then(|| address_of(function, Structure::Notify)),
    })
}
