//! A [`Disk`] with extents, the format before pools, and its conversion.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{self, Path};

use el2_hyp::volume::SECTOR_BYTES;
use hearth_common::private::git;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_convert::extents::table::{Condition, TableError};
use hearth_convert::extents::{
    CopyError, CopyPlan, ExtentDisk, Mismatch, Plan, StaleChecksums, needed_bytes,
};
use storage::ERASE_BYTES;
use tempfile::TempPath;

use super::disk::{Disk, random_id};
use crate::Size;

impl Disk {
    /// Reads its extents. It must have no [pool](Self::pool_label).
    pub fn extents(&self) -> Result<ExtentDisk, TableError> {
        ExtentDisk::read(&mut self.device())
    }

    /// Words why the disk has neither a pool nor extents, and what to do.
    pub fn unusable(&self, error: TableError) -> Failure {
        let shown = self.path().display();
        if let (TableError::None, Err(failure)) = (error, self.check_raw()) {
            return failure;
        }
        if self.has_moved() {
            return Failure::Trouble(format!(
                "{shown}: its volumes have moved to its board's USB disk; name that disk instead"
            ));
        }
        Failure::Trouble(match error {
            TableError::None => {
                format!("{shown} has no pool; create one with `hearth volume init {shown}`")
            }
            TableError::Version(_) => {
                format!(
                    "{shown} is in a format that this release does not know; use the `hearth` that made it"
                )
            }
            TableError::Disk(_) => {
                format!("{shown}: {error}; the file was cut short; copy it again, whole")
            }
            _ => format!(
                "{shown}: {error}; `hearth volume init --force {shown}` creates a pool without the volumes"
            ),
        })
    }
}

/// A disk with extents that is to get a pool. It keeps the disk locked, if that was opened for writing.
pub struct Conversion {
    disk: Disk,
    extents: ExtentDisk,
    stale: StaleChecksums,
}

impl Conversion {
    /// Takes a disk and its [extents](Disk::extents).
    pub fn new(disk: Disk, extents: ExtentDisk) -> Self {
        Self {
            disk,
            extents,
            stale: StaleChecksums::default(),
        }
    }

    /// Reads the volumes, and returns those that fail their checksums. No board converts a disk that has any.
    pub fn find_mismatches(&self) -> Vec<Mismatch> {
        let (bar, total) = (Bar::new("checking"), self.volume_bytes());
        let mut progress = |done| bar.show_part(done, total);
        self.extents
            .find_mismatches(&mut self.disk.device(), &mut progress)
    }

    /// Accepts a volume's data as it is, and drops its checksums. Otherwise the blocks that fail become I/O errors.
    pub fn accept_data(&mut self, mismatch: &Mismatch) {
        self.stale.insert(mismatch.entry);
    }

    /// Returns `None` unless the disk has extents.
    pub fn of(disk: Disk) -> Option<Self> {
        let extents = disk
            .extents()
            .ok()
            .filter(|_| disk.pool_label().is_none())?;
        Some(Self::new(disk, extents))
    }

    /// The disk.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// What it holds.
    pub fn extents(&self) -> &ExtentDisk {
        &self.extents
    }

    /// True if its table may lack the last change. Only the operator can accept that.
    pub fn may_be_outdated(&self) -> bool {
        self.extents.condition == Condition::MaybeOutdated
    }

