//! Changes the cluster's key while a board is away, on boards with the real agent.

use std::fs;

use hearth_client::boards::key;
use hearth_client::restore::plan_restore;
use hearth_client::save::plan_save;
use hearth_client::{Client, Code, Plan as _};
use test_boards::Io;

use super::real_boards::{GUESTS, RealBoards};
use super::rig::*;

/// A cluster whose alpha and beta have a new key. Gamma is off, and has only the former one.
fn rotated_without_gamma() -> Rig<RealBoards> {
    let rig = Rig::real(GUESTS);
    key::renew(rig.connect().config()).unwrap();
    for board in [ALPHA, BETA] {
        pack_board(
            &rig.path("cluster.toml"),
            BOARDS[board],
            &rig.path("boot.cpio"),
        )
        .unwrap();
        let package = fs::read(rig.path("boot.cpio")).unwrap();
        rig.boards(|it| it.replace_package(board, package));
        rig.power(board, true);
    }
    rig.power(GAMMA, false);
    rig
}

fn save_and_restore(rig: &Rig<RealBoards>, client: &mut Client) {
    let file = rig.path("db.hearth");
    rig.boards(|it| it.write("db", 0, b"then"));
    let plan = plan_save(client, request!("guest": "db", "file": file)).unwrap();
    plan.execute(client).unwrap();
    rig.boards(|it| it.write("db", 0, b"next"));
    let plan = plan_restore(client, request!("guest": "db", "file": file, "force": true)).unwrap();
    plan.execute(client).unwrap();
    assert!(
        rig.boards(|it| it.io("db", Io::Read(0, 512)))
            .starts_with(b"then")
    );
}

#[test]
fn a_guest_is_saved_and_restored_while_a_board_lacks_the_new_key() {
    let rig = rotated_without_gamma();
    save_and_restore(&rig, &mut rig.client());
}

#[test]
fn a_renewal_that_was_cut_short_retires_no_key() {
    let rig = Rig::real(GUESTS);
    rig.connect();
    fs::copy(rig.path("cluster.key"), rig.path("cluster.key.former")).unwrap();
    let client = &mut rig.client();
    key::plan_finish(client, false)
        .unwrap()
        .execute(client)
        .unwrap();
    assert!(!rig.path("cluster.key.former").exists());
    assert_eq!(client.view().unwrap().state.retired_key, None);
}

#[test]
fn the_former_key_opens_nothing_once_it_is_retired_without_a_board() {
    let rig = rotated_without_gamma();
    let (current, former) = (rig.path("cluster.key"), rig.path("cluster.key.former"));
    let stolen = fs::read(former).unwrap();
    let client = &mut rig.client();
    key::plan_finish(client, true)
        .unwrap()
        .execute(client)
        .unwrap();
    // Its package still has the former key.
    rig.power(ALPHA, true);
    rig.fake.sleep(std::time::Duration::from_secs(20));
    save_and_restore(&rig, &mut rig.client());

    fs::write(current, stolen).unwrap();
    assert_eq!(
        rig.client().view().err().map(|it| it.code),
        Some(Code::Unreachable)
    );
}
