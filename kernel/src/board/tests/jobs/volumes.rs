//! The jobs that create, copy, exchange and remove whole volumes.

use cluster_proto::ids::{MigrationId, VolumeId};
use cluster_proto::service::jobs::{JobError, JobRequest, JobStatus, JobTask};
use storage::Kind;

use super::tool::{END, START, Tool, VOLUME, create, data, name, names, remove, volume};
use crate::board::tests::saves::save;
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io};
use crate::testing::package::{disk_guest, local};

fn copy(from: &str, to: &str) -> JobTask {
    JobTask::Create {
        name: name(to),
        volume_id: VolumeId::from_random(1),
        mib: 0,
        is_thin: true,
        origin: Some(volume(from)),
    }
}

fn exchange(volume: &str, replacement: &str, keep_as: &str) -> JobTask {
    JobTask::Exchange {
        name: name(volume),
        replacement: name(replacement),
        keep_as: name(keep_as),
    }
}

impl Tool {
    /// Starts the job that waits for [`save`].
    fn snapshot_on_save(&self, volumes: &[&str]) -> JobRequest {
        let job = JobRequest {
            id: MigrationId::of_file(1).0,
            task: JobTask::SnapshotOnSave {
                name: name("saving"),
                volumes: names(volumes),
            },
        };
        self.status(&job);
        job
    }

    /// The volumes with their sizes in MiB.
    fn listed(&self) -> String {
        let entries = self.entries().into_iter();
        let mut volumes =
            Vec::from_iter(entries.map(|it| format!("{}:{}", it.name, it.bytes >> 20)));
        volumes.sort();
        volumes.join(" ")
    }
}

#[test]
fn volumes_are_created_copied_exchanged_and_removed() {
    use JobError::{Exists, Invalid, NoSpace, NotFound};
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(2), data(15), END], 5)
        .unwrap();
    let grow = JobTask::Grow {
        name: name("c"),
        mib: 3,
    };
    for (task, expected) in [
        (create("a", 1), Err(Exists)),
        (create("b", 1_000), Err(NoSpace)),
        (create("b@c", 1), Err(Invalid)),
        (create("b", 1), Ok(())),
        (copy("nothing", "c"), Err(NotFound)),
        (copy("a", "c"), Ok(())),
        (grow, Ok(())),
        (exchange("b", "c", "a"), Err(Exists)),
        (exchange("b", "c", "old"), Ok(())),
        (remove("c", false), Err(NotFound)),
        (remove("a", false), Ok(())),
    ] {
        assert_eq!(tool.run(task.clone()), expected, "{task:?}");
    }
    tool.cut_power();
    assert_eq!(tool.listed(), "b:3 old:1");
    assert_eq!(tool.contents(volume("b")), "15=5 2=5");
    assert_eq!(tool.contents(volume("old")), "");
}

#[test]
fn a_late_duplicate_of_a_request_does_nothing() {
    let mut tool = Tool::on_pool();
    let removal = tool.begin(remove("a", false));
    assert_eq!(tool.finish(&removal), Err(JobError::NotFound));
    tool.run(create("a", 1)).unwrap();
    assert_eq!(tool.finish(&removal), Err(JobError::NotFound));
    assert_eq!(tool.listed(), "a:1");
}

#[test]
fn an_import_that_is_cut_short_before_a_resume_point_leaves_nothing() {
    let mut tool = Tool::on_pool();
    for is_power_cut in [false, true] {
        let import = tool.open_import("a", VOLUME);
        tool.send(&import, &[START, data(2)], 5);
        tool.run(create("flushed", 1)).unwrap();
        tool.run(remove("flushed", false)).unwrap();
        match is_power_cut {
            true => tool.cut_power(),
            false => _ = tool.volumes().cancel_job(import.id),
        }
        tool.lab.run_ms(50);
        assert_eq!(tool.catalog(0), "");
    }
}

#[test]
fn streams_reach_a_tool_behind_a_nat_that_gives_each_flow_another_port() {
    let mut tool = Tool::on_pool();
    tool.request_port = 40_000;
    tool.import("a", VOLUME, &[START, data(1), END], 9).unwrap();
    assert_eq!(tool.contents(volume("a")), "1=9");
}

#[test]
fn a_power_cut_at_any_step_of_a_copy_leaves_all_of_it_or_nothing() {
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(1), END], 9).unwrap();
    for steps in 0.. {
        let job = tool.begin(copy("a", "b"));
        (0..steps).for_each(|_| tool.lab.step());
        let is_done = tool.status(&job) == JobStatus::Done {};
        tool.cut_power();
        if is_done || tool.catalog(0) != "a" {
            break;
        }
    }
    assert_eq!(tool.catalog(0), "a b");
    assert_eq!(tool.contents(volume("b")), "1=9");
}

#[test]
fn a_save_takes_snapshots_that_read_as_one_volume() {
    let guest = disk_guest("db", &[local("a"), local("b")]);
    let drives = [0, 1].map(|it| Drive::of(&guest, it));
    // Copies of these would not fit.
    let mut tool = Tool::start(&[guest], || {
        Some(
            FakeDisk::with_pool()
                .with_volume("a", Kind::Thin, 100)
                .with_volume("b", Kind::Thin, 200),
        )
    });
    let write = |tool: &mut Tool, drive: usize, byte| {
        _ = tool
            .lab
            .io(drives[drive], Io::Write(0, vec![byte; 4096]))
            .unwrap()
    };
    let job = tool.snapshot_on_save(&["a", "b"]);
    write(&mut tool, 0, 1);
    write(&mut tool, 1, 2);
    save(&mut tool.lab);
    write(&mut tool, 1, 3);
    tool.finish(&job).unwrap();
    assert_eq!(tool.listed(), "a:100 b:200 saving:300");
    assert_eq!(tool.contents(volume("saving")), "0=1 1600=2");
    assert_eq!(tool.run(remove("a", true)), Err(JobError::InUse));
    tool.run(remove("saving", false)).unwrap();
    assert_eq!(tool.catalog(0), "a b");
}

#[test]
fn a_save_does_not_fall_silent_while_the_disk_stalls() {
    let guest = disk_guest("db", &[local("a")]);
    let drive = Drive::of(&guest, 0);
    let mut tool = Tool::start(&[guest], || {
        Some(FakeDisk::with_pool().with_volume("a", Kind::Thin, 1))
    });
    let job = tool.snapshot_on_save(&["a"]);
    tool.lab.run_ms(100);
    let disk = tool.lab.boards[0].disk.clone().unwrap();
    // This outlasts the first pause, so the save waits with the guest paused and then with it running.
    disk.state().stalls.push_back(1_200_000);
    drive.start(Io::Write(0, vec![1; 4096]));
    tool.lab.run_ms(5);
    save(&mut tool.lab);
    tool.finish(&job).unwrap();
    assert_eq!(tool.contents(volume("saving")), "0=1");
}
