//! Whether the guests that a description has start anew will find a board: else they would be stopped, and start
//! nowhere.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::placement::{Choice, choose, verdict};
use cluster_proto::state::types::{Image, Phase, Wanted};
use hearth_common::report::Failure;
use hearth_pack::FullClusterState;

use super::changes::{Change, Step, find_guest};
use super::groups;
use crate::cluster::session::ClusterView;

/// Refuses changes by which a guest would run nowhere. One that is stopped for them needs room beside the others; of
/// another it is enough that a board could take it alone.
///
/// # Errors
/// What keeps the first guest for which there is no board from each.
pub fn check_capacity(
    view: &ClusterView,
    wanted: &FullClusterState,
    found: &[Change],
    restart: bool,
) -> Result<(), Failure> {
    let mut all = view.state.clone();
    for image in wanted.images.iter() {
        if !all.images.iter().any(|known| known.digest == image.digest) {
            // Nobody has it yet. What finds no place is not counted.
            let held = BoardSet(0);
            let _ = all.images.push(Image {
                held,
                ..image.clone()
            });
        }
    }
    let mut starts = Vec::new();
    for Change { step, name, .. } in found {
        match *step {
            Step::Delete { guest } => remove(&mut all, guest),
            Step::DeleteGroup { group } => {
                let members = all.group(group).map(|it| it.members);
                members
                    .into_iter()
                    .flat_map(|it| it.iter())
                    .for_each(|it| remove(&mut all, it));
            }
            Step::Create
            | Step::Replace { .. }
            | Step::SetGroup {
                new_template: true, ..
            } => {
                let configured = reconfigure(&mut all, wanted, (name, step), restart);
                starts.extend(configured);
            }
            _ => {}
        }
    }
    for (guest, is_stopped_for_it) in starts {
        if is_stopped_for_it {
            place(view, &mut all, guest)?;
        } else {
            let mut alone = all.clone();
            let others = all.guests().map(|it| it.0).filter(|it| *it != guest);
            others.for_each(|other| remove(&mut alone, other));
            // It goes on where it is until it starts anew, and boards take guests again.
            let boards = alone.boards.iter_mut().flatten();
            boards.for_each(|board| board.drained = false);
            place(view, &mut alone, guest)?;
        }
    }
    Ok(())
}

fn remove(state: &mut FullClusterState, guest: GuestId) {
    state.guests[guest.at()].guest = None;
    for volume in &mut state.volumes {
        *volume = volume.take().filter(|it| it.guest != guest);
    }
}

/// Makes a guest as it is described, without an owner if it is to start. Which it is, and whether it is stopped for
/// that.
fn reconfigure(
    all: &mut FullClusterState,
    wanted: &FullClusterState,
    (name, step): (&str, &Step),
    restart: bool,
) -> Option<(GuestId, bool)> {
    let slot = match step {
        Step::SetGroup { .. } => groups::named(wanted, name)?.template,
        _ => find_guest(wanted, name)?.0,
    };
    let configured = wanted.guest(slot)?;
    let (guest, runs) = match *step {
        Step::Replace { guest, .. } => {
            let runs = all.guest(guest)?.wanted == Wanted::Running;
            remove(all, guest);
            (guest, runs)
        }
        _ => {
            let free = all.guests.iter().position(|it| it.guest.is_none())?;
            (GuestId(u16::try_from(free).ok()?), false)
        }
    };
    let mut configured = configured.clone();
    configured.phase = Phase::Unowned;
    // The operator knows a template by its group's name.
    configured.spec.name = name.try_into().ok()?;
    all.guests[guest.at()].guest = Some(configured);
    let volumes = wanted.volumes.iter().flatten();
    for volume in volumes.filter(|it| it.guest == slot) {
        let free = all.volumes.iter_mut().find(|it| it.is_none())?;
        *free = Some(volume.clone());
        free.as_mut()?.guest = guest;
    }
    Some((guest, runs && restart))
}

/// Gives a guest to a board, if there is one for it.
fn place(view: &ClusterView, state: &mut FullClusterState, id: GuestId) -> Result<(), Failure> {
    let choice = choose(state, id);
    let Some(guest) = &mut state.guests[id.at()].guest else {
        return Ok(());
    };
    match choice {
        Choice::Board(board) => (guest.phase, guest.owner) = (Phase::Starting, board),
        // Whoever leaves for it is of lower priority.
        Choice::Displace(..) => {}
        Choice::Nowhere => {
            let name = guest.spec.name.clone();
            let boards = state.boards().filter(|it| !it.1.witness);
            let why = boards.map(|(board, _)| {
                let verdict = verdict(state, id, board);
                format!("\n  {}", view.verdict_text(board, &verdict))
            });
            return Err(Failure::Trouble(format!(
                "no board could run guest {name} as it is described. Nothing was changed. Give it less memory or smaller images, stop other guests, or add a board:{}",
                why.collect::<String>()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// What is said of `web` with a kernel of so many MiB, which no board has.
    fn refusal(now: &mut Scene, mib: u64, restart: bool) -> Option<String> {
        let mut goal = Scene::new();
        let held = BoardSet(0b111);
        let (digest, size) = ([7; 32], mib << 20);
        let image = Image { digest, size, held };
        goal.0.state.images.push(image).expect("room");
        let web = goal.0.state.guests[WEB.at()].guest.as_mut();
        web.expect("it is there").spec.kernel = digest;
        let change = Change {
            step: Step::Replace {
                guest: WEB,
                by: None,
            },
            name: "web".into(),
            text: String::new(),
        };
        let fits = check_capacity(&now.0, &goal.0.state, &[change], restart);
        fits.err().map(|failure| match failure {
            Failure::Trouble(why) => why,
            _ => unreachable!("it is trouble"),
        })
    }

    #[test]
    fn a_guest_is_not_stopped_for_images_that_fit_nowhere() {
        let mut scene = Scene::new();
        assert_eq!(refusal(&mut scene, 1_600, true), None);
        let refused = refusal(&mut scene, 1_700, true).expect("too large");
        let gamma = "gamma has 2000 MiB of memory left, and the guest and its images need 2100";
        assert!(refused.contains("Nothing was changed"), "{refused}");
        assert!(refused.contains(gamma), "{refused}");
    }

    #[test]
    fn what_waits_for_a_start_may_need_the_room_of_others() {
        let mut scene = Scene::new();
        for (name, board) in [("a", ALPHA), ("b", BETA), ("c", GAMMA)] {
            let other = scene.create(name, 500);
            scene.place(other, board);
        }
        assert_eq!(refusal(&mut scene, 1_500, false), None);
        assert!(refusal(&mut scene, 1_500, true).is_some());
        // Its own room is free by then.
        assert_eq!(refusal(&mut scene, 1_100, true), None);
    }
}
