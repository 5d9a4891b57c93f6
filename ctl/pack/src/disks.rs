//! A guest's disks: over an image of the package, or a volume of the board.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::{
    Backing, BoardNumber, Disk, DiskSize, MemoryMib, Name, ReplicaRules,
};
use hearth_common::source::resolve;
use hearth_common::units::Unit;

use super::content::Use;
use super::disk_names::{disk_name, serial};
use super::images::{Images, VolumeImage};
use super::keys::{Keys, Located};
use super::new_volume::{NewVolume, VolumeOrigin};
use super::role::Role;
use super::values::read_memory;
use super::volume_options::{PoolKeys, read_pool_keys};

pub const EXAMPLE_IMAGE: &str = "image = \"root.ext4\"";
const EXAMPLE_VOLUME: &str = "volume = \"web-data\"";
pub const EXAMPLE_COPIES: &str = "copies = 2";
const EXAMPLE_SIZE: &str = "size = \"8G\"";
const EXAMPLE_OVERLAY: &str = "overlay = \"256M\"";
/// The largest `size`, MiB: below 2 TiB.
const MAX_SIZE_MIB: u32 = (1 << 21) - 1;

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
        Some(
            &self
                .new_volume
                .as_ref()
                .filter(|_| !self.disk.read_only)?
                .name,
        )
    }
}

/// The volumes that guests have: on which board, called what, and whether one may write to it.
pub type Volumes = HashMap<(BoardNumber, Name), bool>;

/// What the disks of a guest have in common.
pub struct Owner<'o> {
    /// Whose they are.
    pub guest: &'o Name,
    /// Whether that is a group's template.
    pub role: Role,
    /// Where it starts.
    pub board: BoardNumber,
    /// The boards that can have its replicated volumes, in the order in which they get them; fewer than [`REPLICAS`] if
    /// no more may run it.
    pub replicas: &'o [BoardNumber],
    /// Where paths start.
    pub folder: &'o Path,
}

impl Owner<'_> {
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
) -> Option<PlannedDisk> {
    let given = keys.text("name", "name = \"root\"");
    let (image, volume) = (
        keys.text("image", EXAMPLE_IMAGE),
        keys.text("volume", EXAMPLE_VOLUME),
    );
    let read_only = keys.truth("read_only", false);
    let path = image.as_ref().map(|path| resolve(owner.folder, path.value));
    let size = keys.amount("size", Unit::MIB, 1..=MAX_SIZE_MIB, EXAMPLE_SIZE);
    let overlay = read_memory(keys, "overlay", EXAMPLE_OVERLAY);
    let copies = keys.number("copies", 1..=REPLICAS as u32, EXAMPLE_COPIES);
    let name = disk_name(keys, given, image.as_ref().or(volume.as_ref()), names);
    let PoolKeys { thin, template } = read_pool_keys(keys);
    let read_only = read_only?.value;
    let mut new_volume = None;
    let backing = match (keys.has("image"), keys.has("volume")) {
        (true, false) => {
            if keys.has("copies") {
                let message = "`copies` is for a disk that is a volume";
                let help =
                    "remove it; a disk over an image is made again wherever the guest starts";
                keys.problem(keys.span.clone(), message, help);
            }
            read_image(keys, owner, images, &image?, (size, overlay, read_only))
        }
        (has_image, true) => {
            if keys.has("overlay") {
                let help = "remove it; what is written to a volume takes no memory";
                keys.problem(
                    keys.span.clone(),
                    "`overlay` is for a disk over an image",
                    help,
                );
            }
            new_volume = volume.as_ref().and_then(|volume| {
                let name = Name::new(volume.value).ok()?;
                let size = size.as_ref().map(|it| u64::from(it.value) << 20);
                let origin = match template {
                    Some(template) => VolumeOrigin::Template(template),
                    None if has_image => VolumeOrigin::Image,
                    None if size.is_some() => VolumeOrigin::Zeros,
                    None => VolumeOrigin::Manual,
                };
                Some(NewVolume {
                    name,
                    origin,
                    image: None,
                    is_raw: false,
                    download: None,
                    bytes: size.unwrap_or(0),
                    size,
                    thin,
                })
            });
            if has_image {
                let image = images.volume_image(keys, owner.folder, &image?)?;
                if image.source.is_some() {
                    new_volume = Some(with_image(keys, image, new_volume, size)?);
                }
            }
            let copies = match copies {
                None if keys.has("copies") => return None,
                copies => copies.filter(|copies| copies.value > 1),
            };
            read_volume(keys, owner, volumes, &volume?, (read_only, copies))
        }
        (false, false) if owner.role != Role::Guest => None,
        (false, false) => {
            let message = "[[guest.disk]] has no `image` and no `volume`";
            let help = format!(
                "add {EXAMPLE_IMAGE}, fresh at every start; or {EXAMPLE_VOLUME}, which keeps what is written; or both, for a volume that is made of the image"
            );
            keys.problem(keys.span.clone(), message, help);
            None
        }
    };
    let disk = Disk {
        backing: backing?,
        read_only,
        serial: serial(owner.guest, &name?)?,
    };
    Some(PlannedDisk {
        disk,
        path,
        new_volume,
    })
}

