//! The kinds of trouble, and how patient the server is with each.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The grace of what is wrong however short it is.
pub const AT_ONCE: Duration = Duration::ZERO;
/// The grace of a fault that may be a lost datagram.
const BRIEF: Duration = Duration::from_secs(20);
/// The grace of what a restart of a guest or of this machine's network causes.
const SHORT: Duration = Duration::from_secs(60);
/// The grace of what ordinary operations cause, such as an upgrade.
pub const PATIENT: Duration = Duration::from_mins(5);
/// The grace of an overdue backup, in which the schedule can catch up.
const CATCHING_UP: Duration = Duration::from_hours(1);
/// How long trouble has to stay away before it counts as over.
const CALM: Duration = Duration::from_secs(30);
/// The same for a guest's crashes.
const CRASH_CALM: Duration = Duration::from_hours(1);
/// The same for a guest that seems to hang. After a migration or a stray frame, its board needs time to tell again.
const UNRESPONSIVE_CALM: Duration = Duration::from_mins(2);
/// The crashes that make a message, unless [`CRASH_CALM`] lies between them.
pub const CRASHES: u8 = 3;
/// A fault that comes this often is reported even if it never outlasts its grace.
const BLIPS: u32 = 5;
/// The least time between two messages of a kind whose occurrences trickle in.
const SPACING: Duration = Duration::from_hours(1);
/// The same for a failure that is repeated every hour, and has no end to report.
const LONG_SPACING: Duration = Duration::from_hours(24);

/// How urgent a notification is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Guests are down, or data is at risk.
    Critical,
    /// Somebody should look at it soon.
    Warning,
    /// Nothing needs doing.
    Info,
}

/// What a notification is about. Causes come before their effects, and the first that applies names the message.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "NotificationKind")]
pub enum Kind {
    /// `hearth shutdown` has begun.
    ShuttingDown,
    /// The server cannot reach the cluster.
    Unreachable,
    /// The cluster has no leader, or has not formed.
    NoLeader,
    /// The cluster has formed again, as after a power cut.
    ClusterRestarted,
    /// A board or witness is silent, or was fenced.
    BoardLost,
    /// A board reports a failure.
    BoardFailure,
    /// A disk has damage that is not repaired.
    Damage,
    /// A guest fails again and again.
    GuestCrashing,
    /// A guest has left a board that was lost, or whose pool was full.
    GuestFailedOver,
    /// A guest cannot run.
    GuestDown,
    /// A guest's kernel or firmware has crashed, and nothing has restarted it.
    GuestDead,
    /// A guest fails its `check`.
    CheckFailing,
    /// A service does not serve, or a group lacks members.
    ServiceDown,
    /// Boards do not hear each other, or one has no lease.
    Network,
    /// Redundancy is missing: a voter, a copy or a standby.
    Degraded,
    /// Something else keeps the cluster from being well, such as a guest that takes long to start.
    NotWell,
    /// A guest's last good backup is too old, or it has none.
    BackupOverdue,
    /// A guest's backup has failed.
    BackupFailed,
    /// A tried restore has failed, or was skipped.
    TrialFailed,
    /// Another task of the schedule has failed, such as pruning.
    ScheduleFailed,
    /// A guest seems to hang, but may be healthy.
    GuestUnresponsive,
    /// A pool is nearly full.
    PoolFull,
    /// A board is near its limit of temperature.
    Hot,
    /// A board's supply voltage is low, or has been since it booted.
    Underpowered,
    /// A board reports a fault with which it keeps working.
    BoardWarning,
    /// A board has found damage, and repaired it.
    DamageRepaired,
    /// Trouble that was reported is over.
    Resolved,
    /// The cluster is well again.
    Well,
    /// `hearth notify test` has sent it.
    Test,
}

impl Kind {
    pub fn severity(self) -> Severity {
        match self {
            Self::Resolved | Self::Well | Self::Test => Severity::Info,
            Self::ShuttingDown | Self::GuestFailedOver => Severity::Warning,
            _ if self <= Self::ServiceDown => Severity::Critical,
            _ => Severity::Warning,
        }
    }

    /// Whether its message leaves the reader waiting to hear that the cluster is well again.
    pub fn is_unwell(self) -> bool {
        self <= Self::BackupOverdue && self != Self::GuestFailedOver
    }

