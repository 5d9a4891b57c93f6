//! The task that sends a guest: to another board, to another slot of this board, or to a file on the operator's
//! machine.
//!
//! Memory is copied in rounds while the guest runs, and the guest is paused for the remainder. Until the destination
//! confirms that it has everything, any error, timeout or cancellation simply resumes the guest here. After that the
//! handover is proposed to the cluster, and the guest stays paused until the cluster has decided which copy runs.
//!
//! A save has no handover: the guest resumes as soon as its last byte has been read. The saved bytes count as the
//! guest's output, so they leave only while the board holds a lease.

use alloc::boxed::Box;
use core::fmt;
use core::ops::Range;

use cluster_proto::bulk::{ReceiverStatus, Refusal, SaveSummary};
use cluster_proto::ids::{BoardId, Span};
use cluster_proto::limits::DISK_TIMEOUT;
use cluster_proto::service::progress::Step as ProgressStep;
use cluster_proto::state::types::Reason;
use el2_hyp::migration::sender::{SendError, Step};
use el2_hyp::record::MAX_SECTION;
use el2_hyp::record::precopy::Limits;

use super::breakpoint::Stage;
use super::precopy::{Precopy, summary};
use super::{MigrationHost, section_buffer};
use crate::stream::{
    Outcome, Poll, RECEIVER_TIMEOUT, Route, StreamSender, StreamedGuest, saturate,
};
use crate::time::{self, Ticks};
use crate::{info, warn};

/// How often the lease and the destination's timeout are checked while nothing can be sent.
const CHECK_INTERVAL: Span = Span::millis(20);
/// The longest silence of a save that waits for a disk. Released tools give up after ten seconds.
const KEEPALIVE_INTERVAL: Span = Span::millis(500);
/// How often a save checks whether its snapshot has been taken.
const SNAPSHOT_POLL_US: u64 = 200;
/// The fewest round trips of a handover: to propose it, to commit it, and to inform the destination.
const HANDOVER_ROUND_TRIPS: u64 = 3;
/// How often the guest is paused before a slow disk makes it stay.
const MAX_PAUSES: u64 = 7;
/// How long the guest runs after the first of these pauses. Each further one adds as much.
const PAUSE_RETRY_US: u64 = 1_000_000;
const _: () = assert!(
    MAX_PAUSES * (MAX_PAUSES - 1) / 2 * PAUSE_RETRY_US >= 2 * DISK_TIMEOUT.0,
    "the waits outlast a stall of the owner's disk, and then one of the follower's"
);

/// Why the guest stays on this board.
enum DepartureError {
    Precopy(SendError),
    Refused(Refusal),
    Timeout,
    NoLease,
}

impl DepartureError {
    fn reason(&self) -> Reason {
        match self {
            Self::Precopy(SendError::Diverges(_)) => Reason::NotConverged,
            Self::Precopy(SendError::NoTables(_) | SendError::DiskSlow) => Reason::Busy,
            Self::Precopy(SendError::NoRoom) => Reason::CannotMove,
            // The destination cannot read the record, perhaps because it runs another release. A retry would not help.
            Self::Refused(Refusal::Record) => Reason::CannotMove,
            Self::Refused(_) => Reason::DestinationRefused,
            Self::Timeout => Reason::DestinationLost,
            Self::NoLease => Reason::Leaseless,
        }
    }
}

impl fmt::Display for DepartureError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Precopy(error) => write!(f, "{error}"),
            Self::Refused(reason) => write!(f, "the destination refuses it: {reason}"),
            Self::Timeout => f.write_str("the destination does not answer"),
            Self::NoLease => f.write_str("this board has no lease"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The guest is being read and sent.
    Sending,
    /// The guest's disk requests have outlasted a pause, so it runs until then.
    Postponed(Ticks),
    /// A saved guest stays paused until its volumes have their snapshot.
    AwaitingSnapshot,
    /// A saved guest runs again, and the [`SaveSummary`] follows its record.
    SendingSummary,
    /// Everything has been sent once. The destination has yet to confirm that it has a usable guest.
    AwaitingConfirmation,
    /// The cluster is deciding on the handover. The agent cancels the stream afterwards, whatever the decision.
    AwaitingHandover,
    /// Dirty logging is being turned off.
    CleaningUp,
}

