//! A container guest's two volumes, the names of those and of its template, and the disk with its kernel's modules.

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::{Backing, Disk, DiskSize, Name, Serial};
use hearth_common::units::Unit;

use super::pin::ContainerPin;
use crate::config::guest::disks::names::shortened;
use crate::config::guest::disks::new_volume::{NewVolume, VolumeOrigin};
use crate::config::guest::disks::replica_rules::DeclaredRules;
use crate::config::guest::disks::{
    EXAMPLE_COPIES, MAX_SIZE_MIB, Owner, PlannedDisk, Volumes, read_volume, volume_name,
};
use crate::config::guest::role::Role;
use crate::config::guest::start::Start;
use crate::config::images::Images;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;

/// The size of a data volume unless its guest says otherwise, in MiB.
pub const DEFAULT_DATA_MIB: u32 = 4 << 10;
/// The smallest data volume that the init can format, in MiB.
const MIN_DATA_MIB: u32 = 32;
/// A template of zeros for the data of a group's members. Boards create their volumes only as clones.
pub const EMPTY_TEMPLATE: &str = "container-data";

/// The serial of the disk with the data.
pub const DATA_SERIAL: &str = "hearth-data";
/// The serial of the disk with the image.
pub const IMAGE_SERIAL: &str = "hearth-image";
/// The serial of the disk with the kernel's modules.
const MODULES_SERIAL: &str = "hearth-modules";

const TEMPLATE_PREFIX: &str = "oci-";
/// A template is trusted by its name, so it must be infeasible to make another image with the same one.
const TEMPLATE_DIGITS: usize = 32;
const VOLUME_INFIX: &str = "-oci-";
const VOLUME_DIGITS: usize = 12;

/// The guest's initrd as a disk, from which it loads modules on demand. The boards need no further image for that.
pub(crate) fn modules_disk(start: &Start, images: &Images) -> Option<PlannedDisk> {
    let image = start.initrd?;
    // The cluster state counts whole MiB, and a guest migrates only between boards that agree on its disks' sizes.
    let bytes = u64::from(images.image(image).length).next_multiple_of(1 << 20);
    Some(PlannedDisk {
        disk: Disk {
            backing: Backing::Ephemeral {
                image,
                size: DiskSize::holding(bytes).ok()?,
                overlay: None,
            },
            read_only: true,
            serial: Serial::new(MODULES_SERIAL).expect("it is a valid serial"),
        },
        path: start.initrd_path.clone(),
        new_volume: None,
    })
}

fn digits(digest: &str) -> &str {
    digest.trim_start_matches("sha256:")
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|it| it.is_ascii_hexdigit())
}

/// The template for the image with this digest.
pub fn template_name(digest: &str) -> String {
    format!("{TEMPLATE_PREFIX}{:.TEMPLATE_DIGITS$}", digits(digest))
}

/// True for a template that the tool adds and removes by itself: an image, or [`EMPTY_TEMPLATE`].
pub fn is_container_template(name: &str) -> bool {
    name == EMPTY_TEMPLATE
        || name
            .strip_prefix(TEMPLATE_PREFIX)
            .is_some_and(|it| is_hex(it, TEMPLATE_DIGITS))
}

/// The data volume after which an image's volume is named.
pub fn data_volume_of(image_volume: &str) -> Option<&str> {
    let (data, digits) = image_volume.rsplit_once(VOLUME_INFIX)?;
    is_hex(digits, VOLUME_DIGITS).then_some(data)
}

/// True if a volume has the name of one that holds a guest's image.
pub fn is_image_volume(name: &str) -> bool {
    data_volume_of(name).is_some()
}

/// True if the names say that a volume holds the same image as a template.
pub fn is_clone_of(volume: &str, template: &str) -> bool {
    let digits = template.trim_start_matches(TEMPLATE_PREFIX);
    is_container_template(template)
        && volume.contains(&format!("{VOLUME_INFIX}{digits:.VOLUME_DIGITS$}"))
}

