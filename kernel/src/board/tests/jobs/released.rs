//! The jobs that released tools send.

use cluster_proto::ids::MigrationId;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::volumes::{VolumeError, VolumeRequest, VolumeState, VolumeTask};
use storage::Kind;

use super::tool::{END, START, Tool, VOLUME, data, name, names, volume};
use crate::board::tests::saves::save;
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io};
use crate::testing::package::{disk_guest, local};

impl Tool {
    fn request(&mut self, task: VolumeTask, volumes: &[&str], mib: u32) -> VolumeRequest {
        VolumeRequest {
            id: self.new_id(),
            task,
            name: name(volumes[0]),
            mib,
            others: names(&volumes[1..]),
        }
    }

    /// Repeats a request until its job ends or wants fragments.
    fn repeat(&mut self, request: &VolumeRequest) -> VolumeError {
        let is_settled = |it: &VolumeState| {
            it.done == VolumeState::DONE || it.trouble != VolumeError::None || it.gathered.is_some()
        };
        self.wait_for(|tool| Some(tool.volumes().start_job(request)).filter(is_settled))
            .trouble
    }

    pub fn order(&mut self, task: VolumeTask, volumes: &[&str], mib: u32) -> VolumeError {
        let request = self.request(task, volumes, mib);
        self.repeat(&request)
    }

    fn listed(&self) -> String {
        let volumes = self
            .volumes()
            .list(0)
            .unwrap()
            .volumes
            .into_iter()
            .filter(|it| it.name != "data");
        let mut volumes = Vec::from_iter(volumes.map(|it| format!("{}:{}", it.name, it.mib)));
        volumes.sort();
        volumes.join(" ")
    }

    fn fill_chunk(&mut self, job: u64, chunk: u32, byte: u8) {
        let write = |tool: &Self, fragment| {
            tool.volumes()
                .write_fragment(job, chunk, fragment, &[byte; CHUNK_PIECE])
        };
        (0..64).for_each(|fragment| _ = write(self, fragment));
        self.wait_for(|tool| write(tool, 0).gathered.filter(|it| it.has_room));
    }

    /// Like [`Tool::contents`], by fragments.
    fn read(&mut self, volume: &str) -> String {
        let (request, mut seen, mut next) =
            (self.request(VolumeTask::Read, &[volume], 0), Vec::new(), 0);
        assert!(self.volumes().start_job(&request).gathered.is_some());
        while let chunk = self
            .wait_for(|tool| {
                tool.volumes()
                    .seek(request.id, next)
                    .gathered
                    .filter(|it| it.has_room)
            })
            .chunk
            && chunk != u32::MAX
        {
            let mut bytes = [0; _];
            self.volumes().read_fragment(request.id, 0, &mut bytes);
            seen.push(format!("{chunk}={}", bytes[0]));
            next = chunk + 1;
        }
        assert_eq!(
            self.volumes().write_fragment(request.id, 0, 0, &[]).done,
            VolumeState::DONE
        );
        seen.join(" ")
    }
}

#[test]
fn both_formats_carry_out_the_same_jobs() {
    use VolumeError::{Exists, NoRoom, None, Unknown};
    use VolumeTask::{Copy, Exchange, Fill, Grow, Make, Remove};
    let mut tool = Tool::on_pool();
    let fill = tool.request(Fill, &["a"], 1);
    assert_eq!(tool.repeat(&fill), None);
    tool.fill_chunk(fill.id, 2, 5);
    tool.fill_chunk(fill.id, 15, 6);
    assert!(
        tool.volumes()
            .list(0)
            .unwrap()
            .volumes
            .iter()
            .any(|it| it.name == "a" && !it.ready)
    );
    tool.wait_for(|tool| {
        tool.volumes()
            .write_fragment(fill.id, 0, 0, &[])
            .gathered
            .is_none()
            .then_some(())
    });
    assert_eq!(tool.repeat(&fill), None);
    for (task, volumes, mib, expected) in [
        (Make, &["a"][..], 1, Exists),
        (Make, &["b"], 1_000, NoRoom),
        (Make, &["b@c"], 1, Unknown),
        (Make, &["b"], 1, None),
        (Copy, &["c", "nothing"], 0, Unknown),
        (Copy, &["c", "a"], 0, None),
        (Grow, &["c"], 2, None),
        (Exchange, &["b", "c", "a"], 0, Exists),
        (Exchange, &["b", "c", "old"], 0, None),
        (Remove, &["c"], 0, Unknown),
        (Remove, &["a"], 0, None),
    ] {
        assert_eq!(
            tool.order(task, volumes, mib),
            expected,
            "{task:?} {volumes:?}"
        );
    }
    tool.cut_power();
    assert_eq!(tool.listed(), "b:2 old:1");
    assert_eq!(tool.read("b"), "2=5 15=6");
    assert_eq!(tool.read("old"), "");
}

