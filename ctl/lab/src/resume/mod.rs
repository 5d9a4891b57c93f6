//! Chooses the packages with which boards start on disks that may hold a cluster.
//!
//! A board takes only a journal that it wrote under a package with the same initial state, so repacking all boards
//! from a changed file founds a new cluster. If the cluster already has all of the change, boards keep their packages
//! instead, as real ones do after `hearth apply`.

mod package;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

use hearth_common::report::Failure;
use hearth_pack::FullClusterState;
use hearth_pack::disk::{Access, Disk, VolumeRegion};

use package::Journal;
pub use package::PackageInfo;

/// The file in a lab's folder that identifies the last configuration which its cluster got in full.
pub struct AppliedConfiguration(PathBuf);

impl AppliedConfiguration {
    /// That of a running lab.
    ///
    /// # Errors
    /// The lab does not answer.
    pub fn of(lab: &str) -> Result<Self, Failure> {
        Ok(Self::in_folder(
            &crate::packages(lab).map_err(Failure::Trouble)?.0,
        ))
    }

    fn in_folder(folder: &Path) -> Self {
        Self(folder.join("applied"))
    }

    /// True if it has this [digest](hearth_pack::configuration_digest).
    pub fn is(&self, digest: &str) -> bool {
        fs::read_to_string(&self.0).is_ok_and(|it| it == digest)
    }

    /// Records a configuration by its digest.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set(&self, digest: &str) -> Result<(), Failure> {
        fs::write(&self.0, digest).map_err(|error| Failure::file("write", &self.0, error))
    }
}

/// A board or witness that has just been packed.
pub struct Repacked {
    /// The file that it starts from, which still holds its previous package.
    pub package: PathBuf,
    /// Its new package. It is the same file if there was no previous one.
    pub staged: PathBuf,
    pub disk: Option<PathBuf>,
    /// The address of its NIC.
    pub mac: [u8; 6],
}

/// What such a board has.
struct Inspected {
    old: Option<PackageInfo>,
    new: PackageInfo,
    journal: Option<Journal>,
}

impl Repacked {
    fn inspect(&self) -> Option<Inspected> {
        let read = |path| {
            let disk = Disk::open(path, Access::Read, VolumeRegion::Found).ok()?;
            Journal::new(disk.journal_areas().ok()?, self.mac)
        };
        Some(Inspected {
            old: PackageInfo::read(&self.package),
            new: PackageInfo::read(&self.staged)?,
            journal: self.disk.as_deref().and_then(read),
        })
    }

    fn install(&self) -> Result<(), Failure> {
        fs::rename(&self.staged, &self.package)
            .map_err(|error| Failure::file("write", &self.package, error))
    }
}

impl Inspected {
    fn resumes_with(&self, package: &PackageInfo) -> bool {
        self.journal
            .as_ref()
            .is_some_and(|it| it.belongs_to(package))
    }
}

/// Installs the new packages unless the cluster can resume only without them. Returns a note for the operator.
pub fn choose_packages(folder: &Path, repacked: &[Repacked]) -> Result<Option<String>, Failure> {
    let install = || repacked.iter().try_for_each(Repacked::install);
    let has_disks = repacked.iter().any(|it| it.disk.is_some());
    let boards: Vec<_> = repacked
        .iter()
        .filter(|_| has_disks)
        .filter_map(Repacked::inspect)
        .collect();
    let Some(first) = boards.first() else {
        return install().map(|()| None);
    };
    let applied = AppliedConfiguration::in_folder(folder);
    let digest = hearth_pack::configuration_digest(&first.new.state);
    let needs_old = |it: &Inspected| {
        !it.resumes_with(&it.new) && it.old.as_ref().is_some_and(|old| it.resumes_with(old))
    };
    let can_keep = |it: &Inspected| it.old.as_ref().is_some_and(|old| old.setup == it.new.setup);
    let is_known = boards.iter().any(needs_old);
    if is_known && applied.is(&digest) && boards.iter().all(can_keep) {
        return Ok(Some(
            "the cluster resumes from its disks, and the boards keep their packages".into(),
        ));
    }
    install()?;
    let resumes = boards.iter().any(|it| it.resumes_with(&it.new));
    if !resumes || !applied.0.exists() {
        applied.set(&digest)?;
    }
    if !applied.is(&digest) {
        return Ok(Some(
            "the cluster resumes from its disks, but may differ from its file: run `hearth apply`"
                .into(),
        ));
    }
    if resumes || boards.iter().all(|it| it.journal.is_none()) {
        return Ok(None);
    }
    let cause = match is_known {
        false => "this lab does not have the packages that its disks were last used with",
        true if boards.iter().all(can_keep) => {
            "its configuration has changes that were not applied"
        }
        true => "its boards, key or settings have changed",
    };
    let states = boards
        .iter()
        .filter_map(|it| it.journal.as_ref()?.replay(it.old.as_ref()?));
    let loss = match states
        .max_by_key(|it| (it.term, it.index))
        .map(|it| dropped(&it, &first.new.state))
    {
        None => " Whatever is not in the file is dropped.".into(),
        Some(names) if names.is_empty() => String::new(),
        Some(names) => format!(" Dropped: {}.", names.join(", ")),
    };
    Ok(Some(format!(
        "the cluster is founded again, because {cause}.{loss} Guests start as the file says, even if they were stopped. \
         Volumes are kept: a [[guest]] that names one, and `hearth apply`, put it to use again"
    )))
}

/// The guests, groups and services that only `old` has.
fn dropped(old: &FullClusterState, new: &FullClusterState) -> Vec<String> {
    let names = |state: &FullClusterState| -> Vec<_> {
        let guests = state
            .guests()
            .filter(|it| hearth_pack::is_standalone(state, it.0));
        guests
            .map(|it| format!("guest {}", it.2.spec.name))
            .chain(state.groups().map(|it| format!("group {}", it.1.spec.name)))
            .chain(
                state
                    .services()
                    .map(|it| format!("service {}", it.1.spec.name)),
            )
            .collect()
    };
    let kept = names(new);
    names(old)
        .into_iter()
        .filter(|it| !kept.contains(it))
        .collect()
}
