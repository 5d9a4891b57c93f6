//! What a protected guest sends waits until its [gate](el2_hyp::gate) clears it, and frames for it wait while it stands
//! still for a checkpoint.
//!
//! Frames wait here. Bytes for the console wait in its record, and writes to volumes among their requests.
//!
//! **Locks.** A guest's device or UART, then its outbound frames, then one guest's inbound frames or the console, then
//! what the switch's ports take.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use el2_hyp::arch::timer::{self, ticks};
use el2_hyp::frame::Frame;
use el2_hyp::frame::waiting::FrameQueue;
use el2_hyp::guest::Stop;
use el2_hyp::host::{Host, Network as _};
use el2_hyp::lock::Mutex;
use el2_hyp::switch::{Delivery, Forwarded, Loss, PortId};

use crate::guests::{self, GuestSlot};
use crate::memory::Owned;
use crate::migration::inbox;
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::{console, net, replication};
use kernel::net::FrameBatch;

/// Frames that go on in one step.
const BATCH: usize = 64;
/// When a frame is tried again that found no room, microseconds.
pub(super) const RETRY_US: u64 = 200;
/// How long a burst of frames waits for the buffers of a guest's card, and how much longer for each frame that has
/// gone, microseconds. Then it is lost as any frame would be.
const BUFFERS_US: (u64, u64) = (10_000, 50);

/// What frames of one direction wait in: 1 MiB.
type Room = Owned<256>;

/// Frames of one direction.
struct Queue {
    frames: FrameQueue<Room>,
    /// Until when the burst that is leaving waits for buffers, by the counter.
    patient_until: Option<u64>,
    /// Outbound: a card waits for room. Inbound: the guest stands still.
    is_stalled: bool,
    /// It takes no more, so that it comes to an end.
    is_closed: bool,
}

struct Traffic {
    outbound: Mutex<Option<Queue>>,
    inbound: Mutex<Option<Queue>>,
    /// Frames for the guest go behind the inbound ones. It changes under their lock.
    diverts: AtomicBool,
    /// Since when output waits for a checkpoint that has not been taken, by the counter; zero if none does.
    waits_since: AtomicU64,
}

static TRAFFIC: [Traffic; MAX_BOARD_GUESTS] = [const {
    Traffic {
        outbound: Mutex::new(None),
        inbound: Mutex::new(None),
        diverts: AtomicBool::new(false),
        waits_since: AtomicU64::new(0),
    }
}; MAX_BOARD_GUESTS];

/// What a guest's frames wait in.
pub(super) struct Memory([Room; 2]);

impl Memory {
    pub fn new() -> Option<Self> {
        Some(Self([Room::new()?, Room::new()?]))
    }
}

/// The guest of a place is protected from now on.
pub(super) fn begin(place: usize, memory: Memory) {
    let [outbound, inbound] = memory.0.map(|room| Queue {
        frames: FrameQueue::new(room),
        patient_until: None,
        is_stalled: false,
        is_closed: false,
    });
    *TRAFFIC[place].outbound.lock() = Some(outbound);
    *TRAFFIC[place].inbound.lock() = Some(inbound);
    take_waiting(place);
}

/// Output of a guest waits for the next checkpoint.
pub fn note_waiting(place: usize) {
    let since = &TRAFFIC[place].waits_since;
    if since.load(Ordering::SeqCst) == 0 {
        since.store(timer::now(), Ordering::SeqCst);
        inbox::wake(place);
    }
}

/// Whether some does.
pub(super) fn is_waiting(place: usize) -> bool {
    TRAFFIC[place].waits_since.load(Ordering::SeqCst) != 0
}

/// That checkpoint is being taken: since when output has waited for it, by the counter.
pub(super) fn take_waiting(place: usize) -> Option<u64> {
    Some(TRAFFIC[place].waits_since.swap(0, Ordering::SeqCst)).filter(|since| *since != 0)
}

/// A frame of a guest whose gate has not cleared it.
#[cold]
pub fn send(place: usize, from: PortId, frame: &Frame, view: &impl FrameBatch) -> Forwarded {
    let (mut outbound, gate) = (TRAFFIC[place].outbound.lock(), guests::gate(place));
    if let Some(cleared) = gate.clear() {
        return view.forward_buffered(from, frame, &cleared);
    }
    let Some(queue) = outbound.as_mut() else {
        // The guest is gone.
        return Forwarded::Done;
    };
    if queue.is_closed || !queue.frames.put(from, gate.awaited(), frame) {
        queue.is_stalled = true;
        return Forwarded::Wait;
    }
    note_waiting(place);
    Forwarded::Done
}

/// A byte for the console, of a guest whose gate has not cleared it.
#[cold]
pub fn hold_console_byte(place: usize, byte: u8) {
    let _outbound = TRAFFIC[place].outbound.lock();
    console::CONSOLE.withhold(place, byte);
    match guests::gate(place).clear() {
        Some(cleared) => console::CONSOLE.release(place, u64::MAX, &cleared),
        None => note_waiting(place),
    }
}

/// Whether frames for a guest are to be given to [`receive`].
#[inline]
pub fn diverts(place: usize) -> bool {
    TRAFFIC[place].diverts.load(Ordering::Acquire)
}

/// A frame for the port of a guest that may stand still.
#[cold]
pub fn receive(place: usize, to: PortId, frame: &Frame, view: &impl FrameBatch) -> Delivery {
    let mut inbound = TRAFFIC[place].inbound.lock();
    let queue = inbound
        .as_mut()
        .filter(|it| diverts(place) && !it.is_closed);
    match queue.map(|queue| queue.frames.put(to, 0, frame)) {
        Some(true) => Delivery::Done,
        Some(false) => Delivery::Lost(Loss::NoBuffers),
        None => view.deliver_buffered(to, frame),
    }
}

