//! One direction of a link: decides what becomes of each frame, and when.

use serde::{Deserialize, Serialize};

use super::faults::{Faults, HOLD, Rate};
use super::random::Seed;
use super::{filter, tamper};

/// Frames that may be in flight in one direction.
pub const MAX_FRAMES: usize = 8192;
/// Bytes that may be in flight in one direction.
pub const MAX_BYTES: usize = 16 << 20;
/// A frame that would wait longer than this for its turn on a slow line is dropped, nanoseconds.
pub const MAX_WAIT: u64 = 50_000_000;
/// What a frame takes on an Ethernet beside its own bytes: the preamble, the check sequence and the gap to the next.
const FRAMING_BYTES: usize = 8 + 4 + 12;

/// A moment of the lab: nanoseconds since it began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub u64);

impl Time {
    /// So many nanoseconds later.
    pub fn plus(self, nanos: u64) -> Self {
        Self(self.0.saturating_add(nanos))
    }
}

/// What went through one direction of a link, and what did not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Frames that came in.
    pub frames: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Frames that came out.
    pub passed: u64,
    /// Lost in a cut, or with the board.
    pub cut: u64,
    /// Lost since they were for a group.
    #[serde(default)]
    pub multicast: u64,
    /// Lost since they were longer than the MTU.
    #[serde(default)]
    pub long: u64,
    /// Lost by `loss`.
    pub lost: u64,
    /// Frames that did not fit into a queue.
    pub overrun: u64,
    /// Frames with a flipped bit.
    pub corrupted: u64,
    /// Those among them whose checksum is right again.
    pub tampered: u64,
    /// Frames that were doubled.
    pub duplicated: u64,
    /// Frames that were held back.
    pub reordered: u64,
}

/// What becomes of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is gone.
    Dropped,
    /// It comes out at once and as it is.
    Straight,
    /// It comes out later, or otherwise than it came in.
    Altered(Transit),
}

/// How a frame passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transit {
    /// When it comes out.
    pub due: Time,
    /// When it comes out once more.
    pub again: Option<Time>,
    /// Which of its bits is flipped.
    pub flip: Option<usize>,
    /// Whether its datagram's checksum is made right again.
    pub repaired: bool,
}

/// One direction of a link.
#[derive(Debug, Default)]
pub struct Pipe {
    faults: Faults,
    /// How fast the line is without faults.
    line_rate: Rate,
    seed: Seed,
    /// Frames since the faults were set.
    number: u64,
    /// When the line has sent all that came.
    free: Time,
    /// No frame that keeps its order comes out before this.
    last: Time,
    frames: usize,
    bytes: usize,
    /// Goes up whenever the line is interrupted: what was in flight before is lost.
    generation: u32,
    /// What happened.
    pub counters: Counters,
}

impl Pipe {
    /// A sound one.
    pub fn new(seed: Seed, line_rate: Rate) -> Self {
        Self {
            line_rate,
            seed,
            ..Self::default()
        }
    }

    /// What is wrong with it.
    pub fn faults(&self) -> Faults {
        self.faults
    }

    /// Sets what is wrong with it. The dice begin again.
    pub fn set_faults(&mut self, faults: Faults) {
        if faults.cut && !self.faults.cut {
            self.lose();
        }
        self.faults = faults;
        self.number = 0;
        self.free = Time(0);
    }

    /// Loses what is in flight.
    pub fn lose(&mut self) {
        self.generation = self.generation.wrapping_add(1);
    }

    /// Counts a frame that is lost because the link is not up yet.
    pub fn refuse(&mut self, length: usize) {
        self.counters.frames += 1;
        self.counters.bytes += length as u64;
        self.counters.cut += 1;
    }

    /// Which of its lives it is in; see [`Pipe::leave`].
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Decides about a frame. What is [`Verdict::Altered`] must be held with [`Pipe::hold`].
    pub fn enter(&mut self, now: Time, frame: &[u8]) -> Verdict {
        let length = frame.len();
        self.counters.frames += 1;
        self.counters.bytes += length as u64;
        let number = self.number;
        self.number += 1;
        if self.frames == 0 && self.faults.is_none() && self.line_rate.is_unlimited() {
            self.counters.passed += 1;
            return Verdict::Straight;
        }
        let faults = self.faults;
        // Every die is cast for every frame, so that one fault does not change another's decisions.
        let mut dice = self.seed.dice(number);
        let [lost, corrupted, doubled, held] = [
            faults.loss,
            faults.corrupt,
            faults.duplicate,
            faults.reorder,
        ]
        .map(|probability| probability.occurs(dice.next()));
        let bit = dice.below(length as u64 * 8);
        let jitter = dice.below(faults.jitter.nanos().saturating_add(1));
        let tampered = faults.tamper.occurs(dice.next());
        let place = dice.next();

        if faults.cut {
            self.counters.cut += 1;
            return Verdict::Dropped;
        }
        if faults.no_multicast && filter::is_multicast(frame) {
            self.counters.multicast += 1;
            return Verdict::Dropped;
        }
        if filter::packet_length(frame).is_some_and(|length| faults.mtu.is_exceeded(length)) {
            self.counters.long += 1;
            return Verdict::Dropped;
        }
        if lost {
            self.counters.lost += 1;
            return Verdict::Dropped;
        }
        let copies = if doubled { 2 } else { 1 };
        let ready = self.free.max(now);
        if self.frames + copies > MAX_FRAMES
            || self.bytes + copies * length > MAX_BYTES
            || ready.0 - now.0 > MAX_WAIT
        {
            self.counters.overrun += 1;
            return Verdict::Dropped;
        }
        let datagram = tampered.then(|| tamper::datagram(frame)).flatten();
        let flip = match &datagram {
            Some(bytes) => Some(bytes.start * 8 + place as usize % (bytes.len() * 8)),
            // The frame is at most 64 KiB.
            None => corrupted.then_some(bit as usize),
        };
        let late = faults.delay.nanos() + jitter;
        let time =
            (faults.rate.time_of(length)).max(self.line_rate.time_of(length + FRAMING_BYTES));
        let due = self.slot(ready.plus(time), late, held);
        let again = doubled.then(|| self.slot(ready.plus(2 * time), late, held));
        self.counters.corrupted += u64::from(flip.is_some());
        self.counters.tampered += u64::from(datagram.is_some());
        self.counters.duplicated += u64::from(doubled);
        self.counters.reordered += u64::from(held);
        Verdict::Altered(Transit {
            due,
            again,
            flip,
            repaired: datagram.is_some(),
        })
    }

    /// When a frame comes out that the line has sent at `sent`.
    fn slot(&mut self, sent: Time, late: u64, held: bool) -> Time {
        if !self.faults.rate.is_unlimited() || !self.line_rate.is_unlimited() {
            self.free = sent;
        }
        let due = sent.plus(late).max(self.last);
        if held {
            return due.plus(match self.faults.hold.nanos() {
                0 => HOLD.as_nanos() as u64,
                hold => hold,
            });
        }
        self.last = due;
        due
    }

    /// Accounts for a frame that is in flight.
    pub fn hold(&mut self, length: usize) {
        self.frames += 1;
        self.bytes += length;
    }

    /// Accounts for a frame that was held in that life and has arrived; whether it comes out.
    pub fn leave(&mut self, length: usize, generation: u32) -> bool {
        self.frames -= 1;
        self.bytes -= length;
        if generation == self.generation {
            self.counters.passed += 1;
        } else {
            self.counters.cut += 1;
        }
        generation == self.generation
    }
}
