//! A guest that runs and gives no sign of life is named: its kernel may have died before it could speak, or speak to a
//! console that it does not have.
//!
//! A sign is a byte on its console, or a virtio driver that is up, without which no frame and no block passes.

use el2_hyp::arch::timer;

use super::slots::GuestSlot;
use crate::{console, info};

/// So long may a guest run without a sign, seconds.
const TIMEOUT_S: u64 = 30;

/// A guest from its start to its first sign.
#[derive(Clone, Copy)]
pub struct Listening {
    /// Since when it has run, by the counter.
    since: u64,
    /// What it had said before: in a former life, at this place.
    said: u64,
    is_told: bool,
}

impl Listening {
    /// To the guest at a place, which starts.
    pub fn to(id: usize) -> Self {
        Self {
            since: timer::now(),
            said: console::output_position(id),
            is_told: false,
        }
    }

    /// To one that goes on here: what it said elsewhere counts.
    pub fn to_one_that_came() -> Self {
        Self {
            since: timer::now(),
            said: 0,
            is_told: false,
        }
    }

    /// It goes on after it was kept from running, and has all of its time again.
    pub fn begin_again(&mut self) {
        self.since = timer::now();
    }

    fn has_sign(&self, slot: &GuestSlot) -> bool {
        console::output_position(slot.guest.id) > self.said || slot.guest.has_driver()
    }
}

/// Listens to a guest that runs; when next.
pub fn listen(slot: &GuestSlot, to: &mut Option<Listening>) -> Option<u64> {
    let listening = to.as_mut()?;
    if listening.has_sign(slot) {
        *to = None;
        return None;
    }
    let due = listening.since + TIMEOUT_S * timer::frequency();
    if timer::now() < due {
        return Some(due);
    }
    if !listening.is_told {
        listening.is_told = true;
        info!(
            "guest {} has run for {TIMEOUT_S} s without a sign of life: nothing on its console, no virtio driver, no frame",
            slot.guest.name
        );
    }
    None
}

/// For how many seconds a guest has run without a sign, if that is too long.
pub fn silent_for(slot: &GuestSlot, to: &mut Option<Listening>) -> Option<u32> {
    let listening = (*to)?;
    if listening.has_sign(slot) {
        *to = None;
        return None;
    }
    let seconds = timer::now().saturating_sub(listening.since) / timer::frequency();
    (seconds >= TIMEOUT_S).then_some(seconds as u32)
}
