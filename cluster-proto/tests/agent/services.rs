//! Agents with services and groups: hand-overs, health, timeouts and reports.

use cluster_proto::ids::{BoardId, GroupId, GuestId, GuestSet, Index, ServiceId, Span};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::balancing::{BackendReport, GuestReport, ServiceReport};
use cluster_proto::state::types::{
    Backends, Command, Entry, GroupSpec, HealthCheck, Manager, Operation, Outcome, Protocol,
    RequestId, Service, ServicePort, ServiceSpec, Wanted,
};
use cluster_proto::wire::codec::whole;
use test_kit::{Cluster, create, example_kernel, new_guest};

use super::{WEB, linked, new_cluster};

const WWW: ServiceId = ServiceId(0);
const SERVER: GuestId = GuestId(1);
const GROUP: GroupId = GroupId(0);
const ADDRESS: [u8; 4] = [10, 7, 0, 50];
const SECOND: Span = Span::millis(1_000);

fn www(cluster: &Cluster) -> &Service {
    cluster.state().service(WWW).unwrap()
}

/// Boards that are off count, too: they might only be paused.
fn announcer(cluster: &Cluster) -> Option<usize> {
    let all: Vec<_> = (0..3)
        .filter(|it| cluster.agents[*it].node().announces(WWW, cluster.now))
        .collect();
    assert!(all.len() <= 1, "boards {all:?} announce one address");
    all.first().copied()
}

fn done(cluster: &mut Cluster, operation: Operation) {
    let outcome = cluster.submit(operation);
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
}

