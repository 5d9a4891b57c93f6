//! How long guests have run on the board's cores, and waited for them. It is counted where vCPUs come and go
//! ([`crate::run_queue`]), and put together here when somebody asks.

use el2_hyp::arch::timer::{self, microseconds};

use crate::guests::{self, GuestSlot};
use crate::{info, percore};

/// How long a guest's vCPUs have run here, and how long they have waited for cores, microseconds. Where they waited for
/// interrupts they did not run.
pub fn times(slot: &GuestSlot, now: u64) -> (u64, u64) {
    let time = guests::GUESTS.cpu_time(slot, kernel::time::Ticks(now));
    (time.used_us, time.waited_us)
}

/// How long the cores have had nothing to do, added up, microseconds.
pub fn idle(now: u64) -> u64 {
    microseconds(percore::idle(now))
}

/// Tells the operator who has had what of the cores.
pub fn log_status() {
    let now = timer::now();
    info!(
        "status: load: the cores have had nothing to do for {} ms",
        idle(now) / 1_000
    );
    for slot in guests::all() {
        let (used, waited) = times(slot, now);
        info!(
            "status: load: guest {} has run for {} ms, and waited for a core for {} ms",
            slot.guest.name,
            used / 1_000,
            waited / 1_000
        );
    }
}
