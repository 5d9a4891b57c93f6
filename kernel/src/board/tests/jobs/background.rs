//! Jobs and queries beside a busy guest, on cards with the model's timing. `--nocapture` shows the ratios.

use std::cell::RefCell;
use std::rc::Rc;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::datasets::DiskReport;
use cluster_proto::service::jobs::{ExportMode, JobTask, Origin};
use cluster_proto::state::types::Operation;
use storage::requests::BLOCK_SECTORS;
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, Kind};

use super::tool::{END, START, Tool, VOLUME, data, name};
use crate::testing::FakeDisk;
use crate::testing::card::Card;
use crate::testing::disk_program::{DEPTH, Drive, Io, Ticket};
use crate::testing::package::{disk_guest, local};
use crate::time::now_micros;

const CHUNK: u64 = CHUNK_BYTES as u64;
const CHUNK_SECTORS: u64 = CHUNK_BLOCKS as u64 * BLOCK_SECTORS;
/// A job is measured over whole turns of a resync, without its first and last chunks.
const TURN_CHUNKS: u64 = 64;
const MARGIN_CHUNKS: u64 = 16;
/// The busy guest writes to the MiB that starts here.
const BUSY_CHUNK: u64 = 400;

fn job_chunks(turns: u64) -> u64 {
    turns * TURN_CHUNKS + 2 * MARGIN_CHUNKS
}

#[derive(Clone, Copy, Debug)]
enum Load {
    /// Writes of 4 KiB, eight in flight.
    Burst,
    /// One such write and a flush, in turn.
    Commits,
    /// Writes of 128 KiB, two in flight.
    Sequential,
}

impl Load {
    fn depth(self) -> usize {
        match self {
            Self::Burst => DEPTH as usize,
            Self::Commits => 1,
            Self::Sequential => 2,
        }
    }

    fn request(self, number: u64) -> Io {
        let at = |block: u64| BUSY_CHUNK * CHUNK_SECTORS + block % 256 * BLOCK_SECTORS;
        match self {
            Self::Commits if number % 2 == 1 => Io::Flush,
            Self::Sequential => Io::Write(at(32 * number), vec![1; 2 * CHUNK_BYTES]),
            _ => Io::Write(at(37 * number), vec![1; BLOCK_BYTES]),
        }
    }
}

/// The moment at which one of the guest's requests was answered.
#[derive(Clone, Copy)]
struct Sample {
    at_us: u64,
    card: Card,
}

/// The guest `db` has the local volume `a` on board 0, and `other` has `b` there.
struct Site {
    tool: Tool,
    drives: [Drive; 2],
    samples: Rc<RefCell<Vec<Sample>>>,
}

impl Site {
    fn start() -> Self {
        let guests = [
            disk_guest("db", &[local("a")]),
            disk_guest("other", &[local("b")]),
        ];
        let disk = || {
            let disk = FakeDisk::with_pool_of(8 << 30);
            disk.state().card = Some(Card::default());
            Some(
                disk.with_volume("a", Kind::Thin, 32)
                    .with_volume("b", Kind::Thin, 32),
            )
        };
        Self {
            drives: guests.each_ref().map(|it| Drive::of(it, 0)),
            tool: Tool::start(&guests, disk),
            samples: Rc::default(),
        }
    }

    fn disk(&self, board: usize) -> FakeDisk {
        self.tool.lab.boards[board].disk.clone().unwrap()
    }

    fn set_slowness(&self, board: usize, slowness: u64) {
        self.disk(board).state().card.as_mut().unwrap().slowness = slowness;
    }

    /// Has `db` write so many bytes to each of these chunks.
    fn fill(&mut self, chunks: std::ops::Range<u64>, bytes: usize) {
        let write =
            |it| self.drives[0].start(Io::Write(it * CHUNK_SECTORS, vec![Card::TRACED; bytes]));
        for ticket in Vec::from_iter(chunks.map(write)) {
            self.tool.lab.wait_for(ticket).unwrap();
        }
    }

    /// Keeps a guest busy from now on, and samples the card of `board`.
    fn keep_busy(&mut self, guest: usize, load: Load, board: usize) {
        let (drive, disk, samples) = (self.drives[guest], self.disk(board), self.samples.clone());
        let (mut tickets, mut numbers) = (Vec::<Ticket>::new(), 0..);
        self.tool.lab.each_step = Some(Box::new(move || {
            for ticket in tickets.extract_if(.., |it| it.answer().is_some()) {
                ticket.answer().unwrap().unwrap();
                let (at_us, card) = (now_micros().0, disk.state().card.unwrap());
                samples.borrow_mut().push(Sample { at_us, card });
            }
            tickets.resize_with(load.depth(), || {
                drive.start(load.request(numbers.next().unwrap()))
            });
        }));
    }

