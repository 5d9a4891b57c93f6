//! Saving a guest's vCPUs and devices to a [record](crate::record), and restoring them from one.
//!
//! **Saving.** RAM and disk overlays are copied while the guest runs (`record::content`). Then it is stopped: no vCPU
//! is loaded, its NICs take no frames ([`Guest::set_quiesced`]), and its disk requests have finished or their
//! completions are [held back](Guest::pause). [`Guest::write_state`] then writes the rest, one section in each call.
//!
//! **Restoring.** The destination creates a guest with the same vCPUs and devices, and fills its RAM and overlays.
//! [`Guest::can_adopt`] checks the received state without changing anything, so that [`Guest::adopt`] cannot fail after
//! the cluster has committed the hand-over. The caller then schedules each vCPU that is powered on.

use core::ops::Range;
use core::sync::atomic::Ordering;

use crate::arch::{config, regs, timer};
use crate::device::virtio::block::record::OtherDisk;
use crate::device::virtio::{DeviceId, net};
use crate::guest::devices::Device;
use crate::guest::{Guest, Hardware, PHYSICAL_TIMER};
use crate::host::Host;
use crate::idregs::IdRegisters;
use crate::machine;
use crate::psci::{Power, VcpuPower};
use crate::record::content::{self, BlockFilter, Written};
use crate::record::header::{Board, Header, Identity};
use crate::record::intake::GuestState;
use crate::record::units::Units;
use crate::record::vcpu::Aarch32;
use crate::record::{Kind, Malformed, NoRoom, Writer, device};
use crate::switch::{PortId, Stations};
use crate::vcpu::Context;
use crate::vgic::{VcpuId, VcpuMask};
use crate::volume::overlay::Overlay;

/// How a received state differs from the guest that was created for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// It has another interrupt controller, other optional parts, or other numbers of vCPUs or bytes.
    Machine,
    /// The device in this slot is another.
    Slot(u8),
}

impl Hardware {
    /// What guests of that version see of the processor.
    pub fn identity(&self, machine: machine::Version) -> Identity {
        let own = regs::id_registers();
        Identity {
            midr: config::midr(),
            ctr: config::ctr(),
            dczid: config::dczid(),
            id: IdRegisters::new(|index| own[index], self.gic_version(), machine),
        }
    }
}

impl Guest {
    /// Whether all its disks are ephemeral. A record does not contain volumes.
    pub fn has_all_in_record(&self) -> bool {
        self.devices.iter().all(|device| match device {
            Device::Block(_, block) => block.lock().extent().is_none(),
            _ => true,
        })
    }

    /// The header of its record.
    pub fn header(&self) -> Header {
        let machine = self.machine();
        Header {
            machine,
            gic: self.gic_version(),
            priority_registers: self.hardware.interface.active_priority_registers() as u8,
            vcpus: self.vcpus.len() as u8,
            ram: self.memory.size(),
            // The architecture has 32 bits for it.
            frequency: timer::frequency() as u32,
            identity: self.hardware.identity(machine),
            slots: self.kinds(),
            profile: self.profile(),
        }
    }

    /// Checks that this guest and this board's cores can continue the guest that `header` describes.
    pub fn can_host(&self, header: &Header) -> Result<(), crate::record::header::Incompatible> {
        header.fits(&Board {
            gic: self.gic_version(),
            priority_registers: self.hardware.interface.active_priority_registers() as u8,
            memory: self.memory.size(),
            frequency: timer::frequency() as u32,
            identity: &self.hardware.identity(header.machine),
        })
    }

    /// How many blocks the disk in a slot has, if that has an ephemeral one.
    pub fn disk_blocks(&self, slot: usize) -> Option<u32> {
        self.with_disk(slot, |overlay| overlay.blocks())
    }

    /// The first ephemeral disk from a slot on that may have changed blocks: its slot, and how many blocks it has.
    pub fn next_changed_disk(&self, from: usize) -> Option<(usize, u32)> {
        (from..self.devices.len()).find_map(|slot| {
            self.with_disk(slot, |it| it.has_changed().then(|| (slot, it.blocks())))?
        })
    }

    /// Starts a copy of a disk: marks as dirty each block in `range` that differs from the disk's image.
    ///
    /// # Panics
    /// If the range goes beyond the disk.
    pub fn change_blocks(&self, slot: usize, range: Range<u32>) {
        self.with_disk(slot, |overlay| overlay.change_all(range));
    }

