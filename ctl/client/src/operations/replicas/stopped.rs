//! The copies of volumes that no running guest uses: whether the boards are verifying them, and what to do if not.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::Manager;

use super::fallback::{
    boards_with, choose_yourself, forceable_boards, incomplete_boards, last_resort,
};
use super::waiting::for_creation;
use super::{board_names, degraded};
use crate::cluster::wait::{DISK_WAIT, wait_until};
use crate::operations::guests::past_runs::{has_run, may_have_run};
use crate::{Client, ClusterView, Result, Text};

/// Whether no copy of a guest without an owner is known to be current, and a keeper is about to establish that.
pub(crate) fn awaits_keeper(view: &ClusterView, id: GuestId) -> bool {
    let (state, missing) = (&view.state, boards_with(view, id, Readiness::Missing));
    let mut candidates = (state.board_set() - missing - incomplete_boards(view, id)).iter();
    state.in_sync(id).is_empty()
        && view.leader.is_some()
        && state.needs_keeper(id, missing)
        && candidates.any(|it| state.may_keep(id, it))
}

/// Whether a guest has started on new volumes, and its owner is about to record their first in-sync set.
fn awaits_first_set(view: &ClusterView, id: GuestId) -> bool {
    let set = view.state.replicas(id).filter(|it| it.generation == 0);
    view.leader.is_some() && view.is_owned(id) && set.is_some_and(|it| view.are_working(it.boards))
}

/// Waits for a while if a board is about to establish which copies of the guest are current, and returns a view.
pub(crate) fn view_when_verified(client: &mut Client, id: GuestId) -> Result<ClusterView> {
    wait_until(client, Some(DISK_WAIT), &mut |view| {
        let text = || text!("the boards verify the copies of {}", view.guest_name(id));
        Vec::from_iter((awaits_keeper(view, id) || awaits_first_set(view, id)).then(text))
    })?;
    client.view()
}

/// Describes the copies of a stopped guest that lack its data, or are not known to have it.
pub(crate) fn degraded_while_stopped(view: &ClusterView, id: GuestId) -> Option<Text> {
    let state = &view.state;
    if state.is_template(id) {
        return None;
    }
    for volume in state.volumes_of(id) {
        let creating = view.working(state.boards_creating(volume));
        if !creating.is_empty() {
            return Some(for_creation(volume, &board_names(view, creating)));
        }
    }
    let Some(set) = state.replicas(id) else {
        return lost_local_volumes(view, id);
    };
    // A guest that has never run may have got a used volume, on whose newest copy the disks do not agree.
    let has_given_up = |it| view.is_member(it) && !state.may_keep(id, it);
    let is_disputed = !state.is_shutting_down() && set.boards.iter().all(has_given_up);
    let is_unused = set.generation == 0 && !set.forced && !is_disputed;
    if is_unused && !awaits_keeper(view, id) {
        return lacking_copies(view, id);
    }
    if !state.in_sync(id).is_empty() {
        return degraded(view, id).or_else(|| lacking_copies(view, id));
    }
    if awaits_keeper(view, id) {
        return Some("its copies are being verified".into());
    }
    view.leader.map(|_| undecided(view, id))
}

/// Describes a volume of a guest's pending changes that its boards lack, unless they get it by themselves.
pub(crate) fn lacking_pending_volumes(view: &ClusterView, id: GuestId) -> Option<Text> {
    let (state, name) = (&view.state, view.guest_name(id));
    let (next, provided) = (state.pending(id)?, state.provided_on(id)?);
    let creating =
        (state.gained_volumes(id)).fold(BoardSet(0), |all, it| all | state.boards_creating(it));
    let lacking = creating & state.in_sync(id) & state.joined_boards();
    if !lacking.is_empty() {
        return Some(text!(
            "a volume of its pending changes is missing on {}, so it would start there without them. It is created as \
             soon as that pool has the space and any template (`hearth volume list`)",
            board_names(view, lacking)
        ));
    }
    let boards = state.replica_plan(id, next)?.boards;
    if !(provided & boards).is_empty() || state.former_user(id, next).is_some() {
        return None;
    }
    let away = boards - state.joined_boards();
    let remedy = match state.manager(id) {
        _ if !away.is_empty() => text!(
            "Bring {} back, or drop the changes with `hearth guest revert {name}`",
            board_names(view, away)
        ),
        Manager::File => text!("Run `hearth apply`"),
        _ => text!("Drop the changes with `hearth guest revert {name}`, and make them again"),
    };
    Some(text!(
        "none of its boards is known to have the volumes of its pending changes, so it would start without them. \
         {remedy}"
    ))
}

/// Why a guest's pending changes would not take effect if it restarted now.
pub(crate) fn change_obstacle(view: &ClusterView, id: GuestId) -> Option<Text> {
    let (state, name) = (&view.state, view.guest_name(id));
    let next = state.pending(id).filter(|_| state.is_change_blocked(id))?;
    Some(
        match (
            state.former_user(id, next),
            lacking_pending_volumes(view, id),
        ) {
            (Some(other), _) => text!(
                "{name} waits for a volume that guest {} still has",
                view.guest_name(other)
            ),
            (_, Some(lack)) => text!("guest {name}: {lack}"),
            _ => text!("{name} waits for a board that has both its data and its new volumes"),
        },
    )
}

