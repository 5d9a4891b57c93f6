//! The calls that the cluster agent makes during a turn, each forwarded to the part of the board that it concerns.
//!
//! The traits in [`cluster_proto::agent`] document the methods. None of them blocks: whatever takes time is queued, and
//! its outcome reaches the agent as an event in a later turn.

use cluster_proto::agent::peers::Destination;
use cluster_proto::agent::{
    self, Attention, JournalLost, KeeperStatus, Provision, Reconciled, RestoreProgress,
};
use cluster_proto::bulk::frame::{Body, StreamId, StreamKey};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, ServiceId};
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::node::Journal;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::service::alerts::Alert;
use cluster_proto::service::balancing::{AnnouncerReport, BackendReport, LearnedAddresses};
use cluster_proto::service::checkpoints::BoardCheckpoints;
use cluster_proto::service::damage::DamagePage;
use cluster_proto::service::datasets::{DatasetPage, DiskReport};
use cluster_proto::service::diagnostics;
use cluster_proto::service::fetch::Store;
use cluster_proto::service::guest_agent::{GuestAgentReply, GuestAgentRequest, MessagePart};
use cluster_proto::service::guest_health::{GuestHealthList, Symptom};
use cluster_proto::service::health::BoardHealth;
use cluster_proto::service::jobs::{JobError, JobRequest, JobStatus, JobTask};
use cluster_proto::service::load::{Counts, Totals};
use cluster_proto::service::log::LogRange;
use cluster_proto::service::media;
use cluster_proto::service::nics::GuestNicCounters;
use cluster_proto::service::overlays::FullDisks;
use cluster_proto::service::progress::Progress;
use cluster_proto::service::resyncs::Resyncs;
use cluster_proto::service::sd_card::{CardState, CardStep};
use cluster_proto::service::seal::Seal;
use cluster_proto::service::silent::{MAX_SILENT, SilentGuest, SilentGuests};
use cluster_proto::service::{SaveRefusal, StartError};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{Digest, Protection, Reason, ReplicaObstacle, Volume};

use super::addresses::nic_counts;
use super::conversion::grow_pool;
use super::copy::{PendingMigration, PendingStandby};
use super::host::{BoardInfo as _, MemberHost};
use super::turn::Turn;
use super::{arrivals, saves, services};
use crate::limits::BoardClusterState;
use crate::net::FrameBatch as _;
use crate::net::datagram::{BULK_PORT, FrameBuffer};
use crate::time;
use crate::upgrade::SealedImage;

