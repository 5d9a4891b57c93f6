//! The guests of this board: creating, booting, freezing, stopping and destroying them.
//!
//! [`Guests`] is mechanism only. The cluster agent, or standalone mode, decides what happens to a guest, and learns
//! the outcome from [`Guests::take_event`]. Nothing here starts or restarts a guest by itself.
//!
//! In reading order:
//! - `lifecycle`: the states of a guest. `slot`: what it consists of. `table`: all slots, and lock-free lookup.
//! - `host`: what guests need from the console, the network and the disk.
//! - `create`, `devices`, `flash`, `stage2`: from a configuration to a virtual machine.
//! - `boot`, `loader`: copying its images into RAM, and starting its first vCPU. `fw_cfg`: what its firmware reads.
//! - `control`: freezing, stopping and destroying.
//! - `copies`: the two ends of a migration or a failover.
//! - `housekeeping`, `announce`, `silence`: timers and teardown. `guest_agent`: talking to `qemu-guest-agent`.
//! - `health`: noticing a dead guest.
//!
//! **Locks.** A slot's lifecycle lock comes before all locks of its guest, except for the context of a vCPU that the
//! core has loaded. No long work is done under it.

mod announce;
mod boot;
mod control;
mod copies;
mod create;
mod devices;
mod flash;
mod fw_cfg;
mod guest_agent;
pub(crate) mod health;
mod host;
mod housekeeping;
mod lifecycle;
mod loader;
mod poll_requests;
mod silence;
mod slot;
mod stage2;
mod table;
#[cfg(test)]
mod tests;

pub use boot::LoadJob;
pub use copies::CopyError;
pub use create::CreateError;
pub use devices::DeviceError;
pub use flash::FlashError;
pub use host::{AttachedVolume, DeviceAddress, GuestHost, ReservedPort, VolumeUnavailable};
pub use lifecycle::GuestEvent;
pub use loader::LoadError;
pub use slot::GuestSlot;
pub(crate) use stage2::TableFrames;
pub use table::{CpuTime, GuestHardware, Guests};
