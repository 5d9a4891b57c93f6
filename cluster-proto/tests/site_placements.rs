//! The placement generations that a cluster remembers for a controller of many sites.

use cluster_proto::ids::{GuestId, MigrationId};
use cluster_proto::limits::SITE_PLACEMENTS;
use cluster_proto::state::types::PlacementStage::{Active, Departed, Held, Leaving};
use cluster_proto::state::types::*;
use cluster_proto::wire::codec::{Wire as _, Writer};

use crate::scene::{Scene, stopped_guest};

fn order(key: u64, generation: u32, stage: PlacementStage) -> SitePlacement {
    SitePlacement {
        key,
        generation,
        revision: 7,
        stage,
    }
}

fn refusal(scene: &mut Scene, operation: Operation) -> Option<Denied> {
    match scene.order(operation) {
        Outcome::Refused { why } => Some(why),
        Outcome::Done { .. } => None,
    }
}

fn record(scene: &mut Scene, placement: SitePlacement) -> Option<Denied> {
    refusal(
        scene,
        Operation::RecordMove {
            placement,
            moves: 0,
        },
    )
}

#[test]
fn a_placement_has_these_bytes() {
    let placement = order(SitePlacement::guest_key("a"), 0x0102, Leaving);
    let mut buffer = [0; 32];
    let mut to = Writer::new(&mut buffer);
    Operation::RecordMove {
        placement,
        moves: 3,
    }
    .put(&mut to)
    .unwrap();
    let key = 0xaf63_dc4c_8601_ec8c_u64.to_le_bytes();
    assert_eq!(
        to.bytes(),
        [&[54][..], &key, &[2, 1, 0, 0, 7, 0, 0, 0, 2, 3, 0, 0, 0]].concat()
    );
    assert_ne!(SitePlacement::service_key("a"), placement.key);
}

#[test]
fn only_a_later_order_or_the_same_is_recorded() {
    let mut scene = Scene::new();
    assert_eq!(record(&mut scene, order(1, 5, Active)), None);
    assert_eq!(record(&mut scene, order(1, 5, Active)), None);
    let other_definition = SitePlacement {
        revision: 8,
        ..order(1, 5, Active)
    };
    for stale in [
        order(1, 4, Active),
        order(1, 5, Held),
        order(1, 5, Departed),
        other_definition,
    ] {
        assert_eq!(record(&mut scene, stale), Some(Denied::Superseded));
    }
    assert_eq!(record(&mut scene, order(2, 1, Active)), None);

    assert_eq!(record(&mut scene, order(1, 6, Leaving)), None);
    assert_eq!(record(&mut scene, order(1, 6, Departed)), None);
    for stale in [order(1, 5, Active), order(1, 6, Leaving)] {
        assert_eq!(record(&mut scene, stale), Some(Denied::Superseded));
    }
    assert_eq!(record(&mut scene, order(1, 7, Active)), None);
    assert_eq!(scene.0.clone(), scene.0);
}

#[test]
fn a_full_table_forgets_the_oldest_departure_and_still_refuses_its_orders() {
    let mut table = SitePlacements::new();
    for key in 0..SITE_PLACEMENTS as u64 {
        table.record(&order(key, 1, Active)).unwrap();
    }
    assert_eq!(table.record(&order(999, 2, Active)), Err(Denied::Capacity));
    table.record(&order(3, 20, Departed)).unwrap();
    table.record(&order(4, 10, Departed)).unwrap();

    table.record(&order(999, 21, Active)).unwrap();
    assert_eq!((table.get(4), table.floor), (None, 10));
    assert_eq!(table.record(&order(4, 10, Active)), Err(Denied::Superseded));
    assert!(table.admits(&order(4, 11, Active)) && table.admits(&order(5, 2, Active)));
}

#[test]
fn a_move_has_these_bytes() {
    let (placement, moves) = (order(1, 2, Active), 0x0304);
    let mut buffer = [0; 32];
    let mut to = Writer::new(&mut buffer);
    Operation::RecordMove { placement, moves }
        .put(&mut to)
        .unwrap();
    let rest = [2, 0, 0, 0, 7, 0, 0, 0, 0, 4, 3, 0, 0];
    assert_eq!(
        to.bytes(),
        [&[54][..], &1_u64.to_le_bytes(), &rest].concat()
    );
}

#[test]
fn a_move_count_rises_only_with_an_admitted_order_and_outlasts_the_departure() {
    let mut scene = Scene::new();
    for (generation, moves, denied) in
        [(5, 3, None), (4, 9, Some(Denied::Superseded)), (6, 2, None)]
    {
        let placement = order(1, generation, Active);
        assert_eq!(
            refusal(&mut scene, Operation::RecordMove { placement, moves }),
            denied
        );
    }
    assert_eq!(record(&mut scene, order(1, 7, Departed)), None);
    assert_eq!(scene.0.placements.move_count(1), 3);
    assert_eq!(scene.0.clone(), scene.0);
}

#[test]
fn a_new_name_does_not_inherit_the_move_count_of_a_forgotten_one() {
    let mut table = SitePlacements::new();
    for key in 0..SITE_PLACEMENTS as u64 {
        table
            .record_with_moves(&order(key, 1, Departed), 5)
            .unwrap();
    }
    table.record(&order(999, 2, Active)).unwrap();
    assert_eq!([0, 1, 999].map(|key| table.move_count(key)), [0, 5, 0]);
}

#[test]
fn a_held_guest_starts_only_after_a_later_order_or_its_release() {
    let mut scene = Scene::new();
    let moved = stopped_guest("moved", 16);
    let guest = GuestId(scene.0.create_guest(&moved).unwrap());
    let key = SitePlacement::guest_key("moved");
    let want = |wanted| Operation::Want { guest, wanted };
    let manage = |manager| Operation::SetManager { guest, manager };
    let starts = [
        want(Wanted::Running),
        Operation::Restart { guest },
        test_kit::revise(&scene.0, guest, |it| it.wanted = Wanted::Running),
        Operation::Restore {
            guest,
            id: MigrationId(1),
            class: Class::NONE,
            to: None,
        },
    ];
    scene.order(manage(Manager::Kubernetes));
    for (generation, stage) in [(1, Held), (2, Leaving), (2, Departed)] {
        record(&mut scene, order(key, generation, stage));
        for start in &starts {
            assert_eq!(refusal(&mut scene, start.clone()), Some(Denied::Held));
        }
    }
    assert_eq!(scene.0.guest(guest).unwrap().settings, moved.settings);

    scene.order(manage(Manager::Command));
    assert!(!scene.0.is_held(guest));
    scene.order(manage(Manager::Kubernetes));
    record(&mut scene, order(key, 3, Active));
    assert_eq!(refusal(&mut scene, want(Wanted::Running)), None);
}
