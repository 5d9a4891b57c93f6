//! What an agent asks of whoever drives it.

use super::Provision;
use super::peers::Destination;
use crate::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, ServiceId};
use crate::node::Journal;
use crate::replication::comparison::Comparison;
use crate::service::alerts::Alert;
use crate::service::balancing::{AnnouncerReport, BackendReport, LearnedAddresses};
use crate::service::checkpoints::BoardCheckpoints;
use crate::service::contents::CHUNK_PIECE;
use crate::service::damage::{DamageLog, DamagePage};
use crate::service::fetch::Store;
use crate::service::health::BoardHealth;
use crate::service::load::{Counts, Totals};
use crate::service::log::LogRange;
use crate::service::nics::GuestNicCounters;
use crate::service::overlays::FullDisks;
use crate::service::progress::Progress;
use crate::service::sd_card::{CardState, CardStep};
use crate::service::seal::Seal;
use crate::service::silent::SilentGuests;
use crate::service::volumes::{DiskVolumes, Resyncs, VolumeError, VolumeRequest, VolumeState};
use crate::service::{SaveRefusal, StartError};
use crate::state::ClusterState;
use crate::state::readiness::Readiness;
use crate::state::types::{DeviceSpec, Digest, Protection, Reason, ReplicaObstacle};
#[cfg(doc)]
use crate::{agent::Agent, node::Local};

/// What an agent does to the world.
pub trait AgentHost<const B: usize, const G: usize, const D: usize>: GuestHost<B, G, D> {
    /// Sends a frame. One that cannot be sent is lost, as frames are.
    fn send(&mut self, to: Destination, frame: &[u8]);

    /// What was sent to somebody does not come, or no answer to it. A board with a link of the cluster's own is to send
    /// service messages there by both networks for a while.
    fn doubt_link(&mut self, _: Destination) {}

    /// Takes a journal's record, to be made durable behind those before it. Only a node with a journal asks for it.
    fn persist(&mut self, place: Journal, record: &[u8]);

    /// How many more of the journal's records are durable since this was asked last.
    ///
    /// # Errors
    /// [`JournalLost`], once.
    fn persisted(&mut self) -> Result<u32, JournalLost> {
        Ok(0)
    }

    /// Which image the board runs: the beginning of its digest; 0 if it runs none.
    fn image(&self) -> u64 {
        0
    }

    /// Reads the board's log from position `from` on into the buffer.
    fn read_log(&self, _from: u64, _to: &mut [u8]) -> LogRange {
        LogRange::default()
    }

    /// The board's alert with that index; none behind the last.
    fn alert(&self, _index: u8) -> Option<Alert> {
        None
    }

    /// Takes a step of the board's upgrade on its card, if it can, with an image that is sealed; how far that is.
    fn card(&mut self, _: CardStep, _: &Digest, _: &Seal) -> CardState {
        CardState::NONE
    }
}

/// What an agent has its board do with guests, and with the images from which they start. Who runs none is a
/// [`NoGuests`].
pub trait GuestHost<const B: usize, const G: usize, const D: usize>: Store {
    /// Begins to start a guest, as `state` describes it: from its images, which are all here, or from the copy that
    /// move `arrived` brought in the epoch before. [`Agent::local`] tells how that ends. If it is refused, there is no
    /// copy, and what arrived is dropped.
    ///
    /// # Errors
    /// Why it cannot. `Busy` is no refusal: it is asked again soon, for some seconds.
    fn start(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        arrived: Option<MigrationId>,
        state: &ClusterState<B, G, D>,
    ) -> Result<(), Reason>;

    /// Begins to copy a running guest to board `to`, which is reached at `at`; it is to be still for `downtime`
    /// milliseconds at most, if that is given. [`Agent::local`] tells how that ends: [`Local::Ready`] or
    /// [`Local::Stays`]. A copy that is destroyed ends it too.
    fn send_guest(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        to: BoardId,
        at: Destination,
        downtime: Option<u16>,
    );

    /// How the newest move of a guest goes of which this board is an end, if there was one.
    fn progress(&self, _: GuestId) -> Option<Progress> {
        None
    }

