//! Sites and backups record how often a guest has moved, and a copy with a lower count does not start.

use hearth_client::managed::SitePlacement;
use hearth_fleet::site::Action;
use serde_json::{Value, json};

use crate::store::Store;
use crate::world::{World, with_volume};

const SITES: [&str; 3] = ["a", "b", "c"];

fn put(world: &mut World, mut spec: Value) {
    spec["template"] = with_volume();
    world.apply("db", spec);
    world.settle();
}

fn delete(world: &mut World) {
    world.delete("db");
    world.settle();
}

fn counts(world: &mut World) -> [u32; 3] {
    SITES.map(|it| world.cluster(it).moves("db"))
}

fn at_a() -> World {
    let mut world = World::new(&SITES.map(|it| (it, "east")));
    put(&mut world, json!({ "site": "a" }));
    world
}

/// `db` has moved from a to b, and a has kept its volume.
fn moved_leaving_a_volume() -> World {
    let mut world = at_a();
    world.cluster("a").has_snapshots = true;
    put(&mut world, json!({ "site": "b" }));
    world
}

fn empty_store(world: &mut World) {
    world.restore(Store::default());
    for site in SITES {
        world.apply_site(site, "east", json!({}));
    }
}

#[test]
fn each_move_raises_the_count_and_ends_with_a_backup_that_has_it() {
    let mut world = at_a();
    put(&mut world, json!({ "site": "b" }));
    empty_store(&mut world);
    put(&mut world, json!({ "site": "b" }));
    put(&mut world, json!({ "site": "c" }));
    assert_eq!(counts(&mut world), [1, 2, 3]);
    let backups = world.outside.backups.iter();
    let backups = Vec::from_iter(backups.map(|it| format!("{}{}", it.site, it.moves)));
    assert_eq!(backups, ["a1", "a1", "b2", "b2", "b2", "c3"]);
}

#[test]
fn a_move_that_is_called_off_counts_no_copy_that_has_not_arrived() {
    let mut world = at_a();
    world.cluster("b").fails = Some(|it| matches!(it, Action::Restore(_)));
    put(&mut world, json!({ "site": "b" }));
    put(&mut world, json!({ "site": "a" }));
    world.expect("db", "True Running", &["a"]);
    assert_eq!(counts(&mut world), [2, 0, 0]);
}

#[test]
fn a_copy_from_a_cancelled_move_does_not_start_once_the_newest_is_deleted() {
    let mut world = at_a();
    world.cluster("b").has_snapshots = true;
    world.apply("db", json!({ "site": "b", "template": with_volume() }));
    world.run_until("the copy at b", |it| it.volumes().len() == 2);
    put(
        &mut world,
        json!({ "site": "a", "onDelete": "DeleteVolumes" }),
    );
    assert_eq!(counts(&mut world), [2, 1, 0]);
    delete(&mut world);
    put(&mut world, json!({ "siteSelector": {} }));
    world.expect(
        "db",
        "False DataElsewhere: its copy at b is out of date",
        &[],
    );
}

#[test]
fn a_guest_that_is_created_again_waits_until_one_copy_is_left() {
    let mut world = moved_leaving_a_volume();
    delete(&mut world);
    empty_store(&mut world);
    put(&mut world, json!({ "siteSelector": {} }));
    world.expect("db", "False Ambiguous: a and b each have volumes", &[]);
    world.cluster("a").volumes.clear();
    world.expect("db", "True Running", &["b"]);
}

#[test]
fn an_old_copy_does_not_start_unasked_once_the_newest_is_deleted() {
    let mut world = moved_leaving_a_volume();
    put(
        &mut world,
        json!({ "site": "b", "onDelete": "DeleteVolumes" }),
    );
    delete(&mut world);
    empty_store(&mut world);
    put(&mut world, json!({ "siteSelector": {} }));
    let why = "False DataElsewhere: its copy at a is out of date, since it has run at b later";
    world.expect("db", why, &[]);

    world.cluster("a").volumes.clear();
    world.expect("db", "True Running", &["a"]);
    assert_eq!(counts(&mut world), [3, 2, 0]);
}

