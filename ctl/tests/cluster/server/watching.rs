//! The status, the stream and consoles, while boards fail and the server restarts.

use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tungstenite::{ClientRequestBuilder, Message, WebSocket};

use super::rig::{Site, User, eventually};
use crate::boards::{CONSOLE_OUTPUT, TIMEOUT};
use crate::{NAMES, named};

/// An open stream of server-sent events.
struct Stream(BufReader<TcpStream>);

impl Stream {
    /// HTTP/1.1 would put the lengths of its chunks between the lines, so this asks by HTTP/1.0.
    fn open(user: &User<'_>, headers: &str) -> Self {
        use std::io::Write as _;
        let mut connection = TcpStream::connect(user.address).unwrap();
        connection.set_read_timeout(Some(TIMEOUT)).unwrap();
        let head = format!(
            "Host: {}\r\nAuthorization: Bearer {}\r\n{headers}",
            user.address, user.secret
        );
        write!(connection, "GET /api/v1/stream HTTP/1.0\r\n{head}\r\n").unwrap();
        connection.peek(&mut [0]).unwrap();
        Self(BufReader::new(connection))
    }

    /// Skips to the next message of this kind for which `condition` holds.
    #[track_caller]
    fn next(&mut self, kind: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut current = String::new();
        eventually(kind, || {
            loop {
                let line = (&mut self.0).lines().next().unwrap().unwrap();
                match line.split_once(": ") {
                    Some(("event", "ping")) => return None,
                    Some(("event", name)) => current = name.into(),
                    Some(("data", json)) if std::mem::take(&mut current) == kind => {
                        let data = serde_json::from_str(json).unwrap();
                        if condition(&data) {
                            return Some(data);
                        }
                    }
                    _ => {}
                }
            }
        })
    }
}

pub struct Console(pub WebSocket<TcpStream>);

impl Console {
    pub fn open(user: &User<'_>, guest: &str) -> Self {
        Self::at(user, &format!("/guests/{guest}/console"))
    }

    /// Attaches as a browser does, with the token as a subprotocol.
    pub fn at(user: &User<'_>, path: &str) -> Self {
        let url = format!("ws://{}/api/v1{path}", user.address);
        let request = ClientRequestBuilder::new(url.parse().unwrap())
            .with_sub_protocol("hearth")
            .with_sub_protocol(format!("bearer.{}", user.secret));
        let connection = TcpStream::connect(user.address).unwrap();
        Self(tungstenite::client(request, connection).unwrap().0)
    }

    /// Skips to a message that has `text`. The server's pings keep this from blocking.
    #[track_caller]
    pub fn shows(&mut self, text: &str) {
        eventually(text, || {
            self.0
                .read()
                .unwrap()
                .to_text()
                .unwrap()
                .contains(text)
                .then_some(())
        });
    }
}

#[test]
fn a_failover_is_predicted_and_then_seen() {
    let site = Site::start();
    let mut stream = Stream::open(&site.admin(), "");
    let overview = stream.next("overview", |it| it["status"]["well"] == true);
    let fate = |guest: &str| {
        let losses = overview["losses"].as_array().unwrap().iter();
        let mut guests = losses.flat_map(|it| it["guests"].as_array().unwrap());
        guests.find(|it| it["guest"] == guest).unwrap()["outcome"].clone()
    };
    assert_eq!(
        ["db", "files", "web"].map(fate),
        ["reboots", "waits", "reboots"]
    );

    let home = named(&overview["status"], "guests", "db")["board"].clone();
    site.boards.off(home.as_str().unwrap());
    let after = stream.next("overview", |it| {
        let db = named(&it["status"], "guests", "db");
        db["phase_id"] == "running" && db["board"] != home && it["status"]["quorum"]["present"] == 2
    });
    for loss in after["losses"].as_array().unwrap() {
        assert_eq!(loss["stops_cluster"], loss["board"] != home, "{loss}");
    }
    site.admin().awaits("/events?search=fenced", |it| {
        it["events"][0]["board"] == home
    });
    site.boards.on(home.as_str().unwrap());
    stream.next("overview", |it| it["status"]["well"] == true);
}

