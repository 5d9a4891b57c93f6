//! Which virtio devices a guest has, made from its description: disks first, then network cards, console and source of
//! random numbers, each in the next slot; and what of the board they take for that.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use cluster_proto::manifest::{Backing, Disk, Name};
use el2_hyp::addr::BLOCK_2M;
use el2_hyp::device::virtio::block::{Block, Serial};
use el2_hyp::device::virtio::entropy::Generator;
use el2_hyp::frame::Mac;
use el2_hyp::guest::Device;
use el2_hyp::record::device;
use el2_hyp::record::intake::GuestState;
use el2_hyp::switch::AttachError;
use el2_hyp::volume::SECTOR_BYTES;
use el2_hyp::volume::overlay::{BLOCK_BYTES, Overlay, OverlayError, OverlayMemory};
use el2_hyp::volume::pieces::ImageBytes;

use crate::disk::{self, Holder, VolumeError};
use crate::guests::slots::Resources;
use crate::images::{GuestSource, StoredImage};
use crate::{memory, net, random, replication};

/// Why a guest cannot have its devices.
pub enum DeviceError {
    /// No memory for what it writes to a disk, MiB.
    Memory(u64),
    /// A disk that makes no sense.
    Overlay(OverlayError),
    /// A volume.
    Volume(Name, VolumeError),
    /// A network card.
    Nic(AttachError),
    /// There is no network.
    NoNetwork,
}

impl fmt::Display for DeviceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory(mib) => {
                let (free, _) = memory::frames();
                write!(
                    f,
                    "its disks want {mib} MiB of memory, and {} are free",
                    free >> 8
                )
            }
            Self::Overlay(error) => write!(f, "its disk: {error:?}"),
            Self::Volume(name, why) => write!(f, "its volume {name}: {why}"),
            Self::Nic(AttachError::Full) => write!(f, "the board's switch has no port left"),
            Self::Nic(AttachError::Address) => write!(f, "its network card's address is taken"),
            Self::NoNetwork => write!(f, "the board has no network"),
        }
    }
}

/// Blocks of memory that are given back at once.
const BLOCKS_AT_ONCE: usize = 64;

/// Whether a guest's cards are on the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// From the beginning.
    Attached,
    /// Once the guest has arrived.
    Reserved,
}

impl Resources {
    /// Puts a guest's cards on the network that were kept from it. `source` is what the guest was made from.
    ///
    /// # Errors
    /// If somebody on this board has one of their addresses.
    pub fn join(&self, source: &GuestSource) -> Result<(), AttachError> {
        let network = net::network();
        for (nic, &port) in source.guest.nics.iter().zip(&self.ports) {
            network.map_or(Ok(()), |network| network.join(port, Mac(nic.mac.octets())))?;
        }
        Ok(())
    }

    /// Takes on the stations that the switch of another board knew behind a guest's cards, whose ports have joined.
    pub fn bring_stations(&self, parts: &GuestState) {
        let cards = parts
            .devices
            .iter()
            .filter_map(|device| match &device.parts {
                device::DeviceKindState::Network(card) => Some(&card.behind),
                _ => None,
            });
        if let Some(network) = net::network() {
            let cards = self.ports.iter().zip(cards);
            cards.for_each(|(&port, stations)| network.adopt_stations(port, stations));
        }
    }

    /// Nothing comes in by its ports any more.
    pub fn detach(&self) {
        if let Some(network) = net::network() {
            self.ports.iter().for_each(|&port| network.detach(port));
        }
    }

    /// Gives a part of it back, none of which any core has in hand; whether that was the last.
    pub fn give_back(&mut self) -> bool {
        for port in self.ports.drain(..) {
            if let Some(network) = net::network() {
                network.release(port);
            }
        }
        if let Some((guest, disk)) = self.volumes.take().zip(disk::disk()) {
            replication::detach(guest);
            disk.holders().release(Holder::Guest(guest));
        }
        let left = self.memory.len().saturating_sub(BLOCKS_AT_ONCE);
        memory::free_blocks(&self.memory[left..]);
        self.memory.truncate(left);
        left == 0
    }

