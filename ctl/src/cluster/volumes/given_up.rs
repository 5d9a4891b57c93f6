//! The room of a copy that was given up is given back, but never while that copy may be the last one.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::Phase;
use hearth_common::report::Failure;
use hearth_pack::print_notes;

use super::super::session::{ClusterView, Session};
use super::disks::disks;
use super::{clean_up, names_of};

/// Removes a guest's volumes from those of `boards` that are not to have them any more.
///
/// The cluster state takes a board for sound until it is fenced. So one that has all data has to say itself that it is
/// there, after the order.
///
/// # Errors
/// Nobody answers.
pub fn remove_given_up(
    client: &mut Session,
    guest: GuestId,
    boards: BoardSet,
) -> Result<(), Failure> {
    // Only a cluster state that has the order says whose copies stay: the guest may have gone to another board
    // meanwhile.
    let view = client.view()?;
    let names = names_of(&view.state, guest);
    let asked: Vec<_> = with_all_data(&view, guest).iter().collect();
    let disks = disks(client, &view, &asked)?.into_iter();
    let whole = disks.filter(|it| names.iter().all(|name| it.1.volume(name).is_some()));
    let there: BoardSet = whole.map(|it| it.0).collect();
    let is_safe = !(there & with_all_data(&client.view()?, guest)).is_empty();
    let volumes = view.state.volumes.iter().flatten();
    let stay = volumes.filter(|it| it.guest == guest);
    let given_up = stay.fold(boards, |left, it| left - view.state.boards_of(it));
    for board in given_up.iter() {
        match is_safe {
            true => clean_up(client, &view, &names, board),
            false => print_notes([format!(
                "no board answers that has all of the data of {}, so the copy on {} is left where it is",
                view.guest_name(guest),
                view.board_name(board)
            )]),
        }
    }
    Ok(())
}

/// The boards of which the cluster state knows that they have all of a guest's data.
fn with_all_data(view: &ClusterView, id: GuestId) -> BoardSet {
    match view.state.replicas(id) {
        Some(known) => known.members() & view.state.with_data(id),
        None => {
            let guest = view.state.guest(id);
            let owner = guest.filter(|it| it.phase == Phase::Running);
            let holder = pinned_by_volume(&view.state, id).into_iter();
            (holder.filter(|board| owner.is_some_and(|it| it.owner == *board))).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::scene::{ALPHA, BETA, Scene, WEB};
    use super::*;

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
