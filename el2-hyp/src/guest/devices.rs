//! A guest's virtio devices: dispatching register accesses, serving queues and delivering frames.
//!
//! There are no I/O threads. The vCPU that notifies a queue serves it during that exit, [`STEP`] requests at a time.
//! Between steps the core checks whether it is needed elsewhere; the remainder is marked in `pending` and finished
//! before the next entry. So a guest that floods a device pays with its own CPU time.
//!
//! **Locks**, first to last: a disk or a NIC's transmit half; another guest's receive half; the board's disk or NIC;
//! this guest's `vgic`. A NIC's registers have a separate lock.

use alloc::boxed::Box;
use core::sync::atomic::Ordering;

use crate::device::pl011::Sink;
use crate::device::virtio::Served;
use crate::device::virtio::agent_port::AgentPort;
use crate::device::virtio::block::{self, Block};
use crate::device::virtio::console::{self, Console};
use crate::device::virtio::entropy::{self, Entropy, Generator};
use crate::device::virtio::net::{self, Delivered, Progress, Sent};
use crate::device::virtio::power_key::PowerKey;
use crate::device::virtio::signals::Signals;
use crate::device::virtio::transport::{self, Written};
use crate::exit::Width;
use crate::frame::wake::{self, Addresses};
use crate::frame::{self, Frame, Mac};
use crate::guest::Guest;
use crate::host::{Host, Network};
use crate::lock::Mutex;
use crate::machine;
use crate::switch::{Delivery, Forwarded, Loss, PortId};
use crate::vgic::{Intid, VcpuId, VcpuMask};

pub use crate::guest::nic::Nic;

/// How many requests or frames are served before the core checks for other work.
pub const STEP: u32 = 64;

/// The device in a virtio slot.
pub enum Device {
    /// A disk.
    Block(Signals, Box<Mutex<Block<'static>>>),
    /// A network card.
    Network(Box<Nic>),
    /// A console besides the PL011, on the same line of the board.
    Console(Signals, Box<Mutex<Console>>),
    /// A source of random bytes.
    Entropy(Signals, Box<Mutex<(Entropy, Generator)>>),
    /// The port of `qemu-guest-agent`. Only the power key may follow it.
    AgentPort(Signals, Box<Mutex<AgentPort>>),
    /// The power button of a guest without ACPI, in the last slot.
    PowerKey(Signals, Box<Mutex<PowerKey>>),
}

impl Device {
    /// A disk.
    pub fn block(block: Block<'static>) -> Self {
        Self::Block(Signals::new(), Box::new(Mutex::new(block)))
    }

    /// A network card with the address `mac`, behind a port of the switch, that offers these of the features that are
    /// [known](net::feature::KNOWN).
    pub fn network(mac: Mac, port: PortId, features: u64) -> Self {
        Self::Network(Box::new(Nic {
            mac,
            port,
            features,
            signals: Signals::new(),
            control: Mutex::new(net::Control::offering(mac, features)),
            transmit: Mutex::new(net::Transmit::new()),
            receive: Mutex::new(net::Receive::new()),
            addresses: Mutex::new(Addresses::new()),
        }))
    }

    /// A console.
    pub fn console() -> Self {
        Self::Console(Signals::new(), Box::new(Mutex::new(Console::new())))
    }

    /// The guest agent's port.
    #[inline(never)]
    pub fn agent_port() -> Self {
        Self::AgentPort(Signals::new(), Box::new(Mutex::new(AgentPort::default())))
    }

    /// A power key.
    pub fn power_key() -> Self {
        Self::PowerKey(Signals::new(), Box::new(Mutex::new(PowerKey::default())))
    }

    /// A source of the random bytes that `generator` makes.
    pub fn entropy(generator: Generator) -> Self {
        Self::Entropy(
            Signals::new(),
            Box::new(Mutex::new((Entropy::new(), generator))),
        )
    }
}

/// How an access ended.
pub(super) enum Access {
    /// It is done.
    Done,
    /// It is to be made again: the device cannot answer yet.
    Again,
}

impl Guest {
    /// How many virtio slots are occupied, from the first on.
    pub fn slots(&self) -> u8 {
        self.devices_of(self.machine()).len() as u8
    }

    /// The switch port of the device in a slot, if that is a NIC.
    pub fn nic_port(&self, slot: u8) -> Option<PortId> {
        match self.devices.get(usize::from(slot))? {
            Device::Network(nic) => Some(nic.port),
            _ => None,
        }
    }

