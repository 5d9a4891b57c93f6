//! A controller and its card in memory, strict about what the standard wants of a driver.
//!
//! Memory is there twice: as the cores see it (the test's own), and as the controller does. The two meet only where the
//! driver gives a range and takes it back, by whole cache lines; so a forgotten step, or barrier, leaves old bytes, as
//! it would on a board.

mod erase;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet, VecDeque};

use super::super::registers::{
    BLOCK, CLOCK, COMMAND, CONTROL, ERRORS, EVENTS, SIGNALS, STATE, offset,
};
use super::cards::{Card, Fate};
use crate::cache::LINE_BYTES;
use crate::device::Host;
use crate::dma::{PAGE_BYTES, Page};
use crate::tree::{DmaWindow, Region};
use tock_registers::LocalRegisterCopy;

/// Where the controller finds the first byte of memory, as on early Pi 4.
const BUS: u64 = 0xc000_0000;
/// Pages of memory.
const PAGES: usize = 1024;
/// The card's address, once it has one.
const ADDRESS: u32 = 0x1234_0000;

struct State {
    card: Option<Card>,
    capabilities: u32,
    words: HashMap<usize, u32>,
    events: u32,
    now: u64,
    last_write: u64,
    /// Memory as the controller sees it, and the lines that it was given.
    memory: Vec<u8>,
    given: HashSet<u64>,
    /// Lines that were cleaned, with what they held, and for which nobody has waited.
    cleaned: Vec<(u64, Vec<u8>)>,
    sectors: HashMap<u64, Vec<u8>>,
    application: bool,
    busy: u32,
    /// Until when the card is busy, and until when it sends no data.
    busy_until: u64,
    mute_until: u64,
    questions: u32,
    /// Error bits for the card's next status; reading clears them.
    errors: u32,
    /// Whether the card keeps what the current command writes.
    keeps: bool,
    /// When the controller's data timeout ends, while a transfer stalls.
    times_out_at: Option<u64>,
    /// Blocks that a core has still to move, and the bytes of this one.
    port: Option<Port>,
    fates: VecDeque<Fate>,
    /// The first and the last sector to erase, as far as they have been given.
    erase_range: Vec<u64>,
    hz: u32,
}

struct Port {
    reads: bool,
    sector: u64,
    left: u32,
    at: usize,
    block: Vec<u8>,
    /// A command's own data, which lies on no sector.
    own: bool,
}

/// The model. It lives as long as the test.
pub struct Model {
    state: RefCell<State>,
    base: u64,
}

