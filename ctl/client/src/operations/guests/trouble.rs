//! Finds what is wrong with a single guest.

use cluster_proto::ids::GuestId;
use cluster_proto::placement::{Choice, Verdict, choose, verdict};
use cluster_proto::state::types::{Guest, Origin, Phase, Wanted};

use super::{checks, lost_images};
use crate::base::ids::TroubleId;
use crate::base::trouble::Trouble;
use crate::cluster::words;
use crate::operations::power::order;
use crate::operations::protection::obstacles;
use crate::operations::replicas;
use crate::{ClusterView, Text};

/// What is wrong with a guest.
pub(crate) fn guest_trouble(view: &ClusterView, id: GuestId, guest: &Guest) -> Option<Text> {
    diagnose_guest(view, id, guest).map(|it| it.text)
}

/// Like [`guest_trouble`], with the kind of trouble.
pub(crate) fn diagnose_guest(view: &ClusterView, id: GuestId, guest: &Guest) -> Option<Trouble> {
    let owner = || view.board_name(guest.owner);
    let failed = match guest.failures {
        0 => String::new(),
        1 => " after it failed once".into(),
        times => format!(" after it failed {times} times"),
    };
    Some(match (guest.wanted, guest.phase) {
        // This wait has no end, so it must raise the alerts of a guest that is down.
        _ if let Some((kind, why)) = obstacle_to_failover(view, id) => {
            kind.with(text!("paused until {} returns; {why}", owner()))
        }
        _ if let Some(wait) = view.failover_wait(id) => TroubleId::BoardSilent.with(wait),
        (Wanted::Running, Phase::Running)
            if view.leader.is_some() && !view.is_heard(guest.owner) =>
        {
            TroubleId::BoardSilent.with(format!("its board, {}, is offline", owner()))
        }
        (Wanted::Running, Phase::Running)
            if view.leader.is_none()
                && view
                    .report(guest.owner)
                    .is_some_and(|it| it.status.leaseless_ms > 0) =>
        {
            TroubleId::NoLeader.with(format!("paused until {} reaches a quorum", owner()))
        }
        (Wanted::Running, Phase::Running) if view.state.is_shutting_down() => {
            TroubleId::Stopping.with("shutting down with the cluster")
        }
        (Wanted::Running, Phase::Running) => match replicas::degraded(view, id) {
            Some(text) => TroubleId::ReplicasDegraded.with(text),
            None if let Some(text) = replicas::lacking_pending_volumes(view, id) => {
                TroubleId::ReplicasDegraded.with(text)
            }
            None if let Some(text) = obstacles::trouble(view, id) => {
                TroubleId::Unprotected.with(text)
            }
            None => TroubleId::CheckFailing.with(checks::trouble(view, id)?),
        },
        (Wanted::Stopped, Phase::Unowned) => {
            TroubleId::ReplicasDegraded.with(replicas::degraded_while_stopped(view, id)?)
        }
        (Wanted::Running, _) if let Some(lost) = lost_images::trouble(&view.state, id) => {
            TroubleId::ImageLost.with(lost)
        }
        (_, Phase::Starting) if matches!(guest.origin, Origin::Restored { .. }) => {
            TroubleId::Restoring.with(format!("being restored from a file on {}", owner()))
        }
        (_, Phase::Starting) if view.has_failed_over(id) => {
            TroubleId::FailingOver.with(format!("resumes from its standby on {}", owner()))
        }
        (_, Phase::Starting) => {
            TroubleId::Starting.with(format!("starting on {}{failed}", owner()))
        }
        // Groups stop members in normal operation.
        (_, Phase::Leaving) if view.is_retiring(id) => return None,
        (_, Phase::Leaving) => TroubleId::Stopping.with(format!(
            "leaving {}: {}",
            owner(),
            words::cause(guest.cause())
        )),
        (Wanted::Stopped, Phase::Running) => {
            TroubleId::Stopping.with(format!("still running on {}", owner()))
        }
        (Wanted::Running, Phase::Unowned) => {
            match view.prefer_steady(id, choose(&view.state, id)) {
                _ if view.state.is_shutting_down() => {
                    TroubleId::AwaitingPlacement.with("off, since the cluster is shutting down")
                }
                _ if view.leader.is_none() => {
                    TroubleId::NoLeader.with("cannot start while the cluster has no leader")
                }
                _ if let Some(text) = replicas::why_waiting(view, id) => {
                    TroubleId::AwaitingVolumes.with(text)
                }
                Choice::Board(_) | Choice::Displace(..)
                    if let Some(text) = order::why_held(view, id) =>
                {
                    TroubleId::AwaitingPlacement.with(text)
                }
                Choice::Board(board) if let Some(away) = replicas::awaited_members(view, id) => {
                    TroubleId::AwaitingPlacement.with(format!(
                        "about to start on {}{failed}, after a short wait for {away}, whose copy \
                         may be newer",
                        view.board_name(board)
                    ))
                }
                Choice::Board(board) => TroubleId::AwaitingPlacement.with(format!(
                    "about to start on {}{failed}",
                    view.board_name(board)
                )),
                Choice::Displace(board, other) => TroubleId::AwaitingPlacement.with(format!(
                    "waits for {} to leave {}",
                    view.guest_name(other),
                    view.board_name(board)
                )),
                Choice::Nowhere => TroubleId::Unplaceable.with(unplaceable_text(view, id)),
            }
        }
    })
}

/// What keeps a guest that waits for its fenced board from starting on another, apart from its `failover_delay`.
fn obstacle_to_failover(view: &ClusterView, id: GuestId) -> Option<(TroubleId, Text)> {
    if !view.state.awaits_board(id) {
        return None;
    }
    match replicas::why_waiting(view, id) {
        Some(text) => Some((TroubleId::AwaitingVolumes, text)),
        None => view
            .has_nowhere_to_go(id)
            .then(|| (TroubleId::Unplaceable, unplaceable_text(view, id))),
    }
}

fn unplaceable_text(view: &ClusterView, id: GuestId) -> Text {
    text!(
        "no board can run it: {} (`hearth why {}` lists each board's reason)",
        nearest_fit(view, id),
        view.guest_name(id)
    )
}

/// Describes the verdict of the board that comes closest to being able to run a guest.
pub(crate) fn nearest_fit(view: &ClusterView, id: GuestId) -> Text {
    let rank = |verdict: &Verdict| match verdict {
        Verdict::Memory { .. } | Verdict::Full => 0,
        Verdict::Apart(_) => 1,
        Verdict::Drained => 2,
        Verdict::Class(_) => 3,
        Verdict::Out => 4,
        _ => 5,
    };
    let boards = view.state.boards().filter(|(_, board)| !board.witness);
    let verdicts = boards.map(|(board, _)| (board, verdict(&view.state, id, board)));
    let best = verdicts.min_by_key(|(_, verdict)| rank(verdict));
    best.map_or_else(
        || "there is no board".into(),
        |(board, verdict)| replicas::verdict_text(view, id, board, &verdict),
    )
}
