//! The disk's checksums outside replication: for jobs, and for local volumes, whose writes keep none.

use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::ids::{Micros, Span};
use el2_hyp::lock::Mutex;
use el2_hyp::volume::Sector;
use hearth_convert::extents::checksums::{Sum, area};
use hearth_convert::extents::verify::{Eraser, SumStore};
use storage::VolumeName;

use crate::disk::{DiskDriver, Holder};
use crate::time::now_micros as now;
use crate::volumes::context::Context;

/// A guest that keeps writing to a replica keeps some checksums changed. Nobody waits longer than this for all of them.
const WRITE_BACK_TIMEOUT: Span = Span::millis(2_000);

struct Background {
    /// Volumes that guests have taken as local ones, and whose erasing has not begun.
    taken: Vec<VolumeName>,
    erasers: Vec<Eraser>,
    /// Until when to wait for the disk to have the erased checksums.
    write_back_until: Option<Micros>,
}

/// Erases the checksums of volumes that guests write to directly. Only core 0 uses it.
pub struct SumEraser(Mutex<Background>);

/// The checksums of the board's disk. A board without any finds none, and drops what is put.
pub struct BoardSums<'a, D: DiskDriver>(pub &'a Context<D>);

impl<D: DiskDriver> BoardSums<'_, D> {
    /// Has the board keep checksums from now on, if its disk has room for them.
    pub fn begin(&self) {
        let disk = self.0.disk;
        if disk.table().as_ref().and_then(area).is_some() {
            self.0.replication.checksums().enable(disk);
        }
    }
}

impl<D: DiskDriver> SumStore for BoardSums<'_, D> {
    fn get(&mut self, at: Sector) -> Poll<Option<Sum>> {
        self.0.replication.checksums().find(at)
    }

    fn can_put(&self) -> bool {
        self.0.replication.checksums().can_update()
    }

    fn put(&mut self, at: Sector, sum: Option<Sum>) {
        match sum {
            Some(sum) => self.0.replication.checksums().set(at, sum),
            None => self.0.replication.checksums().clear(at),
        }
    }
}

impl SumEraser {
    pub const fn new() -> Self {
        Self(Mutex::new(Background {
            taken: Vec::new(),
            erasers: Vec::new(),
            write_back_until: None,
        }))
    }

    /// A guest writes to this volume directly from now on, so its checksums are about to be stale.
    pub fn erase_later(&self, name: &VolumeName) {
        let taken = &mut self.0.lock().taken;
        if !taken.contains(name) {
            taken.push(name.clone());
        }
    }

    /// Returns true if no stale checksums wait to be erased.
    pub fn is_idle(&self) -> bool {
        let it = self.0.lock();
        it.taken.is_empty() && it.erasers.is_empty() && it.write_back_until.is_none()
    }

    /// Erases the next slice of checksums, and has the disk read and write their pages. `has_job`: a job may need some.
    /// Returns whether it has to be called again.
    pub fn poll(&self, board: &Context<impl DiskDriver>, has_job: bool) -> bool {
        let disk = board.disk;
        let background = &mut *self.0.lock();
        let erasers = &mut background.erasers;
        for name in background.taken.drain(..) {
            BoardSums(board).begin();
            erasers.retain(|it| *it.volume().name() != name);
            let volume = disk.table().and_then(|it| it.find(&name).cloned());
            erasers.extend(volume.map(Eraser::new));
        }
        // Whoever has the volume after its guest sees to its checksums.
        erasers.retain(|eraser| {
            let (name, extent) = (eraser.volume().name(), eraser.volume().extent());
            let holder = disk.holders().of(name);
            matches!(holder, None | Some(Holder::Guest(_)))
                && disk.find(name).is_ok_and(|it| it.0 == extent)
        });
        // The newest comes first, so that a stamp goes soon after its guest has started.
        if erasers
            .pop_if(|it| it.poll(&mut BoardSums(board)).is_ready())
            .is_some()
        {
            background.write_back_until = Some(now().after(WRITE_BACK_TIMEOUT));
        }
        background
            .write_back_until
            .take_if(|until| board.replication.checksums().write_back_now() || now() >= *until);
        let is_busy = !erasers.is_empty() || background.write_back_until.is_some();
        if is_busy || has_job {
            board.replication.request_poll();
        }
        is_busy
    }
}
