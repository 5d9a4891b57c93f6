//! How a follower turns the owner's records into queued requests.

use super::state::{ReplicaState, RequestKind};
use crate::bulk::Ack;
use crate::bulk::frame::Body;
use crate::ids::Incarnation;
use crate::replication::pool::{Dataset, WHOLE_VOLUME};
use crate::replication::pool_messages::{POOL_RECORD_SPACE, PoolRecord, PoolStatus, ResumePoint};
use crate::replication::queue::{Action, Entry, SectorRange};
use crate::replication::record::{HEAD, Record};
use crate::replication::status::{Extension, FollowerHealth};
use crate::replication::{Board, Damage, Position, RING};
use crate::wire::codec::{Malformed, whole};

/// No chunk is taken while more of the ring buffer is in use. The rest is for the records that one chunk can release.
pub(super) const MAX_USED: usize = RING / 2;
/// No volume grows to this size, at which a pool's block numbers end.
const MAX_SECTORS: u64 = 1 << 35;

impl ReplicaState {
    /// Whether the queue takes all records that this frame can release from the receive window that `ack` describes.
    #[inline]
    pub(super) fn has_space_for(&self, body: &Body<'_>, ack: &Ack) -> bool {
        let released = if ack.beyond & 1 == 0 {
            0
        } else {
            ack.beyond.trailing_ones() as usize
        };
        if self.free_entries() > released && self.queue.used() <= MAX_USED {
            return true;
        }
        let Body::Chunk { number, bytes } = *body else {
            return false;
        };
        let record = bytes.get(..HEAD).map(Record::from_bytes);
        let needs_no_entry = matches!(
            record,
            Some(Ok(Record::Hello { .. } | Record::Prune { .. }))
        );
        number < ack.next || number == ack.next && ack.beyond == 0 && needs_no_entry
    }

