//! The main screens, compared with the text files in `ctl/tests/screens`, so that a reviewer sees what a user sees.

use cluster_proto::ids::{BoardId, BoardSet, Incarnation, Micros, StorageId};
use cluster_proto::state::types::{Command, Observation, Operation, Reason, Wanted};
use cluster_proto::wire::message::{Echo, Paths};
use cluster_proto::wire::note::Note;
use hearth_client::events::EventList;
use hearth_client::status::{ClusterStatus, GuestList};
use hearth_client::testing::{ALPHA, BETA, GAMMA, Scene, WEB};
use hearth_client::volumes::VolumeList;
use hearth_client::{advice, why};
use serde_json::json;

use super::time::LocalTime;
use super::{Render, text};

/// When everything happens. The screens show it in UTC, whatever this machine's time zone is.
const TIME: (u64, &str) = (1_780_000_000_000, "2026-05-28 20:26:40");
const BOARDS: [BoardId; 3] = [ALPHA, BETA, GAMMA];

#[track_caller]
fn assert_text(name: &str, screen: &str) {
    let path = format!("{}/tests/screens/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    crate::manual::assert_current(
        &path,
        &screen.replace(&LocalTime::now().show(TIME.0), TIME.1),
    );
}

#[track_caller]
fn assert_screen(name: &str, answer: &impl Render) {
    assert_text(name, &text(answer));
}

fn status(scene: &Scene) -> ClusterStatus {
    ClusterStatus::of("home", &scene.0)
}

/// Has only these boards answer, and hear each other.
fn set_online(scene: &mut Scene, online: &[BoardId]) {
    scene.apply(Command::Clock { at: TIME.0 });
    scene.pack([1; 3]);
    let echo = |board| Echo {
        board,
        heard: online.contains(&board),
        promised: true,
        unicast: false,
        paths: Paths::Untold,
        incarnation: Incarnation(1),
        stamp: Micros(1),
    };
    for (board, report) in BOARDS.into_iter().zip(&mut scene.0.reports) {
        report.as_mut().unwrap().echoes = BoardSet(0b111).without(board).iter().map(echo).collect();
        report.take_if(|_| !online.contains(&board));
    }
}

/// Three voters. `web` runs on alpha with a second copy on beta, and `mail` is stopped.
fn healthy() -> Scene {
    let mut scene = Scene::new();
    scene.replicate();
    scene.in_sync(&[ALPHA, BETA]);
    let (guest, wanted) = (scene.create("mail", 320), Wanted::Stopped);
    scene.submit(Operation::Want { guest, wanted });
    let membership = &mut scene.0.state.membership;
    for board in BOARDS {
        assert!(membership.add(board));
        *membership = membership.with(board, StorageId(1));
    }
    scene.0.leader = Some(ALPHA);
    set_online(&mut scene, &BOARDS);
    scene
}

/// The same, a minute after beta was lost.
fn degraded() -> Scene {
    let mut scene = healthy();
    scene.fence(BETA);
    scene.in_sync(&[ALPHA]);
    set_online(&mut scene, &[ALPHA, GAMMA]);
    scene.0.reports[ALPHA.at()]
        .as_mut()
        .unwrap()
        .notes
        .push(Note::Absent {
            board: BETA,
            grace_ms: 0,
            absent_ms: 60_000,
        });
    scene
}

#[test]
fn a_healthy_cluster() {
    let scene = healthy();
    assert_screen("status-healthy", &status(&scene));
    assert_screen("why-running", &why::explain(&scene.0, WEB).unwrap());
    let stopped = why::explain(&scene.0, scene.0.guest_named("mail").unwrap()).unwrap();
    assert_screen("why-stopped", &stopped);
    assert_eq!(stopped.advice, [advice!("hearth guest start {}", "mail")]);
}

#[test]
fn a_degraded_cluster() {
    let scene = degraded();
    let guests = status(&scene).guests;
    assert_screen("status-degraded", &status(&scene));
    assert_screen("guest-list", &GuestList { guests });
    assert_screen("why-degraded", &why::explain(&scene.0, WEB).unwrap());
}

#[test]
fn a_cluster_without_a_quorum() {
    let mut scene = healthy();
    set_online(&mut scene, &[ALPHA]);
    scene.0.leader = None;
    scene.0.reports[ALPHA.at()]
        .as_mut()
        .unwrap()
        .status
        .leaseless_ms = 900;
    assert_screen("status-no-quorum", &status(&scene));
}

#[test]
fn a_cluster_under_maintenance() {
    let mut scene = healthy();
    (scene.board(GAMMA).drained, scene.board(ALPHA).disarmed) = (true, true);
    let status = status(&scene);
    assert_screen("status-maintenance", &status);
    let commands = Vec::from_iter(status.advice.iter().map(|it| &it.command));
    assert_eq!(commands, ["hearth arm alpha", "hearth undrain gamma"]);
}

#[test]
fn the_events_of_a_migration_and_a_failover() {
    let mut scene = Scene::new();
    scene.migrate(GAMMA);
    scene.hand_over(true, Reason::None);
    scene.observe(WEB, Observation::Running {});
    scene.fence(GAMMA);
    scene.place(WEB, BETA);
    let events = scene.events();
    let events = events.into_iter().map(|mut it| {
        it.unix_ms = Some(TIME.0);
        it
    });
    assert_screen(
        "events",
        &EventList {
            events: events.collect(),
            filtered: false,
        },
    );
}

#[test]
fn the_volumes_of_a_pool() {
    let volume = |name, mib: u64, used_kib: u64, thin| {
        json!({
            "name": name, "bytes": mib << 20, "used_bytes": used_kib << 10, "snapshot_bytes": 0,
            "read_only": false, "ready": true, "used": used_kib > 0, "thin": thin,
            "role": if used_kib > 0 { "attached" } else { "kept" },
        })
    };
    let volumes = [
        volume("web-root", 16_384, 1_300_000, true),
        volume("web-efivars", 1, 64, false),
        volume("spare", 4, 0, false),
    ];
    let disk = json!({
        "board": "alpha", "format": "pool", "volumes": volumes,
        "bytes": 32_u64 << 30, "free_bytes": 30_u64 << 30, "used_bytes": 1_300_064_u64 << 10,
    });
    let list: VolumeList =
        serde_json::from_value(json!({ "boards": [disk], "without": ["beta"] })).unwrap();
    assert_screen("volume-list", &list);
}

#[test]
fn the_first_screen_of_the_help() {
    // The width is fixed, so that the terminal's does not count.
    let help = crate::whole_command_line()
        .term_width(100)
        .render_long_help();
    assert_text("help", &help.to_string());
}

#[test]
fn verbose_adds_terms_epochs_and_incarnations() {
    super::VERBOSE.set(true);
    assert_screen("status-verbose", &status(&healthy()));
    super::VERBOSE.set(false);
}
