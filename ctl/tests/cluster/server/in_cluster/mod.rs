//! The server as it runs in a guest of its cluster.

#[expect(
    dead_code,
    reason = "only the system tests need a network of their own"
)]
#[path = "../../../../../tests/system/src/outside.rs"]
mod outside;
mod rig;

use std::fs;

use hearth_client::{Waited, startup};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::notify::Hook;
use super::rig::{CLUSTER, eventually};
use crate::NAMES;
use crate::boards::{Boards, TIMEOUT};
use crate::real_boards::RealBoards;
use outside::OutsideServer;
use rig::{Guest, curl};

/// The usual boards with encryption, one guest, and these further keys and tables.
fn configuration(more: &str) -> String {
    let boards = CLUSTER
        .split_once("[[guest]]")
        .unwrap()
        .0
        .replace("'home'", "'home', encrypt = true");
    format!("{boards}[[guest]]\nname = 'db'\nmemory = 16\nkernel = 'kernel'\n{more}")
}

fn start(more: &str) -> Guest<Boards> {
    let boards = Boards::start(&configuration(more), &NAMES, &[]);
    boards.well();
    let addresses = boards.addresses().to_vec();
    Guest::new(boards, &addresses)
}

/// The same on boards that keep the cluster state and volumes on their disks.
fn start_with_pools(more: &str) -> Guest<RealBoards> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("kernel"), "a kernel that idles").unwrap();
    let boards = RealBoards::start(folder, &configuration(more));
    let addresses = boards.boards.addresses().to_vec();
    Guest::new(boards, &addresses)
}

/// Kills the server, reboots these boards, and starts it again only when they are back.
fn cut_power(guest: &mut Guest<RealBoards>, boards: &'static [usize]) {
    guest.stop(Signal::SIGKILL);
    guest
        .boards
        .boards
        .with(|all| boards.iter().for_each(|it| all.turn_on(*it)));
    let waited = startup::wait_until_up(&mut guest.laptop(), Some(TIMEOUT));
    assert_eq!(waited.unwrap(), Waited::Complete);
    guest.boot();
}

#[test]
fn it_waits_for_its_key_serves_https_and_takes_a_new_certificate_and_key() {
    let mut guest = start("");
    let log = eventually("its start", || {
        Some(guest.read("log")).filter(|it| it.contains("waiting for"))
    });
    let plain = log
        .lines()
        .find_map(|it| it.strip_prefix("redirecting "))
        .unwrap();
    assert_eq!(curl(&[&format!("{plain}/health")]), "ok\n");
    let url = format!("https://{}/", guest.address);
    assert_eq!(
        curl(&["-w", "%{redirect_url}", &format!("{plain}/?a=b")]),
        format!("{url}?a=b")
    );
    assert_eq!(guest.exec("link", b"")["code"], "busy");
    assert_eq!(
        guest.exec("receive", b"{\"key\":[1,")["code"],
        "invalid_request"
    );

    guest.install();
    let first = guest.exec("link", b"");
    let (self_signed, trusted) = (
        guest.path("cluster.server/tls/self-signed.pem"),
        guest.path("first.pem"),
    );
    fs::copy(&self_signed, &trusted).unwrap();
    let route = format!("::{}", guest.address);
    let verified = || {
        curl(&[
            "-i",
            "--cacert",
            trusted.to_str().unwrap(),
            "--connect-to",
            &route,
            first["url"].as_str().unwrap(),
        ])
    };
    let page = verified();
    assert!(
        page.starts_with("HTTP/1.1 200") && !page.contains("strict-transport"),
        "{page}"
    );
    assert!(curl(&["-ik", "-H", "Host: hearth.lan", &url]).starts_with("HTTP/1.1 200"));
    assert!(curl(&["-ik", "-H", "Origin: https://other.lan", &url]).starts_with("HTTP/1.1 403"));

    assert!(guest.stop(Signal::SIGTERM));
    fs::write(&self_signed, "torn").unwrap();
    guest.boot();
    guest.awaits("/overview", |it| it["is_inside"] == true);
    assert_eq!(verified(), "");
    assert_eq!(
        guest.exec("certificate", b"no PEM")["code"],
        "invalid_request"
    );
    guest.exec("certificate", &fs::read(&trusted).unwrap());
    eventually("the admin's certificate", || verified().find("200 OK"));
    assert_eq!(guest.exec("link", b"")["fingerprint"], first["fingerprint"]);
    guest.exec("certificate", b"");
    assert_ne!(guest.exec("link", b"")["fingerprint"], first["fingerprint"]);

    fs::write(guest.path("cluster.key"), "ab".repeat(32)).unwrap();
    guest.awaits("/overview", |it| it["unreachable"].is_object());
    assert_eq!(guest.exec("link", b"")["ok"], true);
    guest.boards.says(0, &["key", "renew"]);
    guest.deliver();
    guest.awaits("/overview", |it| {
        it["unreachable"].is_null() && it["status"].is_object()
    });
    let key = fs::read_to_string(guest.boards.path("cluster.key")).unwrap();
    assert_eq!(guest.read("cluster.key"), key);
    let code = first["link"].as_str().unwrap().split_once('=').unwrap().1;
    assert!(guest.log_lacks(&[key.trim(), code]));
}

