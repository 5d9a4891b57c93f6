//! A Raspberry Pi 4 from its PCIe controller down to a disk's medium.
//!
//! The models follow the specifications and published errata, and share no code or constant with the drivers. They
//! panic where hardware would hang, abort or corrupt data. Where hardware has a choice, they make the inconvenient one.

pub mod bridge;
pub mod device;
pub mod drive;
mod hub;
mod memory;
mod pcie;
mod port;
mod xhci;

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use platform::device::Host;
use platform::pci::Board;
use platform::tree::{Interrupt, Region};

use device::{Device, Function};
pub use memory::Memory;

/// Time is counted in microseconds.
pub const MS: u64 = 1_000;
pub const SECOND: u64 = 1_000_000;
pub const PCIE_REGISTERS: Region = Region::new(0xfd50_0000, 0x9310).unwrap();
/// How long one call of a driver may take. A register access or a look at the clock takes a microsecond.
const MAX_STEP_US: u64 = 500;

fn bits(word: u32, first: u32, count: u32) -> u32 {
    word >> first & ((1 << count) - 1)
}

fn bit(word: u32, index: u32) -> bool {
    bits(word, index, 1) != 0
}

fn join(low: u32, high: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

pub struct Machine {
    pub pcie: pcie::Pcie,
    pub xhci: xhci::Xhci,
    /// With this the controller also works in the middle of a driver's call, at random barriers and register writes.
    pub races: Option<fastrand::Rng>,
    pub register_writes: usize,
    pub enabled_interrupt: Option<Interrupt>,
    step_us: u64,
}

impl Machine {
    /// Lets time pass between two calls of a driver.
    pub fn advance(&mut self, us: u64) {
        self.xhci.now += us;
        self.step_us = 0;
        self.xhci.run();
        self.xhci.raise_interrupt();
    }

    fn tick(&mut self) -> u64 {
        self.step_us += 1;
        assert!(self.step_us <= MAX_STEP_US, "the driver blocks");
        self.xhci.now += 1;
        self.xhci.now
    }

    fn race(&mut self) {
        if self.races.as_mut().is_some_and(|rng| rng.u8(..4) == 0) {
            self.xhci.run();
        }
    }

    pub fn is_interrupting(&self) -> bool {
        self.enabled_interrupt.is_some()
            && self.pcie.forwards_interrupt()
            && self.xhci.is_interrupting()
    }

    /// Takes the PCIe link down until its next reset.
    pub fn drop_link(&mut self) {
        self.pcie.drop_link();
        self.xhci.dma.window = None;
    }

    pub fn memory(&mut self) -> &mut Memory {
        &mut self.xhci.dma.memory
    }

    /// The port with these numbers, from the root port on.
    pub fn port(&mut self, path: &[u8]) -> &mut port::Port {
        let root = &mut self.xhci.ports[usize::from(path[0]) - 1];
        path[1..].iter().fold(root, |port, &number| {
            match &mut port.device.as_mut().unwrap().function {
                Function::Hub(hub) => &mut hub.ports[usize::from(number) - 1],
                _ => panic!("not a hub"),
            }
        })
    }

    pub fn device(&mut self, path: &[u8]) -> &mut Device {
        self.port(path).device.as_mut().unwrap()
    }
}

/// A handle to the machine, and to one block of its registers.
#[derive(Clone)]
pub struct Pi4 {
    machine: Arc<Mutex<Machine>>,
    registers: Region,
}

impl Pi4 {
    pub fn new(memory: Memory, reach: Range<u64>) -> Self {
        let machine = Machine {
            pcie: pcie::Pcie::new(),
            xhci: xhci::Xhci::new(xhci::Dma {
                memory,
                window: None,
                reach,
            }),
            races: None,
            register_writes: 0,
            enabled_interrupt: None,
            step_us: 0,
        };
        Self {
            machine: Arc::new(Mutex::new(machine)),
            registers: PCIE_REGISTERS,
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, Machine> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a register access, unless a driver is being dropped by a test that has failed.
    fn access(&self, offset: usize) -> Option<(MutexGuard<'_, Machine>, u64)> {
        assert!(offset.is_multiple_of(4) && (offset as u64) < self.registers.size());
        let mut machine = (!std::thread::panicking()).then(|| self.lock())?;
        let now = machine.tick();
        Some((machine, now))
    }
}

impl Board for Pi4 {
    type Host = Self;

    fn map(&self, registers: Region, coherent: bool) -> Option<Self> {
        assert!(!coherent);
        Some(Self {
            registers,
            ..self.clone()
        })
    }

    fn now(&self) -> u64 {
        self.lock().tick()
    }

    fn enable_interrupt(&self, interrupt: Interrupt) {
        self.lock().enabled_interrupt = Some(interrupt);
    }

    fn load_vl805_firmware(&self, address: u32) -> Poll<bool> {
        let now = self.lock().tick();
        self.lock().pcie.load_firmware(now, address)
    }
}

impl Host for Pi4 {
    fn read(&self, offset: usize) -> u32 {
        let Some((mut machine, now)) = self.access(offset) else {
            return 0;
        };
        if self.registers == PCIE_REGISTERS {
            return machine.pcie.read(now, offset);
        }
        let target = machine
            .pcie
            .route(now, self.registers.base() + offset as u64);
        target.map_or(0xdead_dead, |offset| machine.xhci.read(offset))
    }

    fn write(&self, offset: usize, value: u32) {
        let Some((mut machine, now)) = self.access(offset) else {
            return;
        };
        machine.register_writes += 1;
        if self.registers == PCIE_REGISTERS {
            machine.pcie.write(now, offset, value);
            machine.xhci.dma.window = machine.pcie.inbound();
            if machine.pcie.is_endpoint_in_reset() {
                machine.xhci.reset();
            }
        } else if let Some(offset) = machine
            .pcie
            .route(now, self.registers.base() + offset as u64)
        {
            machine.xhci.write(offset, value);
            machine.race();
        }
    }

    fn now(&self) -> u64 {
        self.lock().tick()
    }

    fn clean(&self, at: u64, bytes: u64) {
        self.lock().memory().clean(at, bytes as usize);
    }

    unsafe fn invalidate(&self, at: u64, bytes: u64) {
        self.lock().memory().invalidate(at, bytes as usize);
    }

    fn settle(&self) {
        let mut machine = self.lock();
        machine.memory().settle();
        machine.race();
    }
}
