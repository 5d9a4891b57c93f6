//! The agent's host traits for a fake board. They assert that the agent keeps its side of the contract.

use cluster_proto::agent::peers::Destination;
use cluster_proto::agent::{
    AgentHost, Attention, GuestHost, Provision, Reconciled, RestoreProgress, StreamPeer,
};
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, ServiceId};
use cluster_proto::limits::{BOARD_STANDBYS, BOARDS, GUESTS, VOLUMES};
use cluster_proto::node::{Journal, Local};
use cluster_proto::service::alerts::Alert;
use cluster_proto::service::balancing::{AnnouncerReport, BackendReport, LearnedAddresses};
use cluster_proto::service::checkpoints::BoardCheckpoints;
use cluster_proto::service::damage::DamagePage;
use cluster_proto::service::datasets::{DatasetPage, DiskFormat, DiskReport};
use cluster_proto::service::fetch::Store;
use cluster_proto::service::guest_agent::{
    GuestAgentCommand, GuestAgentReply, GuestAgentRequest, MessagePart,
};
use cluster_proto::service::guest_health::{GuestHealth, GuestHealthList};
use cluster_proto::service::health::BoardHealth;
use cluster_proto::service::jobs::{JobError, JobRequest, JobStatus, ResumePoint};
use cluster_proto::service::load::Totals;
use cluster_proto::service::log::{LogRange, PREVIOUS_BOOT};
use cluster_proto::service::overlays::{FullDisk, FullDisks};
use cluster_proto::service::silent::{SilentGuest, SilentGuests};
use cluster_proto::service::{SaveRefusal, StartError};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{Digest, Protection, Reason, ReplicaObstacle};

use crate::FullState;
use crate::board::{FakeBoard, FakeGuest, OutgoingMigration, StoredImage};
use crate::disk::Disk;
use crate::export::Export;
use crate::import::Import;
use crate::network::BULK_PORT;
use crate::script::{CONSOLE_OUTPUT, Migrations, PowerButton, Script, Standbys};

/// One board and the cluster's script, borrowed for one call into the agent.
pub(crate) struct Host<'a> {
    pub id: BoardId,
    pub board: &'a mut FakeBoard,
    pub script: &'a mut Script,
}

impl Host<'_> {
    fn has(&self, guest: GuestId) -> bool {
        self.board.guests.contains_key(&guest)
    }

    fn guest_ids(&self) -> impl Iterator<Item = GuestId> {
        self.board.guests.keys().copied()
    }

    /// The copy that the agent names, which must exist in that epoch.
    #[track_caller]
    fn copy(&mut self, guest: GuestId, epoch: Epoch) -> &mut FakeGuest {
        let copy = self
            .board
            .guests
            .get_mut(&guest)
            .expect("the guest is here");
        assert_eq!(copy.epoch, epoch);
        copy
    }

    fn report(&self) -> DiskReport {
        match &self.board.jobs {
            Some(jobs) => jobs.report(),
            None => self
                .board
                .disk
                .as_ref()
                .map(Disk::report)
                .unwrap_or_default(),
        }
    }

    fn image_mut(&mut self, digest: &Digest) -> &mut StoredImage {
        self.board
            .images
            .get_mut(digest)
            .expect("the image was begun")
    }
}

impl Store for Host<'_> {
    fn write(&mut self, digest: &Digest, from: u32, bytes: &[u8]) {
        self.image_mut(digest).bytes[from as usize..][..bytes.len()].copy_from_slice(bytes);
    }

    fn read(&self, digest: &Digest, from: u32, to: &mut [u8]) -> bool {
        let image = self.board.images.get(digest);
        let bytes = image.and_then(|it| it.bytes.get(from as usize..from as usize + to.len()));
        bytes.map(|bytes| to.copy_from_slice(bytes)).is_some()
    }
}

