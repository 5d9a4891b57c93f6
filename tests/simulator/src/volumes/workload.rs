//! What the guest does with its volumes, and what is checked of a board's answers.

use cluster_proto::ids::MigrationId;
use cluster_proto::replication::SECTOR;
use cluster_proto::replication::fault::Fault;
use cluster_proto::replication::lineage::Lineage;
use cluster_proto::replication::owner::OwnerError;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::state::types::{
    Command, Observation, Operation, Origin, Phase, Reason, Replicas,
};
use kernel::replication::{GroupEvent, RequestKind};

use super::checksums::BLOCK_SECTORS;
use super::fixture::NAMES;
use super::node::Completion;
use super::world::{GUEST, SIZES, World};
use crate::violation::{Violation, violation};

/// The guest's requests start within this many sectors for a while.
const HOT_SECTORS: u64 = 16;
/// It turns to others after this many requests on average.
const HOT_REQUESTS: u64 = 300;
/// For one in so many requests, a scrub on some board asks for a block's repair.
const REQUESTS_PER_REPAIR: u64 = 200;
/// In how many of a million steps an operator has the copies compared.
const COMPARISONS: u32 = 500;

impl World {
    /// Passes a board's answer to the guest.
    pub(super) fn complete(&mut self, at: usize, done: &Completion) -> Result<(), Violation> {
        let board = &self.boards[at];
        let is_short = |it: &&Replicas| (1..it.rules.min_copies.into()).contains(&it.in_sync.len());
        // Until its disk has the set's metadata, the owner goes by the set before.
        let set = self.states[board.sees].replicas(GUEST).filter(is_short);
        if done.succeeded
            && done.data.is_none()
            && set.is_some_and(|it| it.generation == board.metadata().generation)
        {
            return violation("enough copies", format!("board {at} answers with {set:?}"));
        }
        let is_running = self.runs_on(at) || self.waits_on(at);
        if done.data.is_some() && !done.succeeded && is_running {
            self.stats.see("read_lost");
        }
        if !done.succeeded && is_running && !self.has_seen_damage() && !self.has_disk_failed {
            return violation(
                "no error without damage",
                format!("board {at} fails request {}", done.token),
            );
        }
        // What a deposed guest reads reaches nobody.
        self.guest.complete(
            done.token,
            done.succeeded && (is_running || done.data.is_none()),
            &done.numbers(),
        )
    }

    /// Acts on what a board's group reports.
    pub(super) fn on_event(&mut self, at: usize, event: GroupEvent) -> Result<(), Violation> {
        if self.trace.is_some()
            && !matches!(event, GroupEvent::FrameLost(_) | GroupEvent::FollowerFailed)
        {
            self.log(format!("board {at}: {event:?}"));
        }
        match event {
            GroupEvent::Resynced(stats) => {
                let all = SIZES.iter().sum::<u64>() * SECTOR as u64;
                self.stats
                    .see(["swept_in_part", "swept"][usize::from(stats.compared >= all)]);
            }
            // What a disk could not read counts as different.
            GroupEvent::Compared(it) if it.differing > 0 && !self.has_seen_damage() => {
                return violation(
                    "copies in step are the same",
                    format!("board {at}: {} blocks differ", it.differing),
                );
            }
            GroupEvent::OwnerFailed(OwnerError::DiskFailed) if self.evacuate(at) => {}
            GroupEvent::OwnerFailed(why) => {
                let has_started = self.boards[at].instance.is_some_and(|it| it.has_started);
                // With a broken disk it goes on at another board.
                if (has_started || self.was_migrated())
                    && self.runs_on(at)
                    && why != OwnerError::DiskFailed
                {
                    return violation(
                        "what runs goes on",
                        format!("a guest that runs loses its volumes: {why:?}"),
                    );
                }
                self.boards[at].stop_guest(Reason::StartFailed);
            }
            GroupEvent::OwnerFull => self.boards[at].stop_guest(Reason::PoolFull),
            GroupEvent::CopyDiverged(_) if self.may_have_diverged() => self.stats.see("diverged"),
            GroupEvent::CopyDiverged(board) => {
                return violation(
                    "an ancestor is not kept",
                    format!("board {at} from board {board}: {}", self.lineages()),
                );
            }
            GroupEvent::PoolFull(true) => self.stats.see("pool_full"),
            _ => {}
        }
        Ok(())
    }

    /// Whether a copy can have flushed writes that the guest lacks. A flush that a power cut has interrupted cannot be
    /// told from one that a disk has not kept.
    fn may_have_diverged(&self) -> bool {
        self.has_seen_damage() || self.is_weak || self.operator.may_have_diverged
    }

    /// The highest stamp and the lineage of each volume in a pool.
    fn lineages(&mut self) -> String {
        let mut lines = Vec::new();
        for (at, board) in self.boards.iter_mut().enumerate() {
            let disk = board.disk();
            for volume in NAMES.iter().filter_map(|it| disk.pool().find(it)) {
                let lineage = Lineage::read(&volume.metadata().replication[Lineage::OFFSET..]);
                lines.push(format!("board {at} at {}: {lineage:?}", volume.position));
            }
        }
        lines.join("\n")
    }

    /// Has the guest migrate away from this board's failed disk. Returns false if it has to be stopped instead.
    fn evacuate(&mut self, at: usize) -> bool {
        if !self.runs_on(at) || self.boards[at].instance.is_some_and(|it| !it.has_started) {
            return false;
        }
        let epoch = self.newest().epoch(GUEST);
        self.submit(Operation::Evacuate {
            guest: GUEST,
            epoch,
            to: None,
        });
        (self.newest().guest(GUEST)).is_some_and(|it| it.moving.is_some())
    }

