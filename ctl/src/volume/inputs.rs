//! What the offline commands are given, and the errors about it.

use std::path::Path;

use hearth_client::{Code, Error, Result};
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use hearth_pack::{DiskImage, ImageSource, ImageStore, Size, print_notes};
use storage::VolumeName;

use crate::render::progress::terminal_environment;

/// A volume that is to be created.
pub struct NewVolume<'a> {
    pub name: &'a VolumeName,
    /// In bytes; otherwise the image's size.
    pub size: Option<u64>,
    pub image: Option<ImageSource>,
    pub is_read_only: bool,
    pub is_thin: bool,
}

/// Where an export goes, and what it reads.
pub struct ExportOptions<'a> {
    pub file: &'a Path,
    pub snapshot: Option<&'a str>,
    pub overwrite: bool,
    /// Damage does not end the export.
    pub salvage: bool,
}

impl NewVolume<'_> {
    /// Opens the image, and returns it with the volume's size in bytes.
    pub fn contents(&self) -> Result<(Option<DiskImage>, u64)> {
        let image = self
            .image
            .as_ref()
            .map(|it| open_image(it, self.size))
            .transpose()?;
        let length = image.as_ref().map_or(0, DiskImage::length);
        let size = self.size.unwrap_or(length);
        if size < length {
            let (size, length) = (Size(size), Size(length));
            return Err(Code::NoSpace.error(format!(
                "the image has {length}, more than {size}; give a larger --size, or leave it out"
            )));
        }
        Ok((image, size))
    }
}

/// Opens an image that must fit a volume of `bytes` bytes.
pub fn open_image_for(source: &ImageSource, name: &VolumeName, bytes: u64) -> Result<DiskImage> {
    let image = open_image(source, Some(bytes))?;
    if image.length() > bytes {
        let (image, size) = (Size(image.length()), Size(bytes));
        return Err(Code::NoSpace.error(format!(
            "the image has {image}, and volume {name} {size}; make a larger volume"
        )));
    }
    Ok(image)
}

pub fn name_taken(path: &Path, name: &VolumeName) -> Error {
    let disk = path.display();
    Code::AlreadyExists.error(format!(
        "{disk} has a volume {name} already; choose another name, or remove it with `hearth volume remove {disk} {name}`"
    ))
}

/// The error for a missing volume on a disk that has those called `names`.
pub fn no_volume(path: &Path, name: &VolumeName, names: &[&str]) -> Error {
    let disk = path.display();
    Code::NotFound.error(match names.is_empty() {
        true => format!("{disk} has no volume {name}; it has none at all"),
        false => format!("{disk} has no volume {name}; it has: {}", names.join(", ")),
    })
}

pub fn open_disk(path: &Path, access: Access) -> Result<Disk> {
    Disk::open(path, access, VolumeRegion::Found).map_err(|it| open_error(path, it.into()))
}

/// Tells a missing file from one that cannot be used.
fn open_error(path: &Path, error: Error) -> Error {
    match path.try_exists() {
        Ok(false) => error.with_code(Code::NotFound),
        _ => error,
    }
}

/// Opens an image, and prints any remark about it.
fn open_image(source: &ImageSource, max_bytes: Option<u64>) -> Result<DiskImage> {
    let image = terminal_environment()
        .open_image_in(&ImageStore::default(), source, max_bytes)
        .map_err(|it| open_error(source.to_string().as_ref(), it))?;
    print_notes(image.note());
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::Size;

    #[test]
    fn sizes_have_units() {
        for (text, bytes) in [
            ("1", 1),
            ("512M", 512 << 20),
            ("8G", 8 << 30),
            ("3 KiB", 3072),
            ("1T", 1 << 40),
            ("1.5G", 3 << 29),
            ("8gb", 8 << 30),
        ] {
            assert_eq!(Size::parse(text), Ok(bytes), "{text}");
        }
        for text in [
            "",
            "0",
            "M",
            "-1",
            "1X",
            "99999999999999999999",
            "99999999T",
        ] {
            assert!(Size::parse(text).is_err(), "{text}");
        }
    }
}