    /// Whether it happens at a moment, and so has no end to report.
    pub fn is_momentary(self) -> bool {
        matches!(
            self,
            Self::ClusterRestarted
                | Self::GuestFailedOver
                | Self::ScheduleFailed
                | Self::DamageRepaired
        )
    }

    /// Whether it affects the whole cluster, so that other trouble at the same time is taken for its effect.
    pub fn is_widespread(self) -> bool {
        self <= Self::BoardLost
    }

    /// How long it may last before it is reported.
    pub fn grace(self) -> Duration {
        match self {
            Self::NoLeader | Self::BoardLost | Self::Network | Self::GuestDown | Self::Hot => BRIEF,
            // A watchdog or `panic=10` restarts the guest sooner.
            Self::GuestDead => BRIEF,
            Self::Unreachable | Self::ServiceDown | Self::GuestUnresponsive => SHORT,
            Self::Degraded | Self::NotWell => PATIENT,
            Self::BackupOverdue => CATCHING_UP,
            _ => AT_ONCE,
        }
    }

    /// After so many occurrences it is reported whatever its grace.
    pub fn occurrences(self) -> Option<u32> {
        match self {
            Self::GuestCrashing => Some(CRASHES.into()),
            Self::Unreachable | Self::NoLeader | Self::BoardLost | Self::Network | Self::Hot => {
                Some(BLIPS)
            }
            _ => None,
        }
    }

    /// How long it has to stay away before it counts as over.
    pub fn calm(self) -> Duration {
        match self {
            Self::GuestCrashing => CRASH_CALM,
            Self::GuestUnresponsive => UNRESPONSIVE_CALM,
            _ => CALM,
        }
    }

    /// How long further ones are gathered after a message.
    pub fn spacing(self) -> Duration {
        match self {
            Self::ClusterRestarted | Self::DamageRepaired => SPACING,
            Self::BackupOverdue | Self::BackupFailed | Self::TrialFailed => SPACING,
            Self::ScheduleFailed => LONG_SPACING,
            _ => Duration::ZERO,
        }
    }

    /// What to do. `{board}` and `{guest}` stand for the names.
    pub fn advice(self) -> &'static str {
        match self {
            Self::ShuttingDown => {
                "nothing, if this is intended. The guests start again when the boards do."
            }
            Self::Unreachable => {
                "check the boards' power, the switch, and the network of the server's machine. Guests do not depend on \
                 the server, and may still run."
            }
            Self::NoLeader => {
                "bring the missing boards back. Guests are paused until a majority is there."
            }
            Self::ClusterRestarted => "if the power was not cut, check the boards' supply.",
            Self::BoardLost => "check the power and the cable of {board}. It rejoins by itself.",
            Self::BoardFailure | Self::BoardWarning => {
                "`hearth board log {board}` has the details."
            }
            Self::Damage => "do not delete any backup until this is repaired.",
            Self::DamageRepaired => "replace the disk of {board} if this goes on.",
            Self::GuestCrashing => {
                "`hearth why {guest}` and `hearth guest console {guest}` show how it ends."
            }
            Self::GuestFailedOver | Self::GuestDown | Self::CheckFailing => {
                "`hearth why {guest}` has the details."
            }
            Self::GuestDead => {
                "read the console of {guest} before you restart it, since a restart clears that."
            }
            Self::GuestUnresponsive => {
                "nothing, if {guest} works. Otherwise `hearth why {guest}` says what to try."
            }
            Self::Network => "check the cables and the switch.",
            Self::PoolFull => {
                "delete snapshots or volumes (`hearth volume list`), or run `fstrim` in the guests. A guest that \
                 writes to a full pool is paused."
            }
            Self::BackupOverdue => "run `hearth backup run {guest}`, and see whether it succeeds.",
            Self::BackupFailed => {
                "`hearth backup run {guest}` tries again. The earlier backups are kept."
            }
            Self::TrialFailed => "`hearth backup try {guest}` tries again, and shows the reason.",
            Self::ScheduleFailed => {
                "the page lists the task with its messages. The earlier backups are kept."
            }
            Self::Hot => "give {board} a fan or more air.",
            Self::Underpowered => {
                "give {board} a stronger supply or a shorter cable. Low voltage damages SD cards."
            }
            Self::ServiceDown | Self::Degraded | Self::NotWell => {
                "`hearth status` and `hearth why` have the details."
            }
            Self::Resolved | Self::Well | Self::Test => "nothing.",
        }
    }
}
