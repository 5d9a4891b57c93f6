//! A complete virtual machine. This file has its state, its creation and its reset.
//!
//! - `run`: loading a vCPU onto a core, the loop of entries and exits, and unloading it.
//! - `traps`: handling each kind of exit. `mmio`: dispatching an access to its device.
//! - `bus`, [`devices`], `disks`, `nic`, `management`: the virtio devices.
//! - `liveness`: the watchdog and the panic register. `sampling`: what kind of code the guest runs.
//! - `flash`: the banks with the firmware and its variables.
//! - `rtc`: the clock and its alarm. `power_button`: asking the guest to shut down.
//! - `asleep`: suspend to RAM. `contention`: detecting a vCPU that spins on a lock.
//! - [`record`], `platform`: saving and restoring vCPUs and devices, for migrations and checkpoints.
//!
//! **Locks**, first to last: a vCPU's context (held while it is loaded), `power`, `uart`, `watchdog`, `clock` or a
//! virtio device's, `vgic`. The [`Host`](crate::host::Host) calls that kick or wake a vCPU take locks that come last of
//! all, and are never made with `power`, `uart` or `vgic` held. The lock of `flash` ranks with a virtio disk's.

mod asleep;
mod bus;
mod contention;
pub mod devices;
mod disks;
mod flash;
mod liveness;
mod management;
mod mmio;
mod nic;
mod platform;
mod power_button;
pub mod record;
mod rtc;
mod run;
mod sampling;
#[cfg(test)]
pub(crate) mod tests;
mod traps;

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;
use core::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering};

use crate::lock::Mutex;

use crate::addr::Ipa;
use crate::arch::lists::Interface;
use crate::device::flash::Flash;
use crate::device::fw_cfg::FwCfg;
use crate::device::pl011::Pl011;
use crate::device::pl031::Pl031;
use crate::device::watchdog::Watchdog;
use crate::errata::spectre::Mitigations;
use crate::idregs::IdRegisters;
use crate::machine;
use crate::memory::GuestMemory;
use crate::psci::{Entry, Power};
use crate::vcpu::Vcpu;
use crate::vgic::{ConfigError, Intid, MappedInterrupt, Version, Vgic};

pub use devices::Device;
pub use liveness::WatchdogStatus;
pub use run::Leave;
pub use sampling::CodeSeen;

/// Why a guest stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It turned itself off.
    PowerOff,
    /// It asked for a reboot.
    Reset,
    /// The board's operator, or the board itself, ended it.
    Ended,
    /// It caused an exception that EL2 cannot handle.
    Unexpected {
        /// Which vCPU.
        vcpu: u8,
        /// ESR_EL2.
        esr: u64,
        /// Where.
        pc: u64,
    },
    /// It did not refresh its watchdog.
    Watchdog,
    /// It reported a kernel panic.
    Panic,
    /// A physical system error came while it ran.
    SystemError {
        /// Which vCPU.
        vcpu: u8,
        /// ESR_EL2.
        esr: u64,
    },
    /// The volume with its UEFI variables cannot be read.
    VariablesUnreadable,
}

impl Stop {
    /// Whether a physical machine would reboot after this.
    pub const fn is_reset(self) -> bool {
        matches!(self, Self::Reset | Self::Watchdog | Self::Panic)
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PowerOff => write!(f, "it turned itself off"),
            Self::Reset => write!(f, "it asked for a reset"),
            Self::Ended => write!(f, "it was ended"),
            Self::Watchdog => write!(f, "it did not refresh its watchdog in time"),
            Self::Panic => write!(f, "it told that it panics"),
            Self::VariablesUnreadable => {
                write!(f, "the volume with its UEFI variables cannot be read")
            }
            Self::Unexpected { vcpu, esr, pc } => {
                write!(
                    f,
                    "vCPU {vcpu} took an exception of unknown class {:#x} (ESR {esr:#x}) at {pc:#x}",
                    esr >> 26
                )
            }
            Self::SystemError { vcpu, esr } => write!(
                f,
                "a system error (ESR {esr:#x}) came while vCPU {vcpu} ran"
            ),
        }
    }
}

/// The properties of the board's cores that a guest depends on.
#[derive(Clone, Copy, Debug)]
pub struct Hardware {
    /// The list registers, which also decide the kind of interrupt controller that the guest has.
    pub interface: Interface,
    /// How many list registers there are.
    pub list_registers: usize,
    /// The physical virtual timer interrupt.
    pub virtual_timer: u32,
    /// The state of each Spectre mitigation.
    pub spectre: Mitigations,
}

impl Hardware {
    /// The interrupt of guests that stands for a physical one: the virtual timer's.
    pub fn mapped_interrupt(&self) -> MappedInterrupt {
        MappedInterrupt {
            virtual_intid: VIRTUAL_TIMER,
            physical_intid: self.virtual_timer,
        }
    }

