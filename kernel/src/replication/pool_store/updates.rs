//! The stream's updates, and the snapshots and tree walks that a resync between pools uses.

use alloc::boxed::Box;
use core::task::Poll;

use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::replication::pool::{
    Dataset, DatasetState, Filter, PoolVolumes, SnapshotInfo, Stretch, Update, WHOLE_VOLUME,
};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::tombstones::Tombstones;
use cluster_proto::replication::{SECTOR, Tag};
use storage::requests::{BLOCK_SECTORS, Change, Sectors};
use storage::{CHUNK_BLOCKS, Changed, DatasetId, Error, Pool, Queue};

use super::{PoolAccess, PoolStore, Prune, Purpose, catalog};

impl<A: PoolAccess> PoolStore<A> {
    /// Submits a write from offset `at` of the ring, or without one a discard.
    #[inline]
    pub(super) fn update_data(
        &mut self,
        tag: Tag,
        run: SectorRange,
        at: Option<usize>,
        stamp: Option<u64>,
    ) -> bool {
        let (sectors, id) = (self.sectors(run), Purpose::Protocol.id(tag.0));
        let (mut queue, ring) = self.access.lock();
        // What a follower writes outside a history is a copy of the owner's data.
        let is_repair = stamp.is_none() && !self.is_owner;
        let stamp = stamp.unwrap_or_else(|| catalog::outside_stamp(queue.pool(), sectors.dataset));
        let submitted = match at {
            Some(at) => queue.write(
                self.update_client,
                id,
                sectors,
                stamp,
                &ring[at..][..run.bytes()],
            ),
            None => queue.discard(self.update_client, id, sectors, stamp),
        };
        drop(queue);
        if submitted.is_ok() {
            if is_repair {
                self.access.note_repaired(sectors);
            }
            self.access.clear_damage(run);
        }
        submitted.is_ok()
    }

    #[cold]
    fn update_catalog(&mut self, id: u64, change: Change) -> bool {
        self.access
            .lock()
            .0
            .change(self.update_client, id, change)
            .is_ok()
    }

    /// The handle of a snapshot, and its size in sectors.
    #[cold]
    fn find_snapshot(&mut self, volume: u8, snapshot: u64) -> Option<(DatasetId, u64)> {
        let (queue, snapshot) = (self.access.lock().0, Some(snapshot));
        let found = catalog::find(queue.pool(), &self.volumes, Dataset { volume, snapshot })?;
        Some((found.id, catalog::sectors_of(&found)))
    }
}

impl<A: PoolAccess> PoolVolumes for PoolStore<A> {
    fn update(&mut self, tag: Tag, update: Update<'_>) -> bool {
        if self.follower_repair.is_some() {
            return false;
        }
        let id = Purpose::Protocol.id(tag.0);
        match update {
            Update::Write { run, at, stamp } => self.update_data(tag, run, Some(at), stamp),
            Update::Discard { run, stamp } => self.update_data(tag, run, None, stamp),
            Update::Lose(block) => {
                let (sectors, (mut queue, _)) = (self.sectors(block), self.access.lock());
                let stamp = catalog::outside_stamp(queue.pool(), sectors.dataset);
                queue
                    .mark_lost(self.update_client, id, sectors, stamp)
                    .is_ok()
            }
            Update::Lineages(&lineages) => {
                let volumes = catalog::handles(&self.volumes);
                self.update_catalog(
                    id,
                    Box::new(move |pool| catalog::set_lineages(pool, &volumes, &lineages)),
                )
            }
            Update::FlushLimit(number) => {
                let first = self.volumes[0].dataset;
                let note = move |pool: &mut Pool| {
                    catalog::edit_lineage(pool, first, &|it| it.set_flush_limit(number))
                };
                self.update_catalog(id, Box::new(note))
            }
            Update::Snapshot { info, sizes } => {
                let (volumes, mut info) = (self.all_volumes(), info.clone());
                if info.time == 0 {
                    info.time = self.access.date().into();
                }
                let mut sizes = sizes.to_vec();
                sizes.resize(self.volumes.len(), 0);
                sizes.resize(volumes.len(), WHOLE_VOLUME);
                self.update_catalog(
                    id,
                    Box::new(move |pool| catalog::take_snapshot(pool, &volumes, &sizes, &info)),
                )
            }
            Update::Grow { volume, sectors } => {
                let volume = self.volumes.get(usize::from(volume)).map(|it| it.dataset);
                let grow = move |pool: &mut Pool| {
                    catalog::grow(pool, volume.ok_or(Error::Invalid)?, sectors)
                };
                self.update_catalog(Purpose::Growth.id(tag.0), Box::new(grow))
            }
        }
    }

