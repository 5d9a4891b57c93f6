//! The connections between the parts of a board.
//!
//! No part imports one above it. Each declares what it needs as a host trait, and this file forwards those calls.

use alloc::string::ToString as _;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::peek;
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::MigrationId;
use cluster_proto::manifest::{Name, Nic};
use cluster_proto::service::volume_stream::job_of;
use el2_hyp::balancer::Balancer;
use el2_hyp::frame::{Frame, Mac};
use el2_hyp::gate::Cleared;
use el2_hyp::guest_agent::RealTime;
use el2_hyp::host::Host;
use el2_hyp::switch::{AttachError, Delivery, Forwarded, PortId, Stations};
use storage::VolumeName;

use super::core::Core;
use super::core_state::CoreState;
use super::parts::{Board, Platform};
use crate::agent::{BoardInfo, MemberHost};
use crate::console::{Console, RemoteLog, Uart};
use crate::damage::DamageReports;
use crate::disk::{BoardDisk, Holder, VolumeError};
use crate::guests::{
    AttachedVolume, DeviceAddress, GuestHost, Guests, ReservedPort, VolumeUnavailable,
};
use crate::journal::DiskJournal;
use crate::led::StatusLed;
use crate::media::Media;
use crate::migration::{MigrationHost, Migrations};
use crate::net::{Batch, FrameBatch, NetHost, Network, addresses};
use crate::pool::{BoardPool, Repair, ScrubHost, volume_of};
use crate::protection::{ProtectionHost, Protections, Traffic};
use crate::rehearsal::RehearsalHost;
use crate::replication::Replicator;
use crate::stream::{Attachments, StreamHost, Streams};
use crate::tasks::{StreamTasks, TaskHost};
use crate::time::Ticks;
use crate::upgrade::{BootControl, Upgrade};
use crate::volumes::Volumes;
use crate::wall_clock::WallClock;

impl<P: Platform> GuestHost for Core<P> {
    #[inline(always)]
    fn guests(&self) -> &'static Guests {
        self.board().guests
    }

    fn real_time(&self) -> Option<RealTime> {
        self.board().wall_clock.real_time()
    }

    fn add_console(&self, guest: usize, name: &str) {
        self.board().console.add_guest(guest, name);
    }

    fn remove_console(&self, guest: usize) {
        self.board().console.remove_guest(guest);
    }

    fn console_position(&self, guest: usize) -> u64 {
        self.board().console.output_position(guest)
    }

    fn reserve_port(
        &self,
        device: DeviceAddress,
        nic: &Nic,
        host_name: &Name,
    ) -> Result<ReservedPort, AttachError> {
        let port = self
            .net()
            .reserve(device, &addresses::nic_rules(&nic.rules))?;
        if let Some(address) = &nic.address {
            self.net()
                .set_lease(port, addresses::dhcp_lease(address, host_name));
        }
        Ok(ReservedPort {
            port,
            features: addresses::nic_features(&nic.rules),
        })
    }

    fn connect_port(&self, port: PortId, mac: Mac) -> Result<(), AttachError> {
        self.net().join(port, mac)
    }

    fn detach_port(&self, port: PortId) {
        self.net().detach(port);
    }

    fn release_port(&self, port: PortId) {
        self.net().release(port);
    }

    fn stations_behind(&self, port: PortId) -> Stations {
        self.net().learned_stations(port)
    }

    fn adopt_stations(&self, port: PortId, stations: &Stations) {
        self.net().adopt_stations(port, stations);
    }

    fn attach_local_volume(
        &self,
        device: DeviceAddress,
        name: &str,
    ) -> Result<AttachedVolume, VolumeUnavailable> {
        let disk = self
            .board_disk()
            .ok_or(VolumeError::NoPool)
            .map_err(unavailable)?;
        let claimed = self.board().pool.claim(disk, device, name);
        let (extent, is_read_only) = claimed.map_err(unavailable)?;
        Ok(AttachedVolume {
            extent,
            limits: disk.limits(),
            is_read_only,
        })
    }

    fn attach_replicated_volume(
        &self,
        device: DeviceAddress,
        name: &str,
    ) -> Result<AttachedVolume, VolumeUnavailable> {
        let disk = self
            .board_disk()
            .ok_or(VolumeError::NoPool)
            .map_err(unavailable)?;
        let extent = self
            .replication()
            .attach(device, name)
            .map_err(unavailable)?;
        Ok(AttachedVolume {
            extent,
            limits: disk.limits(),
            is_read_only: false,
        })
    }

    fn has_local_volume(&self, guest: usize) -> bool {
        self.board_disk()
            .is_some_and(|disk| disk.holders().has(Holder::Guest(guest)))
    }

    fn release_volumes(&self, guest: usize) {
        if let Some(disk) = self.board_disk() {
            self.replication().detach(guest);
            self.board().pool.detach(guest);
            disk.holders().release(Holder::Guest(guest));
        }
    }
}

fn unavailable(error: VolumeError) -> VolumeUnavailable {
    VolumeUnavailable {
        is_missing: error.is_absent(),
        message: error.to_string(),
    }
}

impl<P: Platform> ScrubHost for Core<P> {
    fn date(&self) -> u32 {
        self.board().wall_clock.seconds()
    }

    fn repair(&self, dataset: &str, block: u64) -> Repair {
        let holder = volume_of(dataset)
            .and_then(VolumeName::new)
            .and_then(|name| self.board_disk()?.holders().of(&name));
        match holder {
            Some(Holder::Group(_)) if self.board().replication.repair_block(dataset, block) => {
                Repair::Started
            }
            Some(Holder::Group(_)) => Repair::Later,
            _ => Repair::Impossible,
        }
    }
}

