//! The registers in the BAR of a virtio-pci function (section 4.1.4).
//!
//! They have no state of their own. Each access is translated to the device's virtio-mmio registers, so devices, their
//! checks and their records are the same on both buses.

use core::ops::Range;

use super::{NO_QUEUE, Transport, is_up, offset, word};
use crate::vgic::Width;

/// The common configuration's place in the BAR.
pub const COMMON: Range<u64> = 0..0x38;
/// The ISR status.
pub const ISR: Range<u64> = 0x40..0x44;
/// The notification register, which all queues share.
pub const NOTIFY: Range<u64> = 0x50..0x54;
/// The device's own configuration, at the same offset as on virtio-mmio.
pub const DEVICE: Range<u64> = offset::CONFIG..offset::CONFIG + 0x100;

/// The fields of the common configuration (section 4.1.4.3).
mod field {
    pub const DEVICE_FEATURE_SELECT: u64 = 0x00;
    pub const DEVICE_FEATURE: u64 = 0x04;
    pub const DRIVER_FEATURE_SELECT: u64 = 0x08;
    pub const DRIVER_FEATURE: u64 = 0x0c;
    pub const CONFIG_MSIX_VECTOR: u64 = 0x10;
    pub const NUM_QUEUES: u64 = 0x12;
    pub const DEVICE_STATUS: u64 = 0x14;
    pub const CONFIG_GENERATION: u64 = 0x15;
    pub const QUEUE_SELECT: u64 = 0x16;
    pub const QUEUE_SIZE: u64 = 0x18;
    pub const QUEUE_MSIX_VECTOR: u64 = 0x1a;
    pub const QUEUE_ENABLE: u64 = 0x1c;
    pub const QUEUE_DESC: u64 = 0x20;
    pub const QUEUE_DESC_HIGH: u64 = 0x24;
    pub const QUEUE_DRIVER: u64 = 0x28;
    pub const QUEUE_DRIVER_HIGH: u64 = 0x2c;
    pub const QUEUE_DEVICE: u64 = 0x30;
    pub const QUEUE_DEVICE_HIGH: u64 = 0x34;
}

/// VIRTIO_MSI_NO_VECTOR.
const NO_VECTOR: u64 = 0xffff;

/// Many registers are write-only on virtio-mmio and readable on PCI. Adding this to an offset reads them. No guest's
/// access has so large an offset.
pub(super) const READ_BACK: u64 = 1 << 32;
/// Where the number of queues is read back. Virtio-mmio has no register there.
const QUEUE_COUNT: u64 = 0x0f8;

/// A reset is waiting for the board's disk. The guest must repeat the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Busy;

/// The virtio device behind a PCI function. Each method updates the interrupt line.
pub trait Registers {
    /// Reads a virtio-mmio register.
    fn read(&self, offset: u64, width: Width) -> u64;

    /// Writes a virtio-mmio register, and does the work that this causes.
    ///
    /// # Errors
    /// [`Busy`], only for a reset.
    fn write(&self, offset: u64, width: Width, value: u64) -> Result<(), Busy>;

    /// See [`Signals::set_masked`](crate::device::virtio::signals::Signals::set_masked).
    fn set_masked(&self, is_masked: bool);
}

impl<const QUEUES: usize> Transport<QUEUES> {
    /// The value of a register that virtio-mmio does not let a driver read.
    #[cold]
    pub(super) fn read_back(&self, register: u64) -> u32 {
        let queue = self
            .queues
            .get(self.queue_select as usize)
            .unwrap_or(&NO_QUEUE);
        let half = |address| word(address, (register / 4 % 2) as u32);
        match register {
            offset::DEVICE_FEATURES_SEL => self.device_features_select,
            offset::DRIVER_FEATURES_SEL => self.driver_features_select,
            offset::DRIVER_FEATURES => word(self.driver_features, self.driver_features_select),
            offset::QUEUE_SEL => self.queue_select,
            offset::QUEUE_NUM => queue.size,
            offset::QUEUE_DESC_LOW | offset::QUEUE_DESC_HIGH => half(queue.descriptors),
            offset::QUEUE_DRIVER_LOW | offset::QUEUE_DRIVER_HIGH => half(queue.available),
            offset::QUEUE_DEVICE_LOW | offset::QUEUE_DEVICE_HIGH => half(queue.used),
            QUEUE_COUNT => QUEUES as u32,
            _ => 0,
        }
    }
}

