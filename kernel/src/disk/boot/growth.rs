//! Grows the pool at boot, if the card is new or the previous boot has [asked](crate::pool::BoardPool::request_growth).

use alloc::boxed::Box;

use cluster_proto::service::datasets::PoolGrowth;
use disk_layout::DiskGrowth;
use disk_layout::partition::GROWTH_MARK;
use disk_layout::slots::{BootChoice, BootSlots};
use el2_hyp::volume::{Extent, Sector};
use storage::Pool;
use storage::label::PoolLabel;

use super::{BlockingIo, BootError, Unopened};
use crate::disk::{DiskDriver, pool_boot};
use crate::pool::take_growth_request;
use crate::{alert, info, random};

/// An open pool, and where it lies.
pub(super) struct FoundPool {
    pub partition: Extent,
    pub label: PoolLabel,
    pub pool: Box<Pool>,
}

impl<D: DiskDriver> BlockingIo<'_, D> {
    /// Returns the partition in which to format a new card's pool: all of the card, if `hearth flash` has marked it so.
    #[cold]
    #[inline(never)]
    pub(super) fn claim_new_card(
        &mut self,
        partition: Extent,
        label: &PoolLabel,
    ) -> Result<Extent, BootError> {
        let growth = self.plan_growth(label, true);
        match growth.filter(|it| pool_boot::fits_in_memory(it.label())) {
            Some(growth) if self.enlarge_partition(&growth)? => Ok(growth.partition()),
            _ => Ok(partition),
        }
    }

    /// Returns the pool to use, which has grown if that was due. A request is good for one attempt.
    #[cold]
    #[inline(never)]
    pub(super) fn grow_on_request(
        &mut self,
        mut found: FoundPool,
        must_grow: bool,
    ) -> Result<FoundPool, Unopened> {
        let is_requested = take_growth_request(&mut found.pool) || must_grow;
        let health = found.pool.health();
        // Opening the pool again would hide that it has dropped writes.
        let growth = self
            .plan_growth(&found.label, !is_requested)
            .filter(|it| pool_boot::fits_in_memory(it.label()))
            .filter(|_| health.failure.is_none() && !health.dropped_sync);
        let Some(growth) = growth else {
            return Ok(found);
        };
        if !pool_boot::grow_heap(growth.label()) || !self.enlarge_partition(&growth)? {
            return Ok(found);
        }
        let (partition, id) = (growth.partition(), u64::from_le_bytes(random::draw()));
        match self.with_device(partition, |it| growth.grow_pool(it, &mut found.pool, id))? {
            Ok(()) => info!(
                "disk: its pool has grown by {} MiB",
                growth.added_bytes() >> 20
            ),
            Err(error) => alert!(DiskErrors, "disk: its pool could not grow: {error}"),
        }
        drop(found);
        match self.find_label(partition)? {
            Some(label) => self.open_pool(partition, label),
            None => Err(BootError::Unwritable.into()),
        }
    }

    /// What the pool could gain.
    #[cold]
    #[inline(never)]
    pub(super) fn describe_growth(&mut self, label: &PoolLabel) -> PoolGrowth {
        let first = self.read_sector(Sector(0));
        let growth = first.and_then(|it| DiskGrowth::plan(&it, self.sectors(), label));
        growth.map_or_else(PoolGrowth::default, |it| PoolGrowth {
            bytes: it.added_bytes(),
            lacks_memory: !pool_boot::fits_in_memory(it.label()),
        })
    }

    /// The growth that this boot may carry out. With `needs_mark`, only `hearth flash` can have asked for it.
    fn plan_growth(&mut self, label: &PoolLabel, needs_mark: bool) -> Option<DiskGrowth> {
        let first = self.read_sector(Sector(0))?;
        if needs_mark && !first.starts_with(&GROWTH_MARK) {
            return None;
        }
        let growth = DiskGrowth::plan(&first, self.sectors(), label)?;
        // An image that may yet be rejected must leave the disk as the previous one knows it.
        let slots = BootSlots::find(&first, self.sectors());
        let is_settled = slots
            .is_none_or(|it| matches!(self.boot_choice(&it), Ok(Some((_, BootChoice::Usual(_))))));
        is_settled.then_some(growth)
    }

    /// Returns false, with an alert, if the partition table cannot be written.
    fn enlarge_partition(&mut self, growth: &DiskGrowth) -> Result<bool, BootError> {
        let disk = Extent::new(Sector(0), self.sectors()).ok_or(BootError::Refused)?;
        let result = self.with_device(disk, |it| growth.enlarge_partition(it))?;
        if result.is_err() {
            alert!(
                DiskErrors,
                "disk: its partition table cannot be written, so its pool does not grow"
            );
        }
        Ok(result.is_ok())
    }
}
