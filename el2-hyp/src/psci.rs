//! What a guest asks of its firmware: PSCI 1.1 (Arm DEN 0022) and the discovery calls of SMCCC 1.1 (DEN 0028).
//!
//! [`Power`] holds which vCPUs are on and answers calls; it decides nothing about cores. What a call does beyond its
//! answer is its [`Outcome`].

mod record;
#[cfg(test)]
mod tests;

use crate::addr::Ipa;
use crate::errata::spectre::Mitigations;
use crate::machine::Version;

/// vCPUs in a guest, at most.
pub const MAX_VCPUS: usize = crate::vgic::MAX_VCPUS;

/// Error codes of DEN 0022, section 5.2.2.
mod code {
    pub const SUCCESS: u64 = 0;
    pub const NOT_SUPPORTED: u64 = -1i64 as u64;
    pub const INVALID_PARAMETERS: u64 = -2i64 as u64;
    pub const DENIED: u64 = -3i64 as u64;
    pub const ALREADY_ON: u64 = -4i64 as u64;
    pub const ON_PENDING: u64 = -5i64 as u64;
    pub const INVALID_ADDRESS: u64 = -9i64 as u64;
}

mod function {
    pub const SMCCC_VERSION: u32 = 0x8000_0000;
    pub const SMCCC_ARCH_FEATURES: u32 = 0x8000_0001;
    pub const VERSION: u32 = 0x8400_0000;
    pub const CPU_SUSPEND_32: u32 = 0x8400_0001;
    pub const CPU_SUSPEND_64: u32 = 0xc400_0001;
    pub const CPU_OFF: u32 = 0x8400_0002;
    pub const CPU_ON_32: u32 = 0x8400_0003;
    pub const CPU_ON_64: u32 = 0xc400_0003;
    pub const AFFINITY_INFO_32: u32 = 0x8400_0004;
    pub const AFFINITY_INFO_64: u32 = 0xc400_0004;
    pub const MIGRATE_INFO_TYPE: u32 = 0x8400_0006;
    pub const SYSTEM_OFF: u32 = 0x8400_0008;
    pub const SYSTEM_RESET: u32 = 0x8400_0009;
    pub const FEATURES: u32 = 0x8400_000a;
    pub const SYSTEM_SUSPEND_32: u32 = 0x8400_000e;
    pub const SYSTEM_SUSPEND_64: u32 = 0xc400_000e;
}

/// PSCI 1.1.
const PSCI_VERSION: u64 = 1 << 16 | 1;
/// SMCCC 1.1.
const SMCCC_VERSION: u64 = 1 << 16 | 1;
/// Bits of a power state in the original format that must be zero: 31:26 and 23:17.
const POWER_STATE_RESERVED: u32 = 0xfcfe_0000;
/// MIGRATE_INFO_TYPE: no trusted OS that would have to move.
const NO_MIGRATION_REQUIRED: u64 = 2;

/// The answer to a function that is not implemented.
pub(crate) const NOT_SUPPORTED: u64 = code::NOT_SUPPORTED;

/// False if [`Power::call`] answers the function in `x0` with [`NOT_SUPPORTED`] whatever its state, so that the caller
/// need not take its lock.
#[inline(always)]
pub(crate) const fn may_be_implemented(x0: u64) -> bool {
    /// The bits in which PSCI's functions differ: their number, and whether their arguments have 64 bits.
    const PSCI_FUNCTIONS: u32 = 0x1f | 1 << 30;
    let function = x0 as u32;
    function & !PSCI_FUNCTIONS == function::VERSION
        || matches!(
            function,
            function::SMCCC_VERSION | function::SMCCC_ARCH_FEATURES
        )
}

/// Where a vCPU begins: its program counter and x0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The address of the first instruction.
    pub pc: Ipa,
    /// The value of x0.
    pub context: u64,
}

impl Entry {
    /// Whether a vCPU can begin there.
    fn is_sound(&self, in_ram: impl Fn(Ipa) -> bool) -> bool {
        in_ram(self.pc) && self.pc.is_aligned(4)
    }
}

/// The state of one vCPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VcpuPower {
    /// Off.
    Off,
    /// CPU_ON was accepted; it has not yet begun.
    OnPending(Entry),
    /// On.
    On,
    /// The guest sleeps, and this is the vCPU that begins when it wakes. All others are off.
    Asleep(Entry),
}

impl VcpuPower {
    fn is_asleep(&self) -> bool {
        matches!(self, Self::Asleep(_))
    }
}

/// What a vCPU does that comes to a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// It goes on where it was.
    GoOn,
    /// It begins.
    Begin(Entry),
    /// Nothing: its guest sleeps.
    Sleep,
}

