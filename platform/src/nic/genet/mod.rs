//! The Ethernet controller of the Raspberry Pi 4: Broadcom's GENET, version 5, with its PHY.
//!
//! Read on in this order: `registers` (what there is), here ([`open`], from whatever
//! state a loader has left to rings that work), `transmit` and `receive`, then `control`, which follows the link by
//! asking `phy`.
//!
//! **Rings.** The controller has 256 descriptors for each direction, among its registers, and one ring, number 16, has
//! them all. An index counts frames modulo 2^16, and the controller's own cannot be set: the driver's are set to them,
//! so that no frame of a former driver is taken for one of ours.
//!
//! **Memory.** What the controller reads and writes goes past the caches. Each frame has a buffer of its own in whole
//! cache lines. Its first 64 bytes are a status block in both directions: so does Linux, and the length of a frame that
//! came can be read from memory, which is faster than a register.
//!
//! **Resets.** As Linux does, the MAC is reset once, and held there until the PHY has a link and with it a clock.
//! Boards have been seen to receive and not to send after a reset that ended earlier. The PHY is not reset at all.

mod control;
mod phy;
mod receive;
mod registers;
#[cfg(test)]
mod tests;
mod transmit;

use core::fmt;
use core::sync::atomic::AtomicU32;

use tock_registers::{Read as _, Write as _};

use super::{FRAME_BYTES, MacAddress, Nic, TRANSMIT_SLOTS};
use crate::cache::Lines;
use crate::device::{BoardHost, Host};
use crate::dma::{self, BUFFER_BYTES, Buffer, Memory, PAGE_BYTES, Page, TooSmall};
use crate::tree::Genet;
use control::State;
use phy::Phy;
use registers::*;

pub use control::GenetControl;
pub use receive::GenetReceive;
pub use transmit::GenetTransmit;

/// The card, opened.
pub type GenetNic<H = BoardHost> = Nic<GenetControl<H>, GenetTransmit<H>, GenetReceive<H>>;

type Frames<const N: usize> = [Buffer; N];

/// The status block at the beginning of a buffer.
const STATUS_BYTES: usize = 64;
/// Where a frame begins in its buffer, but for the two bytes before one that came.
const FRAME_AT: usize = STATUS_BYTES;
const _: () = assert!(FRAME_AT + 2 + FRAME_BYTES <= BUFFER_BYTES);
const _: () = assert!(TRANSMIT_SLOTS.is_power_of_two() && TRANSMIT_SLOTS <= DESCRIPTORS);

/// How much memory a card needs, pages.
pub const PAGES: usize = {
    let frames = size_of::<Frames<TRANSMIT_SLOTS>>() + size_of::<Frames<DESCRIPTORS>>();
    frames.div_ceil(PAGE_BYTES) + 1
};

/// How many bytes of registers there are.
const REGISTER_BYTES: u64 = 0x1_0000;
/// The longest frame that the MAC lets through, bytes: room for a VLAN tag and the check sequence. Longer ones are
/// marked.
const LONGEST_BYTES: u32 = 1536;
/// What the bus of this board takes at once, in the controller's units.
const BURST: u32 = 8;
/// How long a reset or a flush is held, microseconds.
const RESET_US: u32 = 10;
/// How long the DMA may take to stop, in steps of [`RESET_US`]: a frame of 1,500 bytes takes 1.2 ms at 10 Mbit/s.
const STOP_STEPS: usize = 500;

/// Why the card cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The tree gives it too few registers.
    NoRegisters,
    /// It is of another version, by the number that it gives itself.
    Version(u32),
    /// Neither the tree nor the firmware has given it an address.
    NoAddress,
    /// The cores' cache lines are not of the size that frames are laid out for.
    CacheLines,
    /// Too little memory was given.
    Memory,
}

impl From<TooSmall> for OpenError {
    fn from(_: TooSmall) -> Self {
        Self::Memory
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRegisters => write!(f, "its registers do not fit in their region"),
            Self::Version(version) => write!(f, "a GENET whose version is {version}, not 6"),
            Self::NoAddress => write!(f, "it has no Ethernet address"),
            Self::CacheLines => write!(f, "the cores' cache lines are not 64 bytes long"),
            Self::Memory => write!(f, "{TooSmall}"),
        }
    }
}

