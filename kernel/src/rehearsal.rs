//! Migration and protection between two slots of a board that has no cluster, started from its console.
//!
//! They run the same tasks as between two boards, over a loopback stream, and so show what either costs. This module
//! stands in for the cluster: it creates the second slot and decides on the handover. A loopback stream names its guest
//! by the index of the source slot. It is encrypted if the package says `encrypt`.

use alloc::boxed::Box;
use core::fmt;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{StreamId, StreamKey};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};
use cluster_proto::limits::BOARD_STANDBYS;
use cluster_proto::node::Local;
use cluster_proto::state::types::Protection;
use cluster_proto::timing::Timing;
use el2_hyp::gate::Authority;

use crate::guests::{CopyError, CreateError, GuestSlot};
use crate::migration::{self, Arrival, Departure, MAX_ARRIVALS, MAX_DEPARTURES, Target};
use crate::protection::{Protector, StandbyTask};
use crate::stream::{Role, Route};
use crate::tasks::{Task, TaskHost};
use crate::time::{self, Ticks};
use crate::{info, random, warn};

/// What a rehearsal needs from the board.
pub trait RehearsalHost: TaskHost {
    /// The address at which the board reaches itself.
    fn loopback(&self) -> Endpoint;
    /// Moves a guest's place on the board's console to another slot.
    fn move_console(&self, from: usize, to: usize);
}

enum RehearsalError {
    TooMany,
    Source(CopyError),
    Destination(CreateError),
    NoMemory,
}

impl fmt::Display for RehearsalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany => f.write_str("too many other guests are being copied"),
            Self::Source(error) => write!(f, "{error}"),
            Self::Destination(error) => write!(f, "{error}"),
            Self::NoMemory => f.write_str("no memory is left for its checkpoints"),
        }
    }
}

/// Starts a live migration of a guest to another slot.
pub fn migrate(host: &impl RehearsalHost, slot: &GuestSlot) {
    let name = &slot.guest.name;
    match start_migration(host, slot) {
        Ok(()) => info!("guest {name} moves"),
        Err(error) => warn!("guest {name} cannot migrate: {error}"),
    }
}

/// Starts to checkpoint a guest to another slot, or stops that.
pub fn toggle_protection(host: &impl RehearsalHost, slot: &GuestSlot) {
    let name = &slot.guest.name;
    if host
        .streams()
        .inboxes
        .stream(slot.guest.id, Role::Protector)
        .is_some()
    {
        cancel(host, slot.guest.id);
        info!("guest {name} has no standby any more");
    } else if let Err(error) = start_protection(host, slot) {
        warn!("guest {name} gets no standby: {error}");
    }
}

/// Handles the events of the stream tasks. `authority` opens the output gate of a guest in its new slot.
pub fn poll(host: &impl RehearsalHost, authority: &Authority) {
    while let Some(event) = host.streams().events.pop() {
        match event {
            Local::Ready { guest, epoch, id } => {
                hand_over(host, authority, StreamId { guest, epoch, id })
            }
            Local::Stays { guest, .. } | Local::Unbacked { guest, .. } => {
                cancel(host, guest.0.into())
            }
            Local::Started { .. }
            | Local::Gone { .. }
            | Local::Backed { .. }
            | Local::NoButton { .. }
            | Local::PressUnheard { .. } => {}
        }
    }
}

/// Ends the migration or protection of the guest in slot `from`, if there is one, and frees the second slot.
pub fn cancel(host: &impl RehearsalHost, from: usize) {
    let inboxes = &host.streams().inboxes;
    if let Some((to, id)) = inboxes
        .incoming()
        .find(|(_, id)| usize::from(id.guest.0) == from)
    {
        inboxes.close(to, id);
        host.guests().arrival_failed(to);
        inboxes.cancel(from, id);
    }
}

fn start_migration(host: &impl RehearsalHost, slot: &GuestSlot) -> Result<(), RehearsalError> {
    let inboxes = &host.streams().inboxes;
    if inboxes.count(Role::Departure) >= MAX_DEPARTURES
        || inboxes.count(Role::Arrival) >= MAX_ARRIVALS
    {
        return Err(RehearsalError::TooMany);
    }
    let [sending, receiving] = connect_new_slot(host, slot)?;
    let target = Target::Board(BoardId(slot.source().guest.first_board().0));
    Task::Arrival(Arrival::new(host, receiving)).spawn(host);
    Task::Departure(Departure::new(sending, target, migration::limits(None))).spawn(host);
    Ok(())
}

fn start_protection(host: &impl RehearsalHost, slot: &GuestSlot) -> Result<(), RehearsalError> {
    if host.streams().inboxes.incoming().count() >= BOARD_STANDBYS {
        return Err(RehearsalError::TooMany);
    }
    let [sending, receiving] = connect_new_slot(host, slot)?;
    let to = receiving.slot;
    if let Some(standby) = StandbyTask::new(host, receiving)
        && let Some(protector) =
            Protector::new(host, sending, Protection::Memory, Timing::DEFAULT.lease())
    {
        Task::Standby(standby).spawn(host);
        Task::Protector(protector).spawn(host);
        return Ok(());
    }
    host.guests().end_copy(slot.guest.id);
    host.guests().arrival_failed(to);
    Err(RehearsalError::NoMemory)
}

/// Marks a guest as being copied and creates a slot for the copy. Returns the sending and the receiving route.
fn connect_new_slot(
    host: &impl RehearsalHost,
    slot: &GuestSlot,
) -> Result<[Route; 2], RehearsalError> {
    let (guests, from) = (host.guests(), slot.guest.id);
    guests
        .begin_copy(host, from)
        .map_err(RehearsalError::Source)?;
    let to = guests
        .create_for_arrival(host, Box::new(slot.source().clone()))
        .map_err(|error| {
            guests.end_copy(from);
            RehearsalError::Destination(error)
        })?;
    let id = StreamId {
        guest: GuestId(from as u16),
        epoch: Epoch(0),
        id: MigrationId(u32::from_le_bytes(random::draw()).into()),
    };
    let key = StreamKey::local(id).to(Keyring::ITSELF);
    Ok([from, to].map(|slot| Route::new(slot, key.clone(), host.loopback())))
}

/// Resumes the complete copy and destroys the original, unless one of them has been stopped meanwhile.
fn hand_over(host: &impl RehearsalHost, authority: &Authority, id: StreamId) {
    let (guests, inboxes, from) = (host.guests(), &host.streams().inboxes, id.guest.0.into());
    let is_alive = |slot| guests.being_copied(slot).is_some();
    let to = inboxes
        .find_incoming(id)
        .filter(|&to| is_alive(to) && is_alive(from));
    let Some((to, state)) = to.and_then(|to| Some((to, inboxes.take_received(to, id)?))) else {
        return cancel(host, from);
    };
    // Once the original has departed, its task may close this inbox from another core.
    let report = inboxes.report(from, id);
    host.move_console(from, to);
    guests.depart(host, from);
    guests.permit(authority, to, Ticks::NEVER, 0);
    guests.arrive(host, to, *state);
    if let Some((slot, report)) = guests.find(to).zip(report) {
        info!(
            "guest {} has moved: {}",
            slot.guest.name,
            migration::summary(report, time::now())
        );
    }
    inboxes.cancel(from, id);
}
