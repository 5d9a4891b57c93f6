//! Connects a guest's virtio devices to the bus that it has: the virtio-mmio slots, or PCI.

use crate::device::pci::{self, Address, BusDevice, BusState, Role};
use crate::device::virtio::signals::Signals;
use crate::device::virtio::transport::pci::{Busy, Registers};
use crate::exit::Width;
use crate::guest::Guest;
use crate::guest::devices::{Access, Device};
use crate::host::Host;
use crate::record::intake::GuestState;

impl Device {
    fn role_and_signals(&self) -> (Role, &Signals) {
        match self {
            Self::Block(signals, _) => (Role::Disk, signals),
            Self::Network(nic) => (Role::Nic, &nic.signals),
            Self::Console(signals, _) => (Role::Console, signals),
            Self::Entropy(signals, _) => (Role::Entropy, signals),
            Self::AgentPort(signals, _) => (Role::AgentPort, signals),
            Self::PowerKey(signals, _) => (Role::PowerKey, signals),
        }
    }
}

/// Where a guest finds its virtio devices.
pub(super) struct Buses {
    /// A bit for each virtio-mmio slot that has a device.
    mmio_slots: u32,
    pci: Option<pci::Bus>,
}

impl Buses {
    /// The devices in `slots` are on virtio-mmio.
    pub fn mmio(slots: impl Iterator<Item = usize>) -> Self {
        Self {
            mmio_slots: slots.fold(0, |mask, slot| mask | 1 << slot),
            pci: None,
        }
    }

    #[inline(always)]
    pub fn has_mmio_device(&self, slot: usize) -> bool {
        self.mmio_slots >> slot & 1 != 0
    }
}

/// The device in a slot, as its PCI function uses it.
struct Slot<'a, H> {
    guest: &'a Guest,
    host: &'a H,
    slot: u8,
}

impl<H: Host> Registers for Slot<'_, H> {
    fn read(&self, offset: u64, width: Width) -> u64 {
        self.guest.slot_read(self.slot.into(), offset, width)
    }

    #[inline(never)]
    fn write(&self, offset: u64, width: Width, value: u64) -> Result<(), Busy> {
        match self
            .guest
            .slot_write(self.host, self.slot.into(), (offset, width, value))
        {
            Access::Done => Ok(()),
            Access::Again => Err(Busy),
        }
    }

    fn set_masked(&self, is_masked: bool) {
        let slot = usize::from(self.slot);
        let (_, signals) = self.guest.devices[slot].role_and_signals();
        signals.set_masked(is_masked);
        self.guest.update_line(self.host, slot, signals);
    }
}

impl Guest {
    /// The virtio devices that the guest can see, in the order of their slots.
    pub fn bus_devices(&self) -> impl Iterator<Item = BusDevice> {
        let role_in = |slot| {
            self.is_on_bus(slot)
                .then(|| self.devices[slot].role_and_signals().0)
        };
        pci::number_devices(self.vacant_pci, (0..self.slots().into()).map(role_in))
    }

    /// Has a new guest's PCI devices skip the numbers whose bits are set in `vacant`.
    pub fn skip_pci_numbers(&mut self, vacant: u16) {
        self.vacant_pci = vacant;
        self.connect_devices();
    }

    /// Puts a new guest's devices on their bus. Call it whenever the profile or the variables' slot has changed.
    #[inline(never)]
    pub(super) fn connect_devices(&mut self) {
        self.buses = if self.profile.has_pci {
            Buses {
                mmio_slots: 0,
                pci: Some(pci::Bus::new(self.bus_devices())),
            }
        } else {
            Buses::mmio((0..self.devices.len()).filter(|&slot| self.is_on_bus(slot)))
        };
    }

    /// A load from the PCI bus; `None` if the guest has none.
    #[inline]
    pub(super) fn pci_read<H: Host>(
        &self,
        host: &H,
        address: Address,
        width: Width,
    ) -> Option<u64> {
        let bus = self.buses.pci.as_ref()?;
        Some(bus.read(address, width, |slot| Slot {
            guest: self,
            host,
            slot,
        }))
    }

    /// A store to the PCI bus; `None` if the guest has none.
    #[inline]
    pub(super) fn pci_write<H: Host>(
        &self,
        host: &H,
        address: Address,
        width: Width,
        value: u64,
    ) -> Option<Access> {
        let bus = self.buses.pci.as_ref()?;
        Some(
            match bus.write(address, width, value, |slot| Slot {
                guest: self,
                host,
                slot,
            }) {
                Ok(()) => Access::Done,
                Err(Busy) => Access::Again,
            },
        )
    }

    /// Resets the PCI bus before a boot.
    pub(super) fn reset_pci(&self) {
        if let Some(bus) = &self.buses.pci {
            bus.reset();
            for (_, signals) in self.devices.iter().map(Device::role_and_signals) {
                signals.set_masked(false);
            }
        }
    }

    /// The state of the PCI bus, which is empty if the guest has none.
    pub(super) fn pci_state(&self) -> BusState {
        self.buses
            .pci
            .as_ref()
            .map(pci::Bus::state)
            .unwrap_or_default()
    }

    /// Whether a received guest with the same profile has the same PCI functions.
    pub(super) fn fits_pci(&self, received: &GuestState) -> bool {
        self.buses
            .pci
            .as_ref()
            .is_none_or(|bus| bus.fits(&received.platform.pci))
    }

    /// Takes over a received guest's PCI bus. This comes before its lines are settled, because it masks some of them.
    pub(super) fn adopt_pci(&self, received: &GuestState) {
        if let Some(bus) = &self.buses.pci {
            bus.adopt(&received.platform.pci, |slot| {
                &received.devices[usize::from(slot)].signals
            });
        }
    }
}
