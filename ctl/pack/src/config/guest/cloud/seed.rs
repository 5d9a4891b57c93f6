//! The FAT file system that cloud-init's NoCloud source looks for. The same files always give the same bytes.

use std::io::{self, Cursor, Read as _, Write as _};

use fatfs::{FileSystem, FormatVolumeOptions, FsOptions};

/// What messages call a seed, which has no file.
pub const SEED_NAME: &str = "cloud-init seed";
/// The size of the disk. The cluster state counts in whole MiB.
pub const DISK_BYTES: u64 = 1 << 20;
const LABEL: [u8; 11] = *b"CIDATA     ";
/// NoCloud requires an ID, and the one in SMBIOS overrides it.
const META_DATA: &str = "instance-id: \"hearth\"\n";
/// A comment in `meta-data` that tells `hearth guest ssh` the user.
const USER_PREFIX: &str = "# user: ";

/// The image of a seed, without the sectors of zeros at the end of its disk.
pub fn build(user: Option<&str>, user_data: &[u8]) -> io::Result<Vec<u8>> {
    let mut meta_data = META_DATA.to_string();
    meta_data.extend(user.map(|it| format!("{USER_PREFIX}{it}\n")));
    let mut image = vec![0; DISK_BYTES as usize];
    fatfs::format_volume(
        Cursor::new(&mut image[..]),
        FormatVolumeOptions::new().volume_label(LABEL),
    )?;
    // Without its feature `chrono`, `fatfs` gives all files one fixed date.
    let system = FileSystem::new(Cursor::new(&mut image[..]), FsOptions::new())?;
    for (name, bytes) in [
        ("meta-data", meta_data.as_bytes()),
        ("user-data", user_data),
    ] {
        system.root_dir().create_file(name)?.write_all(bytes)?;
    }
    system.unmount()?;
    let used = image
        .iter()
        .rposition(|it| *it != 0)
        .map_or(0, |last| last + 1);
    image.truncate(used.next_multiple_of(el2_hyp::volume::SECTOR_BYTES as usize));
    Ok(image)
}

/// The user that a seed's `[guest.cloud]` names or implies.
pub fn user_of(image: Vec<u8>) -> Option<String> {
    let system = FileSystem::new(Cursor::new(image), FsOptions::new()).ok()?;
    let text = io::read_to_string(
        system
            .root_dir()
            .open_file("meta-data")
            .ok()?
            .take(DISK_BYTES),
    )
    .ok()?;
    super::parse_user(text.lines().find_map(|it| it.strip_prefix(USER_PREFIX))?).ok()
}