    /// The interrupt controller that guests see.
    pub fn gic_version(&self) -> Version {
        match self.interface {
            Interface::V2 { .. } => Version::V2,
            Interface::V3 => Version::V3,
        }
    }
}

/// The virtual timer's interrupt in a guest: PPI 27, as on QEMU's `virt`.
const VIRTUAL_TIMER: Intid = Intid::new(27).expect("a PPI");
/// The physical timer's: PPI 30.
const PHYSICAL_TIMER: Intid = Intid::new(30).expect("a PPI");

/// Cores of a board, at most.
pub const MAX_CORES: usize = 8;

/// A virtual machine.
pub struct Guest {
    /// The number of its slot on the board.
    pub id: usize,
    /// Its name.
    pub name: String,
    /// Its RAM.
    pub memory: GuestMemory,
    vcpus: Box<[Vcpu]>,
    hardware: Hardware,
    /// The version of the guest machine that it was started with.
    machine: AtomicU16,
    profile: machine::Profile,
    /// A bit for each PCI device number that its devices skip.
    vacant_pci: u16,
    /// What a guest machine of version 2 shows of the processor, and one of version 3.
    id_registers: Box<[IdRegisters; 2]>,
    /// VTTBR_EL2: the VMID and the root of its stage 2.
    vttbr: u64,
    /// What its virtual counter lags behind the physical one.
    counter_offset: AtomicU64,
    power: Mutex<Power>,
    vgic: Mutex<Vgic>,
    uart: Mutex<Pl011>,
    watchdog: Mutex<Watchdog>,
    clock: Mutex<Pl031>,
    fw_cfg: Mutex<FwCfg>,
    /// The device in each virtio slot.
    devices: Box<[Device]>,
    /// The variable bank of a guest with firmware.
    flash: Option<Box<Mutex<Flash>>>,
    /// The slot of the disk behind the UEFI variables.
    variables_slot: Option<u8>,
    buses: bus::Buses,
    /// A bit for each virtio slot with work that a vCPU must finish before its next entry.
    pending: AtomicU32,
    /// A bit for each virtio slot that waits for space in the queue of the board's disk.
    stalled: AtomicU32,
    /// A bit for each virtio slot whose output waits for the board's serial line.
    console_blocked: AtomicU32,
    /// The vCPU that each core loaded last. Loading a different one flushes that core's TLB.
    last_loaded: [AtomicU8; MAX_CORES],
    /// Devices defer their work. Keeping the vCPUs off the cores is up to the board.
    frozen: AtomicBool,
    stopping: AtomicBool,
    stop: Mutex<Option<Stop>>,
    generation: Mutex<machine::Generation>,
    sampler: sampling::CodeSampler,
}

impl Guest {
    /// A guest of `vcpus` vCPUs, all off. `vmid` is its own among the board's guests, and `root` the root of its stage
    /// 2 translation. `devices` fill the virtio slots from the first on.
    ///
    /// # Errors
    /// Where no interrupt controller can be made for so many vCPUs.
    ///
    /// # Panics
    /// If there are more devices than slots.
    pub fn new(
        id: usize,
        name: &str,
        vcpus: usize,
        memory: GuestMemory,
        hardware: Hardware,
        (vmid, root): (u8, crate::addr::Pa),
        devices: Box<[Device]>,
    ) -> Result<Self, ConfigError> {
        assert!(devices.len() <= usize::from(crate::machine::VIRTIO_SLOTS));
        let version = hardware.gic_version();
        let mapped = hardware.mapped_interrupt();
        Ok(Self {
            id,
            name: name.into(),
            vcpus: (0..vcpus).map(|_| Vcpu::new()).collect(),
            machine: AtomicU16::new(machine::Version::LATEST as u16),
            profile: machine::Profile::default(),
            vacant_pci: 0,
            id_registers: Box::new(
                [machine::Version::V2, machine::Version::V3].map(|it| hardware.identity(it).id),
            ),
            vttbr: u64::from(vmid) << 48 | root.0,
            counter_offset: AtomicU64::new(0),
            power: Mutex::new(Power::new(
                vcpus,
                Entry {
                    pc: memory.base(),
                    context: 0,
                },
                machine::Version::LATEST,
                hardware.spectre,
            )),
            vgic: Mutex::new(Vgic::new(version, vcpus, mapped)?),
            uart: Mutex::new(Pl011::new()),
            watchdog: Mutex::new(Watchdog::new()),
            clock: Mutex::new(Pl031::new()),
            fw_cfg: Mutex::new(FwCfg::default()),
            generation: Mutex::new(machine::Generation::default()),
            buses: bus::Buses::mmio(0..devices.len()),
            devices,
            flash: None,
            variables_slot: None,
            pending: AtomicU32::new(0),
            stalled: AtomicU32::new(0),
            console_blocked: AtomicU32::new(0),
            last_loaded: [const { AtomicU8::new(0) }; MAX_CORES],
            frozen: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            stop: Mutex::new(None),
            sampler: sampling::CodeSampler::default(),
            memory,
            hardware,
        })
    }

