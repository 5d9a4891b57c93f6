//! The controller's registers (xHCI, chapters 5 and 7).

use crate::device::Host;
use crate::pci::{self, Function, sleep, wait_until};
use crate::usb::Error;

mod capability {
    pub const LENGTH: usize = 0x00;
    pub const STRUCTURE_1: usize = 0x04;
    pub const STRUCTURE_2: usize = 0x08;
    pub const FEATURES: usize = 0x10;
    pub const DOORBELLS: usize = 0x14;
    pub const RUNTIME: usize = 0x18;
    pub const BYTES: usize = 0x20;

    pub const WIDE_ADDRESSES: u32 = 1 << 0;
    pub const LARGE_CONTEXTS: u32 = 1 << 2;
    pub const SUPPORTED_PROTOCOL: u8 = 2;
    pub const MAX_EXTENDED: usize = 64;
}

const COMMAND: usize = 0x00;
const RUN: u32 = 1 << 0;
const RESET: u32 = 1 << 1;
const INTERRUPTS: u32 = 1 << 2;
const STATUS: usize = 0x04;
const HALTED: u32 = 1 << 0;
const SYSTEM_ERROR: u32 = 1 << 2;
const HAS_INTERRUPTED: u32 = 1 << 3;
const NOT_READY: u32 = 1 << 11;
const INTERNAL_ERROR: u32 = 1 << 12;
const PAGE_SIZES: usize = 0x08;
const PAGE_4K: u32 = 1 << 0;
const COMMAND_RING: usize = 0x18;
const ABORT: u64 = 1 << 2;
const CONTEXT_TABLE: usize = 0x30;
const ENABLED_SLOTS: usize = 0x38;
const PORTS: usize = 0x400;
const PORT_BYTES: usize = 0x10;

mod interrupter {
    /// The first one's offset in the runtime registers.
    pub const FIRST: usize = 0x20;
    pub const MANAGEMENT: usize = 0x00;
    pub const MODERATION: usize = 0x04;
    pub const SEGMENTS: usize = 0x08;
    pub const SEGMENT_TABLE: usize = 0x10;
    pub const DEQUEUE: usize = 0x18;
    pub const BYTES: usize = 0x20;

    pub const PENDING: u32 = 1 << 0;
    pub const ENABLED: u32 = 1 << 1;
    pub const HANDLER_BUSY: u64 = 1 << 3;
}

/// The bits of a root port's status and control register.
pub mod port {
    pub const CONNECTED: u32 = 1 << 0;
    /// Writing it disables the port.
    pub const ENABLED: u32 = 1 << 1;
    pub const OVER_CURRENT: u32 = 1 << 3;
    pub const RESET: u32 = 1 << 4;
    pub const POWER: u32 = 1 << 9;
    pub const SPEED_SHIFT: u32 = 10;
    pub const CONNECTION_CHANGED: u32 = 1 << 17;
    /// Writing one of these clears it.
    pub const CHANGES: u32 = 0x7f << 17;
    pub const WARM_RESET: u32 = 1 << 31;
}

/// How long halting, resetting and starting may each take.
const TIMEOUT_US: u64 = 2_000_000;
/// Some controllers hang if they are read right after a reset has begun.
const RESET_PAUSE_US: u64 = 1_000;

/// The bus addresses with which a controller starts.
pub struct Tables {
    pub contexts: u64,
    pub commands: u64,
    pub event_segments: u64,
    pub events: u64,
}

/// The registers, all of which lie within the BAR.
pub struct Registers<H> {
    pub function: Function<H>,
    operational: usize,
    interrupter: usize,
    doorbells: usize,
    extended: usize,
    pub slots: u8,
    pub ports: u8,
    pub scratchpads: usize,
    pub context_words: usize,
    pub has_wide_addresses: bool,
}

impl<H: Host> Registers<H> {
    /// Reads the capabilities. At most `max_slots` will be enabled.
    pub fn new(function: Function<H>, max_slots: u8) -> Result<Self, Error> {
        if function.register_bytes < capability::BYTES {
            return Err(Error::UnsupportedController);
        }
        let [slots, _, _, ports] = function.read(capability::STRUCTURE_1).to_le_bytes();
        let structure = function.read(capability::STRUCTURE_2) as usize;
        let features = function.read(capability::FEATURES);
        let it = Self {
            operational: function.read(capability::LENGTH) as usize & 0xfc,
            interrupter: (function.read(capability::RUNTIME) as usize & !0x1f) + interrupter::FIRST,
            doorbells: function.read(capability::DOORBELLS) as usize & !3,
            extended: (features >> 16) as usize * 4,
            slots: slots.min(max_slots),
            ports,
            scratchpads: (structure >> 21 & 0x1f) << 5 | structure >> 27,
            context_words: if features & capability::LARGE_CONTEXTS != 0 {
                8
            } else {
                4
            },
            has_wide_addresses: features & capability::WIDE_ADDRESSES != 0,
            function,
        };
        let ends = [
            it.operational + PORTS + usize::from(ports) * PORT_BYTES,
            it.interrupter + interrupter::BYTES,
            it.doorbells + 4 * (usize::from(it.slots) + 1),
        ];
        match slots > 0 && ends.iter().all(|end| *end <= it.function.register_bytes) {
            true => Ok(it),
            false => Err(it.failure()),
        }
    }

    /// The error for a controller that misbehaves.
    pub fn failure(&self) -> Error {
        match self.function.is_link_up() {
            true => Error::ControllerFailed,
            false => pci::Error::LinkDown.into(),
        }
    }