/// Opens the card that `genet` describes with [`PAGES`] pages of memory. `wait` lets that many microseconds pass; all
/// together are a few hundred, or some milliseconds if the card was at work. It interrupts for the first frame. Its
/// link comes later, by [`Control::tend`](super::Control::tend).
///
/// # Errors
/// [`OpenError`].
pub fn open<H: Host + Copy>(
    host: H,
    genet: &Genet,
    pages: &'static mut [Page],
    mut wait: impl FnMut(u32),
) -> Result<GenetNic<H>, OpenError> {
    if genet.region.size() < REGISTER_BYTES {
        return Err(OpenError::NoRegisters);
    }
    let revision = REVISION.of(&host).extract();
    if !revision.matches_all(Revision::MAJOR::V5) {
        return Err(OpenError::Version(revision.read(Revision::MAJOR)));
    }
    if Lines::shortest().bytes() != STATUS_BYTES as u64 {
        return Err(OpenError::CacheLines);
    }
    let mac = address(&host, genet.mac).ok_or(OpenError::NoAddress)?;
    let mut memory = Memory::new(pages);
    let state = State::new(memory.allocate::<AtomicU32>()?);
    let (outgoing, incoming) = (memory.allocate()?, memory.allocate()?);

    stop(&host, &mut wait);
    reset(&host, &mut wait);
    set_up_mac(&host, mac);
    set_up_port(&host, genet);
    flush(&host, &mut wait);
    set_up_ring(&host, &TRANSMIT, outgoing);
    set_up_ring(&host, &RECEIVE, incoming);
    let receive = GenetReceive::new(host, state.clone(), incoming);
    let control = Control::ENABLE::SET + Control::RINGS.val(RING_BIT);
    RECEIVE.control().of(&host).write(control);
    UNMASK.of(&host).write(Cause::RECEIVED::SET);
    let phy = Phy::new(genet.delays);
    Ok(Nic {
        control: GenetControl::new(host, mac, state.clone(), (genet.phy, phy)),
        transmit: GenetTransmit::new(host, state, outgoing),
        receive,
    })
}

/// The card's address: the tree's, or else what the firmware has left in the MAC.
fn address<H: Host>(host: &H, given: Option<[u8; 6]>) -> Option<MacAddress> {
    let [a, b, c, d] = MAC_HIGH.of(host).get().to_be_bytes();
    let [_, _, e, f] = MAC_LOW.of(host).get().to_be_bytes();
    given
        .into_iter()
        .chain([[a, b, c, d, e, f]])
        .map(MacAddress)
        .find(MacAddress::is_station)
}

/// Keeps the controller from memory that a loader had given it.
fn stop<H: Host>(host: &H, wait: &mut impl FnMut(u32)) {
    COMMAND.of(host).modify(Command::RECEIVE::CLEAR);
    for dma in [TRANSMIT, RECEIVE] {
        dma.control().of(host).modify(Control::ENABLE::CLEAR);
        for _ in 0..STOP_STEPS {
            if dma.status().of(host).is_set(Status::STOPPED) {
                break;
            }
            wait(RESET_US);
        }
        dma.control().of(host).set(0);
    }
}

/// Resets the MAC, which stays there, and silences the controller.
fn reset<H: Host>(host: &H, wait: &mut impl FnMut(u32)) {
    for value in [ReceiveFlush::MAC::SET, ReceiveFlush::MAC::CLEAR] {
        RECEIVE_FLUSH.of(host).write(value);
        wait(RESET_US);
    }
    COMMAND.of(host).write(Command::RESET::SET);
    wait(RESET_US);
    MASK.of(host).set(u32::MAX);
    CLEAR.of(host).set(u32::MAX);
    PRIORITY_MASK.of(host).set(u32::MAX);
    PRIORITY_CLEAR.of(host).set(u32::MAX);
}

