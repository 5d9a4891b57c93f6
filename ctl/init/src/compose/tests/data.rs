//! What sending a project again, and taking it down, must not lose.

use super::*;
use crate::compose::docker::{RestartPolicy, Volume};

fn named(name: &str, services: Value) -> Bundle {
    Bundle {
        name: name.into(),
        ..project(services, &[])
    }
}

fn with_volume() -> Value {
    json!({"db": {"image": "db", "anonymous": true, "container_name": "the.db"}})
}

#[test]
fn nothing_below_a_writable_mount_is_deleted() {
    let writing = json!({"web": {"image": "web", "writes": ["data"]}});
    let reading = json!({"web": {"image": "web"}});
    for (before, after, is_down) in [
        (&writing, &writing, false),
        (&writing, &reading, false),
        (&reading, &writing, false),
        (&writing, &reading, true),
    ] {
        let guest = Guest::new();
        guest
            .up(
                before.clone(),
                &[("data/scans/passport", "scan"), ("database", "sent")],
            )
            .unwrap();
        if is_down {
            guest.down(false).unwrap();
            guest.world(|it| it.containers.clear());
        }
        for _ in 0..2 {
            guest.up(after.clone(), &[]).unwrap();
            assert!(guest.path("data/scans/passport").exists() && !guest.path("database").exists());
        }
    }
}

#[test]
fn containers_tell_the_mounts_that_an_older_record_lacks() {
    let guest = Guest::new();
    let services = json!({"web": {"image": "web", "writes": [""]}});
    guest
        .up(
            services.clone(),
            &[("key", "sent"), ("compose.override.yml", "")],
        )
        .unwrap();
    let summary =
        json!({"name": "shop", "version": "", "compose_name": "shop", "images": {}, "secrets": []});
    fs::write(
        guest.engine.store.private("projects/shop/current/summary"),
        summary.to_string(),
    )
    .unwrap();
    let changes = guest.preview(&project(services, &[]));
    assert_eq!(
        Vec::from_iter(changes.deleted.keys()),
        ["compose.override.yml"]
    );
}

#[test]
fn no_file_is_deleted_or_replaced_without_approval() {
    let guest = Guest::new();
    guest
        .up(
            shop(),
            &[(".env", "A=1"), ("site.conf", "one"), ("same", "")],
        )
        .unwrap();
    let mut bundle = project(shop(), &[("site.conf", "other"), ("same", ""), ("new", "")]);
    let changes = guest.preview(&bundle);
    assert_eq!(changes.deleted, [(".env".into(), 3)].into());
    assert_eq!(changes.replaced, [("site.conf".into(), 3)].into());
    let only_deletion = FileChanges {
        deleted: changes.deleted,
        ..FileChanges::default()
    };
    for (order, path) in [
        (Order::Up(bundle.clone()), ".env"),
        (Order::Change(bundle.clone(), only_deletion), "site.conf"),
    ] {
        assert!(guest.obey(order).unwrap_err().starts_with(path));
        assert!(guest.path(".env").exists() && !guest.path("new").exists());
    }
    bundle.is_partial = true;
    assert!(guest.preview(&bundle).deleted.is_empty());
}

#[test]
fn up_after_down_has_the_same_containers_and_volumes() {
    let mut guest = Guest::new();
    guest.up(with_volume(), &[]).unwrap();
    let state = |guest: &Guest| {
        (
            guest.docker.containers().unwrap(),
            guest.docker.volumes().unwrap(),
        )
    };
    let before = state(&guest);
    for _ in 0..2 {
        guest.down(false).unwrap();
    }
    assert_eq!(state(&guest).0[0].restart_policy, RestartPolicy::default());
    guest.publish("db", "db-2");
    guest.boot(None);
    assert!(guest.running().is_empty());

    // Meanwhile, its container's name is free.
    guest
        .send(named(
            "other",
            json!({"web": {"image": "web", "container_name": "the.db"}}),
        ))
        .unwrap();
    guest
        .obey(Order::Down {
            project: "other".into(),
            with_data: true,
        })
        .unwrap();
    guest.up(with_volume(), &[]).unwrap();
    assert_eq!(state(&guest), before);
}