/// Where a guest is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// A live migration: the guest resumes on that board.
    Board(BoardId),
    /// A save: the guest resumes here.
    File,
}

/// An outgoing migration or save.
pub(crate) struct Departure {
    target: Target,
    phase: Phase,
    precopy: Precopy,
    stream: StreamSender,
    /// The current record section.
    section: Box<[u8; MAX_SECTION]>,
    /// The part of `section` that the stream has not taken yet.
    unsent: Range<usize>,
    /// The operator has set a hard limit on the downtime, which has to cover the handover too.
    has_hard_limit: bool,
    /// The pauses that were given up because of the disk.
    failed_pauses: u64,
    /// When the record last advanced, and whether the network has been down since.
    advanced_at: Ticks,
    was_interrupted: bool,
}

impl Departure {
    /// Prepares to send the guest in the route's slot, which the caller has marked as being copied.
    pub fn new(route: Route, target: Target, limits: Limits) -> Box<Self> {
        Box::new(Self {
            target,
            phase: Phase::Sending,
            precopy: Precopy::new(limits),
            stream: StreamSender::new(route),
            section: section_buffer(),
            unsent: 0..0,
            has_hard_limit: limits.at_worst == limits.downtime,
            failed_pauses: 0,
            advanced_at: time::now(),
            was_interrupted: false,
        })
    }

    pub fn route(&self) -> &Route {
        &self.stream.route
    }

    /// Handles acks, and then either reads one section or sends one batch of chunks.
    pub fn poll(&mut self, host: &impl MigrationHost) -> Poll {
        let slot = self.route().slot;
        let guest = &StreamedGuest::pinned(host, slot);
        let is_over =
            host.streams().inboxes.is_cancelled(slot) || host.guests().being_copied(slot).is_none();
        if is_over && self.phase != Phase::CleaningUp {
            self.begin_cleanup(host, guest);
        }
        // This breakpoint is checked before the acks, which could carry the migration past it.
        if self.phase == Phase::AwaitingConfirmation
            && let Some(due) = self.check_breakpoint(host)
        {
            return Poll::Until(due);
        }
        self.discount_outage(host);
        self.receive_acks(host);
        if let Some(due) = self.check_breakpoint(host) {
            return Poll::Until(due);
        }
        let result = match self.phase {
            Phase::Sending
            | Phase::Postponed(_)
            | Phase::AwaitingSnapshot
            | Phase::SendingSummary => self.send(host, guest),
            Phase::AwaitingConfirmation => self.await_confirmation(host, guest),
            Phase::AwaitingHandover => return Poll::Until(Ticks::NEVER),
            Phase::CleaningUp => return self.clean_up(host, guest),
        };
        result.unwrap_or_else(|error| {
            warn!("guest {} stays here: {error}", guest.name());
            host.streams()
                .events
                .departure_failed(self.route().id(), error.reason());
            self.begin_cleanup(host, guest);
            Poll::Again
        })
    }

    fn discount_outage(&mut self, host: &impl MigrationHost) {
        // A tool that has died must not keep the guest paused while some other board is awaited.
        if self.target == Target::File {
            return;
        }
        let Some(outage) = self.stream.discount_outage(host) else {
            return;
        };
        self.was_interrupted = true;
        // Replicated writes cannot finish meanwhile, so further pauses would fail too.
        if let Phase::Postponed(until) = &mut self.phase {
            *until = until.after(time::ticks(outage.0));
        }
    }

    /// Keeps a stall during an outage out of the measured bandwidth, by which the migration could never converge.
    fn note_advance(&mut self) {
        let before = core::mem::replace(&mut self.advanced_at, time::now());
        if core::mem::take(&mut self.was_interrupted) {
            self.precopy
                .record
                .discount_stall(self.advanced_at.since(before).0);
        }
    }

