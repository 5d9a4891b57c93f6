//! The contents of one board's disk, and the checks that need nothing else.

use cluster_proto::ids::VolumeId;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use crate::base::ids::{FormatId, hex, hex_volume_id};
use crate::plan::loss::{Loss, SnapshotName, VolumeFingerprint};
use crate::{Code, Result, Text};

/// A board's disk and its volumes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Disk {
    /// The board's name.
    pub board: String,
    /// How it keeps its volumes.
    #[serde(default)]
    pub format: FormatId,
    /// The disk's size.
    pub bytes: u64,
    /// The size of the largest volume that would fit without being thin.
    pub free_bytes: u64,
    /// What volumes, snapshots and templates occupy.
    pub used_bytes: u64,
    /// Its volumes.
    pub volumes: Vec<VolumeInfo>,
    /// What interrupted imports have left. Repeating one continues it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub interrupted: Vec<VolumeInfo>,
    /// The volumes that are deleted, and that it has yet to remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleting: Vec<VolumeInfo>,
    /// Its templates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub templates: Vec<TemplateInfo>,
}

/// What a volume on one disk is to the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeRole {
    /// A guest has it, or gets it at its next start.
    Attached,
    /// No guest has it, and it stays until it is removed.
    Kept,
    /// It is what is left of a volume whose copies are on other boards.
    Former,
    /// It is being deleted.
    Deleted,
    /// The cluster does not know it, and no board uses or overwrites it.
    #[default]
    Foreign,
}

/// A volume on one disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeInfo {
    /// Its name.
    pub name: String,
    /// The ID that all its copies have.
    #[serde(default, with = "hex_volume_id")]
    #[schemars(with = "String")]
    pub id: VolumeId,
    /// What it is to the cluster.
    #[serde(default)]
    pub role: VolumeRole,
    /// Its size.
    pub bytes: u64,
    /// True if guests may only read it.
    pub read_only: bool,
    /// True if it belongs to a guest, or is kept in sync with another board's.
    pub used: bool,
    /// False while it is being created.
    pub ready: bool,
    /// True if no space is reserved for its unwritten part.
    #[serde(default)]
    pub thin: bool,
    /// The size of its written part, including what it shares.
    pub used_bytes: u64,
    /// What only its snapshots hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_bytes: Option<u64>,
    /// True while those two figures and the pool's own are estimates, because recent changes have yet to be counted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub estimated: bool,
    /// Its snapshots, oldest first.
    #[serde(default)]
    pub snapshots: Vec<SnapshotInfo>,
    /// True if a guest expects another volume under its name on this disk.
    #[serde(skip)]
    pub is_namesake: bool,
    /// True if a resync has yet to finish with it, so that it holds no state that a guest ever had.
    #[serde(skip)]
    pub awaits_resync: bool,
    /// The name of the replica that it is part of; 0 if it is new or its resync is incomplete.
    #[serde(skip)]
    pub replica: u32,
    /// The newest generation of the in-sync set that it has recorded; 0 if it has never been a replica.
    #[serde(skip)]
    pub generation: u32,
    /// Copies with the same version hold the same bytes; 0 if unknown.
    #[serde(skip)]
    pub version: u64,
}

/// A snapshot of one volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotInfo {
    /// Its name.
    pub name: String,
    /// Its ID, which all volumes and copies of a guest share.
    #[serde(with = "hex")]
    #[schemars(with = "String")]
    pub id: u64,
    /// When it was taken, in seconds since 1970.
    pub time: u64,
    /// The size that the volume had then.
    pub bytes: u64,
}

/// A template on one disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TemplateInfo {
    /// Its name.
    pub name: String,
    /// A digest of its contents.
    #[serde(with = "hex")]
    #[schemars(with = "String")]
    pub id: u64,
    /// When it was added, in seconds since 1970.
    pub time: u64,
    /// Its size.
    pub bytes: u64,
    /// The size of its part that is not zeros.
    pub used_bytes: u64,
    /// False until its upload is complete.
    pub ready: bool,
}

impl Disk {
    /// The volume of that name, unless it only has the name of a guest's.
    pub fn volume(&self, name: &VolumeName) -> Option<&VolumeInfo> {
        self.any_volume(name).filter(|it| !it.is_namesake)
    }

