//! The host controller: clock, power, and single commands that are waited for.
//!
//! Whoever waits here does so while the board boots, or for the few microseconds that a short command takes: every wait
//! has an end.

use tock_registers::LocalRegisterCopy;
use tock_registers::fields::FieldValue;

use super::registers::{
    BLOCK, CAPABILITIES, CLOCK, COMMAND, CONTROL, ERRORS, EVENTS, NOTED, STATE, VERSION, offset,
};
use crate::device::Host;

/// A command without data is answered within this, microseconds: 64 clocks until the response begins, 136 for the
/// longest.
const ANSWER_US: u64 = 5_000;
/// A small block of data comes within this, microseconds.
const DATA_US: u64 = 100_000;
/// The controller waits at least this long for a block or a busy card, and less than twice as long, milliseconds. The
/// standard gives a card 500 ms, but real ones stall for longer while they collect garbage.
pub const DATA_TIMEOUT_MS: u64 = 2_000;
/// A data timeout is 2 to the power of this plus its field's value, in cycles of the timeout clock (section 2.2.15).
const TIMEOUT_EXPONENT: u32 = 13;
/// The greatest value of that field.
const LONGEST_TIMEOUT: u32 = 0xe;
/// Resets and clocks settle within this, microseconds.
const SETTLE_US: u64 = 100_000;
/// The oldest version that is driven (3.00), as the controller counts.
const LEAST_VERSION: u32 = 2;
/// Up to this clock the Pi's controllers lose a write that comes within some clocks of the last, Hz.
const SLOW_HZ: u32 = 400_000;
/// So many clocks.
const CLOCKS_BETWEEN_WRITES: u32 = 4;
/// The pause after each write until the clock is set, microseconds.
const FIRST_PAUSE_US: u64 = 10;

/// A word of registers.
pub type RegisterWord<R> = LocalRegisterCopy<u32, R>;

/// Why a controller cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControllerError {
    /// It follows a version of the standard before 3.00.
    Version,
    /// It does not say how fast its clock is.
    Clock,
    /// It gives cards neither 3.3 V nor 3.0 V.
    Voltage,
    /// It does not come out of its reset, or its clock does not settle.
    Stuck,
}

/// How a command is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseKind {
    /// Not at all.
    None,
    /// 32 bits and a checksum (R1, R6, R7).
    Short,
    /// The same, and the card may be busy behind it (R1b).
    Busy,
    /// 32 bits without a checksum (R3).
    Plain,
    /// 128 bits (R2).
    Long,
}

/// A command and its answer fail by these events; none at all if nothing came in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandError(pub u32);

/// The four words of a response.
pub type Response = [u32; 4];

/// The controller.
pub struct Controller<H> {
    host: H,
    base_hz: u32,
    /// How long each write is followed by nothing, microseconds.
    pause: u64,
    voltage: FieldValue<u32, CONTROL::Register>,
}

impl<H: Host> Controller<H> {
    /// Resets the controller and gives the card power, and a clock of at most `hz`.
    pub fn start(host: H, hz: u32) -> Result<Self, ControllerError> {
        let version: RegisterWord<VERSION::Register> =
            RegisterWord::new(host.read(offset::VERSION));
        let able: RegisterWord<CAPABILITIES::Register> =
            RegisterWord::new(host.read(offset::CAPABILITIES));
        if version.read(VERSION::STANDARD) < LEAST_VERSION {
            return Err(ControllerError::Version);
        }
        let base_hz = able.read(CAPABILITIES::BASE_MHZ) * 1_000_000;
        if base_hz == 0 {
            return Err(ControllerError::Clock);
        }
        let voltage = if able.is_set(CAPABILITIES::V3_3) {
            CONTROL::VOLTAGE::V3_3
        } else if able.is_set(CAPABILITIES::V3_0) {
            CONTROL::VOLTAGE::V3_0
        } else {
            return Err(ControllerError::Voltage);
        };
        let mut controller = Self {
            host,
            base_hz,
            pause: FIRST_PAUSE_US,
            voltage,
        };
        controller.restart(hz)?;
        Ok(controller)
    }

    /// Does that again, for a card that has to be identified again.
    pub fn restart(&mut self, hz: u32) -> Result<(), ControllerError> {
        self.pause = FIRST_PAUSE_US;
        self.reset(CLOCK::RESET_ALL::SET)?;
        self.set_bus(false, false);
        self.set_clock(hz)?;
        self.write(offset::SIGNALLED, 0);
        self.write(offset::NOTED, NOTED);
        Ok(())
    }

