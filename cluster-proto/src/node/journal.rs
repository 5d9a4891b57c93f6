//! Memory that survives: what a voter with a disk writes before it answers, and how it is read back.
//!
//! A journal begins with an identity, pages of a cluster state, and the entries and vote of that moment; votes, entries
//! and cuts follow as they come. Each record ends with a checksum. What promises were given is not in it: a voter waits
//! them out after every boot.

use super::recovery::Recovery;
use super::{Effect, Journal, Node, Sink};
use crate::checksum::fnv1a;
use crate::ids::{BoardId, BoardSet, Era, Index, StorageId, Term};
use crate::limits::{MAX_RECORD, PAYLOAD, SECTOR_BODY};
use crate::state::page::Cursor;
use crate::state::types::Entry;
use crate::wire::auth::Authenticator;
use crate::wire::codec::{Malformed, Reader, Wire, Writer, tagged};

/// Bytes of a record's checksum.
const CHECKSUM_BYTES: usize = 8;

tagged! {
    /// A record's head; a page's bytes follow it.
    Record {
        /// Whose memory this is.
        1 => Identity {
            /// In which history.
            era: Era,
            /// Its name.
            storage_id: StorageId,
            /// Of which board.
            board: BoardId,
        },
        /// A piece of the cluster state.
        2 => Page {},
        /// An entry; what stood there and behind it is dropped.
        3 => Kept {
            /// Where.
            index: Index,
            /// What.
            entry: Entry,
        },
        /// What was promised to candidates.
        4 => Voted {
            /// The term.
            term: Term,
            /// For whom.
            voted: Option<BoardId>,
        },
        /// Everything from here on is dropped.
        5 => Cut {
            /// From where.
            from: Index,
        },
        /// Everything up to here was agreed.
        6 => Agreed {
            /// Up to where.
            commit: Index,
        },
        /// Another voter has announced that its journal holds the log up to here.
        7 => Announced {
            /// The voter.
            board: BoardId,
            /// Its storage ID at that time.
            storage_id: StorageId,
            /// The index that it has announced.
            index: Index,
        },
    }
}

/// Why a journal cannot be replayed. The node has to be booted again before it is used.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalError {
    /// A record that was completed is damaged.
    Damaged,
    /// A record does not follow from those before.
    Disorder,
    /// A record is intact, and does not decode. The journal must be kept for the build that has written it.
    Unknown,
    /// It is another board's.
    Foreign,
}

impl From<Malformed> for JournalError {
    fn from(_: Malformed) -> Self {
        Self::Unknown
    }
}

/// What a journal gave back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovered {
    /// There was nothing in it.
    Nothing,
    /// The memory goes on.
    Remembered,
}

/// Whether a record was not written to its end: that is missing, or zeros. A vote may rest on any other.
fn is_torn(record: &[u8]) -> bool {
    record
        .last_chunk::<CHECKSUM_BYTES>()
        .is_none_or(|sum| *sum == [0; CHECKSUM_BYTES])
}

