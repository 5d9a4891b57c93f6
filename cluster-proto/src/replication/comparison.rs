//! Both copies are compared while they are in step, because somebody wants to know: disks forget, and nobody reads the other copy before it is needed.

use super::order::OnDisk;
use super::owner::{Owner, Part, Progress};
use super::word::Differing;
use crate::bulk::Chunk;
use crate::ids::Micros;
use crate::wire::codec::record;

record! {
    /// How far that is.
    #[derive(Copy)]
    Comparison {
        /// How much was compared, in thousandths.
        done: u16,
        /// Blocks of 4 KiB that differed. If that was asked for, they are the same again, as on the board that runs the guest; but for those that are wrong.
        differing: u32,
        /// Of these, so many are as their checksums say on that board. They are the same again in any case.
        right: u32,
        /// So many are not, and stay as they are in any case.
        wrong: u32,
        /// Pieces of 64 KiB, at most, that the disk of that board could not read.
        unreadable: u32,
        /// It has ended early, since the copies are no longer in step.
        is_broken: bool,
    }
}

impl Comparison {
    /// All of it.
    pub const DONE: u16 = 1000;

    fn is_under_way(&self) -> bool {
        self.done < Self::DONE && !self.is_broken
    }
}

/// The last one that was asked for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparing {
    id: u64,
    /// Another number for which somebody asked meanwhile.
    joined: u64,
    /// What differs is mended.
    mends: bool,
    /// Where it goes on: a volume, and a sector of it.
    place: (u8, u64),
    told: Comparison,
    /// Its end was taken note of.
    is_known: bool,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Has all of both copies compared while the guest writes, and what differs mended where a checksum shows this copy to be right; also where there is none, if that is wanted. How far that
    /// is. Who asks again gives the same number. Of two who ask at the same time both hear of the first one's. None: the copies are not in step.
    pub fn compare(&mut self, id: u64, mends: bool) -> Option<Comparison> {
        if let Some(known) = &mut self.comparing {
            if known.told.is_under_way() && known.id != id {
                known.joined = id;
            }
            if [known.id, known.joined].contains(&id) {
                return Some(known.told);
            }
        }
        let is_in_step = self.progress == Progress::InStep && !self.is_closed;
        self.comparing = is_in_step.then_some(Comparing {
            id,
            joined: id,
            mends,
            place: (0, 0),
            told: Comparison {
                done: 0,
                differing: 0,
                right: 0,
                wrong: 0,
                unreadable: 0,
                is_broken: false,
            },
            is_known: false,
        });
        self.comparing.map(|it| it.told)
    }

    /// Once, when one has ended: what it found.
    pub fn take_compared(&mut self) -> Option<Comparison> {
        let comparing = self.comparing.as_mut();
        let ended = comparing.filter(|it| !it.told.is_under_way() && !it.is_known)?;
        ended.is_known = true;
        Some(ended.told)
    }

    /// The next sector to be compared, for whatever reason, and its volume.
    pub(super) fn compared_next(&self) -> Option<(u8, u64)> {
        match (self.progress, &self.comparing) {
            (Progress::Sweeps { volume, next }, _) => Some((volume, next)),
            // With a copy that lacks something nothing is compared, or even mended.
            (Progress::InStep, Some(it))
                if it.told.is_under_way() && self.standing.unfit.is_none() =>
            {
                Some(it.place)
            }
            _ => None,
        }
    }

    /// It goes on there; behind the last volume it has ended.
    pub(super) fn compare_from(&mut self, (volume, next): (u8, u64)) {
        let done = self.part(volume, next);
        match (&mut self.progress, &mut self.comparing) {
            (Progress::InStep, Some(comparing)) => {
                comparing.place = (volume, next);
                comparing.told.done = done.min(Comparison::DONE - 1);
            }
            (progress, _) => *progress = Progress::Sweeps { volume, next },
        }
    }

    /// The other end has compared a piece. While it is brought up to date it gets all blocks that differ.
    pub(super) fn hear_compared(&mut self, now: Micros, compared: &Differing) {
        let was_sent = compared.number < self.cursor;
        let entry = self.order.get_mut(compared.number);
        let entry = entry.filter(|it| was_sent && it.disk == OnDisk::Done);
        let Some(Part::Compare {
            differing: differing @ None,
            over,
            own,
        }) = entry.map(|it| &mut it.part.part)
        else {
            return;
        };
        let mut sent = compared.blocks;
        if let (Progress::InStep, Some(comparing)) = (self.progress, &mut self.comparing) {
            comparing.told.differing += sent.count_ones();
            comparing.told.right += (sent & own.right).count_ones();
            comparing.told.wrong += (sent & own.wrong).count_ones();
            sent &= match (self.standing.unfit, comparing.mends) {
                (Some(_), _) => 0,
                (None, true) => !own.wrong,
                (None, false) => own.right,
            };
        }
        *differing = Some(sent);
        *over |= sent == 0;
        self.stepped = now;
    }

    /// The disk could not read a piece. Whether that is only noted, since both copies are in step.
    pub(super) fn note_unreadable(&mut self) -> bool {
        match (self.progress, &mut self.comparing) {
            (Progress::InStep, Some(comparing)) => {
                comparing.told.unreadable += 1;
                true
            }
            _ => false,
        }
    }

    /// The last piece was compared.
    pub(super) fn end_comparing(&mut self) {
        if let Some(comparing) = &mut self.comparing {
            comparing.told.done = Comparison::DONE;
        }
    }

    /// The copies are in step no more.
    pub(super) fn break_comparing(&mut self) {
        let comparing = self.comparing.as_mut();
        if let Some(comparing) = comparing.filter(|it| it.told.is_under_way()) {
            comparing.told.is_broken = true;
        }
    }

    /// Which part of all volumes lies in front of a sector, in thousandths.
    pub(super) fn part(&self, volume: u8, sector: u64) -> u16 {
        let before: u64 = self.sizes.iter().take(volume.into()).sum();
        let all: u64 = self.sizes.iter().sum();
        // At most a thousand.
        ((before + sector) * 1000 / all.max(1)) as u16
    }
}
