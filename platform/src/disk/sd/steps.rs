//! One command after the other: what follows is decided when the controller has something to tell.

use tock_registers::fields::FieldValue;

use super::controller::{DATA_TIMEOUT_MS, ResponseKind};
use super::data::{self, Direction};
use super::registers::{BLOCK, COMMAND, ERRORS, EVENTS, offset};
use super::retry::TIMED_OUT;
use super::{Completion, Link, STALL_TIMEOUT_US, SdCard, SdError, Step};
use crate::device::Host;
use crate::disk::segments::{gather, scatter};
use crate::disk::{Failure, Fault, Operation, SECTOR_BYTES, Sector};

/// How often a card is asked how it is, before it is given up.
const QUESTIONS: u32 = 3;
/// Blocks that a core moves before it looks for other work, where there is no DMA.
const BLOCKS_AT_ONCE: u32 = 16;
/// How soon a busy card is asked again, microseconds.
const ASK_AGAIN_US: u64 = 200;
/// During a stall that pause grows to the stall's length divided by this, so that the core is left to other work.
const STALL_PER_PAUSE: u64 = 256;
/// A command of which nothing is heard for so long has failed, microseconds. The controller's own limit is shorter.
const SILENCE_US: u64 = 5_000_000;
const _: () = assert!(2 * DATA_TIMEOUT_MS * 1_000 < SILENCE_US);

/// The card's status in an answer (section 4.10.1): errors, the state, whether it takes data.
pub const CARD_ERRORS: u32 = 0xfdf9_0008;
const OUT_OF_RANGE: u32 = 1 << 31;
const READY_FOR_DATA: u32 = 1 << 8;
const STATE_TRANSFER: u32 = 4;

impl<H: Host> SdCard<H> {
    /// Lets the controller interrupt for what ends a step, or not at all.
    pub(super) fn signal(&self, on: bool) {
        let mut events = EVENTS::TRANSFER_DONE::SET.value | ERRORS;
        if self.dma.is_none() {
            events |= (EVENTS::READ_READY::SET + EVENTS::WRITE_READY::SET).value;
        }
        if matches!(self.step, Step::Busy { .. }) {
            events |= EVENTS::COMMAND_DONE::SET.value;
        }
        let events = if on { events } else { 0 };
        self.controller.write(offset::SIGNALLED, events);
    }

    /// Begins the next command of the first request, if there is one.
    pub(super) fn begin(&mut self) {
        // What the last one has left behind would raise the interrupt for ever.
        self.controller.write(offset::EVENTS, !0);
        if self.retries.hz() != self.identity.hz {
            self.change_clock();
        }
        let Some(request) = self.requests.front() else {
            self.step = Step::Idle;
            self.look_at = u64::MAX;
            return;
        };
        if request.is_erase() {
            return self.begin_erase(request.first, request.sectors);
        }
        let skip = request.done * SECTOR_BYTES;
        let left = request.sectors - request.done;
        let writes = request.operation == Operation::Write;
        let mut mode = COMMAND::DATA::SET
            + COMMAND::MULTIPLE::SET
            + COMMAND::COUNTED::SET
            + COMMAND::STOPS::SET;
        let (way, sectors) = match &self.dma {
            Some(dma) => {
                let host = self.controller.host();
                // SAFETY: `submit`'s caller promised it; the controller is between two commands.
                let way = unsafe { dma.prepare(host, &request.data, (skip, left), writes) };
                self.controller.write(offset::TABLE, dma.table);
                mode += COMMAND::DMA::SET;
                way
            }
            None => (Direction::Ported(0), left.min(data::MOST_SECTORS)),
        };
        if !writes {
            mode += COMMAND::READ::SET;
        }
        let block = BLOCK::SIZE.val(SECTOR_BYTES as u32) + BLOCK::COUNT.val(sectors as u32);
        // The number fits: a card of the largest kind has 2^32 sectors.
        let first = (request.first + request.done) as u32;
        self.controller.write(offset::BLOCK, block.value);
        let index = if writes { 25 } else { 18 };
        self.controller
            .send(index, first, ResponseKind::Short, mode);
        let now = self.controller.host().now();
        self.retries.note_attempt(now);
        (self.step, self.look_at) = (Step::Data { sectors, way }, now + SILENCE_US);
    }

    /// Asks the card for its status (CMD13); the interrupt says that it has answered.
    pub(super) fn ask(&mut self, sectors: u64, since: u64) {
        self.controller.write(offset::EVENTS, !0);
        self.controller.send(
            13,
            self.identity.address,
            ResponseKind::Short,
            FieldValue::<u32, COMMAND::Register>::none(),
        );
        self.step = Step::Busy { sectors, since };
        self.look_at = self.controller.host().now() + SILENCE_US;
    }

