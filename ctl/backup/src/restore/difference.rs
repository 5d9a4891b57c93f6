//! Finds the segments in which a backup differs from a snapshot on a board, and fetches only those.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use cluster_proto::ids::{BoardId, VolumeId};
use cluster_proto::service::jobs::{ExportMode, NewSnapshot};
use cluster_proto::service::volume_stream::content_id;
use hearth_client::toolkit::snapshots::GuestVolumes;
use hearth_client::toolkit::transfers::{Change, Changes, Dataset, Download, Patch};
use hearth_client::toolkit::volumes::{VolumeCopy, mib};
use hearth_client::{Client, Code, Result, WithCode as _};
use hearth_pack::secret;
use storage::VolumeName;

use crate::contents::{Contents, SEGMENT_BYTES, StoredVolume};
use crate::stored::{Stored, VolumeSource};
use crate::volume_reader::segments_of;

/// The segments that are fetched ahead of the board.
const FETCH_AHEAD_SEGMENTS: usize = 2;
/// How long the stream waits for a segment before it attends to the board.
const FETCH_WAIT: Duration = Duration::from_millis(50);
/// Without FUSE, the whole volume is streamed if more than one in so many of its segments are needed. Each would
/// otherwise take a run of restic.
const STREAMED_ONE_IN: usize = 8;

/// A snapshot on a board, and the digests of its segments. Those that are `unread` are unknown.
pub struct Baseline {
    pub snapshot: u64,
    pub volumes: Vec<StoredVolume>,
}

impl Baseline {
    /// The snapshot from which a backup or pass of the same guest was read, if `board` has one of all `volumes`.
    pub fn find(
        stored: &Stored,
        guest: &GuestVolumes,
        board: BoardId,
        volumes: &[&StoredVolume],
    ) -> Result<Option<Self>> {
        let disk = guest.disk(board)?;
        let has = |id| {
            volumes.iter().all(|it| {
                disk.volume(&it.label())
                    .is_some_and(|it| it.snapshot(id).is_some())
            })
        };
        // The oldest stays the same while later backups are made, so that an interrupted restore can continue.
        let others = stored.series.iter().chain(&stored.passes);
        let mut candidates = [&stored.backup].into_iter().chain(others);
        let Some(backup) = candidates.find(|it| has(it.source)) else {
            return Ok(None);
        };
        let contents = match backup.id == stored.backup.id {
            true => Ok(stored.contents.clone()),
            false => Contents::read(&stored.restic, backup),
        };
        match contents {
            Ok(it)
                if volumes
                    .iter()
                    .all(|volume| it.volume(&volume.name).is_some()) =>
            {
                Ok(Some(Self {
                    snapshot: backup.source,
                    volumes: it.volumes,
                }))
            }
            Err(error) if error.code != Code::Damaged => Err(error),
            _ => Ok(None),
        }
    }

    /// Reads a snapshot from a board for its digests. A segment with a damaged block stays unread.
    pub fn read(
        client: &mut Client,
        guest: &GuestVolumes,
        board: BoardId,
        snapshot: u64,
        names: &[VolumeName],
    ) -> Result<Self> {
        let mut volumes = Vec::new();
        for name in names {
            let found = guest
                .disk(board)?
                .volume(name)
                .and_then(|it| it.snapshot(snapshot));
            let why = || {
                Code::NoSpace.error(format!(
                    "the new snapshot of {name} is gone; a full pool deletes it"
                ))
            };
            let bytes = found.ok_or_else(why)?.bytes;
            let download = |mode| Download {
                name,
                copy: VolumeCopy { board, bytes },
                dataset: Dataset::Snapshot(snapshot),
                base: None,
                mode,
            };
            let ranges = download(ExportMode::Ranges).run(client, None)?;
            let mut volume = StoredVolume {
                name: name.to_string(),
                bytes,
                ..StoredVolume::default()
            };
            volume.unread = segments_of(&ranges);
            let (meter, numbers) = (
                client.meter(format!("comparing {name}")),
                volume.unread.clone(),
            );
            for (done, &number) in (1..).zip(&numbers) {
                let mut buffer = vec![0; volume.segment_bytes(number) as usize];
                let offset = u64::from(number) * SEGMENT_BYTES;
                match download(ExportMode::Verified).read_part(client, offset, &mut buffer) {
                    Err(error) if error.code == Code::DiskFailed => {}
                    read => read.map(|()| volume.enter(number, &buffer, 0))?,
                }
                meter.show_part(done * SEGMENT_BYTES, numbers.len() as u64 * SEGMENT_BYTES);
            }
            volumes.push(volume);
        }
        Ok(Self { snapshot, volumes })
    }

    /// What turns the snapshot into the backup's volume of the same name, which it must have.
    pub fn difference(&self, source: &VolumeSource) -> Difference {
        let target = &source.volume;
        let base = self
            .volumes
            .iter()
            .find(|it| it.name == target.name)
            .expect("it was made for these volumes");
        let differs = |it: &&u32| base.segments.get(it) != target.segments.get(it);
        let with_data = base.segments.keys().chain(target.segments.keys());
        Difference {
            source: source.clone(),
            snapshot: self.snapshot,
            bytes: base.bytes.max(target.bytes),
            segments: with_data
                .filter(differs)
                .chain(&base.unread)
                .copied()
                .collect(),
        }
    }
}

