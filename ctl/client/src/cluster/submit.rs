//! Submits operations to the cluster's log, and rehearses them on a copy of the cluster state.

use cluster_proto::ids::{BoardId, GuestId, Term};
use cluster_proto::placement::{Verdict, verdict_in_class, verdict_live};
use cluster_proto::state::types::{Class, Command, Denied, Entry, Operation, Outcome, RequestId};
use cluster_proto::wire::frame::VERSION_6;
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

/// Returns the number of whatever an accepted operation has created.
///
/// # Errors
/// The cluster has refused the operation.
pub fn accepted(outcome: Outcome) -> Result<u16> {
    match outcome {
        Outcome::Done { number } => Ok(number),
        Outcome::Refused { why } => {
            Err(refusal_code(why).error(format!("the cluster refuses: {}", words::denied(why))))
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
        Denied::Superseded => Code::StalePlan,
        Denied::Busy => Code::Busy,
        Denied::NoLeader => Code::NoLeader,
        Denied::Invalid => Code::InvalidRequest,
        Denied::OldRelease => Code::Unsupported,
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
        decree: Command::Operate { id, operation },
    };
    match state.apply(state.index.next(), &entry) {
        Some((_, outcome)) => accepted(outcome),
        None => Ok(0),
    }
}

/// Allows guests to resume on boards with fewer cores than they have vCPUs, if only that keeps this guest from `to`, or
/// from every other board. `saved` is the board class of a guest that is restored from a file.
///
/// The cluster enables this with the first operation of protocol version 6, which locks older releases out for good. So
/// one is proposed only if every board and witness answers and supports that version.
pub fn share_cores(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    to: Option<BoardId>,
    saved: Option<&Class>,
) -> Result<()> {
    let all_know = view.state.boards().all(|it| view.supports(it.0, VERSION_6));
    if all_know && waits_for_cores(view, guest, to, saved) {
        let edition = view.state.terms.edition;
        client.propose(Operation::Follow { edition })?;
    }
    Ok(())
}

fn waits_for_cores(
    view: &ClusterView,
    guest: GuestId,
    to: Option<BoardId>,
    saved: Option<&Class>,
) -> bool {
    let owner = view.state.guest(guest).map(|guest| guest.owner);
    let owner = owner.filter(|_| saved.is_none());
    let boards = view.state.boards().map(|it| it.0);
    let asked = boards.filter(|board| Some(*board) != owner && to.is_none_or(|to| to == *board));
    let verdicts: Vec<_> = asked
        .map(|board| match saved {
            Some(class) => verdict_in_class(&view.state, guest, class, board),
            None => verdict_live(&view.state, guest, board),
        })
        .collect();
    let fits = |it: &Verdict| matches!(it, Verdict::Fits { .. });
    let lacks = |it: &Verdict| matches!(it, Verdict::Cores { .. });
    verdicts.iter().any(lacks) && !verdicts.iter().any(fits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    #[test]
    fn a_guest_waits_for_cores_only_where_nothing_else_would_do() {
        let mut scene = Scene::new();
        let web = scene.0.state.guests[WEB.at()].guest.as_mut();
        web.expect("nobody deletes it").spec.vcpus = 2;
        for board in [ALPHA, BETA] {
            scene.board(board).capacity.cores = 1;
        }
        let waits = |scene: &Scene, to| waits_for_cores(&scene.0, WEB, to, None);
        assert!(waits(&scene, Some(BETA)) && !waits(&scene, None));

        assert!(waits_for_cores(
            &scene.0,
            WEB,
            Some(ALPHA),
            Some(&Class::NONE)
        ));
        scene.board(GAMMA).capacity.cores = 1;
        assert!(waits(&scene, None));
        scene.submit(Operation::Follow { edition: 0 });
        assert!(!waits(&scene, None) && !waits(&scene, Some(BETA)));
        scene.migrate(BETA);
    }
}