#[test]
fn deleting_a_project_takes_all_of_its_anonymous_volumes_and_no_others() {
    let guest = Guest::new();
    guest
        .send(named(
            "other",
            json!({"db": {"image": "db", "anonymous": true}}),
        ))
        .unwrap();
    let others = guest.docker.volumes().unwrap();
    guest.up(with_volume(), &[]).unwrap();
    guest
        .up(json!({"renamed": {"image": "db", "anonymous": true}}), &[])
        .unwrap();
    guest.down(false).unwrap();
    assert_eq!(guest.docker.volumes().unwrap().len(), 3);
    guest.down(true).unwrap();
    assert_eq!(guest.docker.volumes().unwrap(), others);
}

#[test]
fn a_project_that_an_update_has_skipped_keeps_its_image_until_the_next() {
    let mut guest = Guest::new();
    let update = |guest: &mut Guest| {
        assert_eq!(guest.stage(Vec::new()).unwrap().0, 0);
        guest.boot(Some("one"));
        guest.boot(Some("one"));
        assert_eq!(guest.verdict(), Verdict::Passed);
        guest.engine.forget_update().unwrap();
        guest.engine.prune().unwrap();
    };
    guest
        .send(named("other", json!({"db": {"image": "db"}})))
        .unwrap();
    guest.up(with_volume(), &[]).unwrap();
    guest.down(false).unwrap();
    for image in ["db-2", "db-3"] {
        guest.publish("db", image);
        update(&mut guest);
        assert_eq!(guest.running(), [image]);
    }
    let mut services = with_volume();
    for mounts in [json!([]), json!(["site.conf"])] {
        services["db"]["mounts"] = mounts;
        guest.up(services.clone(), &[]).unwrap();
        assert_eq!(guest.running(), ["db-1", "db-3"]);
        assert_eq!(guest.world(|it| it.tags["db"].clone()), "db-3");
    }

    // The power fails while the tag is borrowed.
    fs::write(
        guest.engine.store.private("borrowed-tags"),
        r#"{"db": "db-3"}"#,
    )
    .unwrap();
    guest.docker.tag("db-1", "db").unwrap();
    guest.boot(None);
    assert_eq!(guest.world(|it| it.tags["db"].clone()), "db-3");

    update(&mut guest);
    assert_eq!(guest.running(), ["db-3", "db-3"]);
    assert_eq!(guest.world(|it| it.images.clone()), ["db-3"]);
}

#[test]
fn a_project_that_is_down_keeps_its_image_however_it_spells_the_tag() {
    for spelling in ["db:latest", "docker.io/library/db"] {
        let mut guest = Guest::new();
        guest
            .send(named("other", json!({"db": {"image": spelling}})))
            .unwrap();
        guest.up(with_volume(), &[]).unwrap();
        guest.down(false).unwrap();
        guest.publish("db", "db-2");
        guest.stage(Vec::new()).unwrap();
        guest.boot(Some("one"));
        assert_eq!(guest.verdict(), Verdict::Passed);
        guest.engine.forget_update().unwrap();
        guest.up(with_volume(), &[]).unwrap();
        assert_eq!(guest.running(), ["db-1", "db-2"]);
    }
}

#[test]
fn a_project_keeps_its_image_when_it_respells_the_tag_and_takes_another_tag() {
    let mut guest = Guest::new();
    guest
        .send(named("other", json!({"db": {"image": "db"}})))
        .unwrap();
    guest.up(with_volume(), &[]).unwrap();
    guest.down(false).unwrap();
    guest.publish("db", "db-2");
    guest.publish("db:2", "db-2");
    guest.stage(Vec::new()).unwrap();
    guest.boot(Some("one"));
    guest.engine.forget_update().unwrap();
    for (service, image, expected) in [
        ("db", "docker.io/library/db:latest", "db-1"),
        ("renamed", "db:latest", "db-1"),
        ("renamed", "db:2", "db-2"),
    ] {
        guest.up(json!({service: {"image": image}}), &[]).unwrap();
        assert_eq!(guest.running(), [expected, "db-2"], "{image}");
        assert_eq!(guest.world(|it| it.tags["db"].clone()), "db-2");
    }
}

