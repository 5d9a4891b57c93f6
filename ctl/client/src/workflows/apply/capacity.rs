//! Checks that new and restarted guests will find a board, so that none is stopped only to start nowhere.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet};
use cluster_proto::placement::{Choice, Verdict, choose, verdict};
use cluster_proto::state::types::{Guest, Image, Phase, Wanted};
use hearth_pack::FullClusterState;

use super::groups;
use super::step::{Change, Step};
use crate::cluster::standalone::find_guest;
use crate::operations::volumes::provision::ChosenBoards;
use crate::{ClusterView, Code, Result, Text};

/// Refuses changes that would leave a guest without a board. One that is restarted now must fit beside the others; for
/// any other it is enough that it would fit an empty board.
pub fn check_capacity(
    view: &ClusterView,
    wanted: &FullClusterState,
    found: &[Change],
    placements: &BTreeMap<String, ChosenBoards>,
    restart: bool,
) -> Result<()> {
    let mut all = view.state.clone();
    for image in wanted.images.iter() {
        if !all.images.iter().any(|known| known.digest == image.digest) {
            // No board has this image yet. If the table is full, it is left out of the estimate.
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
            Step::Delete { guest } => remove(&mut all, GuestSet::of(guest)),
            Step::DeleteGroup { group } => {
                let members = all.group(group).map(|it| it.members);
                remove(&mut all, members.unwrap_or_default());
            }
            Step::Create
            | Step::Replace { .. }
            | Step::SetGroup {
                new_template: true, ..
            } => {
                let home = |board| match *step {
                    Step::Replace { guest, .. }
                        if keeps_a_volume(&view.state, guest, wanted, name) =>
                    {
                        view.state.current_home(guest, board)
                    }
                    _ => placements.get(name).map_or(board, |it| it.home),
                };
                let configured = reconfigure(&mut all, wanted, (name, step), &home, restart);
                starts.extend(configured.map(|it| (it, matches!(step, Step::Replace { .. }))));
            }
            _ => {}
        }
    }
    for ((guest, is_stopped_for_it), exists) in starts {
        if is_stopped_for_it {
            place(view, &mut all, guest)?;
        } else {
            let mut alone = all.clone();
            let others = all.guests().map(|it| it.0).filter(|it| *it != guest);
            remove(&mut alone, others.collect());
            // The guest stays where it is until its next start. By then a drain may be over, and its board back.
            for board in alone.boards.iter_mut().flatten() {
                board.drained = false;
                board.tenure.0 = board.tenure.0.max(exists.into());
            }
            place(view, &mut alone, guest)?;
        }
    }
    Ok(())
}

/// Whether `guest` has one of the volumes that `wanted` gives the guest called `name`.
fn keeps_a_volume(
    now: &FullClusterState,
    guest: GuestId,
    wanted: &FullClusterState,
    name: &str,
) -> bool {
    let mut configured = find_guest(wanted, name)
        .into_iter()
        .flat_map(|it| wanted.volumes_of(it.0));
    configured.any(|it| now.volumes_of(guest).any(|own| own.name == it.name))
}

fn remove(state: &mut FullClusterState, guests: GuestSet) {
    guests.iter().for_each(|it| state.forget_guest(it));
}

/// Puts a guest into `all` as configured, without an owner. Returns its slot, and whether it is restarted now.
/// `home` maps a volume's configured board to the one that has it, or gets it.
fn reconfigure(
    all: &mut FullClusterState,
    wanted: &FullClusterState,
    (name, step): (&str, &Step),
    home: &dyn Fn(BoardId) -> BoardId,
    restart: bool,
) -> Option<(GuestId, bool)> {
    let slot = match step {
        Step::SetGroup { .. } => groups::named(wanted, name)?.template,
        _ => find_guest(wanted, name)?.0,
    };
    let settings = wanted.guest(slot)?.settings;
    let mut definition = wanted.definition(slot).clone();
    definition
        .volumes
        .iter_mut()
        .for_each(|it| it.board = home(it.board));
    // The operator knows a template by its group's name.
    let name = name.try_into().ok()?;
    let Step::Replace { guest: id, .. } = *step else {
        return Some((all.insert_guest(&name, settings, &definition).ok()?, false));
    };
    let guest = all.guest_mut(id)?;
    // A guest that has no board now loses nothing if it still finds none.
    let runs = guest.wanted == Wanted::Running && guest.phase != Phase::Unowned;
    *guest = Guest {
        replicas: guest.replicas.clone(),
        ..Guest::new(guest.uid(), name, settings, guest.definition)
    };
    let slot = guest.definition;
    all.store_definition(slot, id, &definition);
    Some((id, runs && restart))
}

/// Assigns a guest to a board in `state`, or says what keeps it from each.
fn place(view: &ClusterView, state: &mut FullClusterState, id: GuestId) -> Result<()> {
    let choice = choose(state, id);
    let Some(guest) = &mut state.guests[id.at()].guest else {
        return Ok(());
    };
    match choice {
        Choice::Board(board) => (guest.phase, guest.owner) = (Phase::Starting, board),
        // A guest of lower priority makes way for it.
        Choice::Displace(..) => {}
        Choice::Nowhere => {
            let name = guest.name.clone();
            let boards = state.boards().filter(|it| !it.1.witness);
            let why = boards.map(|(board, _)| {
                let verdict = verdict(state, id, board);
                text!("\n  {}", view.verdict_text(board, &verdict))
            });
            let is_out = |board| verdict(state, id, board) == Verdict::Out;
            let first = match state.boards().any(|it| !it.1.witness && is_out(it.0)) {
                true => "Bring the absent boards back, give",
                false => "Give",
            };
            return Err(Code::NoSpace.error(text!(
                "no board could run guest {name} as it is configured. Nothing was changed. {first} it less memory or \
                 smaller images, stop other guests, or first run `hearth board add`:{}",
                why.collect::<Text>()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// The refusal, if any, to give `web` a new kernel of `mib` MiB.
    fn refusal(now: &mut Scene, mib: u64, restart: bool) -> Option<Text> {
        let mut goal = Scene::new();
        let held = BoardSet(0b111);
        let (digest, size) = ([7; 32], mib << 20);
        let image = Image { digest, size, held };
        goal.0.state.images.push(image).expect("room");
        goal.definition().kernel = digest;
        let change = Change {
            step: Step::Replace {
                guest: WEB,
                expected: goal.web().revision,
                is_pending: false,
            },
            name: "web".into(),
            text: String::new(),
        };
        let fits = check_capacity(&now.0, &goal.0.state, &[change], &BTreeMap::new(), restart);
        fits.err().map(|error| error.message)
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
        // The guest's own memory is free by then.
        assert_eq!(refusal(&mut scene, 1_100, true), None);
    }
}
