//! The record: a serialised guest. Live migrations, checkpoints and saved files all use this format.
//!
//! The format is explicit and versioned (docs/reference/record.md has it, byte for byte); no memory layout becomes
//! bytes. A record is a stream of [`section`]s, each of bounded length, so that writer and reader need room for one at
//! a time and neither a heap nor the whole.
//!
//! In reading order:
//! - [`codec`], [`checksum`], [`section`]: integers, CRC-32C and framing.
//! - [`header`], [`images`]: the guest's configuration, hardware requirements and boot images.
//! - [`units`], [`content`], [`changes`]: pages and disk blocks, whole or as deltas.
//! - [`vcpu`], [`device`], [`platform`]: the state of vCPUs, virtio devices and other devices.
//! - [`intake`]: reads and validates a whole record.
//! - [`precopy`]: decides when a migrating guest is throttled or paused.
//!
//! Each component has its `to_record` and `from_record` next to its fields (`vgic/record.rs`, `device/pl011/record.rs`
//! and so on). `from_record` returns either a component with all its invariants checked or an error.

pub mod changes;
pub mod checksum;
pub mod codec;
pub mod content;
pub mod device;
pub mod header;
pub mod images;
pub mod intake;
pub mod platform;
pub mod precopy;
pub mod section;
#[cfg(test)]
mod tests;
pub mod units;
pub mod vcpu;

pub use codec::{Decoder, Encoder, Malformed, NoRoom};
pub use section::{Kind, MAX_SECTION, Section, SectionError, Writer};
