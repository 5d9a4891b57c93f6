//! The task on a protected guest's own board. It pauses the guest to capture a checkpoint, streams the checkpoint to
//! the standby, and releases the guest's held output once the standby has acknowledged every byte.
//!
//! One checkpoint is in flight at a time. If the standby fails, the guest keeps running but its output stays held,
//! because the cluster could still fail over to that standby. The output is released only when the agent cancels the
//! stream, which it does after the cluster has committed the standby's removal.

use alloc::boxed::Box;
use core::fmt;

use cluster_proto::bulk::{ReceiverStatus, Refusal};
use cluster_proto::ids::Span;
use cluster_proto::limits::BOARD_STANDBYS;
use cluster_proto::state::types::{Protection, Reason};
use el2_hyp::checkpoint::primary::{Primary, Step};
use el2_hyp::migration::sender::SendError;

use super::held_frames::{HeldFrames, RETRY_US};
use super::schedule::Schedule;
use super::stats::Totals;
use super::traffic::Traffic;
use super::{Buffer, ProtectionHost};
use crate::stream::{Poll, RECEIVER_TIMEOUT, Route, StreamSender, StreamedGuest};
use crate::time::{self, AT_ONCE, Ticks, ticks};
use crate::{info, memory, warn};

/// How often the amount of dirty memory is checked.
const CHECK_INTERVAL: Span = Span::millis(20);
/// The standby's timeout is at least this many leases. If this board is the one that is cut off, it is then fenced
/// before it asks to drop a healthy standby.
const TIMEOUT_LEASES: u64 = 4;
/// The cache of a guest's checkpointed pages is at most the board's memory divided by this. All caches together then
/// take half of the reserve that the cluster does not allocate to guests.
const CACHE_DIVISOR: usize = 16 * BOARD_STANDBYS;
/// After a pause of this length the guest's watchdog is restarted, since the guest could not feed it.
const LONG_PAUSE_US: u64 = 100_000;
/// A loopback stream is paced like gigabit Ethernet, so that a rehearsal on one board gives realistic figures.
const GIGABIT_NS_PER_BYTE: u64 = 8;
/// The bytes of headers and framing around each chunk on Ethernet.
const CHUNK_OVERHEAD_BYTES: u64 = 114;

/// Why checkpointing to this standby cannot continue.
enum StandbyError {
    Capture(SendError),
    Refused(Refusal),
    Timeout,
}

impl StandbyError {
    fn reason(&self) -> Reason {
        match self {
            Self::Capture(SendError::Diverges(_)) => Reason::NotConverged,
            Self::Capture(_) => Reason::CannotMove,
            Self::Refused(_) => Reason::DestinationRefused,
            Self::Timeout => Reason::DestinationLost,
        }
    }
}

impl fmt::Display for StandbyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Capture(error) => write!(f, "{error}"),
            Self::Refused(reason) => write!(f, "{reason}"),
            Self::Timeout => f.write_str("it does not answer"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The standby has no complete checkpoint yet.
    InitialSync,
    /// The standby could take over.
    InSync,
    /// No more checkpoints are taken.
    Stopped,
}

/// A checkpoint that has been captured, but not yet acknowledged.
#[derive(Clone, Copy)]
struct InFlight {
    paused_at: Ticks,
    /// Its number at the guest's output gate, unless this guest's output is never held.
    number: Option<u64>,
    /// When the guest produced the first output that waits for it.
    output_since: Option<Ticks>,
}

/// The sending end of a guest's checkpoints.
pub(crate) struct Protector {
    phase: Phase,
    stream: StreamSender,
    /// Captures checkpoints, and encodes them into its spool (the queue of bytes to send).
    primary: Primary<StreamedGuest, Buffer>,
    schedule: Schedule,
    standby_timeout: Span,
    in_flight: Option<InFlight>,
    /// When the current pause began.
    paused_at: Option<Ticks>,
    /// Since when the paused guest has been waiting for the network rather than for the capture.
    throttled_at: Option<Ticks>,
    next_dirty_check: Ticks,
    /// For a loopback stream: when the bytes sent so far would have crossed a real link.
    link_free_at: Ticks,
    /// The cost of the current checkpoint so far.
    cost: Totals,
}

