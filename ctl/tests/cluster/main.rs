//! The commands for a running cluster as an operator uses them, against boards that speak the real protocol over UDP.

mod advice;
mod apply;
mod boards;
mod console;
mod containers;
mod cores;
mod create;
mod damage;
mod data_safety;
mod dead_guests;
mod groups;
mod inventory;
mod monitoring;
mod output;
mod protect;
mod real_boards;
mod replicas;
mod server;
mod server_guest;
mod services;
mod sleep;
mod upgrade;
mod visible;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddrV4, UdpSocket};
use std::process::{Child, Command, Stdio};

use boards::{Boards, Migrations, hearth};
use serde_json::Value;

const THREE: &str = "\
cluster.name = 'home'
cluster.patience = 1500 # a machine full of tests does not let such a lease run out
[[board]]
name = 'alpha'
address = '10.7.0.1/24'
[[board]]
name = 'beta'
address = '10.7.0.2/24'
[[board]]
name = 'gamma'
address = '10.7.0.3/24'
[[guest]]
name = 'web'
memory = 64
kernel = 'kernel'
[[guest]]
name = 'db'
memory = 128
kernel = 'kernel'
[[guest]]
name = 'spare'
memory = 32
kernel = 'kernel'
wanted = 'stopped'
";

const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

/// The entry of that name in a list of the answer.
fn named<'a>(json: &'a Value, list: &str, name: &str) -> &'a Value {
    let list = json[list].as_array().into_iter().flatten();
    let mut found = list.filter(|it| it["name"] == name);
    found.next().unwrap_or(&Value::Null)
}

#[test]
fn an_operator_looks_after_a_cluster() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    assert_eq!(status["quorum"]["voters"], 3);
    assert_eq!(status["quorum"]["survives_one_more_loss"], true);
    assert_eq!(status["links"]["hears"]["alpha"]["gamma"], true);
    let (web, spare) = (
        named(&status, "guests", "web"),
        named(&status, "guests", "spare"),
    );
    assert_eq!(
        (&web["phase"], &web["trouble"]),
        (&"running".into(), &Value::Null)
    );
    assert_eq!(spare["phase"], "without an owner");
    let text = boards.says(0, &["status", "--check"]);
    assert!(text.starts_with("cluster home: well\nleader "), "{text}");
    assert!(
        text.contains("3 of 3 voters online, 2 needed: 1 to spare"),
        "{text}"
    );
    assert!(text.contains("\nspare  stopped"), "{text}");
    let version = env!("CARGO_PKG_VERSION");
    let versions = format!("\nversion {version}: this tool, alpha, beta, gamma\n");
    assert!(text.contains(&versions), "{text}");

    // Where web is, and out of there.
    let home = web["board"].as_str().unwrap().to_string();
    let why = boards.says(0, &["why", "web"]);
    assert!(
        why.starts_with(&format!(
            "web is running on {home}: this board was the best fit"
        )),
        "{why}"
    );
    assert!(
        why.contains(&format!("if {home} is lost, it is started elsewhere")),
        "{why}"
    );
    let drained = boards.says(0, &["drain", &home, "--wait", "--timeout", "50"]);
    assert!(
        drained.contains(&format!("{home} is drained: no guest is on it")),
        "{drained}"
    );
    let why = boards.eventually(&["why", "web"], |why| why["phase"] == "running");
    assert_ne!(why["board"], home.as_str());
    let mut judged = why["boards"].as_array().unwrap().iter();
    let judged = judged.find(|it| it["board"] == home.as_str()).unwrap();
    assert_eq!(
        (&judged["fits"], &judged["why"]),
        (&false.into(), &"is drained (see `hearth undrain`)".into())
    );
    boards.says(0, &["undrain", &home]);
    let back = boards.eventually(&["status"], |it| {
        named(it, "boards", &home)["drained"] == false
    });
    assert_eq!(named(&back, "boards", &home)["state"], "in");

    // A guest's life.
    let text = boards.says(0, &["guest", "start", "spare", "--wait"]);
    // What it waited for, if it had to, comes behind: `says` has standard error there.
    assert!(text.starts_with("spare runs\n"), "{text}");
    let heard = boards.eventually(&["guest", "console", "spare"], |it| it["ok"] == true);
    assert_eq!(heard["said"], "Welcome\nlogin: ");
    let list = boards.eventually(&["guest", "list"], |it| it["ok"] == true);
    let epoch = named(&list, "guests", "spare")["epoch"].as_u64().unwrap();
    boards.says(0, &["guest", "restart", "spare", "--wait"]);
    let list = boards.eventually(&["guest", "list"], |it| it["ok"] == true);
    assert!(named(&list, "guests", "spare")["epoch"].as_u64().unwrap() > epoch);
    let text = boards.says(3, &["guest", "delete", "spare"]);
    assert!(
        text.contains(
            "the guest is running. Use `hearth guest shutdown` or `hearth guest stop` first"
        ),
        "{text}"
    );
    boards.says(0, &["guest", "stop", "spare", "--wait"]);
    let text = boards.says(3, &["guest", "console", "spare", "--once"]);
    assert!(
        text.contains("does not run, so it has no console"),
        "{text}"
    );
    boards.says(0, &["guest", "delete", "spare"]);
    let text = boards.says(3, &["why", "spare"]);
    assert!(
        text.contains("there is no guest spare; the guests are: web, db"),
        "{text}"
    );

    // Failover off and on.
    boards.says(0, &["disarm", "beta"]);
    boards.says(0, &["disarm"]);
    let text = boards.says(1, &["status", "--check"]);
    assert!(
        text.contains("failover is off everywhere: `hearth arm` turns it on"),
        "{text}"
    );
    assert!(text.contains("beta is disarmed"), "{text}");
    boards.says(0, &["arm"]);
    boards.says(0, &["arm", "beta"]);

    let events = boards.says(0, &["events"]);
    for part in [
        "the cluster was founded by alpha\n",
        "alpha joined the cluster",
        "spare was deleted (requested by an operator)",
        "the cluster was disarmed (requested by an operator)",
        "web is running on ",
        "its board is being drained",
    ] {
        assert!(events.contains(part), "{part}: {events}");
    }
    let text = boards.says(3, &["drain", "delta"]);
    assert!(
        text.contains("cluster home has no board delta; it has: alpha, beta, gamma"),
        "{text}"
    );
}

