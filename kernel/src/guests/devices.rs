//! Creating a guest's virtio devices, and releasing the ports, volumes and memory behind them.
//!
//! Devices fill the virtio-mmio slots in a fixed order, on which migration relies: disks, NICs, console, entropy,
//! the agent's port, the power key.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use cluster_proto::manifest::{Backing, Disk, Name};
use cluster_proto::state::types::BootMethod;
use el2_hyp::addr::BLOCK_2M;
use el2_hyp::device::virtio::block::{Block, Serial};
use el2_hyp::device::virtio::entropy::Generator;
use el2_hyp::frame::Mac;
use el2_hyp::guest::Device;
use el2_hyp::record::device::DeviceKindState;
use el2_hyp::record::intake::GuestState;
use el2_hyp::switch::AttachError;
use el2_hyp::volume::SECTOR_BYTES;
use el2_hyp::volume::overlay::{BLOCK_BYTES, Overlay, OverlayError, OverlayMemory};
use el2_hyp::volume::pieces::ImageBytes;

use super::host::{DeviceAddress, GuestHost, VolumeUnavailable};
use super::slot::Resources;
use crate::images::{GuestSource, StoredImage};
use crate::{memory, random};

/// The blocks of memory that one step of a teardown frees.
const BLOCKS_PER_STEP: usize = 64;

/// Why a device cannot be created.
#[derive(Debug)]
pub enum DeviceError {
    /// There is not enough memory for an overlay of this many MiB.
    Memory(u64),
    /// An ephemeral disk has an invalid size.
    Overlay(OverlayError),
    /// The named volume cannot be used.
    Volume(Name, VolumeUnavailable),
    /// The switch refuses a NIC.
    Nic(AttachError),
}

impl fmt::Display for DeviceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory(mib) => write!(
                f,
                "its disks want {mib} MiB of memory, and {} are free",
                memory::free_mib()
            ),
            Self::Overlay(error) => write!(f, "its disk: {error:?}"),
            Self::Volume(name, error) => write!(f, "its volume {name}: {}", error.message),
            Self::Nic(AttachError::Full) => write!(f, "the board's switch has no port left"),
            Self::Nic(AttachError::Address) => write!(f, "its NIC's address is in use"),
        }
    }
}

/// Creates the devices of the guest in slot `guest`. What they take is added to `resources`, even after a failure.
pub(super) fn build(
    host: &impl GuestHost,
    guest: usize,
    source: &GuestSource,
    resources: &mut Resources,
) -> Result<Box<[Device]>, DeviceError> {
    let config = &source.guest;
    let mut devices = Vec::new();
    for (disk, image) in config.disks.iter().zip(&source.disks) {
        let address = DeviceAddress {
            guest,
            device: devices.len(),
        };
        devices.push(Device::block(block_device(
            host,
            address,
            disk,
            image.as_ref(),
            resources,
        )?));
    }
    for nic in &config.nics {
        let address = DeviceAddress {
            guest,
            device: devices.len(),
        };
        let reserved = host
            .reserve_port(address, nic, &config.name)
            .map_err(DeviceError::Nic)?;
        resources.ports.push(reserved.port);
        devices.push(Device::network(
            Mac(nic.mac.octets()),
            reserved.port,
            reserved.features,
        ));
    }
    if config.virtio_console {
        devices.push(Device::console());
    }
    if config.entropy {
        devices.push(Device::entropy(Generator::new(random::draw())));
    }
    if config.machine.has_agent_port {
        devices.push(Device::agent_port());
    }
    if config.machine.boot != BootMethod::UefiAcpi {
        devices.push(Device::power_key());
    }
    Ok(devices.into_boxed_slice())
}

