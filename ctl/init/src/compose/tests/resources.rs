//! Which volumes and networks are deleted with a project.

use super::*;

/// Sends a project that declares each of the `entries` as a volume and as a network, and uses those in `used`.
fn send(guest: &Guest, name: &str, entries: &Value, used: &[&str]) {
    let compose = json!({
        "services": {"db": {"image": "db", "named": used, "networks": used}},
        "volumes": entries,
        "networks": entries,
    });
    send_file(guest, name, &compose);
}

fn send_file(guest: &Guest, name: &str, compose: &Value) {
    let bundle = Bundle {
        name: name.into(),
        files: files(&[("compose.yaml", &compose.to_string())]),
        ..Bundle::default()
    };
    guest.send(bundle).unwrap();
}

fn down(guest: &Guest, name: &str, with_data: bool) {
    let project = name.into();
    guest.obey(Order::Down { project, with_data }).unwrap();
}

/// Leaves a project as 0.3.0 took it down: without containers, and without a record of its declarations.
fn down_as_of_0_3_0(guest: &Guest, name: &str) {
    down(guest, name, false);
    guest.docker.remove_containers(name).unwrap();
    let summary = json!({"name": name, "version": "", "compose_name": name, "images": {"db": "db"}, "secrets": []});
    let path = format!("projects/{name}/down/summary");
    fs::write(guest.engine.store.private(&path), summary.to_string()).unwrap();
}

#[track_caller]
fn assert_left(guest: &Guest, expected: &[&str]) {
    let volumes = guest.docker.volumes().unwrap().into_iter();
    assert_eq!(Vec::from_iter(volumes.map(|it| it.name)), expected);
    let networks = guest.docker.networks().unwrap().into_iter();
    assert_eq!(Vec::from_iter(networks.map(|it| it.name)), expected);
}

/// A guest in which `shop` has created `cache`, `old` and `x`.
fn guest_with_resources() -> Guest {
    let guest = Guest::new();
    let entries = json!({"cache": {"name": "cache"}, "old": {"name": "old"}, "x": {"name": "x"}});
    send(&guest, "shop", &entries, &["cache", "old", "x"]);
    guest
}

#[test]
fn what_has_become_external_is_kept_and_all_else_is_deleted() {
    for is_older in [false, true] {
        for (name, used, left) in [
            ("x", &["cache", "data"][..], &["x"][..]),
            ("x", &["cache"], &["x"]),
            ("$X", &["cache", "data"], &["x"]),
            // Compose does not resolve this name, so it could also be `old`.
            ("$X", &["cache"], &["old", "x"]),
        ] {
            let guest = guest_with_resources();
            let entries =
                json!({"cache": {"name": "cache"}, "data": {"name": name, "external": true}});
            send(&guest, "shop", &entries, used);
            if is_older {
                down_as_of_0_3_0(&guest, "shop");
            }
            down(&guest, "shop", true);
            assert_left(&guest, left);
        }
    }
}

#[test]
fn what_another_project_declares_is_kept_until_its_last_owner_is_deleted() {
    for is_external in [false, true] {
        for (used, is_older) in [(&["data"][..], false), (&["data"], true), (&[], false)] {
            let guest = guest_with_resources();
            let entries = json!({"data": {"name": "x", "external": is_external}});
            send(&guest, "other", &entries, used);
            match is_older {
                true => down_as_of_0_3_0(&guest, "other"),
                false => down(&guest, "other", false),
            }
            down(&guest, "shop", true);
            assert_left(&guest, &["x"]);
            down(&guest, "other", true);
            assert_left(&guest, if is_external { &["x"] } else { &[] });
        }
    }
}

#[test]
fn what_a_container_of_an_unknown_project_uses_is_kept() {
    let guest = guest_with_resources();
    send(&guest, "other", &json!({"x": {"name": "x"}}), &["x"]);
    guest.engine.store.delete("other").unwrap();
    down(&guest, "shop", true);
    assert_left(&guest, &["x"]);
}

