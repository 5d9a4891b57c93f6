//! The disk's checksums outside replication: for jobs, and for local volumes, whose writes keep none.

use alloc::vec::Vec;
use core::sync::atomic::Ordering;
use core::task::Poll;

use cluster_proto::ids::{Micros, Span};
use el2_hyp::lock::Mutex;
use el2_hyp::volume::checksums::{Sum, area};
use el2_hyp::volume::verify::{Eraser, SumStore};
use el2_hyp::volume::{Label, Sector};
use kernel::time::now_micros as now;

use super::IS_BUSY;
use crate::disk::{BoardDisk, Holder};
use crate::replication::{self, checksums};

/// A guest that keeps writing to a replica keeps some checksums changed. Nobody waits longer than this for all of them.
const WRITE_BACK_TIMEOUT: Span = Span::millis(2_000);

/// The wait until the disk has the checksums that were changed.
#[derive(Clone, Copy)]
struct WriteBack {
    deadline: Micros,
}

impl WriteBack {
    /// Starts to wait.
    fn begin() -> Self {
        Self {
            deadline: now().after(WRITE_BACK_TIMEOUT),
        }
    }

    /// Has them written. Returns `Poll::Ready` when the wait is over.
    fn poll(self) -> Poll<()> {
        match checksums::write_back_now() || now() >= self.deadline {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }
}

struct Background {
    /// Volumes that guests have taken as local ones, and whose erasing has not begun.
    taken: Vec<Label>,
    erasers: Vec<Eraser>,
    write_back: Option<WriteBack>,
}

/// Only core 0 uses it.
static BACKGROUND: Mutex<Background> = Mutex::new(Background {
    taken: Vec::new(),
    erasers: Vec::new(),
    write_back: None,
});

/// The checksums of the board's disk. A board without any finds none, and drops what is put.
pub struct BoardSums;

impl BoardSums {
    /// Has the board keep checksums from now on, if its disk has room for them.
    pub fn begin(disk: &BoardDisk) {
        if disk.table().as_ref().and_then(area).is_some() {
            checksums::enable(disk);
        }
    }
}

impl SumStore for BoardSums {
    fn get(&mut self, at: Sector) -> Poll<Option<Sum>> {
        checksums::find(at)
    }

    fn can_put(&self) -> bool {
        checksums::can_update()
    }

    fn put(&mut self, at: Sector, sum: Option<Sum>) {
        match sum {
            Some(sum) => checksums::set(at, sum),
            None => checksums::clear(at),
        }
    }
}

/// A guest writes to this volume directly from now on, so its checksums are about to be stale.
pub fn erase_later(name: &Label) {
    // A board that stands alone keeps no checksums.
    if !crate::board::MEMBER.has_joined() {
        return;
    }
    let taken = &mut BACKGROUND.lock().taken;
    if !taken.contains(name) {
        taken.push(name.clone());
    }
    IS_BUSY.store(true, Ordering::Relaxed);
}

/// Erases the next slice of checksums, and has the disk read and write their pages. `has_job`: a job may need some.
/// Returns whether it has to be called again.
pub fn poll(disk: &BoardDisk, has_job: bool) -> bool {
    let background = &mut *BACKGROUND.lock();
    let erasers = &mut background.erasers;
    for name in background.taken.drain(..) {
        BoardSums::begin(disk);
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
        .pop_if(|it| it.poll(&mut BoardSums).is_ready())
        .is_some()
    {
        background.write_back = Some(WriteBack::begin());
    }
    background.write_back.take_if(|it| it.poll().is_ready());
    let is_busy = !erasers.is_empty() || background.write_back.is_some();
    if is_busy || has_job {
        replication::request_poll();
    }
    is_busy
}
