//! When a failing check restarts a guest, alone and in a group.

use cluster_proto::limits::{CHECK_SHUTDOWN_S, SHUTDOWN_GRACE_S};
use cluster_proto::service::balancing::CheckFailure;

use super::snapshots::{pages, read};
use super::*;

const PASSED: CheckReport = CheckReport::Passed {};
const FAILED: CheckReport = CheckReport::Failed {
    failure: CheckFailure::Timeout {},
};

impl Cluster {
    fn set_check(&mut self, guest: GuestId, port: u16) {
        let check = Some(GuestCheck::new(CheckProbe::Tcp { port }));
        let policy = GuestPolicy {
            check,
            ..GuestPolicy::NONE
        };
        self.done(Operation::SetPolicy { guest, policy });
    }

    fn check_change(&self, guest: GuestId, report: CheckReport) -> ServiceChange {
        let (epoch, revision) = (
            self.0.epoch(guest),
            self.0.check_status(guest).unwrap().revision,
        );
        ServiceChange::Check {
            guest,
            epoch,
            revision,
            report,
        }
    }

    fn check(&mut self, guest: GuestId, report: CheckReport) {
        self.change(self.check_change(guest, report));
    }

    /// Reports a failure and asks for a restart. Returns what has prevented it.
    #[track_caller]
    fn fail(&mut self, guest: GuestId) -> Option<RestartObstacle> {
        self.check(guest, FAILED);
        let obstacle = self.0.restart_obstacle(guest);
        self.check(guest, CheckReport::Restart {});
        assert_eq!(
            self.0.is_live(guest) && self.0.forced_shutdown(guest).is_none(),
            obstacle.is_some()
        );
        obstacle
    }
}

fn checked_guest() -> (Cluster, GuestId) {
    let mut cluster = Cluster::without_guests();
    let app = cluster.running("app", 64, BOARDS[0]);
    cluster.set_check(app, 80);
    (cluster, app)
}

fn checked_group(size: u8) -> (Cluster, Vec<GuestId>) {
    let mut cluster = Cluster::with_group(group(size, 8), 64);
    cluster.set_check(cluster.web().template, 80);
    let members = Vec::from_iter(cluster.web().members.iter());
    members.iter().for_each(|it| cluster.check(*it, PASSED));
    (cluster, members)
}

#[test]
fn only_a_check_that_has_passed_restarts_its_guest() {
    let (mut cluster, app) = checked_guest();
    assert_eq!(cluster.fail(app), Some(RestartObstacle::NeverPassed));
    cluster.check(app, PASSED);
    for restarts in 1..=2 {
        assert_eq!(cluster.fail(app), None);
        cluster.settle();
        assert_eq!(cluster.0.check_status(app).unwrap().restarts, restarts);
    }
    let late = cluster.check_change(app, PASSED);
    cluster.set_check(app, 81);
    cluster.change(late);
    assert_eq!(cluster.fail(app), Some(RestartObstacle::NeverPassed));
}

#[test]
fn a_guest_that_lacks_its_gateway_or_shuts_down_is_not_restarted() {
    let (mut cluster, app) = checked_guest();
    cluster.check(app, PASSED);
    cluster.check(
        app,
        CheckReport::Failed {
            failure: CheckFailure::NoRoute {},
        },
    );
    assert_eq!(
        cluster.0.restart_obstacle(app),
        Some(RestartObstacle::NoRoute)
    );
    cluster.done(Operation::Shutdown {
        guest: app,
        then: PowerOffAction::Stop,
        timeout_s: 60,
        force: false,
    });
    assert_eq!(cluster.fail(app), Some(RestartObstacle::Busy));
    cluster.end(app);
    assert_eq!(
        cluster.0.check_status(app).unwrap().verdict,
        CheckVerdict::Pending {}
    );
}

#[test]
fn members_restart_one_at_a_time_and_stay_in_their_group() {
    let (mut cluster, members) = checked_group(4);
    assert_eq!(cluster.fail(members[0]), None);
    cluster.settle();
    assert_eq!(
        cluster.fail(members[1]),
        Some(RestartObstacle::OtherMember(members[0]))
    );
    cluster.check(members[0], PASSED);
    assert_eq!(cluster.fail(members[1]), None);
    cluster.settle();
    assert!(cluster.0.ready_members(WEB).iter().eq(members));
    assert!(
        cluster
            .0
            .events
            .iter()
            .all(|it| it.what != EventKind::MemberRemoved)
    );
}

