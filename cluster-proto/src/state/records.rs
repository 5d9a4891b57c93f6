//! The cluster state's records of boards, of guests' lifecycles, and of the outcomes of operators' commands.

use heapless::String;

use super::class::Class;
use crate::ids::{BoardId, Incarnation, Index, MigrationId, Tenure};
use crate::wire::codec::{choice, record, tagged};

/// A name of a board, guest or volume: at most 63 bytes of UTF-8, as in a manifest.
pub type Name = String<{ crate::values::Name::MAX_BYTES }, u8>;
/// A guest's kernel command line: at most 1,024 bytes of UTF-8, as in a manifest.
pub type CommandLine = String<{ crate::values::CommandLine::MAX_BYTES }, u16>;
/// The SHA-256 of an image. The cluster state only compares it.
pub type Digest = [u8; 32];
/// Where a digest is all zeros, there is no image.
pub const NO_IMAGE: Digest = [0; 32];

record! {
    /// What a board offers to guests.
    Capacity {
        /// Memory in MiB.
        memory_mib: u32,
        /// Cores.
        cores: u16,
        /// The hardware that its guests see. A running guest can only move to a compatible class.
        class: Class,
    }
}

impl Capacity {
    /// That of a voter that runs no guests.
    pub const NONE: Self = Self::new(0, 0);

    /// So much memory, in MiB, and so many cores, of no [class](Class::NONE).
    #[must_use]
    pub const fn new(memory_mib: u32, cores: u16) -> Self {
        Self {
            memory_mib,
            cores,
            class: Class::NONE,
        }
    }
}

record! {
    /// A board as the package describes it and the cluster knows it.
    Board {
        /// Its name.
        name: Name,
        /// Whether it takes part in votes.
        votes: bool,
        /// Whether it only votes, and runs no guest.
        witness: bool,
        /// True if its guests are to be moved away.
        drained: bool,
        /// The longest downtime of a migration that drains it, in milliseconds; `None` for the default.
        downtime: Option<u16>,
        /// True if its failover is turned off for maintenance, so that it keeps its guests while it is unreachable.
        disarmed: bool,
        /// The incarnation that joined last.
        incarnation: Incarnation,
        /// Its current tenure; zero if it has not joined, or was fenced.
        tenure: Tenure,
        /// The log index of its last fence.
        fenced_at: Index,
        /// The capacity that it reported when it joined.
        capacity: Capacity,
    }
}

impl Board {
    /// A board that has never joined, and whose capacity is not known yet.
    #[must_use]
    pub const fn new(name: Name, votes: bool, witness: bool) -> Self {
        Self {
            name,
            votes,
            witness,
            drained: false,
            downtime: None,
            disarmed: false,
            incarnation: Incarnation(0),
            tenure: Tenure(0),
            fenced_at: Index(0),
            capacity: Capacity::NONE,
        }
    }
}

choice! {
    /// A guest's desired state.
    Wanted {
        /// To run.
        Running = 0,
        /// Not to run.
        Stopped = 1,
    }
}

choice! {
    /// A guest's lifecycle phase in its current epoch.
    Phase {
        /// It has no owner.
        Unowned = 0,
        /// Its owner was told to start it.
        Starting = 1,
        /// Its owner says that it runs.
        Running = 2,
        /// Its owner is to destroy it and report.
        Leaving = 3,
    }
}

tagged! {
    /// Where the owner's copy comes from in the current epoch.
    Origin {
        /// The guest boots from its images.
        0 => Fresh {},
        /// The guest resumes from a live migration, or from its standby's checkpoint.
        1 => Arrived {
            /// The id of that migration or standby.
            id: MigrationId,
        },
        /// The guest stayed with its source when a migration's hand-over was decided.
        2 => Kept {},
        /// The guest resumes from a file that a tool uploads to the owner. Its desired state is stopped until it runs,
        /// so any failure leaves it stopped.
        3 => Restored {
            /// The id of the upload.
            id: MigrationId,
        },
    }
}

record! {
    /// A live migration in flight.
    Migration {
        /// The migration's id.
        id: MigrationId,
        /// The destination.
        to: BoardId,
        /// That board's tenure.
        tenure: Tenure,
        /// The reason.
        reason: Reason,
        /// The longest allowed downtime in milliseconds; `None` for the default.
        downtime: Option<u16>,
    }
}

record! {
    /// A guest's share of its board's CPU time.
    Share {
        /// The scheduling weight of each vCPU: 1 to [`WEIGHT_MAX`](crate::limits::WEIGHT_MAX).
        weight: u16,
        /// The cap on all its vCPUs together, in percent of one core; zero for none.
        cap: u16,
    }
}

impl Copy for Share {}

impl Share {
    /// The share of a guest that configures none.
    pub const DEFAULT: Self = Self {
        weight: 100,
        cap: 0,
    };
}