impl AgentHost<BOARDS, GUESTS, VOLUMES> for Host<'_> {
    fn send(&mut self, to: Destination, frame: &[u8]) {
        self.board.sent.push((to, frame.to_vec()));
    }

    fn keyring(&self) -> Option<&Keyring> {
        Some(&self.board.keyring)
    }

    fn send_stream(&mut self, to: StreamPeer, key: &StreamKey, body: &Body<'_>) {
        let Some(prepared) = self.board.keyring.prepare_stream(key, body) else {
            return;
        };
        let mut frame = [0; MAX_FRAME];
        let length = prepared.write(&mut frame);
        self.board.streamed_bytes += length;
        self.send(Destination::One(to.endpoint(BULK_PORT)), &frame[..length]);
    }

    fn persist(&mut self, _: Journal, _: &[u8]) {
        panic!("fake boards have no journal");
    }

    fn read_log(&self, from: u64, to: &mut [u8]) -> LogRange {
        match (
            &self.script.consoles.restart,
            from.checked_sub(PREVIOUS_BOOT),
        ) {
            (Some((_, log)), Some(from)) => {
                let range = log.read(from, to);
                LogRange {
                    from: PREVIOUS_BOOT + range.from,
                    end: PREVIOUS_BOOT + range.end,
                    ..range
                }
            }
            _ => self.script.consoles.log.read(from, to),
        }
    }

    fn alert(&self, index: u8) -> Option<Alert> {
        let consoles = &self.script.consoles;
        let restart = consoles.restart.iter().map(|(alert, _)| alert.clone());
        let others = (0..=u8::MAX).map_while(|index| consoles.alerts.get(index));
        let alert = restart.chain(others).nth(index.into());
        alert.filter(|_| self.id == BoardId(0))
    }
}

