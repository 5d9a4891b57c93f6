//! Guests that survive their boards.

use std::fs;

use test_kit::Standbys;

use super::boards::Boards;
use super::{NAMES, THREE, named};

/// The cluster with `web` protected that way.
pub fn described(kind: &str) -> String {
    THREE.replace("name = 'web'", &format!("name = 'web'\nprotect = '{kind}'"))
}

#[track_caller]
fn says(boards: &Boards, code: i32, line: &str, parts: &[&str]) {
    let said = boards.says(code, &line.split(' ').collect::<Vec<_>>());
    for part in parts {
        assert!(said.contains(part), "{line}: no `{part}` in:\n{said}");
    }
}

#[test]
fn a_guest_is_protected_and_goes_on_at_its_backup() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    says(&boards, 0, "protect web", &["web is not protected"]);
    says(
        &boards,
        2,
        "protect web --on --off",
        &["cannot be used with"],
    );
    says(
        &boards,
        0,
        "protect spare --on",
        &["a standby when it runs"],
    );
    says(
        &boards,
        0,
        "protect web --on",
        &["web is protected (memory)"],
    );
    says(
        &boards,
        0,
        "status",
        &["12 ms  40.0/s", "1.5 ms  3.0 % of a core, 2.5 MB/s"],
    );
    says(
        &boards,
        0,
        "metrics",
        &["checkpoint_lag_seconds{guest=\"web\"} 0.012"],
    );
    boards.standbys(Standbys::Throttled);
    says(
        &boards,
        0,
        "why web",
        &[
            "too fast",
            "40 % of the time",
            "[[board.link]]",
            "--snapshot",
        ],
    );
    let status = boards.well();
    assert_eq!(named(&status, "guests", "db")["protection"]["kind"], "none");
    let web = named(&status, "guests", "web");
    boards.off(web["board"].as_str().unwrap());
    boards.eventually(&["why", "web"], |it| {
        it["board"] == web["protection"]["backup"] && it["protection"]["ready"] == true
    });
    says(&boards, 0, "why web", &["after a failover to its standby"]);
    says(
        &boards,
        0,
        "events",
        &[
            "web is protected by a standby on",
            "web failed over to its standby",
        ],
    );
    says(&boards, 0, "protect web --off", &["web is not protected"]);
}

#[test]
fn a_guest_without_a_backup_is_a_trouble_with_a_reason() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    boards.standbys(Standbys::Endless);
    says(
        &boards,
        1,
        "protect web --on --timeout 1",
        &["the setting stays"],
    );
    boards.eventually(&["protect", "web"], |it| {
        it["protection"]["first_copy_left_bytes"] == 48 << 20
    });
    says(
        &boards,
        1,
        "status --check",
        &["! guest web: not protected", "first copy, 48"],
    );
    boards.standbys(Standbys::Refused);
    says(
        &boards,
        1,
        "protect web --snapshot",
        &["had no memory for the copy"],
    );
}

#[test]
fn a_description_protects_and_is_changed_without_a_restart() {
    let boards = Boards::start(&described("snapshot"), &NAMES, &[]);
    let before = boards.well();
    says(&boards, 0, "protect web", &["is protected (snapshot)"]);
    for kind in ["memory", "none"] {
        fs::write(boards.path("cluster.toml"), described(kind)).unwrap();
        says(&boards, 0, "apply --yes", &["guest web: protect ", kind]);
        let status = boards.well();
        let web = named(&status, "guests", "web");
        assert_eq!(web["protection"]["kind"], kind);
        assert_eq!(web["epoch"], named(&before, "guests", "web")["epoch"]);
    }
    says(
        &boards,
        0,
        "guest create --name late --kernel kernel --memory 16 --protect",
        &["is created"],
    );
    boards.well();
    says(&boards, 0, "protect late", &["is protected (memory)"]);
}