/// What the MAC does with frames: nothing but to carry them, with a status block before each. It does not save energy,
/// which has been seen to cost frames.
fn set_up_mac<H: Host>(host: &H, mac: MacAddress) {
    let [a, b, c, d, e, f] = mac.0;
    MAC_HIGH.of(host).set(u32::from_be_bytes([a, b, c, d]));
    MAC_LOW.of(host).set(u32::from_be_bytes([0, 0, e, f]));
    LONGEST.of(host).set(LONGEST_BYTES);
    ADDRESS_FILTER.of(host).set(0);
    for filter in FILTERS {
        filter.of(host).set(0);
    }
    let status = TransmitBuffer::STATUS_BLOCK::SET;
    TRANSMIT_BUFFER.of(host).modify(status);
    let status = ReceiveBuffer::STATUS_BLOCK::SET + ReceiveBuffer::ALIGN::SET;
    RECEIVE_BUFFER.of(host).modify(status);
    RECEIVE_CHECKSUM.of(host).set(0);
    BUFFER_SIZE.of(host).set(1);
    LOW_POWER.of(host).modify(LowPower::ENABLE::CLEAR);
    RECEIVE_ENERGY.of(host).modify(Energy::SAVE::CLEAR);
    TRANSMIT_ENERGY.of(host).modify(Energy::SAVE::CLEAR);
}

/// The way to the PHY.
fn set_up_port<H: Host>(host: &H, genet: &Genet) {
    PORT.of(host).write(Port::MODE::ExternalGigabit);
    let delay_off = u32::from(!phy::controller_delays(genet.delays));
    RGMII.of(host).modify(
        Rgmii::LINK::CLEAR
            + Rgmii::OUT_OF_BAND_OFF::CLEAR
            + Rgmii::ENABLE::SET
            + Rgmii::DELAY_OFF.val(delay_off),
    );
}

/// Throws away what is on its way in the controller.
fn flush<H: Host>(host: &H, wait: &mut impl FnMut(u32)) {
    for value in [1, 0] {
        TRANSMIT_FLUSH.of(host).set(value);
        RECEIVE_FLUSH
            .of(host)
            .write(ReceiveFlush::BUFFER.val(value));
        wait(RESET_US);
    }
}

/// Gives the one ring all descriptors, and those their buffers, whose lines are written back now.
fn set_up_ring<H: Host, const N: usize>(host: &H, dma: &Dma, frames: &'static Frames<N>) {
    const { assert!(DESCRIPTORS.is_multiple_of(N)) };
    let bytes = size_of_val(frames);
    host.clean(dma::address(frames), bytes as u64);
    host.settle();
    for (index, buffer) in frames.iter().cycle().take(DESCRIPTORS).enumerate() {
        set_wide(host, dma.address(index), dma::address(buffer));
    }
    let [first, last] = dma.bounds();
    set_wide(host, first, 0);
    set_wide(
        host,
        last,
        (DESCRIPTORS as u32 * DESCRIPTOR_WORDS - 1).into(),
    );
    let size = Size::DESCRIPTORS.val(DESCRIPTORS as u32) + Size::BUFFER.val(BUFFER_BYTES as u32);
    dma.size().of(host).write(size);
    dma.threshold().of(host).set(1);
    dma.flow().of(host).set(0);
    dma.burst().of(host).set(BURST);
    dma.rings().of(host).set(RING_BIT);
}

/// Sets the driver's index of a ring that stands still to the controller's, which is returned: both begin with the
/// descriptor of that number.
fn align<H: Host>(host: &H, dma: &Dma) -> u16 {
    let index = dma.device_index().of(host).read(Index::INDEX);
    dma.driver_index().of(host).write(Index::INDEX.val(index));
    let word = index % DESCRIPTORS as u32 * DESCRIPTOR_WORDS;
    set_wide(host, dma.device_pointer(), word.into());
    set_wide(host, dma.driver_pointer(), word.into());
    index as u16
}

fn set_wide<H: Host>(host: &H, [low, high]: [At; 2], value: u64) {
    low.of(host).set(value as u32);
    high.of(host).set((value >> 32) as u32);
}
