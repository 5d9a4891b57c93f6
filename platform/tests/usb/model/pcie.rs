//! The BCM2711's PCIe controller, and the configuration space of the VL805 behind it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::task::Poll;

use super::{MS, bit, bits, join};

const COMMAND: usize = 0x04;
const BAR: usize = 0x10;
const BUSES: usize = 0x18;
const BRIDGE_WINDOW: usize = 0x20;
const BYTE_ORDER: usize = 0x188;
const CLASS: usize = 0x43c;
const CONTROL: usize = 0x4008;
const OUTBOUND_TARGET: usize = 0x400c;
const INBOUND: [usize; 3] = [0x402c, 0x4034, 0x403c];
const STATUS: usize = 0x4068;
const REVISION: usize = 0x406c;
const OUTBOUND_RANGE: usize = 0x4070;
const OUTBOUND_HIGH: [usize; 2] = [0x4080, 0x4084];
const SERDES: usize = 0x4204;
const DATA: usize = 0x8000;
const INDEX: usize = 0x9000;
const RESET: usize = 0x9210;

const PERST: u32 = 1;
const BRIDGE_RESET: u32 = 2;
const SERDES_OFF: u32 = 1 << 27;
const MEMORY_SPACE: u32 = 2;
const BUS_MASTER: u32 = 4;
const VL805: u32 = 1 << 20;
const BAR_BYTES: u64 = 4096;

#[derive(Default)]
pub struct Pcie {
    /// The link does not train.
    pub is_link_broken: bool,
    /// The firmware that the VideoCore loads into the VL805. Without one, it rejects the message.
    pub firmware: Option<u32>,
    /// How long that firmware takes to start.
    pub firmware_start_us: u64,
    /// The VL805 loads this firmware by itself, as on the first boards.
    pub eeprom: Option<u32>,
    registers: BTreeMap<usize, u32>,
    reset_at: u64,
    serdes_on_at: u64,
    released_at: Option<u64>,
    endpoint: Endpoint,
}

/// What PERST# clears.
#[derive(Default)]
struct Endpoint {
    command: u32,
    bar: [u32; 2],
    asked_at: Option<u64>,
    answered_at: Option<u64>,
}

impl Pcie {
    pub fn new() -> Self {
        let mut pcie = Self {
            firmware: Some(0x0138c0),
            ..Self::default()
        };
        pcie.write(0, RESET, PERST | BRIDGE_RESET);
        pcie
    }

    fn get(&self, offset: usize) -> u32 {
        self.registers.get(&offset).copied().unwrap_or(0)
    }

    pub fn drop_link(&mut self) {
        (self.released_at, self.endpoint) = Default::default();
    }

    pub fn is_endpoint_in_reset(&self) -> bool {
        self.released_at.is_none()
    }

    fn has_link(&self, now: u64) -> bool {
        !self.is_link_broken && self.released_at.is_some_and(|at| now >= at + 30 * MS)
    }

    fn check_access(&self, now: u64, offset: usize) {
        if offset != RESET {
            assert!(
                self.get(RESET) & BRIDGE_RESET == 0,
                "the bridge is in reset"
            );
            let is_stable = self.get(SERDES) & SERDES_OFF == 0 && now >= self.serdes_on_at + 100;
            assert!(offset == SERDES || is_stable, "the SerDes is not stable");
        }
        let is_loading = self.endpoint.asked_at.is_some() && self.endpoint.answered_at.is_none();
        assert!(!is_loading, "the VideoCore is using the controller");
    }

    /// Checks a configuration access below the root port, and returns true if the VL805 answers it.
    fn selects_endpoint(&self, now: u64) -> bool {
        assert!(
            self.has_link(now),
            "SError: configuration access without a link"
        );
        assert!(
            now >= self.released_at.unwrap() + 100 * MS,
            "too soon after PERST#"
        );
        let (index, buses) = (self.get(INDEX), self.get(BUSES));
        let forwarded = bits(buses, 8, 8).max(1)..=bits(buses, 16, 8);
        assert!(
            forwarded.contains(&bits(index, 20, 8)),
            "the bus is not forwarded"
        );
        assert_eq!(bits(index, 15, 5), 0, "a link has only device 0");
        index == VL805
    }

    pub fn read(&self, now: u64, offset: usize) -> u32 {
        self.check_access(now, offset);
        match offset {
            0x00 => 0x2711_14e4,
            0x08 => self.get(CLASS) << 8 | 0x20,
            0x0c => 0x0001_0000,
            0x10 | 0x14 => 0,
            STATUS if self.has_link(now) => 0xb0,
            STATUS => 0x80,
            REVISION => 0x0320,
            DATA..INDEX if self.selects_endpoint(now) => self.read_endpoint(now, offset - DATA),
            DATA..INDEX => u32::MAX,
            _ => self.get(offset),
        }
    }

    fn read_endpoint(&self, now: u64, offset: usize) -> u32 {
        match offset {
            0x00 | 0x2c => 0x3483_1106,
            COMMAND => 0x0010_0000 | self.endpoint.command,
            0x08 => 0x0c03_3001,
            BAR => self.endpoint.bar[0] | 4,
            0x14 => self.endpoint.bar[1],
            0x3c => 0x0100,
            0x50 => self.running_firmware(now).unwrap_or(0),
            // The capabilities are power management, MSI and PCI Express.
            0x34 => 0x80,
            0x80 => 0x0003_9001,
            0x90 => 0x0084_c405,
            0xc4 => 0x0002_0010,
            _ => 0,
        }
    }

