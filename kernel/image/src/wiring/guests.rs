//! Connects guests to the console, the network and the disk.

use alloc::string::ToString as _;

use cluster_proto::manifest::{Name, Nic};
use el2_hyp::frame::Mac;
use el2_hyp::switch::{AttachError, PortId, Stations};
use kernel::guests::{
    AttachedVolume, DeviceAddress, GuestHost, Guests, ReservedPort, VolumeUnavailable,
};

use crate::disk::{Holder, VolumeError, disk};
use crate::host::CoreHost;
use crate::net::{self, addresses};
use crate::{console, guests, replication};

fn network() -> &'static net::Network {
    net::network().expect("a board has a switch")
}

fn unavailable(error: VolumeError) -> VolumeUnavailable {
    VolumeUnavailable {
        is_missing: error.is_absent(),
        message: error.to_string(),
    }
}

impl GuestHost for CoreHost {
    #[inline(always)]
    fn guests(&self) -> &'static Guests {
        &guests::GUESTS
    }

    fn add_console(&self, guest: usize, name: &str) {
        console::CONSOLE.add_guest(guest, name);
    }

    fn remove_console(&self, guest: usize) {
        console::CONSOLE.remove_guest(guest);
    }

    fn console_position(&self, guest: usize) -> u64 {
        console::CONSOLE.output_position(guest)
    }

    fn reserve_port(
        &self,
        device: DeviceAddress,
        nic: &Nic,
        host_name: &Name,
    ) -> Result<ReservedPort, AttachError> {
        let port = network().reserve(device, &addresses::nic_rules(&nic.rules))?;
        if let Some(address) = &nic.address {
            network().set_lease(port, addresses::dhcp_lease(address, host_name));
        }
        Ok(ReservedPort {
            port,
            features: addresses::nic_features(&nic.rules),
        })
    }

    fn connect_port(&self, port: PortId, mac: Mac) -> Result<(), AttachError> {
        network().join(port, mac)
    }

    fn detach_port(&self, port: PortId) {
        network().detach(port);
    }

    fn release_port(&self, port: PortId) {
        network().release(port);
    }

    fn stations_behind(&self, port: PortId) -> Stations {
        network().learned_stations(port)
    }

    fn adopt_stations(&self, port: PortId, stations: &Stations) {
        network().adopt_stations(port, stations);
    }

    fn attach_local_volume(
        &self,
        device: DeviceAddress,
        name: &str,
    ) -> Result<AttachedVolume, VolumeUnavailable> {
        let disk = disk().ok_or(VolumeError::NoTable).map_err(unavailable)?;
        let (extent, is_read_only) = disk.claim(name, device.guest).map_err(unavailable)?;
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
        let disk = disk().ok_or(VolumeError::NoTable).map_err(unavailable)?;
        let extent = replication::attach(device, name).map_err(unavailable)?;
        Ok(AttachedVolume {
            extent,
            limits: disk.limits(),
            is_read_only: false,
        })
    }

    fn has_local_volume(&self, guest: usize) -> bool {
        disk().is_some_and(|disk| disk.holders().has(Holder::Guest(guest)))
    }

    fn release_volumes(&self, guest: usize) {
        if let Some(disk) = disk() {
            replication::detach(guest);
            disk.holders().release(Holder::Guest(guest));
        }
    }
}