    /// After a job: checks its share of the card, and the guest's rate beside it against that from now on.
    fn check_ratios(&mut self, what: &str, turns: u64) {
        self.tool.lab.run_ms(50);
        let alone_from = self.samples.borrow().len();
        self.tool.lab.run_ms(250 * turns);
        let samples = self.samples.borrow();
        let [first, last] = [MARGIN_CHUNKS, job_chunks(turns) - MARGIN_CHUNKS]
            .map(|chunk| samples.partition_point(|it| it.card.traced_bytes < chunk * CHUNK));
        let time = |from: usize, to: usize| (samples[to].at_us - samples[from].at_us) as f64;
        let rate = |from: usize, to: usize| 1e6 * (to - from) as f64 / time(from, to);
        let alone = rate(alone_from, samples.len() - 1);
        let ratio = rate(first, last) / alone;
        let share = (samples[last].card.traced_us - samples[first].card.traced_us) as f64
            / time(first, last);
        let gap_ms = (first..last)
            .map(|it| time(it, it + 1) / 1e3)
            .fold(0.0, f64::max);
        println!(
            "{what}: the guest keeps {ratio:.2} of {alone:.0} requests/s and waits up to {gap_ms:.0} ms; \
             the job has {share:.3} of the card"
        );
        assert!(ratio >= 0.7 && share >= 0.2, "{what}");
    }
}

/// `db` gets a second copy while `guest` is busy. `slowness` is that of the two boards' cards.
fn resync(guest: usize, load: Load, slowness: [u64; 2], turns: u64) {
    let mut site = Site::start();
    site.fill(0..job_chunks(turns), CHUNK_BYTES);
    (0..2).for_each(|board| site.set_slowness(board, slowness[board]));
    site.keep_busy(guest, load, 1);
    let (db, to) = (GuestId(0), BoardId(1));
    site.tool.lab.adopt(1, "a");
    site.tool
        .lab
        .execute(Operation::Replicate { guest: db, to });
    site.tool.lab.run_until("the copy is in sync", |it| {
        it.state(0, |state| state.in_sync(db).has(to))
    });
    site.check_ratios(
        &format!("a resync on cards {slowness:?} beside {load:?} of guest {guest}"),
        turns,
    );
}

fn import(load: Load, turns: u64) {
    let mut site = Site::start();
    site.set_slowness(0, 1);
    site.keep_busy(0, load, 0);
    let records = [
        vec![START],
        (0..job_chunks(turns) as u32).map(data).collect(),
        vec![END],
    ]
    .concat();
    let task = |cluster| JobTask::Import {
        name: name("new"),
        mib: 32,
        target: VOLUME,
        cluster,
    };
    site.tool
        .run_with_stream(task, &records, Card::TRACED)
        .unwrap();
    site.check_ratios(&format!("an import beside {load:?}"), turns);
}

#[test]
fn a_resync_yields_to_its_guests_commits() {
    resync(0, Load::Commits, [1, 1], 1);
}

#[test]
fn a_resync_to_a_slower_card_yields_to_its_guests_writes() {
    resync(0, Load::Sequential, [0, 1], 1);
}

#[test]
fn a_resync_yields_to_another_guest() {
    resync(1, Load::Commits, [1, 1], 1);
}

#[test]
fn an_import_yields_to_a_guest() {
    import(Load::Commits, 1);
}

#[test]
#[ignore = "a benchmark"]
fn jobs_yield_to_every_load() {
    let mut results = Vec::new();
    for load in [Load::Burst, Load::Commits, Load::Sequential] {
        results.push(std::thread::spawn(move || import(load, 3)).join());
        for slowness in [[1, 1], [0, 1]] {
            results.push(std::thread::spawn(move || resync(0, load, slowness, 3)).join());
        }
    }
    assert!(results.iter().all(Result::is_ok));
}

#[test]
fn figures_and_exports_wait_for_no_checkpoint() {
    let mut site = Site::start();
    site.fill(0..2, BLOCK_BYTES);
    site.tool.snapshot(&["a"], 1).unwrap();
    site.fill(0..1, BLOCK_BYTES);
    site.tool.run(JobTask::Measure {}).unwrap();
    site.fill(2..200, BLOCK_BYTES);
    site.tool.snapshot(&["a"], 2).unwrap();
    site.set_slowness(0, 1);
    let tool = &mut site.tool;
    let pool = tool.lab.boards[0].parts.pool;
    let applied = || pool.lock().unwrap().pool().applied();
    let before = applied();
    let figures = |tool: &mut Tool, task| {
        tool.run(task).unwrap();
        let report = tool.wait_for(|it| {
            Some(it.volumes().with_figures(DiskReport::default())).filter(|it| !it.is_counting)
        });
        assert!(report.max_used_bytes > 200 * CHUNK);
        let entry = tool.entries().remove(0);
        (entry.used_bytes, entry.snapshot_bytes, report.is_lagging)
    };
    assert_eq!(
        figures(tool, JobTask::Refresh {}),
        (200 * CHUNK, Some(CHUNK), true)
    );
    let newest = Origin::Snapshot {
        volume: name("a"),
        id: 2,
    };
    assert!(
        tool.export(newest, Some(1), ExportMode::Ranges)
            .starts_with("0+1 ")
    );
    assert_eq!(applied(), before);
    site.set_slowness(0, 0);
    assert_eq!(
        figures(&mut site.tool, JobTask::Measure {}),
        (200 * CHUNK, Some(CHUNK), false)
    );
}
