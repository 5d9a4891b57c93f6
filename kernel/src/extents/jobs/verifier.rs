//! Verifies what a job reads against the disk's checksums, and reports damage.

use alloc::vec::Vec;
use core::task::{Poll, ready};

use cluster_proto::ids::{Micros, Span};
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::replication::intents::{IntentRecord, WriteIntents};
use cluster_proto::replication::queue::SectorRange;
use el2_hyp::volume::Extent;
use hearth_convert::extents::table::{BLOCK_SECTORS, Volume};
use hearth_convert::extents::verify::{self, ChunkSums};

use super::sums::BoardSums;
use crate::damage::DamageReports;
use crate::disk::{BoardDisk, DiskDriver, Holder};
use crate::replication::Mismatch;
use crate::time::now_micros as now;
use crate::volumes::context::Context;

/// A write that was in flight when the job began has its checksum before the disk has its bytes. After this time it
/// is taken to be complete.
const WRITE_TIMEOUT: Span = Span::millis(1_000);

/// What to make of a chunk that was read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// No block fails its checksum.
    Sound,
    /// Some do. They have been reported, unless their checksums may be stale.
    Damaged,
    /// It has to be read again before anything can be said.
    ReadAgain,
}

/// A volume that the job reads.
struct Source {
    volume: Volume,
    /// Replication has kept its checksums current.
    is_replica: bool,
    /// Its mark names another copy that is in sync.
    has_peer: bool,
    /// What its mark says of stale checksums.
    intents: Option<IntentRecord>,
    /// `None` until it is known.
    is_stamped: Option<bool>,
}

impl Source {
    /// What it means that a block of this chunk fails its checksum.
    fn mismatch(&self, board: &Context<impl DiskDriver>, chunk: Extent) -> Mismatch {
        let holder = board.disk.holders().of(self.volume.name());
        if let Some(Holder::Group(_)) = holder {
            return match board.replication.mismatch_at(chunk.first()) {
                // The tool can read the other copy, even though no guest runs.
                Mismatch::Tolerated if self.has_peer => Mismatch::Undecided,
                mismatch => mismatch,
            };
        }
        let extent = self.volume.extent();
        let intents = WriteIntents::new(&[(extent.first().0, extent.sectors())], [self.intents]);
        let run = SectorRange {
            volume: 0,
            first: chunk.first().0 - extent.first().0,
            // A chunk has 128.
            sectors: chunk.sectors() as u32,
        };
        match !self.is_replica || intents.is_settled(&run) {
            true => Mismatch::Damage,
            false => Mismatch::Undecided,
        }
    }
}

/// The verifier of one job.
pub struct Verifier {
    sources: Vec<Source>,
    damage: &'static DamageReports,
    /// The checksums of the chunk that was read last; none if its volume's checksums do not count.
    pub sums: ChunkSums,
    writes_done_at: Micros,
    /// Whether that chunk was read after `writes_done_at`.
    is_read_late: bool,
}

impl Verifier {
    /// For a job that reads the volumes with these extents. It must not have taken them from their holders yet.
    pub fn new(disk: &BoardDisk<impl DiskDriver>, extents: &[Extent]) -> Self {
        let table = disk.table();
        let volumes = table.iter().flat_map(|it| it.volumes());
        let sources = volumes
            .filter(|it| extents.contains(&it.extent()))
            .map(|volume| {
                let holder = disk.holders().of(volume.name());
                let payload = disk.metadata().find(volume.name()).copied();
                let mark = payload
                    .and_then(|it| ReplicaMetadata::read(&it))
                    .filter(|it| it.name != 0);
                let has_peer = mark.is_some_and(|it| it.members.iter().count() > 1);
                let intents =
                    payload.and_then(|it| IntentRecord::read(&it[ReplicaMetadata::BYTES..]));
                Source {
                    volume: volume.clone(),
                    is_replica: match holder {
                        Some(Holder::Group(_)) => mark.is_some(),
                        // Its guest is gone. An older release, which wrote no intents, may have used it as a local one.
                        None => has_peer && intents.is_some(),
                        Some(_) => false,
                    },
                    has_peer,
                    intents,
                    is_stamped: None,
                }
            });
        Self {
            sources: sources.collect(),
            damage: disk.damage(),
            sums: ChunkSums::NONE,
            writes_done_at: now().after(WRITE_TIMEOUT),
            is_read_late: false,
        }
    }

    /// The disk is about to read the next chunk.
    pub fn begin_chunk(&mut self) {
        self.sums = ChunkSums::NONE;
        self.is_read_late = now() >= self.writes_done_at;
    }

    /// Whether a volume that was read has a stamp.
    pub fn has_stamped_source(&self) -> bool {
        self.sources.iter().any(|it| it.is_stamped == Some(true))
    }

    /// Judges the `bytes` that were read from `chunk`.
    pub fn poll(
        &mut self,
        board: &Context<impl DiskDriver>,
        chunk: Extent,
        bytes: &[u8],
    ) -> Poll<Verdict> {
        let mut sources = self.sources.iter_mut();
        let Some(source) = sources.find(|it| it.volume.extent().overlaps(&chunk)) else {
            return Poll::Ready(Verdict::Sound);
        };
        if source.is_stamped.is_none() {
            source.is_stamped = Some(ready!(verify::is_stamped(
                &mut BoardSums(board),
                &source.volume
            )));
        }
        if matches!(
            board.disk.holders().of(source.volume.name()),
            Some(Holder::Guest(_))
        ) {
            (source.is_replica, source.is_stamped) = (false, Some(false));
            self.sums = ChunkSums::NONE;
        }
        if !source.is_replica && source.is_stamped != Some(true) {
            self.clear_earlier_reports(chunk);
            return Poll::Ready(Verdict::Sound);
        }
        ready!(self.sums.load(&mut BoardSums(board), chunk));
        match self.sums.mismatches(bytes) {
            0 => {
                self.clear_earlier_reports(chunk);
                Poll::Ready(Verdict::Sound)
            }
            _ if now() < self.writes_done_at => Poll::Pending,
            _ if !self.is_read_late => Poll::Ready(Verdict::ReadAgain),
            blocks => Poll::Ready(match source.mismatch(board, chunk) {
                Mismatch::Damage => {
                    self.report(chunk, blocks);
                    Verdict::Damaged
                }
                Mismatch::Undecided => Verdict::Damaged,
                Mismatch::Tolerated => {
                    self.sums = ChunkSums::NONE;
                    Verdict::Sound
                }
            }),
        }
    }

    /// Reports these blocks of a chunk as damaged, a bit each.
    pub fn report(&self, chunk: Extent, blocks: u16) {
        let Some((name, first)) = self.locate(chunk) else {
            return;
        };
        for bit in (0..chunk.sectors() / BLOCK_SECTORS).filter(|bit| blocks >> bit & 1 != 0) {
            self.damage.block_damaged(name, first + bit);
        }
    }

    /// Blocks that can be read and fail no checksum are not damaged, even if the disk once failed to read them.
    fn clear_earlier_reports(&self, chunk: Extent) {
        if let Some((name, first)) = self.locate(chunk) {
            self.damage
                .blocks_written(name, first, chunk.sectors() / BLOCK_SECTORS);
        }
    }

    /// A chunk's volume, and its first block there.
    fn locate(&self, chunk: Extent) -> Option<(&str, u64)> {
        let mut volumes = self.sources.iter().map(|it| &it.volume);
        let volume = volumes.find(|it| it.extent().overlaps(&chunk))?;
        let first = (chunk.first().0 - volume.extent().first().0) / BLOCK_SECTORS;
        Some((volume.name().as_str(), first))
    }
}
