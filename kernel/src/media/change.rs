//! Prepares another disk while the board runs, and switches to it as the last thing before a restart.
//!
//! The first write of the card's redirect decides. Until then the board's present disk is only read.

use alloc::format;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::Cell;

use cluster_proto::service::media::{AttachedDisk, DiskChange, DiskRole, PoolSource, Reply};
use storage::label::PoolLabel;
use storage::relocation::{DiskMark, LABEL_AREA_BYTES, Redirect};
use storage::{Device, Lsn, OpenMode};

use super::copy::Copier;
use super::usb::SpareDisk;
use super::{Disks, Fallible, INTERRUPTED, NO_MEMORY, UsbDevice, until};
use crate::disk::{
    BlockingIo, BoardDisk, DiskDriver, DiskState, HANG_TIMEOUT_US, IoResult, format_pool,
    grow_heap_by,
};
use crate::pool::{CHECKSUMS, SMALL_HEAP_BYTES, checksum};
use crate::{info, random, time};

pub(super) const SOURCE_FAILED: &str =
    "its present disk has failed meanwhile: see `hearth status`, and try again";
const UNWRITABLE: &str = "the disk cannot be written";

/// How far a change has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Preparing,
    Prepared,
    /// The guests have left. What they have written since is being copied.
    CatchingUp,
    CaughtUp,
    /// The board does nothing else any more.
    Switching,
    Cancelled,
}

/// What a change shares with the board.
pub struct Change {
    /// The disk as the operator has seen it.
    pub disk: AttachedDisk,
    pub wanted: DiskChange,
    pub phase: Cell<Phase>,
    /// True if the change has a driver of its own for that disk.
    pub has_target: Cell<bool>,
    pub done_bytes: Cell<u64>,
    pub left_bytes: Cell<u64>,
    pub unreadable_sectors: Cell<u32>,
    /// The completion of a read from the board's disk.
    pub read_result: Cell<Option<IoResult>>,
    pub has_source_failed: Cell<bool>,
    /// What the pool had made durable when the switch began.
    pub durable: Cell<Option<Lsn>>,
}

impl Change {
    pub fn new(disk: AttachedDisk, wanted: DiskChange) -> Self {
        Self {
            disk,
            wanted,
            phase: Cell::new(Phase::Preparing),
            has_target: Cell::default(),
            done_bytes: Cell::default(),
            left_bytes: Cell::default(),
            unreadable_sectors: Cell::default(),
            read_result: Cell::default(),
            has_source_failed: Cell::default(),
            durable: Cell::default(),
        }
    }

    /// True while it waits for the tool.
    pub fn is_ready(&self) -> bool {
        matches!(self.phase.get(), Phase::Prepared | Phase::CaughtUp)
    }

    pub fn progress(&self) -> Reply {
        Reply::Progress {
            done_bytes: self.done_bytes.get(),
            left_bytes: self.left_bytes.get(),
            unreadable_sectors: self.unreadable_sectors.get(),
            is_ready: self.is_ready(),
        }
    }

    pub fn request_switch(&self, can_restart: bool) -> Reply {
        match self.phase.get() {
            _ if !can_restart => return Reply::Busy {},
            Phase::Prepared => self.phase.set(Phase::CatchingUp),
            Phase::CaughtUp | Phase::Switching => {
                self.phase.set(Phase::Switching);
                return Reply::Done {};
            }
            _ => {}
        }
        self.progress()
    }

    pub fn cancel(&self) {
        self.phase.set(Phase::Cancelled);
    }

    /// Fails if the change must not go on.
    pub fn check(&self) -> Fallible {
        match self.phase.get() {
            Phase::Cancelled => Err("it was cancelled".into()),
            _ if self.wanted.source == PoolSource::Copy && self.has_source_failed.get() => {
                Err(SOURCE_FAILED.into())
            }
            _ => Ok(()),
        }
    }
}

