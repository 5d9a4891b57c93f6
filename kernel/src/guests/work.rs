//! A guest is put into memory. Any core does it, in steps, between which it does what else it has to.

use el2_hyp::host::Host;

use super::life;
use super::places::Slot;
use crate::place::{PlaceError, Placed, Plan};

/// A guest that a core is about to put into memory. While it does, the guest stays.
pub struct Placing {
    slot: &'static Slot,
    /// None before the guest is as new.
    plan: Option<Plan>,
}

/// The next guest that waits for a core, for this core.
pub fn next_to_place() -> Option<Placing> {
    let slot = life::next_waiting()?;
    Some(Placing { slot, plan: None })
}

impl Placing {
    /// Goes on by a step. None when there is no more to do.
    pub fn poll(mut self, host: &impl Host) -> Option<Self> {
        if life::is_abandoned(self.slot) {
            return None;
        }
        match self.step() {
            Ok(None) => return Some(self),
            Ok(Some(placed)) => life::placed(host, self.slot, &placed),
            Err(why) => life::placing_failed(self.slot, why),
        }
        None
    }

    fn step(&mut self) -> Result<Option<Placed>, PlaceError> {
        let guest = &self.slot.guest;
        if let Some(plan) = &mut self.plan {
            return plan.step(guest, &self.slot.source);
        }
        // The board's disk may still write to the memory of a guest that has stopped: nothing else is done with it until that is over.
        if guest.in_flight() > 0 {
            crate::smp::relax();
        } else {
            guest.reset_devices();
            self.plan = Some(Plan::new(guest, &self.slot.source)?);
        }
        Ok(None)
    }
}
