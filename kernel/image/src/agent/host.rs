//! What the cluster's agent does to the board.

use cluster_proto::agent::Provision;
use cluster_proto::agent::peers::Destination;
use cluster_proto::agent::{self, JournalLost, RestoreProgress};
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::guest_from_manifest::device_spec_of;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, ServiceId};
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES, WEIGHT_MAX};
use cluster_proto::node::{Journal, Local};
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::service::alerts::Alert;
use cluster_proto::service::balancing::{AnnouncerReport, BackendReport, LearnedAddresses};
use cluster_proto::service::checkpoints::BoardCheckpoints;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::damage::DamagePage;
use cluster_proto::service::fetch::Store;
use cluster_proto::service::health::BoardHealth;
use cluster_proto::service::load::{Counts, Totals};
use cluster_proto::service::log::LogRange;
use cluster_proto::service::nics::GuestNicCounters;
use cluster_proto::service::overlays::{FullDisk, FullDisks, MAX_OVERLAYS};
use cluster_proto::service::progress::Progress;
use cluster_proto::service::sd_card::{CardState, CardStep};
use cluster_proto::service::seal::Seal;
use cluster_proto::service::silent::{MAX_SILENT, SilentGuest, SilentGuests};
use cluster_proto::service::volumes::{DiskVolumes, Resyncs, VolumeRequest, VolumeState};
use cluster_proto::service::{SaveRefusal, StartError};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::ReplicaObstacle;
use cluster_proto::state::types::{DeviceSpec, Digest, Protection, Reason};
use el2_hyp::gate::Ticks;
use el2_hyp::guest::Stop;
use el2_hyp::sched::{Cap, Weight};
use kernel::tasks::TaskHost;

use super::BoardClusterState;
use super::copy::{GuestCopy, PendingMigration, PendingStandby};
use super::state::AgentHost;
use crate::boot::image;
use crate::clock::ticks_at;
use crate::guests::{self, GuestEvent};
use crate::net::datagram::{BULK_PORT, FrameBuffer};
use crate::run_queue;
use crate::wiring::streams::{MIGRATIONS, PROTECTIONS, STREAMS};
use crate::{console, disk, health, info, replication, volumes, warn};
use kernel::agent::addresses::nic_counts;
use kernel::agent::services;
use kernel::agent::{arrivals, saves};
use kernel::net::FrameBatch as _;
use kernel::upgrade::SealedImage;

impl<H: TaskHost> AgentHost<'_, H> {
    /// What became of a guest that the agent does not know yet.
    pub fn next_event(&mut self) -> Option<Local> {
        while let Some(what) = STREAMS.events.pop() {
            match what {
                Local::Stays {
                    guest,
                    epoch,
                    id,
                    reason,
                } if id.is_of_file() => {
                    saves::note_failure(self.state, StreamId { guest, epoch, id }, reason)
                }
                what => return Some(what),
            }
        }
        loop {
            let (place, news) = guests::take_event()?;
            let Some(copy) = &mut self.state.copies[place] else {
                continue;
            };
            let (guest, epoch) = (copy.guest, copy.epoch);
            match news {
                GuestEvent::Started => {
                    self.state.note_start(guest, None);
                    return Some(Local::Started { guest, epoch });
                }
                // What has stopped by itself is told of when nothing is left of it: then it can start anew, here too.
                GuestEvent::Failed(why) => {
                    copy.reason = Reason::StartFailed;
                    self.state.note_start(guest, Some(&why));
                    guests::destroy(self.host, place);
                }
                GuestEvent::Ended(stop) => {
                    match stop {
                        Stop::Ended => {}
                        Stop::Watchdog => copy.reason = Reason::Hung,
                        _ => copy.reason = Reason::Crashed,
                    }
                    guests::destroy(self.host, place);
                }
                GuestEvent::Destroyed => {
                    let reason = copy.reason;
                    self.state.copies[place] = None;
                    return Some(Local::Gone {
                        guest,
                        epoch,
                        reason,
                    });
                }
            }
        }
    }

    /// Gives guests of the board's cores what the cluster state says.
    pub fn apply_shares(&mut self, state: &BoardClusterState) {
        for (place, copy) in self.state.copies.iter_mut().enumerate() {
            let Some(copy) = copy else { continue };
            let Some(share) = state.guest(copy.guest).map(|guest| &guest.share) else {
                continue;
            };
            if *share == copy.share {
                continue;
            }
            copy.share = *share;
            // The cluster state has checked the weight, against the same range.
            const { assert!(Weight::MAX == WEIGHT_MAX) };
            run_queue::set_weight(place, Weight::new(share.weight).unwrap_or(Weight::DEFAULT));
            run_queue::set_cap(place, Cap::new(share.cap));
        }
    }
}

