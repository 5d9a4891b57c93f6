//! The core's own debug registers, for as long as a vCPU is loaded that debugs.

use crate::debug::DebugRegisters;

macro_rules! set_points {
    ($points:expr, $count:expr, $value:literal, $control:literal: $($n:literal)*) => {
        $(if $count > $n {
            let point = &$points[$n];
            // SAFETY: the core has the registers, which concern EL1 and EL0 alone: MDCR_EL2.TDE is clear, so debug
            // exceptions go to EL1, and EL2 takes none.
            unsafe {
                msr!(concat!($value, $n, "_el1"), point.value);
                msr!(concat!($control, $n, "_el1"), point.control);
            }
        })*
    };
}

/// Puts a vCPU's registers into the core, which has so many breakpoints and watchpoints.
#[cold]
pub fn load(registers: &DebugRegisters, (breakpoints, watchpoints): (u8, u8)) {
    set_points!(registers.breakpoints(), breakpoints, "dbgbvr", "dbgbcr": 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
    set_points!(registers.watchpoints(), watchpoints, "dbgwvr", "dbgwcr": 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
    set_control(registers.control());
}

/// Nothing that is left in the core has an effect any more.
#[cold]
pub fn clear() {
    set_control(0);
}

fn set_control(value: u64) {
    // SAFETY: as above; the entry to the guest synchronises it.
    unsafe { msr!("mdscr_el1", value) };
}
