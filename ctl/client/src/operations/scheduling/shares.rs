//! Finds a board that can guarantee a guest its share of the cores, without breaking its promises to other guests.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::{Verdict, verdict_live};
use cluster_proto::shares::{Claim, claim_of};
use cluster_proto::state::types::{Phase, Share};

use crate::{ClusterView, Result, Text};

/// Where a guest can have its new share.
#[derive(Debug, PartialEq, Eq)]
pub enum Placement {
    /// On its present board.
    Here,
    /// On the board `to`. `why` explains why the present one will not do.
    Move { to: BoardId, why: String },
}

/// Describes who would fall short if guest `id` ran on `board` with that claim: the guest itself, if its cap were not
/// guaranteed, or another capped guest, if its guarantee shrank. `None` if the board has enough.
pub(crate) fn shortfall(
    view: &ClusterView,
    board: BoardId,
    id: GuestId,
    claim: Claim,
) -> Option<String> {
    let cores = view.state.board(board)?.capacity.cores;
    let there = view.state.bound_to(board);
    let there: Vec<_> = there
        .filter_map(|(id, ..)| Some((id, claim_of(&view.state, id)?)))
        .collect();
    let now: Vec<_> = there.iter().map(|it| it.1).collect();
    let others = there.iter().copied().filter(|it| it.0 != id);
    let then: Vec<_> = others.clone().map(|it| it.1).chain([claim]).collect();
    let own = (id, claim, claim.share.cap.into());
    let theirs = others.map(|(other, claim)| (other, claim, claim.guaranteed_percent(cores, &now)));
    [own]
        .into_iter()
        .chain(theirs)
        .find_map(|(who, claim, due)| {
            let (guaranteed, cap) = (claim.guaranteed_percent(cores, &then), claim.share.cap);
            let (on, name) = (view.board_name(board), view.guest_name(who));
            (cap != 0 && guaranteed < due).then(|| {
                format!(
                    "on {on} {name} would have {guaranteed} of its {cap} % when all guests are busy"
                )
            })
        })
}

/// Checks that a guest has enough vCPUs to use `percent` of a core.
pub fn check_use(view: &ClusterView, id: GuestId, percent: u16) -> Result<(), String> {
    let (name, most) = (
        view.guest_name(id),
        u32::from(view.state.definition(id).vcpus) * 100,
    );
    if u32::from(percent) <= most {
        return Ok(());
    }
    Err(format!(
        "{name} can use at most {most} % of a core: 100 % for each of its vCPUs"
    ))
}