    #[cold]
    fn rewrite(&mut self, tag: Tag, run: SectorRange, at: usize) -> bool {
        self.repair_for_follower(tag, run, at)
            .unwrap_or_else(|| self.update_data(tag, run, Some(at), None))
    }

    #[cold]
    fn set_background(&mut self, is_background: bool) {
        let (mut queue, _) = self.access.lock();
        for client in [self.update_client, self.general_client] {
            queue.set_background(client, is_background);
        }
    }

    #[cold]
    fn resume(&mut self) {
        self.access.lock().0.resume(self.update_client);
    }

    #[cold]
    fn has_gained_space(&mut self) -> bool {
        let (mut queue, _) = self.access.lock();
        queue.with_pool(|pool, _| pool.apply_discards());
        let space = catalog::Headroom::of(queue.pool());
        let has_gained = self
            .space_when_full
            .is_none_or(|least| space.exceeds(least));
        self.space_when_full = (!has_gained).then_some(space);
        has_gained
    }

    #[cold]
    fn read_snapshot(&mut self, tag: Tag, snapshot: u64, run: SectorRange, at: usize) -> bool {
        let Some((dataset, size)) = self.find_snapshot(run.volume, snapshot) else {
            return self.complete_early(tag, false);
        };
        let count = size.saturating_sub(run.first).min(run.sectors.into()) as u32;
        let within = Sectors {
            dataset,
            first: run.first,
            count,
        };
        self.access.ring()[at..][count as usize * SECTOR..run.bytes()].fill(0);
        match count {
            0 => self.complete_early(tag, true),
            _ => self.read_to_ring(tag, within, at),
        }
    }

    #[cold]
    fn heal_snapshot(&mut self, tag: Tag, snapshot: u64, block: SectorRange, at: usize) -> bool {
        match self.find_snapshot(block.volume, snapshot) {
            Some((dataset, _)) => self.heal(
                tag,
                Sectors {
                    dataset,
                    ..self.sectors(block)
                },
                at,
            ),
            None => self.complete_early(tag, false),
        }
    }

    #[cold]
    fn prune(&mut self, volume: u8, deleted: &Tombstones) -> Poll<bool> {
        let Some(volume) = self.volumes.get(usize::from(volume)).map(|it| it.dataset) else {
            return Poll::Ready(true);
        };
        let prune = Prune {
            volume,
            deleted: *deleted,
        };
        if let Some((_, succeeded)) = self.finished_prune.take_if(|it| it.0 == prune) {
            return Poll::Ready(succeeded);
        }
        if self.durable_change.is_none() {
            if !catalog::needs_prune(self.access.lock().0.pool(), volume, deleted) {
                // A pool that has failed may show deletions that never became durable.
                return Poll::Ready(self.access.lock().0.pool().health().failure.is_none());
            }
            self.begin_prune(prune);
        }
        Poll::Pending
    }

    #[cold]
    fn state(&mut self, dataset: Dataset) -> Option<DatasetState> {
        catalog::find(self.access.lock().0.pool(), &self.volumes, dataset)
            .map(|it| catalog::state_of(&it))
    }

