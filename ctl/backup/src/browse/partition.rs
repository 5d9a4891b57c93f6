//! Chooses an ext4 file system in a backup, and presents it for reading.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use hearth_client::guest_files::{self, FILE_NAME, Image, Partition, Segments, SharedVolume};
use hearth_client::words::listed;
use hearth_client::{Code, Result};
use hearth_common::private;
use hearth_pack::Size;

use super::BrowseRequest;
use crate::contents::SEGMENT_BYTES;
use crate::scratch::{Scratch, scratch_error};
use crate::stored::{RandomAccess, Stored, VolumeSource};

const _: () = assert!(SEGMENT_BYTES == guest_files::SEGMENT_BYTES);

impl Segments for RandomAccess {
    fn bytes(&self) -> u64 {
        self.source.volume.bytes
    }

    fn read(&self, number: u32) -> Result<Vec<u8>> {
        RandomAccess::read(self, number)
    }

    fn check_cancelled(&self) -> Result<()> {
        self.source.restic.check_cancelled()
    }
}

/// Finds the file system that `request` means.
pub fn find(stored: &Stored, request: &BrowseRequest) -> Result<Image> {
    let (all, environment) = (&stored.contents.volumes, &stored.restic.environment);
    let chosen = Vec::from_iter(
        all.iter()
            .filter(|it| request.volume.as_ref().is_none_or(|name| *name == it.name)),
    );
    let names = listed(&Vec::from_iter(all.iter().map(|it| it.name.clone())), "and");
    if let Some(name) = request.volume.as_ref().filter(|_| chosen.is_empty()) {
        return Err(Code::NotFound.error(format!(
            "{} has no volume {name}; it has {names}",
            stored.backup
        )));
    }
    let guest = &stored.site.guests[stored.position()?];
    let disks = chosen.len().saturating_sub(usize::from(
        guest.is_container() || guest.machine.has_firmware(),
    ));
    for stored_volume in chosen {
        let volume = SharedVolume::new(stored.source(stored_volume).random_access());
        let mut found = volume.partitions()?;
        found.retain(|it| request.partition.is_none_or(|number| number == it.number));
        let Some(&partition) = found.iter().max_by_key(|it| it.bytes()) else {
            continue;
        };
        let (name, number) = (&stored_volume.name, partition.number);
        if disks > 1 {
            environment.note(format!(
                "this is volume {name}; --volume chooses among {names}"
            ));
        }
        if found.len() > 1 {
            let describe = found
                .iter()
                .map(|it| format!("{} ({})", it.number, Size(it.bytes())));
            let partitions = listed(&Vec::from_iter(describe), "and");
            environment.note(format!(
                "this is partition {number} of {name}; --partition chooses among {partitions}"
            ));
        }
        return present(&stored.source(stored_volume), volume, partition);
    }
    let (backup, guest) = (&stored.backup, &request.guest);
    let what = match request.partition {
        Some(number) => {
            format!("no partition {number} with ext4. Without --partition, the largest is read")
        }
        None => "no ext4 file system".into(),
    };
    let restore = advice!("hearth backup restore {guest} --number {}", backup.number);
    Err(Code::Unsupported.error(text!(
        "{backup} has {what}. For other file systems, restore it as a new guest and copy the file from that \
         ({}), or as a disk image ({})",
        restore.clone().with_option("--as", format_args!("{guest}-old")),
        restore.with_option("--to", format_args!("{guest}.img"))
    )))
}

/// Mounts the file system's bytes, or else copies them all.
fn present(source: &VolumeSource, volume: SharedVolume, partition: Partition) -> Result<Image> {
    if source.restic.may_use_fuse()
        && let Some(image) = Image::mount(&volume, partition)
    {
        return Ok(image);
    }
    let scratch = Scratch::new()?;
    source.environment().note(format!(
        "FUSE is turned off or missing (`apt install fuse3`), so all {} of {} are fetched",
        Size(source.volume.data_bytes()),
        source.volume.name
    ));
    copy(source, partition.offset, &scratch.path().join(FILE_NAME))?;
    Ok(Image::of_copy(volume, partition, scratch))
}

/// Writes a volume from the offset `start` on to a sparse file.
fn copy(source: &VolumeSource, start: u64, path: &Path) -> Result<()> {
    let failed = |error| scratch_error(path, error);
    let (file, mut segments) = (
        private::options()
            .create_new(true)
            .open(path)
            .map_err(failed)?,
        source.segments(),
    );
    file.set_len(source.volume.bytes - start).map_err(failed)?;
    let meter = source
        .environment()
        .meter(format!("fetching {}", source.volume.name));
    while let Some((number, bytes)) = segments.next()? {
        let offset = u64::from(number) * SEGMENT_BYTES;
        let part = bytes
            .get(start.saturating_sub(offset) as usize..)
            .unwrap_or_default();
        file.write_all_at(part, offset.saturating_sub(start))
            .map_err(failed)?;
        meter.show_part(offset, source.volume.bytes);
    }
    Ok(())
}
