//! Failover delays, checks, the rejoin grace and the grant.

use cluster_proto::limits::{FAILOVER_DELAY_MAX_MS, REJOIN_GRACE_MAX_MS};
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::wire::codec::{Wire as _, Writer};

use super::snapshots::{pages, read};
use super::*;

const CHECK: GuestCheck = GuestCheck::new(CheckProbe::Tcp { port: 22 });
const POLICY: GuestPolicy = GuestPolicy {
    failover_delay_ms: 10_000,
    check: Some(CHECK),
};

fn set(guest: GuestId, policy: GuestPolicy) -> Operation {
    Operation::SetPolicy { guest, policy }
}

fn grant(guest: GuestId) -> Operation {
    Operation::GrantAccess { guest: Some(guest) }
}

#[test]
fn a_policy_restarts_nothing_and_stays_until_its_guest_is_deleted() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.running("db", 64, BOARDS[0]);
    let mut expected = cluster.0.guests.clone();
    cluster.done(set(guest, POLICY));
    expected[guest.at()].guest.as_mut().unwrap().policy = POLICY;
    assert_eq!(cluster.0.guests, expected);
    cluster.redefine(guest, |it| it.memory_mib = 128);
    cluster.stop(guest);
    assert_eq!(
        (
            cluster.0.definition(guest).memory_mib,
            cluster.0.guest_policy(guest)
        ),
        (128, &POLICY)
    );
    cluster.done(Operation::DeleteGuest { guest });
    assert_eq!(cluster.stopped("other", 64), guest);
    assert_eq!(cluster.0.guest_policy(guest), &GuestPolicy::NONE);
}

#[test]
fn present_and_new_members_have_their_templates_policy() {
    let mut cluster = Cluster::with_group(group(2, 4), 64);
    cluster.done(set(cluster.0.group(WEB).unwrap().template, POLICY));
    cluster.update(group(3, 4), None);
    let Group {
        members, outdated, ..
    } = *cluster.0.group(WEB).unwrap();
    assert_eq!((members.len(), outdated.len()), (3, 0));
    for member in members.iter() {
        assert_eq!(cluster.0.guest_policy(member), &POLICY);
        cluster.refuses(set(member, GuestPolicy::NONE), Denied::Invalid);
    }
}

#[test]
fn values_out_of_range_are_refused() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.stopped("db", 64);
    cluster.refuses(set(GuestId(999), POLICY), Denied::Unknown);
    let failover_delay_ms = FAILOVER_DELAY_MAX_MS + 1;
    cluster.refuses(
        set(
            guest,
            GuestPolicy {
                failover_delay_ms,
                ..POLICY
            },
        ),
        Denied::Invalid,
    );
    let grace_ms = REJOIN_GRACE_MAX_MS + 1;
    cluster.refuses(Operation::SetRejoinGrace { grace_ms }, Denied::Invalid);
    let path = "/a\r\n".try_into().unwrap();
    for check in [
        GuestCheck::new(CheckProbe::Tcp { port: 0 }),
        GuestCheck::new(CheckProbe::Http { port: 80, path }),
        GuestCheck {
            interval_s: 0,
            ..CHECK
        },
        GuestCheck {
            failures: 0,
            ..CHECK
        },
    ] {
        let check = Some(check);
        cluster.refuses(set(guest, GuestPolicy { check, ..POLICY }), Denied::Invalid);
    }
}

#[test]
fn snapshots_have_the_settings() {
    let mut cluster = Cluster::with_group(group(2, 4), 64);
    let guest = cluster.stopped("db", 64);

    cluster.done(set(guest, POLICY));
    cluster.done(Operation::SetRejoinGrace { grace_ms: 0 });
    cluster.done(grant(guest));
    assert!(read::<16>(&pages(&cluster)).unwrap() == cluster.0);
}

#[test]
fn the_operations_keep_their_encoding() {
    let mut buffer = [0; 32];
    let mut to = Writer::new(&mut buffer);
    set(GuestId(2), POLICY).put(&mut to).unwrap();
    Operation::SetRejoinGrace { grace_ms: 9 }
        .put(&mut to)
        .unwrap();
    grant(GuestId(2)).put(&mut to).unwrap();
    assert_eq!(
        to.bytes(),
        [
            51, 2, 0, 16, 39, 0, 0, 1, 1, 22, 0, 120, 0, 10, 0, 3, 52, 9, 0, 0, 0, 57, 1, 2, 0
        ]
    );
}

#[test]
fn the_results_of_checks_keep_their_encoding() {
    let mut buffer = [0; 64];
    let mut to = Writer::new(&mut buffer);
    let failure = CheckFailure::NoRoute {};
    let change = ServiceChange::Check {
        guest: GuestId(2),
        epoch: cluster_proto::ids::Epoch(3),
        revision: 4,
        report: CheckReport::Failed { failure },
    };
    change.put(&mut to).unwrap();
    for report in [
        CheckReport::Passed {},
        CheckReport::Restart {},
        CheckReport::Steady {},
    ] {
        report.put(&mut to).unwrap();
    }
    let status = CheckStatus {
        revision: 4,
        verdict: CheckVerdict::Failing { failure },
        has_passed: true,
        restarts: 9,
    };
    status.put(&mut to).unwrap();
    for verdict in [
        CheckVerdict::Pending {},
        CheckVerdict::Restarting {},
        CheckVerdict::Passing {},
    ] {
        verdict.put(&mut to).unwrap();
    }
    let expected: [&[u8]; 4] = [
        &[5, 2, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 1, 5],
        &[0, 2, 3],
        &[4, 3, 5, 1, 9],
        &[0, 1, 2],
    ];
    assert_eq!(to.bytes(), expected.concat());
}

#[test]
fn the_grant_follows_its_guest_and_never_passes_to_another_in_its_slot() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.running("server", 64, BOARDS[0]);
    cluster.refuses(grant(GuestId(999)), Denied::Unknown);
    cluster.done(grant(guest));
    cluster.redefine(guest, |it| it.memory_mib = 128);
    cluster.stop(guest);
    cluster.rename(guest, "renamed");
    assert_eq!(
        cluster.0.definition(cluster.named("renamed")).memory_mib,
        128
    );
    assert_eq!(cluster.0.granted_guest, Some(guest));
    cluster.done(Operation::DeleteGuest { guest });
    assert_eq!(
        (cluster.stopped("other", 64), cluster.0.granted_guest),
        (guest, None)
    );
}
