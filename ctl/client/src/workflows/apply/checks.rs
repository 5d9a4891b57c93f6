//! What `hearth apply` checks about volumes before it changes anything.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::VolumeKind;
use hearth_pack::FullClusterState;

use super::step::{Change, Step};
use crate::cluster::standalone::find_guest;
use crate::operations::protection::volume_conflict;
use crate::operations::replicas::{self, board_names, names_of};
use crate::operations::volumes::provision::Absent;
use crate::plan::executor::refusal;
use crate::{ClusterView, Code, Result};

/// The board of a guest's local volumes, if they are to get a second copy while the guest may not run there.
fn moved_home(
    now: &FullClusterState,
    guest: GuestId,
    wanted: &FullClusterState,
    id: GuestId,
) -> Option<BoardId> {
    let home = pinned_by_volume(now, guest)?;
    let (has, wants) = (names_of(now, guest), names_of(wanted, id));
    let allowed = wanted.guest(id)?.settings.allowed;
    let is_excluded = wanted.replicas(id).is_some() && !allowed.is_empty() && !allowed.has(home);
    (is_excluded && wants.iter().any(|it| has.contains(it))).then_some(home)
}

/// Checks that each changed guest will find all of its data on its configured boards.
pub fn check_data(view: &ClusterView, wanted: &FullClusterState, found: &[Change]) -> Result<()> {
    for Change { step, name, .. } in found {
        let Step::Replace { guest, .. } = step else {
            continue;
        };
        let id = find_guest(wanted, name).map(|it| it.0);
        let home = id.and_then(|id| moved_home(&view.state, *guest, wanted, id));
        if let Some(home) = home.map(|it| view.board_name(it)) {
            return Err(Code::Conflict.error(format!(
                "the volumes of guest {name} are on {home}: give it `board = \"{home}\"` \
                 before its disks change. Nothing was changed"
            )));
        }
        let names = id.map(|it| names_of(wanted, it)).unwrap_or_default();
        let mut replicated = view.state.replicated(*guest);
        let Some(kept) = replicated.find(|it| names.iter().any(|name| name.as_str() == it.name))
        else {
            continue;
        };
        let holder = id.and_then(|it| pinned_by_volume(wanted, it));
        // Until the guest restarts, the copy that it keeps could fall behind.
        if holder.is_some() && view.is_owned(*guest) {
            return Err(Code::Conflict.error(text!(
                "guest {name} runs, and is to keep one copy of its volumes: run `hearth \
                 volume copies {} 1` first, or `hearth guest stop {name} --wait`. Nothing was \
                 changed",
                kept.name
            )));
        }
        if let Some(holder) = holder.filter(|it| replicas::lacks_data(view, *guest, *it)) {
            let holder = view.board_name(holder);
            return Err(Code::Conflict.error(text!(
                "guest {name} is to have its volumes on {holder} only, which is not known to have all of its data: \
                 `hearth why {name}` names a `board` that has. Nothing was changed"
            )));
        }
    }
    Ok(())
}

/// Checks that each guest can get its configured protection without a restart.
pub fn check_protection(view: &ClusterView, found: &[Change]) -> Result<()> {
    for Change { step, name, .. } in found {
        if let Step::Protect { guest, wanted } = *step
            && view.is_owned(guest)
            && let Some((why, _)) = volume_conflict(view.state.definition(guest), wanted)
        {
            return Err(Code::Conflict.error(format!(
                "guest {name} cannot be protected before it has its new disks: {why}. \
                 --restart does both. Nothing was changed"
            )));
        }
    }
    Ok(())
}

/// Checks that each guest to be restarted has its volumes. Otherwise it would stop and not come back.
pub fn check_volumes(view: &ClusterView, found: &[Change], absent: &[Absent]) -> Result<()> {
    let is_restarted = |absent: &&Absent| {
        let mut replaced = found.iter().filter(|it| it.name == absent.guest);
        replaced.any(|it| matches!(it.step, Step::Replace { .. }))
    };
    let Some(absent) = absent.iter().find(is_restarted) else {
        return Ok(());
    };
    let (guest, volume) = (&absent.guest, &absent.name);
    let why = match absent.silent.is_empty() {
        true => text!(
            "no board has: `hearth volume create {volume} --size SIZE --board BOARD`, say, \
             makes it on its board, or on both"
        ),
        false => text!(
            "is not there: {} does not answer, or has no disk with volumes",
            board_names(view, absent.silent)
        ),
    };
    Err(refusal(
        Code::NotFound,
        text!("guest {guest} is to have a volume {volume}, which {why}"),
    ))
}

/// Checks that the boards to be removed will hold no guest's volume by then. The cluster would refuse that too, but
/// only after the board has been drained.
pub fn check_removed_boards(view: &ClusterView, found: &[Change]) -> Result<()> {
    for (at, Change { step, name, .. }) in found.iter().enumerate() {
        let Step::Dismiss { board } = *step else {
            continue;
        };
        let changes_before = |id: GuestId| {
            found[..at].iter().any(|it| match it.step {
                Step::Delete { guest }
                | Step::Replace { guest, .. }
                | Step::SetRules { guest, .. } => guest == id,
                _ => false,
            })
        };
        let volumes = view.state.volumes();
        let mut there = volumes.filter(|it| view.state.boards_of(it).has(board));
        let stays = there.find(|it| !changes_before(it.guest));
        if let Some(volume) = stays {
            let guest = view.guest_name(volume.guest);
            let copies = view.state.boards_of(volume);
            let is_moving =
                (view.state.replicas(volume.guest)).is_some_and(|it| it.leaving().is_some());
            let has_spare = is_moving
                || (view.state.board_set() - copies)
                    .iter()
                    .any(|it| can_take_copy(view, volume.guest, it));
            let advice = match volume.kind {
                VolumeKind::Replicated if !has_spare && copies.len() > 2 => text!(
                    "`hearth drain {name} --wait` and `hearth volume copies {} 2 --from {name}` give up that copy",
                    volume.name
                ),
                VolumeKind::Replicated if !has_spare => text!(
                    "`hearth drain {name} --wait` and `hearth volume copies {} 1` give up that copy",
                    volume.name
                ),
                VolumeKind::Replicated => {
                    text!("`hearth volume move {guest} --from {name}` moves that copy")
                }
                _ if !view.is_heard(board) => text!(
                    "`hearth guest stop {guest} --wait` and `hearth guest delete {guest}` give it up; to keep it, \
                     bring {name} back and run `hearth migrate {guest}`"
                ),
                _ => text!(
                    "`hearth migrate {guest}` takes it along, and `hearth guest delete {guest}` gives it up"
                ),
            };
            let mut why = text!(
                "{name} still has the volume {} of guest {guest}. With {name} in the configuration, {advice}",
                volume.name
            );
            why.extend(view.arm_advice(board).map(|it| text!(". {it}")));
            return Err(refusal(Code::Conflict, why));
        }
    }
    Ok(())
}

/// True if `hearth volume move` could choose `board` for a copy of the guest's volumes.
pub(crate) fn can_take_copy(view: &ClusterView, guest: GuestId, board: BoardId) -> bool {
    let allowed = view.state.guest(guest).map(|it| it.settings.allowed);
    let disk = view.report(board).and_then(|it| it.disk());
    view.is_member(board)
        && allowed.is_some_and(|it| it.is_empty() || it.has(board))
        // A board that has only missed a query must not cost the guest a copy.
&& disk.map_or(!view.answers(board), |it| it.has_pool)
        && view.state.board(board).is_some_and(|it| !it.witness)
}
