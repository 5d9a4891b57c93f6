//! Reads the segments of a volume that have changed, from whichever copy answers and is sound.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::ExportMode;
use hearth_client::backup_lock::pause;
use hearth_client::clock::{Deadline, Stopwatch, rough_duration};
use hearth_client::toolkit::transfers::{Dataset, Download};
use hearth_client::toolkit::volumes::{VolumeCopy, repair_from_copies};
use hearth_client::volumes::ChangedRange;
use hearth_client::{Client, Code, Meter, Result};
use hearth_pack::Size;
use storage::VolumeName;

use super::contents::{SEGMENT_BYTES, StoredVolume};

/// When a long backup first says how much time is left, and how often from then on.
const FIRST_REPORT: Duration = Duration::from_mins(1);
const REPORT_INTERVAL: Duration = Duration::from_mins(15);

/// The boards' copies of one volume, snapshot or template.
#[derive(Clone)]
pub struct VolumeReader {
    name: VolumeName,
    bytes: u64,
    dataset: Dataset,
    /// The boards that have it, the best first; at least one.
    boards: Vec<BoardId>,
    /// The second segment of the last read. One job reads two, to halve the cost of starting it.
    read_ahead: Option<(u32, Vec<u8>)>,
}

/// Shows how far a backup is, and leaves the disk to the guests for some of the time.
pub struct Pace {
    subject: String,
    meter: Meter,
    done_bytes: u64,
    total_bytes: u64,
    /// The pause after a read, in percent of the time that it took.
    pause_percent: u32,
    resume_at: Deadline,
    started: Stopwatch,
    report_at: Deadline,
}

impl Pace {
    pub fn new(client: &Client, subject: &str, total_bytes: u64, pause_percent: u32) -> Self {
        Self {
            subject: subject.into(),
            meter: client.meter(format!("reading {subject}")),
            done_bytes: 0,
            total_bytes,
            pause_percent,
            resume_at: client.deadline(Duration::ZERO),
            started: client.stopwatch(),
            report_at: client.deadline(FIRST_REPORT),
        }
    }

    /// Counts a segment. The time that is left is also a step, for the page and for logs, which have no bar.
    pub fn advance(&mut self, client: &Client, bytes: u64) {
        self.done_bytes += bytes;
        let (done, total) = (self.done_bytes, self.total_bytes);
        self.meter.show_part(done, total);
        if self.report_at.has_passed() {
            self.report_at = client.deadline(REPORT_INTERVAL);
            let left = self
                .started
                .elapsed()
                .mul_f64(total.saturating_sub(done) as f64 / done as f64);
            client.step(format!(
                "{}: read {} of {}, about {} left",
                self.subject,
                Size(done),
                Size(total),
                rough_duration(left.as_secs() * 1000)
            ));
        }
    }
}

impl VolumeReader {
    pub fn new(volume: &StoredVolume, dataset: Dataset, boards: Vec<BoardId>) -> Self {
        Self {
            name: volume.label(),
            bytes: volume.bytes,
            dataset,
            boards,
            read_ahead: None,
        }
    }

    /// Gives `volume` the segments of `parent` that are unchanged, and marks the others as unread. `base` is the
    /// snapshot that the parent was read from, with the boards that have both.
    pub fn compare(
        &self,
        client: &mut Client,
        volume: &mut StoredVolume,
        parent: Option<StoredVolume>,
        base: Option<(u64, Vec<BoardId>)>,
    ) -> Result<()> {
        let is_same_template = |it: &StoredVolume| {
            volume.template_id.is_some() && it.template_id == volume.template_id
        };
        let changed = match (&parent, base) {
            (Some(parent), _) if is_same_template(parent) => Some(BTreeSet::new()),
            (Some(parent), Some((base, mut boards))) if !boards.is_empty() => {
                match self.changed_since(client, parent, base, &mut boards) {
                    // A full pool may just have deleted the base.
                    Err(error) if error.code == Code::NoSpace => None,
                    changed => Some(changed?),
                }
            }
            _ => None,
        };
        let Some((parent, changed)) = parent.zip(changed) else {
            volume.unread = self.find(client, None, &mut self.boards.clone())?;
            return Ok(());
        };
        let count = volume.segment_count();
        volume.unread = parent
            .unread
            .into_iter()
            .chain(changed)
            .filter(|it| *it < count)
            .collect();
        (volume.segments, volume.versions) = (parent.segments, parent.versions);
        volume
            .segments
            .retain(|it, _| *it < count && !volume.unread.contains(it));
        volume
            .versions
            .retain(|it, _| volume.segments.contains_key(it));
        Ok(())
    }

