//! Explains why a guest that should run has no board: its volumes are missing, or no copy is known to be current.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::Reason;

use super::fallback::{self, choose_yourself, forceable_boards};
use super::{before_placement, names};
use crate::cluster::words::listed;
use crate::{ClusterView, Text};

/// Explains which volume or in-sync board an unplaced guest waits for, and what to do if that is gone for good.
pub(crate) fn why_waiting(view: &ClusterView, id: GuestId) -> Option<Text> {
    let guest = view.state.guest(id)?;
    if !view.state.needs_board(id) {
        return None;
    }
    if let Some(waits) = before_placement(view, id) {
        return Some(waits);
    }
    let is_new = view
        .state
        .replicas(id)
        .is_none_or(|it| it.in_sync.is_empty());
    let lacks_volume = |board| view.volume_report(board).of(id) == Readiness::Missing;
    let is_nowhere = (view.state.replicas(id)).is_some_and(|it| it.boards.iter().all(lacks_volume));
    if guest.reason == Reason::NoVolume && (is_new || is_nowhere) {
        let volumes = view.state.volumes_of(id);
        let kept = volumes.filter(|it| it.is_stored());
        let names: Vec<_> = kept.map(|it| it.name.to_string()).collect();
        let board = view.board_name(guest.owner);
        if let Some(advice) = restore_advice(view, id) {
            let names = listed(&names, "and");
            return Some(text!(
                "it waits for its volumes: {board} does not have {names}. {advice}"
            ));
        }
        return Some(match &names[..] {
            [name] => text!(
                "it waits for its volume: {board} has no {name}. If the guest had one before, put its disk back or \
                 restore a backup. Otherwise create an empty one with `hearth volume create {name} --size SIZE`"
            ),
            _ => text!(
                "it waits for its volumes: {board} lacks one of {} (`hearth volume list`). Restore a backup, or \
                 create an empty one with `hearth volume create NAME --size SIZE`",
                listed(&names, "and")
            ),
        });
    }
    let known = view.state.replicas(id)?;
    let with_data = view.state.with_data(id);
    let away = names(view, with_data, |board| !view.is_member(board));
    let others = names(view, known.boards, |board| board != guest.owner);
    let refused = view.board_name(guest.owner);
    let name = view.guest_name(id);
    // The copies that are no way out, if the operator is to be offered one.
    let (waits, gone, lost) = if away.len() == with_data.len() {
        let away = listed(&away, "or");
        let waits = text!("it waits for {away}: no online board has all of its data");
        // A board that is heard is about to join, and nobody should give up its data.
        let is_joining = with_data.iter().any(|board| view.is_heard(board));
        // Before the first resync the other copies are empty.
        let has_older_data = known.generation != 0 || !known.forced;
        let lost = if has_older_data {
            with_data
        } else {
            known.boards
        };
        (waits, away, (!is_joining).then_some(lost))
    } else if !matches!(guest.reason, Reason::OldVolumes | Reason::NoVolume) {
        return None;
    } else if known.in_sync.is_empty() && known.boards.iter().all(|it| view.is_member(it)) {
        // The guest is tried on each board in turn, so the last one that refused may well have the oldest copy.
        let choice = match forceable_boards(view, id).len() {
            0 | 1 => fallback::without(view, id, BoardSet(0)),
            _ => choose_yourself(&name),
        };
        return Some(text!(
            "no copy of its volumes is known to be the newest. If disks have changed boards, change them back. \
             Otherwise {choice}"
        ));
    } else if known.in_sync.is_empty() {
        let others = listed(&others, "and");
        let waits = text!(
            "it waits for {others}: the copy of its volumes on {refused} is not known to be the newest"
        );
        (waits, others, Some(BoardSet(0)))
    } else {
        let waits = text!(
            "the disk of {refused} is missing, or was swapped or rolled back and lacks some of its data"
        );
        (waits, "that".into(), Some(BoardSet::of(guest.owner)))
    };
    Some(match lost.map(|lost| fallback::without(view, id, lost)) {
        Some(way_out) => text!("{waits}; if {gone} is gone for good, {way_out}"),
        None => waits,
    })
}

/// What to do for a guest whose volumes are missing, if it has a backup.
pub(crate) fn restore_advice(view: &ClusterView, id: GuestId) -> Option<Text> {
    let has_backup = view.state.backup_record(id).succeeded_at != 0;
    has_backup.then(|| {
        text!(
            "If its disk cannot be put back, `hearth backup restore {}` restores its last backup",
            view.guest_name(id)
        )
    })
}
