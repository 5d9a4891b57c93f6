//! The controller's registers and their fields.
//!
//! Offsets are from the beginning of its registers. Sources: Linux' drivers/net/ethernet/broadcom/genet and
//! net/mdio/mdio-bcm-unimac.c, U-Boot's drivers/net/bcmgenet.c; there is no public manual.

use core::marker::PhantomData;

use tock_registers::{DataType, Read, Write, register_bitfields};

use crate::device::Host;

/// Where a register is, and which fields it has.
#[derive(Clone, Copy)]
pub struct At<R = u32>(pub usize, PhantomData<R>);

impl<R> At<R> {
    pub const fn new(offset: usize) -> Self {
        Self(offset, PhantomData)
    }

    /// The register, of one controller.
    #[inline(always)]
    pub const fn of<H: Host>(self, host: &H) -> Register<'_, H, R> {
        Register(host, self.0, PhantomData)
    }
}

/// A register of one controller.
pub struct Register<'a, H, R>(&'a H, usize, PhantomData<R>);

// A derived `Copy` would require that of the host.
impl<H, R> Copy for Register<'_, H, R> {}

impl<H, R> Clone for Register<'_, H, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<H, R: DataType> tock_registers::Register for Register<'_, H, R> {
    type DataType = R;
}

impl<H: Host, R: DataType<Value = u32>> Read for Register<'_, H, R> {
    #[inline(always)]
    fn get(self) -> u32 {
        self.0.read(self.1)
    }
}

impl<H: Host, R: DataType<Value = u32>> Write for Register<'_, H, R> {
    #[inline(always)]
    fn set(self, value: u32) {
        self.0.write(self.1, value);
    }
}

// SYS: the whole controller.
pub const REVISION: At<Revision::Register> = At::new(0x000);
pub const PORT: At<Port::Register> = At::new(0x004);
pub const RECEIVE_FLUSH: At<ReceiveFlush::Register> = At::new(0x008);
// EXT: what is outside of the MAC.
pub const RGMII: At<Rgmii::Register> = At::new(0x08c);
// INTRL2: an interrupt's cause is latched whether it is masked or not, and stays until it is cleared. The second block
// is the priority rings'.
pub const CAUSES: At<Cause::Register> = At::new(0x200);
pub const CLEAR: At<Cause::Register> = At::new(0x208);
pub const MASKED: At<Cause::Register> = At::new(0x20c);
pub const MASK: At<Cause::Register> = At::new(0x210);
pub const UNMASK: At<Cause::Register> = At::new(0x214);
pub const PRIORITY_CLEAR: At = At::new(0x248);
pub const PRIORITY_MASK: At = At::new(0x250);
// RBUF and TBUF: the buffers between MAC and DMA.
pub const RECEIVE_BUFFER: At<ReceiveBuffer::Register> = At::new(0x300);
pub const RECEIVE_CHECKSUM: At = At::new(0x314);
/// Frames that were lost since the DMA did not fetch them in time.
pub const OVERFLOWS: At = At::new(0x394);
pub const RECEIVE_ENERGY: At<Energy::Register> = At::new(0x39c);
pub const BUFFER_SIZE: At = At::new(0x3b4);
pub const TRANSMIT_BUFFER: At<TransmitBuffer::Register> = At::new(0x600);
pub const TRANSMIT_ENERGY: At<Energy::Register> = At::new(0x614);
// UMAC: the MAC.
pub const COMMAND: At<Command::Register> = At::new(0x808);
pub const MAC_HIGH: At = At::new(0x80c);
pub const MAC_LOW: At = At::new(0x810);
pub const LONGEST: At = At::new(0x814);
pub const LOW_POWER: At<LowPower::Register> = At::new(0x864);
pub const TRANSMIT_FLUSH: At = At::new(0xb34);
pub const MDIO: At<Mdio::Register> = At::new(0xe14);
pub const ADDRESS_FILTER: At = At::new(0xe50);
// HFB: filters that send frames to priority rings.
pub const FILTERS: [At; 3] = [At::new(0xfc00), At::new(0xfc04), At::new(0xfc08)];

register_bitfields! { u32,
    pub Revision [
        MAJOR OFFSET(24) NUMBITS(4) [ V5 = 6 ],
    ],
    pub Port [
        MODE OFFSET(0) NUMBITS(5) [ ExternalGigabit = 3 ],
    ],
    pub ReceiveFlush [
        BUFFER OFFSET(0) NUMBITS(1) [],
        MAC OFFSET(1) NUMBITS(1) [],
    ],
    pub Rgmii [
        LINK OFFSET(4) NUMBITS(1) [],
        OUT_OF_BAND_OFF OFFSET(5) NUMBITS(1) [],
        ENABLE OFFSET(6) NUMBITS(1) [],
        /// The controller does not delay the clock that it sends by.
        DELAY_OFF OFFSET(16) NUMBITS(1) [],
    ],
    pub Cause [
        LINK OFFSET(4) NUMBITS(2) [],
        /// Ring 16 has received.
        RECEIVED OFFSET(13) NUMBITS(1) [],
        /// Ring 16 has sent as many frames as it was told, or all.
        SENT OFFSET(16) NUMBITS(1) [],
    ],
    pub ReceiveBuffer [
        /// Each frame stands behind a block of 64 bytes that begins with its length and status.
        STATUS_BLOCK OFFSET(0) NUMBITS(1) [],
        /// Two bytes more, so that what follows the Ethernet header is aligned.
        ALIGN OFFSET(1) NUMBITS(1) [],
    ],
    pub TransmitBuffer [
        STATUS_BLOCK OFFSET(0) NUMBITS(1) [],
    ],
    pub Energy [
        SAVE OFFSET(0) NUMBITS(2) [],
    ],
    pub LowPower [
        ENABLE OFFSET(3) NUMBITS(1) [],
    ],
    pub Command [
        TRANSMIT OFFSET(0) NUMBITS(1) [],
        RECEIVE OFFSET(1) NUMBITS(1) [],
        SPEED OFFSET(2) NUMBITS(2) [ Mbit10 = 0, Mbit100 = 1, Mbit1000 = 2 ],
        PROMISCUOUS OFFSET(4) NUMBITS(1) [],
        IGNORE_PAUSE OFFSET(8) NUMBITS(1) [],
        HALF_DUPLEX OFFSET(10) NUMBITS(1) [],
        RESET OFFSET(13) NUMBITS(1) [],
        SEND_NO_PAUSE OFFSET(28) NUMBITS(1) [],
    ],
    pub Mdio [
        DATA OFFSET(0) NUMBITS(16) [],
        REGISTER OFFSET(16) NUMBITS(5) [],
        PHY OFFSET(21) NUMBITS(5) [],
        OPERATION OFFSET(26) NUMBITS(2) [ Write = 1, Read = 2 ],
        FAILED OFFSET(28) NUMBITS(1) [],
        BUSY OFFSET(29) NUMBITS(1) [],
    ],
}