    /// Gives all of it back, for a guest that did not come to be.
    pub fn give_all_back(mut self) {
        self.detach();
        while !self.give_back() {}
    }
}

/// The devices of guest number `id`. What they take of the board is added to `resources`, also if that fails.
pub fn devices(
    id: usize,
    source: &GuestSource,
    ports: Ports,
    resources: &mut Resources,
) -> Result<Box<[Device]>, DeviceError> {
    let mut devices = Vec::new();
    for (disk, image) in source.guest.disks.iter().zip(&source.disks) {
        let place = (id, devices.len());
        devices.push(Device::block(block(
            place,
            disk,
            image.as_ref(),
            resources,
        )?));
    }
    for nic in &source.guest.nics {
        let mac = Mac(nic.mac.octets());
        let network = net::network().ok_or(DeviceError::NoNetwork)?;
        let rules = net::addresses::nic_rules(&nic.rules);
        let port = match ports {
            Ports::Attached => network.attach((id, devices.len()), mac, &rules),
            Ports::Reserved => network.reserve((id, devices.len()), &rules),
        };
        let port = port.map_err(DeviceError::Nic)?;
        resources.ports.push(port);
        if let Some(address) = &nic.address {
            network.set_lease(
                port,
                net::addresses::dhcp_lease(address, &source.guest.name),
            );
        }
        let features = net::addresses::nic_features(&nic.rules);
        devices.push(Device::network(mac, port, features));
    }
    if source.guest.virtio_console {
        devices.push(Device::console());
    }
    if source.guest.entropy {
        devices.push(Device::entropy(Generator::new(random::draw())));
    }
    Ok(devices.into_boxed_slice())
}

fn block(
    place: (usize, usize),
    disk: &Disk,
    image: Option<&StoredImage>,
    resources: &mut Resources,
) -> Result<Block<'static>, DeviceError> {
    let serial = Serial::new(disk.serial.as_str());
    match &disk.backing {
        Backing::Local { volume } | Backing::Replicated { volume, .. } => {
            resources.volumes = Some(place.0);
            let unmade = |why| DeviceError::Volume(volume.clone(), why);
            let own = disk::disk().ok_or_else(|| unmade(VolumeError::NoTable))?;
            let found = match disk.backing {
                Backing::Local { .. } => own.claim(volume.as_str(), place.0),
                _ => replication::attach(place, volume.as_str()).map(|extent| (extent, false)),
            };
            let (extent, read_only) = found.map_err(unmade)?;
            let read_only = read_only || disk.read_only;
            Ok(Block::local(extent, own.limits(), read_only, serial))
        }
        Backing::Ephemeral { size, overlay, .. } => {
            let image = image.map_or_else(|| ImageBytes::of(&[]), |image| image.bytes().clone());
            let sectors = u64::from(size.sectors());
            let room = overlay.as_ref().map_or(0, |mib| u64::from(mib.get()) << 20);
            let memory = overlay_memory(sectors, room, resources)?;
            let overlay = Overlay::over(image, sectors, memory).map_err(DeviceError::Overlay)?;
            Ok(Block::ephemeral(overlay, disk.read_only, serial))
        }
    }
}

/// Memory for `room` bytes of what a guest writes to a disk of so many sectors, and for the map of its blocks.
fn overlay_memory(
    sectors: u64,
    room: u64,
    resources: &mut Resources,
) -> Result<OverlayMemory, DeviceError> {
    let size = (sectors * SECTOR_BYTES).next_multiple_of(BLOCK_BYTES);
    let all = Overlay::memory_for(sectors).ok_or(DeviceError::Overlay(OverlayError::Size))?;
    let bytes = (all - size + room.min(size)).next_multiple_of(BLOCK_2M);
    let blocks = memory::allocate_blocks(bytes).ok_or(DeviceError::Memory(bytes >> 20))?;
    resources.memory.extend(&blocks);
    // SAFETY: the blocks were just taken for this disk, and are given back when it is gone; the identity map covers
    // them.
    Ok(unsafe { OverlayMemory::new(blocks.into_boxed_slice()) })
}
