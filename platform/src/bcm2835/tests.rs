//! Power manager, mailbox, mini UART and LED against models of them.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::task::Poll;

use super::firmware::{Firmware, Health};
use super::gpio::Light;
use super::mini_uart::MiniUart;
use super::power::{HANG_US, PowerManager};
use crate::device::Host;
use crate::dma::Page;
use crate::tree::led::Led;
use crate::tree::{DmaWindow, Region};

const BUS: u32 = 0xc000_0000;

/// The registers of either, as far as the drivers use them.
#[derive(Default)]
struct Model {
    words: RefCell<HashMap<usize, u32>>,
    now: Cell<u64>,
    /// The message's place, and how the firmware sees it.
    base: Cell<u64>,
    memory: RefCell<Vec<u32>>,
    letters: RefCell<Vec<u32>>,
    /// How long the firmware takes for its next answer, microseconds.
    delay: Cell<u64>,
    /// The question that it works on, and when it answers.
    working: Cell<Option<(u32, u64)>>,
    vl805_loads: Cell<u32>,
}

impl Model {
    fn word(&self, at: usize) -> u32 {
        self.words.borrow().get(&at).copied().unwrap_or(0)
    }

    fn answer(&self, letter: u32) {
        assert_eq!(letter, BUS | 8);
        let mut memory = self.memory.borrow_mut();
        assert_eq!((memory[0], memory[1]), (128, 0));
        for tag in memory[2..]
            .as_chunks_mut::<6>()
            .0
            .iter_mut()
            .take_while(|tag| tag[0] != 0)
        {
            assert_eq!(tag[1], 12, "the size of its buffer");
            let answer = match (tag[0], tag[3], tag[4]) {
                (0x0003_0006, 0, _) => [0, 48_312],
                (0x0003_0046, ..) => [0x5_0004, 0],
                (0x0003_0004, 3, _) => [3, 1_800_000_000],
                (0x0003_8002, 3, hz) => [3, hz],
                (0x0003_8064, 1, _) => [1, 0],
                (0x0003_0048, 0, _) => [0, 0],
                (0x0003_0058, 0x10_0000, _) => {
                    self.vl805_loads.update(|it| it + 1);
                    [0, 0]
                }
                other => panic!("{other:x?}"),
            };
            tag[2] = 1 << 31 | 8;
            tag[3..5].copy_from_slice(&answer);
        }
        memory[1] = 1 << 31;
        // A late answer to somebody else comes first.
        self.letters.borrow_mut().extend([letter, 0x10]);
    }
}

impl Host for &'static Model {
    fn read(&self, at: usize) -> u32 {
        if let Some((letter, _)) = self.working.get().filter(|(_, at)| *at <= self.now.get()) {
            self.working.set(None);
            self.answer(letter);
        }
        match at {
            0x00 => self.letters.borrow_mut().pop().unwrap(),
            0x18 => u32::from(self.letters.borrow().is_empty()) << 30,
            _ => self.word(at),
        }
    }

    fn write(&self, at: usize, value: u32) {
        if at == 0x20 && self.base.get() != 0 {
            return self
                .working
                .set(Some((value, self.now.get() + self.delay.take())));
        }
        assert_eq!(value >> 24, 0x5a, "the password");
        self.words.borrow_mut().insert(at, value & 0xff_ffff);
    }

    fn now(&self) -> u64 {
        self.now.set(self.now.get() + 1);
        self.now.get()
    }

    fn clean(&self, at: u64, bytes: u64) {
        assert_eq!(self.working.get(), None, "the message is the firmware's");
        assert_eq!((at, bytes), (self.base.get(), 128));
        // SAFETY: the page that the test gave to the driver, which holds atomics there.
        let seen = unsafe { std::slice::from_raw_parts(at as *const u32, 32) };
        *self.memory.borrow_mut() = seen.to_vec();
    }

    unsafe fn invalidate(&self, at: u64, bytes: u64) {
        assert_eq!((at, bytes), (self.base.get(), 128));
        // SAFETY: as above.
        unsafe { std::ptr::copy_nonoverlapping(self.memory.borrow().as_ptr(), at as *mut u32, 32) };
    }

    fn settle(&self) {}
}

#[test]
fn the_watchdog_is_fed_and_resets_or_halts() {
    let model: &Model = Box::leak(Box::default());
    model
        .words
        .borrow_mut()
        .extend([(0x1c, 0x102), (0x20, 0x1000)]);
    let manager = PowerManager::new(model);
    assert!(!manager.is_watching());
    manager.watch(8_000_000);
    assert_eq!((model.word(0x24), model.word(0x1c)), (8 << 16, 0x122));
    assert!(manager.is_watching());
    // 20 bits are all that there are.
    manager.watch(u64::MAX);
    assert!((15 << 16..1 << 20).contains(&model.word(0x24)));
    manager.restart();
    assert!((1..1 << 16).contains(&model.word(0x24)));
    assert_eq!(model.word(0x20), 0x1000);
    manager.halt();
    assert_eq!((model.word(0x20), model.word(0x1c)), (0x1555, 0x122));
    manager.restart();
    assert_eq!(model.word(0x20), 0x1000);
}