impl Model {
    /// With this card, or none, and with or without DMA.
    pub fn new(card: Option<Card>, dma: bool) -> &'static Self {
        let arena: Vec<_> = (0..PAGES).map(|_| Page::ZERO).collect();
        // What the Pi's EMMC2 reports: 100 MHz, a timeout clock of 50 kHz, High Speed, 3.3 V, ADMA2.
        let capabilities = 0x45ee_6432 & !(u32::from(!dma) << 19);
        Box::leak(Box::new(Self {
            base: arena.leak().as_ptr() as u64,
            state: RefCell::new(State {
                card,
                capabilities,
                words: HashMap::new(),
                events: 0,
                now: 100,
                last_write: 0,
                memory: vec![0xee; PAGES * PAGE_BYTES],
                given: HashSet::new(),
                cleaned: Vec::new(),
                sectors: HashMap::new(),
                application: false,
                busy: 0,
                busy_until: 0,
                mute_until: 0,
                questions: 0,
                errors: 0,
                keeps: true,
                times_out_at: None,
                port: None,
                fates: VecDeque::new(),
                erase_range: Vec::new(),
                hz: 0,
            }),
        }))
    }

    /// A controller that says this of itself.
    pub fn capabilities(&self, capabilities: u32) {
        self.state.borrow_mut().capabilities = capabilities;
    }

    /// Memory for the driver.
    pub fn pages(&self, count: usize) -> &'static mut [Page] {
        // SAFETY: the first pages of the arena, which no test uses otherwise.
        unsafe { std::slice::from_raw_parts_mut(self.base as *mut Page, count) }
    }

    /// The address of a page that the driver does not have.
    pub fn page(&self, number: usize) -> u64 {
        assert!((64..PAGES).contains(&number));
        self.base + (number * PAGE_BYTES) as u64
    }

    /// What the controller reaches: all but the last page.
    pub fn window(&self) -> DmaWindow {
        let bytes = ((PAGES - 1) * PAGE_BYTES) as u64;
        DmaWindow {
            memory: Region::new(self.base, bytes).unwrap(),
            bus: BUS,
        }
    }

    /// What becomes of the next data commands.
    pub fn fates(&self, fates: &[Fate]) {
        self.state.borrow_mut().fates.extend(fates);
    }

    /// A sector of the card.
    pub fn sector(&self, number: u64) -> Vec<u8> {
        self.state.borrow().sector(number)
    }

    /// Whether the interrupt's line is up.
    pub fn line(&self) -> bool {
        let state = self.state.borrow();
        state.events & state.word(offset::SIGNALLED) != 0
    }

    /// Lets time pass, but not beyond the controller's next event.
    pub fn pass(&self, microseconds: u64) {
        let mut state = self.state.borrow_mut();
        state.now += microseconds;
        let now = state.now;
        if let Some(at) = state.times_out_at.take_if(|at| *at <= now) {
            state.now = at;
            state.raise(EVENTS::DATA_TIMEOUT::SET.value);
        }
    }

    /// Puts a card into the slot.
    pub fn insert(&self, card: Card) {
        self.state.borrow_mut().card = Some(card);
    }

    /// How often the card was asked for its status.
    pub fn questions(&self) -> u32 {
        self.state.borrow().questions
    }

    /// The card's clock, Hz.
    pub fn hz(&self) -> u32 {
        self.state.borrow().hz
    }
}

impl State {
    fn word(&self, at: usize) -> u32 {
        self.words.get(&at).copied().unwrap_or(0)
    }

    fn sector(&self, number: u64) -> Vec<u8> {
        let fresh = || vec![0; 512];
        self.sectors.get(&number).cloned().unwrap_or_else(fresh)
    }

    fn raise(&mut self, events: u32) {
        self.events |= events & self.word(offset::NOTED);
    }

    fn answer(&mut self, words: [u32; 4]) {
        for (n, word) in words.into_iter().enumerate() {
            self.words.insert(offset::RESPONSE + 4 * n, word);
        }
        self.raise(EVENTS::COMMAND_DONE::SET.value);
    }

    /// The card's status: in the transfer state, or programming, with the errors since it was read last.
    fn status(&mut self) -> u32 {
        let state = if self.busy > 0 || self.now < self.busy_until {
            7 << 9
        } else {
            4 << 9 | 1 << 8
        };
        state | std::mem::take(&mut self.errors)
    }

    fn answer_status(&mut self) {
        let status = self.status();
        self.answer([status, 0, 0, 0]);
    }

    /// The controller's data timeout as it is set, microseconds.
    fn data_timeout(&self) -> u64 {
        let cycles = 1u64 << (13 + CLOCK::TIMEOUT.read(self.word(offset::CLOCK)));
        let khz = u64::from(self.capabilities & 0x3f)
            * if self.capabilities & 0x80 != 0 {
                1_000
            } else {
                1
            };
        cycles * 1_000 / khz
    }