    /// The board below.
    pub fn host(&self) -> &H {
        &self.host
    }

    /// Whether it reads and writes memory by ADMA2.
    pub fn has_dma(&self) -> bool {
        self.able().is_set(CAPABILITIES::ADMA2)
    }

    /// Whether it has the timing of High Speed.
    pub fn has_high_speed(&self) -> bool {
        self.able().is_set(CAPABILITIES::HIGH_SPEED)
    }

    fn able(&self) -> RegisterWord<CAPABILITIES::Register> {
        RegisterWord::new(self.host.read(offset::CAPABILITIES))
    }

    /// Reads a register.
    #[inline]
    pub fn read(&self, offset: usize) -> u32 {
        self.host.read(offset)
    }

    /// Writes a register.
    #[inline]
    pub fn write(&self, offset: usize, value: u32) {
        self.host.write(offset, value);
        if self.pause > 0 {
            self.wait(self.pause);
        }
    }

    /// Lets some microseconds pass.
    pub fn wait(&self, microseconds: u64) {
        let end = self.host.now() + microseconds;
        while self.host.now() < end {
            core::hint::spin_loop();
        }
    }

    /// Waits until `look` finds something, or for so long.
    fn until<T>(&self, microseconds: u64, look: impl Fn(&Self) -> Option<T>) -> Option<T> {
        let end = self.host.now() + microseconds;
        loop {
            if let Some(found) = look(self) {
                return Some(found);
            }
            if self.host.now() > end {
                return None;
            }
            core::hint::spin_loop();
        }
    }

    fn reset(&self, which: FieldValue<u32, CLOCK::Register>) -> Result<(), ControllerError> {
        let mut word: RegisterWord<CLOCK::Register> = RegisterWord::new(self.read(offset::CLOCK));
        word.modify(which);
        self.write(offset::CLOCK, word.get());
        self.until(SETTLE_US, |it| {
            (it.read(offset::CLOCK) & which.mask() == 0).then_some(())
        })
        .ok_or(ControllerError::Stuck)
    }

    /// Has the controller forget what it was doing.
    pub fn reset_lines(&self) -> Result<(), ControllerError> {
        self.reset(CLOCK::RESET_COMMAND::SET)?;
        self.reset(CLOCK::RESET_DATA::SET)?;
        self.write(offset::EVENTS, !0);
        Ok(())
    }

    /// Has the controller do nothing more, and raise no interrupt.
    pub fn stop(&self) {
        // One that does not even reset has nothing else that could be tried.
        let _ = self.reset(CLOCK::RESET_ALL::SET);
        self.write(offset::SIGNALLED, 0);
    }

    /// How data goes to and from the card.
    pub fn set_bus(&self, four_lines: bool, high_speed: bool) {
        let mut word: RegisterWord<CONTROL::Register> = RegisterWord::new(0);
        word.write(self.voltage + CONTROL::POWER::SET + CONTROL::DMA::Adma2);
        if four_lines {
            word.modify(CONTROL::FOUR_LINES::SET);
        }
        if high_speed {
            word.modify(CONTROL::HIGH_SPEED::SET);
        }
        self.write(offset::CONTROL, word.get());
    }

    /// The value of the timeout field for [`DATA_TIMEOUT_MS`]; the longest if the clock is unknown or too fast.
    fn data_timeout(&self) -> u32 {
        let able = self.able();
        let unit = if able.is_set(CAPABILITIES::TIMEOUT_IN_MHZ) {
            1_000
        } else {
            1
        };
        let khz = u64::from(able.read(CAPABILITIES::TIMEOUT_CLOCK)) * unit;
        let is_enough =
            |value: &u32| khz != 0 && 1 << (TIMEOUT_EXPONENT + value) >= DATA_TIMEOUT_MS * khz;
        (0..LONGEST_TIMEOUT)
            .find(is_enough)
            .unwrap_or(LONGEST_TIMEOUT)
    }

