//! A description that is carried out on a cluster that runs.

mod services;

use std::fs;

use super::boards::Boards;
use super::{NAMES, THREE, named};

#[test]
fn a_description_is_carried_out_and_an_older_one_is_not() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    let configuration = boards.path("cluster.toml");
    let same = boards.says(0, &["apply"]);
    assert!(same.contains("matches its configuration"), "{same}");
    let before = fs::read_to_string(&configuration).unwrap();
    let lock = fs::read_to_string(boards.path("cluster.lock")).unwrap();

    let after = before.replace(
        "name = 'web'",
        "name = 'shop'\nwas = 'web'\npriority = 7\nstay = true",
    );
    let mail = "\n[[guest]]\nname = 'mail'\nmemory = 16\nkernel = 'kernel'\nentropy = false\nstay = true\n";
    fs::write(&configuration, after + mail).unwrap();
    let asked = boards.says(3, &["apply"]);
    assert!(asked.contains("--yes carries it out"), "{asked}");
    let shown = boards.says(0, &["apply", "--dry-run"]);
    assert!(
        shown.contains("guest web: is called shop; priority 100 -> 7; stay false -> true"),
        "{shown}"
    );
    assert!(shown.contains("guest mail is new"), "{shown}");
    boards.says(0, &["apply", "--yes", "--restart"]);
    let status = boards.well();
    assert_eq!(named(&status, "guests", "shop")["priority"], 7);
    assert_eq!(named(&status, "guests", "mail")["phase"], "running");
    for guest in ["shop", "mail"] {
        let why = boards.says(0, &["why", guest]);
        assert!(
            why.contains("it stays on its board even if that is overloaded"),
            "{why}"
        );
    }
    let again = boards.says(0, &["apply", "--dry-run"]);
    assert!(again.contains("matches its configuration"), "{again}");

    // Somebody has an older copy of both files.
    fs::write(&configuration, before).unwrap();
    fs::write(boards.path("cluster.lock"), lock).unwrap();
    let refused = boards.says(3, &["apply", "--yes"]);
    assert!(refused.contains("was applied already"), "{refused}");
}

#[test]
fn a_guest_that_fits_no_board_is_not_stopped_for_it() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    let configuration = boards.path("cluster.toml");
    let text = fs::read_to_string(&configuration).unwrap();
    let large = text.replace("memory = 64", "memory = 60000");
    assert_ne!(large, text);
    fs::write(&configuration, large).unwrap();
    let refused = boards.says(3, &["apply", "--yes", "--restart"]);
    assert!(refused.contains("Nothing was changed"), "{refused}");
    boards.well();
}

#[test]
fn why_no_board_can_start_a_guest_is_told() {
    const WHY: &str = "the kernel wants pages of 16 KiB, which this core has not";
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    boards.start_nothing(Some(WHY));
    let configuration = boards.path("cluster.toml");
    let text = fs::read_to_string(&configuration).unwrap();
    fs::write(&configuration, text.replace("memory = 64", "memory = 66")).unwrap();
    let applied = boards.says(3, &["apply", "--yes", "--restart"]);
    assert!(applied.contains(&format!("(alpha: {WHY})")), "{applied}");
    let why = boards.says(0, &["why", "web"]);
    assert!(
        why.contains(&format!("beta could not start it: {WHY}")),
        "{why}"
    );
    boards.start_nothing(None);
    boards.well();
    let why = boards.says(0, &["why", "web"]);
    assert!(!why.contains("could not start it"), "{why}");
}
