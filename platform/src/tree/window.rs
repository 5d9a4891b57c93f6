//! What a device reaches of memory.

use super::Region;

/// The memory that a device reaches, and where it finds it: its bus may count differently from the cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DmaWindow {
    /// The memory, as the cores address it.
    pub memory: Region,
    /// Where its first byte is for the device.
    pub bus: u64,
}

impl DmaWindow {
    /// All of memory, at the cores' own addresses.
    pub(super) const IDENTITY: Self = Self {
        memory: Region {
            base: 0,
            size: u64::MAX,
        },
        bus: 0,
    };

    /// Where a device that counts in 32 bits finds `bytes` from `at` on; `None` if it does not reach all of them.
    pub fn bus(&self, at: u64, bytes: u64) -> Option<u32> {
        let first = self.bus64(at, bytes)?;
        let last = first.checked_add(bytes.saturating_sub(1))?;
        (last <= u32::MAX.into()).then_some(first as u32)
    }

    /// The same for a device that counts in 64 bits.
    #[inline]
    pub fn bus64(&self, at: u64, bytes: u64) -> Option<u64> {
        let inside = at.checked_sub(self.memory.base())?;
        let end = inside.checked_add(bytes)?;
        self.bus.checked_add(end)?;
        (end <= self.memory.size()).then_some(self.bus + inside)
    }

    /// The part of this window that `outer`, a window of the bus that it leads to, passes on.
    pub(super) fn through(self, outer: Self) -> Option<Self> {
        let start = self.memory.base().max(outer.bus);
        let end = self
            .memory
            .end()
            .min(outer.bus.checked_add(outer.memory.size())?);
        let size = end.checked_sub(start).filter(|it| *it > 0)?;
        Some(Self {
            memory: Region::new(outer.memory.base() + (start - outer.bus), size)?,
            bus: self.bus.checked_add(start - self.memory.base())?,
        })
    }
}
