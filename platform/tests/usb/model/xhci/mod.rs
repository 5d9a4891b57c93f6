//! An xHCI 1.0 controller with the VL805's capabilities and errata. This file has its registers (xHCI 5).

mod commands;
mod contexts;
mod ring;
mod transfers;

use std::collections::BTreeMap;

use super::device::{Device, Refusal, Speed};
use super::port::{self, Link, Port};
use super::{MS, bit, bits, join};
use contexts::Slot;
pub use ring::Dma;
use ring::{Code, Dequeue, Interrupter};

const USBCMD: usize = 0x20;
const USBSTS: usize = 0x24;
const DNCTRL: usize = 0x34;
const CRCR: usize = 0x38;
const DCBAAP: usize = 0x50;
const CONFIG: usize = 0x58;
const LEGACY_SUPPORT: usize = 0xa0;
const LEGACY_CONTROL: usize = 0xa4;
const DOORBELLS: usize = 0x100;
const IMAN: usize = 0x220;
const IMOD: usize = 0x224;
const ERSTSZ: usize = 0x228;
const ERSTBA: usize = 0x230;
const ERDP: usize = 0x238;
const PORTSC: usize = 0x420;

const SCRATCHPADS: u64 = 31;
/// A port's change bits, and their positions in `PORTSC`.
const CHANGES: [(u32, u32); 5] = [
    (port::CONNECTION_CHANGED, 17),
    (port::ENABLE_CHANGED, 18),
    (port::WARM_RESET_DONE, 19),
    (port::RESET_DONE, 21),
    (port::LINK_CHANGED, 22),
];

/// Edits what a device sends.
pub type Tamper = Box<dyn FnMut(&mut Vec<u8>) + Send>;

pub struct Xhci {
    pub dma: Dma,
    pub now: u64,
    /// Port 1 is USB 2 and leads to the built-in hub. The others are SuperSpeed.
    pub ports: [Port; 5],
    pub context_bytes: u64,
    pub tamper: Option<Tamper>,
    state: State,
}

/// What a reset clears.
#[derive(Default)]
struct State {
    ready_at: u64,
    /// The controller runs until then.
    halts_at: u64,
    has_system_error: bool,
    has_interrupted: bool,
    is_hung: bool,
    registers: BTreeMap<usize, u32>,
    /// The 64-bit register whose high half must be written next.
    half_written: Option<usize>,
    /// The slot and index of a bulk endpoint that has received data since the last register access.
    just_received: Option<(u32, usize)>,
    context_array: u64,
    commands: Dequeue,
    are_commands_running: bool,
    has_commands: bool,
    ring_starts: Vec<u64>,
    interrupter: Interrupter,
    slots: BTreeMap<u32, Slot>,
    last_slot: u32,
    has_reported: [bool; 5],
}

impl Xhci {
    pub fn new(dma: Dma) -> Self {
        let mut ports = std::array::from_fn(|index| Port::new(index > 0));
        ports[0].plug(Device::hub(Speed::High));
        Self {
            dma,
            now: 0,
            ports,
            context_bytes: 32,
            tamper: None,
            state: State::default(),
        }
    }

    pub fn reset(&mut self) {
        self.state = State {
            ready_at: self.now + 5 * MS,
            ..State::default()
        };
        self.ports.iter_mut().for_each(|port| port.set_power(false));
    }

    /// Halts with a host system error.
    pub fn crash(&mut self) {
        (self.state.has_system_error, self.state.halts_at) = (true, 0);
        self.state.registers.insert(USBCMD, self.get(USBCMD) & !1);
    }

    /// Ignores commands and the request to halt from now on, while transfers continue.
    pub fn hang(&mut self) {
        self.state.is_hung = true;
    }

    pub fn enabled_slots(&self) -> usize {
        self.state.slots.len()
    }

    /// Once asserted, the line stays so until the pending flag is cleared.
    pub fn is_interrupting(&self) -> bool {
        self.state.interrupter.is_pending && bit(self.get(USBCMD), 2)
    }

    fn get(&self, offset: usize) -> u32 {
        self.state.registers.get(&offset).copied().unwrap_or(0)
    }

