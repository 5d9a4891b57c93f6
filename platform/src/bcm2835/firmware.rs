//! Questions to the firmware, by its mailbox.
//!
//! A message lies in memory, and its address in the mailbox. The firmware writes the answer over it.
//!
//! The board waits for an answer only while it boots or restarts. While guests run it uses [`Firmware::poll_health`]
//! and [`Firmware::poll_load_vl805`], which never wait.

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use core::task::Poll;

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
/// A deadline that has always passed.
const AT_ONCE: u64 = 0;
/// What the message's second word says when it is answered, and the tag's third.
const ANSWERED: u32 = 1 << 31;

/// Questions, by their tags.
const THROTTLED: u32 = 0x0003_0046;
const TEMPERATURE: u32 = 0x0003_0006;
const MOST_CLOCK: u32 = 0x0003_0004;
const SET_CLOCK: u32 = 0x0003_8002;
const REBOOT_FLAGS: u32 = 0x0003_8064;
const REBOOTS: u32 = 0x0003_0048;
const LOAD_VL805: u32 = 0x0003_0058;
/// The cores' clock.
const CORES: u32 = 3;
/// Of the flags for the next start: the loader is to try another partition.
const TRYBOOT: u32 = 1;

/// The words of a message: its size and status, the tags, and a zero. It is a cache line, which nothing else shares.
type Message = [AtomicU32; MESSAGE_WORDS];
const MESSAGE_WORDS: usize = 32;
const HEADER_WORDS: usize = 2;

/// A tag with a short value: its number, the size of its buffer, its status, and the buffer.
type Tag = [u32; 6];
/// The tags that ask for [`Health`].
const HEALTH: [Tag; 2] = [tag(TEMPERATURE, &[0]), tag(THROTTLED, &[0])];

const fn tag(number: u32, values: &[u32]) -> Tag {
    let mut tag = [number, 3 * 4, values.len() as u32 * 4, 0, 0, 0];
    let mut at = 0;
    while at < values.len() {
        tag[3 + at] = values[at];
        at += 1;
    }
    tag
}

/// The first two values of a tag, if it is the answer to the question `number`.
fn answer(number: u32, tag: Tag) -> Option<[u32; 2]> {
    (tag[0] == number && tag[2] & ANSWERED != 0).then_some([tag[3], tag[4]])
}

