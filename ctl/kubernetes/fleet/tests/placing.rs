//! Which sites get a guest or service, and how a change reaches them.

use hearth_client::ids::ManagerId;
use serde_json::{Value, json};

use crate::cluster::{BROKEN, Data};
use crate::world::{World, template, with_volume};

fn four_sites() -> World {
    World::new(&[("a", "east"), ("b", "east"), ("c", "west"), ("d", "west")])
}

fn region(name: &str) -> Value {
    json!({ "matchLabels": { "region": name } })
}

#[test]
fn a_guest_goes_to_the_matching_site_with_the_most_memory() {
    let mut world = four_sites();
    world.cluster("a").memory_mib = 8_192;
    world.cluster("d").memory_mib = 2_048;
    world.settle();
    world.apply("web", json!({ "siteSelector": region("west") }));
    world.expect("web", "True Running: at d", &["d"]);

    let not_west = json!([{ "key": "region", "operator": "NotIn", "values": ["west"] }]);
    world.apply(
        "db",
        json!({ "siteSelector": { "matchExpressions": not_west } }),
    );
    world.expect("db", "True Running", &["a"]);
}

#[test]
fn guests_that_come_at_once_do_not_count_on_the_same_room() {
    let mut world = World::new(&[("a", "east"), ("b", "east")]);
    let large = json!({ "siteSelector": {}, "template": template(json!({ "memory": "400Mi" })) });
    for name in ["g1", "g2", "g3", "g4", "g5"] {
        world.apply(name, large.clone());
    }
    let why = "False Unplaceable: at a and b no board has enough free memory";
    world.expect("g5", why, &[]);
    assert_eq!(world.cluster("a").state.guests.len(), 2);

    let freed = world.running("g1")[0].to_string();
    world.delete("g1");
    world.expect("g5", "True Running", &[&freed]);
}

#[test]
fn a_guest_that_fits_nowhere_names_each_obstacle() {
    let mut world = four_sites();
    world.apply("far", json!({ "siteSelector": region("north") }));
    world.expect("far", "False NoMatchingSite: no Site matches", &[]);
    world.apply("lost", json!({ "site": "e" }));
    world.expect("lost", "False NoMatchingSite: there is no Site e", &[]);

    world.apply_site("a", "east", json!({ "cordoned": true }));
    world.stop_operator("b");
    world.settle();
    let disks = json!({ "disks": [{ "name": "data", "size": "2Gi" }] });
    world.apply(
        "db",
        json!({ "siteSelector": {}, "template": template(disks) }),
    );
    let why = "False Unplaceable: at a the site is cordoned; at b the site is out of reach; \
               at c and d too few boards have disk space for its volumes";
    world.expect("db", why, &[]);

    world.add_site("e", "north");
    world.expect("far", "True Running", &["e"]);
    assert_eq!(world.running("lost"), ["e"]);
}

#[test]
fn replicas_spread_over_a_label_whatever_the_memory() {
    let mut world = four_sites();
    world.cluster("a").memory_mib = 8_192;
    world.cluster("b").memory_mib = 4_096;
    world.settle();
    let replicas =
        |count: u16| json!({ "siteSelector": {}, "replicas": count, "spreadBy": "region" });
    world.apply("web", replicas(2));
    world.expect("web", "True Running: it is up at 2 sites", &["a", "c"]);
    world.apply("web", replicas(5));
    world.expect("web", "False Unplaceable", &["a", "b", "c", "d"]);
    assert_eq!(world.status("web").unwrap().up, "4/5");
    world.apply("web", replicas(0));
    world.expect("web", "True NoReplicas", &[]);
}

#[test]
fn every_matching_site_has_one_and_a_service_follows_its_guests() {
    let mut world = four_sites();
    let spec =
        json!({ "everySite": true, "siteSelector": region("east"), "template": with_volume() });
    world.apply("till", spec);
    let service = json!({ "address": "10.0.0.5", "ports": [{ "port": 80 }], "guests": ["till"] });
    world.apply_service("www", service);
    world.expect("till", "True Running", &["a", "b"]);

    world.apply_site("a", "west", json!({}));
    world.apply_site("d", "east", json!({}));
    world.expect("till", "True Running", &["b", "d"]);
    assert_eq!(
        world.volumes(),
        ["a/till-data", "b/till-data", "d/till-data"]
    );
    assert_eq!(world.ready("www"), "True Serving: it is up at 2 sites");
    let services = ["a", "b", "c", "d"].map(|it| world.cluster(it).state.services.len());
    assert_eq!(services, [0, 1, 0, 1]);
}