    fn is_running(&self) -> bool {
        self.now < self.state.halts_at
    }

    pub fn read(&mut self, offset: usize) -> u32 {
        self.state.just_received = None;
        let (state, interrupter) = (&self.state, &self.state.interrupter);
        match offset {
            0x00 => 0x0100_0020,
            0x04 => 0x0500_0420,
            0x08 => 0xfc00_0031,
            0x0c => 0x00e7_0004,
            0x10 => 0x0028_41eb | u32::from(self.context_bytes == 64) << 2,
            0x14 => DOORBELLS as u32,
            0x18 => 0x200,
            0x28 => 1,
            // The extended capabilities are legacy support, two protocols, and the debug port.
            LEGACY_SUPPORT => 0x0401 | self.get(offset) & 1 << 24,
            0xb0 => 0x0200_0802,
            0xd0 => 0x0300_8c02,
            0xb4 | 0xd4 => u32::from_le_bytes(*b"USB "),
            0xb8 => 0x0101,
            0xd8 => 0x0402,
            0x300 => 10,
            // The reset bit clears before the controller is ready.
            USBCMD => self.get(USBCMD) | u32::from(self.now + 3 * MS < state.ready_at) << 1,
            USBSTS => {
                u32::from(!self.is_running())
                    | u32::from(state.has_system_error) << 2
                    | u32::from(state.has_interrupted) << 3
                    | u32::from(self.now < state.ready_at) << 11
            }
            CRCR => u32::from(state.are_commands_running) << 3,
            IMAN => u32::from(interrupter.is_pending) | u32::from(interrupter.is_enabled) << 1,
            ERDP => interrupter.dequeue as u32 | u32::from(interrupter.is_handler_busy) << 3,
            PORTSC.. if offset.is_multiple_of(16) => {
                port_status(&mut self.ports[(offset - PORTSC) / 16])
            }
            _ => self.get(offset),
        }
    }

    pub fn write(&mut self, offset: usize, value: u32) {
        assert!(
            self.now >= self.state.ready_at,
            "the controller is not ready"
        );
        if let Some((slot, index)) = self.state.just_received.take() {
            assert_ne!(
                (offset, value as usize),
                (DOORBELLS + 4 * slot as usize, index),
                "QEMU may lose a request that follows an event without a register access"
            );
        }
        if let Some(low) = self.state.half_written.take() {
            assert_eq!(offset, low + 4, "the high half must follow the low half");
            return self.write_pointer(low, join(self.get(low), value));
        }
        self.state.registers.insert(offset, value);
        match offset {
            USBCMD if bit(value, 1) => {
                assert!(!self.is_running(), "a running controller was reset");
                self.reset();
            }
            USBCMD if bit(value, 0) && !self.is_running() => self.start(),
            USBCMD if !bit(value, 0) && !self.state.is_hung => {
                self.state.halts_at = self.state.halts_at.min(self.now + 15 * MS);
            }
            USBSTS => self.state.has_interrupted &= !bit(value, 3),
            CRCR | DCBAAP | ERSTBA | ERDP => {
                self.state.half_written = Some(offset);
                // The ring may stop between the halves, and the pointer then takes effect.
                if offset == CRCR && bits(value, 1, 2) != 0 {
                    self.abort_command();
                }
            }
            IMAN => {
                self.state.interrupter.is_pending &= !bit(value, 0);
                self.state.interrupter.is_enabled = bit(value, 1);
            }
            CONFIG => assert!(!self.is_running() && value <= 32, "the number of slots"),
            DOORBELLS => {
                assert_eq!(value, 0, "the command doorbell's target");
                (self.state.are_commands_running, self.state.has_commands) = (true, true);
            }
            0x104..=0x180 => self.ring_doorbell((offset - DOORBELLS) as u32 / 4, value as usize),
            PORTSC.. if offset.is_multiple_of(16) => {
                let index = (offset - PORTSC) / 16;
                control_port(&mut self.ports[index], value);
                self.state.has_reported[index] &= self.ports[index].changes != 0;
            }
            USBCMD | DNCTRL | IMOD | ERSTSZ | LEGACY_SUPPORT | LEGACY_CONTROL => {}
            _ => panic!("register {offset:#x} was written"),
        }
    }