/// Reads the keys of the data volume.
pub(super) fn read_data(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    pin: Option<&ContainerPin>,
    default_mib: u32,
    volumes: &mut Volumes,
) -> Checked<PlannedDisk> {
    let span = keys.span.clone();
    let named = keys.text("volume", "volume = \"db-data\"");
    let size = keys.amount(
        "size",
        Unit::MIB,
        MIN_DATA_MIB..=MAX_SIZE_MIB,
        "size = \"8G\"",
    );
    let bytes = u64::from(size.as_ref().map_or(default_mib, |it| it.value)) << 20;
    let stated = keys.number("copies", 1..=REPLICAS as u8, EXAMPLE_COPIES);
    let is_single_copy_chosen = owner.has_chosen_single_copy(stated.as_ref().map(|it| it.value));
    let copies = stated.unwrap_or_else(|| {
        let usual = pin.and_then(|it| it.copies).unwrap_or(owner.copies.count);
        Located::new(usual.min(owner.replicas.len() as u8).max(1), span.clone())
    });
    let mut declared = DeclaredRules::default();
    declared.read(keys, copies.value);
    let (derived, origin, size) = match owner.role {
        Role::Guest => (
            format!("{}-data", owner.guest),
            VolumeOrigin::Zeros,
            size.map(|_| bytes),
        ),
        Role::Template { scales, .. } => {
            if !keys.is_true("disposable", false) && scales {
                keys.table_problem(
                    "this group shrinks by itself, and would delete the data of the members that it removes",
                    "allow that with `disposable = true` under [group.container], or give the group a fixed `size`",
                );
            }
            let empty = Name::new(EMPTY_TEMPLATE).expect("it is a valid name");
            ("data".into(), VolumeOrigin::Template(empty), Some(bytes))
        }
    };
    let usual = pin
        .and_then(|it| it.volume.clone())
        .or_else(|| shortened(&derived, Name::MAX_BYTES));
    let name = volume_name(
        keys,
        &named.unwrap_or(Located::new(usual.as_deref().unwrap_or_default(), span)),
    )?;
    if is_image_volume(name.value.as_str()) {
        let why = "this is the name of an image's volume, which is deleted with its guest";
        return Err(keys.problem(name.span, why, "name another `volume`"));
    }
    let replicas = (copies.value > 1).then(|| Located::new(copies.value.into(), copies.span));
    let mut backing = read_volume(keys, owner, volumes, name.clone(), (false, replicas))?;
    if let Backing::Replicated { rules, .. } = &mut backing {
        *rules = declared.rules(rules.copies);
    }
    Ok(PlannedDisk {
        disk: Disk {
            backing,
            read_only: false,
            serial: Serial::new(DATA_SERIAL).expect("it is a valid serial"),
        },
        path: None,
        new_volume: Some(NewVolume {
            size,
            thin: true,
            is_single_copy_chosen,
            ..NewVolume::new(name.value, origin, bytes)
        }),
    })
}

/// The clone of the image's template, which is kept wherever the `data` are. Another image gets another volume.
pub(super) fn image_disk(
    data: &PlannedDisk,
    digest: &str,
    pins: &[ContainerPin],
) -> Option<PlannedDisk> {
    let data_name = data.written_volume()?.as_str();
    let pin = pins
        .iter()
        .find(|it| it.digest == digest && it.volume.as_deref() == Some(data_name));
    let stem = shortened(
        data_name,
        Name::MAX_BYTES - VOLUME_INFIX.len() - VOLUME_DIGITS,
    )?;
    let derived = format!("{stem}{VOLUME_INFIX}{:.VOLUME_DIGITS$}", digits(digest));
    let volume = Name::new(
        pin.and_then(|it| it.image_volume.as_ref())
            .unwrap_or(&derived),
    )
    .ok()?;
    let origin = VolumeOrigin::Template(Name::new(&template_name(digest)).ok()?);
    let new_volume = NewVolume {
        thin: true,
        ..NewVolume::new(volume.clone(), origin, 0)
    };
    let backing = match data.disk.backing {
        Backing::Replicated { rules, .. } => Backing::Replicated { volume, rules },
        _ => Backing::Local { volume },
    };
    Some(PlannedDisk {
        disk: Disk {
            backing,
            read_only: true,
            serial: Serial::new(IMAGE_SERIAL).ok()?,
        },
        path: None,
        new_volume: Some(new_volume),
    })
}
