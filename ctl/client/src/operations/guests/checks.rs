//! What `status` and `why` say about a guest's check and its reboots.

use cluster_proto::ids::GuestId;
use cluster_proto::limits::{QUICK_REBOOTS, STEADY};
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::state::types::{
    CheckProbe, CheckStatus, CheckVerdict, EventKind, Reason, RestartObstacle, Wanted,
};
use hearth_common::plural::counted;

use crate::{ClusterView, Text};

/// After so many failures in a row, passing its check does not clear a container.
const LOOP_FAILURES: u8 = 3;

/// What is wrong with a guest that fails its check, or whose container keeps exiting.
pub(crate) fn trouble(view: &ClusterView, id: GuestId) -> Option<Text> {
    restart_loop(view, id).or_else(|| check_trouble(view, id))
}

pub(crate) fn passes_check(view: &ClusterView, id: GuestId) -> bool {
    let status = view.state.check_status(id);
    status.is_some_and(|it| matches!(it.verdict, CheckVerdict::Passing {}))
}

/// The trouble of a container that has failed, and not recovered. Its guest runs for most of a restart loop, so the
/// phase alone would let the cluster seem well.
fn restart_loop(view: &ClusterView, id: GuestId) -> Option<Text> {
    let guest = view
        .state
        .guest(id)
        .filter(|it| it.wanted == Wanted::Running && view.state.is_container(id))?;
    let caveat = match guest.failures {
        0 => return None,
        1..LOOP_FAILURES if passes_check(view, id) => return None,
        1..LOOP_FAILURES => Text::default(),
        _ => text!(", and has to stay up for {} min", STEADY.0 / 60_000_000),
    };
    Some(text!(
        "its container has had {} recently{caveat}. `hearth why {}` shows how it ended",
        counted(guest.failures, "restart"),
        guest.name
    ))
}

/// What is wrong with a guest that fails its check, or has yet to pass it after a restart.
fn check_trouble(view: &ClusterView, id: GuestId) -> Option<Text> {
    let (probe, status) = (
        &view.state.guest_check(id)?.probe,
        view.state.check_status(id)?,
    );
    let target = target(probe);
    match status.verdict {
        CheckVerdict::Pending {} | CheckVerdict::Passing {} => None,
        CheckVerdict::Restarting {} => Some(text!(
            "it is restarting, because it kept failing its check ({target})"
        )),
        CheckVerdict::Failing { failure } => Some(text!(
            "it fails its check ({target}): {}. {}",
            failure_text(probe, failure),
            outlook(view, id, status)
        )),
    }
}

/// The notes of `hearth why`.
pub(crate) fn notes(view: &ClusterView, id: GuestId) -> Vec<Text> {
    let mut notes = Vec::from_iter(reboot_note(view, id));
    let Some((check, status)) = view.state.guest_check(id).zip(view.state.check_status(id)) else {
        return notes;
    };
    let target = target(&check.probe);
    notes.extend(match status.verdict {
        CheckVerdict::Passing {} => Some(text!("it passes its check ({target})")),
        CheckVerdict::Pending {} if view.state.is_live(id) => Some(text!(
            "its check ({target}) has no result yet; its start-up allowance is {} s",
            check.startup_s
        )),
        _ => check_trouble(view, id),
    });
    notes.extend(match status.restarts {
        0 => None,
        1 => Some("its check has restarted it once recently".into()),
        count => Some(text!("its check has restarted it {count} times recently")),
    });
    notes
}

/// A note if the guest's own reboot has caused its last start, or if it is in a reset loop.
fn reboot_note(view: &ClusterView, id: GuestId) -> Option<Text> {
    let guest = view.state.guest(id)?;
    let events = view.state.events.iter();
    let ends = events
        .filter(|it| (it.what, it.guest) == (EventKind::Left, Some(id)) && it.name == guest.name);
    let causes = Vec::from_iter(ends.map(|it| it.cause()));
    let before_crashes = causes.iter().rev().skip_while(|it| **it == Reason::Crashed);
    let reboots = before_crashes
        .take_while(|it| **it == Reason::Reset)
        .count();
    match causes.last()? {
        Reason::Reset => Some("it last started because it rebooted itself".into()),
        Reason::Crashed if guest.failures > 0 && reboots >= QUICK_REBOOTS.into() => Some(text!(
            "it seems to be in a reset loop: `hearth guest console {}` shows how far it gets",
            guest.name
        )),
        _ => None,
    }
}

fn target(probe: &CheckProbe) -> String {
    match probe {
        CheckProbe::Tcp { port } => format!("TCP port {port}"),
        CheckProbe::Http { port, path } => format!("GET {path} on port {port}"),
        CheckProbe::Agent {} => "guest agent".into(),
        CheckProbe::Container {} => "container health".into(),
    }
}

