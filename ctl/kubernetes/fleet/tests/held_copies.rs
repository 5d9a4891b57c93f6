//! The stopped copy at one end of a move, after the store was restored or the other end was lost.

use hearth_fleet::resources::{AnyObject, Intent, Kind};
use hearth_fleet::site::Action;
use serde_json::{Value, json};

use crate::store::Store;
use crate::world::{World, with_volume};

/// `db` has moved from a to b and has written there, and a has not heard of that. Returns the store as it was before
/// the move, and as it was when a had to hand over.
fn moved_unknown_to_its_source() -> (World, [Store; 2]) {
    let mut world = World::new(&[("a", "east"), ("b", "west"), ("c", "west")]);
    world.apply("db", json!({ "site": "a", "template": with_volume() }));
    world.settle();
    let before = world.store.clone();
    world.apply("db", json!({ "site": "b", "template": with_volume() }));
    world.run_until("the order to hand over", |it| {
        let source = it.store.get(Kind::Placement, "hearth-site-a", "db");
        matches!(source, Some(AnyObject::Placement(it)) if it.spec.intent == Intent::HandOver)
    });
    let during = world.store.clone();
    world.run_until("the start", |it| it.running("db") == ["b"]);
    world.stop_operator("a");
    world.settle();
    (world, [before, during])
}

/// Restores a store, and asks for `db` at a.
fn resume_at_source(world: &mut World, store: &Store) {
    world.restore(store.clone());
    world.start_operator("a");
    world.start_operator("b");
    world.apply("db", json!({ "site": "a", "template": with_volume() }));
    world.settle();
    world.resume("db");
}

#[test]
fn the_newer_of_two_held_copies_starts_and_a_person_chooses_if_it_has_no_count() {
    for (copy, is_counted) in [(0, true), (1, true), (0, false), (1, false)] {
        let (mut world, stores) = moved_unknown_to_its_source();
        world.cluster("b").fails = Some(|it| matches!(it, Action::Remove { .. }));
        world.delete("db");
        world.run_until("the shutdown", |it| it.running("db").is_empty());
        world.stop_operator("b");
        world.cluster("b").fails = None;
        if !is_counted {
            world.cluster("b").state.placements.moves.fill(0);
        }
        resume_at_source(&mut world, &stores[copy]);
        if is_counted {
            // It starts at b, and moves from there.
            world.expect("db", "True Running", &["a"]);
            continue;
        }
        world.expect("db", "False Ambiguous: a and b each have", &[]);
        world.apply(
            "db",
            json!({ "site": "b", "adopt": true, "template": with_volume() }),
        );
        world.expect("db", "True Running", &["b"]);
    }
}

#[test]
fn a_move_that_the_store_believes_unfinished_is_not_called_off_once_its_guest_is_deleted() {
    let (mut world, [_, during]) = moved_unknown_to_its_source();
    world.delete("db");
    world.settle();
    resume_at_source(&mut world, &during);
    world.expect("db", "False DataElsewhere: b has volumes", &[]);
}

#[test]
fn a_move_that_the_store_believes_unfinished_is_not_called_off_once_its_guest_has_moved_on() {
    let (mut world, [_, during]) = moved_unknown_to_its_source();
    world.apply("db", json!({ "site": "c", "template": with_volume() }));
    world.settle();
    assert_eq!(world.running("db"), ["c"]);
    resume_at_source(&mut world, &during);
    world.expect("db", "True Running", &["a"]);
}

#[test]
fn a_move_to_a_lost_site_is_not_called_off_once_its_guest_has_moved_on() {
    for (is_deleted, answers) in [(false, false), (true, false), (true, true)] {
        let (mut world, [_, during]) = moved_unknown_to_its_source();
        world.apply("db", json!({ "site": "c", "template": with_volume() }));
        world.settle();
        if is_deleted {
            world.delete("db");
            world.settle();
        }
        if !answers {
            world.stop_operator("b");
        }
        world.restore(during);
        world.apply_site("b", "west", json!({ "lost": true }));
        world.settle();
        world.start_operator("a");
        world.apply("db", json!({ "site": "a", "template": with_volume() }));
        world.settle();
        world.resume("db");
        if !is_deleted {
            world.expect("db", "True Running", &["a"]);
            continue;
        }
        world.expect("db", "Unknown DataElsewhere: c has volumes", &[]);
        world.apply(
            "db",
            json!({ "site": "c", "adopt": true, "template": with_volume() }),
        );
        world.expect("db", "True Running", &["c"]);
    }
}

