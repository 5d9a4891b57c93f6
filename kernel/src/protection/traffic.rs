//! Holds a protected guest's output until the standby has the checkpoint that produced it, and buffers incoming frames
//! while the guest is paused.
//!
//! The guest's [`Gate`] knows which checkpoint new output waits for, and which one is acknowledged. Frames wait here,
//! tagged with their checkpoint. Console bytes wait in the console's buffer and volume writes in replication's request
//! queue, and this module tells both when to continue.
//!
//! **Lock order.** A guest's device or UART, then its outbound queue, then one guest's inbound queue or the console,
//! then the locks of the switch's ports.

use core::sync::atomic::{AtomicBool, Ordering};

use el2_hyp::frame::Frame;
use el2_hyp::gate::Gate;
use el2_hyp::guest::{Guest, Stop};
use el2_hyp::host::Network as _;
use el2_hyp::lock::Mutex;
use el2_hyp::switch::{Delivery, Forwarded, Loss, PortId};

use super::ProtectionHost;
use super::held_frames::HeldFrames;
use crate::net::FrameBatch;
use crate::stream::Streams;
use crate::time::{self, AtomicTicks, Ticks};

/// The value of [`TrafficState::output_since`] while no output waits.
const NO_OUTPUT: Ticks = Ticks(0);
/// A console position beyond all output.
const CONSOLE_END: u64 = u64::MAX;

/// The state of one guest slot. The queues exist only while the guest is protected.
pub(super) struct TrafficState {
    outbound: Mutex<Option<HeldFrames>>,
    inbound: Mutex<Option<HeldFrames>>,
    /// Incoming frames must join the inbound queue, to stay in order. Written under that queue's lock.
    is_diverted: AtomicBool,
    /// When the guest first produced output after the latest checkpoint was captured.
    output_since: AtomicTicks,
}

impl TrafficState {
    pub const fn new() -> Self {
        Self {
            outbound: Mutex::new(None),
            inbound: Mutex::new(None),
            is_diverted: AtomicBool::new(false),
            output_since: AtomicTicks::new(NO_OUTPUT),
        }
    }

    pub fn note_output(&self, streams: &Streams, slot: usize) {
        if self.output_since.load(Ordering::SeqCst) == NO_OUTPUT {
            self.output_since.store(time::now(), Ordering::SeqCst);
            streams.inboxes.wake(slot);
        }
    }
}

/// A handle to the held input and output of one guest.
pub struct Traffic<'a, H> {
    host: &'a H,
    slot: usize,
}

/// The devices' side, on any core. The cold methods take the handle by value, which keeps it in registers on the fast
/// paths that call them.
impl<'a, H: ProtectionHost> Traffic<'a, H> {
    /// The traffic of the guest in `slot`.
    #[inline]
    pub fn of(host: &'a H, slot: usize) -> Self {
        Self { host, slot }
    }

    #[inline]
    fn state(&self) -> &'static TrafficState {
        &self.host.protections().traffic[self.slot]
    }

    fn gate(&self) -> &'static Gate {
        self.host.guests().gate(self.slot)
    }

    /// Holds a frame that the guest's gate has not cleared. If the queue is full, the guest's NIC has to wait.
    #[cold]
    pub fn hold_frame(self, from: PortId, frame: &Frame, batch: &impl FrameBatch) -> Forwarded {
        let mut outbound = self.state().outbound.lock();
        // Protection may have ended since the caller checked the gate.
        if let Some(cleared) = self.gate().clear() {
            return batch.forward_buffered(from, frame, &cleared);
        }
        let Some(queue) = outbound.as_mut() else {
            // The guest is being destroyed, and its output is discarded.
            return Forwarded::Done;
        };
        if !queue.push(from, self.gate().awaited(), frame) {
            queue.is_stalled = true;
            return Forwarded::Wait;
        }
        self.note_output();
        Forwarded::Done
    }

    /// Holds a console byte that the guest's gate has not cleared.
    #[cold]
    pub fn hold_console_byte(self, byte: u8) {
        // The lock keeps `drain` from opening the gate between the two steps.
        let _outbound = self.state().outbound.lock();
        self.host.withhold_console(self.slot, byte);
        match self.gate().clear() {
            Some(cleared) => self.host.release_console(self.slot, CONSOLE_END, &cleared),
            None => self.note_output(),
        }
    }

    /// Notes that output is waiting, and wakes the guest's protector to bring the next checkpoint forward.
    pub fn note_output(&self) {
        self.state().note_output(self.host.streams(), self.slot);
    }

    /// True if frames for the guest must go to [`buffer_input`](Self::buffer_input) instead of its NIC.
    #[inline]
    pub fn is_input_diverted(&self) -> bool {
        self.state().is_diverted.load(Ordering::Acquire)
    }

    /// Buffers a frame for a paused guest, or delivers it if the diversion has ended meanwhile.
    #[cold]
    pub fn buffer_input(self, to: PortId, frame: &Frame, batch: &impl FrameBatch) -> Delivery {
        let mut inbound = self.state().inbound.lock();
        let Some(queue) = inbound
            .as_mut()
            .filter(|queue| self.is_input_diverted() && !queue.is_closed)
        else {
            return batch.deliver_buffered(to, frame);
        };
        match queue.push(to, 0, frame) {
            true => Delivery::Done,
            false => Delivery::Lost(Loss::NoBuffers),
        }
    }
}

