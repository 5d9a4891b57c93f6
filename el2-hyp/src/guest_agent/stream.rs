//! Relays tools' messages to the init of a container guest, one at a time (docs/internals/containers.md).
//!
//! Every message can be repeated. So whatever goes wrong, the relay forgets the message and reports it as `Lost`, and
//! its tool sends it again. One buffer holds first the command and then its answer. Only tools' requests and polls
//! allocate and free it, so that never happens on a guest's exit path.

use alloc::vec::Vec;

use super::{Command, Phase, Reply, Session, Status, returned_string};

/// The longest message or answer, as Base64 text.
pub const MAX_MESSAGE_BYTES: usize = 16_000;
/// The length of each page of a message but the last.
pub const MESSAGE_PAGE_BYTES: usize = 1_024;
/// A message loses its turn, or its place in the queue, when its tool has not asked about it for so long.
pub(super) const MESSAGE_LEASE_MS: u64 = 1_000;
/// How many messages wait in order. The tools of any others keep trying.
const MAX_WAITING: usize = 8;

const PREFIX: &[u8] = br#"{"execute":"hearth-stream","arguments":{"data":""#;
const SUFFIX: &[u8] = b"\"}}\n";
/// The longest line in either direction.
pub const BUFFER_BYTES: usize = PREFIX.len() + MAX_MESSAGE_BYTES + SUFFIX.len();

const _: () = assert!(MAX_MESSAGE_BYTES.div_ceil(MESSAGE_PAGE_BYTES) < u32::BITS as usize);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The pages with these bits are missing. Without any, the message waits for the session.
    Collecting(u32),
    Sending,
    Receiving,
    Answered,
    /// The tool has been sent the answer, which is kept only until another message needs the buffer.
    Delivered,
}

/// A message's claim to the buffer.
struct Ticket {
    token: u64,
    expires_ms: u64,
}

/// The message whose turn it is.
struct Exchange {
    ticket: Ticket,
    stage: Stage,
    /// Tells apart the answers to repetitions of the message.
    serial: u32,
    buffer: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Relay {
    current: Option<Exchange>,
    /// The oldest is first.
    waiting: heapless::Vec<Ticket, MAX_WAITING>,
}

impl Relay {
    pub fn is_in_use(&self) -> bool {
        self.current.is_some()
    }

    /// The rest of the command after `sent` bytes.
    pub fn unsent(&self, sent: usize) -> &[u8] {
        let sending = self
            .current
            .as_ref()
            .filter(|it| it.stage == Stage::Sending);
        sending.map_or(&[], |it| &it.buffer[sent..])
    }

    fn exchange(&mut self, token: u64) -> Option<&mut Exchange> {
        self.current.as_mut().filter(|it| it.ticket.token == token)
    }

    /// Extends a message's lease. Returns false if the message is unknown.
    fn renew(&mut self, token: u64, now_ms: u64) -> bool {
        let current = self.current.iter_mut().map(|it| &mut it.ticket);
        let ticket = current
            .chain(&mut self.waiting)
            .find(|it| it.token == token);
        ticket
            .map(|it| it.expires_ms = now_ms + MESSAGE_LEASE_MS)
            .is_some()
    }

    fn may_begin(&self, token: u64) -> bool {
        self.current
            .as_ref()
            .is_none_or(|it| it.stage == Stage::Delivered)
            && self.waiting.first().is_some_and(|it| it.token == token)
    }