#[test]
fn old_state_is_not_passed_off_as_new() {
    let site = Site::start();
    let admin = site.admin();
    NAMES.iter().for_each(|it| site.boards.off(it));
    let overview = admin.awaits("/overview", |it| it["unreachable"].is_object());
    assert_eq!(overview["status"]["cluster"], "home");
    for path in [
        "/status",
        "/guests",
        "/guests/web",
        "/guests/web/why",
        "/services",
        "/metrics",
    ] {
        assert_eq!(
            admin.send(&format!("GET {path}"), &[], b"").expect(503)["code"],
            "unreachable"
        );
    }
    NAMES.iter().for_each(|it| site.boards.on(it));
    site.well();
}

#[test]
fn events_outlast_the_boards_memory_and_a_restart() {
    let mut site = Site::start();
    let texts = |site: &Site| {
        let events = site
            .admin()
            .get("/events?limit=1000&search=the%20cluster%20was")["events"]
            .clone();
        Vec::from_iter(
            events
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["text"].to_string()),
        )
    };
    let mut stream = Stream::open(&site.admin(), "");
    for _ in 0..5 {
        for _ in 0..15 {
            site.admin().does("POST /cluster/disarm", json!({}));
            site.admin().does("POST /cluster/arm", json!({}));
        }
        for _ in 0..15 {
            stream.next("event", |it| it["what"] == "armed");
        }
    }
    let before = texts(&site);
    assert_eq!(before.len(), 151, "{before:#?}");
    assert!(before[0].contains("founded"));
    let last_seen = site.admin().get("/events?limit=1")["events"][0]["id"].clone();

    site.stop(Signal::SIGKILL);
    site.boards.says(0, &["drain", "beta"]);
    site.resume();
    site.admin().awaits("/events?board=beta", |it| {
        it.to_string().contains("\"drained\"")
    });
    assert_eq!(texts(&site), before);
    let mut resumed = Stream::open(&site.admin(), &format!("Last-Event-ID: {last_seen}\r\n"));
    assert_eq!(resumed.next("event", |_| true)["what"], "drained");
}

#[test]
fn a_console_is_shared_and_follows_its_guest() {
    let site = Site::start();
    let (admin, anna) = (
        site.admin(),
        site.user("anna", &["--role=operator", "--guest=web"]),
    );
    let prompt = str::from_utf8(CONSOLE_OUTPUT).unwrap();
    let mut first = Console::open(&admin, "web");
    first.shows(prompt);
    let mut second = Console::open(&anna, "web");
    second.shows(prompt);

    let paste: Vec<u8> = (0..40_000).map(|at| b'a' + (at % 23) as u8).collect();
    second.0.send(Message::binary(paste.clone())).unwrap();
    eventually("the paste", || {
        (site.boards.typed().len() >= paste.len()).then_some(())
    });
    assert!(site.boards.typed() == paste);

    let to = admin.does("POST /guests/web/migration", json!({}))["to"].to_string();
    site.boards
        .consoles(|it| it.output = Some([CONSOLE_OUTPUT, b"moved"].concat()));
    first.shows(&to);
    second.shows("moved");
    admin.confirms("POST /guests/web/stop", json!({}));
    first.shows("\"board\":null");
    admin.does("POST /guests/web/start", json!({}));
    first.shows(prompt);

    site.tokens(&["revoke", "anna"]);
    eventually("the socket to close", || {
        second
            .0
            .read()
            .map_or(true, |it| it.is_close())
            .then_some(())
    });
}

#[test]
fn watching_takes_one_session_however_many_watch() {
    let site = Site::start();
    let admin = site.admin();
    let _streams = [(); 8].map(|()| Stream::open(&admin, ""));
    let mut consoles = ["db", "files", "web"].map(|guest| Console::open(&admin, guest));
    consoles.iter_mut().for_each(|it| it.shows("login"));
    std::thread::scope(|scope| {
        for guest in ["db", "files", "web"] {
            let admin = &admin;
            scope.spawn(move || admin.get(&format!("/guests/{guest}/why")));
            scope.spawn(move || admin.get(&format!("/guests/{guest}/output")));
        }
    });
    assert_eq!(site.boards.lock().tools.len(), 1);
}
