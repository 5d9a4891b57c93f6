//! What a Raspberry Pi's firmware is asked for: the cores' full clock, how the board is, and another partition to boot
//! from once.

use alloc::vec::Vec;

use cluster_proto::service::health::BoardHealth;
use el2_hyp::arch::timer;
use el2_hyp::lock::Mutex;
use platform::bcm2835::firmware::Firmware;
use platform::device::BoardHost;
use platform::dma::Page;
use platform::tree::Tree;

use crate::{alert, devices, info};

static FIRMWARE: Mutex<Option<Firmware<BoardHost>>> = Mutex::new(None);

/// Finds the firmware, if the board has one of this kind, and gives the cores their full clock: they start at less than
/// half of it.
pub fn initialise(tree: &Tree) {
    let Some(mailbox) = &tree.mailbox else { return };
    // From the heap, which is part of the image: the firmware reaches the lowest GiB alone.
    let page = Vec::leak(alloc::vec![Page::ZERO]);
    let below = devices::driver_host(mailbox.region, mailbox.coherent);
    let firmware = mailbox.window.and_then(|it| Firmware::new(below, it, page));
    let Some(mut firmware) = firmware else { return };
    match firmware.speed_up() {
        Some(hz) => info!("the cores' clock: {} MHz", hz / 1_000_000),
        None => alert!(
            Hardware,
            "the firmware does not answer: the cores keep the clock that it gave them"
        ),
    }
    *FIRMWARE.lock() = Some(firmware);
}

/// Has the loader try the other partition at the next start; whether it will. A board without this firmware has nobody
/// to tell.
pub fn request_trial_boot() -> bool {
    let mut firmware = FIRMWARE.lock();
    firmware.as_mut().is_none_or(Firmware::try_once)
}

/// After so long the firmware is asked again how the board is, microseconds. It answers within a fraction of a
/// millisecond; one that does not is waited for much longer, which heartbeats would feel.
const AGAIN_US: u64 = 1_000_000;
const AGAIN_IF_SILENT_US: u64 = 600_000_000;

/// What the firmware said last, and until when that will do, by the counter.
static LAST: Mutex<(Option<BoardHealth>, u64)> = Mutex::new((None, 0));

/// How the board is, or was a moment ago; none if its firmware does not tell.
pub fn current() -> Option<BoardHealth> {
    let (last, until) = &mut *LAST.lock();
    if *until <= timer::now() {
        let told = FIRMWARE.lock().as_mut().and_then(Firmware::health);
        *last = told.map(|it| BoardHealth {
            temperature: it.temperature,
            slowed: it.throttled[0],
            slowed_earlier: it.throttled[1],
        });
        let again = last.map_or(AGAIN_IF_SILENT_US, |_| AGAIN_US);
        *until = timer::now() + timer::ticks(again);
    }
    *last
}

/// Tells the operator how the board is.
pub fn print_status() {
    if let Some(health) = current() {
        info!("status: {health}");
    }
}