/// What a call does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing but this answer in x0.
    Return(u64),
    /// vCPU `target` is to begin; the caller's x0 is zero.
    TurnedOn {
        /// Index of the vCPU.
        target: usize,
    },
    /// The caller waits for an interrupt; its x0 is zero.
    Suspend,
    /// The whole guest sleeps until it is [woken](Power::wake).
    SystemSuspend,
    /// The caller is off.
    TurnedOff,
    /// The whole guest is to stop.
    SystemOff,
    /// The whole guest is to begin anew.
    SystemReset,
}

/// Which vCPUs of a guest are on.
#[derive(Clone, Debug)]
pub struct Power {
    vcpus: heapless::Vec<VcpuPower, MAX_VCPUS>,
    machine: Version,
    spectre: Mitigations,
}

impl Power {
    /// `count` vCPUs of a guest machine of that version, of which the first is about to begin at `entry`, on a board
    /// that stands so to Spectre.
    ///
    /// # Panics
    /// If `count` is zero or more than [`MAX_VCPUS`].
    pub fn new(count: usize, entry: Entry, machine: Version, spectre: Mitigations) -> Self {
        let mut vcpus = heapless::Vec::new();
        vcpus
            .resize(count, VcpuPower::Off)
            .expect("count is at most MAX_VCPUS");
        vcpus[0] = VcpuPower::OnPending(entry);
        Self {
            vcpus,
            machine,
            spectre,
        }
    }

    /// vCPUs in these states, [`MAX_VCPUS`] at most, and the rest as for [`new`](Self::new).
    pub fn from_states(
        states: impl IntoIterator<Item = VcpuPower>,
        machine: Version,
        spectre: Mitigations,
    ) -> Self {
        Self {
            vcpus: states.into_iter().take(MAX_VCPUS).collect(),
            machine,
            spectre,
        }
    }

    /// The state of a vCPU.
    pub fn state(&self, vcpu: usize) -> VcpuPower {
        self.vcpus[vcpu]
    }

    /// What the vCPU does that comes to a core. One that was asked to begin is on from here on.
    pub fn begin(&mut self, vcpu: usize) -> Turn {
        match self.vcpus[vcpu] {
            VcpuPower::On | VcpuPower::Off => Turn::GoOn,
            VcpuPower::OnPending(entry) => {
                self.vcpus[vcpu] = VcpuPower::On;
                Turn::Begin(entry)
            }
            VcpuPower::Asleep(_) => Turn::Sleep,
        }
    }

    /// Whether the guest sleeps.
    pub fn is_asleep(&self) -> bool {
        self.vcpus.iter().any(VcpuPower::is_asleep)
    }

    /// The guest wakes, if it sleeps: which vCPU is to begin.
    pub fn wake(&mut self) -> Option<usize> {
        let at = self.vcpus.iter().position(VcpuPower::is_asleep)?;
        if let VcpuPower::Asleep(entry) = self.vcpus[at] {
            self.vcpus[at] = VcpuPower::OnPending(entry);
        }
        Some(at)
    }

    /// The vCPU that an MPIDR names: affinity 0 is the index, the rest is zero.
    fn target(&self, mpidr: u64) -> Option<usize> {
        usize::try_from(mpidr)
            .ok()
            .filter(|&index| index < self.vcpus.len())
    }

    /// Answers `x[0]`, the function, with `x[1..4]`, its arguments. `in_ram` tells whether an address is the guest's
    /// RAM.
    pub fn call(&mut self, caller: usize, x: [u64; 4], in_ram: impl Fn(Ipa) -> bool) -> Outcome {
        let function = x[0] as u32;
        // The arguments of a 32-bit call are the low halves of the registers (DEN 0028, section 3.1).
        let wide = function & 1 << 30 != 0;
        let argument = |n: usize| if wide { x[n] } else { x[n] & 0xffff_ffff };
        match function {
            function::VERSION => Outcome::Return(PSCI_VERSION),
            function::SMCCC_VERSION => Outcome::Return(SMCCC_VERSION),
            function::SMCCC_ARCH_FEATURES => Outcome::Return(self.arch_feature(x[1] as u32)),
            function::FEATURES => Outcome::Return(feature(x[1] as u32, self.machine)),
            // A power-down may be answered as a standby (DEN 0022, section 5.4.4): nothing is powered here.
            function::CPU_SUSPEND_32 | function::CPU_SUSPEND_64
                if x[1] as u32 & POWER_STATE_RESERVED != 0 =>
            {
                Outcome::Return(code::INVALID_PARAMETERS)
            }
            function::CPU_SUSPEND_32 | function::CPU_SUSPEND_64 => Outcome::Suspend,
            function::CPU_OFF => {
                self.vcpus[caller] = VcpuPower::Off;
                Outcome::TurnedOff
            }
            function::CPU_ON_32 | function::CPU_ON_64 => {
                let entry = Entry {
                    pc: Ipa(argument(2)),
                    context: argument(3),
                };
                self.turn_on(argument(1), entry, in_ram)
            }
            function::AFFINITY_INFO_32 | function::AFFINITY_INFO_64 => {
                Outcome::Return(self.affinity_info(argument(1), argument(2)))
            }
            function::MIGRATE_INFO_TYPE => Outcome::Return(NO_MIGRATION_REQUIRED),
            function::SYSTEM_OFF => Outcome::SystemOff,
            function::SYSTEM_RESET => Outcome::SystemReset,
            function::SYSTEM_SUSPEND_32 | function::SYSTEM_SUSPEND_64
                if can_sleep(self.machine) =>
            {
                let entry = Entry {
                    pc: Ipa(argument(1)),
                    context: argument(2),
                };
                self.fall_asleep(caller, entry, in_ram)
            }
            // SMCCC_ARCH_WORKAROUND_1 and 3, too: they answer nothing, and where they help the exit itself has done
            // their work.
            _ => Outcome::Return(code::NOT_SUPPORTED),
        }
    }