/// Completes a new volume with the image that it is made of.
fn with_image(
    keys: &mut Keys<'_, '_, '_>,
    image: VolumeImage,
    volume: Option<NewVolume>,
    size: Option<Located<u32>>,
) -> Option<NewVolume> {
    let length = image.length.unwrap_or(0);
    let bytes = match &size {
        Some(size) => holding(keys, length, size)?,
        None if keys.has("size") => return None,
        None => length,
    };
    Some(NewVolume {
        bytes,
        ..volume?.with_source(image.source)
    })
}

/// A disk's `size` in bytes, if an image of `length` bytes fits.
fn holding(keys: &mut Keys<'_, '_, '_>, length: u64, size: &Located<u32>) -> Option<u64> {
    let bytes = u64::from(size.value) << 20;
    if bytes < length {
        let message = format!("the image is larger, {} MiB", length.div_ceil(1 << 20));
        let help = "give the disk the image's size or more, or leave `size` out";
        keys.problem(size.span.clone(), message, help);
        return None;
    }
    Some(bytes)
}

fn read_image(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    images: &mut Images,
    path: &Located<&str>,
    (size, overlay, read_only): (Option<Located<u32>>, Option<Located<MemoryMib>>, bool),
) -> Option<Backing> {
    let image = images.add(keys, owner.folder, (path, Use::Disk))?;
    let length = u64::from(images.image(image).length);
    let size = match size {
        Some(size) => holding(keys, length, &size)?,
        None if keys.has("size") => return None,
        None => length,
    };
    let whole = || {
        let mib = size.div_ceil(1 << 20).next_multiple_of(2);
        u32::try_from(mib)
            .ok()
            .and_then(|mib| MemoryMib::new(mib).ok())
    };
    let overlay = match overlay {
        Some(overlay) if read_only => {
            let help = "remove one of them: what nobody writes needs no memory";
            keys.problem(
                overlay.span,
                "an `overlay` for a disk that is `read_only`",
                help,
            );
            return None;
        }
        Some(overlay) => Some(overlay.value),
        None if keys.has("overlay") => return None,
        None if read_only => None,
        None => Some(whole().or_else(|| {
            let message = "the disk is too large to be held in memory as a whole";
            let help = format!("say how much may be written: {EXAMPLE_OVERLAY}");
            keys.problem(keys.span.clone(), message, help);
            None
        })?),
    };
    let size = DiskSize::holding(size).ok()?;
    Some(Backing::Ephemeral {
        image,
        size,
        overlay,
    })
}

pub fn read_volume(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    volumes: &mut Volumes,
    text: &Located<&str>,
    (read_only, copies): (bool, Option<Located<u32>>),
) -> Option<Backing> {
    let volume = match Name::new(text.value) {
        Ok(volume) => volume,
        Err(rule) => {
            let message = format!("\"{}\" cannot be a volume's name", text.value);
            keys.problem(text.span.clone(), message, rule.to_string());
            return None;
        }
    };
    if let Some(copies) = &copies
        && let Some((message, help)) = not_replicated(owner, read_only, copies.value as usize)
    {
        keys.problem(copies.span.clone(), message, help);
        return None;
    }
    if !owner.claim(
        volumes,
        &volume,
        copies.as_ref().map_or(1, |it| it.value as usize),
        read_only,
    ) {
        let message = format!("another disk of the same board is the volume \"{volume}\"");
        let help = "give each disk a volume of its own, or make all that share one `read_only`";
        keys.problem(text.span.clone(), message, help);
    }
    Some(match copies {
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
            "remove one of them: nothing is written that would have to be kept in sync",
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
