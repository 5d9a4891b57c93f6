//! The client inside a guest of its own cluster, on whole boards.

use std::fs;
use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Operation, Protection};
use hearth_client::{Client, Plan as _, volumes};
use test_boards::TOOL_KERNEL;

use super::real_boards::RealBoards;
use super::rig::*;

const SERVER: GuestId = GuestId(0);
const GRANT: Operation = Operation::GrantAccess {
    guest: Some(SERVER),
};

/// Adds the guest, and moves the client into it.
fn enter_guest(rig: &Rig<RealBoards>) -> Client {
    let mut client = rig.connect();
    fs::write(rig.path("tool"), TOOL_KERNEL).unwrap();
    rig.append("[[guest]]\nname = 'server'\nmemory = 8\nkernel = 'tool'\nnic = [{ mac = '02:00:00:00:01:03' }]\n");
    apply(&mut client, false).unwrap();
    rig.settle();
    assert!(rig.runs(SERVER));
    rig.boards(|it| it.is_tool_in_guest = true);
    client
}

fn reachable_boards(client: &mut Client) -> usize {
    (0..3)
        .filter_map(|it| client.peers(BoardId(it)).unwrap())
        .count()
}

#[test]
fn the_grant_follows_its_guest_until_it_is_revoked() {
    let rig = Rig::real("");
    let client = &mut enter_guest(&rig);
    let owner = || rig.boards(|it| it.owner("server")).unwrap();
    assert_eq!(reachable_boards(client), 0);
    rig.submit(GRANT);
    assert_eq!(reachable_boards(client), 3);

    let first = owner();
    client
        .propose(Operation::Migrate {
            guest: SERVER,
            to: None,
            downtime: None,
        })
        .unwrap();
    rig.settle();
    assert_ne!(owner(), first);
    assert_eq!(reachable_boards(client), 3);

    rig.submit(Operation::Protect {
        guest: SERVER,
        wanted: Protection::Memory,
    });
    assert_eq!(reachable_boards(client), 3);
    rig.power(owner(), false);
    assert_eq!(reachable_boards(client), 2);

    rig.submit(Operation::GrantAccess { guest: None });
    assert_eq!(reachable_boards(client), 0);
}

#[test]
fn the_guest_streams_to_and_from_its_only_board_after_a_power_cut() {
    let configuration = "cluster = { name = 'home', standalone = false, encrypt = true }\n\
                         board = [{ name = 'alpha', address = '10.7.0.1/24' }]\n";
    let rig = Rig::real_from(configuration, &["alpha"]);
    let mut outside = enter_guest(&rig);
    rig.boards(|it| it.is_tool_in_guest = false);
    outside.propose(GRANT).unwrap();
    rig.boards(|it| {
        it.turn_on(ALPHA);
        assert!(it.wait(Duration::from_secs(60), |it| it.owner("server").is_some()));
        it.is_tool_in_guest = true;
    });

    let client = &mut rig.client();
    let contents = Vec::from_iter((0..MIB).map(|it| (it % 251) as u8));
    fs::write(rig.path("in"), &contents).unwrap();
    let plan = volumes::plan_create(
        client,
        request!("name": "new", "image": rig.path("in"), "boards": ["alpha"]),
    );
    plan.unwrap().execute(client).unwrap();
    let plan = volumes::plan_export(client, request!("name": "new", "file": rig.path("out")));
    plan.unwrap().execute(client).unwrap();
    assert!(fs::read(rig.path("out")).unwrap() == contents);

    // The client looks for a board by multicast if it does not answer at its address.
    rig.edit("10.7.0.1/", "10.7.0.9/");
    assert!(rig.client().view().unwrap().report(BoardId(0)).is_some());
}