#[test]
fn a_guest_that_says_nothing_is_named() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    assert_eq!(named(&status, "guests", "web")["silent_s"], Value::Null);
    boards.silent(Some(42));
    let status = boards.well();
    assert_eq!(named(&status, "guests", "web")["silent_s"], 42);
    let text = boards.says(0, &["status", "--check"]);
    let silent = "has run for 42 s without a sign of life: `hearth why web`";
    assert!(text.contains(silent), "{text}");
    let text = boards.says(0, &["why", "web"]);
    for told in ["no active virtio driver", "console=ttyAMA0"] {
        assert!(text.contains(told), "{text}");
    }
    boards.silent(None);
    let text = boards.says(0, &["why", "web"]);
    assert!(!text.contains("sign of life"), "{text}");
}

#[test]
fn boards_tell_how_warm_they_are_where_they_know() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    assert_eq!(
        named(&status, "boards", "beta")["temperature_c"],
        Value::Null
    );
    boards.heat(61_900);
    let status = boards.well();
    let beta = named(&status, "boards", "beta");
    assert_eq!(beta["temperature_c"], 61.9);
    assert_eq!(beta["slowed_earlier_by"][0], "its supply's voltage is low");
    let text = boards.says(0, &["status"]);
    assert!(text.contains("beta: 61.9 degrees Celsius"), "{text}");
}

#[test]
fn a_disk_without_room_is_named() {
    const KEY: &str = "`overlay = 64` under the [[guest.disk]] of disk-of-20-letters--";
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    assert!(!boards.says(0, &["status"]).contains("its disk"));
    boards.full(Some(0));
    let status = boards.says(0, &["status"]);
    let nearly =
        "its disk disk-of-20-letters-- is nearly full: 30 of 32 MiB are written: `hearth why web`";
    assert!(status.contains(nearly), "{status}");
    boards.full(Some(3));
    let status = boards.well();
    let disk = &named(&status, "guests", "web")["full_disks"][0];
    assert_eq!(
        (&disk["overlay_mib"], &disk["failed"]),
        (&32.into(), &3.into())
    );
    let why = boards.says(0, &["why", "web"]);
    for told in ["3 writes found no space in 32 MiB", KEY] {
        assert!(why.contains(told), "{why}");
    }
}

