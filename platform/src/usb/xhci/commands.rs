//! The command ring (xHCI, section 4.6).
//!
//! Commands complete in order, and their timeouts are kept here. So a task that is no longer polled holds up no other.

use super::memory::SharedPage;
use super::registers::Registers;
use super::ring::Ring;
use super::trb::{Trb, code};
use crate::device::Host;
use crate::usb::Error;

/// A command is aborted after this time. If that takes as long again, the controller has failed.
const TIMEOUT_US: u64 = 5_000_000;
/// How many of the latest commands are remembered. A task has only one at a time.
const HISTORY: usize = 64;

#[derive(Clone, Copy, Default)]
struct Entry {
    /// The address of its TRB, with the cycle bit.
    pointer: u64,
    event: Trb,
}

pub struct Commands {
    pub ring: Ring,
    entries: [Entry; HISTORY],
    issued: usize,
    completed: usize,
    /// Of the oldest command that has not completed.
    deadline: u64,
    was_aborted: bool,
    /// The doorbell has to wait until an abort has stopped the ring.
    is_stopping: bool,
}

impl Commands {
    pub fn new(host: &impl Host, page: SharedPage) -> Self {
        Self {
            ring: Ring::new(host, page),
            entries: [Entry::default(); _],
            issued: 0,
            completed: 0,
            deadline: 0,
            was_aborted: false,
            is_stopping: false,
        }
    }

    /// Starts a command, and returns its number.
    pub fn issue(
        &mut self,
        registers: &Registers<impl Host>,
        command: Trb,
    ) -> Result<usize, Error> {
        let (host, number) = (&registers.function.host, self.issued);
        match number - self.completed {
            0 => self.deadline = host.now() + TIMEOUT_US,
            HISTORY => return Err(Error::Timeout),
            _ => {}
        }
        self.entries[number % HISTORY].pointer = self.ring.enqueue_pointer();
        self.issued += 1;
        self.ring.push(command);
        self.ring.publish(host);
        if !self.is_stopping {
            registers.ring_doorbell(0, 0);
        }
        Ok(number)
    }

    /// A command's event, once it has succeeded.
    pub fn outcome(&self, number: usize) -> Result<Option<Trb>, Error> {
        match self.entries[number % HISTORY].event {
            _ if number >= self.completed => Ok(None),
            _ if self.issued - number > HISTORY => Err(Error::Timeout),
            event if event.code() == code::SUCCESS => Ok(Some(event)),
            event => Err(event.error()),
        }
    }

    pub fn handle(&mut self, registers: &Registers<impl Host>, event: Trb) {
        let is_busy = self.completed < self.issued;
        let oldest = &mut self.entries[self.completed % HISTORY];
        if event.code() == code::COMMAND_RING_STOPPED {
            self.is_stopping = false;
            if is_busy {
                registers.ring_doorbell(0, 0);
            }
        } else if is_busy && event.parameter == oldest.pointer & !1 {
            oldest.event = event;
            self.completed += 1;
            self.deadline = registers.function.host.now() + TIMEOUT_US;
            self.was_aborted = false;
        }
    }

    /// Aborts a command that takes too long. Returns false if that has not helped.
    pub fn check(&mut self, registers: &Registers<impl Host>, now: u64) -> bool {
        if self.completed == self.issued || now < self.deadline {
            return true;
        }
        if self.was_aborted {
            return false;
        }
        let next = match self.completed + 1 {
            next if next < self.issued => self.entries[next % HISTORY].pointer,
            _ => self.ring.enqueue_pointer(),
        };
        registers.abort_command(next);
        (self.was_aborted, self.is_stopping, self.deadline) = (true, true, now + TIMEOUT_US);
        true
    }
}