/// The record's value and what follows it, if its checksum is right.
fn read(record: &[u8]) -> Result<(Record, &[u8]), JournalError> {
    let (body, _) = record
        .split_last_chunk::<CHECKSUM_BYTES>()
        .filter(|(body, checksum)| fnv1a(body).to_le_bytes() == **checksum)
        .ok_or(JournalError::Damaged)?;
    let mut from = Reader::new(body);
    let head = Record::get(&mut from)?;
    if !matches!(head, Record::Page {}) {
        from.end()?;
    }
    Ok((head, from.rest()))
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    fn record(&mut self, place: Journal, head: &Record, rest: &[u8], out: &mut dyn Sink) {
        let mut buffer = [0; MAX_RECORD];
        let mut to = Writer::new(&mut buffer);
        let written = head.put(&mut to).and_then(|()| to.put(rest));
        let checksum = fnv1a(to.bytes());
        if written.and_then(|()| checksum.put(&mut to)).is_err() {
            debug_assert!(false, "a record outgrew its buffer");
            return;
        }
        // The disk stores each record behind its length.
        let sectors = (size_of::<u16>() + to.used()).div_ceil(SECTOR_BODY);
        self.journal_growth = self.journal_growth.saturating_add(sectors as u32);
        self.stable.on_record();
        out.emit(Effect::Persist {
            place,
            record: to.bytes(),
        });
    }

    pub(super) fn persist_vote(&mut self, out: &mut dyn Sink) {
        if self.journaled && !self.era.is_blank() {
            self.record(
                Journal::Append,
                &Record::Voted {
                    term: self.term,
                    voted: self.voted_for,
                },
                &[],
                out,
            );
            self.stable.on_vote();
        }
    }

    pub(super) fn persist_entry(&mut self, index: Index, out: &mut dyn Sink) {
        if self.journaled
            && let Some(entry) = self.log.get(index).cloned()
        {
            self.record(Journal::Append, &Record::Kept { index, entry }, &[], out);
            self.stable.on_entry(index);
        }
    }

    pub(super) fn persist_truncation(&mut self, from: Index, out: &mut dyn Sink) {
        if self.journaled {
            self.record(Journal::Append, &Record::Cut { from }, &[], out);
            self.stable.on_truncate(from);
        }
    }

    /// Writes the indexes that the voters on `boards` have announced as durable.
    pub(super) fn persist_announced(&mut self, boards: BoardSet, out: &mut dyn Sink) {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::AnnouncedUnsaved) {
            return;
        }
        // These few bytes go to the disk at once, in one sector.
        let growth = self.journal_growth.saturating_add(1);
        let membership = self.config;
        for (_, board, storage_id) in membership.members().filter(|slot| boards.has(slot.1)) {
            if let Some(index) = self.announced.of(board, storage_id) {
                let record = Record::Announced {
                    board,
                    storage_id,
                    index,
                };
                self.record(Journal::Append, &record, &[], out);
                self.journal_growth = growth;
            }
        }
    }

    /// Begins a new journal with a memory that is not what the old one says.
    pub(super) fn restart_journal(&mut self, out: &mut dyn Sink) {
        self.persist_snapshot(out);
        self.stable.restart(self.log.last());
    }

    /// Begins a new journal with everything that is remembered now.
    pub(super) fn persist_snapshot(&mut self, out: &mut dyn Sink) {
        if !self.journaled {
            return;
        }
        self.journaled_commit = self.cluster_state.index;
        let identity = Record::Identity {
            era: self.era,
            storage_id: self.storage_id,
            board: self.board,
        };
        self.record(Journal::Begin, &identity, &[], out);
        // Of a history that it has joined and that has told it nothing there is only the name.
        let is_empty = self.cluster_state.index.0 == 0;
        let mut at = if is_empty { Cursor::END } else { Cursor::START };
        while at != Cursor::END {
            let mut scratch = [0; PAYLOAD];
            let mut to = Writer::new(&mut scratch);
            let next = self.cluster_state.write_page(at, &mut to);
            self.record(Journal::Append, &Record::Page {}, to.bytes(), out);
            if next == at {
                debug_assert!(false, "an item outgrew a page");
                return;
            }
            at = next;
        }
        let mut index = self.cluster_state.index.next();
        while index <= self.log.last() {
            self.persist_entry(index, out);
            index = index.next();
        }
        self.persist_announced(BoardSet::ALL, out);
        self.record(
            Journal::Complete,
            &Record::Voted {
                term: self.term,
                voted: self.voted_for,
            },
            &[],
            out,
        );
        self.journal_growth = 0;
    }

    /// Writes what is agreed and applied, so that a log that goes on because of it can be read back.
    pub(super) fn persist_commit(&mut self, out: &mut dyn Sink) {
        if self.journaled && self.journaled_commit < self.cluster_state.index {
            self.journaled_commit = self.cluster_state.index;
            self.record(
                Journal::Append,
                &Record::Agreed {
                    commit: self.cluster_state.index,
                },
                &[],
                out,
            );
        }
    }

    /// Notes now and then what is agreed, so that a recalled log is not full of what nobody knows to be.
    pub(super) fn persist_commit_if_due(&mut self, out: &mut dyn Sink) {
        if self.commit.0 - self.journaled_commit.0 >= L as u64 / 8 {
            self.persist_commit(out);
        }
    }

    /// Takes back what the former life of this voter wrote, after [`Node::boot`] and before any other input. `records`
    /// are those of the newest complete journal, in order. A last one that was not written to its end was never
    /// answered for, and is dropped.
    ///
    /// # Errors
    /// [`JournalError`] when the memory is not whole. The node is then of no use before it is booted again.
    pub fn replay_journal<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Recovered, JournalError> {
        let mut records = records.into_iter().peekable();
        let mut known = false;
        while let Some(record) = records.next() {
            let is_torn = is_torn(record);
            #[cfg(feature = "mutations")]
            let is_torn = is_torn || self.mutated(super::Mutation::DamageForgiven);
            let (head, rest) = match read(record) {
                Ok(read) => read,
                Err(_) if records.peek().is_none() && is_torn => break,
                Err(error) => return Err(error),
            };
            if !known && !matches!(head, Record::Identity { .. }) {
                return Err(JournalError::Disorder);
            }
            known = true;
            self.replay_record(head, rest)?;
        }
        if !known || self.era.is_blank() {
            return Ok(Recovered::Nothing);
        }
        self.commit = self.cluster_state.index;
        self.stable.on_replay(self.log.last());
        self.find_config();
        self.find_fences();
        self.after_apply();
        self.rewrite = true;
        self.recovery = Some(Recovery::NEW);
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::JournalTrusted)
            || self.mutated(super::Mutation::NoQuietTime)
        {
            self.recovery = None;
        }
        Ok(Recovered::Remembered)
    }

    /// Keeps the cluster state of a journal that was replayed on other hardware, but not its vote: the SD card may be a
    /// copy, whose original still votes. A sole voter has given no other voter its word, and goes on as it is.
    pub fn disown_journal(&mut self) {
        if !self.is_sole_voter() {
            self.storage_id = self.new_storage_id();
            self.recovery = None;
        }
    }

    fn replay_record(&mut self, head: Record, rest: &[u8]) -> Result<(), JournalError> {
        match head {
            Record::Identity {
                era,
                storage_id,
                board,
            } => {
                let is_foreign = board != self.board;
                #[cfg(feature = "mutations")]
                let is_foreign = is_foreign && !self.mutated(super::Mutation::ForeignJournalTaken);
                if is_foreign {
                    return Err(JournalError::Foreign);
                }
                self.leave_era(storage_id);
                self.era = era;
                self.newest_generation = era.generation;
            }
            Record::Page {} => {
                if self.has_initial_state {
                    self.has_initial_state = false;
                    self.cluster_state.clear();
                }
                self.cluster_state.read_page(rest)?;
                self.log
                    .restart(self.cluster_state.index, self.cluster_state.term);
            }
            Record::Kept { index, entry } => {
                if index <= self.log.base() || index > self.log.last().next() {
                    return Err(JournalError::Disorder);
                }
                self.log.truncate(index);
                if self.log.is_full() {
                    self.log.compact(self.cluster_state.index);
                }
                self.log.push(entry).map_err(|_| JournalError::Disorder)?;
            }
            Record::Voted { term, voted } => (self.term, self.voted_for) = (term, voted),
            Record::Announced {
                board,
                storage_id,
                index,
            } => {
                self.announced.raise(board, storage_id, index);
            }
            Record::Cut { from } => self.log.truncate(from),
            Record::Agreed { commit } => {
                while self.cluster_state.index < commit {
                    let index = self.cluster_state.index.next();
                    let entry = self.log.get(index).cloned().ok_or(JournalError::Disorder)?;
                    self.cluster_state.apply(index, &entry);
                }
            }
        }
        Ok(())
    }
}
