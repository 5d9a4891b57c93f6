//! The end of a guest that goes to another board, to another place of its own, or to a file of a tool.
//!
//! It is sent while it runs, and stopped for the rest. When the other end says that it has all of it, the cluster is
//! told, or [`standalone`](crate::standalone), and decides which of the two copies is the guest: from then on this one
//! waits for that, still. Before, on any error, on silence, and when the move is called off, it goes on here as if
//! nothing had been.
//!
//! One that is saved goes on as soon as the last of it was read. It leaves only while the board may let the guest's own
//! output leave.

use alloc::boxed::Box;
use core::fmt;
use core::ops::Range;

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::bulk::{ReceiverStatus, Refusal, SaveSummary};
use cluster_proto::ids::{BoardId, Micros, Span};
use cluster_proto::node::Local;
use cluster_proto::service::progress::Step as Told;
use cluster_proto::state::types::Reason;
use el2_hyp::arch::timer::{self, microseconds};
use el2_hyp::host::Host;
use el2_hyp::migration::sender::SendError;
use el2_hyp::record::MAX_SECTION;
use el2_hyp::record::precopy::Limits;

use super::breakpoint::{self, Step};
use super::inbox::{self, Poll};
use super::sender::{Sender, Step as Sent};
use super::stream::{Route, StreamSender, TIMEOUT};
use super::{events, progress, report, room};
use crate::clock::now;
use crate::guests::{self, GuestSlot};
use crate::volumes::snapshot;
use crate::{info, warn};

/// How often the other board is asked how it stands, when all has come and it has not said.
const ASK_EVERY: Span = Span::millis(20);
/// Round trips of a hand-over, at the least: the cluster is asked, agrees, and says so to the other board.
const HAND_OVER_TRIPS: u64 = 3;

/// Why a guest stays.
enum Failed {
    /// The sender says so.
    Stopped(SendError),
    /// The other end does not take it.
    Refused(Refusal),
    /// It is silent.
    Silent,
    /// The board has no lease for it.
    Leaseless,
}

impl Failed {
    fn reason(&self) -> Reason {
        match self {
            Self::Stopped(SendError::Diverges(_)) => Reason::NotConverged,
            Self::Stopped(SendError::NoTables(_) | SendError::DiskSlow) => Reason::Busy,
            Self::Stopped(SendError::NoRoom) => Reason::CannotMove,
            // A board of another release, say: what travels it cannot read, however often it is tried.
            Self::Refused(Refusal::Record) => Reason::CannotMove,
            Self::Refused(_) => Reason::DestinationRefused,
            Self::Silent => Reason::DestinationLost,
            Self::Leaseless => Reason::Leaseless,
        }
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped(why) => write!(f, "{why}"),
            Self::Refused(why) => write!(f, "the other end does not take it: {why}"),
            Self::Silent => f.write_str("the other end does not answer"),
            Self::Leaseless => f.write_str("this board has no lease"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The guest is being sent.
    Sending,
    /// All was sent; the other board is to say that it has it.
    Sent,
    /// The cluster decides.
    Asking,
    /// The guest goes on, or goes; the log of what it writes ends.
    Ending,
}

/// Where a guest goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// To a board, and goes on there.
    Board(BoardId),
    /// To a file, and goes on here.
    File,
}

/// A guest that leaves.
pub struct Departure {
    place: usize,
    to: Target,
    sender: Sender,
    outlet: StreamSender,
    buffer: Box<[u8; MAX_SECTION]>,
    /// What of the buffer is still to be sent.
    section: Range<usize>,
    phase: Phase,
    /// It was saved, and goes on here.
    has_gone_on: bool,
    /// The other board has taken the first chunk: it has a place for the guest, with clear memory.
    is_let_in: bool,
    /// The guest may not be still for longer than the operator has said, hand-over and all.
    is_bound: bool,
    asked: Micros,
}

impl Departure {
    /// The guest of the way's place is to go there, within `limits`.
    pub fn new(way: Route, to: Target, limits: Limits) -> Box<Self> {
        Box::new(Self {
            place: way.place,
            to,
            sender: Sender::new(limits),
            outlet: StreamSender::new(way),
            buffer: room(),
            section: 0..0,
            phase: Phase::Sending,
            has_gone_on: false,
            is_let_in: false,
            is_bound: limits.at_worst == limits.downtime,
            asked: now(),
        })
    }

    pub fn way(&self) -> &Route {
        &self.outlet.way
    }

    fn name(&self) -> StreamId {
        self.way().key.name()
    }

    /// Hears what has come, and goes on by a step.
    pub fn turn(&mut self, host: &impl Host) -> Poll {
        let over = inbox::is_cancelled(self.place) || guests::is_copied(self.place).is_none();
        if over && self.phase != Phase::Ending {
            self.end();
        }
        // What is heard may take it on to the next step.
        if self.phase == Phase::Sent
            && let Some(due) = self.held()
        {
            return Poll::Until(due);
        }
        self.hear();
        if let Some(due) = self.held() {
            return Poll::Until(due);
        }
        let result = match self.phase {
            Phase::Ending => return self.end_log(),
            Phase::Asking => return Poll::Until(u64::MAX),
            Phase::Sending => self.send(host),
            Phase::Sent => self.ask(host),
        };
        result.unwrap_or_else(|why| {
            warn!("guest {} stays here: {why}", self.slot().guest.name);
            let StreamId { guest, epoch, id } = self.name();
            let reason = why.reason();
            events::publish(Local::Stays {
                guest,
                epoch,
                id,
                reason,
            });
            self.end();
            Poll::Busy
        })
    }