    /// What a guest of `state` has beyond its description there, as this board would start it; none if it could not.
    fn gear(&self, _: GuestId, _: &ClusterState<B, G, D>) -> Option<DeviceSpec> {
        None
    }

    /// What has passed the network cards of a guest that this board has.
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

    /// Whether a guest sleeps that this board has.
    fn is_asleep(&self, _: GuestId) -> bool {
        false
    }

    /// Wakes a guest, if it sleeps; whether the guest is here.
    fn wake(&mut self, _: GuestId) -> bool {
        false
    }

    /// The board's guests that run without a sign of life.
    fn silent(&self) -> SilentGuests {
        SilentGuests::new()
    }

    /// Disks of the board's guests that are full, or nearly so.
    fn full_disks(&self) -> FullDisks {
        FullDisks::new()
    }

    /// The volumes on the board's disk from that one on, as many as are told at once; none if it has no disk with
    /// volumes.
    fn volumes(&self, _: u8) -> Option<DiskVolumes> {
        None
    }

    /// The damage that the board has found on its disk, from the finding of that number on.
    fn damage(&self, from: u32) -> DamagePage {
        DamageLog::new().page(Micros(0), from)
    }

    /// How far other boards' copies of volumes are brought up to date, of guests that run here.
    fn renewals(&self) -> Resyncs {
        Resyncs::new()
    }

    /// Has both copies of a guest's volumes compared for that number, and what differs mended if that is wanted; or
    /// says how far that is.
    fn compare_volumes(&mut self, _: GuestId, _: u64, _: bool) -> Option<Comparison> {
        None
    }

    /// Has the board's disk make what it lacks of a guest's replicated volumes, as large as the cluster state has them,
    /// or looks whether it could.
    ///
    /// # Errors
    /// Why it cannot have them.
    fn provide_replica(
        &mut self,
        _: &ClusterState<B, G, D>,
        _: (BoardId, GuestId),
        _: Provision,
    ) -> Result<(), ReplicaObstacle> {
        Err(ReplicaObstacle::NoDisk)
    }

    /// What this board's disk has of a guest's volumes. It is asked for every heartbeat, and must not wait for the
    /// disk.
    fn volume_readiness(&self, _: &ClusterState<B, G, D>, _: GuestId) -> Readiness {
        Readiness::Ready
    }

    /// Why this board could not start a guest when it last tried; nothing if it could.
    fn unstarted(&self, _: GuestId) -> StartError {
        StartError::new()
    }

    /// Does something with a volume, or says how far that is.
    fn change_volume(&mut self, _: &VolumeRequest) -> VolumeState {
        VolumeState::refused(VolumeError::NoDisk)
    }

    /// Takes a piece of a chunk of what a volume is to hold, by which order; how far that is.
    fn fill_volume(&mut self, _: u64, _: (u32, u8), _: &[u8]) -> VolumeState {
        VolumeState::refused(VolumeError::NoDisk)
    }

    /// Looks for the first chunk from that one on that holds anything, in the volume that is read by that order; how
    /// far that is.
    fn seek_volume(&mut self, _: u64, _: u32) -> VolumeState {
        VolumeState::refused(VolumeError::NoDisk)
    }

    /// Reads a piece of the chunk that was found.
    fn read_volume(&mut self, _: u64, _: u8, _: &mut [u8; CHUNK_PIECE]) {}

    /// How warm the board is, if its firmware tells.
    fn health(&mut self) -> Option<BoardHealth> {
        None
    }

    /// What the board has counted of its load; none if it runs no guests.
    fn totals(&self) -> Option<Totals> {
        None
    }

    /// All that was counted of a guest that this board has, or of the board.
    fn counts(&self, _: Option<GuestId>) -> Option<Counts> {
        None
    }

    /// Begins to keep a copy of a running guest up to date on a board, by an order that is named like a move.
    /// [`Agent::local`] tells how that goes: [`Local::Backed`], [`Local::Unbacked`].
    fn protect(
        &mut self,
        _: (GuestId, Epoch, MigrationId),
        _: (BoardId, Destination),
        _: Protection,
    ) {
    }

