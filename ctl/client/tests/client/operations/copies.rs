//! Guests get their copies, or the operator is told, while a board is off or full or the guest is stopped.

use std::time::Duration;

use cluster_proto::state::types::Wanted;
use hearth_client::{Client, Code, status};

use super::real_boards::{GUESTS, RealBoards, blank_disk};
use super::rig::*;

fn troubles(client: &mut Client) -> String {
    status::query(client).unwrap().troubles.join("\n")
}

fn copies(rig: &Rig<RealBoards>, volume: &str) -> Vec<String> {
    let mut all = rig.volumes();
    all.retain(|it| it.contains(&format!("/{volume}:")));
    all
}

fn replace_card(rig: &Rig<RealBoards>, board: usize) {
    rig.boards(|it| it.replace_disk(board, blank_disk()));
    rig.power(board, true);
}

/// Lets time pass until the cluster is well, and returns the troubles that it had at first.
fn recover(client: &mut Client) -> String {
    let (first, deadline) = (troubles(client), client.deadline(Duration::from_secs(90)));
    while !troubles(client).is_empty() {
        assert!(!deadline.has_passed(), "{}", troubles(client));
        client.sleep(Duration::from_secs(2));
    }
    first
}

#[test]
fn replacing_the_cards_one_at_a_time_keeps_the_data_of_a_stopped_guest() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    rig.boards(|it| it.write("db", 0, &b"late".repeat(128)));
    rig.want(DB, Wanted::Stopped);
    for board in [BETA, ALPHA] {
        replace_card(&rig, board);
        recover(client);
        assert_eq!(
            copies(&rig, "data"),
            ["alpha/data: late", "beta/data: late"]
        );
    }
    assert!(!rig.runs(DB));
}

#[test]
fn a_guest_that_has_never_run_keeps_its_data_when_its_first_card_is_replaced() {
    let rig = Rig::real(&GUESTS.replace("memory = 16", "memory = 16\nwanted = 'stopped'"));
    let client = &mut rig.connect();
    recover(client);
    replace_card(&rig, ALPHA);
    recover(client);
    assert_eq!(
        copies(&rig, "data"),
        ["alpha/data: rows", "beta/data: rows"]
    );
}

#[test]
fn a_stopped_guest_gets_a_disk_and_starts_while_one_of_its_boards_is_off() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    rig.want(DB, Wanted::Stopped);
    rig.power(BETA, false);
    rig.edit(
        "copies = 2 }",
        "copies = 2 }, { image = 'seed.img', volume = 'more', copies = 2 }",
    );
    apply(client, false).unwrap();
    rig.want(DB, Wanted::Running);
    rig.boards(|it| it.write("db", 0, &b"late".repeat(128)));
    rig.power(BETA, true);
    recover(client);
    assert_eq!(
        copies(&rig, "more"),
        ["alpha/more: mail", "beta/more: mail"]
    );
    assert_eq!(
        copies(&rig, "data"),
        ["alpha/data: late", "beta/data: late"]
    );
}

#[test]
fn a_second_copy_in_the_file_has_the_writes_that_came_before_the_next_start() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    rig.edit("'store', copies = 1", "'store', copies = 2");
    apply(client, false).unwrap();
    let pending = apply(client, false).unwrap().changes;
    assert!(
        pending
            .iter()
            .all(|it| it.name == "files" && it.at_next_start),
        "{pending:?}"
    );
    rig.boards(|it| it.write("files", 0, &b"late".repeat(128)));
    rig.want(FILES, Wanted::Stopped);
    assert!(recover(client).contains("guest files: "));
    let copies = copies(&rig, "store");
    assert!(
        copies.len() == 2 && copies.iter().all(|it| it.ends_with("late")),
        "{copies:?}"
    );
}

