//! Formats a pool, and loads its last committed state.

use alloc::vec;

use super::Pool;
use super::replay::{Repairs, read_salvaging};
use crate::catalog::Catalog;
use crate::checkpoint::Checkpoint;
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, Device};
use crate::journal::Journal;
use crate::layout::{BLOCK_BYTES, Copies, Geometry, Layout, SUPERBLOCK_BYTES, SUPERBLOCK_SLOTS};
use crate::log::Log;
use crate::store::Store;
use crate::superblock::Superblock;

impl Pool {
    /// Writes an empty pool over whatever the device holds. `id` must be random.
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
        let mut superblock = Superblock::new(id, Layout::new(geometry)?);
        // An earlier pool must not win if the disk loses one of the writes that erase it.
        superblock.generation =
            newest_superblock(device, checksum).map_or(0, |it| it.generation + 1);
        let mut buffer = vec![0; superblock.bytes()];
        for offset in (0..SUPERBLOCK_SLOTS).flat_map(Layout::superblock) {
            device.write(offset, &buffer[..BLOCK_BYTES])?;
        }
        device.flush()?;
        for offset in Layout::superblock(superblock.generation) {
            device.write(offset, superblock.encode(&mut buffer, checksum))?;
        }
        Ok(device.flush()?)
    }

    /// Opens a pool, after a power cut or otherwise; there is no need to close one. If the device refuses the writes
    /// that repair it, the pool is read-only. Nothing is written to a pool that cannot be opened.
    ///
    /// # Errors
    /// `NoPool`, `Unsupported`, or `Damaged`, which includes a device that is smaller than its pool.
    pub fn open(device: &mut dyn Device, checksum: Checksum) -> Result<Self> {
        let mut repairs = Repairs::default();
        let superblock = newest_superblock(device, checksum)?;
        let Superblock {
            id,
            generation,
            start,
            ref layout,
            ..
        } = superblock;
        ensure(layout.geometry.bytes <= device.bytes(), Error::Damaged)?;
        let [mut expected, mut found] = [(); 2].map(|()| vec![0; superblock.bytes()]);
        superblock.encode(&mut expected, checksum);
        read_mirrored(
            device,
            Layout::superblock(generation),
            &mut found,
            &mut repairs,
            |it| it == expected,
        )?;

        let mut store = Store::new(layout.clone(), checksum);
        let mut catalog = Catalog::new(layout);
        for (page, stored) in superblock.pages.iter().enumerate() {
            let mut bytes = [0; BLOCK_BYTES];
            if let Some(stored) = stored {
                let is_good = |it: &[u8]| checksum(it) == stored.checksum;
                read_mirrored(
                    device,
                    layout.page(page, stored.slot),
                    &mut bytes,
                    &mut repairs,
                    is_good,
                )?;
            }
            match page.checked_sub(layout.space_pages()) {
                None => store.space.load_page(page, &bytes)?,
                Some(page) => catalog.load_page(page, &bytes)?,
            }
        }
        ensure(catalog.is_valid(start.lsn), Error::Damaged)?;

        let mut pool = Self {
            store,
            log: Log::new(layout.geometry.log_blocks, start, id),
            journal: Journal::new(id, checksum, device.has_write_cache(), start),
            checkpoint: Checkpoint::new(superblock, catalog.clone()),
            catalog,
            wanted_applied: 0,
            can_reap: false,
            used_chunks: 0,
            reserved_chunks: 0,
            last_release: 0,
            exact_until: 0,
            discards_were_futile: false,
            failure: None,
            dropped_sync: false,
        };
        pool.replay(device, id, &mut repairs)?;
        pool.adopt_trees();
        match repairs.carry_out(device) {
            Ok(repaired) => pool.store.repaired = repaired,
            Err(error) => pool.failure = Some(error),
        }
        Ok(pool)
    }
}

fn newest_superblock(device: &mut dyn Device, checksum: Checksum) -> Result<Superblock> {
    let mut newest: Result<Superblock> = Err(Error::NoPool);
    let mut slot = vec![0; SUPERBLOCK_BYTES];
    let size = device.bytes();
    for offset in (0..SUPERBLOCK_SLOTS)
        .flat_map(Layout::superblock)
        .filter(|it| it + SUPERBLOCK_BYTES as u64 <= size)
    {
        let is_readable = read_salvaging(device, offset, &mut slot) == 0;
        match Superblock::decode(&slot, checksum) {
            Err(Error::Unsupported) => return Err(Error::Unsupported),
            Err(Error::NoPool) if is_readable => {}
            // A disk that cannot be read must not pass for one that may be formatted.
            Err(_) => newest = newest.or(Err(Error::Damaged)),
            Ok(found)
                if newest
                    .as_ref()
                    .is_ok_and(|it| it.generation >= found.generation) => {}
            found => newest = found,
        }
    }
    newest
}

/// Fills `buffer` from a good copy, and notes the other for repair if it is bad.
fn read_mirrored(
    device: &mut dyn Device,
    copies: Copies,
    buffer: &mut [u8],
    repairs: &mut Repairs,
    is_good: impl Fn(&[u8]) -> bool,
) -> Result<()> {
    let mut second = vec![0; buffer.len()];
    let mut read = |offset, to: &mut [u8]| read_salvaging(device, offset, to) == 0 && is_good(to);
    match [read(copies[0], buffer), read(copies[1], &mut second)] {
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
