//! One small program for each hand-over. Two threads call the shipped code as two cores do.
//!
//! Each model first uses every atomic that both will use (see [`crate::atomic`]).

mod switch;
mod wakeups;

use std::cell::RefCell;
use std::iter;
use std::rc::Rc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};

use loom::cell::Cell;
use loom::sync::Mutex;
use loom::sync::atomic::{AtomicBool, fence};

use self::switch::*;
use self::wakeups::*;
use super::addr::{BLOCK_2M, Ipa, PAGE_SIZE, Pa};
use super::attention::Attention;
use super::blocks::Blocks;
use super::core_state::CoreState;
use super::device::virtio::chain::Chain;
use super::device::virtio::feature::EVENT_IDX;
use super::device::virtio::queue::{Layout, Queue};
use super::device::virtio::signals::Signals;
use super::dirty::DirtyLog;
use super::gate::{Authority, Gate, Ticks};
use super::memory::GuestMemory;
use super::poll_requests::PollRequests;
use super::published::{Laps, Published};

pub struct Model {
    pub name: &'static str,
    pub run: fn(),
    /// How many of the shipped orderings it cannot do without.
    pub needed: usize,
}

macro_rules! models {
    ($($run:ident $needed:literal,)*) => {
        &[$(Model { name: stringify!($run), run: $run, needed: $needed }),*]
    };
}

pub const MODELS: &[Model] = models![
    a_guest_is_freed_only_after_its_last_use 5,
    a_vcpu_that_is_being_loaded_sees_a_request_or_is_kicked 4,
    a_vcpu_that_is_being_parked_is_woken 4,
    a_reschedule_request_is_served_or_stays 2,
    // It could only fail if stores were reordered with each other, which loom does not try.
    a_poll_request_is_served_or_stays_due 0,
    a_device_interrupt_shows_its_cause_and_keeps_the_line_up 1,
    a_harvested_page_has_its_write_or_stays_dirty 2,
    a_write_at_the_start_of_logging_is_copied_or_logged 3,
    a_page_is_cleared_once_and_before_its_use 4,
    a_permit_never_mixes_two_epochs 4,
    an_available_buffer_is_seen_or_notified 2,
    a_used_buffer_is_seen_or_interrupts 2,
    the_first_work_in_a_set_is_served 4,
    further_work_in_a_set_is_served 2,
    a_deadline_that_is_being_recomputed_reaches_the_timer 0,
    recomputing_a_deadline_keeps_a_new_one 0,
    a_deadline_that_expires_during_a_batch_is_seen 3,
    a_mailbox_is_emptied 0,
    a_plugged_device_is_resumed_or_has_a_deadline 0,
    // Each entry of these tables is one word, so they have no orderings.
    a_nic_is_found_while_others_come_and_go 0,
    a_station_behind_a_nic_is_found_while_others_come_and_go 0,
    a_remote_station_is_known_while_others_come_and_go 0,
];

/// Runs two functions at the same time, and returns their results.
fn race<S: 'static, A: 'static, B>(
    shared: &Rc<S>,
    one: impl FnOnce(&S) -> A + 'static,
    other: impl FnOnce(&S) -> B,
) -> (A, B) {
    let for_thread = shared.clone();
    let thread = loom::thread::spawn(move || one(&for_thread));
    let second = other(shared);
    (thread.join().unwrap(), second)
}

/// Plain memory. Loom fails a model in which a write to it races with another access.
struct Plain(Cell<u32>);

// SAFETY: loom checks the accesses, and all its threads run on one thread of the system.
unsafe impl Sync for Plain {}

fn a_guest_is_freed_only_after_its_last_use() {
    let shared = Rc::new((Published::<Plain>::nothing(), Laps::<1>::new()));
    let _ = (shared.0.find(), shared.1.begin_round(1));
    race(
        &shared,
        |(slot, laps)| {
            for _ in 0..2 {
                if let Some(guest) = slot.find() {
                    guest.0.get();
                }
                // SAFETY: the guest is no longer used.
                unsafe { laps.pass(0) };
            }
        },
        |(slot, laps)| {
            slot.publish(Box::new(Plain(Cell::new(1))));
            // A write stands for freeing it, which a control would not survive.
            let guest = Box::leak(slot.withdraw(laps, 1)?.take(laps).ok()?);
            guest.0.set(0);
            Some(())
        },
    );
}