    #[cold]
    fn block_version(&mut self, dataset: Dataset, sector: u64) -> Poll<BlockVersion> {
        let block = (sector / BLOCK_SECTORS) as u32;
        let version = self.access.lock().0.with_pool(|pool, io| {
            let found = catalog::find(pool, &self.volumes, dataset).ok_or(Error::NotFound)?;
            catalog::block_version(pool, io, found.id, block..block.saturating_add(1))
        });
        if version == Err(Error::Busy) {
            self.is_awaited = true;
            return Poll::Pending;
        }
        Poll::Ready(version.unwrap_or_default())
    }

    #[cold]
    fn snapshot(&mut self, volume: u8, index: usize) -> Option<SnapshotInfo> {
        catalog::nth_snapshot(
            self.access.lock().0.pool(),
            self.volumes.get(usize::from(volume))?.dataset,
            index,
        )
    }

    #[inline(never)]
    fn walk(&mut self, dataset: Dataset, filter: Filter, sector: u64) -> Poll<Stretch> {
        let (mut queue, _) = self.access.lock();
        let find = |dataset| {
            catalog::find(queue.pool(), &self.volumes, dataset).map(|it| Tree {
                id: it.id,
                sectors: catalog::sectors_of(&it),
            })
        };
        let base = match filter {
            Filter::DiffersFrom { snapshot } => find(Dataset {
                snapshot: Some(snapshot),
                ..dataset
            }),
            _ => None,
        };
        let tree = find(dataset);
        let stretch = queue.with_pool(|pool, io| {
            tree.ok_or(Error::NotFound)?
                .next_stretch(pool, io, filter, base, sector)
        });
        self.is_awaited |= stretch == Err(Error::Busy);
        match stretch {
            Ok(stretch) => Poll::Ready(stretch),
            Err(Error::Busy) => Poll::Pending,
            Err(_) => Poll::Ready(Stretch {
                is_selected: true,
                end: u64::MAX,
            }),
        }
    }
}

/// A dataset that is being walked.
#[derive(Clone, Copy)]
struct Tree {
    id: DatasetId,
    sectors: u64,
}

impl Tree {
    /// `base` is the snapshot that the filter names, if that exists.
    fn next_stretch(
        self,
        pool: &mut Pool,
        io: &mut dyn Queue,
        filter: Filter,
        base: Option<Self>,
        sector: u64,
    ) -> storage::Result<Stretch> {
        let block = (sector / BLOCK_SECTORS) as u32;
        let changed = match (filter, base) {
            (Filter::DiffersFrom { .. }, None) => return Err(Error::NotFound),
            // Beyond its end a dataset is a hole, which differs from all that the base has there.
            (_, Some(base)) if sector >= self.sectors => {
                return base.next_stretch(pool, io, Filter::Allocated {}, None, sector);
            }
            (_, None) if sector >= self.sectors => {
                return Ok(Stretch {
                    is_selected: false,
                    end: u64::MAX,
                });
            }
            (_, Some(base)) => pool.next_difference(io, base.id, self.id, block)?,
            (Filter::StampedSince { stamp }, _) => pool.next_change(io, self.id, block, stamp)?,
            (Filter::Allocated {}, _) => pool.next_data(io, self.id, block)?,
        };
        let (is_selected, blocks) = match changed {
            Changed::No(blocks) => (false, blocks),
            Changed::ToZeros(blocks) => (!matches!(filter, Filter::Allocated {}), blocks),
            Changed::ToData(blocks) => (true, blocks),
        };
        // The log tells blocks apart, but a stretch has whole chunks. One that is mixed is selected.
        let whole_chunks_end = blocks.end - blocks.end % CHUNK_BLOCKS;
        let is_last = u64::from(blocks.end) * BLOCK_SECTORS
            >= self.sectors.max(base.map_or(0, |it| it.sectors));
        let (is_selected, end) = match is_selected {
            false if !is_last && whole_chunks_end > block => (false, whole_chunks_end),
            _ => (
                is_selected || !is_last,
                blocks.end.next_multiple_of(CHUNK_BLOCKS),
            ),
        };
        Ok(Stretch {
            is_selected,
            end: u64::from(end) * BLOCK_SECTORS,
        })
    }
}
