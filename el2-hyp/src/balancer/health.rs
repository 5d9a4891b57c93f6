//! The health check of one back end for one service, or of a guest for its own `check`.
//!
//! Its frames go straight into the guest's NIC and are not reordered, so this TCP client needs no buffer.

use core::fmt::Write as _;
use core::net::{Ipv4Addr, SocketAddrV4};
use core::ops::Range;

use heapless::{String, Vec};
use smoltcp::wire::TcpControl;

use super::config::{Check, MAX_CHECK_PATH, MAX_SERVICES};
use super::packet::{Flow, Packet, flag};
use crate::frame::Mac;
use crate::frame::build::{Arp, Built, Envelope};

/// Milliseconds from one check to the next, which is also a check's timeout.
pub const CHECK_INTERVAL_MS: u64 = 2_000;
/// From then on a check repeats its question at each poll, since a flooded guest loses most frames.
const REPEAT_AFTER_MS: u64 = 400;
/// Failures in a row that take a back end out, and successes that bring it back.
const FALL: u8 = 3;
const RISE: u8 = 2;
/// Addresses for which a guest without a known one is asked at each poll.
const SCAN_STEP: u8 = 8;

/// The ports from which checks come, by turns, so that a late answer is not taken for the next check's.
pub(super) const CHECK_PORTS: Range<u16> = 512..1024;
const PORTS_PER_SERVICE: u16 = (CHECK_PORTS.end - CHECK_PORTS.start) / MAX_SERVICES as u16;
/// Bytes of `HTTP/1.1 200`.
const STATUS_LINE: usize = 12;
const MAX_REQUEST: usize = MAX_CHECK_PATH + 96;
/// Bytes of a response that are accepted, so that a server can finish a usual page without an error in its log.
const MAX_RESPONSE: u32 = 64 << 10;

/// Why a check failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckFailure {
    /// The guest's IPv4 address is not known.
    NoAddress,
    /// No answer came before the next check.
    Timeout,
    /// The guest reset the connection.
    Refused,
    /// The HTTP status was not from 200 to 399.
    Status(u16),
    /// The answer did not begin with an HTTP status line.
    NotHttp,
}

/// What is checked, and in whose name.
pub(super) struct Target<'a> {
    /// Which block of [`CHECK_PORTS`] is used: for a service, its number.
    pub port_block: usize,
    pub check: &'a Check,
    pub source_mac: Mac,
    pub source: Ipv4Addr,
    /// The `Host` of an HTTP request.
    pub host: Ipv4Addr,
    pub mac: Mac,
    /// Unspecified while it is not known.
    pub address: Ipv4Addr,
}

impl Target<'_> {
    /// True if a guest's TCP segment is for this check.
    pub fn is_answered_by(&self, flow: &Flow) -> bool {
        block_of(flow.destination.port) == Some(self.port_block)
            && self.source.to_bits() == flow.destination.address
            && self.check.port() == Some(flow.source.port)
    }

    /// An ARP packet from the source to the guest.
    pub fn arp(&self, is_request: bool, target: Ipv4Addr) -> Built {
        Arp {
            is_request,
            sender_mac: self.source_mac,
            sender: self.source,
            target,
        }
        .build(self.mac)
    }

    /// Asks the guest for some addresses of the source's /24, from last byte `first` on. Returns where to continue.
    pub fn scan(&self, first: u8, send: &mut dyn FnMut(&Built)) -> u8 {
        let [a, b, c, own] = self.source.octets();
        for last in (first..=u8::MAX)
            .take(SCAN_STEP.into())
            .filter(|it| *it != own)
        {
            send(&self.arp(true, [a, b, c, last].into()));
        }
        first.wrapping_add(SCAN_STEP)
    }
}

fn block_of(port: u16) -> Option<usize> {
    CHECK_PORTS
        .contains(&port)
        .then(|| usize::from((port - CHECK_PORTS.start) / PORTS_PER_SERVICE))
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Closed,
    Connecting,
    /// The request was sent. The response starts at sequence number `start`.
    Reading {
        start: u32,
        received: u32,
    },
}