fn failure_text(probe: &CheckProbe, failure: CheckFailure) -> String {
    match (probe, failure) {
        (CheckProbe::Agent {}, CheckFailure::Refused {}) => "no agent is running".into(),
        (CheckProbe::Container {}, CheckFailure::Refused {}) => "its init is not running".into(),
        (_, CheckFailure::Unhealthy {}) => "the image's HEALTHCHECK fails".into(),
        (_, CheckFailure::Refused {}) => "the connection was refused".into(),
        (_, CheckFailure::Timeout {}) => "no answer".into(),
        (_, CheckFailure::NoAddress {}) => "its first NIC has no known IPv4 address".into(),
        (_, CheckFailure::NoRoute {}) => "it is waiting for its gateway or its DHCP server".into(),
        (_, CheckFailure::Status { code }) => format!("HTTP status {code}"),
        (_, CheckFailure::NotHttp {}) => "the answer is not HTTP".into(),
    }
}

/// Whether and when a failing guest is restarted, and what to do if it is not.
fn outlook(view: &ClusterView, id: GuestId, status: CheckStatus) -> Text {
    let name = view.guest_name(id);
    match view.state.restart_obstacle(id) {
        Some(RestartObstacle::NeverPassed) if view.state.is_container(id) => text!(
            "The check has never passed, so it restarts nothing. Look at `hearth guest logs {name}`, or correct the \
             check with `hearth guest set {name} --check PROBE`"
        ),
        Some(RestartObstacle::NeverPassed) => text!(
            "The check has never passed, so it restarts nothing. Correct it with `hearth guest set {name} --check \
             PROBE`, or look at the guest with `hearth guest console {name}`"
        ),
        Some(RestartObstacle::NoRoute) => "It is not restarted for that. Check the router".into(),
        Some(RestartObstacle::MostMembersFail) => text!(
            "Most members of its group fail, so none is restarted. Look for a common cause, or run \
             `hearth guest restart {name}`"
        ),
        Some(RestartObstacle::OtherMember(other)) => {
            text!("It will be restarted after {}", view.guest_name(other))
        }
        Some(RestartObstacle::Busy) => "It is not restarted while it migrates or shuts down".into(),
        None if status.restarts == 0 => "It will be restarted".into(),
        None => text!(
            "It will be restarted again after a back-off of {} s; `hearth guest restart {name}` does that now",
            status.backoff().0 / 1_000_000
        ),
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{
        CheckReport, Command, GuestCheck, GuestPolicy, Observation, Operation, ServiceChange,
    };

    use super::*;
    use crate::base::ids::TroubleId;
    use crate::queries::status::ClusterStatus;
    use crate::testing::{ALPHA, Scene, WEB};

    fn why(scene: &Scene) -> String {
        crate::operations::why::explain(&scene.0, WEB)
            .unwrap()
            .notes
            .join("\n")
    }

    #[test]
    fn status_and_why_follow_a_check() {
        let mut scene = Scene::new();
        let check = Some(GuestCheck::new(CheckProbe::Tcp { port: 22 }));
        let policy = GuestPolicy {
            check,
            ..GuestPolicy::NONE
        };
        scene.submit(Operation::SetPolicy { guest: WEB, policy });
        let failed = CheckReport::Failed {
            failure: CheckFailure::Refused {},
        };
        for (report, text, trouble) in [
            (
                failed,
                "refused. The check has never passed",
                Some(TroubleId::CheckFailing),
            ),
            (
                CheckReport::Passed {},
                "it passes its check (TCP port 22)",
                None,
            ),
            (
                failed,
                "It will be restarted",
                Some(TroubleId::CheckFailing),
            ),
            (
                CheckReport::Restart {},
                "restarted it once",
                Some(TroubleId::CheckFailing),
            ),
        ] {
            let state = &scene.0.state;
            let (epoch, revision) = (state.epoch(WEB), state.check_status(WEB).unwrap().revision);
            let change = ServiceChange::Check {
                guest: WEB,
                epoch,
                revision,
                report,
            };
            scene.apply(Command::Service { change });
            assert!(why(&scene).contains(text), "{}", why(&scene));
            assert_eq!(
                ClusterStatus::of("home", &scene.0).guests[0].trouble_id,
                trouble
            );
        }
    }

    #[test]
    fn why_tells_a_reboot_from_a_reset_loop() {
        let mut scene = Scene::new();
        let gone = Observation::Gone {
            reason: Reason::Crashed,
        };
        for _ in 0..QUICK_REBOOTS {
            let epoch = scene.0.state.epoch(WEB);
            scene.apply(Command::Retire {
                guest: WEB,
                epoch,
                reason: Reason::Placed,
            });
            scene.observe(WEB, gone.clone());
            scene.place(WEB, ALPHA);
            assert!(why(&scene).contains("rebooted itself") && !why(&scene).contains("failed"));
        }
        scene.observe(WEB, gone);
        assert!(why(&scene).contains("reset loop"));
    }
}
