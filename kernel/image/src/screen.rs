//! The board's [`Screen`] on the firmware's framebuffer. A board without one does not notice this module.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::package::Package;
use el2_hyp::lock::Mutex;
use kernel::screen::{Canvas, Overlay, Screen};
use kernel::time::{self, Ticks};
use kernel::{cores, info};
use platform::bcm2835::display;
use platform::dma::Page;
use platform::framebuffer::Framebuffer;
use platform::tree::Tree;
use spin::Once;

use crate::hardware::{BOARD, IS_STANDALONE};
use crate::{console, devices, fault, memory, power};

/// How long the reason for a restart stays on the screen: long enough to take a photo.
const HOLD_US: u64 = 10_000_000;

static CANVAS: Once<Canvas> = Once::new();
static SCREEN: Mutex<Option<Screen>> = Mutex::new(None);
/// Set from when there is a screen until the core loop takes over.
static DRAWS_AT_ONCE: AtomicBool = AtomicBool::new(false);

/// Starts drawing on `ready`, the device tree's framebuffer, or else on one from the firmware's mailbox.
#[inline(never)]
pub fn initialise(tree: &Tree, ready: Option<Framebuffer>) {
    let Some(framebuffer) = ready.or_else(|| request(tree)) else {
        return;
    };
    // SAFETY: `ready` was set aside when the map was built, and `request` returns nothing in RAM. The firmware only
    // reads the memory.
    let words = unsafe { memory::map_uncached(framebuffer.region()) };
    let Some(canvas) = words.and_then(|words| Canvas::new(framebuffer, words)) else {
        return;
    };
    let mut screen = Screen::new(*CANVAS.call_once(|| canvas));
    screen.extend_title(format_args!("Hearth {}", env!("CARGO_PKG_VERSION")));
    *SCREEN.lock() = Some(screen);
    DRAWS_AT_ONCE.store(true, Ordering::Relaxed);
    let [width, height] = framebuffer.size();
    info!("screen: {width} x {height} pixels");
}

fn request(tree: &Tree) -> Option<Framebuffer> {
    let mailbox = tree.mailbox?;
    // From the heap, which is part of the image: the firmware can reach only the lowest GiB.
    let page = Vec::leak(alloc::vec![Page::ZERO]);
    let host = devices::driver_host(mailbox.region, mailbox.coherent);
    // The firmware allocates from its own memory. RAM that the tree gives to the board is in use by now.
    display::request(&host, mailbox.window?, page)
        .filter(|it| !tree.memory.iter().any(|ram| ram.overlaps(it.region())))
}

/// Shows whose screen this is.
#[inline(never)]
pub fn name_board(package: &Package<'_>) {
    if let Some(screen) = &mut *SCREEN.lock() {
        let (board, cluster) = (package.board(), package.cluster());
        screen.extend_title(format_args!(": board {} of cluster {cluster}", board.name));
        if let Some(address) = board.address {
            screen.extend_title(format_args!(", {address}"));
        }
    }
}

/// Called after each message. During the boot it is drawn at once, since it may be the last one.
pub fn note_message() {
    if DRAWS_AT_ONCE.load(Ordering::Relaxed) {
        flush();
    }
}

/// Draws the log to its end. No heartbeat may be due.
#[inline(never)]
pub fn flush() {
    if let Some(screen) = &mut *SCREEN.lock() {
        screen.flush(&console::LOG);
    }
}

/// Leaves all further drawing to [`poll`].
pub fn end_boot() {
    DRAWS_AT_ONCE.store(false, Ordering::Relaxed);
}

/// Draws a little, and returns when to do so next.
pub fn poll() -> Ticks {
    let is_standalone = IS_STANDALONE.load(Ordering::Relaxed);
    match &mut *SCREEN.lock() {
        Some(screen) if !fault::has_failed() => {
            screen.poll(&console::LOG, &|out| BOARD.summarise(is_standalone, out))
        }
        _ => Ticks::NEVER,
    }
}

/// The output of a core that has faulted. It takes no lock.
pub fn emergency() -> Option<Overlay> {
    CANVAS.get().copied().map(Overlay::new)
}

/// Leaves time to read the screen before a restart, if there is one. It takes no lock.
pub fn hold() {
    let end = time::after_us(HOLD_US);
    while CANVAS.is_completed() && time::now() < end {
        power::feed_watchdog();
        let next = time::after_us(HOLD_US / 100);
        while time::now() < next {
            cores::relax();
        }
    }
}
