//! Free functions over the board's run queue.
#![allow(dead_code, unused_imports)]

use el2_hyp::sched::{Cap, EntityId, Weight};
pub use kernel::limits::MAX_BOARD_GUESTS;
pub use kernel::run_queue::{entity, guest_and_vcpu};

use crate::guests::GUESTS;

pub fn initialise() {
    GUESTS.run_queue().start()
}
pub fn set_weight(guest: usize, weight: Weight) {
    GUESTS.run_queue().set_weight(guest, weight)
}
pub fn set_cap(guest: usize, cap: Option<Cap>) {
    GUESTS.run_queue().set_cap(guest, cap)
}
pub fn next_due(core: u8) -> u64 {
    GUESTS.run_queue().next_due(core).0
}
pub fn is_shared() -> bool {
    GUESTS.run_queue().is_shared()
}
pub fn should_leave(core: u8, may_hold_lock: bool) -> bool {
    GUESTS.run_queue().should_leave(core, may_hold_lock)
}
pub fn wake(entity: EntityId) {
    GUESTS.run_queue().wake(entity)
}
pub fn turn_on(entity: EntityId) {
    GUESTS.run_queue().turn_on(entity)
}
pub fn pick(core: u8) -> Option<EntityId> {
    GUESTS.run_queue().pick(core)
}
pub fn throttle(guest: usize, vcpus: usize, percent: Option<u8>) {
    GUESTS.run_queue().throttle(guest, vcpus, percent)
}
