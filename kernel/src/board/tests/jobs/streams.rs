//! Imports and exports.

use std::collections::BTreeSet;

use cluster_proto::ids::VolumeId;
use cluster_proto::service::jobs::{
    ExportMode, ImportTarget, JobError, JobStatus, JobTask, Origin, ReplicaRank, ResumePoint,
};
use cluster_proto::service::volume_stream::{CHUNK, Record};

use super::tool::{
    END, START, Tool, VOLUME, create, data, key, name, names, new_snapshot, remove, volume,
};
use crate::board::tests::local_volumes::unrepaired;
use crate::testing::advance_us;
use crate::volumes::free_bytes;

const POINT: ResumePoint = ResumePoint {
    offset: 2 * CHUNK as u64,
    digest: [3; _],
};
const RESUME: Record = Record::Resume { point: POINT };

#[test]
fn streams_survive_loss() {
    let mut tool = Tool::on_pool();
    let mut frames = 0;
    tool.lab.drops = Box::new(move |hop| {
        frames += 1;
        hop.from.and(hop.to).is_none() && frames % 13 == 0
    });
    tool.import(
        "a",
        VOLUME,
        &[START, data(0), data(1), RESUME, data(2), data(31), END],
        9,
    )
    .unwrap();
    tool.cut_power();
    assert_eq!(tool.contents(volume("a")), "0=9 1=9 2=9 31=9");
}

#[test]
fn records_that_do_not_fit_end_an_import() {
    let mut tool = Tool::on_pool();
    for wrong in [
        data(32),
        data(0),
        data(u32::MAX),
        Record::Failed {
            error: JobError::Busy,
        },
    ] {
        assert!(
            tool.import("a", VOLUME, &[START, data(1), wrong, END], 9)
                .is_err(),
            "{wrong:?}"
        );
        assert!(tool.entries().iter().all(|it| it.name != "a"));
    }
    let mut tool = Tool::on_pool();
    for first in [RESUME, data(0), END] {
        assert_eq!(
            tool.import("a", VOLUME, &[first, END], 9),
            Err(JobError::Invalid)
        );
    }
    assert_eq!(tool.catalog(0), "");
}

/// Leaves an import with data on both sides of its resume point.
fn interrupted() -> Tool {
    let mut tool = Tool::on_pool();
    let job = tool.open_import("a", VOLUME);
    tool.send(&job, &[START, data(1), RESUME, data(5)], 1);
    let rival = tool.open_import("a", VOLUME);
    assert_eq!(tool.finish(&rival), Err(JobError::InUse));
    tool.lab.run_ms(4_500);
    tool
}

#[test]
fn an_import_continues_after_a_power_cut() {
    let mut tool = interrupted();
    tool.cut_power();
    assert!(matches!(&tool.entries()[..], [it] if !it.is_ready && !it.is_taken));
    let job = tool.open_import("a", VOLUME);
    assert_eq!(tool.status(&job), JobStatus::Receiving { resume: POINT });
    tool.send(&job, &[RESUME, data(6), END], 2);
    tool.finish(&job).unwrap();
    assert_eq!(tool.contents(volume("a")), "1=1 6=2");
}

#[test]
fn an_import_that_starts_over_keeps_nothing_of_the_last() {
    let mut tool = interrupted();
    tool.import("a", VOLUME, &[START, data(6), END], 2).unwrap();
    assert_eq!(tool.contents(volume("a")), "6=2");
}

#[test]
fn an_interrupted_import_is_kept_for_a_day() {
    let mut tool = interrupted();
    for (hours, expected) in [(1, "+a"), (23, "+a"), (1, "")] {
        advance_us(hours * 3_600_000_000);
        tool.lab.run_ms(50);
        assert_eq!(tool.catalog(0), expected);
    }
}

