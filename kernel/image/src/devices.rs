//! The board's own network cards and disk: found in the device tree, opened, and told apart by their interrupts.
//!
//! A board has one of each, and a second network card if the cluster has a link of its own; more are told of and left
//! alone.

use alloc::boxed::Box;
use alloc::vec::Vec;

use el2_hyp::arch::timer;
use kernel::{alert, info, memory};
use platform::device::BoardHost;
use platform::disk::any::AnyDisk;
use platform::disk::sd::{self, IdentifyError};
use platform::dma::{PAGE_BYTES, Page};
use platform::mmio::Mmio;
use platform::nic::any::AnyNic;
use platform::tree::{Genet, Interrupt, Region, SdHost, Tree, VirtioSlot};
use platform::virtio::{Device, Kind, OpenError};
use platform::{disk, nic};

/// A device and the interrupt that is its own.
pub struct Opened<D, I = Interrupt> {
    /// The device.
    pub device: D,
    /// Its interrupt.
    pub interrupt: I,
}

/// The network card, which may have two interrupts.
pub type OpenedNic = Opened<AnyNic, [Option<Interrupt>; 2]>;

/// What was found.
#[derive(Default)]
pub struct Devices {
    /// The network card.
    pub nic: Option<OpenedNic>,
    /// The one on the cluster's own link.
    pub link_nic: Option<OpenedNic>,
    /// Network cards that were seen, also those that could not be opened.
    nic_count: usize,
    /// The SD card, or the virtio disk that stands for it.
    pub disk: Option<Opened<Box<AnyDisk>>>,
}

/// Opens the first card and the first disk; if the board `has_link`, the second card, too.
pub fn open(tree: &Tree, has_link: bool) -> Devices {
    let mut found = Devices::default();
    for slot in &tree.virtio {
        if let Err(error) = open_virtio(slot, has_link, &mut found) {
            alert!(
                Hardware,
                "the device at {:#x} is not used: {error}",
                slot.region.base()
            );
        }
    }
    if let Some(genet) = &tree.genet
        && found.nic.is_none()
    {
        match open_genet(genet) {
            Ok(card) => found.nic = Some(card),
            Err(error) => alert!(Nic, "the board's Ethernet is not used: {error}"),
        }
    }
    for host in &tree.card_hosts {
        if found.disk.is_none() {
            found.disk = open_sd_card(host);
        }
    }
    found
}

// A driver is built on the stack, and moved several times. Inlined, all three kinds would take their share at once.
#[inline(never)]
fn open_genet(genet: &Genet) -> Result<OpenedNic, nic::genet::OpenError> {
    let pages = pages(nic::genet::PAGES).ok_or(nic::genet::OpenError::Memory)?;
    Ok(Opened {
        device: nic::genet::open(driver_host(genet.region, false), genet, pages, wait)?.into(),
        interrupt: [Some(genet.interrupt), genet.priority_interrupt],
    })
}

/// What a driver stands on whose device has these registers; there is one driver for each device of the tree.
pub fn driver_host(region: Region, coherent: bool) -> BoardHost {
    // SAFETY: the final map holds the devices of the tree, each of which has one user. What they write to memory is for
    // their drivers to say.
    let registers = unsafe { Mmio::new(region) };
    BoardHost::new(registers, coherent, || timer::microseconds(timer::now()))
}

/// The SD card behind a controller, if there is one that can be used.
#[inline(never)]
fn open_sd_card(host: &SdHost) -> Option<Opened<Box<AnyDisk>>> {
    let at = host.region.base();
    let interrupt = host.interrupt?;
    let below = driver_host(host.region, host.coherent);
    // From the heap, which is part of the image: early Pi 4 have their controller reach the lowest GiB alone, where the
    // loader puts it.
    let pages = || Vec::leak((0..sd::PAGES).map(|_| Page::ZERO).collect());
    match sd::open(below, host.window, pages) {
        Ok(card) => {
            let identity = card.identity();
            info!(
                "SD card {} at {at:#x}: {} MHz, {}",
                identity.name(),
                identity.hz / 1_000_000,
                if card.has_dma() { "ADMA2" } else { "no DMA" }
            );
            let device = Box::new(AnyDisk::Card(card));
            Some(Opened { device, interrupt })
        }
        Err(IdentifyError::Absent) => None,
        Err(why) => {
            alert!(Disk, "the SD card at {at:#x} is not used: {why}");
            None
        }
    }
}

/// The same, for a few polled requests before [`open`], which resets the controller again and reports any error.
/// Without DMA the driver depends on less hardware, and can be dropped at any time.
#[inline(never)]
pub fn open_sd_card_without_dma(host: &SdHost) -> Option<AnyDisk> {
    let card = sd::open(driver_host(host.region, host.coherent), None, || &mut []);
    card.ok().map(AnyDisk::Card)
}

#[inline(never)]
fn open_virtio(slot: &VirtioSlot, has_link: bool, found: &mut Devices) -> Result<(), OpenError> {
    // SAFETY: the final map holds the slots of the tree, and this is their only user.
    let Some(device) = (unsafe { Device::probe(slot) })? else {
        return Ok(());
    };
    let at = slot.region.base();
    let kind = device.kind();
    // A card that fails, for whatever reason, must not have the other one take its place: guests would be on the
    // cluster's link.
    found.nic_count += usize::from(kind == Kind::Network);
    let Some(interrupt) = slot.interrupt else {
        alert!(
            Hardware,
            "the device at {at:#x} is not used: it has no interrupt"
        );
        return Ok(());
    };
    let place = match has_link {
        true if found.nic_count == 1 => &mut found.nic,
        true => &mut found.link_nic,
        false => &mut found.nic,
    };
    match kind {
        Kind::Network if place.is_none() => {
            let pages = pages(nic::virtio::PAGES).ok_or(OpenError::Memory)?;
            *place = Some(Opened {
                device: nic::virtio::open(device, pages)?.into(),
                interrupt: [Some(interrupt), None],
            });
        }
        Kind::Block if found.disk.is_none() => {
            let pages = pages(disk::virtio::PAGES).ok_or(OpenError::Memory)?;
            let device = Box::new(AnyDisk::Virtio(disk::virtio::open(device, pages)?));
            found.disk = Some(Opened { device, interrupt });
        }
        Kind::Network | Kind::Block => {
            info!("one more {kind:?} device, at {at:#x}, is left alone");
        }
        Kind::Other(_) => {}
    }
    Ok(())
}

/// Lets some microseconds pass.
fn wait(us: u32) {
    let end = timer::now() + timer::ticks(us.into());
    while timer::now() < end {}
}

/// Memory for a device, for good.
fn pages(count: usize) -> Option<&'static mut [Page]> {
    const { assert!(PAGE_BYTES as u64 == el2_hyp::addr::PAGE_SIZE) };
    let at = memory::allocate(count.next_power_of_two())?;
    // SAFETY: the frames were just given to us, are never given back, and the identity map covers them. Any bytes are a
    // page.
    Some(unsafe { core::slice::from_raw_parts_mut(at.0 as *mut Page, count) })
}
