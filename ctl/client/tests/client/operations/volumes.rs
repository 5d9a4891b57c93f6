//! Operations on volumes and replicas.

use std::fs;

use cluster_proto::state::types::Wanted;
use hearth_client::migrate::plan_migrate;
use hearth_client::volumes::*;
use hearth_client::{Code, LossKind, Plan as _, Planned};

use super::rig::*;

#[test]
fn a_volume_is_created_grown_copied_exported_and_removed() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let plan = stored(plan_create(
        client,
        request!("name": "new", "image": rig.path("seed.img"), "boards": ["beta"]),
    ));
    assert_eq!(rig.volumes(), VOLUMES);
    assert_eq!(stored(plan.execute(client)).boards, ["beta"]);
    let plan = stored(plan_grow(client, request!("name": "new", "bytes": MIB + 1)));
    assert_eq!(stored(plan.execute(client)).bytes, 2 << 20);
    let plan = stored(plan_snapshot(
        client,
        request!("name": "new", "snapshot": "monday"),
    ));
    assert!(!stored(plan.execute(client)).pending);
    let plan = stored(plan_export(
        client,
        request!("name": "monday", "file": rig.path("out")),
    ));
    let exported = fs::read(stored(plan.execute(client)).file).unwrap();
    assert_eq!((&exported[..4], exported.len()), (&b"seed"[..], 2 * MIB));
    assert_eq!(stored(list(client)).boards[BETA].volumes.len(), 3);
    for name in ["new", "monday"] {
        let plan = stored(plan_remove(client, request!("name": name)));
        assert_eq!(plan.destroys[0].volumes[0].bytes, Some(2 << 20));
        plan.execute(client).unwrap();
    }
    assert_eq!(rig.volumes(), VOLUMES);
}

#[test]
fn refusals_have_codes() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    for (name, bytes, code) in [
        ("No!", MIB, Code::InvalidRequest),
        ("new", 0, Code::InvalidRequest),
        ("data", MIB, Code::AlreadyExists),
        ("new", 900 * MIB, Code::NoSpace),
    ] {
        assert_fails(
            plan_create(
                client,
                request!("name": name, "bytes": bytes, "boards": ["alpha"]),
            ),
            code,
        );
    }
    assert_fails(
        plan_remove(client, request!("name": "data")),
        Code::Conflict,
    );
    assert_fails(
        plan_remove(client, request!("name": "none")),
        Code::NotFound,
    );
    assert_fails(
        plan_copies(client, request!("name": "data", "copies": 0)),
        Code::InvalidRequest,
    );
    assert_fails(
        plan_import(client, request!("name": "data", "image": "none")),
        Code::Conflict,
    );
    rig.fake.cluster.lock().turn_off(GAMMA);
    assert_fails(
        plan_remove(client, request!("name": "old", "boards": ["gamma"])),
        Code::Unreachable,
    );
}

#[test]
fn no_more_is_removed_or_replaced_than_was_planned() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "old", "june", 1);
    let remove = stored(plan_remove(client, request!("name": "old")));
    let import = stored(plan_import(
        client,
        request!("name": "old", "image": rig.path("seed.img")),
    ));
    assert_fails(
        Planned::lossless(remove.request.clone()).execute(client),
        Code::StalePlan,
    );
    client.cancel_token().cancel();
    assert_fails(remove.clone().execute(client), Code::Cancelled);
    client.cancel_token().reset();
    // First the volume has grown, then another board has one of that name.
    for (board, mib) in [(ALPHA, 2), (BETA, 1)] {
        rig.put(ALPHA, "old", "june", 1);
        rig.put(board, "old", "july", mib);
        let before = rig.volumes();
        assert_fails(remove.clone().execute(client), Code::StalePlan);
        assert_fails(import.clone().execute(client), Code::StalePlan);
        assert_eq!(rig.volumes(), before);
    }
    stored(plan_import(client, &import.request))
        .execute(client)
        .unwrap();
    assert!(rig.has("alpha/old: seed") && rig.has("beta/old: seed"));
}

