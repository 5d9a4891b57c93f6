//! Virtio over PCI, driven as firmware and operating systems do. Offsets are the specifications', not the code's.

use std::boxed::Box;
use std::vec::Vec;

use super::generation::parts;
use super::{ENTRY, Scene};
use crate::addr::Ipa;
use crate::device::pci::{BusState, Role, number_devices};
use crate::device::virtio::entropy::Generator;
use crate::device::virtio::testing::Driver;
use crate::exit::Width::{self, Byte, Double, Half, Word};
use crate::guest::Device;
use crate::guest::record::Mismatch;
use crate::machine::{self, PCI_ECAM_BASE, PCI_MEMORY_BASE, Profile, RAM_BASE, Version};
use crate::record::codec::{Decoder, Encoder};
use crate::vgic::{Intid, VcpuId};

/// The configuration spaces of the devices in slots 0 and 1.
const CONSOLE: u64 = PCI_ECAM_BASE + (24 << 15);
const ENTROPY: u64 = PCI_ECAM_BASE + (25 << 15);
const COMMAND: u64 = ENTROPY + 4;
const BAR: u64 = ENTROPY + 0x10;
/// Memory enable and bus master.
const ENABLED: u64 = 6;
const INTX_DISABLE: u64 = 1 << 10;
/// The `cfg_type` of capabilities.
const COMMON: u64 = 1;
const NOTIFY: u64 = 2;
const ISR: u64 = 3;
const DEVICE: u64 = 4;
const WINDOW: u64 = 5;

struct Machine(Scene);

impl Machine {
    fn new(id: usize, has_pci: bool) -> Self {
        let devices = Box::new([Device::console(), Device::entropy(Generator::new([7; 32]))]);
        let mut scene = match id {
            0 => Scene::with(1, devices),
            _ => Scene::beside(id, 1, devices),
        };
        let guest = std::rc::Rc::get_mut(&mut scene.guest).unwrap();
        guest.set_machine(Version::V4);
        guest.set_profile(Profile {
            has_pci,
            ..Profile::default()
        });
        Self(scene)
    }

    fn try_read(&self, at: u64, width: Width) -> Option<u64> {
        self.0
            .guest
            .mmio_read(&*self.0.board, VcpuId::ANY, Ipa(at), width)
            .ok()
    }

    fn read(&self, at: u64, width: Width) -> u64 {
        self.try_read(at, width).unwrap()
    }

    fn write(&self, at: u64, width: Width, value: u64) {
        assert!(
            self.0
                .guest
                .mmio_write(&*self.0.board, VcpuId::ANY, Ipa(at), width, value)
                .is_ok()
        );
    }

    fn capability(&self, function: u64, kind: u64) -> u64 {
        let follow =
            |pointer| Some(function + self.read(pointer, Byte)).filter(|&at| at != function);
        let mut list = std::iter::successors(follow(function + 0x34), |at| follow(at + 1));
        list.find(|&at| self.read(at, Byte) == 9 && self.read(at + 3, Byte) == kind)
            .unwrap()
    }

    /// The address of one of the entropy device's structures.
    fn structure(&self, kind: u64) -> u64 {
        self.read(BAR, Word) + self.read(self.capability(ENTROPY, kind) + 8, Word)
    }

    /// Sets the entropy device up as EDK2 does, which never writes the queue's size, but leaves out DRIVER_OK.
    fn set_up(&self) -> Driver {
        self.write(COMMAND, Half, ENABLED);
        let common = self.structure(COMMON);
        self.write(common + 0x14, Byte, 3);
        self.write(common, Word, 1);
        self.write(common + 0x08, Word, 1);
        self.write(common + 0x0c, Word, self.read(common + 0x04, Word));
        self.write(common + 0x14, Byte, 0xb);
        let driver = Driver::new(Ipa(RAM_BASE), self.read(common + 0x18, Half) as u16, 0);
        for (at, address) in [0x20, 0x28, 0x30]
            .into_iter()
            .zip(driver.layout().addresses())
        {
            self.write(common + at, Word, address.0);
            self.write(common + at + 4, Word, 0);
        }
        self.write(common + 0x1c, Half, 1);
        driver
    }

    fn start(&self) -> Driver {
        let driver = self.set_up();
        self.write(self.structure(COMMON) + 0x14, Byte, 0xf);
        driver
    }

    /// Asks for random bytes, and returns whether they came.
    fn request(&self, driver: &mut Driver) -> bool {
        let memory = &self.0.guest.memory;
        driver
            .add(memory, &[], &[(Ipa(RAM_BASE + 0x1_0000), 16)])
            .unwrap();
        self.write(self.structure(NOTIFY), Half, 0);
        driver.take(memory).is_some()
    }

    fn line(&self) -> bool {
        self.0
            .guest
            .vgic
            .lock()
            .line(Intid::shared(machine::VIRTIO_SPI + 1), VcpuId::ANY)
    }
}