    /// Decodes the next chunk, which either starts a record or continues a write.
    pub(super) fn receive(
        &mut self,
        board: &mut impl Board,
        chunk: &[u8],
    ) -> Result<(), Malformed> {
        if self.status.standing != FollowerHealth::Ready {
            // After any other record, a chunk may be a guest's data that only looks like a header.
            let record = chunk.get(..HEAD).map(Record::from_bytes);
            self.takes_only_prunes &= matches!(record, Some(Ok(Record::Prune { .. })));
            if !self.takes_only_prunes {
                return Ok(());
            }
        }
        if self.is_partial {
            return self.fill(board, chunk);
        }
        let (head, payload) = chunk.split_at_checked(HEAD).ok_or(Malformed::Short)?;
        let record = Record::from_bytes(head)?;
        let is_whole = payload.len() == record.payload();
        if !is_whole && !matches!(record, Record::Write { .. } | Record::Heal { .. }) {
            return Err(Malformed::Short);
        }
        if !self.has_hello {
            let Record::Hello { incarnation, .. } = record else {
                return Err(Malformed::Range);
            };
            board.barriers().take_changes();
            self.extension = Some(Extension {
                barrier_number: board.barriers().number(),
                saved: 0,
                pool: PoolStatus::new(board.pool()),
            });
            self.is_status_due = true;
            return self.on_hello(incarnation, payload);
        }
        match record {
            Record::Hello { .. } => Err(Malformed::Range),
            Record::Write { run, position } => {
                let action = match position {
                    None if self.is_in_history && !self.is_resyncing => Action::Rewrite,
                    _ => Action::Write,
                };
                self.mark_incomplete()?;
                self.push_action(run, run.bytes(), action, RequestKind::Write { received: 0 })?;
                self.note_write(board, position);
                (self.is_partial, self.next_position) = (true, position);
                self.fill(board, payload)
            }
            Record::Flush {
                number,
                position,
                turns: barriers,
            } => {
                let barrier_number = barriers.then(|| Record::extension(head));
                self.push(
                    SectorRange::NONE,
                    0,
                    RequestKind::Flush {
                        number,
                        barrier_number,
                    },
                )?;
                if barriers {
                    self.saving = None;
                    board.barriers().begin();
                }
                if let Some(pool) = self.pool_status() {
                    pool.summary = None;
                }
                self.position = position;
                Ok(())
            }
            Record::Compare { number, run } => {
                let bytes = run.bytes() + payload.len();
                let request = RequestKind::Compare {
                    number,
                    rereads: None,
                };
                let at = self.push(run, bytes, request)?.at;
                let digests = board.memory(at + run.bytes(), payload.len());
                digests.copy_from_slice(payload);
                Ok(())
            }
            Record::Fetch { number, run } => {
                let request = RequestKind::Fetch {
                    number,
                    has_version: false,
                };
                self.last_urgent = self.push(run, run.bytes(), request)?.number;
                Ok(())
            }
            Record::Lost { run, checksum } => {
                self.mark_incomplete()?;
                self.push_action(run, 0, Action::Lose { checksum }, RequestKind::Update)?;
                board.report(run, Damage::Found);
                board.barriers().note_change();
                Ok(())
            }
            Record::Mark => self.on_mark(whole(payload)?),
            Record::Discard { run, position } => {
                self.mark_incomplete()?;
                self.push_action(run, 0, Action::Discard, RequestKind::Update)?;
                self.note_write(board, position);
                self.position = position.unwrap_or(self.position);
                Ok(())
            }
            Record::Pool { position } => {
                self.on_pool_record(board, payload)?;
                self.position = position.unwrap_or(self.position);
                Ok(())
            }
            Record::Prune { volumes } if usize::from(volumes) != self.sizes.len() => {
                Err(Malformed::Range)
            }
            Record::Prune { .. } => {
                self.tasks.prune(payload);
                Ok(())
            }
            Record::FetchVersion {
                number,
                run,
                snapshot,
            } => {
                let request = RequestKind::Fetch {
                    number,
                    has_version: true,
                };
                let entry = self.push(run, run.bytes() + payload.len(), request)?;
                let version = board.memory(entry.at + run.bytes(), payload.len());
                version.copy_from_slice(payload);
                let volume = run.volume;
                let state = board.pool().state(Dataset { volume, snapshot });
                entry.snapshot = state.and(snapshot);
                if snapshot.is_none() {
                    self.last_urgent = entry.number;
                }
                Ok(())
            }
            Record::Heal { run, snapshot } => {
                self.push(run, run.bytes(), RequestKind::Write { received: 0 })?
                    .snapshot = Some(snapshot);
                (self.is_partial, self.next_position) = (true, None);
                self.fill(board, payload)
            }
        }
    }

    /// Notes the write or discard that was just queued.
    fn note_write(&mut self, board: &mut impl Board, position: Option<Position>) {
        board.barriers().note_write();
        if position.is_some() {
            self.last_urgent = self.queue.next_number() - 1;
        }
        let Some(position) = position.filter(|_| !self.is_resyncing) else {
            return;
        };
        if let Some(entry) = self.queue.newest_mut().filter(|_| self.is_in_history) {
            entry.sequence = position.number;
        }
    }