    /// Whether the guest's newest instance is on this board, and is not stopping.
    pub(super) fn runs_on(&self, at: usize) -> bool {
        let (board, epoch) = (&self.boards[at], self.newest().epoch(GUEST));
        board
            .instance
            .is_some_and(|it| it.stop_reason.is_none() && it.epoch == epoch)
            && !board.is_frozen
            && self.owner() == Some(at)
    }

    /// Whether the guest has what it had in memory: it was moved while it ran, or was to be.
    fn was_migrated(&self) -> bool {
        let guest = self.newest().guest(GUEST).expect("known");
        guest.phase != Phase::Unowned && guest.origin != Origin::Fresh {}
    }

    /// The guest is paused for a migration. When it has no request in flight, another board gets it.
    fn hand_over(&mut self, at: usize, id: MigrationId) {
        if self.boards[at].group().pending_requests() == 0 {
            self.commit(Command::Hand {
                guest: GUEST,
                epoch: self.newest().epoch(GUEST),
                complete: Some(id),
                reason: Reason::None,
            });
            let has_moved = self
                .newest()
                .guest(GUEST)
                .is_some_and(|it| it.phase == Phase::Starting);
            self.stats.see(if has_moved { "moved" } else { "kept" });
            if has_moved && self.boards[at].group().has_disk_failed() {
                self.stats.see("evacuated");
            }
        }
    }

    /// Has the guest look at all of its volumes, as soon as the owner would let it read.
    fn start_guest(&mut self, at: usize) -> Result<(), Violation> {
        let epoch = self.newest().epoch(GUEST);
        let board = &mut self.boards[at];
        if board.group().epoch() != epoch
            || !board
                .wake_group()
                .owner_mut()
                .is_some_and(|it| it.can_accept())
        {
            return Ok(());
        }
        board
            .instance
            .iter_mut()
            .for_each(|it| it.has_started = true);
        let contents = board.disk().contents();
        if self.was_migrated() {
            self.guest.verify_all(&contents)?;
        } else {
            self.stats
                .see(["started", "started_after_outage"][usize::from(self.is_weak)]);
            self.operator.may_have_diverged |= self.is_weak;
            self.guest
                .start(&contents, std::mem::take(&mut self.is_weak))?;
        }
        self.commit(Command::Observe {
            guest: GUEST,
            epoch,
            seen: Observation::Running {},
        });
        Ok(())
    }

    /// Gives the guest a step, if it runs on this board.
    pub(super) fn use_volumes(&mut self, at: usize) -> Result<(), Violation> {
        if !self.runs_on(at) {
            return Ok(());
        }
        if self.boards[at].instance.is_some_and(|it| !it.has_started) {
            return self.start_guest(at);
        }
        if let Some(moving) = self.newest().guest(GUEST).and_then(|it| it.moving.as_ref()) {
            self.hand_over(at, moving.id);
            return Ok(());
        }
        if self.boards[at].group().has_disk_failed() {
            self.boards[at].stop_guest(Reason::StartFailed);
            return Ok(());
        }
        // Repairs could hide a deliberate fault.
        let may_repair = self.newest().fault == Fault::NONE;
        if may_repair
            && self.dice.chance(COMPARISONS)
            && let Some(owner) = self.boards[at].wake_group().owner_mut()
        {
            owner.compare(self.dice.roll(), self.dice.chance(500_000));
        }
        for _ in 0..self.dice.below(3) {
            if self.is_idle || self.boards[at].group().free_slots() == 0 {
                break;
            }
            self.is_busy = true;
            if self.dice.below(self.idle_ratio) == 0 {
                let range = self.any_range();
                self.submit_any(at, range);
                if may_repair && self.dice.below(REQUESTS_PER_REPAIR) == 0 {
                    self.repair_any(range);
                }
            }
        }
        Ok(())
    }

    fn submit_any(&mut self, at: usize, range: SectorRange) {
        let (token, kind, range) = match self.dice.below(24) {
            0..2 => (self.guest.flush(), RequestKind::Flush, SectorRange::NONE),
            2..7 => (self.guest.read(range), RequestKind::Read, range),
            7 => (self.guest.write(range, true), RequestKind::Discard, range),
            _ => (self.guest.write(range, false), RequestKind::Write, range),
        };
        if matches!(kind, RequestKind::Write | RequestKind::Discard) {
            self.note_partial_write(range);
        }
        self.boards[at].submit(token, kind, range);
    }

    fn repair_any(&mut self, near: SectorRange) {
        let block = SectorRange {
            first: near.first - near.first % BLOCK_SECTORS as u64,
            sectors: BLOCK_SECTORS as u32,
            ..near
        };
        let at = self.dice.pick(self.boards.len());
        if self.boards[at].wake_group().repair_block(block, None) {
            self.stats.see("mended");
        }
    }

    /// Mostly a few sectors, which other requests often have too. Now and then whole blocks, or several segments.
    fn any_range(&mut self) -> SectorRange {
        let dice = &mut self.dice;
        if dice.below(HOT_REQUESTS) == 0 {
            let volume = dice.below(2) as u8;
            self.writes_at = (volume, dice.below(self.guest.size(volume)));
        }
        let (volume, from) = self.writes_at;
        let size = self.guest.size(volume);
        let (most, unit) = match dice.below(64) {
            0 => (256, 128),
            1..5 => (160, 1),
            5..16 => (16, BLOCK_SECTORS as u64),
            _ => (4, 1),
        };
        let first = (from + dice.below(HOT_SECTORS.min(size - from))) / unit * unit;
        let sectors = (size - first).min((1 + dice.below(most)).next_multiple_of(unit));
        SectorRange {
            volume,
            first,
            sectors: sectors as u32,
        }
    }
}
