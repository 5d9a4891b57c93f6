//! What a guest reads, until it may have it: what the disk cannot read, or reads otherwise than it was written, comes from another replica.

use core::task::Poll;

use cluster_proto::bulk::Chunk;
use cluster_proto::replication::mend::{Mend, Opinion};
use cluster_proto::replication::order::Run;
use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::{BLOCK, BLOCKS, SECTOR};
use el2_hyp::volume::Sector;
use el2_hyp::volume::checksums::Sum;

use super::{Request, copy_in, copy_out};
use crate::disk::{self, Purpose};
use crate::replication::{checksums, go_on};
use crate::warn;

const BLOCK_SECTORS: u32 = (BLOCK / SECTOR) as u32;
/// Of so many errors of the disk each is told, and then ever fewer: a guest can cause them, by changing its buffers while it reads.
const ALL_TOLD: u64 = 16;

/// How far a read is. Writes to its sectors wait until it has ended. Numbers are of its sectors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// The disk has it, or is to.
    First,
    /// That has failed, and so many were written anew.
    Mended(u32),
    /// So many are when the owner answers.
    Mends(u32),
    /// All were, and the disk has it again.
    Again,
    /// It has failed again.
    InVain,
    /// It was read, and blocks are compared with their checksums from this one on.
    Verifies(u32),
    /// The block there has another checksum than it should have, and another replica is asked.
    Doubts { at: u32, has: Sum, should: Sum },
}

impl Request {
    /// Has the disk read to the guest's memory; whether it takes that now. It answers by the request's place.
    pub(super) fn read(&self, set: usize, place: u8) -> bool {
        // They are here by the time that the sectors are.
        let _ = checksums::find(self.at);
        let tag = disk::replica_tag(set, Purpose::Read, place.into());
        disk::disk().is_some_and(|disk| disk.read_for_guest(tag, self.at, &self.pieces))
    }

    /// The disk has answered.
    pub(super) fn has_read(&mut self, well: bool) {
        self.reading = match (well, self.reading) {
            // A block that is read in part has nothing to be compared with.
            (true, _) => {
                Reading::Verifies((self.at.0.wrapping_neg() % u64::from(BLOCK_SECTORS)) as u32)
            }
            (false, Reading::First) => Reading::Mended(0),
            (false, _) => Reading::InVain,
        };
    }

    /// The owner has written sectors anew, or not. False: the read has failed for that.
    pub(super) fn has_mended(&mut self, well: bool) -> bool {
        match self.reading {
            Reading::Mends(_) if !well => return false,
            Reading::Mends(done) => self.reading = Reading::Mended(done),
            Reading::Doubts { at, .. } => self.reading = Reading::Verifies(at + BLOCK_SECTORS),
            _ => {}
        }
        true
    }

    /// What the owner was asked is not answered.
    pub(super) fn ask_anew(&mut self) {
        match self.reading {
            Reading::Mends(_) => self.reading = Reading::Mended(0),
            Reading::Doubts { at, .. } => self.reading = Reading::Verifies(at),
            _ => {}
        }
    }

    /// Goes on with a read that the disk has answered; whether it went well, when it has ended. The owner answers by `token`.
    pub(super) fn go_on_reading<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        token: u32,
        owner: &mut Owner<R>,
    ) -> Option<bool> {
        match self.reading {
            Reading::Mended(done) if done == self.run.sectors => {
                warn!(
                    "disk: {done} sectors from {} on could not be read, and were written anew from the other copy",
                    self.at.0
                );
                (self.reading, self.parts) = (Reading::Again, 0);
                go_on();
            }
            Reading::Mended(done) => {
                let run = self.block(done);
                match owner.mend(run, token) {
                    Mend::Begun => self.reading = Reading::Mends(done + run.sectors),
                    Mend::Later => {}
                    Mend::Alone => return Some(false),
                }
            }
            // A guest that goes on at another board hears of no error.
            Reading::InVain if !owner.give_up_disk() => return Some(false),
            // A checksum proves nothing by itself: it may be old.
            Reading::Verifies(_) if owner.in_step().is_empty() => return Some(true),
            Reading::Verifies(from) => return self.verify(from, token, owner).then_some(true),
            Reading::Doubts { at, has, should } => {
                owner.approve(token, |other, is_last| {
                    self.judge(at, other, [has, should], is_last)
                });
            }
            Reading::First | Reading::Mends(_) | Reading::Again | Reading::InVain => {}
        }
        None
    }

    /// Its sectors from that one on, a block of them at most.
    fn block(&self, from: u32) -> Run {
        Run {
            first: self.run.first + u64::from(from),
            sectors: (self.run.sectors - from).min(BLOCK_SECTORS),
            ..self.run
        }
    }

    /// Where its sector of that number is among the volumes'.
    fn sector(&self, at: u32) -> Sector {
        Sector(self.at.0 + u64::from(at))
    }

    /// Compares some blocks with their checksums, from a sector on; whether none is left.
    fn verify<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        from: u32,
        token: u32,
        owner: &mut Owner<R>,
    ) -> bool {
        let mut block = [0; BLOCK];
        for (count, at) in (from..).step_by(BLOCK_SECTORS as usize).enumerate() {
            if self.run.sectors.saturating_sub(at) < BLOCK_SECTORS {
                return true;
            }
            self.reading = Reading::Verifies(at);
            if count == BLOCKS {
                break;
            }
            let should = match checksums::find(self.sector(at)) {
                Poll::Pending => return false,
                Poll::Ready(None) => continue,
                Poll::Ready(Some(sum)) => sum,
            };
            copy_out(&self.pieces, at as usize * SECTOR, &mut block);
            let has = Sum::of(&block);
            if has != should {
                if owner.consult(self.block(at), token) == Mend::Begun {
                    self.reading = Reading::Doubts { at, has, should };
                }
                return false;
            }
        }
        // Others wait meanwhile.
        go_on();
        false
    }

    /// Another replica has this for a block that is in doubt, and may be the last to be asked. If it is the right one, the guest has it.
    fn judge(&self, at: u32, other: &[u8], [has, should]: [Sum; 2], is_last: bool) -> Opinion {
        let (its, sector) = (Sum::of(other), self.sector(at));
        if its == has {
            // It is the checksum that was old.
            checksums::set(sector, has);
            return Opinion::Needless;
        }
        if its == should {
            copy_in(&self.pieces, at as usize * SECTOR, other);
            tell(sector, "is written anew from another copy");
            return Opinion::Right;
        }
        if is_last {
            tell(
                sector,
                "neither is any other copy's: the guest gets this board's",
            );
        }
        Opinion::Wrong
    }
}

/// Says what has come of the block at a sector that was not as its checksum says.
fn tell(sector: Sector, outcome: &str) {
    let Some(disk) = disk::disk() else { return };
    let errors = disk.count_error();
    let is_told = errors <= ALL_TOLD || errors.is_power_of_two();
    let table = is_told.then(|| disk.table()).flatten();
    let mut volumes = table.iter().flat_map(|it| it.volumes());
    if let Some(volume) =
        volumes.find(|it| (it.extent().first()..it.extent().end()).contains(&sector))
    {
        let (name, at) = (
            volume.name(),
            (sector.0 - volume.extent().first().0) * SECTOR as u64,
        );
        warn!(
            "disk: error {errors}: the block at byte {at} of volume {name} is not as its checksum says, and {outcome}"
        );
    }
}
