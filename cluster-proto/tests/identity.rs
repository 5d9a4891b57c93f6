//! The IDs of clusters and guests, and what a new guest knows of its volumes.

use cluster_proto::ids::*;
use cluster_proto::state::types::*;
use test_kit::{create, volume};

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene, reread, stopped_guest};

fn reboot(scene: &mut Scene, board: BoardId, incarnation: u64) {
    scene.fence(board);
    scene.apply(Command::Join {
        board,
        incarnation: Incarnation(incarnation),
        after: scene.0.index,
        capacity: Capacity::new(1_024, 4),
    });
}

#[test]
fn the_first_board_that_joins_decides_the_clusters_id() {
    let ids = [7, 8].map(|incarnation| {
        let mut scene = Scene::new();
        scene.0.cluster_id = None;
        reboot(&mut scene, SOURCE, incarnation);
        let id = scene.0.cluster_id.unwrap();
        reboot(&mut scene, DESTINATION, 9);
        assert_eq!(reread(&scene.0).cluster_id, Some(id));
        let guest = scene.add("db");
        (id, scene.0.guest(guest).unwrap().uid())
    });
    assert!(ids[0].0 != ids[1].0 && ids[0].1 != ids[1].1);
}

#[test]
fn a_new_guest_can_be_told_which_of_its_copies_has_its_data() {
    let mut scene: Scene = Scene::without_guests();
    let mut new = stopped_guest("db", 64);
    let data = volume("data", VolumeKind::Replicated, SOURCE.0);
    new.definition.volumes.extend([data]);
    new.first_copy = Some(BoardId(2));
    let why = Denied::NoBoard;
    assert_eq!(scene.order(create(new.clone())), Outcome::Refused { why });
    new.first_copy = Some(DESTINATION);
    scene.order(create(new));
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(DESTINATION));
}
