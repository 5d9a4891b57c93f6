//! Requests to a guest's `qemu-guest-agent`, which the guest's board relays. A tool repeats one to learn how far it is.

use crate::wire::codec::{choice, record};

/// The most of an agent's answer that one message carries.
pub const PAGE_BYTES: usize = super::CONSOLE_BYTES;

/// A part of an agent's answer: untrusted bytes that should be JSON.
pub type AnswerPage = heapless::Vec<u8, PAGE_BYTES>;

choice! {
    /// What a tool asks for.
    GuestAgentCommand {
        /// The guest's network interfaces.
        Interfaces = 0,
        /// Freezes its file systems. The board thaws them by itself some seconds after the last such request.
        Freeze = 1,
        /// Ends or abandons the freeze with the same token.
        Thaw = 2,
        /// The answer of a container's init to the message with the same token. The board sends all pages from the
        /// offset on.
        Stream = 3,
    }
}

record! {
    /// A request.
    #[derive(Copy)]
    GuestAgentRequest {
        /// What is asked for.
        command: GuestAgentCommand,
        /// A random number that the tool has chosen. It names a freeze, or a message to an init.
        token: u64,
        /// The first byte that is wanted of the agent's answer.
        offset: u16,
    }
}

record! {
    /// Says where a page belongs in a message to a container's init.
    #[derive(Copy)]
    MessagePart {
        /// A random number that the tool has chosen for the message.
        token: u64,
        /// The length of the whole message, in bytes.
        length: u16,
        /// Which page this is. All but the last have [`PAGE_BYTES`].
        index: u8,
    }
}

choice! {
    /// How far a request is.
    GuestAgentStatus {
        /// The guest does not run on this board, or no program in it has the port open.
        Absent = 0,
        /// The agent has not answered in time.
        Silent = 1,
        /// Another tool's freeze has not ended yet, or it is another message's turn.
        Busy = 2,
        /// The agent has been asked. For a thaw this also means that the freeze lasted until the request.
        Pending = 3,
        /// The agent has answered, frozen or thawed.
        Done = 4,
        /// The agent has answered the freeze or the message with an error.
        Refused = 5,
        /// The freeze has ended before its time, or is unknown to the board. A message has to be sent again.
        Lost = 6,
    }
}

/// A board's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestAgentReply {
    /// How far the request is.
    pub status: GuestAgentStatus,
    /// The same for all pages of one answer.
    pub serial: u32,
    /// The agent's answer from the requested offset on. A page that is not full is the last.
    pub page: AnswerPage,
}

impl GuestAgentReply {
    /// The reply for a guest without an agent.
    #[must_use]
    pub fn absent() -> Self {
        Self::new(GuestAgentStatus::Absent, 0, &[], 0)
    }

    /// A reply with the page of `answer` that begins at `offset`.
    #[must_use]
    pub fn new(status: GuestAgentStatus, serial: u32, answer: &[u8], offset: u16) -> Self {
        let page = answer
            .iter()
            .copied()
            .skip(offset.into())
            .take(PAGE_BYTES)
            .collect();
        Self {
            status,
            serial,
            page,
        }
    }
}
