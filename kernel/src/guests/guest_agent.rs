//! Relaying tools' requests to a guest's `qemu-guest-agent`, pinging it, thawing its file systems in time, and
//! setting its clock.

use cluster_proto::service::guest_agent::{
    GuestAgentCommand, GuestAgentReply, GuestAgentRequest, GuestAgentStatus, MessagePart,
    PAGE_BYTES,
};
use el2_hyp::guest_agent::{ClockOutcome, MESSAGE_PAGE_BYTES, Request, Session, Status};
use el2_hyp::host::Host;

use super::host::GuestHost;
use super::slot::GuestSlot;
use super::table::Guests;
use crate::time::{self, Ticks};
use crate::{info, warn};

/// How often the timeouts of a session are checked while it has any.
const POLL_US: u64 = 250_000;
/// How often a check of the clock looks whether the agent has started, or the board has learned the time.
const CLOCK_POLL_US: u64 = 1_000_000;
/// A guest's counter runs while it is suspended, but not every kernel accounts for a gap of this length.
const LONG_PAUSE_US: u64 = 5_000_000;
/// How often a container's init is told the time. At a crystal's tolerance its clock drifts by 13 ms meanwhile.
const TELL_TIME_US: u64 = 64_000_000;

/// Notices when a running guest may have lost time.
pub(super) struct LostTime {
    suspended_at: Ticks,
    /// The agent's session has yet to be told.
    is_suspected: bool,
    /// When a container is next told the time.
    tell_at: Ticks,
}

impl LostTime {
    pub const NONE: Self = Self {
        suspended_at: Ticks(0),
        is_suspected: false,
        tell_at: Ticks(0),
    };

    /// A record does not tell how old it is: it may come from a file, a standby, or a migration that an outage has
    /// held up. Nor does it tell whether the previous board had finished its own check.
    pub fn note_arrival(&mut self) {
        self.is_suspected = true;
    }

    /// A board may learn the time only after its guests have booted, and a container has no NTP client.
    pub fn note_boot(&mut self, is_container: bool) {
        self.is_suspected |= is_container;
    }

    pub fn note_suspension(&mut self) {
        self.suspended_at = time::now();
    }

    pub fn note_resumption(&mut self) {
        self.is_suspected |= time::now().since(self.suspended_at) >= time::ticks(LONG_PAUSE_US);
    }
}

impl Guests {
    /// Starts a tool's request, or reports how far it is.
    #[cold]
    pub fn ask_guest_agent(
        &self,
        host: &impl Host,
        id: usize,
        asked: GuestAgentRequest,
    ) -> GuestAgentReply {
        let request = match asked.command {
            GuestAgentCommand::Interfaces => Request::Interfaces,
            GuestAgentCommand::Freeze => Request::Freeze(asked.token),
            GuestAgentCommand::Thaw => Request::Thaw(asked.token),
            GuestAgentCommand::Stream => Request::Stream(asked.token),
        };
        let mut relayed = GuestAgentReply::absent();
        let lifecycle = self.lifecycles[id].lock();
        // A suspended guest may already run, and have been thawed, on another board.
        if let Some(slot) = self.find(id).filter(|_| lifecycle.is_active()) {
            slot.guest.with_agent(host, &mut |session, now_ms| {
                let reply = session.request(request, now_ms);
                relayed = GuestAgentReply::new(
                    wire_status(reply.status),
                    reply.serial,
                    reply.text,
                    asked.offset,
                );
            });
            self.request_poll(id);
        } else if asked.command == GuestAgentCommand::Stream && lifecycle.is_running() {
            relayed.status = GuestAgentStatus::Busy;
        }
        relayed
    }

    /// Takes a page of a tool's message to a container's init.
    #[cold]
    pub(crate) fn tell_init(&self, host: &impl Host, id: usize, part: MessagePart, page: &[u8]) {
        const { assert!(PAGE_BYTES == MESSAGE_PAGE_BYTES) };
        let lifecycle = self.lifecycles[id].lock();
        if let Some(slot) = self.find(id).filter(|_| lifecycle.is_active()) {
            slot.guest.with_agent(host, &mut |session, now_ms| {
                session.put_page(part.token, part.length, part.index, page, now_ms)
            });
            self.request_poll(id);
        }
    }

    /// Runs [`Session::ping`] or [`Session::health`] for a guest's check. A paused or sleeping guest is `Busy`.
    #[cold]
    pub fn probe_guest_agent(
        &self,
        host: &impl Host,
        id: usize,
        probe: fn(&mut Session, u64) -> Status,
    ) -> GuestAgentStatus {
        let lifecycle = self.lifecycles[id].lock();
        let Some(slot) = self
            .find(id)
            .filter(|it| lifecycle.is_active() && !it.guest.is_asleep())
        else {
            return GuestAgentStatus::Busy;
        };
        let mut status = Status::Absent;
        slot.guest
            .with_agent(host, &mut |session, now_ms| status = probe(session, now_ms));
        wire_status(status)
    }
}

/// Handles the session's timeouts, checks the guest's clock if it may have lost time, and tells a container the time.
/// Returns when that is due again.
pub(super) fn poll(host: &impl GuestHost, slot: &GuestSlot, lost: &mut LostTime) -> Option<Ticks> {
    let (guest, is_container) = (&slot.guest, slot.source().guest.is_container());
    let is_time_due = is_container && time::now() >= lost.tell_at;
    if is_time_due {
        // An init that is busy gets the next one.
        lost.tell_at = time::after_us(TELL_TIME_US);
    }
    let is_suspected = core::mem::take(&mut lost.is_suspected);
    // A command could wake a sleeping guest.
    let real_time = host.real_time().filter(|_| !guest.is_asleep());
    let (mut delay_us, mut outcome) = (None, None);
    guest.with_agent(host, &mut |session, now_ms| {
        if is_suspected {
            session.check_clock();
        }
        session.poll(now_ms);
        outcome = real_time.and_then(|it| session.poll_clock(it));
        if let Some(time) = real_time.filter(|_| is_time_due) {
            session.tell_time(time);
        }
        // That may have begun a command.
        delay_us = match session.poll(now_ms) {
            true => Some(POLL_US),
            false => session.is_checking_clock().then_some(CLOCK_POLL_US),
        };
    });
    let name = &guest.name;
    match outcome {
        Some(ClockOutcome::Set { lag_ms }) => {
            info!(
                "guest {name}: its clock was {} s behind, and has been set",
                lag_ms / 1_000
            )
        }
        Some(ClockOutcome::Refused) => {
            warn!("guest {name}: its clock may be behind, and its agent does not set it")
        }
        None => {}
    }
    let deadlines = [
        delay_us.map(time::after_us),
        is_container.then_some(lost.tell_at),
    ];
    deadlines.into_iter().flatten().min()
}

fn wire_status(status: Status) -> GuestAgentStatus {
    match status {
        Status::Absent => GuestAgentStatus::Absent,
        Status::Silent => GuestAgentStatus::Silent,
        Status::Busy => GuestAgentStatus::Busy,
        Status::Pending => GuestAgentStatus::Pending,
        Status::Done => GuestAgentStatus::Done,
        Status::Refused => GuestAgentStatus::Refused,
        Status::Lost => GuestAgentStatus::Lost,
    }
}
