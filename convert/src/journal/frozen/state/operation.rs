//! The commands that operators can submit to the log.

use cluster_proto::ids::{
    BoardId, BoardSet, Epoch, GroupId, GuestId, GuestSet, MigrationId, ServiceId,
};

use super::addresses::NicAddresses;
use super::backups::{BackupRecord, Verification};
use super::class::Class;
use super::groups::{GroupSpec, Template};
use super::machine_options::{MachineOptions, PowerOffAction};
use super::options::Manager;
use super::policy::GuestPolicy;
use super::protection::Protection;
use super::records::{Digest, GuestSpec, Name, Volume, VolumeKind, Wanted};
use super::replica_rules::{ReplicaObstacle, ReplicaRules};
use super::services::ServiceSpec;
use super::settings::{CapLimits, DeviceSpec};
use super::site_placements::SitePlacement;
use super::volume_options::VolumeOptionList;
use crate::journal::frozen::codec::tagged;
use crate::journal::frozen::frame::{SERVICES_SINCE, VERSION, VERSION_8, VERSION_9};
use crate::journal::frozen::values::devices::MAX_DISKS;

tagged! {
    /// An operator's command.
    Operation {
        0 => CreateGuest {
            spec: GuestSpec,
        },
        1 => DeleteGuest {
            guest: GuestId,
        },
        2 => Want {
            guest: GuestId,
            wanted: Wanted,
        },
        3 => Restart {
            guest: GuestId,
        },
        4 => Drain {
            board: BoardId,
            on: bool,
            downtime: Option<u16>,
        },
        5 => Disarm {
            board: BoardId,
            on: bool,
        },
        6 => DisarmAll {
            on: bool,
        },
        7 => CreateVolume {
            volume: Volume,
        },
        8 => DeleteVolume {
            volume: u16,
        },
        9 => HoldImage {
            digest: Digest,
            size: u64,
            board: BoardId,
            holds: bool,
        },
        10 => Migrate {
            guest: GuestId,
            to: Option<BoardId>,
            downtime: Option<u16>,
        },
        11 => CancelMove {
            guest: GuestId,
        },
        12 => Scale {
            guest: GuestId,
            weight: Option<u16>,
            cap: Option<u16>,
        },
        13 => Restore {
            guest: GuestId,
            id: MigrationId,
            class: Class,
            to: Option<BoardId>,
        },
        14 => Admit {
            board: BoardId,
            name: Name,
            witness: bool,
            edition: u32,
        },
        15 => Dismiss {
            board: BoardId,
        },
        16 => Revise {
            guest: GuestId,
            name: Name,
            priority: u8,
            apart: u8,
            allowed: BoardSet,
            wanted: Wanted,
            stay: bool,
        },
        17 => Equip {
            guest: GuestId,
            gear: DeviceSpec,
        },
        18 => Replace {
            guest: GuestId,
            by: GuestId,
            now: bool,
        },
        19 => Follow {
            edition: u32,
        },
        20 => Balance {
            on: bool,
        },
        21 => Limit {
            guest: GuestId,
            limits: Option<CapLimits>,
        },
        22 => Force {
            guest: GuestId,
            board: BoardId,
        },
        23 => Relocate {
            guest: GuestId,
            boards: BoardSet,
        },
        24 => Protect {
            guest: GuestId,
            wanted: Protection,
        },
        25 => SetRules {
            guest: GuestId,
            rules: ReplicaRules,
        },
        26 => Decline {
            guest: GuestId,
            board: BoardId,
            why: Option<ReplicaObstacle>,
        },
        27 => Volunteer {
            guest: GuestId,
            generation: u32,
            board: BoardId,
        },
        28 => Replicate {
            guest: GuestId,
            to: BoardId,
        },
        29 => Localize {
            guest: GuestId,
        },
        30 => SetAddresses {
            guest: GuestId,
            addresses: NicAddresses,
            replaces: Option<GuestId>,
        },
        31 => PreferApart {
            guest: GuestId,
            set: u8,
        },
        32 => SetManager {
            guest: GuestId,
            manager: Manager,
        },
        33 => CreateService {
            spec: ServiceSpec,
        },
        34 => UpdateService {
            service: ServiceId,
            spec: ServiceSpec,
        },
        35 => DeleteService {
            service: ServiceId,
        },
        36 => CreateGroup {
            spec: GroupSpec,
            template: Template,
        },
        37 => UpdateGroup {
            group: GroupId,
            spec: GroupSpec,
            template: Option<Template>,
        },
        38 => RollGroup {
            group: GroupId,
            all: bool,
        },
        39 => DeleteGroup {
            group: GroupId,
        },
        40 => SetVolumeOptions {
            guest: GuestId,
            options: VolumeOptionList,
        },
        41 => PlaceReplicas {
            guest: GuestId,
            boards: BoardSet,
        },
        42 => CreateMachine {
            spec: GuestSpec,
            machine: MachineOptions,
        },
        43 => SetPowerOffAction {
            guest: GuestId,
            action: PowerOffAction,
        },
        44 => Shutdown {
            guest: GuestId,
            then: PowerOffAction,
            timeout_s: u16,
            force: bool,
        },
        45 => RecordBackup {
            guest: GuestId,
            record: BackupRecord,
        },
        46 => KeepConfiguration {
            digest: Digest,
        },
        47 => StartAfter {
            guest: GuestId,
            after: GuestSet,
        },
        48 => ShutDownCluster {
            force_after_s: u16,
            wake_after_s: Option<u32>,
        },
        49 => CancelClusterShutdown {},
        50 => RecordPlacement {
            placement: SitePlacement,
        },
        51 => SetPolicy {
            guest: GuestId,
            policy: GuestPolicy,
        },
        52 => SetRejoinGrace {
            grace_ms: u32,
        },
        53 => RecordBackupDamage {
            found_at: u32,
        },
        54 => RecordMove {
            placement: SitePlacement,
            moves: u32,
        },
        55 => DescribeHome {
            guest: GuestId,
            board: BoardId,
        },
        56 => Evacuate {
            guest: GuestId,
            epoch: Epoch,
            to: Option<BoardId>,
        },
        57 => GrantAccess {
            guest: Option<GuestId>,
        },
        58 => ReplaceConfiguration {
            digest: Digest,
            expected: Option<Digest>,
        },
        59 => Keep {
            guest: GuestId,
            epoch: Epoch,
            revision: u16,
            board: BoardId,
        },
        60 => EndKeeping {
            guest: GuestId,
            epoch: Epoch,
            is_outdated: bool,
        },
        61 => ReplicateStopped {
            guest: GuestId,
            to: BoardId,
        },
        62 => LocalizeStopped {
            guest: GuestId,
            board: BoardId,
        },
        63 => ProvideVolumes {
            guest: GuestId,
            boards: BoardSet,
        },
        64 => RecordVerification {
            record: Verification,
        },
    }
}

