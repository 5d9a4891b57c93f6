//! The configuration space of the host bridge and of a virtio function (VIRTIO 1.2, sections 4.1.2 and 4.1.4).

use core::ops::Range;

use super::numbering::{BusDevice, Role};
use crate::device::virtio::transport::pci::{self as bar, Busy, Registers};
use crate::machine::PCI_MEMORY_BASE;
use crate::record::codec::{Decoder, Encoder, Malformed, require};
use crate::vgic::Width;

/// The size of a function's only BAR, which is 32-bit memory and not prefetchable.
pub const BAR_BYTES: u64 = 0x1000;
const BAR_ADDRESS: u32 = !(BAR_BYTES as u32 - 1);
/// The size of the configuration space. There is no extended one.
pub const CONFIG_BYTES: u64 = 0x100;

/// The offsets of 32-bit registers.
mod register {
    pub const ID: u64 = 0x00;
    pub const COMMAND_AND_STATUS: u64 = 0x04;
    pub const REVISION_AND_CLASS: u64 = 0x08;
    pub const BAR0: u64 = 0x10;
    pub const SUBSYSTEM: u64 = 0x2c;
    pub const CAPABILITY_POINTER: u64 = 0x34;
    pub const INTERRUPT: u64 = 0x3c;
    pub const CAPABILITIES: u64 = 0x40;
    // The writable fields of the last capability.
    pub const WINDOW_BAR: u64 = 0x94;
    pub const WINDOW_OFFSET: u64 = 0x98;
    pub const WINDOW_LENGTH: u64 = 0x9c;
    pub const WINDOW_DATA: u64 = 0xa0;
}

const MEMORY_ENABLE: u16 = 1 << 1;
const BUS_MASTER: u16 = 1 << 2;
const INTX_DISABLE: u16 = 1 << 10;
const COMMAND_BITS: u16 = MEMORY_ENABLE | BUS_MASTER | INTX_DISABLE;
const STATUS_INTERRUPT: u32 = 1 << 3;
const STATUS_CAPABILITIES: u32 = 1 << 4;
const PIN_INTA: u32 = 1;

const VIRTIO_VENDOR: u32 = 0x1af4;
/// A device without the legacy interface has this ID plus its virtio ID.
const MODERN_DEVICE: u32 = 0x1040;
/// EDK2 ignores a modern device with a lower revision or subsystem ID.
const REVISION: u32 = 1;
const SUBSYSTEM_ID: u32 = 0x40;

/// The generic host bridge of virtual machines, for which no operating system has a quirk.
const HOST_BRIDGE_ID: u32 = 0x0008_1b36;
const HOST_BRIDGE_CLASS: u32 = 0x0600;

/// The values of a capability's `cfg_type`, in the order of the list.
#[derive(Clone, Copy)]
enum Capability {
    Common = 1,
    Notify = 2,
    Isr = 3,
    Device = 4,
    Window = 5,
}

/// The 32-bit words from one capability to the next.
const CAPABILITY_WORDS: usize = 5;

const CAPABILITIES: [[u32; CAPABILITY_WORDS]; 5] = [
    capability(Capability::Common, bar::COMMON),
    capability(Capability::Notify, bar::NOTIFY),
    capability(Capability::Isr, bar::ISR),
    capability(Capability::Device, bar::DEVICE),
    capability(Capability::Window, 0..0),
];

/// A `virtio_pci_cap` for `range` of BAR 0, and a zero, which serves as `notify_off_multiplier`.
const fn capability(kind: Capability, range: Range<u64>) -> [u32; CAPABILITY_WORDS] {
    const VENDOR_SPECIFIC: u8 = 0x09;
    let following = register::CAPABILITIES as u8 + kind as u8 * 4 * CAPABILITY_WORDS as u8;
    // OpenBSD refuses a capability that is longer than its structure.
    let (next, length) = match kind {
        Capability::Window => (0, 20),
        Capability::Notify => (following, 20),
        _ => (following, 16),
    };
    let header = u32::from_le_bytes([VENDOR_SPECIFIC, next, length, kind as u8]);
    [
        header,
        0,
        range.start as u32,
        (range.end - range.start) as u32,
        0,
    ]
}

/// Reads the host bridge's 32-bit register at `at`. None of them is writable.
pub fn read_host_bridge(at: u64) -> u32 {
    match at {
        register::ID => HOST_BRIDGE_ID,
        register::REVISION_AND_CLASS => HOST_BRIDGE_CLASS << 16,
        _ => 0,
    }
}

/// The capability through which a driver can reach a BAR without mapping it (section 4.1.4.9).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Window {
    bar: u8,
    offset: u32,
    length: u32,
}

