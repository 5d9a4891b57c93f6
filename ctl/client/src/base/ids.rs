//! Fixed identifiers for states and reasons.
//!
//! Where an answer has a sentence under the key `x`, its identifier is under `x_id`. Each enum has the variant
//! `Unknown`, which stands for the identifiers of later releases, and for keys that earlier ones did not have.

use cluster_proto::encryption::Support;
use cluster_proto::placement::Verdict;
use cluster_proto::service::datasets::DiskFormat;
use cluster_proto::state::types::{Manager, Phase, Protection, Reason, Wanted};

/// Defines an enum of identifiers. With `from Other`, it mirrors that enum variant by variant, so that a new variant
/// there does not compile until it has an identifier.
macro_rules! identifiers {
    ($(#[$doc:meta])* $name:ident from $source:ident { $($(#[$each:meta])* $variant:ident = $id:literal,)* }) => {
        $crate::base::ids::identifiers! { $(#[$doc])* $name { $($(#[$each])* $variant = $id,)* } }

        impl From<$source> for $name {
            fn from(value: $source) -> Self {
                match value {
                    $($source::$variant { .. } => Self::$variant,)*
                }
            }
        }
    };
    ($(#[$doc:meta])* $name:ident { $($(#[$each:meta])* $variant:ident = $id:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        pub enum $name {
            $(#[doc = concat!("`", $id, "`")] $(#[$each])* #[serde(rename = $id)] $variant,)*
            /// Not known to this release.
            #[default]
            #[serde(rename = "unknown", other)]
            Unknown,
        }

        impl $name {
            /// Every identifier of this release, without `Unknown`.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The identifier as it appears in JSON.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $id,)*
                    Self::Unknown => "unknown",
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }
    };
}
pub(crate) use identifiers;

identifiers! {
    /// Whether the operator wants a guest to run.
    DesiredState from Wanted {
        Running = "running",
        Stopped = "stopped",
    }
}

identifiers! {
    /// Where a guest is in its lifecycle.
    PhaseId from Phase {
        /// No board has it.
        Unowned = "unowned",
        Starting = "starting",
        Running = "running",
        /// Its board is stopping it.
        Leaving = "leaving",
    }
}

identifiers! {
    /// A guest's phase and desired state in one word.
    GuestState {
        Running = "running",
        Starting = "starting",
        Leaving = "leaving",
        /// It should run, and has no board.
        Waiting = "waiting",
        Stopped = "stopped",
        Suspended = "suspended",
    }
}

identifiers! {
    /// Whether a board or witness is a member of the cluster now.
    BoardState {
        /// A board that may run guests.
        In = "in",
        /// A witness that has its vote.
        Votes = "votes",
        Out = "out",
    }
}

identifiers! {
    /// Who manages a guest, service or group.
    ManagerId from Manager {
        File = "file",
        Group = "group",
        Command = "command",
        Api = "api",
        Kubernetes = "kubernetes",
        Trial = "trial",
    }
}

identifiers! {
    /// How a guest is protected against the loss of its board.
    ProtectionKind from Protection {
        /// It reboots on another board.
        None = "none",
        /// It resumes on its standby, and loses nothing.
        Memory = "memory",
        /// It resumes on its standby, and loses the last seconds.
        Snapshot = "snapshot",
    }
}

identifiers! {
    /// Why something has happened to a guest or a board.
    ReasonId from Reason {
        None = "none",
        Operator = "operator",
        Silent = "board_silent",
        Leaseless = "no_lease",
        Rebooted = "rebooted",
        Reformed = "reformed",
        Placed = "placed",
        Drained = "drained",
        Displaced = "displaced",
        StartFailed = "start_failed",
        Crashed = "crashed",
        Hung = "hung",
        NotConverged = "not_converged",
        DestinationRefused = "destination_refused",
        DestinationLost = "destination_lost",
        CannotMove = "cannot_migrate",
        Restored = "restored",
        NoImage = "no_image",
        Balanced = "balanced",
        Needed = "cpu_demand",
        OldVolumes = "stale_volumes",
        NoVolume = "no_volume",
        PoolFull = "pool_full",
        PoweredOff = "powered_off",
        ShutDown = "shut_down",
        Reset = "guest_rebooted",
        CheckFailed = "check_failed",
        DiskFailed = "disk_failed",
        NotRestored = "restore_failed",
        Busy = "busy",
    }
}

identifiers! {
    /// Whether a board can run a guest, or why not.
    VerdictId from Verdict {
        Fits = "fits",
        Absent = "no_such_board",
        Witness = "witness",
        Out = "out",
        Drained = "drained",
        NotAllowed = "not_allowed",
        VolumeOn = "local_volume",
        NoReplica = "no_replica",
        Class = "other_class",
        Apart = "anti_affinity",
        Full = "guest_limit",
        Memory = "no_memory",
    }
}

identifiers! {
    /// The kind of something that is wrong with the cluster, a board or a guest.
    TroubleId {
        NotFounded = "not_founded",
        NoLeader = "no_leader",
        /// The loss of one voter would stop the cluster.
        QuorumAtRisk = "quorum_at_risk",
        BoardSilent = "board_silent",
        BoardJoining = "board_joining",
        NoLease = "no_lease",
        Disarmed = "disarmed",
        LinkFault = "link_fault",
        PackageMismatch = "package_mismatch",
        BoardAlert = "board_alert",
        DiskDamage = "disk_damage",
        /// A guest is paused at a write to a full pool.
        WaitsForSpace = "waits_for_space",
        /// A guest's kernel or firmware has crashed, and nothing has restarted it.
        GuestDead = "guest_dead",
        ServiceDown = "service_down",
        GroupDegraded = "group_degraded",
        ReplicasDegraded = "replicas_degraded",
        Unprotected = "unprotected",
        ImageLost = "image_lost",
        Starting = "starting",
        Restoring = "restoring",
        FailingOver = "failing_over",
        Stopping = "stopping",
        AwaitingVolumes = "awaiting_volumes",
        AwaitingPlacement = "awaiting_placement",
        Unplaceable = "unplaceable",
        BackupOverdue = "backup_overdue",
        ShuttingDown = "shutting_down",
        /// A board does not encrypt, although the configuration does not have `encrypt = false`.
        Unencrypted = "unencrypted",
        /// A guest fails its `check`, or has yet to pass it after the restart that this caused. Or a container lacks
        /// space, memory or a share, or one of its Compose services fails.
        CheckFailing = "check_failing",
        /// A repository of backups was found to be damaged, and has not been repaired.
        BackupDamaged = "backup_damaged",
        /// A guest's backup has failed its trial restore, and none has passed since.
        TrialFailed = "trial_failed",
        /// A guest's volumes have one copy, nobody has chosen that, and a second is possible.
        SingleCopy = "single_copy",
    }
}

identifiers! {
    /// What a board encrypts.
    EncryptionId from Support {
        /// Nothing, since it has no source of random numbers.
        LacksEntropy = "no_random_numbers",
        /// Commands, consoles, the log and uploads.
        Messages = "messages",
        /// Those, and guests' memory and disks.
        Streams = "everything",
    }
}

identifiers! {
    /// How a disk keeps its volumes.
    FormatId from DiskFormat {
        /// The board has no disk with volumes.
        None = "none",
        Extents = "extents",
        Pool = "pool",
    }
}

/// Serialises a 64-bit ID as 16 hexadecimal digits, since many JSON readers round such numbers.
pub(crate) mod hex {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(id: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{id:016x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        u64::from_str_radix(&String::deserialize(from)?, 16).map_err(D::Error::custom)
    }
}

/// The same for the ID of a volume.
pub(crate) mod hex_volume_id {
    use cluster_proto::ids::VolumeId;
    use serde::{Deserializer, Serializer};

    use super::hex;

    pub fn serialize<S: Serializer>(id: &VolumeId, to: S) -> Result<S::Ok, S::Error> {
        hex::serialize(&id.0, to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<VolumeId, D::Error> {
        hex::deserialize(from).map(VolumeId)
    }
}
