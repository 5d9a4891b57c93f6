//! Creates, enlarges and converts the disks of a lab.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};

use hearth_common::report::Failure;
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use hearth_pack::{Conversion, Size, print_notes};

/// A disk's size is a multiple of this.
const SECTOR_BYTES: u64 = 512;
/// A pool's own 28 MiB are a noticeable part of a smaller disk, so such a disk is made large enough for its volumes.
const SMALL_DISK_BYTES: u64 = 256 << 20;
/// What a small volume needs for its checksums, and for rounding its size.
const OVERHEAD_PER_VOLUME: u64 = 2 << 20;

/// The disk of a board for which none is named.
///
/// # Errors
/// That file has partitions, so no lab has made it. It is probably waiting to be written to a real SD card.
pub fn default_disk(folder: &Path, board: &str) -> Result<PathBuf, Failure> {
    let path = folder.join(format!("{board}.img"));
    match Disk::open(&path, Access::Read, VolumeRegion::Found) {
        Ok(disk) if disk.partition().is_some() => Err(Failure::Trouble(format!(
            "{} is the image of an SD card, and the lab needs that name for the disk of {board}. Rename it or move it \
             to another folder. To let the lab write to it, give `hearth lab up` the option --disk",
            path.display()
        ))),
        _ => Ok(path),
    }
}

/// Makes a disk file `bytes` long, as if its contents had been copied to a larger SD card. Its pool stays as it is.
///
/// # Errors
/// It is larger already, or is not a file that can be written.
pub fn enlarge(path: &Path, bytes: u64) -> Result<(), String> {
    let failed = |error| format!("cannot enlarge {}: {error}", path.display());
    let file = OpenOptions::new().write(true).open(path).map_err(failed)?;
    let (length, bytes) = (
        file.metadata().map_err(failed)?.len(),
        bytes - bytes % SECTOR_BYTES,
    );
    if bytes < length {
        return Err(format!(
            "{} has {} already, and a disk cannot shrink",
            path.display(),
            Size(length)
        ));
    }
    file.set_len(bytes).map_err(failed)
}

/// Enlarges the disk of `board` if it is a file with a pool and has less than `bytes`. Returns a note if it does.
///
/// # Errors
/// It cannot be written.
pub fn follow_size(board: &str, path: &Path, bytes: u64) -> Result<Option<String>, Failure> {
    let is_smaller =
        (path.metadata()).is_ok_and(|it| it.is_file() && it.len() + SECTOR_BYTES <= bytes);
    // A disk that another lab uses cannot be opened for writing.
    let has_pool = || {
        Disk::open(path, Access::Write, VolumeRegion::Found)
            .is_ok_and(|it| it.pool_label().is_some())
    };
    if !is_smaller || !has_pool() {
        return Ok(None);
    }
    enlarge(path, bytes).map_err(Failure::Trouble)?;
    Ok(Some(format!(
        "the disk of {board} has {} now: `hearth board grow {board}` adds the new space to its pool",
        Size(bytes)
    )))
}

/// Creates the disk of `board` with an empty pool. Returns a note if it has more than the configured `bytes`.
///
/// # Errors
/// It cannot be written.
pub fn create(
    board: &str,
    path: &Path,
    bytes: u64,
    cluster: Option<&Path>,
) -> Result<Option<String>, Failure> {
    let size = match bytes < SMALL_DISK_BYTES {
        true => Disk::bytes_to_hold(cluster.map_or(0, reserved_bytes).min(bytes)).max(bytes),
        false => bytes,
    };
    Disk::make_ready(path, size)?;
    Ok((size > bytes).then(|| {
        format!(
            "the disk of {board} has {}, since {} are too few for a pool with its volumes",
            Size(size),
            Size(bytes)
        )
    }))
}

/// The space that a configuration's volumes reserve. A mistake in it is left to those who report it with its line.
fn reserved_bytes(cluster: &Path) -> u64 {
    let volumes = hearth_pack::whole(cluster).map(|it| it.0.new_volumes());
    let reserved = volumes
        .unwrap_or_default()
        .into_iter()
        .filter(|it| !it.thin);
    reserved.map(|it| it.bytes + OVERHEAD_PER_VOLUME).sum()
}

