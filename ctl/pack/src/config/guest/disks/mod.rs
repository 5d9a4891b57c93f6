//! A guest's disks: over an image of the package, or a volume of the board.

pub(crate) mod copies;
mod ephemeral;
pub(crate) mod firmware;
pub(crate) mod iso;
pub(crate) mod list;
pub(crate) mod names;
pub(crate) mod new_volume;
pub(crate) mod replica_rules;
pub(crate) mod volume_options;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::{
    Backing, BoardNumber, Disk, DiskSize, ImageNumber, MemoryMib, Name, ReplicaRules,
};
use hearth_common::source::resolve;
use hearth_common::units::Unit;

use crate::config::disk_pins::PinnedDisks;
use crate::config::guest::disks::copies::Copies;
use crate::config::guest::disks::ephemeral::{check_is_meant, read_ephemeral};
use crate::config::guest::disks::names::{disk_serial, label};
use crate::config::guest::disks::new_volume::{NewVolume, VolumeOrigin};
use crate::config::guest::disks::volume_options::{PoolKeys, read_pool_keys};
use crate::config::guest::role::Role;
use crate::config::images::Images;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::{Checked, Reported};
use crate::config::syntax::values::{parse_name, read_memory};
use crate::formats::content::Use;

const EXAMPLE_IMAGE: &str = "image = \"root.ext4\"";
const EXAMPLE_VOLUME: &str = "volume = \"web-data\"";
pub const EXAMPLE_COPIES: &str = "copies = 2";
const EXAMPLE_SIZE: &str = "size = \"8G\"";
const EXAMPLE_OVERLAY: &str = "overlay = \"256M\"";
/// The largest `size`, MiB: below 2 TiB.
pub const MAX_SIZE_MIB: u32 = (1 << 21) - 1;

/// A disk that can be packed, and the file that its image came from.
#[derive(Debug)]
pub struct PlannedDisk {
    /// As the board will know it.
    pub disk: Disk,
    /// Its image's file.
    pub path: Option<PathBuf>,
    /// Which volume it is, and what that is made of.
    pub new_volume: Option<NewVolume>,
}

impl PlannedDisk {
    /// On how many boards it is kept, if it is a volume.
    pub fn copies(&self) -> Option<u8> {
        match self.disk.backing {
            Backing::Replicated { rules, .. } => Some(rules.copies),
            Backing::Local { .. } => Some(1),
            Backing::Ephemeral { .. } => None,
        }
    }

    /// Its volume, if the guest can write to it.
    pub fn written_volume(&self) -> Option<&Name> {
        let volume = self.new_volume.as_ref()?;
        (!self.disk.read_only).then_some(&volume.name)
    }
}

/// The volumes that guests have: on which board, called what, and whether one may write to it.
pub type Volumes = HashMap<(BoardNumber, Name), bool>;

/// What the disks of a guest have in common.
pub struct Owner<'o> {
    /// Whose they are.
    pub guest: &'o Name,
    /// What it was called before.
    pub former: Option<&'o Name>,
    /// What it has already.
    pub pinned: &'o PinnedDisks,
    /// The copies of a volume whose table does not state them.
    pub copies: Copies,
    /// Whether that is a group's template.
    pub role: Role,
    /// Whether it boots from a disk.
    pub has_firmware: bool,
    /// Where it starts.
    pub board: BoardNumber,
    /// The boards that can have its replicated volumes, in the order in which they get them; fewer than [`REPLICAS`] if
    /// no more may run it.
    pub replicas: &'o [BoardNumber],
    /// Where paths start.
    pub folder: &'o Path,
}

impl Owner<'_> {
    /// The copies of a volume whose table has `stated` them or not. A guest that has lost boards keeps fewer.
    pub fn copies_of(&self, stated: Option<u8>) -> u8 {
        let possible = self.replicas.len().clamp(1, REPLICAS) as u8;
        stated.unwrap_or(self.copies.count.min(possible))
    }

    /// Whether an operator has chosen a single copy for such a volume. Nothing is recorded for a group, whose members
    /// would be outdated by that.
    pub fn has_chosen_single_copy(&self, stated: Option<u8>) -> bool {
        let is_inherited = self.copies.is_chosen && self.copies.count == 1;
        self.role == Role::Guest && stated.map_or(is_inherited, |it| it == 1)
    }

    /// Records a volume on its boards. Returns false if another disk has it there, unless both only read it.
    pub fn claim(
        &self,
        volumes: &mut Volumes,
        name: &Name,
        copies: usize,
        read_only: bool,
    ) -> bool {
        let boards = if copies > 1 {
            &self.replicas[..copies]
        } else {
            &[self.board]
        };
        let is_taken = |board: &&BoardNumber| {
            let before = volumes.insert((**board, name.clone()), !read_only);
            before.is_some_and(|written| written || !read_only)
        };
        boards.iter().filter(is_taken).count() == 0
    }
}

