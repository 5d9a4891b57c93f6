//! The commands that install a server guest, take it along and remove it.

use std::fs;
use std::time::Duration;

use hearth_pack::secret;
use serde_json::{Value, json};
use test_images::Image;
use test_kit::{CommandResult, FakeCommand};

use crate::real_boards::RealBoards;

const CLUSTER: &str = "\
cluster = { name = 'home', failover_timeout = '1500ms', encrypt = true }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
";

fn start() -> RealBoards {
    let site = RealBoards::start(tempfile::tempdir().unwrap(), CLUSTER);
    for name in ["Image", "initrd"] {
        fs::write(site.folder().join(name), name.repeat(100)).unwrap();
    }
    Image::tiny("v1").write_archive(&site.folder().join("server.tar"));
    let answer = |call: &FakeCommand| {
        call.has_input_ended.then(|| CommandResult {
            stdout:
                br#"{"url": "https://hub", "link": "https://hub/#once", "fingerprint": "AB:CD"}"#
                    .into(),
            ..CommandResult::default()
        })
    };
    site.boards.with(move |it| {
        it.init.run = Some(Box::new(answer));
        it.sleep(Duration::from_secs(5));
    });
    site
}

#[track_caller]
fn assert_says(site: &RealBoards, line: &str, exit_code: i32, text: &str) {
    let mut command = site.command(&Vec::from_iter(line.split(' ')));
    let output = command
        .env("HEARTH_CONTAINER_RUNTIME", site.folder())
        .output()
        .unwrap();
    let said = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    assert!(
        output.status.code() == Some(exit_code) && said.contains(text),
        "{said}"
    );
}

#[track_caller]
fn assert_has_current_keys(site: &RealBoards) {
    let input = site
        .boards
        .with(|it| it.init.commands.last().unwrap().stdin.clone());
    let delivery: Value = serde_json::from_slice(&input).unwrap();
    let path = site.folder().join("cluster.key");
    assert_eq!(
        delivery["key"],
        json!(secret::read(&path).unwrap().unwrap().key)
    );
    assert_eq!(
        delivery["former_key"],
        json!(secret::read_former(&path).unwrap())
    );
}

#[test]
fn the_server_follows_a_change_of_the_key() {
    let site = &start();
    let install = "server install --address 10.7.0.30 --memory 128 --archive server.tar";
    assert_says(site, &format!("{install} --dry-run"), 0, "10.7.0.30/24");
    assert_says(site, "server link", 3, "no server guest");
    assert_says(site, install, 0, "AB:CD");
    assert_says(site, "server remove", 3, "--yes carries it out");
    assert_says(site, "guest snapshot server early", 0, "early");

    assert_says(site, "key renew", 0, "server has the current key");
    assert_has_current_keys(site);
    assert_says(site, "key done --force", 3, "snapshot early");
    assert_says(site, "key done --force --yes", 0, "deleted snapshot early");
    assert_has_current_keys(site);
}
