//! Setting up backups and notifications through the API.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::notify::Hook;
use super::rig::{CLUSTER, Site};

const COMMENT: &str = "# The cupboard under the stairs\n";

fn commented_site(tables: &str) -> Site {
    let site = Site::of(&format!("{COMMENT}{CLUSTER}{tables}"), &[]);
    site.well();
    site
}

fn configuration(site: &Site) -> String {
    fs::read_to_string(site.boards.path("cluster.toml")).unwrap()
}

fn secret_files(site: &Site) -> Vec<PathBuf> {
    let entries = fs::read_dir(site.boards.path("cluster.secrets"));
    let paths = entries.into_iter().flatten().map(|it| it.unwrap().path());
    paths.filter(|it| !it.ends_with(".gitignore")).collect()
}

/// Checks that the word SECRET is nowhere but in files that only the server's user can read.
#[track_caller]
fn assert_discreet(site: &Site) {
    let paths = [
        "/settings",
        "/tasks",
        "/events",
        "/overview",
        "/notifications",
    ];
    let answers = paths.map(|it| site.admin().get(it).to_string());
    let mut everything = answers.concat() + &site.log() + &configuration(site);
    for entry in fs::read_dir(site.boards.path("cluster.server")).unwrap() {
        let stored = fs::read(entry.unwrap().path()).unwrap_or_default();
        everything += &String::from_utf8_lossy(&stored);
    }
    assert!(!everything.contains("SECRET"));
    for file in secret_files(site) {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn backups_are_set_up_changed_and_turned_off() {
    let site = commented_site("");
    let (admin, original) = (site.admin(), configuration(&site));
    assert_eq!(admin.get("/settings")["backup"], Value::Null);
    assert_eq!(admin.get("/backups")["backups"], json!([]));
    let request = |password: &str| {
        let repository = json!({ "kind": "folder", "name": "home" });
        json!({ "repository": repository, "password": password, "schedule": "manual", "trial": "never" })
    };
    admin.does("PUT /settings/backup", request("SECRET"));
    assert!(site.boards.path("cluster.backups/home/config").is_file());
    assert!(configuration(&site).starts_with(&original));
    assert_eq!(site.answer(&["backup", "list"])["backups"], json!([]));
    admin.awaits("/status", |it| {
        it["guests"][0]["last_backup"]["schedule"] == "manual"
    });

    admin.does("PUT /settings/backup", json!({ "keep_last": 9 }));
    let fewer = admin.plans("PUT /settings/backup", json!({ "keep_last": 1 }));
    admin.does("PUT /settings/backup", json!({ "keep_daily": 30 }));
    admin
        .change(&format!("POST /tasks/{}/confirm", fewer["id"]), json!({}))
        .refused(409, "somebody else has changed");
    let settings = &admin.get("/settings")["backup"];
    assert_eq!([&settings["keep_last"], &settings["keep_daily"]], [9, 30]);

    admin.confirms("DELETE /settings/backup", json!({}));
    assert_eq!(configuration(&site), original);
    admin
        .change("PUT /settings/backup", request("another SECRET"))
        .refused(409, "another password");
    assert_eq!(configuration(&site), original);
    let [password] = &secret_files(&site)[..] else {
        panic!("only the repository's password should be left");
    };
    assert_eq!(fs::read_to_string(password).unwrap(), "SECRET\n");
    admin.does("PUT /settings/backup", request("SECRET"));
    assert_discreet(&site);
}

#[test]
fn no_setting_names_a_program_or_a_path() {
    let site = commented_site("");
    let (admin, original) = (site.admin(), configuration(&site));
    let folder = |name: &str| json!({ "kind": "folder", "name": name });
    let rest = |url: &str| json!({ "kind": "rest", "url": url });
    for (repository, complaint) in [
        (folder("../elsewhere"), "lower-case letters"),
        (
            folder(site.boards.path("elsewhere").to_str().unwrap()),
            "lower-case letters",
        ),
        (
            json!({ "kind": "sftp", "host": "127.0.0.1", "port": 1, "user": "anna", "path": "/backups" }),
            "set it up in cluster.toml",
        ),
        (
            json!({ "kind": "rclone", "url": "remote:" }),
            "unknown variant",
        ),
        (rest("elsewhere"), "not a repository's URL"),
        (rest("http://anna:SECRET@127.0.0.1:1/"), "without a user"),
        (
            json!({ "kind": "s3", "url": "http://127.0.0.1:1/home" }),
            "access_key_id",
        ),
        (
            json!({ "kind": "rest", "url": "http://127.0.0.1:1/", "user": "SECRET\nA=b" }),
            "one line",
        ),
        (
            json!({ "kind": "rest", "url": "http://127.0.0.1:1/", "user": "SECRET's" }),
            "apostrophe",
        ),
    ] {
        let request = json!({ "repository": repository, "password": "SECRET" });
        admin
            .change("PUT /settings/backup", request)
            .refused(400, complaint);
    }
    for (request, complaint) in [
        (json!({ "password_file": "cluster.key" }), "unknown field"),
        (
            json!({ "environment_file": "cluster.key" }),
            "unknown field",
        ),
        (json!({ "schedule": "manual" }), "need a `repository`"),
        (
            json!({ "repository": folder("home") }),
            "needs a `password`",
        ),
        (
            json!({ "repository": folder("home"), "password": "SECRET", "schedule": "soon" }),
            "not a schedule",
        ),
    ] {
        admin
            .change("PUT /settings/backup", request)
            .refused(400, complaint);
    }
    for (name, request, complaint) in [
        (
            "a",
            json!({ "kind": "mail", "to": ["me@example.org"], "sendmail": "kernel" }),
            "unknown field",
        ),
        (
            "a",
            json!({ "kind": "mail", "to": ["-Cfile"] }),
            "not a mail address",
        ),
        (
            "a",
            json!({ "kind": "json", "url_file": "cluster.key" }),
            "unknown field",
        ),
        (
            "a",
            json!({ "kind": "json", "url": "file:SECRET" }),
            "must begin with https://",
        ),
        ("a", json!({ "kind": "json" }), "needs a `url`"),
        (
            "..%2Fa",
            json!({ "kind": "json", "url": "http://127.0.0.1:1/SECRET" }),
            "not a name",
        ),
    ] {
        let address = format!("PUT /settings/notifications/{name}");
        admin.change(&address, request).refused(400, complaint);
    }
    assert_eq!(configuration(&site), original);
    assert!(secret_files(&site).is_empty());
    assert_discreet(&site);
}

#[test]
fn a_remote_repository_gets_its_own_keys_and_one_that_fails_is_not_saved() {
    let site = commented_site("");
    let (admin, original) = (site.admin(), configuration(&site));
    let url_file = site.boards.path("rest.url");
    Hook::start(&url_file, 403);
    let url = fs::read_to_string(url_file)
        .unwrap()
        .replace("SECRET\n", "home");
    let repository = json!({ "kind": "rest", "url": url, "password": "SECRET $word" });
    let request = json!({ "repository": repository, "password": "SECRET" });
    let task = admin.plans("PUT /settings/backup?review=true", request);
    let mut texts = Vec::from_iter(
        secret_files(&site)
            .iter()
            .map(|it| fs::read_to_string(it).unwrap()),
    );
    texts.sort();
    assert_eq!(
        texts,
        [
            "RESTIC_REST_USERNAME=''\nRESTIC_REST_PASSWORD='SECRET $word'\n",
            "SECRET\n"
        ]
    );
    admin
        .change(&format!("POST /tasks/{}/confirm", task["id"]), json!({}))
        .refused(500, "restic failed on rest:");
    assert_eq!(configuration(&site), original);
    assert!(secret_files(&site).is_empty());
    assert_discreet(&site);
}

#[test]
fn a_guest_with_its_own_repository_keeps_its_password() {
    let site = commented_site("backup = { repository = 'own', schedule = 'manual' }\n");
    let request =
        json!({ "repository": { "kind": "folder", "name": "home" }, "password": "SECRET" });
    site.admin()
        .change("PUT /settings/backup", request)
        .refused(409, "web has a repository of its own");
}

#[test]
fn a_target_is_added_tested_changed_and_removed_while_the_server_runs() {
    let site = commented_site("");
    let (admin, original) = (site.admin(), configuration(&site));
    let receiver = |name: &str, status| {
        let hook = Hook::start(&site.boards.path(name), status);
        let url = fs::read_to_string(site.boards.path(name)).unwrap();
        (hook, url.trim().to_owned())
    };
    let ((hook, url), (_, refusing)) = (receiver("good.url", 200), receiver("bad.url", 404));
    let set = |request: Value| {
        admin.does("PUT /settings/notifications/hook", request);
        admin.get("/settings")["notifications"][0].clone()
    };
    let target = set(json!({ "kind": "slack", "url": refusing, "token": "SECRET" }));
    assert_eq!(target["has_token"], true);
    admin
        .change("POST /settings/notifications/hook/test", json!({}))
        .refused(409, "HTTP 404");
    assert_eq!(set(json!({ "kind": "json" }))["has_token"], true);
    // The token was meant for the former URL.
    assert_eq!(
        set(json!({ "kind": "json", "url": url }))["has_token"],
        false
    );
    assert_eq!(secret_files(&site).len(), 1);
    admin.does("POST /settings/notifications/hook/test", json!({}));
    assert_eq!(hook.next()["kind"], "test");

    let command = crate::boards::hearth(site.boards.folder.path(), &["notify", "test", "hook"]);
    assert!(command.status.success(), "{command:?}");
    assert_eq!(hook.next()["kind"], "test");
    set(json!({ "kind": "heartbeat", "interval_s": 600 }));
    assert_eq!(hook.next(), Value::Null);
    assert_discreet(&site);

    admin.confirms("DELETE /settings/notifications/hook", json!({}));
    admin.awaits("/overview", |it| it["notify"] == json!([]));
    assert_eq!(configuration(&site), original);
    assert!(secret_files(&site).is_empty());
}