    pub fn write(&mut self, now: u64, offset: usize, value: u32) {
        self.check_access(now, offset);
        match offset {
            RESET => self.write_reset(now, value),
            SERDES if self.get(SERDES) & SERDES_OFF != 0 => self.serdes_on_at = now,
            DATA..INDEX if self.selects_endpoint(now) => match offset - DATA {
                COMMAND => self.endpoint.command = value & 0x547,
                BAR | 0x14 if self.endpoint.command & MEMORY_SPACE != 0 => {
                    panic!("a live BAR was moved")
                }
                BAR => self.endpoint.bar[0] = value & !(BAR_BYTES as u32 - 1),
                0x14 => self.endpoint.bar[1] = value,
                _ => {}
            },
            _ => {}
        }
        self.registers.insert(offset, value);
    }

    fn write_reset(&mut self, now: u64, value: u32) {
        let released = self.get(RESET) & !value;
        if value & BRIDGE_RESET != 0 {
            // Whatever other drivers take care to set starts out wrong.
            self.registers = BTreeMap::from([
                (SERDES, SERDES_OFF),
                (CONTROL, 0x7830_0000),
                (BYTE_ORDER, 0x8),
                (INBOUND[0], 1),
                (INBOUND[2], 1),
            ]);
            self.reset_at = now;
        }
        if value & PERST != 0 {
            self.drop_link();
        }
        if released & BRIDGE_RESET != 0 {
            assert!(now >= self.reset_at + 100, "the reset was only a glitch");
        }
        if released & PERST != 0 {
            self.check_access(now, CONTROL);
            assert_eq!(
                self.get(CONTROL) & 0x30_3480,
                0x3480,
                "burst size or access bits"
            );
            assert_eq!(
                bits(self.get(CLASS), 0, 24),
                0x06_0400,
                "the class of a bridge"
            );
            self.released_at = Some(now);
        }
    }

    fn running_firmware(&self, now: u64) -> Option<u32> {
        let started = self
            .endpoint
            .answered_at
            .filter(|at| now >= at + self.firmware_start_us);
        self.eeprom.or(started.and(self.firmware))
    }

    /// Plays the VideoCore, which takes a while to answer.
    pub fn load_firmware(&mut self, now: u64, address: u32) -> Poll<bool> {
        assert_eq!(address, VL805);
        assert!(
            self.endpoint.answered_at.is_none(),
            "the firmware was loaded twice"
        );
        assert!(
            self.has_link(now) && bits(self.get(BUSES), 8, 8) == 1,
            "no way to the VL805"
        );
        assert!(self.endpoint.bar != [0; 2], "the VL805 has no BAR yet");
        if now < *self.endpoint.asked_at.get_or_insert(now) + 180 * MS {
            return Poll::Pending;
        }
        self.endpoint.answered_at = Some(now);
        self.registers.insert(INDEX, 0);
        Poll::Ready(self.firmware.is_some())
    }

    /// Routes a core's access to an offset in the VL805's BAR. Returns `None` if nothing answers it.
    pub fn route(&self, now: u64, address: u64) -> Option<usize> {
        assert!(self.has_link(now), "SError: memory access without a link");
        let megabytes = |low: u32, high: u32| u64::from(high << 12 | bits(low, 4, 12)) << 20;
        let window = |range: u32, [base, limit]: [u32; 2]| {
            megabytes(range, base)..megabytes(range >> 16, limit) + (1 << 20)
        };
        let outbound = window(
            self.get(OUTBOUND_RANGE),
            OUTBOUND_HIGH.map(|at| self.get(at)),
        );
        assert!(
            outbound.contains(&address),
            "SError: outside the outbound window"
        );
        let target = join(self.get(OUTBOUND_TARGET), self.get(OUTBOUND_TARGET + 4));
        let on_bus = address - outbound.start + target;
        assert!(
            window(self.get(BRIDGE_WINDOW), [0; 2]).contains(&on_bus),
            "outside the bridge's window"
        );
        assert!(self.both_enable(MEMORY_SPACE), "memory decoding is off");
        let offset = on_bus.wrapping_sub(join(self.endpoint.bar[0], self.endpoint.bar[1]));
        assert!(offset < BAR_BYTES, "outside the BAR");
        let is_starting = self.endpoint.answered_at.is_some_and(|at| now < at + 200);
        assert!(!is_starting, "the VL805's firmware is still starting");
        self.running_firmware(now).map(|_| offset as usize)
    }

    fn both_enable(&self, flag: u32) -> bool {
        self.get(COMMAND) & self.endpoint.command & flag != 0
    }

    pub fn forwards_interrupt(&self) -> bool {
        !self.is_endpoint_in_reset() && !bit(self.endpoint.command, 10)
    }

    /// The bus addresses that lead to memory from physical address 0 on, if the VL805 can do DMA.
    pub fn inbound(&self) -> Option<Range<u64>> {
        if !self.both_enable(BUS_MASTER) {
            return None;
        }
        let [first, size, third] = INBOUND.map(|at| bits(self.get(at), 0, 5));
        assert_eq!((first, third), (0, 0), "an unused inbound window is open");
        assert_eq!(bits(self.get(CONTROL), 27, 5), size, "the size of memory");
        assert_eq!(bits(self.get(BYTE_ORDER), 2, 2), 0, "DMA swaps bytes");
        let base = join(self.get(INBOUND[1]) & !0xfff, self.get(INBOUND[1] + 4));
        let bytes = 1 << (size + 15);
        assert_eq!(base % bytes, 0, "the inbound window is not aligned");
        Some(base..base + bytes)
    }
}
