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
    command: Trb,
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
    /// New commands have to wait until an abort has stopped the ring.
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
        self.entries[number % HISTORY].command = command;
        self.issued += 1;
        if !self.is_stopping {
            self.send(registers, number);
        }
        Ok(number)
    }

    fn send(&mut self, registers: &Registers<impl Host>, number: usize) {
        let entry = &mut self.entries[number % HISTORY];
        entry.pointer = self.ring.enqueue_pointer();
        self.ring.push(entry.command);
        self.ring.publish(&registers.function.host);
        registers.ring_doorbell(0, 0);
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
            // The abort may have moved the controller's position, so the ring starts afresh.
            self.ring = Ring::new(&registers.function.host, self.ring.page);
            registers.set_command_ring(self.ring.enqueue_pointer());
            (self.completed..self.issued).for_each(|number| self.send(registers, number));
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
        registers.abort_command(self.ring.page.bus);
        (self.was_aborted, self.is_stopping, self.deadline) = (true, true, now + TIMEOUT_US);
        true
    }
}
