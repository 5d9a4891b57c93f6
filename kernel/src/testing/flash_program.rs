//! Firmware that appends numbers to its variable bank, with the commands that EDK2 uses. Word `n` gets `n + 1`.
//!
//! It panics if the bank lacks a number whose command has succeeded, on whichever board and in whichever boot.

use std::cell::Cell;

use el2_hyp::arch::enter::Frame;
use el2_hyp::arch::model::Exit;
use el2_hyp::machine::{FIRMWARE_BASE, FIRMWARE_BYTES, RAM_BASE, VARIABLES_BASE};

use super::cpu::{SYSTEM_OFF, SYSTEM_RESET, load, psci, read, store, write, yield_core};

pub const FIRMWARE: &[u8] = b"firmware";

thread_local! {
    /// The highest number that the flash has confirmed. A test lowers it where it expects a loss.
    pub static CONFIRMED: Cell<u64> = const { Cell::new(0) };
    /// How often the firmware has started.
    pub static BOOTS: Cell<u32> = const { Cell::new(0) };
    /// Makes the firmware reset its machine at its next instruction.
    pub static MUST_RESET: Cell<bool> = const { Cell::new(false) };
    /// Makes it power its machine off instead.
    pub static MUST_POWER_OFF: Cell<bool> = const { Cell::new(false) };
}

// The registers that the program uses.
const STATUS: usize = 2;
const COUNT: usize = 19;
const YIELDED_AT: usize = 20;

#[derive(Clone, Copy)]
enum Op {
    CheckMachine,
    StoreToCode,
    Scan,
    Command(u64),
    StoreNumber,
    LoadStatus,
    Confirm,
    Repeat,
}

/// The index of [`Op::Scan`].
const LOOP_START: u64 = 2;
const PROGRAM: &[Op] = &[
    Op::CheckMachine,
    Op::StoreToCode,
    Op::Scan,
    Op::Command(0xe8),
    Op::Command(0),
    Op::StoreNumber,
    Op::Command(0xd0),
    Op::LoadStatus,
    Op::Confirm,
    Op::Command(0xff),
    Op::Repeat,
];

pub fn execute(frame: &mut Frame) -> Result<(), Exit> {
    if MUST_RESET.take() {
        return Err(psci(frame, SYSTEM_RESET));
    }
    if MUST_POWER_OFF.take() {
        return Err(psci(frame, SYSTEM_OFF));
    }
    // The test gets control before each instruction, so that it can interrupt a command anywhere.
    if std::mem::replace(&mut frame.x[YIELDED_AT], frame.pc) != frame.pc {
        return Err(yield_core(frame));
    }
    let (address, number) = (VARIABLES_BASE + 4 * frame.x[COUNT], frame.x[COUNT] + 1);
    match PROGRAM[frame.pc as usize / 4] {
        Op::CheckMachine => {
            assert_eq!(
                (frame.x[0], read(RAM_BASE)?),
                (RAM_BASE, 0xd00d_feed_u32.to_be_bytes())
            );
            assert_eq!(
                [read(FIRMWARE.len() as u64)?, read(FIRMWARE_BYTES - 8)?],
                [[0; 8]; 2]
            );
            BOOTS.set(BOOTS.get() + 1);
        }
        Op::StoreToCode => return Err(write(FIRMWARE_BASE, &[0]).expect_err("it is read-only")),
        Op::Scan => {
            let mut count = 0;
            while u64::from(u32::from_le_bytes(read(VARIABLES_BASE + 4 * count)?)) == count + 1 {
                count += 1;
            }
            // A command may have reached the volume without an answer.
            assert!(
                count >= CONFIRMED.get() && count <= CONFIRMED.get() + 1,
                "{count} after {}",
                CONFIRMED.get()
            );
            CONFIRMED.set(count);
            frame.x[COUNT] = count;
        }
        Op::Command(byte) => return Err(store(frame, address, byte * 0x1_0001)),
        Op::StoreNumber => return Err(store(frame, address, number)),
        Op::LoadStatus => {
            assert!(read::<4>(address).is_err(), "the bank is unmapped");
            return Err(load(address, STATUS));
        }
        Op::Confirm => {
            assert_eq!(frame.x[STATUS], 0x0080_0080);
            CONFIRMED.set(number.max(CONFIRMED.get()));
        }
        Op::Repeat => frame.pc = 4 * (LOOP_START - 1),
    }
    frame.pc += 4;
    Ok(())
}