    fn command(&mut self, value: u32) {
        let command: LocalRegisterCopy<u32, COMMAND::Register> = LocalRegisterCopy::new(value);
        let argument = self.word(offset::ARGUMENT);
        let powered = CONTROL::POWER::SET + CONTROL::VOLTAGE::V3_3;
        assert!(powered.matches_all(self.word(offset::CONTROL)), "no power");
        assert!(
            CLOCK::CARD::SET.matches_all(self.word(offset::CLOCK)),
            "no clock"
        );
        let application = std::mem::take(&mut self.application);
        let index = command.read(COMMAND::INDEX);
        let Some(card) = self.card else {
            // CMD0 has no answer to wait for.
            return self.raise(match index {
                0 => EVENTS::COMMAND_DONE::SET.value,
                _ => EVENTS::COMMAND_TIMEOUT::SET.value,
            });
        };
        self.check_erase_sequence(index);
        match (index, application) {
            (0, _) => {
                self.busy_until = 0;
                self.raise(EVENTS::COMMAND_DONE::SET.value);
            }
            (8, _) => self.answer([argument, 0, 0, 0]),
            (55, _) => {
                self.application = true;
                self.answer([1 << 5, 0, 0, 0]);
            }
            (41, true) => {
                assert_eq!(
                    argument & 1 << 30,
                    1 << 30,
                    "it was told that the card is new"
                );
                let card = self.card.as_mut().expect("looked at above");
                card.lazy = card.lazy.saturating_sub(1);
                let ready = u32::from(card.lazy == 0) << 31;
                let condition = ready | u32::from(card.in_blocks) << 30;
                self.answer([condition, 0, 0, 0]);
            }
            (2, _) => self.answer([0x99aa_bbcc, 0x4700_0000, 0x5343_3136, 0x0353_4400]),
            (3, _) => self.answer([ADDRESS | 0x500, 0, 0, 0]),
            (9, _) => {
                assert_eq!(argument, ADDRESS);
                // Bit 8 of the register stands at 0.
                let mut csd = u128::from(card.structure) << (126 - 8);
                csd |= u128::from(card.size) << (48 - 8);
                csd |=
                    u128::from(card.classes) << (84 - 8) | u128::from(card.protected) << (12 - 8);
                self.answer([0, 32, 64, 96].map(|shift| (csd >> shift) as u32));
            }
            (7, _) => self.answer([0x700, 0, 0, 0]),
            (6, true) => {
                assert_eq!(argument, 2);
                self.answer_status();
            }
            (6, false) => {
                assert_eq!(argument, 0x80ff_fff1);
                let mut block = vec![0; 64];
                block[16] = u8::from(card.fast);
                self.answer_status();
                self.port(true, 0, 1, block, true);
            }
            (12, _) if self.now < self.busy_until => {
                if command.matches_all(COMMAND::RESPONSE::Busy) {
                    self.times_out_at = Some(self.now + self.data_timeout());
                }
                self.answer_status();
            }
            // Only in the middle of a transfer.
            (12, _) => self.raise(EVENTS::COMMAND_TIMEOUT::SET.value),
            (13, true) => self.send_sd_status(card),
            (32 | 33 | 38, _) => self.erase_command(card, index, argument),
            (13, _) => {
                assert_eq!(argument, ADDRESS);
                self.answer_status();
                self.busy = self.busy.saturating_sub(1);
                self.questions += 1;
            }
            (18, _) => self.transfer(command, argument.into(), true),
            (25, _) => self.transfer(command, argument.into(), false),
            other => panic!("command {other:?}"),
        }
    }