    fn changed_since(
        &self,
        client: &mut Client,
        parent: &StoredVolume,
        base: u64,
        boards: &mut [BoardId],
    ) -> Result<BTreeSet<u32>> {
        let mut changed = self.find(client, Some(base), boards)?;
        if parent.bytes != self.bytes {
            // Nothing is assumed about the part that only one of the two has.
            let first = (parent.bytes.min(self.bytes).div_ceil(SEGMENT_BYTES) - 1) as u32;
            changed.extend(
                self.find(client, None, boards)?
                    .range(first..)
                    .chain([&first]),
            );
        }
        Ok(changed)
    }

    /// Reads a segment of `volume`.
    pub fn read(
        &mut self,
        client: &mut Client,
        volume: &StoredVolume,
        number: u32,
        pace: &mut Pace,
    ) -> Result<Vec<u8>> {
        if let Some((_, bytes)) = self.read_ahead.take_if(|it| it.0 == number) {
            return Ok(bytes);
        }
        pause(client, pace.resume_at.remaining())?;
        let (own, next) = (volume.segment_bytes(number) as usize, number + 1);
        let ahead = if volume.unread.contains(&next) {
            volume.segment_bytes(next)
        } else {
            0
        };
        let mut buffer = vec![0; own + ahead as usize];
        let (started, mut boards) = (client.stopwatch(), self.boards.clone());
        self.read_window(
            client,
            &mut boards,
            u64::from(number) * SEGMENT_BYTES,
            &mut buffer,
        )?;
        self.boards = boards;
        pace.resume_at = client.deadline(started.elapsed() * pace.pause_percent / 100);
        self.read_ahead = (ahead > 0).then(|| (next, buffer.split_off(own)));
        buffer.shrink_to_fit();
        Ok(buffer)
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
            if !is_damaged || repair_from_copies(client, &self.name, boards)? == 0 {
                return result;
            }
        }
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
        Ok(segments_of(&ranges))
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
        let (name, mut left) = (&self.name, boards.len());
        loop {
            let download = Download {
                name,
                copy: VolumeCopy {
                    board: boards[0],
                    bytes: self.bytes,
                },
                dataset: self.dataset,
                base,
                mode,
            };
            left -= 1;
            match job(client, &download) {
                Err(error) if error.code == Code::Cancelled => return Err(error),
                Err(error) if left > 0 => {
                    client.note(text!("{error}; reading another copy of {name}"))
                }
                Err(error) if error.code == Code::DiskFailed => {
                    return Err(Code::DiskFailed.error(text!(
                        "no copy of {name} can be read whole ({error}): `hearth status` says what to do"
                    )));
                }
                Err(error) if error.code == Code::NotFound => {
                    return Err(Code::NoSpace.error(text!(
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

/// The segments that these ranges of a volume touch.
pub fn segments_of(ranges: &[ChangedRange]) -> BTreeSet<u32> {
    let segments = ranges.iter().flat_map(|it| {
        let end = (it.offset + it.bytes).div_ceil(SEGMENT_BYTES);
        // The ranges lie within the volume, whose segments' numbers fit.
        (it.offset / SEGMENT_BYTES) as u32..end as u32
    });
    segments.collect()
}
