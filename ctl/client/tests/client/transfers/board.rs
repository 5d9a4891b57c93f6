//! The kernel's jobs and streams over a real pool, on a disk in memory.

use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use cluster_proto::agent::Reconciled;
use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::Addressee;
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Micros, Span};
use cluster_proto::node::FrameKey;
use cluster_proto::service::datasets::{DatasetPage, DiskFormat, DiskReport};
use cluster_proto::service::jobs::{JobError, JobRequest, JobStatus, JobTask};
use hearth_pack::FullClusterState;
use kernel::volumes::Differences;
use kernel::volumes::{Effect, JobHost, PoolJobs, PoolRunner, ToolLink, Transfers, VolumeUser};
use storage::label::PoolLabel;
use storage::requests::{Client, Command, OnFailure, Requests};
use storage::{DatasetId, Device, DiskError};
use test_kit::{DiskJobs, KEY, NAME};

const DISK_BYTES: usize = 128 << 20;
/// The disk carries out one command at a time, which takes this long plus its transfer.
const COMMAND_US: u64 = 100;

/// Nothing is damaged here, and a real checksum would take most of the tests' time.
fn checksum(bytes: &[u8]) -> u32 {
    bytes
        .iter()
        .take(16)
        .fold(1, |sum, byte| sum.rotate_left(5) ^ u32::from(*byte))
}

struct Medium(Vec<u8>);

