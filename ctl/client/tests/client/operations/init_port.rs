//! What whole boards do for a container guest: the stream to its init, its check, and its last output.

use std::fs;
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::service::LAST_OUTPUT_BYTES;
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::state::types::{
    CheckProbe, CheckVerdict, GuestCheck, GuestPolicy, Operation, Protection, Reason, Wanted,
};
use hearth_client::guest_agent::{InitPort, last_output};
use hearth_client::{Client, Code, status};
use hearth_init_protocol::stream::{Command, Health, MAX_DATA_BYTES, Reply, Request, Transfer};
use test_boards::Boards;

use super::real_boards::RealBoards;
use super::rig::*;

const APP: GuestId = GuestId(0);
/// All that the boards need to take a guest for a container.
const TABLE: &str = "\
[[guest]]
name = 'app'
memory = 8
kernel = 'count.elf'
initrd = 'seed.img'
agent = true
disk = [{ image = 'settings', serial = 'hearth-container', read_only = true }]
";

/// Uploads the guest's images, which are in no boot package.
fn start() -> (Rig<RealBoards>, Client, InitPort) {
    let rig = Rig::real("");
    let mut client = rig.connect();
    fs::write(rig.path("settings"), r#"{"digest": "sha256:1"}"#).unwrap();
    rig.append(TABLE);
    apply(&mut client, false).unwrap();
    rig.settle();
    let port = InitPort::open(&client.view().unwrap(), APP).unwrap();
    (rig, client, port)
}

#[track_caller]
fn wait(rig: &Rig<RealBoards>, is_reached: impl Fn(&Boards) -> bool) {
    assert!(rig.boards(|it| it.wait(Duration::from_secs(90), is_reached)));
}

#[test]
fn full_messages_outlast_lost_pages_a_migration_and_a_failover() {
    let (rig, client, port) = &mut start();
    let owner = || rig.boards(|it| it.owner("app")).unwrap();
    port.exchange(client, &Request::Start(Command::default()))
        .unwrap();
    let mut offset = 0;
    let mut echo = |times| {
        let started = client.stopwatch();
        for _ in 0..times {
            let input = Vec::from_iter((offset..).map(|it| (it % 251) as u8).take(MAX_DATA_BYTES));
            let transfer = Transfer {
                input_offset: offset,
                stdout_offset: offset,
                input: input.clone(),
                ..Transfer::default()
            };
            let reply = port.exchange(client, &Request::Transfer(transfer)).unwrap();
            assert!(matches!(reply, Reply::Output(it) if it.stdout == input));
            offset += MAX_DATA_BYTES as u64;
        }
        started.elapsed()
    };
    assert!(echo(10) < Duration::from_millis(50), "in virtual time");
    rig.boards(|it| it.lose_tool_frames(20));
    echo(5);
    rig.boards(|it| it.lose_tool_frames(0));

    let first = owner();
    rig.boards(|it| {
        it.submit(Operation::Migrate {
            guest: APP,
            to: None,
            downtime: None,
        })
    });
    echo(50);
    assert_ne!(owner(), first);

    rig.submit(Operation::Protect {
        guest: APP,
        wanted: Protection::Memory,
    });
    let second = owner();
    rig.boards(|it| it.turn_off(second));
    echo(1);
}

#[test]
fn the_guest_outlasts_a_power_cut_and_errors_tell_its_states_apart() {
    let (rig, client, port) = &mut start();
    rig.boards(|it| (0..3).for_each(|board| it.turn_on(board)));
    wait(rig, |it| it.owner("app").is_some());
    assert_fails(
        port.exchange(client, &Request::Start(Command::default())),
        Code::Conflict,
    );
    assert!(rig.boards(|it| it.init.commands.is_empty()));
    let mut state = || port.exchange(client, &Request::State);
    assert!(matches!(state().unwrap(), Reply::State(it) if it.digest == "sha256:1"));
    rig.boards(|it| it.init.is_absent = true);
    assert_fails(state(), Code::Busy);
    rig.want(APP, Wanted::Stopped);
    assert_fails(state(), Code::Conflict);
    rig.submit(Operation::DeleteGuest { guest: APP });
    assert_fails(state(), Code::NotFound);
    client.cancel_token().cancel();
    assert_fails(port.exchange(client, &Request::State), Code::Cancelled);
}

#[test]
fn the_check_follows_the_healthcheck_and_restarts_by_the_power_button() {
    let (rig, client, _) = &mut start();
    let report = |health| rig.boards(|it| it.init.health.insert("app".into(), health));
    let verdict = |boards: &Boards| boards.state(|it| it.check_status(APP).unwrap().verdict);
    report(Health::Starting);
    let check = Some(GuestCheck {
        probe: CheckProbe::Container {},
        startup_s: 0,
        interval_s: 1,
        failures: 1,
    });
    let policy = GuestPolicy {
        check,
        ..GuestPolicy::NONE
    };
    rig.submit(Operation::SetPolicy { guest: APP, policy });
    assert_eq!(rig.boards(|it| verdict(it)), CheckVerdict::Pending {});
    rig.boards(|it| it.init.exits.insert("app".into(), 1));
    wait(rig, |it| it.owner("app").is_none());
    rig.boards(|it| it.init.exits.clear());
    rig.settle();
    assert!(
        rig.runs(APP)
            && status::query(client).unwrap().guests[0]
                .trouble_id
                .is_some()
    );
    report(Health::Unhealthy);
    let failure = CheckFailure::Unhealthy {};
    wait(rig, |it| verdict(it) == CheckVerdict::Failing { failure });
    report(Health::Healthy);
    wait(rig, |it| verdict(it) == CheckVerdict::Passing {});
    report(Health::Unhealthy);
    wait(rig, |it| {
        it.state(|state| state.events.iter().any(|it| it.reason == Reason::ShutDown))
    });
}

#[test]
fn an_ending_container_backs_off_and_its_last_output_stays_until_it_is_deleted() {
    let (rig, client, _) = &mut start();
    let output = |client: &mut Client| {
        let view = client.view().unwrap();
        last_output(client, &view, APP).unwrap()
    };
    assert_eq!(output(client), None);
    rig.boards(|it| {
        it.init.log = vec![b'x'; LAST_OUTPUT_BYTES];
        it.init.exits.insert("app".into(), 3);
    });
    wait(rig, |it| {
        it.state(|state| state.guest(APP).unwrap().failures == 5)
    });
    let epoch = rig.boards(|it| it.state(|state| state.epoch(APP)));
    assert!(
        status::query(client).unwrap().guests[0]
            .trouble_id
            .is_some()
    );
    let ended = output(client).unwrap();
    assert_eq!((ended.epoch, ended.bytes.len()), (epoch, LAST_OUTPUT_BYTES));
    assert!(ended.bytes.ends_with(b"with code 3\r\n"));

    rig.boards(|it| it.init.exits.clear());
    wait(rig, |it| it.owner("app").is_some());
    assert_eq!(output(client).as_ref(), Some(&ended));
    rig.want(APP, Wanted::Stopped);
    assert_eq!(output(client), Some(ended));
    rig.submit(Operation::DeleteGuest { guest: APP });
    assert_eq!(output(client), None);
}
