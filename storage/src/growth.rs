//! Lets a pool take the space of a disk that has become larger.
//!
//! The tables and the log of the larger pool are written to the new space, under a new ID. Chunks and nodes stay where
//! they are, and the old metadata area becomes free space. Until the label is written the old pool is intact, so an
//! interrupted growth can simply be repeated. The result has the format of any other pool.

use crate::codec::Writer;
use crate::error::{Error, ensure};
use crate::io::Device;
use crate::label::PoolLabel;
use crate::layout::{ERASE_BYTES, Layout};
use crate::pool::Pool;
use crate::superblock::Superblock;
use crate::takeover::{copy_journal, write_first_page};

/// How a pool would grow.
#[derive(Clone, Debug)]
pub struct Growth {
    old: PoolLabel,
    /// It is blank, since each attempt has an ID of its own.
    new: PoolLabel,
}

impl Growth {
    /// Plans the growth of a pool to a partition of `bytes` bytes. Returns `None` if the added space cannot hold the
    /// new metadata area, which takes up to 2 % of a disk and at least 20 MiB.
    #[must_use]
    pub fn plan(label: &PoolLabel, bytes: u64) -> Option<Self> {
        let Layout { base, geometry, .. } = label.layout;
        // The old area starts at an erase block of the medium, which shows how the partition is aligned.
        let alignment = base.next_multiple_of(ERASE_BYTES) - base;
        let new = PoolLabel::with_metadata_from(geometry.bytes, bytes, alignment)?;
        let is_larger = new.capacity_bytes() > label.capacity_bytes()
            && new.layout.geometry.datasets >= geometry.datasets;
        is_larger.then(|| Self {
            old: label.clone(),
            new,
        })
    }

    /// The label of the larger pool, without its ID.
    #[must_use]
    pub fn label(&self) -> &PoolLabel {
        &self.new
    }

    /// What the pool's capacity gains, in bytes.
    #[must_use]
    pub fn added_bytes(&self) -> u64 {
        self.new.capacity_bytes() - self.old.capacity_bytes()
    }

    /// Grows `pool`, which has been opened for writing, and has no request in flight. It must not be used afterwards:
    /// find the label and open it again, whatever the outcome. The first `journal_bytes` of each area of the cluster's
    /// journal are carried over.
    ///
    /// `id` must be random. The new space may hold an earlier copy of this very pool, whose superblocks must not count.
    ///
    /// # Errors
    /// `DiskFailed` or the pool's failure, after which the disk has either pool, with the same contents. `Invalid` if
    /// the device is smaller than planned.
    #[cold]
    #[inline(never)]
    pub fn execute(
        &self,
        device: &mut dyn Device,
        pool: &mut Pool,
        id: u64,
        journal_bytes: u64,
    ) -> crate::Result<()> {
        let (label, checksum) = (self.new.with_id(id), pool.checksum());
        ensure(label.fits(device), Error::Invalid)?;
        // The third label may still lie where the new area goes.
        self.old.repair(device, checksum)?;
        // Afterwards nothing refers to the old journal or staging ring, and the tables say everything.
        pool.settle(device)?;
        for (from, to) in (self.old.journal_offsets().into_iter()).zip(label.journal_offsets()) {
            copy_journal(device, from..from + journal_bytes, to)?;
        }

        let mut superblock = Superblock::new(label.id, label.layout.clone());
        superblock.version = pool.version();
        superblock.start.lsn = pool.applied().0;
        for page in 0..self.old.layout.pages() {
            let encode = |to: &mut Writer<'_>| pool.encode_table_page(page, to);
            write_first_page(
                device,
                &mut superblock,
                self.new_page(page),
                &encode,
                checksum,
            )?;
        }
        // The first copy takes precedence. It comes last, so that a worn sector leaves the old label in charge.
        let [tail, first, second] = label.copies(device.bytes(), checksum);
        label.commit_copies(device, &superblock, [tail, second, first], checksum)
    }

    /// The new number of a table page. Each of the three tables gains empty pages at its end.
    fn new_page(&self, page: usize) -> usize {
        let (old, new) = (&self.old.layout, &self.new.layout);
        if page < old.bitmap_pages {
            page
        } else if page < old.space_pages() {
            page - old.bitmap_pages + new.bitmap_pages
        } else {
            page - old.space_pages() + new.space_pages()
        }
    }
}