/// The register behind the field of exactly this offset and width. For a 64-bit field it is that of the lower half.
fn register_of(at: u64, width: Width) -> Option<u64> {
    Some(match (at, width) {
        (field::DEVICE_FEATURE_SELECT, Width::Word) => offset::DEVICE_FEATURES_SEL,
        (field::DEVICE_FEATURE, Width::Word) => offset::DEVICE_FEATURES,
        (field::DRIVER_FEATURE_SELECT, Width::Word) => offset::DRIVER_FEATURES_SEL,
        (field::DRIVER_FEATURE, Width::Word) => offset::DRIVER_FEATURES,
        (field::NUM_QUEUES, Width::Half) => QUEUE_COUNT,
        (field::DEVICE_STATUS, Width::Byte) => offset::STATUS,
        (field::CONFIG_GENERATION, Width::Byte) => offset::CONFIG_GENERATION,
        (field::QUEUE_SELECT, Width::Half) => offset::QUEUE_SEL,
        (field::QUEUE_SIZE, Width::Half) => offset::QUEUE_NUM,
        (field::QUEUE_ENABLE, Width::Half) => offset::QUEUE_READY,
        (field::QUEUE_DESC, Width::Word | Width::Double) => offset::QUEUE_DESC_LOW,
        (field::QUEUE_DESC_HIGH, Width::Word) => offset::QUEUE_DESC_HIGH,
        (field::QUEUE_DRIVER, Width::Word | Width::Double) => offset::QUEUE_DRIVER_LOW,
        (field::QUEUE_DRIVER_HIGH, Width::Word) => offset::QUEUE_DRIVER_HIGH,
        (field::QUEUE_DEVICE, Width::Word | Width::Double) => offset::QUEUE_DEVICE_LOW,
        (field::QUEUE_DEVICE_HIGH, Width::Word) => offset::QUEUE_DEVICE_HIGH,
        _ => return None,
    })
}

/// Reads at offset `at` of the BAR. Reading the ISR status clears it.
pub fn read(device: &dyn Registers, at: u64, width: Width) -> u64 {
    if at == ISR.start {
        let causes = get(device, offset::INTERRUPT_STATUS);
        // A cause that has come since stays pending.
        set(device, offset::INTERRUPT_ACK, causes);
        return causes;
    }
    if DEVICE.contains(&at) {
        return device.read(at, width);
    }
    let value = match register_of(at, width) {
        Some(
            readable @ (offset::DEVICE_FEATURES
            | offset::STATUS
            | offset::CONFIG_GENERATION
            | offset::QUEUE_READY),
        ) => get(device, readable),
        Some(offset::QUEUE_NUM) => queue_size(device),
        Some(low) if width == Width::Double => {
            get(device, READ_BACK + low) | get(device, READ_BACK + low + 4) << 32
        }
        Some(register) => get(device, READ_BACK + register),
        None if matches!(at, field::CONFIG_MSIX_VECTOR | field::QUEUE_MSIX_VECTOR) => NO_VECTOR,
        // This includes `queue_notify_off`.
        None => 0,
    };
    value & width.mask()
}

/// Writes at offset `at` of the BAR.
///
/// # Errors
/// [`Busy`].
#[inline(always)]
pub fn write(device: &dyn Registers, at: u64, width: Width, value: u64) -> Result<(), Busy> {
    if at == NOTIFY.start {
        device.write(offset::QUEUE_NOTIFY, Width::Word, value)
    } else {
        configure(device, at, width, value)
    }
}

#[inline(never)]
fn configure(device: &dyn Registers, at: u64, width: Width, value: u64) -> Result<(), Busy> {
    if DEVICE.contains(&at) {
        return device.write(at, width, value);
    }
    match register_of(at, width) {
        Some(offset::STATUS) => return write_status(device, value),
        Some(offset::QUEUE_READY) => {
            // EDK2 and OpenBSD never write the size.
            set(device, offset::QUEUE_NUM, queue_size(device));
            set(device, offset::QUEUE_READY, value);
        }
        Some(low) if width == Width::Double => {
            set(device, low, value & Width::Word.mask());
            set(device, low + 4, value >> 32);
        }
        Some(register) => set(device, register, value),
        None => {}
    }
    Ok(())
}

fn write_status(device: &dyn Registers, status: u64) -> Result<(), Busy> {
    device.write(offset::STATUS, Width::Word, status)?;
    if is_up(status as u32) {
        // FreeBSD sets DRIVER_OK only after a driver has attached, and by then that may have notified a queue.
        for queue in 0..get(device, READ_BACK + QUEUE_COUNT) {
            set(device, offset::QUEUE_NOTIFY, queue);
        }
    }
    Ok(())
}

/// The selected queue's size, which is the maximum until the driver chooses another.
fn queue_size(device: &dyn Registers) -> u64 {
    match get(device, READ_BACK + offset::QUEUE_NUM) {
        0 => get(device, offset::QUEUE_NUM_MAX),
        size => size,
    }
}

/// The virtio device ID (section 5).
pub fn device_id(device: &dyn Registers) -> u32 {
    get(device, offset::DEVICE_ID) as u32
}

/// Whether the ISR status has a cause. This does not clear it.
pub fn is_interrupting(device: &dyn Registers) -> bool {
    get(device, offset::INTERRUPT_STATUS) != 0
}

/// Resets the device if it is running, so that it no longer accesses the guest's memory.
///
/// # Errors
/// [`Busy`].
pub fn stop_dma(device: &dyn Registers) -> Result<(), Busy> {
    if is_up(get(device, offset::STATUS) as u32) {
        write_status(device, 0)?;
    }
    Ok(())
}

fn get(device: &dyn Registers, register: u64) -> u64 {
    device.read(register, Width::Word)
}

/// Writes any register but the status, which alone can be [`Busy`].
fn set(device: &dyn Registers, register: u64, value: u64) {
    let _ = device.write(register, Width::Word, value);
}
