//! A board that stands alone: what becomes of its guests when no cluster decides.
//!
//! They are started at boot, are started again when they ask for a reset, stay stopped when they turn themselves off,
//! and may speak for ever: they exist nowhere else. The operator at the console can freeze one, and have one made anew.
//! Core 0 does all of it.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU16, Ordering};

use cluster_proto::package::Package;
use el2_hyp::gate::{Authority, Ticks};
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;

use crate::guests::{self, CreateError, GuestEvent, GuestSlot};
use crate::images::GuestSource;
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::wiring::streams::STREAMS;
use crate::{info, net, warn};
use kernel::rehearsal::{self, RehearsalHost};

/// What decides over this board's guests: nothing but itself.
static AUTHORITY: Authority = Authority::new();

/// What is to be made once the guest of a place is gone.
static NEXT: Mutex<[Option<Box<GuestSource>>; MAX_BOARD_GUESTS]> =
    Mutex::new([const { None }; MAX_BOARD_GUESTS]);

/// Guests that start as soon as the time server has answered, or was given up: a bit for each place. Most read their
/// clock just once, as they boot.
static AWAIT_TIME: AtomicU16 = AtomicU16::new(0);
const _: () = assert!(MAX_BOARD_GUESTS <= u16::BITS as usize);

/// Makes and starts every guest of the package that is for this board, sound and fits, and tells what is wrong with the
/// others.
pub fn start_package(package: &Package<'static>) {
    if let Some(network) = net::network() {
        network.reserve_addresses(net::addresses::reserved_by_package(package));
    }
    for view in package.guests() {
        match view {
            Ok(view) if view.guest.first_board() == package.board_number() => {
                start(Box::new(view.into()));
            }
            Ok(_) => {}
            Err(error) => warn!("{error}"),
        }
    }
}

fn start(source: Box<GuestSource>) {
    let name = source.guest.name.clone();
    match guests::create(source) {
        Ok(id) => {
            permit(id);
            AWAIT_TIME.fetch_or(1 << id, Ordering::Relaxed);
            start_waiting();
        }
        Err(why @ (CreateError::Devices(_) | CreateError::Controller(_))) => {
            warn!("guest {name} does not start: {why}");
        }
        Err(why) => warn!("guest {name} does not fit: {why}"),
    }
}

/// Starts the guests that wait for the time, unless it may come any moment.
fn start_waiting() {
    if !net::network().is_some_and(net::Network::is_time_awaited) {
        let waiting = AWAIT_TIME.swap(0, Ordering::Relaxed);
        let places = (0..MAX_BOARD_GUESTS).filter(|id| waiting >> id & 1 != 0);
        places.for_each(guests::start);
    }
}

/// Whether [`serve`] has something to do.
pub fn is_due() -> bool {
    let starts = AWAIT_TIME.load(Ordering::Relaxed) != 0
        && !net::network().is_some_and(net::Network::is_time_awaited);
    guests::has_event() || !STREAMS.events.is_empty() || starts
}

/// Does what follows from what became of guests and their moves. No lock is held.
pub fn serve(host: &impl RehearsalHost) {
    start_waiting();
    rehearsal::poll(host, &AUTHORITY);
    while let Some((id, news)) = guests::take_event() {
        if let GuestEvent::Ended(_) = news {
            rehearsal::cancel(host, id);
        }
        match news {
            GuestEvent::Ended(stop) if stop.is_reset() => guests::start(id),
            GuestEvent::Destroyed => {
                let next = NEXT.lock()[id].take();
                if let Some(source) = next {
                    start(source);
                }
            }
            GuestEvent::Started | GuestEvent::Failed(_) | GuestEvent::Ended(_) => {}
        }
    }
}

/// Freezes a guest, or lets a frozen one go on.
pub fn freeze_or_resume(slot: &GuestSlot) {
    let (id, name) = (slot.guest.id, &slot.guest.name);
    if guests::is_frozen(id) {
        info!("guest {name} goes on");
        guests::resume(id);
    } else {
        guests::freeze(id);
        info!("guest {name} is frozen");
    }
}

/// A guest may speak for ever.
fn permit(id: usize) {
    guests::permit(&AUTHORITY, id, Ticks::NEVER, 0);
}

/// Destroys a guest, and makes and starts another like it.
pub fn recreate(host: &impl Host, slot: &GuestSlot) {
    let id = slot.guest.id;
    info!("guest {} is destroyed and made anew", slot.guest.name);
    NEXT.lock()[id] = Some(Box::new(slot.source().clone()));
    guests::destroy(host, id);
}