#[test]
fn a_clone_outlives_its_template() {
    let (mut tool, template) = (Tool::on_pool(), ImportTarget::Template { time: 5 });
    tool.import("os", template, &[START, data(3), END], 4)
        .unwrap();
    let again = tool.open_import("os", template);
    assert_eq!(tool.finish(&again), Err(JobError::Exists));
    let clone = |is_thin| JobTask::Create {
        name: name("os"),
        volume_id: VolumeId::from_random(1),
        mib: 320 << 10,
        is_thin,
        origin: Some(Origin::Template { name: name("os") }),
    };
    assert_eq!(tool.run(clone(false)), Err(JobError::NoSpace));
    tool.run(clone(true)).unwrap();
    assert_eq!(tool.catalog(0), "@os os");
    tool.run(JobTask::DeleteTemplate { name: name("os") })
        .unwrap();
    assert_eq!(tool.catalog(0), "os");
    assert_eq!(tool.contents(volume("os")), "3=4");
}

#[test]
fn damage_ends_an_export_unless_it_salvages() {
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(3), END], 0x5a)
        .unwrap();
    let disk = tool.lab.boards[0].disk.clone().unwrap();
    disk.write(disk.find(&[0x5a; 512])[8], &[1; 512]);
    assert_eq!(tool.contents(volume("a")), "Damaged");
    assert_eq!(unrepaired(&tool.lab), ["a 49..50"]);
    assert_eq!(tool.export(volume("a"), None, ExportMode::Salvage), "3=90");

    tool.snapshot(&["a"], 1).unwrap();
    tool.run(JobTask::Rollback {
        volumes: names(&["a"]),
        id: 1,
        keep: new_snapshot(2),
        rank: ReplicaRank::default(),
    })
    .unwrap();
    tool.wait_for(|it| unrepaired(&it.lab).into_iter().find(|it| it == "a 49..50"));
}

#[test]
fn a_removed_volumes_space_is_free_when_its_job_ends() {
    let mut tool = Tool::on_pool();
    let free_mib = |tool: &Tool| {
        let queue = tool.lab.boards[0].parts.pool.lock().unwrap();
        (free_bytes(queue.pool()) >> 20) as u32
    };
    let before = free_mib(&tool);
    tool.run(create("a", before - 2)).unwrap();
    assert!(free_mib(&tool) <= 2);
    tool.run(remove("a", false)).unwrap();
    assert_eq!(free_mib(&tool), before);
}

#[test]
fn a_snapshot_does_not_wait_behind_exports() {
    let mut tool = Tool::on_pool();
    let records = Vec::from_iter([START].into_iter().chain((0..8).map(data)).chain([END]));
    tool.import("a", VOLUME, &records, 1).unwrap();
    let exports = [(); 4].map(|()| tool.open_export(volume("a"), None, ExportMode::Verified));
    tool.snapshot(&["a"], 1).unwrap();
    assert_eq!(tool.status(&exports[2]), JobStatus::Running {});
    assert_eq!(tool.status(&exports[3]), JobError::Busy.into());
    advance_us(30_000_000);
    tool.lab.run_ms(10);
    assert!(tool.volumes().is_idle(), "their tools are gone");
}

#[test]
fn an_import_over_a_base_has_only_the_streams_bytes_and_shares_equal_chunks() {
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(1), data(3), data(5), END], 90)
        .unwrap();
    let over = |to: &'static str, mib| {
        move |cluster| JobTask::ImportOver {
            name: name(to),
            volume_id: VolumeId::from_random(1),
            mib,
            is_thin: true,
            base: volume("a"),
            cluster,
        }
    };
    tool.run_with_stream(over("b", 2), &[START, data(1), data(4), END], 90)
        .unwrap();
    tool.run_with_stream(over("c", 3), &[START, data(3), data(40), END], 2)
        .unwrap();
    assert_eq!(
        tool.run_with_stream(over("d", 1), &[START, END], 0),
        Err(JobError::Invalid)
    );
    tool.cut_power();
    assert_eq!(tool.catalog(0), "a b c");
    assert_eq!(
        ["a", "b", "c"].map(|it| tool.contents(volume(it))),
        ["1=90 3=90 5=90", "1=90 4=90", "3=2 40=2"]
    );
    let sectors = tool.lab.boards[0].disk.as_ref().unwrap().find(&[90; 512]);
    assert_eq!(BTreeSet::from_iter(sectors).len() * 512, 4 * CHUNK);
}

