//! The devices that EL2 serves to a guest.

pub mod flash;
pub mod fw_cfg;
pub mod pci;
pub mod pl011;
pub mod pl031;
pub mod virtio;
pub mod watchdog;