#[test]
fn no_member_restarts_while_most_fail() {
    for (size, failing, is_held) in [
        (1, 1, false),
        (2, 1, false),
        (2, 2, true),
        (3, 2, true),
        (4, 2, false),
    ] {
        let (mut cluster, members) = checked_group(size);
        members[..failing]
            .iter()
            .for_each(|it| cluster.check(*it, FAILED));
        assert_eq!(
            cluster.fail(members[0]),
            is_held.then_some(RestartObstacle::MostMembersFail)
        );
    }
}

#[test]
fn a_guest_with_firmware_is_shut_down_first() {
    let (mut cluster, app) = checked_guest();
    cluster.0.definition_mut(app).unwrap().machine = MachineOptions::uefi([1; 16]);
    cluster.check(app, PASSED);
    assert_eq!(cluster.fail(app), None);
    cluster.check(app, PASSED);
    assert_eq!(
        cluster.0.check_status(app).unwrap().verdict,
        CheckVerdict::Restarting {}
    );
    assert_eq!(cluster.0.shutdown(app).unwrap().timeout_s, CHECK_SHUTDOWN_S);
    let copy = read::<16>(&pages(&cluster)).unwrap();
    assert_eq!(copy.check_status(app), cluster.0.check_status(app));
}

#[test]
fn a_member_that_crashes_after_its_restart_does_not_hold_up_the_others() {
    let (mut cluster, members) = checked_group(4);
    assert_eq!(cluster.fail(members[0]), None);
    cluster.settle();
    cluster.end(members[0]);
    assert_eq!(cluster.fail(members[1]), None);
}

#[test]
fn a_member_that_waits_for_its_fenced_board_does_not_hold_up_the_others() {
    let (mut cluster, members) = checked_group(4);
    let guest = cluster.web().template;
    let policy = GuestPolicy {
        failover_delay_ms: 10_000,
        ..cluster.0.guest_policy(guest).clone()
    };
    cluster.done(Operation::SetPolicy { guest, policy });
    assert_eq!(cluster.fail(members[0]), None);
    cluster.settle();
    let owner = |id| cluster.0.guest(id).unwrap().owner;
    let board = owner(members[0]);
    let other = *members.iter().find(|it| owner(**it) != board).unwrap();
    let (tenure, reason) = (cluster.0.tenure(board), Reason::Silent);
    cluster.apply(Command::Fence {
        board,
        tenure,
        reason,
    });
    assert!(cluster.0.awaits_board(members[0]));
    assert_eq!(cluster.fail(other), None);
}

#[test]
fn a_guest_whose_kernel_answers_gets_the_full_time_to_shut_down() {
    let (mut cluster, app) = checked_guest();
    cluster.0.definition_mut(app).unwrap().machine = MachineOptions::uefi([1; 16]);
    let failure = CheckFailure::Refused {};
    for report in [
        PASSED,
        CheckReport::Failed { failure },
        CheckReport::Restart {},
    ] {
        cluster.check(app, report);
    }
    assert_eq!(cluster.0.shutdown(app).unwrap().timeout_s, SHUTDOWN_GRACE_S);
}

#[test]
fn a_roll_keeps_the_old_member_until_the_new_container_is_healthy() {
    let mut cluster = Cluster::with_group(group(1, 8), 64);
    let check = Some(GuestCheck::new(CheckProbe::Container {}));
    let policy = GuestPolicy {
        check,
        ..GuestPolicy::NONE
    };
    cluster.done(Operation::SetPolicy {
        guest: cluster.web().template,
        policy,
    });
    cluster.check(cluster.named("web-1"), PASSED);
    cluster.done(Operation::RollGroup {
        group: WEB,
        all: true,
    });
    for (report, members) in [(FAILED, 2), (PASSED, 1)] {
        cluster.settle();
        cluster.check(cluster.named("web-2"), report);
        cluster.settle();
        assert_eq!(cluster.web().members.len(), members);
    }
}
