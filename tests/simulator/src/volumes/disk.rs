//! A board's disk that answers in any order, forgets part of what it was not told to keep, and may fail.

use cluster_proto::ids::Micros;
use cluster_proto::replication::changes::{Changes, Regions};
use cluster_proto::replication::order::Run;
use cluster_proto::replication::{Board, Mark, Operation, RING, SECTOR, Tag};

use crate::dice::Dice;
use crate::oracle::Violation;

/// Requests that it takes at once.
const ROOM: usize = 16;

enum Request {
    Transfer(Operation, Run, usize),
    /// Its number, and what the disk had when it began.
    Flush(u64, Vec<Vec<u64>>),
    Mark(Mark),
}

/// A disk with the volumes of one guest. Every sector is filled with one number.
pub struct Disk {
    /// What a read finds, and what a loss of power leaves at least.
    now: Vec<Vec<u64>>,
    safe: Vec<Vec<u64>>,
    /// How many flushes have begun, and the newest that has ended.
    flushes: (u64, u64),
    /// What it says of its replica.
    pub mark: Mark,
    under_way: Vec<(Tag, Micros, Request)>,
    memory: Vec<u8>,
    /// The time.
    pub clock: Micros,
    dice: Dice,
    /// A request takes less than so many microseconds.
    pub slowness: u64,
    /// Of so many requests in a hundred it says that they have failed.
    pub failures: u64,
    /// One of those was a read.
    pub has_failed_to_read: bool,
    changes: Changes<Vec<u64>>,
    /// What an end of the replication has done that no disk allows.
    pub wrong: Option<Violation>,
}

impl Disk {
    /// An empty one, whose volumes have so many sectors.
    pub fn new(sizes: &[u64], seed: u64) -> Self {
        let all: Vec<Vec<u64>> = sizes.iter().map(|it| vec![0; *it as usize]).collect();
        Self {
            now: all.clone(),
            safe: all,
            flushes: (0, 0),
            mark: Mark::NONE,
            under_way: Vec::new(),
            memory: vec![0; RING],
            clock: Micros(0),
            dice: Dice::new(seed),
            slowness: 500,
            failures: 0,
            has_failed_to_read: false,
            changes: Changes::new(Regions::of(sizes), |words| vec![0; words]),
            wrong: None,
        }
    }

    /// Whether it says nothing of a replica.
    pub fn is_new(&self) -> bool {
        self.mark == Mark::NONE
    }

    /// The power is gone: of what was not flushed any part may be there, and of what was under way, too.
    pub fn lose_power(&mut self) {
        self.changes.forget();
        for (_, _, request) in std::mem::take(&mut self.under_way) {
            match request {
                Request::Transfer(Operation::Write, run, at) => self.write(&run, at, 2),
                Request::Mark(mark) if self.dice.below(2) == 0 => self.mark = mark,
                _ => {}
            }
        }
        for (now, safe) in self.now.iter_mut().zip(&mut self.safe) {
            for (now, safe) in now.iter_mut().zip(safe) {
                if self.dice.below(2) == 0 {
                    *now = *safe;
                }
                *safe = *now;
            }
        }
    }

    /// Writes one sector of so many, by chance.
    fn write(&mut self, run: &Run, at: usize, of: u64) {
        let sectors = self.memory[at..at + run.bytes()].as_chunks::<SECTOR>().0;
        let volume = &mut self.now[usize::from(run.volume)];
        for (to, bytes) in volume[run.first as usize..].iter_mut().zip(sectors) {
            let (words, _) = bytes.as_chunks();
            let number = u64::from_le_bytes(words[0]);
            if words[1..] != words[..words.len() - 1] {
                let detail = format!("a sector of {run:?} has bytes of several writes");
                self.wrong.get_or_insert(Violation {
                    property: "whole sectors",
                    detail,
                });
            }
            if self.dice.below(of) == 0 {
                *to = number;
            }
        }
    }

    /// The number that stands in a sector.
    pub fn read(&self, volume: usize, sector: usize) -> u64 {
        self.now[volume][sector]
    }

