//! What core 0 does for guests over time: one that is destroyed is taken apart, one that has come is made known to the
//! network, one that has a watchdog is watched, and one that starts is listened to.
//!
//! **Taking apart.** First the board's disk has to be done with the guest's memory. Then its ports and its place on the
//! console are taken away and it is withdrawn, so that no core finds it; the cores are asked to pass. When each has,
//! nobody has it in hand: its translations leave the TLBs, and its memory goes back in parts.

use alloc::boxed::Box;
use el2_hyp::arch::timer;
use el2_hyp::guest::{Stop, WatchdogStatus};
use el2_hyp::host::Host;
use el2_hyp::lock::MutexGuard;

use super::announce::announce;
use super::lifecycle::{self, LIFECYCLES, Lifecycle, Stage, Teardown};
use super::slots::{self, GuestSlot, Resources, find};
use super::tables::RetiredTlb;
use super::{calls, silence};
use crate::percore::{self, LAPS};
use crate::{console, run_queue};

/// Nothing is left of it.
struct Gone;

/// While something has to be waited for, it is looked at so often, microseconds.
const POLL_INTERVAL_US: u64 = 100;
/// The same for the end of a stop for a checkpoint.
const PAUSED_POLL_US: u64 = 1_000;

/// Core 0 does what is due, in short. It has no guest in hand but one that it runs or places.
pub fn tend(host: &impl Host) {
    let mut left = calls::take();
    while left != 0 {
        let id = left.trailing_zeros() as usize;
        left &= left - 1;
        if let Some(next) = tend_slot(host, id) {
            calls::look_again(id, next);
        }
    }
}

/// Does what is due for one place; when it is to be looked at again, if it is.
fn tend_slot(host: &impl Host, id: usize) -> Option<u64> {
    let mut life = LIFECYCLES[id].lock();
    let leaving = match core::mem::replace(&mut life.stage, Stage::Free) {
        Stage::Teardown(leaving) => leaving,
        stage => {
            life.stage = stage;
            let slot = find(id)?;
            // One that is kept from running shows no signs of life. It is looked at again when it goes on.
            let (watched, listened) = if life.is_active() {
                let listened = silence::listen(slot, &mut life.listening);
                (check_watchdog(host, slot, &mut life), listened)
            } else {
                (None, None)
            };
            let announced = announce_when_due(host, slot, life);
            let dues = [watched, listened, announced];
            return dues.into_iter().flatten().min();
        }
    };
    if life.copied {
        // Whoever copies it lets go soon, and calls.
        life.stage = Stage::Teardown(leaving);
        return None;
    }
    match tear_down(id, leaving) {
        Ok(leaving) => {
            life.stage = Stage::Teardown(leaving);
            Some(timer::now() + timer::ticks(POLL_INTERVAL_US))
        }
        Err(Gone) => {
            run_queue::forget(id);
            life.end();
            None
        }
    }
}

/// When a guest's watchdog is to be looked at again, if it is on.
fn check_watchdog(host: &impl Host, slot: &'static GuestSlot, life: &mut Lifecycle) -> Option<u64> {
    if life.paused {
        // If that lasts, the guest is forgiven.
        return Some(timer::now() + timer::ticks(PAUSED_POLL_US));
    }
    match slot.guest.poll_watchdog(host) {
        WatchdogStatus::Off => None,
        WatchdogStatus::Until(due) => Some(due),
        WatchdogStatus::Over => {
            lifecycle::end_running(host, slot, life, Stop::Watchdog);
            None
        }
    }
}

/// Announces a guest if that is due; when next.
fn announce_when_due(
    host: &impl Host,
    slot: &'static GuestSlot,
    mut life: MutexGuard<'_, Lifecycle>,
) -> Option<u64> {
    let next = life.announcing.due()?;
    if next > timer::now() {
        return Some(next);
    }
    life.announcing.advance();
    let (speaks, next) = (life.is_active(), life.announcing.due());
    drop(life);
    if speaks {
        announce(host, slot);
    }
    next
}

/// Goes on with taking a guest apart, by as much as can be done at once.
fn tear_down(id: usize, leaving: Teardown) -> Result<Teardown, Gone> {
    match leaving {
        Teardown::Draining => {
            let slot = find(id).expect("it is withdrawn only now");
            if slot.guest.in_flight() > 0 {
                return Ok(Teardown::Draining);
            }
            slot.resources.detach();
            console::remove_guest(id);
            let withdrawn = slots::withdraw(id);
            percore::reschedule_all();
            Ok(Teardown::Withdrawn(withdrawn.expect("it was found")))
        }
        Teardown::Withdrawn(withdrawn) => match withdrawn.take(&LAPS) {
            Ok(slot) => Ok(Teardown::Releasing(dissolve(slot))),
            Err(withdrawn) => Ok(Teardown::Withdrawn(withdrawn)),
        },
        Teardown::Releasing(mut holdings) => {
            if holdings.give_back() {
                Err(Gone)
            } else {
                Ok(Teardown::Releasing(holdings))
            }
        }
    }
}

/// Nobody else has the guest: nothing of it stays but what it had of the board.
fn dissolve(slot: Box<GuestSlot>) -> Resources {
    let stage2 = slot.stage2.into_inner().into_stage2();
    stage2.destroy(&mut RetiredTlb(slot.guest.vttbr()));
    slot.resources
}
