//! What the status and the explanation of a guest say about its replicas.

use cluster_proto::ids::{Incarnation, Tenure};
use cluster_proto::state::types::{Observation, Operation, Reason};

use super::*;
use crate::operations::why;
use crate::queries::status::ClusterStatus;
use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

/// What `hearth why` says of `web`, and what `hearth status` finds wrong with it.
fn explanations(scene: &mut Scene) -> (String, String) {
    scene.0.leader = Some(BETA);
    let why = why::explain(&scene.0, WEB).expect("a guest").sentences();
    let status = ClusterStatus::of("home", &scene.0);
    (
        why,
        status.guests[0].trouble.clone().unwrap_or_default().into(),
    )
}

fn come_back(scene: &mut Scene, board: BoardId) {
    let entry = scene.board(board);
    (entry.tenure, entry.incarnation) = (Tenure(99), Incarnation(9));
}

#[test]
fn who_has_all_data_is_told_and_who_is_missing() {
    let mut scene = Scene::new();
    scene.pack([1; 3]);
    scene.replicate();
    let why = explanations(&mut scene).0;
    assert!(why.contains("has no copy of the guest's volumes"), "{why}");
    scene.in_sync(&[ALPHA, BETA]);
    let (why, trouble) = explanations(&mut scene);
    assert!(
        why.contains("its volumes are in sync on alpha and beta"),
        "{why}"
    );
    let gamma = "does not have all of the guest's data, which alpha and beta have";
    assert!(why.contains(gamma), "{why}");
    assert_eq!(trouble, "");

    scene.in_sync(&[ALPHA]);
    let catches_up = "1 of 2 copies: beta is resyncing";
    let (why, trouble) = explanations(&mut scene);
    assert!(why.contains(catches_up), "{why}");
    assert_eq!(trouble, catches_up);
    let listed = [format!("guest web: {catches_up}")];
    assert_eq!(resync_targets(&scene.0, WEB), BoardSet::of(BETA));
    let troubles = ClusterStatus::of("lab", &scene.0).troubles;
    assert!(
        troubles.contains(&listed[0].as_str().into()),
        "{troubles:?}"
    );
    let details = ClusterStatus::of("lab", &scene.0).trouble_details;
    let typed = details.iter().find(|it| it.text == listed[0]).unwrap();
    assert_eq!(
        (typed.subject.as_str(), typed.name.as_deref()),
        ("guest", Some("web"))
    );
    assert_eq!(typed.advice[0].command, "hearth why web");
    assert!(lacks_data(&scene.0, WEB, BETA) && !lacks_data(&scene.0, WEB, ALPHA));
    scene.fence(BETA);
    let trouble = explanations(&mut scene).1;
    let out = "1 of 2 copies: beta has not joined the cluster yet";
    assert!(trouble.starts_with(out), "{trouble}");
    assert!(resync_targets(&scene.0, WEB).is_empty());

    // Nobody else has what was written since.
    come_back(&mut scene, BETA);
    scene.fence(ALPHA);
    let joining =
        "paused until alpha returns; it waits for alpha: no online board has all of its data";
    assert_eq!(explanations(&mut scene).1, joining);
    scene.0.reports[ALPHA.at()] = None;
    let (why, trouble) = explanations(&mut scene);
    let waits = "it waits for alpha: no online board has all of its data; if alpha is gone for good, `hearth volume \
                 force web --board beta`";
    assert!(why.contains(waits), "{why}");
    assert!(
        trouble.starts_with(&format!("paused until alpha returns; {waits}")),
        "{trouble}"
    );
    let json = serde_json::to_value(ReplicaSetStatus::of(&scene.0, WEB)).unwrap();
    let boards = serde_json::json!([
        { "board": "alpha", "standing": "interrupted" },
        { "board": "beta", "standing": "behind" },
    ]);
    assert_eq!((&json["boards"], &json["generation"]), (&boards, &2.into()));
}