impl<H: MemberHost> agent::GuestHost<BOARDS, GUESTS, VOLUMES> for Turn<'_, H> {
    // Ownership and leases.

    fn start(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        arrived: Option<MigrationId>,
        cluster: &BoardClusterState,
    ) -> Result<(), Reason> {
        match arrived {
            // The guest's state is here already, from a migration, a restore or a standby's checkpoints.
            Some(id) => arrivals::commit(self.state, self.host, guest, epoch, id),
            None => self.boot_guest(guest, epoch, cluster),
        }
    }

    fn permit(&mut self, guest: GuestId, epoch: Epoch, until: Micros) {
        if let Some(slot) = self.state.slot_of(guest, epoch) {
            self.host
                .guests()
                .permit(&self.state.authority, slot, time::ticks_at(until), epoch.0);
        }
    }

    fn freeze(&mut self, guest: GuestId, epoch: Epoch) {
        if let Some(slot) = self.state.slot_of(guest, epoch) {
            saves::cancel(self.state, self.host.streams(), slot);
            self.host.guests().freeze(slot);
        }
    }

    fn resume(&mut self, guest: GuestId, epoch: Epoch) {
        if let Some(slot) = self.state.slot_of(guest, epoch) {
            self.host.guests().resume(slot);
        }
    }

    fn renew(&mut self, guest: GuestId, from: Epoch, to: Epoch) {
        if let Some((slot, copy)) = self.copy_mut(guest, from) {
            copy.epoch = to;
            self.host.guests().freeze(slot);
            self.host.streams().inboxes.cancel_any(slot);
        }
    }

    fn destroy(&mut self, guest: GuestId, epoch: Epoch) {
        self.destroy_guest(guest, epoch);
    }

    fn attention(&self, guest: GuestId, epoch: Epoch) -> Attention {
        let guests = self.host.guests();
        let slot = self.state.slot_of(guest, epoch);
        match slot.and_then(|slot| guests.find(slot)).map(|it| &it.guest) {
            Some(it) if guests.symptom(it.id).is_some_and(Symptom::is_certain) => Attention::Dead,
            Some(it) if !it.can_be_asked_to_shut_down(self.host) => Attention::NotListening,
            _ => Attention::Listening,
        }
    }

    fn press_power_button(&mut self, guest: GuestId, epoch: Epoch) -> bool {
        // A copy that is being torn down reports its end by itself.
        let slot = self
            .state
            .slot_of(guest, epoch)
            .and_then(|slot| self.host.guests().find(slot));
        slot.is_none_or(|slot| slot.guest.press_power_button(self.host))
    }

    // Migrations, standbys and saves.

    fn send_guest(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        to: BoardId,
        at: Destination,
        downtime: Option<u16>,
    ) {
        if let Some((_, copy)) = self.copy_mut(guest, epoch) {
            copy.migration = Some(PendingMigration {
                id,
                to,
                at,
                downtime,
            });
        }
    }

    fn abandon_move(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId) {
        if let Some((slot, copy)) = self.copy_mut(guest, epoch) {
            copy.migration = copy.migration.filter(|pending| pending.id != id);
            copy.standby = copy.standby.filter(|pending| pending.id != id);
            self.host
                .streams()
                .inboxes
                .cancel(slot, StreamId { guest, epoch, id });
        }
    }

    fn protect(
        &mut self,
        (guest, epoch, id): (GuestId, Epoch, MigrationId),
        (to, at): (BoardId, Destination),
        kind: Protection,
    ) {
        if let Some((_, copy)) = self.copy_mut(guest, epoch) {
            copy.standby = Some(PendingStandby { id, to, at, kind });
        }
    }

    fn unprotect(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId) {
        self.abandon_move(guest, epoch, id);
    }

    fn save(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        at: Destination,
        key_tag: u32,
    ) -> Option<SaveRefusal> {
        let stream = StreamId { guest, epoch, id };
        saves::request(self.state, self.host, stream, at, key_tag).err()
    }

    fn brought(&self, guest: GuestId, epoch: Epoch, id: MigrationId) -> RestoreProgress {
        // A stream is named by the epoch before the handover.
        let epoch = Epoch(epoch.0 - 1);
        self.host
            .streams()
            .inboxes
            .arrival_status(StreamId { guest, epoch, id })
    }

    fn progress(&self, guest: GuestId) -> Option<Progress> {
        self.host.migrations().progress.of(guest)
    }

    fn checkpoints(&self) -> BoardCheckpoints {
        self.host.protections().stats.recent()
    }

    // Images.

    fn has_image(&self, digest: &Digest) -> bool {
        self.state.images.find(digest).is_some()
    }

    fn image_length(&self, digest: &Digest) -> Option<u32> {
        self.state.images.find(digest).map(|it| it.image.length)
    }

    fn is_fetched(&self, digest: &Digest) -> bool {
        self.state.images.is_fetched(digest)
    }

    fn can_load_image(&self, digest: &Digest) -> bool {
        self.state.archived.loadable.contains(digest)
    }

    fn begin_image(&mut self, digest: &Digest, length: u32) -> bool {
        self.state.images.begin(digest, length)
    }

    fn end_image(&mut self, digest: &Digest, is_complete: bool) {
        match is_complete {
            true => self.state.images.commit(digest),
            false => self.state.images.abort(digest),
        }
    }

    fn drop_images(&mut self, needs: &dyn Fn(&Digest) -> bool) {
        self.state.images.retain(needs);
    }

    // Volumes.

    fn pool_free_bytes(&self) -> Option<u64> {
        self.host.volumes().free_bytes()
    }

    fn has_journal(&self) -> bool {
        self.host.journal().is_working()
    }

    fn disk_report(&self, cluster: &BoardClusterState) -> DiskReport {
        let (disk, guests) = (
            self.host.board_disk(),
            &mut self.owned_guests().map(|it| it.0),
        );
        DiskReport {
            growth: disk.map(|it| it.growth()).unwrap_or_default(),
            activity: disk.map(|it| it.activity()).unwrap_or_default(),
            unkept_image_bytes: self.state.archived.unkept_bytes,
            ..self.host.volumes().report(cluster, guests)
        }
    }

    fn datasets(&self, from: u16) -> DatasetPage {
        self.host.volumes().datasets(from)
    }

    fn run_job(&mut self, request: &JobRequest, tool: Destination) -> JobStatus {
        if matches!(request.task, JobTask::GrowPool {}) {
            return grow_pool(self.host);
        }
        match tool {
            Destination::One(tool) => {
                let addressee = self.host.keyring().tool_at(tool.address, tool.port);
                self.host
                    .volumes()
                    .run_job(request, (tool, addressee), &self.state.keys)
            }
            Destination::Everyone => JobError::Invalid.into(),
        }
    }

    fn cancel_job(&mut self, job: u64) -> JobStatus {
        self.host.volumes().cancel_job(job)
    }

    fn volume_readiness(&self, cluster: &BoardClusterState, guest: GuestId) -> Readiness {
        self.host.volumes().readiness(cluster, guest)
    }

    fn lacks_volume(&self, volume: &Volume) -> bool {
        self.host.volumes().lacks_volume(volume)
    }

    fn provide_replica(
        &mut self,
        cluster: &BoardClusterState,
        (board, guest): (BoardId, GuestId),
        provision: Provision,
    ) -> Result<(), ReplicaObstacle> {
        self.host
            .volumes()
            .provide(cluster, board, guest, provision)
    }

    fn keeper_status(&self, guest: GuestId) -> KeeperStatus {
        self.host.replication().keeper_status(guest)
    }

    fn replica_footprint(&mut self, cluster: &BoardClusterState, guest: GuestId) -> Option<u32> {
        self.host.volumes().footprint_mib(cluster, guest)
    }

    fn remove_former_replica(
        &mut self,
        cluster: &BoardClusterState,
        (board, guest): (BoardId, GuestId),
    ) {
        self.host.volumes().remove_former(cluster, board, guest);
    }

    fn reconcile_volumes(&mut self, cluster: &BoardClusterState, board: BoardId) -> Reconciled {
        self.host.volumes().mark_trial_volumes(cluster, board);
        self.host.volumes().reconcile(cluster, board)
    }

    fn compare_volumes(&mut self, guest: GuestId, id: u64, repairs: bool) -> Option<Comparison> {
        self.host.replication().compare(guest, id, repairs)
    }

    fn renewals(&self) -> Resyncs {
        self.host.replication().resyncs()
    }

    fn damage(&self, from: u32) -> DamagePage {
        self.host.damage().page(from)
    }

    // Service addresses.

    fn backend_report(&self, service: ServiceId, guest: GuestId) -> Option<BackendReport> {
        services::report_backend(self.host.net().balancer(), service, self.find(guest)?)
    }

    fn announcer_report(&self, service: ServiceId) -> Option<AnnouncerReport> {
        services::report_announcer(self.host.net().balancer(), service)
    }

    fn learned_addresses(&self, guest: GuestId) -> LearnedAddresses {
        self.find(guest)
            .map(services::report_addresses)
            .unwrap_or_default()
    }

    fn withdraw_address(&mut self, address: [u8; 4], vlan: Option<u16>) {
        self.balancer
            .withdraw(self.host.net().balancer(), address, vlan);
    }

    // Consoles and suspended guests.

    fn listen(&mut self, guest: GuestId, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        self.host
            .consoles()
            .read(self.state.slot_of_any_epoch(guest)?, from, to)
    }

    fn ask_guest_agent(&mut self, guest: GuestId, request: GuestAgentRequest) -> GuestAgentReply {
        let slot = self.state.slot_of_any_epoch(guest);
        slot.map_or_else(GuestAgentReply::absent, |slot| {
            self.host.guests().ask_guest_agent(self.host, slot, request)
        })
    }

    fn tell_init(&mut self, guest: GuestId, epoch: Epoch, part: MessagePart, page: &[u8]) {
        if let Some(slot) = self.state.slot_of(guest, epoch) {
            self.host.guests().tell_init(self.host, slot, part, page);
        }
    }

    fn last_output(&self, guest: GuestId) -> Option<(Epoch, &[u8])> {
        self.state.last_outputs.find(guest)
    }

    fn offer_input(&mut self, guest: GuestId, bytes: &[u8]) -> usize {
        let slot = self.state.slot_of_any_epoch(guest);
        slot.map_or(0, |slot| {
            self.host.guests().offer_input(self.host, slot, bytes)
        })
    }

    fn is_asleep(&self, guest: GuestId) -> bool {
        self.find(guest).is_some_and(|slot| slot.guest.is_asleep())
    }

    fn wake(&mut self, guest: GuestId) -> bool {
        self.find(guest)
            .map(|slot| slot.guest.wake(self.host))
            .is_some()
    }

    // Reports.

    fn cards(&self, guest: GuestId) -> Option<GuestNicCounters> {
        let slot = self.find(guest)?;
        let nics = slot.source().guest.nics.iter().zip(slot.ports());
        let counters =
            nics.map(|(nic, &port)| nic_counts(nic, self.host.net().port_counters(port)));
        Some(counters.collect())
    }

    fn silent(&self) -> SilentGuests {
        let silent = self.owned_guests().filter_map(|(guest, slot)| {
            let seconds = self.host.guests().silent_for(self.host, slot.guest.id)?;
            Some(SilentGuest { guest, seconds })
        });
        silent.take(MAX_SILENT).collect()
    }

    fn guest_health(&self) -> GuestHealthList {
        self.guests_with_symptoms()
    }

    fn health(&mut self) -> Option<BoardHealth> {
        self.host.info().health()
    }

    fn full_disks(&self) -> FullDisks {
        self.full_overlays()
    }

    fn unstarted(&self, guest: GuestId) -> StartError {
        self.state.start_error(guest)
    }

    fn totals(&self) -> Option<Totals> {
        // The agent asks once in each period of load reports, which saves the disk a timer of its own.
        if let Some(disk) = self.host.board_disk() {
            disk.start_sampling_period();
        }
        Some(self.load_totals())
    }

    fn counts(&self, guest: Option<GuestId>) -> Option<Counts> {
        match guest {
            Some(guest) => self.guest_counts(guest),
            None => Some(self.board_counts()),
        }
    }
}