impl<H> Store for AgentHost<'_, H> {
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

impl<H: TaskHost> agent::AgentHost<BOARDS, GUESTS, VOLUMES> for AgentHost<'_, H> {
    fn send(&mut self, to: Destination, frame: &[u8]) {
        self.view.send_datagram(to, frame);
    }

    fn send_stream(&mut self, to: agent::StreamPeer, key: &StreamKey, body: &Body<'_>) {
        let mut buffer = FrameBuffer::EMPTY;
        self.view
            .send_bulk(to.endpoint(BULK_PORT), key, body, &mut buffer);
    }

    fn stream_capacity(&mut self, to: agent::StreamPeer) -> usize {
        self.view.stream_capacity(to.endpoint(BULK_PORT))
    }

    fn doubt_link(&mut self, to: Destination) {
        if let Destination::One(one) = to {
            self.network.report_link_loss(one.address);
        }
    }

    fn persist(&mut self, place: Journal, record: &[u8]) {
        disk::JOURNAL.write(place, record);
    }

    fn persisted(&mut self) -> Result<u32, JournalLost> {
        disk::JOURNAL.progress()
    }

    fn card(&mut self, step: CardStep, digest: &Digest, seal: &Seal) -> CardState {
        let state = &self.state;
        disk::UPGRADE.step(step, digest, || {
            let mut keys = state.keys.iter().flatten();
            let key = keys.find(|key| key.cluster == seal.cluster)?;
            let image = state.images.find(digest)?.clone();
            Some(SealedImage::new(image, *key, *seal))
        })
    }

    fn read_log(&self, from: u64, to: &mut [u8]) -> LogRange {
        console::LOG.read(from, to)
    }

    fn alert(&self, index: u8) -> Option<Alert> {
        console::LOG.alert(index)
    }

    fn image(&self) -> u64 {
        image::id()
    }
}

