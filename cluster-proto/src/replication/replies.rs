//! How the owner handles a follower's frames: acks, credits, statuses, answers and fetched data.

use super::fault::Mutation;
use super::link::RecordOrigin;
use super::owner::Owner;
use super::pool_messages::Answer;
use super::queue::{Entry, RequestQueue};
use super::request::{Request, RequestKind};
use super::status::{DiskProgress, Extension, FollowerHealth, FollowerStatus, Slice};
use crate::bulk::Chunk;
use crate::bulk::credit::Credit;
use crate::bulk::frame::{Body, StreamId};
use crate::encryption::{Keyring, Plaintext};
use crate::ids::{BoardId, Micros};

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Authenticates and handles a follower's frame whose header names the stream `name`.
    pub fn receive(&mut self, now: Micros, name: StreamId, frame: &[u8]) {
        self.receive_with(None, now, name, frame);
    }

    /// Like [`receive`](Self::receive), but also opens an encrypted frame if there is a `keyring`.
    pub fn receive_with(
        &mut self,
        keyring: Option<&Keyring>,
        now: Micros,
        name: StreamId,
        frame: &[u8],
    ) {
        let mut plaintext = Plaintext::new();
        let stream = self.streams().find(|it| it.key.name() == name);
        if let Some((from, key)) = stream.map(|it| (it.board, &it.key))
            && let Some(body) = plaintext.read(keyring, key, frame)
        {
            self.on_frame(now, from, &body);
        }
    }

    /// Handles an authenticated frame from a follower: an ack, a status or fetched data.
    pub fn on_frame(&mut self, now: Micros, from: BoardId, body: &Body<'_>) {
        let Some(at) = self.peer_index(from) else {
            return;
        };
        match body {
            Body::Seen(ack) => {
                let Some(stream) = &mut self.peers[at].stream else {
                    return;
                };
                stream.link.on_ack(now, ack);
                while let Some(origin) = stream.link.next_acked() {
                    stream.progress_at = now;
                    note_acked(&mut self.queue, from, origin);
                }
            }
            Body::Word(bytes) => self.on_reply(now, at, bytes),
            Body::Chunk { .. } | Body::Part { .. } => {}
        }
    }

    fn on_reply(&mut self, now: Micros, at: usize, bytes: &[u8]) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        if let Some(credit) = Credit::from_bytes(bytes) {
            stream.link.on_credit(credit);
        } else if let Ok((status, extension)) = FollowerStatus::from_extended(bytes) {
            self.on_status(now, at, status, extension);
        } else if let Some(Answer { number, reply }) = Answer::from_bytes(bytes) {
            let resync = stream.pool_resync.as_mut();
            if let Some(resync) = resync.filter(|it| it.awaits_answer && it.question == number) {
                (resync.awaits_answer, resync.reply) = (false, Some(reply));
            }
        } else if let Some(DiskProgress(requests)) = DiskProgress::from_bytes(bytes) {
            if requests > stream.disk_requests {
                (stream.disk_requests, stream.disk_progress_at) = (requests, now);
            }
        } else if let Some(fetch) = &mut self.fetch {
            fetch.on_slice(stream.board, Slice::from_bytes(bytes));
        }
    }

    /// Handles a follower's status. Statuses can arrive out of order, so counters only move forward.
    fn on_status(
        &mut self,
        now: Micros,
        at: usize,
        status: FollowerStatus,
        extension: Option<Extension>,
    ) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        // A follower that has yet to get the `Hello` has nothing to tell but a failure.
        if extension.is_none() && status.standing == FollowerHealth::Ready {
            return;
        }
        if status.marked > stream.metadata_written {
            (stream.metadata_written, stream.progress_at) = (status.marked, now);
        }
        if status.flushed > stream.flushed {
            (stream.flushed, stream.progress_at) = (status.flushed, now);
            for entry in self.queue.iter_mut() {
                if entry.number <= status.flushed
                    && matches!(entry.part.kind, RequestKind::Flush { .. })
                {
                    entry.part.acked_by.set(stream.board, true);
                }
            }
        }
        if extension.map(|it| it.saved) > stream.extension.map(|it| it.saved) {
            stream.extension = extension;
        }
        if let Some(pool) = extension.map(|it| it.pool) {
            stream.is_full |= pool.is_full;
            stream.prunes_done = stream.prunes_done.max(pool.pruned);
            if let Some(damaged) = pool.damaged.filter(|it| it.number > stream.damage_reports) {
                (stream.damaged, stream.damage_reports) = (Some(damaged), damaged.number);
            }
            // A follower's walk may be slow. That holds up nobody, unless something else is overdue.
            if stream.awaits_answer() && stream.link.is_all_acked() && !self.queue.has_reads() {
                stream.progress_at = now;
            }
        }
        let compared = status.compared;
        if stream.status.replace(status).is_none() {
            let stream = self.peers[at].stream.as_ref();
            let recent = stream.filter(|it| self.shows_recent_replica(at, it));
            let peer_in = recent.map(|it| it.link.to);
            self.peers[at].recent_in = peer_in.or(self.peers[at].recent_in);
        }
        for compared in compared.iter().filter(|it| it.number != 0) {
            self.on_compared(now, at, compared);
        }
    }
}

/// Notes that `board` has acknowledged every chunk of a record.
fn note_acked(queue: &mut RequestQueue<Request>, board: BoardId, origin: RecordOrigin) {
    let is_early = queue.fault.is(Mutation::FlushAnsweredEarly);
    let (RecordOrigin::Entry(number) | RecordOrigin::Repair(number, true)) = origin else {
        return;
    };
    let Some(Entry { part: item, .. }) = queue.get_mut(number) else {
        return;
    };
    match (&mut item.kind, origin) {
        (RequestKind::Compare { is_finished, .. }, RecordOrigin::Repair(..)) => *is_finished = true,
        (RequestKind::Write { .. } | RequestKind::Pool, _) => item.acked_by.set(board, true),
        (RequestKind::Flush { .. }, _) if is_early => item.acked_by.set(board, true),
        _ => {}
    }
}
