//! The schedule and the routes of backups, with Debian's `restic`.

use std::fs;
use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::rig::{CLUSTER, Fleet, Site, User, VOLUMES, volume_bytes};
use crate::named;
use crate::real_boards::RealBoards;

impl Fleet for RealBoards {
    fn folder(&self) -> &Path {
        self.folder()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.command(arguments)
    }
}

/// The usual cluster without `web`.
pub fn cluster() -> &'static str {
    CLUSTER.split_once("[[guest]]\nname = 'web'").unwrap().0
}

/// That cluster, in which only `db` is backed up, with these further keys.
pub fn backed_up(keys: &str) -> String {
    let table = format!("copies = 2 }}]\nbackup = {{ repository = 'repository', {keys} }}\n");
    cluster().replace("copies = 2 }]\n", &table)
}

/// Gives `db` a kernel that uses its disk, and shows a prompt in a trial.
fn with_disk_kernel(configuration: &str) -> String {
    configuration.replacen("kernel = 'kernel'", "kernel = 'disks'", 1)
}

/// A cluster that is well, and has an empty repository.
pub fn site_with_repository(configuration: &str) -> Site<RealBoards> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("kernel"), "a kernel that idles").unwrap();
    let boards = RealBoards::start(folder, &with_disk_kernel(configuration));
    boards.add_repository();
    boards.boards.with(|it| {
        for (board, names) in VOLUMES.iter().enumerate() {
            for name in *names {
                it.put(board, name, name.as_bytes(), 1);
            }
        }
    });
    let site = Site::serving(boards, &[]);
    site.well();
    site
}

/// Gives `db` a file system with the file `/notes/to buy`.
pub fn write_notes(site: &Site<RealBoards>) {
    let script = "mkdir -p tree/notes; printf milk >'tree/notes/to buy'
        PATH=$PATH:/usr/sbin:/sbin mke2fs -q -t ext4 -O ^has_journal,^resize_inode -N 32 -d tree disk.img 256k";
    let mut shell = Command::new("sh");
    assert!(
        shell
            .args(["-ec", script])
            .current_dir(site.boards.folder())
            .status()
            .unwrap()
            .success()
    );
    let image = fs::read(site.boards.folder().join("disk.img")).unwrap();
    site.boards
        .boards
        .with(move |it| it.write("db", 0, &image[..64 << 10]));
}

/// The tasks of the schedule, the oldest first, once the one with this operation has ended.
fn scheduled_until(site: &Site<impl Fleet>, operation: &str) -> Vec<Value> {
    let has_ended = |it: &Value| it["operation"] == operation && it["ended_unix_ms"].is_number();
    let list = site.admin().awaits("/tasks", |it| {
        it["tasks"].as_array().unwrap().iter().any(has_ended)
    });
    let tasks = list["tasks"].as_array().unwrap().iter().rev();
    tasks
        .filter(|it| it["by"] == "the schedule")
        .cloned()
        .collect()
}

#[test]
fn an_overdue_backup_fails_the_check_until_the_server_has_caught_up() {
    let mut site = site_with_repository(cluster());
    assert!(site.stop(Signal::SIGTERM));
    // The last guest, `files`, gets one backup more than it keeps.
    let retention = "backup = { repository = 'repository', schedule = 'manual', trial = 'never', keep_last = 1, \
                     keep_daily = 0, keep_weekly = 0, keep_monthly = 0 }";
    let configuration = with_disk_kernel(&backed_up("schedule = 'every 24h'")) + retention;
    fs::write(site.boards.folder().join("cluster.toml"), configuration).unwrap();
    for number in [1, 2] {
        assert_eq!(
            site.answer(&["backup", "run", "files"])["guests"][0]["number"],
            number
        );
    }
    let check = site
        .boards
        .command(&["status", "--check"])
        .output()
        .unwrap();
    let text = String::from_utf8(check.stdout).unwrap();
    assert_eq!(check.status.code(), Some(1), "{text}");
    assert!(
        text.contains("! guest db: it has no backup") && text.contains("OVERDUE"),
        "{text}"
    );

    site.resume();
    assert_eq!(
        scheduled_until(&site, "back_up_guest")[0]["error"],
        Value::Null
    );
    let tasks = scheduled_until(&site, "try_restore");
    let outcomes: Vec<_> = tasks
        .iter()
        .map(|it| [&it["title"], &it["state"]])
        .collect();
    assert_eq!(
        json!(outcomes),
        json!([
            ["Back up db", "succeeded"],
            ["Prune the backups", "succeeded"],
            ["Try a restore of db", "succeeded"]
        ]),
        "{tasks:#?}"
    );
    assert_eq!(
        tasks[1]["result"]["removed"][0]["guest"], "files",
        "{tasks:#?}"
    );
    assert!(
        site.log()
            .contains("the schedule started task 1: Back up db")
    );

    // The cluster has the record, so it outlasts the server.
    assert!(site.stop(Signal::SIGTERM));
    let status = site.answer(&["status", "--check"]);
    assert_eq!(status["ok"], true, "{status:#}");
    let last = &named(&status, "guests", "db")["last_backup"];
    assert_eq!(last["time"], tasks[0]["result"]["guests"][0]["time"]);
    assert_eq!(
        json!([last["overdue"], last["failed"], last["trial"]]),
        json!([false, null, "passed"])
    );
}

