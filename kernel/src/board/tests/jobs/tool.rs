//! A small tool that works on board 0. Its requests go straight to the jobs; its streams cross the network.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Addressee, StreamKey, StreamSecret};
use cluster_proto::bulk::{Chunk, MAX_RING, Receiver, ReceiverStatus, Sender};
use cluster_proto::client::Reply;
use cluster_proto::ids::{BoardId, Era, VolumeId};
use cluster_proto::manifest::Guest;
use cluster_proto::node::FrameKey;
use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::datasets::DatasetEntry;
use cluster_proto::service::jobs::{
    ChunkWindow, ExportMode, ImportTarget, JobError, JobRequest, JobStatus, JobTask, NewSnapshot,
    Origin, ResumePoint, VolumeNames,
};
use cluster_proto::service::volume_stream::{CHUNK, Decoder, Encoder, Record, is_zero, stream_of};
use cluster_proto::state::types::Name;
use cluster_proto::wire::codec::{Wire as _, Writer};

use crate::board::tests::cluster::{Cluster, TOOL, sender};
use crate::board::tests::saves::{exchange, transport};
use crate::net::datagram::{self, BULK_PORT, PORT};
use crate::testing::{FakeDisk, package};
use crate::time::now_micros;
use crate::volumes::Volumes;

/// How long anything may take, in virtual milliseconds.
pub const TIMEOUT_MS: u32 = 10_000;
pub const VOLUME: ImportTarget = ImportTarget::Volume {
    volume_id: VolumeId::from_random(1),
    is_thin: false,
};
pub const START: Record = Record::Resume {
    point: ResumePoint {
        offset: 0,
        digest: [0; _],
    },
};
pub const END: Record = Record::End { digest: [7; _] };

pub fn name(text: &str) -> Name {
    text.try_into().unwrap()
}

pub fn names(texts: &[&str]) -> VolumeNames {
    texts.iter().copied().map(name).collect()
}

pub fn volume(text: &str) -> Origin {
    Origin::Volume { name: name(text) }
}

/// The snapshot `sID`.
pub fn new_snapshot(id: u64) -> NewSnapshot {
    NewSnapshot {
        name: name(&format!("s{id}")),
        id,
        time: id,
    }
}

/// The task that creates an empty volume, and reserves its space.
pub fn create(volume: &str, mib: u32) -> JobTask {
    JobTask::Create {
        name: name(volume),
        volume_id: VolumeId::from_random(1),
        mib,
        is_thin: false,
        origin: None,
    }
}

pub fn remove(volume: &str, with_snapshots: bool) -> JobTask {
    JobTask::Remove {
        name: name(volume),
        with_snapshots,
    }
}

pub fn data(chunk: u32) -> Record {
    Record::Data { chunk }
}

pub fn key() -> FrameKey {
    FrameKey::new(package::KEY, package::CLUSTER)
}

fn stream_key(job: &JobRequest) -> StreamKey {
    StreamSecret::new(&key().key, key().cluster).stream(Era::BLANK, stream_of(job.id))
}

pub struct Tool {
    pub lab: Cluster,
    /// The port from which the board sees requests come. Streams come from [`BULK_PORT`].
    pub request_port: u16,
    last_id: u64,
}

impl Tool {
    pub fn start(guests: &[Guest], disk: fn() -> Option<FakeDisk>) -> Self {
        Self {
            lab: Cluster::start_with(3, guests, disk),
            request_port: BULK_PORT,
            last_id: 0,
        }
    }

    pub fn on_pool() -> Self {
        Self::start(&[], || Some(FakeDisk::with_pool()))
    }

