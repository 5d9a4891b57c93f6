//! A GENET in memory, for tests: strict where the real one would fail in silence, and odd where it has been seen to be.

use std::cell::{RefCell, RefMut};
use std::collections::HashMap;
use std::vec::Vec;

use tock_registers::LocalRegisterCopy;
use tock_registers::fields::FieldValue;

use super::super::phy::Mode;
use super::super::registers::*;
use super::super::{FRAME_AT, STATUS_BYTES};
use super::memory::Memory;
use super::phy::FakePhy;
use crate::device::Host;

/// How long the bus to the PHY takes for one access, microseconds.
const MDIO_US: u64 = 26;
/// How long the DMA takes to stop.
const STOP_US: u64 = 40;

/// Lets causes of the second interrupt line through. The driver never does.
pub const PRIORITY_UNMASK: usize = 0x254;

/// Registers that do nothing but keep their value, and may be written at any time.
const PLAIN: [usize; 13] = [
    PORT.0,
    MAC_HIGH.0,
    MAC_LOW.0,
    LONGEST.0,
    ADDRESS_FILTER.0,
    RECEIVE_BUFFER.0,
    RECEIVE_CHECKSUM.0,
    RECEIVE_ENERGY.0,
    BUFFER_SIZE.0,
    TRANSMIT_BUFFER.0,
    TRANSMIT_ENERGY.0,
    LOW_POWER.0,
    RGMII.0,
];

/// What the controller keeps of one direction besides its registers.
#[derive(Default)]
struct Side {
    index: u16,
    discarded: u16,
    /// When its DMA was told to stop.
    stopped_us: u64,
    /// Frames since the last interrupt.
    done: u32,
}

pub struct State {
    pub now_us: u64,
    pub phy: FakePhy,
    pub memory: Memory,
    registers: HashMap<usize, u32>,
    sides: [Side; 2],
    causes: u32,
    masked: u32,
    /// The same for the second line.
    priority_causes: u32,
    priority_masked: u32,
    mdio_until_us: u64,
    /// When the MAC's reset ended, and when each of the flushes began or ended.
    reset_us: u64,
    flushed_us: [u64; 2],
    /// It left its reset without a clock, and never sends.
    mute: bool,
    /// A reset of the MAC is one of everything, as in QEMU's model.
    pub resets_all: bool,
}

