//! The steps that applying a configuration consists of.

use cluster_proto::ids::{BoardId, GroupId, GuestId, ServiceId};
use cluster_proto::state::types::{Digest, GuestPolicy, Protection, ReplicaRules, Revision};

use crate::base::ids::identifiers;
use crate::{Code, Error};

/// One action of `apply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A board or witness is new, or has another name.
    Admit { board: BoardId, witness: bool },
    /// A board or witness is no longer configured.
    Dismiss { board: BoardId },
    /// An image that the cluster state needs is on no board.
    Upload { digest: Digest },
    /// A guest is new.
    Create,
    /// A guest's name, placement or desired state changes. That needs no restart.
    Revise { guest: GuestId },
    /// A guest's protection changes while it runs.
    Protect { guest: GuestId, wanted: Protection },
    /// The rules for a guest's replicated volumes change while it runs.
    SetRules { guest: GuestId, rules: ReplicaRules },
    /// The failover delay or check of a guest, or of a group's template and members, changes while they run.
    SetPolicy {
        kind: ObjectKind,
        guest: GuestId,
        policy: GuestPolicy,
    },
    /// The cluster's rejoin grace changes.
    SetRejoinGrace { grace_ms: u32 },
    /// A change that needs a restart. It is pending until the guest's next start.
    Replace {
        guest: GuestId,
        /// The revision that was compared with the configuration.
        expected: Revision,
        /// True if this very change is pending already.
        is_pending: bool,
    },
    /// A pending change is no longer wanted.
    DropPending { guest: GuestId, expected: Revision },
    /// A guest is no longer configured.
    Delete { guest: GuestId },
    /// A group is configured differently, or is new.
    SetGroup {
        group: Option<GroupId>,
        new_template: bool,
    },
    /// A group's outdated members are replaced.
    Roll { group: GroupId },
    /// A group is no longer configured.
    DeleteGroup { group: GroupId },
    /// A service is configured differently, or is new.
    SetService,
    /// A service is no longer configured.
    DeleteService { service: ServiceId },
    /// A setting that changes only when the boards get new packages.
    Pack,
}

impl Step {
    /// The kind of object that it changes. Objects of different kinds may have the same name.
    pub fn kind(&self) -> ObjectKind {
        match self {
            Self::Admit { .. } | Self::Dismiss { .. } => ObjectKind::Board,
            Self::Create
            | Self::Revise { .. }
            | Self::Protect { .. }
            | Self::SetRules { .. }
            | Self::Replace { .. }
            | Self::DropPending { .. }
            | Self::Delete { .. } => ObjectKind::Guest,
            Self::SetGroup { .. } | Self::Roll { .. } | Self::DeleteGroup { .. } => {
                ObjectKind::Group
            }
            Self::SetService | Self::DeleteService { .. } => ObjectKind::Service,
            Self::Upload { .. } => ObjectKind::Image,
            Self::SetPolicy { kind, .. } => *kind,
            Self::SetRejoinGrace { .. } | Self::Pack => ObjectKind::Cluster,
        }
    }

    /// True if boards need new packages because of it.
    pub fn concerns_packages(&self) -> bool {
        matches!(self, Self::Admit { .. } | Self::Dismiss { .. } | Self::Pack)
    }

    /// The change that consists of this step for the object `name`.
    pub fn on(self, name: &str, text: String) -> Change {
        let name = name.into();
        Change {
            step: self,
            name,
            text,
        }
    }
}

/// A step, with its object and its description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub step: Step,
    /// The object's name in the configuration or, if it is being removed, in the cluster.
    pub name: String,
    pub text: String,
}

identifiers! {
    /// The kind of object that a change concerns.
    ObjectKind {
        /// The cluster's settings.
        Cluster = "cluster",
        /// A board or a witness.
        Board = "board",
        /// A guest.
        Guest = "guest",
        /// A volume.
        Volume = "volume",
        /// A kernel, initrd or disk image.
        Image = "image",
        /// A group.
        Group = "group",
        /// A service.
        Service = "service",
    }
}

pub fn not_configured(name: &str) -> Error {
    Code::InvalidRequest.error(format!("{name} is not in the configuration"))
}