    /// SMCCC_ARCH_FEATURES (DEN 0028, section 7.3).
    // In line: around a call of its own every other call of a guest would save a register more.
    #[inline(always)]
    fn arch_feature(&self, function: u32) -> u64 {
        match function {
            function::SMCCC_VERSION | function::SMCCC_ARCH_FEATURES => code::SUCCESS,
            _ => self
                .spectre
                .answer(function)
                .map_or(code::NOT_SUPPORTED, |answer| i64::from(answer) as u64),
        }
    }

    /// DEN 0022, section 5.20.
    fn fall_asleep(
        &mut self,
        caller: usize,
        entry: Entry,
        in_ram: impl Fn(Ipa) -> bool,
    ) -> Outcome {
        let mut others = (0..self.vcpus.len()).filter(|&vcpu| vcpu != caller);
        if !others.all(|vcpu| self.vcpus[vcpu] == VcpuPower::Off) {
            return Outcome::Return(code::DENIED);
        }
        if !entry.is_sound(in_ram) {
            return Outcome::Return(code::INVALID_ADDRESS);
        }
        self.vcpus[caller] = VcpuPower::Asleep(entry);
        Outcome::SystemSuspend
    }

    fn turn_on(&mut self, mpidr: u64, entry: Entry, in_ram: impl Fn(Ipa) -> bool) -> Outcome {
        let Some(target) = self.target(mpidr) else {
            return Outcome::Return(code::INVALID_PARAMETERS);
        };
        match self.vcpus[target] {
            VcpuPower::On | VcpuPower::Asleep(_) => Outcome::Return(code::ALREADY_ON),
            VcpuPower::OnPending(_) => Outcome::Return(code::ON_PENDING),
            VcpuPower::Off if !entry.is_sound(in_ram) => Outcome::Return(code::INVALID_ADDRESS),
            VcpuPower::Off => {
                self.vcpus[target] = VcpuPower::OnPending(entry);
                Outcome::TurnedOn { target }
            }
        }
    }

    fn affinity_info(&self, mpidr: u64, lowest_level: u64) -> u64 {
        if lowest_level != 0 {
            // Since PSCI 1.0 levels above 0 need not be supported.
            return code::INVALID_PARAMETERS;
        }
        match self.target(mpidr).map(|target| self.vcpus[target]) {
            Some(VcpuPower::On | VcpuPower::Asleep(_)) => 0,
            Some(VcpuPower::Off) => 1,
            Some(VcpuPower::OnPending(_)) => 2,
            None => code::INVALID_PARAMETERS,
        }
    }
}

/// Whether the vCPUs of one guest can be in these states: while it sleeps, all but one are off.
pub fn can_be(states: impl Iterator<Item = VcpuPower> + Clone) -> bool {
    let on = states.clone().filter(|it| *it != VcpuPower::Off).count();
    on <= 1 || !states.clone().any(|it| it.is_asleep())
}

/// Whether a guest machine of that version has SYSTEM_SUSPEND.
fn can_sleep(machine: Version) -> bool {
    machine >= Version::V3
}

/// PSCI_FEATURES: for CPU_SUSPEND the original state format, no OS-initiated mode.
fn feature(function: u32, machine: Version) -> u64 {
    match function {
        function::SYSTEM_SUSPEND_32 | function::SYSTEM_SUSPEND_64 if can_sleep(machine) => {
            code::SUCCESS
        }
        function::SMCCC_VERSION
        | function::VERSION
        | function::CPU_SUSPEND_32
        | function::CPU_SUSPEND_64
        | function::CPU_OFF
        | function::CPU_ON_32
        | function::CPU_ON_64
        | function::AFFINITY_INFO_32
        | function::AFFINITY_INFO_64
        | function::MIGRATE_INFO_TYPE
        | function::SYSTEM_OFF
        | function::SYSTEM_RESET
        | function::FEATURES => code::SUCCESS,
        _ => code::NOT_SUPPORTED,
    }
}