    fn receive_acks(&mut self, host: &impl MigrationHost) {
        let was_accepted = self.stream.sender.is_accepted();
        self.stream.receive_acks(host);
        if !was_accepted && self.stream.sender.is_accepted() {
            // The time that the destination took to create a slot says nothing about the bandwidth.
            self.precopy.record.restart_round_timer();
        }
    }

    fn send(
        &mut self,
        host: &impl MigrationHost,
        guest: &StreamedGuest,
    ) -> Result<Poll, DepartureError> {
        self.check_stream(host)?;
        // A round's duration decides whether to pause the guest, so it ends only when all of it is acknowledged.
        if !self.unsent.is_empty()
            || self.precopy.record.is_round_over() && !self.stream.sender.is_all_acked()
            || self.target == Target::File
                && self
                    .stream
                    .sender
                    .keep_alive(time::now_micros(), KEEPALIVE_INTERVAL)
        {
            return Ok(self.transmit(host));
        }
        self.note_advance();
        match self.phase {
            Phase::AwaitingSnapshot if host.take_snapshot(self.route().id().id) => {
                self.resume_after_save(guest)
            }
            Phase::AwaitingSnapshot => return Ok(Poll::Until(time::after_us(SNAPSHOT_POLL_US))),
            Phase::SendingSummary => self.finish_stream(),
            Phase::Postponed(until) if time::now() < until => {
                return Ok(Poll::Until(until.min(time::after_us(CHECK_INTERVAL.0))));
            }
            Phase::Postponed(_) => {
                self.precopy.record.resume_rounds(guest);
                self.phase = Phase::Sending;
            }
            _ => match self.read_section(host, guest) {
                Err(SendError::DiskSlow) if self.failed_pauses + 1 < MAX_PAUSES => {
                    self.postpone(guest)
                }
                result => result.map_err(DepartureError::Precopy)?,
            },
        }
        Ok(Poll::Again)
    }

    fn postpone(&mut self, guest: &StreamedGuest) {
        self.failed_pauses += 1;
        self.precopy.record.postpone_pause(guest);
        self.phase = Phase::Postponed(time::after_us(self.failed_pauses * PAUSE_RETRY_US));
        info!(
            "guest {} resumes, and is paused again later: {}",
            guest.name(),
            SendError::DiskSlow
        );
    }

    fn read_section(
        &mut self,
        host: &impl MigrationHost,
        guest: &StreamedGuest,
    ) -> Result<(), SendError> {
        if self.has_hard_limit
            && let Some(round_trip) = self.stream.sender.stats().shortest_round_trip
        {
            self.precopy
                .record
                .set_handover_estimate(HANDOVER_ROUND_TRIPS * round_trip.0);
        }
        match self.precopy.step(guest, &mut self.section[..])? {
            Step::More => {}
            Step::Section(length) => {
                self.unsent = 0..length;
                if self.stream.sender.is_accepted() {
                    host.migrations()
                        .progress
                        .update(self.route().id(), |progress| {
                            self.precopy.report_to(progress)
                        });
                }
            }
            Step::End => {
                // The previous history is freed with this task, not during the downtime.
                core::mem::swap(
                    &mut *host.migrations().last_history.lock(),
                    &mut self.precopy.history,
                );
                match self.target {
                    Target::Board(_) => self.finish_stream(),
                    Target::File => self.phase = Phase::AwaitingSnapshot,
                }
            }
        }
        Ok(())
    }

    fn transmit(&mut self, host: &impl MigrationHost) -> Poll {
        let sent = self.stream.send(host, &self.section[self.unsent.clone()]);
        self.unsent.start += sent.bytes;
        match sent.chunks {
            0 => Poll::Until(self.stream.deadline(CHECK_INTERVAL)),
            _ => Poll::Again,
        }
    }

    fn finish_stream(&mut self) {
        self.stream.sender.finish();
        self.phase = Phase::AwaitingConfirmation;
    }

