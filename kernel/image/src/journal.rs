//! What the cluster's agent remembers, on the board's disk: a [`JournalWriter`] says what is to be written, this has it
//! written and flushed, one step at a time.
//!
//! The agent's core uses it, and nobody waits for the disk.
//!
//! **Locks.** The agent's, this one, the disk's.

use cluster_proto::agent::JournalLost;
use cluster_proto::journal_area::{
    self, AREA_BYTES, AREA_SECTORS, Area, Found, JournalWriter, Write,
};
use cluster_proto::node::Journal;
use cluster_proto::service::damage::Subject;
use el2_hyp::addr::{PAGE_SIZE, Pa};
use el2_hyp::arch::timer;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::Sector;
use el2_hyp::volume::table::{JOURNAL_SECTORS, JOURNAL_START};
use platform::disk::{Flush, Segment, SubmitError};

use crate::disk::{self, BoardDisk};
use crate::{damage, memory, random, warn};

const _: () = assert!(JOURNAL_SECTORS == AREA_SECTORS as u64);

/// Frames that hold an area.
const PAGES: usize = AREA_BYTES.div_ceil(PAGE_SIZE as usize).next_power_of_two();

/// How often a piece is written that the disk fails to write.
const TRIES: u32 = 3;
/// After how long a disk that does not answer is given up, milliseconds.
const TIMEOUT_MS: u64 = 30_000;

/// What the disk does for the journal.
#[derive(Clone, Copy)]
enum Step {
    /// Nothing.
    Idle,
    /// It is to write, when it has room for a request.
    Write,
    /// It writes.
    Writing,
    /// It is to flush.
    Flush,
    /// It flushes.
    Flushing,
}

struct DiskJournal {
    journal_writer: JournalWriter<'static>,
    /// What is written lies here. The disk reads it from the moment when it is told to write, until it has flushed.
    room: Pa,
    /// Where that belongs.
    place: Option<Write>,
    step: Step,
    /// How often the disk has failed to write it.
    failures: u32,
    /// When the disk was told something last, in the timer's ticks.
    told_at: u64,
    /// Records of which the agent is to hear.
    durable: u32,
    /// Whether the journal is given up, and whether the agent has heard of it.
    lost: Option<bool>,
}

static DESK: Mutex<Option<DiskJournal>> = Mutex::new(None);

/// The board's disk, if a journal can be kept there: it is made ready for volumes, so what lies between the copies of
/// the table is nobody else's.
fn place() -> Option<&'static BoardDisk> {
    disk::disk().filter(|disk| disk.can_hold_journal())
}

/// Whether this board can keep a journal.
pub fn is_possible() -> bool {
    place().is_some()
}