/// What a `docker pull` or a build in the guest does.
fn move_tag(guest: &Guest, id: &str) {
    guest.world(|it| it.images.push(id.into()));
    guest.docker.tag(id, "db").unwrap();
}

#[test]
fn up_after_down_has_the_same_image_whatever_has_moved_the_tag() {
    for is_moved_before_down in [false, true] {
        let guest = Guest::new();
        guest.up(with_volume(), &[]).unwrap();
        if is_moved_before_down {
            move_tag(&guest, "db-2");
        }
        guest.down(false).unwrap();
        move_tag(&guest, "db-3");
        guest.down(false).unwrap();
        guest.up(with_volume(), &[]).unwrap();
        assert_eq!(guest.running(), ["db-1"]);
    }
}

#[test]
fn a_tag_that_has_not_moved_is_followed_again_after_up() {
    let guest = Guest::new();
    guest.up(with_volume(), &[]).unwrap();
    guest.down(false).unwrap();
    guest.up(with_volume(), &[]).unwrap();
    move_tag(&guest, "db-2");
    guest.up(with_volume(), &[]).unwrap();
    assert_eq!(guest.running(), ["db-2"]);
}

#[test]
fn an_update_pins_a_project_that_was_taken_down_without_pins() {
    let mut guest = Guest::new();
    guest
        .send(named("other", json!({"db": {"image": "db:latest"}})))
        .unwrap();
    guest.up(with_volume(), &[]).unwrap();
    guest.down(false).unwrap();
    guest.docker.remove_containers("shop").unwrap();
    fs::remove_file(guest.engine.store.private("projects/shop/pins")).unwrap();
    guest.publish("db", "db-2");
    guest.stage(Vec::new()).unwrap();
    guest.boot(Some("one"));
    guest.boot(Some("one"));
    guest.engine.forget_update().unwrap();
    guest.up(with_volume(), &[]).unwrap();
    assert_eq!(guest.running(), ["db-1", "db-2"]);
}

#[test]
fn references_are_spelled_out_as_docker_does() {
    for (reference, expected) in [
        ("redis", "docker.io/library/redis:latest"),
        ("library/redis:7", "docker.io/library/redis:7"),
        ("docker.io/redis", "docker.io/library/redis:latest"),
        ("index.docker.io/some/app", "docker.io/some/app:latest"),
        ("localhost/redis", "localhost/redis:latest"),
        ("nas:5000/redis", "nas:5000/redis:latest"),
        ("ghcr.io/some/app:1.2", "ghcr.io/some/app:1.2"),
    ] {
        assert_eq!(pins::canonical(reference), expected);
    }
}

#[test]
fn a_volume_is_anonymous_by_its_label_or_by_its_random_name() {
    let random = "0f".repeat(32);
    for (name, labels, is_anonymous) in [
        (&random, json!({"com.docker.volume.anonymous": ""}), true),
        (&random, Value::Null, true),
        (
            &random,
            json!({"com.docker.compose.project": "shop"}),
            false,
        ),
        (&"cafe".to_owned(), Value::Null, false),
        (&"z".repeat(64), Value::Null, false),
    ] {
        let volume = Volume::parse(&json!({"Name": name, "Labels": labels}));
        assert_eq!(volume.is_anonymous, is_anonymous, "{name} {labels}");
    }
}

#[test]
fn a_project_whose_container_name_was_taken_starts_with_another_and_keeps_its_volume() {
    let guest = Guest::new();
    guest.up(with_volume(), &[]).unwrap();
    let mounts = guest.docker.containers().unwrap().remove(0).mounts;
    guest.down(false).unwrap();
    guest
        .send(named(
            "other",
            json!({"web": {"image": "web", "container_name": "the.db"}}),
        ))
        .unwrap();
    let parked = guest.docker.containers().unwrap();
    let error = guest.up(with_volume(), &[]).unwrap_err();
    assert!(
        error.contains("web of other has the container name the.db"),
        "{error}"
    );
    assert_eq!(guest.docker.containers().unwrap(), parked);

    let mut corrected = with_volume();
    corrected["db"]["container_name"] = "my.db".into();
    guest.up(corrected, &[]).unwrap();
    assert_eq!(guest.running(), ["db-1", "web-1"]);
    let container = guest.docker.containers().unwrap().pop().unwrap();
    assert_eq!(container.name, "my.db");
    assert_eq!(container.mounts, mounts);
}

