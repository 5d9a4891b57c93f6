//! Sites fall silent, and the API server forgets.

use hearth_fleet::resources::{AnyObject, Intent, Kind};
use hearth_fleet::site::Action;
use serde_json::json;

use crate::store::Store;
use crate::world::{REPLACE_AFTER_S, World, template, with_volume};

/// `plain`, `double` and `db` run at a, and could run at b.
fn three_guests() -> World {
    let mut world = World::new(&[("a", "east")]);
    apply_all(&mut world);
    world.settle();
    world.add_site("b", "west");
    world.settle();
    world
}

fn apply_all(world: &mut World) {
    world.apply("plain", json!({ "siteSelector": {} }));
    world.apply(
        "double",
        json!({ "siteSelector": {}, "allowDuplicates": true }),
    );
    world.apply(
        "db",
        json!({ "siteSelector": {}, "template": with_volume() }),
    );
}

fn epochs(world: &mut World) -> Vec<u64> {
    let guests = world.cluster("a").state.guests.values();
    guests.map(|it| it.report.epoch).collect()
}

#[test]
fn only_a_guest_that_allows_duplicates_leaves_a_silent_site() {
    let mut world = three_guests();
    world.stop_operator("a");
    (0..REPLACE_AFTER_S).for_each(|_| world.second());
    assert_eq!(world.running("double"), ["a"]);
    world.expect("double", "True Running: at b", &["a", "b"]);
    for name in ["plain", "db"] {
        world.expect(
            name,
            "Unknown Unknown: at a: the site is out of reach",
            &["a"],
        );
    }
    world.start_operator("a");
    world.expect("double", "True Running", &["b"]);
}

#[test]
fn a_lost_site_gives_up_its_guests_without_volumes() {
    let mut world = three_guests();
    world.stop_operator("a");
    world.cluster("a").state.guests.clear();
    world.apply_site("a", "east", json!({ "lost": true }));
    world.expect("plain", "True Running", &["b"]);
    world.expect("db", "Unknown Unknown: at a: the site is lost", &[]);
    world.delete("db");
    world.expect("db", "none", &[]);
}

#[test]
fn an_empty_store_deletes_nothing_and_takes_matching_manifests_back() {
    let mut world = three_guests();
    let before = epochs(&mut world);
    world.stop_operator("a");
    world.restore(Store::default());
    world.apply_site("a", "east", json!({}));
    world.apply_site("b", "west", json!({}));
    world.apply("plain", json!({ "siteSelector": {} }));
    world.expect("plain", "False WaitingForSites: no report from a", &["a"]);
    world.start_operator("a");
    world.expect("plain", "True Running: at a", &["a"]);
    apply_all(&mut world);
    world.expect("db", "True Running: at a", &["a"]);
    assert_eq!(epochs(&mut world), before);
}

#[test]
fn an_older_store_neither_moves_a_guest_back_nor_undoes_a_change() {
    let mut world = three_guests();
    let monday = world.store.clone();
    world.apply("db", json!({ "site": "b", "template": with_volume() }));
    let larger = template(json!({ "memory": "128Mi" }));
    world.apply("plain", json!({ "siteSelector": {}, "template": larger }));
    world.delete("double");
    world.settle();

    world.restore(monday);
    world.expect("db", "True Running: at b", &["b"]);
    world.expect("double", "False Superseded", &[]);
    world.expect("plain", "False Superseded", &["a"]);
    assert_eq!(world.cluster("a").templates["plain"].memory.0, 128);
    world.resume("plain");
    world.expect("plain", "True Running", &["a"]);
    assert_eq!(world.cluster("a").templates["plain"].memory.0, 64);
}

#[test]
fn a_superseded_guest_is_shown_where_it_runs() {
    let mut world = three_guests();
    let monday = world.store.clone();
    let mut larger = with_volume();
    larger["memory"] = "128Mi".into();
    world.apply("db", json!({ "site": "b", "template": larger }));
    world.settle();
    world.restore(monday);
    world.expect("db", "False Superseded", &["b"]);
    assert_eq!(world.status("db").unwrap().instances[0].site, "b");
}

#[test]
fn a_cordoned_site_is_given_time_to_say_what_it_has() {
    let mut world = three_guests();
    world.stop_operator("a");
    world.restore(Store::default());
    world.apply_site("a", "east", json!({ "cordoned": true }));
    world.apply_site("b", "west", json!({}));
    apply_all(&mut world);
    (0..15).for_each(|_| world.second());
    world.start_operator("a");
    world.expect("db", "True Running: at a", &["a"]);
}

#[test]
fn a_site_that_never_reports_holds_up_no_guest_of_another() {
    let mut world = three_guests();
    world.stop_operator("a");
    world.restart_placer();
    world.apply("new", json!({ "site": "b" }));
    world.expect("new", "True Running", &["b"]);
}