    /// The plan for a conversion in place. An outdated table may call a volume's sectors free, so it gets none.
    fn plan(&self) -> Option<Plan<'_>> {
        let plan = Plan::new(&self.extents.table, self.disk.region());
        plan.ok().filter(|_| !self.may_be_outdated())
    }

    /// Why it cannot be converted in place, which is the only way for a board.
    pub fn obstacle(&self) -> Option<String> {
        if self.may_be_outdated() {
            return Some(
                "one copy of its table is damaged, and the other may lack the last change".into(),
            );
        }
        self.plan().is_none().then(|| {
            format!(
                "it lacks the space for a pool, which takes {} in one piece and the last {} of a disk of at least {}",
                Size(self.needed_bytes()),
                Size(ERASE_BYTES),
                Size(Disk::MIN_BYTES)
            )
        })
    }

    /// The free space that a conversion in place takes at most.
    pub fn needed_bytes(&self) -> u64 {
        needed_bytes(&self.extents.table, self.disk.region())
    }

    fn volume_bytes(&self) -> u64 {
        let volumes = self.extents.table.volumes().iter();
        volumes.map(|it| it.extent().sectors() * SECTOR_BYTES).sum()
    }

    fn refusal(&self, why: &str) -> Failure {
        Failure::Trouble(format!(
            "{} cannot be converted: {why}",
            self.disk.path().display()
        ))
    }

    /// The size of a volume partition that holds these volumes in a pool, and has `spare` bytes left.
    pub fn target_bytes(&self, spare: u64) -> Result<u64, Failure> {
        CopyPlan::target_bytes(&self.extents.table, spare).ok_or_else(|| {
            self.refusal("its volumes exceed the largest pool; export some of them instead")
        })
    }

    /// The size of a volume partition whose pool has as much free space as the extents have.
    pub fn equivalent_bytes(&self) -> Result<u64, Failure> {
        self.target_bytes(self.disk.bytes() - self.volume_bytes())
            .or_else(|_| self.target_bytes(0))
    }

    /// Gives the disk a pool around its volumes.
    ///
    /// # Errors
    /// There is an [obstacle](Self::obstacle), or the disk has failed. It then has its extents or the whole pool.
    pub fn in_place(&self) -> Result<(), Failure> {
        let plan = self
            .plan()
            .ok_or_else(|| self.refusal(&self.obstacle().unwrap_or_default()))?;
        let (mut device, bar, total) = (
            self.disk.device(),
            Bar::new("converting"),
            self.volume_bytes(),
        );
        let mut progress = |done| bar.show_part(done, total);
        self.extents
            .convert(&mut device, &plan, self.stale, random_id()?, &mut progress)
            .map_err(|error| device.failure(error))
    }

    /// Copies the volumes and the journal into a new pool on `target`. The disk itself is only read.
    ///
    /// # Errors
    /// The target is too small, or either disk has failed.
    pub fn copy_to(&self, target: &Disk) -> Result<(), Failure> {
        let Some(plan) = CopyPlan::new(&self.extents, target.region()) else {
            let (shown, least) = (target.path().display(), Size(self.target_bytes(0)?));
            return Err(self.refusal(&format!(
                "{shown} is too small; use a disk of at least {least}"
            )));
        };
        let (mut from, mut to) = (self.disk.device(), target.device());
        let (bar, total) = (Bar::new("copying"), self.volume_bytes());
        let copied = plan.execute(&mut from, &mut to, self.stale, random_id()?, &mut |done| {
            bar.show_part(done, total)
        });
        copied.map_err(|error| match error {
            CopyError::Target(error) => to.failure(error),
            CopyError::Source(entry) => self.refusal(&format!(
                "volume {} is unreadable in part. `hearth volume export --salvage` saves the rest",
                self.extents.table.volumes()[entry].name()
            )),
        })
    }

    /// Copies an image file to a new, larger one at `path`, which gets the same partitions.
    ///
    /// # Errors
    /// Those of [`Self::copy_to`], or the name has been taken meanwhile. No file is left then.
    pub fn copy_to_new_file(&self, path: &Path) -> Result<(), Failure> {
        let failed = |error| Failure::file("make", path, error);
        git::ignore(path).map_err(failed)?;
        let copy = self.copy_beside(path)?;
        copy.persist_noclobber(path)
            .map_err(|it| failed(it.error))?;
        sync_folder_of(path).map_err(failed)
    }

    /// Makes the copy that is to take the name `path`, so that nobody finds half a disk under that name.
    fn copy_beside(&self, path: &Path) -> Result<TempPath, Failure> {
        let mut name = path.as_os_str().to_owned();
        name.push(".converting");
        // An interrupted conversion has left it. The disk's lock rules out one of it that still runs.
        let _ = fs::remove_file(&name);
        let target = self
            .disk
            .make_like(name.as_ref(), self.equivalent_bytes()?)?;
        let copy =
            TempPath::try_from_path(name).map_err(|error| Failure::file("make", path, error))?;
        self.copy_to(&target).map(|()| copy)
    }

    /// Replaces an image file by such a copy, in one step.
    ///
    /// # Errors
    /// Those of [`Self::copy_to`]. The file is unchanged then.
    pub fn replace_file(&self) -> Result<(), Failure> {
        let failed = |error| Failure::file("replace", self.disk.path(), error);
        // A link must lead to the new file afterwards.
        let path = self.disk.path().canonicalize().map_err(failed)?;
        let old = path.metadata().map_err(failed)?;
        let temporary = self.copy_beside(&path)?;
        // Only root can give the file away, and others have made it as their own.
        let _ = chown(&temporary, Some(old.uid()), Some(old.gid()));
        fs::set_permissions(&temporary, old.permissions())
            .and_then(|()| temporary.persist(&path).map_err(|it| it.error))
            .and_then(|()| sync_folder_of(&path))
            .map_err(failed)
    }
}

fn sync_folder_of(path: &Path) -> std::io::Result<()> {
    fs::File::open(path::absolute(path)?.with_file_name(""))?.sync_all()
}