    /// Goes on as far as the controller has come. Gives a request that has ended with that.
    pub(super) fn run_steps(&mut self) -> Result<Option<Completion>, Fault> {
        for _ in 0..BLOCKS_AT_ONCE {
            let events = self.controller.read(offset::EVENTS);
            let is = |event: FieldValue<u32, EVENTS::Register>| events & event.mask() != 0;
            match self.step {
                Step::Idle => {
                    // What a command has left behind would raise the interrupt for ever.
                    self.controller.write(offset::EVENTS, events);
                    return Ok(None);
                }
                Step::Data {
                    sectors,
                    way: Direction::Ported(moved),
                } if moved < sectors && events & ERRORS == 0 => {
                    if is(EVENTS::READ_READY::SET + EVENTS::WRITE_READY::SET) {
                        self.port(sectors, moved);
                    } else if self.controller.host().now() < self.look_at {
                        return Ok(None);
                    } else {
                        return self.repair(TIMED_OUT);
                    }
                }
                // A transfer that is done counts, even if the controller has given up waiting for it (section 2.2.18).
                Step::Data { sectors, way }
                    if is(EVENTS::TRANSFER_DONE::SET)
                        && events & ERRORS & !EVENTS::DATA_TIMEOUT::SET.value == 0 =>
                {
                    if let Some(ended) = self.transferred(sectors, way)? {
                        return Ok(Some(ended));
                    }
                }
                Step::Busy { sectors, since }
                    if is(EVENTS::COMMAND_DONE::SET) && events & ERRORS == 0 =>
                {
                    let [status, ..] = self.controller.response();
                    let ready = status & READY_FOR_DATA != 0 && status >> 9 & 15 == STATE_TRANSFER;
                    let now = self.controller.host().now();
                    // Reading the status clears its errors, so each answer counts, also that of a busy card.
                    if sectors > 0 && self.has_errors(status, sectors) {
                        return self.repair(0);
                    } else if !ready {
                        return self.rest(sectors, since, now).map(|()| None);
                    } else if let Some(ended) = self.advance(sectors) {
                        return Ok(Some(ended));
                    }
                }
                Step::Data { .. } | Step::Busy { .. } if events & ERRORS != 0 => {
                    return self.repair(events);
                }
                _ if self.controller.host().now() < self.look_at => return Ok(None),
                Step::Rest { sectors, since } => self.ask(sectors, since),
                _ => return self.repair(TIMED_OUT),
            }
        }
        Ok(None)
    }

    /// Moves a block between memory and the controller.
    fn port(&mut self, sectors: u64, moved: u64) {
        const WORDS: usize = SECTOR_BYTES as usize / 4;
        let Some(request) = self.requests.front() else {
            return;
        };
        let skip = (request.done + moved) * SECTOR_BYTES;
        // Before the block is moved: the next one's event follows at once.
        let ready = EVENTS::READ_READY::SET + EVENTS::WRITE_READY::SET;
        self.controller.write(offset::EVENTS, ready.value);
        let mut block = [0u32; WORDS];
        let at = (&raw mut block) as u64;
        match request.operation {
            Operation::Read => {
                block.fill_with(|| self.controller.read(offset::DATA));
                // SAFETY: `submit`'s caller promised it.
                unsafe { scatter(&request.data, skip, SECTOR_BYTES, at) };
            }
            Operation::Write => {
                // SAFETY: as above.
                unsafe { gather(&request.data, skip, SECTOR_BYTES, at) };
                for word in block {
                    self.controller.write(offset::DATA, word);
                }
            }
        }
        self.step = Step::Data {
            sectors,
            way: Direction::Ported(moved + 1),
        };
    }

    /// The controller has moved all data of a command. Its event is cleared with what follows.
    fn transferred(&mut self, sectors: u64, way: Direction) -> Result<Option<Completion>, Fault> {
        let Some(request) = self.requests.front() else {
            return Ok(None);
        };
        // The card's answers to the command itself, and to the CMD12 with which the controller ended the transfer.
        let [started, stopped] = [0, 12].map(|at| self.controller.read(offset::RESPONSE + at));
        if started & CARD_ERRORS != 0 || self.has_errors(stopped, sectors) {
            return self.repair(0);
        }
        match (request.operation, &self.dma) {
            (Operation::Read, Some(dma)) => {
                let range = (request.done * SECTOR_BYTES, sectors * SECTOR_BYTES);
                // SAFETY: `submit`'s caller promised it; `begin` prepared the same.
                unsafe { dma.finish(self.controller.host(), way, &request.data, range) };
            }
            (Operation::Write, _) => {
                // Errors of programming arise after those answers, so even a card that is no longer busy is asked.
                self.ask(sectors, self.controller.host().now());
                return Ok(None);
            }
            (Operation::Read, None) => {}
        }
        Ok(self.advance(sectors))
    }

