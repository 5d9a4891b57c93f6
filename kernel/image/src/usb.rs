//! The board's USB: its registers, memory and interrupt, none of which is touched before a disk is looked for.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, Ordering};

use el2_hyp::arch::timer;
use kernel::info;
use platform::device::BoardHost;
use platform::dma::Page;
use platform::pci::{self, Hooks};
use platform::tree::{Interrupt, PciHost, Region, Tree};
use platform::usb::{Error, PAGES, Usb};
use spin::Once;

use crate::{devices, health, interrupts, memory, random};

static HOST: Once<Option<Box<PciHost>>> = Once::new();
static USB: Once<Usb> = Once::new();
/// The controller's interrupt, once it has been found.
static INTERRUPT: AtomicU32 = AtomicU32::new(u32::MAX);

/// Sets the driver's memory aside on a Raspberry Pi, whose controller may not reach what guests leave free.
pub fn initialise(tree: &Tree) {
    if tree.mailbox.is_some() {
        let _ = get();
    }
}

/// The USB controller behind the board's first PCIe controller.
#[inline(never)]
pub fn get() -> Result<&'static Usb, Error> {
    USB.try_call_once(|| {
        let host = HOST
            .call_once(read_host)
            .as_deref()
            .ok_or(pci::Error::NoHost)?;
        let reach = host.inbound.memory;
        let at = kernel::memory::allocate_within(PAGES, reach.base()..reach.end())
            .ok_or(Error::Memory)?;
        // SAFETY: the frames were just given to us, are never given back, and are mapped. Any bytes are a page.
        let pages = unsafe { core::slice::from_raw_parts_mut(at.0 as *mut Page, PAGES) };
        let hooks = Hooks {
            map,
            now: || timer::microseconds(timer::now()),
            enable_interrupt,
            load_vl805_firmware: health::load_vl805_firmware,
        };
        Ok(Usb::new(hooks, host.clone(), pages))
    })
}

/// Whether this is the controller's interrupt, which only the board's own disk turns on.
pub fn has_interrupt(intid: u32) -> bool {
    INTERRUPT.load(Ordering::Relaxed) == intid
}

fn read_host() -> Option<Box<PciHost>> {
    PciHost::read(random::tree_without_seeds()).find_map(|host| {
        let host = host.inspect_err(|fault| info!("device tree: a PCIe controller {fault}"));
        host.ok().map(Box::new)
    })
}

fn map(registers: Region, coherent: bool) -> Option<BoardHost> {
    memory::map_device(registers).then(|| devices::driver_host(registers, coherent))
}

fn enable_interrupt(interrupt: Interrupt) {
    INTERRUPT.store(interrupt.id.get(), Ordering::Relaxed);
    interrupts::get().gic.enable_shared(0, interrupt);
}
