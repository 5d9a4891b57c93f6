//! A vCPU's self-hosted debug registers (Arm ARM DDI 0487, D2 and D24): what a debugger in the guest has set.
//!
//! The registers trap, since hardly anybody uses them: what a guest writes is kept here, and the core's own hold it
//! only while a vCPU is loaded that debugs ([`DebugRegisters::is_active`]). Debug exceptions go to EL1, so EL2 meets
//! none of them, whatever a guest sets.

use core::iter;

use crate::record::codec::{Decoder, Encoder, Malformed, require};

/// Breakpoints that the architecture has room for, and watchpoints.
pub const MAX_POINTS: usize = 16;

/// A debug register that a guest may set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Register {
    /// MDSCR_EL1.
    Control,
    /// `DBGBVR<n>_EL1`.
    BreakpointValue(u8),
    /// `DBGBCR<n>_EL1`.
    BreakpointControl(u8),
    /// `DBGWVR<n>_EL1`.
    WatchpointValue(u8),
    /// `DBGWCR<n>_EL1`.
    WatchpointControl(u8),
}

impl Register {
    /// Every one, in the order in which a record has them.
    fn all() -> impl Iterator<Item = Self> {
        let points = 0..MAX_POINTS as u8;
        let breakpoints = points
            .clone()
            .flat_map(|n| [Self::BreakpointValue(n), Self::BreakpointControl(n)]);
        let watchpoints =
            points.flat_map(|n| [Self::WatchpointValue(n), Self::WatchpointControl(n)]);
        iter::once(Self::Control)
            .chain(breakpoints)
            .chain(watchpoints)
    }
}

/// MDSCR_EL1.SS, TDCC, KDE and MDE: stepping, EL0's access to the debug channel, exceptions from EL1, break- and
/// watchpoints. The others are an external debugger's.
const CONTROL: u64 = 1 << 0 | 1 << 12 | 1 << 13 | 1 << 15;
/// MDSCR_EL1.SS and MDE: without them no debug exception comes that needs a register.
const ACTIVE: u64 = 1 << 0 | 1 << 15;
/// DBGBCR: E, PMC, BAS, HMC, SSC, LBN, BT but for its highest bit, which compares what is EL2's.
const BREAKPOINT_CONTROL: u64 = 0x007f_e1e7;
/// DBGWCR: E, PAC, LSC, BAS, HMC, SSC, LBN, WT, MASK.
const WATCHPOINT_CONTROL: u64 = 0x1f1f_ffff;

/// An address and what is done about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// DBGBVR or DBGWVR.
    pub value: u64,
    /// DBGBCR or DBGWCR.
    pub control: u64,
}

/// What a vCPU's debug registers hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DebugRegisters {
    control: u64,
    breakpoints: [Point; MAX_POINTS],
    watchpoints: [Point; MAX_POINTS],
}

impl DebugRegisters {
    /// Nothing is set.
    pub const fn reset() -> Self {
        const NONE: Point = Point {
            value: 0,
            control: 0,
        };
        Self {
            control: 0,
            breakpoints: [NONE; MAX_POINTS],
            watchpoints: [NONE; MAX_POINTS],
        }
    }

    /// MDSCR_EL1.
    pub const fn control(&self) -> u64 {
        self.control
    }

    /// The breakpoints.
    pub const fn breakpoints(&self) -> &[Point; MAX_POINTS] {
        &self.breakpoints
    }

    /// The watchpoints.
    pub const fn watchpoints(&self) -> &[Point; MAX_POINTS] {
        &self.watchpoints
    }

    /// Whether the core has to hold them while the vCPU is loaded.
    #[inline]
    pub const fn is_active(&self) -> bool {
        self.control & ACTIVE != 0
    }

    /// What a guest reads.
    ///
    /// # Panics
    /// If there is no such point.
    pub fn read(&self, register: Register) -> u64 {
        match register {
            Register::Control => self.control,
            Register::BreakpointValue(n) => self.breakpoints[usize::from(n)].value,
            Register::BreakpointControl(n) => self.breakpoints[usize::from(n)].control,
            Register::WatchpointValue(n) => self.watchpoints[usize::from(n)].value,
            Register::WatchpointControl(n) => self.watchpoints[usize::from(n)].control,
        }
    }

