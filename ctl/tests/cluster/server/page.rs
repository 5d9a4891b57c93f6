//! The web page in Chromium, and the API under a fuzzer. The scripts are in `tests/page`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cluster_proto::service::guest_agent::{GuestAgentReply, GuestAgentStatus};
use nix::sys::signal::Signal;
use serde_json::json;

use super::backups::{backed_up, cluster, site_with_repository, write_notes};
use super::containers::{prepare_image, print, site_for_containers};
use super::notify::Hook;
use super::rig::{CLUSTER, Site};
use crate::NAMES;
use crate::boards::{CONSOLE_OUTPUT, Migrations};

/// What a hostile guest says wherever it can.
const MARKUP: &str = "<img src=x onerror=alert(1)><script>alert(2)</script>";

fn project() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs a script, and carries out each order that it prints.
fn drive(site: &mut Site, script: &str) {
    browse(&site.link(), script, |order| obey(site, order));
}

fn browse(link: &str, script: &str, mut obey: impl FnMut(&[&str]) -> String) {
    let mut command = Command::new("node");
    command
        .arg(project().join("tests/page").join(script))
        .args([link, MARKUP]);
    let mut node = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut replies = node.stdin.take().unwrap();
    for order in BufReader::new(node.stdout.take().unwrap()).lines() {
        let reply = obey(&order.unwrap().split(' ').collect::<Vec<_>>());
        writeln!(replies, "{reply}").unwrap();
    }
    assert!(node.wait().unwrap().success(), "{script} has failed");
}

fn obey(site: &mut Site, order: &[&str]) -> String {
    match *order {
        ["token", ref words @ ..] => return site.tokens(words).trim().into(),
        ["typed"] => return json!(String::from_utf8(site.boards.typed()).unwrap()).to_string(),
        ["configuration"] => {
            let text = std::fs::read_to_string(site.boards.path("cluster.toml"));
            return json!(text.unwrap()).to_string();
        }
        ["volumes"] => return volume_names(site),
        ["off", "all"] => NAMES.iter().for_each(|it| site.boards.off(it)),
        ["on", "all"] => NAMES.iter().for_each(|it| site.boards.on(it)),
        ["off", board] => site.boards.off(board),
        ["on", board] => site.boards.on(board),
        ["endless", "migrations"] => site.boards.moves(Migrations::Endless),
        ["stop", "server"] => assert!(site.stop(Signal::SIGTERM)),
        ["start", "server"] => site.resume(),
        ["be", "hostile"] => be_hostile(site),
        _ => panic!("unknown order {order:?}"),
    }
    "done".into()
}

/// The names of the volumes on all boards, in alphabetical order.
fn volume_names(site: &Site) -> String {
    let cluster = site.boards.lock();
    let disks = cluster.boards.iter().filter_map(|it| it.disk.as_ref());
    let names = BTreeSet::from_iter(disks.flat_map(|it| it.volumes.keys().cloned()));
    Vec::from_iter(names).join(" ")
}

/// Has guests say [`MARKUP`] on their consoles and by their agents, and boards in their logs and errors.
fn be_hostile(site: &Site) {
    let script = &mut site.boards.lock().script;
    // It also sets the window's title, makes a link, and asks the terminal to type its position and colours.
    let sequences = format!(
        "\x1b]0;{MARKUP}\x07\x1b]8;;javascript:alert(3)\x07link\x1b]8;;\x07\x1b[6n\x1b[c\x1b]11;?\x07"
    );
    let output = format!("{sequences}\r\n{MARKUP} login: ");
    script.consoles.output = Some([CONSOLE_OUTPUT, output.as_bytes()].concat());
    writeln!(script.consoles.log, "[1.0] guest web: {MARKUP}").unwrap();
    script.start_error = Some(MARKUP);
    let addresses = [MARKUP, "10.7.0.99"].map(|it| json!({ "ip-address": it }));
    let interfaces =
        json!({ "return": [{ "name": MARKUP, "ip-addresses": addresses }] }).to_string();
    script.guest_agent = Some(Box::new(move |request| {
        GuestAgentReply::new(
            GuestAgentStatus::Done,
            1,
            interfaces.as_bytes(),
            request.offset,
        )
    }));
}

#[test]
fn every_view_works_and_is_accessible() {
    let service = "[[service]]\nname = 'www'\naddress = '10.7.0.50:80'\nto = ['web', 'db']\n";
    let notify = "[[notify]]\nname = 'phone'\nkind = 'ntfy'\nurl_file = 'missing.url'\n";
    let mut site = Site::of(&format!("{CLUSTER}{service}{notify}"), &[]);
    site.boards.heat(58_400);
    site.well();
    drive(&mut site, "views.js");
}