impl<P: Platform> NetHost for Core<P> {
    type Nic = P::Nic;

    #[inline]
    fn net(&self) -> &'static Network<P::Nic> {
        self.board().net()
    }

    fn wall_clock(&self) -> &WallClock {
        self.board().wall_clock
    }

    #[inline(always)]
    fn buffer_outbound(
        &self,
        guest: usize,
        from: PortId,
        frame: &Frame,
        batch: &impl FrameBatch,
    ) -> Forwarded {
        Traffic::of(self, guest).hold_frame(from, frame, batch)
    }

    #[inline(always)]
    fn diverts_inbound(&self, guest: usize) -> bool {
        Traffic::of(self, guest).is_input_diverted()
    }

    #[inline(always)]
    fn buffer_inbound(
        &self,
        guest: usize,
        to: PortId,
        frame: &Frame,
        batch: &impl FrameBatch,
    ) -> Delivery {
        Traffic::of(self, guest).buffer_input(to, frame, batch)
    }

    #[inline(always)]
    fn receive_stream(&self, from: Endpoint, datagram: &[u8]) {
        match peek(datagram) {
            Some((stream, _)) if stream.is_image() => self
                .board()
                .member
                .receive_image_frame(self.net().queues(), datagram),
            Some((stream, _)) if stream.id.is_of_volumes() => {
                self.replication().receive(self.net(), stream, datagram)
            }
            Some((stream, _)) if job_of(stream).is_some() => {
                self.net()
                    .queues()
                    .volume_inbox
                    .push_with_port(datagram, from.port);
                self.volumes().wake();
            }
            _ => self.board().streams.receive(from, datagram),
        }
    }

    #[inline]
    fn receive_loopback(&self, datagram: &[u8]) {
        self.board().streams.receive_loopback(datagram);
    }
}

impl<P: Platform> StreamHost for Core<P> {
    type Batch<'a> = Batch<'a, Self>;

    fn streams(&self) -> &'static Streams {
        self.board().streams
    }
    #[inline]
    fn keyring(&self) -> &'static Keyring {
        self.net().keyring()
    }
    fn begin_batch(&self) -> Self::Batch<'_> {
        Host::network(self)
    }
    fn attachments(&self) -> &'static dyn Attachments {
        self.board()
    }
}

impl<P: Platform> MigrationHost for Core<P> {
    fn migrations(&self) -> &'static Migrations {
        self.board().migrations
    }
    fn is_snapshot_prepared(&self, save: MigrationId) -> bool {
        self.volumes().is_snapshot_prepared(save)
    }
    fn take_snapshot(&self, save: MigrationId) -> bool {
        self.volumes().take_snapshot(save).is_ready()
    }
}

impl<P: Platform> ProtectionHost for Core<P> {
    #[inline]
    fn protections(&self) -> &'static Protections {
        self.board().protections
    }
    fn withhold_console(&self, slot: usize, byte: u8) {
        self.board().console.withhold(slot, byte);
    }
    fn release_console(&self, slot: usize, end: u64, cleared: &Cleared) {
        self.board().console.release(slot, end, cleared);
    }
    fn release_final_console(&self, slot: usize) {
        self.board().console.release_all(slot);
    }
    fn release_volume_writes(&self) {
        self.replication().request_poll();
    }
}

impl<P: Platform> TaskHost for Core<P> {
    fn tasks(&self) -> &'static StreamTasks {
        self.board().tasks
    }
}

impl<P: Platform> RehearsalHost for Core<P> {
    fn loopback(&self) -> Endpoint {
        self.board().net().loopback_endpoint()
    }
    fn move_console(&self, from: usize, to: usize) {
        self.board().console.move_guest(from, to);
    }
}

impl<P: Platform> Attachments for Board<P> {
    fn stations_behind(&self, port: PortId) -> Stations {
        self.net().learned_stations(port)
    }

    fn balancer(&self) -> Option<&Balancer> {
        Some(self.net().balancer())
    }

    fn read_console(&self, slot: usize, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        self.console.read_with_withheld(slot, from, to)
    }

    fn restore_console(&self, slot: usize, from: u64, output: &[u8]) {
        self.console.restore(slot, from, output);
    }
}

impl<P: Platform> MemberHost for Core<P> {
    type Driver = P::Disk;

    fn info(&self) -> &impl BoardInfo {
        &self.platform
    }

    fn idle_time(&self, now: Ticks) -> Ticks {
        Ticks(
            self.board()
                .cores
                .iter()
                .map(|core| core.idle.total(now.0))
                .sum(),
        )
    }

    fn core_states(&self) -> &'static [CoreState] {
        self.board().cores
    }

    fn consoles(&self) -> &Console<impl Uart> {
        self.board().console
    }

    fn remote_log(&self) -> &RemoteLog {
        self.board().log
    }

    fn led(&self) -> &StatusLed {
        self.board().led
    }

    fn board_disk(&self) -> Option<&'static BoardDisk<P::Disk>> {
        self.board().disk.get()
    }

    fn media(&self) -> Option<&Media<P::Disk>> {
        self.platform.media()
    }

    fn journal(&self) -> &DiskJournal<P::Disk> {
        self.board().journal
    }

    fn upgrade(&self) -> &Upgrade<P::Disk, impl BootControl> {
        self.board().upgrade
    }

    fn pool(&self) -> &BoardPool {
        self.board().pool
    }

    fn damage(&self) -> &DamageReports {
        self.board().damage
    }

    fn volumes(&self) -> &'static Volumes<P::Disk> {
        self.board().volumes
    }

    fn replication(&self) -> &'static Replicator<P::Disk> {
        self.board().replication
    }
}