    /// Whether the card's `status` behind a transfer of the first request's next `sectors` reports an error.
    fn has_errors(&self, status: u32, sectors: u64) -> bool {
        let end = self.requests.front().map(|it| it.first + it.done + sectors);
        // A transfer that ends with the card may be reported as out of range (sections 4.3.3 and 4.3.4).
        let excused = if end == Some(self.identity.sectors.0) {
            OUT_OF_RANGE
        } else {
            0
        };
        status & CARD_ERRORS & !excused != 0
    }

    /// So many more sectors of the first request are done. Begins what comes next.
    fn advance(&mut self, sectors: u64) -> Option<Completion> {
        let mut ended = None;
        if let Some(request) = self.requests.front_mut().filter(|_| sectors > 0) {
            self.retries.note_success();
            request.done += sectors;
            if request.done == request.sectors {
                let result = match self.erase_has_failed && request.is_erase() {
                    true => Err(Failure::Medium),
                    false => Ok(()),
                };
                ended = Some((request.tag, result));
                self.requests.pop_front();
            }
        }
        self.begin();
        ended
    }

    /// Leaves a card that has been busy `since` then alone for a moment. One that stays busy takes no other command.
    fn rest(&mut self, sectors: u64, since: u64, now: u64) -> Result<(), Fault> {
        if sectors > 0 {
            self.check_erase_timeout(now - since);
        }
        if now - since >= STALL_TIMEOUT_US {
            return Err(self.disconnect());
        }
        self.step = Step::Rest { sectors, since };
        self.look_at = now + ASK_AGAIN_US.max((now - since) / STALL_PER_PAUSE);
        Ok(())
    }

    /// A command has failed: stops it, and sees whether the card is still there.
    #[cold]
    fn repair(&mut self, events: u32) -> Result<Option<Completion>, Fault> {
        let erase = self
            .requests
            .front()
            .filter(|it| it.is_erase())
            .map(|it| it.tag);
        self.erase_has_failed |= erase.is_some();
        let reset = self.controller.reset_lines().is_ok();
        // A card that has stopped already does not answer this. The controller is not asked to wait while the card is
        // busy, since it would report a timeout of its own in the middle of the questions that follow.
        let _ = self.controller.command(12, 0, ResponseKind::Short);
        let address = self.identity.address;
        let answers = |_| {
            self.controller
                .command(13, address, ResponseKind::Short)
                .is_ok()
        };
        if !reset || !(0..QUESTIONS).any(answers) {
            return Err(self.disconnect());
        }
        let now = self.controller.host().now();
        if let Step::Busy { sectors: 0, since } = self.step {
            // Only a question has failed. The attempt before it has been counted.
            return self.rest(0, since, now).map(|()| None);
        }
        let mut ended = None;
        if let Some(tag) = erase {
            ended = Some((tag, Err(Failure::Medium)));
            self.requests.pop_front();
        } else if let Some(request) = self.requests.front() {
            let lost = self.retries.note_failure(events, now);
            self.troubles += 1;
            self.last_error = Some(SdError {
                operation: request.operation,
                sector: Sector(request.first + request.done),
                events: events & ERRORS,
                lost,
                count: self.troubles,
            });
            if lost {
                ended = Some((request.tag, Err(Failure::Medium)));
                self.requests.pop_front();
            }
        }
        // It may be busy with what it has got.
        self.ask(0, now);
        Ok(ended)
    }

    /// Gives the card up, and stops the controller so that it leaves memory alone.
    #[cold]
    fn disconnect(&mut self) -> Fault {
        (self.link, self.step, self.look_at) = (Link::Gone, Step::Idle, u64::MAX);
        self.requests.clear();
        self.controller.stop();
        Fault::Gone
    }

    /// Call it between two commands. If the clock does not settle, the next command fails.
    #[cold]
    fn change_clock(&mut self) {
        self.identity.hz = self.retries.hz();
        let _ = self.controller.set_clock(self.identity.hz);
    }
}
