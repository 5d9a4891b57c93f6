//! The end at which a protected guest runs: it stops the guest for checkpoints, sends them, and lets output go when
//! they are safe.
//!
//! One checkpoint is under way at a time. If the standby fails, output goes on waiting: the cluster could still give it
//! the guest. Only when the lane is [abandoned](inbox::abandon), which is when the cluster state shows no standby, all
//! of it leaves.

use alloc::boxed::Box;
use core::fmt::Display;

use cluster_proto::bulk::ReceiverStatus;
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::Span;
use cluster_proto::node::Local;
use cluster_proto::state::types::{Protection, Reason};
use cluster_proto::timing::Timing;
use el2_hyp::arch::timer::{self, microseconds, ticks};
use el2_hyp::checkpoint::cadence::Demand;
use el2_hyp::checkpoint::primary::{Primary, Step};
use el2_hyp::host::Host;
use el2_hyp::migration::sender::SendError;

use super::stats::{self, Sums};
use super::{Buffer, traffic};
use crate::guests::{self, GuestSlot};
use crate::migration::events;
use crate::migration::inbox::{self, Poll};
use crate::migration::stream::{Route, StreamSender, TIMEOUT};
use crate::{info, memory, usage, warn};

/// How often it is looked how much the guest has written.
const LOOK_EVERY: Span = Span::millis(20);
/// For how long a guest has had nothing to do that counts as idle, at least, microseconds.
const IDLE_US: u64 = 1_000;
/// A guest that wants cores for less than one of so many parts of the time is idle.
const IDLE_SHARE: u64 = 4;
/// A stop that comes too early wastes about one of so many parts of its time. The other pages would have been copied
/// all the same, and are not written again.
const WASTED_SHARE: u64 = 4;
/// A standby may be silent for so many leases at least. If it is this board that is cut off, it is fenced before it
/// gives the standby up.
const SILENT_LEASES: u64 = 4;
/// A guest's cache is at most one of so many parts of the board's memory. So all take half of what the cluster does not
/// give to guests.
const BOARD_SHARE: usize = 16 * cluster_proto::limits::BOARD_STANDBYS;
/// A stop that is longer does not count for the guest's watchdog, microseconds.
const LONG_STOP_US: u64 = 100_000;
/// Chunks after which a stream is replaced, well before their numbers end: some 6 TB.
const WORN: u32 = u32::MAX - (1 << 16);
/// A stream within the board takes as long as on a gigabit line: nanoseconds for a byte, and the bytes that a chunk
/// takes there beside its own.
const GIGABIT: (u64, u64) = (8, 114);

/// A checkpoint from its stop until it is safe. Times are by the counter.
#[derive(Clone, Copy)]
struct Underway {
    stopped_at: u64,
    /// Its number at the guest's gate, if output waits for it, and since when some does.
    number: Option<u64>,
    wanted_at: Option<u64>,
}

/// A guest that is protected.
pub struct Protector {
    outlet: StreamSender,
    primary: Primary<GuestSlot, Buffer>,
    holds_output: bool,
    /// How long the standby may be silent.
    timeout: Span,
    underway: Option<Underway>,
    /// Since when the guest stands still, and since when it does for the line's sake, by the counter.
    paused_at: Option<u64>,
    throttled_at: Option<u64>,
    /// When the last stop began, and how long it took to copy the guest aside, by the counter. None before the first.
    last: Option<(u64, u64)>,
    /// When it is looked next how much the guest has written, by the counter.
    look_at: u64,
    /// When it was looked last whether the guest is idle, by the counter, and for how many microseconds it had wanted
    /// cores by then.
    load: (u64, u64),
    /// When what was sent within the board would have passed a line, by the counter.
    passed_at: u64,
    is_backed: bool,
    /// No more checkpoints are taken.
    has_ended: bool,
    /// What was not added to the tally yet.
    sums: Sums,
}

impl Protector {
    /// For the guest in `slot`, which is marked as copied; none if the board has no memory for it.
    pub fn new(slot: &GuestSlot, way: Route, kind: Protection, pace: Timing) -> Option<Box<Self>> {
        memory::double_heap()?;
        let traffic = traffic::Memory::new()?;
        let primary = Primary::new(slot, memory::frames().1 / BOARD_SHARE)?;
        traffic::begin(way.place, traffic);
        stats::begin(way.place, way.key.name().guest);
        Some(Box::new(Self {
            outlet: StreamSender::new(way),
            primary,
            holds_output: kind == Protection::Memory,
            timeout: TIMEOUT.max(Span(SILENT_LEASES * pace.lease().0)),
            underway: None,
            paused_at: None,
            throttled_at: None,
            last: None,
            look_at: 0,
            load: (0, 0),
            passed_at: 0,
            is_backed: false,
            has_ended: false,
            sums: Sums::default(),
        }))
    }

