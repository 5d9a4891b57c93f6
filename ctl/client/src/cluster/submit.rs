//! Submits operations to the cluster's log, and rehearses them on a copy of the cluster state.

use cluster_proto::ids::{GuestId, Term};
use cluster_proto::state::types::{
    Command, Definition, Denied, Draft, Entry, GuestChange, Operation, Outcome, ReplicaRequest,
    RequestId,
};
use hearth_pack::FullClusterState;

use crate::cluster::words;
use crate::{Client, ClusterView, Code, Result};

/// Submits an operation, and returns the number of whatever it has created.
///
/// # Errors
/// The cluster refuses or does not answer.
pub fn submit(client: &mut Client, operation: Operation) -> Result<u16> {
    accepted(client.propose(operation)?)
}

/// Commits a draft, and returns the slot of its guest or group.
///
/// # Errors
/// The cluster refuses or does not answer.
pub fn commit(client: &mut Client, draft: &Draft) -> Result<u16> {
    accepted(client.propose_draft(draft)?)
}

/// Changes a guest's definition as `view` has it. The guest must keep a replicated volume, if it gets any.
///
/// # Errors
/// The guest has been changed since, or the cluster refuses or does not answer.
pub fn redefine(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    change: impl FnOnce(&mut Definition),
) -> Result<()> {
    let present = view.state.guest(guest);
    let present = present.ok_or_else(|| Code::NotFound.error("there is no such guest any more"))?;
    let mut definition = view.state.definition(guest).clone();
    change(&mut definition);
    let change = GuestChange {
        guest,
        expected: present.revision,
        replicas: ReplicaRequest::DEFAULT,
        definition,
    };
    commit(client, &Draft::Change { change }).map(drop)
}

/// Returns the number of whatever an accepted operation has created.
///
/// # Errors
/// The cluster has refused the operation.
pub fn accepted(outcome: Outcome) -> Result<u16> {
    match outcome {
        Outcome::Done { number } => Ok(number),
        Outcome::Refused { why } => {
            Err(refusal_code(why).error(text!("the cluster refuses: {}", words::denied(why))))
        }
    }
}

/// The error code for a refusal by the cluster.
pub(crate) fn refusal_code(why: Denied) -> Code {
    match why {
        Denied::Unknown => Code::NotFound,
        Denied::Taken | Denied::AddressTaken | Denied::PortTaken => Code::AlreadyExists,
        Denied::Capacity | Denied::NoMemory => Code::NoSpace,
        Denied::Running
        | Denied::NotRunning
        | Denied::AlreadyThere
        | Denied::Moving
        | Denied::NotMoving
        | Denied::ShuttingDown
        | Denied::Held
        | Denied::InUse => Code::Conflict,
        Denied::Superseded | Denied::Changed => Code::StalePlan,
        Denied::Busy | Denied::Evicted => Code::Busy,
        Denied::NoLeader => Code::NoLeader,
        Denied::Invalid => Code::InvalidRequest,
        Denied::NotAlone
        | Denied::Behind
        | Denied::LocalVolume
        | Denied::NoBoard
        | Denied::Outdated
        | Denied::NoData
        | Denied::Unaccounted => Code::Refused,
    }
}

/// Checks that the cluster would accept an operation, judging by that view.
pub fn would_accept(view: &ClusterView, operation: &Operation) -> Result<()> {
    rehearse(&mut view.state.clone(), operation.clone()).map(drop)
}

/// Applies an operation to a private copy of the cluster state, and returns the number of what was made.
///
/// # Errors
/// Why the cluster would refuse it.
pub fn rehearse(state: &mut FullClusterState, operation: Operation) -> Result<u16> {
    let id = RequestId {
        operator: 0,
        // A request that the cluster state has answered before is not applied again.
        request: state.index.0,
    };
    let entry = Entry {
        term: Term(0),
        command: Command::Operate { id, operation },
    };
    match state.apply(state.index.next(), &entry) {
        Some((_, outcome)) => accepted(outcome),
        None => Ok(0),
    }
}

/// Does what [`commit`] does to a private copy of the cluster state.
///
/// # Errors
/// Why the cluster would refuse the draft.
pub fn rehearse_draft(state: &mut FullClusterState, draft: &Draft) -> Result<u16> {
    let operations = draft.operations(0).unwrap_or_default().into_iter();
    let too_long = accepted(Outcome::Refused {
        why: Denied::Invalid,
    });
    operations.fold(too_long, |_, operation| rehearse(state, operation))
}