    /// The first sector in which two disks differ.
    pub fn difference(&self, other: &Self) -> Option<String> {
        let sectors = |disk: &Self| disk.now.clone().into_iter().enumerate();
        sectors(self)
            .zip(sectors(other))
            .find_map(|((volume, a), (_, b))| {
                let at = a.iter().zip(&b).position(|(a, b)| a != b)?;
                let (a, b) = (a[at], b[at]);
                Some(format!(
                    "sector {at} of volume {volume}: one has {a}, the other {b}"
                ))
            })
    }

    /// Whether a mark is being written.
    pub fn is_marking(&self) -> bool {
        let is_mark = |request: &Request| matches!(request, Request::Mark(_));
        self.under_way.iter().any(|it| is_mark(&it.2))
    }

    /// When the next request ends.
    pub fn due(&self) -> Option<Micros> {
        self.under_way.iter().map(|it| it.1).min()
    }

    /// The next request that has ended, and whether it went well.
    pub fn next_done(&mut self) -> Option<(Tag, bool)> {
        let clock = self.clock;
        let at = self.under_way.iter().position(|it| it.1 <= clock)?;
        let (tag, _, request) = self.under_way.swap_remove(at);
        if self.dice.below(100) < self.failures {
            self.has_failed_to_read |= matches!(request, Request::Transfer(Operation::Read, ..));
            if let Request::Transfer(Operation::Write, run, at) = request {
                self.write(&run, at, 2);
            }
            return Some((tag, false));
        }
        match request {
            Request::Transfer(Operation::Write, run, at) => self.write(&run, at, 1),
            Request::Transfer(Operation::Read, run, at) => {
                let sectors = self.memory[at..at + run.bytes()]
                    .as_chunks_mut::<SECTOR>()
                    .0;
                let volume = &self.now[usize::from(run.volume)];
                for (bytes, number) in sectors.iter_mut().zip(&volume[run.first as usize..]) {
                    fill(bytes, *number);
                }
            }
            Request::Flush(number, then) => {
                if number > self.flushes.1 {
                    (self.flushes.1, self.safe) = (number, then);
                }
            }
            Request::Mark(mark) => self.mark = mark,
        }
        Some((tag, true))
    }

    fn begin(&mut self, tag: Tag, request: Request) -> bool {
        if self.under_way.iter().any(|it| it.0 == tag) {
            self.wrong.get_or_insert(Violation {
                property: "tags",
                detail: format!("{tag:?} is under way already"),
            });
        }
        if self.under_way.len() == ROOM {
            return false;
        }
        // A mark is written for each volume, and flushed then.
        let parts = if matches!(request, Request::Mark(_)) {
            4
        } else {
            1
        };
        let due = Micros(self.clock.0 + self.dice.below(self.slowness * parts));
        self.under_way.push((tag, due, request));
        true
    }
}

/// Fills sectors with a number.
pub fn fill(bytes: &mut [u8], number: u64) {
    bytes.as_chunks_mut().0.fill(number.to_le_bytes());
}

impl Board for Disk {
    type Map = Vec<u64>;

    fn changes(&mut self) -> &mut Changes<Vec<u64>> {
        &mut self.changes
    }

    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        let is_lent = |request: &Request| match request {
            Request::Transfer(Operation::Read, run, its) => {
                *its < at + bytes && at < its + run.bytes()
            }
            _ => false,
        };
        if self.under_way.iter().any(|it| is_lent(&it.2)) {
            self.wrong.get_or_insert(Violation {
                property: "memory",
                detail: format!("{bytes} bytes at {at} are used, and the disk reads there"),
            });
        }
        &mut self.memory[at..at + bytes]
    }

    fn submit(&mut self, tag: Tag, operation: Operation, run: Run, at: usize) -> bool {
        self.begin(tag, Request::Transfer(operation, run, at))
    }

    fn flush(&mut self, tag: Tag) -> bool {
        self.flushes.0 += 1;
        let then = self.now.clone();
        self.begin(tag, Request::Flush(self.flushes.0, then))
    }

    fn write_mark(&mut self, tag: Tag, mark: &Mark) -> bool {
        self.begin(tag, Request::Mark(*mark))
    }
}
