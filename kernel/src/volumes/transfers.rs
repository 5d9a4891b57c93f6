//! The board's ends of the streams that carry imports and exports.
//!
//! A stream outlives its job for a moment, so that the last ack or the reason for a failure can be sent again.

use alloc::boxed::Box;
use alloc::vec::Vec;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Addressee, Body, StreamKey, StreamSecret, peek};
use cluster_proto::bulk::{
    BATCH, Chunk, MAX_RING, Receiver, ReceiverStatus, Refusal, Sender, Transport,
};
use cluster_proto::encryption::{Keyring, Plaintext};
use cluster_proto::ids::{Era, Micros};
use cluster_proto::node::FrameKey;
use cluster_proto::service::jobs::{JobError, JobRequest, JobStatus, JobTask};
use cluster_proto::service::volume_stream::{
    CHUNK, Decoder, Encoder, POSITION_INTERVAL, Record, job_of, stream_of,
};

use super::jobs::{STALL_TIMEOUT, allocate};
use super::pool::PoolRunner;

/// The most streams at a time. Each takes 200 KiB of the heap.
const MAX_TRANSFERS: usize = 3;

/// The network, for one batch of frames.
pub trait ToolLink {
    /// How many frames fit into the transmit queue now.
    fn capacity(&mut self, tool: Endpoint) -> usize;
    /// Sends a frame. It may get lost.
    fn send(&mut self, tool: Endpoint, key: &StreamKey, body: &Body<'_>);
}

struct Route<'a> {
    link: &'a mut dyn ToolLink,
    tool: Endpoint,
    key: &'a StreamKey,
}

impl Transport for Route<'_> {
    fn capacity(&mut self) -> usize {
        self.link.capacity(self.tool)
    }

    fn send(&mut self, body: &Body<'_>) {
        self.link.send(self.tool, self.key, body);
    }
}

struct Inbound {
    receiver: Receiver<Box<[Chunk]>>,
    decoder: Decoder<Vec<u8>>,
}

impl Inbound {
    /// Gives the job the records that are complete, as far as it takes them.
    fn deliver(&mut self, jobs: &mut PoolRunner<'_>, job: u64) {
        while let Some((record, data)) = self.decoder.record()
            && jobs.accept(job, record, data)
        {
            self.decoder.clear();
            if self.receiver.deliver(&mut self.decoder).is_err() {
                jobs.cancel(job);
            }
        }
    }
}

struct Outbound {
    sender: Sender<Box<[Chunk]>>,
    encoder: Encoder<Vec<u8>>,
    position_at: Micros,
    has_ended: bool,
}

impl Outbound {
    /// Sends a batch of frames, and returns when to send again.
    fn send(
        &mut self,
        now: Micros,
        jobs: &mut PoolRunner<'_>,
        job: u64,
        route: &mut Route<'_>,
    ) -> Micros {
        let mut frames = 0;
        while frames < BATCH {
            if self.encoder.is_empty() && !self.has_ended {
                match failure(jobs, job) {
                    Some(error) => self.put(now, &Record::Failed { error }, &[]),
                    None => jobs.produce(job, &mut |record, data| self.put(now, record, data)),
                }
            }
            let Ok(sent) = self.sender.poll(now, &mut self.encoder, route);
            if sent.chunks == 0 {
                return self.sender.deadline().min(now.after(POSITION_INTERVAL));
            }
            frames += sent.chunks;
        }
        now
    }

    fn put(&mut self, now: Micros, record: &Record, data: &[u8]) {
        if now >= self.position_at || !matches!(record, Record::Position { .. }) {
            self.encoder.put(record, data);
            self.position_at = now.after(POSITION_INTERVAL);
            self.has_ended = matches!(record, Record::End { .. } | Record::Failed { .. });
        }
    }
}

enum End {
    Import(Inbound),
    Export(Outbound),
}

struct Transfer {
    job: u64,
    tool: Endpoint,
    /// True once an authentic frame has shown from which port the tool sends.
    is_port_known: bool,
    key: StreamKey,
    heard_at: Micros,
    end: End,
}

/// The open streams.
#[derive(Default)]
pub struct Transfers(Vec<Transfer>);

impl Transfers {
    /// Starts a job with its stream if it has one, or reports on it. `keys` are the cluster's.
    #[cold]
    pub fn run(
        &mut self,
        now: Micros,
        jobs: &mut PoolRunner<'_>,
        request: &JobRequest,
        tool: (Endpoint, Addressee),
        keys: &[Option<FrameKey>],
    ) -> JobStatus {
        if jobs.status(request.id).is_none() {
            if let Some(cluster) = request.task.stream_key_tag() {
                if self.0.len() == MAX_TRANSFERS {
                    self.0.retain(|it| is_running(jobs, it.job));
                }
                let key = keys
                    .iter()
                    .flatten()
                    .find(|it| it.cluster == cluster)
                    .ok_or(JobError::Invalid);
                if let Err(error) = key.and_then(|key| self.open(now, request, tool, key)) {
                    return error.into();
                }
            }
            jobs.run(request);
            self.0
                .pop_if(|it| it.job == request.id && !is_running(jobs, it.job));
        }
        jobs.touch(request.id);
        jobs.status(request.id)
            .unwrap_or(JobError::Abandoned.into())
    }