    /// For each NIC, the IP addresses that the guest has named as its own in ARP and neighbour discovery.
    pub fn learned_addresses(&self) -> impl Iterator<Item = Addresses> {
        self.devices.iter().filter_map(|device| match device {
            Device::Network(nic) => Some(nic.addresses.lock().clone()),
            _ => None,
        })
    }

    /// A read in an occupied slot.
    pub(super) fn slot_read(&self, slot: usize, offset: u64, width: Width) -> u64 {
        match &self.devices[slot] {
            Device::Block(signals, _) if transport::is_interrupt_status(offset, width) => {
                signals.causes().into()
            }
            Device::Block(signals, block) => block.lock().read(offset, width, signals),
            Device::Network(nic) => nic.control.lock().read(offset, width, &nic.signals),
            Device::Console(signals, console) => console.lock().read(offset, width, signals),
            Device::Entropy(signals, entropy) => entropy.lock().0.read(offset, width, signals),
            Device::AgentPort(..) | Device::PowerKey(..) => {
                self.read_management(slot, offset, width)
            }
        }
    }

    /// A write in an occupied slot.
    #[inline(always)]
    pub(super) fn slot_write<H: Host>(
        &self,
        host: &H,
        slot: usize,
        (offset, width, value): (u64, Width, u64),
    ) -> Access {
        match &self.devices[slot] {
            Device::Block(signals, block) => {
                let mut block = block.lock();
                let written = block.write(offset, width, value, signals);
                if written == block::Written::Notified {
                    self.serve_block(host, slot, &mut block, signals);
                }
                let draining = block.is_draining();
                self.update_line(host, slot, signals);
                if written == block::Written::Reset && draining {
                    return Access::Again;
                }
            }
            Device::Network(nic) => {
                if transport::notified(offset, width, value) == Some(net::TRANSMIT) {
                    self.serve_transmit(host, slot, nic);
                } else {
                    self.write_nic(host, nic, (offset, width, value));
                    self.update_line(host, slot, &nic.signals);
                }
            }
            Device::Console(signals, console) => {
                let sink = &mut host.console(self.id);
                let queue = console.lock().write(offset, width, value, signals, sink);
                match queue {
                    Some(queue) => self.serve_console(host, slot, queue),
                    None => self.update_line(host, slot, signals),
                }
            }
            Device::Entropy(signals, entropy) => {
                let queue = entropy.lock().0.write(offset, width, value, signals);
                match queue {
                    Some(queue) => self.serve_entropy(host, slot, queue),
                    None => self.update_line(host, slot, signals),
                }
            }
            Device::AgentPort(signals, _) | Device::PowerKey(signals, _) => {
                match self.write_management(slot, offset, width, value) {
                    true => self.serve_management(host, slot, signals),
                    false => self.update_line(host, slot, signals),
                }
            }
        }
        Access::Done
    }

    /// One step of a console's queue.
    fn serve_console<H: Host>(&self, host: &H, slot: usize, queue: u16) {
        let Device::Console(signals, console) = &self.devices[slot] else {
            return;
        };
        let mut console = console.lock();
        if self.defer_if_frozen(host, slot) {
            return;
        }
        let sink = &mut host.console(self.id);
        let served = console.notify(queue, &self.memory, signals, sink);
        drop(console);
        match served {
            Served::Rest => {}
            Served::More => self.defer(host, slot),
            Served::Full => {
                self.console_blocked.fetch_or(1 << slot, Ordering::AcqRel);
                // The line may have got room before that was to be seen.
                if !sink.is_full() {
                    self.defer(host, slot);
                }
            }
        }
        self.update_line(host, slot, signals);
    }

    /// One step of a source's queue.
    fn serve_entropy<H: Host>(&self, host: &H, slot: usize, queue: u16) {
        let Device::Entropy(signals, entropy) = &self.devices[slot] else {
            return;
        };
        let (device, generator) = &mut *entropy.lock();
        if self.defer_if_frozen(host, slot) {
            return;
        }
        let fill = |bytes: &mut [u8]| generator.fill(bytes);
        if device.notify(queue, &self.memory, signals, fill) != Served::Rest {
            self.defer(host, slot);
        }
        self.update_line(host, slot, signals);
    }

    /// Resumes console output after the board's serial line has drained or switched to another guest.
    pub fn resume_consoles<H: Host>(&self, host: &H) {
        self.follow_uart(host);
        let mut left = self.console_blocked.swap(0, Ordering::AcqRel);
        while left != 0 {
            let slot = left.trailing_zeros() as usize;
            left &= left - 1;
            self.serve_console(host, slot, console::TRANSMIT);
        }
    }