#[test]
fn an_old_copy_does_not_start_unasked_once_the_newest_is_lost() {
    let mut world = moved_leaving_a_volume();
    world.stop_operator("b");
    world.cluster("b").state.guests.clear();
    world.apply_site("b", "east", json!({ "lost": true }));
    delete(&mut world);
    put(&mut world, json!({ "site": "a" }));
    world.expect(
        "db",
        "False DataElsewhere: its copy at a is out of date",
        &[],
    );

    // Whoever insists gives up what was written at b.
    world.outside.newest = vec![world.cluster("a").volumes["db-data"].writes];
    put(&mut world, json!({ "site": "a", "adopt": true }));
    world.expect("db", "True Running", &["a"]);
    assert_eq!(counts(&mut world), [3, 2, 0]);
}

#[test]
fn a_lost_site_that_returns_does_not_displace_the_replacement() {
    let mut world = at_a();
    world.stop_operator("a");
    world.apply_site("a", "east", json!({ "lost": true }));
    delete(&mut world);
    put(&mut world, json!({ "site": "b" }));
    world.apply_site("a", "east", json!({}));
    world.start_operator("a");
    put(&mut world, json!({ "siteSelector": {} }));
    world.expect("db", "False Superseded", &["a", "b"]);
    world.resume("db");
    world.expect("db", "True Running", &["b"]);
}

#[test]
fn a_person_chooses_between_copies_that_have_diverged() {
    let mut world = at_a();
    put(&mut world, json!({ "site": "b" }));
    delete(&mut world);
    world.stop_operator("b");
    empty_store(&mut world);
    put(&mut world, json!({ "site": "a" }));
    assert_eq!(counts(&mut world), [2, 2, 0]);
    // The guest had moved more often than any site that could be heard knew.
    world.cluster("b").state.placements.moves[0] = 5;
    world.start_operator("b");
    world.expect("db", "True Running", &["a"]);
    assert_eq!(world.cluster("a").state.guests["db"].report.epoch, 1);
    delete(&mut world);
    put(&mut world, json!({ "siteSelector": {} }));
    world.expect("db", "False Ambiguous: a and b", &[]);
}

#[test]
fn replicas_do_not_outdate_each_other() {
    let mut world = at_a();
    put(&mut world, json!({ "siteSelector": {}, "replicas": 3 }));
    world.expect("db", "True Running", &SITES);
    assert_eq!(counts(&mut world), [1, 1, 1]);
}

#[test]
fn a_guest_without_a_count_gets_no_order_until_it_moves() {
    let mut world = World::new(&SITES.map(|it| (it, "east")));
    // A converted cluster may have a guest that was placed before there were counts.
    let put_without_count = |world: &mut World| {
        put(world, json!({ "site": "a" }));
        world.cluster("a").state.placements.moves.fill(0);
    };
    put_without_count(&mut world);
    empty_store(&mut world);
    put_without_count(&mut world);
    // The only other record is the marker, which each session replaces.
    let state_of_db = |world: &mut World| {
        let cluster = world.cluster("a");
        let order = cluster.state.placements.get(SitePlacement::guest_key("db"));
        (
            cluster.state.guests.clone(),
            order.copied(),
            cluster.moves("db"),
        )
    };
    let before = state_of_db(&mut world);
    world.start_operator("a");
    world.restart_placer();
    world.settle();
    assert_eq!(state_of_db(&mut world), before);
    put(&mut world, json!({ "site": "b" }));
    assert_eq!(counts(&mut world), [1, 2, 0]);
}

#[test]
fn the_old_copy_stays_while_the_backup_at_the_new_site_fails() {
    for is_waived in [false, true] {
        let mut world = at_a();
        world.cluster("b").fails = Some(|it| matches!(it, Action::BackUp));
        put(&mut world, json!({ "site": "b" }));
        world.expect(
            "db",
            "False Moving: moves from a to b: it has started, and the old copy stays",
            &["b"],
        );
        assert!(world.ready("db").ends_with("at b: the site fails"));
        assert!(world.cluster("a").state.guests.contains_key("db"));
        match is_waived {
            true => world.resume("db"),
            false => world.cluster("b").fails = None,
        }
        world.expect("db", "True Running", &["b"]);
        assert!(world.cluster("a").state.guests.is_empty());
        assert_eq!(
            world.cluster("a").volumes.contains_key("db-data"),
            is_waived
        );
    }
}