/// Carries a change out. Without a `device` it is to the card, or to the disk that the board has.
pub(super) async fn run<D: DiskDriver>(
    disks: Rc<Disks<D>>,
    device: Option<Rc<UsbDevice<D>>>,
    change: Rc<Change>,
) -> Fallible {
    let (disks, change, source) = (&*disks, &*change, change.wanted.source);
    let label = check(disks, change, device.is_some())?;
    let keeps_id =
        device.is_none() || change.disk.role == DiskRole::Own && source == PoolSource::Existing;
    let own_id = disks.redirect.as_ref().filter(|_| keeps_id).map(|it| it.id);
    let mark = DiskMark {
        id: own_id.unwrap_or_else(|| u64::from_le_bytes(random::draw())),
        is_new: source != PoolSource::Existing,
        discard: change.wanted.discard,
        owner: disks.owner.clone(),
    };
    let mut target = None;
    if let Some(device) = &device {
        change.has_target.set(true);
        let (disk, now) = disks.probe(device).await?;
        if now.fingerprint != change.wanted.fingerprint {
            return Err(INTERRUPTED.into());
        }
        let disk = target.insert(disk);
        change.check()?;
        if mark.is_new {
            info!("disk: {} is erased for this board", device.name);
            erase(disk, &mark).await?;
        }
    }
    let mut copier = match (&label, disks.disk, &mut target) {
        (Some(label), Some(from), Some(to)) => {
            Some(Copier::new(from, disks.pool, label, to, change)?)
        }
        _ => None,
    };
    for reached in [Phase::Prepared, Phase::CaughtUp] {
        if let Some(copier) = &mut copier {
            copier.converge().await?;
        }
        change.check()?;
        change.phase.set(reached);
        until(|| !change.is_ready()).await;
        change.check()?;
    }
    let deadline = time::after_us(HANG_TIMEOUT_US);
    let are_idle = || {
        disks
            .disk
            .iter()
            .chain(&disks.card)
            .all(|it| it.is_lost() || it.is_idle())
    };
    until(|| are_idle() || time::now() > deadline).await;
    if !are_idle() {
        return Err(SOURCE_FAILED.into());
    }
    if let Some(copier) = &mut copier {
        copier.round().await?;
    }
    drop(copier);
    commit(disks, change, target, label.as_ref(), &mark)
}

/// Refuses what cannot work. Returns the label of the pool if that is to be copied.
fn check<D: DiskDriver>(
    disks: &Disks<D>,
    change: &Change,
    is_other_disk: bool,
) -> Fallible<Option<PoolLabel>> {
    let (role, label) = (change.disk.role, disks.readable_pool());
    // A card without volumes may hold somebody else's data.
    let has_card = disks
        .card
        .is_some_and(|it| !it.is_lost() && (disks.redirect.is_some() || it.can_hold_journal()));
    let card_state = disks.card.map(BoardDisk::state);
    let refusal = match change.wanted.source {
        _ if role == DiskRole::Unusable => &change.disk.contents,
        _ if card_state == Some(DiskState::UnknownFormat) => {
            "a newer release has written its SD card: install that release again"
        }
        _ if is_other_disk && card_state == Some(DiskState::Extents) => {
            "its SD card has extents: run `hearth volume convert` first"
        }
        _ if is_other_disk && !has_card => {
            "it has no working SD card to note the disk on: write one with `hearth flash`"
        }
        PoolSource::Copy => match &label {
            Some(it) if is_other_disk && it.min_disk_bytes() <= change.disk.bytes => {
                return Ok(label);
            }
            _ => "its pool cannot be copied to that disk",
        },
        PoolSource::Existing
            if !matches!(role, DiskRole::InUse | DiskRole::Own | DiskRole::Pool) =>
        {
            "that disk has no pool"
        }
        PoolSource::Empty
            if !is_other_disk
                && role == DiskRole::Own
                && disks.disk.is_some_and(|it| it.is_lost()) =>
        {
            "it cannot tell what is on that disk before it has restarted. Drain the board, switch it off and on, \
             and repeat the command"
        }
        _ => return Ok(None),
    };
    Err(refusal.into())
}