fn attention(loaded_on: Option<u8>) -> Attention {
    let attention = Attention::new();
    attention.set_loaded_on(loaded_on);
    attention.is_requested();
    attention
}

fn a_vcpu_that_is_being_loaded_sees_a_request_or_is_kicked() {
    let (to_kick, seen) = race(
        &Rc::new((attention(None), AtomicBool::new(false))),
        |(attention, pending)| {
            pending.store(true, Relaxed);
            attention.request()
        },
        |(attention, pending)| {
            attention.set_loaded_on(Some(1));
            attention.take().then(|| pending.load(Relaxed))
        },
    );
    assert!(seen.unwrap_or(to_kick == Some(1)));
}

/// The lock stands for the run queue: see `RunQueue::park` and `Guest::notify_vcpus`.
fn a_vcpu_that_is_being_parked_is_woken() {
    let shared = Rc::new((attention(Some(1)), Mutex::new(false)));
    race(
        &shared,
        |(attention, is_parked)| {
            // A kick would come too late.
            if attention.request().is_none() {
                *is_parked.lock().unwrap() = false;
            }
        },
        |(attention, is_parked)| {
            attention.set_loaded_on(None);
            let mut is_parked = is_parked.lock().unwrap();
            *is_parked = !attention.is_requested();
        },
    );
    let is_parked = *shared.1.lock().unwrap();
    assert!(!is_parked);
}

/// Most parts read their deadline with a relaxed load, and rely on this.
fn a_reschedule_request_is_served_or_stays() {
    let shared = Rc::new((CoreState::new(), AtomicBool::new(false)));
    shared.0.request_reschedule();
    let (_, is_served) = race(
        &shared,
        |(core, is_due)| {
            is_due.store(true, Relaxed);
            core.request_reschedule();
        },
        |(core, is_due)| {
            core.clear_reschedule();
            is_due.load(Relaxed)
        },
    );
    assert!(is_served || shared.0.needs_reschedule.load(Relaxed));
}

fn a_poll_request_is_served_or_stays_due() {
    let requests = Rc::new(PollRequests::new());
    requests.add(0, Ticks(5));
    let (_, taken) = race(&requests, |it| it.add(1, Ticks(7)), PollRequests::take);
    assert!(taken == 0b11 || requests.next_due() <= Ticks(7) && requests.take() == 0b10);
}

/// The lock stands for the interrupt controller, and holds the level of the line.
fn a_device_interrupt_shows_its_cause_and_keeps_the_line_up() {
    fn update_line(signals: &Signals, line: &Mutex<bool>) {
        if signals.has_line_change() {
            let mut line = line.lock().unwrap();
            *line = iter::from_fn(|| signals.take_line_change())
                .last()
                .unwrap_or(*line);
        }
    }
    let shared = Rc::new((Signals::new(), Mutex::new(false), AtomicBool::new(false)));
    shared.0.used();
    update_line(&shared.0, &shared.1);
    let (_, is_seen) = race(
        &shared,
        |(signals, line, is_used)| {
            is_used.store(true, Relaxed);
            signals.used();
            update_line(signals, line);
        },
        |(signals, line, is_used)| {
            signals.acknowledge(signals.causes());
            let is_seen = is_used.load(Relaxed);
            update_line(signals, line);
            is_seen
        },
    );
    let line = *shared.1.lock().unwrap();
    assert_eq!(line, shared.0.line());
    assert!(is_seen || line);
}

fn dirty_log() -> DirtyLog {
    let log = DirtyLog::new(PAGE_SIZE);
    log.clear();
    log.set_on(false);
    log
}

fn a_harvested_page_has_its_write_or_stays_dirty() {
    let shared = Rc::new((dirty_log(), AtomicBool::new(false)));
    shared.0.set_page(0);
    let (_, is_copied) = race(
        &shared,
        |(log, page)| {
            page.store(true, Relaxed);
            log.note(0, 1);
        },
        |(log, page)| log.take_word(0) == 1 && page.load(Relaxed),
    );
    assert!(is_copied || shared.0.is_set(0));
}

