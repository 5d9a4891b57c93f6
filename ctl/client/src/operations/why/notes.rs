//! The notes of a guest's explanation that follow from the cluster state alone.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::{self, Verdict};
use cluster_proto::shares::claim_of;
use cluster_proto::state::types::{EventKind, Guest, Reason};

use super::{GuestExplanation, NO_BOARD};
use crate::base::ids::{DesiredState, PhaseId};
use crate::cluster::words;
use crate::operations::boards::quorum::{blocked_return, quorum};
use crate::operations::boards::storage::FREE_SPACE_ADVICE;
use crate::operations::guests::{checks, lost_images};
use crate::operations::migrate::stage;
use crate::operations::policy;
use crate::operations::power;
use crate::operations::power::order;
use crate::operations::replicas;
use crate::operations::scheduling::shares::shortfall;
use crate::{ClusterView, Text};

/// A note if a full pool has caused the guest's last change of boards.
fn left_full_pool(view: &ClusterView, id: GuestId) -> Option<Text> {
    let event = view.state.events.iter().find(|it| {
        (it.what, it.reason, it.guest) == (EventKind::Left, Reason::PoolFull, Some(id))
            && it.epoch.0 + 1 >= view.state.run_epoch(id).0
    })?;
    let board = view.board_name(event.board?);
    Some(text!(
        "it left {board} because the pool there was full. If that copy stays out of sync, {FREE_SPACE_ADVICE}"
    ))
}

/// Notes on what a guest waits for, what the loss of its board would mean, and its share of the cores.
pub(super) fn notes(
    explanation: &GuestExplanation,
    view: &ClusterView,
    id: GuestId,
    owner: Option<BoardId>,
) -> Vec<Text> {
    let mut notes = Vec::from_iter(lost_images::trouble(&view.state, id));
    let should_start = explanation.wanted == DesiredState::Running && owner.is_none();
    let held = order::why_held(view, id).filter(|_| should_start);
    let is_held = held.is_some();
    notes.extend(held);
    let name = &explanation.guest;
    if let Some(holder) = placement::pinned_by_volume(&view.state, id) {
        notes.push(text!(
            "a local volume of {name} is on {}, so it can run only there, and does not fail over",
            view.board_name(holder)
        ));
        if !view.is_heard(holder) {
            notes.push(text!(
                "if {} is gone for good, so is that volume. `hearth backup restore {name}` brings the last backup \
                 back on another board; `hearth guest stop {name} --wait` and `hearth guest delete {name}` give it up",
                view.board_name(holder)
            ));
        }
    }
    notes.extend(replicas::why_waiting(view, id));
    notes.extend(left_full_pool(view, id));
    notes.extend(checks::notes(view, id));
    if explanation.failures > 0 {
        notes.push(text!(
            "it failed {} recently. The delay before each retry grows, up to 20 s",
            match explanation.failures {
                1 => "once".to_owned(),
                count => format!("{count} times"),
            }
        ));
    }
    let waits_for_volumes = view.leader.is_some() && replicas::before_placement(view, id).is_some();
    if should_start && !waits_for_volumes && !(is_held && explanation.would_go.is_some()) {
        notes.push(match (&explanation.would_go, &explanation.would_displace) {
            _ if view.leader.is_none() => {
                text!("it cannot start while the cluster has no leader. See `hearth status`")
            }
            (Some(to), None) => text!("it is about to start on {to}"),
            (Some(to), Some(other)) => text!("it waits for {other} to leave {to}"),
            (None, _) => NO_BOARD.into(),
        });
    } else if view.state.awaits_board(id) && view.has_nowhere_to_go(id) {
        notes.push(NO_BOARD.into());
    }
    if view.leader.is_none() {
        notes.push(
            "there is no leader, so this is the last known state, and may be out of date".into(),
        );
    }
    notes.extend(blocked_return(view));
    if view.state.is_shutting_down() {
        notes.extend(power::status_line(view).filter(|_| owner.is_some()));
    } else if let (Some(owner), true) = (owner, explanation.phase_id == PhaseId::Running)
        && view.failover_wait(id).is_none()
    {
        let elsewhere = placement::fits_elsewhere(&view.state, id, owner);
        let name = view.board_name(owner);
        let votes = view.state.membership.storage_id(owner).is_some();
        notes.push(if votes && !quorum(view).survives_one_more_loss {
            text!("if {name} is lost, too few voters are left for a failover. See `hearth status`")
        } else if let Some(outlook) = explanation.protection.outlook() {
            text!("if {name} is lost, {outlook}")
        } else if elsewhere && !view.state.is_copied(id, owner) {
            text!(
                "if {name} is lost, it cannot be started elsewhere yet: one of its images has not been copied to \
                 another board"
            )
        } else if elsewhere && has_one_copy(view, id) {
            text!("if {name} is lost, it waits for that board: no other one has all of its data yet")
        } else if elsewhere {
            text!("if {name} is lost, it is started elsewhere")
        } else {
            text!("if {name} is lost, no other board can currently run it")
        });
        if view.is_disarmed(owner) {
            let arm = view.how_to_arm(owner);
            notes.push(text!("failover from {name} is off: {arm} turns it on"));
        }
    }
    let copies = explanation
        .replicas
        .as_ref()
        .map(|it| it.to_string().into());
    notes.extend(replicas::degraded(view, id).or(copies));
    notes.extend(owner.and_then(|owner| shared_cores_note(view, id, owner)));
    notes.extend(auto_cap_note(view, id).filter(|_| owner.is_some()));
    notes.extend(policy::delay_note(view, id).map(Text::from));
    let after = view.state.dependencies(id);
    if !after.is_empty() && !is_held {
        notes.push(text!(
            "it starts after {} (`after` in its configuration), except in a failover",
            order::names(&view.state, after)
        ));
    }
    if view.state.is_to_stay(id) {
        notes.push(text!(
            "it stays on its board even if that is overloaded (`stay` in its configuration). `hearth migrate {name}` \
             moves it"
        ));
    }
    let guest = view.state.guest(id);
    if let Some((owner, guest)) = owner.zip(guest)
        && view.state.limits(id).is_none()
        && let Some(claim) = claim_of(&view.state, id)
        && let Some(short) = shortfall(view, owner, id, claim)
    {
        let cap = guest.share.cap;
        notes.push(text!(
            "{short}: `hearth scale {name} --cpu-cap {cap}` moves it to a board that can guarantee its cap, if there \
             is one"
        ));
    }
    if let Some(board) = &explanation.no_spare_for {
        notes.push(text!(
            "if {board} is lost, no other board can run all of its guests"
        ));
    }
    notes
}