#[test]
fn a_pending_second_copy_never_stands_in_for_the_lost_first_one() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    rig.edit("'store', copies = 1", "'store', copies = 2");
    apply(client, false).unwrap();
    replace_card(&rig, GAMMA);
    assert_eq!(apply(client, false).unwrap().lost_volumes, ["store"]);
    assert!(!rig.runs(FILES));
}

#[test]
fn a_pending_number_of_copies_can_be_changed_again() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    rig.edit("'store', copies = 1", "'store', copies = 2");
    apply(client, false).unwrap();
    rig.edit("'store', copies = 2", "'store', copies = 3");
    apply(client, true).unwrap();
    rig.connect();
    assert_eq!(
        copies(&rig, "store"),
        BOARDS.map(|it| format!("{it}/store: mail"))
    );
    assert_eq!(apply(client, false).unwrap().changes, []);
}

#[test]
fn more_copies_than_boards_answer_are_refused_before_the_guest_depends_on_them() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    rig.power(BETA, false);
    rig.edit("'store', copies = 1", "'store', copies = 3");
    assert_fails(apply(client, true), Code::Unreachable);
    assert!(rig.runs(FILES));
}

#[test]
fn one_apply_gives_a_guest_that_has_never_run_its_third_copy() {
    let rig = Rig::real(&GUESTS.replace("memory = 16", "memory = 16\nwanted = 'stopped'"));
    let client = &mut rig.connect();
    rig.edit("copies = 2", "copies = 3");
    apply(client, false).unwrap();
    assert_eq!(
        copies(&rig, "data"),
        BOARDS.map(|it| format!("{it}/data: rows"))
    );
}

#[test]
fn a_new_guest_gets_its_copies_on_the_boards_that_are_on() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    rig.power(ALPHA, false);
    rig.add_guest("db", "image = 'seed.img', volume = 'data', copies = 2");
    apply(client, false).unwrap();
    assert_eq!(
        copies(&rig, "data"),
        ["beta/data: mail", "gamma/data: mail"]
    );
    assert!(rig.runs(DB));
    rig.power(ALPHA, true);
    assert_eq!(apply(client, false).unwrap().changes, []);
}

#[test]
fn new_guests_avoid_a_full_pool_unless_they_name_its_board() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    rig.boards(|it| it.fill(ALPHA, 1));
    rig.add_guest(
        "db",
        "image = 'seed.img', volume = 'data', size = 4, copies = 2",
    );
    rig.add_guest(
        "files",
        "image = 'seed.img', volume = 'store', size = 4, copies = 1",
    );
    apply(client, false).unwrap();
    assert_eq!(
        copies(&rig, "data"),
        ["beta/data: mail", "gamma/data: mail"]
    );
    assert_eq!(copies(&rig, "store"), ["beta/store: mail"]);
    assert!(rig.runs(DB) && rig.runs(FILES));
    assert_eq!(apply(client, false).unwrap().changes, []);

    rig.append(&(guest_table("named", "volume = 'more', size = 4") + "board = 'alpha'\n"));
    assert_fails(apply(client, false), Code::NoSpace);
}

#[test]
fn no_volume_is_created_on_a_new_card_while_a_usb_disk_has_a_pool() {
    let rig = Rig::real(GUESTS);
    rig.boards(|it| it.plug(GAMMA, &[&blank_disk()]));
    rig.settle();
    let client = &mut rig.client();
    let refusal = apply(client, false).unwrap_err();
    assert!(
        refusal
            .message
            .contains("`hearth board use-disk gamma usb1 --adopt`"),
        "{refusal}"
    );
    assert_eq!(rig.volumes(), [""; 0]);
    rig.boards(|it| it.plug(GAMMA, &[]));
    apply(client, false).unwrap();
    assert!(rig.has("gamma/store: mail"));
}

#[test]
fn a_cluster_without_a_leader_is_not_said_to_match_its_configuration() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    rig.power(BETA, false);
    rig.power(GAMMA, false);
    assert_fails(apply(client, false), Code::NoLeader);
}