/// See `DirtyLog::set_on`.
fn a_write_at_the_start_of_logging_is_copied_or_logged() {
    let shared = Rc::new((dirty_log(), Laps::<1>::new(), AtomicBool::new(false)));
    shared.1.begin_round(1);
    let (_, is_copied) = race(
        &shared,
        |(log, laps, page)| {
            // SAFETY: nothing is published.
            let pass = || unsafe { laps.pass(0) };
            pass();
            page.store(true, Relaxed);
            if log.is_on() {
                log.note(0, 1);
            }
            pass();
        },
        |(log, laps, page)| {
            log.set_on(true);
            laps.begin_round(1)
                .is_over(laps)
                .then(|| page.load(Relaxed))
        },
    );
    assert!(is_copied != Some(false) || shared.0.is_set(0));
}

fn a_page_is_cleared_once_and_before_its_use() {
    thread_local! {
        /// The page, which counts how often it was cleared.
        static PAGE: RefCell<Option<Rc<Cell<u32>>>> = const { RefCell::new(None) };
    }
    fn page() -> Rc<Cell<u32>> {
        PAGE.with_borrow(|page| page.clone().unwrap())
    }
    fn touch(blocks: &Blocks) -> u32 {
        blocks.touch(0, 1);
        page().get()
    }
    PAGE.set(Some(Rc::new(Cell::new(0))));
    let blocks = Blocks::untouched(&[Pa(BLOCK_2M)], |_, _| page().set(page().get() + 1));
    blocks.find(0);
    assert_eq!(race(&Rc::new(blocks), touch, touch), (1, 1));
}

fn a_permit_never_mixes_two_epochs() {
    let gate = Gate::shut();
    gate.open(&Authority::new(), Ticks(10), 1);
    let (_, permit) = race(
        &Rc::new(gate),
        |gate| gate.open(&Authority::new(), Ticks(20), 2),
        Gate::permit,
    );
    let covered = [5, 15].map(|now| permit.covers(Ticks(now)));
    assert!(matches!(
        (covered, permit.epoch()),
        ([false, false], _) | ([true, false], 1) | ([true, true], 2)
    ));
}

// A queue of one descriptor, which lies at address 0.
const DESCRIPTOR_LENGTH: Ipa = Ipa(8);
const AVAILABLE: Ipa = Ipa(16);
const AVAILABLE_INDEX: Ipa = Ipa(18);
const USED_EVENT: Ipa = Ipa(22);
const USED: Ipa = Ipa(32);
const USED_INDEX: Ipa = Ipa(34);
const USED_LENGTH: Ipa = Ipa(40);
const AVAILABLE_EVENT: Ipa = Ipa(44);

/// A queue of which neither side has asked to hear of the first buffer.
fn virtqueue() -> (Rc<GuestMemory>, Queue, Box<Chain>) {
    let (memory, mut queue) = (GuestMemory::zeroed(), Queue::new());
    queue.start(Layout::new(1, Ipa(0), AVAILABLE, USED).unwrap(), EVENT_IDX);
    for event in [USED_EVENT, AVAILABLE_EVENT] {
        memory.word(event).store(u16::MAX, Relaxed);
    }
    (Rc::new(memory), queue, Box::default())
}

/// The driver's side: returns true if it has to notify.
fn offer(memory: &GuestMemory) -> bool {
    memory.word(DESCRIPTOR_LENGTH).store(2, Relaxed);
    memory.word(AVAILABLE_INDEX).store(1, Release);
    fence(SeqCst);
    memory.word(AVAILABLE_EVENT).load(Relaxed) == 0
}

fn an_available_buffer_is_seen_or_notified() {
    let (memory, mut queue, mut chain) = virtqueue();
    let (is_notified, is_seen) = race(&memory, offer, |memory| {
        queue.enable_notifications(memory) == Ok(true) && queue.pop(memory, &mut chain) == Ok(true)
    });
    assert!(if is_seen {
        chain.readable_bytes() == 2
    } else {
        is_notified
    });
}

fn a_used_buffer_is_seen_or_interrupts() {
    let (memory, mut queue, mut chain) = virtqueue();
    offer(&memory);
    assert_eq!(queue.pop(&memory, &mut chain), Ok(true));
    let (length, interrupts) = race(
        &memory,
        |memory| {
            memory.word(USED_EVENT).store(0, Relaxed);
            fence(SeqCst);
            let is_used = memory.word(USED_INDEX).load(Acquire) == 1;
            is_used.then(|| memory.word(USED_LENGTH).load(Relaxed))
        },
        |memory| {
            queue.push(memory, chain.head(), 2).unwrap();
            queue.should_interrupt(memory).unwrap()
        },
    );
    assert!(length.map_or(interrupts, |length| length == 2));
}
