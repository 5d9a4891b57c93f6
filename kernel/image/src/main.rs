//! The bootable image: it takes over EL2, finds the hardware, and runs the [`kernel`] library on every core.
//!
//! It decides nothing about guests or clusters. In reading order:
//! - [`boot`]: from the loader's jump to [`kernel_main`]. [`memory`]: EL2's own translation and heap.
//! - [`smp`], [`errata`], [`spectre`], [`interrupts`], [`percore`]: bringing up the cores and the GIC.
//! - [`devices`], [`usb`], [`usb_disks`]: opening the drivers.
//! - [`console`], [`net`], [`disk`]: the library's parts on top of them.
//! - [`power`], [`health`], [`led`], [`random`], [`wall_clock`]: the small devices.
//! - [`board`]: the remaining statics. [`system`], [`hardware`]: the library's traits.
//! - [`screen`]: the monitor. [`fault`]: the crash report. [`restart`]: what outlives a reset.
//! - [`libcalls`]: `memcpy` and its relatives. [`test_guest`]: what the self-test boots.
#![no_std]
#![no_main]

extern crate alloc;

mod board;
mod boot;
mod console;
mod devices;
mod disk;
mod errata;
mod fault;
mod hardware;
mod health;
mod interrupts;
mod led;
mod libcalls;
mod memory;
mod net;
#[cfg(feature = "packing")]
mod packing;
mod percore;
mod power;
mod random;
mod restart;
mod screen;
mod smp;
mod spectre;
mod system;
mod test_guest;
mod usb;
mod usb_disks;
mod wall_clock;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::ids::BoardId;
use cluster_proto::package::Package;
use el2_hyp::addr::Pa;
use el2_hyp::arch::lists::Interface;
use el2_hyp::arch::{maintenance, setup, vectors};
use el2_hyp::frame::Mac;
use el2_hyp::guest::Hardware;
use kernel::board::Core;
use kernel::guests::GuestHardware;
use kernel::media::BootDisk;
use kernel::time::Ticks;
use kernel::{agent, alert, info, warn};
use platform::tree::{Gic, Handover, Tree};
use spin::Once;

use hardware::{BOARD, IS_STANDALONE, PhysicalCore, STARTED_AT};

/// The boot core comes here from `start.S`, on the early tables, with its stack.
#[unsafe(no_mangle)]
extern "C" fn kernel_main(tree_address: usize, started_at: u64) -> ! {
    STARTED_AT.store(Ticks(started_at), Ordering::Relaxed);
    memory::initialise_heap();
    // SAFETY: the vectors are the image's.
    unsafe { setup::initialise_core() };
    // Without a tree there is no line to complain on, and no watchdog but the one that the loader may have started.
    let Some((tree, handover)) = read_tree(tree_address) else {
        smp::halt()
    };
    let framebuffer = handover
        .framebuffer
        .filter(|it| memory::is_unused(&tree, it.region()));
    let pixels = framebuffer.map(|it| it.region());
    let retained = restart::region(&tree, pixels);
    memory::initialise(&tree, &[pixels, retained]);
    restart::initialise(retained, handover.reset_cause);
    // From here on a fault restarts a board that can do so by itself.
    power::initialise(&tree);
    console::initialise(&tree);
    info!(
        "Hearth {} on {} ({} MiB)",
        env!("CARGO_PKG_VERSION"),
        tree.model,
        kernel::memory::total_frames() / kernel::memory::FRAMES_PER_MIB
    );
    if let Some((node, fault)) = &tree.left_out.first {
        info!(
            "device tree: {} nodes were left out, first {node}: {fault}",
            tree.left_out.count
        );
    }
    restart::log_reason();
    power::start_watchdog(&tree);
    let boot_disk = BootDisk::of(&tree.bootargs, tree.loader.filter(|_| handover.is_usb_boot));
    // This comes before all other devices, since whatever ended the previous boot may end this one too.
    if boot_disk == BootDisk::Card {
        disk::save_crash_report(&tree);
    }
    screen::initialise(&tree, framebuffer);
    errata::initialise(&tree);
    if let Err(error) = interrupts::initialise(&tree) {
        warn!("this board cannot run guests: {error}");
        power::give_up();
    }
    health::initialise(&tree);
    led::initialise(&tree);
    random::initialise(&tree);
    usb::initialise(&tree);
    let interface = interface(&tree);
    let host = initialise_core(0, interface);
    let package = match &tree.initrd {
        Some(r) => {
            // SAFETY: the loader put the boot package there; the memory is reserved and mapped, and nobody writes to
            // it.
            let archive =
                unsafe { core::slice::from_raw_parts(r.base() as *const u8, r.size() as usize) };
            BOARD.read_package(archive)
        }
        None => {
            warn!("there is no boot package: give one as the initrd");
            None
        }
    };
    if let Some(package) = &package {
        screen::name_board(package);
    }
    let is_mitigated = package
        .as_ref()
        .is_none_or(|it| it.settings().spectre_mitigations);
    let hardware = Hardware {
        interface,
        list_registers: interface.count(),
        virtual_timer: interrupts::virtual_timer(),
        spectre: spectre::initialise(&tree, is_mitigated),
    };
    wall_clock::initialise(&tree, package.as_ref().map_or(0, |it| it.settings().date));
    start_devices(&tree, boot_disk, package.as_ref());
    BOARD.guests.initialise(GuestHardware {
        cores: hardware,
        gicv: virtual_cpu_interface(&tree),
        timer_errata: &interrupts::get().timer_errata,
    });
    let member = package.as_ref().is_some_and(agent::is_for_member);
    if let Some(package) = package.as_ref().filter(|_| !member) {
        IS_STANDALONE.store(true, Ordering::Relaxed);
        BOARD.standalone.start_package(&host, package);
    }
    INTERFACE.call_once(|| interface);
    smp::start_others(&tree, power::feed_watchdog);
    info!("{} cores", smp::running());
    if let Some(package) = package.as_ref().filter(|_| member) {
        BOARD.member.join(&host, package, board::take_image_rings());
    }
    BOARD.guests.run_queue().start();
    screen::end_boot();
    BOOTED.store(true, Ordering::Release);
    host.run()
}

