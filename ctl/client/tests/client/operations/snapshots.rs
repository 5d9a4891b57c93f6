//! Snapshots and rollbacks of guests.

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::snapshots::*;
use hearth_client::{Client, Code, LossKind, Plan as _, Result, status, volumes};
use storage::dataset_info::MAX_SNAPSHOTS;
use test_kit::Snapshot;

use super::rig::*;

pub fn take(client: &mut Client, guest: &str, name: &str) -> Result<SnapshotChanged> {
    plan_take(client, request!("guest": guest, "snapshot": name))?.execute(client)
}

fn roll_back(client: &mut Client, guest: &str, name: &str) -> Result<RolledBack> {
    plan_rollback(client, request!("guest": guest, "snapshot": name))?.execute(client)
}

/// Pools on which `db` has the snapshot `old`, and has written "news" since.
fn with_snapshot() -> (Rig, Client) {
    let rig = Rig::start();
    let mut client = rig.connect();
    assert_eq!(
        stored(take(&mut client, "db", "old")).boards,
        ["alpha", "beta"]
    );
    rig.write(&[ALPHA, BETA], "data", "news");
    (rig, client)
}

#[test]
fn a_board_that_has_restarted_does_not_take_the_snapshot() {
    let rig = Rig::start();
    let (client, cluster) = (&mut rig.connect(), rig.fake.cluster.clone());
    rig.want(DB, Wanted::Stopped);
    rig.write(&[BETA], "data", "torn");
    rig.at("may differ", move |_| cluster.lock().boot(ALPHA));
    assert_fails(take(client, "db", "old"), Code::StalePlan);
    assert!(rig.disk(ALPHA, |it| it.volumes["data"].snapshots.is_empty()));
}

#[test]
fn a_rollback_keeps_the_present_state_and_can_be_undone() {
    let (rig, client) = &mut with_snapshot();
    let plan = stored(plan_rollback(
        client,
        request!("guest": "db", "snapshot": "old"),
    ));
    let kinds: Vec<_> = plan.destroys.iter().map(|it| it.kind).collect();
    assert_eq!(kinds, [LossKind::Memory, LossKind::Rollback]);
    assert!(
        plan.destroys[1]
            .text
            .ends_with("kept as snapshot before-rollback-1")
    );
    let done = stored(plan.clone().execute(client));
    assert!(done.running && done.later.is_empty() && rig.runs(DB));
    assert_eq!(rig.volumes(), VOLUMES);
    assert_fails(plan.execute(client), Code::AlreadyExists);

    assert_eq!(
        roll_back(client, "db", &done.kept).unwrap().kept,
        "before-rollback-2"
    );
    assert!(rig.has("alpha/data: news") && rig.has("beta/data: news"));
    let snapshots = stored(list(client, "db")).snapshots;
    assert!(snapshots.len() == 3 && snapshots.iter().all(|it| it.boards == ["alpha", "beta"]));
}

#[test]
fn a_plan_does_not_pass_to_another_snapshot_of_the_same_name() {
    let (rig, client) = &mut with_snapshot();
    assert_fails(take(client, "db", "old"), Code::AlreadyExists);
    let rollback = stored(plan_rollback(
        client,
        request!("guest": "db", "snapshot": "old"),
    ));
    let delete = stored(plan_delete(
        client,
        request!("guest": "db", "snapshot": "old"),
    ));
    assert_eq!(
        stored(delete.clone().execute(client)).boards,
        ["alpha", "beta"]
    );
    assert_fails(roll_back(client, "db", "old"), Code::NotFound);
    take(client, "db", "old").unwrap();
    assert_fails(rollback.execute(client), Code::StalePlan);
    assert_fails(delete.execute(client), Code::StalePlan);
    assert!(rig.runs(DB));
}

