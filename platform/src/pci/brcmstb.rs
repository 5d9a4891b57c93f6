//! The PCIe controller of the BCM2711.
//!
//! Broadcom has published no specification. The registers and their order are those that Linux and U-Boot use.

use super::root::Address;
use super::{Error, sleep, wait_until};
use crate::device::Host;
use crate::tree::{DmaWindow, PciHost};

pub const REGISTER_BYTES: u64 = RESETS as u64 + 4;

const ENDIANNESS: usize = 0x0188;
const INBOUND_2_SWAPS: u32 = 0b11 << 2;
const CLASS: usize = 0x043c;
const CLASS_MASK: u32 = 0xff_ffff;
const PCI_BRIDGE: u32 = 0x06_0400;

const CONTROL: usize = 0x4008;
/// Read completions end at multiples of 64 bytes, and may be as long as a payload.
const COMPLETION_MODES: u32 = 1 << 7 | 1 << 10;
const MEMORY_ACCESS: u32 = 1 << 12;
/// Reading an absent function's configuration gives all ones instead of an abort.
const TOLERATES_ABSENCE: u32 = 1 << 13;
/// Zero stands for 128 bytes.
const BURST_SIZE: u32 = 0b11 << 20;
const MEMORY_SIZE_SHIFT: u32 = 27;

const OUTBOUND_BUS: usize = 0x400c;
const OUTBOUND_BASE_AND_LIMIT: usize = 0x4070;
const OUTBOUND_BASE_HIGH: usize = 0x4080;
const OUTBOUND_LIMIT_HIGH: usize = 0x4084;
const OUTBOUND_UNIT: u64 = 1 << 20;

const INBOUND_1: usize = 0x402c;
const INBOUND_2: usize = 0x4034;
const INBOUND_3: usize = 0x403c;
/// A size is encoded as its logarithm less 15. Zero closes a window.
const SIZE_MASK: u32 = 0x1f;
const SIZE_BIAS: u32 = 15;
const INBOUND_SIZES: core::ops::RangeInclusive<u64> = 1 << 16..=1 << 36;

const STATUS: usize = 0x4068;
/// The physical layer and the data link are both up.
const LINK_UP: u32 = 0b11 << 4;
const DEBUG: usize = 0x4204;
const SERDES_OFF: u32 = 1 << 27;
const CONFIGURATION_DATA: usize = 0x8000;
const CONFIGURATION_INDEX: usize = 0x9000;
const RESETS: usize = 0x9210;
const PERST: u32 = 1 << 0;
const BRIDGE_RESET: u32 = 1 << 1;

const RESET_US: u64 = 200;
/// A device need not answer for this long after its reset (PCI Express, section 6.6.1).
const DEVICE_READY_US: u64 = 100_000;
const LINK_TIMEOUT_US: u64 = 900_000;

fn modify(host: &impl Host, offset: usize, clear: u32, set: u32) {
    host.write(offset, host.read(offset) & !clear | set);
}

fn write_wide(host: &impl Host, offset: usize, value: u64) {
    host.write(offset, value as u32);
    host.write(offset + 4, (value >> 32) as u32);
}

/// Resets the controller and its device, opens the windows, and waits for the link.
pub async fn start(host: &impl Host, tree: &PciHost) -> Result<(), Error> {
    let size = inbound_size(tree).ok_or(Error::Windows)?;
    modify(host, RESETS, 0, BRIDGE_RESET | PERST);
    sleep(host, RESET_US).await;
    modify(host, RESETS, BRIDGE_RESET, 0);
    modify(host, DEBUG, SERDES_OFF, 0);
    sleep(host, RESET_US).await;

    let control = COMPLETION_MODES | MEMORY_ACCESS | TOLERATES_ABSENCE | size << MEMORY_SIZE_SHIFT;
    modify(
        host,
        CONTROL,
        BURST_SIZE | SIZE_MASK << MEMORY_SIZE_SHIFT,
        control,
    );
    write_wide(host, INBOUND_2, tree.inbound.bus | u64::from(size));
    modify(host, INBOUND_1, SIZE_MASK, 0);
    modify(host, INBOUND_3, SIZE_MASK, 0);
    modify(host, ENDIANNESS, INBOUND_2_SWAPS, 0);
    open_outbound(host, tree.outbound);
    modify(host, CLASS, CLASS_MASK, PCI_BRIDGE);

    modify(host, RESETS, PERST, 0);
    sleep(host, DEVICE_READY_US).await;
    let is_up = wait_until(host, LINK_TIMEOUT_US, || is_link_up(host)).await;
    is_up.then_some(()).ok_or(Error::LinkDown)
}

/// The encoded size of the inbound window, if the controller can have both windows.
fn inbound_size(tree: &PciHost) -> Option<u32> {
    let DmaWindow { memory, bus } = tree.outbound;
    let bytes = tree.inbound.memory.size().checked_next_power_of_two()?;
    let is_possible = INBOUND_SIZES.contains(&bytes)
        && tree.inbound.bus.is_multiple_of(bytes)
        && memory.size() > 0
        && (bus | memory.base() | memory.size()).is_multiple_of(OUTBOUND_UNIT);
    is_possible.then(|| bytes.ilog2() - SIZE_BIAS)
}

fn open_outbound(host: &impl Host, DmaWindow { memory, bus }: DmaWindow) {
    let [base, limit] = [memory.base(), memory.end() - 1].map(|it| (it / OUTBOUND_UNIT) as u32);
    write_wide(host, OUTBOUND_BUS, bus);
    // One register has the low 12 bits of both.
    host.write(OUTBOUND_BASE_AND_LIMIT, limit << 20 | (base & 0xfff) << 4);
    host.write(OUTBOUND_BASE_HIGH, base >> 12);
    host.write(OUTBOUND_LIMIT_HIGH, limit >> 12);
}

#[inline(always)]
pub fn is_link_up(host: &impl Host) -> bool {
    host.read(STATUS) & LINK_UP == LINK_UP
}

pub fn hold_in_reset(host: &impl Host) {
    modify(host, RESETS, 0, PERST);
    // The write has taken effect when this read returns.
    host.read(RESETS);
}

/// Makes a function's configuration space accessible, and returns its offset. Returns `None` where that would abort.
pub fn select(host: &impl Host, address: Address) -> Option<usize> {
    match (address.bus, address.device, address.function) {
        (0, 0, 0) => Some(0),
        (0, ..) | (1, 1.., _) => None,
        _ => is_link_up(host).then(|| {
            host.write(CONFIGURATION_INDEX, address.ecam_offset());
            CONFIGURATION_DATA
        }),
    }
}
