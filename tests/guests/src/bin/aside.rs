//! `aside`: starts the board's image with a Raspberry Pi's network card beside it, so that what EL2 spends on that can
//! be counted and checked where QEMU has none.
//!
//! Run it on QEMU's `virt,virtualization=on,highmem-ecam=off` with two cores, the image at [`IMAGE`], and a device tree
//! that names one core, keeps the first 2 MiB of memory free, and has a GENET at [`REGISTERS`] with the interrupt
//! [`INTERRUPT`] (`tests/system/src/pi.rs`).
//!
//! The first core goes on into the image. The second one is the card, its PHY, and whoever is at the other end of the
//! cable: the registers are plain memory, at which it looks again and again. The other end speaks what `traffic` does:
//! asked for frames it sends them, never more than a window ahead; asked for none it answers.
//!
//! A controller of SD cards on the PCI bus is given its registers at [`CARD_REGISTERS`], where the same tree can name
//! it. That needs no second core.
#![no_std]
#![no_main]

use core::arch::{asm, global_asm};

/// Where the image is.
const IMAGE: usize = 0x4400_0000;
/// Where the controller is.
const REGISTERS: usize = 0x4010_0000;
/// Its interrupt, as the GIC counts, told by an edge.
const INTERRUPT: usize = 232;
/// Where the distributor sets interrupts pending.
const PENDING: usize = 0x0800_0200;
/// Where that machine has the configuration of its PCI devices, and the registers of the controller of SD cards.
const CONFIGURATION: usize = 0x3f00_0000;
const CARD_REGISTERS: u32 = 0x1000_0000;

// An arm64 Image. Both cores come with translation and caches off, at EL2.
global_asm!(
    ".section .head, \"ax\"",
    ".global _head",
    "_head: b 1f",
    ".long 0",
    ".quad 0x80000, __image_size, 0xa, 0, 0, 0",
    ".ascii \"ARM\\x64\"",
    ".long 0",
    "1: mov x19, x0",
    "adrp x0, {stack}",
    "add sp, x0, #4096",
    "bl {place_card_host}",
    "ldr x0, =0xc4000003", // PSCI CPU_ON
    "mov x1, #1",
    "adr x2, 2f",
    "mov x3, #0",
    "smc #0",
    "mov x0, x19",
    "mov x1, #0",
    "mov x2, #0",
    "ldr x4, ={image}",
    "br x4",
    "2: adrp x0, {stack}",
    "add x0, x0, #4096",
    "mov sp, x0",
    "bl {main}",
    ".ltorg",
    image = const IMAGE,
    stack = sym STACK,
    place_card_host = sym place_card_host,
    main = sym run,
);

#[repr(C, align(4096))]
struct Stack([u8; 4096]);
static mut STACK: Stack = Stack([0; 4096]);

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

fn read(at: usize) -> u32 {
    // SAFETY: registers, or memory that the image has given to its card, which this program is.
    unsafe { (at as *const u32).read_volatile() }
}

fn write(at: usize, value: u32) {
    // SAFETY: as above.
    unsafe { (at as *mut u32).write_volatile(value) };
}

fn barrier() {
    // SAFETY: a barrier.
    unsafe { asm!("dmb sy", options(nostack, preserves_flags)) };
}

/// Offsets of the controller's registers.
mod register {
    pub const REVISION: usize = 0x000;
    pub const CAUSES: usize = 0x200;
    pub const UNMASK: usize = 0x214;
    pub const MDIO: usize = 0xe14;
    pub const STOPPED: [usize; 2] = [0x3048, 0x5048];
    /// Of either direction: descriptors, the controller's index, the driver's.
    pub const RECEIVE: [usize; 3] = [0x2000, 0x3008, 0x300c];
    pub const TRANSMIT: [usize; 3] = [0x4000, 0x5008, 0x500c];
}

/// Descriptors of a direction.
const DESCRIPTORS: u16 = 256;
/// Where a frame begins in its buffer: on its way out, and on its way in.
const SENT_AT: usize = 64;
const RECEIVED_AT: usize = 66;
/// So many frames at once are more than the driver likes to have under way: it is told when they have gone.
const MANY: u16 = 64;

/// The address of the other end, and what it speaks: see `guest::traffic`.
const MAC: [u8; 6] = [2, 0, 0, 0, 0, 0xfe];
const TYPE: [u8; 2] = [0x88, 0xb5];
const GO: u8 = 1;
const CREDIT: u8 = 2;
const DATA: u8 = 3;
const FRAME: u32 = 1514;
const SHORT: u32 = 60;
const WINDOW: u32 = 96;

/// The card and the other end.
struct Wire {
    /// Frames that went out and that came, modulo 2^16.
    out: u16,
    into: u16,
    /// Who asked for frames, for how many, how many were sent, and how many it has.
    to: [u8; 6],
    total: u32,
    sent: u32,
    has: u32,
    /// Whether an answer without data is due.
    answers: bool,
    /// Whether the driver waits for an interrupt.
    listens: bool,
}