choice! {
    /// Why something happened.
    Reason {
        /// Nothing happened yet.
        None = 0,
        /// The operator said so.
        Operator = 1,
        /// Too few voters hear the board.
        Silent = 2,
        /// The board itself says that it has no lease.
        Leaseless = 3,
        /// The board has rebooted, and lost its guests.
        Rebooted = 4,
        /// The cluster was reformed without it.
        Reformed = 5,
        /// The guest had no owner and this was the best board.
        Placed = 6,
        /// Its board is being drained.
        Drained = 7,
        /// A guest of higher priority needs the room.
        Displaced = 8,
        /// The owner could not start it.
        StartFailed = 9,
        /// It ended by itself against its wanted state.
        Crashed = 10,
        /// It showed no sign of life: its watchdog ended it.
        Hung = 11,
        /// It wrote to its memory faster than the memory could be copied.
        NotConverged = 12,
        /// The destination would not take it.
        DestinationRefused = 13,
        /// The destination is no longer in the cluster, or no longer answers.
        DestinationLost = 14,
        /// Its board does not support live migration.
        CannotMove = 15,
        /// An operator restores it from a file.
        Restored = 16,
        /// What was to come from a file did not come whole, or was not taken.
        NotRestored = 17,
        /// Its board could not migrate it just then: it was frozen or being copied for something else, or memory was
        /// short.
        Busy = 18,
        /// An image that it starts from could not be had: no board that answers has it, or its own has no room for it.
        NoImage = 19,
        /// Its board was short of cores.
        Balanced = 20,
        /// It needed more of the cores than it had.
        Needed = 21,
        /// The board's replica of its volumes is not the newest, or another disk is in its place.
        OldVolumes = 22,
        /// The board's disk has no volume of that name for it.
        NoVolume = 23,
        /// The board's pool had no space for its write, and another copy had.
        PoolFull = 24,
        /// It powered itself off.
        PoweredOff = 25,
        /// It powered off after its power button was pressed.
        ShutDown = 26,
        /// It rebooted itself. Only its owner's report has this reason.
        Reset = 27,
        /// It kept failing its check.
        CheckFailed = 28,
        /// Its board's disk has failed, so it migrates to another copy.
        DiskFailed = 29,
    }
}

choice! {
    /// Why an operator's command was not carried out.
    Denied {
        /// There is no such guest, board or volume.
        Unknown = 0,
        /// The name is taken.
        Taken = 1,
        /// The table is full.
        Capacity = 2,
        /// Not while it runs.
        Running = 3,
        /// The cluster did not get to it; again later.
        Busy = 4,
        /// There is no leader; again later.
        NoLeader = 5,
        /// A value is out of its range.
        Invalid = 6,
        /// No reform is needed: there is a leader, or a majority still has its state.
        NotAlone = 7,
        /// Another board has a newer state, and the reform must start there.
        Behind = 8,
        /// A voter is neither reachable nor declared lost, so it may have a newer state.
        Unaccounted = 9,
        /// It does not run, or not yet.
        NotRunning = 10,
        /// A local volume keeps it on its board.
        LocalVolume = 11,
        /// That board cannot run it, or no other board can.
        NoBoard = 12,
        /// It is on that board.
        AlreadyThere = 13,
        /// It is being migrated.
        Moving = 14,
        /// It is not being migrated.
        NotMoving = 15,
        /// A newer edition of the configuration has been applied.
        Outdated = 17,
        /// Nobody would be left that has all of its data.
        NoData = 18,
        /// A guest, service or group has that address.
        AddressTaken = 19,
        /// Another service has that port on the same address.
        PortTaken = 20,
        /// A service has the group as its back ends.
        InUse = 21,
        /// A board lacks the memory that services need.
        NoMemory = 22,
        /// The whole cluster is shutting down.
        ShuttingDown = 23,
        /// A later placement generation, or another configuration, has been recorded.
        Superseded = 24,
        /// The guest is moving between sites, and may be running at the other.
        Held = 25,
        /// The guest has been changed or replaced since the revision on which the command is based.
        Changed = 26,
        /// Other drafts have evicted a part of this one.
        Evicted = 27,
    }
}

/// The `number` of an [`Outcome`] that concerns no guest, group or service.
pub const NO_NUMBER: u16 = u16::MAX;

tagged! {
    /// What became of an operator's command.
    Outcome {
        /// The command has committed and succeeded.
        0 => Done {
            /// The slot of the guest, group or service, or [`NO_NUMBER`].
            number: u16,
        },
        /// It changed nothing.
        1 => Refused {
            /// The reason.
            why: Denied,
        },
    }
}

record! {
    /// Which command of which operator. An operator never uses a number twice for different commands.
    RequestId {
        /// 64 random bits that the operator's tool chose.
        operator: u64,
        /// Its own number for the command.
        request: u64,
    }
}

record! {
    /// A command that was carried out, kept so that repeating it changes nothing.
    CompletedRequest {
        /// The request's id.
        id: RequestId,
        /// What became of it.
        outcome: Outcome,
    }
}

/// A board in one tenure. A command that names one does nothing if the board was fenced since it was proposed.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub board: BoardId,
    pub tenure: Tenure,
}

impl Target {
    pub fn new(board: BoardId, tenure: Tenure) -> Self {
        Self { board, tenure }
    }
}