/// Reads a disk that is no ISO. `names` collects the names of the guest's disks.
pub fn read_disk(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    images: &mut Images,
    volumes: &mut Volumes,
    names: &mut HashSet<String>,
) -> Checked<PlannedDisk> {
    let is_first = names.is_empty();
    let given = keys.optional_text("name", "name = \"root\"");
    let image = keys.optional_text("image", EXAMPLE_IMAGE);
    let volume = keys.optional_text("volume", EXAMPLE_VOLUME);
    let read_only = keys.is_true("read_only", false);
    let size = keys.amount("size", Unit::MIB, 1..=MAX_SIZE_MIB, EXAMPLE_SIZE);
    let overlay = read_memory(keys, "overlay", EXAMPLE_OVERLAY);
    let copies = keys.number("copies", 1..=REPLICAS as u8, EXAMPLE_COPIES);
    let ephemeral = read_ephemeral(keys);
    let PoolKeys { thin, template } = read_pool_keys(keys);
    let (image, volume) = (image?, volume?);
    let Some(source) = image.as_ref().or(volume.as_ref()) else {
        return Err(no_source(keys, owner.role));
    };
    let disk_name = match &given {
        Ok(Some(given)) => given.value.to_string(),
        _ => label(source.value),
    };
    let serial = given.and_then(|given| disk_serial(keys, owner, given, source.value, names));
    let (backing, new_volume) = match &volume {
        None => {
            if keys.has("copies") {
                let message = "`copies` is for a disk that is a volume";
                let help =
                    "remove it; a disk over an image is made again wherever the guest starts";
                keys.table_problem(message, help);
            }
            let image = match owner.has_firmware && is_first {
                true => images.add_boot_disk(keys, owner.folder, source)?,
                false => images.add(keys, owner.folder, (source, Use::Disk))?,
            };
            let backing = read_image(keys, images, (source, image), (size, overlay, read_only))?;
            if !read_only && let Ok(serial) = &serial {
                check_is_meant(keys, owner, images, ephemeral, (&disk_name, serial));
            }
            (backing, None)
        }
        Some(volume) => {
            if keys.has("overlay") {
                let help = "remove it; what is written to a volume takes no memory";
                keys.table_problem("`overlay` is for a disk over an image", help);
            }
            let name = volume_name(keys, volume);
            let image = image
                .as_ref()
                .map(|it| images.volume_image(keys, owner.folder, it));
            let (name, image) = (name?, image.transpose()?);
            let bytes = size.as_ref().map(|it| u64::from(it.value) << 20);
            let origin = match template {
                Some(template) => VolumeOrigin::Template(template),
                None if image.is_some() => VolumeOrigin::Image,
                None if size.is_some() => VolumeOrigin::Zeros,
                None => VolumeOrigin::Manual,
            };
            let mut new_volume = NewVolume {
                size: bytes,
                thin,
                ..NewVolume::new(name.value.clone(), origin, bytes.unwrap_or(0))
            };
            if let Some(image) = image.filter(|it| it.source.is_some()) {
                new_volume = new_volume.with_source(image.source);
                new_volume.bytes = holding(keys, image.length.unwrap_or(0), size)?;
            }
            let copies = keys.optional("copies", copies)?;
            let stated = copies.as_ref().map(|it| it.value);
            new_volume.is_single_copy_chosen = !read_only && owner.has_chosen_single_copy(stated);
            let span = copies.map_or(keys.span.clone(), |it| it.span);
            let copies = Some(Located::new(owner.copies_of(stated).into(), span));
            let copies = copies.filter(|it| it.value > 1);
            (
                read_volume(keys, owner, volumes, name, (read_only, copies))?,
                Some(new_volume),
            )
        }
    };
    Ok(PlannedDisk {
        disk: Disk {
            backing,
            read_only,
            serial: serial?,
        },
        path: image.map(|path| resolve(owner.folder, path.value)),
        new_volume,
    })
}

/// Notes a disk that has neither an image nor a volume.
fn no_source(keys: &mut Keys<'_, '_, '_>, role: Role) -> Reported {
    match role {
        Role::Template { .. } if keys.has("template") => keys.missing("volume", EXAMPLE_VOLUME),
        Role::Template { .. } => keys.missing("image", EXAMPLE_IMAGE),
        Role::Guest => {
            let message = "[[guest.disk]] has no `image` and no `volume`";
            let help = format!(
                "add {EXAMPLE_VOLUME}, which keeps what is written, and {EXAMPLE_IMAGE} or a `size` for its first contents"
            );
            keys.table_problem(message, help)
        }
    }
}