    pub fn way(&self) -> &Route {
        &self.outlet.way
    }

    /// Whether the guest stands still.
    pub fn is_paused(&self) -> bool {
        self.paused_at.is_some()
    }

    /// Goes on by a step.
    pub fn turn(&mut self, host: &impl Host) -> Poll {
        let (began, place) = (timer::now(), self.way().place);
        let slot = guests::find(place).expect("a guest that is copied stays");
        self.outlet.hear();
        let is_released = inbox::is_cancelled(place);
        // Also keeps a checkpoint from being finished during which the guest was taken apart.
        let is_gone = guests::is_copied(place).is_none();
        if is_gone || is_released {
            return self.end(host, slot, is_gone);
        }
        if let Some(since) = self.throttled_at.take() {
            self.sums.throttled += began - since;
        }
        let due = match self.has_ended {
            true => began + ticks(LOOK_EVERY.0),
            false => self.keep_up(host, slot),
        };
        let due = due.min(traffic::flow(host, slot));
        let now = timer::now();
        self.sums.work += now - began;
        match due <= now {
            true => Poll::Busy,
            false => Poll::Until(due),
        }
    }

    /// A step of the checkpoints; when the next is due, by the counter.
    fn keep_up(&mut self, host: &impl Host, slot: &GuestSlot) -> u64 {
        let step = match self.primary.step(slot) {
            Err(why @ SendError::Diverges(_)) => {
                return self.give_up(host, slot, Reason::NotConverged, &why);
            }
            Err(why) => return self.give_up(host, slot, Reason::CannotMove, &why),
            Ok(Step::More) => return 0,
            Ok(Step::Taken(pages)) => return self.taken(host, slot, pages),
            Ok(step @ (Step::Full | Step::Idle)) => step,
        };
        if let ReceiverStatus::Refused(why) = self.outlet.out.status() {
            return self.give_up(host, slot, Reason::DestinationRefused, &why);
        }
        if self.outlet.is_silent(self.timeout) {
            return self.give_up(host, slot, Reason::DestinationLost, &"it does not answer");
        }
        if self.outlet.out.next() >= WORN {
            return self.give_up(host, slot, Reason::Busy, &"its stream is to be renewed");
        }
        let now = timer::now();
        if self.paused_at.is_none() && self.last.is_some() && now >= self.look_at {
            self.look_at = now + ticks(LOOK_EVERY.0);
            if self.primary.is_overdue(slot) {
                self.pause(slot);
            }
        }
        self.throttled_at = self.paused_at.map(|_| now);
        if self.send(host) {
            return 0;
        }
        let look = self.outlet.due(LOOK_EVERY);
        if step == Step::Full || self.primary.spool.waiting() > 0 || !self.outlet.out.is_all_acked()
        {
            return look;
        }
        if now < self.passed_at {
            return self.passed_at.min(look);
        }
        if let Some(checkpoint) = self.underway.take() {
            self.note_safe(host, slot, checkpoint);
            return 0;
        }
        let due = self.next_stop(slot, now);
        if due <= now {
            self.pause(slot);
            self.primary.begin();
        }
        due.min(look)
    }

    /// Sends a batch; whether there was something to send, and room for it.
    fn send(&mut self, host: &impl Host) -> bool {
        let began = timer::now();
        let (chunks, bytes) = self.outlet.send(host, self.primary.spool.first());
        self.primary.spool.consume(bytes);
        self.sums.bytes += bytes as u64;
        if chunks > 0 && self.way().key.is_local() {
            let nanoseconds = GIGABIT.0 * (bytes as u64 + GIGABIT.1 * chunks as u64);
            self.passed_at = self.passed_at.max(began) + ticks(nanoseconds.div_ceil(1000));
        }
        if let Some(left) = self.primary.initial_copy_left() {
            stats::note_first(self.way().place, left);
        }
        chunks > 0
    }

