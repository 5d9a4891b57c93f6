//! Formats a pool, and loads its last committed state.

use alloc::boxed::Box;
use alloc::vec;

use super::Pool;
use super::inline::Inline;
use super::repair::Repair;
use super::replay::Repairs;
use super::scrub::Scrubber;
use crate::async_io::{AsyncDevice, Blocking, run_blocking};
use crate::cache::Cache;
use crate::catalog::{Catalog, Dataset};
use crate::checkpoint::Checkpoint;
use crate::checksums::Checksums;
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, Device};
use crate::journal::Journal;
use crate::layout::{BLOCK_BYTES, Copies, Geometry, Layout, PAGE_SLOTS, SUPERBLOCK_SLOTS};
use crate::log::Log;
use crate::log_map::LogMap;
use crate::space::Space;
use crate::store::Store;
use crate::superblock::Superblock;
use crate::unused::Unused;

/// How a pool is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// For normal use. Bad copies of metadata are repaired.
    ReadWrite,
    /// Nothing is ever written. The pool acts as after [`Error::DiskFailed`].
    ReadOnly,
    /// Like `ReadOnly`, but it needs no more than a superblock, and [`Pool::health`] says what it went without. Data is
    /// verified as always. Figures of space and audits mean nothing. The device must fail reads past its end.
    Salvage,
}

impl Pool {
    /// Writes an empty pool without a [label](crate::label) over whatever the device holds. `id` must be random.
    ///
    /// # Errors
    /// `Invalid` if the geometry is, or does not fit the device; `DiskFailed`.
    pub fn format(
        device: &mut dyn Device,
        geometry: Geometry,
        id: u64,
        checksum: Checksum,
    ) -> Result<()> {
        ensure(geometry.bytes <= device.bytes(), Error::Invalid)?;
        let mut superblock = Superblock::new(id, Layout::new(geometry, None)?);
        // An earlier pool must not win if the disk loses one of the writes that erase it.
        superblock.generation =
            Superblock::newest(device, None, checksum).map_or(0, |it| it.generation + 1);
        let mut buffer = vec![0; superblock.bytes()];
        for offset in (0..SUPERBLOCK_SLOTS).flat_map(|it| superblock.layout.superblock(it)) {
            device.write(offset, &buffer[..BLOCK_BYTES])?;
        }
        device.flush()?;
        for offset in superblock.layout.superblock(superblock.generation) {
            device.write(offset, superblock.encode(&mut buffer, checksum))?;
        }
        Ok(device.flush()?)
    }

    /// Opens a pool, after a power cut or otherwise; there is no need to close one. If the device refuses the writes
    /// that repair it, the pool is read-only. Nothing is written to a pool that cannot be opened.
    ///
    /// # Errors
    /// `NoPool`, `Unsupported`, or `Damaged`, which includes a device that is smaller than its pool.
    pub fn open(device: &mut dyn Device, checksums: Checksums) -> Result<Self> {
        Self::open_as(device, checksums, OpenMode::ReadWrite)
    }

