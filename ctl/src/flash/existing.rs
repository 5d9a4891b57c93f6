//! What a card or image holds already: the volumes that writing it would erase, and the partitions to update.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use cluster_proto::package::disk_id;
use disk_layout::mbr;
use el2_hyp::volume::SECTOR_BYTES;
use hearth_client::{Code, Error};
use hearth_convert::extents::table::TableError;
use hearth_pack::Conversion;
use hearth_pack::disk::{Access, Disk, VolumeRegion};

use super::layout::Layout;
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
    let has_table = mbr::has_signature(&first_sector) || starts_volumes(0);
    Layout::recover(bytes, starts_volumes).filter(|_| !has_table)
}

/// The volumes on a card.
#[derive(Default)]
pub struct Volumes {
    /// Each with its size, and the templates likewise.
    pub names: Vec<String>,
    /// No board has booted from the card, and it has no volumes.
    is_unused: bool,
}

impl Volumes {
    /// Reads them. Anything that is not a board's disk has none.
    pub fn of(path: &Path) -> Self {
        if File::open(path).is_ok_and(|it| lost_layout(&it).is_some()) {
            return Self {
                names: vec!["the volumes behind its lost partition table".into()],
                is_unused: false,
            };
        }
        let Ok(disk) = Disk::open(path, Access::Read, VolumeRegion::Found) else {
            return Self::default();
        };
        let label = disk.pool_label();
        let names = match volume::list_of(&disk) {
            _ if disk.has_moved() => vec!["the link to its USB disk".into()],
            Ok(list) => list.summaries(),
            Err(_) if label.is_some() => vec!["a pool that cannot be read".into()],
            Err(_) if matches!(disk.extents(), Err(TableError::None)) => Vec::new(),
            Err(_) => vec!["volumes that this release cannot read".into()],
        };
        Self {
            names,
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

/// Says what a board will do with the extents of an updated card, if that has any.
///
/// # Errors
/// It could not convert them, and so would lose the use of its volumes.
pub fn at_next_boot(path: &Path) -> Result<Option<String>, Error> {
    let disk = Disk::open(path, Access::Read, VolumeRegion::Found).ok();
    let Some(conversion) = disk.and_then(Conversion::of) else {
        return Ok(None);
    };
    let shown = path.display();
    let obstacle = conversion.obstacle().map(|why| (Code::NoSpace, why));
    let mismatch = || {
        Some((
            Code::Damaged,
            conversion.find_mismatches().first()?.to_string(),
        ))
    };
    match obstacle.or_else(mismatch) {
        None => Ok(Some(format!(
            "note: {shown} has extents, which its board converts to a pool when it boots. That cannot be undone"
        ))),
        Some((code, why)) => Err(code.error(format!(
            "{shown} has extents that its board cannot convert: {why}. Nothing was written. Run `hearth volume convert \
             {shown}` first"
        ))),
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
        let is_of = |board: &str| mbr::disk_id(first_sector) == disk_id(cluster, board);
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
