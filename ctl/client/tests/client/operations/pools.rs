//! Space and health of pools.

use cluster_proto::state::types::Wanted;
use hearth_client::ids::TroubleId;
use hearth_client::volumes::*;
use hearth_client::why::{self, Explanation};
use hearth_client::{Code, Plan as _, metrics, status};

use super::rig::*;
use super::snapshots::take;

#[test]
fn only_a_thin_volume_may_be_larger_than_its_pool() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let mut create = |board, thin| {
        let request = request!("name": "big", "bytes": 70 * MIB, "image": rig.path("seed.img"), "boards": [board], "thin": thin);
        plan_create(client, request)?.execute(client)
    };
    assert_fails(create("gamma", false), Code::NoSpace);
    create("gamma", true).unwrap();
    plan_grow(client, request!("name": "big", "bytes": 900 * MIB)).unwrap();
    take(client, "files", "old").unwrap();
    rig.write(&[GAMMA], "store", "news");
    let volumes = &stored(list(client)).boards[GAMMA].volumes;
    assert_eq!((volumes[0].thin, volumes[0].used_bytes), (true, 64 << 10));
    assert_eq!(
        (volumes[1].snapshots.len(), volumes[1].snapshot_bytes),
        (1, Some(64 << 10))
    );
}

#[test]
fn a_volume_grows_under_its_guest() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let epoch = client.view().unwrap().state.epoch(DB);
    assert_fails(
        plan_grow(
            client,
            request!("name": "data", "bytes": 2 * MIB, "boards": ["alpha"]),
        ),
        Code::InvalidRequest,
    );
    let plan = stored(plan_grow(
        client,
        request!("name": "data", "bytes": 2 * MIB),
    ));
    assert_eq!(plan.execute(client).unwrap().boards, ["alpha", "beta"]);
    rig.edit("copies = 2", "copies = 2, size = 3");
    assert!(apply(client, false).unwrap().next.is_empty());
    assert_eq!(rig.disk(BETA, |it| it.volumes["data"].bytes.len()), 3 * MIB);
    assert_eq!(client.view().unwrap().state.epoch(DB), epoch);
}

#[test]
fn copies_go_where_most_space_is_free() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(BETA, "ballast", "lead", 20);
    let plan = stored(plan_create(
        client,
        request!("name": "made", "bytes": MIB, "copies": 2),
    ));
    assert_eq!(plan.execute(client).unwrap().boards, ["alpha", "gamma"]);
    rig.add_guest("one", "image = 'seed.img', volume = 'new', copies = 2");
    rig.add_guest("two", "volume = 'made', copies = 2");
    apply(client, false).unwrap();
    assert!(rig.has("gamma/new: seed"));
    assert_eq!(rig.disk(BETA, |it| it.volumes.len()), 2);
    assert!(status::query(client).unwrap().well);
    assert!(apply(client, false).unwrap().changes.is_empty());
}

#[test]
fn a_full_pool_is_a_note_until_a_guest_waits() {
    let rig = Rig::start();
    rig.put(GAMMA, "ballast", "lead", 51);
    rig.pool(GAMMA, |it| {
        (it.report.unverified_bytes, it.report.scrub.finished_at) = (20 << 20, Some(77))
    });
    let client = &mut rig.connect();
    let status = stored(status::query(client));
    assert!(status.well);
    for note in ["gamma is 81 % full", "20 MiB on gamma are unverified"] {
        assert!(
            status.notes.iter().any(|it| it.contains(note)),
            "{note}: {:?}",
            status.notes
        );
    }
    rig.pool(GAMMA, |it| it.report.waiting.push(FILES).unwrap());
    assert_eq!(
        status::query(client).unwrap().trouble_ids,
        [TroubleId::WaitsForSpace]
    );
    let Explanation::Guest(why) = why::query(client, "files").unwrap() else {
        panic!("files is a guest")
    };
    assert!(
        why.notes
            .iter()
            .any(|it| it.contains("the pool of gamma is full"))
    );
    let page = metrics::query(client).unwrap().to_string();
    assert!(page.contains("hearth_guest_waiting_for_space{guest=\"files\"} 1\n"));
    assert!(page.contains("hearth_pool_last_scrub_timestamp_seconds{board=\"gamma\"} 77\n"));
}