/// The controller. Copies are of the same.
#[derive(Clone, Copy)]
pub struct Model(&'static RefCell<State>);

type Value<R> = LocalRegisterCopy<u32, R>;

impl State {
    fn get<R: tock_registers::DataType>(&self, at: At<R>) -> Value<R::LongName> {
        Value::new(self.registers.get(&at.0).copied().unwrap_or(0))
    }

    fn runs(&self, dma: &Dma) -> bool {
        self.get(dma.control()).is_set(Control::ENABLE)
    }

    fn side(&mut self, dma: &Dma) -> &mut Side {
        &mut self.sides[usize::from(dma.descriptor(0).0 == TRANSMIT.descriptor(0).0)]
    }

    fn raise(&mut self, cause: FieldValue<u32, Cause::Register>) {
        self.causes |= cause.value;
    }

    /// The next descriptor of a ring, in which the controller and the driver have to agree.
    fn next(&mut self, dma: &Dma) -> usize {
        let index = usize::from(self.side(dma).index) % DESCRIPTORS;
        let pointer = self.get(dma.device_pointer()[0]).get();
        assert_eq!(pointer, 3 * index as u32, "it goes on by its pointer");
        let words = (pointer + 3) % (3 * DESCRIPTORS as u32);
        self.registers.insert(dma.device_pointer()[0].0, words);
        let side = self.side(dma);
        side.index = side.index.wrapping_add(1);
        side.done += 1;
        index
    }

    fn buffer(&self, dma: &Dma, index: usize) -> usize {
        let [low, high] = dma.address(index).map(|at| self.get(at).get() as usize);
        assert_eq!(low % STATUS_BYTES, 0, "whole cache lines");
        high << 32 | low
    }

    /// Whether a ring is set up, and moves.
    fn works(&self, dma: &Dma) -> bool {
        let control = self.get(dma.control());
        let bounds = dma.bounds().map(|[low, _]| self.get(low).get());
        let whole = bounds == [0, 767] && self.get(dma.size()).get() == 256 << 16 | 2048;
        let ring = control.read(Control::RINGS) & self.get(dma.rings()).get() == RING_BIT;
        whole && ring && control.is_set(Control::ENABLE)
    }

    fn command(&mut self, new: u32) {
        let (old, new) = (self.get(COMMAND), Value::<Command::Register>::new(new));
        let works = |it: Value<Command::Register>| it.is_set(Command::TRANSMIT);
        if new.is_set(Command::RESET) {
            self.mute = false;
            if self.resets_all {
                self.registers.clear();
                self.sides = Default::default();
                (self.causes, self.masked) = (0, 0);
                (self.priority_causes, self.priority_masked) = (0, 0);
                return;
            }
        } else if old.is_set(Command::RESET) {
            assert!(!works(new), "it works only some time after its reset");
            self.mute = !self.phy.is_up();
            self.reset_us = self.now_us;
        } else if works(new) && !works(old) {
            assert!(self.now_us >= self.reset_us + 2, "too soon after its reset");
            assert!(self.get(RGMII).is_set(Rgmii::LINK), "there is no link");
        }
        self.registers.insert(COMMAND.0, new.get());
    }

    fn mdio(&mut self, command: Value<Mdio::Register>) {
        let former = self.get(MDIO);
        let mut answer = command;
        if command.is_set(Mdio::BUSY) {
            assert!(self.now_us >= self.mdio_until_us, "it is busy");
            let told = former.get() | Mdio::BUSY::SET.value;
            assert_eq!(command.get(), told, "first what, then that it begins");
            self.mdio_until_us = self.now_us + MDIO_US;
            let register = command.read(Mdio::REGISTER) as u8;
            let is_there = command.read(Mdio::PHY) == 1 && !self.phy.silent;
            match command.read(Mdio::OPERATION) {
                _ if !is_there => answer.modify(Mdio::FAILED::SET + Mdio::DATA.val(0xffff)),
                1 => self.phy.write(register, command.read(Mdio::DATA) as u16),
                2 => answer.modify(Mdio::DATA.val(self.phy.read(register).into())),
                _ => panic!("neither read nor written"),
            }
        }
        self.registers.insert(MDIO.0, answer.get());
    }

    /// A flush, or the reset of what is before the MAC.
    fn flush(&mut self, at: usize, value: u32) {
        let former = self.get(At::<u32>::new(at)).get();
        let since = &mut self.flushed_us[usize::from(at == TRANSMIT_FLUSH.0)];
        if former & !value != 0 {
            assert!(self.now_us >= *since + 10, "it is too short");
        }
        *since = self.now_us;
        let is_still = at != TRANSMIT_FLUSH.0 || !self.runs(&TRANSMIT);
        assert!(is_still, "frames are on their way");
        self.registers.insert(at, value);
    }

    /// A register of one direction's DMA.
    fn write_dma(&mut self, dma: &Dma, at: usize, value: u32) {
        let is_transmit = dma.descriptor(0).0 == TRANSMIT.descriptor(0).0;
        let driver = self.get(dma.driver_index()).get() as u16;
        let device = self.side(dma).index;
        if at == dma.control().0 {
            if value & 1 == 0 && self.runs(dma) {
                self.side(dma).stopped_us = self.now_us;
            }
        } else if at == dma.driver_index().0 {
            let new = value as u16;
            let moved = new.wrapping_sub(driver);
            let most = match is_transmit {
                true => (DESCRIPTORS as u16).wrapping_sub(driver.wrapping_sub(device)),
                false => device.wrapping_sub(driver),
            };
            assert!(!self.runs(dma) || moved <= most, "more than there are");
        } else if at < dma.descriptor(DESCRIPTORS).0 && self.runs(dma) {
            let index = (at - dma.descriptor(0).0) / 12;
            let ahead = (index as u16).wrapping_sub(device) % DESCRIPTORS as u16;
            let owned = ahead < driver.wrapping_sub(device);
            assert!(
                is_transmit && !owned,
                "the controller has descriptor {index}"
            );
        } else if at != dma.threshold().0 {
            assert!(!self.runs(dma), "register {at:#x} of a ring that moves");
            assert_ne!(at, dma.device_index().0, "the controller's own");
        }
        self.registers.insert(at, value);
    }
}

impl Model {
    pub fn new() -> Self {
        let state = State {
            now_us: 1_000_000,
            phy: FakePhy::new(),
            memory: Memory::default(),
            registers: HashMap::new(),
            sides: Default::default(),
            causes: 0,
            masked: 0,
            priority_causes: 0,
            priority_masked: 0,
            mdio_until_us: 0,
            reset_us: 0,
            flushed_us: [0; 2],
            mute: false,
            resets_all: false,
        };
        Self(Box::leak(Box::new(RefCell::new(state))))
    }

    /// As a driver has left it that was stopped in the middle of its work, with `index` frames behind it in both
    /// directions.
    pub fn left_at(index: u16) -> Self {
        let new = Self::new();
        let mut state = new.state();
        for at in PLAIN {
            state.registers.insert(at, 0x5a5a_5a5a);
        }
        for filter in FILTERS {
            state.registers.insert(filter.0, 1);
        }
        for dma in [TRANSMIT, RECEIVE] {
            state.side(&dma).index = index;
            state.registers.insert(dma.control().0, 0x1ffff);
            state.registers.insert(dma.driver_index().0, 7);
        }
        state.registers.insert(COMMAND.0, 0x1f);
        (state.causes, state.priority_causes) = (u32::MAX, u32::MAX);
        drop(state);
        new
    }

    pub fn state(&self) -> RefMut<'static, State> {
        self.0.borrow_mut()
    }

    pub fn pass(&self, us: u64) {
        self.state().now_us += us;
    }

    pub fn plug(&self, cable: Option<Mode>) {
        let mut state = self.state();
        state.phy.plug(cable);
        state.raise(Cause::LINK.val(if cable.is_some() { 1 } else { 2 }));
    }

    pub fn register<R: tock_registers::DataType>(&self, at: At<R>) -> Value<R::LongName> {
        self.state().get(at)
    }

    /// Whether the first interrupt line is up.
    pub fn interrupts(&self) -> bool {
        let state = self.state();
        state.causes & !state.masked != 0
    }

    /// Whether the second one is.
    pub fn interrupts_for_priority(&self) -> bool {
        let state = self.state();
        state.priority_causes & !state.priority_masked != 0
    }

    /// A ring that nobody uses has something to say.
    pub fn raise_priority(&self, causes: u32) {
        self.state().priority_causes |= causes;
    }

    /// Moves a direction's own index, wherever to.
    pub fn lie(&self, dma: &Dma, by: u16) {
        let mut state = self.state();
        let side = state.side(dma);
        side.index = side.index.wrapping_add(by);
    }

    /// A frame comes by the cable. Whether there was a descriptor for it.
    pub fn deliver(&self, frame: &[u8], faults: u32) -> bool {
        let mut state = self.state();
        let command = state.get(COMMAND);
        let hears = command.is_set(Command::RECEIVE) && !command.is_set(Command::RESET);
        if !hears || !state.phy.is_up() || !state.works(&RECEIVE) {
            return false;
        }
        let layout = ReceiveBuffer::STATUS_BLOCK::SET + ReceiveBuffer::ALIGN::SET;
        assert!(state.get(RECEIVE_BUFFER).matches_all(layout));
        let taken = state.get(RECEIVE.driver_index()).get() as u16;
        let side = state.side(&RECEIVE);
        if side.index.wrapping_sub(taken) == DESCRIPTORS as u16 {
            side.discarded = side.discarded.saturating_add(1);
            return false;
        }
        let index = state.next(&RECEIVE);
        let length = (STATUS_BYTES + 2 + frame.len()) as u32;
        let status = length << 16 | 0x6000 | faults;
        let at = state.buffer(&RECEIVE, index);
        let mut bytes = status.to_le_bytes().to_vec();
        bytes.resize(STATUS_BYTES + 2, 0);
        bytes.extend(frame);
        state.memory.write(at, &bytes);
        state.registers.insert(RECEIVE.descriptor(index).0, status);
        state.raise(Cause::RECEIVED::SET);
        true
    }

    /// The next frame that goes out by the cable.
    pub fn sent(&self) -> Option<Vec<u8>> {
        let mut state = self.state();
        let given = state.get(TRANSMIT.driver_index()).get() as u16;
        let flushes = state.get(TRANSMIT_FLUSH).get() != 0;
        let works =
            state.works(&TRANSMIT) && state.get(COMMAND).is_set(Command::TRANSMIT) && !flushes;
        if !works || !state.phy.is_up() || state.side(&TRANSMIT).index == given {
            return None;
        }
        let index = state.next(&TRANSMIT);
        let descriptor = state.get(TRANSMIT.descriptor(index));
        let flags = Descriptor::FIRST::SET + Descriptor::LAST::SET + Descriptor::APPEND_CHECK::SET;
        assert!(descriptor.matches_all(flags));
        let length = descriptor.read(Descriptor::LENGTH) as usize;
        let mut bytes = state.memory.read(state.buffer(&TRANSMIT, index), length);
        let frame = bytes.split_off(FRAME_AT);
        assert_eq!(bytes, [0; STATUS_BYTES], "nothing is asked for");
        assert!(frame.len() >= 60, "a runt");
        let threshold = state.get(TRANSMIT.threshold()).get();
        let side = state.side(&TRANSMIT);
        if side.done >= threshold || side.index == given {
            side.done = 0;
            state.raise(Cause::SENT::SET);
        }
        (!state.mute).then_some(frame)
    }
}