/// The ring that is used: all descriptors are its.
const RING: u32 = 16;
/// Descriptors of each direction.
pub const DESCRIPTORS: usize = 256;
/// Words of a descriptor.
pub const DESCRIPTOR_WORDS: u32 = 3;

/// The registers of one direction's DMA. In both, the driver's index is the one that it moves, and the controller's the
/// other.
pub struct Dma {
    base: usize,
}

pub const RECEIVE: Dma = Dma { base: 0x2000 };
pub const TRANSMIT: Dma = Dma { base: 0x4000 };

impl Dma {
    const fn ring<R>(&self, offset: usize) -> At<R> {
        At::new(self.base + 0xc00 + 0x40 * RING as usize + offset)
    }

    const fn common<R>(&self, offset: usize) -> At<R> {
        At::new(self.base + 0x1040 + offset)
    }

    /// A descriptor's length and status; its address is in the two words behind.
    #[inline(always)]
    pub const fn descriptor(&self, index: usize) -> At<Descriptor::Register> {
        At::new(self.base + 4 * DESCRIPTOR_WORDS as usize * index)
    }

    pub const fn address(&self, index: usize) -> [At; 2] {
        let at = self.descriptor(index).0;
        [At::new(at + 4), At::new(at + 8)]
    }

    /// Where the controller goes on, in words, and the upper half of that.
    pub const fn device_pointer(&self) -> [At; 2] {
        [self.ring(0x00), self.ring(0x04)]
    }

    pub const fn device_index(&self) -> At<Index::Register> {
        self.ring(0x08)
    }

    pub const fn driver_index(&self) -> At<Index::Register> {
        self.ring(0x0c)
    }

    pub const fn size(&self) -> At<Size::Register> {
        self.ring(0x10)
    }

    /// The ring's first word, and its last.
    pub const fn bounds(&self) -> [[At; 2]; 2] {
        [
            [self.ring(0x14), self.ring(0x18)],
            [self.ring(0x1c), self.ring(0x20)],
        ]
    }

    /// After how many frames the controller interrupts.
    pub const fn threshold(&self) -> At {
        self.ring(0x24)
    }

    /// Of the receiver: when it asks the other side to pause; of the transmitter: how fast it sends.
    pub const fn flow(&self) -> At {
        self.ring(0x28)
    }

    /// Where the driver goes on.
    pub const fn driver_pointer(&self) -> [At; 2] {
        [self.ring(0x2c), self.ring(0x30)]
    }

    /// A bit for each ring that is one.
    pub const fn rings(&self) -> At {
        self.common(0x00)
    }

    pub const fn control(&self) -> At<Control::Register> {
        self.common(0x04)
    }

    pub const fn status(&self) -> At<Status::Register> {
        self.common(0x08)
    }

    pub const fn burst(&self) -> At {
        self.common(0x0c)
    }
}

/// The bit of the ring that is used.
pub const RING_BIT: u32 = 1 << RING;

register_bitfields! { u32,
    pub Descriptor [
        /// Of a frame that came, a bit each: overrun, check sequence, another error, no whole bytes, too long.
        FAULTS OFFSET(0) NUMBITS(5) [],
        APPEND_CHECK OFFSET(6) NUMBITS(1) [],
        QUEUE_TAG OFFSET(7) NUMBITS(6) [ Usual = 0x3f ],
        FIRST OFFSET(13) NUMBITS(1) [],
        LAST OFFSET(14) NUMBITS(1) [],
        LENGTH OFFSET(16) NUMBITS(12) [],
    ],
    pub Index [
        /// Counts on past the ring's size, modulo 2^16.
        INDEX OFFSET(0) NUMBITS(16) [],
        /// Of the receiver: frames that found no descriptor. Stands still at its largest value.
        DISCARDED OFFSET(16) NUMBITS(16) [],
    ],
    pub Size [
        BUFFER OFFSET(0) NUMBITS(16) [],
        DESCRIPTORS OFFSET(16) NUMBITS(16) [],
    ],
    pub Control [
        ENABLE OFFSET(0) NUMBITS(1) [],
        /// A bit for each ring.
        RINGS OFFSET(1) NUMBITS(17) [],
    ],
    pub Status [
        STOPPED OFFSET(0) NUMBITS(1) [],
    ],
}