impl GuestHost<BOARDS, GUESTS, VOLUMES> for Host<'_> {
    fn start(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        arrived: Option<MigrationId>,
        state: &FullState,
    ) -> Result<(), Reason> {
        let name = &state.guest(guest).expect("a known guest").name;
        assert!(
            arrived.is_some() || self.has_image(&state.definition(guest).kernel),
            "a guest is started without its kernel"
        );
        if self.script.is_busy {
            self.board.busy_starts += 1;
            return Err(Reason::Busy);
        }
        let is_delivered = self.board.arrived.remove(&guest) == arrived
            || self.script.migrations != Migrations::Endless;
        if let Some(disk) = &mut self.board.disk {
            disk.open(state, guest, self.id)?;
        }
        if !is_delivered || self.script.start_error.is_some() {
            return Err(Reason::StartFailed);
        }
        let copy = FakeGuest {
            epoch,
            frozen: false,
            until: Micros(0),
        };
        let before = self.board.guests.insert(guest, copy);
        assert!(before.is_none(), "a guest is started twice");
        self.script.switches.names.insert(guest, name.to_string());
        self.start_container(guest, name, state);
        self.board.started.push((guest, epoch));
        self.board.events.push_back(Local::Started { guest, epoch });
        Ok(())
    }

    fn unstarted(&self, _: GuestId) -> StartError {
        self.script
            .start_error
            .unwrap_or_default()
            .try_into()
            .expect("a short message")
    }

    fn freeze(&mut self, guest: GuestId, epoch: Epoch) {
        self.copy(guest, epoch).frozen = true;
    }

    fn resume(&mut self, guest: GuestId, epoch: Epoch) {
        self.copy(guest, epoch).frozen = false;
    }

    fn destroy(&mut self, guest: GuestId, epoch: Epoch) {
        self.copy(guest, epoch);
        self.board.end_guest(guest, Reason::Operator);
    }

    fn attention(&self, _: GuestId, _: Epoch) -> Attention {
        match self.script.power_button {
            PowerButton::Disabled => Attention::NotListening,
            PowerButton::Dead => Attention::Dead,
            _ => Attention::Listening,
        }
    }

    fn press_power_button(&mut self, guest: GuestId, epoch: Epoch) -> bool {
        assert!(
            !self.copy(guest, epoch).frozen,
            "a frozen guest's button is pressed"
        );
        self.script.presses += 1;
        if self.script.power_button == PowerButton::Obeyed {
            self.board.end_guest(guest, Reason::PoweredOff);
        }
        self.script.power_button != PowerButton::Missing
    }

    fn permit(&mut self, guest: GuestId, epoch: Epoch, until: Micros) {
        if let Some(copy) = self.board.guests.get_mut(&guest)
            && copy.epoch == epoch
        {
            copy.until = until;
        }
    }

    fn send_guest(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        to: BoardId,
        at: Destination,
        _: Option<u16>,
    ) {
        assert!(matches!(at, Destination::One(_)), "a guest is multicast");
        assert_eq!(self.board.guests[&guest].epoch, epoch);
        let events = &mut self.board.events;
        match self.script.migrations {
            Migrations::Refused => {
                return events.push_back(Local::Stays {
                    guest,
                    epoch,
                    id,
                    reason: Reason::CannotMove,
                });
            }
            Migrations::Done => events.push_back(Local::Ready { guest, epoch, id }),
            Migrations::Endless => {}
        }
        let before = self
            .board
            .migrations
            .insert(guest, OutgoingMigration { epoch, id, to });
        assert!(before.is_none(), "a guest has two migrations");
    }

    fn abandon_move(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId) {
        match self.board.migrations.remove(&guest) {
            Some(migration) => assert_eq!((migration.epoch, migration.id), (epoch, id)),
            // A cancellation may overtake the refusal.
            None => assert!(self.script.migrations == Migrations::Refused),
        }
    }

    fn renew(&mut self, guest: GuestId, from: Epoch, to: Epoch) {
        assert_eq!(
            self.board.migrations.remove(&guest).map(|it| it.epoch),
            Some(from)
        );
        let copy = self.copy(guest, from);
        (copy.epoch, copy.frozen) = (to, true);
    }

    fn brought(&self, guest: GuestId, _: Epoch, id: MigrationId) -> RestoreProgress {
        match self.board.restores.get(&guest) {
            Some(&(uploaded, progress)) if uploaded == id => progress,
            _ => RestoreProgress::Nothing,
        }
    }

    fn save(
        &mut self,
        _: GuestId,
        _: Epoch,
        _: MigrationId,
        _: Destination,
        _: u32,
    ) -> Option<SaveRefusal> {
        // A fake guest has no memory to save.
        Some(if self.script.is_busy {
            SaveRefusal::Busy
        } else {
            SaveRefusal::NotHere
        })
    }

    fn protect(
        &mut self,
        (guest, epoch, id): (GuestId, Epoch, MigrationId),
        _: (BoardId, Destination),
        _: Protection,
    ) {
        self.board.events.push_back(match self.script.standbys {
            Standbys::Ready | Standbys::Throttled => Local::Backed { guest, epoch, id },
            Standbys::Refused => Local::Unbacked {
                guest,
                epoch,
                id,
                reason: Reason::DestinationRefused,
            },
            Standbys::Endless => return,
        });
    }

    fn checkpoints(&self) -> BoardCheckpoints {
        self.guest_ids()
            .take(BOARD_STANDBYS)
            .map(|guest| self.script.standbys.stats(guest))
            .collect()
    }

    fn backend_report(&self, _: ServiceId, guest: GuestId) -> Option<BackendReport> {
        let switches = &self.script.switches;
        (self.has(guest) || switches.report.is_some()).then(|| switches.backend(guest))
    }

    fn announcer_report(&self, _: ServiceId) -> Option<AnnouncerReport> {
        Some(self.script.switches.announcer())
    }

    fn learned_addresses(&self, guest: GuestId) -> LearnedAddresses {
        self.script.switches.learned(guest)
    }

    fn withdraw_address(&mut self, address: [u8; 4], _: Option<u16>) {
        self.board.withdrawn.push(address);
    }

    fn is_asleep(&self, guest: GuestId) -> bool {
        self.has(guest) && self.script.asleep.contains(&guest)
    }

    fn wake(&mut self, guest: GuestId) -> bool {
        if self.has(guest) {
            self.script.asleep.remove(&guest);
        }
        self.has(guest)
    }

    fn silent(&self) -> SilentGuests {
        let silent = |guest| {
            self.script
                .silent_seconds
                .map(|seconds| SilentGuest { guest, seconds })
        };
        self.guest_ids().filter_map(silent).collect()
    }

    fn guest_health(&self) -> GuestHealthList {
        let own = self.script.symptoms.iter().filter(|it| self.has(*it.0));
        own.map(|(&guest, &symptom)| GuestHealth { guest, symptom })
            .collect()
    }

    fn health(&mut self) -> Option<BoardHealth> {
        Some(BoardHealth {
            temperature: self.script.temperature?,
            slowed: 0,
            slowed_earlier: 1,
        })
    }

    fn totals(&self) -> Option<Totals> {
        self.board.totals.clone()
    }

    fn damage(&self, from: u32) -> DamagePage {
        self.board.damage.page(Micros(1), from)
    }

    fn full_disks(&self) -> FullDisks {
        let full = |guest| {
            Some(FullDisk {
                guest,
                serial: *b"disk-of-20-letters--",
                written_mib: 30,
                most_mib: 32,
                failed: self.script.failed_writes?,
            })
        };
        self.guest_ids().filter_map(full).collect()
    }

    fn volume_readiness(&self, _: &FullState, _: GuestId) -> Readiness {
        self.board.readiness.unwrap_or(Readiness::Ready)
    }

    fn provide_replica(
        &mut self,
        _: &FullState,
        _: (BoardId, GuestId),
        provision: Provision,
    ) -> Result<(), ReplicaObstacle> {
        self.board.provision = Some(provision);
        self.board.replica_obstacle.map_or(Ok(()), Err)
    }

    fn reconcile_volumes(&mut self, state: &FullState, board: BoardId) -> Reconciled {
        match (&self.board.jobs, &mut self.board.disk) {
            (Some(jobs), _) => jobs.reconcile(state, board),
            (None, Some(disk)) => disk.reconcile(state, board),
            (None, None) => Reconciled::default(),
        }
    }

    fn pool_free_bytes(&self) -> Option<u64> {
        let report = self.report();
        (report.format == DiskFormat::Pool).then_some(report.free_bytes)
    }

    /// Fake boards write no journal, but those with a pool pass for boards that do.
    fn has_journal(&self) -> bool {
        self.pool_free_bytes().is_some() && !self.board.has_lost_journal
    }

    fn disk_report(&self, _: &FullState) -> DiskReport {
        self.report()
    }

    fn datasets(&self, from: u16) -> DatasetPage {
        if let Some(jobs) = &self.board.jobs {
            return jobs.datasets(from);
        }
        self.board
            .disk
            .as_ref()
            .map(|it| it.datasets(from))
            .unwrap_or_default()
    }

    fn run_job(&mut self, request: &JobRequest, tool: Destination) -> JobStatus {
        if let (Some(jobs), Destination::One(tool)) = (&self.board.jobs, tool) {
            return jobs.run(request, tool);
        }
        let Some(disk) = &mut self.board.disk else {
            return JobError::NoDisk.into();
        };
        if !disk.finished.contains(&request.id)
            && let Some(import) = Import::new(request, disk)
        {
            disk.import.take_if(|it| it.job != request.id);
            return import.map_or_else(JobStatus::from, |import| {
                disk.import.get_or_insert(import);
                match disk.stalls {
                    true => JobStatus::Running {},
                    false => JobStatus::Receiving {
                        resume: ResumePoint::default(),
                    },
                }
            });
        }
        if let Destination::One(tool) = tool
            && let Some(export) = Export::new(request, tool, disk)
        {
            self.board.export.take_if(|it| it.job != request.id);
            return export.map_or_else(JobStatus::from, |export| {
                self.board.export.get_or_insert(export);
                JobStatus::Running {}
            });
        }
        disk.run_job(request)
    }

    fn cancel_job(&mut self, id: u64) -> JobStatus {
        self.board.export.take_if(|it| it.job == id);
        if let Some(disk) = &mut self.board.disk {
            disk.import.take_if(|it| it.job == id);
        }
        self.board
            .jobs
            .as_ref()
            .map_or(JobError::Abandoned.into(), |it| it.cancel(id))
    }

    fn has_image(&self, digest: &Digest) -> bool {
        self.image_length(digest).is_some()
    }

    fn can_load_image(&self, digest: &Digest) -> bool {
        let disk = self.board.disk.as_ref();
        self.has_image(digest) && disk.is_some_and(|it| it.pool.report.unkept_image_bytes == 0)
    }

    fn image_length(&self, digest: &Digest) -> Option<u32> {
        let image = self.board.images.get(digest)?;
        image.is_complete.then_some(image.bytes.len() as u32)
    }

    fn is_fetched(&self, digest: &Digest) -> bool {
        self.board
            .images
            .get(digest)
            .is_some_and(|it| it.is_complete && !it.is_packaged)
    }

    fn begin_image(&mut self, digest: &Digest, length: u32) -> bool {
        let used: usize = self.board.images.values().map(|it| it.bytes.len()).sum();
        if used + length as usize > self.script.image_capacity.unwrap_or(usize::MAX) {
            return false;
        }
        let image = StoredImage {
            bytes: vec![0; length as usize],
            is_complete: false,
            is_packaged: false,
        };
        let before = self.board.images.insert(*digest, image);
        assert!(before.is_none(), "an image is begun twice");
        true
    }

    fn end_image(&mut self, digest: &Digest, is_complete: bool) {
        if is_complete {
            self.image_mut(digest).is_complete = true;
        } else {
            self.board.images.remove(digest);
        }
    }

    fn drop_images(&mut self, needs: &dyn Fn(&Digest) -> bool) {
        self.board
            .images
            .retain(|digest, it| !it.is_complete || it.is_packaged || needs(digest));
    }

    fn listen(&mut self, guest: GuestId, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        let output = self
            .script
            .consoles
            .output
            .as_deref()
            .unwrap_or(CONSOLE_OUTPUT);
        let from = from.min(output.len() as u64);
        let rest = &output[from as usize..];
        let rest = &rest[..rest.len().min(to.len())];
        to[..rest.len()].copy_from_slice(rest);
        self.has(guest).then_some((from, rest.len()))
    }

    fn ask_guest_agent(&mut self, guest: GuestId, request: GuestAgentRequest) -> GuestAgentReply {
        if request.command == GuestAgentCommand::Stream {
            return self.init_answer(guest, request);
        }
        let is_here = self.has(guest);
        match &mut self.script.guest_agent {
            Some(answer) if is_here => answer(request),
            _ => GuestAgentReply::absent(),
        }
    }

    fn tell_init(&mut self, guest: GuestId, epoch: Epoch, part: MessagePart, page: &[u8]) {
        if self
            .board
            .guests
            .get(&guest)
            .is_some_and(|it| it.epoch == epoch)
        {
            self.put_page(guest, part, page);
        }
    }

    fn last_output(&self, guest: GuestId) -> Option<(Epoch, &[u8])> {
        let (epoch, output) = self.board.containers.last_outputs.get(&guest)?;
        Some((*epoch, output.as_bytes()))
    }

    fn offer_input(&mut self, guest: GuestId, bytes: &[u8]) -> usize {
        if self.has(guest) {
            self.script.consoles.read(bytes)
        } else {
            0
        }
    }
}
