//! What can go wrong between the PCIe controller and a disk's medium.

use core::fmt;

use super::scsi::Sense;
use crate::pci;

/// Why USB, a device or a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The controller cannot be reached.
    Pci(pci::Error),
    /// There is no xHCI controller on PCIe.
    NoController,
    /// The VL805 has not got its firmware.
    NoFirmware,
    /// The VL805's firmware cannot drive a full-speed disk reliably.
    OldFirmware,
    /// The controller's capability registers are implausible, or it lacks 4 KiB pages.
    UnsupportedController,
    /// The controller does not answer, or reports a fatal error.
    ControllerFailed,
    /// There is too little memory that the controller reaches.
    Memory,
    /// There are too many devices, or too many hubs in a row.
    TooManyDevices,
    /// A port has switched itself off.
    OverCurrent,
    /// A port was not enabled by its reset.
    PortReset,
    /// The device was unplugged, or has lost its link.
    Disconnected,
    /// The device has not answered in time.
    Timeout,
    /// The device has refused a request.
    Stall,
    /// A command or transfer has ended with this xHCI completion code.
    Transfer(u8),
    /// A descriptor is malformed.
    Descriptor,
    /// The device's answer violates its protocol.
    Protocol,
    /// The device stores data, but is no disk with SCSI over the bulk-only transport.
    Unsupported,
    /// The disk's sectors have this many bytes.
    SectorSize(u32),
    /// The disk is still starting.
    NotReady,
    /// The adapter or card reader is empty.
    NoMedium,
    /// A SCSI command has failed.
    Scsi(Sense),
    /// The disk has transferred less than it was asked to.
    Incomplete,
    /// The disk may have emptied its cache while completed writes were not flushed.
    CacheLost,
    /// No attached disk has the ID.
    NotFound,
    /// Several attached disks have the ID.
    Ambiguous,
    /// The disk is open already.
    InUse,
}

impl From<pci::Error> for Error {
    fn from(error: pci::Error) -> Self {
        Self::Pci(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pci(error) => return write!(f, "{error}"),
            Self::NoController => "the board has no USB controller on PCIe",
            Self::NoFirmware => "the USB controller has no firmware. Update the board's EEPROM",
            Self::OldFirmware => "the USB controller's firmware is too old for a USB 1 disk. Update the EEPROM",
            Self::UnsupportedController => "the USB controller is not supported",
            Self::ControllerFailed => "the USB controller has failed. Check the power supply",
            Self::Memory => "there is no free memory that the USB controller can reach",
            Self::TooManyDevices => "there are too many USB devices or hubs. Unplug some",
            Self::OverCurrent => "the device draws too much current. Use a powered hub",
            Self::PortReset => "the device's link does not come up. Try another cable or port",
            Self::Disconnected => "the device was disconnected. Check its cable and power",
            Self::Timeout => "the device does not answer. Check its cable and power",
            Self::Stall => "the device has refused a request",
            Self::Transfer(code) => {
                return write!(f, "a transfer failed with xHCI code {code}. Check the cable and power");
            }
            Self::Descriptor => "the device's descriptors are malformed. Use another adapter",
            Self::Protocol => "the device's answer is malformed. Use another adapter",
            Self::Unsupported => "the device is not a disk with the bulk-only transport",
            Self::SectorSize(bytes) => {
                return write!(f, "the disk has {bytes}-byte sectors. Use a disk and adapter with 512-byte sectors");
            }
            Self::NotReady => "the disk is not ready. Wait, or check its power",
            Self::NoMedium => "the device has no medium",
            Self::Scsi(sense) => return write!(f, "the disk reports {sense}"),
            Self::Incomplete => "the disk has transferred only a part of the data",
            Self::CacheLost => "the disk was reset or failed with unflushed writes. Check its cable and power",
            Self::NotFound => "the disk is not attached",
            Self::Ambiguous => "several disks have the same ID. Unplug all but one",
            Self::InUse => "the disk is in use",
        })
    }
}

impl core::error::Error for Error {}
