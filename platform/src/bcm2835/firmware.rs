//! Questions to the firmware, by its mailbox.
//!
//! A message lies in memory, and its address in the mailbox. The firmware writes the answer over it.

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use tock_registers::register_bitfields;

use crate::device::Host;
use crate::dma::{self, Memory, Page};
use crate::tree::DmaWindow;

/// Where the registers are: the box that the firmware writes to, and the one that it reads.
mod offset {
    pub const ANSWER: usize = 0x00;
    pub const ANSWER_STATUS: usize = 0x18;
    pub const QUESTION: usize = 0x20;
    pub const QUESTION_STATUS: usize = 0x38;
}

register_bitfields! { u32,
    STATUS [
        EMPTY OFFSET(30) NUMBITS(1) [],
        FULL OFFSET(31) NUMBITS(1) []
    ],
    LETTER [
        CHANNEL OFFSET(0) NUMBITS(4) [Properties = 8]
    ]
}

/// How long an answer is waited for while the board boots or restarts, microseconds; Linux waits as long.
const TIMEOUT_US: u64 = 1_000_000;
/// The same while guests run and heartbeats are due.
const HEALTH_TIMEOUT_US: u64 = 50_000;
/// What the message's second word says when it is answered, and the tag's third.
const ANSWERED: u32 = 1 << 31;

/// Questions, by their tags.
const THROTTLED: u32 = 0x0003_0046;
const TEMPERATURE: u32 = 0x0003_0006;
const MOST_CLOCK: u32 = 0x0003_0004;
const SET_CLOCK: u32 = 0x0003_8002;
const REBOOT_FLAGS: u32 = 0x0003_8064;
const REBOOTS: u32 = 0x0003_0048;
/// The cores' clock.
const CORES: u32 = 3;
/// Of the flags for the next start: the loader is to try another partition.
const TRYBOOT: u32 = 1;

/// Words of a message: two ahead, three of the tag, its values, the end. It is a cache line, which nothing else shares.
type Message = [AtomicU32; 32];

/// The firmware.
pub struct Firmware<H> {
    host: H,
    message: &'static Message,
    letter: u32,
    /// A question has timed out. The message is the firmware's until its answer has been taken from the mailbox.
    is_pending: bool,
}

/// How the board is, as its firmware says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Health {
    /// The chip's temperature, thousandths of a degree Celsius.
    pub temperature: u32,
    /// What holds the cores back now, a bit each: low voltage, a capped clock, throttling, a temperature near the
    /// limit. And what did since the board was switched on.
    pub throttled: [u8; 2],
}

impl<H: Host> Firmware<H> {
    /// The firmware behind a mailbox. It reaches memory through `window`; `None` if that has not the page.
    pub fn new(host: H, window: DmaWindow, page: &'static mut [Page]) -> Option<Self> {
        let message: &Message = Memory::new(page).allocate().ok()?;
        let bus = window.bus(dma::address(message), size_of::<Message>() as u64)?;
        Some(Self {
            host,
            message,
            letter: bus | LETTER::CHANNEL::Properties.value,
            is_pending: false,
        })
    }

    /// Asks a question with some values, and gives the first two of the answer. `None` if it is refused or times out.
    fn ask(&mut self, tag: u32, values: &[u32], timeout_us: u64) -> Option<[u32; 2]> {
        const HEAD: usize = 5;
        // The answers that are asked for have no more words than this.
        const ROOM: u32 = 3;
        let deadline = self.host.now() + timeout_us;
        if self.is_pending {
            // Otherwise the late answer would overwrite this question, and be taken for its answer.
            self.take_answer(deadline)?;
        }
        let bytes = size_of::<Message>() as u32;
        let head = [bytes, 0, tag, ROOM * 4, values.len() as u32 * 4];
        let rest = core::iter::repeat(0);
        let words = head.into_iter().chain(values.iter().copied()).chain(rest);
        for (place, word) in self.message.iter().zip(words) {
            place.store(word.to_le(), Relaxed);
        }
        self.host.give(dma::address(self.message), bytes.into());
        self.until(offset::QUESTION_STATUS, STATUS::FULL::SET.value, deadline)?;
        self.host.write(offset::QUESTION, self.letter);
        self.is_pending = true;
        self.take_answer(deadline)?;
        let word = |n: usize| u32::from_le(self.message[n].load(Relaxed));
        (word(1) == ANSWERED && word(4) & ANSWERED != 0).then(|| [word(HEAD), word(HEAD + 1)])
    }

    /// Waits until the firmware has answered the pending question, and takes the message back.
    fn take_answer(&mut self, deadline: u64) -> Option<()> {
        loop {
            self.until(offset::ANSWER_STATUS, STATUS::EMPTY::SET.value, deadline)?;
            // An answer to somebody before us is passed over.
            if self.host.read(offset::ANSWER) == self.letter {
                break;
            }
        }
        self.is_pending = false;
        // SAFETY: whole lines, given in `ask`; the firmware is done with them.
        unsafe {
            self.host
                .take(dma::address(self.message), size_of::<Message>() as u64)
        };
        Some(())
    }

    /// Waits until a bit of a register is clear.
    fn until(&self, offset: usize, bit: u32, deadline: u64) -> Option<()> {
        while self.host.read(offset) & bit != 0 {
            if self.host.now() > deadline {
                return None;
            }
            core::hint::spin_loop();
        }
        Some(())
    }

    /// How the board is.
    pub fn health(&mut self) -> Option<Health> {
        let [_, temperature] = self.ask(TEMPERATURE, &[0], HEALTH_TIMEOUT_US)?;
        let [throttled, _] = self.ask(THROTTLED, &[0], HEALTH_TIMEOUT_US)?;
        Some(Health {
            temperature,
            throttled: [throttled, throttled >> 16].map(|bits| bits as u8 & 0b1111),
        })
    }

    /// Has the next start, and that one alone, be from the partition that is to be tried. Whether the firmware agrees.
    pub fn try_once(&mut self) -> bool {
        let agreed = self.ask(REBOOT_FLAGS, &[TRYBOOT], TIMEOUT_US).is_some();
        // Linux tells it of every restart, and does without an answer.
        let _ = self.ask(REBOOTS, &[], TIMEOUT_US);
        agreed
    }

    /// Gives the cores their fastest clock, and says what it is, Hz. The firmware takes it back while the chip is too
    /// hot.
    pub fn speed_up(&mut self) -> Option<u32> {
        let [_, most] = self.ask(MOST_CLOCK, &[CORES], TIMEOUT_US)?;
        self.ask(SET_CLOCK, &[CORES, most, 0], TIMEOUT_US)?;
        Some(most)
    }
}
