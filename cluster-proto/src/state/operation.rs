//! The commands that operators can submit to the log.

use super::backups::{BackupRecord, Verification};
use super::class::Class;
use super::detached::{AbsentVolumes, DetachedVolume};
use super::drafts::DraftPart;
use super::groups::GroupSpec;
use super::guest::{CapLimits, GuestSettings, Revision};
use super::machine_options::PowerOffAction;
use super::manager::Manager;
use super::policy::GuestPolicy;
use super::protection::Protection;
use super::records::{Digest, Name, Wanted};
use super::replica_rules::{ReplicaObstacle, ReplicaRules};
use super::services::ServiceSpec;
use super::site_placements::SitePlacement;
use super::volumes::VolumeOptionList;
use crate::ids::{
    BoardId, BoardSet, Epoch, GroupId, GuestId, GuestSet, MigrationId, ServiceId, VolumeId,
};
use crate::wire::codec::tagged;

tagged! {
    /// An operator's command.
    Operation {
        /// Applies a [`Draft`](super::drafts::Draft): creates a guest, or gives a guest or a group a new definition.
        0 => Commit {
            /// The draft's last part.
            part: DraftPart,
        },
        /// Removes a guest that does not run. Its volumes stay on their disks.
        1 => DeleteGuest {
            /// The guest.
            guest: GuestId,
        },
        /// Sets a guest's desired state. A guest that is no longer wanted has its plug pulled.
        2 => Want {
            /// The guest.
            guest: GuestId,
            /// The desired state.
            wanted: Wanted,
        },
        /// Destroys the guest's copy and starts it afresh.
        3 => Restart {
            /// The guest.
            guest: GuestId,
        },
        /// Starts or ends the draining of a board.
        4 => Drain {
            /// The board.
            board: BoardId,
            /// True to move its guests away, false to allow guests again.
            on: bool,
            /// The longest downtime of each migration, as in [`Operation::Migrate`].
            downtime: Option<u16>,
        },
        /// Turns failover off or on for one board.
        5 => Disarm {
            /// The board.
            board: BoardId,
            /// True turns failover off.
            on: bool,
        },
        /// Turns failover off or on for all boards.
        6 => DisarmAll {
            /// True turns failover off.
            on: bool,
        },
        /// Keeps an earlier part of a draft for its [`Commit`](Self::Commit).
        7 => Stage {
            /// The part.
            part: DraftPart,
        },
        /// Drops a guest's pending change.
        8 => DiscardChange {
            /// The guest.
            guest: GuestId,
            /// The revision that has the change.
            expected: Revision,
        },
        /// A board has an image now, or no longer.
        9 => HoldImage {
            /// The image's digest.
            digest: Digest,
            /// Its size in bytes.
            size: u64,
            /// The board.
            board: BoardId,
            /// Whether it has it.
            holds: bool,
        },
        /// Starts a live migration.
        10 => Migrate {
            /// The guest.
            guest: GuestId,
            /// The destination; `None` for the best board.
            to: Option<BoardId>,
            /// The longest downtime in milliseconds, from [`DOWNTIME_MS_MIN`](crate::limits::DOWNTIME_MS_MIN) to
            /// [`DOWNTIME_MS_MAX`](crate::limits::DOWNTIME_MS_MAX); `None` for the default.
            downtime: Option<u16>,
        },
        /// Cancels a live migration.
        11 => CancelMove {
            /// The guest.
            guest: GuestId,
        },
        /// Changes a guest's CPU weight or cap. `None` leaves a value as it is.
        12 => Scale {
            /// The guest.
            guest: GuestId,
            /// Its vCPUs' weight.
            weight: Option<u16>,
            /// Percent of one core at the most; zero for as much as there is.
            cap: Option<u16>,
        },
        /// Restores a stopped guest from a file, which the tool uploads to the new owner.
        13 => Restore {
            /// The guest.
            guest: GuestId,
            /// The id of the upload ([`MigrationId::of_file`]).
            id: MigrationId,
            /// The class of the board on which it was saved. The new owner must be compatible.
            class: Class,
            /// Where; none: on the board that suits it best.
            to: Option<BoardId>,
        },
        /// Adds or renames a board or witness. A board also submits this for itself.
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
            /// The board.
            board: BoardId,
        },
        /// Updates the settings that can change while a guest runs.
        16 => Revise {
            /// The guest.
            guest: GuestId,
            /// Its name.
            name: Name,
            /// Where and when it runs.
            settings: GuestSettings,
        },
        /// Records which edition of the configuration is being applied.
        19 => Follow {
            /// Its number.
            edition: u32,
        },
        /// Turns automatic balancing on or off.
        20 => Balance {
            /// True turns it on.
            on: bool,
        },
        /// Makes a guest's CPU cap follow its demand, or fixes it at its current value.
        21 => Limit {
            /// The guest.
            guest: GuestId,
            /// The range of the cap; `None` fixes it.
            limits: Option<CapLimits>,
        },
        /// Declares one replica of a stopped guest's volumes current, even if others are newer.
        22 => Force {
            /// The guest.
            guest: GuestId,
            /// On whose disk.
            board: BoardId,
        },
        /// Sets the boards of a guest's replicas. Replicas elsewhere are dropped, and new ones are resynced.
        23 => Relocate {
            /// The guest.
            guest: GuestId,
            /// The boards.
            boards: BoardSet,
        },
        /// Sets a guest's protection mode.
        24 => Protect {
            /// The guest.
            guest: GuestId,
            /// The mode.
            wanted: Protection,
        },
        /// Sets the replication policy of a guest's volumes.
        25 => SetRules {
            /// The guest.
            guest: GuestId,
            /// The policy.
            rules: ReplicaRules,
        },
        /// A board says that it cannot keep its copy of a guest's volumes, or that it can again.
        26 => Decline {
            /// The guest.
            guest: GuestId,
            /// The board.
            board: BoardId,
            /// Why not.
            why: Option<ReplicaObstacle>,
        },
        /// Converts a running guest's local volumes to replicated ones.
        28 => Replicate {
            /// The guest.
            guest: GuestId,
            /// The board of the new replica.
            to: BoardId,
        },
        /// Converts a running guest's replicated volumes to local ones.
        29 => Localize {
            /// The guest.
            guest: GuestId,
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
            /// The guest of which its template is a copy.
            original: GuestId,
        },
        /// Changes a group in place. Existing members keep their configuration until a roll replaces them.
        37 => UpdateGroup {
            /// The group.
            group: GroupId,
            /// Its new definition, with the same name.
            spec: GroupSpec,
            /// The guest of which its new template is a copy, if that changes.
            original: Option<GuestId>,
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
        /// Says how boards create a guest's volumes.
        40 => SetVolumeOptions {
            /// The guest.
            guest: GuestId,
            /// By disk index.
            options: VolumeOptionList,
        },
        /// Chooses the boards for replicated volumes that their guest has not used in this cluster. It moves no data.
        41 => PlaceReplicas {
            /// The guest.
            guest: GuestId,
            /// As many boards as before, including the one with the first copy.
            boards: BoardSet,
        },
        /// Sets a guest's `on_poweroff`, even while it runs.
        43 => SetPowerOffAction {
            /// The guest.
            guest: GuestId,
            /// What happens when it powers itself off.
            action: PowerOffAction,
        },
        /// Presses a guest's power button until it powers off, or the time runs out.
        44 => Shutdown {
            /// The guest.
            guest: GuestId,
            /// What happens when it is off, whatever its `on_poweroff` says.
            then: PowerOffAction,
            /// In seconds, up to [`SHUTDOWN_TIMEOUT_MAX_S`](crate::limits::SHUTDOWN_TIMEOUT_MAX_S).
            timeout_s: u16,
            /// Whether its plug is pulled after that time, or at once if it has no button.
            force: bool,
        },
        /// Replaces a guest's backup record.
        45 => RecordBackup {
            /// The guest.
            guest: GuestId,
            /// The whole record.
            record: BackupRecord,
        },
        /// Names the image that holds the configuration's text. The previous one is no longer kept.
        46 => KeepConfiguration {
            /// An image that a board holds, of at most [`CONFIGURATION_BYTES`](crate::limits::CONFIGURATION_BYTES).
            digest: Digest,
        },
        /// Sets which guests a guest starts after.
        47 => StartAfter {
            /// The guest.
            guest: GuestId,
            /// Up to [`DEPENDENCIES`](crate::limits::DEPENDENCIES) guests. None may depend on it in turn.
            after: GuestSet,
        },
        /// Shuts all guests down, and then halts the boards. Desired states stay as they are.
        48 => ShutDownCluster {
            /// Each guest's time in seconds, up to [`SHUTDOWN_TIMEOUT_MAX_S`](crate::limits::SHUTDOWN_TIMEOUT_MAX_S).
            force_after_s: u16,
            /// If set, boards reboot after so many seconds, up to
            /// [`WAKE_AFTER_MAX_S`](crate::limits::WAKE_AFTER_MAX_S). Otherwise they turn off.
            wake_after_s: Option<u32>,
        },
        /// Cancels that while guests are still shutting down.
        49 => CancelClusterShutdown {},
        /// Sets a guest's failover delay and check, even while it runs.
        51 => SetPolicy {
            /// The guest, or a group's template for the whole group.
            guest: GuestId,
            /// The whole policy.
            policy: GuestPolicy,
        },
        /// Sets how long boards that are still silent after a period without quorum have to return.
        52 => SetRejoinGrace {
            /// In milliseconds, up to [`REJOIN_GRACE_MAX_MS`](crate::limits::REJOIN_GRACE_MAX_MS).
            grace_ms: u32,
        },
        /// Records that a repository of backups is damaged, or that it has been repaired.
        53 => RecordBackupDamage {
            /// When the damage was found, in seconds since 1970; zero after a repair.
            found_at: u32,
        },
        /// Records the order of a controller that places guests among clusters, unless a later one is known. It also
        /// raises the guest's move count.
        54 => RecordMove {
            /// The order.
            placement: SitePlacement,
            /// The count. A higher one that is recorded already stays.
            moves: u32,
        },
        /// Records that a guest's local volumes stay where they are while its configuration names this board.
        55 => DescribeHome {
            /// The guest.
            guest: GuestId,
            /// The board that the configuration names.
            board: BoardId,
        },
        /// Migrates a guest to another in-sync copy, because its owner's disk has failed.
        56 => Evacuate {
            /// The guest.
            guest: GuestId,
            /// The epoch in which that board owns it.
            epoch: Epoch,
            /// The leader's choice, which is ignored if the guest does not fit there.
            to: Option<BoardId>,
        },
        /// Names the one guest that may send to the boards' ports for tools. It still needs the key.
        57 => GrantAccess {
            /// The guest, or `None` to end the grant.
            guest: Option<GuestId>,
        },
        /// Does what `KeepConfiguration` does, unless somebody else has changed the configuration meanwhile.
        58 => ReplaceConfiguration {
            /// The new image.
            digest: Digest,
            /// The image that the sender expects the cluster to keep now.
            expected: Option<Digest>,
        },
        /// A board asks to be the [keeper](super::ClusterState::keeper) of a guest's replicas.
        59 => Keep {
            /// The guest, which has no owner.
            guest: GuestId,
            /// The epoch before.
            epoch: Epoch,
            /// The guest's [keeping revision](super::ClusterState::keeping_revision).
            revision: u16,
            /// The board.
            board: BoardId,
        },
        /// A keeper has finished, or cannot continue.
        60 => EndKeeping {
            /// The guest.
            guest: GuestId,
            /// The keeper's epoch.
            epoch: Epoch,
            /// True if its copy may not be the newest.
            is_outdated: bool,
        },
        /// Converts the local volumes of a guest without an owner to replicated ones.
        61 => ReplicateStopped {
            /// The guest.
            guest: GuestId,
            /// The board of the new replica.
            to: BoardId,
        },
        /// Converts the replicated volumes of a guest without an owner to local ones.
        62 => LocalizeStopped {
            /// The guest.
            guest: GuestId,
            /// The board whose copy stays.
            board: BoardId,
        },
        /// A board says that its disk has lost a volume which a pending change adds.
        67 => LackVolumes {
            /// The guest.
            guest: GuestId,
            /// The board.
            board: BoardId,
        },
        /// Records how far the schedule has read the backups back.
        64 => RecordVerification {
            /// The new record.
            record: Verification,
        },
        /// Moves a replica. The old one stays until the new one is in sync.
        70 => MoveReplica {
            /// The guest.
            guest: GuestId,
            /// The board that gives its replica up.
            from: BoardId,
            /// The board that gets one. If that is the board which a move is leaving, the move is cancelled.
            to: BoardId,
        },
        /// A board takes over a lost replica. If there is a free slot, the lost one stays until the new one is in sync.
        71 => RebuildReplica {
            /// The guest.
            guest: GuestId,
            /// The generation of the in-sync set in which the board has seen the vacancy.
            generation: u32,
            /// The board that volunteers.
            board: BoardId,
        },
        /// Does what `Force` does with a copy that a move has dropped, which becomes a replica again.
        72 => ForceFormer {
            /// The guest.
            guest: GuestId,
            /// The board that has the former copy.
            board: BoardId,
            /// The board whose replica it replaces.
            instead_of: BoardId,
        },
        /// Enters a volume that no guest has, once its copies are marked with its ID.
        73 => RecordVolume {
            /// The volume, which is to be kept. It replaces the record that has its ID.
            volume: DetachedVolume,
        },
        /// Has boards delete their copies of a kept volume, now or when they return.
        74 => DeleteVolume {
            /// Its ID.
            id: VolumeId,
            /// Its name.
            name: Name,
            /// The boards.
            boards: BoardSet,
        },
        /// A board says that its pool has nothing of these volumes to keep or to delete.
        75 => ConfirmAbsent {
            /// The board.
            board: BoardId,
            /// The volumes.
            volumes: AbsentVolumes,
        },
        /// Ends a key rotation. Boards refuse that former key from now on, whoever still needs it.
        76 => RetireKey {
            /// The key's cluster tag.
            tag: u32,
        },
        /// A board says that it has its copies of all of a guest's blank volumes.
        77 => ConfirmCreated {
            /// The guest.
            guest: GuestId,
            /// The revision that has these volumes.
            expected: Revision,
            /// The board.
            board: BoardId,
        },
        /// Has the boards grow a guest's volume, now or as soon as they can.
        78 => GrowVolume {
            /// The guest.
            guest: GuestId,
            /// The volume.
            volume: VolumeId,
            /// Its size in MiB. A copy that is larger stays so.
            mib: u32,
        },
        /// Asks a guest to shut down, and pulls its plug when the time has run out, or at once if it cannot react.
        65 => Stop {
            /// The guest.
            guest: GuestId,
            /// What happens when it is off. `Restart` also starts a guest that does not run.
            then: PowerOffAction,
            /// In seconds, up to [`SHUTDOWN_TIMEOUT_MAX_S`](crate::limits::SHUTDOWN_TIMEOUT_MAX_S).
            timeout_s: u16,
        },
        /// Gives a guest more than the default time to shut down for a drain, its group or its check. A pending
        /// change brings its own, and a member has that of its template.
        66 => SetStopTimeout {
            /// The guest.
            guest: GuestId,
            /// In seconds, up to [`SHUTDOWN_TIMEOUT_MAX_S`](crate::limits::SHUTDOWN_TIMEOUT_MAX_S).
            timeout_s: u16,
        },
    }
}