#[test]
fn a_container_whose_default_name_was_taken_runs_and_gets_it_back_later() {
    let guest = Guest::new();
    let services = json!({"db": {"image": "db"}});
    guest.up(services.clone(), &[]).unwrap();
    let before = guest.docker.containers().unwrap();
    guest.down(false).unwrap();
    guest
        .send(named(
            "other",
            json!({"web": {"image": "web", "container_name": "shop-db-1"}}),
        ))
        .unwrap();
    guest.up(services.clone(), &[]).unwrap();
    assert_eq!(guest.running(), ["db-1", "web-1"]);
    assert_eq!(
        guest.docker.containers().unwrap()[0].restart_policy,
        before[0].restart_policy
    );

    guest
        .send(named("other", json!({"web": {"image": "web"}})))
        .unwrap();
    guest.up(services, &[]).unwrap();
    assert_eq!(guest.docker.containers().unwrap()[0], before[0]);
}

#[test]
fn a_project_stops_in_order_although_a_dependency_has_no_container() {
    for with_data in [false, true] {
        let guest = Guest::new();
        let services = json!({
            "cache": {"image": "db", "scale": 0},
            "db": {"image": "db"},
            "proxy": {"image": "web", "depends_on": ["web"]},
            "web": {"image": "web", "depends_on": ["cache", "db"]},
        });
        guest.up(services, &[]).unwrap();
        guest.down(with_data).unwrap();
        assert_eq!(guest.world(|it| it.stopped.clone()), ["proxy", "web", "db"]);
        assert_eq!(guest.path("").exists(), !with_data);
    }
}

#[test]
fn containers_that_depend_on_each_other_are_stopped() {
    let guest = Guest::new();
    let services = json!({"db": {"image": "db", "depends_on": ["web"]}, "web": {"image": "web", "depends_on": ["db"]}});
    guest.up(services, &[]).unwrap();
    guest.down(false).unwrap();
    assert!(guest.running().is_empty());
}

#[test]
fn a_container_tells_its_image_reference_and_its_dependencies() {
    for (label, expected) in [
        ("", &[][..]),
        (
            "db:service_healthy:false,cache:service_started:true",
            &["db", "cache"],
        ),
    ] {
        let config = json!({"Image": "web:2", "Labels": {"com.docker.compose.depends_on": label}});
        let container = Container::parse(&json!({"Config": config}), |_| None);
        assert_eq!(container.dependencies, expected);
        assert_eq!(container.image, "web:2");
    }
}

#[test]
fn up_has_the_image_and_files_that_it_names_after_a_failed_up_was_taken_down() {
    // The writing fails either at the Compose file or after it.
    for (blocked, version) in [("", 2), ("site", 2), ("", 1), ("site", 1)] {
        let guest = Guest::new();
        let up = |version: u8| {
            let services = json!({"db": {"image": format!("db:{version}")}});
            guest.up(services, &[("site/version", &version.to_string())])
        };
        guest.publish("db:1", "db-1");
        guest.publish("db:2", "db-2");
        up(1).unwrap();
        guest.down(false).unwrap();
        let obstacle = guest
            .path(blocked)
            .join(crate::compose::files::TEMPORARY_NAME);
        fs::create_dir(&obstacle).unwrap();
        up(2).unwrap_err();
        guest.down(false).unwrap();
        fs::remove_dir(obstacle).unwrap();
        guest.world(|it| it.images.push("moved".into()));
        guest.docker.tag("moved", "db:1").unwrap();
        up(version).unwrap();
        assert_eq!(guest.running(), [format!("db-{version}")], "{blocked}");
        let written = fs::read_to_string(guest.path("site/version")).unwrap();
        assert_eq!(written, version.to_string());
        assert!(!guest.engine.store.is_half_written("shop"));
    }
}
