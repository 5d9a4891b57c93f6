//! A guest's own translation. QEMU gives no physical address for cache maintenance, so the checker walks the tables.

use crate::machine::{Machine, OUTPUT_ADDRESS, Register};

/// SCTLR_ELx.M: translation is on.
pub const TRANSLATES: u64 = 1;

/// The physical address of the running guest's virtual `address`. `stage2` translates an IPA. Returns `None` where
/// nothing is mapped, and for granules other than 4 KiB.
pub fn translate(
    machine: &impl Machine,
    address: u64,
    stage2: impl Fn(u64) -> Option<u64>,
) -> Option<u64> {
    if machine.register(Register::GuestControl) & TRANSLATES == 0 {
        return stage2(address);
    }
    // TxSZ and TGx of each half (Arm ARM DDI 0487, D19.2, TCR_EL1), which encode 4 KiB differently.
    let control = machine.register(Register::GuestTranslationControl);
    let (root, unused_bits, is_4k) = match address >> 55 & 1 {
        0 => (
            Register::GuestLowTable,
            control & 63,
            control >> 14 & 3 == 0,
        ),
        _ => (
            Register::GuestHighTable,
            control >> 16 & 63,
            control >> 30 & 3 == 2,
        ),
    };
    if !is_4k || !(16..=39).contains(&unused_bits) {
        return None;
    }
    let address = address & u64::MAX >> unused_bits;
    let mut shift = 12 + (64 - unused_bits - 13) / 9 * 9;
    let mut table = machine.register(root) & (OUTPUT_ADDRESS | 0xffe);
    loop {
        let descriptor = machine.word(stage2(table + (address >> shift & 511) * 8)?);
        if descriptor & 1 == 0 {
            return None;
        }
        table = descriptor & OUTPUT_ADDRESS;
        if shift == 12 || descriptor & 2 == 0 {
            let within = (1 << shift) - 1;
            return stage2(table & !within | address & within);
        }
        shift -= 9;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::FakeMachine;

    const OFFSET: u64 = 0x1000_0000;

    #[test]
    fn pages_and_blocks_of_the_high_half_are_found_through_both_stages() {
        let mut machine = FakeMachine::default();
        let stage2 = |ipa| Some(ipa + OFFSET);
        assert_eq!(translate(&machine, 0x123, stage2), Some(OFFSET + 0x123));
        machine.registers.extend([
            (Register::GuestControl, TRANSLATES),
            (Register::GuestTranslationControl, 25 << 16 | 2 << 30),
            (Register::GuestHighTable, 7 << 48 | 0x1000),
        ]);
        let tables = [
            (0x1008, 0x2003),
            (0x2000, 0x3003),
            (0x2008, 0x60_0001),
            (0x3010, 0x9003),
        ];
        machine
            .words
            .extend(tables.map(|(at, it)| (at + OFFSET, it)));
        let found = |within: u64| translate(&machine, 0xffff_ff80_4000_0000 + within, stage2);
        assert_eq!(found(0x2040), Some(OFFSET + 0x9040));
        assert_eq!(found(0x21_2345), Some(OFFSET + 0x61_2345));
        assert_eq!(found(0x3000), None);
    }
}