#[test]
fn the_page_and_the_laptop_both_change_the_configuration() {
    let mut guest = start("");
    guest.install();
    let folder = json!({"repository": {"kind": "folder", "name": "main"}, "password": "secret"});
    let sftp = json!({"kind": "sftp", "host": "-V", "user": "anna", "path": "/backups"});
    let mail = |user: &str| {
        let relay = json!({"host": "127.0.0.1", "port": 1, "user": user, "password": "SECRET"});
        json!({"kind": "mail", "to": ["anna@example.org"], "from": "hearth@example.org", "relay": relay})
    };
    for (request, body, advice) in [
        (
            "PUT /settings/backup",
            json!({"repository": sftp, "password": "secret"}),
            "no hyphen first",
        ),
        (
            "PUT /settings/notifications/mail",
            mail("anna\ntls off"),
            "`user` must have",
        ),
        ("PUT /settings/backup", folder, "use an S3 bucket"),
        (
            "POST /cluster/upgrade",
            json!({}),
            "`hearth upgrade` on your own machine",
        ),
        (
            "POST /cluster/key/renew",
            json!({}),
            "`hearth key renew` on your own machine",
        ),
    ] {
        let answer = guest.request(request, &body).to_string();
        assert!(answer.contains(advice), "{answer}");
    }
    let target = json!({"kind": "ntfy", "url": "http://127.0.0.1:1/SECRET"});
    let task = guest.request("PUT /settings/notifications/phone", &target);
    assert_eq!(task["state"], "succeeded", "{task:#}");

    let (boards, url_file) = (&guest.boards, guest.boards.path("heartbeat.url"));
    let heartbeat = Hook::start(&url_file, 200);
    let table = format!(
        "[[notify]]\nkind = 'heartbeat'\nurl_file = '{}'\n",
        url_file.display()
    );
    fs::write(boards.path("cluster.toml"), configuration(&table)).unwrap();
    let refusal = boards.says(3, &["apply", "--yes"]);
    assert!(
        refusal.contains("notify.phone") && refusal.contains("`hearth config pull`"),
        "{refusal}"
    );
    assert!(
        boards
            .says(3, &["config", "push"])
            .contains("discarded: notify.phone")
    );
    assert!(boards.says(0, &["config", "pull"]).contains("notify.phone"));
    boards.says(0, &["apply", "--yes"]);
    fs::remove_file(url_file).unwrap();
    heartbeat.next();
    guest.awaits("/settings", |it| it["notifications"][1]["name"] == "phone");

    let ssh_key = guest.request("GET /settings", &Value::Null)["ssh_key"].take();
    assert!(ssh_key.as_str().unwrap().starts_with("ssh-ed25519 "));
    let task = guest.request("PUT /settings/notifications/mail", &mail("anna"));
    let settings = guest.request("GET /settings", &Value::Null);
    assert_eq!(settings["mail_relay"], "127.0.0.1", "{task:#}");
    assert_eq!(settings["ssh_key"], ssh_key);
    assert!(guest.read("home/.msmtprc").contains("password \"SECRET\""));
    assert!(!format!("{task}{settings}").contains("SECRET"));
    let task = guest.request("DELETE /settings/notifications/mail", &json!({}));
    guest.request(&format!("POST /tasks/{}/confirm", task["id"]), &json!({}));
    assert_eq!(guest.read("home/.msmtprc"), "");
    assert!(guest.log_lacks(&["SECRET"]));
}

