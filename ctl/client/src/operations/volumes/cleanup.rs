//! Frees the space of half-finished volumes and dropped replicas, but never of a copy that may be the last one.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::Phase;
use storage::VolumeName;

use super::disks::{disk, disks, no_disk};
use super::identity::delete_kept;
use super::task::{RELEASE_TIMEOUT, removal, run_task};
use crate::cluster::wait::POLL_INTERVAL;
use crate::operations::replicas::names_of;
use crate::{Client, ClusterView, Code, Error, Result, Text};

/// Removes volumes that an operation no longer needs, even if it was cancelled. Failures are reported as notes.
pub fn clean_up(client: &mut Client, view: &ClusterView, names: &[VolumeName], board: BoardId) {
    client.cancel_token().reset();
    for name in names {
        if let Err(why) = remove_when_released(client, view, name, board) {
            client.note(leftover_note(&why, name, &view.board_name(board)));
        }
    }
}

fn leftover_note(why: &Error, name: &VolumeName, board: &str) -> Text {
    text!("{why}; `hearth volume remove {name} --board {board}` frees the space of {name}")
}

/// Removes an unused volume if it exists. Its board may first have to learn that it is unused, or finish another job.
pub fn remove_when_released(
    client: &mut Client,
    view: &ClusterView,
    name: &VolumeName,
    board: BoardId,
) -> Result<()> {
    let now = client.view()?;
    let mut kept = now.state.kept_named(name.as_str());
    if let Some(kept) = kept.find(|it| it.boards.has(board)) {
        return delete_kept(client, kept, BoardSet::of(board));
    }
    let deadline = client.deadline(RELEASE_TIMEOUT);
    loop {
        let disk = disk(client, view, board)?.ok_or_else(|| no_disk(view, board))?;
        let removed = match disk.volume_or_remains(name) {
            None => return Ok(()),
            Some(it) if it.used => {
                Err(Code::Busy.error(format!("{} still uses {name}", disk.board)))
            }
            Some(_) => run_task(client, view, &[board], removal(name)),
        };
        if removed.is_ok() || deadline.has_passed() {
            return removed;
        }
        client.sleep(POLL_INTERVAL);
    }
}

/// Removes a guest's volumes from those of `boards` that no longer hold its replicas.
///
/// The cluster state counts a board as alive until it is fenced. So nothing is removed unless a board with all the data
/// answers now, after the replica was dropped.
pub fn remove_dropped(client: &mut Client, guest: GuestId, boards: BoardSet) -> Result<()> {
    // Only a fresh cluster state says whose copies stay: the guest may have changed boards meanwhile.
    let view = client.view()?;
    let names = names_of(&view.state, guest);
    let asked: Vec<_> = with_all_data(&view, guest).iter().collect();
    let disks = disks(client, &view, &asked)?.into_iter();
    let whole = disks.filter(|it| names.iter().all(|name| it.1.volume(name).is_some()));
    let there: BoardSet = whole.map(|it| it.0).collect();
    let is_safe = !(there & with_all_data(&client.view()?, guest)).is_empty();
    let stay = view.state.volumes_of(guest);
    let dropped = stay.fold(boards, |left, it| left - view.state.boards_of(it));
    for board in dropped.iter() {
        match is_safe {
            true => {
                let found = disk(client, &view, board)?;
                if found.is_none() {
                    client.notes(names.iter().map(|it| leftover_note(&no_disk(&view, board), it, &view.board_name(board))));
                }
                // Another volume may have the name of one on that board.
                let is_former = |name: &VolumeName| {
                    let copy = found.as_ref().and_then(|it| it.any_volume(name));
 copy.is_some_and(|it| view.state.volumes_of(guest).any(|own| own.id == it.id))
                };
                let former = Vec::from_iter(names.iter().filter(|it| is_former(it)).cloned());
                clean_up(client, &view, &former, board);
            }
            false => client.note(format!(
                "no board answers that has all of the data of {}, so the copy on {} is left where it is",
                view.guest_name(guest),
                view.board_name(board)
            )),
        }
    }
    Ok(())
}

/// The boards that have all of a guest's data according to the cluster state.
fn with_all_data(view: &ClusterView, id: GuestId) -> BoardSet {
    match view.state.replicas(id) {
        Some(known) => known.members() & view.state.with_data(id),
        None => {
            let is_settled_on = |board: &BoardId| {
                view.state.guest(id).is_some_and(|it| {
                    it.phase == Phase::Unowned || (it.phase, it.owner) == (Phase::Running, *board)
                })
            };
            BoardSet::from_iter(pinned_by_volume(&view.state, id).filter(is_settled_on))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALPHA, BETA, Scene, WEB};

    #[test]
    fn only_a_copy_that_is_known_to_be_in_step_stands_for_another() {
        let mut scene = Scene::new();
        scene.replicate();
        assert!(with_all_data(&scene.0, WEB).is_empty());
        scene.in_sync(&[ALPHA]);
        assert_eq!(with_all_data(&scene.0, WEB), BoardSet::of(ALPHA));
        scene.in_sync(&[ALPHA, BETA]);
        scene.fence(ALPHA);
        assert_eq!(with_all_data(&scene.0, WEB), BoardSet::of(BETA));
    }
}