/// The power manager with its time.
#[derive(Default)]
struct PowerBlock {
    now_us: u64,
    control: u32,
    /// The watchdog's ticks, and when they were set.
    ticks: (u32, u64),
}

impl PowerBlock {
    fn access(&mut self, at: usize, value: Option<u32>) -> u32 {
        if let Some(value) = value {
            assert_eq!(value >> 24, 0x5a, "the password");
            match at {
                0x1c => self.control = value & 0xff_ffff,
                0x24 => self.ticks = (value & 0xf_ffff, self.now_us),
                other => panic!("{other:x}"),
            }
        }
        self.control
    }

    /// When it resets the board, if nobody puts that off.
    fn resets_at(&self) -> u64 {
        let (ticks, since_us) = self.ticks;
        match self.control >> 4 & 3 {
            2 => since_us + u64::from(ticks) * 1_000_000 / 65_536,
            _ => u64::MAX,
        }
    }
}

#[test]
fn whatever_hangs_restarts_the_board_within_ten_seconds() {
    for hangs_at in (0..9_000_000).step_by(130_000) {
        // The core that looks at the others hangs, or another one.
        for looks_on in [false, true] {
            let block = RefCell::new(PowerBlock::default());
            let access = |at, value| block.borrow_mut().access(at, value);
            let manager = PowerManager::new(Block(RefCell::new(access)));
            manager.watch(HANG_US);
            let (mut now_us, mut round) = (0, None);
            while now_us < block.borrow().resets_at() && (looks_on || now_us < hangs_at) {
                block.borrow_mut().now_us = now_us;
                // Who is sound does its part as soon as it is asked to.
                let all_well = round.is_none_or(|since| since < hangs_at);
                if all_well {
                    round = Some(now_us);
                }
                now_us += manager.feed_watchdog(all_well, true);
            }
            let resets_at = block.borrow().resets_at();
            let in_time = hangs_at..=hangs_at + 10_000_000;
            assert!(in_time.contains(&resets_at), "{hangs_at}: {resets_at}");
        }
    }
}

const HEALTH: Health = Health {
    temperature: 48_312,
    throttled: [0b0100, 0b0101],
};

fn firmware() -> (&'static Model, Firmware<&'static Model>) {
    let model: &Model = Box::leak(Box::default());
    let page = vec![Page::ZERO].leak();
    model.base.set(page.as_ptr() as u64);
    let window = DmaWindow {
        memory: Region::new(model.base.get(), 4096).unwrap(),
        bus: BUS.into(),
    };
    (
        model,
        Firmware::new(model, window, page).expect("within the window"),
    )
}

#[test]
fn polling_for_health_never_waits() {
    const FULL: u32 = 1 << 31;
    let (model, mut firmware) = firmware();
    let mut poll_after = |pause_us| {
        let start = model.now.get() + pause_us;
        model.now.set(start);
        let health = firmware.poll_health();
        // The model's clock advances whenever it is read.
        assert!(model.now.get() - start <= 1, "it has waited");
        health
    };
    model.words.borrow_mut().insert(0x38, FULL);
    assert_eq!([poll_after(0), poll_after(1_000)], [None, None]);
    model.words.borrow_mut().insert(0x38, 0);
    model.delay.set(120_000);
    assert_eq!([poll_after(0), poll_after(100_000)], [None, None]);
    assert_eq!([poll_after(30_000), poll_after(0)], [Some(HEALTH); 2]);
}

#[test]
fn a_late_answer_is_not_taken_for_the_next() {
    let (model, mut firmware) = firmware();
    model.delay.set(1_500_000);
    assert_eq!(firmware.speed_up(), None);
    model.now.set(2_000_000);
    model.delay.set(500_000);
    assert_eq!(firmware.poll_health(), None);
    assert!(firmware.try_once());
    assert_eq!(firmware.health(), Some(HEALTH));
}

#[test]
fn the_firmware_has_a_second_to_change_the_clock() {
    let (model, mut firmware) = firmware();
    model.delay.set(900_000);
    assert_eq!(firmware.speed_up(), Some(1_800_000_000));
}

#[test]
fn the_firmware_answers() {
    let (_, mut firmware) = firmware();
    assert_eq!(firmware.speed_up(), Some(1_800_000_000));
    assert_eq!(firmware.health(), Some(HEALTH));
    assert!(firmware.try_once());
}

/// Registers without memory or time.
struct Block<F>(RefCell<F>);

impl<F: FnMut(usize, Option<u32>) -> u32> Host for Block<F> {
    fn read(&self, at: usize) -> u32 {
        self.0.borrow_mut()(at, None)
    }

    fn write(&self, at: usize, value: u32) {
        self.0.borrow_mut()(at, Some(value));
    }