#[test]
fn of_three_copies_each_that_lacks_something_is_told() {
    let mut scene = Scene::new();
    scene.pack([1; 3]);
    scene.replicate();
    scene.in_sync(&[ALPHA, BETA]);
    let boards = [ALPHA, BETA, GAMMA].into_iter().collect();
    scene.submit(Operation::Relocate { guest: WEB, boards });
    let two = "2 of 3 copies: gamma is resyncing";
    let (why, trouble) = explanations(&mut scene);
    assert_eq!(trouble, two);
    assert!(why.contains("it is started elsewhere"), "{why}");
    scene.fence(BETA);
    let one = "1 of 3 copies: beta has not joined the cluster yet; gamma is resyncing";
    let trouble = explanations(&mut scene).1;
    assert!(trouble.starts_with(one), "{trouble}");
}

#[test]
fn a_guest_is_not_well_until_its_copies_are_in_sync() {
    let mut scene = Scene::new();
    scene.pack([1; 3]);
    scene.replicate();
    let not_yet = "its volumes are not in sync on beta yet";
    assert!(explanations(&mut scene).1.starts_with(not_yet));
    assert_eq!(resync_targets(&scene.0, WEB), BoardSet::of(BETA));

    // The same holds after a power cut.
    scene.in_sync(&[ALPHA, BETA]);
    for board in [ALPHA, BETA] {
        scene.fence(board);
        come_back(&mut scene, board);
    }
    scene.place(WEB, ALPHA);
    assert_eq!(explanations(&mut scene).1, not_yet);
}

#[test]
fn a_restart_does_not_make_a_stopped_guests_copy_incomplete() {
    let mut scene = Scene::new();
    scene.replicate();
    scene.in_sync(&[ALPHA, BETA]);
    let reason = Reason::Operator;
    scene.observe(WEB, Observation::Gone { reason });
    come_back(&mut scene, BETA);
    let why = why::explain(&scene.0, WEB).unwrap();
    let [_, beta, gamma] = &why.boards[..] else {
        panic!("there are three boards")
    };
    assert!(beta.why.starts_with("has a copy, but"), "{}", beta.why);
    assert!(gamma.why.starts_with("does not have"), "{}", gamma.why);
}

#[test]
fn after_a_power_cut_either_board_will_do() {
    let mut scene = Scene::new();
    scene.replicate();
    scene.in_sync(&[ALPHA, BETA]);
    scene.fence(BETA);
    scene.fence(ALPHA);
    let why = explanations(&mut scene).0;
    assert!(
        why.contains("it waits for alpha or beta: no online board has all"),
        "{why}"
    );
    come_back(&mut scene, BETA);
    assert_eq!(why_waiting(&scene.0, WEB), None);
}

#[test]
fn a_volume_that_is_missing_is_named_with_what_makes_it() {
    let mut scene = Scene::new();
    scene.replicate();
    let reason = Reason::NoVolume;
    scene.observe(WEB, Observation::Gone { reason });
    let text = why_waiting(&scene.0, WEB).expect("it waits");
    let needs = "it waits for its volume: alpha has no data. If the guest had one before, put its disk back or \
                 restore a backup. Otherwise create an empty one with `hearth volume create data --size SIZE`";
    assert!(text.starts_with(needs), "{text}");
}

#[test]
fn a_copy_that_its_board_does_not_take_for_the_newest_is_named() {
    let mut scene = Scene::new();
    scene.replicate();
    let reason = Reason::OldVolumes;
    scene.observe(WEB, Observation::Gone { reason });
    let text = why_waiting(&scene.0, WEB).expect("it waits");
    assert!(
        text.contains("change them back") && text.ends_with("--board BOARD`"),
        "with all boards in, no copy is recommended: {text}"
    );
    scene.fence(BETA);
    let text = why_waiting(&scene.0, WEB).expect("it waits");
    let needs = "it waits for beta: the copy of its volumes on alpha is not known to be the newest; if beta is gone \
     for good, `hearth volume force web --board alpha`";
    assert!(text.starts_with(needs), "{text}");
}

#[test]
fn a_full_pool_is_not_blamed_on_the_guest_or_the_disk() {
    let mut scene = Scene::new();
    scene.replicate();
    scene.in_sync(&[ALPHA, BETA]);
    let reason = Reason::PoolFull;
    scene.observe(WEB, Observation::Gone { reason });
    let why = explanations(&mut scene).0;
    assert!(
        why.contains("it left alpha because the pool there was full"),
        "{why}"
    );
    assert!(why.contains("about to start on beta"), "{why}");
    assert!(
        !why.contains("failed") && !why.contains("swapped or rolled back"),
        "{why}"
    );
}
