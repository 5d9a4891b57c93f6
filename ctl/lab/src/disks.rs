//! Chooses the format of the disks that a lab creates, and tells the operator if it is extents.

use std::path::Path;

use cluster_proto::limits::{BASE_GUESTS, BASE_REPLICAS, BASE_VOLUMES};
use hearth_common::report::Failure;
use hearth_common::source::Source;
use hearth_pack::{DiskFormat, Size};

use super::resume::PackageInfo;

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