#[test]
fn a_patch_changes_only_what_its_stream_names_and_is_continued_only_by_itself() {
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(1), data(3), data(5), END], 90)
        .unwrap();
    tool.snapshot(&["a"], 1).unwrap();
    let patch = |id, snapshot: Option<u64>| {
        move |cluster| JobTask::Patch {
            name: name("b"),
            volume_id: VolumeId::from_random(1),
            mib: 2,
            volume: name("a"),
            base: 1,
            id,
            snapshot: snapshot.map(new_snapshot),
            cluster,
        }
    };
    let zeros = |first, count| Record::Changed {
        first,
        count,
        is_zero: true,
    };
    let snapshot = |id| Origin::Snapshot {
        volume: name("a"),
        id,
    };
    for wrong in [zeros(0, 1), zeros(31, 2), zeros(4, u32::MAX)] {
        let result = tool.run_with_stream(patch(7, None), &[START, data(1), wrong, END], 2);
        assert_eq!(result, Err(JobError::Invalid));
    }
    let interrupt = |tool: &mut Tool, id| {
        let job = tool.begin(patch(id, Some(id))(key().cluster));
        tool.settle(&job);
        tool.send(&job, &[START, data(0), RESUME, data(2)], 4);
        tool.snapshot(&["a"], 100 + id).unwrap();
        tool.cut_power();
    };
    interrupt(&mut tool, 7);
    tool.run_with_stream(patch(7, Some(7)), &[RESUME, data(2), zeros(3, 2), END], 6)
        .unwrap();
    interrupt(&mut tool, 8);
    assert_eq!(
        tool.run_with_stream(patch(9, Some(9)), &[RESUME, END], 6),
        Err(JobError::Invalid)
    );
    tool.run_with_stream(patch(9, None), &[START, data(5), END], 6)
        .unwrap();
    tool.cut_power();
    assert_eq!(
        [volume("a"), snapshot(7), volume("b")].map(|it| tool.contents(it)),
        ["1=90 3=90 5=90", "0=4 1=90 2=6 5=90", "1=90 3=90 5=6"]
    );
}

#[test]
fn a_repair_takes_only_bytes_that_match_the_version_and_the_checksum() {
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(3), END], 90)
        .unwrap();
    let disk = tool.lab.boards[0].disk.clone().unwrap();
    disk.write(disk.find(&[90; 512])[8], &[1; 512]);
    let other_end = Record::End { digest: [8; _] };
    for (name, end) in [("copy", END), ("unrelated", other_end)] {
        tool.import(name, VOLUME, &[START, data(3), end], 90)
            .unwrap();
    }
    let [same, unproven] = ["copy", "unrelated"].map(|it| tool.version(volume(it), 3));
    let repair = |tool: &mut Tool, chunk, version, byte| {
        let task = |cluster| JobTask::Repair {
            origin: volume("a"),
            chunk,
            version,
            cluster,
        };
        tool.run_with_stream(task, &[START, data(0), END], byte)
    };
    assert_eq!(repair(&mut tool, 32, same, 90), Err(JobError::Invalid));
    // Chunk 2 is a hole.
    for chunk in [2, 3] {
        repair(&mut tool, chunk, same, 77).unwrap();
    }
    assert!(disk.find(&[77; 512]).is_empty());
    repair(&mut tool, 3, unproven, 90).unwrap();
    assert_eq!(unrepaired(&tool.lab), ["a 49..50"]);
    repair(&mut tool, 3, same, 90).unwrap();
    assert!(unrepaired(&tool.lab).is_empty());
    tool.cut_power();
    assert_eq!(tool.contents(volume("a")), "3=90");
}

#[test]
fn templates_of_one_name_repair_each_other_only_if_they_have_the_same_contents() {
    let (mut tool, template) = (Tool::on_pool(), ImportTarget::Template { time: 5 });
    let versions = [7, 7, 8].map(|digest| {
        let end = Record::End {
            digest: [digest; _],
        };
        tool.import("os", template, &[START, data(3), end], 4)
            .unwrap();
        let version = tool.version(Origin::Template { name: name("os") }, 3);
        tool.run(JobTask::DeleteTemplate { name: name("os") })
            .unwrap();
        version
    });
    assert_eq!(
        versions.map(|it| it.matches(&versions[0])),
        [true, true, false]
    );
}
