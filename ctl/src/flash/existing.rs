//! What a card or image holds already: the volumes that writing it would erase, and the partitions to update.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use cluster_proto::package::disk_id;
use el2_hyp::volume::SECTOR_BYTES;
use hearth_client::{Code, Error};
use hearth_pack::disk::{Access, Disk, VolumeRegion};

use super::layout::{Layout, SIGNATURE};
use crate::volume;

/// What a partition with a pool or with extents begins with.
const VOLUMES_MAGIC: [u8; 8] = *b"HEARTHVT";

/// The partitions of a card whose table a power cut has destroyed. They are known by where its volumes begin.
fn lost_layout(mut card: &File) -> Option<Layout> {
    let bytes = card.seek(SeekFrom::End(0)).ok()?;
    let mut first_sector = [0; SECTOR_BYTES as usize];
    card.read_exact_at(&mut first_sector, 0).ok()?;
    let starts_volumes = |offset| {
        let mut magic = [0; VOLUMES_MAGIC.len()];
        card.read_exact_at(&mut magic, offset).is_ok() && magic == VOLUMES_MAGIC
    };
    let has_table = first_sector.ends_with(&SIGNATURE) || starts_volumes(0);
    Layout::recover(bytes, starts_volumes).filter(|_| !has_table)
}

/// The volumes on a card.
#[derive(Default)]
pub struct Volumes {
    /// Each with its size, and the templates likewise.
    pub names: Vec<String>,
    pub has_pool: bool,
    /// They are on a USB disk, to which the card points.
    pub have_moved: bool,
    /// No board has booted from the card, and it has no volumes.
    is_unused: bool,
}

impl Volumes {
    /// Reads them. Anything that is not a board's disk has none.
    pub fn of(path: &Path) -> Self {
        if File::open(path).is_ok_and(|it| lost_layout(&it).is_some()) {
            return Self {
                names: vec!["the volumes behind its lost partition table".into()],
                has_pool: true,
                have_moved: false,
                is_unused: false,
            };
        }
        let Ok(disk) = Disk::open(path, Access::Read, VolumeRegion::Found) else {
            return Self::default();
        };
        let (label, have_moved) = (disk.pool_label(), disk.has_moved());
        let names = match volume::list_of(&disk) {
            _ if have_moved => vec!["the link to its USB disk".into()],
            Ok(list) => list.summaries(),
            Err(_) => Vec::from_iter(label.iter().map(|_| "a pool that cannot be read".into())),
        };
        Self {
            names,
            has_pool: label.is_some(),
            have_moved,
            is_unused: label.is_some_and(|it| it.is_blank()),
        }
    }

    /// A sentence for a card that is about to be written whole, if it has volumes.
    pub fn loss(&self) -> Option<String> {
        (!self.names.is_empty()).then(|| {
            format!(
                "Its volumes would be erased: {}. --update keeps them.",
                self.names.join(", ")
            )
        })
    }
}

/// A card that `hearth flash` has written.
pub struct WrittenCard {
    pub layout: Layout,
    /// `None` if it has been destroyed.
    pub first_sector: Option<[u8; SECTOR_BYTES as usize]>,
}

impl WrittenCard {
    /// Reads the partition table of a card of `bytes`.
    ///
    /// # Errors
    /// It is another kind of disk.
    pub fn read(path: &Path, card: &File, bytes: u64) -> Result<Self, Error> {
        if let Some(layout) = lost_layout(card) {
            let first_sector = None;
            return Ok(Self {
                layout,
                first_sector,
            });
        }
        let mut first_sector = [0; SECTOR_BYTES as usize];
        if bytes >= SECTOR_BYTES {
            let read = card.read_exact_at(&mut first_sector, 0);
            read.map_err(|error| Error::file("read", path, error))?;
        }
        let layout = Layout::read(&first_sector, bytes).ok_or_else(|| {
            Code::Conflict.error(format!(
                "{}: it lacks the partitions of an SD card by `hearth flash`, so it cannot be updated. Without \
                 --update it is written whole, and everything on it is lost",
                path.display()
            ))
        })?;
        Ok(Self {
            layout,
            first_sector: Some(first_sector),
        })
    }

    /// Checks that the card was written for this board, or has nothing of another. `boards` are all of the cluster's.
    ///
    /// # Errors
    /// Whose card it is, and what to do.
    pub fn check_owner(
        &self,
        (cluster, board): (&str, &str),
        boards: &[String],
        volumes: &Volumes,
    ) -> Result<(), String> {
        let Some(first_sector) = &self.first_sector else {
            return Err(format!(
                "this SD card has lost its partition table, which said whose it is. If it is that of {board}, --adopt \
                 writes the table again and keeps its volumes"
            ));
        };
        let is_of = |board: &str| Layout::id(first_sector) == disk_id(cluster, board);
        if is_of(board) || volumes.is_unused {
            return Ok(());
        }
        let owner = match boards.iter().find(|it| is_of(it)) {
            Some(other) => format!("board {other}"),
            None => "another board or cluster".into(),
        };
        let contents = match &volumes.names[..] {
            [] => String::new(),
            names => format!(", and has {}", names.join(", ")),
        };
        Err(format!(
            "this SD card was written for {owner}{contents}. Take that of {board}, or give --adopt to make this one \
             the card of {board}, with its volumes"
        ))
    }
}
