//! Announcements of work. Each races with a pass of the housekeeping core, which must find it or make another pass.

use std::rc::Rc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};

use loom::sync::Mutex;
use loom::sync::atomic::AtomicBool;

use super::race;
use crate::shipped::cores::{self, HOUSEKEEPER, HOUSEKEEPING_CORE};
use crate::shipped::guests::DeviceAddress;
use crate::shipped::plugs::Plugs;
use crate::shipped::time::{AT_ONCE, Ticks};
use crate::shipped::wakeup::{Deadline, Mailbox, WorkSet};

/// Returns the result of the last pass before the housekeeping core sleeps.
fn last_pass<S: 'static, R>(shared: &Rc<S>, producer: fn(&S), pass: impl Fn(&S) -> R) -> R {
    cores::reschedule(HOUSEKEEPING_CORE);
    let ((), result) = race(shared, producer, |shared| {
        HOUSEKEEPER.clear_reschedule();
        pass(shared)
    });
    match HOUSEKEEPER.needs_reschedule.load(Relaxed) {
        true => pass(shared),
        false => result,
    }
}

fn work_is_taken(earlier: u64, take: fn(&WorkSet) -> bool) {
    let shared = Rc::new((WorkSet::new(), AtomicBool::new(false)));
    shared.0.add(earlier);
    let is_served = std::cell::Cell::new(false);
    last_pass(
        &shared,
        |(set, has_work)| {
            has_work.store(true, Relaxed);
            if set.add(1) == 0 {
                cores::reschedule(HOUSEKEEPING_CORE);
            }
        },
        |(set, has_work)| {
            if set.peek() != 0 && take(set) {
                is_served.set(has_work.load(Relaxed));
            }
        },
    );
    assert!(is_served.get());
}

pub fn the_first_work_in_a_set_is_served() {
    work_is_taken(0, |set| set.take_all() != 0);
}

pub fn further_work_in_a_set_is_served() {
    work_is_taken(1, |set| set.take(1));
}

fn deadline(due: Ticks) -> Deadline {
    let deadline = Deadline::never();
    deadline.batch(|| deadline.reset(due));
    deadline
}

/// See `StreamTasks::wake_due`, which any core runs.
pub fn a_deadline_that_is_being_recomputed_reaches_the_timer() {
    let timer = last_pass(
        &Rc::new(deadline(Ticks(5))),
        |deadline| {
            deadline.reset(Ticks::NEVER);
            deadline.bring_forward(Ticks(7));
        },
        Deadline::get,
    );
    assert!(timer <= Ticks(7));
}

/// The lock stands for a parked task.
pub fn recomputing_a_deadline_keeps_a_new_one() {
    let timer = last_pass(
        &Rc::new((deadline(Ticks(5)), Mutex::new(Ticks::NEVER))),
        |(deadline, parked)| {
            *parked.lock().unwrap() = Ticks(7);
            deadline.bring_forward(Ticks(7));
        },
        |(deadline, parked)| {
            if deadline.get() == Ticks(5) {
                deadline.reset(Ticks::NEVER);
                deadline.bring_forward(*parked.lock().unwrap());
            }
            deadline.get()
        },
    );
    assert_eq!(timer, Ticks(7));
}

pub fn a_deadline_that_expires_during_a_batch_is_seen() {
    let timer = last_pass(
        &Rc::new(deadline(Ticks::NEVER)),
        Deadline::expire,
        |deadline| {
            deadline.batch(|| {});
            deadline.get()
        },
    );
    assert_eq!(timer, AT_ONCE);
}

pub fn a_mailbox_is_emptied() {
    let mailbox = Rc::new(Mailbox::<u8, 2>::new());
    mailbox.push(1);
    let taken = std::cell::RefCell::new(Vec::new());
    last_pass(
        &mailbox,
        |mailbox| assert!(mailbox.push(2)),
        |mailbox| {
            taken
                .borrow_mut()
                .extend(std::iter::from_fn(|| mailbox.pop()))
        },
    );
    assert!(taken.take() == [1, 2] && mailbox.is_empty());
}

/// The flag stands for `Guest::stalled`: see `Guest::serve_block` and `Guest::resume_disks`.
pub fn a_plugged_device_is_resumed_or_has_a_deadline() {
    const DEVICES: [DeviceAddress; 2] = [
        DeviceAddress {
            guest: 0,
            device: 0,
        },
        DeviceAddress {
            guest: 0,
            device: 1,
        },
    ];
    let plugs = Plugs::new();
    for device in DEVICES {
        let mut plug = plugs.of(device, 1);
        (0..u8::MAX).for_each(|_| plug.note(Some(1)));
    }
    assert!(plugs.of(DEVICES[0], 1).holds());
    let shared = Rc::new((plugs, AtomicBool::new(false)));
    let timer = last_pass(
        &shared,
        |(plugs, is_stalled)| {
            if plugs.of(DEVICES[1], 1).holds() {
                is_stalled.swap(true, AcqRel);
                if !plugs.of(DEVICES[1], 1).holds() {
                    is_stalled.swap(false, AcqRel);
                }
            }
        },
        |(plugs, is_stalled)| {
            if plugs.release_if_due() {
                is_stalled.swap(false, AcqRel);
            }
            plugs.next_due()
        },
    );
    assert!(!shared.1.load(Relaxed) || timer != Ticks::NEVER);
}