fn block_device(
    host: &impl GuestHost,
    address: DeviceAddress,
    disk: &Disk,
    image: Option<&StoredImage>,
    resources: &mut Resources,
) -> Result<Block<'static>, DeviceError> {
    let serial = Serial::new(disk.serial.as_str());
    let (name, attached) = match &disk.backing {
        Backing::Local { volume } => (volume, host.attach_local_volume(address, volume.as_str())),
        Backing::Replicated { volume, .. } => (
            volume,
            host.attach_replicated_volume(address, volume.as_str()),
        ),
        Backing::Ephemeral { size, overlay, .. } => {
            let image = image.map_or_else(|| ImageBytes::of(&[]), |image| image.bytes().clone());
            let sectors = u64::from(size.sectors());
            let capacity = overlay.as_ref().map_or(0, |mib| u64::from(mib.get()) << 20);
            let room = Block::ephemeral_room(sectors);
            let memory = overlay_memory(room, capacity, resources)?;
            let overlay = Overlay::over(image, room, memory).map_err(DeviceError::Overlay)?;
            return Ok(Block::ephemeral_with_room(
                overlay,
                sectors,
                disk.read_only,
                serial,
            ));
        }
    };
    resources.has_volumes = true;
    let volume = attached.map_err(|error| DeviceError::Volume(name.clone(), error))?;
    let mut block = Block::local(
        volume.extent,
        volume.limits,
        volume.is_read_only || disk.read_only,
        serial,
    );
    block.offer_discards();
    // A pool's disk never sees a guest's buffers.
    block.lift_segment_limit();
    Ok(block)
}

/// Allocates an overlay's block map, and space for `capacity` bytes of the guest's writes.
fn overlay_memory(
    sectors: u64,
    capacity: u64,
    resources: &mut Resources,
) -> Result<OverlayMemory, DeviceError> {
    let disk_bytes = (sectors * SECTOR_BYTES).next_multiple_of(BLOCK_BYTES);
    let map_bytes =
        Overlay::memory_for(sectors).ok_or(DeviceError::Overlay(OverlayError::Size))? - disk_bytes;
    let bytes = (map_bytes + capacity.min(disk_bytes)).next_multiple_of(BLOCK_2M);
    let blocks = memory::allocate_blocks(bytes).ok_or(DeviceError::Memory(bytes >> 20))?;
    resources.memory.extend(&blocks);
    // SAFETY: the blocks are identity mapped, were just allocated for this disk, and are freed only after it.
    Ok(unsafe { OverlayMemory::new(blocks.into_boxed_slice()) })
}

impl Resources {
    /// Puts the guest's NICs on the network.
    pub fn connect_ports(
        &self,
        host: &impl GuestHost,
        source: &GuestSource,
    ) -> Result<(), DeviceError> {
        let mut nics = source.guest.nics.iter().zip(&self.ports);
        nics.try_for_each(|(nic, &port)| host.connect_port(port, Mac(nic.mac.octets())))
            .map_err(DeviceError::Nic)
    }

    /// Restores the addresses that the previous board had learned behind the NICs, which must be connected.
    pub fn adopt_stations(&self, host: &impl GuestHost, state: &GuestState) {
        let learned = state
            .devices
            .iter()
            .filter_map(|device| match &device.parts {
                DeviceKindState::Network(nic) => Some(&nic.behind),
                _ => None,
            });
        for (&port, stations) in self.ports.iter().zip(learned) {
            host.adopt_stations(port, stations);
        }
    }

    pub fn detach_ports(&self, host: &impl GuestHost) {
        self.ports.iter().for_each(|&port| host.detach_port(port));
    }

    /// Releases a bounded part of the resources, which no core may be using. Returns the rest, if there is any.
    pub fn release_some(mut self, host: &impl GuestHost, guest: usize) -> Option<Self> {
        self.ports
            .drain(..)
            .for_each(|port| host.release_port(port));
        if core::mem::take(&mut self.has_volumes) {
            host.release_volumes(guest);
        }
        let left = self.memory.len().saturating_sub(BLOCKS_PER_STEP);
        memory::free_blocks(&self.memory[left..]);
        self.memory.truncate(left);
        (left > 0).then_some(self)
    }

    /// Releases the resources of a guest that was never published.
    pub fn release_all(self, host: &impl GuestHost, guest: usize) {
        self.detach_ports(host);
        if let Some(rest) = self.release_some(host, guest) {
            memory::free_blocks(&rest.memory);
        }
    }
}
