//! Turns `cluster.toml` into a board's boot package, so that mistakes are found on the operator's machine, with their
//! line, and not at boot.
//!
//! The crate works on files, and never talks to a running cluster. Only the default feature `cli` adds what needs a
//! command line or a terminal; other programs call [`pack`] and [`load`] with an [`Observer`] of their own.
//!
//! Its folders, of which each uses only those before it:
//! - `formats`: the files that guests start from ([`content`], [`ImageStore`], [`boot`], [`uefi`]).
//! - `config`: `cluster.toml` and `cluster.lock`.
//! - `package`: the boot package, and the entry points [`load`] and [`pack`].
//! - `board_disk`: a board's [`disk`] that is attached to this machine.
//!
//! [`secret`] is the cluster's key, and `terminal` has the entry points for a command line.

mod board_disk;
mod config;
mod formats;
#[cfg(feature = "cli")]
mod help;
mod package;
mod progress;
pub mod secret;
#[cfg(feature = "cli")]
mod terminal;
#[cfg(test)]
mod tests;

pub use board_disk::disk;
pub use board_disk::extents::Conversion;
pub use config::address_map::{AddressMap, Claim};
pub use config::backup;
pub use config::disk_pins::{DiskPin, DiskPins, ephemeral_disks};
pub use config::full_state::{
    FullClusterState, comparable_digest, configuration_digest, is_independent,
};
pub use config::group::{DEFAULT_BUSY_PERCENT, PlannedGroup, is_member_name};
pub use config::guest::cloud;
pub use config::guest::container;
pub use config::guest::disks::copies::default_copies;
pub use config::guest::disks::names::{derived_serial, variables_name};
pub use config::guest::disks::new_volume::{NewVolume, VolumeOrigin};
pub use config::guest::machine::{DEFAULT_FIRMWARE_MEMORY_MIB, MachineKeys};
pub use config::guest::nic_address::{DhcpOptions, address_text, options_text};
pub use config::guest::pci;
pub use config::guest::policy;
pub use config::guest::protect;
pub use config::guest::start::MIN_EDK2_MEMORY_MIB;
pub use config::images::{FoundImage, crc32c, digest};
pub use config::lock::{Lock, path_of as lock_path};
pub use config::notify;
pub use config::pins::{FirmwareStore, Pin};
pub use config::plan::is_standalone_board;
pub use config::plan::{
    Outline, essential_outline, load_guest, load_guest_with_policy, load_known_guest, outline,
};
pub use config::planned::{GuestFiles, Plan};
pub use config::service::has_port;
pub use config::syntax::parse;
pub use config::uuid::Uuid;
pub use formats::board_image::check_protocol;
pub use formats::boot;
pub use formats::bundle;
pub use formats::container_runtime;
pub use formats::content;
pub use formats::disk_image::DiskImage;
pub use formats::image_store::{Download, ImageError, ImageSource, ImageStore, scratch_folder};
pub use formats::oci;
pub use formats::uefi;
pub use hearth_common::size::Size;
pub use package::balancing::{Balancing, check_text};
pub use package::configuration::packaged_configuration;
pub use package::devices::{Devices, written};
pub use package::operations::{
    Arguments, key_path, load, load_held, load_known, load_source, manifest, pack,
};
pub use package::packed::Packed;
pub use progress::Observer;
#[cfg(feature = "cli")]
pub use terminal::{one_guest, print_notes, run, whole};