pub fn volume_name(keys: &mut Keys<'_, '_, '_>, text: &Located<&str>) -> Checked<Located<Name>> {
    parse_name(keys, text, "a volume's name")
}

/// A disk's `size` in bytes, if an image of `length` bytes fits. The default is that length.
fn holding(keys: &mut Keys<'_, '_, '_>, length: u64, size: Option<Located<u32>>) -> Checked<u64> {
    let Some(size) = keys.optional("size", size)? else {
        return Ok(length);
    };
    let bytes = u64::from(size.value) << 20;
    if bytes < length {
        let message = format!("the image is larger, {} MiB", length.div_ceil(1 << 20));
        let help = "give the disk the image's size or more, or leave `size` out";
        return Err(keys.problem(size.span, message, help));
    }
    Ok(bytes)
}

fn read_image(
    keys: &mut Keys<'_, '_, '_>,
    images: &Images,
    (path, image): (&Located<&str>, ImageNumber),
    (size, overlay, read_only): (Option<Located<u32>>, Option<Located<MemoryMib>>, bool),
) -> Checked<Backing> {
    let length = u64::from(images.image(image).length);
    let size = holding(keys, length, size)?;
    let whole = || {
        let mib = size.div_ceil(1 << 20).next_multiple_of(2);
        u32::try_from(mib)
            .ok()
            .and_then(|mib| MemoryMib::new(mib).ok())
    };
    let overlay = match keys.optional("overlay", overlay)? {
        Some(overlay) if read_only => {
            let help = "remove one of them: what nobody writes needs no memory";
            return Err(keys.problem(
                overlay.span,
                "an `overlay` for a disk that is `read_only`",
                help,
            ));
        }
        Some(overlay) => Some(overlay.value),
        None if read_only => None,
        None => Some(whole().ok_or_else(|| {
            let message = "the disk is too large to be held in memory as a whole";
            let help = format!("say how much may be written: {EXAMPLE_OVERLAY}");
            keys.table_problem(message, help)
        })?),
    };
    let message = format!("a disk cannot have {size} bytes");
    let size = keys
        .accept(path.span.clone(), DiskSize::holding(size), message)?
        .value;
    Ok(Backing::Ephemeral {
        image,
        size,
        overlay,
    })
}

pub fn read_volume(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    volumes: &mut Volumes,
    name: Located<Name>,
    (read_only, copies): (bool, Option<Located<u32>>),
) -> Checked<Backing> {
    let volume = name.value;
    if let Some(copies) = &copies
        && let Some((message, help)) = not_replicated(owner, read_only, copies.value as usize)
    {
        return Err(keys.problem(copies.span.clone(), message, help));
    }
    if !owner.claim(
        volumes,
        &volume,
        copies.as_ref().map_or(1, |it| it.value as usize),
        read_only,
    ) {
        let message = format!("another disk of the same board is the volume \"{volume}\"");
        let help = "give each disk a volume of its own, or make all that share one `read_only`";
        keys.problem(name.span, message, help);
    }
    Ok(match copies {
        Some(copies) => Backing::Replicated {
            volume,
            rules: ReplicaRules {
                // It was read within its range.
                copies: copies.value as u8,
                ..ReplicaRules::DEFAULT
            },
        },
        None => Backing::Local { volume },
    })
}

/// Why a volume of a guest cannot be kept on so many boards, and what to do.
fn not_replicated(
    owner: &Owner<'_>,
    read_only: bool,
    copies: usize,
) -> Option<(&'static str, &'static str)> {
    if read_only {
        return Some((
            "a volume with several `copies` cannot be `read_only`",
            "write `copies = 1` to keep the guest's volumes on one board, or remove `read_only`",
        ));
    }
    if !owner.replicas.is_empty() && !owner.replicas.contains(&owner.board) {
        return Some((
            "the first copy of this volume would be on a board that may not run the guest",
            "name a `board` for the guest that is among its `allowed`",
        ));
    }
    (owner.replicas.len() < copies).then_some((
        match owner.replicas.len() {
            ..2 => "there is no second board for a copy of this volume",
            _ => "there is no third board for a copy of this volume",
        },
        "copies are on boards that may run the guest: add a board, or the guest's `allowed` another one, or ask for fewer `copies`",
    ))
}
