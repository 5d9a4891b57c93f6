//! Asks the firmware for a framebuffer, once at boot.
//!
//! Unlike the [other requests](super::firmware), this one has several tags: the firmware applies a mode only if all of
//! its parts come in one message.

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use crate::device::Host;
use crate::dma::{self, Memory, Page};
use crate::framebuffer::Framebuffer;
use crate::tree::{DmaWindow, Region};

/// The mailbox's registers, the bits of their status words, and the channel for tags.
const READ: usize = 0x00;
const READ_STATUS: usize = 0x18;
const WRITE: usize = 0x20;
const WRITE_STATUS: usize = 0x38;
const EMPTY: u32 = 1 << 30;
const FULL: u32 = 1 << 31;
const CHANNEL: u32 = 8;
/// The message's second word after a success.
const ANSWERED: u32 = 1 << 31;
const TIMEOUT_US: u64 = 1_000_000;
/// The firmware's processor sees the first GiB four times, with different caching.
const FIRST_GIB: u64 = 1 << 30;

/// The firmware scales the picture to the monitor's mode.
const WIDTH: u32 = 1024;
const HEIGHT: u32 = 768;

/// Each tag has its number, the bytes of its values, a word for the firmware, and the values.
#[rustfmt::skip]
const REQUEST: [u32; 32] = [
    128, 0,
    0x4_8003, 8, 0, WIDTH, HEIGHT, // The visible size.
    0x4_8004, 8, 0, WIDTH, HEIGHT, // The size in memory.
    0x4_8009, 8, 0, 0, 0,          // Where the visible part starts.
    0x4_8005, 4, 0, 16,            // Bits per pixel.
    0x4_0001, 8, 0, 4096, 0,       // Allocate, with this alignment. The answer is address and length.
    0x4_0008, 4, 0, 0,             // The answer is the stride.
    0, 0,
];
/// Where the answer has these values.
const SIZE_AT: usize = 5;
const DEPTH_AT: usize = 20;
const MEMORY_AT: usize = 24;
const STRIDE_AT: usize = 29;

/// Returns the framebuffer that the firmware has allocated, unless it is silent or its answer makes no sense. It blocks
/// for up to a second, and nothing else may use the mailbox meanwhile. `page` stays the firmware's.
pub fn request(
    host: &impl Host,
    window: DmaWindow,
    page: &'static mut [Page],
) -> Option<Framebuffer> {
    let message: &[AtomicU32; REQUEST.len()] = Memory::new(page).allocate().ok()?;
    let (at, bytes) = (dma::address(message), size_of_val(message) as u64);
    let letter = window.bus(at, bytes)? | CHANNEL;
    for (word, value) in message.iter().zip(REQUEST) {
        word.store(value.to_le(), Relaxed);
    }
    host.give(at, bytes);
    let deadline = host.now() + TIMEOUT_US;
    let wait_until = |is_done: &dyn Fn() -> bool| loop {
        if is_done() {
            break Some(());
        }
        if host.now() > deadline {
            break None;
        }
    };
    wait_until(&|| host.read(WRITE_STATUS) & FULL == 0)?;
    host.write(WRITE, letter);
    wait_until(&|| host.read(READ_STATUS) & EMPTY == 0 && host.read(READ) == letter)?;
    // SAFETY: the message is whole cache lines, which no core has written since `give`.
    unsafe { host.take(at, bytes) };

    let word = |n: usize| u32::from_le(message[n].load(Relaxed));
    let base = u64::from(word(MEMORY_AT)) % FIRST_GIB;
    let memory = Region::new(base, word(MEMORY_AT + 1).into())?;
    if word(1) != ANSWERED || memory.end() > FIRST_GIB {
        return None;
    }
    let size = [word(SIZE_AT), word(SIZE_AT + 1)];
    Framebuffer::new(memory, size, word(STRIDE_AT), word(DEPTH_AT))
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// A firmware that sees the message only through cache maintenance. `answer` edits the values of each tag.
    struct Model<F> {
        answer: F,
        is_silent: bool,
        memory: RefCell<[u32; 32]>,
        letters: RefCell<Vec<u32>>,
        now: Cell<u64>,
    }

    impl<F: Fn(u32, &mut [u32])> Host for Model<F> {
        fn read(&self, at: usize) -> u32 {
            match at {
                READ => self.letters.borrow_mut().pop().unwrap(),
                READ_STATUS if self.letters.borrow().is_empty() => EMPTY,
                _ => 0,
            }
        }

        fn write(&self, at: usize, letter: u32) {
            assert_eq!((at, letter & 15), (WRITE, CHANNEL));
            let (mut memory, mut at) = (self.memory.borrow_mut(), 2);
            while memory[at] != 0 {
                let (tag, words) = (memory[at], memory[at + 1] as usize / 4);
                (self.answer)(tag, &mut memory[at + 3..][..words]);
                at += 3 + words;
            }
            memory[1] = ANSWERED;
            // An answer to an earlier user comes first.
            let letters = [letter, 0x18].into_iter().filter(|_| !self.is_silent);
            self.letters.borrow_mut().extend(letters);
        }

        fn now(&self) -> u64 {
            self.now.replace(self.now.get() + 1_000)
        }

        fn clean(&self, at: u64, _: u64) {
            // SAFETY: the message, in the page that the test has leaked.
            *self.memory.borrow_mut() = unsafe { *(at as *const [u32; 32]) };
        }

        unsafe fn invalidate(&self, at: u64, _: u64) {
            // SAFETY: as above; the driver holds atomics there.
            unsafe { *(at as *mut [u32; 32]) = *self.memory.borrow() };
        }

        fn settle(&self) {}
    }

    /// Asks a firmware that answers the allocation with `memory`, and gives the size that it likes.
    fn ask(memory: [u32; 2], is_silent: bool) -> Option<Framebuffer> {
        let model = Model {
            answer: |tag: u32, values: &mut [u32]| match tag {
                0x4_8003 | 0x4_8004 => values.copy_from_slice(&[800, 600]),
                0x4_8005 => values[0] = 32,
                0x4_0001 => values.copy_from_slice(&memory),
                0x4_0008 => values[0] = 3328,
                _ => {}
            },
            is_silent,
            memory: RefCell::default(),
            letters: RefCell::default(),
            now: Cell::new(0),
        };
        let page = vec![Page::ZERO].leak();
        let window = DmaWindow {
            memory: Region::new(page.as_ptr() as u64, 4096).unwrap(),
            bus: 0xc000_0000,
        };
        request(&model, window, page)
    }

    #[test]
    fn the_answer_counts_and_not_the_request() {
        let found = ask([0xfe40_2000, 2 << 20], false).unwrap();
        assert_eq!(found.region().base(), 0x3e40_2000);
        assert_eq!(
            (found.size(), found.stride(), found.depth()),
            ([800, 600], 3328, 32)
        );
    }

    #[test]
    fn a_silent_or_confused_firmware_gives_no_framebuffer() {
        assert_eq!(ask([0xfe40_2000, 2 << 20], true), None);
        for memory in [
            [0, 0],
            [4096, 0],
            [0xc000_0000, 2 << 20],
            [0xfe40_2000, 1 << 20],
            [0xfff0_0000, 2 << 20],
        ] {
            assert_eq!(ask(memory, false), None, "{memory:x?}");
        }
    }
}