#[test]
fn a_cancelled_or_failed_rollback_restarts_the_guest_as_it_was() {
    let (rig, client) = &mut with_snapshot();
    rig.cancel_at("stopping db");
    assert_fails(roll_back(client, "db", "old"), Code::Cancelled);
    assert!(rig.has("alpha/data: news") && rig.runs(DB));
    client.cancel_token().reset();
    for board in [ALPHA, BETA] {
        rig.pool(board, |it| {
            it.fails = Some(|task| matches!(task, JobTask::Rollback { .. }))
        });
    }
    assert_fails(roll_back(client, "db", "old"), Code::DiskFailed);
    assert!(rig.has("alpha/data: news") && rig.has("beta/data: news") && rig.runs(DB));
}

#[test]
fn a_rollback_that_has_begun_reaches_all_copies() {
    let (rig, client) = &mut with_snapshot();
    rig.pool(BETA, |it| {
        it.fails = Some(|task| matches!(task, JobTask::Rollback { .. }))
    });
    rig.cancel_at("rolling db back");
    assert_eq!(roll_back(client, "db", "old").unwrap().later, ["beta"]);
    assert_eq!(rig.volumes(), VOLUMES);
    assert!(rig.runs(DB));
}

#[test]
fn a_snapshot_outlives_a_board_and_the_absent_copy_follows() {
    let (rig, client) = &mut with_snapshot();
    rig.power(ALPHA, false);
    assert_eq!(take(client, "db", "alone").unwrap().later, ["alpha"]);
    assert_eq!(list(client, "db").unwrap().unreachable, ["alpha"]);
    assert_eq!(roll_back(client, "db", "old").unwrap().boards, ["beta"]);
    rig.power(ALPHA, true);
    assert_eq!(rig.volumes(), VOLUMES);
}

#[test]
fn one_id_never_names_different_bytes_of_a_stopped_guest() {
    let (rig, client) = &mut with_snapshot();
    rig.want(DB, Wanted::Stopped);
    assert_eq!(
        take(client, "db", "equal").unwrap().boards,
        ["alpha", "beta"]
    );
    rig.pool(BETA, |it| {
        it.fails = Some(|task| matches!(task, JobTask::Snapshot { .. }))
    });
    assert_fails(take(client, "db", "next"), Code::DiskFailed);
    rig.write(&[BETA], "data", "torn");
    assert_eq!(take(client, "db", "next").unwrap().later, ["beta"]);
    assert!(rig.fake.cluster.lock().state().replicas(DB).unwrap().forced);
    assert!(!roll_back(client, "db", "old").unwrap().running && !rig.runs(DB));
}

#[test]
fn a_disk_that_may_be_an_old_one_is_not_declared_current() {
    let (rig, client) = &mut with_snapshot();
    rig.want(DB, Wanted::Stopped);
    rig.power(ALPHA, false);
    rig.write(&[ALPHA], "data", "past");
    rig.power(ALPHA, true);
    rig.power(BETA, false);
    assert_fails(take(client, "db", "next"), Code::Conflict);
    assert_fails(roll_back(client, "db", "old"), Code::Conflict);
}

#[test]
fn the_plan_says_what_becomes_of_grown_and_added_volumes() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    take(client, "files", "old").unwrap();
    rig.edit(
        "volume = 'store', copies = 1 }",
        "volume = 'store', copies = 1, size = 2 }, { name = 'logs', image = 'seed.img', volume = 'logs' }",
    );
    apply(client, false).unwrap();
    assert_fails(roll_back(client, "files", "old"), Code::Conflict);
    apply(client, true).unwrap();
    rig.write(&[GAMMA], "store", "spam");
    let plan = stored(plan_rollback(
        client,
        request!("guest": "files", "snapshot": "old", "stopped": true),
    ));
    assert!(plan.steps[1].starts_with("volume store has grown since"));
    assert_eq!(
        plan.steps[2..],
        ["volume logs is not in that snapshot, and stays as it is"]
    );
    plan.execute(client).unwrap();
    assert!(rig.has("gamma/store: mail") && rig.has("gamma/logs: seed") && !rig.runs(FILES));
}