    /// Whichever volume has that name.
    pub fn any_volume(&self, name: &VolumeName) -> Option<&VolumeInfo> {
        self.volumes.iter().find(|it| it.name == name.as_str())
    }

    /// True if its figures of used and free space are estimates.
    pub fn is_estimated(&self) -> bool {
        self.volumes
            .iter()
            .chain(&self.interrupted)
            .any(|it| it.estimated)
    }

    /// What to append to a refusal for lack of space.
    pub(crate) fn estimate_advice(&self) -> Text {
        match self.is_estimated() {
            true => {
                text!(". That is a cautious estimate: try again after `hearth volume list --wait`")
            }
            false => "".into(),
        }
    }

    /// The complete template of that name.
    pub fn template(&self, name: &VolumeName) -> Option<&TemplateInfo> {
        self.templates
            .iter()
            .find(|it| it.ready && it.name == name.as_str())
    }

    /// The snapshots of those of these volumes that it has.
    pub fn snapshots<'a>(
        &'a self,
        volumes: &'a [VolumeName],
    ) -> impl Iterator<Item = &'a SnapshotInfo> {
        volumes
            .iter()
            .filter_map(|it| self.volume(it))
            .flat_map(|it| &it.snapshots)
    }

    /// The volume of that name, or else what its interrupted import has left.
    pub(crate) fn volume_or_remains(&self, name: &VolumeName) -> Option<&VolumeInfo> {
        self.volumes
            .iter()
            .chain(&self.interrupted)
            .find(|it| it.name == name.as_str())
    }

    /// The space that a new volume takes over from its interrupted import.
    pub(crate) fn reusable_bytes(&self, name: &VolumeName) -> u64 {
        self.volume_or_remains(name)
            .map_or(0, VolumeInfo::occupied_bytes)
    }

    /// Checks that the name is free and that `mib` MiB fit.
    pub fn check_creatable(&self, name: &VolumeName, mib: u32) -> Result<()> {
        let (board, bytes) = (&self.board, u64::from(mib) << 20);
        let reused = self.reusable_bytes(name);
        Err(match self.any_volume(name) {
            Some(it) if !it.ready => Code::Busy.error(format!(
                "{board} is creating the volume {name}: wait for that"
            )),
            Some(it) if it.used => Code::AlreadyExists.error(format!(
                "{board} has a volume {name} already, which is a guest's"
            )),
            Some(it) if it.is_namesake => Code::AlreadyExists.error(text!(
                "{board} has a volume {name} of {} that is not its guest's. `hearth volume adopt {name}` gives it to a \
                 guest that has no other, `hearth volume export {name} FILE --board {board}` saves it, and `hearth \
                 volume remove {name} --board {board}` removes it",
                Size(it.bytes)
            )),
            Some(it) => Code::AlreadyExists.error(text!(
                "{board} has a volume {name} of {} already: choose another name, or remove \
                 it first (`hearth volume remove {name} --board {board}`)",
                Size(it.bytes)
            )),
            None if bytes > self.free_bytes + reused => Code::NoSpace.error(text!(
                "{board} has no space for {}: the largest volume that fits has {}{}",
                Size(bytes),
                Size(self.free_bytes),
                self.estimate_advice()
            )),
            None => return Ok(()),
        })
    }

    /// Checks that it can take a copy of another board's volume, with all its snapshots.
    pub(crate) fn check_copy(&self, name: &VolumeName, original: &VolumeInfo) -> Result<()> {
        self.check_new_volume(name, original.total_bytes(), false)
    }

    /// Checks that it has space for copies of all these volumes together.
    pub(crate) fn check_total<'a>(
        &self,
        originals: impl Iterator<Item = &'a VolumeInfo>,
    ) -> Result<()> {
        self.check_space(
            originals.map(VolumeInfo::total_bytes).sum(),
            "for the guest's volumes",
        )
    }

    /// Checks that it can take a new volume. A thin one needs no space yet.
    pub(crate) fn check_new_volume(
        &self,
        name: &VolumeName,
        bytes: u64,
        is_thin: bool,
    ) -> Result<()> {
        let mib = u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX);
        self.check_creatable(name, if is_thin { 0 } else { mib })
    }

    /// Checks that `bytes` are free. `purpose` completes the error's sentence.
    pub fn check_space(&self, bytes: u64, purpose: &str) -> Result<()> {
        if bytes <= self.free_bytes {
            return Ok(());
        }
        Err(Code::NoSpace.error(text!(
            "{} needs {} of free space {purpose}, and has {}: see `hearth volume list`{}",
            self.board,
            Size(bytes),
            Size(self.free_bytes),
            self.estimate_advice()
        )))
    }

    /// Checks that it has a template, or space for what an interrupted upload has not brought of its `data_bytes`.
    pub(crate) fn check_template_space(&self, name: &VolumeName, data_bytes: u64) -> Result<()> {
        let present = self.templates.iter().find(|it| it.name == name.as_str());
        let present = present.map_or(0, |it| if it.ready { data_bytes } else { it.used_bytes });
        self.check_space(
            data_bytes.saturating_sub(present),
            &format!("for template {name}"),
        )
    }

    /// The first of `NAME-SUFFIX-1`, `NAME-SUFFIX-2` and so on that is neither on the disk nor `taken`.
    pub fn unused_name(&self, name: &VolumeName, suffix: &str, taken: &[VolumeName]) -> VolumeName {
        /// Longer names are cut, to leave space for the suffix.
        const STEM_BYTES: usize = 48;
        let stem = name.as_str().get(..STEM_BYTES).unwrap_or(name.as_str());
        let mut names =
            (1..).filter_map(|number| VolumeName::new(&format!("{stem}-{suffix}-{number}")));
        names
            .find(|it| self.any_volume(it).is_none() && !taken.contains(it))
            .expect("a disk has few volumes")
    }

    /// Checks that the volume exists and is unused, and returns it.
    pub(crate) fn check_removable(&self, name: &VolumeName) -> Result<&VolumeInfo> {
        let board = &self.board;
        match self.volume_or_remains(name) {
            None => Err(Code::NotFound.error(format!("{board} has no volume {name}"))),
            Some(it) if it.used && !it.ready => Err(Code::Busy.error(format!(
                "{board} is still creating the volume {name}: if that command has ended, try again in a few seconds"
            ))),
            Some(it) if it.used => Err(Code::Conflict.error(text!(
                "the volume {name} of {board} belongs to a guest. `hearth guest disk remove` takes it from the guest, \
                 and `hearth guest delete --volumes` deletes both"
            ))),
            Some(it) => Ok(it),
        }
    }
}