/// The guest is about to stand still.
pub(super) fn divert(place: usize) {
    if let Some(queue) = TRAFFIC[place].inbound.lock().as_mut() {
        queue.is_stalled = true;
        TRAFFIC[place].diverts.store(true, Ordering::Release);
    }
}

/// It goes on: what has come for it [flows](flow).
pub(super) fn deliver(place: usize) {
    if let Some(queue) = TRAFFIC[place].inbound.lock().as_mut() {
        (queue.is_stalled, queue.patient_until) = (false, None);
    }
}

/// A checkpoint is safe, by which the guest had `said` so many bytes: what waited for it leaves, frames as they [flow].
pub(super) fn clear(host: &impl Host, slot: &GuestSlot, checkpoint: u64, said: u64) {
    let gate = guests::gate(slot.guest.id);
    gate.note_acknowledged(checkpoint);
    if let Some(cleared) = gate.clear_before(checkpoint) {
        console::CONSOLE.release(slot.guest.id, said, &cleared);
    }
    slot.guest.resume_consoles(host);
    if !slot.guest.has_all_in_record() {
        replication::request_poll();
    }
}

impl Queue {
    /// Gives a batch of frames to `pass`, with their ports and numbers, and whether to wait for buffers. It says none
    /// of a frame whose turn has not come. When there is more to do, by the counter.
    fn flow(
        &mut self,
        pass: &mut dyn FnMut(PortId, u64, &Frame, bool) -> Option<Forwarded>,
    ) -> u64 {
        for _ in 0..BATCH {
            let is_patient = self.patient_until.is_none_or(|until| timer::now() < until);
            let passed = self
                .frames
                .first()
                .and_then(|it| match Frame::read_finished(it.bytes) {
                    Ok(frame) => pass(it.port, it.number, &frame, is_patient),
                    Err(_) => Some(Forwarded::Done),
                });
            match passed {
                Some(Forwarded::Done) => {
                    self.frames.drop_first();
                    if let Some(until) = self.patient_until.as_mut().filter(|_| is_patient) {
                        *until += ticks(BUFFERS_US.1);
                    }
                }
                Some(Forwarded::Wait) => {
                    self.patient_until
                        .get_or_insert(timer::now() + ticks(BUFFERS_US.0));
                    return timer::now() + ticks(RETRY_US);
                }
                None => {
                    self.patient_until = None;
                    return u64::MAX;
                }
            }
        }
        0
    }
}

/// Lets a batch of the frames go on that may, in each direction. When there is more to do, by the counter.
pub(super) fn flow(host: &impl Host, slot: &GuestSlot) -> u64 {
    let Some(network) = net::network() else {
        return u64::MAX;
    };
    let (traffic, gate) = (&TRAFFIC[slot.guest.id], guests::gate(slot.guest.id));
    let (here, _) = (crate::host::CoreHost::current(), host);
    let view = network.batch(&here);
    let (mut due, mut has_room) = (u64::MAX, false);
    if let Some(queue) = traffic.outbound.lock().as_mut() {
        due = queue.flow(&mut |from, checkpoint, frame, is_patient| {
            let cleared = gate.clear_before(checkpoint)?;
            if is_patient && view.port_of(frame).is_some_and(|to| view.is_full(to)) {
                return Some(Forwarded::Wait);
            }
            has_room = true;
            Some(view.forward_buffered(from, frame, &cleared))
        });
        has_room = has_room && core::mem::take(&mut queue.is_stalled);
    }
    if let Some(queue) = traffic.inbound.lock().as_mut().filter(|it| !it.is_stalled) {
        due = due.min(queue.flow(&mut |to, _, frame, is_patient| {
            if is_patient && view.is_full(to) {
                return Some(Forwarded::Wait);
            }
            view.deliver_buffered(to, frame);
            Some(Forwarded::Done)
        }));
        traffic
            .diverts
            .store(!queue.frames.is_empty(), Ordering::Release);
    }
    view.finish();
    if has_room {
        resume_cards(host, slot);
    }
    due
}

fn resume_cards(host: &impl Host, slot: &GuestSlot) {
    (0..slot.guest.slots()).for_each(|card| slot.guest.resume_transmit(host, card.into()));
}

/// The guest has no standby any more: all that waits goes on, by a step. Whether nothing does any more.
pub(super) fn release(host: &impl Host, slot: &GuestSlot) -> bool {
    let place = slot.guest.id;
    let (traffic, gate) = (&TRAFFIC[place], guests::gate(place));
    clear(host, slot, gate.awaited(), u64::MAX);
    flow(host, slot);
    let close = |queue: &mut Option<Queue>| {
        queue.take_if(|queue| {
            queue.is_closed = true;
            queue.frames.is_empty()
        });
        queue.is_none()
    };
    let mut outbound = traffic.outbound.lock();
    let is_through = close(&mut outbound);
    if let Some(cleared) = gate.clear_before(gate.awaited()).filter(|_| is_through) {
        // Under the lock, so that nothing overtakes.
        console::CONSOLE.release(place, u64::MAX, &cleared);
        gate.stop_holding();
    }
    drop(outbound);
    resume_cards(host, slot);
    slot.guest.resume_consoles(host);
    close(&mut traffic.inbound.lock()) && is_through
}

/// The guest is gone, and what waits never leaves. But the last words of one that has ended by itself tell why.
pub(super) fn discard(slot: &GuestSlot) {
    let traffic = &TRAFFIC[slot.guest.id];
    traffic.outbound.lock().take();
    traffic.inbound.lock().take();
    traffic.diverts.store(false, Ordering::Release);
    if slot.guest.stop_reason().is_some_and(|it| it != Stop::Ended) {
        console::CONSOLE.release_all(slot.guest.id);
    }
}
