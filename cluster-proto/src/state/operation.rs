//! What operators may order.

use super::addresses::NicAddresses;
use super::class::Class;
use super::groups::{GroupSpec, Template};
use super::options::Manager;
use super::protection::Protection;
use super::records::{Digest, GuestSpec, Name, Volume, VolumeKind, Wanted};
use super::replica_policy::{ReplicaObstacle, ReplicaRules};
use super::services::ServiceSpec;
use super::settings::{CapLimits, DeviceSpec};
use crate::ids::{BoardId, BoardSet, GroupId, GuestId, MigrationId, ServiceId, VolumeId};
use crate::wire::codec::tagged;
use crate::wire::frame::{SERVICES_SINCE, VERSION};

tagged! {
    /// What an operator may order.
    Operation {
        /// A new guest.
        0 => CreateGuest {
            /// Its description.
            spec: GuestSpec,
        },
        /// Removes a guest that does not run, and its volumes.
        1 => DeleteGuest {
            /// Which.
            guest: GuestId,
        },
        /// To run or not to run.
        2 => Want {
            /// Which guest.
            guest: GuestId,
            /// What.
            wanted: Wanted,
        },
        /// Destroys the guest's copy and starts it afresh.
        3 => Restart {
            /// Which guest.
            guest: GuestId,
        },
        /// Guests are to leave a board, or may come back.
        4 => Drain {
            /// Which board.
            board: BoardId,
            /// Leave or come back.
            on: bool,
            /// How long each may be still for it, milliseconds, in the range of an order to move one; none: as boards
            /// see fit.
            downtime: Option<u16>,
        },
        /// No failover from this board, or again.
        5 => Disarm {
            /// Which board.
            board: BoardId,
            /// No failover, or again.
            on: bool,
        },
        /// No failover at all, or again.
        6 => DisarmAll {
            /// No failover, or again.
            on: bool,
        },
        /// A new volume for a guest that does not run.
        7 => CreateVolume {
            /// Its description.
            volume: Volume,
        },
        /// Removes a volume of a guest that does not run.
        8 => DeleteVolume {
            /// Which.
            volume: VolumeId,
        },
        /// A board has an image now, or no longer.
        9 => HoldImage {
            /// Which.
            digest: Digest,
            /// Its size in bytes.
            size: u64,
            /// Which board.
            board: BoardId,
            /// Whether it has it.
            holds: bool,
        },
        /// Moves a running guest to another board while it runs.
        10 => Migrate {
            /// Which guest.
            guest: GuestId,
            /// Where to; none: to the board that suits it best.
            to: Option<BoardId>,
            /// How long it may be still for that, milliseconds ([`DOWNTIME_MS_MIN`](crate::limits::DOWNTIME_MS_MIN) to
            /// [`DOWNTIME_MS_MAX`](crate::limits::DOWNTIME_MS_MAX)); none: as its board sees fit.
            downtime: Option<u16>,
        },
        /// Ends a guest's move; the guest stays.
        11 => CancelMove {
            /// Which guest.
            guest: GuestId,
        },
        /// Gives a guest more or less of its board; what is none stays as it is.
        12 => Scale {
            /// Which guest.
            guest: GuestId,
            /// Its vCPUs' weight.
            weight: Option<u16>,
            /// Percent of one core at the most; zero for as much as there is.
            cap: Option<u16>,
        },
        /// Has a stopped guest go on from a file, which the operator's tool brings to its new owner.
        13 => Restore {
            /// Which guest.
            guest: GuestId,
            /// The name under which the file comes ([`MigrationId::of_file`]).
            id: MigrationId,
            /// The class of the board from which it was saved: it goes on on no other.
            class: Class,
            /// Where; none: on the board that suits it best.
            to: Option<BoardId>,
        },
        /// Makes a board or witness known, or gives it another name. A board orders that for itself, too. This and what
        /// follows is known since version 6.
        14 => Admit {
            /// Its number.
            board: BoardId,
            /// Its name.
            name: Name,
            /// Whether it only votes, and runs no guest.
            witness: bool,
            /// The edition of the description that names it.
            edition: u32,
        },
        /// Removes a board or witness that has no guest.
        15 => Dismiss {
            /// Which.
            board: BoardId,
        },
        /// Changes what can change while a guest runs.
        16 => Revise {
            /// Which guest.
            guest: GuestId,
            /// Its name.
            name: Name,
            /// Higher goes first, and may displace lower.
            priority: u8,
            /// Guests of one group other than zero never share a board.
            apart: u8,
            /// The boards that it may run on; empty for all.
            allowed: BoardSet,
            /// Whether its description wants it to run. That counts as an order where it said otherwise before.
            wanted: Wanted,
            /// Whether the cluster leaves it on a board that is short of cores.
            stay: bool,
        },
        /// Says what a guest that does not run has beyond its description.
        17 => Equip {
            /// Which guest.
            guest: GuestId,
            /// What.
            gear: DeviceSpec,
        },
        /// Has another guest, which does not run, take a guest's place when that has ended next.
        18 => Replace {
            /// Which guest.
            guest: GuestId,
            /// By which.
            by: GuestId,
            /// Whether to end it for that.
            now: bool,
        },
        /// Takes note of the edition of the description that is carried out from here on.
        19 => Follow {
            /// Its number.
            edition: u32,
        },
        /// Has guests leave boards that are short of cores by themselves, or no longer.
        20 => Balance {
            /// Whether.
            on: bool,
        },
        /// Has a guest's cap follow its need, or no longer: then it stays as it is.
        21 => Limit {
            /// Which guest.
            guest: GuestId,
            /// Between what.
            limits: Option<CapLimits>,
        },
        /// Has a guest that does not run go on from the replica of its volumes on one board, whatever others may have.
        22 => Force {
            /// Which guest.
            guest: GuestId,
            /// On whose disk.
            board: BoardId,
        },
        /// Has a guest's replicated volumes kept on these boards: a replica that is on another one now is given up, and
        /// one on a new board brought up to date.
        23 => Relocate {
            /// Which guest's.
            guest: GuestId,
            /// Where.
            boards: BoardSet,
        },
        /// Says what is to be left of a guest's memory when its board is lost.
        24 => Protect {
            /// Which guest's.
            guest: GuestId,
            /// What.
            wanted: Protection,
        },
        /// Says how a guest's replicated volumes are kept.
        25 => SetRules {
            /// Which guest's.
            guest: GuestId,
            /// How.
            rules: ReplicaRules,
        },
        /// A board says that it cannot keep its copy of a guest's volumes, or that it can again.
        26 => Decline {
            /// Which guest's.
            guest: GuestId,
            /// Which board.
            board: BoardId,
            /// Why not.
            why: Option<ReplicaObstacle>,
        },
        /// A board takes over a copy of a guest's volumes that is lost.
        27 => Volunteer {
            /// Which guest's.
            guest: GuestId,
            /// The generation of the set in which it has found that.
            generation: u32,
            /// Which board.
            board: BoardId,
        },
        /// Has the local volumes of a guest that runs kept on another board, too.
        28 => Replicate {
            /// Which guest's.
            guest: GuestId,
            /// Where.
            to: BoardId,
        },
        /// Has the replicated volumes of a guest that runs kept on its board alone.
        29 => Localize {
            /// Which guest's.
            guest: GuestId,
        },
        /// Sets the addresses of a guest without an owner. This and what follows is known since version 7.
        30 => SetAddresses {
            /// The guest.
            guest: GuestId,
            /// By NIC index.
            addresses: NicAddresses,
            /// The guest whose successor it will be, and whose addresses it may therefore have.
            replaces: Option<GuestId>,
        },
        /// Sets a guest's soft anti-affinity.
        31 => PreferApart {
            /// The guest.
            guest: GuestId,
            /// Guests with the same number other than zero avoid each other's boards.
            set: u8,
        },
        /// Records who manages a guest that belongs to no group.
        32 => SetManager {
            /// The guest.
            guest: GuestId,
            /// Its manager.
            manager: Manager,
        },
        /// Adds a service.
        33 => CreateService {
            /// Its definition.
            spec: ServiceSpec,
        },
        /// Changes a service in place.
        34 => UpdateService {
            /// The service.
            service: ServiceId,
            /// Its new definition, with the same name.
            spec: ServiceSpec,
        },
        /// Removes a service, which ends its connections.
        35 => DeleteService {
            /// The service.
            service: ServiceId,
        },
        /// Adds a group.
        36 => CreateGroup {
            /// Its definition.
            spec: GroupSpec,
            /// What its members are copies of.
            template: Template,
        },
        /// Changes a group in place. Existing members keep their configuration until a roll replaces them.
        37 => UpdateGroup {
            /// The group.
            group: GroupId,
            /// Its new definition, with the same name.
            spec: GroupSpec,
            /// Its new template, if that changes.
            template: Option<Template>,
        },
        /// Replaces a group's members one at a time.
        38 => RollGroup {
            /// The group.
            group: GroupId,
            /// Whether to replace all members, or only the outdated ones.
            all: bool,
        },
        /// Removes a group's members, and then the group.
        39 => DeleteGroup {
            /// The group.
            group: GroupId,
        },
    }
}

