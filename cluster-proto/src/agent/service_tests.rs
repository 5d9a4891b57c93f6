//! Agents with services and groups: hand-overs, health, timeouts and reports.

use std::vec::Vec;

use super::lab::{B, D, G, Lab};
use crate::ids::{BoardId, GroupId, GuestId, GuestSet, Micros, ServiceId, Span};
use crate::service::ServiceMessage;
use crate::service::balancing::{BackendReport, GuestReport, ServiceReport};
use crate::state::ClusterState;
use crate::state::types::{
    Backends, Denied, GroupSpec, GuestSpec, HealthCheck, Manager, Operation, Outcome, Protocol,
    Service, ServicePort, ServiceSpec, Template, Wanted,
};
use crate::wire::codec::whole;

const WWW: ServiceId = ServiceId(0);
const SERVER: GuestId = GuestId(1);
const GROUP: GroupId = GroupId(0);
const ADDRESS: [u8; 4] = [10, 7, 0, 50];
const SECOND: Span = Span::millis(1_000);

fn alive(lab: &Lab) -> impl Iterator<Item = usize> {
    (0..3).filter(|board| !lab.off.contains(board))
}

fn state(lab: &Lab) -> &ClusterState<B, G, D> {
    let all = alive(lab).map(|board| lab.agents[board].node().cluster_state());
    all.max_by_key(|it| it.index).unwrap()
}

fn www(lab: &Lab) -> &Service {
    state(lab).service(WWW).unwrap()
}

/// Boards that are off count, too: they might only be paused.
fn announcer(lab: &Lab) -> Option<usize> {
    let all: Vec<_> = (0..3)
        .filter(|it| lab.agents[*it].node().announces(WWW, Micros(lab.now)))
        .collect();
    assert!(all.len() <= 1, "boards {all:?} announce one address");
    all.first().copied()
}

fn done(lab: &mut Lab, operation: Operation) {
    let outcome = lab.order(operation);
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
}

fn started(mut lab: Lab) -> Lab {
    lab.until("a guest", Span::millis(5_000), |lab| lab.owner().is_some());
    lab.run(SECOND);
    lab
}

