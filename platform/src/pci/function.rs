//! A function that is ready for its driver.

use core::ops::Range;

use super::root::{Address, Root, header};
use super::{Board, Error, search};
use crate::device::Host;
use crate::tree::{DmaWindow, Interrupt, PciHost, PciKind, Region};

const DECODES_MEMORY: u32 = 1 << 1;
const BUS_MASTER: u32 = 1 << 2;
const INTERRUPT_DISABLED: u32 = 1 << 10;

const BAR_IS_IO: u32 = 1 << 0;
const BAR_IS_WIDE: u32 = 1 << 2;
const BAR_FLAGS: u32 = 0xf;
/// A bridge's windows are multiples of this.
const WINDOW_UNIT: u64 = 1 << 20;
/// A base above its limit.
const CLOSED_WINDOW: u32 = 0xfff0;
const PINS: usize = 4;

/// A function whose BAR 0 is mapped. It does no DMA before [`enable_dma`](Self::enable_dma).
pub struct Function<H> {
    root: Root<H>,
    address: Address,
    /// The clock and cache maintenance. Its registers are accessed through [`read`](Self::read) and its like.
    pub host: H,
    /// The size of BAR 0.
    pub register_bytes: usize,
    pub interrupt: Interrupt,
}

impl<H: Host> Function<H> {
    /// Starts the host bridge, and sets up its first function of `class`, if there is one.
    pub async fn open(
        board: &impl Board<Host = H>,
        tree: &PciHost,
        class: u32,
    ) -> Result<Option<Self>, Error> {
        let root = Root::start(board, tree).await?;
        let Some((address, bridges)) = search::find(&root, class) else {
            return root.is_link_up().then_some(None).ok_or(Error::LinkDown);
        };
        let DmaWindow { memory, bus } = tree.outbound;
        let start = match tree.kind {
            // The functions that a firmware has set up keep their addresses, which it gives out from the bottom.
            PciKind::Ecam => (bus + memory.size() / 2).next_multiple_of(WINDOW_UNIT),
            PciKind::Bcm2711 => bus,
        };
        let mut free = start..bus + memory.size();
        root.write(address, header::COMMAND, INTERRUPT_DISABLED);
        let bar = assign_bars(&root, address, &mut free).ok_or(Error::Bars)?;
        let [base, limit] = [start, free.start - 1].map(|it| (it / WINDOW_UNIT) as u32);
        for &bridge in &bridges {
            root.write(bridge, header::BRIDGE_MEMORY, limit << 20 | base << 4);
            root.write(bridge, header::BRIDGE_PREFETCHABLE, CLOSED_WINDOW);
            root.write(bridge, header::BRIDGE_PREFETCHABLE_LIMIT_HIGH, 0);
            root.write(bridge, header::COMMAND, DECODES_MEMORY | BUS_MASTER);
        }
        root.write(
            address,
            header::COMMAND,
            DECODES_MEMORY | INTERRUPT_DISABLED,
        );
        let registers = Region::new(memory.base() + (bar.base() - bus), bar.size());
        let host = registers.and_then(|it| board.map(it, tree.coherent));
        Ok(Some(Self {
            interrupt: route(&root, tree, address, &bridges).ok_or(Error::NoInterrupt)?,
            root,
            address,
            host: host.ok_or(Error::Bars)?,
            register_bytes: bar.size() as usize,
        }))
    }

    /// Its vendor and device ID.
    pub fn id(&self) -> [u16; 2] {
        let id = self.read_configuration(header::ID);
        [id as u16, (id >> 16) as u16]
    }

    pub fn ecam_offset(&self) -> u32 {
        self.address.ecam_offset()
    }

    pub fn read_configuration(&self, offset: usize) -> u32 {
        self.root.read(self.address, offset)
    }

    /// Lets it access memory and raise its interrupt.
    pub fn enable_dma(&self) {
        self.root
            .write(self.address, header::COMMAND, DECODES_MEMORY | BUS_MASTER);
    }

    /// Cuts it off from memory and its interrupt, whatever state it is in. It has to be opened again afterwards.
    pub fn isolate(&self) {
        self.root
            .write(self.address, header::COMMAND, INTERRUPT_DISABLED);
        // The answer to a read does not overtake the function's earlier writes to memory.
        self.read_configuration(header::COMMAND);
        self.root.hold_in_reset();
        self.host.settle();
    }

    pub fn is_link_up(&self) -> bool {
        self.root.is_link_up()
    }

    /// Reads a register. Without a link all bits are set.
    #[inline]
    pub fn read(&self, offset: usize) -> u32 {
        match self.root.is_link_up() {
            true => self.host.read(offset),
            false => !0,
        }
    }

    #[inline]
    pub fn write(&self, offset: usize, value: u32) {
        if self.root.is_link_up() {
            self.host.write(offset, value);
        }
    }

    /// Writes a 64-bit register in halves, the low one first.
    #[inline]
    pub fn write_wide(&self, offset: usize, value: u64) {
        self.write(offset, value as u32);
        self.write(offset + 4, (value >> 32) as u32);
    }
}

/// Gives every memory BAR a PCI address from the start of `free`, and returns that of BAR 0.
fn assign_bars(root: &Root<impl Host>, address: Address, free: &mut Range<u64>) -> Option<Region> {
    let mut first = None;
    let mut offsets = header::BARS.step_by(4);
    while let Some(offset) = offsets.next() {
        root.write(address, offset, !0);
        let bar = root.read(address, offset);
        if bar == 0 || bar & BAR_IS_IO != 0 {
            root.write(address, offset, 0);
            continue;
        }
        let bytes = 1 << (bar & !BAR_FLAGS).trailing_zeros();
        let region = Region::new(free.start.next_multiple_of(bytes), bytes)
            .filter(|it| it.end() <= free.end)?;
        free.start = region.end();
        root.write(address, offset, region.base() as u32);
        if bar & BAR_IS_WIDE != 0 {
            root.write(address, offsets.next()?, 0);
        }
        if offset == header::BARS.start {
            first = Some(region);
        }
    }
    first
}

/// Follows a function's pin to the root. Each bridge rotates it by the number of the device below.
fn route(
    root: &Root<impl Host>,
    tree: &PciHost,
    mut address: Address,
    bridges: &[Address],
) -> Option<Interrupt> {
    let [_, pin, ..] = root.read(address, header::INTERRUPT).to_le_bytes();
    let mut pin = usize::from(pin).checked_sub(1).filter(|it| *it < PINS)?;
    for &bridge in bridges.iter().rev() {
        pin = (pin + usize::from(address.device)) % PINS;
        address = bridge;
    }
    tree.interrupts[usize::from(address.device)][pin]
}