/// Converts by copying those of the boards' disks whose extents a board cannot convert when it boots. Prints a note
/// for each disk with extents.
///
/// # Errors
/// Only the operator can convert one of them, in which case all are unchanged. Or a copy has failed.
pub fn convert_extents<'a>(
    disks: impl Iterator<Item = (&'a str, &'a Path)>,
) -> Result<(), Failure> {
    let mut conversions = Vec::new();
    for (board, path) in disks {
        conversions.extend(checked_conversion(board, path)?.map(|it| (board, it)));
    }
    for (board, conversion) in conversions {
        let note = if conversion.obstacle().is_none() {
            format!(
                "the disk of {board} has extents, which the board converts to a pool when it boots"
            )
        } else {
            conversion.replace_file()?;
            let shown = conversion.disk().path().display();
            format!(
                "the disk of {board} had extents: {shown} is now a larger copy, with its volumes in a pool"
            )
        };
        print_notes([note]);
    }
    Ok(())
}

/// The conversion of a disk, if it has extents. It is refused if it needs the operator.
fn checked_conversion(board: &str, path: &Path) -> Result<Option<Conversion>, Failure> {
    // A disk that another lab uses cannot be opened for writing.
    let disk = Disk::open(path, Access::Write, VolumeRegion::Found).ok();
    let Some(conversion) = disk.and_then(Conversion::of) else {
        return Ok(None);
    };
    let needs_operator = conversion.may_be_outdated() || !path.is_file();
    let refusal = (conversion.obstacle().filter(|_| needs_operator)).or_else(|| {
        conversion
            .find_mismatches()
            .first()
            .map(ToString::to_string)
    });
    match refusal {
        Some(why) => Err(Failure::Trouble(format!(
            "the disk of {board} has extents that the board cannot convert: {why}. Run `hearth volume convert {}`",
            path.display()
        ))),
        None => Ok(Some(conversion)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const MIB: u64 = 1 << 20;
    const CLUSTER: &str = "\
cluster.name = 'home'
board = [{ name = 'alpha', address = '10.7.0.1/24' }, { name = 'beta', address = '10.7.0.2/24' }]
";

    #[test]
    fn only_a_smaller_disk_with_a_pool_follows_the_configured_size() {
        let folder = tempfile::tempdir().unwrap();
        let [pool, blank] = ["pool", "blank"].map(|it| folder.path().join(it));
        Disk::make_ready(&pool, 64 * MIB).unwrap();
        Disk::make(&blank, 64 * MIB).unwrap();
        for (path, mib) in [(pool, 128), (blank, 64)] {
            let notes = [32, 128, 128].map(|it| follow_size("alpha", &path, it * MIB).unwrap());
            assert_eq!(notes.map(|it| it.is_some()), [false, mib == 128, false]);
            assert!(
                enlarge(&path, 32 * MIB)
                    .unwrap_err()
                    .contains("cannot shrink")
            );
            assert_eq!(path.metadata().unwrap().len(), mib * MIB);
        }
    }

    #[test]
    fn the_image_of_an_sd_card_is_not_taken_for_a_labs_disk() {
        let folder = tempfile::tempdir().unwrap();
        let path = default_disk(folder.path(), "alpha").unwrap();
        let (disk, mut first) = (Disk::make(&path, 64 * MIB).unwrap(), [0; 512]);
        assert!(default_disk(folder.path(), "alpha").is_ok());
        // One partition for volumes, of 32 MiB from sector 2048 on.
        (first[450], first[455], first[460], first[510], first[511]) = (0xda, 8, 1, 0x55, 0xaa);
        disk.write(0, &first).unwrap();
        assert!(default_disk(folder.path(), "alpha").is_err());
    }

    #[test]
    fn a_small_disk_is_made_large_enough_for_a_pool_with_its_volumes() {
        let folder = tempfile::tempdir().unwrap();
        let [cluster, kernel, disk] =
            ["cluster.toml", "kernel", "alpha.img"].map(|it| folder.path().join(it));
        fs::write(kernel, [1; 4096]).unwrap();
        for (disk_mib, volume, expected_mib) in [
            (8, "size = 4", 64),
            (64, "size = 30", 64),
            (64, "size = 60", 92),
            (64, "size = 60, thin = true", 64),
            (256, "size = 250", 256),
        ] {
            let guest = "[[guest]]\nname = 'db'\nmemory = 16\nkernel = 'kernel'";
            let text = format!("{CLUSTER}{guest}\ndisk = [{{ volume = 'data', {volume} }}]");
            fs::write(&cluster, text).unwrap();
            let note = create("alpha", &disk, disk_mib * MIB, Some(&cluster)).unwrap();
            assert_eq!(
                disk.metadata().unwrap().len(),
                expected_mib * MIB,
                "{volume}"
            );
            assert_eq!(note.is_some(), expected_mib > disk_mib);
            fs::remove_file(&disk).unwrap();
        }
    }
}
