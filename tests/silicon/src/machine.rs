//! What the checker can ask of the emulated board.

/// The number of a physical core.
pub type Core = usize;
/// The most cores that a board may have.
pub const MAX_CORES: usize = 8;

/// Bits 47:12 of a translation table descriptor: its output address.
pub const OUTPUT_ADDRESS: u64 = 0x0000_ffff_ffff_f000;

/// A register of the core that is executing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Register {
    /// A general register; 31 reads as zero.
    X(u8),
    /// PSTATE.
    Pstate,
    /// SPSR_EL2.
    SavedPstate,
    /// SCTLR_EL1.
    GuestControl,
    /// TCR_EL1.
    GuestTranslationControl,
    /// TTBR0_EL1.
    GuestLowTable,
    /// TTBR1_EL1.
    GuestHighTable,
    /// VTTBR_EL2.
    Stage2Table,
}

/// The exception level of an AArch64 PSTATE; AArch32 exists only at EL0.
pub const fn exception_level(pstate: u64) -> u64 {
    const AARCH32: u64 = 1 << 4;
    if pstate & AARCH32 != 0 {
        0
    } else {
        pstate >> 2 & 3
    }
}

/// The emulated board, as the executing core sees it.
pub trait Machine {
    /// Reads a register.
    fn register(&self, register: Register) -> u64;

    /// Reads RAM at a physical address.
    fn read(&self, address: u64, bytes: &mut [u8]);

    /// Reads a little-endian word of RAM.
    fn word(&self, address: u64) -> u64 {
        let mut bytes = [0; 8];
        self.read(address, &mut bytes);
        u64::from_le_bytes(bytes)
    }
}

/// The board as it will be after a `DC ZVA`, as far as that line goes. QEMU reports the instruction before it runs.
pub struct Zeroed<'a, M>(pub &'a M);

impl<M: Machine> Machine for Zeroed<'_, M> {
    fn register(&self, register: Register) -> u64 {
        self.0.register(register)
    }

    fn read(&self, _: u64, bytes: &mut [u8]) {
        bytes.fill(0);
    }
}

/// A board whose registers and aligned words are zero until a test sets them.
#[cfg(test)]
#[derive(Default)]
pub struct FakeMachine {
    /// Its registers.
    pub registers: std::collections::BTreeMap<Register, u64>,
    /// Its memory.
    pub words: std::collections::BTreeMap<u64, u64>,
}

#[cfg(test)]
impl Machine for FakeMachine {
    fn register(&self, register: Register) -> u64 {
        self.registers.get(&register).copied().unwrap_or(0)
    }

    fn read(&self, address: u64, bytes: &mut [u8]) {
        for (byte, at) in bytes.iter_mut().zip(address..) {
            let word = self.words.get(&(at & !7)).copied().unwrap_or(0);
            *byte = word.to_le_bytes()[at as usize % 8];
        }
    }
}