/// The results of the last checks, and the one in flight.
#[derive(Clone, Default)]
pub(super) struct Probe {
    /// None until enough checks in a row agree.
    pub is_healthy: Option<bool>,
    /// The result of the last check.
    pub failure: Option<CheckFailure>,
    /// Checks in a row that have all passed or all failed.
    streak: u8,
    pub awaits_result: bool,
    due_ms: u64,
    phase: Phase,
    round: u16,
    initial_sequence: u32,
    /// The next sequence number to send.
    sequence: u32,
    status_line: Vec<u8, STATUS_LINE>,
}

impl Probe {
    /// Ends the check in flight and begins the next if it is time, or else repeats what has not been answered.
    pub fn poll(&mut self, target: &Target, now_ms: u64, send: &mut dyn FnMut(&Built)) {
        if self.has_expired(now_ms) {
            self.end(target, send);
            self.begin(target, now_ms, send);
        } else {
            self.repeat(target, now_ms, send);
        }
    }

    pub fn has_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.due_ms
    }

    /// Ends the check in flight. If it has no result yet, it has timed out.
    pub fn end(&mut self, target: &Target, send: &mut dyn FnMut(&Built)) {
        self.conclude(Some(CheckFailure::Timeout));
        if self.phase != Phase::Closed {
            send(&self.close(target));
        }
    }

    pub fn repeat(&mut self, target: &Target, now_ms: u64, send: &mut dyn FnMut(&Built)) {
        if now_ms + CHECK_INTERVAL_MS >= self.due_ms + REPEAT_AFTER_MS
            && let Some(question) = self.question(target)
        {
            send(&question);
        }
    }

    pub fn begin(&mut self, target: &Target, now_ms: u64, send: &mut dyn FnMut(&Built)) {
        self.due_ms = now_ms + CHECK_INTERVAL_MS;
        self.awaits_result = true;
        if target.address.is_unspecified() {
            self.conclude(Some(CheckFailure::NoAddress));
        } else if *target.check != Check::Arp {
            // Sequence numbers rise by 250 a millisecond (RFC 9293, section 3.4.1).
            self.initial_sequence = (now_ms as u32).wrapping_mul(250);
            self.sequence = self.initial_sequence.wrapping_add(1);
            self.round = (self.round + 1) % PORTS_PER_SERVICE;
            self.phase = Phase::Connecting;
            self.status_line.clear();
        }
        if let Some(question) = self.question(target) {
            send(&question);
        }
    }

    /// The ARP request, SYN or HTTP request to which the check in flight awaits an answer.
    fn question(&mut self, target: &Target) -> Option<Built> {
        let envelope = self.envelope(target);
        match (self.phase, target.check) {
            _ if !self.awaits_result => None,
            (_, Check::Arp) => Some(target.arp(true, target.address)),
            (Phase::Connecting, _) => {
                Some(envelope.tcp(TcpControl::Syn, self.initial_sequence, None, &[]))
            }
            (Phase::Reading { start, received: 0 }, Check::Http(_, path)) => {
                let request = http_request(path, target.host);
                let first = self.initial_sequence.wrapping_add(1);
                self.sequence = first.wrapping_add(request.len() as u32);
                Some(envelope.tcp(TcpControl::Psh, first, Some(start), request.as_bytes()))
            }
            _ => None,
        }
    }

    /// Takes in an ARP reply of the guest's.
    pub fn hear_arp(&mut self, target: &Target, arp: &Arp) {
        if *target.check == Check::Arp && arp.sender == target.address {
            self.conclude(None);
        }
    }

    /// Takes in a TCP segment that the guest sends to a port of this service's checks, and returns the reply.
    pub fn hear_tcp(&mut self, target: &Target, flow: &Flow, segment: &Packet) -> Option<Built> {
        let envelope = self.envelope(target);
        let has = |flag| segment.tcp_flags() & flag != 0;
        match self.phase {
            _ if flow.destination.port != envelope.source.port() => None,
            Phase::Closed => None,
            _ if has(flag::RST) => {
                self.conclude(Some(CheckFailure::Refused));
                self.phase = Phase::Closed;
                None
            }
            Phase::Connecting
                if has(flag::SYN) && segment.tcp_acknowledgement() == self.sequence =>
            {
                self.connected(target, segment.tcp_next_sequence())
            }
            Phase::Reading { start, received }
                if segment.tcp_sequence() == start.wrapping_add(received) =>
            {
                let length = segment.tcp_payload().len() as u32;
                self.read(segment);
                let received = received + length;
                if has(flag::FIN) || received > MAX_RESPONSE {
                    self.conclude(Some(CheckFailure::NotHttp));
                    return Some(self.close(target));
                }
                self.phase = Phase::Reading { start, received };
                let acknowledged = Some(start.wrapping_add(received));
                (length > 0)
                    .then(|| envelope.tcp(TcpControl::None, self.sequence, acknowledged, &[]))
            }
            Phase::Connecting | Phase::Reading { .. } => None,
        }
    }

    fn connected(&mut self, target: &Target, start: u32) -> Option<Built> {
        if let Check::Tcp(_) = target.check {
            // A reset instead of the last ACK keeps the check out of the server's log.
            self.conclude(None);
            return Some(self.close(target));
        }
        self.phase = Phase::Reading { start, received: 0 };
        self.question(target)
    }

    /// Collects the status line. Even behind the longest TCP header, the copied headers have enough of the payload.
    fn read(&mut self, segment: &Packet) {
        let payload = segment.tcp_payload();
        let wanted = payload.len().min(STATUS_LINE - self.status_line.len());
        self.status_line.extend(
            segment
                .head()
                .iter()
                .skip(payload.start)
                .take(wanted)
                .copied(),
        );
        if self.status_line.is_full() {
            self.conclude(match parse_status(&self.status_line) {
                Some(200..400) => None,
                Some(status) => Some(CheckFailure::Status(status)),
                None => Some(CheckFailure::NotHttp),
            });
        }
    }

    fn close(&mut self, target: &Target) -> Built {
        self.phase = Phase::Closed;
        self.envelope(target)
            .tcp(TcpControl::Rst, self.sequence, None, &[])
    }

    /// Records the result of the check in flight, unless it has one.
    fn conclude(&mut self, failure: Option<CheckFailure>) {
        if !core::mem::take(&mut self.awaits_result) {
            return;
        }
        let has_passed = failure.is_none();
        if has_passed != self.failure.is_none() {
            self.streak = 0;
        }
        (self.failure, self.streak) = (failure, self.streak.saturating_add(1));
        if self.streak >= if has_passed { RISE } else { FALL } {
            self.is_healthy = Some(has_passed);
        }
    }

    fn envelope(&self, target: &Target) -> Envelope {
        let port = CHECK_PORTS.start + target.port_block as u16 * PORTS_PER_SERVICE + self.round;
        Envelope {
            source_mac: target.source_mac,
            destination_mac: target.mac,
            source: SocketAddrV4::new(target.source, port),
            destination: SocketAddrV4::new(target.address, target.check.port().unwrap_or(0)),
        }
    }
}

fn http_request(path: &str, host: Ipv4Addr) -> String<MAX_REQUEST> {
    let mut request = String::new();
    write!(
        request,
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: hearth\r\nConnection: close\r\n\r\n"
    )
    .expect("the path has a limit");
    request
}

fn parse_status(line: &[u8]) -> Option<u16> {
    let [_, b' ', digits @ ..] = line.strip_prefix(b"HTTP/1.")? else {
        return None;
    };
    core::str::from_utf8(digits).ok()?.parse().ok()
}
