//! The traits through which an agent acts on its board.
//!
//! [`AgentHost`] is the network and the journal, which every node needs. [`GuestHost`] is the hypervisor; a witness
//! gets an empty one through [`NoGuests`]. A *copy* is this board's instance of a guest in one ownership epoch.
//!
//! A failover uses [`GuestHost::freeze`] and [`GuestHost::destroy`] on the old owner, [`GuestHost::start`] on the new
//! one, and [`GuestHost::permit`] on both. Work that takes time is only begun by a call, and the host reports its end
//! through [`Agent::local`]. Most methods with a default answer queries from tools.

use super::KeeperStatus;
use super::peers::{Destination, Endpoint};
use super::{Provision, Reconciled};
use crate::bulk::frame::{Body, StreamKey};
use crate::encryption::Keyring;
use crate::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, ServiceId};
use crate::node::Journal;
use crate::replication::comparison::Comparison;
use crate::service::alerts::Alert;
use crate::service::balancing::{AnnouncerReport, BackendReport, LearnedAddresses};
use crate::service::checkpoints::BoardCheckpoints;
use crate::service::damage::{DamageLog, DamagePage};
use crate::service::datasets::{DatasetPage, DiskFormat, DiskReport};
use crate::service::diagnostics;
use crate::service::fetch::Store;
use crate::service::guest_agent::{GuestAgentReply, GuestAgentRequest, MessagePart};
use crate::service::guest_health::GuestHealthList;
use crate::service::health::BoardHealth;
use crate::service::jobs::{JobError, JobRequest, JobStatus};
use crate::service::load::{Counts, Totals};
use crate::service::log::LogRange;
use crate::service::media;
use crate::service::nics::GuestNicCounters;
use crate::service::overlays::FullDisks;
use crate::service::progress::Progress;
use crate::service::resyncs::Resyncs;
use crate::service::sd_card::{CardState, CardStep};
use crate::service::seal::Seal;
use crate::service::silent::SilentGuests;
use crate::service::{SaveRefusal, StartError};
use crate::state::ClusterState;
use crate::state::readiness::Readiness;
use crate::state::types::{Digest, Protection, Reason, ReplicaObstacle, Volume};
#[cfg(doc)]
use crate::{agent::Agent, node::Local};

/// The other end of an image stream, with the endpoint at which it receives the cluster protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPeer {
    /// A board, which has a separate port for streams.
    Board(Endpoint),
    /// A tool, which has one socket for everything.
    Tool(Endpoint),
}

impl StreamPeer {
    /// Where the stream's frames go, if boards receive streams on `bulk_port`.
    #[must_use]
    pub fn endpoint(self, bulk_port: u16) -> Endpoint {
        match self {
            Self::Board(endpoint) => Endpoint {
                port: bulk_port,
                ..endpoint
            },
            Self::Tool(endpoint) => endpoint,
        }
    }
}

/// The network, the journal and the board's own diagnostics.
pub trait AgentHost<const B: usize, const G: usize, const D: usize>: GuestHost<B, G, D> {
    /// Sends a frame. One that cannot be sent may be dropped.
    fn send(&mut self, to: Destination, frame: &[u8]);

    /// The board's session keys, once [`Agent::enable_encryption`] has been called. Without them nothing is encrypted.
    fn keyring(&self) -> Option<&Keyring> {
        None
    }

