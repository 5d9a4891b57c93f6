//! Raft's membership: the set of voters.

use cluster_proto::ids::{BoardId, StorageId};

use crate::journal::frozen::codec::{Full, Malformed, Reader, Wire, Writer};
use crate::journal::frozen::limits::VOTER_SLOTS;

/// The voter slots. Each belongs to a board, and is either vacant or filled by one `StorageId` of that board.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Membership {
    slots: [(BoardId, StorageId); VOTER_SLOTS],
    count: u8,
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

    /// The storage id in the slot of `board`, zero if it is vacant; `None` if the board has no slot.
    pub fn storage_id(&self, board: BoardId) -> Option<StorageId> {
        self.iter().find(|slot| slot.1 == board).map(|slot| slot.2)
    }

    /// This membership with another storage id in the slot of `board`. Zero vacates it.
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
