//! Sends a fake pool's volume, snapshot or template as a stream.

use std::collections::VecDeque;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey, StreamSecret};
use cluster_proto::bulk::{Chunk, MAX_RING, Sender};
use cluster_proto::ids::{Era, Micros};
use cluster_proto::node::FrameKey;
use cluster_proto::service::jobs::{ExportMode, JobError, JobRequest, JobTask, Origin};
use cluster_proto::service::volume_stream::{CHUNK, Encoder, Record, is_zero, stream_of};

use crate::disk::Disk;
use crate::pool::contents;

/// An export that a board has accepted.
pub(crate) struct Export {
    pub job: u64,
    pub tool: Endpoint,
    records: VecDeque<(Record, Vec<u8>)>,
    sender: Option<Sender<Vec<Chunk>>>,
    encoder: Encoder<Vec<u8>>,
}

impl Export {
    /// Reads all that the export will send. Returns `None` if the request is for another task.
    pub fn new(
        request: &JobRequest,
        tool: Endpoint,
        disk: &Disk,
    ) -> Option<Result<Self, JobError>> {
        let JobTask::Export {
            origin,
            base,
            mode,
            window,
            ..
        } = &request.task
        else {
            return None;
        };
        let (Origin::Volume { name }
        | Origin::Template { name }
        | Origin::Snapshot { volume: name, .. }) = origin;
        let read = |origin: &Origin| contents(&disk.pool, &disk.volumes, origin);
        let base = base.map_or(Some(&[][..]), |id| {
            read(&Origin::Snapshot {
                volume: name.clone(),
                id,
            })
        });
        let Some((bytes, base)) = read(origin).zip(base) else {
            return Some(Err(JobError::NotFound));
        };
        let mut records = VecDeque::from([(Record::Position { chunk: 0 }, Vec::new())]);
        for (chunk, data) in (0..).zip(bytes.chunks(CHUNK)) {
            let before = base.chunks(CHUNK).nth(chunk as usize);
            if window.is_some_and(|it| !(it.first..it.end).contains(&chunk))
                || before.map_or(is_zero(data), |it| it == data)
            {
                continue;
            }
            records.push_back(match is_zero(data) {
                is_zero if is_zero || *mode == ExportMode::Ranges => (
                    Record::Changed {
                        first: chunk,
                        count: 1,
                        is_zero,
                    },
                    Vec::new(),
                ),
                _ => (Record::Data { chunk }, data.to_vec()),
            });
        }
        records.push_back((Record::End { digest: [0; _] }, Vec::new()));
        Some(Ok(Self {
            job: request.id,
            tool,
            records,
            sender: None,
            encoder: Encoder::new(vec![0; CHUNK]),
        }))
    }

    fn key(&self, key: &FrameKey) -> StreamKey {
        StreamSecret::new(&key.key, key.cluster).stream(Era::BLANK, stream_of(self.job))
    }

    /// Takes an ack.
    pub fn receive(&mut self, now: Micros, key: &FrameKey, frame: &[u8]) {
        let key = self.key(key);
        if let (Some(sender), Some(body)) = (&mut self.sender, key.read(frame)) {
            sender.on_frame(now, &body);
        }
    }

    /// Sends what the window allows.
    pub fn poll(&mut self, now: Micros, key: &FrameKey, send: &mut dyn FnMut(&[u8])) {
        let key = self.key(key);
        let sender = self
            .sender
            .get_or_insert_with(|| Sender::new(vec![Chunk::EMPTY; MAX_RING], now));
        loop {
            if self.encoder.is_empty()
                && let Some((record, data)) = self.records.pop_front()
            {
                self.encoder.put(&record, &data);
            }
            let Ok(sent) = sender.poll(now, &mut self.encoder, &mut |body: &Body<'_>| {
                let mut frame = [0; MAX_FRAME];
                let length = key.write(body, &mut frame);
                send(&frame[..length]);
            });
            if sent.chunks == 0 {
                return;
            }
        }
    }
}