    fn open(
        &mut self,
        now: Micros,
        request: &JobRequest,
        (tool, addressee): (Endpoint, Addressee),
        key: &FrameKey,
    ) -> Result<(), JobError> {
        if self.0.len() == MAX_TRANSFERS {
            return Err(JobError::Busy);
        }
        let (ring, buffer) = (
            allocate(Chunk::EMPTY, MAX_RING)?.into_boxed_slice(),
            allocate(0, CHUNK)?,
        );
        let end = if !matches!(request.task, JobTask::Export { .. }) {
            End::Import(Inbound {
                receiver: Receiver::new(ring, now),
                decoder: Decoder::new(buffer),
            })
        } else {
            let mut end = Outbound {
                sender: Sender::new(ring, now),
                encoder: Encoder::new(buffer),
                position_at: now,
                has_ended: false,
            };
            // The tool tests the path with this record, before it writes anything.
            end.put(now, &Record::Position { chunk: 0 }, &[]);
            End::Export(end)
        };
        let key = StreamSecret::new(&key.key, key.cluster)
            .stream(Era::BLANK, stream_of(request.id))
            .to(addressee);
        self.0.push(Transfer {
            job: request.id,
            tool,
            is_port_known: false,
            key,
            heard_at: now,
            end,
        });
        Ok(())
    }

    /// Cancels a job, closes its stream, and returns its status.
    #[cold]
    pub fn cancel(&mut self, jobs: &mut PoolRunner<'_>, job: u64) -> JobStatus {
        self.0.retain(|it| it.job != job);
        jobs.cancel(job);
        jobs.status(job).unwrap_or(JobError::Abandoned.into())
    }

    /// Takes an unauthenticated frame from this UDP port. [`poll`](Self::poll) must follow each batch.
    pub fn receive(
        &mut self,
        now: Micros,
        jobs: &mut PoolRunner<'_>,
        keyring: &Keyring,
        frame: &[u8],
        port: u16,
    ) {
        let job = peek(frame).and_then(|it| job_of(it.0));
        let Some(transfer) = self.0.iter_mut().find(|it| Some(it.job) == job) else {
            return;
        };
        let mut plaintext = Plaintext::new();
        let Some(body) = plaintext.read(Some(keyring), &transfer.key, frame) else {
            return;
        };
        // A NAT may give the stream another port than the request. Later frames may be replays.
        if !core::mem::replace(&mut transfer.is_port_known, true) {
            transfer.tool.port = port;
        }
        if core::mem::replace(&mut transfer.heard_at, now) != now {
            jobs.touch(transfer.job);
        }
        match &mut transfer.end {
            End::Export(end) => end.sender.on_frame(now, &body),
            End::Import(end) => match end.receiver.on_frame(now, &body, &mut end.decoder) {
                Ok(()) => end.deliver(jobs, transfer.job),
                Err(_) => jobs.cancel(transfer.job),
            },
        }
    }

    /// Moves records between the jobs and their streams. Returns when to call it again, unless a job progresses first.
    pub fn poll(
        &mut self,
        now: Micros,
        jobs: &mut PoolRunner<'_>,
        link: &mut dyn ToolLink,
    ) -> Micros {
        self.0
            .retain(|it| now.since(it.heard_at) < STALL_TIMEOUT || is_running(jobs, it.job));
        let imports = self
            .0
            .iter()
            .filter(|it| matches!(it.end, End::Import(_)) && is_running(jobs, it.job))
            .count();
        let mut due = Micros(u64::MAX);
        for Transfer {
            job,
            tool,
            key,
            end,
            ..
        } in &mut self.0
        {
            let route = &mut Route {
                link,
                tool: *tool,
                key,
            };
            due = due.min(match end {
                End::Export(end) => end.send(now, jobs, *job, route),
                End::Import(end) => {
                    // All imports share one inbox.
                    end.decoder.credit = (MAX_RING / imports.max(1)) as u32;
                    end.deliver(jobs, *job);
                    if end.receiver.status() == ReceiverStatus::Going
                        && failure(jobs, *job).is_some()
                    {
                        end.receiver
                            .set_status(ReceiverStatus::Refused(Refusal::CalledOff));
                    }
                    end.receiver.poll(now, route);
                    end.receiver.deadline()
                }
            });
        }
        due
    }
}

fn is_running(jobs: &PoolRunner<'_>, job: u64) -> bool {
    matches!(
        jobs.status(job),
        Some(JobStatus::Running { .. } | JobStatus::Receiving { .. })
    )
}

fn failure(jobs: &PoolRunner<'_>, job: u64) -> Option<JobError> {
    match jobs.status(job) {
        Some(JobStatus::Failed { error }) => Some(error),
        Some(_) => None,
        None => Some(JobError::Abandoned),
    }
}