impl Protector {
    /// Starts to protect the guest in the route's slot, which the caller has marked as being copied. `lease` is the
    /// duration of the cluster's leases. Returns `None` if the board is out of memory.
    pub fn new(
        host: &impl ProtectionHost,
        route: Route,
        kind: Protection,
        lease: Span,
    ) -> Option<Box<Self>> {
        // Checkpoint streams need a larger heap. Only the first call grows it.
        memory::grow_heap_once()?;
        // The page cache makes do with whatever memory is left, so it is allocated last.
        let (outbound, inbound) = (HeldFrames::new()?, HeldFrames::new()?);
        let primary = Primary::new(
            &StreamedGuest::pinned(host, route.slot),
            memory::total_frames() / CACHE_DIVISOR,
        )?;
        Traffic::of(host, route.slot).start(outbound, inbound);
        host.protections()
            .stats
            .add_guest(route.slot, route.id().guest);
        Some(Box::new(Self {
            phase: Phase::InitialSync,
            stream: StreamSender::new(route),
            primary,
            schedule: Schedule::new(kind),
            standby_timeout: RECEIVER_TIMEOUT.max(Span(TIMEOUT_LEASES * lease.0)),
            in_flight: None,
            paused_at: None,
            throttled_at: None,
            next_dirty_check: AT_ONCE,
            link_free_at: AT_ONCE,
            cost: Totals::ZERO,
        }))
    }

    pub fn route(&self) -> &Route {
        &self.stream.route
    }

    pub fn is_guest_paused(&self) -> bool {
        self.paused_at.is_some()
    }

    /// Runs one step of the checkpoint cycle, and forwards a batch of the network frames that have been released.
    pub fn poll(&mut self, host: &impl ProtectionHost) -> Poll {
        let (started, slot) = (time::now(), self.route().slot);
        let guest = &StreamedGuest::pinned(host, slot);
        self.stream.discount_outage(host);
        self.stream.receive_acks(host);
        let is_cancelled = host.streams().inboxes.is_cancelled(slot);
        // Checked before every step, so that a checkpoint of a half-destroyed guest is never completed.
        let is_guest_gone = host.guests().being_copied(slot).is_none();
        if is_guest_gone || is_cancelled {
            return self.shut_down(host, guest, is_guest_gone);
        }
        if let Some(since) = self.throttled_at.take() {
            self.cost.throttled += started.since(since);
        }
        let due = match self.phase {
            Phase::Stopped => time::after_us(CHECK_INTERVAL.0),
            _ => self.advance(host, guest).unwrap_or_else(|error| {
                self.drop_standby(host, guest, &error);
                AT_ONCE
            }),
        };
        let due = due.min(Traffic::of(host, slot).forward(&guest.slot.guest));
        let now = time::now();
        self.cost.cpu += now.since(started);
        if due <= now {
            Poll::Again
        } else {
            Poll::Until(due)
        }
    }

    /// Does the first of these that is possible: capture or encode, send, release output, begin the next checkpoint.
    /// Returns when to call it again.
    fn advance(
        &mut self,
        host: &impl ProtectionHost,
        guest: &StreamedGuest,
    ) -> Result<Ticks, StandbyError> {
        let is_encoded = match self.primary.step(guest).map_err(StandbyError::Capture)? {
            Step::More => return Ok(AT_ONCE),
            Step::Taken(pages) => {
                self.on_captured(host, guest, pages);
                return Ok(AT_ONCE);
            }
            // The spool is full, so some of it must be sent before encoding continues.
            Step::Full => false,
            Step::Idle => true,
        };
        self.check_stream()?;
        let now = time::now();
        self.limit_dirty_memory(host, guest, now);
        if self.transmit(host) {
            return Ok(AT_ONCE);
        }
        let deadline = self.stream.deadline(CHECK_INTERVAL);
        let is_acknowledged =
            is_encoded && self.primary.spool.waiting() == 0 && self.stream.sender.is_all_acked();
        if !is_acknowledged {
            return Ok(deadline);
        }
        if now < self.link_free_at {
            return Ok(self.link_free_at.min(deadline));
        }
        if let Some(checkpoint) = self.in_flight.take() {
            self.on_acknowledged(host, guest, checkpoint);
            return Ok(AT_ONCE);
        }
        Ok(self.begin_if_due(host, guest, now).min(deadline))
    }

