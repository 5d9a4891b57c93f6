//! What every core does for ever: take the vCPU that is due, run it until it leaves, and see why it left.

use core::sync::atomic::{AtomicBool, Ordering};

use el2_hyp::arch::timer;
use el2_hyp::host::Host;
use el2_hyp::meter::Meter;
use el2_hyp::sched::EntityId;

use crate::host::CoreHost;
use crate::work::{self, Work};
use crate::{guests, info, operator, run_queue};

/// A core that has long work, and has a vCPU to run as well, does both in turns of this, in microseconds.
const TURN_US: u64 = 250;

/// Runs this core.
pub fn run(host: &CoreHost) -> ! {
    let own = host.per_core();
    let turn = timer::ticks(TURN_US);
    let mut begun: Option<Work> = None;
    loop {
        // SAFETY: the core is here with nothing in hand but what it puts into memory.
        unsafe { host.report_quiescent() };
        if host.takes_console() {
            operator::serve(host);
        }
        own.reschedule.store(false, Ordering::SeqCst);
        host.do_housekeeping();
        if begun.is_none() && !host.is_vcpu_turn() {
            own.work_at.store(u64::MAX, Ordering::Relaxed);
            // Seldom is there any, and what may be some is long to move.
            if work::is_waiting() {
                begun = work::next();
            }
        }
        if begun.is_some()
            && let Some(work) = begun.take()
        {
            let since = timer::now();
            begun = poll(host, work, since + turn);
            // A vCPU's turn is as long: steps may be longer than a turn. Also when that was all, for what comes next.
            let now = timer::now();
            own.work_at
                .store(now + turn.max(now - since), Ordering::Relaxed);
        }
        match run_queue::pick(host.core()) {
            Some(entity) => run_entity(host, entity),
            // Nobody else wants the core.
            None if begun.is_some() || work::is_waiting() => {
                own.work_at.store(u64::MAX, Ordering::Relaxed);
                // What waits may be put off each time, and would have the core deaf until it is not.
                host.poll_interrupts();
            }
            None => idle(host),
        }
    }
}

/// Goes on with long work until `end`, by the counter, or until the core is asked to look at something. None when there
/// is no more to do for now.
fn poll(host: &CoreHost, mut work: Work, end: u64) -> Option<Work> {
    loop {
        work = work.poll(host)?;
        host.poll_interrupts();
        if host.is_asked() || timer::now() >= end {
            return Some(work);
        }
    }
}

static ENTERED: AtomicBool = AtomicBool::new(false);

/// Tells once how long it took from the image's first instruction to the first guest's.
fn note_first_entry() {
    if !ENTERED.load(Ordering::Relaxed) && !ENTERED.swap(true, Ordering::Relaxed) {
        let microseconds = timer::microseconds(timer::now() - crate::started_at());
        info!("first guest entered {microseconds} us after the image");
    }
}

fn run_entity(host: &CoreHost, entity: EntityId) {
    let (guest, vcpu) = run_queue::guest_and_vcpu(entity);
    let slot = guests::find(guest).expect("only vCPUs of guests are in the queue");
    let own = host.per_core();
    own.set_current(Some(entity));
    host.track_timer_of(Some(&slot.guest));
    own.shared.store(host.wants_sharing(), Ordering::Relaxed);
    host.rearm();
    note_first_entry();
    let leave = slot.guest.run(host, vcpu);
    host.track_timer_of(None);
    own.set_current(None);
    guests::GUESTS.requeue(slot, vcpu, leave);
}

/// Waits for an interrupt and takes what has come.
fn idle(host: &CoreHost) {
    host.rearm();
    host.per_core().wait_for_interrupt(&Meter::new());
    host.take_interrupt();
}