impl Operation {
    /// What may change of a guest while it runs becomes as `spec` has it, and whether it is to `stay`.
    #[must_use]
    pub fn revise(guest: GuestId, spec: GuestSpec, stay: bool) -> Self {
        Self::Revise {
            guest,
            name: spec.name,
            priority: spec.priority,
            apart: spec.apart,
            allowed: spec.allowed,
            wanted: spec.wanted,
            stay,
        }
    }

    /// The oldest version that knows it.
    #[must_use]
    pub fn version(&self) -> u8 {
        match self {
            Self::Admit { .. }
            | Self::Dismiss { .. }
            | Self::Revise { .. }
            | Self::Equip { .. }
            | Self::Replace { .. }
            | Self::Follow { .. }
            | Self::Balance { .. }
            | Self::Limit { .. }
            | Self::Force { .. }
            | Self::Relocate { .. }
            | Self::Protect { .. }
            | Self::SetRules { .. }
            | Self::Decline { .. }
            | Self::Volunteer { .. }
            | Self::Replicate { .. }
            | Self::Localize { .. } => 6,
            Self::CreateVolume { volume } if volume.kind == VolumeKind::Replicated => 6,
            Self::SetAddresses { .. }
            | Self::PreferApart { .. }
            | Self::SetManager { .. }
            | Self::CreateService { .. }
            | Self::UpdateService { .. }
            | Self::DeleteService { .. }
            | Self::CreateGroup { .. }
            | Self::UpdateGroup { .. }
            | Self::RollGroup { .. }
            | Self::DeleteGroup { .. } => SERVICES_SINCE,
            _ => VERSION,
        }
    }
}