#[test]
fn the_copy_that_a_move_has_left_is_not_resumed_while_its_destination_is_silent() {
    let mut world = three_guests();
    let monday = world.store.clone();
    let rollout = json!({ "settleSeconds": 86_400 });
    world.apply(
        "db",
        json!({ "site": "b", "rollout": rollout, "template": with_volume() }),
    );
    world.settle();
    world.stop_operator("b");
    world.restore(monday);
    world.settle();
    world.resume("db");
    world.expect("db", "False WaitingForSites: no report from b", &["b"]);
    world.start_operator("b");
    world.expect("db", "True Running: at b", &["b"]);
}

#[test]
fn a_paused_placer_cannot_place_a_guest_that_has_gone_elsewhere_since() {
    for is_recreated in [false, true] {
        let mut world = World::new(&[("a", "east"), ("b", "west")]);
        world.apply("web", json!({ "site": "a" }));
        world.watch(Kind::Guest, usize::MAX);
        // It plans, and writes the reservation.
        assert!(world.step_placer() && world.step_placer());
        world.restart_placer();
        if is_recreated {
            world.delete("web");
            world.settle();
        }
        world.apply("web", json!({ "site": "b" }));
        world.expect("web", "True Running", &["b"]);
        world.step_stale_placer();
        (0..4)
            .flat_map(|_| [0, 1, 2])
            .for_each(|it| world.step_operator("a", it));
        assert_eq!(world.running("web"), ["b"]);
        world.expect("web", "True Running", &["b"]);
    }
}

#[test]
fn a_site_that_claims_the_last_generation_causes_no_endless_writes() {
    let mut world = three_guests();
    let records = &mut world.cluster("a").state.placements.records;
    records.iter_mut().for_each(|it| it.generation = u32::MAX);
    world.apply("new", json!({ "site": "b" }));
    world.expect("new", "True Running", &["b"]);
}

#[test]
fn the_copy_that_a_move_has_left_is_not_resumed_beside_newer_volumes() {
    for knows_destination in [false, true] {
        let mut world = three_guests();
        let mut copy = world.store.clone();
        world.apply("db", json!({ "site": "b", "template": with_volume() }));
        if knows_destination {
            world.run_until("the order", |it| {
                it.store
                    .get(Kind::Placement, "hearth-site-b", "db")
                    .is_some()
            });
            copy = world.store.clone();
        }
        world.run_until("the start", |it| it.running("db") == ["b"]);
        world.stop_operator("a");
        world.delete("db");
        world.settle();
        world.restore(copy);
        world.start_operator("a");
        world.settle();
        world.resume("db");
        world.expect("db", "False DataElsewhere: b has volumes", &[]);
        world.apply(
            "db",
            json!({ "site": "b", "adopt": true, "template": with_volume() }),
        );
        world.expect("db", "True Running", &["b"]);
    }
}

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
fn a_person_chooses_between_two_held_copies() {
    for copy in 0..2 {
        let (mut world, stores) = moved_unknown_to_its_source();
        world.cluster("b").fails = Some(|it| matches!(it, Action::Remove { .. }));
        world.delete("db");
        world.run_until("the shutdown", |it| it.running("db").is_empty());
        world.stop_operator("b");
        world.cluster("b").fails = None;
        resume_at_source(&mut world, &stores[copy]);
        world.expect("db", "False Ambiguous: a and b each have a copy", &[]);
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

/// The store has forgotten `db`, which runs at a, and a has said that it has it.
fn forgotten_at_a() -> World {
    let mut world = World::new(&[("a", "east"), ("b", "west")]);
    let empty = world.store.clone();
    world.apply("db", json!({ "site": "a" }));
    world.settle();
    world.restore(empty);
    world.settle();
    world
}

#[test]
fn a_silent_site_that_has_said_that_it_has_a_guest_is_waited_for() {
    let mut world = forgotten_at_a();
    world.stop_operator("a");
    world.restart_placer();
    world.apply("db", json!({ "site": "b" }));
    world.expect(
        "db",
        "False WaitingForSites: it was last reported at a",
        &["a"],
    );
}

#[test]
fn a_guest_is_not_placed_while_another_placers_observation_is_on_its_way() {
    let mut world = forgotten_at_a();
    world.apply("db", json!({ "site": "b" }));
    world.watch(Kind::Guest, usize::MAX);
    assert!(world.step_placer());
    world.restart_placer();
    world.step_stale_placer();
    world.step_stale_placer();
    // The site has a placement now, so its status no longer names the guest as forgotten.
    [0, 1, 3]
        .into_iter()
        .for_each(|it| world.step_operator("a", it));
    world.watch(Kind::Site, usize::MAX);
    world.watch(Kind::Guest, usize::MAX);
    world.tick();
    while world.step_placer() {}
    assert!(
        world
            .store
            .get(Kind::Placement, "hearth-site-a", "db")
            .is_some()
    );
    assert!(
        world
            .store
            .get(Kind::Placement, "hearth-site-b", "db")
            .is_none()
    );
}