impl Device for Medium {
    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    fn has_write_cache(&self) -> bool {
        false
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        buffer.copy_from_slice(&self.0[offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.0[offset as usize..][..data.len()].copy_from_slice(data);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

/// A board without guests, on which one command runs at a time.
struct Host {
    now: Micros,
    queue: Requests,
}

impl JobHost for Host {
    fn now(&self) -> Micros {
        self.now
    }
    fn queue(&mut self) -> &mut Requests {
        &mut self.queue
    }
    fn unlock(&mut self) {}
    fn user(&mut self, _: &str) -> Option<VolumeUser> {
        None
    }
    fn claim(&mut self, _: u64, _: &str) -> bool {
        true
    }
    fn is_waiting(&mut self, _: u64) -> bool {
        false
    }
    fn release(&mut self, _: u64) {}
    fn replicate(&mut self, _: u64, _: &str, _: &JobTask) -> Poll<Result<(), JobError>> {
        unreachable!("no guest runs")
    }
    fn start_scrub(&mut self, _: Option<&str>) {}
    fn report_damage(&mut self, _: DatasetId, first: u32, _: u32) {
        panic!("block {first} is damaged")
    }
    fn report(&mut self, _: &str, _: &Effect) {}
}

struct Link<'a>(&'a mut dyn FnMut(Endpoint, &[u8]));

impl ToolLink for Link<'_> {
    fn capacity(&mut self, _: Endpoint) -> usize {
        usize::MAX
    }

    fn send(&mut self, tool: Endpoint, key: &StreamKey, body: &Body<'_>) {
        let mut frame = [0; MAX_FRAME];
        let length = key.write(body, &mut frame);
        self.0(tool, &frame[..length]);
    }
}

pub struct State {
    /// The bytes of all frames that have arrived.
    pub received: usize,
    /// Streams' frames do not reach the board.
    pub is_firewalled: bool,
    pub disk_mb_per_s: u64,
    medium: Medium,
    host: Host,
    jobs: PoolJobs,
    transfers: Transfers,
    command: Option<Command>,
    command_ends_at: Micros,
    due: Micros,
}

impl State {
    fn boot(mut medium: Medium) -> Self {
        let pool = PoolLabel::find(&mut medium, checksum)
            .unwrap()
            .open(&mut medium, storage::Checksums::uniform(checksum))
            .unwrap();
        Self {
            received: 0,
            is_firewalled: false,
            disk_mb_per_s: 200,
            medium,
            host: Host {
                now: Micros(0),
                queue: Requests::new(pool),
            },
            jobs: PoolJobs::default(),
            transfers: Transfers::default(),
            command: None,
            command_ends_at: Micros(0),
            due: Micros(0),
        }
    }

    /// Keeps only what is on the disk.
    pub fn reboot(&mut self) {
        *self = Self::boot(Medium(std::mem::take(&mut self.medium.0)));
    }

    /// Carries out requests at once, and flushes.
    pub fn submit(&mut self, submit: impl FnOnce(&mut Requests, Client)) {
        let queue = &mut self.host.queue;
        if let Some(command) = self.command.take() {
            queue.execute(command, &mut self.medium);
        }
        let client = queue.open_client(OnFailure::Stop).unwrap();
        submit(queue, client);
        queue.flush(client, 0).unwrap();
        queue.run(&mut self.medium);
        while let Some(completion) = queue.take_completion(client) {
            completion.result.unwrap();
        }
        queue.close_client(client);
    }

    pub fn names(&self) -> Vec<String> {
        self.host
            .queue
            .pool()
            .datasets()
            .map(|it| it.properties.name.to_string())
            .collect()
    }

    fn call<T>(
        &mut self,
        call: impl FnOnce(Micros, &mut PoolRunner<'_>, &mut Transfers) -> T,
    ) -> T {
        call(
            self.host.now,
            &mut PoolRunner {
                jobs: &mut self.jobs,
                host: &mut self.host,
            },
            &mut self.transfers,
        )
    }

    fn poll_disk(&mut self) {
        let Host { now, queue } = &mut self.host;
        if let Some(command) = self.command.take_if(|_| self.command_ends_at <= *now) {
            queue.execute(command, &mut self.medium);
        }
        while queue.needs_poll() && queue.poll() {}
        if self.command.is_none() {
            self.command = queue.next_command();
            let duration = self
                .command
                .as_ref()
                .map(|it| COMMAND_US + it.buffer.len() as u64 / self.disk_mb_per_s);
            self.command_ends_at = duration.map_or(Micros(u64::MAX), |it| now.after(Span(it)));
        }
    }
}

#[derive(Clone)]
pub struct Board(Arc<Mutex<State>>);

impl Board {
    pub fn new() -> Self {
        let mut medium = Medium(vec![0; DISK_BYTES]);
        PoolLabel::new(medium.bytes(), 0, 1)
            .unwrap()
            .format(&mut medium, checksum)
            .unwrap();
        Self(Arc::new(Mutex::new(State::boot(medium))))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl DiskJobs for Board {
    fn report(&self) -> DiskReport {
        let usage = self.state().host.queue.pool().usage();
        DiskReport {
            bytes: usage.capacity,
            free_bytes: usage.capacity - usage.used - usage.reserved,
            ..DiskReport::new(DiskFormat::Pool)
        }
    }

    fn datasets(&self, from: u16) -> DatasetPage {
        self.state().call(|_, jobs, _| jobs.datasets(from))
    }

    fn run(&self, request: &JobRequest, tool: Endpoint) -> JobStatus {
        self.state().call(|now, jobs, streams| {
            streams.run(
                now,
                jobs,
                request,
                (tool, Addressee::Nobody),
                &[Some(FrameKey::new(KEY, NAME))],
            )
        })
    }

    fn reconcile(&self, state: &FullClusterState, board: BoardId) -> Reconciled {
        self.state().call(|_, jobs, _| {
            let found = Differences::find(
                (jobs.host.queue().pool(), jobs.jobs),
                (state, board),
                &|_| false,
            );
            found.start(jobs)
        })
    }

    fn cancel(&self, job: u64) -> JobStatus {
        self.state()
            .call(|_, jobs, streams| streams.cancel(jobs, job))
    }

    fn receive(&self, keyring: &Keyring, frame: &[u8], port: u16) {
        let mut state = self.state();
        if !state.is_firewalled {
            state.received += frame.len();
            state.call(|now, jobs, streams| streams.receive(now, jobs, keyring, frame, port));
        }
    }

    fn poll(&self, now: Micros, send: &mut dyn FnMut(Endpoint, &[u8])) {
        let mut state = self.state();
        state.host.now = now;
        state.poll_disk();
        state.due = state
            .call(|now, jobs, streams| jobs.poll().min(streams.poll(now, jobs, &mut Link(send))));
        state.poll_disk();
    }

    fn deadline(&self) -> Micros {
        let state = self.state();
        state.due.min(state.command_ends_at)
    }
}
