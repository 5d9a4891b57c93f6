//! The clock that a guest finds: Arm's PL031 (DDI 0224), which counts seconds since 1970 (UTC).
//!
//! It follows the time of day of the board, which is the cluster's. A guest may set it: then it is as much ahead or
//! behind from there on, wherever the guest goes. Since guest machine 4 it has an [`Alarm`].

use crate::record::codec::{Decoder, Encoder, Malformed};

mod offset {
    /// The seconds.
    pub const DATA: u64 = 0x000;
    pub const MATCH: u64 = 0x004;
    pub const LOAD: u64 = 0x008;
    pub const CONTROL: u64 = 0x00c;
    pub const INTERRUPT_ENABLE: u64 = 0x010;
    pub const RAW_STATUS: u64 = 0x014;
    pub const MASKED_STATUS: u64 = 0x018;
    pub const INTERRUPT_CLEAR: u64 = 0x01c;
    /// Peripheral and PrimeCell identification, a byte in each of eight words.
    pub const IDENTIFICATION: u64 = 0xfe0;
}

const IDENTIFICATION: [u8; 8] = [0x31, 0x10, 0x04, 0x00, 0x0d, 0xf0, 0x05, 0xb1];

/// RTCCR: it runs, and cannot be stopped.
const RUNS: u32 = 1;

/// The state of the alarm. Hardware compares the count for equality, but here the count can skip seconds, as when a
/// guest is restored. So an armed alarm fires as soon as its time has come or passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Alarm {
    /// RTCMR was set to a time that has not come yet.
    is_armed: bool,
    /// RTCIMSC.
    is_enabled: bool,
    /// RTCRIS.
    has_fired: bool,
}

impl Alarm {
    /// The level of its interrupt.
    pub fn line(self) -> bool {
        self.has_fired && self.is_enabled
    }

    /// Whether its interrupt is yet to come.
    pub fn will_interrupt(self) -> bool {
        self.is_armed && self.is_enabled
    }

    /// Writes the alarm.
    pub fn to_record(self, to: &mut Encoder<'_>) {
        to.bytes(&[self.is_armed, self.is_enabled, self.has_fired].map(u8::from));
    }

    /// Reads what [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If a flag is missing, or neither 0 nor 1.
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let mut flag = || from.bool("a flag of the alarm");
        Ok(Self {
            is_armed: flag()?,
            is_enabled: flag()?,
            has_fired: flag()?,
        })
    }
}

/// The device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pl031 {
    /// What it is ahead of the board's time of day, seconds, modulo 2^32.
    ahead: u32,
    /// RTCMR: the time of the alarm.
    compare: u32,
    /// RTCLR: what the guest has set last.
    loaded: u32,
    /// A record has it in another section than the rest.
    pub(crate) alarm: Alarm,
}

impl Pl031 {
    /// One that nobody has set.
    pub const fn new() -> Self {
        Self {
            ahead: 0,
            compare: 0,
            loaded: 0,
            alarm: Alarm {
                is_armed: false,
                is_enabled: false,
                has_fired: false,
            },
        }
    }

    /// A register, at `now` seconds after 1970.
    pub fn read(&self, offset: u64, now: u32) -> u32 {
        match offset {
            offset::DATA => now.wrapping_add(self.ahead),
            offset::MATCH => self.compare,
            offset::LOAD => self.loaded,
            offset::CONTROL => RUNS,
            offset::INTERRUPT_ENABLE => self.alarm.is_enabled.into(),
            offset::RAW_STATUS => self.alarm.has_fired.into(),
            offset::MASKED_STATUS => self.alarm.line().into(),
            offset::IDENTIFICATION.. if offset.is_multiple_of(4) => {
                let at = (offset - offset::IDENTIFICATION) / 4;
                IDENTIFICATION.get(at as usize).copied().unwrap_or(0).into()
            }
            _ => 0,
        }
    }

    /// A write to a clock without an alarm, at `now` seconds after 1970.
    pub fn write(&mut self, offset: u64, value: u32, now: u32) {
        match offset {
            offset::MATCH => self.compare = value,
            offset::LOAD => {
                self.loaded = value;
                self.ahead = value.wrapping_sub(now);
            }
            _ => {}
        }
    }

    /// A write to a clock with an alarm, at `now` seconds after 1970.
    pub fn write_with_alarm(&mut self, offset: u64, value: u32, now: u32) {
        self.update_alarm(now);
        self.write(offset, value, now);
        let is_set = value & 1 != 0;
        match offset {
            offset::MATCH | offset::LOAD => self.alarm.is_armed = self.seconds_to_match(now) >= 0,
            offset::INTERRUPT_ENABLE => self.alarm.is_enabled = is_set,
            offset::INTERRUPT_CLEAR if is_set => self.alarm.has_fired = false,
            _ => {}
        }
        self.update_alarm(now);
    }

