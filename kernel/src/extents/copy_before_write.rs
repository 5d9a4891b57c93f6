//! The board's part of a [`Snapshot`]: writes of guests to what was not copied yet are held back.
//!
//! **Locks.** This one, then the disk's.

use core::sync::atomic::{AtomicBool, Ordering};

use alloc::vec::Vec;
use cluster_proto::ids::MigrationId;
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::MAX_DMA_SEGMENTS;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_convert::extents::snapshot::Snapshot;
use platform::disk::{Segment, SubmitError, Tag};

use crate::disk::{BoardDisk, DiskDriver};

/// A guest's write that waits.
struct HeldWrite {
    tag: Tag,
    first: Sector,
    data: heapless::Vec<Segment, MAX_DMA_SEGMENTS>,
}

struct ActiveSnapshot {
    /// One for each volume; none when all is copied, or given up.
    snapshots: Vec<Snapshot>,
    held: Vec<HeldWrite>,
    /// It is that at which a guest is saved under this name, and has not come yet.
    awaited: Option<MigrationId>,
}

/// Whether these bytes can be written from a sector on. If not, they are copied soon.
fn may_write(snapshots: &mut [Snapshot], first: Sector, bytes: u64) -> bool {
    let sectors = bytes.div_ceil(SECTOR_BYTES);
    snapshots.iter_mut().all(|it| it.allows(first, sectors))
}

fn bytes(data: &[Segment]) -> u64 {
    data.iter().map(|it| u64::from(it.bytes)).sum()
}

/// Holds guests' writes back until a job has copied what they would overwrite.
pub struct CopyBeforeWrite {
    active: Mutex<Option<ActiveSnapshot>>,
    /// Whether a snapshot's moment has passed. Most writes look no further.
    is_active: AtomicBool,
}

impl CopyBeforeWrite {
    pub const fn new() -> Self {
        Self {
            active: Mutex::new(None),
            is_active: AtomicBool::new(false),
        }
    }

    /// Keeps what these volumes hold now, or when a guest is saved under the name `awaited`, until it is copied, so
    /// many sectors at once; none while that is done for others, or without memory.
    pub fn prepare(
        &self,
        sources: &[Extent],
        piece: u64,
        awaited: Option<MigrationId>,
    ) -> Option<()> {
        let mut active = self.active.lock();
        if active.is_some() {
            return None;
        }
        let mut held = Vec::new();
        held.try_reserve_exact(sources.len() * IN_FLIGHT).ok()?;
        let snapshots = sources.iter().map(|it| Snapshot::new(*it, piece));
        *active = Some(ActiveSnapshot {
            snapshots: snapshots.collect::<Option<_>>()?,
            held,
            awaited,
        });
        self.is_active.store(awaited.is_none(), Ordering::SeqCst);
        Some(())
    }

    /// Whether volumes are to be kept when a guest is saved under that name.
    pub fn awaits(&self, id: MigrationId) -> bool {
        let active = self.active.lock();
        active.as_ref().is_some_and(|it| it.awaited == Some(id))
    }

    /// A guest that is saved under that name is still, and its disks have nothing under way.
    pub fn begin(&self, id: MigrationId) {
        if let Some(active) = &mut *self.active.lock()
            && active.awaited.take_if(|it| *it == id).is_some()
        {
            self.is_active.store(true, Ordering::SeqCst);
        }
    }

    /// Whether these bytes can be written from a sector on. Else they can be soon.
    #[inline]
    pub fn allows(&self, first: Sector, bytes: u64) -> bool {
        !self.is_active.load(Ordering::Relaxed) || self.allows_now(first, bytes)
    }

    #[cold]
    fn allows_now(&self, first: Sector, bytes: u64) -> bool {
        let mut active = self.active.lock();
        (active.as_mut()).is_none_or(|it| may_write(&mut it.snapshots, first, bytes))
    }

    /// Takes a guest's write that has to wait; false if it need not.
    #[inline]
    pub fn hold(&self, tag: Tag, first: Sector, data: &[Segment]) -> bool {
        self.is_active.load(Ordering::Relaxed) && self.hold_now(tag, first, data)
    }

    #[cold]
    fn hold_now(&self, tag: Tag, first: Sector, data: &[Segment]) -> bool {
        let mut active = self.active.lock();
        let Some(ActiveSnapshot {
            snapshots, held, ..
        }) = &mut *active
        else {
            return false;
        };
        if may_write(snapshots, first, bytes(data)) {
            return false;
        }
        assert!(
            held.len() < held.capacity(),
            "each volume has one writer, which has no more requests under way"
        );
        let data = data.iter().copied().collect();
        held.push(HeldWrite { tag, first, data });
        true
    }

    /// Whether writes may have to wait, or do.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// What to copy next: that for which somebody waits comes first. None when all is copied.
    pub fn next_part(&self) -> Option<Extent> {
        let mut active = self.active.lock();
        let snapshots = &mut active.as_mut()?.snapshots;
        let wanted = snapshots.iter_mut().find(|it| it.is_wanted());
        let wanted = wanted.and_then(Snapshot::next_part);
        wanted.or_else(|| snapshots.iter_mut().find_map(Snapshot::next_part))
    }

    /// That was read, so it may change. How many sectors were in all.
    pub fn mark_copied(&self, part: Extent, disk: &BoardDisk<impl DiskDriver>) -> u64 {
        let mut active = self.active.lock();
        let mut done = 0;
        for snapshot in active.iter_mut().flat_map(|it| &mut it.snapshots) {
            snapshot.read(part);
            done += snapshot.done();
        }
        self.release(&mut active, disk);
        done
    }

    /// Nothing is copied any more.
    pub fn end(&self) {
        let mut place = self.active.lock();
        place.take_if(|it| it.awaited.is_some());
        if let Some(active) = &mut *place {
            active.snapshots.clear();
        }
    }

    /// Has the disk take what need not wait any more, as far as it has room. If it is broken, devices are told of that,
    /// and not of each request.
    pub fn poll(&self, disk: &BoardDisk<impl DiskDriver>) {
        if self.is_active.load(Ordering::Relaxed) {
            self.release(&mut self.active.lock(), disk);
        }
    }

    fn release(&self, place: &mut Option<ActiveSnapshot>, disk: &BoardDisk<impl DiskDriver>) {
        let Some(ActiveSnapshot {
            snapshots, held, ..
        }) = place
        else {
            return;
        };
        held.retain(|write| {
            let waits = !may_write(snapshots, write.first, bytes(&write.data));
            // SAFETY: the guest's device counts a held write as in flight until the disk completes it.
            let submit = || unsafe { disk.write_held(write.tag, write.first, &write.data) };
            waits || submit() == Err(SubmitError::Full)
        });
        if snapshots.is_empty() && held.is_empty() {
            *place = None;
            self.is_active.store(false, Ordering::SeqCst);
        }
    }
}
