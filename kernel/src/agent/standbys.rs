//! Starts checkpoints for those of this board's guests to which the cluster has assigned a standby.

use cluster_proto::bulk::frame::{Addressee, StreamKey};
use cluster_proto::ids::{Era, Span};
use cluster_proto::state::types::Reason;

use super::copy::{PendingStandby, stream_endpoint};
use super::state::AgentState;
use crate::guests::CopyError;
use crate::protection::Protector;
use crate::stream::{Role, Route, Streams};
use crate::tasks::{Task, TaskHost};
use crate::{info, time, warn};

/// Starts protection for each guest with a pending standby, once the guest runs and nothing else needs its dirty log.
pub fn start_pending(state: &mut AgentState, host: &impl TaskHost, era: Era) {
    let (Some(secret), Some(package)) = (&state.secret, &state.package) else {
        return;
    };
    for (slot, copy) in state.copies.iter_mut().enumerate() {
        let Some(copy) = copy else { continue };
        let Some(pending) = copy
            .standby
            .filter(|_| time::now_micros() >= copy.reserved_until)
        else {
            continue;
        };
        let id = copy.stream_id(pending.id);
        let result = match host.guests().begin_copy(host, slot) {
            Err(CopyError::Copied | CopyError::Frozen | CopyError::NotRunning) => continue,
            Err(CopyError::Pinned) => Err(Reason::CannotMove),
            Ok(()) => {
                let lease = package.settings().pace.lease();
                start(host, slot, secret.stream(era, id), pending, lease)
                    .inspect_err(|_| host.guests().end_copy(slot))
            }
        };
        copy.standby = None;
        if let Err(reason) = result {
            host.streams().events.drop_standby(id, reason);
        }
    }
}

fn start(
    host: &impl TaskHost,
    slot: usize,
    key: StreamKey,
    pending: PendingStandby,
    lease: Span,
) -> Result<(), Reason> {
    let key = key.to(Addressee::Board(pending.to));
    let route = Route::new(slot, key, stream_endpoint(pending.at)?);
    let name = &host.guests().find(slot).ok_or(Reason::Busy)?.guest.name;
    let Some(protector) = Protector::new(host, route, pending.kind, lease) else {
        warn!("guest {name} gets no standby: no memory is left for its checkpoints");
        return Err(Reason::CannotMove);
    };
    info!("guest {name} gets a standby on board {}", pending.to);
    Task::Protector(protector).spawn(host);
    Ok(())
}

/// Asks the cluster to drop the standby of the guest in `slot`, if it has one. The cluster then assigns a new one.
pub fn replace(streams: &Streams, slot: usize) {
    if let Some(id) = streams.inboxes.stream(slot, Role::Protector) {
        streams.events.drop_standby(id, Reason::Busy);
    }
}
