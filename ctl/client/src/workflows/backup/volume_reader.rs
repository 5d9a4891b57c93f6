//! Reads the segments of a volume that have changed, from whichever copy answers and is sound.

use std::collections::BTreeSet;

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::ExportMode;
use cluster_proto::service::volume_stream::is_zero;

use super::contents::{SEGMENT_BYTES, StoredVolume, segment_digest};
use super::stage::Stage;
use crate::operations::volumes::block_repair::repair_from_copies;
use crate::operations::volumes::disks::VolumeCopy;
use crate::operations::volumes::download::{Dataset, Download};
use crate::{Client, Code, Meter, Result};

/// The segments that one job reads.
const WINDOW_SEGMENTS: u32 = 2;

/// One volume on its way into a backup.
pub struct VolumeReader<'a> {
    /// It has the segments that are in the stage so far.
    pub stored: StoredVolume,
    dataset: Dataset,
    /// The boards that have it, the best first; at least one.
    boards: Vec<BoardId>,
    /// The same volume in the parent backup.
    parent: Option<&'a StoredVolume>,
    /// The segments that have to be read.
    pending: BTreeSet<u32>,
}

/// Counts what a backup reads, and leaves the disk to the guests for some of the time.
pub struct Pace {
    pub meter: Meter,
    pub read_bytes: u64,
    pub total_bytes: u64,
    /// The pause after a read, in percent of the time that it took.
    pub pause_percent: u32,
}

impl<'a> VolumeReader<'a> {
    pub fn new(
        stored: StoredVolume,
        dataset: Dataset,
        boards: Vec<BoardId>,
        parent: Option<&'a StoredVolume>,
    ) -> Self {
        Self {
            stored,
            dataset,
            boards,
            parent,
            pending: BTreeSet::new(),
        }
    }

    /// Finds out what has to be read, and keeps the parent's other segments. `base` is the snapshot that the parent
    /// was read from, with the boards that have both.
    pub fn compare(
        &mut self,
        client: &mut Client,
        stage: &mut Stage<'_>,
        base: Option<(u64, Vec<BoardId>)>,
    ) -> Result<()> {
        let template_id = self.stored.template_id;
        if let Some(parent) = self.parent
            && template_id.is_some()
            && parent.template_id == template_id
        {
            let mut segments = parent.segments.iter();
            return segments.try_for_each(|it| self.keep(stage, *it.0, it.1.clone()));
        }
        let usable = base.zip(self.parent).filter(|it| !it.0.1.is_empty());
        let Some(((base, mut boards), parent)) = usable else {
            self.pending = self.find(client, None, &mut self.boards.clone())?;
            return Ok(());
        };
        self.pending = match self.find(client, Some(base), &mut boards) {
            // A full pool may just have deleted the base.
            Err(error) if error.code == Code::NoSpace => return self.compare(client, stage, None),
            changed => changed?,
        };
        if parent.bytes != self.stored.bytes {
            // Nothing is assumed about the part that only one of the two has.
            let first = parent.segment_count().min(self.stored.segment_count()) - 1;
            let with_data = self.find(client, None, &mut boards)?;
            self.pending
                .extend(with_data.range(first..).chain([&first]));
        }
        for (number, digest) in parent.segments.range(..self.stored.segment_count()) {
            if !self.pending.contains(number) {
                self.keep(stage, *number, digest.clone())?;
            }
        }
        Ok(())
    }

    /// An upper bound of what [`Self::read`] will read.
    pub fn pending_bytes(&self) -> u64 {
        self.pending
            .iter()
            .map(|it| self.stored.segment_bytes(*it))
            .sum()
    }

    /// Reads the pending segments into the stage.
    pub fn read(
        &mut self,
        client: &mut Client,
        stage: &mut Stage<'_>,
        pace: &mut Pace,
    ) -> Result<()> {
        let mut buffer = Vec::new();
        while let Some(first) = self.pending.pop_first() {
            let mut end = first + 1;
            while end - first < WINDOW_SEGMENTS && self.pending.remove(&end) {
                end += 1;
            }
            let bytes: u64 = (first..end).map(|it| self.stored.segment_bytes(it)).sum();
            buffer.resize(bytes as usize, 0);
            let (started, mut boards) = (client.stopwatch(), self.boards.clone());
            let offset = u64::from(first) * SEGMENT_BYTES;
            self.read_window(client, &mut boards, offset, &mut buffer)?;
            let resume = client.deadline(started.elapsed() * pace.pause_percent / 100);
            self.boards = boards;
            pace.read_bytes += bytes;
            pace.meter.show_part(pace.read_bytes, pace.total_bytes);
            for (number, segment) in (first..).zip(buffer.chunks(SEGMENT_BYTES as usize)) {
                self.store(stage, number, segment)?;
            }
            if client.pause(resume.remaining()) {
                return Err(Code::Cancelled.error("cancelled"));
            }
        }
        Ok(())
    }