    fn resume_after_save(&mut self, guest: &StreamedGuest) {
        let report = *self.precopy.record.report();
        self.precopy.record.abort(guest);
        let downtime_us = time::microseconds(time::now().since(Ticks(report.frozen_at)));
        let summary = SaveSummary {
            still_us: saturate(downtime_us),
            rounds: report.rounds,
        };
        self.unsent = 0..SaveSummary::BYTES;
        self.section[..SaveSummary::BYTES].copy_from_slice(&summary.to_bytes());
        self.phase = Phase::SendingSummary;
        info!(
            "guest {} is saved: {} rounds, {} bytes, paused for {downtime_us} us",
            guest.name(),
            report.rounds,
            report.sent
        );
    }

    fn await_confirmation(
        &mut self,
        host: &impl MigrationHost,
        guest: &StreamedGuest,
    ) -> Result<Poll, DepartureError> {
        self.check_stream(host)?;
        if self.stream.sender.status() != ReceiverStatus::Whole {
            return Ok(self.transmit(host));
        }
        match self.target {
            Target::Board(board) => self.request_handover(host, guest, board),
            Target::File => self.begin_cleanup(host, guest),
        }
        Ok(Poll::Again)
    }

    fn request_handover(
        &mut self,
        host: &impl MigrationHost,
        guest: &StreamedGuest,
        destination: BoardId,
    ) {
        let (id, report) = (self.route().id(), *self.precopy.record.report());
        host.streams()
            .inboxes
            .set_outcome(guest.index(), id, Outcome::Sent(report));
        host.streams().events.ready_for_handover(id);
        self.phase = Phase::AwaitingHandover;
        host.migrations().progress.update(id, |progress| {
            self.precopy.report_to(progress);
            progress.rest_us = saturate(time::microseconds(
                time::now().since(Ticks(report.still_at)),
            ));
            progress.step = ProgressStep::Asks;
        });
        let stats = self.stream.sender.stats();
        info!(
            "guest {} is at board {destination}: {}; a round trip takes {} us, {} datagrams were retransmitted",
            guest.name(),
            summary(report, time::now()),
            stats.round_trip.0,
            stats.retransmissions,
        );
    }

    fn check_stream(&self, host: &impl MigrationHost) -> Result<(), DepartureError> {
        if let ReceiverStatus::Refused(reason) = self.stream.sender.status() {
            return Err(DepartureError::Refused(reason));
        }
        if self.target == Target::File
            && !host
                .guests()
                .gate(self.route().slot)
                .permit()
                .covers(time::now())
        {
            return Err(DepartureError::NoLease);
        }
        if self
            .stream
            .sender
            .is_silent(time::now_micros(), RECEIVER_TIMEOUT)
        {
            return Err(DepartureError::Timeout);
        }
        Ok(())
    }

    /// Lifts the migration's pause. The guest resumes, unless the agent has frozen or destroyed it.
    fn begin_cleanup(&mut self, host: &impl MigrationHost, guest: &StreamedGuest) {
        host.migrations().progress.note_aborted(self.route().id());
        self.precopy.record.abort(guest);
        self.phase = Phase::CleaningUp;
    }

    fn clean_up(&mut self, host: &impl MigrationHost, guest: &StreamedGuest) -> Poll {
        if self.precopy.record.step(guest, &mut []) == Ok(Step::More) {
            return Poll::Again;
        }
        host.guests().end_copy(guest.index());
        Poll::Done
    }

    fn check_breakpoint(&self, host: &impl MigrationHost) -> Option<Ticks> {
        let sender = &self.stream.sender;
        let stage = match self.phase {
            Phase::Sending if sender.is_accepted() => self.precopy.stage()?,
            Phase::Sending if self.precopy.record.report().sent == 0 => Stage::Connecting,
            Phase::AwaitingConfirmation if sender.status() == ReceiverStatus::Whole => {
                Stage::Confirmed
            }
            Phase::AwaitingConfirmation => Stage::Sent,
            _ => return None,
        };
        host.migrations()
            .breakpoint
            .check(host.guests(), self.route().slot, stage)
    }
}
