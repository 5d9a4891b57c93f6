//! Sites fall silent, and the API server forgets.

use hearth_fleet::resources::Kind;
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
