//! Saves a running guest to a file on the operator's machine.
//!
//! A file cannot run, so a save changes no ownership and does not go through the cluster's log. The tool asks the
//! guest's board directly, and repeats its request to learn of a failure.

use core::net::Ipv4Addr;

use cluster_proto::agent::peers::Destination;
use cluster_proto::bulk::frame::{StreamId, StreamSecret};
use cluster_proto::ids::{Era, MigrationId, Span};
use cluster_proto::service::SaveRefusal;
use cluster_proto::state::types::Reason;

use super::copy::{GuestCopy, Save};
use super::standbys;
use super::state::AgentState;
use crate::guests::CopyError;
use crate::migration::{Departure, MAX_DEPARTURES, SAVE_LIMITS, Target};
use crate::stream::{Role, Route, Streams};
use crate::tasks::{Task, TaskHost};
use crate::{info, time};

/// A tool that was answered [`SaveRefusal::Busy`] retries within this time.
const RETRY_WINDOW: Span = Span::millis(2_000);

/// Handles a first or repeated request to save a guest.
///
/// # Errors
/// Why the save cannot start, or why it has failed since the previous request.
pub fn request(
    state: &mut AgentState,
    host: &impl TaskHost,
    stream: StreamId,
    tool: Destination,
    key_tag: u32,
) -> Result<(), SaveRefusal> {
    let key = state.tool_keys().find(|it| it.cluster == key_tag);
    let slot = state
        .slot_of(stream.guest, stream.epoch)
        .ok_or(SaveRefusal::NotHere)?;
    let (Some(copy), Some(key)) = (&mut state.copies[slot], key) else {
        return Err(SaveRefusal::NotHere);
    };
    if let Some(save) = copy.last_save.filter(|save| save.id == stream.id) {
        return save.failure.map_or(Ok(()), Err);
    }
    let secret = StreamSecret::new(&key.key, key.cluster);
    let result = start(host, slot, copy, &secret, stream.id, tool);
    // `Busy` is not final: the next request tries again.
    if result != Err(SaveRefusal::Busy) {
        copy.last_save = Some(Save {
            id: stream.id,
            failure: result.err(),
        });
    }
    result
}

fn start(
    host: &impl TaskHost,
    slot: usize,
    copy: &mut GuestCopy,
    secret: &StreamSecret,
    id: MigrationId,
    tool: Destination,
) -> Result<(), SaveRefusal> {
    let Destination::One(peer) = tool else {
        return Err(SaveRefusal::NotHere);
    };
    let guest = &host.guests().find(slot).ok_or(SaveRefusal::NotHere)?.guest;
    if copy.migration.is_some() || host.streams().inboxes.count(Role::Departure) >= MAX_DEPARTURES {
        return Err(SaveRefusal::Busy);
    }
    // Saved memory is useless without the volumes as of the same instant.
    if !guest.has_all_in_record() && !host.is_snapshot_prepared(id) {
        return Err(SaveRefusal::Pinned);
    }
    // Protection has to give up the dirty log, and must not take it back before the tool retries.
    let now = time::now_micros();
    if core::mem::replace(&mut copy.reserved_until, now.after(RETRY_WINDOW)) <= now {
        standbys::replace(host.streams(), slot);
    }
    host.guests()
        .begin_copy_with_volumes(slot)
        .map_err(|error| match error {
            CopyError::NotRunning => SaveRefusal::NotHere,
            CopyError::Frozen => SaveRefusal::Frozen,
            CopyError::Copied => SaveRefusal::Busy,
            CopyError::Pinned => SaveRefusal::Pinned,
        })?;
    info!(
        "guest {} is saved to a file at {}",
        guest.name,
        Ipv4Addr::from(peer.address)
    );
    let key = secret.stream(Era::BLANK, copy.stream_id(id));
    let tool = host.keyring().tool_at(peer.address, peer.port);
    let route = Route::new(slot, key.to(tool), peer);
    Task::Departure(Departure::new(route, Target::File, SAVE_LIMITS)).spawn(host);
    Ok(())
}

/// Remembers why a save has failed, for the tool's next request.
pub fn note_failure(state: &mut AgentState, stream: StreamId, reason: Reason) {
    if let Some(slot) = state.slot_of(stream.guest, stream.epoch)
        && let Some(copy) = &mut state.copies[slot]
        && let Some(save) = copy.last_save.as_mut().filter(|save| save.id == stream.id)
    {
        save.failure = Some(match reason {
            Reason::NotConverged => SaveRefusal::TooFast,
            Reason::CannotMove | Reason::Busy => SaveRefusal::NoRoom,
            Reason::Leaseless => SaveRefusal::Frozen,
            _ => SaveRefusal::Silent,
        });
    }
}

/// Cancels the save of the guest in `slot`, if there is one, because the guest is being frozen.
pub fn cancel(state: &mut AgentState, streams: &Streams, slot: usize) {
    if let Some(stream) = streams.inboxes.save_stream(slot) {
        note_failure(state, stream, Reason::Leaseless);
        streams.inboxes.cancel(slot, stream);
    }
}
