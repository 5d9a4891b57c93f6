//! The names under which earlier releases published this crate's items. All are deprecated: use the new ones.
//!
//! Each `in_*` module holds the former names of one module, which re-exports them. Enums, traits and the like are plain
//! re-exports, since a type alias cannot stand in for them everywhere; the compiler does not warn about those.
#![allow(missing_docs, reason = "each item is documented under its new name")]

use crate::bcm2835::mini_uart::MiniUart;
use crate::bcm2835::power::PowerManager;
use crate::device::Host;
use crate::disk::any::AnyDisk;
use crate::disk::sd::{SdCard, SdError};
use crate::dma::{Memory, Shared, TooSmall};

pub mod in_disk {
    pub use crate::disk::SubmitError as NotTaken;

    #[deprecated = "use `disk::sd`"]
    pub mod card {
        pub use crate::disk::sd::IdentifyError as NoCard;
        pub use crate::disk::sd::*;
        #[deprecated = "use `SdError`"]
        pub type Trouble = crate::disk::sd::SdError;
    }
}

pub mod in_nic {
    pub use crate::nic::TransmitError as NotTaken;
}

pub mod in_nic_any {
    pub use crate::nic::any::AnyNic as AnyCard;
}

pub mod in_nic_genet {
    pub use crate::nic::genet::GenetNic as Card;
}

pub mod in_nic_virtio {
    pub use crate::nic::virtio::VirtioControl as CardControl;
    pub use crate::nic::virtio::VirtioNic as Card;
    pub use crate::nic::virtio::VirtioReceive as CardReceive;
    pub use crate::nic::virtio::VirtioTransmit as CardTransmit;
}

pub mod in_tree {
    #[deprecated = "use `SdHost`"]
    pub type CardHost = crate::tree::SdHost;
}

impl<H: Host> MiniUart<H> {
    #[deprecated = "use `set_transmit_interrupt`"]
    pub fn notify_room(&self, notify: bool) {
        self.set_transmit_interrupt(notify);
    }
}

impl<H: Host> PowerManager<H> {
    #[deprecated = "use `feed_watchdog`"]
    pub fn look(&self, all_well: bool, is_watching: bool) -> u64 {
        self.feed_watchdog(all_well, is_watching)
    }
}

impl AnyDisk {
    #[deprecated = "use `poll_deadline`"]
    pub fn look_at(&self) -> u64 {
        self.poll_deadline()
    }
    #[deprecated = "use `take_error`"]
    pub fn trouble(&mut self) -> Option<SdError> {
        self.take_error()
    }
}

impl<H: Host> SdCard<H> {
    #[deprecated = "use `poll_deadline`"]
    pub fn look_at(&self) -> u64 {
        self.poll_deadline()
    }
    #[deprecated = "use `take_error`"]
    pub fn trouble(&mut self) -> Option<SdError> {
        self.take_error()
    }
}

impl Memory {
    #[deprecated = "use `allocate`"]
    pub fn place<T: Shared>(&mut self) -> Result<&'static T, TooSmall> {
        self.allocate()
    }
}

#[cfg(target_os = "none")]
impl crate::uart::Console {
    #[deprecated = "use `set_transmit_interrupt`"]
    pub fn notify_room(&mut self, notify: bool) {
        self.set_transmit_interrupt(notify);
    }
}
