//! Receives a template, a volume or a patch for a fake pool as a stream.

use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamSecret};
use cluster_proto::bulk::{Chunk, MAX_RING, Receiver};
use cluster_proto::encryption::{Keyring, Plaintext};
use cluster_proto::ids::{Era, Micros};
use cluster_proto::node::FrameKey;
use cluster_proto::service::jobs::{
    ImportTarget, JobError, JobRequest, JobTask, NewSnapshot, Origin,
};
use cluster_proto::service::volume_stream::{CHUNK, Decoder, Record, content_id, stream_of};
use sha2::{Digest as _, Sha256};

use crate::disk::{Disk, MIB, Snapshot, Volume};
use crate::pool::contents;

/// The ID that an import gives to a volume of `mib` MiB that begins with up to one chunk of `start`, and is otherwise
/// zeros.
#[must_use]
pub fn imported_id(start: &[u8], mib: u32) -> u64 {
    let mut chunk = start.to_vec();
    chunk.resize(CHUNK, 0);
    let first = Sha256::digest([&[0; 32][..], &0_u64.to_le_bytes(), &chunk].concat());
    let bytes = u64::from(mib) << 20;
    content_id(&Sha256::digest([&first[..], &bytes.to_le_bytes()].concat()).into())
}

/// An import that a board has accepted.
pub(crate) struct Import {
    pub job: u64,
    name: String,
    target: ImportTarget,
    /// For a patch, the snapshot of the volume `name` that it becomes.
    snapshot: Option<NewSnapshot>,
    bytes: Vec<u8>,
    receiver: Receiver<Vec<Chunk>>,
    decoder: Decoder<Vec<u8>>,
}

impl Import {
    /// Returns `None` if the request is for another task.
    pub fn new(request: &JobRequest, disk: &Disk) -> Option<Result<Self, JobError>> {
        let (name, mib, target, base, snapshot) = match request.task.clone() {
            JobTask::Import {
                name, mib, target, ..
            } => (name, mib, target, None, None),
            JobTask::ImportOver {
                name,
                volume_id,
                mib,
                is_thin,
                ..
            } => (
                name,
                mib,
                ImportTarget::Volume { volume_id, is_thin },
                None,
                None,
            ),
            JobTask::Patch {
                name,
                volume_id,
                mib,
                volume,
                base,
                snapshot,
                ..
            } => {
                let name = if snapshot.is_some() {
                    volume.clone()
                } else {
                    name
                };
                let base = Some(Origin::Snapshot { volume, id: base });
                (
                    name,
                    mib,
                    ImportTarget::Volume {
                        volume_id,
                        is_thin: true,
                    },
                    base,
                    snapshot,
                )
            }
            _ => return None,
        };
        let is_new_volume = matches!(target, ImportTarget::Volume { .. }) && snapshot.is_none();
        if is_new_volume && disk.volumes.contains_key(name.as_str()) {
            return Some(Err(JobError::Exists));
        }
        let base = base.map_or(Some(&[][..]), |it| contents(&disk.pool, &disk.volumes, &it));
        let Some(mut bytes) = base.map(<[u8]>::to_vec) else {
            return Some(Err(JobError::NotFound));
        };
        bytes.resize(mib as usize * MIB, 0);
        Some(Ok(Self {
            job: request.id,
            name: name.to_string(),
            target,
            snapshot,
            bytes,
            receiver: Receiver::new(vec![Chunk::EMPTY; MAX_RING], Micros(0)),
            decoder: Decoder::new(vec![0; CHUNK]),
        }))
    }

    /// Takes a frame, and returns the ack. The last one puts the result on `disk`.
    pub fn receive(
        &mut self,
        now: Micros,
        (key, keyring): (&FrameKey, &Keyring),
        frame: &[u8],
        disk: &mut Disk,
    ) -> Option<Vec<u8>> {
        let key = StreamSecret::new(&key.key, key.cluster).stream(Era::BLANK, stream_of(self.job));
        let mut plaintext = Plaintext::new();
        self.receiver
            .on_frame(
                now,
                &plaintext.read(Some(keyring), &key, frame)?,
                &mut self.decoder,
            )
            .expect("a valid stream");
        while let Some((&record, data)) = self.decoder.record() {
            match record {
                Record::Data { chunk } => {
                    self.bytes[chunk as usize * CHUNK..][..CHUNK].copy_from_slice(data)
                }
                Record::Changed {
                    first,
                    count,
                    is_zero: true,
                } => self.bytes[first as usize * CHUNK..][..count as usize * CHUNK].fill(0),
                Record::End { digest } => self.finish(content_id(&digest), disk),
                _ => {}
            }
            self.decoder.clear();
            self.receiver
                .deliver(&mut self.decoder)
                .expect("a valid stream");
        }
        let mut ack = None;
        self.receiver.poll(now, &mut |body: &Body<'_>| {
            let mut frame = [0; MAX_FRAME];
            let length = key.write(body, &mut frame);
            ack = Some(frame[..length].to_vec());
        });
        ack
    }

    fn finish(&mut self, id: u64, disk: &mut Disk) {
        let (name, bytes) = (self.name.clone(), std::mem::take(&mut self.bytes));
        match (self.target, &self.snapshot) {
            (_, Some(new)) => {
                let volume = disk.volumes.get_mut(&name).expect("a volume");
                volume.snapshots.push(Snapshot {
                    name: new.name.to_string(),
                    id: new.id,
                    time: new.time,
                    bytes,
                });
            }
            (ImportTarget::Volume { volume_id, is_thin }, None) => {
                _ = disk.volumes.insert(
                    name,
                    Volume {
                        id: volume_id,
                        bytes,
                        is_thin,
                        ..Volume::default()
                    },
                )
            }
            (ImportTarget::Template { time }, None) => disk.pool.templates.push(Snapshot {
                name,
                id,
                time,
                bytes,
            }),
        }
        disk.finished.insert(self.job);
    }
}