#[test]
fn the_page_says_when_it_is_empty_or_out_of_date() {
    let mut site = Site::of(&CLUSTER[..CLUSTER.find("[[guest]]").unwrap()], &[]);
    site.well();
    drive(&mut site, "outages.js");
}

#[test]
fn a_guest_is_backed_up_and_restored_beside_itself() {
    let site = site_with_repository(&backed_up("schedule = 'manual', trial = 'never'"));
    write_notes(&site);
    browse(&site.link(), "backups.js", |order| {
        panic!("unknown order {order:?}")
    });
}

#[test]
fn backups_and_notifications_are_set_up_and_what_a_guest_has_left_is_cleared_away() {
    let mut site = site_with_repository(cluster());
    let url_file = site.boards.folder().join("hook.url");
    let hook = Hook::start(&url_file, 200);
    browse(&site.link(), "settings.js", |order| match *order {
        ["url"] => fs::read_to_string(&url_file).unwrap().trim().into(),
        ["message"] => hook.next()["kind"].to_string(),
        ["open", password] => {
            let file = site.boards.folder().join("copied.key");
            fs::write(&file, password).unwrap();
            let repository = "--repository=cluster.backups/main";
            let listed = site.answer(&["backup", "list", repository, "--password-file=copied.key"]);
            listed["ok"].to_string()
        }
        ["delete", guest] => {
            let admin = site.admin();
            admin.confirms(&format!("POST /guests/{guest}/stop"), json!({}));
            admin.confirms(&format!("DELETE /guests/{guest}"), json!({}));
            "done".into()
        }
        ["stop", "server"] => site.stop(Signal::SIGTERM).to_string(),
        ["start", "server"] => {
            site.resume();
            "done".into()
        }
        ["web", "instead"] => {
            site.replace_by_web();
            "done".into()
        }
        _ => panic!("unknown order {order:?}"),
    });
}

#[test]
fn a_guest_is_changed_renamed_and_deleted_with_its_volumes() {
    let mut site = Site::start();
    drive(&mut site, "change-guest.js");
}

#[test]
fn a_container_is_created_and_updated_and_the_server_guest_offers_less() {
    let site = site_for_containers();
    browse(&site.link(), "containers.js", |order| {
        match *order {
            ["archive", version] => return prepare_image(&site, version),
            ["operator"] => return site.user("otto", &["--role=operator"]).secret,
            ["group"] => super::containers::add_group(&site),
            ["print", ref words @ ..] => print(&site, &words.join(" ")),
            ["exit"] => site
                .boards
                .boards
                .with(|it| it.init.commands[0].has_input_ended = true),
            _ => panic!("unknown order {order:?}"),
        }
        "done".into()
    });
}

#[test]
fn a_compose_file_is_pasted_corrected_and_taken_down() {
    let site = site_for_containers();
    test_images::Image::tiny("engine")
        .write_archive(&site.boards.folder().join("hearth-compose.tar"));
    browse(&site.link(), "compose.js", |order| {
        panic!("unknown order {order:?}")
    });
}

#[test]
fn markup_from_a_guest_stays_text() {
    let mut site = Site::start();
    drive(&mut site, "hostile.js");
}

#[test]
fn schemathesis_finds_no_fault() {
    if std::env::var_os("HEARTH_LONG").is_none() {
        return eprintln!("TEST SKIPPED: it takes minutes, so only `scripts/test long` runs it");
    }
    let set_up = Command::new(project().join("scripts/setup"))
        .arg("schemathesis")
        .status();
    assert!(set_up.unwrap().success());
    let site = Site::start();
    let mut fuzzer = Command::new(project().join(".guests/schemathesis/bin/schemathesis"));
    fuzzer
        .arg("--config-file")
        .arg(project().join("tests/page/schemathesis.toml"));
    fuzzer.args([
        "run",
        &format!("http://{}/api/v1/openapi.json", site.address),
    ]);
    fuzzer.args([
        "--seed",
        &std::env::var("HEARTH_SEED").unwrap_or("1".into()),
    ]);
    fuzzer
        .env("HEARTH_TOKEN", site.admin().secret)
        .current_dir(site.boards.path(""));
    let mut fuzzer = fuzzer.spawn().unwrap();
    // Otherwise plans and endless waits would soon take all slots, and the fuzzer would only meet that limit.
    while fuzzer.try_wait().unwrap().is_none() {
        let tasks = site.admin().get("/tasks?limit=200");
        std::thread::sleep(std::time::Duration::from_millis(200));
        let tasks = tasks["tasks"].as_array().unwrap().iter();
        for task in tasks.filter(|it| it["ended_unix_ms"].is_null()) {
            let request = format!("POST /tasks/{}/cancel?timeout=0", task["id"]);
            site.admin().send(&request, &[], b"");
        }
    }
    assert!(fuzzer.wait().unwrap().success());
}