/// Opens the NICs and the disk. Not inlined, so that its stack frame is gone before guests are created.
#[inline(never)]
fn start_devices(tree: &Tree, boot_disk: BootDisk<'_>, package: Option<&Package<'static>>) {
    let has_link = package.is_some_and(|package| {
        let links = package.settings().links;
        links.has(BoardId(package.board_number().0))
    });
    let mut found = devices::open(tree, has_link);
    if has_link && found.link_nic.is_none() {
        alert!(
            Cabling,
            "this board is to be on the cluster's own link, and has no second network card that can be used"
        );
    }
    let nic_interrupts = [&found.nic, &found.link_nic]
        .map(|nic| nic.as_ref().map_or([None; 2], |nic| nic.interrupt));
    let board = package.map(Package::board);
    let addresses = net::Addresses {
        mac: board
            .and_then(|board| board.mac)
            .map(|mac| Mac(mac.octets())),
        ipv4: board.and_then(|board| board.address),
        member: package.is_some_and(agent::is_for_member),
    };
    net::initialise(found.nic.take(), found.link_nic.take(), addresses);
    let server = package.and_then(|package| package.settings().ntp);
    if let (Some(server), Some(network)) = (server, net::network()) {
        network.set_time_server(server);
    }
    let (card, card_interrupt) = found
        .disk
        .take()
        .map(|it| (it.device, it.interrupt))
        .unzip();
    disk::initialise(card, boot_disk, package, tree.loader);
    BOARD.connect_disk();
    interrupts::enable_devices(
        nic_interrupts,
        card_interrupt.filter(|_| !disk::MEDIA.boots_from_usb()),
    );
    if let Some(disk) = disk::boot_disk() {
        disk::UPGRADE.initialise(disk, disk::MEDIA.boot_source());
    }
    // Only a Raspberry Pi boots from such a card.
    if tree.mailbox.is_some() {
        disk::LOG_FILE.enable();
    }
    // A device that interrupted before its interrupt was enabled has left its line high. Until that is acknowledged
    // there would be no further edge.
    if let Some(network) = net::network() {
        network.interrupt();
    }
    disk::MEDIA.interrupt_card();
    if let Some(disk) = disk::disk() {
        disk.interrupt();
    }
}

/// Set before the secondary cores are started.
static INTERFACE: Once<Interface> = Once::new();

/// Set when the secondary cores may enter their loops.
static BOOTED: AtomicBool = AtomicBool::new(false);

/// The other cores come here from `start.S`, on the final tables.
#[unsafe(no_mangle)]
extern "C" fn secondary_main(core: usize) -> ! {
    smp::require_kind();
    // SAFETY: the vectors are the image's.
    unsafe { setup::initialise_core() };
    errata::initialise_core();
    spectre::initialise_core(core);
    let interface = INTERFACE.get().expect("known before a core is started");
    let host = initialise_core(core, *interface);
    // Only after the last step that can fail: a counted core that halts would block every grace period.
    smp::report_online();
    while !BOOTED.load(Ordering::Acquire) {
        kernel::cores::relax();
    }
    host.run()
}

fn initialise_core(core: usize, interface: Interface) -> Core<PhysicalCore> {
    maintenance::invalidate_core();
    // SAFETY: no guest has run on this core yet, and `setup::initialise_core` has set the vectors.
    if unsafe { vectors::drop_errors() } {
        warn!("core {core} came up with an SError waiting; it was dropped");
    }
    match PhysicalCore::new(core) {
        Ok(platform) => {
            interface.initialise_core();
            Core::new(platform)
        }
        Err(error) => {
            warn!("core {core} cannot run guests: {error}");
            if core == 0 {
                power::give_up();
            }
            smp::halt()
        }
    }
}

/// Parses the device tree, if there is one at that address. The result is too large to stay on the stack.
#[inline(never)]
fn read_tree(address: usize) -> Option<(Box<Tree>, Handover)> {
    let size = boot::tree_size(address);
    if size == 0 {
        return None;
    }
    // SAFETY: the early tables map as much as the header claims.
    let bytes = unsafe { core::slice::from_raw_parts(address as *const u8, size) };
    let tree = Tree::read(bytes, address as u64).map(Box::new).ok()?;
    Some((tree, Handover::read(bytes)))
}

/// How EL2 reaches the list registers.
fn interface(tree: &Tree) -> Interface {
    match &tree.gic {
        Some(Gic::V2(gic)) => {
            let gich = gic
                .hypervisor_interface
                .expect("the driver refuses a GICv2 without it");
            Interface::V2 {
                gich: gich.base() as usize,
            }
        }
        _ => Interface::V3,
    }
}

/// What stage 2 gives GICv2 guests as their CPU interface.
fn virtual_cpu_interface(tree: &Tree) -> Option<Pa> {
    match &tree.gic {
        Some(Gic::V2(gic)) => gic.virtual_cpu_interface.map(|region| Pa(region.base())),
        _ => None,
    }
}