#[test]
fn what_is_wrong_is_named() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    // A link that works one way.
    boards.cut("alpha", "beta", true);
    let fault = "one way only: alpha hears beta, and beta does not hear alpha";
    boards.eventually(&["status"], |status| {
        let faults = status["links"]["faults"].as_array().into_iter().flatten();
        faults.filter(|it| *it == fault).count() == 1
    });
    boards.cut("alpha", "beta", false);
    let status = boards.well();

    // The leader is lost: another leads, its guests run elsewhere, and what is lost is named.
    let lost = status["leader"].as_str().unwrap().to_string();
    boards.off(&lost);
    let status = boards.eventually(&["status"], |status| {
        let guests = status["guests"].as_array().into_iter().flatten();
        let mut running = guests.filter(|guest| guest["wanted"] == "running");
        status["leader"].is_string()
            && status["leader"] != lost.as_str()
            && named(status, "boards", &lost)["state"] == "out"
            && running.all(|guest| guest["phase"] == "running")
    });
    assert_eq!(
        status["quorum"]["survives_one_more_loss"], false,
        "{status:#}"
    );
    let text = boards.says(1, &["status", "--check"]);
    assert!(
        text.contains(&format!("board {lost} is offline. Check its power")),
        "{text}"
    );
    assert!(
        text.contains("if one more is lost, all guests are paused"),
        "{text}"
    );
    let events = boards.says(0, &["events"]);
    assert!(
        events.contains(&format!("{lost} was fenced: the board stopped responding")),
        "{events}"
    );

    // A reform is refused while a leader is there, and says so.
    // Not the first, who founds a cluster.
    let other = *NAMES.iter().rfind(|name| **name != lost).unwrap();
    let text = boards.says(3, &["reform", other, "--lost", &lost]);
    assert!(text.contains("no reform is needed"), "{text}");

    // Without a majority nothing is agreed.
    let third = *NAMES
        .iter()
        .find(|name| **name != lost && **name != other)
        .unwrap();
    boards.off(third);
    let status = boards.eventually(&["status"], |status| {
        status["leader"].is_null() && status["ok"] == true
    });
    let troubles = status["troubles"].to_string();
    assert!(
        troubles.contains("are offline. Guests are paused until one of them returns"),
        "{troubles}"
    );
    let text = boards.says(3, &["guest", "stop", "web"]);
    assert!(
        text.contains("the cluster refuses: ") || text.contains("no answer from"),
        "{text}"
    );
    let text = boards.says(3, &["reform", other, "--lost", &lost]);
    assert!(
        text.contains("a voter is offline, and may have a newer cluster state"),
        "{text}"
    );
    boards.says(0, &["reform", other, "--lost", &lost, third]);
    boards.on(&lost);
    boards.on(third);
    let status = boards.well();
    assert_eq!(status["quorum"]["present"], 3);
    let events = boards.says(0, &["events"]);
    assert!(
        events.contains(&format!(
            "the cluster was founded again around {other} (requested"
        )),
        "{events}"
    );

    boards.off("alpha");
    boards.off("beta");
    boards.off("gamma");
    let text = boards.says(3, &["status"]);
    assert!(
        text.contains("no board of cluster home answers (tried alpha at 127.0.0.1:"),
        "{text}"
    );
}