    /// Returns everything but the virtio devices ([`reset_devices`](Self::reset_devices)) to its reset state and lets
    /// vCPU 0 begin at `entry` with x0 = `argument`, at virtual time zero. No vCPU is loaded, and the memory holds what
    /// the guest is to find.
    pub fn reset(&self, entry: Ipa, argument: u64) {
        *self.power.lock() = Power::new(
            self.vcpus.len(),
            Entry {
                pc: entry,
                context: argument,
            },
            self.machine(),
            self.hardware.spectre,
        );
        *self.uart.lock() = Pl011::new();
        *self.watchdog.lock() = Watchdog::new();
        *self.clock.lock() = Pl031::new();
        if let Some(mut flash) = self.flash() {
            flash.reset();
        }
        self.vgic.lock().reset();
        self.reset_pci();
        self.counter_offset
            .store(crate::arch::timer::now(), Ordering::Relaxed);
        *self.stop.lock() = None;
        self.stopping.store(false, Ordering::Release);
        crate::arch::maintenance::invalidate_guest(self.vttbr);
    }

    /// The version of the guest machine that it was started with.
    pub fn machine(&self) -> machine::Version {
        let number = self.machine.load(Ordering::Relaxed);
        machine::Version::from_number(number).expect("only versions are stored")
    }

    /// The optional parts of its machine.
    pub fn profile(&self) -> machine::Profile {
        self.profile
    }

    /// Gives a new guest the optional parts of its machine.
    pub fn set_profile(&mut self, profile: machine::Profile) {
        self.profile = profile;
        self.connect_devices();
    }

    /// Whether the guest sees a device in this slot. The disk behind its UEFI variables has a slot, but is on no bus.
    #[inline]
    pub fn is_on_bus(&self, slot: usize) -> bool {
        slot < self.devices.len() && self.variables_slot != Some(slot as u8)
    }

    /// Sets the version of the guest machine, before a boot or a restore.
    pub fn set_machine(&self, version: machine::Version) {
        self.machine.store(version as u16, Ordering::Relaxed);
    }

    /// Its VM generation ID, if its machine has one. The board shows it at [`machine::GENERATION_BASE`].
    pub fn generation(&self) -> Option<machine::Generation> {
        (self.machine() >= machine::Version::V3).then(|| *self.generation.lock())
    }

    /// Sets the VM generation ID, before a boot or a restore.
    pub fn set_generation(&self, id: machine::Generation) {
        *self.generation.lock() = id;
    }

    /// Sets what its firmware will read, before a boot or a restore.
    pub fn set_fw_cfg(&self, device: FwCfg) {
        *self.fw_cfg.lock() = device;
    }

    /// What it sees of the processor.
    pub fn id_registers(&self) -> &IdRegisters {
        self.id_registers_of(self.machine())
    }

    fn id_registers_of(&self, machine: machine::Version) -> &IdRegisters {
        match machine {
            machine::Version::V2 => &self.id_registers[0],
            machine::Version::V3 | machine::Version::V4 => &self.id_registers[1],
        }
    }

    /// The interrupt controller that it sees.
    pub fn gic_version(&self) -> Version {
        self.hardware.gic_version()
    }

    /// The interrupt of its virtual timer, and the board's behind it.
    pub fn mapped_interrupt(&self) -> MappedInterrupt {
        self.hardware.mapped_interrupt()
    }

    /// Its vCPUs.
    pub fn vcpus(&self) -> &[Vcpu] {
        &self.vcpus
    }

    /// Stops the guest: no vCPU enters it again. The first reason is kept. The caller must notify the vCPUs.
    pub fn request_stop(&self, reason: Stop) {
        self.stop.lock().get_or_insert(reason);
        self.stopping.store(true, Ordering::Release);
    }

    /// Makes the devices defer all work, or stop doing so. The caller holds or releases the vCPUs.
    pub fn set_frozen(&self, frozen: bool) {
        self.frozen.store(frozen, Ordering::SeqCst);
    }

    /// Whether it is frozen.
    pub fn is_frozen(&self) -> bool {
        self.frozen.load(Ordering::SeqCst)
    }

    /// VTTBR_EL2 as its vCPUs have it.
    pub fn vttbr(&self) -> u64 {
        self.vttbr
    }

    /// Whether no vCPU may be entered any more.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Why it stops or stopped.
    pub fn stop_reason(&self) -> Option<Stop> {
        *self.stop.lock()
    }

    /// Whether a vCPU was asked to begin and has not yet.
    pub fn is_on_pending(&self, vcpu: usize) -> bool {
        matches!(
            self.power.lock().state(vcpu),
            crate::psci::VcpuPower::OnPending(_)
        )
    }
}