#[test]
fn a_late_duplicate_of_a_request_does_nothing() {
    let mut tool = Tool::on_pool();
    let remove = tool.request(VolumeTask::Remove, &["a"], 0);
    assert_eq!(tool.repeat(&remove), VolumeError::Unknown);
    tool.order(VolumeTask::Make, &["a"], 1);
    assert_eq!(tool.repeat(&remove), VolumeError::Unknown);
    assert_eq!(tool.listed(), "a:1");
}

#[test]
fn a_fill_that_is_cut_short_leaves_nothing() {
    let mut tool = Tool::on_pool();
    for is_power_cut in [false, true] {
        let fill = tool.request(VolumeTask::Fill, &["a"], 1);
        tool.repeat(&fill);
        tool.fill_chunk(fill.id, 2, 5);
        tool.order(VolumeTask::Make, &["flushed"], 1);
        tool.order(VolumeTask::Remove, &["flushed"], 0);
        match is_power_cut {
            true => tool.cut_power(),
            false => _ = tool.volumes().write_fragment(fill.id, u32::MAX, 0, &[]),
        }
        tool.lab.run_ms(50);
        assert_eq!(tool.catalog(0), "");
    }
}

#[test]
fn a_power_cut_at_any_step_of_a_copy_leaves_all_of_it_or_nothing() {
    let mut tool = Tool::on_pool();
    tool.import("a", VOLUME, &[START, data(1), END], 9).unwrap();
    for steps in 0.. {
        let copy = tool.request(VolumeTask::Copy, &["b", "a"], 0);
        tool.volumes().start_job(&copy);
        (0..steps).for_each(|_| tool.lab.step());
        let is_done = tool.volumes().start_job(&copy).done == VolumeState::DONE;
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
    let request = VolumeRequest {
        id: MigrationId::of_file(1).0,
        ..tool.request(VolumeTask::CopyWhenSaved, &["saving", "a", "b"], 0)
    };
    tool.volumes().start_job(&request);
    write(&mut tool, 0, 1);
    write(&mut tool, 1, 2);
    save(&mut tool.lab);
    write(&mut tool, 1, 3);
    assert_eq!(tool.repeat(&request), VolumeError::None);
    assert_eq!(tool.listed(), "a:100 b:200 saving:300");
    assert_eq!(tool.read("saving"), "0=1 1600=2");
    assert_eq!(tool.contents(volume("saving")), "0=1 1600=2");
    assert_eq!(
        tool.order(VolumeTask::Remove, &["a"], 0),
        VolumeError::Taken
    );
    tool.order(VolumeTask::Remove, &["saving"], 0);
    assert_eq!(tool.catalog(0), "a b");
}

#[test]
fn a_save_does_not_fall_silent_while_the_disk_stalls() {
    let guest = disk_guest("db", &[local("a")]);
    let drive = Drive::of(&guest, 0);
    let mut tool = Tool::start(&[guest], || {
        Some(FakeDisk::with_pool().with_volume("a", Kind::Thin, 1))
    });
    let request = VolumeRequest {
        id: MigrationId::of_file(1).0,
        ..tool.request(VolumeTask::CopyWhenSaved, &["saving", "a"], 0)
    };
    tool.volumes().start_job(&request);
    tool.lab.run_ms(100);
    let disk = tool.lab.boards[0].disk.clone().unwrap();
    // This outlasts the first pause, so the save waits with the guest paused and then with it running.
    disk.state().stalls.push_back(1_200_000);
    drive.start(Io::Write(0, vec![1; 4096]));
    tool.lab.run_ms(5);
    save(&mut tool.lab);
    assert_eq!(tool.repeat(&request), VolumeError::None);
    assert_eq!(tool.read("saving"), "0=1");
}