impl Host for Model {
    fn read(&self, at: usize) -> u32 {
        let mut state = self.state();
        for dma in [TRANSMIT, RECEIVE] {
            if at == dma.device_index().0 {
                let side = state.side(&dma);
                return u32::from(side.discarded) << 16 | u32::from(side.index);
            }
            if at == dma.status().0 {
                let since = state.side(&dma).stopped_us;
                return u32::from(!state.runs(&dma) && state.now_us >= since + STOP_US);
            }
        }
        match at {
            _ if at == REVISION.0 => 0x0600_0000,
            _ if at == CAUSES.0 => state.causes,
            _ if at == MASKED.0 => state.masked,
            _ if at == OVERFLOWS.0 => 0,
            _ if at == MDIO.0 => {
                let busy = u32::from(state.now_us < state.mdio_until_us);
                let mut value = state.get(MDIO);
                value.modify(Mdio::BUSY.val(busy));
                value.get()
            }
            _ => {
                let known =
                    PLAIN.contains(&at) || at == COMMAND.0 || (0x2000..0x6000).contains(&at);
                assert!(known, "register {at:#x} is not for reading");
                state.get(At::<u32>::new(at)).get()
            }
        }
    }

    fn write(&self, at: usize, value: u32) {
        let mut state = self.state();
        match at {
            0x2000..0x4000 => state.write_dma(&RECEIVE, at, value),
            0x4000..0x6000 => state.write_dma(&TRANSMIT, at, value),
            _ if at == COMMAND.0 => state.command(value),
            _ if at == MDIO.0 => state.mdio(Value::new(value)),
            _ if [RECEIVE_FLUSH.0, TRANSMIT_FLUSH.0].contains(&at) => state.flush(at, value),
            _ if at == CLEAR.0 => state.causes &= !value,
            _ if at == MASK.0 => state.masked |= value,
            _ if at == UNMASK.0 => state.masked &= !value,
            _ if at == PRIORITY_CLEAR.0 => state.priority_causes &= !value,
            _ if at == PRIORITY_MASK.0 => state.priority_masked |= value,
            PRIORITY_UNMASK => state.priority_masked &= !value,
            _ => {
                let filters = FILTERS.map(|at| at.0);
                let known = PLAIN.contains(&at) || filters.contains(&at);
                assert!(known, "register {at:#x} is not for writing");
                state.registers.insert(at, value);
            }
        }
    }

    fn now(&self) -> u64 {
        self.state().now_us
    }

    fn clean(&self, at: u64, bytes: u64) {
        self.state().memory.clean(at as usize, bytes as usize);
    }

    unsafe fn invalidate(&self, at: u64, bytes: u64) {
        self.state().memory.invalidate(at as usize, bytes as usize);
    }

    fn settle(&self) {
        self.state().memory.settle();
    }
}