    /// Whether it is to wait before what it does next; until when.
    fn held(&self) -> Option<u64> {
        let step = match self.phase {
            Phase::Asking | Phase::Ending => return None,
            Phase::Sent if self.outlet.out.status() == ReceiverStatus::Whole => Step::Complete,
            Phase::Sent => Step::Sent,
            Phase::Sending if !self.is_let_in => match self.sender.report().sent {
                0 => Step::Knock,
                _ => return None,
            },
            Phase::Sending => self.sender.stands()?,
        };
        breakpoint::waits(step, self.place)
    }

    fn hear(&mut self) {
        self.outlet.hear();
        if !self.is_let_in && self.outlet.out.first_missing() > 0 {
            self.is_let_in = true;
            self.sender.is_taken();
        }
    }

    /// Sends what there is room for.
    fn send(&mut self, host: &impl Host) -> Result<Poll, Failed> {
        self.look_at_peer()?;
        if self.section.is_empty() && self.has_gone_on {
            self.phase = Phase::Sent;
            return Ok(Poll::Busy);
        }
        if self.section.is_empty()
            && (!self.sender.is_round_over() || self.outlet.out.is_all_acked())
        {
            let slot = self.slot();
            if let Some(trip) = self.outlet.out.shortest().filter(|_| self.is_bound) {
                self.sender.hands_over_in(HAND_OVER_TRIPS * trip.0);
            }
            let step = self.sender.step(slot, &mut self.buffer[..]);
            match step.map_err(Failed::Stopped)? {
                Sent::More => return Ok(Poll::Busy),
                Sent::Section(length) => {
                    self.section = 0..length;
                    self.tell();
                    return Ok(Poll::Busy);
                }
                Sent::End => {
                    self.all_read();
                    return Ok(Poll::Busy);
                }
            }
        }
        Ok(self.send_section(host))
    }

    /// Sends a batch. If there is none it waits until something comes, a chunk is taken for lost, or the other board is
    /// to be asked.
    fn send_section(&mut self, host: &impl Host) -> Poll {
        let (chunks, bytes) = self.outlet.send(host, &self.buffer[self.section.clone()]);
        self.section.start += bytes;
        match chunks {
            0 => Poll::Until(self.outlet.due(ASK_EVERY)),
            _ => Poll::Busy,
        }
    }

    /// All of the guest was read. One that is saved goes on; how that went is told behind it.
    fn all_read(&mut self) {
        if let Target::Board(_) = self.to {
            self.phase = Phase::Sent;
            return;
        }
        let report = *self.sender.report();
        snapshot::begin(self.name().id);
        self.sender.give_up(self.slot());
        let still = microseconds(timer::now() - report.frozen_at);
        let told = SaveSummary {
            // A limit of a second is kept.
            still_us: still as u32,
            rounds: report.rounds,
        };
        self.buffer[..SaveSummary::BYTES].copy_from_slice(&told.to_bytes());
        (self.section, self.has_gone_on) = (0..SaveSummary::BYTES, true);
        info!(
            "guest {} is saved: {} rounds, {} bytes, {still} us still",
            self.slot().guest.name,
            report.rounds,
            report.sent,
        );
    }

    /// All was sent: has it come?
    fn ask(&mut self, host: &impl Host) -> Result<Poll, Failed> {
        self.look_at_peer()?;
        if self.outlet.out.status() == ReceiverStatus::Whole
            && let Target::Board(to) = self.to
        {
            inbox::put_report(self.place, self.name(), *self.sender.report());
            let StreamId { guest, epoch, id } = self.name();
            events::publish(Local::Ready { guest, epoch, id });
            self.phase = Phase::Asking;
            progress::update(self.name(), |told| {
                self.sender.tell(told);
                told.rest_us = progress::saturate(self.sender.rests());
                told.step = Told::Asks;
            });
            let (round_trip, repeats) = self.outlet.out.report();
            info!(
                "guest {} is at board {}: {}; a round trip takes {} us, {repeats} datagrams went twice",
                self.slot().guest.name,
                to,
                report::summary(*self.sender.report(), timer::now()),
                round_trip.0,
            );
            return Ok(Poll::Busy);
        }
        if self.outlet.out.status() == ReceiverStatus::Whole {
            self.end();
            return Ok(Poll::Busy);
        }
        if self.outlet.out.is_all_acked() && now().since(self.asked) >= ASK_EVERY {
            self.asked = now();
            self.outlet.ask(host);
        }
        Ok(self.send_section(host))
    }

    /// Tells how it goes.
    fn tell(&self) {
        if self.is_let_in {
            progress::update(self.name(), |told| self.sender.tell(told));
        }
    }

    fn look_at_peer(&self) -> Result<(), Failed> {
        if let ReceiverStatus::Refused(why) = self.outlet.out.status() {
            return Err(Failed::Refused(why));
        }
        let may_leave = || {
            guests::gate(self.place)
                .permit()
                .covers(kernel::time::now())
        };
        if self.to == Target::File && !may_leave() {
            return Err(Failed::Leaseless);
        }
        if self.outlet.is_silent(TIMEOUT) {
            return Err(Failed::Silent);
        }
        Ok(())
    }

    /// The move is over here. The guest goes on unless it is frozen, or gone.
    fn end(&mut self) {
        progress::update(self.name(), |told| {
            if told.step != Told::Left {
                told.step = Told::Stays;
            }
        });
        self.sender.give_up(self.slot());
        self.phase = Phase::Ending;
    }

    fn end_log(&mut self) -> Poll {
        if matches!(self.sender.step(self.slot(), &mut []), Ok(Sent::More)) {
            return Poll::Busy;
        }
        guests::end_copy(self.place);
        Poll::Over
    }

    fn slot(&self) -> &'static GuestSlot {
        guests::find(self.place).expect("a guest that is copied stays")
    }
}
