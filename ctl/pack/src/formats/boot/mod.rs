//! Predicts whether UEFI firmware can boot a disk image.
//!
//! Like the firmware, it looks at every FAT file system that the disk's `layout` leads to, whatever the partition's
//! type. An image is refused only if all of it was understood. For a disk that needs a boot entry, [`variable_store`]
//! makes one.

mod fat;
mod layout;
mod reader;
#[cfg(test)]
mod tests;
mod variables;

use crate::Size;
use crate::formats::content::{Content, NotADisk, Unusable};
use crate::formats::disk_image::DiskImage;
use fat::{Directory, Fat};
use layout::Layout;
use reader::{Reader, Unreadable};
pub use variables::variable_store;

/// The path that firmware tries without a boot entry.
const DEFAULT_LOADER: &str = r"\efi\boot\bootaa64.efi";
/// The loaders that installers make boot entries for, best first.
const VENDOR_LOADERS: [&str; 6] = [
    "shimaa64.efi",
    "grubaa64.efi",
    "systemd-bootaa64.efi",
    "refind_aa64.efi",
    "loader.efi",
    "bootaa64.efi",
];
/// How the names of other architectures' loaders end.
const FOREIGN_LOADERS: [(&str, &str); 5] = [
    ("x64.efi", X86),
    ("ia32.efi", X86),
    ("bootarm.efi", "32-bit Arm"),
    ("riscv64.efi", "RISC-V"),
    ("loongarch64.efi", "LoongArch"),
];
const X86: &str = "x86";
/// How many files are considered, over all file systems.
const MAX_FILES: usize = 4096;

/// What an image offers to the firmware.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// It is an ISO 9660 image, as installers are.
    pub is_iso: bool,
    /// How it boots.
    pub loader: Loader,
    packaging: Option<NotADisk>,
}

/// An image's boot loader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loader {
    /// It has `EFI/BOOT/BOOTAA64.EFI`.
    Default,
    /// It has a loader only at this path, which a boot entry on its former machine named.
    NeedsEntry(String),
    /// It is for this other architecture.
    Foreign(&'static str),
    /// It is started by a Raspberry Pi's own firmware.
    RaspberryPi,
    /// Its partition table counts in sectors of 4096 bytes.
    LargeSectors,
    /// It has none.
    Missing,
    /// Something in it was not understood, so it may boot.
    Unknown,
}

/// Where a disk may have file systems.
pub struct PartitionTable {
    /// The byte offsets, in order: the disk's start, and its partitions.
    pub offsets: Vec<u64>,
    /// True if an MBR has further partitions inside an extended one.
    pub has_logical_partitions: bool,
}

/// Reads a disk's MBR or GPT.
pub fn partition_table(image: &mut DiskImage) -> PartitionTable {
    let layout = Layout::read(&mut Reader::new(image)).ok();
    PartitionTable {
        has_logical_partitions: layout.as_ref().is_some_and(|it| it.has_logical_partitions),
        offsets: layout.map_or_else(|| vec![0], |it| Vec::from_iter(it.volumes)),
    }
}

/// Refuses a disk whose partitions end beyond it, whatever its format. A missing backup GPT does not count.
pub(crate) fn require_whole(content: Content) -> Result<Content, Unusable> {
    let mut image = DiskImage::unnamed(content);
    let end = Layout::read(&mut Reader::new(&mut image)).map_or(0, |it| it.end);
    match end.saturating_sub(image.length()) {
        0 => Ok(image.into_content()),
        missing => Err(Unusable::new(
            format!(
                "is truncated: its partitions end {} beyond it",
                Size(missing)
            ),
            "download or copy it again. `--raw`, or `raw = true` for its disk, takes a raw image as it is",
        )),
    }
}

/// Inspects an image. It reads a bounded amount, whatever the image declares.
pub fn inspect(image: &mut DiskImage) -> Inspection {
    let packaging = image.packaging;
    let mut reader = Reader::new(image);
    let layout = Layout::read(&mut reader);
    let is_iso = layout.as_ref().is_ok_and(|it| it.is_iso);
    let loader = layout.map_or(Loader::Unknown, |it| find_loader(&mut reader, &it));
    Inspection {
        is_iso,
        loader,
        packaging,
    }
}

