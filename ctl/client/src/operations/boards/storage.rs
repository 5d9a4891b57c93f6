//! The space and health of boards' disks.

use cluster_proto::ids::BoardId;
use cluster_proto::service::datasets::{DiskFormat, DiskReport};
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disk_io::DiskIo;
use crate::base::ids::FormatId;
use crate::operations::volumes::catalog::disk_report;
use crate::{Client, ClusterView, Phrase, Result, Text};

/// A pool is reported as nearly full when this share of it is used or reserved.
const NEARLY_FULL_PERCENT: u8 = 80;
/// From this share on, it is about to stop its guests.
const FULL_PERCENT: u8 = 95;
pub(crate) static FREE_SPACE_ADVICE: Phrase =
    Phrase::new(|| text!("delete snapshots or volumes (`hearth volume list`)"));

/// The state of a board's disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BoardStorage {
    /// How it keeps its volumes.
    pub format: FormatId,
    /// What volumes can occupy.
    pub bytes: u64,
    /// What volumes, snapshots and templates do occupy.
    pub used_bytes: u64,
    /// What is set aside for the unwritten parts of volumes that are not thin.
    pub reserved_bytes: u64,
    /// What is neither used nor reserved.
    pub free_bytes: u64,
    /// True for a pool of which 80 % or more is used or reserved.
    pub nearly_full: bool,
    /// The RAM that the pool takes.
    pub memory_bytes: u64,
    /// What a conversion has taken over, and has no checksums yet.
    pub unverified_bytes: u64,
    /// When the last scrub of the whole pool ended, in seconds since 1970.
    pub last_scrub: Option<u64>,
    /// The progress of the scrub that is running.
    pub scrub_percent: Option<u8>,
    /// The guests that are paused at a write until there is space.
    pub waiting: Vec<String>,
    /// Always null, since every disk in use has a pool.
    pub not_convertible: Option<String>,
    /// What the pool would gain by taking the unused space of its disk.
    #[serde(default)]
    pub growth_bytes: u64,
    /// The size of the guests' images that the pool should keep, and has no room for.
    #[serde(default)]
    pub unkept_image_bytes: u64,
    /// Its latency and written bytes.
    pub io: Option<DiskIo>,
}

impl BoardStorage {
    fn new(view: &ClusterView, report: &DiskReport) -> Self {
        let scrub = &report.scrub;
        let mut storage = Self {
            format: report.format.into(),
            bytes: report.bytes,
            used_bytes: report.used_bytes,
            reserved_bytes: report.reserved_bytes,
            free_bytes: report.free_bytes,
            nearly_full: false,
            memory_bytes: report.memory_bytes,
            unverified_bytes: report.unverified_bytes,
            last_scrub: scrub.finished_at,
            scrub_percent: scrub
                .is_running
                .then(|| percent(scrub.checked_bytes, scrub.total_bytes)),
            waiting: report
                .waiting
                .iter()
                .map(|it| view.guest_name(*it))
                .collect(),
            not_convertible: None,
            growth_bytes: report.growth.bytes,
            unkept_image_bytes: report.unkept_image_bytes,
            io: Some(DiskIo::new(&report.activity)),
        };
        storage.nearly_full = storage.full_percent() >= NEARLY_FULL_PERCENT;
        storage
    }

    /// The share of the disk that is used or reserved.
    pub fn full_percent(&self) -> u8 {
        percent(self.bytes.saturating_sub(self.free_bytes), self.bytes)
    }

    /// True for a pool that has stopped a guest, or is about to.
    pub(crate) fn is_full(&self) -> bool {
        self.nearly_full && self.full_percent() >= FULL_PERCENT || !self.waiting.is_empty()
    }

    /// What the pool of `board` means for a guest with volumes in it.
    pub(crate) fn guest_notes(&self, board: &str, guest: &str) -> Vec<Text> {
        match self.waiting.iter().any(|it| it == guest) {
            true => vec![waiting_text(board)],
            false => self.pool_notes(board),
        }
    }

    /// What the operator should know about the pool of `board`.
    pub(crate) fn pool_notes(&self, board: &str) -> Vec<Text> {
        let full = self.nearly_full.then(|| {
            text!(
                "the pool of {board} is {} % full, with {} left for thin volumes and snapshots: {FREE_SPACE_ADVICE}, \
                 or run `fstrim` in its guests",
                self.full_percent(),
                Size(self.free_bytes)
            )
        });
        let unverified = (self.unverified_bytes > 0).then(|| {
            text!(
                "{} on {board} are unverified since its conversion, \
                 until it has computed their checksums",
                Size(self.unverified_bytes)
            )
        });
        let unused = (self.growth_bytes > 0).then(|| {
            text!(
                "the disk of {board} has {} of unused space: `hearth board grow {board}` adds it to the pool",
                Size(self.growth_bytes)
            )
        });
        let unkept = (self.unkept_image_bytes > 0).then(|| {
            text!(
                "the pool of {board} has no room for {} of guests' images, which a power cut of all boards may \
                 lose: {FREE_SPACE_ADVICE}",
                Size(self.unkept_image_bytes)
            )
        });
        Vec::from_iter([full, unverified, unused, unkept].into_iter().flatten())
    }
}

fn percent(part: u64, total: u64) -> u8 {
    // The result is at most 100.
    (part.min(total).saturating_mul(100) / total.max(1)) as u8
}

/// Describes a guest that waits for space on `board`.
pub(crate) fn waiting_text(board: &str) -> Text {
    text!("it is paused at a write, because the pool of {board} is full: {FREE_SPACE_ADVICE}")
}

/// Asks for the state of a board's disk. A silent board is skipped at no cost.
pub(crate) fn ask(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
) -> Result<Option<BoardStorage>> {
    let report = disk_report(client, view, board)?.filter(|it| it.format != DiskFormat::None);
    Ok(report.map(|it| BoardStorage::new(view, &it)))
}
