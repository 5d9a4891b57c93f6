//! Freezing for snapshots, and the addresses that an agent claims.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_proto::service::guest_agent::GuestAgentCommand::{self, Freeze, Thaw};
use cluster_proto::service::guest_agent::GuestAgentReply;
use cluster_proto::service::guest_agent::GuestAgentStatus::{self, *};
use hearth_client::clone::plan_clone;
use hearth_client::guest_agent::FreezeOutcome;
use hearth_client::snapshots::{list, plan_take};
use hearth_client::why::{self, Explanation};
use hearth_client::{Client, Code, Plan as _, status, volumes};

use super::rig::*;
use super::snapshots::take;

const TWO_FROZEN: &str = r#"{"return": 2}"#;

/// Pools, and the guest `nas` with an agent port.
fn start() -> (Rig, Client) {
    let rig = Rig::founded_with(
        &(guest_table("nas", "volume = 'share'") + "board = 'gamma'\nagent = true\n"),
    );
    rig.put(GAMMA, "share", "docs", 1);
    let client = rig.connect();
    (rig, client)
}

/// Makes boards reply to a thaw with `thaw`, and otherwise with `statuses` in turn, of which the last repeats. Returns
/// the commands that they get, without repetitions.
fn script(
    rig: &Rig,
    statuses: &[GuestAgentStatus],
    answer: &str,
    thaw: GuestAgentStatus,
) -> Arc<Mutex<Vec<GuestAgentCommand>>> {
    let commands = Arc::new(Mutex::new(Vec::new()));
    let (log, mut statuses, answer) = (commands.clone(), statuses.to_vec(), answer.to_owned());
    rig.fake.cluster.lock().script.guest_agent = Some(Box::new(move |request| {
        let mut log = log.lock().unwrap();
        log.push(request.command);
        log.dedup();
        let status = match statuses[..] {
            _ if request.command == Thaw => thaw,
            [last] => last,
            _ => statuses.remove(0),
        };
        GuestAgentReply::new(status, 1, answer.as_bytes(), request.offset)
    }));
    commands
}

#[test]
fn the_snapshot_is_taken_whatever_the_agent_does() {
    let (rig, client) = &mut start();
    let cases = [
        (
            &[Busy, Pending, Done][..],
            TWO_FROZEN,
            Done,
            FreezeOutcome::Frozen,
            1,
        ),
        (&[Done], TWO_FROZEN, Pending, FreezeOutcome::Frozen, 4),
        (&[Done], TWO_FROZEN, Lost, FreezeOutcome::Interrupted, 1),
        (&[Done], TWO_FROZEN, Absent, FreezeOutcome::Interrupted, 1),
        (&[Done], r#"{"return": 0}"#, Done, FreezeOutcome::Refused, 1),
        (&[Refused], "\x1b[2J", Lost, FreezeOutcome::Refused, 1),
        (&[Absent], "", Lost, FreezeOutcome::NoAgent, 1),
        (&[Pending, Silent], "", Lost, FreezeOutcome::TimedOut, 1),
        (&[Pending], "", Lost, FreezeOutcome::TimedOut, 31),
    ];
    for (case, (statuses, answer, thaw, outcome, seconds)) in cases.into_iter().enumerate() {
        let (commands, started) = (script(rig, statuses, answer, thaw), client.stopwatch());
        let taken = stored(take(client, "nas", &format!("case-{case}")));
        assert_eq!(taken.freeze, Some(outcome), "{case}");
        assert_eq!(*commands.lock().unwrap(), [Freeze, Thaw]);
        assert!(started.elapsed() < Duration::from_secs(seconds), "{case}");
    }
    assert_eq!(list(client, "nas").unwrap().snapshots.len(), cases.len());
}

#[test]
fn each_kind_of_snapshot_freezes_unless_told_not_to() {
    let (rig, client) = &mut start();
    for (no_freeze, name, outcome, freezes) in [
        (false, "a", FreezeOutcome::Frozen, 3),
        (true, "b", FreezeOutcome::Skipped, 0),
    ] {
        let commands = script(rig, &[Done], TWO_FROZEN, Done);
        let plan = plan_take(
            client,
            request!("guest": "nas", "snapshot": name, "no_freeze": no_freeze),
        );
        assert_eq!(stored(stored(plan).execute(client)).freeze, Some(outcome));
        let plan = volumes::plan_snapshot(
            client,
            request!("name": "share", "snapshot": name, "no_freeze": no_freeze),
        );
        assert_eq!(stored(stored(plan).execute(client)).freeze, Some(outcome));
        let plan = plan_clone(
            client,
            request!("guest": "nas", "name": name, "no_freeze": no_freeze),
        );
        assert_eq!(stored(stored(plan).execute(client)).freeze, Some(outcome));
        assert_eq!(
            take(client, "db", name).unwrap().freeze,
            None,
            "it has no port"
        );
        assert_eq!(*commands.lock().unwrap(), [Freeze, Thaw].repeat(freezes));
    }
}

#[test]
fn a_failed_or_cancelled_snapshot_thaws() {
    let (rig, client) = &mut start();
    let (commands, cluster) = (
        script(rig, &[Pending, Done, Pending], TWO_FROZEN, Done),
        rig.fake.cluster.clone(),
    );
    rig.at("freezing", move |_| {
        cluster.lock().boards[GAMMA]
            .disk
            .as_mut()
            .unwrap()
            .volumes
            .clear()
    });
    assert_fails(take(client, "nas", "old"), Code::NotFound);
    rig.put(GAMMA, "share", "docs", 1);
    rig.cancel_at("freezing");
    assert_fails(take(client, "nas", "old"), Code::Cancelled);
    assert_eq!(*commands.lock().unwrap(), [Freeze, Thaw].repeat(2));
    assert!(rig.disk(GAMMA, |it| it.volumes["share"].snapshots.is_empty()));
}

#[test]
fn claimed_addresses_are_kept_apart_and_waited_for_only_briefly() {
    let (rig, client) = &mut start();
    let pages = r#"{"name": "veth"}, "#.repeat(200);
    let answer =
        format!(r#"{{"return": [{pages}{{"ip-addresses": [{{"ip-address": "10.7.0.1"}}]}}]}}"#);
    script(rig, &[Pending, Done], &answer, Lost);
    let nas = stored(status::query(client)).guests.pop().unwrap();
    assert_eq!(nas.agent_addresses[0].address.to_string(), "10.7.0.1");
    assert!(nas.addresses.is_empty());
    let explanation = why::query(client, "nas").unwrap();
    assert!(
        matches!(explanation, Explanation::Guest(it) if it.agent_addresses == nas.agent_addresses)
    );

    script(rig, &[Pending], "", Lost);
    let started = client.stopwatch();
    assert_eq!(
        status::guests(client).unwrap().guests[2].agent_addresses,
        []
    );
    assert!(started.elapsed() < Duration::from_secs(2));
}
