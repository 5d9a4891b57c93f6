//! The clock that a guest finds: Arm's PL031 (DDI 0224), which counts seconds since 1970 (UTC).
//!
//! It follows the time of day of the board, which is the cluster's. A guest may set it: then it is as much ahead or
//! behind from there on, wherever the guest goes. It has no alarm, and no interrupt.

use crate::record::codec::{Decoder, Encoder, Malformed};

mod offset {
    /// The seconds.
    pub const DATA: u64 = 0x000;
    pub const MATCH: u64 = 0x004;
    pub const LOAD: u64 = 0x008;
    pub const CONTROL: u64 = 0x00c;
    /// Peripheral and PrimeCell identification, a byte in each of eight words.
    pub const IDENTIFICATION: u64 = 0xfe0;
}

const IDENTIFICATION: [u8; 8] = [0x31, 0x10, 0x04, 0x00, 0x0d, 0xf0, 0x05, 0xb1];

/// RTCCR: it runs, and cannot be stopped.
const RUNS: u32 = 1;

/// The device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pl031 {
    /// What it is ahead of the board's time of day, seconds, modulo 2^32.
    ahead: u32,
    /// RTCMR, without an effect.
    compare: u32,
    /// RTCLR: what the guest has set last.
    loaded: u32,
}

impl Pl031 {
    /// One that nobody has set.
    pub const fn new() -> Self {
        Self {
            ahead: 0,
            compare: 0,
            loaded: 0,
        }
    }

    /// A register, at `now` seconds after 1970.
    pub fn read(&self, offset: u64, now: u32) -> u32 {
        match offset {
            offset::DATA => now.wrapping_add(self.ahead),
            offset::MATCH => self.compare,
            offset::LOAD => self.loaded,
            offset::CONTROL => RUNS,
            offset::IDENTIFICATION.. if offset.is_multiple_of(4) => {
                let at = (offset - offset::IDENTIFICATION) / 4;
                IDENTIFICATION.get(at as usize).copied().unwrap_or(0).into()
            }
            _ => 0,
        }
    }

    /// A write, at `now` seconds after 1970.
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

    /// Writes the device.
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
        };
        let mut bytes = [0; 12];
        clock.to_record(&mut Encoder::new(&mut bytes));
        assert_eq!(Pl031::from_record(&mut Decoder::new(&bytes)), Ok(clock));
        assert!(Pl031::from_record(&mut Decoder::new(&bytes[1..])).is_err());
    }
}
