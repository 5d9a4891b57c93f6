//! One TCP connection to a service, with one question in flight at most.

use std::net::SocketAddrV4;

use smoltcp::iface::{PollResult, SocketHandle, SocketSet};
use smoltcp::socket::tcp::{Socket, SocketBuffer, State};

use super::{Stack, instant};
use crate::drill::client::parse;
use crate::drill::trace::{ConnectionError, Observation, Timestamp};

/// The longest question or answer, in bytes.
const MAX_LINE: usize = 128;
/// When Linux would send its second SYN.
const CONNECT_TIMEOUT_US: u64 = 1_000_000;
/// Long enough for five retransmissions.
const ANSWER_TIMEOUT_US: u64 = 10_000_000;

/// What a connection is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It asks one question, and closes.
    New,
    /// It stays open, and asks from time to time.
    Held,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Connecting,
    Asking,
    Idle,
    Closing,
}

pub struct Connection {
    /// A set of its own, because smoltcp visits every socket of a set for each frame.
    sockets: SocketSet<'static>,
    handle: SocketHandle,
    kind: Kind,
    step: Step,
    step_began: Timestamp,
    question: u64,
    is_last_question: bool,
    /// The boot identity in the first answer.
    backend: Option<String>,
    longest_wait_us: u64,
}

impl Connection {
    pub fn new(now: Timestamp, kind: Kind, question: u64) -> Self {
        let buffer = || SocketBuffer::new(vec![0; MAX_LINE]);
        let mut socket = Socket::new(buffer(), buffer());
        // An idle connection then has no timer, and need not be polled.
        socket.set_ack_delay(None);
        let mut sockets = SocketSet::new(Vec::new());
        Self {
            handle: sockets.add(socket),
            sockets,
            kind,
            step: Step::Connecting,
            step_began: now,
            question,
            is_last_question: kind == Kind::New,
            backend: None,
            longest_wait_us: 0,
        }
    }

    /// Sends the only SYN. `None` if no connection can be made to such an address.
    pub fn connect(
        &mut self,
        now: Timestamp,
        stack: &mut Stack,
        port: u16,
        to: SocketAddrV4,
    ) -> Option<()> {
        self.socket()
            .connect(stack.interface.context(), (*to.ip(), to.port()), port)
            .ok()?;
        self.transmit(now, stack);
        Some(())
    }

    pub fn was_answered(&self) -> bool {
        self.backend.is_some()
    }

    /// Asks the next question, unless one is in flight.
    pub fn ask_again(&mut self, now: Timestamp, is_last: bool) {
        if self.step == Step::Idle {
            self.question += 1;
            self.is_last_question = is_last;
            self.ask(now);
        }
    }

    pub fn receive(&mut self, now: Timestamp, stack: &mut Stack, frame: &[u8]) {
        stack.receive(now, frame, &mut self.sockets);
    }

    /// Reacts to what has come and to the time. False once the connection has ended.
    pub fn poll(&mut self, now: Timestamp, stack: &mut Stack, seen: &mut Vec<Observation>) -> bool {
        if self.step == Step::Idle && self.socket().state() == State::Established {
            return true;
        }
        if let Err(error) = self.advance(now, seen) {
            seen.extend(match self.kind {
                Kind::New => Some(Observation::Failed {
                    number: self.question,
                    error,
                }),
                Kind::Held => self
                    .backend
                    .take()
                    .map(|boot| Observation::Broke { boot, error }),
            });
            return false;
        }
        if self.step != Step::Connecting {
            self.transmit(now, stack);
        }
        self.socket().is_open()
    }

    fn advance(
        &mut self,
        now: Timestamp,
        seen: &mut Vec<Observation>,
    ) -> Result<(), ConnectionError> {
        let waited = now.saturating_sub(self.step_began);
        match (self.step, self.socket().state()) {
            (Step::Connecting, State::Established) => self.ask(now),
            (Step::Connecting, State::Closed) => return Err(ConnectionError::Refused),
            (Step::Connecting, _) if waited > CONNECT_TIMEOUT_US => {
                return Err(ConnectionError::Timeout);
            }
            (Step::Closing, _) if waited > ANSWER_TIMEOUT_US => self.socket().abort(),
            (Step::Connecting | Step::Closing, _) => {}
            (_, State::Established) if waited > ANSWER_TIMEOUT_US => {
                return Err(ConnectionError::Timeout);
            }
            (_, State::Established) => return self.read_answer(waited, seen),
            _ => return Err(ConnectionError::Reset),
        }
        Ok(())
    }

    fn read_answer(
        &mut self,
        waited: u64,
        seen: &mut Vec<Observation>,
    ) -> Result<(), ConnectionError> {
        let mut line = [0; MAX_LINE];
        let length = self.socket().peek_slice(&mut line).unwrap_or(0);
        if !line[..length].ends_with(b"\n") {
            return Ok(());
        }
        let length = self.socket().recv_slice(&mut line).unwrap_or(0);
        let Some(Observation::Answered {
            number,
            boot,
            counter,
        }) = parse(&line[..length])
        else {
            return Err(ConnectionError::WrongAnswer);
        };
        if number != self.question || *self.backend.get_or_insert_with(|| boot.clone()) != boot {
            return Err(ConnectionError::WrongAnswer);
        }
        self.longest_wait_us = self.longest_wait_us.max(waited);
        self.step = Step::Idle;
        if self.is_last_question {
            self.step = Step::Closing;
            self.socket().close();
            seen.push(match self.kind {
                Kind::New => Observation::Answered {
                    number,
                    boot,
                    counter,
                },
                Kind::Held => Observation::Survived {
                    boot,
                    longest_wait_us: self.longest_wait_us,
                },
            });
        }
        Ok(())
    }

    fn ask(&mut self, now: Timestamp) {
        let line = format!("{}\n", self.question);
        // This fails only on a closed connection, which the next poll reports.
        let _ = self.socket().send_slice(line.as_bytes());
        (self.step, self.step_began) = (Step::Asking, now);
    }

    fn transmit(&mut self, now: Timestamp, Stack { interface, nic }: &mut Stack) {
        while interface.poll_egress(instant(now), nic, &mut self.sockets) != PollResult::None {}
    }

    fn socket(&mut self) -> &mut Socket<'static> {
        self.sockets.get_mut(self.handle)
    }
}