    pub fn volumes(&self) -> &'static Volumes<FakeDisk> {
        self.lab.boards[0].machine.select();
        self.lab.boards[0].parts.volumes
    }

    pub fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub fn status(&self, job: &JobRequest) -> JobStatus {
        let address = Endpoint {
            address: TOOL.address,
            port: self.request_port,
            station: TOOL.mac,
        };
        self.volumes()
            .run_job(job, (address, Addressee::Nobody), &[Some(key())])
    }

    pub fn begin(&mut self, task: JobTask) -> JobRequest {
        let job = JobRequest {
            id: self.new_id(),
            task,
        };
        self.status(&job);
        job
    }

    #[track_caller]
    pub fn wait_for<T>(&mut self, mut find: impl FnMut(&Self) -> Option<T>) -> T {
        let found = (0..TIMEOUT_MS).find_map(|_| {
            let found = find(self);
            self.lab.step();
            found
        });
        found.expect("the board gets there")
    }

    /// Waits until a job has ended or is receiving.
    pub fn settle(&mut self, job: &JobRequest) -> JobStatus {
        self.wait_for(|tool| {
            Some(tool.status(job)).filter(|it| !matches!(it, JobStatus::Running { .. }))
        })
    }

    pub fn finish(&mut self, job: &JobRequest) -> Result<(), JobError> {
        match self.settle(job) {
            JobStatus::Done {} => Ok(()),
            JobStatus::Failed { error } => Err(error),
            status => panic!("{status:?}"),
        }
    }

    pub fn run(&mut self, task: JobTask) -> Result<(), JobError> {
        let job = self.begin(task);
        self.finish(&job)
    }

    /// Runs a job on any board, by service messages.
    pub fn run_on(&mut self, board: u8, task: JobTask) -> JobStatus {
        let (id, mut buffers) = (self.new_id(), [[0; 512]; 2]);
        let [mut request, mut message] = buffers.each_mut().map(|it| Writer::new(it));
        JobRequest { id, task }.put(&mut request).unwrap();
        ServiceMessage::Job {
            incarnation: None,
            request: request.bytes(),
        }
        .put(&mut message)
        .unwrap();
        let lab = &mut self.lab;
        for _ in 0..TIMEOUT_MS {
            lab.tool.send_service_message(
                BoardId(board),
                message.bytes(),
                &mut sender(&mut lab.from_tool),
            );
            lab.run_ms(1);
            while let Some(frame) = lab.to_tool.pop_front() {
                if let Some((_, bytes)) = datagram::read(&frame, TOOL, PORT)
                    && let Some(Reply::Parcel(_, reply)) =
                        lab.tool
                            .receive(now_micros(), bytes, &mut sender(&mut lab.from_tool))
                    && let Ok(ServiceMessage::JobIs { id: of, status }) = ServiceMessage::get(reply)
                    && of == id
                    && !matches!(status, JobStatus::Running { .. })
                {
                    return status;
                }
            }
        }
        panic!("the job is stuck");
    }

    pub fn snapshot(&mut self, volumes: &[&str], id: u64) -> Result<(), JobError> {
        self.run(JobTask::Snapshot {
            volumes: names(volumes),
            snapshot: new_snapshot(id),
        })
    }

    /// Opens an import of 2 MiB.
    pub fn open_import(&mut self, to: &str, target: ImportTarget) -> JobRequest {
        let job = self.begin(JobTask::Import {
            name: name(to),
            mib: 2,
            target,
            cluster: key().cluster,
        });
        self.settle(&job);
        job
    }

    /// Sends an import's records. Chunks of data are filled with `byte`.
    pub fn send(&mut self, job: &JobRequest, mut records: &[Record], byte: u8) {
        let (key, mut encoder) = (stream_key(job), Encoder::new(vec![0; CHUNK]));
        let mut sender = Sender::new(vec![Chunk::EMPTY; MAX_RING], now_micros());
        for _ in 0..TIMEOUT_MS {
            if encoder.is_empty()
                && let Some(record) = records.split_off_first()
            {
                encoder.put(
                    record,
                    &vec![
                        byte;
                        if let Record::Data { .. } = record {
                            CHUNK
                        } else {
                            0
                        }
                    ],
                );
            }
            if encoder.is_empty() && sender.is_all_acked()
                || sender.status() != ReceiverStatus::Going
            {
                return;
            }
            let Ok(_) = sender.poll(
                now_micros(),
                &mut encoder,
                &mut transport(&mut self.lab, &key, BoardId(0)),
            );
            exchange(&mut self.lab, &key, |body| {
                sender.on_frame(now_micros(), body)
            });
        }
        panic!("the import is stuck");
    }

    pub fn import(
        &mut self,
        to: &str,
        target: ImportTarget,
        records: &[Record],
        byte: u8,
    ) -> Result<(), JobError> {
        let job = self.open_import(to, target);
        self.send(&job, records, byte);
        self.finish(&job)
    }

    /// Runs a job that takes a stream. `task` gets the tag of the stream's key.
    pub fn run_with_stream(
        &mut self,
        task: impl FnOnce(u32) -> JobTask,
        records: &[Record],
        byte: u8,
    ) -> Result<(), JobError> {
        let job = self.begin(task(key().cluster));
        if let JobStatus::Receiving { .. } = self.settle(&job) {
            self.send(&job, records, byte);
        }
        self.finish(&job)
    }

    pub fn open_export(
        &mut self,
        origin: Origin,
        base: Option<u64>,
        mode: ExportMode,
    ) -> JobRequest {
        self.begin(JobTask::Export {
            origin,
            base,
            mode,
            window: None,
            cluster: key().cluster,
        })
    }

    /// The version that an export names for a chunk.
    pub fn version(&mut self, origin: Origin, chunk: u32) -> BlockVersion {
        let job = self.begin(JobTask::Export {
            origin,
            base: None,
            mode: ExportMode::Versioned,
            window: Some(ChunkWindow {
                first: chunk,
                end: chunk + 1,
            }),
            cluster: key().cluster,
        });
        self.receive(&job, false).1.expect("a version is sent")
    }

    /// Describes an export's records, sorted as text. Data is shown as the chunk and its first byte.
    pub fn export(&mut self, origin: Origin, base: Option<u64>, mode: ExportMode) -> String {
        let job = self.open_export(origin, base, mode);
        self.receive(&job, base.is_some()).0
    }

    fn receive(&mut self, job: &JobRequest, shows_zeros: bool) -> (String, Option<BlockVersion>) {
        let (key, mut decoder, mut seen) =
            (stream_key(job), Decoder::new(vec![0; CHUNK]), Vec::new());
        let mut receiver = Receiver::new(vec![Chunk::EMPTY; MAX_RING], now_micros());
        let mut last_version = None;
        for _ in 0..TIMEOUT_MS {
            exchange(&mut self.lab, &key, |body| {
                receiver.on_frame(now_micros(), body, &mut decoder).unwrap()
            });
            while let Some((record, data)) = decoder.record() {
                match *record {
                    Record::Data { .. } if !shows_zeros && is_zero(data) => {}
                    Record::Data { chunk } => seen.push(format!("{chunk}={}", data[0])),
                    Record::Changed {
                        first,
                        count,
                        is_zero,
                    } => seen.push(format!(
                        "{first}+{count}{}",
                        if is_zero { "=zeros" } else { "" }
                    )),
                    Record::Version { version } => last_version = Some(version),
                    Record::Failed { error } => return (format!("{error:?}"), None),
                    Record::End { .. } => {
                        self.volumes().cancel_job(job.id);
                        seen.sort();
                        return (seen.join(" "), last_version);
                    }
                    _ => {}
                }
                decoder.clear();
                receiver.deliver(&mut decoder).unwrap();
            }
            receiver.poll(
                now_micros(),
                &mut transport(&mut self.lab, &key, BoardId(0)),
            );
        }
        panic!("the export is stuck: {:?}", self.status(job));
    }

    pub fn contents(&mut self, origin: Origin) -> String {
        self.export(origin, None, ExportMode::Verified)
    }

    pub fn entries(&self) -> Vec<DatasetEntry> {
        let page = |from| self.volumes().datasets(from);
        std::iter::successors(Some(page(0)), |it| it.next.map(page))
            .flat_map(|it| it.entries)
            .collect()
    }

    /// The names of all datasets in a board's pool, hidden ones too.
    pub fn catalog(&self, board: usize) -> String {
        let queue = self.lab.boards[board].parts.pool.lock().unwrap();
        let mut names = Vec::from_iter(
            queue
                .pool()
                .datasets()
                .map(|it| it.properties.name.as_str()),
        );
        names.sort_unstable();
        names.join(" ")
    }

    pub fn cut_power(&mut self) {
        self.lab.reboot(0);
        self.lab.run_ms(50);
    }
}
