//! The cluster state's records of boards, guests, volumes, and the outcomes of operators' commands.

use alloc::boxed::Box;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Incarnation, Index, MigrationId, Tenure};
use heapless::String;

use super::class::Class;
use crate::journal::frozen::codec::{
    Full, Malformed, Reader, Wire, Writer, choice, record, tagged,
};
use crate::journal::frozen::limits::COMMAND_LINE_BYTES;

/// Ends the name of a successor: the hidden guest that holds another's next configuration. Configured names have no
/// dot, so it cannot clash.
pub const SUCCESSOR_SUFFIX: &str = ".next";

/// A name of a board, guest or volume: at most 63 bytes of UTF-8, as in a manifest.
pub type Name = String<{ crate::journal::frozen::values::Name::MAX_BYTES }, u8>;
/// A guest's kernel command line: at most 1,024 bytes of UTF-8, as in a manifest.
#[derive(Clone, PartialEq, Eq)]
pub struct CommandLine(Box<str>);

impl Wire for CommandLine {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        (self.0.len() as u16).put(to)?;
        to.put(self.0.as_bytes())
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self(
            String::<COMMAND_LINE_BYTES, u16>::get(from)?
                .as_str()
                .into(),
        ))
    }
}

/// The SHA-256 of an image. The cluster state only compares it.
pub type Digest = [u8; 32];
/// Where a digest is all zeros, there is no image.
pub const NO_IMAGE: Digest = [0; 32];

record! {
    /// What a board offers to guests.
    Capacity {
        memory_mib: u32,
        cores: u16,
        class: Class,
    }
}

impl Capacity {
    /// That of a voter that runs no guests.
    pub const NONE: Self = Self::new(0, 0);

    /// So much memory, in MiB, and so many cores, of no class.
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
        name: Name,
        votes: bool,
        witness: bool,
        drained: bool,
        downtime: Option<u16>,
        disarmed: bool,
        incarnation: Incarnation,
        tenure: Tenure,
        fenced_at: Index,
        capacity: Capacity,
    }
}

impl Board {
    /// A board that has never joined, and whose capacity is not known yet.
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
        Running = 0,
        Stopped = 1,
    }
}

choice! {
    /// A guest's lifecycle phase in its current epoch.
    Phase {
        Unowned = 0,
        Starting = 1,
        Running = 2,
        Leaving = 3,
    }
}

record! {
    /// A guest as the operator describes it.
    GuestSpec {
        name: Name,
        memory_mib: u32,
        vcpus: u16,
        priority: u8,
        apart: u8,
        allowed: BoardSet,
        wanted: Wanted,
        mac: [u8; 6],
        kernel: Digest,
        initrd: Digest,
        command_line: CommandLine,
    }
}

tagged! {
    /// Where the owner's copy comes from in the current epoch.
    Origin {
        0 => Fresh {},
        1 => Arrived {
            id: MigrationId,
        },
        2 => Kept {},
        3 => Restored {
            id: MigrationId,
        },
    }
}

record! {
    /// A live migration in flight.
    Migration {
        id: MigrationId,
        to: BoardId,
        tenure: Tenure,
        reason: Reason,
        downtime: Option<u16>,
    }
}

record! {
    /// A guest's share of its board's CPU time.
    Share {
        weight: u16,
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

record! {
    /// A guest.
    Guest {
        spec: GuestSpec,
        share: Share,
        wanted: Wanted,
        phase: Phase,
        owner: BoardId,
        tenure: Tenure,
        failures: u8,
        reason: Reason,
        origin: Origin,
        moving: Option<Migration>,
        stays: u8,
        stay: Reason,
    }
}

impl Guest {
    /// A guest that has never had an owner.
    pub(super) fn new(spec: &GuestSpec) -> Self {
        Self {
            wanted: spec.wanted,
            spec: spec.clone(),
            share: Share::DEFAULT,
            phase: Phase::Unowned,
            owner: BoardId(0),
            tenure: Tenure(0),
            failures: 0,
            reason: Reason::None,
            origin: Origin::Fresh {},
            moving: None,
            stays: 0,
            stay: Reason::None,
        }
    }
}

choice! {
    /// What happens to a volume's contents when its guest starts elsewhere.
    VolumeKind {
        Local = 0,
        Ephemeral = 1,
        Replicated = 2,
    }
}

record! {
    /// A volume.
    Volume {
        name: Name,
        guest: GuestId,
        kind: VolumeKind,
        board: BoardId,
        size_mib: u32,
        image: Digest,
    }
}

choice! {
    /// Why something happened.
    Reason {
        None = 0,
        Operator = 1,
        Silent = 2,
        Leaseless = 3,
        Rebooted = 4,
        Reformed = 5,
        Placed = 6,
        Drained = 7,
        Displaced = 8,
        StartFailed = 9,
        Crashed = 10,
        Hung = 11,
        NotConverged = 12,
        DestinationRefused = 13,
        DestinationLost = 14,
        CannotMove = 15,
        Restored = 16,
        NotRestored = 17,
        Busy = 18,
        NoImage = 19,
        Balanced = 20,
        Needed = 21,
        OldVolumes = 22,
        NoVolume = 23,
        PoolFull = 24,
        PoweredOff = 25,
        ShutDown = 26,
        Reset = 27,
        CheckFailed = 28,
        DiskFailed = 29,
    }
}

choice! {
    /// Why an operator's command was not carried out.
    Denied {
        Unknown = 0,
        Taken = 1,
        Capacity = 2,
        Running = 3,
        Busy = 4,
        NoLeader = 5,
        Invalid = 6,
        NotAlone = 7,
        Behind = 8,
        Unaccounted = 9,
        NotRunning = 10,
        LocalVolume = 11,
        NoBoard = 12,
        AlreadyThere = 13,
        Moving = 14,
        NotMoving = 15,
        OldRelease = 16,
        Outdated = 17,
        NoData = 18,
        AddressTaken = 19,
        PortTaken = 20,
        InUse = 21,
        NoMemory = 22,
        ShuttingDown = 23,
        Superseded = 24,
        Held = 25,
    }
}

/// The `number` of an `Outcome` that concerns no guest or volume.
pub const NO_NUMBER: u16 = u16::MAX;

tagged! {
    /// What became of an operator's command.
    Outcome {
        0 => Done {
            number: u16,
        },
        1 => Refused {
            why: Denied,
        },
    }
}

record! {
    /// Which command of which operator. An operator never uses a number twice for different commands.
    RequestId {
        operator: u64,
        request: u64,
    }
}

record! {
    /// A command that was carried out, kept so that repeating it changes nothing.
    CompletedRequest {
        id: RequestId,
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