    #[cold]
    fn on_pool_record(&mut self, board: &mut impl Board, payload: &[u8]) -> Result<(), Malformed> {
        let record = PoolRecord::read(payload).ok_or(Malformed::Range)?;
        let size_of = |volume: u8| {
            self.sizes
                .get(usize::from(volume))
                .copied()
                .ok_or(Malformed::Range)
        };
        let is_resyncing = self.is_resyncing;
        match record {
            PoolRecord::History { resume_point, .. } => {
                // A lineage that describes only a part of the copy cannot show that the whole is an ancestor.
                if resume_point != Some(ResumePoint::END) {
                    self.mark_incomplete()?;
                }
                self.is_in_history = !is_resyncing;
            }
            PoolRecord::Reached { .. } => {
                self.mark_incomplete()?;
                self.is_in_history = false;
            }
            PoolRecord::Flushed { .. } => {}
            PoolRecord::Snapshot { ref sizes, .. } => {
                for (volume, size) in (0..).zip(sizes) {
                    size_of(volume)?
                        .checked_sub(if *size == WHOLE_VOLUME { 0 } else { *size })
                        .ok_or(Malformed::Range)?;
                }
            }
            PoolRecord::Grow {
                sectors: MAX_SECTORS..,
                ..
            } => return Err(Malformed::Range),
            PoolRecord::Grow { volume, sectors } => {
                self.sizes[usize::from(volume)] = size_of(volume)?.max(sectors)
            }
            PoolRecord::Describe {
                source: Dataset { volume, .. },
                sectors: first,
                ..
            } => {
                // The owner will have zeros there when it grows.
                let excess = size_of(volume)?.saturating_sub(first);
                if excess > 0 && is_resyncing {
                    let sectors = excess.try_into().map_err(|_| Malformed::Range)?;
                    let run = SectorRange {
                        volume,
                        first,
                        sectors,
                    };
                    self.mark_incomplete()?;
                    self.push_action(run, 0, Action::Discard, RequestKind::Update)?;
                }
                self.tasks.ask(record, self.queue.next_number());
                return Ok(());
            }
            PoolRecord::Survey { from, .. } => {
                size_of(from.volume)?;
                self.tasks.ask(record, 0);
                return Ok(());
            }
            PoolRecord::DamageNoted { number } => {
                self.damaged.take_if(|it| it.number == number);
                return Ok(());
            }
        }
        let action = Action::Record {
            is_resyncing,
            is_unchanged: self.deferred_mark.is_some(),
        };
        let entry = self.push_action(
            SectorRange::NONE,
            POOL_RECORD_SPACE,
            action,
            RequestKind::Update,
        )?;
        board
            .memory(entry.at, payload.len())
            .copy_from_slice(payload);
        Ok(())
    }

    fn on_hello(&mut self, incarnation: Incarnation, payload: &[u8]) -> Result<(), Malformed> {
        if incarnation != self.incarnation {
            return Err(Malformed::Range);
        }
        let (its, _) = payload.as_chunks::<{ size_of::<u64>() }>();
        let fits = its.len() == self.sizes.len()
            && (its.iter().zip(&self.sizes)).all(|(its, own)| u64::from_le_bytes(*its) <= *own);
        if !fits {
            self.status.standing = FollowerHealth::NoVolumes;
            // The volumes may have no space to grow until a snapshot is deleted.
            self.takes_only_prunes = its.len() == self.sizes.len();
        }
        self.has_hello = true;
        Ok(())
    }

    pub(super) fn push(
        &mut self,
        run: SectorRange,
        bytes: usize,
        part: RequestKind,
    ) -> Result<&mut Entry<RequestKind>, Malformed> {
        self.push_action(run, bytes, Action::None, part)
    }

    #[inline]
    fn push_action(
        &mut self,
        run: SectorRange,
        bytes: usize,
        action: Action,
        part: RequestKind,
    ) -> Result<&mut Entry<RequestKind>, Malformed> {
        let is_within = run.sectors == 0 || run.is_within(&self.sizes);
        let entry = is_within.then(|| self.queue.push_action(run, bytes, action, part));
        entry.flatten().ok_or(Malformed::Range)
    }

    /// Appends data to the newest write.
    #[inline(always)]
    fn fill(&mut self, board: &mut impl Board, bytes: &[u8]) -> Result<(), Malformed> {
        let entry = self.queue.newest_mut().ok_or(Malformed::Range)?;
        let RequestKind::Write { received } = &mut entry.part else {
            return Err(Malformed::Range);
        };
        if *received + bytes.len() > entry.run.bytes() {
            return Err(Malformed::Long);
        }
        let buffer = board.memory(entry.at + *received, bytes.len());
        buffer.copy_from_slice(bytes);
        *received += bytes.len();
        self.is_partial = *received < entry.run.bytes();
        if !self.is_partial
            && let Some(position) = self.next_position.take()
        {
            self.position = position;
        }
        Ok(())
    }
}
