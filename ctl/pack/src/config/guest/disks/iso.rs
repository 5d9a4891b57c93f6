//! A disk with `iso`: a read-only volume that is placed like the guest's other volumes.

use std::collections::HashSet;

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::{Disk, Name};

use crate::config::guest::disks::names::{disk_serial, iso_name};
use crate::config::guest::disks::new_volume::{NewVolume, VolumeOrigin};
use crate::config::guest::disks::{
    EXAMPLE_COPIES, Owner, PlannedDisk, Volumes, read_volume, volume_name,
};
use crate::config::images::Images;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::formats::image_store::ImageSource;

pub const EXAMPLE_ISO: &str = "iso = \"installer.iso\"";

/// Reads such a disk. `model` is the guest's first writable volume, which gives it its name.
pub fn read_iso(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    model: Option<&PlannedDisk>,
    images: &mut Images,
    volumes: &mut Volumes,
    names: &mut HashSet<String>,
) -> Checked<PlannedDisk> {
    for key in [
        "image",
        "template",
        "size",
        "overlay",
        "thin",
        "read_only",
        "ephemeral",
    ] {
        keys.refuse(
            key,
            "an `iso` is a read-only disk of its own; to install on, add another [[guest.disk]]",
        );
    }
    let given = keys.optional_text("name", "name = \"installer\"");
    let volume = keys.text("volume", "volume = \"installer\"");
    let copies = keys.number("copies", 1..=REPLICAS as u32, EXAMPLE_COPIES);
    let path = keys.required_text("iso", EXAMPLE_ISO)?;
    let image = images.volume_image(keys, owner.folder, &path)?;
    let serial = disk_serial(keys, owner, given?, path.value, names)?;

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
    let volume = volume.unwrap_or(Located::new(derived, path.span.clone()));
    let name = volume_name(keys, &volume)?;
    let inherited = Located::new(owner.copies_of(None).into(), path.span);
    let copies = Some(copies.unwrap_or(inherited)).filter(|it| it.value > 1);
    // A board lets one guest at a time use a volume, so it is claimed as if the guest wrote to it.
    let backing = read_volume(keys, owner, volumes, name.clone(), (false, copies))?;
    let new_volume = NewVolume::new(name.value, VolumeOrigin::Image, image.length.unwrap_or(0));
    Ok(PlannedDisk {
        disk: Disk {
            backing,
            read_only: true,
            serial,
        },
        path: None,
        new_volume: Some(new_volume.with_source(image.source)),
    })
}
