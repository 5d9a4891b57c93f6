//! Chooses an ext4 file system in a backup, and presents it for reading.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use cluster_proto::manifest::Guest;
use cluster_proto::state::types::VARIABLES_SERIAL;
use hearth_client::guest_files::{self, FILE_NAME, Image, Partition, Segments, SharedVolume};
use hearth_client::words::listed;
use hearth_client::{Code, Result};
use hearth_common::private;
use hearth_pack::Size;

use super::BrowseRequest;
use crate::contents::SEGMENT_BYTES;
use crate::restore::blueprint::volume_of;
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

/// Finds the file system that `request` means, and adds a sentence for each other place with files to `unread`.
pub fn find(stored: &Stored, request: &BrowseRequest, unread: &mut Vec<String>) -> Result<Image> {
    let (all, guest) = (
        &stored.contents.volumes,
        &stored.site.guests[stored.position()?],
    );
    let named = request
        .volume
        .as_ref()
        .filter(|_| request.project.is_none());
    if let Some(name) = named.filter(|it| stored.contents.volume(it).is_none()) {
        let names = listed(&Vec::from_iter(all.iter().map(|it| it.name.clone())), "and");
        return Err(Code::NotFound.error(format!(
            "{} has no volume {name}; it has {names}",
            stored.backup
        )));
    }
    let mut image = None;
    for stored_volume in all
        .iter()
        .filter(|it| named.is_none_or(|name| *name == it.name))
    {
        let name = &stored_volume.name;
        if !holds_files(guest, name) && named.is_none() || stored_volume.segments.is_empty() {
            continue;
        }
        if image.is_some() {
            unread.push(format!("volume {name} is not read without --volume {name}"));
            continue;
        }
        let volume = SharedVolume::new(stored.source(stored_volume).random_access());
        let (found, foreign) = volume.partitions()?;
        let place = |number| match number {
            0 => format!("volume {name}"),
            _ => format!("partition {number} of volume {name}"),
        };
        unread.extend(
            foreign
                .iter()
                .map(|it| format!("{} has {}, which cannot be read", place(it.number), it.kind)),
        );
        let wanted = found
            .iter()
            .filter(|it| request.partition.is_none_or(|number| number == it.number));
        let chosen = wanted.max_by_key(|it| it.bytes());
        let others = found
            .iter()
            .filter(|it| chosen.is_none_or(|chosen| chosen.number != it.number));
        unread.extend(others.map(|it| {
            format!(
                "{} ({}) is not read without --partition {}",
                place(it.number),
                Size(it.bytes()),
                it.number
            )
        }));
        image = chosen
            .map(|it| present(&stored.source(stored_volume), volume, *it))
            .transpose()?;
    }
    if let Some(image) = image {
        return Ok(image);
    }
    let (backup, guest) = (&stored.backup, &request.guest);
    let what = match request.partition {
        Some(number) => {
            format!("no partition {number} with ext4. Without --partition, the largest is read")
        }
        None => "no ext4 file system".into(),
    };
    let what = [&[what], &unread[..]].concat().join("; ");
    let restore = advice!("hearth backup restore {guest} --number {}", backup.number);
    Err(Code::Unsupported.error(text!(
        "{backup} has {what}. For other file systems, restore it as a new guest and copy the file from that \
         ({}), or as a disk image ({})",
        restore.clone().with_option("--as", format_args!("{guest}-old")),
        restore.with_option("--to", format_args!("{guest}.img"))
    )))
}

/// False for the volumes with a container's image or with UEFI's variables.
fn holds_files(guest: &Guest, volume: &str) -> bool {
    let disk = guest
        .disks
        .iter()
        .find(|it| volume_of(&it.backing) == Some(volume));
    disk.is_some_and(|it| {
        !(guest.is_container() && it.read_only
            || guest.machine.has_firmware() && it.serial.as_str() == VARIABLES_SERIAL)
    })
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
