//! What an operation destroys or rolls back, in a form that a later check can be compared with.

use std::fmt;

use cluster_proto::ids::{BoardId, GuestId, VolumeId};
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use crate::cluster::words::listed;
use crate::text::Advises;
use crate::{Advice, ClusterView, Text};

/// Something that an operation destroys or rolls back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Loss {
    /// What is lost.
    pub kind: LossKind,
    /// The name of the volume, guest, group, service or file that it belongs to.
    pub subject: String,
    /// The board on which it is lost, if that is a particular one.
    pub board: Option<String>,
    /// The volumes that are affected.
    pub volumes: Vec<VolumeSize>,
    /// The snapshots that are lost or, for a rollback, returned to.
    #[serde(default)]
    pub snapshots: Vec<SnapshotName>,
    /// The log index of the guest's last start, if a later one adds to the loss.
    pub last_start: Option<u64>,
    /// The ID of that guest, group or service, in hexadecimal. Another that gets its name later is not covered.
    pub subject_id: Option<String>,
    /// Tells an unused volume from one that has taken its name since.
    pub fingerprint: Option<VolumeFingerprint>,
    /// The same as a sentence.
    pub text: Text,
}

/// What a [`Loss`] consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LossKind {
    /// The contents of a volume that no guest uses.
    Volume,
    /// One copy of a guest's volumes.
    Replica,
    /// What a guest has written since some earlier time.
    Rollback,
    /// A snapshot of a guest's volumes.
    Snapshot,
    /// A template.
    Template,
    /// The memory of a running guest.
    Memory,
    /// A guest's Ethernet address.
    MacAddress,
    /// A guest's firmware, cloud-init seed or UUID.
    Firmware,
    /// A guest. Its volumes are kept.
    Guest,
    /// The members of a group.
    Group,
    /// A service and its connections.
    Service,
    /// Backups in a repository.
    Backup,
    /// A file on the client's machine.
    File,
}

/// Identifies a snapshot or a template. Its name alone may pass to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotName {
    /// Its name.
    pub name: String,
    /// Its ID.
    #[serde(with = "crate::base::ids::hex")]
    #[schemars(with = "String")]
    pub id: u64,
}

/// A volume and its size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeSize {
    /// The volume's name.
    pub name: String,
    /// Its size, unless no board that has it answers.
    pub bytes: Option<u64>,
}

/// What tells an unused volume from a later one of its name, and from itself after a guest has used it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeFingerprint {
    #[serde(with = "crate::base::ids::hex_volume_id")]
    #[schemars(with = "String")]
    pub(crate) id: VolumeId,
    pub(crate) bytes: u64,
    pub(crate) read_only: bool,
    pub(crate) replica: u32,
}

impl Loss {
    /// A loss of that kind, which `text` describes.
    pub fn new(kind: LossKind, subject: &str, text: impl Into<Text>) -> Self {
        Self {
            kind,
            subject: subject.into(),
            board: None,
            volumes: Vec::new(),
            snapshots: Vec::new(),
            last_start: None,
            subject_id: None,
            fingerprint: None,
            text: text.into(),
        }
    }

    /// The loss of an unused volume's contents.
    pub(crate) fn volume(name: &VolumeName, board: &str, fingerprint: VolumeFingerprint) -> Self {
        let bytes = fingerprint.bytes;
        let text = text!(
            "whatever is on volume {name} of {board} is lost ({})",
            Size(bytes)
        );
        Self {
            fingerprint: Some(fingerprint),
            ..Self::new(LossKind::Volume, name.as_str(), text)
        }
        .on(board)
        .of(&[VolumeSize::new(name, Some(bytes))])
    }

    /// The loss of a running guest's memory.
    pub fn memory(view: &ClusterView, guest: GuestId) -> Self {
        let (name, mib) = (view.guest_name(guest), view.ram_mib(guest));
        let text = text!("guest {name} will be stopped, and its memory is lost ({mib} MiB)");
        Self::new(LossKind::Memory, &name, text)
    }

