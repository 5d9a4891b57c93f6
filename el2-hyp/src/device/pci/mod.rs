//! A PCI bus behind ECAM, with a host bridge and one function for each virtio device (docs/internals/virtio.md).
//!
//! This file routes an address to a function. `numbering` assigns device numbers, `config` is the configuration space,
//! and [`transport::pci`](crate::device::virtio::transport::pci) has the registers in the BAR.
//!
//! A function's lock comes before its device's. Accesses to a BAR do not take it.

mod config;
mod numbering;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, Ordering};

use crate::addr::Ipa;
use crate::device::virtio::signals::Signals;
use crate::device::virtio::transport::pci::{self as bar, Busy, Registers};
use crate::lock::Mutex;
use crate::machine;
use crate::record::codec::{Decoder, Encoder, Malformed};
use crate::vgic::Width;
use config::{BAR_BYTES, CONFIG_BYTES, Config};
pub use numbering::{BusDevice, Role, number_devices};

/// The part of ECAM for one device's eight functions.
const ECAM_DEVICE_BYTES: u64 = 1 << 15;
const HOST_BRIDGE_NUMBER: u8 = 0;
/// Stands for a BAR that is turned off. It is outside the memory window.
const NOT_DECODED: u32 = 0;

/// An address that belongs to the bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// This address in the memory window.
    Memory(u32),
    /// This offset in ECAM.
    Config(u32),
    /// An I/O port. No device has one.
    Port,
}

impl Address {
    /// Classifies a guest-physical address.
    #[inline(always)]
    pub fn of(ipa: Ipa) -> Option<Self> {
        let is_within = |base: u64, bytes: u64| (base..base + bytes).contains(&ipa.0);
        if is_within(machine::PCI_MEMORY_BASE, machine::PCI_MEMORY_BYTES) {
            Some(Self::Memory(ipa.0 as u32))
        } else if is_within(machine::PCI_ECAM_BASE, machine::PCI_ECAM_BYTES) {
            Some(Self::Config((ipa.0 - machine::PCI_ECAM_BASE) as u32))
        } else {
            is_within(machine::PCI_IO_BASE, machine::PCI_IO_BYTES).then_some(Self::Port)
        }
    }
}

/// A valid access to the configuration space of some device's function 0.
struct ConfigAccess {
    number: u8,
    /// The offset of the 32-bit register.
    register: u64,
    /// The first bit of it that is accessed.
    shift: u64,
}

impl ConfigAccess {
    fn new(ecam_offset: u32, width: Width) -> Option<Self> {
        let at = u64::from(ecam_offset) % ECAM_DEVICE_BYTES;
        (at < CONFIG_BYTES && at % 4 + width.bytes() <= 4).then_some(Self {
            number: (u64::from(ecam_offset) / ECAM_DEVICE_BYTES) as u8,
            register: at & !3,
            shift: at % 4 * 8,
        })
    }
}

struct Function {
    device: BusDevice,
    config: Mutex<Config>,
    /// A copy of the BAR's address, or [`NOT_DECODED`], that can be read without the lock.
    decoded: AtomicU32,
}

impl Function {
    fn update<R>(&self, change: impl FnOnce(&mut Config) -> R) -> R {
        let mut config = self.config.lock();
        let result = change(&mut config);
        self.decoded.store(
            config.decoded_address().unwrap_or(NOT_DECODED),
            Ordering::Relaxed,
        );
        result
    }
}

/// One guest's bus.
pub struct Bus {
    /// In the order of their slots.
    functions: Box<[Function]>,
}

impl Bus {
    /// Creates a bus in its reset state.
    pub fn new(devices: impl Iterator<Item = BusDevice>) -> Self {
        let functions = devices.map(|device| Function {
            device,
            config: Mutex::new(Config::new(device)),
            decoded: AtomicU32::new(NOT_DECODED),
        });
        Self {
            functions: functions.collect(),
        }
    }

    /// Resets the configuration spaces. The caller unmasks the devices' interrupts.
    pub fn reset(&self) {
        for function in &self.functions {
            function.update(|config| *config = Config::new(function.device));
        }
    }

