//! Gathers a guest's small writes into batches.
//!
//! Linux notifies a device of each request as it comes. Served one by one, each costs an exit, a disk command and, for
//! a replica, an ack. A device that has had only small writes lately is therefore *plugged* at its next request: it
//! stalls, with notifications off, until the guest's core goes idle or [`PLUG_US`] have passed.

use core::sync::atomic::{AtomicU8, Ordering};

use el2_hyp::machine::VIRTIO_SLOTS;

use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::guests::DeviceAddress;
use crate::limits::{MAX_BOARD_GUESTS, MAX_CORES};
use crate::time::{self, AT_ONCE, AtomicTicks, Ticks};

/// The longest delay of a request. Linux submits about a dozen in this time, and an SD card writes one.
const PLUG_US: u64 = 200;
/// A larger write gains too little.
const MAX_SMALL_BYTES: u64 = 16 << 10;
/// A device is plugged from this score on. A small write adds one, and a plug that gathers nothing takes this much.
const PLUG_SCORE: u8 = 32;
const MAX_SCORE: u8 = 3 * PLUG_SCORE;
const NOT_PLUGGED: Ticks = Ticks(0);
const _: () = assert!(MAX_CORES <= u8::BITS as usize);

/// Changed only under the device's lock.
struct DeviceState {
    score: AtomicU8,
    /// The device stalls for as long as this equals [`Plugs::due`].
    until: AtomicTicks,
}

/// The plugs of all devices. They share one deadline.
pub struct Plugs {
    due: AtomicTicks,
    /// A bit for each core that has plugged a device since the last release.
    cores: AtomicU8,
    devices: [[DeviceState; VIRTIO_SLOTS as usize]; MAX_BOARD_GUESTS],
}

impl Plugs {
    pub(super) const fn new() -> Self {
        const fn unused() -> DeviceState {
            DeviceState {
                score: AtomicU8::new(0),
                until: AtomicTicks::new(NOT_PLUGGED),
            }
        }
        Self {
            due: AtomicTicks::new(Ticks::NEVER),
            cores: AtomicU8::new(0),
            devices: [const { [const { unused() }; _] }; _],
        }
    }

    /// A device's plug, for one batch of requests on `core`.
    #[inline(always)]
    pub fn of(&self, device: DeviceAddress, core: u8) -> Plug<'_> {
        Plug {
            plugs: self,
            state: &self.devices[device.guest][device.device],
            core,
            requests: 0,
            are_all_small: true,
        }
    }

    /// When [`release_if_due`](Self::release_if_due) has work.
    #[inline(always)]
    pub fn next_due(&self) -> Ticks {
        self.due.load(Ordering::SeqCst)
    }

    /// Notes that a core has nothing to run, so no more writes will come. Returns true if that moves the deadline.
    #[inline(always)]
    pub fn note_idle(&self, core: u8) -> bool {
        self.next_due() != Ticks::NEVER
            && self.cores.load(Ordering::Relaxed) >> core & 1 != 0
            && self.due.swap(AT_ONCE, Ordering::SeqCst) != AT_ONCE
    }

    /// Returns true if the caller has to resume all stalled devices.
    #[inline(always)]
    pub fn release_if_due(&self) -> bool {
        let due = self.next_due();
        let is_due = due != Ticks::NEVER && due <= time::now();
        if is_due {
            self.cores.store(0, Ordering::Relaxed);
            self.due.swap(Ticks::NEVER, Ordering::SeqCst);
        }
        is_due
    }
}

/// Watches one batch of a device's requests. Dropping it decides whether the next batch is plugged.
pub struct Plug<'a> {
    plugs: &'a Plugs,
    state: &'a DeviceState,
    core: u8,
    requests: u8,
    are_all_small: bool,
}

