//! Turns `cluster.toml` into a board's boot package, so that mistakes are found on the operator's machine, with their
//! line, and not at boot.
//!
//! The crate works on files, and never talks to a running cluster. Only the default feature `cli` adds what needs a
//! command line or a terminal; other programs call [`pack`] and [`load`] with an [`Observer`] of their own.
//!
//! In reading order:
//! - `operations`: the entry points. `plan` parses and checks the text, using the table reader in `keys`.
//!   `reported` ensures that every refusal has a diagnostic.
//! - `boards`, `guest`, `disks`, `network`, [`protect`], [`policy`], `group`, `service`: one part of the file each.
//! - `start`, `machine`, [`cloud`], `iso`, `firmware_disks`, `pins`: how a guest boots, and what UEFI needs for that.
//! - [`backup`], [`notify`]: what only the tool and the server act on.
//! - `address_map`, `capacity`, `start_order`, `state`: checks across these parts.
//! - `images` and [`content`]: the files that guests start from, and their formats.
//! - [`ImageStore`] fetches and unpacks disk images, [`boot`] inspects them, and [`uefi`] finds firmware.
//! - `lock` and [`secret`]: `cluster.lock` and the cluster's key.
//! - `archive` writes the package and reads it back as a board would; `packed` reports what is in it.
//! - [`disk`]: a board's disk that is attached to this machine.

mod address_map;
mod archive;
pub mod backup;
mod balancing;
mod boards;
pub mod boot;
mod capacity;
pub mod cloud;
mod cluster_table;
pub mod content;
mod deprecated;
mod devices;
pub mod disk;
mod disk_format;
mod disk_image;
mod disk_list;
mod disk_names;
mod disks;
mod firmware_disks;
mod full_state;
mod group;
mod guest;
mod guest_boards;
#[cfg(feature = "cli")]
mod help;
mod helper;
mod image_store;
mod images;
mod iso;
mod keys;
mod lock;
mod machine;
mod network;
mod new_volume;
mod nic;
mod nic_address;
pub mod notify;
mod operations;
mod packed;
pub mod parse;
mod pins;
mod plan;
mod planned;
pub mod policy;
mod progress;
pub mod protect;
mod replica_rules;
mod reported;
mod role;
pub mod secret;
mod service;
mod start;
mod start_order;
mod state;
#[cfg(feature = "cli")]
mod terminal;
#[cfg(test)]
mod tests;
pub mod uefi;
mod uuid;
mod values;
mod volume_options;

pub use address_map::{AddressMap, Claim};
pub use balancing::{Balancing, check_text};
pub use devices::{Devices, written};
pub use disk_format::DiskFormat;
pub use disk_image::DiskImage;
pub use disk_names::variables_name;
pub use full_state::{FullClusterState, configuration_digest, is_standalone};
pub use group::{DEFAULT_BUSY_PERCENT, PlannedGroup, is_member_name};
pub use hearth_common::size::Size;
pub use image_store::{Download, ImageError, ImageSource, ImageStore, scratch_folder};
pub use images::{FoundImage, crc32c, digest};
pub use lock::{Lock, path_of as lock_path};
pub use machine::{DEFAULT_FIRMWARE_MEMORY_MIB, MachineKeys};
pub use new_volume::{NewVolume, VolumeOrigin};
pub use nic_address::{DhcpOptions, address_text, options_text};
pub use operations::{Arguments, key_path, load, load_source, manifest, pack};
pub use packed::Packed;
pub use pins::{FirmwareStore, Pin};
pub use plan::{Outline, essential_outline, load_guest, load_guest_with_policy, outline};
pub use planned::{GuestFiles, Plan};
pub use progress::Observer;
pub use service::has_port;
#[cfg(feature = "cli")]
pub use terminal::{one_guest, print_notes, run, whole};
pub use uuid::Uuid;

pub use crate::deprecated::in_root::*;
