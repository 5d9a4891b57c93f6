//! The code that test guests run. Model cores execute no instructions, so this module plays the guest's part.
//!
//! It keeps all its state in the guest's registers and RAM, and reaches that RAM through the real stage 2 tables,
//! faults included. So it survives a migration or a failover only if the kernel has carried everything over.

use el2_hyp::arch::enter::Frame;
use el2_hyp::arch::model::{self, Exit};
use el2_hyp::machine::{RAM_BASE, UART_BASE, VIRTIO_BASE, WATCHDOG_CONTROL_BASE};

use super::cpu::{
    PAGE, SYSTEM_OFF, SYSTEM_RESET, load, psci, read, register, store, write, yield_core,
};
use super::disk_program::{self, DISK_USER};
use super::flash_program::{self, FIRMWARE};
use super::tool_program::{self, TOOL_KERNEL};
use crate::self_test::{GUEST_BATCH, GUEST_RESULTS};

/// A kernel that counts once in each [`PERIOD_US`]. It checks its RAM, sends the number to [`CLIENT_MAC`], prints the
/// last digit, and obeys a key.
pub const COUNTER: &[u8] = b"counter\0";
/// A kernel that reports 125 ns for a hypercall and 250 ns for a device read, as the self-test's guest would.
pub const SELF_TEST: &[u8] = b"selftest";
/// A kernel that does nothing, as does any unknown one.
pub const SILENT: &[u8] = b"silent\0\0";

pub const PERIOD_US: u64 = 5_000;
pub const CLIENT_MAC: [u8; 6] = [2, 0, 0, 0, 1, 1];
pub const KEY_POWER_OFF: u8 = b'o';
pub const KEY_RESET: u8 = b'r';
/// Starts the watchdog, which the guest never refreshes.
pub const KEY_WATCHDOG: u8 = b'w';
/// Prints `PANIC`, and spins for ever.
pub const KEY_PANIC: u8 = b'p';
const PANIC: &[u8] = b"\n---[ end Kernel panic - not syncing: test ]---\n";
/// The watchdog resets the guest after two of these.
pub const WATCHDOG_US: u64 = 50_000;

/// The NIC's transmit queue and its buffers share this page.
const DESCRIPTORS: u64 = RAM_BASE + (1 << 20);
const AVAILABLE: u64 = DESCRIPTORS + 0x100;
const USED: u64 = DESCRIPTORS + 0x200;
const BUFFERS: u64 = DESCRIPTORS + 0x800;
const QUEUE_SIZE: u16 = 16;
/// Each number goes to the next of these pages.
const HISTORY: u64 = DESCRIPTORS + PAGE;
const HISTORY_PAGES: u64 = 32;

// The registers that the program uses.
const KEY: usize = 2;
const MAC_LOW: usize = 3;
const MAC_HIGH: usize = 4;
const COUNT: usize = 19;
const DEADLINE: usize = 20;
const PANIC_PRINTED: usize = 21;

/// One instruction. After a fault it is executed again.
#[derive(Clone, Copy, PartialEq)]
enum Op {
    Store(u64, u64),
    Load(u64, usize),
    Count,
    QueueFrame,
    Print,
    Obey,
    Wait,
    Repeat,
}

const PROGRAM: &[Op] = &[
    Op::Store(
        WATCHDOG_CONTROL_BASE + 8,
        WATCHDOG_US * model::HERTZ / 1_000_000,
    ),
    // Virtio 1.2, section 4.2.2: accept VERSION_1, set up queue 1, report DRIVER_OK, and read the MAC address.
    Op::Store(VIRTIO_BASE + 0x70, 0x3),
    Op::Store(VIRTIO_BASE + 0x24, 1),
    Op::Store(VIRTIO_BASE + 0x20, 1),
    Op::Store(VIRTIO_BASE + 0x70, 0xb),
    Op::Store(VIRTIO_BASE + 0x30, 1),
    Op::Store(VIRTIO_BASE + 0x38, QUEUE_SIZE as u64),
    Op::Store(VIRTIO_BASE + 0x80, DESCRIPTORS),
    Op::Store(VIRTIO_BASE + 0x90, AVAILABLE),
    Op::Store(VIRTIO_BASE + 0xa0, USED),
    Op::Store(VIRTIO_BASE + 0x44, 1),
    Op::Store(VIRTIO_BASE + 0x70, 0xf),
    Op::Load(VIRTIO_BASE + 0x100, MAC_LOW),
    Op::Load(VIRTIO_BASE + 0x104, MAC_HIGH),
    Op::Count,
    Op::QueueFrame,
    // QueueNotify.
    Op::Store(VIRTIO_BASE + 0x50, 1),
    Op::Print,
    Op::Load(UART_BASE, KEY),
    Op::Obey,
    Op::Wait,
    Op::Repeat,
];

