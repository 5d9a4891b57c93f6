//! A guest's check on whole boards. The test plays the guest's agent, directly at the board's session.

use cluster_proto::limits::CHECK_SHUTDOWN_S;
use cluster_proto::manifest::{Guest, MachineOptions};
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::state::types::{
    CheckProbe, CheckVerdict, GuestCheck, GuestPolicy, Operation, Protection,
};
use el2_hyp::guest_agent::testing::FakeAgent;
use el2_hyp::guest_agent::{Request, Session};

use super::cluster::Cluster;
use super::protection::ready_standby;
use super::streams::WEB;
use crate::testing::package::guest;

/// A check that one failed probe is enough for.
pub fn strict_check(probe: CheckProbe) -> GuestPolicy {
    let check = GuestCheck {
        probe,
        startup_s: 0,
        interval_s: 1,
        failures: 1,
    };
    GuestPolicy {
        check: Some(check),
        ..GuestPolicy::NONE
    }
}

fn checked(probe: CheckProbe) -> Cluster {
    let machine = MachineOptions {
        has_agent_port: true,
        ..MachineOptions::KERNEL
    };
    let mut lab = Cluster::with_first_board_running(Guest {
        machine,
        ..guest("web")
    });
    lab.execute(Operation::SetPolicy {
        guest: WEB,
        policy: strict_check(probe),
    });
    lab.run_ms(100);
    lab
}

fn with_session(lab: &Cluster, mut action: impl FnMut(&mut Session, u64)) {
    let board = &lab.boards[0];
    board.machine.select();
    board
        .parts
        .guests
        .find(0)
        .unwrap()
        .guest
        .with_agent(&board.core, &mut action);
}

fn verdict(lab: &Cluster) -> CheckVerdict {
    lab.state(1, |it| it.check_status(WEB).unwrap().verdict)
}

#[test]
fn a_silent_agent_restarts_its_guest() {
    let mut lab = checked(CheckProbe::Agent {});
    with_session(&lab, |session, _| session.set_connected(true));
    lab.run_until("the check passes", |lab| {
        with_session(lab, |session, _| FakeAgent::default().serve(session));
        verdict(lab) == CheckVerdict::Passing {}
    });
    // The guest is asked to shut down first, and ignores that.
    lab.run_ms(u64::from(CHECK_SHUTDOWN_S) * 1_000);
    assert_eq!(lab.boots(), 1);
    lab.run_until("it has booted again", |it| it.boots() == 2);
    assert_eq!(lab.state(1, |it| it.check_status(WEB).unwrap().restarts), 1);
}

/// The test guest has no IP stack, so its first probe fails after two seconds.
fn verdict_after(pause: fn(&mut Cluster)) -> CheckVerdict {
    let mut lab = checked(CheckProbe::Tcp { port: 80 });
    pause(&mut lab);
    lab.run_ms(3_000);
    assert_eq!(lab.boots(), 1);
    verdict(&lab)
}

#[test]
fn a_check_that_has_never_passed_is_only_reported() {
    let failure = CheckFailure::NoAddress {};
    assert_eq!(verdict_after(|_| ()), CheckVerdict::Failing { failure });
}

#[test]
fn a_frozen_guest_does_not_fail() {
    let verdict = verdict_after(|lab| {
        lab.boards[0].machine.select();
        lab.boards[0].parts.guests.freeze(0);
    });
    assert_eq!(verdict, CheckVerdict::Pending {});
}

#[test]
fn a_guest_with_frozen_file_systems_does_not_fail() {
    let verdict = verdict_after(|lab| {
        with_session(lab, |session, now_ms| {
            session.set_connected(true);
            session.request(Request::Freeze(7), now_ms);
            FakeAgent::default().serve(session);
        });
    });
    assert_eq!(verdict, CheckVerdict::Pending {});
}

#[test]
fn a_protected_guest_fails_unless_it_waits_for_its_standby() {
    fn protect(lab: &mut Cluster, loss_percent: u32) {
        lab.execute(Operation::Protect {
            guest: WEB,
            wanted: Protection::Memory,
        });
        lab.run_until("it has a standby", |it| ready_standby(it, 0).is_some());
        lab.lose_stream_frames(loss_percent);
    }
    assert_ne!(
        verdict_after(|lab| protect(lab, 0)),
        CheckVerdict::Pending {}
    );
    assert_eq!(
        verdict_after(|lab| protect(lab, 100)),
        CheckVerdict::Pending {}
    );
}
