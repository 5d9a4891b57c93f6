//! What `hearth flash` says.

use std::fmt;
use std::path::PathBuf;

use disk_layout::slots::CHOICE_BYTES;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use hearth_pack::{Packed, Size};
use serde::Serialize;

use super::firmware;
use super::layout::Layout;

/// The purpose of the last partition.
const VOLUMES: &str = "volumes";

/// What was made.
#[derive(Debug, Serialize)]
pub struct Flashed {
    /// One, or each board's.
    pub cards: Vec<SdCard>,
    /// The terms of the firmware on them.
    pub licence: &'static str,
}

/// A card, or the image of one.
#[derive(Debug, Serialize)]
pub struct SdCard {
    cluster: String,
    board: String,
    /// The image's file, or the disk that was written.
    path: PathBuf,
    bytes: u64,
    partitions: [Partition; 4],
    /// True if only what boots was rewritten.
    pub(super) updated: bool,
    /// The volumes and templates that an update has kept, each with its size.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) kept: Vec<String>,
    /// Those that were erased.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) erased: Vec<String>,
    /// True if the volumes get all of the card that this image is written to, at its first boot.
    pub(super) grows: bool,
    /// What the operator should know of the cluster's files, and of the firmware's.
    pub(super) remarks: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Partition {
    #[serde(rename = "for")]
    purpose: &'static str,
    first_sector: u64,
    sectors: u64,
    /// Bytes of its files.
    used_bytes: u64,
}

impl SdCard {
    /// The card that is at `path`, with so many bytes to boot from. `firmware` is what there is to say of that.
    pub fn new(
        path: PathBuf,
        packed: &Packed,
        layout: &Layout,
        content: u64,
        firmware: Option<&str>,
    ) -> Self {
        let partition = |purpose, extent: Extent, used_bytes| Partition {
            purpose,
            first_sector: extent.first().0,
            sectors: extent.sectors(),
            used_bytes,
        };
        let [first, second] = layout.boot;
        let mut remarks = packed.remarks();
        remarks.extend(firmware.map(String::from));
        Self {
            cluster: packed.cluster.clone(),
            board: packed.board.clone(),
            path,
            bytes: layout.bytes,
            partitions: [
                partition("start", layout.start, CHOICE_BYTES as u64),
                partition("boot", first, content),
                partition("upgrades", second, 0),
                partition(VOLUMES, layout.volumes, 0),
            ],
            updated: false,
            kept: Vec::new(),
            erased: Vec::new(),
            grows: false,
            remarks,
        }
    }
}

impl fmt::Display for Flashed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The same is said of each board's package.
        let mut shown: Vec<&String> = Vec::new();
        for remark in self.cards.iter().flat_map(|card| &card.remarks) {
            if !shown.contains(&remark) {
                writeln!(f, "{remark}")?;
                shown.push(remark);
            }
        }
        for card in &self.cards {
            card.fmt(f)?;
        }
        writeln!(f, "{}", self.licence)
    }
}

impl fmt::Display for SdCard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cluster, board) = (&self.cluster, &self.board);
        let (path, size) = (self.path.display(), Size(self.bytes));
        writeln!(
            f,
            "{path} is an SD card image of {size} for board {board} of cluster {cluster}:"
        )?;
        for (partition, number) in self.partitions.iter().zip(1..) {
            let (purpose, mib) = (partition.purpose, (partition.sectors * SECTOR_BYTES) >> 20);
            write!(f, "  {number}  {purpose:8}  {mib:>7} MiB")?;
            match partition.used_bytes {
                0 if purpose == VOLUMES && self.updated => writeln!(f, ", kept")?,
                0 if purpose == VOLUMES && self.grows => {
                    writeln!(f, ", and the rest of the SD card from its first boot")?
                }
                0 => writeln!(f, ", empty")?,
                used => writeln!(f, ", {} of it used", Size(used))?,
            }
        }
        for (what, volumes) in [("kept", &self.kept), ("erased", &self.erased)] {
            if !volumes.is_empty() {
                writeln!(f, "  {what}: {}", volumes.join(", "))?;
            }
        }
        Ok(())
    }
}

impl Flashed {
    /// These cards.
    pub fn new(cards: Vec<SdCard>) -> Self {
        let licence = firmware::LICENCE;
        Self { cards, licence }
    }
}
