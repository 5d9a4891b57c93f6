//! What the guests' lifecycle needs from the console, the network and the disk.

use alloc::string::String;

use cluster_proto::manifest::{Name, Nic};
use el2_hyp::device::virtio::block::disk::Limits;
use el2_hyp::frame::Mac;
use el2_hyp::guest_agent::RealTime;
use el2_hyp::host::Host;
use el2_hyp::switch::{AttachError, PortId, Stations};
use el2_hyp::volume::Extent;

use super::table::Guests;

/// Names one virtio device on this board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceAddress {
    /// The guest's slot.
    pub guest: usize,
    /// The device's virtio-mmio slot in that guest.
    pub device: usize,
}

/// A switch port that is set aside for a guest's NIC.
pub struct ReservedPort {
    /// The port.
    pub port: PortId,
    /// The virtio features that the NIC offers.
    pub features: u64,
}

/// A volume that a guest may use.
pub struct AttachedVolume {
    /// Its sectors on the board's disk.
    pub extent: Extent,
    /// What that disk can do in one request.
    pub limits: Limits,
    /// Whether writes are refused.
    pub is_read_only: bool,
}

/// Why a guest cannot have a volume.
#[derive(Debug)]
pub struct VolumeUnavailable {
    /// True if the board has no such volume, so that trying again is pointless.
    pub is_missing: bool,
    /// The reason, for the operator.
    pub message: String,
}

/// The board, as one core sees it when it manages guests. A guest is named by its slot.
pub trait GuestHost: Host + 'static {
    /// The board's guests.
    fn guests(&self) -> &'static Guests;

    /// The time of day, if a source has told it to the board.
    fn real_time(&self) -> Option<RealTime> {
        None
    }

    /// Adds a guest to the console multiplexer.
    fn add_console(&self, guest: usize, name: &str);
    /// Removes a guest from the console multiplexer.
    fn remove_console(&self, guest: usize);
    /// The number of bytes that a guest has printed, on this board and on those that it came from.
    fn console_position(&self, guest: usize) -> u64;

    /// Sets a switch port aside. It carries no frames until it is connected.
    fn reserve_port(
        &self,
        device: DeviceAddress,
        nic: &Nic,
        host_name: &Name,
    ) -> Result<ReservedPort, AttachError>;
    /// Connects a reserved port. Fails if the address is in use on this board.
    fn connect_port(&self, port: PortId, mac: Mac) -> Result<(), AttachError>;
    /// Disconnects a port. Other cores may still be forwarding to it.
    fn detach_port(&self, port: PortId);
    /// Frees a detached port that no core uses any more.
    fn release_port(&self, port: PortId);
    /// The further MAC addresses that the switch has learned on a port, such as those of a guest's containers.
    fn stations_behind(&self, port: PortId) -> Stations;
    /// Teaches the switch the addresses that another board had learned on the guest's port.
    fn adopt_stations(&self, port: PortId, stations: &Stations);

    /// Gives a device the exclusive use of a volume that exists only on this board.
    fn attach_local_volume(
        &self,
        device: DeviceAddress,
        name: &str,
    ) -> Result<AttachedVolume, VolumeUnavailable>;
    /// Connects a device to this board's replica of a volume.
    fn attach_replicated_volume(
        &self,
        device: DeviceAddress,
        name: &str,
    ) -> Result<AttachedVolume, VolumeUnavailable>;
    /// Whether a guest uses an unreplicated volume, which pins it to this board.
    fn has_local_volume(&self, guest: usize) -> bool;
    /// Releases all volumes of a guest that has no request in flight.
    fn release_volumes(&self, guest: usize);
}