/// Notes on a migration that is in flight or was aborted.
pub(super) fn migration_notes(view: &ClusterView, guest: &Guest) -> Vec<Text> {
    let mut notes = Vec::new();
    let name = &guest.name;
    if let Some(order) = &guest.moving {
        let cancel = advice!("hearth migrate {name} --cancel");
        notes.push(text!(
            "it is migrating to {}: {}. {cancel} cancels that",
            view.board_name(order.to),
            words::migration_cause(order.reason)
        ));
    }
    if let Some(why) = stage::abort_reason(guest) {
        let which = match guest.stays {
            1 => "its last migration was aborted".to_string(),
            times => format!("its last {times} migrations were aborted, most recently"),
        };
        notes.push(text!("{which}: {}", words::abort_reason(why)));
    }
    notes
}

/// A note on the bounds of an automatic cap.
fn auto_cap_note(view: &ClusterView, id: GuestId) -> Option<Text> {
    let limits = view.state.limits(id)?;
    let guest = view.state.guest(id)?;
    let (least, most, cap) = (limits.least, limits.most, guest.share.cap);
    Some(text!(
        "its CPU cap is {cap} %, and follows its demand between {least} and {most} %"
    ))
}

/// A note, with advice, if a guest has more vCPUs than its board has cores.
fn shared_cores_note(view: &ClusterView, id: GuestId, owner: BoardId) -> Option<Text> {
    let (vcpus, cores) = placement::shares_cores(&view.state, id, owner)?;
    let name = view.guest_name(id);
    let has_more = |board| placement::shares_cores(&view.state, id, board).is_none();
    let mut boards = view.state.boards().map(|it| it.0);
    let better = boards.find(|board| {
        let live = placement::verdict_live(&view.state, id, *board);
        has_more(*board) && matches!(live, Verdict::Fits { .. })
    });
    let help = match better.map(|board| view.board_name(board)) {
        Some(to) => text!("{to} has enough: `hearth migrate {name} --to {to}`"),
        None => text!(
            "no board that can take it has enough; free memory on a larger one would help, or fewer `vcpus` for {name}"
        ),
    };
    let on = view.board_name(owner);
    Some(text!(
        "its vCPUs share cores, which slows it down: {on} {}; {help}",
        words::shared_cores(vcpus, cores)
    ))
}

/// Whether the guest's volumes are replicated, and at most one replica is in sync.
fn has_one_copy(view: &ClusterView, id: GuestId) -> bool {
    let is_replicated = view.state.replicas(id).is_some();
    is_replicated && view.state.in_sync(id).len() <= 1
}

#[cfg(test)]
mod tests {
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    #[test]
    fn without_a_leader_a_guest_that_has_no_board_gets_a_warning() {
        let mut scene = Scene::new();
        scene.fence(ALPHA);
        scene.0.leader = None;
        let why = crate::operations::why::explain(&scene.0, WEB).unwrap();
        assert!(why.board.is_none() && why.sentences().contains("may be out of date"));
    }

    #[test]
    fn the_short_form_says_where_the_verdicts_are() {
        let mut scene = Scene::new();
        scene.fence(ALPHA);
        scene.0.leader = Some(BETA);
        for board in [BETA, GAMMA] {
            scene.board(board).drained = true;
        }
        let short = crate::operations::why::explain(&scene.0, WEB)
            .unwrap()
            .in_short();
        assert!(
            short.contains("no board can run it. `hearth why web`"),
            "{short}"
        );
    }
}