impl Window {
    /// The width of the access that the driver has set up, if that is valid.
    fn width(&self) -> Option<Width> {
        let width = Width::from_bytes(self.length as usize)?;
        (self.bar == 0 && width != Width::Double).then_some(width)
    }
}

/// The writable part of a virtio function's configuration space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    command: u16,
    bar: u32,
    /// Only a note from the firmware to the operating system.
    interrupt_line: u8,
    window: Window,
}

impl Config {
    /// The reset state. The BAR is assigned, because a guest with a kernel has no firmware to do that.
    pub fn new(device: BusDevice) -> Self {
        Self {
            command: 0,
            bar: (PCI_MEMORY_BASE + u64::from(device.pci_number) * BAR_BYTES) as u32,
            interrupt_line: 0,
            window: Window::default(),
        }
    }

    /// The BAR's address while memory decoding is on.
    pub fn decoded_address(&self) -> Option<u32> {
        (self.command & MEMORY_ENABLE != 0).then_some(self.bar)
    }

    /// Whether the driver has disabled INTx.
    pub fn is_masked(&self) -> bool {
        self.command & INTX_DISABLE != 0
    }

    /// Reads the 32-bit register at `at`.
    #[inline(never)]
    pub fn read(&self, device: &dyn Registers, role: Role, at: u64) -> u32 {
        match at {
            register::ID => (MODERN_DEVICE + bar::device_id(device)) << 16 | VIRTIO_VENDOR,
            register::COMMAND_AND_STATUS => {
                let pending = if bar::is_interrupting(device) {
                    STATUS_INTERRUPT
                } else {
                    0
                };
                (STATUS_CAPABILITIES | pending) << 16 | u32::from(self.command)
            }
            register::REVISION_AND_CLASS => role.class() << 16 | REVISION,
            register::BAR0 => self.bar,
            register::SUBSYSTEM => SUBSYSTEM_ID << 16 | VIRTIO_VENDOR,
            register::CAPABILITY_POINTER => register::CAPABILITIES as u32,
            register::INTERRUPT => PIN_INTA << 8 | u32::from(self.interrupt_line),
            register::WINDOW_BAR => self.window.bar.into(),
            register::WINDOW_OFFSET => self.window.offset,
            register::WINDOW_LENGTH => self.window.length,
            register::WINDOW_DATA => {
                let read = |width| bar::read(device, self.window.offset.into(), width) as u32;
                self.window.width().map_or(0, read)
            }
            register::CAPABILITIES..register::WINDOW_BAR => {
                CAPABILITIES.as_flattened()[(at - register::CAPABILITIES) as usize / 4]
            }
            _ => 0,
        }
    }

    /// Writes the bits of `value` that are in `mask` to the 32-bit register at `at`.
    pub fn write(
        &mut self,
        device: &dyn Registers,
        at: u64,
        value: u32,
        mask: u32,
    ) -> Result<(), Busy> {
        let merge = |old: u32| old & !mask | value & mask;
        match at {
            register::COMMAND_AND_STATUS => {
                let command = merge(self.command.into()) as u16 & COMMAND_BITS;
                // Linux does this before kexec, and then reuses the buffers that the device still has.
                if self.command & !command & BUS_MASTER != 0 {
                    bar::stop_dma(device)?;
                }
                self.command = command;
                device.set_masked(self.is_masked());
            }
            register::BAR0 => self.bar = merge(self.bar) & BAR_ADDRESS,
            register::INTERRUPT => self.interrupt_line = merge(self.interrupt_line.into()) as u8,
            register::WINDOW_BAR => self.window.bar = merge(self.window.bar.into()) as u8,
            register::WINDOW_OFFSET => self.window.offset = merge(self.window.offset),
            register::WINDOW_LENGTH => self.window.length = merge(self.window.length),
            register::WINDOW_DATA => {
                if let Some(width) = self.window.width() {
                    let data = u64::from(merge(0)) & width.mask();
                    bar::write(device, self.window.offset.into(), width, data)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Writes the state.
    pub fn to_record(self, to: &mut Encoder<'_>) {
        to.u16(self.command);
        to.u32(self.bar);
        to.u8(self.interrupt_line);
        to.u8(self.window.bar);
        to.u32(self.window.offset);
        to.u32(self.window.length);
    }

    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let config = Self {
            command: from.u16()?,
            bar: from.u32()?,
            interrupt_line: from.u8()?,
            window: Window {
                bar: from.u8()?,
                offset: from.u32()?,
                length: from.u32()?,
            },
        };
        let is_possible = config.command & !COMMAND_BITS == 0 && config.bar & !BAR_ADDRESS == 0;
        require(is_possible, "the configuration of a PCI function")?;
        Ok(config)
    }
}