    /// Writes a section of blocks of the disk in a slot: see [`content::write_blocks`].
    ///
    /// # Errors
    /// If there is no room.
    pub fn write_blocks(
        &self,
        slot: usize,
        blocks: (Range<u32>, BlockFilter),
        (writer, buffer): (&mut Writer, &mut [u8]),
    ) -> Result<(Written, Option<u32>), NoRoom> {
        let write = |overlay: &mut Overlay<'static>| {
            content::write_blocks(writer, buffer, (slot as u8, overlay), blocks, None)
        };
        self.with_disk(slot, write)
            .unwrap_or(Ok((Written::default(), None)))
    }

    /// Puts blocks into the disk in a slot, of a guest that is coming.
    ///
    /// # Errors
    /// If there is no such disk, or [`content::put_blocks`] says so.
    pub fn put_blocks(&self, slot: usize, units: Units<'_>) -> Result<(), Malformed> {
        self.with_disk(slot, |overlay| content::put_blocks(units, overlay))
            .unwrap_or(Err(Malformed::Value("the slot of a disk")))
    }

    pub(crate) fn with_disk<R>(
        &self,
        slot: usize,
        body: impl FnOnce(&mut Overlay<'static>) -> R,
    ) -> Option<R> {
        match self.devices.get(slot)? {
            Device::Block(_, block) => block.lock().overlay_mut().map(body),
            _ => None,
        }
    }

    /// Its devices' kinds, for a header.
    pub fn kinds(&self) -> crate::record::header::Slots {
        self.devices_of(self.machine())
            .iter()
            .map(Device::kind)
            .collect()
    }

    /// How many sections [`write_state`](Self::write_state) writes: the counter, the PL011, the interrupt controller,
    /// the watchdog, then vCPUs and devices, and since guest machine 4 the platform.
    pub fn state_sections(&self) -> usize {
        let has_platform = self.machine() >= machine::Version::V4;
        4 + self.vcpus.len() + usize::from(self.slots()) + usize::from(has_platform)
    }

    /// Writes section `step` of what the guest is besides its memory and disks; the bytes of it. The steps are taken
    /// from zero up to [`state_sections`](Self::state_sections), with the guest stopped all the while. `behind` says
    /// which stations the switch knows behind a port.
    ///
    /// # Errors
    /// If a disk is the board's, or there is no room.
    ///
    /// # Panics
    /// If there is no such step, or a vCPU is loaded.
    pub fn write_state(
        &self,
        step: usize,
        behind: impl Fn(PortId) -> Stations,
        writer: &mut Writer,
        buffer: &mut [u8],
    ) -> Result<usize, NoRoom> {
        let vcpus = self.vcpus.len();
        match step {
            0 => writer.section(buffer, Kind::Time, 0, |to| {
                to.u64(self.virtual_now());
                if self.machine() >= machine::Version::V3 {
                    self.clock.lock().to_record(to);
                    to.bytes(&*self.generation.lock());
                }
            }),
            1 => writer.section(buffer, Kind::Uart, 0, |to| self.uart.lock().to_record(to)),
            2 => writer.section(buffer, Kind::Interrupts, 0, |to| {
                self.vgic.lock().to_record(to)
            }),
            3 => writer.section(buffer, Kind::Watchdog, 0, |to| {
                self.watchdog.lock().to_record(to)
            }),
            step if step < 4 + vcpus => {
                let index = step - 4;
                let power = self.power.lock().state(index);
                let context = self.vcpus[index].context.lock();
                let state = context.state(power, self.aarch32());
                writer.section(buffer, Kind::Vcpu, index as u16, |to| {
                    state.to_record(to, self.machine());
                })
            }
            step if step == 4 + vcpus + self.devices.len() => {
                writer.section(buffer, Kind::Platform, 0, |to| {
                    self.platform_state().to_record(to, self.profile());
                })
            }
            step => self.write_device(step - 4 - vcpus, behind, writer, buffer),
        }
    }

    fn write_device(
        &self,
        slot: usize,
        behind: impl Fn(PortId) -> Stations,
        writer: &mut Writer,
        buffer: &mut [u8],
    ) -> Result<usize, NoRoom> {
        let it = &self.devices[slot];
        writer.section(buffer, Kind::Device, slot as u16, |to| match it {
            Device::Block(signals, block) => {
                device::begin(DeviceId::Block, signals, to);
                block.lock().to_record(to);
            }
            Device::Network(nic) => {
                let (control, transmit, receive) = nic.halves();
                device::begin(DeviceId::Network, nic.signals(), to);
                net::record::to_record(&control.lock(), &transmit.lock(), &receive.lock(), to);
                if self.machine() >= machine::Version::V3 {
                    nic.addresses.lock().to_record(to);
                }
                net::record::stations_to_record(&behind(nic.port()), to);
            }
            Device::Console(signals, console) => {
                device::begin(DeviceId::Console, signals, to);
                console.lock().to_record(to);
            }
            Device::Entropy(signals, entropy) => {
                device::begin(DeviceId::Entropy, signals, to);
                entropy.lock().0.to_record(to);
            }
            Device::AgentPort(signals, port) => {
                device::begin(DeviceId::AgentPort, signals, to);
                port.lock().to_record(to);
            }
            Device::PowerKey(signals, key) => {
                device::begin(DeviceId::Input, signals, to);
                key.lock().to_record(to);
            }
        })
    }

    /// Checks that a received state matches this guest, which has never run.
    pub fn can_adopt(&self, parts: &GuestState) -> Result<(), Mismatch> {
        let header = &parts.header;
        let same = header.gic == self.gic_version()
            && usize::from(header.vcpus) == self.vcpus.len()
            && parts.vcpus.len() == self.vcpus.len()
            && header.profile == self.profile()
            && self.fits_pci(parts)
            && header.ram == self.memory.size()
            && header.identity.id == *self.id_registers_of(header.machine)
            && parts.devices.len() == self.devices_of(header.machine).len();
        if !same {
            return Err(Mismatch::Machine);
        }
        for (slot, (own, its)) in self.devices.iter().zip(&parts.devices).enumerate() {
            let mismatch = Mismatch::Slot(slot as u8);
            let fits = match (own, &its.parts) {
                // No driver can reach the disk behind the variables, and its requests would clash with the flash's.
                (_, device::DeviceKindState::Block(parts))
                    if !self.is_on_bus(slot) && parts.is_active() =>
                {
                    Err(mismatch)
                }
                (Device::Block(_, block), device::DeviceKindState::Block(parts)) => {
                    block.lock().fits(parts).map_err(|OtherDisk| mismatch)
                }
                (Device::Network(nic), device::DeviceKindState::Network(parts)) => {
                    let (control, ..) = nic.halves();
                    let same = control.lock().mac() == parts.control.mac();
                    same.then_some(()).ok_or(mismatch)
                }
                (Device::Console(..), device::DeviceKindState::Console(_))
                | (Device::Entropy(..), device::DeviceKindState::Entropy(_))
                | (Device::AgentPort(..), device::DeviceKindState::AgentPort(_))
                | (Device::PowerKey(..), device::DeviceKindState::PowerKey(_)) => Ok(()),
                _ => Err(mismatch),
            };
            fits?;
        }
        Ok(())
    }

    /// Takes over a received state. The virtual counter never jumps back, and each device checks its queues once. The
    /// caller has cleaned the RAM to the point of coherency, and calls [`announce`](Self::announce) afterwards.
    ///
    /// # Panics
    /// If [`can_adopt`](Self::can_adopt) fails.
    pub fn adopt(&self, mut parts: GuestState) {
        assert!(self.can_adopt(&parts).is_ok(), "another guest");
        self.adopt_pci(&parts);
        parts.settle_lines();
        self.set_machine(parts.header.machine);
        // Its time went on while it was still: from when its count came, by this board's.
        let offset = parts.since.wrapping_sub(parts.time);
        self.counter_offset.store(offset, Ordering::Relaxed);
        let states = parts.vcpus.iter().map(|vcpu| vcpu.power);
        *self.power.lock() =
            Power::from_states(states, parts.header.machine, self.hardware.spectre);
        for (index, (vcpu, state)) in self.vcpus.iter().zip(&parts.vcpus).enumerate() {
            let id = VcpuId::new(index).expect("a vCPU of this guest");
            let line = parts.vgic.line(PHYSICAL_TIMER, id);
            *vcpu.context.lock() = Context::from_state(state, line);
        }
        *self.vgic.lock() = *parts.vgic;
        *self.uart.lock() = *parts.uart;
        *self.watchdog.lock() = parts.watchdog;
        *self.clock.lock() = parts.clock;
        self.set_generation(parts.generation);
        self.adopt_platform(*parts.platform);
        self.restart_watchdog();
        for (own, its) in self.devices.iter().zip(parts.devices) {
            own.adopt(its);
        }
        self.set_nics_asleep(self.is_asleep());
        let all = VcpuMask::first(self.vcpus.len());
        let slots = (1_u64 << self.slots()) - 1;
        self.pending.store(slots as u32, Ordering::Release);
        self.stalled.store(0, Ordering::Relaxed);
        self.console_blocked.store(0, Ordering::Relaxed);
        for vcpu in all {
            self.vcpus[vcpu.index()].request_attention();
        }
        *self.stop.lock() = None;
        self.stopping.store(false, Ordering::Release);
        crate::arch::maintenance::invalidate_guest(self.vttbr);
    }

    /// Stops or restarts all device activity, the reception of frames included. A device that worked between the copy
    /// of the last pages and the copy of its queues would make the two inconsistent.
    ///
    /// The guest must be frozen first. Taking each device's lock then waits for a core that is still serving it, and a
    /// core that comes later finds the guest frozen.
    pub fn set_quiesced(&self, is_quiesced: bool) {
        for device in &self.devices {
            match device {
                Device::Network(nic) => {
                    let (_, transmit, receive) = nic.halves();
                    drop(transmit.lock());
                    receive.lock().set_paused(is_quiesced);
                }
                Device::Block(_, block) => drop(block.lock()),
                Device::Console(_, console) => drop(console.lock()),
                Device::Entropy(_, entropy) => drop(entropy.lock()),
                Device::AgentPort(_, port) => drop(port.lock()),
                Device::PowerKey(_, key) => drop(key.lock()),
            }
        }
    }

    /// Like [`set_quiesced`](Self::set_quiesced), for a checkpoint, which does not wait for the board's disk:
    /// completions are held back until [`unpause`](Self::unpause).
    pub fn pause(&self) {
        self.set_quiesced(true);
        for device in &self.devices {
            if let Device::Block(_, block) = device {
                block.lock().pause();
            }
        }
    }

    /// Ends a [pause](Self::pause).
    pub fn unpause<H: Host>(&self, host: &H) {
        self.set_quiesced(false);
        for (slot, device) in self.devices.iter().enumerate() {
            if let Device::Block(_, block) = device {
                let kept = block.lock().unpause();
                kept.for_each(|done| self.complete(host, slot, [done]));
            }
        }
        self.resume_disks(host);
    }

    /// Asks each NIC's driver to announce the guest, and to check both queues, since an interrupt from just before the
    /// hand-over may have been lost. A suspended guest is left alone.
    pub fn announce<H: Host>(&self, host: &H) {
        if self.is_asleep() {
            return;
        }
        for (slot, device) in self.devices.iter().enumerate() {
            if let Device::Network(nic) = device {
                let (control, ..) = nic.halves();
                let mut control = control.lock();
                control.announce(nic.signals());
                if control.is_running() {
                    nic.signals().used();
                }
                drop(control);
                self.update_line(host, slot, nic.signals());
            }
        }
    }

    /// The power state of a vCPU: which are to be put on cores after [`adopt`](Self::adopt).
    pub fn power(&self, vcpu: usize) -> VcpuPower {
        self.power.lock().state(vcpu)
    }

    /// What a guest knows of 32-bit instructions.
    fn aarch32(&self) -> Aarch32 {
        crate::record::header::aarch32(self.id_registers())
    }
}