    /// Opens a pool in any mode.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_as(device: &mut dyn Device, checksums: Checksums, mode: OpenMode) -> Result<Self> {
        let superblock = Superblock::newest(device, None, checksums.metadata)?;
        Self::load(device, superblock, checksums, mode)
    }

    /// The sizes of those allocations of [`Self::load`] that grow with the disk.
    pub(crate) fn large_allocations(layout: &Layout) -> [usize; 10] {
        let records = layout.geometry.log_blocks as usize;
        let ([bitmap, slabs], [log, index]) =
            (Space::table_bytes(layout), Log::table_bytes(records));
        let catalog = usize::from(layout.geometry.datasets) * size_of::<Option<Dataset>>();
        let (cache, sorted_writes) = (
            Cache::capacity(layout) * BLOCK_BYTES,
            records * size_of::<u64>(),
        );
        [
            bitmap,
            slabs,
            cache,
            log,
            index,
            sorted_writes,
            records * size_of::<u32>(),
            Unused::table_bytes(&layout.data),
            catalog,
            catalog,
        ]
    }

    #[cold]
    pub(crate) fn load(
        device: &mut dyn Device,
        superblock: Superblock,
        checksums: Checksums,
        mode: OpenMode,
    ) -> Result<Self> {
        let device: &mut dyn AsyncDevice = &mut Blocking(device);
        let is_salvage = mode == OpenMode::Salvage;
        let recovery = Self::recover(device, superblock, checksums, is_salvage);
        let (mut pool, repairs) = run_blocking(Box::pin(recovery).as_mut())?;
        if mode != OpenMode::ReadWrite {
            (pool.failure, pool.store.may_repair) = (Some(Error::DiskFailed), false);
            return Ok(*pool);
        }
        match run_blocking(core::pin::pin!(repairs.carry_out(device))) {
            Ok(repaired) => pool.store.repaired = repaired,
            Err(error) => pool.failure = Some(error),
        }
        Ok(*pool)
    }

    /// Reads the last committed state, and replays the journal. The pool must not be changed before the repairs have
    /// been carried out.
    pub(super) async fn recover(
        device: &mut dyn AsyncDevice,
        superblock: Superblock,
        checksums: Checksums,
        is_salvage: bool,
    ) -> Result<(Box<Self>, Repairs)> {
        let (mut repairs, checksum) = (Repairs::default(), checksums.metadata);
        let Superblock {
            version,
            id,
            generation,
            start,
            ref layout,
            ..
        } = superblock;
        ensure(
            is_salvage || layout.geometry.bytes <= device.bytes(),
            Error::Damaged,
        )?;
        let [mut expected, mut found] = [(); 2].map(|()| vec![0; superblock.bytes()]);
        superblock.encode(&mut expected, checksum);
        read_mirrored(
            device,
            layout.superblock(generation),
            &mut found,
            &mut repairs,
            &|it| it == expected,
        )
        .await?;

        // Only the superblock can have been in flight. Its table pages were flushed before it.
        let torn_copies = repairs.count();

        let mut store = Store::new(layout.clone(), checksums, version, device.has_write_cache());
        let (mut catalog, mut lost_pages) = (Catalog::new(layout), 0);
        let first_page = if is_salvage {
            store.space.own_all();
            layout.bitmap_pages
        } else {
            0
        };
        let mut bytes = Box::new([0; BLOCK_BYTES]);
        for (page, stored) in superblock.pages.iter().enumerate().skip(first_page) {
            let mut is_lost = false;
            bytes.fill(0);
            if let Some(stored) = stored {
                let is_good = |it: &[u8]| checksum(it) == stored.checksum;
                is_lost = read_mirrored(
                    device,
                    layout.page(page, stored.slot),
                    &mut *bytes,
                    &mut repairs,
                    &is_good,
                )
                .await
                .is_err();
                if is_lost && is_salvage {
                    // The previous version has no checksum any more, but the nodes that it leads to have theirs.
                    let previous = layout.page(page, (stored.slot + PAGE_SLOTS - 1) % PAGE_SLOTS);
                    for offset in previous {
                        if device.read_salvaging(offset, &mut *bytes).await == 0 {
                            break;
                        }
                    }
                }
            }
            let loaded = match page.checked_sub(layout.space_pages()) {
                None => store.space.load_page(page, &bytes),
                Some(page) => catalog.load_page(page, &bytes),
            };
            lost_pages += u32::from(is_lost || loaded.is_err());
        }
        repairs.lost_copies = repairs.count() - torn_copies;
        if is_salvage {
            catalog.reduce_to_roots(start.lsn);
        } else {
            ensure(
                lost_pages == 0 && catalog.is_valid(start.lsn),
                Error::Damaged,
            )?;
        }

        let mut pool = Box::new(Self {
            store,
            log: Log::new(layout.geometry.log_blocks, start, id),
            log_map: LogMap::new(),
            journal: Journal::new(id, checksum, device.has_write_cache(), start),
            inline: Inline::None,
            capacity_chunks: Self::capacity_of(layout),
            checkpoint: Checkpoint::new(superblock, catalog.clone()),
            catalog,
            wanted_applied: 0,
            can_reap: false,
            is_throttled: false,
            is_discarding: false,
            used_chunks: 0,
            reserved_chunks: 0,
            unverified_bytes: 0,
            last_release: 0,
            exact_until: 0,
            discards_were_futile: false,
            failure: None,
            dropped_sync: false,
            lost_pages,
            lost_log: false,
            lost_copies: 0,
            scrubber: Scrubber::default(),
            repair: Repair::Idle,
        });
        pool.replay(device, id, &mut repairs, is_salvage).await?;
        pool.adopt_trees();
        pool.lost_copies = repairs.lost_copies;
        Ok((pool, repairs))
    }
}

/// Fills `buffer` from a good copy, and notes the other for repair if it is bad.
async fn read_mirrored(
    device: &mut dyn AsyncDevice,
    copies: Copies,
    buffer: &mut [u8],
    repairs: &mut Repairs,
    is_good: &dyn Fn(&[u8]) -> bool,
) -> Result<()> {
    let mut second = vec![0; buffer.len()];
    let mut are_good = [false; 2];
    for (copy, to) in [&mut *buffer, &mut second].into_iter().enumerate() {
        are_good[copy] = device.read_salvaging(copies[copy], to).await == 0 && is_good(to);
    }
    match are_good {
        [true, true] => {}
        [true, false] => repairs.restore(copies[1], buffer),
        [false, true] => {
            buffer.copy_from_slice(&second);
            repairs.restore(copies[0], buffer);
        }
        [false, false] => return Err(Error::Damaged),
    }
    Ok(())
}