impl Plug<'_> {
    /// Returns true if the device has to stall instead of taking its next request.
    #[inline(always)]
    pub fn holds(&self) -> bool {
        self.holds_with_timer(|_| cores::reschedule(HOUSEKEEPING_CORE))
    }

    /// Like [`holds`](Self::holds). On the housekeeping core, `arm_timer` is called instead of a reschedule.
    #[inline(always)]
    pub(crate) fn holds_with_timer(&self, arm_timer: impl FnOnce(Ticks)) -> bool {
        self.requests == 0
            && self.state.score.load(Ordering::Relaxed) >= PLUG_SCORE
            && self.is_closed(arm_timer)
    }

    #[inline(never)]
    fn is_closed(&self, arm_timer: impl FnOnce(Ticks)) -> bool {
        let until = self.state.until.load(Ordering::Relaxed);
        if until != NOT_PLUGGED {
            return until == self.plugs.next_due();
        }
        let latest = time::after_us(PLUG_US);
        let earlier = self.plugs.due.fetch_min(latest, Ordering::SeqCst);
        if earlier == Ticks::NEVER {
            match self.core.into() {
                HOUSEKEEPING_CORE => arm_timer(latest),
                _ => cores::reschedule(HOUSEKEEPING_CORE),
            }
        }
        self.plugs.cores.fetch_or(1 << self.core, Ordering::Relaxed);
        self.state
            .until
            .store(earlier.min(latest), Ordering::Relaxed);
        earlier != AT_ONCE
    }

    /// Counts a request, with its size if it is a write.
    #[inline(always)]
    pub fn note(&mut self, written_bytes: Option<u64>) {
        self.requests = self.requests.saturating_add(1);
        self.are_all_small &= written_bytes.is_some_and(|it| it <= MAX_SMALL_BYTES);
    }
}

impl Drop for Plug<'_> {
    #[inline]
    fn drop(&mut self) {
        let score = self.state.score.load(Ordering::Relaxed);
        let score = match self.requests {
            0 => return,
            _ if !self.are_all_small => 0,
            1 if score >= PLUG_SCORE => score - PLUG_SCORE,
            requests => score.saturating_add(requests).min(MAX_SCORE),
        };
        self.state.score.store(score, Ordering::Relaxed);
        self.state.until.store(NOT_PLUGGED, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::machine::advance_us;

    const DEVICE: DeviceAddress = DeviceAddress {
        guest: 1,
        device: 2,
    };
    const SMALL: Option<u64> = Some(4096);

    /// Submits a batch on core 1. Returns false if it is held.
    fn submit(plugs: &Plugs, requests: &[Option<u64>]) -> bool {
        let mut plug = plugs.of(DEVICE, 1);
        requests
            .iter()
            .all(|it| (!plug.holds()).then(|| plug.note(*it)).is_some())
    }

    fn plugged() -> Plugs {
        let plugs = Plugs::new();
        assert!((0..PLUG_SCORE).all(|_| submit(&plugs, &[SMALL])));
        assert!(!submit(&plugs, &[SMALL]));
        plugs
    }

    #[test]
    fn a_plug_holds_one_device_until_its_deadline_or_until_its_core_is_idle() {
        let plugs = plugged();
        assert!(
            !plugs
                .of(
                    DeviceAddress {
                        device: 3,
                        ..DEVICE
                    },
                    1
                )
                .holds()
        );
        advance_us(PLUG_US / 2);
        assert!(!plugs.note_idle(0) && !plugs.release_if_due() && !submit(&plugs, &[SMALL]));
        advance_us(PLUG_US / 2);
        assert!(plugs.release_if_due() && submit(&plugs, &[SMALL; 8]));
        assert!(!plugs.note_idle(1) && !submit(&plugs, &[SMALL]));
        assert!(plugs.note_idle(1) && plugs.release_if_due() && submit(&plugs, &[SMALL; 2]));
    }

    #[test]
    fn any_core_that_has_plugged_a_device_releases_it_by_going_idle() {
        for idle in [1, 2] {
            let (plugs, other) = (plugged(), DeviceAddress { guest: 0, ..DEVICE });
            (0..PLUG_SCORE).for_each(|_| plugs.of(other, 2).note(SMALL));
            assert!(plugs.of(other, 2).holds());
            assert!(plugs.note_idle(idle) && plugs.release_if_due());
        }
    }

    #[test]
    fn a_lone_write_a_large_one_or_another_request_ends_the_plugging() {
        for batch in [
            &[SMALL][..],
            &[SMALL, None],
            &[Some(MAX_SMALL_BYTES + 512), SMALL],
        ] {
            let plugs = plugged();
            advance_us(PLUG_US);
            assert!(plugs.release_if_due() && submit(&plugs, batch));
            assert!((0..PLUG_SCORE).all(|_| submit(&plugs, &[SMALL])));
        }
    }
}