    /// The memory of a guest that waits for its fenced board, if it does.
    pub(crate) fn paused_memory(view: &ClusterView, guest: GuestId) -> Option<Self> {
        let owner = view
            .owner(guest)
            .filter(|_| view.state.awaits_board(guest))?;
        let (name, board) = (view.guest_name(guest), view.board_name(owner));
        let text = text!("{name} stops waiting for {board}, and loses its memory");
        Some(Self::new(LossKind::Memory, &name, text))
    }

    /// The memory of all guests that wait for `board`.
    pub(crate) fn paused_on(view: &ClusterView, board: BoardId) -> impl Iterator<Item = Self> {
        let guests = view.state.owned_by(board);
        guests.filter_map(|it| Self::paused_memory(view, it.0))
    }

    pub(crate) fn on(self, board: &str) -> Self {
        Self {
            board: Some(board.into()),
            ..self
        }
    }

    /// Names the volumes that it concerns.
    pub fn of(self, volumes: &[VolumeSize]) -> Self {
        Self {
            volumes: volumes.to_vec(),
            ..self
        }
    }

    /// Adds the snapshots that go with a volume or a copy, and names them in the text.
    pub(crate) fn with_snapshots(
        mut self,
        snapshots: impl IntoIterator<Item: Into<SnapshotName>>,
    ) -> Self {
        for snapshot in snapshots.into_iter().map(Into::into) {
            if !self.snapshots.contains(&snapshot) {
                self.snapshots.push(snapshot);
            }
        }
        let names: Vec<_> = self.snapshots.iter().map(|it| it.name.clone()).collect();
        match &names[..] {
            [] => {}
            [one] => self.text += &format!("; its snapshot {one} goes with it"),
            all => self.text += &format!("; its snapshots {} go with it", listed(all, "and")),
        }
        self
    }

    /// True if agreeing to this loss includes `other`. Sizes are compared where both are known.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let has = |volume: &VolumeSize| {
            let agreed = self.volumes.iter().find(|it| it.name == volume.name);
            agreed.is_some_and(|it| it.bytes.is_none() || volume.bytes <= it.bytes)
        };
        (self.kind, &self.subject, &self.board) == (other.kind, &other.subject, &other.board)
            && other.fingerprint == self.fingerprint
            && other.last_start <= self.last_start
            && other.volumes.iter().all(has)
            && other.snapshots.iter().all(|it| self.snapshots.contains(it))
    }
}

impl From<&Loss> for Text {
    fn from(loss: &Loss) -> Self {
        loss.text.clone()
    }
}

impl Advises for Loss {
    fn advice(&self) -> &[Advice] {
        self.text.advice()
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.as_str())
    }
}

impl VolumeSize {
    /// A volume, and its size if that is known.
    pub fn new(name: &VolumeName, bytes: Option<u64>) -> Self {
        Self {
            name: name.to_string(),
            bytes,
        }
    }

    /// Formats volumes as "data (16 MiB) and logs (32 MiB)".
    pub fn list(volumes: &[Self]) -> String {
        let text = |it: &Self| match it.bytes {
            Some(bytes) => format!("{} ({})", it.name, Size(bytes)),
            None => it.name.clone(),
        };
        listed(&volumes.iter().map(text).collect::<Vec<_>>(), "and")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_covers_only_the_same_or_less() {
        let loss = |name, board, bytes| {
            let size = VolumeSize::new(&VolumeName::new(name).unwrap(), Some(bytes));
            Loss::new(LossKind::Volume, name, String::new())
                .on(board)
                .of(&[size])
        };
        let agreed = loss("old", "alpha", 8);
        assert!(agreed.covers(&agreed) && agreed.covers(&loss("old", "alpha", 4)));
        for more in [
            loss("old", "alpha", 9),
            loss("old", "beta", 8),
            loss("new", "alpha", 8),
            agreed.clone().of(&loss("logs", "alpha", 1).volumes),
            Loss {
                kind: LossKind::Replica,
                ..agreed.clone()
            },
            Loss {
                last_start: Some(7),
                ..agreed.clone()
            },
        ] {
            assert!(!agreed.covers(&more), "{more:?}");
        }
    }
}