#[test]
fn a_guest_is_moved_while_it_runs() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    let home = named(&status, "guests", "web")["board"].as_str().unwrap();
    let follow = ["migrate", "web", "--wait", "--timeout", "50"];

    // Boards that cannot: the guest stays, and says why.
    let text = boards.says(1, &follow);
    let stays = format!("web stays on {home}, after ");
    let why = "its board cannot move guests while they run";
    assert!(text.contains(&stays) && text.contains(why), "{text}");
    let list = boards.says(0, &["guest", "list"]);
    assert!(
        list.contains(&format!("its last migration was aborted: {why}")),
        "{list}"
    );

    boards.moves(Migrations::Done);
    let output = boards.hearth(&[&follow[..], &["--json"]].concat());
    let told: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{told:#}");
    assert_eq!(
        (&told["ok"], &told["outcome"], &told["from"]),
        (&true.into(), &"moved".into(), &home.into())
    );
    let there = told["to"].as_str().unwrap();
    let list = boards.eventually(&["guest", "list"], |it| it["ok"] == true);
    let web = named(&list, "guests", "web");
    assert_eq!(
        (&web["board"], &web["epoch"], &web["stays_because"]),
        (&told["to"], &told["epoch"], &Value::Null)
    );

    // One that takes its time is shown, may not go elsewhere, and can be called off.
    boards.moves(Migrations::Endless);
    let text = boards.says(0, &["migrate", "web", "--to", home]);
    let moves = format!("web moves from {there} to {home} while it runs");
    assert!(text.contains(&moves), "{text}");
    let status = boards.well();
    assert_eq!(named(&status, "guests", "web")["moves_to"], home);
    let text = boards.says(1, &["migrate", "web", "--wait", "--timeout", "1"]);
    assert!(text.contains("and keeps migrating"), "{text}");
    let other = NAMES.iter().find(|name| ![home, there].contains(name));
    let text = boards.says(3, &["migrate", "web", "--to", other.unwrap()]);
    assert!(
        text.contains(&format!(
            "the cluster refuses: web is on its way to {home}: "
        )),
        "{text}"
    );
    let text = boards.says(0, &["migrate", "web", "--cancel"]);
    assert!(
        text.contains(&format!("its migration to {home} is cancelled")),
        "{text}"
    );
    let text = boards.says(3, &["migrate", "web", "--cancel"]);
    assert!(
        text.contains(&format!("it is running on {there}")),
        "{text}"
    );
    let events = boards.says(0, &["events"]);
    let off = format!("web was not migrated and stays on {there}: ");
    assert!(
        events.contains(&off) && events.contains("an operator called it off"),
        "{events}"
    );
    let text = boards.says(3, &["migrate", "spare"]);
    assert!(text.contains("spare is stopped, and only"), "{text}");

    // A drain moves it, too.
    boards.moves(Migrations::Done);
    boards.says(0, &["drain", there, "--timeout", "50"]);
    let events = boards.says(0, &["events"]);
    let newest = events.lines().rfind(|line| line.contains("web migrated "));
    assert!(
        newest.is_some_and(|line| line.ends_with("its board is being drained")),
        "{events}"
    );
}

#[test]
fn what_happened_has_its_time() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    boards.says(0, &["disarm", "beta"]);
    let is_dated = |event: &Value| event["time"].is_string();
    let events = boards.eventually(&["events"], |it| {
        let events = it["events"].as_array();
        events.is_some_and(|events| events.iter().all(is_dated))
    });
    let events = events["events"].as_array().unwrap();
    let count = events.len();
    let time = events[count - 1]["time"].as_str().unwrap();
    let status = boards.eventually(&["status"], |it| it["ok"] == true);
    assert_eq!(status["clock"]["source"], "tool");
    let ahead = status["clock"]["ahead_ms"].as_i64().unwrap();
    assert!(ahead.abs() < 5_000, "{ahead}");
    assert!(!status["notes"].to_string().contains("clock"), "{status}");

    // In local time: the zone of Nepal is 5 h 45 min ahead.
    let mut command = boards.command(&["events", "--since", "10m"]);
    let output = command.env("TZ", "<+0545>-5:45").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(text.lines().count(), count, "{text}");
    let minutes = |time: &str| -> u32 {
        let (hours, minutes) = time.split_once(':').unwrap();
        hours.parse::<u32>().unwrap() * 60 + minutes[..2].parse::<u32>().unwrap()
    };
    // If midnight has passed there since, the date stands first.
    let mut words = text.lines().last().unwrap().split_whitespace();
    let shown = words.find(|word| word.contains(':'));
    let ahead = minutes(shown.unwrap()) + 24 * 60 - minutes(&time[11..16]);
    assert_eq!(ahead % (24 * 60), 5 * 60 + 45, "{text} {time}");

    let text = boards.says(0, &["events", "--until", "1h"]);
    assert!(text.starts_with("the cluster has no events"), "{text}");
    let text = boards.says(2, &["events", "--since", "soon"]);
    assert!(text.contains("give 02:00"), "{text}");
    let why = boards.eventually(&["why", "web"], |why| why["since"].is_string());
    assert!(why["since"].as_str().unwrap() <= time);
    let text = boards.says(0, &["why", "web"]);
    assert!(text.contains("\n  it has been there since "), "{text}");
}