#[test]
fn the_source_of_a_move_to_a_lost_site_starts_only_when_asked() {
    let (mut world, [_, during]) = moved_unknown_to_its_source();
    world.stop_operator("b");
    world.cluster("b").state.guests.clear();
    world.restore(during);
    world.start_operator("a");
    world.apply_site("b", "west", json!({ "lost": true }));
    world.expect(
        "db",
        "Unknown Superseded: it was moving when b was lost",
        &[],
    );
    // Whoever resumes it gives up what was written at b.
    world.outside.newest = vec![world.cluster("a").volumes["db-data"].writes];
    world.resume("db");
    world.settle();
    assert_eq!(world.running("db"), ["a"]);
}

/// `db` has been handed over at a, and b has not carried out the order to receive it.
fn handed_over() -> World {
    let mut world = World::new(&[("a", "east"), ("b", "west"), ("c", "west")]);
    world.apply("db", json!({ "site": "a", "template": with_volume() }));
    world.settle();
    world.cluster("b").fails = Some(|it| matches!(it, Action::Restore(_)));
    world.apply("db", json!({ "site": "b", "template": with_volume() }));
    world.run_until("the order to receive it", |it| {
        let destination = it.store.get(Kind::Placement, "hearth-site-b", "db");
        matches!(destination, Some(AnyObject::Placement(it)) if it.spec.intent == Intent::Receive)
    });
    world.stop_operator("b");
    world.cluster("b").fails = None;
    world
}

#[test]
fn a_move_goes_on_without_a_source_that_is_lost_after_it_has_handed_over() {
    for is_restarted in [false, true] {
        let mut world = handed_over();
        world.stop_operator("a");
        if is_restarted {
            world.restart_placer();
        }
        world.apply_site("a", "east", json!({ "lost": true }));
        world.start_operator("b");
        if is_restarted {
            world.expect(
                "db",
                "Unknown Superseded: it was moving when a was lost",
                &[],
            );
            world.resume("db");
        }
        world.expect("db", "True Running", &["b"]);
    }
}

#[test]
fn a_move_is_called_off_if_its_destination_is_lost_before_the_start() {
    for is_restarted in [false, true] {
        let mut world = handed_over();
        let mut larger = with_volume();
        larger["memory"] = "128Mi".into();
        world.apply(
            "db",
            json!({ "site": "b", "adopt": true, "template": larger }),
        );
        if is_restarted {
            world.restart_placer();
        }
        world.apply_site("b", "west", json!({ "lost": true }));
        if is_restarted {
            world.expect("db", "Unknown Superseded", &[]);
            world.resume("db");
        }
        world.expect(
            "db",
            "False Unplaceable: it stays at a: at b the site is lost",
            &["a"],
        );
        assert_eq!(world.cluster("a").templates["db"].memory.0, 64);
    }
}

#[test]
fn a_move_from_a_lost_site_does_not_go_on_once_its_guest_has_gone_elsewhere() {
    let mut world = handed_over();
    let during = world.store.clone();
    world.apply("db", json!({ "site": "c", "template": with_volume() }));
    world.run_until("the start", |it| it.running("db") == ["c"]);
    world.settle();
    world.delete("db");
    world.settle();
    world.stop_operator("a");
    world.restore(during);
    world.apply_site("a", "east", json!({ "lost": true }));
    world.start_operator("b");
    world.settle();
    world.resume("db");
    world.expect("db", "Unknown DataElsewhere: c has volumes", &[]);
}

#[test]
fn a_move_does_not_go_on_once_its_guest_has_run_at_a_site_that_had_no_part_in_it() {
    let mut world = handed_over();
    let during = world.store.clone();
    world.stop_operator("a");
    for site in ["a", "b"] {
        world.apply_site(site, "east", json!({ "lost": true }));
    }
    world.delete("db");
    world.settle();
    // A person restores its backup at c.
    let data = world.cluster("a").volumes["db-data"];
    world.cluster("c").volumes.insert("db-data".into(), data);
    world.apply(
        "db",
        json!({ "site": "c", "adopt": true, "template": with_volume() }),
    );
    world.expect("db", "True Running", &["c"]);
    world.delete("db");
    world.settle();

    world.restore(during);
    world.settle();
    world.start_operator("a");
    world.start_operator("b");
    world.expect("db", "False Superseded", &[]);
    world.resume("db");
    world.expect("db", "False DataElsewhere: c has volumes", &[]);
}

