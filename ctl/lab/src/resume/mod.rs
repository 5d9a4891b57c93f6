//! Makes sure that boards which start on used disks resume their cluster, and remembers which configuration that has.
//!
//! A board keeps its journal under any package of the same cluster.

mod package;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

use hearth_common::private;
use hearth_common::report::Failure;
use hearth_pack::FullClusterState;
use hearth_pack::disk::{Access, Disk, VolumeRegion};

use package::{Journal, PackageInfo};

/// The files in a lab's folder that describe the last configuration which its cluster got in full.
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
        write(&self.0, digest)?;
        self.set_outdated(false)
    }

    /// Replaces a digest that another release has recorded, and that says nothing here, by that of `package`. This is
    /// right only if it equals the `previous` package, and none of its source files has been written since the record.
    fn convert(
        &self,
        package: &PackageInfo,
        previous: Option<&PackageInfo>,
    ) -> Result<(), Failure> {
        let is_incomparable = fs::read_to_string(&self.0)
            .is_ok_and(|it| hearth_pack::comparable_digest(&it).is_none());
        let is_unchanged = previous.is_some_and(|it| it.state == package.state)
            && package.date <= hearth_common::source::newest(std::iter::once(self.0.as_path()));
        match is_incomparable && is_unchanged && !self.is_outdated() {
            true => self.set(&hearth_pack::configuration_digest(&package.state)),
            false => Ok(()),
        }
    }

    /// True if the cluster has resumed from its disks, and its file has changes that it has not got since.
    pub fn is_outdated(&self) -> bool {
        self.0.with_extension("outdated").exists()
    }

    fn set_outdated(&self, is_outdated: bool) -> Result<(), Failure> {
        let path = self.0.with_extension("outdated");
        match (is_outdated, path.exists()) {
            (true, false) => write(&path, ""),
            (false, true) => {
                fs::remove_file(&path).map_err(|error| Failure::file("remove", &path, error))
            }
            _ => Ok(()),
        }
    }

    /// The names of its guests. If a file lacks one of them, that guest was removed on purpose.
    pub fn guests(&self) -> Vec<String> {
        let names = fs::read_to_string(self.guests_path()).unwrap_or_default();
        names.lines().map(String::from).collect()
    }

    /// Records the guests of the configuration at that path.
    ///
    /// # Errors
    /// It cannot be read, or the record cannot be written.
    pub fn set_guests(&self, configuration: &Path) -> Result<(), Failure> {
        let names = crate::configuration::read_cluster(configuration)?.guests;
        write(&self.guests_path(), &names.join("\n"))
    }

    fn guests_path(&self) -> PathBuf {
        self.0.with_extension("guests")
    }

    /// Records the guests of an initial state.
    fn set_guests_of(&self, state: &FullClusterState) -> Result<(), Failure> {
        write(&self.guests_path(), &guest_names(state).join("\n"))
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    private::write(path, text).map_err(|error| Failure::file("write", path, error))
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
            Journal::new(disk.journal_areas().ok()?)
        };
        let package = |path| PackageInfo::read(path, self.mac);
        Some(Inspected {
            old: package(&self.package),
            new: package(&self.staged)?,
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

/// How a lab's cluster starts.
#[derive(Debug, PartialEq, Eq)]
pub enum Start {
    /// As its file says.
    Current,
    /// From its disks, which lack changes of its file.
    Outdated,
    /// From its file, although its disks held a cluster. The text says so.
    FoundedAgain(String),
}

/// Installs the new packages.
///
/// # Errors
/// It cannot resume and would lose guests, groups or services, unless `may_drop`.
pub fn choose_packages(
    folder: &Path,
    repacked: &[Repacked],
    may_drop: bool,
) -> Result<Start, Failure> {
    let install = || repacked.iter().try_for_each(Repacked::install);
    let has_disks = repacked.iter().any(|it| it.disk.is_some());
    let boards = repacked.iter().filter(|_| has_disks);
    let boards: Vec<_> = boards.filter_map(Repacked::inspect).collect();
    let applied = AppliedConfiguration::in_folder(folder);
    let Some(first) = boards.first() else {
        applied.set_outdated(false)?;
        return install().map(|()| Start::Current);
    };
    let digest = hearth_pack::configuration_digest(&first.new.state);
    applied.convert(&first.new, first.old.as_ref())?;

    if boards.iter().any(|it| it.resumes_with(&it.new)) {
        if let Some(old) = first
            .old
            .as_ref()
            .filter(|_| !applied.guests_path().exists())
        {
            applied.set_guests_of(&old.state)?;
        }
        install()?;
        applied.set_outdated(!applied.is(&digest))?;
        return Ok(if applied.is(&digest) {
            Start::Current
        } else {
            Start::Outdated
        });
    }

    let start = founding(&boards, &first.new, may_drop)?;
    install()?;
    if first.new.is_standalone() {
        // The journal stays on the disk, and resumes if the board becomes a cluster again.
        return applied.set_outdated(false).map(|()| start);
    }
    applied.set(&digest)?;
    applied.set_guests_of(&first.new.state).map(|()| start)
}

/// Says what it costs to found a cluster from `package` on the disks of `boards`.
fn founding(boards: &[Inspected], package: &PackageInfo, may_drop: bool) -> Result<Start, Failure> {
    let states = boards
        .iter()
        .filter_map(|it| it.journal.as_ref()?.replay(it.old.as_ref()));
    let Some(state) = states.max_by_key(|it| (it.term, it.index)) else {
        return Ok(Start::Current);
    };
    let (cause, remedy) = match package.is_standalone() {
        true => (
            "a single board is standalone",
            "write `standalone = false` under [cluster]",
        ),
        false => (
            "they were written for another cluster",
            "start it with its own cluster.toml, cluster.key and cluster.lock",
        ),
    };
    let dropped = dropped(&state, &package.state).join(", ");
    if !dropped.is_empty() && !may_drop {
        return Err(Failure::Trouble(format!(
            "the cluster on the boards' disks cannot resume, because {cause}. It has {dropped}, which the file lacks. \
             To keep them, {remedy}. --yes drops them, and keeps their volumes"
        )));
    }
    let loss = if dropped.is_empty() {
        dropped
    } else {
        format!(" Dropped: {dropped}.")
    };
    Ok(Start::FoundedAgain(format!(
        "the cluster on the boards' disks does not resume, because {cause}.{loss} Guests start as the file says, even \
         if they were stopped. Volumes are kept: a [[guest]] that names one, and `hearth apply`, put it to use again"
    )))
}

fn guest_names(state: &FullClusterState) -> Vec<String> {
    let guests = state
        .guests()
        .filter(|it| hearth_pack::is_independent(state, it.0));
    guests.map(|it| it.2.name.to_string()).collect()
}

/// The guests, groups and services that only `old` has.
fn dropped(old: &FullClusterState, new: &FullClusterState) -> Vec<String> {
    let names = |state: &FullClusterState| -> Vec<_> {
        let guests = guest_names(state)
            .into_iter()
            .map(|it| format!("guest {it}"));
        let groups = state.groups().map(|it| format!("group {}", it.1.spec.name));
        let services = state
            .services()
            .map(|it| format!("service {}", it.1.spec.name));
        guests.chain(groups).chain(services).collect()
    };
    let kept = names(new);
    names(old)
        .into_iter()
        .filter(|it| !kept.contains(it))
        .collect()
}
