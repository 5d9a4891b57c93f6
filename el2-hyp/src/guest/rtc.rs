//! Connects the PL031 to the board's time of day, and its alarm to the interrupt controller.

use crate::arch::timer;
use crate::device::pl031::Pl031;
use crate::guest::Guest;
use crate::host::Host;
use crate::lock::MutexGuard;
use crate::machine;
use crate::vgic::{Intid, VcpuId};

const ALARM_INTID: Intid = Intid::shared(machine::CLOCK_SPI);

/// The time of day comes in whole seconds, so the last second before an alarm is polled at this interval.
const MIN_POLL_MS: u64 = 20;
/// Bounds how late an alarm is after the board's time of day has jumped ahead.
const MAX_POLL_MS: u64 = 10_000;

impl Guest {
    #[cold]
    #[inline(never)]
    pub(super) fn rtc_read<H: Host>(&self, host: &H, offset: u64) -> u32 {
        let now = host.time_of_day();
        let mut clock = self.clock.lock();
        clock.update_alarm(now);
        let value = clock.read(offset, now);
        if clock.alarm.line() {
            self.set_alarm_line(host, clock);
        }
        value
    }

    #[cold]
    #[inline(never)]
    pub(super) fn rtc_write<H: Host>(&self, host: &H, offset: u64, value: u32) {
        let now = host.time_of_day();
        let mut clock = self.clock.lock();
        if self.machine() < machine::Version::V4 {
            return clock.write(offset, value, now);
        }
        let before = clock.seconds_to_interrupt(now);
        clock.write_with_alarm(offset, value, now);
        let after = clock.seconds_to_interrupt(now);
        self.set_alarm_line(host, clock);
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            host.watch(self.id);
        }
    }

    /// Raises the alarm's interrupt if it is due. Returns when to call again, by the physical counter. After `None`,
    /// [`Host::watch`] announces the next alarm.
    pub fn poll_alarm<H: Host>(&self, host: &H) -> Option<u64> {
        if !self.clock.lock().alarm.will_interrupt() {
            return None;
        }
        let now = host.time_of_day();
        let mut clock = self.clock.lock();
        clock.update_alarm(now);
        let seconds = clock.seconds_to_interrupt(now);
        self.set_alarm_line(host, clock);
        let wait_ms =
            (u64::from(seconds?.saturating_sub(1)) * 1000).clamp(MIN_POLL_MS, MAX_POLL_MS);
        Some(timer::now() + timer::frequency() * wait_ms / 1000)
    }

    /// The clock stays locked until the line is set, so that two cores cannot set it in the wrong order.
    #[inline(never)]
    fn set_alarm_line<H: Host>(&self, host: &H, clock: MutexGuard<'_, Pl031>) {
        let to_notify = self
            .vgic
            .lock()
            .set_line(ALARM_INTID, VcpuId::ANY, clock.alarm.line());
        drop(clock);
        self.notify_vcpus(host, to_notify);
    }
}