#[test]
fn a_rollback_that_could_not_keep_the_present_is_refused_before_the_guest_stops() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let snapshots = (1..=MAX_SNAPSHOTS as u64).map(|id| Snapshot {
        name: format!("s{id}"),
        id,
        time: id,
        bytes: Vec::new(),
    });
    rig.disk(GAMMA, |it| {
        it.volumes
            .get_mut("store")
            .unwrap()
            .snapshots
            .extend(snapshots)
    });
    assert_eq!(list(client, "files").unwrap().snapshots[9].name, "s10");
    assert_fails(
        plan_rollback(client, request!("guest": "files", "snapshot": "s1")),
        Code::NoSpace,
    );
}

#[test]
fn plans_name_the_snapshots_that_go_with_a_volume_or_copy() {
    let (rig, client) = &mut with_snapshot();
    let fewer = stored(volumes::plan_copies(
        client,
        request!("name": "data", "copies": 1),
    ));
    assert!(
        fewer.destroys[0]
            .text
            .contains("its snapshot old goes with it")
    );
    take(client, "db", "new").unwrap();
    assert_fails(fewer.execute(client), Code::StalePlan);

    take(client, "files", "other").unwrap();
    rig.disk(GAMMA, |it| {
        it.volumes
            .insert("data".into(), it.volumes["store"].clone())
    });
    let remove = stored(volumes::plan_remove(
        client,
        request!("name": "data", "boards": ["gamma"]),
    ));
    let moved = stored(volumes::plan_move(
        client,
        request!("guest": "db", "to": "gamma"),
    ));
    assert_eq!(remove.destroys, moved.destroys);
    assert_eq!(moved.destroys[0].snapshots[0].name, "other");
    moved.execute(client).unwrap();
    assert!(rig.has("gamma/data: news"));
    assert_fails(roll_back(client, "db", "other"), Code::NotFound);
}

#[test]
fn status_says_when_only_one_copy_counts() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    take(client, "db", "old").unwrap();
    let request = request!("guest": "db", "snapshot": "old", "stopped": true);
    stored(plan_rollback(client, request))
        .execute(client)
        .unwrap();
    let notes = status::query(client).unwrap().notes;
    assert!(
        notes
            .iter()
            .any(|it| it.starts_with("alpha has the only valid copy of db")),
        "{notes:?}"
    );
}

#[test]
fn a_guest_that_a_full_pool_has_paused_can_only_delete_snapshots() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    take(client, "db", "old").unwrap();
    rig.pool(ALPHA, |it| it.report.waiting.push(DB).unwrap());
    assert_fails(take(client, "db", "new"), Code::NoSpace);
    let grow = stored(volumes::plan_grow(
        client,
        request!("name": "data", "bytes": 2 * MIB),
    ));
    assert_fails(grow.execute(client), Code::NoSpace);
    stored(plan_delete(
        client,
        request!("guest": "db", "snapshot": "old"),
    ))
    .execute(client)
    .unwrap();
}

#[test]
fn a_rollback_after_which_the_guest_could_not_boot_is_refused_before_it_stops() {
    let (rig, client) = &mut with_snapshot();
    rig.disk(ALPHA, |it| {
        it.volumes.get_mut("data").unwrap().snapshots.clear()
    });
    let plan = stored(plan_rollback(
        client,
        request!("guest": "db", "snapshot": "old"),
    ));
    rig.fake.cluster.lock().submit(Operation::Drain {
        board: BoardId(BETA as _),
        on: true,
        downtime: None,
    });
    assert!(rig.has("beta/data: news"));
    assert_fails(plan.execute(client), Code::Refused);
    assert!(rig.has("beta/data: news") && rig.runs(DB));
    plan_rollback(
        client,
        request!("guest": "db", "snapshot": "old", "stopped": true),
    )
    .unwrap();
}