    /// Sends a frame of an image stream from the bulk port, by [`Keyring::prepare_stream`] if there is a keyring. It is
    /// called only after [`Agent::enable_image_streams`].
    fn send_stream(&mut self, _to: StreamPeer, _: &StreamKey, _: &Body<'_>) {}

    /// How many chunks of a stream to this peer fit into the transmit queue now.
    fn stream_capacity(&mut self, _to: StreamPeer) -> usize {
        usize::MAX
    }

    /// Reports that a peer does not answer. A board with two networks should send service messages to it on both for a
    /// while.
    fn doubt_link(&mut self, _: Destination) {}

    /// Queues a journal record, to become durable after the earlier ones. Only a node with a journal calls this.
    fn persist(&mut self, place: Journal, record: &[u8]);

    /// How many journal records have become durable since the last call.
    ///
    /// # Errors
    /// [`JournalLost`], once, when the journal can no longer be written.
    fn persisted(&mut self) -> Result<u32, JournalLost> {
        Ok(0)
    }

    /// True, once, when a lost journal can be written again. Only the records from then on are counted as durable.
    fn take_journal_recovery(&mut self) -> bool {
        false
    }

    /// Whether the host will try to bring a lost journal back.
    fn may_journal_recover(&self) -> bool {
        false
    }

    /// The start of the digest of the hypervisor image that the board runs; 0 for a witness.
    fn image(&self) -> u64 {
        0
    }

    /// Reads the board's log into the buffer, from byte position `from`.
    fn read_log(&self, _from: u64, _to: &mut [u8]) -> LogRange {
        LogRange::default()
    }

    /// The board's alert with this index; `None` past the last.
    fn alert(&self, _index: u8) -> Option<Alert> {
        None
    }

    /// Answers a tool's request for diagnostics; `None` for a witness.
    fn diagnose(&mut self, _: &diagnostics::Request) -> Option<diagnostics::Reply> {
        None
    }

    /// Answers a tool's request about the attached disks; `None` for a witness.
    fn answer_media(&mut self, _: media::Request) -> Option<media::Reply> {
        None
    }

    /// Reports that a peer has returned a frame of [`Agent::send_echo`].
    fn note_echo(&mut self, _peer: BoardId, _token: u64) {}

    /// Takes one step of an upgrade on the board's SD card, with a sealed image, and returns the upgrade's state.
    fn card(&mut self, _: CardStep, _: &Digest, _: &Seal) -> CardState {
        CardState::NONE
    }
}

/// The hypervisor as the agent sees it: guests, their images, volumes and consoles.
pub trait GuestHost<const B: usize, const G: usize, const D: usize>: Store {
    /// Begins to start a guest. It boots from its images, which are all here, or resumes the copy that `arrived` by a
    /// migration, a standby or a restore. The host reports [`Local::Started`] or [`Local::Gone`].
    ///
    /// # Errors
    /// Why the guest cannot start. There is then no copy, and the one that arrived is dropped. `Busy` is the exception:
    /// the call is repeated for a few seconds.
    fn start(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        arrived: Option<MigrationId>,
        state: &ClusterState<B, G, D>,
    ) -> Result<(), Reason>;

    /// Begins a live migration to board `to` at address `at`. `downtime` limits the guest's pause, in milliseconds. The
    /// host reports [`Local::Ready`] or [`Local::Stays`]. Destroying the copy also ends the migration.
    fn send_guest(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        to: BoardId,
        at: Destination,
        downtime: Option<u16>,
    );

    /// The progress of the guest's latest migration from or to this board.
    fn progress(&self, _: GuestId) -> Option<Progress> {
        None
    }

    /// The traffic counters of the NICs of a guest on this board.
    fn cards(&self, _: GuestId) -> Option<GuestNicCounters> {
        None
    }

    /// The health and connections of a back end on this board, also while it drains.
    fn backend_report(&self, _: ServiceId, _: GuestId) -> Option<BackendReport> {
        None
    }

    /// The counters of a service that this board announces.
    fn announcer_report(&self, _: ServiceId) -> Option<AnnouncerReport> {
        None
    }

    /// The addresses that a guest on this board has been seen to use.
    fn learned_addresses(&self, _: GuestId) -> LearnedAddresses {
        LearnedAddresses::new()
    }

    /// Stops announcing a service address, if this board does. Another board may get it as soon as this returns.
    fn withdraw_address(&mut self, _address: [u8; 4], _vlan: Option<u16>) {}

    /// True if the guest is on this board and suspended.
    fn is_asleep(&self, _: GuestId) -> bool {
        false
    }

    /// Wakes a suspended guest. Returns true if the guest is on this board.
    fn wake(&mut self, _: GuestId) -> bool {
        false
    }

    /// Whether a guest would notice its power button now.
    fn attention(&self, _: GuestId, _: Epoch) -> Attention {
        Attention::Listening
    }

