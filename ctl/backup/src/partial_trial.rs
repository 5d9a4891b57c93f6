//! Keeps a scheduled trial within its budget: it fetches only the segments that its board lacks, and a sample of the
//! others.

use cluster_proto::ids::BoardId;
use hearth_client::toolkit::snapshots::GuestVolumes;
use hearth_client::{Code, Result};

use super::contents::SEGMENT_BYTES;
use super::restore::blueprint::PlannedVolume;
use super::restore::difference::Baseline;
use super::stored::Stored;

/// The most segments of one volume that a partial trial fetches as its sample.
const SAMPLE_SEGMENTS: u64 = 64;

/// What a whole trial fetches of the volumes.
pub fn volume_bytes(stored: &Stored) -> u64 {
    stored
        .contents
        .volumes
        .iter()
        .map(|it| it.data_bytes())
        .sum()
}

/// What a trial with these volumes fetches.
pub fn fetched_bytes(volumes: &[PlannedVolume]) -> u64 {
    let fetched = |it: &PlannedVolume| {
        it.difference
            .as_ref()
            .map_or_else(|| it.stored.data_bytes(), |it| it.data_bytes())
    };
    volumes.iter().map(fetched).sum()
}

/// Lets the volumes of a trial on `board` share the original's snapshot. The inner error says why that is not enough.
pub fn limit_to(
    budget: u64,
    stored: &Stored,
    (original, board): (&GuestVolumes, BoardId),
    volumes: &mut [PlannedVolume],
) -> Result<Result<()>> {
    let own = Vec::from_iter(stored.contents.volumes.iter().filter(|it| !it.shared));
    let has_copy = original.disk(board).is_ok();
    if let Some(baseline) = has_copy
        .then(|| Baseline::find(stored, original, board, &own))
        .transpose()?
        .flatten()
    {
        for volume in volumes.iter_mut().filter(|it| !it.source.volume.shared) {
            volume.difference = Some(baseline.difference(&volume.source));
        }
    }
    let Some(left) = budget.checked_sub(fetched_bytes(volumes)) else {
        return Ok(Err(Code::NoSpace.error(
            "it lacks the backup's snapshot, and fetching all would exceed `verify_budget`",
        )));
    };
    let count = SAMPLE_SEGMENTS.min(left / SEGMENT_BYTES / own.len().max(1) as u64);
    let mut differences = volumes.iter_mut().flat_map(|it| &mut it.difference);
    differences
        .try_for_each(|it| it.add_sample(count as usize))
        .map(Ok)
}
