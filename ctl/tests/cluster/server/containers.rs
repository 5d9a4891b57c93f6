//! Container guests in the API. The fake init runs every command as `cat`.

use std::fs;

use serde_json::json;
use test_images::{Image, Registry};
use tungstenite::Message;

use super::key_guard::{KEY, server_guest_table};
use super::rig::{CLUSTER, Site, User, eventually};
use super::watching::Console;
use crate::NAMES;
use crate::real_boards::RealBoards;

/// Boards that can import templates, with the guests `db` and `hub`. Their server has a kernel and an initrd.
pub fn site_for_containers() -> Site<RealBoards> {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("runtime")).unwrap();
    for name in ["kernel", "runtime/Image", "runtime/initrd"] {
        fs::write(folder.path().join(name), name).unwrap();
    }
    let head = CLUSTER.split_once("disk =").unwrap().0;
    let boards = RealBoards::start(folder, &[head, &server_guest_table()].concat());
    boards
        .boards
        .with(|it| (0..NAMES.len()).for_each(|board| it.put(board, KEY, b"key", 1)));
    fs::write(boards.folder().join("cluster.toml"), head).unwrap();
    let site = Site::serving(boards, &[]);
    site.well();
    site
}

/// Adds the group `pool` of one container to the configuration, and applies that.
pub fn add_group(site: &Site<RealBoards>) {
    let (file, image) = (
        site.boards.folder().join("cluster.toml"),
        prepare_image(site, "v1"),
    );
    let table = format!(
        "[[group]]\nname = 'pool'\nsize = 1\nmemory = 18\nkernel = 'kernel'\ninitrd = 'kernel'\n\
         container = {{ image = '{image}', size = 32 }}\n"
    );
    fs::write(&file, fs::read_to_string(&file).unwrap() + &table).unwrap();
    let output = site.boards.command(&["apply", "--yes"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Has every container print a line.
pub fn print(site: &Site<RealBoards>, line: &str) {
    let line = format!("{line}\n");
    site.boards
        .boards
        .with(move |it| it.init.log.extend(line.bytes()));
}

/// Writes an image's archive, and returns its path.
pub fn prepare_image(site: &Site<RealBoards>, version: &str) -> String {
    let archive = site.boards.folder().join(format!("app-{version}.tar"));
    Image::tiny(version).write_archive(&archive);
    archive.display().to_string()
}

fn upload(site: &Site<RealBoards>, user: &User<'_>, version: &str) -> String {
    user.upload(&fs::read(prepare_image(site, version)).unwrap())
}

fn create(site: &Site<RealBoards>, user: &User<'_>) {
    let body = json!({
        "name": "app", "archive": upload(site, user, "v1"), "memory_mib": 128, "size_mib": 32,
        "env": { "MODE": "test" }, "secrets": { "PASSWORD": "swordfish-1" },
    });
    user.does("POST /container-guests", body);
    user.awaits("/guests/app/container", |it| it["uptime_s"].is_number());
}

#[test]
fn a_container_is_created_changed_and_updated_and_its_secrets_are_stored_nowhere() {
    let site = site_for_containers();
    let (operator, viewer) = (
        site.user("o", &["--role=operator"]),
        site.user("v", &["--role=viewer"]),
    );
    create(&site, &operator);
    let guest = viewer.get("/guests/app");
    assert_eq!(
        [&guest["container"], &guest["manager"]],
        [&json!(true), &json!("api")]
    );
    operator
        .change("POST /guests/app/update", json!({}))
        .refused(400, "upload an archive");
    operator.confirms(
        "POST /guests/app/update",
        json!({ "archive": upload(&site, &operator, "v2") }),
    );
    let status = viewer.get("/guests/app/container");
    assert_eq!(status["digest"], Image::tiny("v2").digest());
    assert_eq!(status["image"], "./disk.img");

    let change = json!({ "secrets": { "TOKEN": "swordfish-2" }, "unset": ["MODE"] });
    operator.does(
        "POST /guests/app/settings",
        json!({ "settings": { "container": change } }),
    );
    let settings = operator.get("/guests/app/settings");
    assert_eq!(
        settings["container"]["secrets"],
        json!(["PASSWORD", "TOKEN"])
    );
    assert_eq!(settings["container"]["env"], json!({}));
    let mistake = json!({ "container": { "secrets": { "TOKEN=swordfish-3": "swordfish-4" } } });
    assert!(
        operator
            .change("POST /guests/app/settings", json!({ "settings": mistake }))
            .status
            >= 400
    );
    let command = json!({ "command": ["login", "swordfish-5"], "input": "swordfish-6" });
    let output = operator.send("POST /guests/app/exec", &[], command.to_string().as_bytes());
    assert_eq!(output.expect(200)["stdout"], "swordfish-6");

    let paths = [
        "/tasks",
        "/events",
        "/overview",
        "/guests/app/why",
        "/guests/app/settings",
    ];
    let answers = paths.map(|it| site.admin().get(it).to_string()).concat();
    assert!(
        answers.contains("Create guest app from") && answers.contains("o ran a command in app")
    );
    assert!(!answers.contains("swordfish"), "{answers}");
    for folder in ["", "cluster.server"] {
        for path in fs::read_dir(site.boards.folder().join(folder))
            .unwrap()
            .map(|it| it.unwrap().path())
        {
            let bytes = fs::read(&path).unwrap_or_default();
            assert!(
                !String::from_utf8_lossy(&bytes).contains("swordfish"),
                "{path:?}"
            );
        }
    }
}

#[test]
fn an_operator_follows_the_log_and_has_a_shell_but_a_viewer_sees_no_output() {
    let site = site_for_containers();
    let (operator, viewer) = (
        site.user("o", &["--role=operator"]),
        site.user("v", &["--role=viewer"]),
    );
    create(&site, &site.admin());
    print(&site, "first\nsecond");
    let log = operator.get("/guests/app/logs?tail=1");
    assert_eq!(log["text"], "second\n");
    print(&site, "private");
    assert_eq!(
        operator.get(&format!("/guests/app/logs?offset={}", log["offset"]))["text"],
        "private\n"
    );

    let mut shell = Console::at(&operator, "/guests/app/shell");
    shell
        .0
        .send(Message::text(r#"{"rows": 30, "columns": 100}"#))
        .unwrap();
    shell.0.send(Message::binary("echo")).unwrap();
    shell.shows("echo");
    let size = site
        .boards
        .boards
        .with(|it| it.init.commands[0].command.terminal);
    assert_eq!(size.map(|it| (it.rows, it.columns)), Some((30, 100)));
    Console::at(&operator, "/guests/db/shell").shows("\"error\"");
    site.tokens(&["revoke", "o"]);
    eventually("the shell to end with its token", || {
        site.boards
            .boards
            .with(|it| it.init.commands[0].is_closed)
            .then_some(())
    });

    site.boards
        .boards
        .with(|it| it.init.exits.insert("app".into(), 3));
    for path in ["/guests/app/why", "/why/app", "/guests/app/container"] {
        site.admin()
            .awaits(path, |it| it.to_string().contains("private"));
        let answer = viewer.get(path).to_string();
        assert!(!answer.contains("private"), "{answer}");
    }
}

#[test]
fn an_update_follows_the_tag_in_a_registry() {
    let (site, registry) = (site_for_containers(), Registry::start());
    let (admin, operator) = (site.admin(), site.user("o", &["--role=operator"]));
    let guest = |image: String| json!({ "name": "app", "container": image, "memory_mib": 128, "size_mib": 32 });
    admin
        .change("POST /container-guests", guest(prepare_image(&site, "v1")))
        .refused(400, "is a file");
    admin.does(
        "POST /container-guests",
        guest(registry.push("app:1", &Image::tiny("v1"))),
    );
    assert_eq!(
        admin.does("POST /guests/app/update", json!({}))["changed"],
        false
    );
    registry.push("app:1", &Image::tiny("v2"));
    operator
        .change("POST /guests/app/update", json!({}))
        .refused(403, "an IP address or a port");
    for (body, version) in [(json!({}), "v2"), (json!({ "back": true }), "v1")] {
        assert_eq!(
            admin.confirms("POST /guests/app/update", body)["digest"],
            Image::tiny(version).digest()
        );
    }
}
