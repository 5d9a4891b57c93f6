//! Relaying tools' requests to a guest's `qemu-guest-agent`, pinging it, and thawing its file systems in time.

use cluster_proto::service::guest_agent::{
    GuestAgentCommand, GuestAgentReply, GuestAgentRequest, GuestAgentStatus,
};
use el2_hyp::guest::Guest;
use el2_hyp::guest_agent::{Request, Status};
use el2_hyp::host::Host;

use super::table::Guests;
use crate::time::{self, Ticks};

/// How often the timeouts of a session are checked while it has any.
const POLL_US: u64 = 250_000;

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
        }
        relayed
    }

    /// Pings a guest's agent if that is due, and tells whether it answers. A paused or sleeping guest is `Busy`.
    #[cold]
    pub fn ping_guest_agent(&self, host: &impl Host, id: usize) -> GuestAgentStatus {
        let lifecycle = self.lifecycles[id].lock();
        let Some(slot) = self
            .find(id)
            .filter(|it| lifecycle.is_active() && !it.guest.is_asleep())
        else {
            return GuestAgentStatus::Busy;
        };
        let mut status = Status::Absent;
        slot.guest
            .with_agent(host, &mut |session, now_ms| status = session.ping(now_ms));
        wire_status(status)
    }
}

/// Handles the session's timeouts. Returns when that is due again.
pub(super) fn poll(host: &impl Host, guest: &Guest) -> Option<Ticks> {
    let mut is_busy = false;
    guest.with_agent(host, &mut |session, now_ms| is_busy = session.poll(now_ms));
    is_busy.then(|| time::after_us(POLL_US))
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
