//! Who votes.

use crate::ids::{BoardId, BoardSet, StorageId};
use crate::limits::VOTER_SLOTS;
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// Who votes: a memory for each voter slot that is taken. Voter slots belong to boards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// Board and memory; a zero memory is a vacant voter slot, and `count` says how many there are.
    slots: [(BoardId, StorageId); VOTER_SLOTS],
    count: u8,
}

impl Membership {
    /// No voter slot at all.
    pub const NONE: Self = Self {
        slots: [(BoardId(0), StorageId(0)); VOTER_SLOTS],
        count: 0,
    };

    /// Adds a vacant voter slot for `board`. Returns whether there was room.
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

    /// All voter slots, vacant ones with a zero memory.
    pub fn iter(&self) -> impl Iterator<Item = (usize, BoardId, StorageId)> + '_ {
        self.slots
            .iter()
            .take(usize::from(self.count))
            .enumerate()
            .map(|(slot, &(board, storage_id))| (slot, board, storage_id))
    }

    /// The voter slots that are taken.
    pub fn members(&self) -> impl Iterator<Item = (usize, BoardId, StorageId)> + '_ {
        self.iter().filter(|(_, _, storage_id)| storage_id.0 != 0)
    }

    /// The boards that have a voter slot, taken or vacant.
    #[must_use]
    pub fn boards(&self) -> BoardSet {
        self.iter().map(|slot| slot.1).collect()
    }

    /// How many voter slots are taken.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.members().count()
    }

    /// How many members make a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.taken() / 2 + 1
    }

    /// The memory that holds the voter slot of `board`, zero if vacant; nothing if the board has no voter slot.
    #[must_use]
    pub fn storage_id(&self, board: BoardId) -> Option<StorageId> {
        self.iter().find(|slot| slot.1 == board).map(|slot| slot.2)
    }

    /// Whether `storage_id` of `board` votes.
    #[must_use]
    pub fn votes(&self, board: BoardId, storage_id: StorageId) -> bool {
        storage_id.0 != 0 && self.storage_id(board) == Some(storage_id)
    }

    /// The voter slot of `board`.
    #[must_use]
    pub fn slot_of(&self, board: BoardId) -> Option<usize> {
        self.iter().find(|slot| slot.1 == board).map(|slot| slot.0)
    }

    /// The same without the voter slot of `board`.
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

    /// The same with another memory (zero: vacant) in the voter slot of `board`.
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