    /// A byte for the guest's virtio console, if it has one whose driver is ready; none otherwise. The byte is handed
    /// back when too many wait: on the UART it would overtake them.
    pub(super) fn receive_virtio<H: Host>(&self, host: &H, byte: u8) -> Option<Result<(), u8>> {
        let found = self
            .devices
            .iter()
            .enumerate()
            .find_map(|(slot, device)| match device {
                Device::Console(_, console) => Some((slot, console)),
                _ => None,
            });
        let (slot, console) = found?;
        let mut locked = console.lock();
        if !locked.takes_input() {
            return None;
        }
        let result = locked.receive(byte);
        drop(locked);
        self.serve_console(host, slot, console::RECEIVE);
        Some(result)
    }

    /// A write to a card's registers that is no notification to send.
    fn write_nic<H: Host>(&self, host: &H, nic: &Nic, (offset, width, value): (u64, Width, u64)) {
        let mut control = nic.control.lock();
        match control.write(&self.memory, offset, width, value, &nic.signals) {
            changed @ Written::Notify(net::CONTROL) => {
                let (mut transmit, mut receive) = (nic.transmit.lock(), nic.receive.lock());
                control.carry_out(changed, &mut transmit, &mut receive, &nic.signals);
            }
            Written::Nothing | Written::Notify(_) | Written::Config { .. } => {}
            changed => {
                let (mut transmit, mut receive) = (nic.transmit.lock(), nic.receive.lock());
                control.carry_out(changed, &mut transmit, &mut receive, &nic.signals);
                drop((transmit, receive));
                host.network().forget(nic.port);
            }
        }
    }

    /// Forwards a step's worth of what a card has to send.
    fn serve_transmit<H: Host>(&self, host: &H, slot: usize, nic: &Nic) {
        let mut transmit = nic.transmit.lock();
        if self.defer_if_frozen(host, slot) {
            return;
        }
        let network = host.network();
        let served = transmit.serve(&self.memory, STEP as usize, |frame| {
            if let Ok(frame) = frame
                && let Some(address) = wake::claimed_address(frame)
            {
                nic.learn_address(address);
            }
            match network.forward(self.id, nic.port, frame) {
                Forwarded::Done => Sent::Done,
                Forwarded::Wait => Sent::Wait,
            }
        });
        let interrupts = served.and_then(|progress| {
            let wanted = transmit.should_interrupt(&self.memory)?;
            Ok((progress, wanted))
        });
        drop(transmit);
        network.finish();
        match interrupts {
            Ok((progress, wanted)) => {
                if wanted {
                    nic.signals.used();
                }
                if progress == Progress::More {
                    self.defer(host, slot);
                }
            }
            Err(error) => nic.fail(error),
        }
        self.update_line(host, slot, &nic.signals);
    }

    /// Resumes a NIC that found the uplink or its checkpoint buffer full.
    pub fn resume_transmit<H: Host>(&self, host: &H, slot: usize) {
        if let Some(Device::Network(nic)) = self.devices.get(slot) {
            self.serve_transmit(host, slot, nic);
        }
    }

    /// If the guest is frozen or stopping, leaves a device's work to the next vCPU that runs, and returns true.
    ///
    /// The caller holds the device's lock, on which [`set_quiesced`](Self::set_quiesced) relies.
    #[inline]
    pub(super) fn defer_if_frozen<H: Host>(&self, host: &H, slot: usize) -> bool {
        if !self.is_frozen() && !self.is_stopping() {
            return false;
        }
        self.pending.fetch_or(1 << slot, Ordering::AcqRel);
        self.notify_vcpus(host, VcpuMask::first(self.vcpus.len()));
        true
    }

    /// Gives a card a frame, which may wake the guest. Its driver hears of it by
    /// [`finish_receive`](Self::finish_receive).
    #[inline]
    pub fn receive_frame<H: Host>(&self, host: &H, slot: usize, frame: &Frame<'_>) -> Delivery {
        let Some(Device::Network(nic)) = self.devices.get(slot) else {
            return Delivery::Lost(Loss::Down);
        };
        let delivered = nic.receive.lock().deliver(&self.memory, frame);
        match delivered {
            Ok(Delivered::Asleep) => self.receive_while_asleep(host, nic, frame),
            delivered => nic.delivery(delivered),
        }
    }

    /// Whether a card has no buffer for a frame now.
    pub fn is_nic_full(&self, slot: usize) -> bool {
        let Some(Device::Network(nic)) = self.devices.get(slot) else {
            return false;
        };
        let is_full = nic.receive.lock().is_full(&self.memory);
        is_full.inspect_err(|error| nic.fail(*error)) == Ok(true)
    }

