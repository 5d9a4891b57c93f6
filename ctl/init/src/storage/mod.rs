//! The three disks. `data` is the ext4 file system, `volumes` the folders on it, and `root` mounts those over the
//! image. `supplied` adds the operator's files, and `engine` what Docker needs. `tree` walks and copies folders.

pub mod data;
pub mod engine;
pub mod root;
mod supplied;
#[cfg(test)]
mod tests;
pub mod tree;
mod volumes;

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use hearth_init_protocol::image::{CONFIG_FILE, ImageConfig};
use hearth_init_protocol::settings::{MAX_SETTINGS_BYTES, Settings};
use rustix::mount::MountFlags;

use crate::machine;
use crate::support::Context as _;

const DATA_DISK: &str = "/dev/vda";
const IMAGE_DISK: &str = "/dev/vdb";
const SETTINGS_SERIAL: &str = "hearth-container";

/// Where the data volume is mounted.
pub const DATA: &str = "/data";
/// Where the image's squashfs is mounted.
const IMAGE: &str = "/image";
/// Where the container's root is assembled.
pub const ROOT: &str = "/container";

pub fn read_settings() -> io::Result<Settings> {
    let disk = machine::find_device("block", "serial", SETTINGS_SERIAL)
        .ok_or_else(|| io::Error::other(format!("no disk has the serial {SETTINGS_SERIAL}")))?;
    let mut bytes = Vec::new();
    let mut reader = BufReader::new(File::open(disk)?.take(MAX_SETTINGS_BYTES as u64));
    reader
        .read_until(0, &mut bytes)
        .context("read the settings")?;
    Settings::from_disk(&bytes).ok_or_else(|| io::Error::other("the settings disk is damaged"))
}

pub fn mount_image() -> io::Result<ImageConfig> {
    machine::mount(IMAGE_DISK, IMAGE, "squashfs", MountFlags::RDONLY, "")?;
    fs::read(Path::new(IMAGE).join(CONFIG_FILE))
        .and_then(|it| Ok(serde_json::from_slice(&it)?))
        .context("read the image's configuration")
}