#[test]
fn an_old_copy_at_a_lost_site_gets_no_order_to_start() {
    let (mut world, [before, _]) = moved_unknown_to_its_source();
    world.delete("db");
    world.settle();
    world.cluster("b").volumes.clear();
    world.restore(before);
    world.start_operator("a");
    world.expect("db", "False Superseded", &[]);
    world.apply_site("a", "east", json!({ "lost": true }));
    world.expect(
        "db",
        "Unknown DataElsewhere: its copy at a is out of date",
        &[],
    );
}

#[test]
fn a_held_copy_does_not_start_beside_a_guest_that_was_released() {
    let (mut world, [before, _]) = moved_unknown_to_its_source();
    let spec = json!({ "site": "b", "onDelete": "KeepGuest", "template": with_volume() });
    world.apply("db", spec);
    world.delete("db");
    world.settle();
    resume_at_source(&mut world, &before);
    world.expect("db", "False DataElsewhere: b has", &["b"]);
    world.apply(
        "db",
        json!({ "site": "b", "adopt": true, "template": with_volume() }),
    );
    world.expect("db", "True Running", &["b"]);
}

#[test]
fn a_held_copy_starts_only_once_the_other_has_stopped() {
    let (mut world, [before, _]) = moved_unknown_to_its_source();
    world.cluster("b").fails = Some(|it| matches!(it, Action::ShutDown(_)));
    world.delete("db");
    (0..10).for_each(|_| world.second());
    resume_at_source(&mut world, &before);
    world.apply(
        "db",
        json!({ "site": "a", "adopt": true, "template": with_volume() }),
    );
    (0..30).for_each(|_| world.second());
    assert_eq!(world.running("db"), ["b"]);
    assert!(
        world.ready("db").contains("it may still be running at b"),
        "{}",
        world.ready("db")
    );
}

#[test]
fn a_held_copy_waits_for_a_destination_whose_order_may_be_an_old_one() {
    let (mut world, [_, during]) = moved_unknown_to_its_source();
    world.cluster("a").fails = Some(|it| matches!(it, Action::Remove { .. }));
    world.start_operator("a");
    (0..10).for_each(|_| world.second());
    world.stop_operator("b");
    world.restore(during);
    world.apply("db", json!({ "site": "a", "template": with_volume() }));
    world.settle();
    world.resume("db");
    world.expect(
        "db",
        "Unknown WaitingForSites: it may still be running at b",
        &["b"],
    );
}

fn two_replicas(regions: &[&str], adopt: bool) -> Value {
    let regions = json!({ "key": "region", "operator": "In", "values": regions });
    let selector = json!({ "matchExpressions": [regions] });
    json!({ "siteSelector": selector, "replicas": 2, "adopt": adopt, "template": with_volume() })
}

#[test]
fn a_held_replica_starts_only_by_choice_if_another_site_may_have_newer_data() {
    for is_deleted in [true, false] {
        let mut world = World::new(&[("a", "east"), ("b", "west"), ("c", "north")]);
        world.apply("db", two_replicas(&["east", "north"], false));
        world.expect("db", "True Running", &["a", "c"]);
        let before = world.store.clone();
        world.apply("db", two_replicas(&["west", "north"], false));
        world.run_until("the start", |it| it.running("db") == ["b", "c"]);
        world.stop_operator("a");
        world.settle();
        if !is_deleted {
            world.cluster("b").fails = Some(|it| matches!(it, Action::Remove { .. }));
        }
        world.delete("db");
        world.run_until("the shutdown", |it| it.running("db").is_empty());
        (0..10).for_each(|_| world.second());
        world.cluster("b").fails = None;

        world.restore(before);
        world.start_operator("a");
        world.settle();
        world.resume("db");
        world.expect("db", "False Ambiguous: a, b and c each have", &[]);

        world.apply("db", two_replicas(&["west", "north"], true));
        world.expect("db", "True Running", &["b", "c"]);
        assert_eq!(world.volumes(), ["a/db-data", "b/db-data", "c/db-data"]);
    }
}