    /// Takes what a guest writes. Bits without a meaning for it stay zero.
    ///
    /// # Panics
    /// If there is no such point.
    pub fn write(&mut self, register: Register, value: u64) {
        match register {
            Register::Control => self.control = value & CONTROL,
            // It may be compared with CONTEXTIDR_EL1, which has all bits. The core ignores the lowest two of an
            // address.
            Register::BreakpointValue(n) => self.breakpoints[usize::from(n)].value = value,
            Register::BreakpointControl(n) => {
                self.breakpoints[usize::from(n)].control = value & BREAKPOINT_CONTROL;
            }
            // The lowest two bits of an address are zero.
            Register::WatchpointValue(n) => self.watchpoints[usize::from(n)].value = value & !3,
            Register::WatchpointControl(n) => {
                self.watchpoints[usize::from(n)].control = value & WATCHPOINT_CONTROL;
            }
        }
    }

    /// Writes them.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        let is_used = *self != Self::reset();
        to.bool(is_used);
        if is_used {
            Register::all().for_each(|register| to.u64(self.read(register)));
        }
    }

    /// What [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If no guest can have set them so.
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let mut it = Self::reset();
        if !from.bool("whether it debugs")? {
            return Ok(it);
        }
        for register in Register::all() {
            let value = from.u64()?;
            it.write(register, value);
            require(it.read(register) == value, "a debug register")?;
        }
        require(it != Self::reset(), "whether it debugs")?;
        Ok(it)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Registers that hold something else each.
    pub fn set_all(seed: u64) -> DebugRegisters {
        let mut it = DebugRegisters::reset();
        let mut next = seed;
        let mut number = || {
            next = next.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            next >> 3
        };
        it.write(Register::Control, number() | 1);
        for n in 0..MAX_POINTS as u8 {
            // Addresses.
            it.write(Register::BreakpointValue(n), number() & !3);
            it.write(Register::BreakpointControl(n), number());
            it.write(Register::WatchpointValue(n), number());
            it.write(Register::WatchpointControl(n), number());
        }
        it
    }

    fn encode(registers: &DebugRegisters) -> std::vec::Vec<u8> {
        let mut bytes = vec![0; 1024];
        let mut encoder = Encoder::new(&mut bytes);
        registers.to_record(&mut encoder);
        let length = encoder.finish().unwrap();
        bytes.truncate(length);
        bytes
    }

    #[test]
    fn what_is_not_the_guests_stays_zero() {
        let mut it = DebugRegisters::reset();
        it.write(Register::Control, u64::MAX);
        it.write(Register::BreakpointControl(15), u64::MAX);
        it.write(Register::WatchpointValue(0), u64::MAX);
        it.write(Register::BreakpointValue(0), 0x1234_5677);
        assert_eq!(it.read(Register::Control), 0xb001);
        // BT[3] would compare the VMID, and HDE stops the core for somebody outside.
        assert_eq!(it.read(Register::BreakpointControl(15)) >> 23, 0);
        assert_eq!(it.read(Register::WatchpointValue(0)), !3);
        // A context ID has all of its bits.
        assert_eq!(it.read(Register::BreakpointValue(0)), 0x1234_5677);
    }

    #[test]
    fn only_stepping_and_enabled_points_need_the_core() {
        let mut it = DebugRegisters::reset();
        it.write(Register::BreakpointValue(1), 0x4000);
        it.write(Register::BreakpointControl(1), 0x1e5);
        it.write(Register::Control, 1 << 13);
        assert!(!it.is_active());
        for active in [1, 1 << 15] {
            it.write(Register::Control, active);
            assert!(it.is_active());
        }
    }

    proptest! {
        #[test]
        fn they_come_back(seed: u64) {
            let mut context = set_all(seed);
            context.write(Register::BreakpointValue(1), seed);
            for registers in [set_all(seed), context, DebugRegisters::reset()] {
                let bytes = encode(&registers);
                prop_assert_eq!(DebugRegisters::from_record(&mut Decoder::new(&bytes)), Ok(registers));
            }
        }

        #[test]
        fn damage_is_refused_or_registers(seed: u64, at: prop::sample::Index, byte: u8) {
            let mut bytes = encode(&set_all(seed));
            let at = at.index(bytes.len());
            bytes[at] = byte;
            let read = DebugRegisters::from_record(&mut Decoder::new(&bytes));
            if let Ok(registers) = read {
                let again = encode(&registers);
                prop_assert_eq!(&again[..], &bytes[..again.len()]);
            }
        }
    }
}