    /// When the guest is to stop next, or that is to be looked at again, by the counter.
    fn next_stop(&mut self, slot: &GuestSlot, now: u64) -> u64 {
        let Some((at, still)) = self.last.filter(|_| self.paused_at.is_none()) else {
            return 0;
        };
        let due = |demand: Demand| at + ticks(demand.gap(microseconds(still)));
        if !self.holds_output {
            return due(Demand::Snapshot);
        }
        if !traffic::is_waiting(slot.guest.id) {
            return due(Demand::Quiet);
        }
        // To wait in vain is to cost no more than to stop too early.
        let window = ticks(IDLE_US).max(still / WASTED_SHARE);
        if now < due(Demand::Idle) || now >= self.load.0 + window && self.is_idle(slot, now) {
            return due(Demand::Idle);
        }
        due(Demand::Busy).min(self.load.0 + window)
    }

    /// Whether the guest has hardly wanted cores since this was asked last.
    fn is_idle(&mut self, slot: &GuestSlot, now: u64) -> bool {
        let passed = microseconds(now - self.load.0);
        let (used, waited) = usage::times(slot, now);
        let (_, before) = core::mem::replace(&mut self.load, (now, used + waited));
        (used + waited).saturating_sub(before) * IDLE_SHARE < passed
    }

    fn pause(&mut self, slot: &GuestSlot) {
        if self.paused_at.is_none() {
            self.paused_at = Some(timer::now());
            traffic::divert(slot.guest.id);
            guests::pause(slot.guest.id);
            slot.guest.pause();
        }
    }

    /// Lets the guest go on; since when it stood still, if it did.
    fn unpause(&mut self, host: &impl Host, slot: &GuestSlot) -> Option<u64> {
        let since = self.paused_at.take()?;
        if timer::now() - since >= ticks(LONG_STOP_US) {
            slot.guest.restart_watchdog();
        }
        slot.guest.unpause(host);
        traffic::deliver(slot.guest.id);
        guests::unpause(slot);
        Some(since)
    }

    /// The guest was copied aside, and goes on.
    fn taken(&mut self, host: &impl Host, slot: &GuestSlot, pages: u32) -> u64 {
        let place = slot.guest.id;
        let wanted_at = traffic::take_waiting(place);
        let number = self.holds_output.then(|| guests::gate(place).checkpoint());
        let stopped_at = self.unpause(host, slot).expect("it was paused for that");
        let now = timer::now();
        self.underway = Some(Underway {
            stopped_at,
            number,
            wanted_at,
        });
        // The stop is no time in which it had nothing to do.
        self.is_idle(slot, now);
        self.last = Some((stopped_at, now - stopped_at));
        self.look_at = now + ticks(LOOK_EVERY.0);
        self.sums.still += now - stopped_at;
        self.sums.pages += u64::from(pages);
        0
    }

    fn note_safe(&mut self, host: &impl Host, slot: &GuestSlot, checkpoint: Underway) {
        if let Some(number) = checkpoint.number {
            traffic::clear(host, slot, number, self.primary.console_position());
        }
        if let Some(since) = checkpoint.wanted_at {
            (self.sums.delayed, self.sums.delay) = (1, timer::now().saturating_sub(since));
        }
        stats::count(
            slot.guest.id,
            &core::mem::take(&mut self.sums),
            checkpoint.stopped_at,
        );
        if !core::mem::replace(&mut self.is_backed, true) {
            info!("guest {} has a backup", slot.guest.name);
            let StreamId { guest, epoch, id } = self.way().key.name();
            events::publish(Local::Backed { guest, epoch, id });
        }
    }

    #[cold]
    fn give_up(
        &mut self,
        host: &impl Host,
        slot: &GuestSlot,
        reason: Reason,
        why: &dyn Display,
    ) -> u64 {
        warn!("guest {} gives its backup up: {why}", slot.guest.name);
        events::standby_lost(self.way().key.name(), reason);
        self.unpause(host, slot);
        self.has_ended = true;
        0
    }

    /// The guest has no standby any more, or `is_gone`.
    #[cold]
    fn end(&mut self, host: &impl Host, slot: &GuestSlot, is_gone: bool) -> Poll {
        self.unpause(host, slot);
        self.has_ended = true;
        // A copy within the board never goes on, and the guest may start anew in the same place.
        if is_gone && !self.way().key.is_local() {
            traffic::discard(slot);
        } else if !traffic::release(host, slot) {
            return Poll::Until(timer::now() + ticks(traffic::RETRY_US));
        }
        if !self.primary.end(slot) {
            return Poll::Busy;
        }
        stats::end(slot.guest.id);
        guests::end_copy(slot.guest.id);
        Poll::Over
    }
}