    fn now(&self) -> u64 {
        unreachable!("it does not wait")
    }

    fn clean(&self, _: u64, _: u64) {
        unreachable!("it reads no memory")
    }

    unsafe fn invalidate(&self, _: u64, _: u64) {
        unreachable!("it writes no memory")
    }

    fn settle(&self) {}
}

/// What it has of a mini UART that holds eight bytes each way.
#[derive(Default)]
struct Line {
    words: HashMap<usize, u32>,
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
}

impl Line {
    fn access(&mut self, at: usize, value: Option<u32>) -> u32 {
        match (at, value) {
            (0x00, None) => self.incoming.remove(0).into(),
            (0x00, Some(byte)) => {
                assert!(self.outgoing.len() < 8, "a byte is lost");
                self.outgoing.push(byte as u8);
                0
            }
            (0x14, None) => {
                u32::from(!self.incoming.is_empty())
                    | u32::from(self.outgoing.len() < 8) << 5
                    | u32::from(self.outgoing.is_empty()) << 6
            }
            (0x04 | 0x0c | 0x20 | 0x28, Some(value)) => self.words.insert(at, value).unwrap_or(0),
            other => panic!("{other:x?}"),
        }
    }
}

#[test]
fn the_mini_uart_speaks_and_listens() {
    let line = RefCell::new(Line::default());
    let host = || {
        Block(RefCell::new(|at, value| {
            line.borrow_mut().access(at, value)
        }))
    };
    let uart = MiniUart::new(host(), None, 115_200);
    let word = |at| line.borrow().words.get(&at).copied();
    // Eight bits, both ways, an interrupt for what comes; the speed is the loader's.
    assert_eq!(
        [0x04, 0x0c, 0x20, 0x28].map(word),
        [Some(0b1101), Some(3), Some(3), None]
    );
    uart.set_transmit_interrupt(true);
    assert_eq!(word(0x04), Some(0b1111));
    assert!(!uart.is_busy());
    let sent = (b'a'..=b'z')
        .take_while(|&byte| uart.try_send(byte))
        .count();
    assert_eq!((sent, uart.is_busy()), (8, true));
    assert_eq!(line.borrow().outgoing, b"abcdefgh");
    assert_eq!(uart.receive(), None);
    line.borrow_mut().incoming.extend(b"ok");
    assert_eq!(
        [uart.receive(), uart.receive(), uart.receive()],
        [Some(b'o'), Some(b'k'), None]
    );
    // 500 MHz, as a Raspberry Pi 4 has.
    MiniUart::new(host(), Some(500_000_000), 115_200);
    assert_eq!(word(0x28), Some(541));
}

#[test]
fn an_led_shines_and_leaves_other_lines_alone() {
    let shines = |line: u8, active_low| {
        let words = RefCell::new([u32::MAX; 6]);
        let levels = RefCell::new(0u64);
        let host = Block(RefCell::new(|at: usize, value: Option<u32>| {
            match (at, value) {
                (0x00..0x18, None) => return words.borrow()[at / 4],
                (0x00..0x18, Some(value)) => words.borrow_mut()[at / 4] = value,
                (0x1c | 0x20, Some(bits)) => {
                    *levels.borrow_mut() |= u64::from(bits) << ((at - 0x1c) * 8)
                }
                (0x28 | 0x2c, Some(bits)) => {
                    *levels.borrow_mut() &= !(u64::from(bits) << ((at - 0x28) * 8))
                }
                other => panic!("{other:x?}"),
            }
            0
        }));
        let region = Region::new(0xfe20_0000, 0xb4).unwrap();
        let light = Light::new(
            host,
            Led {
                region,
                line,
                active_low,
            },
        )?;
        let seen = [false, true, false].map(|on| {
            light.shine(on);
            *levels.borrow() >> line & 1 != 0
        });
        let at = usize::from(line / 10);
        let kept = words
            .borrow()
            .iter()
            .enumerate()
            .all(|(n, &word)| n == at || word == u32::MAX);
        Some((seen, words.borrow()[at], kept))
    };
    assert_eq!(
        shines(42, false),
        Some(([false, true, false], 0xffff_fe7f, true))
    );
    assert_eq!(
        shines(9, true),
        Some(([true, false, true], 0xcfff_ffff, true))
    );
    assert_eq!(shines(60, false), None);
}

#[test]
fn the_vl805_is_loaded_once_even_if_a_health_check_takes_the_answer() {
    let (model, mut firmware) = firmware();
    firmware.poll_health();
    model.delay.set(1_000);
    for _ in 0..3 {
        assert_eq!(firmware.poll_load_vl805(0x10_0000), Poll::Pending);
    }
    model.now.update(|it| it + 1_000);
    assert_eq!(firmware.poll_health(), None);
    assert_eq!(firmware.poll_load_vl805(0x10_0000), Poll::Ready(true));
    assert_eq!(model.vl805_loads.get(), 1);
}
