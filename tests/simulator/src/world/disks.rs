//! Disks with journals: slow, torn, damaged, broken, lying, put back from an image, and swapped.

use cluster_proto::ids::{Incarnation, Micros};
use cluster_proto::node::{Journal, Recovered};

use super::{ScheduledEvent, World};
use crate::machine::{Disk, SimNode, Writing};
use crate::violation::Violation;

/// What a write takes, microseconds; and what it takes a card that tidies up.
const QUICK: (u64, u64) = (50, 4_000);
const SLOW: (u64, u64) = (20_000, 400_000);
/// Of writes so many are slow, or nearly all in some worlds; and so many break the disk, per million.
const SLOW_WRITES: u32 = 30_000;
const SLOW_WRITES_OF_SLOW: u32 = 900_000;
pub(super) const BREAKS: u32 = 300;
/// Of losses of power so many leave the last record of a journal damaged, per million.
pub(super) const DAMAGED: u32 = 50_000;

impl World {
    /// Gives a board's disk a record to write behind those before it.
    pub(super) fn write(&mut self, board: usize, place: Journal, record: Vec<u8>) {
        let breaks = place == Journal::Append && self.dice.chance(self.disk_fails);
        let slow = if self.cast.slow_disks {
            SLOW_WRITES_OF_SLOW
        } else {
            SLOW_WRITES
        };
        let is_slow = self.has_slow_writes && self.dice.chance(slow);
        let (least, most) = if is_slow { SLOW } else { QUICK };
        let takes = self.dice.between(least, most);
        let now = self.now;
        let machine = &mut self.machines[board];
        let Some(disk) = &mut machine.disk else {
            return;
        };
        disk.broken |= breaks;
        // What is given at once is written at once, and so is all that comes while the disk writes.
        let at = match (machine.writing.front(), machine.writing.back()) {
            (Some(first), Some(last)) if first.at < last.at || first.since == now => last.at,
            (_, last) => last.map_or(now, |last| last.at.max(now)) + takes,
        };
        if is_slow {
            self.slow_writes.push((at, takes));
        }
        let is_first = machine.writing.back().is_none_or(|last| last.at < at);
        machine.writing.push_back(Writing {
            since: now,
            at,
            place,
            record,
        });
        if is_first {
            let life = machine.life;
            self.schedule(at, ScheduledEvent::Disk { board, life });
        }
    }

    /// The total duration of the slow writes that end after `since`, in microseconds. They can delay whatever waits
    /// for a journal by that much.
    #[must_use]
    pub fn slow_write_time(&self, since: u64) -> u64 {
        let writes = self.slow_writes.iter();
        writes.filter(|it| it.0 > since).map(|it| it.1).sum()
    }

    /// The disk has done something: its board hears of it when it is awake.
    pub(super) fn tend_disk(&mut self, board: usize) -> Result<(), Violation> {
        let awake_at = self.paused(board);
        let now = self.now;
        let machine = &mut self.machines[board];
        let Some(disk) = &mut machine.disk else {
            return Ok(());
        };
        if disk.broken {
            if let Some(at) = awake_at {
                let life = machine.life;
                self.schedule(at, ScheduledEvent::Disk { board, life });
                return Ok(());
            }
            machine.writing.clear();
            machine.written = 0;
            self.stats.see("disk_broken");
            return self.enter(board, |node, now, tray| node.lose_journal(now, tray));
        }
        while let Some(next) = machine.writing.pop_front_if(|next| next.at <= now) {
            disk.write(next.place, next.record);
            machine.written += 1;
        }
        if let Some(at) = awake_at {
            let life = machine.life;
            self.schedule(at, ScheduledEvent::Disk { board, life });
            return Ok(());
        }
        let written = std::mem::take(&mut machine.written);
        if written == 0 {
            return Ok(());
        }
        self.enter(board, |node, now, tray| node.persisted(now, written, tray))
    }

    /// The power of a board's disk fails: what was not written is lost, one record may be torn or damaged.
    pub(super) fn cut_disk(&mut self, board: usize) {
        let damaged = self.dice.chance(self.disk_damages);
        let machine = &mut self.machines[board];
        machine.written = 0;
        let Some(disk) = &mut machine.disk else {
            return;
        };
        if let Some(kept) = &disk.kept {
            disk.records.clone_from(kept);
            self.stats.see("writes_lost");
        } else if let Some(next) = machine.writing.front().filter(|_| !disk.broken) {
            disk.tear(next.place, &next.record);
            self.stats.see("torn_record");
        } else if damaged {
            disk.damage();
        }
        machine.writing.clear();
    }

    /// A copy of a board's disk as it is now.
    #[must_use]
    pub fn disk_image(&self, board: usize) -> Disk {
        self.machines[board].disk.clone().unwrap_or_default()
    }

    /// Switches a board off and gives it `disk` in the place of its own.
    pub fn put_back(&mut self, board: usize, disk: Disk) {
        self.crash(board);
        self.oracle.tampered(board);
        let memory = self.remembered(board).map(|node| node.storage_id());
        self.machines[board].disk = Some(disk);
        let remembered = self.remembered(board);
        let memory = memory.unwrap_or_default();
        self.oracle.died(board, memory, remembered.as_deref());
    }

    /// Switches two boards off and exchanges their disks.
    pub fn swap_disks(&mut self, one: usize, other: usize) {
        self.crash(one);
        self.crash(other);
        let (first, second) = (self.disk_image(one), self.disk_image(other));
        self.put_back(one, second);
        self.put_back(other, first);
    }

    /// From now on a board's disk acknowledges writes and keeps none; or it is honest again.
    pub fn set_lying(&mut self, board: usize, lies: bool) {
        self.oracle.tampered(board);
        if let Some(disk) = &mut self.machines[board].disk {
            disk.kept = lies.then(|| disk.records.clone());
        }
    }

    /// What a board that is off would remember, if anything.
    pub(super) fn remembered(&self, board: usize) -> Option<Box<SimNode>> {
        let disk = self.machines[board].disk.as_ref()?;
        let mut node = Box::new(SimNode::new());
        let setup = self.setup_of(board, Incarnation(1), 1);
        node.boot(&setup, Micros(1), |_| {});
        let recalled = node.replay_journal(disk.records.iter().map(Vec::as_slice));
        (recalled == Ok(Recovered::Remembered)).then_some(node)
    }
}