    /// Ends that: nothing of the guest waits for the copy any more.
    fn unprotect(&mut self, _: GuestId, _: Epoch, _: MigrationId) {}

    /// How the standbys of this board's guests are kept up to date.
    fn checkpoints(&self) -> BoardCheckpoints {
        BoardCheckpoints::new()
    }

    /// Ends a move, if it has not ended; a copy that was stopped for it goes on, unless it is frozen.
    fn abandon_move(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId);

    /// A copy that was stopped for its hand-over is in epoch `to` from here on, and is frozen. Its move is over. If it
    /// has ended meanwhile, [`Agent::local`] says so in the new epoch.
    fn renew(&mut self, guest: GuestId, from: Epoch, to: Epoch);

    /// How much of a guest is here that is to go on from a file, and is brought under the name `id`.
    fn brought(&self, guest: GuestId, epoch: Epoch, id: MigrationId) -> RestoreProgress;

    /// Begins to save a running guest to the file of a tool that is reached at `at`, if it can; or says again how that
    /// ended. What is to be said to the tool, if anything.
    fn save(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        at: Destination,
    ) -> Option<SaveRefusal>;

    /// Stops a copy's processors at once, also one that is still starting.
    fn freeze(&mut self, guest: GuestId, epoch: Epoch);

    /// Lets a frozen copy go on; one that is stopped for its hand-over only when its move is over.
    fn resume(&mut self, guest: GuestId, epoch: Epoch);

    /// Destroys a copy; [`Agent::local`] says when it is gone.
    fn destroy(&mut self, guest: GuestId, epoch: Epoch);

    /// From now on this copy's output may leave until `until`, exclusive; zero: not at all.
    fn permit(&mut self, guest: GuestId, epoch: Epoch, until: Micros);

    /// Whether an image is here whole.
    fn has_image(&self, digest: &Digest) -> bool;

    /// An image's length in bytes, if it is here whole.
    fn image_length(&self, digest: &Digest) -> Option<u32>;

    /// Whether an image is here whole in memory that was taken for it, and not in the board's package.
    fn is_fetched(&self, digest: &Digest) -> bool;

    /// Makes room for an image that is to be fetched; whether there is some.
    fn begin_image(&mut self, digest: &Digest, length: u32) -> bool;

    /// The image that was begun is whole, or given up.
    fn end_image(&mut self, digest: &Digest, whole: bool);

    /// Gives back the room of fetched images that nobody `needs`.
    fn drop_images(&mut self, needs: &dyn Fn(&Digest) -> bool);

    /// What a guest's console said from byte `from` on, into `to`: the position of the first byte, and how many there
    /// are. None if the guest is not here.
    fn listen(&mut self, guest: GuestId, from: u64, to: &mut [u8]) -> Option<(u64, usize)>;

    /// Types at a guest's console; whether the guest is here.
    fn type_in(&mut self, guest: GuestId, bytes: &[u8]) -> bool;

    /// Gives a guest's console as many of these bytes as it has space for, and returns how many that is.
    fn offer_input(&mut self, guest: GuestId, bytes: &[u8]) -> usize {
        if self.type_in(guest, bytes) {
            bytes.len()
        } else {
            0
        }
    }
}

/// The journal cannot be written any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalLost;

/// Whether a board waits for a guest that somebody wants to send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArrivalStatus {
    /// It does not know of it yet, or lacks an image: ask again.
    NotYet,
    /// It does, and has all that the guest needs beside its copy.
    Here,
    /// It does not, and will not.
    Over,
}

/// How much is here of a guest that a tool brings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreProgress {
    /// Nothing, as far as is known.
    Nothing,
    /// Some of it, and more is on its way.
    Some,
    /// All of it.
    All,
    /// It was not taken, or nothing more came.
    Refused,
}

/// Who votes and runs no guests: none is ever placed there, and no image is there to be fetched.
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

    fn type_in(&mut self, _: GuestId, _: &[u8]) -> bool {
        false
    }
}
