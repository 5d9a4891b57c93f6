//! A device's registers on PCI, and attacks on its configuration space and its BAR.

use guest::mmio;
use guest::rng::Rng;
use guest::virtio::pci::{self, BAR0, COMMAND, Structure};

use super::World;
use super::device::register;
use super::registers::{MOST, odd, value};

/// From the guest machine's map.
const MEMORY_WINDOW: u64 = 0x1000_0000;
const IO_WINDOW: u64 = 0x3eff_0000;
const ECAM: u64 = 0x3f00_0000;

/// The addresses of a function's parts.
pub struct Function {
    config: usize,
    pub bar: usize,
    common: usize,
    notify: usize,
    isr: usize,
    device: usize,
    window: usize,
}

impl Function {
    /// Enables the function whose configuration space is at `config`.
    pub fn new(config: usize) -> Self {
        pci::enable(config);
        Self {
            config,
            bar: mmio::read32(config + BAR0) as usize,
            common: pci::address_of(config, Structure::Common),
            notify: pci::address_of(config, Structure::Notify),
            isr: pci::address_of(config, Structure::Isr),
            device: pci::address_of(config, Structure::Device),
            window: pci::capability(config, Structure::Window),
        }
    }

    /// The address and size of the field that corresponds to a virtio-mmio register (VIRTIO 1.2, section 4.1.4.3).
    fn field(&self, register: usize) -> (usize, usize) {
        match register {
            register::DEVICE_FEATURES_SEL => (self.common, 4),
            register::DEVICE_FEATURES => (self.common + 0x04, 4),
            register::DRIVER_FEATURES_SEL => (self.common + 0x08, 4),
            register::DRIVER_FEATURES => (self.common + 0x0c, 4),
            register::STATUS => (self.common + 0x14, 1),
            register::QUEUE_SEL => (self.common + 0x16, 2),
            register::QUEUE_NUM => (self.common + 0x18, 2),
            register::QUEUE_READY => (self.common + 0x1c, 2),
            register::QUEUE_NOTIFY => (self.notify, 2),
            register::INTERRUPT_STATUS | register::INTERRUPT_ACK => (self.isr, 1),
            register::CONFIG.. => (self.device + register - register::CONFIG, 4),
            // The three addresses of a queue are 8 bytes apart instead of 16.
            register::QUEUE_DESC.. => (
                self.common + 0x20 + (register - register::QUEUE_DESC) / 16 * 8 + register % 8,
                4,
            ),
            _ => (self.bar + register, 4),
        }
    }

    pub fn read(&self, register: usize) -> u32 {
        match self.field(register) {
            (address, 1) => mmio::read8(address).into(),
            (address, 2) => mmio::read16(address).into(),
            (address, _) => mmio::read32(address),
        }
    }

    pub fn write(&self, register: usize, value: u32) {
        match self.field(register) {
            (address, 1) => mmio::write8(address, value as u8),
            (address, 2) => mmio::write16(address, value as u16),
            (address, _) => mmio::write32(address, value),
        }
    }

    /// Makes a few senseless accesses. They may disable any function, so all need [`restore`](Self::restore) then.
    pub fn attack(&self, rng: &mut Rng, world: &World) {
        for _ in 0..=rng.below(MOST) {
            let value = value(rng, world);
            // The BARs of all functions, and a few pages without one.
            let near = MEMORY_WINDOW as usize + 0x1000 * rng.below(32) as usize;
            match rng.below(6) {
                0 => mmio::write32(
                    self.config + BAR0,
                    rng.pick(&[value, near as u32, ECAM as u32]),
                ),
                1 => mmio::write16(self.config + COMMAND, rng.draw() as u16),
                2 => odd(self.config + rng.below(0x110) as usize, value.into(), rng),
                3 => odd(near + rng.below(0x60) as usize, value.into(), rng),
                4 => {
                    mmio::write8(self.window + 4, rng.one_in(8).into());
                    mmio::write32(
                        self.window + 8,
                        rng.pick(&[value, 0x14, 0x1c, 0x40, 0x50, 0x1fe]),
                    );
                    mmio::write32(self.window + 12, rng.pick(&[value, 1, 2, 4, 8]));
                    odd(self.window + 16, value.into(), rng);
                }
                _ => {
                    let (base, bytes) = rng.pick(&[
                        (ECAM, 1 << 20),
                        (IO_WINDOW, 1 << 16),
                        (MEMORY_WINDOW, 1 << 28),
                    ]);
                    odd((base + (rng.below(bytes) & !3)) as usize, value.into(), rng);
                }
            }
        }
    }

    /// Moves the BAR back, and enables the function.
    pub fn restore(&self) {
        mmio::write32(self.config + BAR0, self.bar as u32);
        pci::enable(self.config);
    }
}