extern "C" fn run() -> ! {
    write(REGISTERS + register::REVISION, 6 << 24);
    for at in register::STOPPED {
        write(REGISTERS + at, 1);
    }
    // Whenever it interrupts, frames have come or gone.
    write(REGISTERS + register::CAUSES, 1 << 13 | 1 << 16);
    let mut wire = Wire {
        out: 0,
        into: 0,
        to: MAC,
        total: 0,
        sent: 0,
        has: 0,
        answers: false,
        listens: false,
    };
    loop {
        answer_phy();
        wire.turn();
        // SAFETY: a hint, at which an emulator goes on to the other core.
        unsafe { asm!("yield", options(nomem, nostack, preserves_flags)) };
    }
}

/// Gives the first controller of SD cards its registers, and access to memory.
extern "C" fn place_card_host() {
    const CLASS: u32 = 0x0805;
    for device in 0..32 {
        let at = CONFIGURATION + (device << 15);
        if read(at + 0x08) >> 16 == CLASS {
            write(at + 0x10, CARD_REGISTERS);
            write(at + 0x04, 0b110);
            return;
        }
    }
}

/// A PHY with a link of a gigabit.
fn answer_phy() {
    const BUSY: u32 = 1 << 29;
    let command = read(REGISTERS + register::MDIO);
    if command & BUSY == 0 {
        return;
    }
    let value = match command >> 16 & 31 {
        0 => 1 << 12,
        1 => 1 << 2,
        2 | 3 => 1,
        4 => 0x1e1,
        9 => 1 << 9,
        10 => 1 << 11,
        _ => 0,
    };
    write(
        REGISTERS + register::MDIO,
        command & !BUSY & !0xffff | value,
    );
}

/// The buffer of a descriptor.
fn buffer(descriptors: usize, index: u16) -> usize {
    let at = REGISTERS + descriptors + 12 * usize::from(index % DESCRIPTORS);
    (read(at + 8) as usize) << 32 | read(at + 4) as usize
}

impl Wire {
    fn turn(&mut self) {
        let [descriptors, own, drivers] = register::TRANSMIT;
        let put = read(REGISTERS + drivers) as u16;
        barrier();
        let many = put.wrapping_sub(self.out) >= MANY;
        while self.out != put {
            self.take(buffer(descriptors, self.out) + SENT_AT);
            self.out = self.out.wrapping_add(1);
        }
        write(REGISTERS + own, self.out.into());

        if self.answers && self.give(CREDIT, 0, SHORT) {
            self.answers = false;
        }
        while self.sent < self.total
            && self.sent - self.has < WINDOW
            && self.give(DATA, self.sent, FRAME)
        {
            self.sent += 1;
        }
        barrier();
        let [_, own, drivers] = register::RECEIVE;
        write(REGISTERS + own, self.into.into());

        // Whatever the driver has unmasked last, it has also looked for frames before.
        let unmask = REGISTERS + register::UNMASK;
        if read(unmask) != 0 {
            write(unmask, 0);
            self.listens = true;
        }
        let waits = self.into != read(REGISTERS + drivers) as u16;
        if many || self.listens && waits {
            self.listens = false;
            barrier();
            write(PENDING + INTERRUPT / 32 * 4, 1 << (INTERRUPT % 32));
        }
    }

    /// A frame that went out.
    fn take(&mut self, at: usize) {
        // Two addresses, the type, the kind, a zero, a number.
        let mut head = [0; 20];
        for (n, word) in head.as_chunks_mut::<4>().0.iter_mut().enumerate() {
            word.copy_from_slice(&read(at + 4 * n).to_le_bytes());
        }
        if head[..6] != MAC || head[12..14] != TYPE {
            return;
        }
        let number = u32::from_le_bytes([head[16], head[17], head[18], head[19]]);
        match head[14] {
            GO => {
                self.to.copy_from_slice(&head[6..12]);
                (self.total, self.sent, self.has) = (number, 0, 0);
                self.answers = number == 0;
            }
            CREDIT => self.has = number.clamp(self.has, self.sent),
            _ => {}
        }
    }

    /// Has a frame come in; whether there is room.
    fn give(&mut self, kind: u8, number: u32, length: u32) -> bool {
        const WHOLE: u32 = 0x6000;
        let [descriptors, _, drivers] = register::RECEIVE;
        let taken = read(REGISTERS + drivers) as u16;
        if self.into.wrapping_sub(taken) >= DESCRIPTORS {
            return false;
        }
        let at = buffer(descriptors, self.into);
        let [a, b, c, d] = number.to_le_bytes();
        let rest = [TYPE[0], TYPE[1], kind, 0, a, b, c, d];
        // From two bytes before the frame on, in whole words.
        let mut bytes = [0; 24];
        bytes[2..8].copy_from_slice(&self.to);
        bytes[8..14].copy_from_slice(&MAC);
        bytes[14..22].copy_from_slice(&rest);
        for (n, word) in bytes.as_chunks::<4>().0.iter().enumerate() {
            let word = u32::from_le_bytes([word[0], word[1], word[2], word[3]]);
            write(at + RECEIVED_AT - 2 + 4 * n, word);
        }
        write(at, (RECEIVED_AT as u32 + length) << 16 | WHOLE);
        self.into = self.into.wrapping_add(1);
        true
    }
}
