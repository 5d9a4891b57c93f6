//! Attacks on what only a guest with firmware has: the two flash banks and fw_cfg.

use guest::rng::Rng;
use guest::{exception, mmio, report};

use super::registers::{MOST, odd};

/// From the guest machine's map.
const CODE: usize = 0;
const VARIABLES: usize = 0x0400_0000;
const VARIABLES_BYTES: u64 = 768 << 10;
const FW_CFG_DATA: usize = 0x0902_0000;
const FW_CFG_SELECTOR: usize = FW_CFG_DATA + 8;
/// The part of the code bank that most stores aim at.
const HEADER_BYTES: usize = 64;

/// Flash commands, for both chips of the bank.
const ERASE: u32 = 0x0020_0020;
const PROGRAM: u32 = 0x0040_0040;
const CLEAR_STATUS: u32 = 0x0050_0050;
const CONFIRM: u32 = 0x00d0_00d0;
const PROGRAM_BUFFER: u32 = 0x00e8_00e8;
const READ_ARRAY: u32 = 0x00ff_00ff;
const COMMANDS: [u32; 10] = [
    ERASE,
    PROGRAM,
    CLEAR_STATUS,
    CONFIRM,
    PROGRAM_BUFFER,
    READ_ARRAY,
    0x60,
    0x70,
    0x90,
    0x98,
];
const STATUS_READY: u32 = 0x0080_0080;

/// The number of acts and the seed. Firmware has no command line, so they are in reserved words of the Image header.
pub fn parameters() -> [u64; 2] {
    [32, 40].map(|offset| mmio::read64(CODE + offset))
}

/// Makes a few senseless accesses.
pub fn act(rng: &mut Rng) {
    for _ in 0..=rng.below(MOST) {
        let word = match rng.below(3) {
            // Around the end of the bank.
            0 => VARIABLES + (VARIABLES_BYTES - 128 + 4 * rng.below(64)) as usize,
            _ => VARIABLES + 4 * rng.below(VARIABLES_BYTES / 4) as usize,
        };
        match rng.below(8) {
            0 | 1 => store(word, rng.pick(&COMMANDS)),
            2 => odd(
                word + rng.below(4) as usize,
                rng.pick(&COMMANDS).into(),
                rng,
            ),
            3 => program_buffer(word, rng),
            4 => odd(
                CODE + rng.below(HEADER_BYTES as u64) as usize,
                rng.draw(),
                rng,
            ),
            // Anywhere in the space of the two banks.
            5 => odd(
                CODE + 8 * rng.below(2 * VARIABLES as u64 / 8) as usize,
                rng.draw(),
                rng,
            ),
            6 => mmio::write16(FW_CFG_SELECTOR, (rng.below(0x30) as u16).swap_bytes()),
            // This includes the place of QEMU's DMA register.
            _ => odd(
                FW_CFG_DATA + rng.pick(&[0, 0, 0, 1, 4, 8, 9, 16, 20, 24]),
                rng.draw(),
                rng,
            ),
        }
    }
}

/// A buffered write that may be too long, leave the bank, or have more or fewer words than announced.
fn program_buffer(first: usize, rng: &mut Rng) {
    let words = 1 + rng.below(36) as usize;
    store(first, PROGRAM_BUFFER);
    store(first, words as u32 - 1);
    for index in 0..rng.pick(&[words, words, words - 1, words + 1]) {
        store(first + 4 * index, rng.draw() as u32);
    }
    store(first, CONFIRM);
}

/// A store that may abort.
fn store(address: usize, value: u32) {
    let _ = exception::probe_write(address, value);
}

/// Checks that the code still equals its copy at `image`, and that the variable bank and fw_cfg still work.
pub fn check(image: usize, rng: &mut Rng) {
    const NAME: &str = "virtio_attack";
    for offset in (0..HEADER_BYTES).step_by(8) {
        report::expect_eq(
            NAME,
            "the code bank",
            mmio::read64(CODE + offset),
            mmio::read64(image + offset),
        );
    }

    let (word, data) = (
        VARIABLES + 4 * rng.below(VARIABLES_BYTES / 4) as usize,
        rng.draw() as u32,
    );
    // The first two end whichever command has begun.
    for value in [
        READ_ARRAY,
        READ_ARRAY,
        CLEAR_STATUS,
        ERASE,
        CONFIRM,
        PROGRAM,
        data,
    ] {
        mmio::write32(word, value);
    }
    report::expect_eq(NAME, "the flash's status", mmio::read32(word), STATUS_READY);
    mmio::write32(word, READ_ARRAY);
    report::expect_eq(NAME, "a programmed word", mmio::read32(word), data);
    report::expect_eq(NAME, "an erased word", mmio::read32(word ^ 4), u32::MAX);

    mmio::write16(FW_CFG_SELECTOR, 0);
    report::expect_eq(
        NAME,
        "fw_cfg's signature",
        mmio::read32(FW_CFG_DATA),
        u32::from_le_bytes(*b"QEMU"),
    );
}
