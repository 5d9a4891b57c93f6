//! Sends the same records to several boards, each in a stream of its own. The slowest board sets the pace.

use cluster_proto::bulk::ReceiverStatus;
use cluster_proto::ids::{BoardId, Span};
use cluster_proto::service::volume_stream::{CHUNK, Encoder, POSITION_INTERVAL, Record, stream_of};

use crate::base::progress::Meter;
use crate::cluster::bulk::{MAX_WAIT, Outgoing};
use crate::operations::volumes::task::{BoardJob, CONNECT_TIMEOUT};
use crate::{Client, Result};

/// A stream whose board is silent for this long is given up. A board with a slow disk still answers.
const STALL_TIMEOUT: Span = Span::millis(10_000);

/// What a stream carries.
pub trait Records {
    /// The next record. A [`Record::Position`] need not be sent.
    fn next_record(&mut self) -> Result<Record>;

    /// The chunk of the last [`Record::Data`].
    fn data(&self) -> &[u8];

    /// The bytes that are done, and their total.
    fn progress(&self) -> (u64, u64);
}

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

/// Sends all of `reader`'s records to the boards of `jobs`.
pub fn send(
    client: &mut Client,
    jobs: &[BoardJob],
    reader: &mut dyn Records,
    meter: &Meter,
) -> Result<Outcome> {
    let open = |job: &BoardJob| {
        let stream = Outgoing::new(client, job.board, stream_of(job.request.id));
        (stream, Encoder::new(vec![0; CHUNK]))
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
        if !has_ended && streams.iter().all(|it| it.1.is_empty()) {
            let record = reader.next_record()?;
            let (done, total) = reader.progress();
            meter.show_part(done, total);
            if matches!(record, Record::Position { .. })
                && client.now().since(last_record_at) < POSITION_INTERVAL
            {
                continue;
            }
            let data = if let Record::Data { .. } = record {
                reader.data()
            } else {
                &[]
            };
            streams.iter_mut().for_each(|it| it.1.put(&record, data));
            // After a pause, acks are waiting, and without them the frames in flight would count as lost.
            if client.now().since(last_record_at) >= MAX_WAIT {
                while Outgoing::receive(client, streams.iter_mut().map(|it| &mut it.0), Span(0))? {}
            }
            (has_ended, last_record_at) = (matches!(record, Record::End { .. }), client.now());
        }
        for (stream, encoder) in &mut streams {
            let Ok(sent) = stream.send(client, encoder)?;
            must_receive &= sent.chunks == 0;
        }
        if must_receive {
            let wait = streams
                .iter()
                .map(|it| it.0.idle_time(client))
                .fold(MAX_WAIT, Ord::min);
            Outgoing::receive(client, streams.iter_mut().map(|it| &mut it.0), wait)?;
        }
        streams.retain(|(stream, encoder)| {
            !(has_ended && encoder.is_empty() && stream.sender.is_all_acked())
        });
        for (Outgoing { board, sender, .. }, _) in &streams {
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