#[test]
fn vacant_numbers_are_skipped_as_long_as_there_are_others() {
    let numbers = |vacant| -> Vec<_> {
        let roles = [Role::Disk, Role::Disk, Role::Nic, Role::Nic].map(Some);
        let devices = number_devices(vacant, roles.into_iter());
        devices.map(|it| it.pci_number).collect()
    };
    assert_eq!(numbers(1 << 8 | 1 << 2), [9, 10, 1, 3]);
    assert_eq!(numbers(u16::MAX), [16, 17, 1, 2]);
}

#[test]
fn numbers_depend_only_on_role_and_position() {
    let numbers = |roles: &[Option<Role>]| -> Vec<_> {
        number_devices(0, roles.iter().copied())
            .map(|it| (it.pci_number, it.spi()))
            .collect()
    };
    let [disk, nic, agent] = [Role::Disk, Role::Nic, Role::AgentPort].map(Some);
    assert_eq!(numbers(&[disk, nic, agent]), [(8, 16), (1, 17), (26, 18)]);
    assert_eq!(
        numbers(&[disk, disk, None, nic, nic, agent]),
        [(8, 16), (9, 17), (1, 19), (2, 20), (26, 21)]
    );
}

#[test]
fn a_scan_finds_the_bridge_and_modern_devices() {
    let machine = Machine::new(0, true);
    let ids = (0..256).map(|function| {
        (
            function,
            machine.read(PCI_ECAM_BASE + (function << 12), Word),
        )
    });
    let found: Vec<_> = ids.filter(|(_, id)| *id != 0xffff_ffff).collect();
    assert_eq!(
        found,
        [
            (0, 0x0008_1b36),
            (24 * 8, 0x1043_1af4),
            (25 * 8, 0x1044_1af4)
        ]
    );
    // Status, revision, subsystem ID and interrupt pin.
    assert_eq!(
        [0x06, 0x08, 0x2e, 0x3d].map(|at| machine.read(ENTROPY + at, Byte)),
        [0x10, 1, 0x40, 1]
    );
    let length = |kind| machine.read(machine.capability(ENTROPY, kind) + 2, Byte);
    assert_eq!(
        [COMMON, NOTIFY, ISR, DEVICE, WINDOW].map(length),
        [16, 20, 16, 16, 20]
    );
    for (at, width) in [
        (ENTROPY + 0x100, Word),
        (ENTROPY, Double),
        (ENTROPY + 3, Half),
        (machine::PCI_IO_BASE, Byte),
    ] {
        assert_eq!(machine.read(at, width), width.mask());
    }
}

#[test]
fn a_guest_has_one_bus_only() {
    let (pci, mmio) = (Machine::new(0, true), Machine::new(1, false));
    let device_id = machine::VIRTIO_BASE + 8;
    assert_eq!(
        (pci.read(device_id, Word), mmio.read(device_id, Word)),
        (0, 3)
    );
    for at in [PCI_ECAM_BASE, PCI_MEMORY_BASE, machine::PCI_IO_BASE] {
        assert_eq!(mmio.try_read(at, Word), None);
    }
    assert_eq!(
        mmio.0.guest.can_adopt(&parts(&pci.0.guest)),
        Err(Mismatch::Machine)
    );
}

#[test]
fn a_bar_is_sized_and_moved_and_answers_only_while_enabled() {
    let machine = Machine::new(0, true);
    let queues_at = |bar: u64| machine.read(bar + 0x12, Half);
    let assigned = machine.read(BAR, Word);
    assert_eq!(queues_at(assigned), 0xffff);
    machine.write(COMMAND, Half, ENABLED);
    assert_eq!(queues_at(assigned), 1);
    let sizes = [0x10, 0x14, 0x24, 0x30].map(|at| {
        machine.write(ENTROPY + at, Word, 0xffff_ffff);
        machine.read(ENTROPY + at, Word)
    });
    assert_eq!(sizes, [0xffff_f000, 0, 0, 0]);
    let moved = machine.read(CONSOLE + 0x10, Word);
    machine.write(BAR, Word, moved);
    assert_eq!((queues_at(assigned), queues_at(moved)), (0xffff, 1));
    machine.write(CONSOLE + 4, Half, ENABLED);
    assert_eq!(queues_at(moved), 2);
}

#[test]
fn the_common_configuration_reads_back_until_a_reset() {
    let machine = Machine::new(0, true);
    machine.write(COMMAND, Half, ENABLED);
    let common = machine.structure(COMMON);
    for (at, width, value, after_reset) in [
        (0x00, Word, 1, 0),
        (0x08, Word, 1, 0),
        (0x0c, Word, 1 << 28, 0),
        (0x16, Half, 5, 0),
        (0x18, Half, 16, 256),
        (0x20, Double, 0x1_4000_0000, 0),
        (0x28, Double, 0x2_4000_1000, 0),
        (0x34, Word, 3, 0),
    ] {
        machine.write(common + at, width, value);
        assert_eq!(machine.read(common + at, width), value, "{at:#x}");
        machine.write(common + 0x14, Byte, 0);
        assert_eq!(machine.read(common + at, width), after_reset, "{at:#x}");
    }
    machine.write(common + 0x1a, Half, 1);
    assert_eq!(machine.read(common + 0x1a, Half), 0xffff);
    machine.write(common + 0x16, Half, 1);
    assert_eq!(machine.read(common + 0x18, Half), 0);
}