/// Chooses a board on which the guest can have that cap and weight, preferring its own.
///
/// # Errors
/// Each board's reason why it cannot.
pub(crate) fn place(
    view: &ClusterView,
    id: GuestId,
    cap: Option<u16>,
    weight: Option<u16>,
) -> Result<Placement, Text> {
    let Some(guest) = view.state.guest(id) else {
        return Ok(Placement::Here);
    };
    let (name, vcpus) = (&guest.name, view.state.definition(id).vcpus);
    let share = Share {
        weight: weight.unwrap_or(guest.share.weight),
        cap: cap.unwrap_or(guest.share.cap),
    };
    check_use(view, id, share.cap)?;
    let claim = Claim { vcpus, share };
    if guest.phase == Phase::Unowned {
        return Ok(Placement::Here);
    }
    let Some(why) = shortfall(view, guest.owner, id, claim) else {
        return Ok(Placement::Here);
    };
    let mut best = None;
    let mut reasons = vec![Text::from(&why)];
    let others = view.state.boards();
    let others = others.filter(|(board, entry)| *board != guest.owner && !entry.witness);
    for (board, _) in others {
        match (
            verdict_live(&view.state, id, board),
            shortfall(view, board, id, claim),
        ) {
            (Verdict::Fits { left }, None) => best = best.max(Some((left, Reverse(board)))),
            (Verdict::Fits { .. }, Some(short)) => reasons.push(short.into()),
            (verdict, _) => reasons.push(view.verdict_text(board, &verdict)),
        }
    }
    match best {
        Some((_, Reverse(to))) => Ok(Placement::Move { to, why }),
        None => Err(text!(
            "no board can guarantee {name} that share: {}. Ask for less, or lower another guest's share",
            Text::join(reasons, "; ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Operation;

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// Single-core boards. On the first, `web` runs beside a guest with the default share.
    fn shared() -> Scene {
        let mut scene = Scene::new();
        for board in [ALPHA, BETA, GAMMA] {
            scene.board(board).capacity.cores = 1;
        }
        let busy = scene.create("busy", 64);
        scene.place(busy, ALPHA);
        scene
    }

    fn add(scene: &mut Scene, name: &str, board: BoardId, cap: u16) -> GuestId {
        let guest = scene.create(name, 64);
        scene.place(guest, board);
        let cap = Some(cap);
        let weight = None;
        scene.submit(Operation::Scale { guest, weight, cap });
        guest
    }

    fn drain(scene: &mut Scene, board: BoardId) {
        scene.submit(Operation::Drain {
            board,
            on: true,
            downtime: None,
        });
    }

    #[test]
    fn a_guest_moves_from_a_board_that_others_use_too() {
        let mut scene = shared();
        assert_eq!(place(&scene.0, WEB, Some(50), None), Ok(Placement::Here));
        let why = "on alpha web would have 50 of its 80 % when all guests are busy".to_owned();
        // Gamma has more memory.
        let moves = Placement::Move { to: GAMMA, why };
        assert_eq!(place(&scene.0, WEB, Some(80), None), Ok(moves));
        // With four times the weight it has as much where it is.
        assert_eq!(
            place(&scene.0, WEB, Some(80), Some(400)),
            Ok(Placement::Here)
        );
        // On gamma it would have to share, too.
        add(&mut scene, "db", GAMMA, 0);
        let moves = place(&scene.0, WEB, Some(80), None);
        assert!(
            matches!(moves, Ok(Placement::Move { to: BETA, .. })),
            "{moves:?}"
        );
    }

    #[test]
    fn what_others_were_promised_is_theirs() {
        let mut scene = shared();
        add(&mut scene, "db", ALPHA, 30);
        assert_eq!(place(&scene.0, WEB, None, Some(100)), Ok(Placement::Here));
        // A greater weight would cut into db's guarantee, so the guest migrates for that, too.
        let moves = place(&scene.0, WEB, None, Some(300));
        let why = "on alpha db would have 20 of its 30 % when all guests are busy".to_owned();
        assert_eq!(moves, Ok(Placement::Move { to: GAMMA, why }));
        // A guest that is already short does not prevent lowering another's share.
        add(&mut scene, "log", ALPHA, 90);
        assert_eq!(place(&scene.0, WEB, None, Some(50)), Ok(Placement::Here));
        assert_eq!(place(&scene.0, WEB, Some(10), None), Ok(Placement::Here));
    }

    #[test]
    fn nothing_is_changed_if_no_board_has_as_much() {
        let mut scene = shared();
        add(&mut scene, "db", BETA, 60);
        drain(&mut scene, GAMMA);
        let why = place(&scene.0, WEB, Some(80), None).unwrap_err();
        assert_eq!(
            why,
            "no board can guarantee web that share: on alpha web would have 50 of its 80 % when all guests are busy; \
             on beta web would have 50 of its 80 % when all guests are busy; gamma is drained (see `hearth undrain`). \
             Ask for less, or lower another guest's share"
        );
        assert_eq!(place(&scene.0, WEB, Some(0), None), Ok(Placement::Here));
    }

    #[test]
    fn a_guest_cannot_have_more_than_it_can_use() {
        let scene = Scene::new();
        let why = place(&scene.0, WEB, Some(60_000), None).unwrap_err();
        assert!(why.contains("can use at most 100 %"), "{why}");
    }
}
