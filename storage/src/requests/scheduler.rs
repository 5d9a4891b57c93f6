//! Shares the disk among guests, background jobs and checkpoints.
//!
//! The disk serves commands in order, and the log makes writes visible in order, so all is decided before work starts.
//! Each guest may have the same amount at the disk. Other work rests after each turn for a multiple of the time that
//! the turn took, unless the guests have been idle for a while. Times are microseconds.

use super::clients::MAX_CLIENTS;
use crate::layout::CHUNK_BLOCKS;

/// Whose account a request is on: its client's, or [`BACKGROUND`].
pub type Lane = u8;
pub const BACKGROUND: Lane = MAX_CLIENTS as Lane;

/// The blocks that a guest may be reading, and as many writing: 6 ms of an SD card. A disk with a cache takes twice
/// as many.
const GUEST_BLOCKS: u16 = 2 * CHUNK_BLOCKS as u16;
/// The same for all background jobs together. Each turn interrupts the guests' sequential writes, so turns are long.
const BACKGROUND_BLOCKS: u16 = 8 * CHUNK_BLOCKS as u16;
/// A read command costs as much as transferring this many blocks. Writes share their commands.
const READ_OVERHEAD_BLOCKS: u16 = 3;
/// The share of the disk's time for background jobs, and for a checkpoint that nobody needs yet.
const BACKGROUND_PERCENT: u64 = 21;
const CHECKPOINT_PERCENT: u64 = 50;
/// A guest that waits for each request leaves the disk idle in between, and must not find it taken every time.
const ANTICIPATION_US: u64 = 20_000;
/// The longest rest, so that a stall of the disk is not multiplied.
const MAX_REST_US: u64 = 250_000;

/// What yields to guests.
#[derive(Clone, Copy)]
pub enum Work {
    Background,
    Checkpoint,
}

/// The blocks of a lane that are queued or in flight.
#[derive(Clone, Copy, Default)]
struct Load {
    reading: u16,
    writing: u16,
}

pub struct Scheduler {
    loads: [Load; 1 << Lane::BITS],
    guest_blocks: u16,
    /// It stays at zero for a host without a clock, and then nothing rests.
    now: u64,
    commands: usize,
    /// When the disk began with its current command.
    busy_since: u64,
    /// What has happened since the clock was last set.
    has_completed: bool,
    charged: Option<Work>,
    pub has_guest_request: bool,
    pub has_guest_read: bool,
    /// Until when guests count as active, and as reading.
    guests_until: u64,
    readers_until: u64,
    /// When each kind of [`Work`] may continue.
    rests_until: [u64; 2],
    /// True if the pool refused a guest's write at the last attempt.
    pub is_writer_stalled: bool,
    /// When something that has been held back since the clock was last set may start.
    pub due: Option<u64>,
}

impl Scheduler {
    pub fn new(has_write_cache: bool) -> Self {
        Self {
            loads: [Load::default(); _],
            guest_blocks: GUEST_BLOCKS << u8::from(has_write_cache),
            now: 0,
            commands: 0,
            busy_since: 0,
            has_completed: false,
            charged: None,
            has_guest_request: false,
            has_guest_read: false,
            guests_until: 0,
            readers_until: 0,
            rests_until: [0; _],
            is_writer_stalled: false,
            due: None,
        }
    }

    #[inline]
    pub fn set_time(&mut self, now: u64, is_checkpoint_needed: impl Fn() -> bool) {
        (self.now, self.due) = (now, None);
        if core::mem::take(&mut self.has_guest_request) {
            self.guests_until = now + ANTICIPATION_US;
        }
        if core::mem::take(&mut self.has_guest_read) {
            // A read may wait for a whole turn, and its guest is no less active for that.
            self.readers_until = now + MAX_REST_US;
        }
        if let Some(work) = self.charged.take() {
            let percent = match work {
                Work::Checkpoint if is_checkpoint_needed() => CHECKPOINT_PERCENT,
                _ => BACKGROUND_PERCENT,
            };
            let period = now.saturating_sub(self.busy_since) * 100 / percent;
            let until = &mut self.rests_until[work as usize];
            *until = (self.busy_since.max(*until) + period).min(now + MAX_REST_US);
        }
        if core::mem::take(&mut self.has_completed) || self.commands == 0 {
            self.busy_since = now;
        }
    }

    /// Returns true unless `work` has to rest for guests, who want the disk until `wanted_until`.
    #[inline]
    fn is_turn(&mut self, work: Work, wanted_until: u64) -> bool {
        let until = &mut self.rests_until[work as usize];
        let due = wanted_until.min(*until);
        if due <= self.now {
            *until = due;
        } else {
            self.due = Some(self.due.map_or(due, |it| it.min(due)));
        }
        due <= self.now
    }

    pub fn is_background_turn(&mut self) -> bool {
        self.is_turn(Work::Background, self.guests_until)
    }

    /// Writers that wait for the checkpoint would gain nothing from its rest.
    #[inline]
    pub fn is_checkpoint_turn(&mut self) -> bool {
        let wanted_until = match self.is_writer_stalled {
            true => self.readers_until,
            false => self.guests_until,
        };
        self.is_turn(Work::Checkpoint, wanted_until)
    }

    #[inline(always)]
    fn admits(&mut self, lane: Lane, blocks: u16) -> bool {
        match lane {
            BACKGROUND => blocks < BACKGROUND_BLOCKS && self.is_background_turn(),
            _ => blocks < self.guest_blocks,
        }
    }

    #[inline(always)]
    pub fn may_read(&mut self, lane: Lane) -> bool {
        self.admits(lane, self.loads[usize::from(lane)].reading)
    }

    #[inline(always)]
    pub fn may_write(&mut self, lane: Lane) -> bool {
        self.admits(lane, self.loads[usize::from(lane)].writing)
    }

    #[inline(always)]
    pub fn begin_read(&mut self, lane: Lane, blocks: usize) {
        self.loads[usize::from(lane)].reading += blocks as u16 + READ_OVERHEAD_BLOCKS;
        self.has_guest_read |= lane != BACKGROUND;
    }

    #[inline(always)]
    pub fn end_read(&mut self, lane: Lane, blocks: usize) {
        self.loads[usize::from(lane)].reading -= blocks as u16 + READ_OVERHEAD_BLOCKS;
        if lane == BACKGROUND {
            self.charge(Work::Background);
        }
    }

    #[inline(always)]
    pub fn begin_write(&mut self, lane: Lane, blocks: u32) {
        self.loads[usize::from(lane)].writing += blocks as u16;
        // Room in the log is then scarcer than the disk's time, and one turn would take all of it.
        if lane == BACKGROUND && self.is_writer_stalled {
            self.rests_until[Work::Background as usize] = self.now + MAX_REST_US;
        }
    }

    #[inline(always)]
    pub fn end_write(&mut self, lane: Lane, blocks: u32) {
        self.loads[usize::from(lane)].writing -= blocks as u16;
        if lane == BACKGROUND {
            self.charge(Work::Background);
        }
    }

    #[inline(always)]
    pub fn begin_command(&mut self) {
        self.commands += 1;
    }

    /// A lost disk also ends commands that have never begun.
    #[inline(always)]
    pub fn end_command(&mut self) {
        (self.commands, self.has_completed) = (self.commands.saturating_sub(1), true);
    }

    /// Notes that the command which has just ended was not a guest's.
    #[inline(always)]
    pub fn charge(&mut self, work: Work) {
        self.charged = Some(work);
    }
}
