//! Ordinary requests in the states in which the owner's simulator has seen them fail, on boards with real pools.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::apply::plan_apply;
use hearth_client::volumes::{plan_copies, plan_move};
use hearth_client::{Client, Code, Plan as _, status};
use storage::Kind;
use storage::dataset_info::{Metadata, Role};
use test_boards::Io;

use super::real_boards::{RealBoards, blank_disk};
use super::rig::*;

const DB_TABLE: &str = "\
[[guest]]
name = 'db'
memory = 16
kernel = 'disks'
nic = [{}]
disk = [{ image = 'rows.img', volume = 'data', size = 2, copies = 2, replace_after = 10 }]
";
/// Long enough for `replace_after`, a volunteer's turn and the resync.
const REBUILD: Duration = Duration::from_secs(40);

/// A cluster whose guest `db` has its copies on alpha and beta.
fn start() -> (Rig<RealBoards>, Client) {
    let rig = Rig::real(DB_TABLE);
    let client = rig.connect();
    // The cluster begins to use the newest protocol version when a guest with copies is stopped.
    rig.want(DB, Wanted::Stopped);
    rig.want(DB, Wanted::Running);
    (rig, client)
}

fn troubles(client: &mut Client) -> String {
    status::query(client).unwrap().troubles.join("\n")
}

#[test]
fn a_lost_copy_is_rebuilt_over_an_empty_leftover() {
    let (rig, _) = start();
    rig.boards(|it| {
        let id = it.state(|state| state.volumes().next().unwrap().id);
        let metadata = Metadata::NEW.of_volume(id.0);
        let leftover = Role::Volume("data").properties(Kind::Reserved, 256, &metadata);
        it.edit(GAMMA, move |pool| {
            pool.create(leftover.clone(), None).map(drop)
        });
    });
    rig.boards(|it| {
        it.turn_off(BETA);
        it.sleep(REBUILD);
    });
    assert_eq!(rig.volumes(), ["alpha/data: rows", "gamma/data: rows"]);
}

#[test]
fn a_namesake_with_data_is_left_alone_and_status_says_how_to_go_on() {
    let (rig, mut client) = start();
    rig.boards(|it| {
        it.put(GAMMA, "data", b"mine", 2);
        it.turn_off(BETA);
        it.sleep(REBUILD);
    });
    assert_eq!(rig.volumes(), ["alpha/data: rows", "gamma/data: mine"]);
    let troubles = troubles(&mut client);
    assert!(troubles.contains("`hearth volume move db`"), "{troubles}");
    let plan = plan_move(&mut client, request!("guest": "db")).unwrap();
    assert_eq!(plan.preview().destroys.len(), 1);
}

#[test]
fn a_table_without_a_board_never_gives_its_guest_another_boards_volume() {
    let (rig, mut client) = start();
    rig.power(ALPHA, false);
    rig.boards(|it| it.write("db", 0, b"kept"));
    let request = request!("name": "data", "copies": 1, "wait": "unlimited");
    plan_copies(&mut client, request)
        .unwrap()
        .execute(&mut client)
        .unwrap();
    rig.power(ALPHA, true);
    let client = &mut rig.client();
    let guest = client.view().unwrap().guest_named("db").unwrap();
    // This is the state after the board that the table has implied was removed.
    rig.submit(Operation::DescribeHome {
        guest,
        board: BoardId(GAMMA as u8),
    });
    rig.edit(", copies = 2, replace_after = 10", "");
    assert_eq!(
        plan_apply(client, request!()).unwrap().preview().steps,
        [""; 0]
    );
    rig.edit("memory = 16", "memory = 18");
    apply(client, true).unwrap();
    assert!(
        rig.boards(|it| it.io("db", Io::Read(0, 512)))
            .starts_with(b"kept")
    );
}

#[test]
fn a_new_guest_with_one_copy_passes_over_a_first_board_that_is_off() {
    let (rig, mut client) = start();
    rig.power(ALPHA, false);
    rig.add_guest("mail", "image = 'seed.img', volume = 'store', copies = 1");
    apply(&mut client, false).unwrap();
    rig.settle();
    assert!(rig.boards(|it| it.owner("mail")).is_some());
    assert_eq!(
        plan_apply(&mut client, request!()).unwrap().preview().steps,
        [""; 0]
    );
}

#[test]
fn a_new_guest_passes_over_a_board_that_is_off() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.power(ALPHA, false);
    rig.add_guest("mail", "volume = 'inbox', size = 1, copies = 2");
    apply(client, false).unwrap();
    let volumes = rig.volumes();
    let holders = volumes.iter().filter_map(|it| it.split_once("/inbox:"));
    let holders = Vec::from_iter(holders.map(|it| it.0));
    assert_eq!(holders, ["beta", "gamma"], "{volumes:?}");
}

#[test]
fn a_guest_whose_copies_have_moved_gains_a_volume() {
    let (rig, mut client) = start();
    let request = request!("guest": "db", "to": "gamma", "wait": "unlimited");
    plan_move(&mut client, request)
        .unwrap()
        .execute(&mut client)
        .unwrap();
    rig.boards(|it| it.delete(BETA, "data"));
    rig.edit(
        "replace_after = 10 }",
        "replace_after = 10 }, { volume = 'logs', size = 1, copies = 2 }",
    );
    let client = &mut client;
    apply(client, true).unwrap();
    assert_eq!(client.view().unwrap().state.volumes_of(DB).count(), 2);
}

