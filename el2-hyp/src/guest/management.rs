//! The virtio devices through which the board manages a guest: the agent's port and the power key.
//!
//! They are built before the guest's machine version is known, and fill the last slots. For a guest of machine 2 or 3
//! those slots are empty.

use crate::arch::timer;
use crate::device::virtio::Served;
use crate::device::virtio::signals::Signals;
use crate::device::virtio::transport::read_empty_slot;
use crate::exit::Width;
use crate::guest::{Device, Guest};
use crate::guest_agent::Session;
use crate::host::Host;
use crate::machine::Version;

impl Guest {
    /// The devices that the guest has on a machine of that version.
    pub(super) fn devices_of(&self, machine: Version) -> &[Device] {
        let present = self
            .devices
            .iter()
            .take_while(|it| it.kind().since() <= machine);
        &self.devices[..present.count()]
    }

    /// Presses and releases the power key. Without a driver the press is dropped. Returns false if there is no key.
    pub fn press_power_key<H: Host>(&self, host: &H) -> bool {
        let [others @ .., Device::PowerKey(_, key)] = self.devices_of(self.machine()) else {
            return false;
        };
        if key.lock().press() {
            self.defer(host, others.len());
        }
        true
    }

    /// Whether the guest has a power key, and a driver for it.
    pub(super) fn has_power_key_driver(&self) -> bool {
        matches!(self.devices_of(self.machine()), [.., Device::PowerKey(_, key)] if key.lock().has_driver())
    }

    /// Calls `action` with the agent's session and the time in milliseconds, if the guest has the port. A vCPU sends
    /// the resulting output, so the guest may be paused.
    pub fn with_agent<H: Host>(&self, host: &H, action: &mut dyn FnMut(&mut Session, u64)) {
        for (slot, device) in self.devices.iter().enumerate() {
            if let Device::AgentPort(_, port) = device {
                let mut port = port.lock();
                action(
                    &mut port.session,
                    timer::now() / timer::frequency().div_ceil(1000),
                );
                let has_output = !port.session.output().is_empty();
                drop(port);
                if has_output {
                    self.defer(host, slot);
                }
            }
        }
    }

    #[cold]
    pub(super) fn read_management(&self, slot: usize, offset: u64, width: Width) -> u64 {
        match self.devices_of(self.machine()).get(slot) {
            Some(Device::AgentPort(signals, port)) => port.lock().read(offset, width, signals),
            Some(Device::PowerKey(signals, key)) => key.lock().read(offset, width, signals),
            _ => read_empty_slot(offset),
        }
    }

    /// Returns whether the device is to be served.
    #[cold]
    pub(super) fn write_management(
        &self,
        slot: usize,
        offset: u64,
        width: Width,
        value: u64,
    ) -> bool {
        match self.devices_of(self.machine()).get(slot) {
            Some(Device::AgentPort(signals, port)) => {
                port.lock().write(offset, width, value, signals)
            }
            Some(Device::PowerKey(signals, key)) => key.lock().write(offset, width, value, signals),
            _ => false,
        }
    }

    /// Takes one step of a device's work.
    #[cold]
    pub(super) fn serve_management<H: Host>(&self, host: &H, slot: usize, signals: &Signals) {
        let served = match &self.devices[slot] {
            Device::AgentPort(_, port) => {
                let mut port = port.lock();
                (!self.defer_if_frozen(host, slot)).then(|| port.serve(&self.memory, signals))
            }
            Device::PowerKey(_, key) => {
                let mut key = key.lock();
                (!self.defer_if_frozen(host, slot)).then(|| key.serve(&self.memory, signals))
            }
            _ => None,
        };
        if served == Some(Served::More) {
            self.defer(host, slot);
        }
        self.update_line(host, slot, signals);
    }
}