    /// Presses a guest's power button. Returns false if its machine has none.
    fn press_power_button(&mut self, _: GuestId, _: Epoch) -> bool {
        false
    }

    /// The running guests that show no sign of life.
    fn silent(&self) -> SilentGuests {
        SilentGuests::new()
    }

    /// The running guests that are dead, or seem so.
    fn guest_health(&self) -> GuestHealthList {
        GuestHealthList::new()
    }

    /// Disks of the board's guests that are full, or nearly so.
    fn full_disks(&self) -> FullDisks {
        FullDisks::new()
    }

    /// The free bytes of the board's pool, if it has one. Unlike the whole report, this is asked for often.
    fn pool_free_bytes(&self) -> Option<u64> {
        None
    }

    /// Whether the board's journal is open, and has not been given up.
    fn has_journal(&self) -> bool {
        false
    }

    /// The format, space and health of the board's disk.
    fn disk_report(&self, _: &ClusterState<B, G, D>) -> DiskReport {
        DiskReport::new(DiskFormat::None)
    }

    /// One page of the volumes, snapshots and templates in the board's pool.
    fn datasets(&self, _from: u16) -> DatasetPage {
        DatasetPage::default()
    }

    /// Starts a job of the tool at this address. A repeated call returns its status.
    fn run_job(&mut self, _: &JobRequest, _tool: Destination) -> JobStatus {
        JobError::NoDisk.into()
    }

    /// Cancels an import or export, and returns its status.
    fn cancel_job(&mut self, _id: u64) -> JobStatus {
        JobError::Abandoned.into()
    }

    /// One page of the damage that the board has found on its disk, from finding number `from`.
    fn damage(&self, from: u32) -> DamagePage {
        DamageLog::new().page(Micros(0), from)
    }

    /// The progress of the resyncs of this board's guests.
    fn renewals(&self) -> Resyncs {
        Resyncs::new()
    }

    /// Starts to compare the replicas of a guest's volumes, and to repair them if asked. A repeated call with the same
    /// id returns the progress.
    fn compare_volumes(&mut self, _: GuestId, _id: u64, _repair: bool) -> Option<Comparison> {
        None
    }

    /// Creates the replicas of a guest's volumes that the board's disk lacks, or only checks that it could, as the
    /// [`Provision`] says. The pair is this board and the guest.
    ///
    /// # Errors
    /// Why the disk cannot hold them.
    fn provide_replica(
        &mut self,
        _: &ClusterState<B, G, D>,
        _: (BoardId, GuestId),
        _: Provision,
    ) -> Result<(), ReplicaObstacle> {
        Err(ReplicaObstacle::NoDisk)
    }

    /// What this board's replica can do for a guest that has no owner.
    fn keeper_status(&self, _: GuestId) -> KeeperStatus {
        KeeperStatus::Unable
    }

    /// What this board's copy of a guest's replicated volumes takes of its pool with their snapshots, in MiB. It is
    /// zero without a copy, or if the volumes' sizes say as much, and `None` while it is being measured.
    fn replica_footprint(&mut self, _: &ClusterState<B, G, D>, _: GuestId) -> Option<u32> {
        Some(0)
    }

    /// Removes this board's former copy of a guest's replicated volumes, unless it has an operator's snapshot. The pair
    /// is this board and the guest.
    fn remove_former_replica(&mut self, _: &ClusterState<B, G, D>, _: (BoardId, GuestId)) {}

    /// Makes this board's pool match the cluster state: it [creates and grows](super::VolumeJobs) guests' volumes,
    /// marks datasets that have no ID, and deletes
    /// [deleted](crate::state::types::CopyRole::Deleted) ones. It is called after each log entry and every few seconds.
    fn reconcile_volumes(&mut self, _: &ClusterState<B, G, D>, _: BoardId) -> Reconciled {
        Reconciled::default()
    }

    /// Whether this board's disk has a guest's volumes. This is called for every heartbeat, and must not wait for the
    /// disk.
    fn volume_readiness(&self, _: &ClusterState<B, G, D>, _: GuestId) -> Readiness {
        Readiness::Ready
    }

