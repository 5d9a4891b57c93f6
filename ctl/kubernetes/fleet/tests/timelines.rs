//! The fleet continues from one backup of the store, and is then switched to a later one from before that restore.

use hearth_fleet::resources::{AnyObject, Intent, Kind};
use serde_json::json;

use crate::store::Store;
use crate::world::{World, with_volume};

fn two_sites() -> World {
    World::new(&[("a", "east"), ("b", "west")])
}

fn apply_at(world: &mut World, site: &str) {
    world.apply("db", json!({ "site": site, "template": with_volume() }));
}

/// Returns a backup with an order that the site has not seen, and stops the site's operator.
fn back_up_unseen_order(world: &mut World, site: &str, intent: Intent) -> Store {
    let namespace = format!("hearth-site-{site}");
    for _ in 0..1_000 {
        for kind in Kind::ALL {
            world.watch(kind, usize::MAX);
        }
        while world.step_placer() {}
        let placement = world.store.get(Kind::Placement, &namespace, "db");
        if matches!(placement, Some(AnyObject::Placement(it)) if it.spec.intent == intent) {
            world.stop_operator(site);
            return world.store.clone();
        }
        world.tick();
        for name in ["a", "b"] {
            for step in [0, 1, 2, 2, 2, 1, 3] {
                world.step_operator(name, step);
            }
        }
    }
    panic!("{site} never gets the order {intent:?}");
}

/// `db` runs at a. Returns a backup of an abandoned timeline, which orders b to create it.
fn placed_twice(world: &mut World) -> Store {
    let monday = world.store.clone();
    apply_at(world, "b");
    let tuesday = back_up_unseen_order(world, "b", Intent::Run);
    world.restore(monday);
    world.start_operator("b");
    apply_at(world, "a");
    world.expect("db", "True Running", &["a"]);
    tuesday
}

#[test]
fn an_abandoned_order_creates_no_second_guest() {
    let mut world = two_sites();
    let tuesday = placed_twice(&mut world);
    world.restore(tuesday);
    world.settle();
    assert_eq!(world.running("db"), ["a"]);
    assert_eq!(world.volumes(), ["a/db-data"]);
    world.expect("db", "False Superseded", &["a"]);
    world.resume("db");
    world.expect("db", "True Running", &["b"]);
    assert_eq!(world.outside.newest.len(), 1, "it has kept its volume");
}

#[test]
fn an_abandoned_order_stays_refused_wherever_the_operator_is_killed() {
    for steps in 0..12 {
        let mut world = two_sites();
        let tuesday = placed_twice(&mut world);
        world.restore(tuesday);
        (0..steps).for_each(|it| world.step_operator("b", it % 4));
        world.start_operator("b");
        (0..16).for_each(|it| world.step_operator("b", it % 4));
        world.expect("db", "False Superseded", &["a"]);
    }
}

#[test]
fn an_abandoned_deletion_spares_the_guest_and_its_volumes() {
    let mut world = two_sites();
    let spec = json!({ "site": "a", "onDelete": "DeleteVolumes", "template": with_volume() });
    world.apply("db", spec);
    world.settle();
    let monday = world.store.clone();
    world.delete("db");
    let tuesday = back_up_unseen_order(&mut world, "a", Intent::Remove);
    world.restore(monday);
    world.start_operator("a");
    world.expect("db", "True Running", &["a"]);

    world.restore(tuesday);
    world.expect("db", "none", &["a"]);
    assert_eq!(world.volumes(), ["a/db-data"]);
}

#[test]
fn an_order_outlasts_operators_that_are_killed_while_they_start() {
    for steps in 0..12 {
        let mut world = two_sites();
        apply_at(&mut world, "b");
        back_up_unseen_order(&mut world, "b", Intent::Run);
        for _ in 0..3 {
            world.start_operator("b");
            (0..steps).for_each(|it| world.step_operator("b", it % 4));
        }
        world.expect("db", "True Running", &["b"]);
        assert!(world.store.log.iter().all(|change| {
            !matches!(change.object(), AnyObject::Placement(it) if it.spec.intent == Intent::Observe)
        }));
    }
}