    /// Gives the card the fastest clock of at most `hz`.
    pub fn set_clock(&mut self, hz: u32) -> Result<(), ControllerError> {
        // The clock is divided by twice this number, or by 1 for 0: 10 bits.
        let divisor = match self.base_hz.div_ceil(hz) {
            0 | 1 => 0,
            ratio => ratio.div_ceil(2).min(0x3ff),
        };
        let mut word: RegisterWord<CLOCK::Register> = RegisterWord::new(0);
        word.write(
            CLOCK::INTERNAL::SET
                + CLOCK::DIVISOR.val(divisor & 0xff)
                + CLOCK::DIVISOR_HIGH.val(divisor >> 8)
                + CLOCK::TIMEOUT.val(self.data_timeout()),
        );
        self.write(offset::CLOCK, word.get());
        self.until(SETTLE_US, |it| {
            let clock: RegisterWord<CLOCK::Register> = RegisterWord::new(it.read(offset::CLOCK));
            clock.is_set(CLOCK::STABLE).then_some(())
        })
        .ok_or(ControllerError::Stuck)?;
        word.modify(CLOCK::CARD::SET);
        self.write(offset::CLOCK, word.get());
        self.pause = if hz > SLOW_HZ {
            0
        } else {
            u64::from((CLOCKS_BETWEEN_WRITES * 1_000_000).div_ceil(hz)) * 2
        };
        Ok(())
    }

    /// Sends a command without data, and waits for its answer.
    pub fn command(
        &self,
        index: u32,
        argument: u32,
        answer: ResponseKind,
    ) -> Result<Response, CommandError> {
        self.begin(
            index,
            argument,
            answer,
            FieldValue::<u32, COMMAND::Register>::none(),
        )?;
        self.await_event(EVENTS::COMMAND_DONE::SET, ANSWER_US)?;
        Ok(self.response())
    }

    /// Sends a command that is answered by a block of data, and waits for it. `block` is the block, in words as they
    /// come.
    pub fn command_for_data(
        &self,
        index: u32,
        argument: u32,
        block: &mut [u32],
    ) -> Result<(), CommandError> {
        let bytes = size_of_val(block) as u32;
        self.write(
            offset::BLOCK,
            (BLOCK::SIZE.val(bytes) + BLOCK::COUNT.val(1)).into(),
        );
        let data = COMMAND::DATA::SET + COMMAND::READ::SET;
        self.begin(index, argument, ResponseKind::Short, data)?;
        self.await_event(EVENTS::READ_READY::SET, DATA_US)?;
        block.fill_with(|| self.read(offset::DATA));
        self.await_event(EVENTS::TRANSFER_DONE::SET, DATA_US)
    }

    fn begin(
        &self,
        index: u32,
        argument: u32,
        answer: ResponseKind,
        more: FieldValue<u32, COMMAND::Register>,
    ) -> Result<(), CommandError> {
        let mut inhibited = STATE::COMMAND_INHIBITED::SET;
        if more.mask() != 0 {
            // The card may still be busy with the command before.
            inhibited += STATE::DATA_INHIBITED::SET;
        }
        self.until(DATA_US, |it| {
            (it.read(offset::STATE) & inhibited.mask() == 0).then_some(())
        })
        .ok_or(CommandError(0))?;
        self.write(offset::EVENTS, !0);
        self.send(index, argument, answer, more);
        Ok(())
    }

    /// Sends a command and does not wait.
    #[inline]
    pub fn send(
        &self,
        index: u32,
        argument: u32,
        answer: ResponseKind,
        more: FieldValue<u32, COMMAND::Register>,
    ) {
        let checked = COMMAND::CHECK_SUM::SET + COMMAND::CHECK_INDEX::SET;
        let response = match answer {
            ResponseKind::None => COMMAND::RESPONSE::None,
            ResponseKind::Short => COMMAND::RESPONSE::Short + checked,
            ResponseKind::Busy => COMMAND::RESPONSE::Busy + checked,
            ResponseKind::Plain => COMMAND::RESPONSE::Short,
            ResponseKind::Long => COMMAND::RESPONSE::Long + COMMAND::CHECK_SUM::SET,
        };
        self.write(offset::ARGUMENT, argument);
        let command = COMMAND::INDEX.val(index) + response;
        self.write(offset::COMMAND, command.value | more.value);
    }

    /// What the last command was answered.
    pub fn response(&self) -> Response {
        core::array::from_fn(|n| self.read(offset::RESPONSE + 4 * n))
    }

    /// Waits for an event, and clears it. An error ends the wait, and what the controller was doing.
    fn await_event(
        &self,
        event: FieldValue<u32, EVENTS::Register>,
        microseconds: u64,
    ) -> Result<(), CommandError> {
        let seen = self.until(microseconds, |it| {
            let events = it.read(offset::EVENTS);
            (events & (event.mask() | ERRORS) != 0).then_some(events)
        });
        match seen {
            Some(events) if events & ERRORS == 0 => {
                self.write(offset::EVENTS, event.value);
                Ok(())
            }
            failed => {
                // One that does not even reset fails at the next command.
                let _ = self.reset_lines();
                Err(CommandError(failed.unwrap_or(0) & ERRORS))
            }
        }
    }
}