/// Describes the local volumes of a guest that has run, if its board lacks one.
fn lost_local_volumes(view: &ClusterView, id: GuestId) -> Option<Text> {
    let (state, board) = (&view.state, pinned_by_volume(&view.state, id)?);
    let holds_data = state.group_of(id).is_none() && state.manager(id) != Manager::Trial;
    let is_missing = view.volume_report(board).of(id) == Readiness::Missing;
    (is_missing && holds_data && has_run(state, id)).then(|| {
        text!(
            "its volumes are missing on {}. Put that disk back, or restore a backup (`hearth backup list`)",
            view.board_name(board)
        )
    })
}

/// Explains why no keeper can find the current copy of a guest without an owner, and how to choose one.
pub(crate) fn undecided(view: &ClusterView, id: GuestId) -> Text {
    let (name, missing) = (
        view.guest_name(id),
        boards_with(view, id, Readiness::Missing),
    );
    let boards = view.state.replicas(id).map_or(BoardSet(0), |it| it.boards);
    let away: BoardSet = boards.iter().filter(|it| !view.is_member(*it)).collect();
    let choice = match Vec::from_iter(forceable_boards(view, id).iter())[..] {
        [] => last_resort(view, id),
        [only] => text!(
            "run `hearth volume force {name} --board {}`",
            view.board_name(only)
        ),
        _ => choose_yourself(&name),
    };
    let chosen = view
        .state
        .replicas(id)
        .filter(|it| it.forced)
        .map(|it| it.first);
    if let Some(board) = chosen.filter(|it| incomplete_boards(view, id).has(*it)) {
        let otherwise = match away.is_empty() {
            true => "Instead".into(),
            false => format!("Bring {} back, or else", board_names(view, away)),
        };
        let board = view.board_name(board);
        text!(
            "the copy on {board} was chosen, but its resync had not finished. {otherwise} {choice}"
        )
    } else if !away.is_empty() {
        let away = board_names(view, away);
        text!("its copies cannot be verified without {away}. If that is gone for good, {choice}")
    } else if !missing.is_empty() {
        let missing = board_names(view, missing);
        text!(
            "its volumes are missing on {missing}, which may have had the newest copy. Put that disk back, or {choice}"
        )
    } else {
        text!(
            "no copy of its volumes is known to be the newest. If disks have changed boards, change them back. \
             Otherwise {choice}"
        )
    }
}

/// Describes the copies that are known to lack a guest's data, where no keeper will fill them. A board that is out has
/// its own trouble.
fn lacking_copies(view: &ClusterView, id: GuestId) -> Option<Text> {
    let (set, missing) = (
        view.state.replicas(id)?,
        boards_with(view, id, Readiness::Missing),
    );
    let is_unused = set.generation == 0 && !set.forced;
    let current = match is_unused {
        // Its volumes were local when it last ran.
        true if has_run(&view.state, id) => BoardSet::of(set.first),
        // They have yet to be created, which the guest says when it is started.
        true if missing == set.boards => return None,
        true if missing.has(set.first) && may_have_run(&view.state, id) => BoardSet(0),
        false if !set.in_sync.is_empty() => set.members(),
        _ => set.boards,
    } - missing
        - incomplete_boards(view, id);
    let lacking = (set.boards - current).iter();
    let lacking: BoardSet = lacking.filter(|it| view.is_member(*it)).collect();
    if lacking.is_empty() {
        return None;
    }
    let (name, boards) = (view.guest_name(id), board_names(view, lacking));
    let count = text!("{} of {} copies", current.len(), set.boards.len());
    let holder = Some(set.first)
        .filter(|it| current.has(*it))
        .or(current.iter().next());

    let advice = match holder {
        None => text!("Put the disk back, or restore a backup (`hearth backup list`)"),
        Some(_) if !is_unused => "The boards are rebuilding it".into(),

        Some(holder)
            if view.state.manager(id) == Manager::File
                && !missing.is_empty()
                && !has_run(&view.state, id)
                && view.volume_report(holder).of(id) == Readiness::Unused =>
        {
            text!("Run `hearth apply`")
        }
        // The first use of volumes needs every copy, unless an operator has chosen one.
        Some(holder) => text!(
            "Run `hearth volume force {name} --board {}`",
            view.board_name(holder)
        ),
    };
    Some(text!(
        "{count}: its data is missing or outdated on {boards}. {advice}"
    ))
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{Operation, VolumeKind};

    use crate::operations::guests::trouble::guest_trouble;
    use crate::testing::{ALPHA, BETA, Scene, WEB};

    #[test]
    fn a_pending_volume_is_a_trouble_once_no_board_has_it() {
        let mut scene = Scene::new();
        scene.replicate();
        scene.in_sync(&[ALPHA, BETA]);
        scene.pack([1; 3]);
        scene.submit(test_kit::keep("more", &[ALPHA, BETA]));
        let more = test_kit::volume("more", VolumeKind::Replicated, ALPHA.0);
        scene.submit(test_kit::add_volume(&scene.0.state, WEB, more));
        let mut lose = |board| {
            scene.submit(Operation::LackVolumes { guest: WEB, board });
            guest_trouble(&scene.0, WEB, scene.web())
        };
        assert_eq!(lose(BETA), None);
        assert!(
            lose(ALPHA)
                .unwrap()
                .contains("so it would start without them. Run `hearth apply`")
        );
    }
}