#[test]
fn the_loss_of_its_own_board_is_reported_once_although_that_is_back_first() {
    let mut guest = start_with_pools("[[notify]]\nkind = 'json'\nurl_file = 'hook.url'\n");
    let hook = Hook::start(&guest.boards.folder().join("hook.url"), 200);
    guest.install();
    // The server dies as early as it can: when its reporter has seen the events up to here.
    guest.awaits("/events", |it| it["events"][0].is_object());
    guest.stop(Signal::SIGKILL);
    fs::remove_file(guest.path("cluster.server/notifications.db")).unwrap();
    guest.boot();
    guest.awaits("/overview", |it| it["notify"][0].is_object());

    cut_power(&mut guest, &[1]);
    assert_eq!(hook.next()["title"], "beta was lost");
    guest.awaits("/notifications", |it| {
        it["deliveries"][0]["state"] == "delivered"
    });

    cut_power(&mut guest, &[0, 1, 2]);
    let next = std::iter::repeat_with(|| hook.next()).find(|it| it["severity"] != "info");
    assert_eq!(next.unwrap()["kind"], "cluster_restarted");
}

#[test]
fn a_backup_that_a_failover_broke_off_is_repeated_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let repository = folder.path().join("repository");
    let outside = OutsideServer::start_at(&repository, "127.0.0.1");
    let tables = format!(
        "board = 'alpha'\ndisk = [{{ volume = 'data', size = 1, copies = 1 }}]\n\
         [backup]\nrepository = '{}'\nschedule = 'every 24h'\ntrial = 'never'\n",
        outside.repository()
    );
    let mut guest = start_with_pools(&tables);
    guest.boards.boards.with(|it| it.put(0, "data", b"rows", 1));
    fs::write(
        guest.boards.folder().join("backup.key"),
        test_kit::REPOSITORY_PASSWORD,
    )
    .unwrap();
    outside.drop_uploads(true);
    guest.install();
    eventually("restic's lock", || {
        fs::read_dir(repository.join("locks")).unwrap().next()?.ok()
    });
    let claim = |guest: &Guest<_>| guest.exec("claim", br#"{"holder": 7, "release": false}"#);
    assert_eq!(claim(&guest)["code"], "busy");
    guest.stop(Signal::SIGKILL);

    outside.drop_uploads(false);
    guest.boot();
    let has_pruned = |it: &Value| it["operation"] == "prune_backups" && it["state"] == "succeeded";
    let tasks = guest.awaits("/tasks", |it| has_pruned(&it["tasks"][0]));
    assert_eq!(
        [2, 1].map(|at| &tasks["tasks"][at]["state"]),
        ["interrupted", "succeeded"],
        "{tasks:#}"
    );
    let left = fs::read_dir(guest.path("scratch")).unwrap().flatten();
    assert_eq!(
        Vec::from_iter(left.map(|it| it.file_name())),
        [".gitignore"]
    );

    assert_eq!(claim(&guest)["ok"], true);
    assert_eq!(
        guest.request("POST /guests/db/backups", &json!({}))["code"],
        "busy"
    );
    guest.stop(Signal::SIGKILL);
    let restore = guest
        .boards
        .command(&["backup", "restore", "db", "--to", "out"])
        .output()
        .unwrap();
    assert!(restore.status.success(), "{restore:?}");
    assert!(
        fs::read(guest.boards.folder().join("out"))
            .unwrap()
            .starts_with(b"rows")
    );
}