#[test]
fn a_replica_overwrites_only_a_volume_that_was_in_the_plan() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let moving = stored(plan_move(client, request!("guest": "db", "to": "gamma")));
    let migrating = stored(plan_migrate(client, request!("guest": "db", "to": "gamma")));
    rig.put(GAMMA, "data", "june", 1);
    assert_fails(moving.clone().execute(client), Code::StalePlan);
    assert_fails(migrating.execute(client), Code::StalePlan);
    assert!(rig.has("gamma/data: june"));
    let plan = stored(plan_move(client, &moving.request));
    assert_eq!(plan.destroys[0].board.as_deref(), Some("gamma"));
    plan.execute(client).unwrap();
    assert!(rig.has("gamma/data: rows"));
}

#[test]
fn the_other_copy_is_not_sacrificed_after_the_guest_has_migrated() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let keep_one = stored(plan_copies(client, request!("name": "data", "copies": 1)));
    let repair = stored(plan_check(client, request!("name": "data", "repair": true)));
    stored(plan_migrate(client, request!("guest": "db")))
        .execute(client)
        .unwrap();
    assert_eq!(rig.volumes(), VOLUMES);
    assert_fails(keep_one.clone().execute(client), Code::StalePlan);
    assert_fails(repair.execute(client), Code::StalePlan);
    stored(plan_copies(client, &keep_one.request))
        .execute(client)
        .unwrap();
    assert_eq!(rig.volumes(), VOLUMES[1..]);
}

#[test]
fn forcing_is_refused_if_the_guest_has_run_since_the_plan() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.fake.cluster.lock().script.resync = test_kit::Resync::Stalled;
    rig.want(DB, Wanted::Stopped);
    let while_in_sync = stored(plan_force(client, request!("guest": "db", "board": "beta")));
    assert!(
        while_in_sync
            .destroys
            .iter()
            .all(|it| it.kind == LossKind::Replica)
    );
    rig.fake.cluster.lock().turn_off(BETA);
    rig.fake.cluster.sleep(std::time::Duration::from_secs(10));
    let mut plan = while_in_sync;
    for _ in 0..2 {
        rig.want(DB, Wanted::Running);
        rig.want(DB, Wanted::Stopped);
        assert_fails(plan.clone().execute(client), Code::StalePlan);
        plan = stored(plan_force(client, &plan.request));
        assert_eq!(plan.destroys[0].kind, LossKind::Rollback);
    }
    plan.execute(client).unwrap();
}

#[test]
fn cancelled_transfers_leave_nothing_behind() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.want(DB, Wanted::Stopped);
    let files = rig.file_count();
    let create = stored(plan_create(
        client,
        request!("name": "new", "image": rig.path("seed.img"), "copies": 2),
    ));
    let export = stored(plan_export(
        client,
        request!("name": "data", "file": rig.path("out")),
    ));
    let copies = stored(plan_copies(client, request!("name": "store", "copies": 2)));
    rig.cancel_at("seed.img");
    assert_fails(create.execute(client), Code::Cancelled);
    client.cancel_token().reset();
    rig.cancel_at("reading data");
    assert_fails(export.execute(client), Code::Cancelled);
    client.cancel_token().reset();
    rig.cancel_at("gets a copy");
    assert_fails(copies.execute(client), Code::Cancelled);
    assert_eq!(rig.volumes(), VOLUMES);
    assert_eq!(rig.file_count(), files);
}

#[test]
fn a_timeout_leaves_the_new_copy_resyncing() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.fake.cluster.lock().script.resync = test_kit::Resync::Stalled;
    rig.fake.cluster.lock().boards[BETA].replica_obstacle = None;
    let wait = hearth_client::Wait::Seconds(2);
    let plan = stored(plan_copies(
        client,
        request!("name": "store", "copies": 2, "wait": wait),
    ));
    assert_eq!(stored(plan.execute(client)).complete, Some(false));
    assert_eq!(rig.volumes().len(), VOLUMES.len() + 1);
}

#[test]
fn a_volume_that_has_taken_the_name_of_the_planned_one_is_spared() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    for (mib, is_replica) in [(1, false), (2, true)] {
        rig.put(ALPHA, "old", "june", 2);
        let plan = stored(plan_remove(client, request!("name": "old")));
        rig.put(ALPHA, "old", "july", mib);
        let mut cluster = rig.fake.cluster.lock();
        let disk = cluster.boards[ALPHA].disk.as_mut().unwrap();
        disk.volumes.get_mut("old").unwrap().is_replica = is_replica;
        drop(cluster);
        assert_fails(plan.execute(client), Code::StalePlan);
        assert!(rig.has("alpha/old: july"));
    }
}