    fn write_pointer(&mut self, offset: usize, value: u64) {
        match offset {
            ERDP => self.state.interrupter.set_dequeue(value),
            CRCR if self.state.are_commands_running => {}
            CRCR => {
                self.state.commands = Dequeue::new(value & !0x3e);
                self.note_ring(self.state.commands.at);
            }
            _ if self.is_running() => panic!("a table was moved under a running controller"),
            ERSTBA => {
                assert_eq!(self.get(ERSTSZ), 1, "ERSTSZ comes before ERSTBA");
                self.state.interrupter.set_table(&self.dma, value);
            }
            _ => self.state.context_array = value & !0x3f,
        }
    }

    /// Records a ring for the prefetch check. An address shortly after a known one is in the same ring.
    fn note_ring(&mut self, at: u64) {
        if !self
            .state
            .ring_starts
            .iter()
            .any(|&start| start <= at && start / 4096 == at / 4096)
        {
            self.state.ring_starts.push(at);
        }
    }

    fn start(&mut self) {
        assert!(
            !self.state.has_system_error,
            "a failed controller needs a reset"
        );
        let array = self.dma.pointer(self.state.context_array, 8 * SCRATCHPADS);
        for index in 0..SCRATCHPADS {
            let page = self.dma.pointer(array + 8 * index, 4096);
            assert!(
                self.dma.read(page, 4096) == [0; 4096],
                "a scratchpad is not zeroed"
            );
            self.dma.write(page, &[0x5d; 4096]);
        }
        self.state.halts_at = u64::MAX;
    }

    /// Does all the work that is possible by now.
    pub fn run(&mut self) {
        self.ports
            .iter_mut()
            .for_each(|port| port.advance(self.now));
        if !self.is_running() || self.dma.window.is_none() {
            return;
        }
        for index in 0..self.ports.len() {
            if self.ports[index].changes != 0 && !self.state.has_reported[index] {
                self.state.has_reported[index] = true;
                self.post((index as u64 + 1) << 24, Code::Success, 34 << 10);
            }
        }
        while self.run_transfers() {}
        self.run_commands();
    }

    /// An interrupt lags behind its event, so a driver that takes the event first may prevent it.
    pub fn raise_interrupt(&mut self) {
        self.state.has_interrupted |= self.state.interrupter.raise();
    }

    fn post(&mut self, parameter: u64, code: Code, control: u32) {
        self.state
            .interrupter
            .post(&mut self.dma, parameter, (code as u32) << 24, control, true);
    }

    /// The completion code for a refusal. There is none for a NAK, which the controller retries.
    fn code_for(&self, refusal: Refusal) -> Option<Code> {
        match refusal {
            Refusal::Nak => None,
            Refusal::Stall => Some(Code::Stall),
            Refusal::Silence => Some(Code::TransactionError),
            Refusal::Babble => Some(Code::Babble),
            Refusal::Violation(_) if self.tamper.is_some() => Some(Code::ParameterError),
            Refusal::Violation(rule) => panic!("{rule}"),
        }
    }
}

fn port_status(port: &mut Port) -> u32 {
    let changes = CHANGES.map(|(change, at)| u32::from(port.changes & change != 0) << at);
    u32::from(port.is_connected())
        | port
            .reachable()
            .map_or(0, |device| 2 | (device.speed as u32) << 10)
        | u32::from(port.is_resetting()) << 4
        | port.link_state() << 5
        | u32::from(port.link != Link::Off) << 9
        | changes.iter().sum::<u32>()
}

fn control_port(port: &mut Port, value: u32) {
    assert!(port.is_super || !bit(value, 31), "USB 2 has no warm reset");
    for (change, _) in CHANGES.iter().filter(|(_, at)| bit(value, *at)) {
        port.changes &= !change;
    }
    port.set_power(bit(value, 9));
    if bit(value, 1) {
        port.disable();
    }
    if bit(value, 4) || bit(value, 31) {
        port.reset(bit(value, 31));
    }
}