/// The protector's side.
impl<H: ProtectionHost> Traffic<'_, H> {
    /// Installs the queues. The gate starts to hold output at the first checkpoint.
    pub(super) fn start(&self, outbound: HeldFrames, inbound: HeldFrames) {
        *self.state().outbound.lock() = Some(outbound);
        *self.state().inbound.lock() = Some(inbound);
        self.state().output_since.store(NO_OUTPUT, Ordering::SeqCst);
    }

    /// True if output waits for a checkpoint that has not been captured yet.
    pub(super) fn is_output_waiting(&self) -> bool {
        self.state().output_since.load(Ordering::SeqCst) != NO_OUTPUT
    }

    /// The newest checkpoint that has been captured, or that output already waits for.
    pub(crate) fn awaited_checkpoint(&self) -> u64 {
        let next = self.gate().awaited();
        if self.is_output_waiting() {
            next
        } else {
            next.saturating_sub(1)
        }
    }

    /// Returns since when output has waited for the checkpoint that is being captured, and resets that time.
    pub(super) fn take_output_since(&self) -> Option<Ticks> {
        Some(self.state().output_since.swap(NO_OUTPUT, Ordering::SeqCst))
            .filter(|since| *since != NO_OUTPUT)
    }

    /// Starts to buffer incoming frames, because the guest is about to be paused.
    pub(super) fn pause_input(&self) {
        if let Some(queue) = self.state().inbound.lock().as_mut() {
            queue.is_stalled = true;
            self.state().is_diverted.store(true, Ordering::Release);
        }
    }

    /// Lets [`forward`](Self::forward) deliver the frames that arrived during the pause.
    pub(super) fn resume_input(&self) {
        if let Some(queue) = self.state().inbound.lock().as_mut() {
            queue.resume();
        }
    }

    /// Releases the output up to an acknowledged checkpoint, at which the guest had written `console_position` bytes to
    /// its console. Frames leave with the following calls of [`forward`](Self::forward).
    pub(super) fn release(&self, guest: &Guest, checkpoint: u64, console_position: u64) {
        self.gate().note_acknowledged(checkpoint);
        if let Some(cleared) = self.gate().clearance_for(checkpoint) {
            self.host
                .release_console(self.slot, console_position, &cleared);
        }
        guest.resume_consoles(self.host);
        let has_volumes = !guest.has_all_in_record();
        if has_volumes {
            self.host.release_volume_writes();
        }
    }

    /// Forwards one batch of released frames in each direction. Returns when to call again.
    pub(super) fn forward(&self, guest: &Guest) -> Ticks {
        let (state, gate, batch) = (self.state(), self.gate(), self.host.begin_batch());
        let (mut due, mut should_restart) = (Ticks::NEVER, false);
        if let Some(queue) = state.outbound.lock().as_mut() {
            let mut has_sent = false;
            due = queue.forward(|held| {
                let cleared = gate.clearance_for(held.checkpoint)?;
                if held.may_wait
                    && batch
                        .port_of(held.frame)
                        .is_some_and(|to| batch.is_full(to))
                {
                    return Some(Forwarded::Wait);
                }
                has_sent = true;
                Some(batch.forward_buffered(held.port, held.frame, &cleared))
            });
            should_restart = has_sent && core::mem::take(&mut queue.is_stalled);
        }
        if let Some(queue) = state
            .inbound
            .lock()
            .as_mut()
            .filter(|queue| !queue.is_stalled)
        {
            due = due.min(queue.forward(|held| {
                if held.may_wait && batch.is_full(held.port) {
                    return Some(Forwarded::Wait);
                }
                batch.deliver_buffered(held.port, held.frame);
                Some(Forwarded::Done)
            }));
            state
                .is_diverted
                .store(!queue.is_empty(), Ordering::Release);
        }
        batch.finish();
        if should_restart {
            self.restart_nics(guest);
        }
        due
    }

    /// Restarts transmit queues that have stopped because the outbound queue was full or closed.
    fn restart_nics(&self, guest: &Guest) {
        (0..guest.slots()).for_each(|device| guest.resume_transmit(self.host, device.into()));
    }

    /// Runs one step of releasing everything, after the cluster has dropped the standby. Returns true once both queues
    /// are gone and output passes the gate directly again.
    pub(super) fn drain(&self, guest: &Guest) -> bool {
        let gate = self.gate();
        self.release(guest, gate.awaited(), CONSOLE_END);
        self.forward(guest);
        let mut outbound = self.state().outbound.lock();
        let is_drained = close(&mut outbound);
        if is_drained && let Some(cleared) = gate.clearance_for(gate.awaited()) {
            // Done under the lock, so that new output cannot overtake held output.
            self.host.release_console(self.slot, CONSOLE_END, &cleared);
            gate.stop_holding();
        }
        drop(outbound);
        self.restart_nics(guest);
        guest.resume_consoles(self.host);
        close(&mut self.state().inbound.lock()) && is_drained
    }

    /// Drops everything that is held for a guest that no longer runs here. If it has stopped by itself, its last
    /// console output is shown anyway, because that usually says why.
    pub(super) fn discard(&self, guest: &Guest) {
        let state = self.state();
        state.outbound.lock().take();
        state.inbound.lock().take();
        state.is_diverted.store(false, Ordering::Release);
        if guest
            .stop_reason()
            .is_some_and(|reason| reason != Stop::Ended)
        {
            self.host.release_final_console(self.slot);
        }
    }
}

/// Closes a queue to new frames, and frees it if it is empty. Returns true if it is gone.
fn close(queue: &mut Option<HeldFrames>) -> bool {
    queue.take_if(|queue| {
        queue.is_closed = true;
        queue.is_empty()
    });
    queue.is_none()
}