#[test]
fn a_pending_disk_that_only_the_owner_has_does_not_prevent_a_failover() {
    let (rig, mut client) = start();
    let owner = rig.boards(|it| it.owner("db")).unwrap();
    let other = ALPHA + BETA - owner;
    rig.edit("replace_after = 10", "replace_after = 600");
    apply(&mut client, false).unwrap();
    rig.power(other, false);
    let disk = "{ volume = 'logs', image = 'seed.img', size = 1, copies = 2, replace_after = 600 }";
    rig.edit("= 600 }", &format!("= 600 }}, {disk}"));
    apply(&mut client, false).unwrap();
    rig.power(other, true);
    rig.boards(|it| it.sleep(REBUILD));
    rig.power(owner, false);
    rig.boards(|it| it.sleep(REBUILD));
    assert_eq!(rig.boards(|it| it.owner("db")), Some(other));
    assert!(client.view().unwrap().state.pending(DB).is_some());

    rig.want(DB, Wanted::Stopped);
    rig.want(DB, Wanted::Running);
    assert_eq!(rig.boards(|it| it.owner("db")), Some(other));
    apply(&mut client, true).unwrap();
    assert_eq!(client.view().unwrap().state.volumes_of(DB).count(), 2);
}

#[test]
fn a_pending_disk_that_was_lost_with_a_card_does_not_prevent_a_failover() {
    let (rig, mut client) = start();
    let owner = rig.boards(|it| it.owner("db")).unwrap();
    let other = ALPHA + BETA - owner;
    let disk = "{ volume = 'logs', image = 'seed.img', size = 1, copies = 2, replace_after = 600 }";
    rig.edit("= 10 }", &format!("= 600 }}, {disk}"));
    apply(&mut client, false).unwrap();
    rig.power(other, false);
    rig.boards(|it| it.replace_disk(other, blank_disk()));
    rig.power(other, true);
    rig.boards(|it| it.sleep(REBUILD));
    rig.power(owner, false);
    rig.boards(|it| it.sleep(REBUILD));
    assert_eq!(rig.boards(|it| it.owner("db")), Some(other));
    assert_eq!(client.view().unwrap().state.volumes_of(DB).count(), 1);

    apply(&mut client, true).unwrap();
    assert!(rig.runs(DB));
    assert_eq!(client.view().unwrap().state.volumes_of(DB).count(), 2);
}

#[test]
fn a_stop_does_not_put_a_withdrawn_change_into_effect() {
    for (memory, expected_mib) in [("memory = 16", 16), ("memory = 20", 20)] {
        let (rig, mut client) = start();
        rig.edit("memory = 16", "memory = 18");
        apply(&mut client, false).unwrap();
        rig.edit("memory = 18", &format!("{memory}\nwanted = 'stopped'"));
        apply(&mut client, false).unwrap();
        let view = client.view().unwrap();
        assert!(!view.is_owned(DB) && view.state.pending(DB).is_none());
        assert_eq!(view.state.definition(DB).memory_mib, expected_mib);
    }
}

#[test]
fn a_stopped_guest_neither_gets_nor_loses_a_local_volume_unnoticed() {
    let rig = Rig::real(&DB_TABLE.replace("copies = 2, replace_after = 10", "copies = 1"));
    let client = &mut rig.connect();
    rig.want(DB, Wanted::Stopped);
    rig.power(ALPHA, false);
    rig.edit(
        "copies = 1 }",
        "copies = 1 }, { volume = 'logs', size = 1 }",
    );
    assert_fails(apply(client, false), Code::Unreachable);

    rig.power(ALPHA, true);
    assert_eq!(troubles(client), "");
    rig.boards(|it| it.delete(ALPHA, "data"));
    rig.settle();
    let troubles = troubles(client);
    assert!(
        troubles.contains("its volumes are missing on alpha"),
        "{troubles}"
    );
}

/// The volume's generation is far above that of the guest which gains it.
#[test]
fn a_guest_gains_a_much_used_volume_in_a_power_cut() {
    let (rig, mut client) = start();
    let logger = "[[guest]]\nname = 'logger'\nmemory = 16\nkernel = 'disks'\nallowed = ['alpha', 'beta']\nnic = [{}]\n\
                  disk = [{ volume = 'logs', size = 1, copies = 2 }]\n";
    rig.append(logger);
    apply(&mut client, false).unwrap();
    for _ in 0..40 {
        rig.boards(|it| it.sleep(Duration::from_secs(6)));
        rig.boards(|it| it.write("logger", 0, b"last"));
    }
    rig.edit(logger, "");
    rig.edit(
        "= 10 }",
        "= 10 }, { volume = 'logs', copies = 2, replace_after = 10 }",
    );
    apply(&mut client, false).unwrap();
    rig.boards(|it| it.write("db", 0, b"mine"));
    rig.boards(|it| (ALPHA..=GAMMA).for_each(|board| it.turn_off(board)));
    rig.boards(|it| (ALPHA..=GAMMA).for_each(|board| it.turn_on(board)));
    rig.boards(|it| it.sleep(REBUILD));

    let state = rig.client().view().unwrap().state;
    assert_eq!(
        (state.volumes_of(DB).count(), state.in_sync(DB).len()),
        (2, 2)
    );
    assert!(state.replicas(DB).unwrap().generation > 512);
    assert!(rig.runs(DB) && rig.has("alpha/logs: last") && rig.has("beta/data: mine"));
}