    /// Emulates a load; it reads all ones where nothing answers. `device_in` returns the device in a slot.
    #[inline]
    pub fn read<D: Registers>(
        &self,
        address: Address,
        width: Width,
        device_in: impl FnOnce(u8) -> D,
    ) -> u64 {
        let value = match address {
            Address::Memory(at) => self
                .slot_at(at)
                .map(|slot| bar::read(&device_in(slot), u64::from(at) % BAR_BYTES, width)),
            Address::Config(at) => ConfigAccess::new(at, width).and_then(|access| {
                let word = if access.number == HOST_BRIDGE_NUMBER {
                    config::read_host_bridge(access.register)
                } else {
                    let Function { device, config, .. } = self.function(access.number)?;
                    config
                        .lock()
                        .read(&device_in(device.slot), device.role, access.register)
                };
                Some(u64::from(word) >> access.shift)
            }),
            Address::Port => None,
        };
        value.unwrap_or(u64::MAX) & width.mask()
    }

    /// Emulates a store; it is ignored where nothing answers. `device_in` returns the device in a slot.
    ///
    /// # Errors
    /// [`Busy`].
    #[inline(always)]
    pub fn write<D: Registers>(
        &self,
        address: Address,
        width: Width,
        value: u64,
        device_in: impl FnOnce(u8) -> D,
    ) -> Result<(), Busy> {
        match address {
            Address::Memory(at) => match self.slot_at(at) {
                Some(slot) => bar::write(&device_in(slot), u64::from(at) % BAR_BYTES, width, value),
                None => Ok(()),
            },
            Address::Config(at) => self.write_config(at, width, value, device_in),
            Address::Port => Ok(()),
        }
    }

    #[cold]
    #[inline(never)]
    fn write_config<D: Registers>(
        &self,
        at: u32,
        width: Width,
        value: u64,
        device_in: impl FnOnce(u8) -> D,
    ) -> Result<(), Busy> {
        if let Some(access) = ConfigAccess::new(at, width)
            && let Some(function) = self.function(access.number)
        {
            let device = device_in(function.device.slot);
            let [value, mask] = [value, width.mask()].map(|bits| (bits << access.shift) as u32);
            function.update(|config| config.write(&device, access.register, value, mask))?;
        }
        Ok(())
    }

    /// The slot whose BAR contains `address`. If BARs overlap, the first slot wins.
    #[inline(always)]
    fn slot_at(&self, address: u32) -> Option<u8> {
        let base = address - address % BAR_BYTES as u32;
        let is_there = |function: &&Function| function.decoded.load(Ordering::Relaxed) == base;
        self.functions
            .iter()
            .find(is_there)
            .map(|function| function.device.slot)
    }

    fn function(&self, number: u8) -> Option<&Function> {
        self.functions
            .iter()
            .find(|function| function.device.pci_number == number)
    }

    /// The state for a record.
    pub fn state(&self) -> BusState {
        BusState {
            functions: self
                .functions
                .iter()
                .map(|function| *function.config.lock())
                .collect(),
        }
    }

    /// Whether `state` has as many functions as this bus.
    pub fn fits(&self, state: &BusState) -> bool {
        self.functions.len() == state.functions.len()
    }

    /// Takes over a state that [fits](Self::fits), and masks the interrupts that it disables.
    pub fn adopt<'a>(&self, state: &BusState, signals_in: impl Fn(u8) -> &'a Signals) {
        for (function, received) in self.functions.iter().zip(&state.functions) {
            function.update(|config| *config = *received);
            signals_in(function.device.slot).set_masked(received.is_masked());
        }
    }
}

/// What a record holds of a bus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BusState {
    /// In the order of their slots.
    functions: heapless::Vec<Config, { machine::VIRTIO_SLOTS as usize }>,
}

impl BusState {
    /// Writes the state.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        to.u8(self.functions.len() as u8);
        self.functions
            .iter()
            .for_each(|config| config.to_record(to));
    }

    /// Reads what [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If no guest can have brought a bus to that state.
    #[inline(never)]
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let mut state = Self::default();
        for _ in 0..from.u8()? {
            let pushed = state.functions.push(Config::from_record(from)?);
            pushed.map_err(|_| Malformed::Value("the number of PCI functions"))?;
        }
        Ok(state)
    }
}