    /// Gives the turn to the first message that waits, unless there is no memory for it.
    fn begin(&mut self, length: usize) {
        let mut buffer = self.current.take().map_or_else(Vec::new, |it| it.buffer);
        buffer.clear();
        if buffer.try_reserve_exact(BUFFER_BYTES).is_ok() {
            buffer.extend_from_slice(PREFIX);
            buffer.resize(PREFIX.len() + length, 0);
            buffer.extend_from_slice(SUFFIX);
            self.current = Some(Exchange {
                ticket: self.waiting.remove(0),
                stage: Stage::Collecting((1 << length.div_ceil(MESSAGE_PAGE_BYTES)) - 1),
                serial: 0,
                buffer,
            });
        }
    }
}

impl Session {
    /// Takes page `index` of a message of `length` bytes, in any order. A page of the wrong size is dropped. So is one
    /// that is not Base64, since it could smuggle in another command.
    pub fn put_page(&mut self, token: u64, length: u16, index: u8, page: &[u8], now_ms: u64) {
        self.poll(now_ms);
        let (length, offset) = (usize::from(length), usize::from(index) * MESSAGE_PAGE_BYTES);
        let is_base64 = |it: &u8| it.is_ascii_alphanumeric() || matches!(it, b'+' | b'/' | b'=');
        let is_valid = (offset + 1..=MAX_MESSAGE_BYTES).contains(&length)
            && page.len() == MESSAGE_PAGE_BYTES.min(length - offset)
            && page.iter().all(is_base64);
        if !is_valid || !self.is_connected {
            return;
        }
        let relay = &mut self.relay;
        if !relay.renew(token, now_ms) {
            let expires_ms = now_ms + MESSAGE_LEASE_MS;
            // With a full queue the message stays unknown, and is sent again.
            let _ = relay.waiting.push(Ticket { token, expires_ms });
        }
        if relay.may_begin(token) {
            relay.begin(length);
        }
        if let Some(exchange) = relay.exchange(token)
            && let Stage::Collecting(missing) = &mut exchange.stage
            && exchange.buffer.len() == PREFIX.len() + length + SUFFIX.len()
        {
            exchange.buffer[PREFIX.len() + offset..][..page.len()].copy_from_slice(page);
            *missing &= !(1 << index);
        }
    }

    /// Sends a complete message to the init, or reports how far it is.
    pub(super) fn relay_message(&mut self, token: u64) -> Reply<'_> {
        let is_known = self.relay.renew(token, self.now_ms);
        let stage = self.relay.exchange(token).map(|it| it.stage);
        let status = match (stage, self.obstacle()) {
            (Some(Stage::Answered | Stage::Delivered), _) => return self.deliver_answer(),
            (_, Some(obstacle)) => obstacle,
            (Some(Stage::Collecting(0)), _) if self.phase == Phase::Idle => {
                self.begin(Command::Stream);
                if let Some(exchange) = &mut self.relay.current {
                    (exchange.stage, exchange.serial) = (Stage::Sending, self.serial);
                }
                Status::Pending
            }
            (Some(Stage::Collecting(0) | Stage::Sending | Stage::Receiving), _) => Status::Pending,
            (None, _) if is_known && !self.relay.may_begin(token) => Status::Busy,
            (Some(Stage::Collecting(_)) | None, _) => Status::Lost,
        };
        status.into()
    }

    fn deliver_answer(&mut self) -> Reply<'_> {
        let answer = self.relay.current.as_mut().and_then(|exchange| {
            exchange.stage = Stage::Delivered;
            let text =
                returned_string(&exchange.buffer).filter(|it| it.len() <= MAX_MESSAGE_BYTES)?;
            Some(Reply {
                status: Status::Done,
                serial: exchange.serial,
                text,
            })
        });
        answer.unwrap_or(Status::Refused.into())
    }

    /// Takes bytes of the answer. Those that come before the whole command has been sent are no answer.
    pub(super) fn receive_answer(&mut self, bytes: &[u8]) {
        let is_sent = self.output().is_empty();
        let Some(exchange) = self.relay.current.as_mut().filter(|_| is_sent) else {
            return;
        };
        if exchange.stage == Stage::Sending {
            exchange.stage = Stage::Receiving;
            exchange.buffer.clear();
        }
        let end = bytes.iter().position(|it| *it == b'\n');
        let length = end
            .unwrap_or(bytes.len())
            .min(BUFFER_BYTES - exchange.buffer.len());
        exchange.buffer.extend_from_slice(&bytes[..length]);
        if length < bytes.len() {
            exchange.stage = Stage::Answered;
            self.become_idle();
        }
    }

    /// Forgets the messages whose tools have gone, and one that has timed out or has given way to another command.
    pub(super) fn expire_messages(&mut self) {
        let (now_ms, is_relaying) = (self.now_ms, self.phase.is_about(Command::Stream));
        self.relay.waiting.retain(|it| now_ms < it.expires_ms);
        self.relay.current.take_if(|it| {
            let is_abandoned =
                matches!(it.stage, Stage::Sending | Stage::Receiving) && !is_relaying;
            is_abandoned || it.ticket.expires_ms <= now_ms
        });
        if is_relaying && self.relay.current.is_none() {
            self.become_idle();
        }
    }
}