/// Clears both ends of a disk, where partition tables and labels lie, and marks it.
async fn erase(disk: &mut SpareDisk<impl DiskDriver>, mark: &DiskMark) -> Fallible {
    const LENGTH: usize = LABEL_AREA_BYTES as usize;
    disk.data(LENGTH).fill(0);
    disk.write(disk.bytes() - LABEL_AREA_BYTES, LENGTH).await?;
    for (offset, sector) in mark.copies(checksum) {
        disk.data(LENGTH)[offset as usize..][..sector.len()].copy_from_slice(&sector);
    }
    disk.write(0, LENGTH).await
}

/// Makes the disk complete and durable, and then has the card point to it. It blocks.
#[inline(never)]
fn commit<D: DiskDriver>(
    disks: &Disks<D>,
    change: &Change,
    target: Option<SpareDisk<D>>,
    copied: Option<&PoolLabel>,
    mark: &DiskMark,
) -> Fallible {
    let is_card = change.disk.is_boot && !disks.boots_from_usb;
    let complete = |io: &mut BlockingIo<'_, D>| -> Fallible {
        let result = io.with_volumes(|device, partition| -> Fallible {
            if let Some(label) = copied {
                verify(device, label, change.durable.get())?;
                label.repair(device, checksum).map_err(|_| UNWRITABLE)?;
            } else if change.wanted.source == PoolSource::Empty {
                format_pool(device, partition).ok_or(UNWRITABLE)?;
            }
            if !is_card && PoolLabel::find(device, checksum).is_some() {
                mark.write(device, checksum).map_err(|_| UNWRITABLE)?;
            }
            Ok(())
        });
        result.ok_or(UNWRITABLE)?
    };
    let Some(mut target) = target else {
        let own = if is_card { disks.card } else { disks.disk };
        // What answers in the place of a lost disk may be any other.
        return own
            .filter(|it| !it.is_lost())
            .map_or(Ok(()), |it| it.blocking(complete));
    };
    complete(&mut target.blocking())?;
    let redirect = Redirect {
        id: mark.id,
        model: change.disk.model.as_str().into(),
    };
    let card = disks.card.filter(|it| !it.is_lost());
    let written =
        card.and_then(|it| it.blocking(|io| io.with_volumes(|it, _| redirect.write(it, checksum))));
    if written != Some(Ok(())) {
        return Err(
            "the SD card cannot be written. Flash a new one, and then use the disk with --adopt"
                .into(),
        );
    }
    let is_left_behind = disks.uses_usb() && copied.is_some();
    if let Some(old) = disks.disk.filter(|it| is_left_behind && !it.is_lost()) {
        // This only warns an operator who would adopt it, so a failure changes nothing.
        let owner = format!("{}, outdated by a move", disks.owner);
        let mark = DiskMark {
            id: 0,
            is_new: false,
            discard: false,
            owner,
        };
        let _ = old.blocking(|io| io.with_volumes(|it, _| mark.write(it, checksum)));
    }
    info!("disk: this board uses {} from now on", change.disk.name);
    Ok(())
}

/// Flushes a copy, and checks that it opens with all that was `durable`.
#[inline(never)]
fn verify(device: &mut dyn Device, label: &PoolLabel, durable: Option<Lsn>) -> Fallible {
    device.flush().map_err(|_| UNWRITABLE)?;
    if !grow_heap_by(&Vec::from_iter(
        label.large_allocations().chain([SMALL_HEAP_BYTES]),
    )) {
        return Err(NO_MEMORY.into());
    }
    match &label.open_as(device, CHECKSUMS, OpenMode::ReadOnly) {
        Ok(copy) if Some(copy.end()) >= durable => Ok(()),
        Ok(_) => Err("the copy of the pool lacks writes".into()),
        Err(error) => Err(format!("the copy of the pool does not open: {error}")),
    }
}