#[test]
fn a_change_goes_in_waves_and_stops_where_the_guest_does_not_come_up() {
    let mut world = four_sites();
    let spec = |line: &str| {
        let template = template(json!({ "commandLine": line }));
        json!({ "everySite": true, "rollout": { "sitesAtOnce": 2 }, "template": template })
    };
    let count = |world: &World, line: &str| {
        let templates = world.sites.values().map(|it| &it.cluster.templates["till"]);
        templates
            .filter(|it| it.command_line.as_deref() == Some(line))
            .count()
    };
    let all = ["a", "b", "c", "d"];
    world.apply("till", spec("first"));
    world.expect("till", "True Running", &all);
    world.apply("till", spec(BROKEN));
    world.expect(
        "till",
        "False RolloutStopped: 2 of 4 sites have the change",
        &all,
    );
    assert_eq!(count(&world, BROKEN), 2);

    world.apply("till", spec("second"));
    (0..50).for_each(|_| world.second());
    assert_eq!([BROKEN, "second"].map(|it| count(&world, it)), [0, 2]);
    world.expect("till", "True Running", &all);
    assert_eq!(count(&world, "second"), 4);
}

#[test]
fn deleting_keeps_the_volumes_unless_the_manifest_says_otherwise() {
    for (policy, running, volumes) in [
        (Value::Null, 0, 1),
        ("DeleteVolumes".into(), 0, 0),
        ("KeepGuest".into(), 1, 1),
    ] {
        let mut world = World::new(&[("a", "east")]);
        world.apply(
            "db",
            json!({ "site": "a", "onDelete": policy, "template": with_volume() }),
        );
        world.settle();
        world.delete("db");
        world.settle();
        assert_eq!(
            (world.running("db").len(), world.volumes().len()),
            (running, volumes)
        );
        assert_eq!(world.store.objects().count(), 1, "only the Site stays");
    }
}

#[test]
fn a_new_guest_goes_to_the_volumes_that_its_predecessor_has_left() {
    let mut world = four_sites();
    world.apply("db", json!({ "site": "c", "template": with_volume() }));
    world.settle();
    world.delete("db");
    world.run_until("the deletion", |it| it.status("db").is_none());
    world.apply(
        "db",
        json!({ "siteSelector": {}, "template": with_volume() }),
    );
    world.expect("db", "True Running", &["c"]);
    assert_eq!(world.outside.newest.len(), 1);
}

#[test]
fn a_guest_that_was_made_by_hand_needs_adopting() {
    let mut world = four_sites();
    let site = &mut world.sites.get_mut("b").unwrap().cluster;
    site.define(
        "db",
        &serde_json::from_value(with_volume()).unwrap(),
        &mut world.outside,
    );
    site.state.guests.get_mut("db").unwrap().manager = ManagerId::File;
    world.settle();
    world.apply("db", json!({ "site": "b", "template": with_volume() }));
    world.expect(
        "db",
        "False Unplaceable: at b another guest has its name",
        &[],
    );
    world.apply(
        "db",
        json!({ "siteSelector": {}, "adopt": true, "template": with_volume() }),
    );
    world.expect("db", "True Running", &["b"]);
}

#[test]
fn a_new_guest_never_starts_on_empty_or_older_volumes_unasked() {
    let mut world = four_sites();
    let put = |world: &mut World, site: &str, replicas: u16, adopt: bool| {
        let spec = json!({ "site": site, "replicas": replicas, "adopt": adopt, "template": with_volume() });
        world.apply("db", spec);
        world.settle();
    };
    put(&mut world, "a", 1, false);
    put(&mut world, "a", 0, false);
    put(&mut world, "b", 1, false);
    world.expect(
        "db",
        "False DataElsewhere: a has volumes or a guest of its name",
        &[],
    );
    put(&mut world, "b", 1, true);
    world.expect("db", "True Running", &["b"]);
    put(&mut world, "b", 0, false);
    put(&mut world, "a", 1, false);
    world.expect("db", "False Ambiguous: a and b each have volumes", &[]);
}

#[test]
fn a_volume_that_was_made_by_hand_is_taken_only_by_name() {
    let mut world = four_sites();
    world.outside.newest.push(0);
    let data = Data {
        origin: 0,
        writes: 0,
    };
    world.cluster("a").volumes.insert("db-data".into(), data);
    let mut spec = json!({ "site": "a", "template": with_volume() });
    world.apply("db", spec.clone());
    world.expect(
        "db",
        "False Failed: at a: the site has a volume db-data that Kubernetes has not made",
        &[],
    );
    spec["template"]["disks"][0]["volume"] = "db-data".into();
    world.apply("db", spec);
    world.expect("db", "True Running", &["a"]);
}