impl<H: MemberHost> Store for Turn<'_, H> {
    fn write(&mut self, digest: &Digest, from: u32, bytes: &[u8]) {
        self.state.images.write(digest, from, bytes);
    }

    fn pass(&mut self, digest: &Digest, bytes: &[u8]) {
        self.state.images.update_checksum(digest, bytes);
    }

    fn read(&self, digest: &Digest, from: u32, to: &mut [u8]) -> bool {
        self.state.images.read(digest, from, to)
    }
}

impl<H: MemberHost> agent::AgentHost<BOARDS, GUESTS, VOLUMES> for Turn<'_, H> {
    fn send(&mut self, to: Destination, frame: &[u8]) {
        self.batch.send_datagram(to, frame);
    }

    fn keyring(&self) -> Option<&Keyring> {
        Some(self.host.keyring())
    }

    fn send_stream(&mut self, to: agent::StreamPeer, key: &StreamKey, body: &Body<'_>) {
        let mut buffer = FrameBuffer::EMPTY;
        self.batch
            .send_bulk(to.endpoint(BULK_PORT), key, body, &mut buffer);
    }

    fn stream_capacity(&mut self, to: agent::StreamPeer) -> usize {
        self.batch.stream_capacity(to.endpoint(BULK_PORT))
    }

    fn doubt_link(&mut self, to: Destination) {
        if let Destination::One(one) = to {
            self.host.net().report_link_loss(one.address);
        }
    }

    fn persist(&mut self, position: Journal, record: &[u8]) {
        self.host.journal().write(position, record);
    }

    fn may_journal_recover(&self) -> bool {
        self.host.pool().is_present() && self.host.journal().can_recover()
    }

    fn take_journal_recovery(&mut self) -> bool {
        self.host.journal().take_recovery()
    }

    fn persisted(&mut self) -> Result<u32, JournalLost> {
        self.host.journal().progress()
    }

    fn card(&mut self, step: CardStep, digest: &Digest, seal: &Seal) -> CardState {
        let state = &self.state;
        self.host.upgrade().step(step, digest, || {
            let mut keys = state.keys.iter().flatten();
            let key = keys.find(|key| key.cluster == seal.cluster)?;
            let image = state.images.find(digest)?.clone();
            Some(SealedImage::new(image, *key, *seal))
        })
    }

    fn read_log(&self, from: u64, to: &mut [u8]) -> LogRange {
        self.host.remote_log().read(from, to)
    }

    fn alert(&self, index: u8) -> Option<Alert> {
        self.host.remote_log().alert(index)
    }

    fn diagnose(&mut self, request: &diagnostics::Request) -> Option<diagnostics::Reply> {
        self.answer_diagnostics(request)
    }

    fn answer_media(&mut self, request: media::Request) -> Option<media::Reply> {
        super::answer_media(self.host, request)
    }

    fn note_echo(&mut self, peer: BoardId, token: u64) {
        self.state.self_test.note_echo(peer, token);
    }

    fn image(&self) -> u64 {
        self.host.info().image_id()
    }
}