/// The number in a frame that a counting guest has sent.
pub fn number_in(frame: &[u8]) -> Option<u64> {
    frame
        .starts_with(&CLIENT_MAC)
        .then(|| u64::from_le_bytes(frame[14..22].try_into().unwrap()))
}

/// Runs the loaded vCPU up to its next exit.
pub fn run(frame: &mut Frame) -> Exit {
    loop {
        if let Err(exit) = execute(frame) {
            return exit;
        }
    }
}

fn execute(frame: &mut Frame) -> Result<(), Exit> {
    let entry = frame.pc & !(PAGE - 1);
    let kernel: [u8; 8] = read(entry)?;
    if kernel == FIRMWARE {
        return flash_program::execute(frame);
    }
    if kernel == DISK_USER {
        return disk_program::execute(frame, entry);
    }
    if kernel == TOOL_KERNEL {
        return tool_program::execute(frame, entry);
    }
    if kernel == SELF_TEST {
        let ticks = [125, 250].map(|ns| (GUEST_BATCH * ns * model::HERTZ / 1_000_000_000) as u32);
        write(GUEST_RESULTS, ticks.map(u32::to_le_bytes).as_flattened())?;
        return Err(psci(frame, SYSTEM_OFF));
    }
    if kernel != COUNTER {
        assert_ne!(kernel, [0; 8], "the kernel is in RAM");
        return Err(yield_core(frame));
    }
    let now = model::now().wrapping_sub(register("cntvoff_el2"));
    match PROGRAM[(frame.pc - entry) as usize / 4] {
        Op::Store(address, value) => return Err(store(frame, address, value)),
        Op::Load(address, to) => return Err(load(address, to)),
        Op::Count => {
            let number = frame.x[COUNT] + 1;
            let address = HISTORY + number % HISTORY_PAGES * PAGE;
            let previous = u64::from_le_bytes(read(address)?);
            assert_eq!(
                previous,
                number.saturating_sub(HISTORY_PAGES),
                "RAM matches the registers"
            );
            write(address, &number.to_le_bytes())?;
            frame.x[COUNT] = number;
            frame.x[DEADLINE] = now + PERIOD_US * model::HERTZ / 1_000_000;
        }
        Op::QueueFrame => queue_frame(frame)?,
        Op::Print => {
            return Err(store(
                frame,
                UART_BASE,
                u64::from(b'0') + frame.x[COUNT] % 10,
            ));
        }
        Op::Obey => match frame.x[KEY] as u8 {
            KEY_POWER_OFF => return Err(psci(frame, SYSTEM_OFF)),
            KEY_RESET => return Err(psci(frame, SYSTEM_RESET)),
            KEY_WATCHDOG => return Err(store(frame, WATCHDOG_CONTROL_BASE, 1)),
            KEY_PANIC => return Err(print_panic(frame)),
            _ => {}
        },
        Op::Wait if now < frame.x[DEADLINE] => return Err(yield_core(frame)),
        Op::Wait => {}
        Op::Repeat => {
            frame.pc = entry + 4 * PROGRAM.iter().position(|op| *op == Op::Count).unwrap() as u64;
            return Ok(());
        }
    }
    frame.pc += 4;
    Ok(())
}

fn print_panic(frame: &mut Frame) -> Exit {
    let Some(&byte) = PANIC.get(frame.x[PANIC_PRINTED] as usize) else {
        return yield_core(frame);
    };
    frame.x[PANIC_PRINTED] += 1;
    // EL2 steps over the store, and the guest is to come here again.
    frame.pc -= 4;
    store(frame, UART_BASE, byte.into())
}

/// Drops the frame if the queue is full.
fn queue_frame(frame: &Frame) -> Result<(), Exit> {
    const VIRTIO_HEADER: [u8; 12] = [0; 12];
    const EXPERIMENTAL_ETHERTYPE: [u8; 2] = [0x88, 0xb5];
    let available = u16::from_le_bytes(read(AVAILABLE + 2)?);
    if available.wrapping_sub(u16::from_le_bytes(read(USED + 2)?)) == QUEUE_SIZE {
        return Ok(());
    }
    let index = available % QUEUE_SIZE;
    let buffer = BUFFERS + 128 * u64::from(index);
    let mac = (frame.x[MAC_HIGH] << 32 | frame.x[MAC_LOW]).to_le_bytes();
    let number = frame.x[COUNT].to_le_bytes();
    let bytes = [
        &VIRTIO_HEADER[..],
        &CLIENT_MAC,
        &mac[..6],
        &EXPERIMENTAL_ETHERTYPE,
        &number,
        &[0; 38],
    ]
    .concat();
    write(buffer, &bytes)?;
    write(
        DESCRIPTORS + 16 * u64::from(index),
        [buffer, bytes.len() as u64]
            .map(u64::to_le_bytes)
            .as_flattened(),
    )?;
    write(AVAILABLE + 4 + 2 * u64::from(index), &index.to_le_bytes())?;
    write(AVAILABLE + 2, &available.wrapping_add(1).to_le_bytes())
}