    async fn wait_for(&self, offset: usize, mask: u32, value: u32) -> Result<(), Error> {
        let holds = || self.function.read(self.operational + offset) & mask == value;
        match wait_until(&self.function.host, TIMEOUT_US, holds).await {
            true => Ok(()),
            false => Err(self.failure()),
        }
    }

    /// Halts and resets the controller, in whatever state it was left.
    pub async fn reset(&self) -> Result<(), Error> {
        self.wait_for(STATUS, NOT_READY, 0).await?;
        self.function.write(self.operational + COMMAND, 0);
        self.wait_for(STATUS, HALTED, HALTED).await?;
        self.function.enable_dma();
        self.function.write(self.operational + COMMAND, RESET);
        sleep(&self.function.host, RESET_PAUSE_US).await;
        self.wait_for(COMMAND, RESET, 0).await?;
        self.wait_for(STATUS, NOT_READY, 0).await?;
        match self.function.read(self.operational + PAGE_SIZES) & PAGE_4K {
            0 => Err(Error::UnsupportedController),
            _ => Ok(()),
        }
    }

    /// Starts the controller, with its interrupter disabled.
    pub async fn run(&self, tables: Tables) -> Result<(), Error> {
        let function = &self.function;
        function.write(self.operational + ENABLED_SLOTS, self.slots.into());
        function.write_wide(self.operational + CONTEXT_TABLE, tables.contexts);
        self.set_command_ring(tables.commands);
        function.write(self.interrupter + interrupter::MODERATION, 0);
        function.write(self.interrupter + interrupter::SEGMENTS, 1);
        function.write_wide(self.interrupter + interrupter::DEQUEUE, tables.events);
        function.write_wide(
            self.interrupter + interrupter::SEGMENT_TABLE,
            tables.event_segments,
        );
        function.write(self.operational + COMMAND, RUN | INTERRUPTS);
        self.wait_for(STATUS, HALTED, 0).await
    }

    /// Ends all DMA and interrupts at once.
    pub fn shut_down(&self) {
        self.function.write(self.operational + COMMAND, 0);
        self.function.isolate();
    }

    /// A read that fails gives all ones, or 0xdeaddead on a Raspberry Pi. Both count as halted.
    pub fn is_running(&self) -> bool {
        self.function.read(self.operational + STATUS) & (HALTED | SYSTEM_ERROR | INTERNAL_ERROR)
            == 0
    }

    /// Waits until the controller has finished the work that posted its last event.
    ///
    /// QEMU looks at a ring again after posting an event, and its disk never answers a status request that is found
    /// then. A register access waits for the lock under which QEMU does both.
    #[inline(always)]
    pub fn synchronize(&self) {
        self.function.read(self.operational + STATUS);
    }

    /// Stops the command ring. If it stops between the register's halves, it takes `pointer` for its position.
    pub fn abort_command(&self, pointer: u64) {
        self.set_command_ring(pointer | ABORT);
    }

    /// The ring has to be stopped, and the address a multiple of 64.
    pub fn set_command_ring(&self, pointer: u64) {
        self.function
            .write_wide(self.operational + COMMAND_RING, pointer);
    }

    /// Slot 0 and endpoint 0 stand for the command ring.
    #[inline]
    pub fn ring_doorbell(&self, slot: u8, endpoint: u8) {
        self.function
            .write(self.doorbells + 4 * usize::from(slot), endpoint.into());
    }

    /// Lowers the interrupt's line until [`set_dequeue`](Self::set_dequeue) rearms it, and enables or disables it.
    #[inline]
    pub fn clear_interrupt(&self, is_enabled: bool) {
        let enabled = if is_enabled { interrupter::ENABLED } else { 0 };
        let management = self.interrupter + interrupter::MANAGEMENT;
        self.function
            .write(self.operational + STATUS, HAS_INTERRUPTED);
        self.function
            .write(management, interrupter::PENDING | enabled);
        // The write is posted, and the line has to be low before the interrupt ends.
        self.function.read(management);
    }

    #[inline]
    pub fn set_dequeue(&self, pointer: u64, rearms: bool) {
        let flag = if rearms { interrupter::HANDLER_BUSY } else { 0 };
        self.function
            .write_wide(self.interrupter + interrupter::DEQUEUE, pointer | flag);
    }

    fn port_offset(&self, number: u8) -> usize {
        self.operational + PORTS + usize::from(number - 1) * PORT_BYTES
    }

    pub fn read_port(&self, number: u8) -> u32 {
        self.function.read(self.port_offset(number))
    }

    /// Writes `bits`, and keeps the port powered.
    pub fn write_port(&self, number: u8, bits: u32) {
        self.function
            .write(self.port_offset(number), port::POWER | bits);
    }

    pub fn switch_port_off(&self, number: u8) {
        self.function.write(self.port_offset(number), 0);
    }

    /// Whether a root port speaks USB 3.
    pub fn is_superspeed(&self, number: u8) -> bool {
        let mut at = self.extended;
        for _ in 0..capability::MAX_EXTENDED {
            if at == 0 || at + 12 > self.function.register_bytes {
                break;
            }
            let [id, next, _, major] = self.function.read(at).to_le_bytes();
            if id == capability::SUPPORTED_PROTOCOL {
                let [first, count, ..] = self.function.read(at + 8).to_le_bytes();
                if number.checked_sub(first).is_some_and(|it| it < count) {
                    return major >= 3;
                }
            }
            at = if next == 0 {
                0
            } else {
                at + 4 * usize::from(next)
            };
        }
        false
    }
}
