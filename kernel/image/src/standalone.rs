//! A board that stands alone: what becomes of its guests when no cluster decides.
//!
//! They are started at boot, are started again when they ask for a reset, stay stopped when they turn themselves off,
//! and may speak for ever: they exist nowhere else. The operator at the console can freeze one, and have one made anew.
//! Core 0 does all of it.

use alloc::boxed::Box;
use core::fmt;
use core::sync::atomic::{AtomicU16, Ordering};

use cluster_proto::bulk::frame::{StreamId, StreamKey};
use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};
use cluster_proto::limits::BOARD_STANDBYS;
use cluster_proto::node::Local;
use cluster_proto::package::Package;
use cluster_proto::state::types::Protection;
use cluster_proto::timing::Timing;
use el2_hyp::arch::timer;
use el2_hyp::gate::{Authority, Ticks};
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;

use crate::guests::{self, CopyError, CreateError, GuestEvent, GuestSlot};
use crate::images::GuestSource;
use crate::migration::stream::Route;
use crate::migration::tasks::{self, StreamTask};
use crate::migration::{Arrival, Departure, Target, events, inbox, limits, report};
use crate::protection::{Protector, StandbyTask};
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::{console, info, net, random, warn};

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
    guests::has_event() || events::has_events() || starts
}

/// Does what follows from what became of guests and their moves. No lock is held.
pub fn serve(host: &impl Host) {
    start_waiting();
    while let Some(what) = events::take_event() {
        match what {
            Local::Ready { guest, epoch, id } => hand_over(host, StreamId { guest, epoch, id }),
            Local::Stays { guest, .. } | Local::Unbacked { guest, .. } => cancel(guest.0.into()),
            Local::Started { .. } | Local::Gone { .. } | Local::Backed { .. } => {}
        }
    }
    while let Some((id, news)) = guests::take_event() {
        if let GuestEvent::Ended(_) = news {
            cancel(id);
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

/// Moves a guest to another place of this board, while it runs: what a move to another board costs, rehearsed without
/// one.
pub fn migrate_locally(slot: &GuestSlot) {
    let name = &slot.guest.name;
    match begin_move(slot) {
        Ok(()) => info!("guest {name} moves"),
        Err(why) => warn!("guest {name} does not move: {why}"),
    }
}

/// Keeps a standby of a guest in another place of this board, or no longer: what protection costs, rehearsed without
/// another board.
pub fn protect_locally(slot: &GuestSlot) {
    let name = &slot.guest.name;
    if inbox::checkpoint_stream(slot.guest.id).is_some() {
        cancel(slot.guest.id);
        info!("guest {name} has no backup any more");
    } else if let Err(why) = begin_standby(slot) {
        warn!("guest {name} gets no backup: {why}");
    }
}

/// Why a guest is not moved within the board.
enum RehearsalError {
    /// As many move as can at the same time.
    Busy,
    /// The guest is in no state for it.
    Stays(CopyError),
    /// There is no second place for it.
    NoPlace(CreateError),
    /// There is no memory for its checkpoints.
    NoMemory,
}

impl fmt::Display for RehearsalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy => f.write_str("others do, and it has to wait for them"),
            Self::Stays(why) => write!(f, "{why}"),
            Self::NoMemory => f.write_str("no memory is left for its checkpoints"),
            Self::NoPlace(why) => write!(f, "{why}"),
        }
    }
}

fn begin_move(slot: &GuestSlot) -> Result<(), RehearsalError> {
    let (leave, come) = inbox::count();
    if leave >= inbox::MAX_DEPARTURES || come >= inbox::MAX_ARRIVALS {
        return Err(RehearsalError::Busy);
    }
    let (copy, [from, to]) = create_copy(slot)?;
    let board = Target::Board(BoardId(slot.source().guest.first_board().0));
    tasks::open(StreamTask::Arrival(Arrival::new(copy, to)));
    tasks::open(StreamTask::Departure(Departure::new(
        from,
        board,
        limits(None),
    )));
    Ok(())
}

fn begin_standby(slot: &GuestSlot) -> Result<(), RehearsalError> {
    if inbox::arrivals().count() >= BOARD_STANDBYS {
        return Err(RehearsalError::Busy);
    }
    let (copy, [from, to]) = create_copy(slot)?;
    let Some(standby) = StandbyTask::new(copy, to) else {
        return Err(no_memory(slot, copy));
    };
    let protector = Protector::new(slot, from, Protection::Memory, Timing::DEFAULT);
    let protector = protector.ok_or_else(|| no_memory(slot, copy))?;
    tasks::open(StreamTask::Standby(standby));
    tasks::open(StreamTask::Protector(protector));
    Ok(())
}

/// Undoes [`create_copy`].
fn no_memory(slot: &GuestSlot, copy: &GuestSlot) -> RehearsalError {
    guests::end_copy(slot.guest.id);
    guests::arrival_failed(copy.guest.id);
    RehearsalError::NoMemory
}

/// A place for a copy of a guest, and the ways of both ends: the guest is named by the place that it has.
fn create_copy(slot: &GuestSlot) -> Result<(&'static GuestSlot, [Route; 2]), RehearsalError> {
    let from = slot.guest.id;
    guests::begin_copy(from).map_err(RehearsalError::Stays)?;
    let source = Box::new(slot.source().clone());
    let to = guests::create_for_arrival(source).map_err(|why| {
        guests::end_copy(from);
        RehearsalError::NoPlace(why)
    })?;
    let name = StreamId {
        guest: GuestId(from as u16),
        epoch: Epoch(0),
        id: MigrationId(u64::from(u32::from_le_bytes(random::draw()))),
    };
    let copy = guests::find(to).expect("it was just made");
    let itself = net::network()
        .expect("a board has a switch")
        .loopback_endpoint();
    let way = |place| Route::new(place, StreamKey::local(name), itself);
    Ok((copy, [from, to].map(way)))
}

/// All of a guest has come to its new place: from here on that copy is the guest, if neither was ended meanwhile.
fn hand_over(host: &impl Host, name: StreamId) {
    let from = name.guest.0.into();
    let stands = |place: &usize| guests::is_copied(*place).is_some();
    let to = inbox::find_arrival(name).filter(|to| stands(to) && stands(&from));
    let Some((to, parts)) = to.and_then(|to| Some((to, inbox::take_complete(to, name)?))) else {
        return cancel(from);
    };
    // The end of the copy that departs is another core's, which closes its lane.
    let report = inbox::report(from, name);
    console::CONSOLE.move_guest(from, to);
    guests::depart(host, from);
    permit(to);
    guests::arrive(host, to, *parts);
    if let Some((slot, report)) = guests::find(to).zip(report) {
        let (name, told) = (&slot.guest.name, report::summary(report, timer::now()));
        info!("guest {name} has moved: {told}");
    }
    inbox::cancel(from, name);
}

/// The guest of a place does not move on, if it did: it is what and where it is.
fn cancel(from: usize) {
    let leaves = |name: &StreamId| usize::from(name.guest.0) == from;
    if let Some((to, name)) = inbox::arrivals().find(|(_, name)| leaves(name)) {
        inbox::close(to, name);
        guests::arrival_failed(to);
        inbox::cancel(from, name);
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