fn serving(lab: Lab) -> Lab {
    let mut lab = started(lab);
    let spec = GuestSpec {
        name: "server".try_into().unwrap(),
        mac: [2, 0, 0, 0, 0, 1],
        ..state(&lab).guest(GuestId(0)).unwrap().spec.clone()
    };
    done(&mut lab, Operation::CreateGuest { spec });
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
    done(&mut lab, Operation::CreateService { spec });
    lab.until("an announcer", SECOND, |lab| announcer(lab) == Some(0));
    lab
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

fn create_group(lab: &mut Lab, size: u8) {
    let spec = group(size);
    done(
        lab,
        Operation::CreateGroup {
            spec,
            template: Template::Copy { guest: GuestId(0) },
        },
    );
    lab.until("members", Span::millis(3_000), |lab| {
        state(lab).ready_members(GROUP).len() == size.into()
    });
}

/// Has the data plane find this of the back end, and waits until the cluster state agrees.
fn check(lab: &mut Lab, passes: bool, connections: u32) -> BackendReport {
    let report = BackendReport {
        verdict: Some(passes),
        connections,
        ..BackendReport::default()
    };
    lab.bodies
        .iter_mut()
        .for_each(|body| body.backend = Some(report));
    lab.until("the verdict", SECOND, |lab| {
        www(lab).healthy.has(SERVER) == passes
    });
    report
}

#[test]
fn an_address_fails_over_within_400_ms_even_from_the_leader() {
    for phase_ms in (0..50).step_by(7) {
        let mut lab = serving(Lab::new(&[0, 1, 2]));
        lab.run(Span::millis(phase_ms));
        assert!(lab.agents[0].node().leads());
        lab.turn_off(0);
        lab.until("another announcer", Span::millis(400), |lab| {
            announcer(lab) == Some(1)
        });
    }
}

#[test]
fn a_drained_board_withdraws_an_address_before_the_next_announces_it() {
    let mut lab = serving(Lab::new(&[0, 1, 2]));
    for from in 0..2 {
        done(
            &mut lab,
            Operation::Drain {
                board: BoardId(from as u8),
                on: true,
                downtime: None,
            },
        );
        lab.until("the next announcer", Span::millis(20), |lab| {
            announcer(lab) == Some(from + 1)
        });
        assert!(lab.bodies[from].withdrawn.contains(&ADDRESS));
    }
}

#[test]
fn an_address_leaves_a_board_that_is_cut_off_from_the_network() {
    let mut lab = serving(super::tests::linked());
    let tenure = state(&lab).tenure(BoardId(0));
    lab.cut_off = Some(0);
    lab.until("another announcer", Span::millis(600), |lab| {
        announcer(lab) == Some(1)
    });
    assert_eq!(state(&lab).tenure(BoardId(0)), tenure, "it was not fenced");
}

#[test]
fn draining_ends_with_the_last_connection_or_after_a_minute() {
    let mut lab = serving(Lab::new(&[0, 1, 2]));
    for (connections, least_ms) in [(0, 900), (3, 58_800)] {
        check(&mut lab, true, connections);
        check(&mut lab, false, connections);
        lab.run(Span::millis(least_ms));
        assert!(www(&lab).draining.has(SERVER));
        lab.until("the end of draining", Span::millis(1_200), |lab| {
            www(lab).draining.is_empty()
        });
    }
}

#[test]
fn a_tool_gets_a_back_ends_report_from_its_board_alone() {
    let mut lab = serving(Lab::new(&[0, 1, 2]));
    let own = [GuestReport {
        guest: SERVER,
        report: check(&mut lab, true, 5),
    }];
    let owner = state(&lab).guest(SERVER).unwrap().owner.at();
    for (board, service) in [(0, WWW), (1, WWW), (2, WWW), (owner, ServiceId(200))] {
        lab.messages.clear();
        // The first request may only open a session.
        for _ in 0..2 {
            lab.post(board, &ServiceMessage::AskService { service });
            lab.run(Span::millis(50));
        }
        let Ok(ServiceMessage::Service { report, .. }) = ServiceMessage::get(&lab.messages[0].1)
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
fn version_7_is_refused_while_a_boards_version_is_unknown() {
    let mut lab = started(Lab::new(&[0, 1, 2]));
    let board = BoardId(3);
    done(
        &mut lab,
        Operation::Admit {
            board,
            name: "off".try_into().unwrap(),
            witness: false,
            edition: 1,
        },
    );
    let operation = Operation::PreferApart {
        guest: GuestId(0),
        set: 1,
    };
    assert_eq!(
        lab.order(operation.clone()),
        Outcome::Refused {
            why: Denied::OldRelease
        }
    );
    assert_eq!(state(&lab).terms.version, 6);
    done(&mut lab, Operation::Dismiss { board });
    done(&mut lab, operation);
}

#[test]
fn a_roll_without_a_health_check_gives_the_new_member_time_to_boot() {
    let mut lab = started(Lab::new(&[0, 1, 2]));
    create_group(&mut lab, 1);
    done(
        &mut lab,
        Operation::RollGroup {
            group: GROUP,
            all: true,
        },
    );
    lab.run(Span::millis(9_900));
    assert_eq!(state(&lab).ready_members(GROUP).len(), 2);
    lab.until("the end of the roll", Span::millis(1_500), |lab| {
        !state(lab).group(GROUP).unwrap().is_rolling()
    });
}

#[test]
fn crowded_members_migrate_apart_when_a_board_has_room_again() {
    let mut lab = started(Lab::new(&[0, 1, 2]));
    let home = lab.owner().unwrap();
    let others = [1, 2].map(|step| BoardId((home as u8 + step) % 3));
    let drain = |board, on| Operation::Drain {
        board,
        on,
        downtime: None,
    };
    for board in others {
        done(&mut lab, drain(board, true));
    }
    create_group(&mut lab, 2);
    done(&mut lab, Operation::Balance { on: false });
    done(&mut lab, drain(others[0], false));
    lab.run(Span::millis(3_000));
    assert!(lab.bodies[home].moves.is_empty());
    done(&mut lab, Operation::Balance { on: true });
    lab.run(Span::millis(3_000));
    assert!(
        lab.bodies[home]
            .moves
            .values()
            .map(|it| it.2)
            .eq([others[0]])
    );
}

#[test]
fn the_members_of_a_first_cluster_state_start_on_different_boards() {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.configure = |state| {
        state.guests[0].guest.as_mut().unwrap().wanted = Wanted::Stopped;
        state
            .create_group(&group(3), Template::Adopt { guest: GuestId(0) })
            .unwrap();
    };
    // Boards join in another order each time.
    for _ in 0..8 {
        (0..3).for_each(|board| lab.boot(board, &[0, 1, 2]));
        lab.until("members", Span::millis(5_000), |lab| {
            state(lab).ready_members(GROUP).len() == 3
        });
        assert!(lab.bodies.iter().all(|it| it.copies.len() == 1));
    }
}
