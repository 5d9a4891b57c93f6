//! A guest changes its site. The model fails any guest that runs on less than its newest data.

use hearth_fleet::site::Action;
use serde_json::json;

use crate::cluster::BROKEN;
use crate::world::{World, with_volume};

fn put(world: &mut World, site: &str) {
    world.apply("db", json!({ "site": site, "template": with_volume() }));
}

fn at_a() -> World {
    let mut world = World::new(&[("a", "east"), ("b", "west"), ("c", "west")]);
    put(&mut world, "a");
    world.expect("db", "True Running", &["a"]);
    world
}

#[test]
fn the_old_copy_stays_stopped_until_the_new_one_has_been_up_for_a_while() {
    let mut world = at_a();
    put(&mut world, "b");
    world.run_until("the start", |it| it.running("db") == ["b"]);
    (0..50).for_each(|_| world.second());
    assert_eq!(world.volumes(), ["a/db-data", "b/db-data"]);
    assert!(world.cluster("a").start("db").is_err());
    world.expect("db", "True Running: at b", &["b"]);
    assert_eq!(world.volumes(), ["b/db-data"]);
    let events = ["Moving: moves from a to b", "Moved: moved from a to b"];
    assert_eq!(world.store.events, events);
}

#[test]
fn the_old_volumes_stay_if_the_new_copy_never_comes_up() {
    let mut world = at_a();
    let mut template = with_volume();
    template["commandLine"] = BROKEN.into();
    world.apply("db", json!({ "site": "b", "template": template }));
    world.expect(
        "db",
        "False Moving: moves from a to b: the old copy stays",
        &["b"],
    );
    assert_eq!(world.volumes(), ["a/db-data", "b/db-data"]);
}

#[test]
fn a_refusal_comes_while_the_guest_still_runs() {
    let mut world = at_a();
    world.cluster("b").fails = Some(|it| matches!(it, Action::Check(..)));
    put(&mut world, "b");
    let why = "False Moving: moves from a to b: the new site checks that it can take it; at b: the site fails";
    world.expect("db", why, &["a"]);
    assert_eq!(world.cluster("a").state.guests["db"].report.epoch, 1);
}

#[test]
fn a_move_can_be_turned_back_or_elsewhere_at_any_second() {
    for (seconds, site) in (0..24).flat_map(|it| [(it, "a"), (it, "c")]) {
        let mut world = at_a();
        put(&mut world, "b");
        (0..seconds).for_each(|_| world.second());
        put(&mut world, site);
        world.expect("db", "True Running", &[site]);
        assert_eq!(world.outside.newest.len(), 1, "it has its data");
    }
}

#[test]
fn a_guest_leaves_a_site_that_no_longer_matches() {
    let mut world = at_a();
    let selector = json!({ "matchLabels": { "region": "east" } });
    world.apply(
        "db",
        json!({ "siteSelector": selector, "template": with_volume() }),
    );
    world.apply_site("a", "north", json!({}));
    world.expect("db", "False NoMatchingSite: it stays at a", &["a"]);
    world.apply_site("c", "east", json!({}));
    world.expect("db", "True Running", &["c"]);
    assert_eq!(world.volumes(), ["c/db-data"]);
}

#[test]
fn a_move_with_a_renamed_disk_does_not_begin() {
    let mut world = at_a();
    let mut template = with_volume();
    template["disks"][0]["name"] = "other".into();
    world.apply("db", json!({ "site": "b", "template": template }));
    world.expect(
        "db",
        "False Unplaceable: it stays at a: it cannot get other volumes",
        &["a"],
    );
}