impl Device {
    /// What kind of device it is.
    pub(super) fn kind(&self) -> DeviceId {
        match self {
            Self::Block(..) => DeviceId::Block,
            Self::Network(_) => DeviceId::Network,
            Self::Console(..) => DeviceId::Console,
            Self::Entropy(..) => DeviceId::Entropy,
            Self::AgentPort(..) => DeviceId::AgentPort,
            Self::PowerKey(..) => DeviceId::Input,
        }
    }

    /// Becomes a device that has come, of the same kind.
    fn adopt(&self, arrived: device::DeviceState) {
        let signals = match (self, arrived.parts) {
            (Self::Block(signals, block), device::DeviceKindState::Block(parts)) => {
                block.lock().adopt(*parts);
                signals
            }
            (Self::Network(nic), device::DeviceKindState::Network(parts)) => {
                let (control, transmit, receive) = nic.halves();
                *control.lock() = parts.control;
                *transmit.lock() = parts.transmit;
                *receive.lock() = parts.receive;
                *nic.addresses.lock() = parts.addresses;
                nic.signals()
            }
            (Self::Console(signals, console), device::DeviceKindState::Console(its)) => {
                *console.lock() = *its;
                signals
            }
            (Self::Entropy(signals, entropy), device::DeviceKindState::Entropy(its)) => {
                entropy.lock().0 = *its;
                signals
            }
            (Self::AgentPort(signals, port), device::DeviceKindState::AgentPort(its)) => {
                *port.lock() = *its;
                signals
            }
            (Self::PowerKey(signals, key), device::DeviceKindState::PowerKey(its)) => {
                *key.lock() = *its;
                signals
            }
            // `can_adopt` compared the kinds.
            _ => return,
        };
        signals.adopt(&arrived.signals);
    }
}