    /// True if this board's pool has no copy of a volume.
    fn lacks_volume(&self, _: &Volume) -> bool {
        false
    }

    /// The error message of the guest's last start on this board; empty if it succeeded.
    fn unstarted(&self, _: GuestId) -> StartError {
        StartError::new()
    }

    /// The board's temperature and throttling, if its firmware reports them.
    fn health(&mut self) -> Option<BoardHealth> {
        None
    }

    /// The board's CPU and memory counters; `None` for a witness.
    fn totals(&self) -> Option<Totals> {
        None
    }

    /// All counters of a guest on this board or, for `None`, of the board.
    fn counts(&self, _: Option<GuestId>) -> Option<Counts> {
        None
    }

    /// Begins to send a guest's checkpoints to a standby. The arguments are the copy with the standby's id, the
    /// standby's board with its address, and the mode. The host reports [`Local::Backed`] and [`Local::Unbacked`].
    fn protect(
        &mut self,
        _: (GuestId, Epoch, MigrationId),
        _: (BoardId, Destination),
        _: Protection,
    ) {
    }

    /// Stops sending checkpoints, and releases the output that waits for this standby.
    fn unprotect(&mut self, _: GuestId, _: Epoch, _: MigrationId) {}

    /// The checkpoint statistics of this board's protected guests.
    fn checkpoints(&self) -> BoardCheckpoints {
        BoardCheckpoints::new()
    }

    /// Aborts a migration, unless it has ended. A copy that was paused for it resumes, unless it is frozen.
    fn abandon_move(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId);

    /// Ends a migration whose hand-over left the guest here. The paused copy moves to epoch `to`, and counts as frozen.
    /// If it has ended meanwhile, the host reports that in the new epoch.
    fn renew(&mut self, guest: GuestId, from: Epoch, to: Epoch);

    /// How much a tool has uploaded of the restore `id`.
    fn brought(&self, guest: GuestId, epoch: Epoch, id: MigrationId) -> RestoreProgress;

    /// Begins to stream a running guest to the tool at `at`, which saves it to a file and uses the key with that
    /// `key_tag`. Returns the message for the tool, if there is one; a repeated call returns how the save ended.
    fn save(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        at: Destination,
        key_tag: u32,
    ) -> Option<SaveRefusal>;

    /// Pauses a copy's vCPUs at once, even if it is still starting.
    fn freeze(&mut self, guest: GuestId, epoch: Epoch);

    /// Resumes a frozen copy. One that is paused for its hand-over resumes only when its migration ends.
    fn resume(&mut self, guest: GuestId, epoch: Epoch);

    /// Begins to destroy a copy. The host reports [`Local::Gone`].
    fn destroy(&mut self, guest: GuestId, epoch: Epoch);

    /// Allows a copy's output until `until`, exclusive; zero allows none. The host must enforce this by its own clock,
    /// since it is what keeps a fenced board silent.
    fn permit(&mut self, guest: GuestId, epoch: Epoch, until: Micros);

    /// True if the complete image is on this board.
    fn has_image(&self, digest: &Digest) -> bool;

    /// The length of a complete image, in bytes.
    fn image_length(&self, digest: &Digest) -> Option<u32>;

    /// True if the image is complete and takes guest memory, rather than being part of the board's package.
    fn is_fetched(&self, digest: &Digest) -> bool;

    /// True if the board's disk has the image, and the host loads it by itself for a guest that waits here.
    fn can_load_image(&self, _: &Digest) -> bool {
        false
    }

    /// Allocates memory for an image that is about to be received. Returns false if there is not enough.
    fn begin_image(&mut self, digest: &Digest, length: u32) -> bool;

    /// Ends the reception of an image: keeps it if it is `whole`, and frees it otherwise.
    fn end_image(&mut self, digest: &Digest, whole: bool);

    /// Frees the fetched images for which `needs` is false.
    fn drop_images(&mut self, needs: &dyn Fn(&Digest) -> bool);

    /// Reads a guest's console output from byte position `from`. Returns the position of the first byte and the count;
    /// `None` if the guest is not on this board.
    fn listen(&mut self, guest: GuestId, from: u64, to: &mut [u8]) -> Option<(u64, usize)>;