fn started(mut cluster: Cluster) -> Cluster {
    cluster.run_until("a guest", Span::millis(5_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    cluster.run(SECOND);
    cluster
}

fn serving(cluster: Cluster) -> Cluster {
    let mut cluster = started(cluster);
    let mut server = new_guest("server", example_kernel().0);
    server.definition.nics = [crate::scene::nic(1)].into();
    done(&mut cluster, create(server));
    let spec = ServiceSpec {
        name: "www".try_into().unwrap(),
        address: ADDRESS,
        mac: [0x06, 0x48, 0x53, 0, 0, 1],
        vlan: None,
        ports: [ServicePort {
            protocol: Protocol::Tcp,
            port: 80,
            guest_port: 80,
        }]
        .into(),
        backends: Backends::Guests {
            guests: GuestSet::of(SERVER),
        },
        sticky: false,
        check: HealthCheck::Tcp { port: 80 },
        manager: Manager::Command,
    };
    done(&mut cluster, Operation::CreateService { spec });
    cluster.run_until("an announcer", SECOND, |cluster| {
        announcer(cluster) == Some(0)
    });
    cluster
}

fn group(size: u8) -> GroupSpec {
    GroupSpec {
        name: "web".try_into().unwrap(),
        min: size,
        max: size,
        busy_percent: 70,
        addresses: None,
        manager: Manager::Command,
    }
}

fn create_group(cluster: &mut Cluster, size: u8) {
    let spec = group(size);
    done(
        cluster,
        Operation::CreateGroup {
            spec,
            original: WEB,
        },
    );
    cluster.run_until("members", Span::millis(3_000), |cluster| {
        cluster.state().ready_members(GROUP).len() == usize::from(size)
    });
}

/// Has the data plane find this of the back end, and waits until the cluster state agrees.
fn check(cluster: &mut Cluster, passes: bool, connections: u32) -> BackendReport {
    let report = BackendReport {
        verdict: Some(passes),
        connections,
        ..BackendReport::default()
    };
    cluster.script.switches.report = Some(report);
    cluster.run_until("the verdict", SECOND, |cluster| {
        www(cluster).healthy.has(SERVER) == passes
    });
    report
}

#[test]
fn an_address_fails_over_within_400_ms_even_from_the_leader() {
    for phase_ms in (0..50).step_by(7) {
        let mut cluster = serving(new_cluster(&[0, 1, 2]));
        cluster.run(Span::millis(phase_ms));
        assert!(cluster.agents[0].node().leads());
        cluster.turn_off(0);
        cluster.run_until("another announcer", Span::millis(400), |cluster| {
            announcer(cluster) == Some(1)
        });
    }
}

#[test]
fn a_drained_board_withdraws_an_address_before_the_next_announces_it() {
    let mut cluster = serving(new_cluster(&[0, 1, 2]));
    for from in 0..2 {
        done(
            &mut cluster,
            Operation::Drain {
                board: BoardId(from as u8),
                on: true,
                downtime: None,
            },
        );
        cluster.run_until("the next announcer", Span::millis(20), |cluster| {
            announcer(cluster) == Some(from + 1)
        });
        assert!(cluster.boards[from].withdrawn.contains(&ADDRESS));
    }
}

#[test]
fn an_address_leaves_a_board_that_is_cut_off_from_the_network() {
    let mut cluster = serving(linked());
    let tenure = cluster.state().tenure(BoardId(0));
    cluster.network.unplugged = Some(0);
    cluster.run_until("another announcer", Span::millis(600), |cluster| {
        announcer(cluster) == Some(1)
    });
    assert_eq!(
        cluster.state().tenure(BoardId(0)),
        tenure,
        "it was not fenced"
    );
}

#[test]
fn draining_ends_with_the_last_connection_or_after_a_minute() {
    let mut cluster = serving(new_cluster(&[0, 1, 2]));
    for (connections, least_ms) in [(0, 900), (3, 58_800)] {
        check(&mut cluster, true, connections);
        check(&mut cluster, false, connections);
        cluster.run(Span::millis(least_ms));
        assert!(www(&cluster).draining.has(SERVER));
        cluster.run_until("the end of draining", Span::millis(1_200), |cluster| {
            www(cluster).draining.is_empty()
        });
    }
}

#[test]
fn a_tool_gets_a_back_ends_report_from_its_board_alone() {
    let mut cluster = serving(new_cluster(&[0, 1, 2]));
    let own = [GuestReport {
        guest: SERVER,
        report: check(&mut cluster, true, 5),
    }];
    let owner = cluster.state().guest(SERVER).unwrap().owner.at();
    for (board, service) in [(0, WWW), (1, WWW), (2, WWW), (owner, ServiceId(200))] {
        cluster.messages.clear();
        // The first request may only open a session.
        for _ in 0..2 {
            cluster.send_message(board, &ServiceMessage::AskService { service });
            cluster.run(Span::millis(50));
        }
        let Ok(ServiceMessage::Service { report, .. }) =
            ServiceMessage::get(&cluster.messages[0].1)
        else {
            panic!("another answer");
        };
        let expected = if (board, service) == (owner, WWW) {
            &own[..]
        } else {
            &[]
        };
        assert_eq!(whole::<ServiceReport>(report).unwrap().backends, expected);
    }
}

#[test]
fn a_roll_without_a_health_check_gives_the_new_member_time_to_boot() {
    let mut cluster = started(new_cluster(&[0, 1, 2]));
    create_group(&mut cluster, 1);
    done(
        &mut cluster,
        Operation::RollGroup {
            group: GROUP,
            all: true,
        },
    );
    cluster.run(Span::millis(9_900));
    assert_eq!(cluster.state().ready_members(GROUP).len(), 2);
    cluster.run_until("the end of the roll", Span::millis(1_500), |cluster| {
        !cluster.state().group(GROUP).unwrap().is_rolling()
    });
}

#[test]
fn crowded_members_migrate_apart_when_a_board_has_room_again() {
    let mut cluster = started(new_cluster(&[0, 1, 2]));
    let home = cluster.owner(WEB).unwrap();
    let others = [1, 2].map(|step| BoardId((home as u8 + step) % 3));
    let drain = |board, on| Operation::Drain {
        board,
        on,
        downtime: None,
    };
    for board in others {
        done(&mut cluster, drain(board, true));
    }
    create_group(&mut cluster, 2);
    done(&mut cluster, Operation::Balance { on: false });
    done(&mut cluster, drain(others[0], false));
    cluster.run(Span::millis(3_000));
    assert!(cluster.boards[home].migrations.is_empty());
    done(&mut cluster, Operation::Balance { on: true });
    cluster.run(Span::millis(3_000));
    assert!(
        cluster.boards[home]
            .migrations
            .values()
            .map(|it| it.to)
            .eq([others[0]])
    );
}

#[test]
fn the_members_of_a_first_cluster_state_start_on_different_boards() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    for state in cluster.specs.iter_mut().map(|it| &mut it.initial_state) {
        state.guests[0].guest.as_mut().unwrap().wanted = Wanted::Stopped;
        let id = RequestId {
            operator: 1,
            request: 1,
        };
        let operation = Operation::CreateGroup {
            spec: group(3),
            original: WEB,
        };
        let (term, command) = (state.term, Command::Operate { id, operation });
        state.apply(Index(1), &Entry { term, command });
        // A first state has no log behind it.
        state.index = Index(0);
    }
    // Boards join in another order each time.
    for _ in 0..8 {
        (0..3).for_each(|board| cluster.boot(board));
        cluster.run_until("members", Span::millis(5_000), |cluster| {
            cluster.state().ready_members(GROUP).len() == 3
        });
        assert!(cluster.boards.iter().all(|it| it.guests.len() == 1));
    }
}
