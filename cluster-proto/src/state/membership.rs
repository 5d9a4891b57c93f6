//! Raft's membership: the set of voters.

use crate::ids::{BoardId, BoardSet, Micros, StorageId};
use crate::limits::VOTER_SLOTS;
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// The voter slots. Each belongs to a board, and is either vacant or filled by one [`StorageId`] of that board.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// The first `count` are in use. A zero storage id marks a vacant slot.
    slots: [(BoardId, StorageId); VOTER_SLOTS],
    count: u8,
}

/// The latest time that more than half of the voters have reached, given one time for each; zero if there is no voter.
pub(crate) fn reached_by_majority(times: impl Iterator<Item = Micros>) -> Micros {
    let times: heapless::Vec<Micros, VOTER_SLOTS> = times.take(VOTER_SLOTS).collect();
    let has_majority =
        |time: &&Micros| times.iter().filter(|it| it >= time).count() > times.len() / 2;
    times
        .iter()
        .filter(has_majority)
        .max()
        .copied()
        .unwrap_or(Micros(0))
}

impl Membership {
    /// No slots.
    pub const NONE: Self = Self {
        slots: [(BoardId(0), StorageId(0)); VOTER_SLOTS],
        count: 0,
    };

    /// Adds a vacant slot for `board`. Returns false if there are too many.
    pub fn add(&mut self, board: BoardId) -> bool {
        match self.slots.get_mut(usize::from(self.count)) {
            Some(slot) => {
                *slot = (board, StorageId(0));
                self.count += 1;
                true
            }
            None => false,
        }
    }

    /// All slots with their positions. Vacant ones have a zero storage id.
    pub fn iter(&self) -> impl Iterator<Item = (usize, BoardId, StorageId)> + '_ {
        self.slots
            .iter()
            .take(usize::from(self.count))
            .enumerate()
            .map(|(slot, &(board, storage_id))| (slot, board, storage_id))
    }

    /// The filled slots.
    pub fn members(&self) -> impl Iterator<Item = (usize, BoardId, StorageId)> + '_ {
        self.iter().filter(|(_, _, storage_id)| storage_id.0 != 0)
    }

    /// The boards that have a slot, filled or vacant.
    #[must_use]
    pub fn boards(&self) -> BoardSet {
        self.iter().map(|slot| slot.1).collect()
    }

    /// The number of filled slots.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.members().count()
    }

    /// How many members make a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.taken() / 2 + 1
    }

    /// The storage id in the slot of `board`, zero if it is vacant; `None` if the board has no slot.
    #[must_use]
    pub fn storage_id(&self, board: BoardId) -> Option<StorageId> {
        self.iter().find(|slot| slot.1 == board).map(|slot| slot.2)
    }

    /// True if `board` is a voter with this storage id.
    #[must_use]
    pub fn votes(&self, board: BoardId, storage_id: StorageId) -> bool {
        storage_id.0 != 0 && self.storage_id(board) == Some(storage_id)
    }

    /// The position of the slot of `board`.
    #[must_use]
    pub fn slot_of(&self, board: BoardId) -> Option<usize> {
        self.iter().find(|slot| slot.1 == board).map(|slot| slot.0)
    }

    /// This membership without the slot of `board`.
    #[must_use]
    pub fn without(&self, board: BoardId) -> Self {
        let mut rest = Self::NONE;
        for (_, other, storage_id) in self.iter().filter(|slot| slot.1 != board) {
            let room = rest.add(other);
            debug_assert!(room, "there was room for more");
            rest = rest.with(other, storage_id);
        }
        rest
    }

    /// This membership with another storage id in the slot of `board`. Zero vacates it.
    #[must_use]
    pub fn with(mut self, board: BoardId, storage_id: StorageId) -> Self {
        for slot in self
            .slots
            .iter_mut()
            .take(usize::from(self.count))
            .filter(|slot| slot.0 == board)
        {
            slot.1 = storage_id;
        }
        self
    }
}

impl Wire for Membership {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.count.put(to)?;
        self.iter().try_for_each(|(_, board, storage_id)| {
            board.put(to)?;
            storage_id.put(to)
        })
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut membership = Self::NONE;
        for _ in 0..u8::get(from)? {
            let (board, storage_id) = (BoardId::get(from)?, StorageId::get(from)?);
            if membership.storage_id(board).is_some() || !membership.add(board) {
                return Err(Malformed::Range);
            }
            membership = membership.with(board, storage_id);
        }
        Ok(membership)
    }
}