    /// How many TCP segments of `network` a card takes as one frame now.
    pub fn max_segments(&self, slot: usize, network: frame::Network) -> usize {
        let Some(Device::Network(nic)) = self.devices.get(slot) else {
            return 0;
        };
        let limit = nic.receive.lock().max_segments(&self.memory, network);
        limit.inspect_err(|error| nic.fail(*error)).unwrap_or(0)
    }

    /// A batch of frames for a card is over.
    pub fn finish_receive<H: Host>(&self, host: &H, slot: usize) {
        let Some(Device::Network(nic)) = self.devices.get(slot) else {
            return;
        };
        let wanted = nic.receive.lock().should_interrupt(&self.memory);
        match wanted {
            Ok(true) => nic.signals.used(),
            Ok(false) => {}
            Err(error) => nic.fail(error),
        }
        self.update_line(host, slot, &nic.signals);
    }

    /// Takes one step for each device with deferred work, before an entry. Returns whether work remains.
    #[inline]
    pub(super) fn serve_pending<H: Host>(&self, host: &H) -> bool {
        if self.pending.load(Ordering::Relaxed) == 0 {
            return false;
        }
        self.serve_all_pending(host);
        self.pending.load(Ordering::Relaxed) != 0
    }

    fn serve_all_pending<H: Host>(&self, host: &H) {
        let mut left = self.pending.swap(0, Ordering::AcqRel);
        while left != 0 {
            let slot = left.trailing_zeros() as usize;
            left &= left - 1;
            self.serve_slot(host, slot);
        }
    }

    /// One step of a device's work.
    pub(super) fn serve_slot<H: Host>(&self, host: &H, slot: usize) {
        match &self.devices[slot] {
            Device::Block(signals, block) => {
                let mut block = block.lock();
                self.serve_block(host, slot, &mut block, signals);
                self.update_line(host, slot, signals);
            }
            Device::Network(nic) => self.serve_transmit(host, slot, nic),
            Device::Console(..) => {
                self.serve_console(host, slot, console::RECEIVE);
                self.serve_console(host, slot, console::TRANSMIT);
            }
            Device::Entropy(..) => self.serve_entropy(host, slot, entropy::REQUESTS),
            Device::AgentPort(signals, _) | Device::PowerKey(signals, _) => {
                self.serve_management(host, slot, signals)
            }
        }
    }

    /// Has some vCPU continue a device's work before it next enters the guest.
    pub(super) fn defer<H: Host>(&self, host: &H, slot: usize) {
        self.pending.fetch_or(1 << slot, Ordering::AcqRel);
        self.notify_vcpus(host, VcpuMask::first(self.vcpus.len()));
    }

    /// Resets the NICs of a stopped guest, so that they receive nothing more.
    pub fn stop_nics(&self) {
        for device in &self.devices {
            if let Device::Network(nic) = device {
                nic.restart();
            }
        }
    }

    /// Resets all devices before a boot. No vCPU may be running, and no disk request in flight.
    pub fn reset_devices(&self) {
        self.pending.store(0, Ordering::Relaxed);
        self.stalled.store(0, Ordering::Relaxed);
        self.console_blocked.store(0, Ordering::Relaxed);
        for device in &self.devices {
            match device {
                Device::Block(signals, block) => block.lock().restart(signals),
                Device::Network(nic) => nic.restart(),
                Device::Console(signals, console) => {
                    *console.lock() = Console::new();
                    signals.clear();
                }
                Device::Entropy(signals, entropy) => {
                    entropy.lock().0 = Entropy::new();
                    signals.clear();
                }
                Device::AgentPort(signals, port) => {
                    *port.lock() = AgentPort::default();
                    signals.clear();
                }
                Device::PowerKey(signals, key) => {
                    *key.lock() = PowerKey::default();
                    signals.clear();
                }
            }
        }
    }

    /// Moves a slot's interrupt line, if it changed.
    #[inline]
    pub(super) fn update_line<H: Host>(&self, host: &H, slot: usize, signals: &Signals) {
        if signals.has_line_change() {
            self.move_line(host, slot, signals);
        }
    }

    fn move_line<H: Host>(&self, host: &H, slot: usize, signals: &Signals) {
        let intid = Intid::shared(machine::VIRTIO_SPI + slot as u32);
        let mut vgic = self.vgic.lock();
        let mut to_notify = VcpuMask::EMPTY;
        while let Some(level) = signals.take_line_change() {
            to_notify |= vgic.set_line(intid, VcpuId::ANY, level);
        }
        drop(vgic);
        self.notify_vcpus(host, to_notify);
    }
}