/// The segments of a backup's volume that a snapshot lacks.
#[derive(Clone)]
pub struct Difference {
    pub source: VolumeSource,
    pub snapshot: u64,
    /// The larger of the two sizes. What the backup lacks of it is zeros.
    pub bytes: u64,
    segments: BTreeSet<u32>,
}

impl Difference {
    /// Differences with the same ID make the same change to the same snapshot.
    pub fn id(&self) -> u64 {
        let VolumeSource { backup, volume, .. } = &self.source;
        let identity = format!(
            "{} {} {} {:?}",
            backup.id, volume.name, self.snapshot, self.segments
        );
        content_id(&hearth_pack::digest(identity.as_bytes()).0)
    }

    /// The size of the segments that are fetched.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes_before(u32::MAX)
    }

    fn data_bytes_before(&self, end: u32) -> u64 {
        let volume = &self.source.volume;
        let with_data = self
            .segments
            .range(..end)
            .filter(|it| volume.segments.contains_key(it));
        with_data.map(|it| volume.segment_bytes(*it)).sum()
    }

    /// Adds up to `count` segments of data at random.
    pub fn add_sample(&mut self, count: usize) -> Result<()> {
        let all = self.source.volume.segments.keys();
        let mut others = Vec::from_iter(all.filter(|it| !self.segments.contains(it)).copied());
        for _ in 0..count.min(others.len()) {
            let at = secret::random_number().code(Code::Failed)? % others.len() as u64;
            self.segments.insert(others.swap_remove(at as usize));
        }
        Ok(())
    }

    /// Makes the volume `name` on a board, or else `snapshot` of the volume that it is a difference from.
    pub fn send(
        &self,
        client: &mut Client,
        board: BoardId,
        (name, volume_id): (&VolumeName, VolumeId),
        snapshot: Option<NewSnapshot>,
    ) -> Result<()> {
        let patch = Patch {
            name,
            volume_id,
            mib: mib(self.bytes)?,
            volume: &self.source.volume.label(),
            base: self.snapshot,
            id: self.id(),
            snapshot,
        };
        let total_bytes = self.data_bytes();
        patch.run(
            client,
            board,
            &mut Fetch {
                difference: self,
                changes: None,
                done_bytes: 0,
                total_bytes,
            },
        )
    }

    /// Fetches the segments from `first` on, until nobody listens.
    fn fetch(self, first: u32, to: &SyncSender<Result<Change>>) -> Result<()> {
        let (volume, access) = (&self.source.volume, self.source.clone().random_access());
        let wanted = self
            .segments
            .range(first..)
            .filter(|it| volume.segments.contains_key(it))
            .count();
        let is_streamed = wanted * STREAMED_ONE_IN > volume.segments.len() && !access.has_mount();
        let mut stream = self.source.segments();
        for &number in self.segments.range(first..) {
            let offset = u64::from(number) * SEGMENT_BYTES;
            let length = SEGMENT_BYTES.min(self.bytes - offset);
            let change = if volume.segments.contains_key(&number) {
                let mut bytes = if is_streamed {
                    stream.skip_to(number)?
                } else {
                    access.read(number)?
                };
                bytes.resize(length as usize, 0);
                Change::Data { offset, bytes }
            } else {
                Change::Zeros { offset, length }
            };
            if to.send(Ok(change)).is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// A thread that fetches a difference. restic can take longer for a segment than a board waits for its tool.
struct Fetch<'a> {
    difference: &'a Difference,
    changes: Option<Receiver<Result<Change>>>,
    done_bytes: u64,
    total_bytes: u64,
}

impl Changes for Fetch<'_> {
    fn start_at(&mut self, offset: u64) {
        let (difference, first) = (
            self.difference.clone(),
            offset.div_ceil(SEGMENT_BYTES) as u32,
        );
        let (sender, changes) = sync_channel(FETCH_AHEAD_SEGMENTS);
        self.done_bytes = difference.data_bytes_before(first);
        self.changes = Some(changes);
        thread::spawn(move || {
            let ended = difference.fetch(first, &sender);
            // Nobody may be listening any more.
            let _ = sender.send(ended.map(|()| Change::End));
        });
    }

    fn next(&mut self) -> Result<Change> {
        let change = match self.changes.as_ref().map(|it| it.recv_timeout(FETCH_WAIT)) {
            Some(Ok(change)) => change?,
            Some(Err(RecvTimeoutError::Timeout)) => Change::Pending,
            _ => return Err(Code::Failed.error("the thread that fetches the backup has ended")),
        };
        if let Change::Data { bytes, .. } = &change {
            self.done_bytes += bytes.len() as u64;
        }
        Ok(change)
    }

    fn progress(&self) -> (u64, u64) {
        (self.done_bytes, self.total_bytes)
    }
}
