//! Keeps a volume's contents in a temporary file.

use cluster_proto::service::jobs::ExportMode;
use hearth_pack::DiskImage;
use storage::VolumeName;

use super::disks::VolumeCopy;
use super::download::{Dataset, Destination, Download};
use crate::{Client, Error, Result};

/// Reads a volume into a private temporary file, which is gone once the image is dropped or the process ends.
pub fn to_temporary(client: &mut Client, name: &VolumeName, copy: VolumeCopy) -> Result<DiskImage> {
    let download = Download {
        name,
        copy,
        dataset: Dataset::Volume,
        base: None,
        mode: ExportMode::Verified,
    };
    fill_temporary(copy.bytes, |to| {
        // The contents only go to another copy of the same volume, or into a comparison.
        client.with_key_volume(|client| download.run(client, Some(&to)).map(drop))
    })
}

/// Has `fill` write such a file of this size.
pub fn fill_temporary(
    bytes: u64,
    fill: impl FnOnce(Destination<'_>) -> Result<()>,
) -> Result<DiskImage> {
    let folder = hearth_pack::scratch_folder().unwrap_or_else(std::env::temp_dir);
    let named = tempfile::NamedTempFile::new_in(&folder)
        .map_err(|error| Error::file("write to", &folder, error))?;
    // The contents are raw even if they begin like a qcow2 file.
    let image = DiskImage::within(named.path(), 0, bytes)?;
    let to = Destination {
        file: &named.into_file(),
        path: &image.path,
        offset: 0,
    };
    fill(to)?;
    Ok(image)
}