impl VolumeInfo {
    /// Its snapshot with this ID.
    pub fn snapshot(&self, id: u64) -> Option<&SnapshotInfo> {
        self.snapshots.iter().find(|it| it.id == id)
    }

    /// The free space that growing it to `bytes` takes.
    pub(crate) fn growth_bytes(&self, bytes: u64) -> u64 {
        if self.thin {
            0
        } else {
            bytes.saturating_sub(self.bytes)
        }
    }

    /// What it uses and reserves, without its snapshots.
    pub fn occupied_bytes(&self) -> u64 {
        if self.thin {
            self.used_bytes
        } else {
            self.bytes
        }
    }

    /// What it uses and reserves, with its snapshots.
    pub fn total_bytes(&self) -> u64 {
        self.occupied_bytes() + self.snapshot_bytes.unwrap_or(0)
    }

    /// The loss of this unused volume of `board`, with its snapshots.
    pub fn loss(&self, name: &VolumeName, board: &str) -> Loss {
        let fingerprint = VolumeFingerprint {
            id: self.id,
            bytes: self.bytes,
            read_only: self.read_only,
            replica: self.replica,
        };
        Loss::volume(name, board, fingerprint).with_snapshots(&self.snapshots)
    }
}

impl From<&SnapshotInfo> for SnapshotName {
    fn from(snapshot: &SnapshotInfo) -> Self {
        Self {
            name: snapshot.name.clone(),
            id: snapshot.id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_with_the_same_start_get_different_unused_names() {
        let stem = "v".repeat(48);
        let label = |end| VolumeName::new(&format!("{stem}-{end}")).unwrap();
        let first = Disk::default().unused_name(&label("data"), "before", &[]);
        assert_eq!(first, label("before-1"));
        assert_eq!(
            Disk::default().unused_name(&label("logs"), "before", &[first]),
            label("before-2")
        );
    }
}