#[test]
fn the_interrupt_lasts_until_the_isr_is_read_and_can_be_disabled() {
    let machine = Machine::new(0, true);
    let is_pending = || machine.read(ENTROPY + 6, Half) & 8 != 0;
    assert!(machine.request(&mut machine.start()));
    assert!(machine.line() && is_pending());
    machine.write(COMMAND, Half, ENABLED | INTX_DISABLE);
    assert!(!machine.line() && is_pending());
    machine.write(COMMAND + 1, Byte, 0);
    assert!(machine.line());
    assert_eq!(
        [(); 2].map(|()| machine.read(machine.structure(ISR), Byte)),
        [1, 0]
    );
    assert!(!machine.line() && !is_pending());
}

#[test]
fn a_request_from_before_driver_ok_is_served_then() {
    let machine = Machine::new(0, true);
    let mut driver = machine.set_up();
    assert!(!machine.request(&mut driver));
    machine.write(machine.structure(COMMON) + 0x14, Byte, 0xf);
    assert!(driver.take(&machine.0.guest.memory).is_some());
}

#[test]
fn clearing_bus_master_stops_the_device_but_sizing_a_bar_does_not() {
    let machine = Machine::new(0, true);
    let mut driver = machine.start();
    machine.write(COMMAND, Half, 4);
    machine.write(COMMAND, Half, ENABLED);
    machine.write(ENTROPY + 6, Half, 0xffff);
    assert!(machine.request(&mut driver));
    machine.write(COMMAND, Half, 2);
    assert!(!machine.request(&mut driver) && !machine.line());
}

#[test]
fn the_window_reaches_a_bar_that_is_off() {
    let machine = Machine::new(0, true);
    let window = machine.capability(CONSOLE, WINDOW);
    let emergency_write = machine.read(machine.capability(CONSOLE, DEVICE) + 8, Word) + 8;
    machine.write(window + 8, Word, emergency_write);
    machine.write(window + 12, Word, 4);
    machine.write(window + 16, Word, b'!'.into());
    assert_eq!(*machine.0.board.output.borrow(), b"!");
    machine.write(window + 8, Word, 0x12);
    machine.write(window + 12, Word, 2);
    assert_eq!(machine.read(window + 16, Word), 2);
    machine.write(window + 4, Byte, 1);
    assert_eq!(machine.read(window + 16, Word), 0);
}

#[test]
fn a_moved_bar_and_a_masked_interrupt_travel_and_end_with_a_reboot() {
    let source = Machine::new(0, true);
    let assigned = source.read(BAR, Word);
    source.write(BAR, Word, PCI_MEMORY_BASE);
    assert!(source.request(&mut source.start()));
    source.write(COMMAND, Half, ENABLED | INTX_DISABLE);

    let target = Machine::new(1, true);
    target.0.guest.adopt(parts(&source.0.guest));
    assert_eq!(target.read(PCI_MEMORY_BASE + 0x14, Byte), 0xf);
    assert!(!target.line());
    target.write(COMMAND, Half, ENABLED);
    assert!(target.line());

    source.0.guest.reset_devices();
    source.0.guest.reset(Ipa(ENTRY), 0);
    assert_eq!(
        (source.read(BAR, Word), source.read(COMMAND, Half)),
        (assigned, 0)
    );
    assert_eq!(source.read(PCI_MEMORY_BASE + 0x14, Byte), 0xff);
}

#[test]
fn the_record_has_fixed_bytes_and_refuses_impossible_ones() {
    let machine = Machine::new(0, true);
    machine.write(COMMAND, Half, 0xffff);
    machine.write(ENTROPY + 0x3c, Byte, 49);
    let mut bytes = [0; 33];
    machine
        .0
        .guest
        .pci_state()
        .to_record(&mut Encoder::new(&mut bytes));
    assert_eq!(
        bytes[17..],
        [6, 4, 0, 0x90, 1, 0x10, 49, 0, 0, 0, 0, 0, 0, 0, 0, 0]
    );
    let is_taken = |bytes: &[u8]| BusState::from_record(&mut Decoder::new(bytes)).is_ok();
    assert!(
        is_taken(&bytes)
            && !is_taken(&bytes[..32])
            && !is_taken(&[&[33][..], &bytes[1..].repeat(17)].concat())
    );
    for at in [1, 3] {
        let mut changed = bytes;
        changed[at] |= 1;
        assert!(!is_taken(&changed));
    }
}