/// The firmware.
pub struct Firmware<H> {
    host: H,
    message: &'static Message,
    letter: u32,
    /// A question has been sent. The message is the firmware's until its answer has been taken from the mailbox.
    is_pending: bool,
    /// The request to load the VL805's firmware, from when it is sent until its answer is collected.
    vl805: Option<Poll<bool>>,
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

impl Health {
    fn from_answers([temperature, throttled]: [Tag; 2]) -> Option<Self> {
        let [_, temperature] = answer(TEMPERATURE, temperature)?;
        let [throttled, _] = answer(THROTTLED, throttled)?;
        Some(Self {
            temperature,
            throttled: [throttled, throttled >> 16].map(|bits| bits as u8 & 0b1111),
        })
    }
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
            vl805: None,
        })
    }

    /// Asks a question with some values, and gives the first two of the answer. `None` if it is refused or times out.
    fn ask(&mut self, number: u32, values: &[u32]) -> Option<[u32; 2]> {
        let mut tag = tag(number, values);
        self.call(&mut tag)?;
        answer(number, tag)
    }

    /// Sends the words of some property tags in one message, waits for the answer, and writes it over them. `None` if
    /// it is refused or times out.
    pub(super) fn call(&mut self, tags: &mut [u32]) -> Option<()> {
        let deadline = self.host.now() + TIMEOUT_US;
        if self.is_pending {
            // Otherwise the late answer would overwrite this question, and be taken for its answer.
            self.take_answer(deadline)?;
        }
        self.send(tags, deadline)?;
        self.take_answer(deadline)?;
        self.read_answer(tags)
    }

    /// Hands the message to the firmware. No other question is pending.
    fn send(&mut self, tags: &[u32], deadline: u64) -> Option<()> {
        assert!(HEADER_WORDS + tags.len() < MESSAGE_WORDS);
        self.until(offset::QUESTION_STATUS, STATUS::FULL::SET.value, deadline)?;
        let bytes = size_of::<Message>() as u32;
        let words = [bytes, 0].into_iter().chain(tags.iter().copied());
        for (place, word) in self.message.iter().zip(words.chain(core::iter::repeat(0))) {
            place.store(word.to_le(), Relaxed);
        }
        self.host.give(dma::address(self.message), bytes.into());
        self.host.write(offset::QUESTION, self.letter);
        self.is_pending = true;
        Some(())
    }

    /// Copies the tags out of the message that was taken back, unless the firmware has refused it.
    fn read_answer(&self, tags: &mut [u32]) -> Option<()> {
        let word = |at: usize| u32::from_le(self.message[at].load(Relaxed));
        for (at, tag_word) in tags.iter_mut().enumerate() {
            *tag_word = word(HEADER_WORDS + at);
        }
        (word(1) == ANSWERED).then_some(())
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
        // SAFETY: whole lines, given in `send`; the firmware is done with them.
        unsafe {
            self.host
                .take(dma::address(self.message), size_of::<Message>() as u64)
        };
        if self.vl805 == Some(Poll::Pending) {
            let mut tag = Tag::default();
            let answer = self
                .read_answer(&mut tag)
                .and_then(|()| answer(LOAD_VL805, tag));
            self.vl805 = Some(Poll::Ready(answer.is_some()));
        }
        Some(())
    }

    /// Waits until a bit of a register is clear.
    fn until(&self, offset: usize, bit: u32, deadline: u64) -> Option<()> {
        while self.host.read(offset) & bit != 0 {
            if self.host.now() >= deadline {
                return None;
            }
            core::hint::spin_loop();
        }
        Some(())
    }

    /// How the board is. This waits for the answer.
    pub fn health(&mut self) -> Option<Health> {
        let mut tags = HEALTH;
        self.call(tags.as_flattened_mut())?;
        Health::from_answers(tags)
    }

    /// Returns the answer to an earlier call's question if it has come, and then asks again. This never waits.
    pub fn poll_health(&mut self) -> Option<Health> {
        let mut health = None;
        if self.is_pending {
            self.take_answer(AT_ONCE)?;
            let mut tags = HEALTH;
            health = self
                .read_answer(tags.as_flattened_mut())
                .and_then(|()| Health::from_answers(tags));
        }
        // If the mailbox is full, the next call asks.
        let _ = self.send(HEALTH.as_flattened(), AT_ONCE);
        health
    }

    /// Has the firmware of the VL805 at this ECAM offset loaded, and returns whether that was agreed to. It sends one
    /// message, however often it is polled until it is ready, and never waits.
    pub fn poll_load_vl805(&mut self, address: u32) -> Poll<bool> {
        let is_free = !self.is_pending || self.take_answer(AT_ONCE).is_some();
        if self.vl805.is_none() && is_free {
            self.vl805 = self
                .send(&tag(LOAD_VL805, &[address]), AT_ONCE)
                .map(|()| Poll::Pending);
        }
        self.vl805
            .take_if(|it| it.is_ready())
            .unwrap_or(Poll::Pending)
    }

    /// Has the next start, and that one alone, be from the partition that is to be tried. Whether the firmware agrees.
    pub fn try_once(&mut self) -> bool {
        let agreed = self.ask(REBOOT_FLAGS, &[TRYBOOT]).is_some();
        // Linux tells it of every restart, and does without an answer.
        let _ = self.ask(REBOOTS, &[]);
        agreed
    }

    /// Gives the cores their fastest clock, and says what it is, Hz. The firmware takes it back while the chip is too
    /// hot.
    pub fn speed_up(&mut self) -> Option<u32> {
        let [_, most] = self.ask(MOST_CLOCK, &[CORES])?;
        self.ask(SET_CLOCK, &[CORES, most, 0])?;
        Some(most)
    }
}