const TWO: &str = "\
cluster.name = 'home'
cluster.patience = 1500 # a machine full of tests does not let such a lease run out
[[board]]
name = 'alpha'
address = '10.7.0.1/24'
[[board]]
name = 'beta'
address = '10.7.0.2/24'
[[witness]]
name = 'desk'
[[guest]]
name = 'web'
memory = 64
kernel = 'kernel'
";

/// A witness that is killed when the test ends.
struct Witness(Child);

impl Witness {
    /// Starts one, and waits until it has said `first`.
    fn start(boards: &Boards, at: SocketAddrV4, first: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hearth"));
        command.args(["witness", "--folder", "memory", "--listen", &at.to_string()]);
        for address in boards.addresses() {
            command.args(["--peer", &address.to_string()]);
        }
        command
            .current_dir(boards.folder.path())
            .env_remove("HEARTH_LAB");
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let mut lines = out.lines();
        let said = lines
            .by_ref()
            .any(|line| line.unwrap_or_default().contains(first));
        assert!(said, "the witness never said {first}");
        // It goes on to speak, and somebody must listen.
        std::thread::spawn(move || lines.count());
        Self(child)
    }

    fn kill(mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_witness_keeps_its_vote() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let at: SocketAddrV4 = socket.local_addr().unwrap().to_string().parse().unwrap();
    drop(socket);
    let boards = Boards::start(TWO, &["alpha", "beta"], &[at]);
    let desk = Witness::start(&boards, at, "it votes");
    let place = format!("--at=desk={at}");
    let status = || boards.eventually(&["status", &place], |status| status["well"] == true);
    let first = status();
    assert_eq!(first["quorum"]["voters"], 3);
    assert_eq!(named(&first, "boards", "desk")["state"], "votes");
    // Its machine's clock is better than that of a tool that comes and goes.
    boards.eventually(&["status", &place], |status| {
        status["clock"]["source"] == "witness"
    });

    // A second one with the same memory is refused.
    let output = hearth(
        boards.folder.path(),
        &[
            "witness",
            "--folder",
            "memory",
            "--listen",
            "127.0.0.1:0",
            "--peer",
            &at.to_string(),
        ],
    );
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.contains("another witness uses the memory in"),
        "{text}"
    );

    // Killed and started anew it remembers: its voter slot is never emptied.
    desk.kill();
    let desk = Witness::start(&boards, at, "it remembers what it promised");
    status();
    let events = boards.says(0, &["events"]);
    assert!(!events.contains("desk lost its vote"), "{events}");

    // With it, one board is enough.
    boards.off("alpha");
    boards.eventually(&["status", &place], |status| {
        status["leader"].is_string()
            && named(status, "guests", "web")["phase"] == "running"
            && named(status, "guests", "web")["board"] == "beta"
    });
    boards.on("alpha");
    status();

    // A memory that is damaged is put aside; the witness is let in as a newcomer.
    desk.kill();
    let journal = boards.path("memory/cluster.journal");
    let mut bytes = fs::read(&journal).unwrap();
    bytes[40] ^= 1;
    fs::write(&journal, bytes).unwrap();
    let _desk = Witness::start(&boards, at, "it begins as a newcomer");
    boards.eventually(&["events"], |events| {
        events.to_string().contains("desk lost its vote")
    });
    status();
    assert!(boards.path("memory/journal.unreadable-1").exists());
}