impl Inspection {
    /// Why the image cannot boot and what to take instead, unless it may boot.
    pub fn refusal(&self) -> Option<Unusable> {
        if let Some(packaging) = self.packaging {
            return Some(packaging.refusal());
        }
        Some(match self.loader {
            Loader::Default | Loader::NeedsEntry(_) | Loader::Unknown => return None,
            Loader::Foreign(architecture) => Unusable::new(
                format!("is an image for {architecture}"),
                "take the one for arm64, which is also called aarch64",
            ),
            Loader::RaspberryPi => Unusable::new(
                "is an image for a Raspberry Pi's own firmware",
                "a guest is a generic UEFI machine even on a Pi, so take the arm64 image called generic, cloud or virt",
            ),
            Loader::LargeSectors => Unusable::new(
                "is partitioned for sectors of 4096 bytes",
                "take the image for sectors of 512 bytes",
            ),
            Loader::Missing => Unusable::new(
                "has no UEFI boot loader (EFI/BOOT/BOOTAA64.EFI on a FAT partition)",
                "take the distribution's cloud or UEFI image for arm64, or give the guest a `kernel`",
            ),
        })
    }
}

/// What to tell the operator about a disk whose `loader` gets no boot entry.
pub fn entry_advice(loader: &str) -> String {
    format!(
        "the image's boot loader needs a boot entry. If the guest stops in the UEFI shell, type `fs0:{loader}` on its \
         console, and then reinstall the boot loader (`grub-install`)"
    )
}

fn find_loader(reader: &mut Reader<'_>, layout: &Layout) -> Loader {
    let mut files = Vec::new();
    let mut is_understood = layout.is_complete;
    for &offset in &layout.volumes {
        is_understood &= list_boot_files(reader, offset, &mut files).is_ok();
    }
    let ending = |end: &str| files.iter().find(|it| it.ends_with(end));
    let has = |path: &str| files.iter().any(|it| it == path);
    let foreign = FOREIGN_LOADERS.iter().find(|it| ending(it.0).is_some());
    let vendor = VENDOR_LOADERS
        .iter()
        .find_map(|it| ending(&format!(r"\{it}")));
    // FreeBSD's `loader.efi` has that name on every architecture.
    let vendor = vendor.filter(|it| foreign.is_none() || it.contains("aa64"));
    if has(DEFAULT_LOADER) {
        Loader::Default
    } else if let Some(path) = vendor {
        Loader::NeedsEntry(path.clone())
    } else if !is_understood {
        Loader::Unknown
    } else if layout.has_large_sectors {
        Loader::LargeSectors
    } else if let Some((_, architecture)) = foreign {
        Loader::Foreign(architecture)
    } else if ending(".efi").is_some() || has(r"\startup.nsh") {
        Loader::Unknown
    } else if has(r"\config.txt") || has(r"\start4.elf") {
        Loader::RaspberryPi
    } else if layout.has_bios_loader {
        Loader::Foreign(X86)
    } else {
        Loader::Missing
    }
}

/// Adds the lower-case paths of the files in the root and below `EFI`, if there is a FAT file system at `offset`.
fn list_boot_files(
    reader: &mut Reader<'_>,
    offset: u64,
    files: &mut Vec<String>,
) -> Result<(), Unreadable> {
    /// Enough for `\EFI\Microsoft\Boot`.
    const MAX_DEPTH: usize = 3;
    let Some(fat) = Fat::open(reader, offset)? else {
        return Ok(());
    };
    let mut pending = vec![(String::new(), Directory::Root)];
    while let Some((parent, directory)) = pending.pop() {
        for entry in fat.list(reader, directory)? {
            let path = format!(r"{parent}\{}", entry.name);
            let is_relevant =
                path == r"\efi" || (1..MAX_DEPTH).contains(&parent.matches('\\').count());
            match entry.directory {
                _ if files.len() + pending.len() >= MAX_FILES => return Err(Unreadable),
                Some(directory) if is_relevant => pending.push((path, directory)),
                Some(_) => {}
                None => files.push(path),
            }
        }
    }
    Ok(())
}