#[test]
fn a_project_whose_files_are_broken_is_deleted_with_all_that_is_known_to_be_its_own() {
    for (is_older, left) in [(false, &["x"][..]), (true, &["cache", "old", "x"])] {
        let guest = guest_with_resources();
        let entries = json!({"cache": {"name": "cache"}, "old": {"name": "old"}, "x": {"name": "x", "external": true}});
        send(&guest, "shop", &entries, &["cache", "old"]);
        if is_older {
            down_as_of_0_3_0(&guest, "shop");
        }
        fs::write(guest.path("compose.yaml"), "{").unwrap();
        down(&guest, "shop", true);
        assert_left(&guest, left);
        assert!(!guest.path("").exists());
    }
}

#[test]
fn the_plan_measures_only_the_volumes_that_are_deleted() {
    let guest = guest_with_resources();
    send(&guest, "other", &json!({"x": {"name": "x"}}), &[]);
    for (name, contents) in [("cache", "123"), ("x", "1234567")] {
        let folder = guest.folder.path().join(name);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("file"), contents).unwrap();
        guest.world(|it| {
            it.volumes
                .iter_mut()
                .find(|it| it.name == name)
                .unwrap()
                .folder = folder
        });
    }
    guest.world(|it| it.volumes.retain(|it| it.name != "old"));
    let bytes = fs::metadata(guest.path("compose.yaml")).unwrap().len() + 3;
    let measured = guest.obey(Order::Measure("shop".into())).unwrap().1;
    assert_eq!(measured, format!("{bytes}\n"));
}

#[test]
fn a_name_with_a_variable_in_another_project_keeps_only_what_it_stands_for() {
    for (used, is_external) in [
        (&["data"][..], true),
        (&["data"], false),
        (&[], true),
        (&[], false),
    ] {
        let guest = guest_with_resources();
        let entries = json!({"data": {"name": "$X", "external": is_external}});
        let backup = json!({"image": "db", "profiles": ["tools"], "named": used, "networks": used});
        let compose =
            json!({"services": {"backup": backup}, "volumes": entries, "networks": entries});
        send_file(&guest, "other", &compose);
        down(&guest, "shop", true);
        assert_left(&guest, &["x"]);
    }
}

#[test]
fn another_project_that_compose_reads_only_with_its_variables_keeps_only_what_it_can_use() {
    let guest = guest_with_resources();
    let compose = json!({
        "services": {"backup": {"image": "db", "profiles": ["tools"], "named": ["data"], "networks": ["data"]}},
        "volumes": {"data": {"name": "$X", "external": "$EXTERNAL"}},
        "networks": {"data": {"name": "$X", "external": true}},
    });
    send_file(&guest, "other", &compose);
    down(&guest, "shop", true);
    assert_left(&guest, &["x"]);
}

#[test]
fn named_volumes_are_kept_while_the_files_of_another_project_are_broken() {
    let guest = Guest::new();
    let compose = json!({
        "services": {"db": {"image": "db", "anonymous": true, "named": ["x"], "networks": ["x"]}},
        "volumes": {"x": {"name": "x"}},
        "networks": {"x": {"name": "x"}},
    });
    send_file(&guest, "shop", &compose);
    send(&guest, "other", &json!({}), &[]);
    fs::write(guest.engine.store.folder("other").join("compose.yaml"), "{").unwrap();
    let shop = guest.engine.require("shop", &store::RUNNING).unwrap();
    let owned = guest.engine.resources_of(&shop).unwrap().into_iter();
    assert_eq!(
        Vec::from_iter(owned.filter_map(|it| it.kept_because)),
        [
            "Compose cannot read the files of other, which may use it. If nothing needs it, run `hearth guest exec \
          GUEST -- docker volume rm x`"
        ]
    );
    down(&guest, "shop", true);
    let volumes = guest.docker.volumes().unwrap().into_iter();
    assert_eq!(Vec::from_iter(volumes.map(|it| it.name)), ["x"]);
    assert!(guest.docker.networks().unwrap().is_empty());
}