impl<H: TaskHost> agent::GuestHost<BOARDS, GUESTS, VOLUMES> for AgentHost<'_, H> {
    fn start(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        arrived: Option<MigrationId>,
        state: &BoardClusterState,
    ) -> Result<(), Reason> {
        if let Some(id) = arrived {
            return arrivals::commit(self.state, self.host, guest, epoch, id);
        }
        if state.replicas(guest).is_some()
            && let Err(why) = replication::prepare(state, guest, None)
        {
            warn!("guest {guest} cannot be started: its volumes: {why}");
            return Err(match why.is_absent() {
                true => Reason::NoVolume,
                false => Reason::OldVolumes,
            });
        }
        if !replication::may_be_current(state, guest) {
            warn!("guest {guest} is not started here: another board's copy of its volumes counts");
            return Err(Reason::OldVolumes);
        }
        let Some(source) = self.state.source_of(state, guest) else {
            let why = "the ledger's description makes no guest here";
            warn!("guest {guest} cannot be started: {why}");
            self.state.note_start(guest, Some(&why));
            return Err(Reason::StartFailed);
        };
        let name = source.guest.name.clone();
        let made = guests::create(source).or_else(|why| {
            let again = self.state.source_without_spares(state, guest);
            guests::create(again.ok_or(why)?)
        });
        match made {
            Ok(place) => {
                self.state.copies[place] = Some(GuestCopy::new(guest, epoch));
                if let Some(slot) = guests::find(place) {
                    slot.guest.set_machine(self.state.machine);
                }
                info!("cluster: guest {name} is to start here, epoch {epoch}");
                guests::start(place);
                Ok(())
            }
            // A standby may have what it needs, and is about to give way.
            Err(why)
                if why.is_out_of_resources() && arrivals::is_freeing_slot(self.host, state) =>
            {
                Err(Reason::Busy)
            }
            Err(why) => {
                warn!("guest {name} cannot be started: {why}");
                self.state.note_start(guest, Some(&why));
                Err(match why.is_volume_missing() {
                    true => Reason::NoVolume,
                    false => Reason::StartFailed,
                })
            }
        }
    }

    fn send_guest(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        to: BoardId,
        at: Destination,
        downtime: Option<u16>,
    ) {
        if let Some(place) = self.state.slot_of(guest, epoch)
            && let Some(copy) = &mut self.state.copies[place]
        {
            let ordered = PendingMigration {
                id,
                to,
                at,
                downtime,
            };
            copy.migration = Some(ordered);
        }
    }

    fn protect(
        &mut self,
        (guest, epoch, id): (GuestId, Epoch, MigrationId),
        (to, at): (BoardId, Destination),
        kind: Protection,
    ) {
        if let Some(place) = self.state.slot_of(guest, epoch)
            && let Some(copy) = &mut self.state.copies[place]
        {
            copy.standby = Some(PendingStandby { id, to, at, kind });
        }
    }

    fn unprotect(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId) {
        self.abandon_move(guest, epoch, id);
    }

    fn checkpoints(&self) -> BoardCheckpoints {
        PROTECTIONS.stats.recent()
    }

    fn progress(&self, guest: GuestId) -> Option<Progress> {
        MIGRATIONS.progress.of(guest)
    }

    fn gear(&self, guest: GuestId, state: &BoardClusterState) -> Option<DeviceSpec> {
        let source = self.state.source_of(state, guest)?;
        Some(device_spec_of(&source.guest))
    }

    fn cards(&self, guest: GuestId) -> Option<GuestNicCounters> {
        let slot = self.state.slot_of_any_epoch(guest).and_then(guests::find)?;
        let nics = slot.source().guest.nics.iter();
        let ports = slot
            .ports()
            .iter()
            .map(|&port| self.network.port_counters(port));
        Some(
            nics.zip(ports)
                .map(|(nic, port)| nic_counts(nic, port))
                .collect(),
        )
    }

    fn backend_report(&self, service: ServiceId, guest: GuestId) -> Option<BackendReport> {
        services::report_backend(
            self.network.balancer(),
            service,
            guests::find(self.state.slot_of_any_epoch(guest)?)?,
        )
    }

    fn announcer_report(&self, service: ServiceId) -> Option<AnnouncerReport> {
        services::report_announcer(self.network.balancer(), service)
    }

    fn learned_addresses(&self, guest: GuestId) -> LearnedAddresses {
        let slot = self
            .state
            .slot_of_any_epoch(guest)
            .and_then(|id| guests::GUESTS.find(id));
        slot.map(services::report_addresses).unwrap_or_default()
    }

    fn withdraw_address(&mut self, address: [u8; 4], vlan: Option<u16>) {
        self.balancer
            .withdraw(self.network.balancer(), address, vlan);
    }

    fn is_asleep(&self, guest: GuestId) -> bool {
        let slot = self.state.slot_of_any_epoch(guest).and_then(guests::find);
        slot.is_some_and(|slot| slot.guest.is_asleep())
    }

    fn wake(&mut self, guest: GuestId) -> bool {
        let slot = self.state.slot_of_any_epoch(guest).and_then(guests::find);
        if let Some(slot) = slot {
            slot.guest.wake(self.host);
        }
        slot.is_some()
    }

    fn silent(&self) -> SilentGuests {
        let places = self.state.copies.iter().enumerate();
        let silent = places.filter_map(|(place, copy)| {
            let guest = copy.as_ref()?.guest;
            let seconds = guests::silent_for(place)?;
            Some(SilentGuest { guest, seconds })
        });
        silent.take(MAX_SILENT).collect()
    }

    fn health(&mut self) -> Option<BoardHealth> {
        health::current()
    }

    fn full_disks(&self) -> FullDisks {
        let places = self.state.copies.iter().enumerate();
        let guests =
            places.filter_map(|(place, copy)| Some((copy.as_ref()?.guest, guests::find(place)?)));
        let full = guests.flat_map(|(guest, slot)| {
            slot.guest.full_disks().map(move |disk| {
                // Its memory is whole blocks of 2 MiB, and a description has even numbers.
                let most_mib = (disk.most >> 21 << 1) as u32;
                FullDisk {
                    guest,
                    serial: *disk.serial.bytes(),
                    written_mib: most_mib.min((disk.written >> 20) as u32),
                    most_mib,
                    failed: disk.failed,
                }
            })
        });
        full.take(MAX_OVERLAYS).collect()
    }

    fn volumes(&self, from: u8) -> Option<DiskVolumes> {
        volumes::list(from)
    }

    fn damage(&self, from: u32) -> DamagePage {
        disk::DAMAGE.page(from)
    }

    fn renewals(&self) -> Resyncs {
        replication::resyncs()
    }

    fn compare_volumes(&mut self, guest: GuestId, id: u64, repairs: bool) -> Option<Comparison> {
        replication::compare(guest, id, repairs)
    }

    fn unstarted(&self, guest: GuestId) -> StartError {
        self.state.start_error(guest)
    }

    fn volume_readiness(&self, state: &BoardClusterState, guest: GuestId) -> Readiness {
        volumes::readiness(state, guest)
    }

    fn provide_replica(
        &mut self,
        state: &BoardClusterState,
        copy: (BoardId, GuestId),
        wish: Provision,
    ) -> Result<(), ReplicaObstacle> {
        volumes::provide(state, copy, wish)
    }

    fn change_volume(&mut self, order: &VolumeRequest) -> VolumeState {
        volumes::change(order)
    }

    fn fill_volume(&mut self, order: u64, place: (u32, u8), bytes: &[u8]) -> VolumeState {
        volumes::fill(order, place, bytes)
    }

    fn seek_volume(&mut self, order: u64, chunk: u32) -> VolumeState {
        volumes::seek(order, chunk)
    }

    fn read_volume(&mut self, order: u64, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
        volumes::read(order, piece, to);
    }

    fn totals(&self) -> Option<Totals> {
        Some(self.load_totals())
    }

    fn counts(&self, guest: Option<GuestId>) -> Option<Counts> {
        match guest {
            Some(guest) => self.guest_counts(guest),
            None => Some(self.board_counts()),
        }
    }

    fn abandon_move(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId) {
        if let Some(place) = self.state.slot_of(guest, epoch)
            && let Some(copy) = &mut self.state.copies[place]
        {
            copy.migration = copy.migration.filter(|ordered| ordered.id != id);
            copy.standby = copy.standby.filter(|ordered| ordered.id != id);
            STREAMS.inboxes.cancel(place, StreamId { guest, epoch, id });
        }
    }

    fn renew(&mut self, guest: GuestId, from: Epoch, to: Epoch) {
        if let Some(place) = self.state.slot_of(guest, from)
            && let Some(copy) = &mut self.state.copies[place]
        {
            copy.epoch = to;
            guests::freeze(place);
            STREAMS.inboxes.cancel_any(place);
        }
    }

    fn brought(&self, guest: GuestId, epoch: Epoch, id: MigrationId) -> RestoreProgress {
        let epoch = Epoch(epoch.0 - 1);
        STREAMS
            .inboxes
            .arrival_status(StreamId { guest, epoch, id })
    }

    fn save(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        at: Destination,
    ) -> Option<SaveRefusal> {
        saves::request(self.state, self.host, StreamId { guest, epoch, id }, at).err()
    }

    fn freeze(&mut self, guest: GuestId, epoch: Epoch) {
        if let Some(place) = self.state.slot_of(guest, epoch) {
            saves::cancel(self.state, &STREAMS, place);
            guests::freeze(place);
        }
    }

    fn resume(&mut self, guest: GuestId, epoch: Epoch) {
        if let Some(place) = self.state.slot_of(guest, epoch) {
            guests::resume(place);
        }
    }

    fn destroy(&mut self, guest: GuestId, epoch: Epoch) {
        let Some(place) = self.state.slot_of(guest, epoch) else {
            return;
        };
        if STREAMS.inboxes.is_migrating_out(place) {
            // It may be another board's by now: its cards leave the network at once.
            guests::depart(self.host, place);
            MIGRATIONS.progress.note_handed_over(guest, epoch);
            STREAMS.inboxes.cancel_any(place);
        } else {
            guests::destroy(self.host, place);
            STREAMS.inboxes.wake(place);
        }
    }

    fn permit(&mut self, guest: GuestId, epoch: Epoch, until: Micros) {
        if let Some(place) = self.state.slot_of(guest, epoch) {
            guests::permit(
                &self.state.authority,
                place,
                Ticks(ticks_at(until)),
                epoch.0,
            );
        }
    }

    fn has_image(&self, digest: &Digest) -> bool {
        self.state.images.find(digest).is_some()
    }

    fn image_length(&self, digest: &Digest) -> Option<u32> {
        self.state.images.find(digest).map(|it| it.image.length)
    }

    fn is_fetched(&self, digest: &Digest) -> bool {
        self.state.images.is_fetched(digest)
    }

    fn begin_image(&mut self, digest: &Digest, length: u32) -> bool {
        self.state.images.begin(digest, length)
    }

    fn end_image(&mut self, digest: &Digest, whole: bool) {
        match whole {
            true => self.state.images.commit(digest),
            false => self.state.images.abort(digest),
        }
    }

    fn drop_images(&mut self, needs: &dyn Fn(&Digest) -> bool) {
        self.state.images.retain(needs);
    }

    fn listen(&mut self, guest: GuestId, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        console::CONSOLE.read(self.state.slot_of_any_epoch(guest)?, from, to)
    }

    fn offer_input(&mut self, guest: GuestId, bytes: &[u8]) -> usize {
        let slot = self.state.slot_of_any_epoch(guest);
        slot.map_or(0, |slot| guests::offer_input(self.host, slot, bytes))
    }

    fn type_in(&mut self, guest: GuestId, bytes: &[u8]) -> bool {
        let slot = self.state.slot_of_any_epoch(guest).and_then(guests::find);
        let Some(slot) = slot else { return false };
        for &byte in bytes {
            // A guest that does not read loses what its FIFO cannot hold, as on a real line.
            let _ = slot.guest.receive(self.host, byte);
        }
        true
    }
}
