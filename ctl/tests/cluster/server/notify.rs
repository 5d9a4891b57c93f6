//! From a lost board to a webhook, across a restart of the server; and `hearth notify test`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{Receiver, channel};

use nix::sys::signal::Signal;
use serde_json::Value;

use super::rig::{CLUSTER, Site};
use crate::boards::{TIMEOUT, hearth};

const TARGETS: &str = "\
[[notify]]
name = 'hook'
kind = 'json'
url_file = 'hook.url'
[[notify]]
kind = 'heartbeat'
url_file = 'heartbeat.url'
";

/// A receiver on loopback, which answers with the HTTP status that it is told.
pub struct Hook {
    status: Arc<AtomicU16>,
    /// The bodies that it has taken.
    taken: Receiver<Value>,
}

impl Hook {
    pub fn start(url_file: &Path, status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        fs::write(
            url_file,
            format!("http://{}/SECRET\n", listener.local_addr().unwrap()),
        )
        .unwrap();
        let (status, (sender, taken)) = (Arc::new(AtomicU16::new(status)), channel());
        let told = status.clone();
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                let mut reader = BufReader::new(connection.unwrap());
                let lines = (&mut reader).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
                let length = head
                    .iter()
                    .find_map(|it| it.strip_prefix("Content-Length: "));
                let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
                let status = told.load(Ordering::Relaxed);
                if reader.read_exact(&mut body).is_ok() && status == 200 {
                    let _ = sender.send(serde_json::from_slice(&body).unwrap_or_default());
                }
                let _ = write!(
                    reader.get_mut(),
                    "HTTP/1.1 {status} X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
                );
            }
        });
        Self { status, taken }
    }

    pub fn next(&self) -> Value {
        self.taken.recv_timeout(TIMEOUT).unwrap()
    }
}

#[test]
fn a_lost_board_is_reported_although_the_webhook_is_down_and_the_server_is_killed() {
    let mut site = Site::of(&format!("{CLUSTER}{TARGETS}"), &[]);
    let hook = Hook::start(&site.boards.path("hook.url"), 503);
    let heartbeat = Hook::start(&site.boards.path("heartbeat.url"), 200);
    let status = site.well();
    // Only events that follow the server's first look at the boards are news to it.
    site.admin()
        .awaits("/events", |it| it["events"][0].is_object());
    let lost = crate::named(&status, "guests", "web")["board"]
        .as_str()
        .unwrap();
    site.boards.off(lost);

    let overview = site
        .admin()
        .awaits("/overview", |it| it["notify"][0]["trouble"].is_string());
    assert_eq!(overview["notify"][0]["waiting"], 1);
    let list = site.admin().get("/notifications");
    assert_eq!(list["deliveries"][0]["state"], "waiting");
    assert!(
        list["deliveries"][0]["trouble"]
            .as_str()
            .unwrap()
            .contains("HTTP 503")
    );
    let tenant = site
        .user("t", &["--role=viewer", "--guest=db"])
        .get("/overview");
    assert_eq!(tenant["notify"], serde_json::json!([]));
    heartbeat.next();

    site.stop(Signal::SIGKILL);
    hook.status.store(200, Ordering::Relaxed);
    site.resume();
    let message = hook.next();
    assert_eq!(message["title"], format!("{lost} was lost"), "{message:#}");
    assert!(
        message["text"]
            .as_str()
            .unwrap()
            .contains(&format!("web was on {lost}, and ")),
        "{message:#}"
    );
    let list = site.admin().awaits("/notifications", |it| {
        it["deliveries"][0]["state"] == "delivered"
    });
    assert_eq!(list["deliveries"].as_array().unwrap().len(), 1, "{list:#}");
    assert!(!format!("{overview}{list}{}", site.log()).contains("SECRET"));
}

#[test]
fn notify_test_tries_each_target_without_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| {
        let output = hearth(folder.path(), &[&["notify", "test"], words].concat());
        (
            output.status.code().unwrap(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    let configure = |targets| {
        fs::write(
            folder.path().join("cluster.toml"),
            format!("{CLUSTER}{targets}"),
        )
        .unwrap()
    };
    configure("");
    assert!(matches!(run(&[]), (3, text) if text.contains("has no [[notify]]")));

    configure(TARGETS);
    let hook = Hook::start(&folder.path().join("hook.url"), 200);
    Hook::start(&folder.path().join("heartbeat.url"), 404);
    let (code, text) = run(&[]);
    assert!(
        code == 1
            && text.starts_with("hook: sent\nheartbeat: FAILED: it refuses the request (HTTP 404)"),
        "{text}"
    );
    assert_eq!(hook.next()["kind"], "test");
    let (code, text) = run(&["hook", "--json"]);
    let answer: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (code, &answer["targets"]),
        (
            0,
            &serde_json::json!([{ "name": "hook", "kind": "json", "trouble": null }])
        )
    );
    assert!(matches!(run(&["phone"]), (3, text) if text.contains("there are: hook, heartbeat")));
}
