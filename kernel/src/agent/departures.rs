//! Starts the outgoing migrations that the cluster has ordered.

use cluster_proto::bulk::frame::{Addressee, StreamKey};
use cluster_proto::ids::Era;
use cluster_proto::service::progress::Step;
use cluster_proto::state::types::Reason;

use super::copy::{PendingMigration, stream_endpoint};
use super::state::AgentState;
use crate::guests::CopyError;
use crate::migration::{self, Departure, MAX_DEPARTURES, Stage, Target};
use crate::stream::{Role, Route};
use crate::tasks::{Task, TaskHost};
use crate::{info, time, warn};

/// Starts pending migrations, as many as may run at once. A guest's save or protection has to end first.
pub fn start_pending(state: &mut AgentState, host: &impl TaskHost, era: Era) {
    let Some(secret) = &state.secret else { return };
    let inboxes = &host.streams().inboxes;
    for (slot, copy) in state.copies.iter_mut().enumerate() {
        let Some(copy) = copy else { continue };
        let Some(pending) = copy.migration else {
            continue;
        };
        let must_wait = inboxes.save_stream(slot).is_some()
            || inboxes.stream(slot, Role::Protector).is_some()
            // The guest is frozen until the board has its lease back.
            || !host.guests().gate(slot).permit().covers(time::now())
            || inboxes.count(Role::Departure) >= MAX_DEPARTURES
            || host
                .migrations()
                .breakpoint
                .check(host.guests(), slot, Stage::Requested)
                .is_some();
        if must_wait {
            continue;
        }
        copy.migration = None;
        let id = copy.stream_id(pending.id);
        if let Err(reason) = start(host, slot, secret.stream(era, id), pending) {
            host.streams().events.departure_failed(id, reason);
        }
    }
}

fn start(
    host: &impl TaskHost,
    slot: usize,
    key: StreamKey,
    pending: PendingMigration,
) -> Result<(), Reason> {
    let (peer, key) = (
        stream_endpoint(pending.at)?,
        key.to(Addressee::Board(pending.to)),
    );
    let name = &host.guests().find(slot).ok_or(Reason::Busy)?.guest.name;
    if let Err(error) = host.guests().begin_copy(host, slot) {
        warn!("guest {name} cannot migrate: {error}");
        return Err(match error {
            // This is permanent, so a drain stops the guest and starts it elsewhere instead of retrying.
            CopyError::Pinned => Reason::CannotMove,
            CopyError::NotRunning | CopyError::Frozen | CopyError::Copied => Reason::Busy,
        });
    }
    info!("guest {name} migrates to board {}", pending.to);
    host.migrations().progress.begin(key.name(), Step::Knocks);
    let (route, limits) = (
        Route::new(slot, key, peer),
        migration::limits(pending.downtime),
    );
    Task::Departure(Departure::new(route, Target::Board(pending.to), limits)).spawn(host);
    Ok(())
}