impl Operation {
    /// The oldest version that knows it.
    pub fn version(&self) -> u8 {
        match self {
            Self::Equip { gear, .. } if gear.disks.len() > MAX_DISKS => SERVICES_SINCE,
            Self::CreateMachine { machine, .. } => machine.bus.version(),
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
            | Self::DeleteGroup { .. }
            | Self::SetVolumeOptions { .. }
            | Self::PlaceReplicas { .. }
            | Self::SetPowerOffAction { .. }
            | Self::Shutdown { .. }
            | Self::RecordBackup { .. }
            | Self::KeepConfiguration { .. }
            | Self::StartAfter { .. }
            | Self::ShutDownCluster { .. }
            | Self::CancelClusterShutdown {}
            | Self::RecordPlacement { .. } => SERVICES_SINCE,
            Self::SetPolicy { .. }
            | Self::SetRejoinGrace { .. }
            | Self::RecordBackupDamage { .. }
            | Self::RecordMove { .. }
            | Self::Evacuate { .. }
            | Self::GrantAccess { .. }
            | Self::ReplaceConfiguration { .. }
            | Self::DescribeHome { .. } => VERSION_8,
            Self::Keep { .. }
            | Self::EndKeeping { .. }
            | Self::ReplicateStopped { .. }
            | Self::LocalizeStopped { .. }
            | Self::ProvideVolumes { .. }
            | Self::RecordVerification { .. } => VERSION_9,
            _ => VERSION,
        }
    }
}