    /// Fills `buffer` from any copy. If each has a bad block, they are repaired from each other first.
    fn read_window(
        &self,
        client: &mut Client,
        boards: &mut [BoardId],
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<()> {
        loop {
            let read =
                |client: &mut Client, from: &Download<'_>| from.read_part(client, offset, buffer);
            let result = self.on_any_copy(client, boards, None, ExportMode::Verified, read);
            let is_damaged = result.as_ref().is_err_and(|it| it.code == Code::DiskFailed);
            if !is_damaged || repair_from_copies(client, &self.stored.label(), boards)? == 0 {
                return result;
            }
        }
    }

    fn store(&mut self, stage: &mut Stage<'_>, number: u32, segment: &[u8]) -> Result<()> {
        if is_zero(segment) {
            return Ok(());
        }
        let digest = segment_digest(segment);
        let in_parent = self.parent.and_then(|it| it.segments.get(&number));
        if in_parent == Some(&digest) && stage.has_first_parent() {
            return self.keep(stage, number, digest);
        }
        stage.add(&self.stored.path(number, &digest), segment)?;
        self.stored.segments.insert(number, digest);
        Ok(())
    }

    fn keep(&mut self, stage: &mut Stage<'_>, number: u32, digest: String) -> Result<()> {
        stage.reuse(
            &self.stored.path(number, &digest),
            self.stored.segment_bytes(number),
        )?;
        self.stored.segments.insert(number, digest);
        Ok(())
    }

    /// The segments that differ from `base`, or else those that hold data.
    fn find(
        &self,
        client: &mut Client,
        base: Option<u64>,
        boards: &mut [BoardId],
    ) -> Result<BTreeSet<u32>> {
        let list = |client: &mut Client, from: &Download<'_>| from.run(client, None);
        let ranges = self.on_any_copy(client, boards, base, ExportMode::Ranges, list)?;
        let segments = ranges.iter().flat_map(|it| {
            let end = (it.offset + it.bytes).div_ceil(SEGMENT_BYTES);
            // The ranges lie within the volume, whose segments' numbers fit.
            (it.offset / SEGMENT_BYTES) as u32..end as u32
        });
        Ok(segments.collect())
    }

    /// Tries each board once. One that fails goes to the end of `boards`: it may still have what the next one lacks.
    fn on_any_copy<T>(
        &self,
        client: &mut Client,
        boards: &mut [BoardId],
        base: Option<u64>,
        mode: ExportMode,
        mut job: impl FnMut(&mut Client, &Download<'_>) -> Result<T>,
    ) -> Result<T> {
        let (name, mut left) = (self.stored.label(), boards.len());
        loop {
            let download = Download {
                name: &name,
                copy: VolumeCopy {
                    board: boards[0],
                    bytes: self.stored.bytes,
                },
                dataset: self.dataset,
                base,
                mode,
            };
            left -= 1;
            match job(client, &download) {
                Err(error) if error.code == Code::Cancelled => return Err(error),
                Err(error) if left > 0 => {
                    client.note(format!("{error}; reading another copy of {name}"))
                }
                Err(error) if error.code == Code::DiskFailed => {
                    return Err(Code::DiskFailed.error(format!(
                        "no copy of {name} can be read whole ({error}): `hearth status` says what to do"
                    )));
                }
                Err(error) if error.code == Code::NotFound => {
                    return Err(Code::NoSpace.error(format!(
                        "the backup's snapshot of {name} is gone ({error}). A full pool deletes it before a guest \
                         has to wait: `hearth status` says how to free space"
                    )));
                }
                result => return result,
            }
            boards.rotate_left(1);
        }
    }
}
