//! What becomes of the places between which a guest moves.
//!
//! A guest is copied while it runs; who copies it marks both places ([`begin_copy`], [`super::create_for_arrival`]), so
//! that neither is taken apart under its hands, whatever is ordered meanwhile, and looks by [`is_copied`] whether it is
//! still to go on. Then the one copy [departs](depart) and the other [arrives](arrive).

use core::fmt;
use core::sync::atomic::Ordering;

use el2_hyp::host::Host;
use el2_hyp::psci::VcpuPower;
use el2_hyp::record::intake::GuestState;

use super::calls::call;
use super::lifecycle::{self, LIFECYCLES, Stage, begin_announcing};
use super::silence::Listening;
use super::slots::{GuestSlot, find};
use crate::disk::{Holder, disk};
use crate::warn;

/// Why a guest is not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyError {
    /// It does not run.
    NotRunning,
    /// It is frozen.
    Frozen,
    /// It is copied already.
    Copied,
    /// It has a disk that is the board's.
    Pinned,
}

impl fmt::Display for CopyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotRunning => "it does not run",
            Self::Frozen => "it is frozen: let it go on first",
            Self::Copied => "it is being moved already",
            Self::Pinned => "it has a disk on this board's own, and stays with that",
        })
    }
}

/// A guest that runs is to be copied.
///
/// # Errors
/// [`CopyError`].
pub fn begin_copy(id: usize) -> Result<(), CopyError> {
    if disk().is_some_and(|disk| disk.holders().has(Holder::Guest(id))) {
        return Err(CopyError::Pinned);
    }
    begin_copy_with_volumes(id)
}

/// The same, by somebody who sees to its local volumes.
///
/// # Errors
/// [`CopyError`].
pub fn begin_copy_with_volumes(id: usize) -> Result<(), CopyError> {
    let mut life = LIFECYCLES[id].lock();
    let slot = find(id).ok_or(CopyError::NotRunning)?;
    if life.copied {
        return Err(CopyError::Copied);
    }
    if life.frozen {
        return Err(CopyError::Frozen);
    }
    if life.doomed || !matches!(life.stage, Stage::Running) || slot.guest.is_stopping() {
        return Err(CopyError::NotRunning);
    }
    life.copied = true;
    Ok(())
}

/// A guest that is copied, as long as nobody has ordered otherwise.
pub fn is_copied(id: usize) -> Option<&'static GuestSlot> {
    let life = LIFECYCLES[id].lock();
    let slot = find(id).filter(|slot| !slot.guest.is_stopping());
    let stands = matches!(life.stage, Stage::Running | Stage::Arriving) && !life.doomed;
    slot.filter(|_| life.copied && stands)
}

/// A guest is not copied any more, and stays what and where it is.
pub fn end_copy(id: usize) {
    let mut life = LIFECYCLES[id].lock();
    life.copied = false;
    if matches!(life.stage, Stage::Teardown(_)) {
        call(id);
    }
}

/// A guest goes on elsewhere: this copy has no effects from here on, and once it is not copied any more its place is
/// free. It is stopped.
pub fn depart(host: &impl Host, id: usize) {
    if let Some(slot) = find(id) {
        slot.resources.detach();
    }
    LIFECYCLES[id].lock().departed = true;
    lifecycle::destroy(host, id);
}

/// All of a guest has come, and goes on here, if nobody has ordered otherwise. Its gate is the caller's to open.
///
/// # Panics
/// If `parts` are [not its own](el2_hyp::guest::Guest::can_adopt).
pub fn arrive(host: &impl Host, id: usize, parts: GuestState) {
    let mut life = LIFECYCLES[id].lock();
    life.copied = false;
    let Some(slot) = find(id) else { return };
    if life.doomed || !matches!(life.stage, Stage::Arriving) {
        return call(id);
    }
    if slot.resources.join(&slot.source).is_err() {
        warn!(
            "guest {}: somebody on this board has the address of one of its cards",
            slot.guest.name
        );
    }
    slot.resources.bring_stations(&parts);
    slot.guest.adopt(parts);
    slot.publish_generation();
    slot.starts.fetch_add(1, Ordering::Relaxed);
    life.stage = Stage::Running;
    life.listening = Some(Listening::to_one_that_came());
    for vcpu in 0..slot.guest.vcpus().len() {
        if slot.guest.power(vcpu) != VcpuPower::Off {
            host.turn_on(id, vcpu);
        }
    }
    slot.guest.announce(host);
    life.news.started = true;
    lifecycle::tell();
    begin_announcing(id, &mut life);
}

/// What should have come does not: the place is given up.
pub fn arrival_failed(id: usize) {
    let mut life = LIFECYCLES[id].lock();
    life.copied = false;
    life.doomed = true;
    if matches!(life.stage, Stage::Teardown(_)) {
        call(id);
    } else if let Some(slot) = find(id) {
        lifecycle::leave_if_doomed(slot, &mut life);
    }
}
