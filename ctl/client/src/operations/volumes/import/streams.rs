//! Sends the same records to several boards, each in a stream of its own. The slowest board sets the pace.

use std::time::Duration;

use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::bulk::{ReceiverStatus, Sender};
use cluster_proto::ids::{BoardId, Span};
use cluster_proto::service::contents::CHUNK;
use cluster_proto::service::volume_stream::{Encoder, POSITION_INTERVAL, Record, stream_of};

use super::reader::ImageReader;
use crate::base::progress::Meter;
use crate::cluster::bulk::{FrameWriter, Ring, new_ring};
use crate::operations::volumes::task::{BoardJob, CONNECT_TIMEOUT};
use crate::{Client, Result};

/// A stream whose board is silent for this long is given up. A board with a slow disk still answers.
const STALL_TIMEOUT: Span = Span::millis(10_000);
/// The longest wait between two checks for cancellation.
const MAX_WAIT: Span = Span::millis(20);

/// How the streams have ended.
pub enum Outcome {
    /// Every board has taken all records.
    Delivered,
    Cancelled,
    /// This board has never answered in its stream.
    Blocked(BoardId),
    /// This board has refused its stream, or has fallen silent.
    Broken(BoardId),
}

struct Stream {
    board: BoardId,
    key: StreamKey,
    sender: Sender<Ring>,
    encoder: Encoder<Vec<u8>>,
}

impl Stream {
    /// Sends a batch of frames, and returns false if there were none.
    fn send(&mut self, client: &mut Client) -> Result<bool> {
        let now = client.now();
        let mut writer = FrameWriter::new(client, self.board);
        let Ok(sent) = self
            .sender
            .poll(now, &mut self.encoder, &mut |body: &Body<'_>| {
                writer.send(&self.key, body)
            });
        writer.finish().map(|()| sent.chunks > 0)
    }

    fn is_drained(&self) -> bool {
        self.encoder.is_empty() && self.sender.is_all_acked()
    }
}

/// Sends all of `reader`'s records to the boards of `jobs`.
pub fn send(
    client: &mut Client,
    jobs: &[BoardJob],
    mut reader: ImageReader<'_>,
    meter: &Meter,
) -> Result<Outcome> {
    let open = |job: &BoardJob| Stream {
        board: job.board,
        key: client.stream_key(stream_of(job.request.id)),
        sender: Sender::new(new_ring(), client.now()),
        encoder: Encoder::new(vec![0; CHUNK]),
    };
    let mut streams: Vec<_> = jobs.iter().map(open).collect();
    let connected_by = client.deadline(CONNECT_TIMEOUT);
    let (mut has_ended, mut last_record_at) = (false, client.now());
    while !streams.is_empty() {
        if client.is_cancelled() {
            return Ok(Outcome::Cancelled);
        }
        // Even a poll of an empty socket can take a millisecond, so it is read only when nothing else can be done.
        let mut must_receive = true;
        if !has_ended && streams.iter().all(|it| it.encoder.is_empty()) {
            let record = reader.next_record()?;
            meter.show_part(reader.point.offset.min(reader.length()), reader.length());
            if matches!(record, Record::Position { .. })
                && client.now().since(last_record_at) < POSITION_INTERVAL
            {
                continue;
            }
            let data = if let Record::Data { .. } = record {
                &reader.data[..]
            } else {
                &[]
            };
            streams
                .iter_mut()
                .for_each(|it| it.encoder.put(&record, data));
            // After a pause, acks are waiting, and without them the frames in flight would count as lost.
            if client.now().since(last_record_at) >= MAX_WAIT {
                while receive(client, &mut streams, Span(0))? {}
            }
            (has_ended, last_record_at) = (matches!(record, Record::End { .. }), client.now());
        }
        for stream in &mut streams {
            must_receive &= !stream.send(client)?;
        }
        if must_receive {
            let waits = streams
                .iter()
                .map(|it| it.sender.deadline().since(client.now()));
            let wait = waits.fold(MAX_WAIT, Ord::min);
            receive(client, &mut streams, wait)?;
        }
        streams.retain(|it| !(has_ended && it.is_drained()));
        for Stream { board, sender, .. } in &streams {
            if !sender.is_accepted() && connected_by.has_passed() {
                return Ok(Outcome::Blocked(*board));
            }
            if sender.status() != ReceiverStatus::Going
                || sender.is_silent(client.now(), STALL_TIMEOUT)
            {
                return Ok(Outcome::Broken(*board));
            }
        }
    }
    Ok(Outcome::Delivered)
}

/// Passes one frame to its stream. Returns false if none has arrived within `wait`.
fn receive(client: &mut Client, streams: &mut [Stream], wait: Span) -> Result<bool> {
    let Some(frame) = client.receive_bulk(Duration::from_micros(wait.0))? else {
        return Ok(false);
    };
    for stream in streams {
        if let Some(body) = stream.key.read(&frame) {
            stream.sender.on_frame(client.now(), &body);
        }
    }
    Ok(true)
}