#[test]
fn local_volumes_and_stopped_guests_are_scrubbed() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.want(DB, Wanted::Stopped);
    rig.pool(BETA, |it| it.report.scrub.bad_blocks = 3);
    let mut check = |name| {
        plan_check(client, request!("name": name, "wait": { "seconds": 1 }))?.execute(client)
    };
    let local = stored(check("store"));
    assert!(!local.found_damage() && local.scrubs[0].checked_bytes > 0);
    let stopped = stored(check("data"));
    assert!(stopped.found_damage() && stopped.scrubs[1].bad_blocks == 3);
    rig.pool(GAMMA, |it| it.report.scrub.total_bytes = 1 << 40);
    assert_fails(check("store"), Code::Damaged);
    rig.pool(GAMMA, |it| it.report.scrub.is_running = true);
    assert!(check("store").unwrap().pending);
    assert_fails(check("none"), Code::NotFound);
}

#[test]
fn the_snapshot_of_unproven_blocks_is_reported_and_cannot_be_returned_to() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    take(client, "db", "kept").unwrap();
    rig.disk(BETA, |it| {
        it.volumes.get_mut("data").unwrap().snapshots[0].name = "diverged-blocks-1f".into()
    });
    rig.disk(ALPHA, |it| {
        it.volumes.get_mut("data").unwrap().snapshots.clear()
    });
    let notes = status::query(client).unwrap().notes.join("\n");
    assert!(
        notes.contains("--snapshot diverged-blocks-1f --board beta") && !notes.contains("rollback"),
        "{notes}"
    );
    let request = request!("guest": "db", "snapshot": "diverged-blocks-1f", "stopped": true);
    let plan = hearth_client::snapshots::plan_rollback(client, request);
    assert_eq!(plan.err().map(|it| it.code), Some(Code::Refused));
}

#[test]
fn the_snapshot_of_a_diverged_copy_is_reported_and_can_be_returned_to() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    assert_fails(take(client, "db", "diverged-1f"), Code::InvalidRequest);
    take(client, "db", "kept").unwrap();
    rig.disk(BETA, |it| {
        it.volumes.get_mut("data").unwrap().snapshots[0].name = "diverged-1f".into()
    });
    rig.disk(ALPHA, |it| {
        it.volumes.get_mut("data").unwrap().snapshots.clear()
    });
    let notes = status::query(client).unwrap().notes.join("\n");
    assert!(
        notes.contains("export data FILE --snapshot diverged-1f --board beta"),
        "{notes}"
    );
    assert!(!notes.contains("lacks snapshots"));
    let plan = hearth_client::snapshots::plan_rollback(
        client,
        request!("guest": "db", "snapshot": "diverged-1f", "stopped": true),
    );
    assert_eq!(plan.unwrap().execute(client).unwrap().boards, ["beta"]);
}

#[test]
fn an_in_sync_copy_without_a_snapshot_is_reported() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    take(client, "db", "old").unwrap();
    let mut notes = || status::query(client).unwrap().notes.join("\n");
    assert!(!notes().contains("lacks snapshots"));
    rig.disk(BETA, |it| {
        it.volumes.get_mut("data").unwrap().snapshots.clear()
    });
    assert!(notes().contains("the copy of db on beta lacks snapshots (old)"));
}

#[test]
fn a_snapshot_that_never_finishes_times_out() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.pool(GAMMA, |it| it.hangs = true);
    assert_fails(take(client, "files", "old"), Code::Timeout);
}

#[test]
fn a_move_is_refused_if_the_volumes_fit_only_one_by_one() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(GAMMA, "ballast", "lead", 58);
    rig.add_guest(
        "two",
        "volume = 'a', size = 4, copies = 2 }, { volume = 'b', size = 4, copies = 2",
    );
    apply(client, false).unwrap();
    assert!(rig.has("beta/b: \0\0\0\0"));
    assert_fails(
        plan_move(client, request!("guest": "two", "to": "gamma")),
        Code::NoSpace,
    );
}
