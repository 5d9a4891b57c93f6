//! Replays a journal's records: an identity, the pages of a snapshot, and then changes of the log.

use alloc::collections::VecDeque;

use cluster_proto::ids::{BoardId, Era, Index, StorageId, Term};
use cluster_proto::wire::codec::{Reader, Wire};

use super::JournalError;
use super::frozen::checksum::fnv1a;
use super::frozen::codec::tagged;
use super::frozen::limits::LOG;
use super::frozen::state::ClusterState;
use super::frozen::state::command::Entry;

const CHECKSUM_BYTES: usize = 8;

tagged! {
    /// The head of a record. Only a page has more bytes behind it.
    Record {
        1 => Identity {
            era: Era,
            storage_id: StorageId,
            board: BoardId,
        },
        2 => Page {},
        /// A log entry, which replaces those from its index on.
        3 => Append {
            index: Index,
            entry: Entry,
        },
        4 => Vote {
            term: Term,
            candidate: Option<BoardId>,
        },
        /// Drops the entries from an index on. Releases also stored other voters' progress as an index beyond any log.
        5 => Truncate {
            from: Index,
        },
        6 => Commit {
            index: Index,
        },
    }
}

impl Record {
    /// Returns the head and the bytes behind it, if the checksum is right.
    fn read(record: &[u8]) -> Result<(Self, &[u8]), JournalError> {
        let (body, checksum) = record
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or(JournalError::Damaged)?;
        if fnv1a(body).to_le_bytes() != *checksum {
            return Err(JournalError::Damaged);
        }
        let mut from = Reader::new(body);
        let head = Self::get(&mut from)?;
        if !matches!(head, Self::Page {}) {
            from.end()?;
        }
        Ok((head, from.rest()))
    }
}

/// True if the end of a record was never written.
fn is_torn(record: &[u8]) -> bool {
    let checksum = record.last_chunk::<CHECKSUM_BYTES>();
    checksum.is_none_or(|it| *it == [0; CHECKSUM_BYTES])
}

/// The state of 0.3.0 that a journal's records have built.
pub(super) struct Replayed {
    pub(super) era: Era,
    pub(super) state: ClusterState,
    /// The entries that follow the state's index.
    unapplied: VecDeque<Entry>,
    /// True once the snapshot has ended, and has been checked.
    is_in_tail: bool,
}

/// Returns the state after the last entry of `board`'s journal, or `None` if the journal has no state.
pub(super) fn replay(
    records: &mut dyn Iterator<Item = &[u8]>,
    board: BoardId,
) -> Result<Option<Replayed>, JournalError> {
    let mut records = records.peekable();
    let mut replayed: Option<Replayed> = None;
    while let Some(record) = records.next() {
        // The voter never answered for a torn last record.
        if is_torn(record) && records.peek().is_none() {
            break;
        }
        match (Record::read(record)?, &mut replayed) {
            ((head, rest), Some(replayed)) => replayed.replay_record(head, rest)?,
            ((Record::Identity { board: owner, .. }, _), None) if owner != board => {
                return Err(JournalError::Foreign);
            }
            ((Record::Identity { era, .. }, _), None) => replayed = Some(Replayed::new(era)),
            (_, None) => return Err(JournalError::Unknown),
        }
    }
    let Some(mut replayed) = replayed.filter(|it| !it.era.is_blank() && it.state.index.0 != 0)
    else {
        return Ok(None);
    };
    replayed.end_snapshot()?;
    replayed.apply_up_to(replayed.last())?;
    Ok(Some(replayed))
}

impl Replayed {
    fn new(era: Era) -> Self {
        Self {
            era,
            state: ClusterState::new(),
            unapplied: VecDeque::new(),
            is_in_tail: false,
        }
    }

    fn last(&self) -> Index {
        Index(self.state.index.0 + self.unapplied.len() as u64)
    }

    fn replay_record(&mut self, head: Record, rest: &[u8]) -> Result<(), JournalError> {
        if matches!(head, Record::Page {}) && !self.is_in_tail {
            return Ok(self.state.read_page(rest)?);
        }
        self.end_snapshot()?;
        match head {
            Record::Identity { .. } | Record::Page {} => Err(JournalError::Unknown),
            Record::Append { index, entry } => self.append(index, entry),
            Record::Vote { .. } => Ok(()),
            Record::Truncate { from } => self.truncate(from),
            Record::Commit { index } => self.apply_up_to(index),
        }
    }

    fn end_snapshot(&mut self) -> Result<(), JournalError> {
        if !self.is_in_tail && !self.state.is_consistent() {
            return Err(JournalError::Unknown);
        }
        self.is_in_tail = true;
        Ok(())
    }

    fn append(&mut self, index: Index, entry: Entry) -> Result<(), JournalError> {
        self.truncate(index)?;
        if index != self.last().next() || self.unapplied.len() == LOG {
            return Err(JournalError::Unknown);
        }
        self.unapplied.push_back(entry);
        Ok(())
    }

    fn truncate(&mut self, from: Index) -> Result<(), JournalError> {
        // A committed entry is never replaced.
        let kept = from.0.checked_sub(self.state.index.next().0);
        let kept = kept.ok_or(JournalError::Unknown)?;
        self.unapplied.truncate(kept.min(LOG as u64) as usize);
        Ok(())
    }

    fn apply_up_to(&mut self, index: Index) -> Result<(), JournalError> {
        while self.state.index < index {
            let entry = self.unapplied.pop_front().ok_or(JournalError::Unknown)?;
            self.state.apply(self.state.index.next(), &entry);
        }
        Ok(())
    }
}