    /// Gives a guest's console as many of these bytes as it has space for, and returns how many that is.
    fn offer_input(&mut self, _: GuestId, _: &[u8]) -> usize {
        0
    }

    /// Starts a tool's request to a guest's `qemu-guest-agent`, or reports how far it is.
    fn ask_guest_agent(&mut self, _guest: GuestId, _request: GuestAgentRequest) -> GuestAgentReply {
        GuestAgentReply::absent()
    }
    /// Takes a page of a tool's message to a container's init, if the guest runs here in that epoch.
    fn tell_init(&mut self, _guest: GuestId, _epoch: Epoch, _part: MessagePart, _page: &[u8]) {}
    /// The epoch in which a container guest last ended here, and the end of its console.
    fn last_output(&self, _guest: GuestId) -> Option<(Epoch, &[u8])> {
        None
    }
}

/// The journal cannot be written any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalLost;

/// Whether a board accepts an incoming migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArrivalStatus {
    /// The board has not applied the migration's entry yet, or still lacks an image. Ask again.
    NotYet,
    /// The board expects the guest, and has its images.
    Here,
    /// The board will not accept this migration.
    Over,
}

/// How much of a saved guest a tool has uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreProgress {
    /// The upload has not begun.
    Nothing,
    /// The upload is in progress.
    Some,
    /// The upload is complete.
    All,
    /// The upload was refused, or timed out.
    Refused,
}

/// Marks a host that only votes, such as a witness. It gets a [`GuestHost`] without guests or images.
pub trait NoGuests {}

impl<T: NoGuests> Store for T {
    fn write(&mut self, _: &Digest, _: u32, _: &[u8]) {}

    fn read(&self, _: &Digest, _: u32, _: &mut [u8]) -> bool {
        false
    }
}

impl<T: NoGuests, const B: usize, const G: usize, const D: usize> GuestHost<B, G, D> for T {
    fn start(
        &mut self,
        _: GuestId,
        _: Epoch,
        _: Option<MigrationId>,
        _: &ClusterState<B, G, D>,
    ) -> Result<(), Reason> {
        Err(Reason::StartFailed)
    }

    fn send_guest(
        &mut self,
        _: GuestId,
        _: Epoch,
        _: MigrationId,
        _: BoardId,
        _: Destination,
        _: Option<u16>,
    ) {
    }

    fn abandon_move(&mut self, _: GuestId, _: Epoch, _: MigrationId) {}

    fn brought(&self, _: GuestId, _: Epoch, _: MigrationId) -> RestoreProgress {
        RestoreProgress::Nothing
    }

    fn save(
        &mut self,
        _: GuestId,
        _: Epoch,
        _: MigrationId,
        _: Destination,
        _: u32,
    ) -> Option<SaveRefusal> {
        Some(SaveRefusal::NotHere)
    }

    fn renew(&mut self, _: GuestId, _: Epoch, _: Epoch) {}

    fn freeze(&mut self, _: GuestId, _: Epoch) {}

    fn resume(&mut self, _: GuestId, _: Epoch) {}

    fn destroy(&mut self, _: GuestId, _: Epoch) {}

    fn permit(&mut self, _: GuestId, _: Epoch, _: Micros) {}

    fn has_image(&self, _: &Digest) -> bool {
        false
    }

    fn image_length(&self, _: &Digest) -> Option<u32> {
        None
    }

    fn is_fetched(&self, _: &Digest) -> bool {
        false
    }

    fn begin_image(&mut self, _: &Digest, _: u32) -> bool {
        false
    }

    fn end_image(&mut self, _: &Digest, _: bool) {}

    fn drop_images(&mut self, _: &dyn Fn(&Digest) -> bool) {}

    fn listen(&mut self, _: GuestId, _: u64, _: &mut [u8]) -> Option<(u64, usize)> {
        None
    }
}

/// Whether a guest can be asked to shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attention {
    /// It has enabled its power button or its agent, or it is suspended and a press wakes it.
    Listening,
    /// It has enabled neither.
    NotListening,
    /// Its kernel or firmware has crashed.
    Dead,
}
