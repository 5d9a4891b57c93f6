//! Detecting a guest that runs but never shows a sign of life. Its kernel may have crashed before it could print, or
//! may be printing to a console that the machine does not have.
//!
//! A sign of life is a byte on the console or an initialised virtio driver, without which the guest can do no I/O.

use el2_hyp::guest::Guest;

use crate::info;
use crate::time::{self, Ticks};

/// How long a guest may run without a sign of life before it is reported.
const TIMEOUT_S: u64 = 30;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// Watches a guest from its start to its first sign of life.
pub(super) struct SilenceDetector {
    /// `None` once there has been a sign.
    silent_since: Option<Ticks>,
    /// Console output up to this position is from an earlier boot, and does not count.
    console_baseline: u64,
    is_reported: bool,
}

impl SilenceDetector {
    pub const OFF: Self = Self {
        silent_since: None,
        console_baseline: 0,
        is_reported: false,
    };

    pub fn start(console_baseline: u64) -> Self {
        Self {
            silent_since: Some(time::now()),
            console_baseline,
            is_reported: false,
        }
    }

    /// Gives a guest that was suspended its full time again.
    pub fn restart(&mut self) {
        self.silent_since = self.silent_since.map(|_| time::now());
    }

    /// Checks for a sign of life.
    pub fn observe(&mut self, guest: &Guest, console_position: impl FnOnce() -> u64) {
        self.silent_since
            .take_if(|_| console_position() > self.console_baseline || guest.has_driver());
    }

    /// Reports the guest once if its time is up. Returns when to poll again.
    pub fn poll(&mut self, name: &str) -> Option<Ticks> {
        let due = self
            .silent_since?
            .after(time::ticks(TIMEOUT_S * MICROS_PER_SECOND));
        if time::now() < due {
            return Some(due);
        }
        if !core::mem::replace(&mut self.is_reported, true) {
            info!(
                "guest {name} has run for {TIMEOUT_S} s without a sign of life: nothing on its console, no virtio \
                 driver, no frame"
            );
        }
        None
    }

    /// The length of the silence, once it has reached the timeout.
    pub fn overdue_seconds(&self) -> Option<u32> {
        let seconds = time::microseconds(time::now().since(self.silent_since?)) / MICROS_PER_SECOND;
        (seconds >= TIMEOUT_S).then_some(seconds as u32)
    }
}