    fn transfer(
        &mut self,
        command: LocalRegisterCopy<u32, COMMAND::Register>,
        sector: u64,
        reads: bool,
    ) {
        assert!(
            self.busy == 0 && self.now >= self.busy_until,
            "the card is busy"
        );
        assert_eq!(command.is_set(COMMAND::READ), reads);
        let whole = COMMAND::DATA::SET + COMMAND::MULTIPLE::SET + COMMAND::COUNTED::SET;
        assert!(command.matches_all(whole + COMMAND::STOPS::SET));
        let block: LocalRegisterCopy<u32, BLOCK::Register> =
            LocalRegisterCopy::new(self.word(offset::BLOCK));
        assert_eq!(block.read(BLOCK::SIZE), 512);
        let count = block.read(BLOCK::COUNT);
        let fate = match self.now + self.data_timeout() < self.mute_until {
            true => Fate::Stalls,
            false => self.fates.pop_front().unwrap_or(Fate::Good),
        };
        let mut started = self.status();
        let mut stopped = self.status();
        self.keeps = !matches!(fate, Fate::Refuses(_) | Fate::Loses { .. });
        match fate {
            Fate::Good => {}
            Fate::Late => self.raise(EVENTS::DATA_TIMEOUT::SET.value),
            Fate::Busy(questions) => self.busy = questions,
            Fate::Complains(bits) => stopped |= bits,
            Fate::Refuses(bits) => started |= bits,
            Fate::Loses { bits, busy } => (self.errors, self.busy) = (bits, busy),
            Fate::CollectsAfter(us) => self.busy_until = self.now + us,
            Fate::Stalls | Fate::Collects(_) => {
                match fate {
                    Fate::Collects(us) if reads => self.mute_until = self.now + us,
                    Fate::Collects(us) => self.busy_until = self.now + us,
                    _ => {}
                }
                self.times_out_at = Some(self.now + self.data_timeout());
                return;
            }
            Fate::Fails(events) => return self.raise(events),
            Fate::Silent => return,
            Fate::Removed => {
                self.card = None;
                return self.raise(EVENTS::DATA_TIMEOUT::SET.value);
            }
        }
        self.answer([started, 0, 0, stopped]);
        if command.is_set(COMMAND::DMA) {
            self.dma(sector, count, reads);
            self.raise(EVENTS::TRANSFER_DONE::SET.value);
        } else {
            let block = if reads {
                self.sector(sector)
            } else {
                vec![0; 512]
            };
            self.port(reads, sector, count, block, false);
        }
    }

    fn dma(&mut self, mut sector: u64, count: u32, reads: bool) {
        let mut table = (u64::from(self.word(offset::TABLE)) - BUS) as usize;
        let mut data: Vec<u8> = (0..u64::from(count))
            .filter(|_| reads)
            .flat_map(|n| self.sector(sector + n))
            .collect();
        let mut moved = 0;
        loop {
            let entry = u64::from_le_bytes(self.memory[table..table + 8].try_into().unwrap());
            assert_eq!(entry & 0x3d, 0x21, "a valid transfer");
            let length = (entry >> 16 & 0xffff) as usize;
            let at = ((entry >> 32) - BUS) as usize;
            assert!(
                length > 0 && (at | length).is_multiple_of(4),
                "{length} at {at:#x}"
            );
            if reads {
                for line in at as u64 / LINE_BYTES..=(at + length - 1) as u64 / LINE_BYTES {
                    assert!(self.given.contains(&line), "a core may write over it");
                }
                self.memory[at..at + length].copy_from_slice(&data[moved..moved + length]);
            } else {
                data.extend_from_slice(&self.memory[at..at + length]);
            }
            moved += length;
            table += 8;
            if entry & 2 != 0 {
                break;
            }
        }
        assert_eq!(
            moved,
            count as usize * 512,
            "the table is as long as the data"
        );
        if !reads && self.keeps {
            for block in data.chunks(512) {
                self.sectors.insert(sector, block.to_vec());
                sector += 1;
            }
        }
    }

    fn port(&mut self, reads: bool, sector: u64, left: u32, block: Vec<u8>, own: bool) {
        self.port = Some(Port {
            reads,
            sector,
            left,
            at: 0,
            block,
            own,
        });
        let event = if reads {
            EVENTS::READ_READY::SET
        } else {
            EVENTS::WRITE_READY::SET
        };
        self.raise(event.value);
    }

    /// A core reads or writes the next word of a block.
    fn move_word(&mut self, value: Option<u32>) -> u32 {
        let mut port = self.port.take().expect("a block is ready");
        assert_eq!(port.reads, value.is_none());
        let word = &mut port.block[port.at..port.at + 4];
        if let Some(value) = value {
            word.copy_from_slice(&value.to_le_bytes());
        }
        let word = u32::from_le_bytes(word.try_into().unwrap());
        port.at += 4;
        if port.at < port.block.len() {
            self.port = Some(port);
            return word;
        }
        if !port.reads && self.keeps {
            self.sectors.insert(port.sector, port.block);
        }
        let (next, left) = (port.sector + 1, port.left - 1);
        if left == 0 {
            self.raise(EVENTS::TRANSFER_DONE::SET.value);
        } else {
            assert!(!port.own);
            let block = if port.reads {
                self.sector(next)
            } else {
                vec![0; 512]
            };
            self.port(port.reads, next, left, block, false);
        }
        word
    }
}

