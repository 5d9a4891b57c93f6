//! Jobs on a replica whose resync has not finished.

use cluster_proto::ids::VolumeId;
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::service::jobs::{ExportMode, JobError, JobTask, Origin, ReplicaRank};

use super::tool::{END, START, Tool, VOLUME, data, name, names, new_snapshot, volume};

/// Volume `a` has data and snapshot 1, and a resync has begun with it.
fn resyncing() -> Tool {
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(1), data(3), END], 90)
        .unwrap();
    tool.snapshot(&["a"], 1).unwrap();
    tool.wait_for(|tool| {
        let mut queue = tool.lab.boards[0].parts.pool.lock().unwrap();
        let marked = queue.with_pool(|pool, _| {
            let volume = pool.find("a").unwrap();
            let (id, mut metadata) = (volume.id, volume.metadata());
            metadata.replication[..ReplicaMetadata::BYTES]
                .copy_from_slice(&ReplicaMetadata::INCOMPLETE.to_bytes());
            pool.set_metadata(id, &metadata.encode())
        });
        marked.ok()
    });
    tool
}

fn clone_of(origin: Origin) -> JobTask {
    JobTask::Create {
        name: name("b"),
        volume_id: VolumeId::from_random(1),
        mib: 0,
        is_thin: true,
        origin: Some(origin),
    }
}

#[test]
fn no_job_passes_on_the_contents_of_an_incomplete_replica() {
    let mut tool = resyncing();
    let create = JobTask::CreateReplica {
        name: name("new"),
        volume_id: VolumeId::from_random(1),
        mib: 1,
        is_thin: true,
        origin: None,
    };
    tool.run(create).unwrap();
    let refused = Err(JobError::Incomplete);
    for it in ["a", "new"] {
        assert_eq!(tool.snapshot(&[it], 2), refused);
        assert_eq!(tool.run(clone_of(volume(it))), refused);
        let export = tool.open_export(volume(it), None, ExportMode::Verified);
        assert_eq!(tool.finish(&export), refused);
    }
    let rollback = JobTask::Rollback {
        volumes: names(&["a"]),
        id: 1,
        keep: new_snapshot(2),
        rank: ReplicaRank::default(),
    };
    assert_eq!(tool.run(rollback), refused);
    assert_eq!(tool.catalog(0), "a a@s1 new");
}

#[test]
fn an_incomplete_replica_can_be_salvaged_and_its_snapshots_are_usable() {
    let mut tool = resyncing();
    let snapshot = Origin::Snapshot {
        volume: name("a"),
        id: 1,
    };
    assert_eq!(
        tool.export(volume("a"), None, ExportMode::Salvage),
        "1=90 3=90"
    );
    assert_eq!(tool.contents(snapshot.clone()), "1=90 3=90");
    tool.run(clone_of(snapshot)).unwrap();
    assert_eq!(tool.contents(volume("b")), "1=90 3=90");
}

#[test]
fn an_import_over_an_incomplete_replica_has_only_the_streams_bytes() {
    let mut tool = resyncing();
    let over = |cluster| JobTask::ImportOver {
        name: name("b"),
        volume_id: VolumeId::from_random(1),
        mib: 2,
        is_thin: true,
        base: volume("a"),
        cluster,
    };
    tool.run_with_stream(over, &[START, data(1), data(4), END], 2)
        .unwrap();
    assert_eq!(tool.contents(volume("b")), "1=2 4=2");
}
