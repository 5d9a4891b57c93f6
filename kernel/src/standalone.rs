//! The policy for the guests of a board that belongs to no cluster.
//!
//! They start at boot, reboot when they ask for it or hang, and usually stay off when they power off. They exist
//! nowhere else, so they need no lease, and their output gates never close. Only the housekeeping core runs this code.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU16, Ordering};

use cluster_proto::package::Package;
use cluster_proto::state::types::PowerOffAction;
use el2_hyp::gate::Authority;
use el2_hyp::guest::Stop;
use el2_hyp::lock::Mutex;

use crate::agent::MemberHost;
use crate::guests::{CreateError, GuestEvent, GuestHost, GuestSlot, Guests};
use crate::images::GuestSource;
use crate::limits::MAX_BOARD_GUESTS;
use crate::net::{NetHost, addresses};
use crate::rehearsal::{self, RehearsalHost};
use crate::time::Ticks;
use crate::{conversion, info, random, warn};

/// What decides over the guests in place of a cluster.
pub struct Standalone {
    authority: Authority,
    /// For each slot, the guest to create once the present one has been destroyed.
    successors: Mutex<[Option<Box<GuestSource>>; MAX_BOARD_GUESTS]>,
    /// A bit for each slot whose boot waits for the NTP server, since most guests read their clock only once.
    awaiting_time: AtomicU16,
}

impl Default for Standalone {
    fn default() -> Self {
        Self::new()
    }
}

impl Standalone {
    /// The state before the package has been read.
    pub const fn new() -> Self {
        Self {
            authority: Authority::new(),
            successors: Mutex::new([const { None }; MAX_BOARD_GUESTS]),
            awaiting_time: AtomicU16::new(0),
        }
    }

    /// Starts the package's guests. One that is damaged or does not fit is logged, and does not affect the others.
    pub fn start_package(&self, host: &impl MemberHost, package: &Package<'static>) {
        if !conversion::must_preserve_pool(host) {
            conversion::exclude_earlier_releases(host);
        }
        host.net()
            .reserve_addresses(addresses::reserved_by_package(package));
        if package.settings().encrypt {
            host.net().keyring().connect_to_itself(random::draw());
        }
        for view in package.guests() {
            match view {
                Ok(view) if view.guest.first_board() == package.board_number() => {
                    self.start(host, Box::new(view.into()))
                }
                Ok(_) => {}
                Err(error) => warn!("{error}"),
            }
        }
    }

    fn start(&self, host: &impl NetHost, source: Box<GuestSource>) {
        let name = source.guest.name.clone();
        match host.guests().create(host, source) {
            Ok(id) => {
                host.guests().permit(&self.authority, id, Ticks::NEVER, 0);
                self.awaiting_time.fetch_or(1 << id, Ordering::Relaxed);
                self.boot_waiting(host);
            }
            Err(error @ (CreateError::Devices(_) | CreateError::Controller(_))) => {
                warn!("guest {name} does not start: {error}")
            }
            Err(error) => warn!("guest {name} does not fit: {error}"),
        }
    }

    #[inline]
    fn can_boot_waiting(&self, host: &impl NetHost) -> bool {
        self.awaiting_time.load(Ordering::Relaxed) != 0 && !host.net().is_time_awaited()
    }

    fn boot_waiting(&self, host: &impl NetHost) {
        if self.can_boot_waiting(host) {
            let waiting = self.awaiting_time.swap(0, Ordering::Relaxed);
            (0..MAX_BOARD_GUESTS)
                .filter(|id| waiting >> id & 1 != 0)
                .for_each(|id| host.guests().start(id));
        }
    }

    #[inline]
    pub(crate) fn is_due(&self, host: &(impl NetHost + RehearsalHost)) -> bool {
        host.guests().has_event()
            || !host.streams().events.is_empty()
            || self.can_boot_waiting(host)
    }

    /// Handles the events of guests and streams. No lock may be held.
    #[inline(never)]
    pub(crate) fn poll(&self, host: &(impl NetHost + RehearsalHost)) {
        self.boot_waiting(host);
        rehearsal::poll(host, &self.authority);
        while let Some((id, event)) = host.guests().take_event() {
            match event {
                GuestEvent::Ended(reason) => {
                    rehearsal::cancel(host, id);
                    let restarts = || host.guests().find(id).is_some_and(restarts_after_power_off);
                    if reason.is_reset() || (reason == Stop::PowerOff && restarts()) {
                        host.guests().start(id);
                    }
                }
                GuestEvent::Destroyed => {
                    let successor = self.successors.lock()[id].take();
                    if let Some(source) = successor {
                        self.start(host, source);
                    }
                }
                GuestEvent::Started | GuestEvent::Failed(_) => {}
            }
        }
    }

    /// Destroys a guest, and then starts a new one with the same configuration.
    pub(crate) fn recreate(&self, host: &impl GuestHost, slot: &GuestSlot) {
        info!("guest {} is destroyed and made anew", slot.guest.name);
        self.successors.lock()[slot.guest.id] = Some(Box::new(slot.source().clone()));
        host.guests().destroy(host, slot.guest.id);
    }
}

/// For a guest with a kernel, `Restart` is only a cluster's default: on a standalone board it stays off.
fn restarts_after_power_off(slot: &GuestSlot) -> bool {
    let machine = &slot.source().guest.machine;
    machine.has_firmware() && machine.on_poweroff == PowerOffAction::Restart
}

/// Freezes a guest, or resumes a frozen one.
pub(crate) fn toggle_freeze(guests: &Guests, slot: &GuestSlot) {
    let (id, name) = (slot.guest.id, &slot.guest.name);
    if guests.is_frozen(id) {
        info!("guest {name} goes on");
        guests.resume(id);
    } else {
        guests.freeze(id);
        info!("guest {name} is frozen");
    }
}
