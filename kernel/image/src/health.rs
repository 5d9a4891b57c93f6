//! The Raspberry Pi firmware's services: the cores' clock, temperature and throttling, and trial boots.

use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::service::health::BoardHealth;
use el2_hyp::lock::Mutex;
use kernel::health::HealthCache;
use kernel::time::Ticks;
use kernel::{alert, info};
use platform::bcm2835::firmware::{Firmware, Health};
use platform::device::BoardHost;
use platform::dma::Page;
use platform::tree::Tree;

use crate::devices;

static HEALTH: Mutex<HealthCache> = Mutex::new(HealthCache::new());
static FIRMWARE: Mutex<Option<Firmware<BoardHost>>> = Mutex::new(None);

/// Finds the firmware, if the board has it, and raises the cores to their full clock. They start at less than half.
pub fn initialise(tree: &Tree) {
    let Some(mailbox) = &tree.mailbox else { return };
    // From the heap, which is part of the image: the firmware can reach only the lowest GiB.
    let page = Vec::leak(alloc::vec![Page::ZERO]);
    let host = devices::driver_host(mailbox.region, mailbox.coherent);
    let firmware = mailbox.window.and_then(|it| Firmware::new(host, it, page));
    let Some(mut firmware) = firmware else { return };
    match firmware.speed_up() {
        Some(hz) => {
            info!("the cores' clock: {} MHz", hz / 1_000_000);
            HEALTH.lock().get(|| firmware.health().map(to_report));
        }
        None => alert!(
            Hardware,
            "the firmware does not answer: the cores keep the clock that it gave them"
        ),
    }
    *FIRMWARE.lock() = Some(firmware);
}

/// Asks the loader to boot the trial partition once. Returns false only if there is a firmware and it refuses.
pub fn request_trial_boot() -> bool {
    let mut firmware = FIRMWARE.lock();
    firmware.as_mut().is_none_or(Firmware::try_once)
}

/// See [`Firmware::poll_load_vl805`].
pub fn load_vl805_firmware(address: u32) -> Poll<bool> {
    let mut firmware = FIRMWARE.lock();
    firmware
        .as_mut()
        .map_or(Poll::Ready(false), |it| it.poll_load_vl805(address))
}

/// The board's recent temperature and throttling, if its firmware reports them.
pub fn current() -> Option<BoardHealth> {
    HEALTH
        .lock()
        .get(|| FIRMWARE.lock().as_mut()?.poll_health().map(to_report))
}

/// Keeps [`current`] recent while nobody asks. Returns when it is due again.
pub fn poll() -> Ticks {
    if FIRMWARE.lock().is_none() {
        return Ticks::NEVER;
    }
    current();
    HEALTH.lock().next_due()
}

fn to_report(health: Health) -> BoardHealth {
    BoardHealth {
        temperature: health.temperature,
        slowed: health.throttled[0],
        slowed_earlier: health.throttled[1],
    }
}

/// Prints the board's health on the console.
pub fn print_status() {
    if let Some(health) = current() {
        info!("status: {health}");
    }
}