    /// Fires the alarm if its time has come.
    pub fn update_alarm(&mut self, now: u32) {
        if self.alarm.is_armed && self.seconds_to_match(now) <= 0 {
            (self.alarm.is_armed, self.alarm.has_fired) = (false, true);
        }
    }

    /// The time until the alarm raises its interrupt, if it is going to.
    pub fn seconds_to_interrupt(&self, now: u32) -> Option<u32> {
        self.alarm
            .will_interrupt()
            .then(|| self.seconds_to_match(now).max(0).cast_unsigned())
    }

    /// Negative for a time in the past 68 years.
    fn seconds_to_match(&self, now: u32) -> i32 {
        self.compare
            .wrapping_sub(now.wrapping_add(self.ahead))
            .cast_signed()
    }

    /// Writes the device, without its alarm.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        to.u32(self.ahead);
        to.u32(self.compare);
        to.u32(self.loaded);
    }

    /// The device that [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If there are too few bytes.
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            ahead: from.u32()?,
            compare: from.u32()?,
            loaded: from.u32()?,
            alarm: Alarm::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-24T00:00:00Z.
    const EVE: u32 = 1_798_070_400;

    #[test]
    fn it_follows_the_board_and_can_be_set() {
        let mut clock = Pl031::new();
        assert_eq!(clock.read(0, EVE), EVE);
        // An hour behind, and then the board's time goes on.
        clock.write(8, EVE - 3_600, EVE);
        assert_eq!(clock.read(0, EVE + 5), EVE - 3_595);
        assert_eq!(clock.read(8, EVE + 5), EVE - 3_600);
        // Neither the time itself nor its running can be written.
        clock.write(0, 0, EVE);
        clock.write(0xc, 0, EVE);
        assert_eq!((clock.read(0, EVE), clock.read(0xc, EVE)), (EVE - 3_600, 1));
    }

    #[test]
    fn the_alarm_fires_once_even_if_its_second_is_skipped() {
        let mut clock = Pl031::new();
        let status = |clock: &mut Pl031, now| {
            clock.update_alarm(now);
            [offset::RAW_STATUS, offset::MASKED_STATUS].map(|at| clock.read(at, now))
        };
        clock.write_with_alarm(offset::MATCH, EVE + 5, EVE);
        assert_eq!(clock.seconds_to_interrupt(EVE), None);
        assert_eq!(status(&mut clock, EVE + 4), [0, 0]);
        assert_eq!(status(&mut clock, EVE + 9), [1, 0]);
        clock.write_with_alarm(offset::INTERRUPT_ENABLE, 1, EVE + 9);
        assert_eq!(status(&mut clock, EVE + 9), [1, 1]);
        clock.write_with_alarm(offset::INTERRUPT_CLEAR, 1, EVE + 9);
        assert_eq!(status(&mut clock, EVE + 10), [0, 0]);
        // A time in the past never comes.
        clock.write_with_alarm(offset::MATCH, EVE, EVE + 10);
        assert_eq!(status(&mut clock, EVE + 11), [0, 0]);
    }

    #[test]
    fn the_alarm_follows_the_guests_time_across_the_wrap() {
        let mut clock = Pl031::new();
        clock.write_with_alarm(offset::INTERRUPT_ENABLE, 1, EVE);
        clock.write_with_alarm(offset::MATCH, 2, EVE);
        clock.write_with_alarm(offset::LOAD, u32::MAX, EVE);
        assert_eq!(clock.seconds_to_interrupt(EVE), Some(3));
    }

    #[test]
    fn a_driver_knows_it() {
        let clock = Pl031::new();
        let id = |at: u64| clock.read(0xfe0 + 4 * at, 0);
        // Part 0x031 of designer 0x41, and the PrimeCell's sign.
        assert_eq!(id(0) | (id(1) & 15) << 8, 0x031);
        assert_eq!(id(1) >> 4 | (id(2) & 15) << 4, 0x41);
        assert_eq!(
            (0..4).map(|at| id(4 + at) << (8 * at)).sum::<u32>(),
            0xb105_f00d
        );
        assert_eq!(clock.read(0xfe2, 0), 0);
        assert_eq!(clock.read(0x1000, 0), 0);
    }

    #[test]
    fn it_comes_back() {
        let clock = Pl031 {
            ahead: 1,
            compare: 2,
            loaded: 3,
            alarm: Alarm::default(),
        };
        let mut bytes = [0; 12];
        clock.to_record(&mut Encoder::new(&mut bytes));
        assert_eq!(Pl031::from_record(&mut Decoder::new(&bytes)), Ok(clock));
        assert!(Pl031::from_record(&mut Decoder::new(&bytes[1..])).is_err());
    }
}