/// Opens the journal of `owner`, and has `recall` take back what is in it. From now on there is a new one to write.
///
/// # Errors
/// Why there can be none.
pub fn open(owner: u64, recall: impl FnOnce(Found<'_>)) -> Result<(), &'static str> {
    let disk = place().ok_or("the disk has no room for it")?;
    // A former life may have written what has not outlived a loss of power yet: this one is about to build on it.
    disk.flush_at_boot()?;
    let mut frames = [Pa(0); 2];
    let mut readable = true;
    for (frame, start) in frames.iter_mut().zip(JOURNAL_START) {
        *frame = memory::allocate(PAGES).ok_or("no memory for it")?;
        readable &= disk.read_at_boot(start, segment(*frame, AREA_BYTES))?;
    }
    let [staging, room] = frames.map(|frame| {
        // SAFETY: the frames were taken for this, are never given back, and the disk is done with them. `room` is not
        // used after this function.
        unsafe { core::slice::from_raw_parts_mut(frame.0 as *mut u8, AREA_BYTES) }
    });
    let (found, newest) = journal_area::find([&mut *staging, room], owner);
    // What cannot be read may have been the newest. Writing it anew often mends a sector.
    let found = if readable { found } else { Found::Damaged };
    if matches!(found, Found::Damaged) {
        // A new journal takes its place. If that cannot be written, it is reported as unrepaired.
        damage::metadata_damaged(Subject::Journal, true);
    }
    recall(found);
    let salt = u64::from_le_bytes(random::draw());
    *DESK.lock() = Some(DiskJournal {
        journal_writer: JournalWriter::new(owner, salt, newest, staging),
        room: frames[1],
        place: None,
        step: Step::Idle,
        failures: 0,
        told_at: 0,
        durable: 0,
        lost: None,
    });
    Ok(())
}

fn segment(at: Pa, bytes: usize) -> Segment {
    Segment {
        address: at.0,
        bytes: bytes as u32,
    }
}

/// Takes a record. [`poll`] has it written.
pub fn write(place: Journal, record: &[u8]) {
    if let Some(desk) = &mut *DESK.lock()
        && desk.lost.is_none()
        && let Err(full) = desk.journal_writer.write(place, record)
    {
        desk.give_up(&full);
    }
}

/// How many more records are durable since this was asked last.
pub fn progress() -> Result<u32, JournalLost> {
    let mut desk = DESK.lock();
    let Some(desk) = &mut *desk else { return Ok(0) };
    if desk.lost == Some(false) {
        desk.lost = Some(true);
        return Err(JournalLost);
    }
    Ok(core::mem::take(&mut desk.durable))
}

/// Whether the agent has something to hear.
pub fn has_progress() -> bool {
    let desk = DESK.lock();
    desk.as_ref()
        .is_some_and(|desk| desk.durable > 0 || desk.lost == Some(false))
}

/// Has written what waits for it, if the disk is free for that.
pub fn poll() {
    if let (Some(desk), Some(disk)) = (&mut *DESK.lock(), disk::disk()) {
        desk.poll(disk);
    }
}

/// The disk has done what it was told last, or has failed.
pub fn completed(well: bool) {
    let mut desk = DESK.lock();
    let Some(desk) = &mut *desk else { return };
    if well {
        desk.failures = 0;
        desk.step = match desk.step {
            Step::Writing => Step::Flush,
            _ => desk.durable_now(),
        };
        return;
    }
    desk.failures += 1;
    // With a flush that failed, what was written may be lost.
    desk.step = Step::Write;
    if desk.failures == TRIES {
        desk.give_up(&"the disk failed");
    }
}

/// The disk is not used any more.
pub fn lose_disk() {
    if let Some(desk) = &mut *DESK.lock() {
        desk.give_up(&"the disk is broken");
    }
}

impl DiskJournal {
    fn durable_now(&mut self) -> Step {
        self.durable += self.journal_writer.done();
        Step::Idle
    }

    fn give_up(&mut self, why: &dyn core::fmt::Display) {
        if self.lost.is_none() {
            warn!("cluster: what this board promises is not written down any more: {why}");
            self.lost = Some(false);
            damage::metadata_damaged(Subject::Journal, false);
        }
    }

    fn poll(&mut self, disk: &BoardDisk) {
        while self.lost.is_none() {
            let told = match (self.step, self.place) {
                (Step::Writing | Step::Flushing, _) => {
                    if timer::now() - self.told_at > timer::ticks(TIMEOUT_MS * 1000) {
                        self.give_up(&"the disk does not answer");
                    }
                    return;
                }
                (Step::Write, Some(write)) => {
                    let start = JOURNAL_START[usize::from(write.area == Area::Second)];
                    let first = Sector(start.0 + write.first as u64);
                    disk.write_journal(first, segment(self.room, write.bytes))
                        .map(|()| Step::Writing)
                }
                (Step::Flush, _) => match disk.flush_journal() {
                    Ok(Flush::Underway) => Ok(Step::Flushing),
                    Ok(Flush::Needless) => Ok(self.durable_now()),
                    Err(refused) => Err(refused),
                },
                (Step::Idle | Step::Write, _) => {
                    // SAFETY: the frames are this desk's, and the disk is done with them.
                    let room = unsafe {
                        core::slice::from_raw_parts_mut(self.room.0 as *mut u8, AREA_BYTES)
                    };
                    self.place = match self.journal_writer.next(room) {
                        Ok(None) => return,
                        Ok(write) => write,
                        Err(full) => return self.give_up(&full),
                    };
                    Ok(Step::Write)
                }
            };
            match told {
                Ok(step) => (self.step, self.told_at) = (step, timer::now()),
                // There is room after a guest's next request.
                Err(SubmitError::Full) => return,
                Err(_) => return self.give_up(&"the disk does not take it"),
            }
        }
    }
}
