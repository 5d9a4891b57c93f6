//! A guest that was in no package.

use std::fs;

use serde_json::Value;

use super::boards::Boards;
use super::{NAMES, THREE, named};

#[test]
fn a_guest_is_made_while_the_cluster_runs() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    let kernel: Vec<u8> = (0..200_000u32).map(|n| (n * 7 % 251) as u8).collect();
    fs::write(boards.path("new-kernel"), kernel).unwrap();
    fs::write(boards.path("disk"), vec![5; 70_000]).unwrap();
    let table = "[[guest]]\nname = 'late'\nmemory = 16\nkernel = 'new-kernel'\nallowed = ['beta']\n[[guest.disk]]\nimage = 'disk'\nephemeral = true\noverlay = 2\n";
    fs::write(boards.path("late.toml"), table).unwrap();
    let made = boards.hearth(&["guest", "create", "late.toml", "--json"]);
    let made: Value = serde_json::from_slice(&made.stdout).unwrap();
    assert_eq!(
        (&made["ok"], &made["board"], &made["reason"]),
        (
            &true.into(),
            &"beta".into(),
            &"it had no owner, and this was the best board".into()
        ),
        "{made:#}"
    );
    let status = boards.well();
    let late = named(&status, "guests", "late");
    assert_eq!(
        (&late["phase"], &late["board"]),
        (&"running".into(), &"beta".into())
    );
    assert_eq!(late["memory_mib"], 18);
    let note = "if beta is lost, no other board can run all of its guests";
    assert_eq!(status["notes"], serde_json::json!([note]));
    // Of the same images and by options, on a board that has to fetch them.
    let options = [
        "--name",
        "later",
        "--kernel",
        "new-kernel",
        "--memory",
        "16",
        "--ephemeral",
        "--disk",
        "disk",
        "--stopped",
        "--failover-delay=5",
        "--check=agent",
        "--check-startup=5m",
    ];
    let text = boards.says(0, &[&["guest", "create"], &options[..]].concat());
    assert!(
        text.contains("later is stopped. `hearth guest start later`"),
        "{text}"
    );
    let policy = serde_json::json!({
        "failover_delay_ms": 5_000, "check": "agent",
        "check_startup_s": 300, "check_interval_s": 10, "check_failures": 3,
    });
    assert_eq!(named(&boards.well(), "guests", "later")["policy"], policy);
    assert!(text.contains("it has a `failover_delay` of 5s"), "{text}");
    boards.says(0, &["drain", "beta"]);
    boards.says(0, &["guest", "start", "later", "--wait"]);
    let text = boards.says(3, &[&["guest", "create"], &options[..]].concat());
    assert!(text.contains("there is a guest later already"), "{text}");
    let table = table.replace("memory = 16", "memory = 17");
    fs::write(boards.path("late.toml"), table).unwrap();
    let text = boards.says(1, &["guest", "create", "late.toml"]);
    assert!(text.contains("--> late.toml:3:10"), "{text}");
    let table = "[[guest]]\nname = 'last'\nmemory = 16\nkernel = 'kernel'\nentropy = false\n";
    fs::write(boards.path("last.toml"), table).unwrap();
    let events = boards.says(0, &["events"]);
    assert!(
        events.contains("  late was created (requested by an operator)"),
        "{events}"
    );
    let text = boards.says(0, &["guest", "create", "last.toml"]);
    assert!(text.contains("guest last is created"), "{text}");
}