    /// Pauses the guest and begins a checkpoint if one is due. Returns when it is, or was, due.
    fn begin_if_due(
        &mut self,
        host: &impl ProtectionHost,
        guest: &StreamedGuest,
        now: Ticks,
    ) -> Ticks {
        let due = if self.is_guest_paused() {
            AT_ONCE
        } else {
            let is_output_waiting = Traffic::of(host, guest.index()).is_output_waiting();
            self.schedule
                .next_pause(now, is_output_waiting, || runnable_us(host, guest, now))
        };
        if due <= now {
            self.pause(host, guest);
            self.primary.begin();
        }
        due
    }

    /// The checkpoint has been copied out of the guest, so the guest can resume while it is sent.
    fn on_captured(&mut self, host: &impl ProtectionHost, guest: &StreamedGuest, pages: u32) {
        let output_since = Traffic::of(host, guest.index()).take_output_since();
        // This must precede the resume: all later output has to wait for the next checkpoint.
        let number = self
            .schedule
            .holds_output()
            .then(|| host.guests().gate(guest.index()).checkpoint());
        let paused_at = self
            .resume(host, guest)
            .expect("a checkpoint is captured during a pause");
        let now = time::now();
        self.in_flight = Some(InFlight {
            paused_at,
            number,
            output_since,
        });
        self.schedule
            .note_pause(paused_at, now, runnable_us(host, guest, now));
        self.next_dirty_check = now.after(ticks(CHECK_INTERVAL.0));
        self.cost.paused += now.since(paused_at);
        self.cost.pages += u64::from(pages);
    }

    /// Sends one batch from the spool. Returns false if there was nothing to send, or the window was full.
    fn transmit(&mut self, host: &impl ProtectionHost) -> bool {
        let started = time::now();
        if self.primary.spool.waiting() > 0 {
            self.stream.begin_lap_if_due();
        }
        let sent = self.stream.send(host, self.primary.spool.first());
        self.primary.spool.consume(sent.bytes);
        self.cost.bytes += sent.bytes as u64;
        if sent.chunks > 0 && self.route().key.is_local() {
            let nanoseconds = GIGABIT_NS_PER_BYTE
                * (sent.bytes as u64 + CHUNK_OVERHEAD_BYTES * sent.chunks as u64);
            self.link_free_at = self
                .link_free_at
                .max(started)
                .after(ticks(nanoseconds.div_ceil(1000)));
        }
        if let Some(bytes_left) = self.primary.initial_copy_left() {
            host.protections()
                .stats
                .note_initial_copy(self.route().slot, bytes_left);
        }
        sent.chunks > 0
    }

    /// The standby has the whole checkpoint, so the output that the guest produced before it can leave.
    fn on_acknowledged(
        &mut self,
        host: &impl ProtectionHost,
        guest: &StreamedGuest,
        checkpoint: InFlight,
    ) {
        if let Some(number) = checkpoint.number {
            Traffic::of(host, guest.index()).release(
                &guest.slot.guest,
                number,
                self.primary.console_position(),
            );
        }
        let mut cost = core::mem::replace(&mut self.cost, Totals::ZERO);
        if let Some(since) = checkpoint.output_since {
            (cost.with_output, cost.output_delay) = (1, time::now().since(since));
        }
        host.protections()
            .stats
            .add_checkpoint(guest.index(), &cost, checkpoint.paused_at);
        if self.phase == Phase::InitialSync {
            self.phase = Phase::InSync;
            info!("guest {} has a standby", guest.name());
            host.streams().events.standby_ready(self.route().id());
        }
    }