impl Host for &'static Model {
    fn read(&self, at: usize) -> u32 {
        let mut state = self.state.borrow_mut();
        match at {
            offset::VERSION => 2 << 16,
            offset::CAPABILITIES => state.capabilities,
            offset::EVENTS => state.events,
            offset::STATE if state.busy > 0 => 0,
            offset::STATE => STATE::LINE_0::SET.value,
            offset::DATA => state.move_word(None),
            _ => state.word(at),
        }
    }

    fn write(&self, at: usize, value: u32) {
        let mut state = self.state.borrow_mut();
        let slow = state.hz <= 400_000;
        assert!(
            !slow || state.now >= state.last_write + 10,
            "the controller loses this write"
        );
        state.last_write = state.now;
        match at {
            offset::EVENTS => state.events &= !value,
            offset::DATA => drop(state.move_word(Some(value))),
            offset::COMMAND => {
                state.words.insert(at, value);
                state.command(value);
            }
            offset::CLOCK => {
                let mut clock: LocalRegisterCopy<u32, CLOCK::Register> =
                    LocalRegisterCopy::new(value);
                if clock.is_set(CLOCK::RESET_DATA) {
                    (state.port, state.times_out_at) = (None, None);
                }
                if clock.is_set(CLOCK::RESET_ALL) {
                    state.words.clear();
                }
                let resets =
                    CLOCK::RESET_ALL::SET + CLOCK::RESET_COMMAND::SET + CLOCK::RESET_DATA::SET;
                clock.set(clock.get() & !resets.mask());
                if clock.is_set(CLOCK::INTERNAL) {
                    clock.modify(CLOCK::STABLE::SET);
                }
                let divisor = clock.read(CLOCK::DIVISOR) | clock.read(CLOCK::DIVISOR_HIGH) << 8;
                state.hz = 100_000_000 / (2 * divisor).max(1);
                state.words.insert(at, clock.get());
            }
            offset::SIGNALLED => {
                assert_eq!(value & !(SIGNALS | ERRORS), 0);
                state.words.insert(at, value);
            }
            _ => drop(state.words.insert(at, value)),
        }
    }

    fn now(&self) -> u64 {
        let mut state = self.state.borrow_mut();
        state.now += 1;
        state.now
    }

    fn clean(&self, at: u64, bytes: u64) {
        let mut state = self.state.borrow_mut();
        let first = (at - self.base) / LINE_BYTES;
        let end = (at - self.base + bytes).div_ceil(LINE_BYTES);
        for line in first..end {
            let at = self.base + line * LINE_BYTES;
            // SAFETY: the arena's, to which the test has no references.
            let seen = unsafe { std::slice::from_raw_parts(at as *const u8, LINE_BYTES as usize) };
            state.cleaned.push((line, seen.to_vec()));
        }
    }

    unsafe fn invalidate(&self, at: u64, bytes: u64) {
        let mut state = self.state.borrow_mut();
        let from = at - self.base;
        assert!(
            (from | bytes).is_multiple_of(LINE_BYTES),
            "a neighbour's bytes are lost"
        );
        for line in from / LINE_BYTES..(from + bytes) / LINE_BYTES {
            assert!(state.given.remove(&line), "it was not given");
        }
        let read = &state.memory[from as usize..(from + bytes) as usize];
        // SAFETY: the arena's, to which the test has no references.
        unsafe { std::ptr::copy_nonoverlapping(read.as_ptr(), at as *mut u8, read.len()) };
    }

    fn settle(&self) {
        let mut state = self.state.borrow_mut();
        for (line, bytes) in std::mem::take(&mut state.cleaned) {
            let start = (line * LINE_BYTES) as usize;
            state.memory[start..start + bytes.len()].copy_from_slice(&bytes);
            state.given.insert(line);
        }
    }
}
