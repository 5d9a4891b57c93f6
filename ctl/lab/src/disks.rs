//! Chooses the format of the disks that a lab creates, tells the operator if it is extents, and enlarges disks.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};

use cluster_proto::limits::{BASE_GUESTS, BASE_REPLICAS, BASE_VOLUMES};
use hearth_common::report::Failure;
use hearth_common::source::Source;
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use hearth_pack::{DiskFormat, Size};

use super::resume::PackageInfo;

/// A disk's size is a multiple of this.
const SECTOR_BYTES: u64 = 512;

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

/// What a new disk is for.
pub struct NewDisk<'a> {
    pub bytes: u64,
    /// False if the boards' image is of a release without pools.
    pub image_reads_pools: bool,
    /// The cluster's configuration.
    pub cluster: Option<&'a Path>,
    /// The package with which its board starts.
    pub package: Option<&'a Path>,
}

impl NewDisk<'_> {
    /// Returns its format, and a note for the operator if that is extents.
    ///
    /// # Errors
    /// The configuration needs a pool, and the disk is too small for one.
    pub fn choose_format(&self) -> Result<(DiskFormat, Option<String>), Failure> {
        let (size, least) = (Size(self.bytes), Size(DiskFormat::Pool.min_bytes()));
        let extents = |why: String| {
            let note = format!(
                "the new disks have extents, so they hold no snapshots of guests, templates or thin volumes, and \
                 cannot be backed up. {why}"
            );
            Ok((DiskFormat::Extents, Some(note)))
        };
        if !self.image_reads_pools {
            return extents("The boards' image cannot read pools".into());
        }
        if DiskFormat::default_for(self.bytes) == DiskFormat::Pool {
            return Ok((DiskFormat::Pool, None));
        }
        match self.pool_need() {
            Some(_) if self.bytes >= least.0 => Ok((DiskFormat::Pool, None)),
            Some(need) => Err(Failure::Trouble(format!(
                "disks of {size} are too small for a pool, which this configuration needs for {need}. \
                 Set `disk_size` or --disk-size to at least {least}"
            ))),
            None => extents(format!(
                "For pools, delete them and set `disk_size` or --disk-size to at least {}",
                Size(DiskFormat::DEFAULT_POOL_FROM_BYTES)
            )),
        }
    }

    /// What the configuration needs a pool for. A mistake in it is left to those who report it with its line.
    fn pool_need(&self) -> Option<String> {
        if let Some(package) = self.package.and_then(PackageInfo::read) {
            if package.has_pool_volumes {
                return Some("thin volumes or templates".into());
            }
            if package.state.disks.has_raised_limits {
                return Some(format!(
                    "more than {BASE_GUESTS} guests, {BASE_VOLUMES} disks or {BASE_REPLICAS} replicas on a board"
                ));
            }
        }
        let outline = hearth_pack::outline(&Source::read(self.cluster?).ok()?).ok()?;
        (!outline.backup.repositories().is_empty()).then(|| "backups".into())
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
    const THIN: &str = "disk = [{ volume = 'data', size = 8, thin = true }]";

    /// Chooses for a cluster with the guest `db`, whose table continues with `lines`.
    fn choose(
        mib: u64,
        image_reads_pools: bool,
        lines: &str,
    ) -> Result<(DiskFormat, Option<String>), String> {
        let folder = tempfile::tempdir().unwrap();
        let [cluster, package, kernel] =
            ["cluster.toml", "alpha.cpio", "kernel"].map(|it| folder.path().join(it));
        fs::write(kernel, [1; 4096]).unwrap();
        let guest = "[[guest]]\nname = 'db'\nmemory = 16\nkernel = 'kernel'";
        fs::write(&cluster, format!("{CLUSTER}{guest}\n{lines}")).unwrap();
        hearth_pack::run(&hearth_pack::Arguments {
            cluster: cluster.clone(),
            output: package.clone(),
            board: Some("alpha".into()),
            key: None,
        })
        .unwrap();
        let disk = NewDisk {
            bytes: mib * MIB,
            image_reads_pools,
            cluster: Some(&cluster),
            package: Some(&package),
        };
        disk.choose_format().map_err(|failure| match failure {
            Failure::Trouble(why) => why,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn only_a_smaller_disk_with_a_pool_follows_the_configured_size() {
        let folder = tempfile::tempdir().unwrap();
        for (name, format, mib) in [
            ("pool", DiskFormat::Pool, 128),
            ("extents", DiskFormat::Extents, 64),
        ] {
            let path = folder.path().join(name);
            Disk::make(&path, 64 * MIB)
                .unwrap()
                .initialise(format)
                .unwrap();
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
    fn a_small_disk_gets_extents_and_a_note() {
        let replicated = "disk = [{ volume = 'data', size = 8, copies = 2 }]";
        for mib in [32, 255] {
            let (format, note) = choose(mib, true, replicated).unwrap();
            assert_eq!(format, DiskFormat::Extents);
            assert!(note.unwrap().contains("at least 256"));
        }
        assert_eq!(choose(256, true, replicated), Ok((DiskFormat::Pool, None)));
    }

    #[test]
    fn a_configuration_that_needs_a_pool_gets_one_or_is_refused() {
        let guest = |n| format!("[[guest]]\nname = 'g{n}'\nmemory = 16\nkernel = 'kernel'\n");
        let many = String::from_iter((0..BASE_GUESTS).map(guest));
        let clone = "disk = [{ volume = 'data', template = 'debian', thin = false }]";
        let group = "[[group]]\nname = 'web'\nsize = 1\nmemory = 16\nkernel = 'kernel'\n\
                     disk = [{ volume = 'root', template = 'debian' }]";
        for (lines, need) in [
            (THIN, "thin volumes"),
            (clone, "templates"),
            (group, "templates"),
            (&many, "more than 64 guests"),
            ("[backup]\nrepository = 'backups'", "backups"),
            ("[guest.backup]\nrepository = 'backups'", "backups"),
        ] {
            assert_eq!(choose(64, true, lines), Ok((DiskFormat::Pool, None)));
            let refusal = choose(63, true, lines).unwrap_err();
            assert!(
                refusal.contains(need) && refusal.contains("at least 64"),
                "{refusal}"
            );
        }
    }

    #[test]
    fn an_image_without_pools_gets_extents_whatever_the_configuration_needs() {
        let (format, note) = choose(1024, false, THIN).unwrap();
        assert_eq!(format, DiskFormat::Extents);
        assert!(note.unwrap().contains("cannot read pools"));
    }
}
