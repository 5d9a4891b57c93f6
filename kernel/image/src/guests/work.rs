//! A guest is put into memory. Any core does it, in steps, between which it does what else it has to.

use el2_hyp::host::Host;

use super::lifecycle;
use super::slots::GuestSlot;
use crate::loader::{EntryPoint, LoadError, Loader};

/// A guest that a core is about to put into memory. While it does, the guest stays.
pub struct LoadJob {
    slot: &'static GuestSlot,
    /// None before the guest is as new.
    plan: Option<Loader>,
}

/// The next guest that waits for a core, for this core.
pub fn next_to_load() -> Option<LoadJob> {
    let slot = lifecycle::next_waiting()?;
    Some(LoadJob { slot, plan: None })
}

impl LoadJob {
    /// Goes on by a step. None when there is no more to do.
    pub fn poll(mut self, host: &impl Host) -> Option<Self> {
        if lifecycle::is_abandoned(self.slot) {
            return None;
        }
        match self.step() {
            Ok(None) => return Some(self),
            Ok(Some(placed)) => lifecycle::placed(host, self.slot, &placed),
            Err(why) => lifecycle::placing_failed(self.slot, why),
        }
        None
    }

    fn step(&mut self) -> Result<Option<EntryPoint>, LoadError> {
        let guest = &self.slot.guest;
        if let Some(plan) = &mut self.plan {
            return plan.step(guest, &self.slot.source);
        }
        // The board's disk may still write to the memory of a guest that has stopped: nothing else is done with it
        // until that is over.
        if guest.in_flight() > 0 {
            crate::smp::relax();
        } else {
            guest.reset_devices();
            self.plan = Some(Loader::new(guest, &self.slot.source)?);
        }
        Ok(None)
    }
}