    /// Pauses the guest early if it has dirtied as much as one checkpoint may hold. It then stays paused until the
    /// checkpoint in flight is acknowledged and the next is captured, which throttles it to the network's speed.
    fn limit_dirty_memory(
        &mut self,
        host: &impl ProtectionHost,
        guest: &StreamedGuest,
        now: Ticks,
    ) {
        if !self.is_guest_paused() && self.schedule.has_started() && now >= self.next_dirty_check {
            self.next_dirty_check = now.after(ticks(CHECK_INTERVAL.0));
            if self.primary.is_overdue(guest) {
                self.pause(host, guest);
            }
        }
        self.throttled_at = self.is_guest_paused().then_some(now);
    }

    /// Stops the guest's vCPUs and devices. Incoming frames are diverted first, so that none is lost.
    fn pause(&mut self, host: &impl ProtectionHost, guest: &StreamedGuest) {
        if self.paused_at.is_none() {
            self.paused_at = Some(time::now());
            Traffic::of(host, guest.index()).pause_input();
            // The first call holds the vCPUs, the second the devices and their disk completions.
            host.guests().pause(guest.index());
            guest.slot.guest.pause();
        }
    }

    /// Resumes the guest if it is paused, and returns when the pause began.
    fn resume(&mut self, host: &impl ProtectionHost, guest: &StreamedGuest) -> Option<Ticks> {
        let paused_at = self.paused_at.take()?;
        if time::now().since(paused_at) >= ticks(LONG_PAUSE_US) {
            guest.slot.guest.restart_watchdog();
        }
        guest.slot.guest.unpause(host);
        Traffic::of(host, guest.index()).resume_input();
        host.guests().unpause(guest.slot);
        Some(paused_at)
    }

    fn check_stream(&self) -> Result<(), StandbyError> {
        let sender = &self.stream.sender;
        match sender.status() {
            ReceiverStatus::Refused(reason) => Err(StandbyError::Refused(reason)),
            _ if sender.is_silent(time::now_micros(), self.standby_timeout) => {
                Err(StandbyError::Timeout)
            }
            _ => Ok(()),
        }
    }

    /// Stops checkpointing and asks the cluster to drop the standby. Output stays held until it has.
    #[cold]
    fn drop_standby(
        &mut self,
        host: &impl ProtectionHost,
        guest: &StreamedGuest,
        error: &StandbyError,
    ) {
        warn!("guest {} drops its standby: {error}", guest.name());
        host.streams()
            .events
            .drop_standby(self.route().id(), error.reason());
        self.resume(host, guest);
        self.phase = Phase::Stopped;
    }

    /// Runs one step of ending the protection. Held output is released if the standby was dropped. It is discarded if
    /// the guest is gone from this board, since the standby may be running from an older checkpoint by now.
    #[cold]
    fn shut_down(
        &mut self,
        host: &impl ProtectionHost,
        guest: &StreamedGuest,
        is_guest_gone: bool,
    ) -> Poll {
        self.resume(host, guest);
        self.phase = Phase::Stopped;
        let traffic = Traffic::of(host, guest.index());
        // A loopback standby never takes over, and the guest may reboot in this slot, so its gate has to be opened.
        if is_guest_gone && !self.route().key.is_local() {
            traffic.discard(&guest.slot.guest);
        } else if !traffic.drain(&guest.slot.guest) {
            return Poll::Until(time::after_us(RETRY_US));
        }
        if !self.primary.end(guest) {
            return Poll::Again;
        }
        host.protections().stats.remove_guest(guest.index());
        host.guests().end_copy(guest.index());
        Poll::Done
    }
}

/// The total time for which the guest's vCPUs have run or waited for a core.
fn runnable_us(host: &impl ProtectionHost, guest: &StreamedGuest, now: Ticks) -> u64 {
    let time = host.guests().cpu_time(guest.slot, now);
    time.used_us + time.waited_us
}
