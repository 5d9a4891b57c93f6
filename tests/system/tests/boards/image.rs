//! What only real cores would notice, or only bad luck, is looked up in the image itself.

use std::fs;

use object::{Object as _, ObjectSection as _};
use system::paths;

/// `msr vttbr_el2, x0`, and the bits of the register that it takes.
const SET_STAGE_2: u32 = 0xd51c_2100;
const REGISTER: u32 = 0x1f;
/// `dsb`, of whatever kind: the bits that name it are left out.
const BARRIER: u32 = 0xd503_309f;
const KIND: u32 = 0xf << 8;
/// Instructions before the change among which the barrier is.
const WITHIN: usize = 16;

fn words() -> Vec<u32> {
    let image = fs::read(paths::image()).expect("the image is built before the tests");
    let (words, _) = image.as_chunks();
    words.iter().copied().map(u32::from_le_bytes).collect()
}

/// An emulator never lets a load overtake that of a device's register.
#[test]
fn a_barrier_follows_the_acknowledge_of_a_gicv2() {
    /// `ldr w0, [x0, #12]`, which is the offset of GICC_IAR, and the bits of its two registers.
    const ACKNOWLEDGE: u32 = 0xb940_0c00;
    const REGISTERS: u32 = 0x3ff;
    /// `dmb ld`.
    const READ_BARRIER: u32 = 0xd503_3dbf;
    let is_pair = |it: &[u32]| it[0] & !REGISTERS == ACKNOWLEDGE && it[1] == READ_BARRIER;
    assert!(words().windows(2).any(is_pair));
}

/// An emulator has no walks that go on after a guest has left its core (Arm ARM DDI 0487, D8, rule R_LFHQG).
#[test]
fn a_guests_walks_are_over_before_the_stage_2_changes() {
    let words = words();
    let changes: Vec<_> = (0..words.len())
        .filter(|at| words[*at] & !REGISTER == SET_STAGE_2)
        .collect();
    assert!(changes.len() >= 3, "{changes:x?}");
    for at in changes {
        let before = &words[at.saturating_sub(WITHIN)..at];
        let waits = before.iter().any(|word| word & !KIND == BARRIER);
        assert!(waits, "{:#x} bytes from the image's start", 4 * at);
    }
}

/// It is put together at boot (`kernel/image/image.ld`).
#[test]
fn the_image_has_every_byte_of_its_data() {
    let [image, elf] =
        [paths::image(), paths::image_elf()].map(|it| fs::read(it).expect("it is built"));
    let elf = object::File::parse(&*elf).expect("an ELF file");
    let [wanted, list] = [".data", ".packed_data"].map(|it| elf.section_by_name(it).expect(it));
    let (mut made, mut at) = (vec![0; wanted.size() as usize], 0);
    let (pairs, _) = image[list.address() as usize..].as_chunks();
    for &[distance, byte] in pairs.iter().take_while(|it| **it != [0, 0]) {
        at += usize::from(distance) << if byte == 0 { 8 } else { 0 };
        made[at] |= byte;
    }
    assert!(made == wanted.data().expect("its bytes"));
}