#[test]
fn a_backup_that_fails_is_reported_with_its_reason() {
    let notify = "[[notify]]\nkind = 'json'\nurl_file = 'missing.url'\n";
    let site = Site::of(&(backed_up("trial = 'never'") + notify), &[]);
    let list = site
        .admin()
        .awaits("/notifications", |it| it["deliveries"][0].is_object());
    let (tasks, message) = (
        scheduled_until(&site, "back_up_guest"),
        &list["deliveries"][0]["notification"],
    );
    assert_eq!(
        (tasks.len(), &tasks[0]["state"]),
        (1, &json!("failed")),
        "{tasks:#?}"
    );
    assert_eq!(message["title"], "db was not backed up", "{list:#}");
    assert!(
        message["text"].as_str().unwrap().contains("backup.key"),
        "{message:#}"
    );
    let status = site.well();
    assert!(named(&status, "guests", "db")["last_backup"]["failed"].is_number());
    assert_eq!(
        named(&status, "guests", "files")["last_backup"],
        Value::Null
    );
}

#[test]
fn a_tenant_returns_its_guest_to_a_backup_and_only_an_admin_creates_one() {
    let site = site_with_repository(&backed_up("schedule = 'manual', trial = 'never'"));
    let (admin, tenant) = (
        site.admin(),
        site.user("t", &["--role=operator", "--guest=db"]),
    );
    assert_eq!(
        tenant.does("POST /guests/db/backups", json!({}))["guests"][0]["number"],
        1
    );
    assert_eq!(tenant.get("/guests/db/backups")["backups"][0]["number"], 1);
    for key in ["file", "repository", "from_cluster", "name"] {
        tenant
            .change("POST /guests/db/backups/restore", json!({ key: "x" }))
            .refused(400, key);
    }
    let other = site.user("w", &["--role=operator", "--guest=files"]);
    let refusal = other
        .change("POST /guests/files/backups/restore", json!({}))
        .expect(404);
    assert_eq!(refusal["trouble"], "there is no backup of files");

    site.boards.boards.with(|it| it.write("db", 0, b"!"));
    let restored = tenant.confirms(
        "POST /guests/db/backups/restore",
        json!({ "number": 1, "stopped": true }),
    );
    assert_eq!(
        restored["guests"][0]["kept"].as_array().unwrap().len(),
        1,
        "{restored:#}"
    );
    let is_restored = |board| {
        let boards = &site.boards.boards;
        boards.with(move |it| it.read(board, "data", usize::MAX)) == Ok(volume_bytes("data"))
    };
    assert!([0, 1].into_iter().any(is_restored));

    admin.confirms("DELETE /guests/db", json!({}));
    let operator = site.user("o", &["--role=operator"]);
    for (user, why) in [
        (&tenant, "db (deleted)"),
        (&operator, "creates the guest again"),
    ] {
        user.change("POST /guests/db/backups/restore", json!({}))
            .refused(403, why);
    }

    let listed = || {
        let all = admin.get("/backups")["backups"].clone();
        all.as_array()
            .unwrap()
            .iter()
            .filter(|it| it["guest"] == "db")
            .count()
    };
    assert_eq!(admin.does("POST /backups/prune", json!({}))["kept"], 1);
    assert_eq!(listed(), 1);
    let pruned = admin.confirms("DELETE /guests/db/backups", json!({}));
    assert_eq!(pruned["removed"][0]["guest"], "db");
    assert_eq!(listed(), 0);
}

#[test]
fn an_admin_lists_and_downloads_the_files_in_a_backup() {
    let site = site_with_repository(&backed_up("schedule = 'manual', trial = 'never'"));
    write_notes(&site);
    let admin = site.admin();
    admin.does("POST /guests/db/backups", json!({}));

    assert_eq!(
        admin.get("/guests/db/backups/files?path=/notes")["files"][0]["name"],
        "to buy"
    );
    let download = |user: &User<'_>, path: &str| {
        user.send(
            &format!("GET /guests/db/backups/download?number=1&path={path}"),
            &[],
            &[],
        )
    };
    assert_eq!(download(&admin, "/notes/to%20buy").body, b"milk");
    download(&admin, "/typo").refused(404, "is not in this backup");
    download(&site.user("t", &["--role=operator"]), "/notes").refused(403, "admin");
}
