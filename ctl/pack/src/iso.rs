//! A disk with `iso`: a read-only volume that is placed like the guest's other volumes.

use std::collections::HashSet;

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::{Disk, Name};

use super::disk_names::{disk_name, iso_name, serial};
use super::disks::{EXAMPLE_COPIES, Owner, PlannedDisk, Volumes, read_volume};
use super::image_store::ImageSource;
use super::images::Images;
use super::keys::{Keys, Located};
use super::new_volume::{NewVolume, VolumeOrigin};

pub const EXAMPLE_ISO: &str = "iso = \"installer.iso\"";

/// Reads such a disk. `model` is the guest's first writable volume, which gives it its name and its copies.
pub fn read_iso(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    model: Option<&PlannedDisk>,
    images: &mut Images,
    volumes: &mut Volumes,
    names: &mut HashSet<String>,
) -> Option<PlannedDisk> {
    for key in ["image", "template", "size", "overlay", "thin", "read_only"] {
        keys.refuse(
            key,
            "an `iso` is a read-only disk of its own; to install on, add another [[guest.disk]]",
        );
    }
    let given = keys.text("name", "name = \"installer\"");
    let volume = keys.text("volume", "volume = \"installer\"");
    let copies = keys.number("copies", 1..=REPLICAS as u32, EXAMPLE_COPIES);
    let path = keys.text("iso", EXAMPLE_ISO)?;
    let image = images.volume_image(keys, owner.folder, &path)?;
    let name = disk_name(keys, given, Some(&path), names)?;

    let derived = iso_name(
        model
            .and_then(PlannedDisk::written_volume)
            .unwrap_or(owner.guest),
        path.value,
        match &image.source {
            Some(ImageSource::Url(download)) => Some(download),
            _ => None,
        },
    );
    let derived = derived.as_ref().map_or(path.value, Name::as_str);
    let volume = volume.unwrap_or(Located {
        value: derived,
        span: path.span.clone(),
    });
    let inherited = model.and_then(PlannedDisk::copies).map(|it| Located {
        value: it.into(),
        span: path.span,
    });
    let copies = copies.or(inherited).filter(|it| it.value > 1);
    // A board lets one guest at a time use a volume, so it is claimed as if the guest wrote to it.
    let backing = read_volume(keys, owner, volumes, &volume, (false, copies))?;
    Some(PlannedDisk {
        disk: Disk {
            backing,
            read_only: true,
            serial: serial(owner.guest, &name)?,
        },
        path: None,
        new_volume: Some(
            NewVolume {
                name: Name::new(volume.value).ok()?,
                origin: VolumeOrigin::Image,
                image: None,
                is_raw: false,
                download: None,
                bytes: image.length.unwrap_or(0),
                size: None,
                thin: false,
            }
            .with_source(image.source),
        ),
    })
}
