//! The DSDT: vCPUs and devices. The clock, the flash and fw_cfg belong to the firmware, and are left out.

use alloc::vec::Vec;
use alloc::{format, vec};

use acpi_tables::aml::{
    AddressSpace, AddressSpaceCacheable, Arg, BufferData, CreateDWordField, Device, Equal, If,
    Interrupt, Memory32Fixed, Method, Name, NotEqual, Notify, ONE, Or, Package, PackageBuilder,
    Path, ResourceTemplate, Return, Scope, ZERO,
};
use acpi_tables::madt::Trigger;
use acpi_tables::sdt::Sdt;
use acpi_tables::{Aml, AmlSink};

use super::fixed::{gsi, table};
use crate::device::pci::BusDevice;
use crate::machine;
use crate::tables::Description;

/// The notification for a pressed button, and for a new generation ID.
const STATUS_CHANGE: u32 = 0x80;

/// 33db4d5b-1ff7-401c-9657-7441c03dd766, with which an operating system asks for control of PCI Express features.
const PCI_HOST_BRIDGE_UUID: &[u8] =
    b"\x5b\x4d\xdb\x33\xf7\x1f\x1c\x40\x96\x57\x74\x41\xc0\x3d\xd7\x66";
const UNRECOGNISED_UUID: u32 = 1 << 2;

/// A list of encoded terms. Its methods are not inlined, since each would add its allocations to every caller.
#[derive(Default)]
struct Terms(Vec<u8>);

impl Aml for Terms {
    fn to_aml_bytes(&self, sink: &mut dyn AmlSink) {
        sink.vec(&self.0);
    }
}

impl Terms {
    fn push(&mut self, term: &dyn Aml) {
        term.to_aml_bytes(&mut self.0);
    }

    #[inline(never)]
    fn name(&mut self, name: &str, value: &dyn Aml) {
        self.push(&Name::new(name.into(), value));
    }

    #[inline(never)]
    fn resources(&mut self, resources: &[&dyn Aml]) {
        self.name("_CRS", &ResourceTemplate::new(resources.to_vec()));
    }

    #[inline(never)]
    fn method(&mut self, name: &str, arguments: u8, body: &Self) {
        let is_serialized = true;
        self.push(&Method::new(
            name.into(),
            arguments,
            is_serialized,
            vec![body],
        ));
    }

    #[inline(never)]
    fn when(&mut self, condition: &dyn Aml, action: &dyn Aml) {
        self.push(&If::new(condition, vec![action]));
    }

    /// Adds a device. `unit` distinguishes devices with the same hardware ID.
    #[inline(never)]
    fn device(
        &mut self,
        name: &str,
        hardware_id: &'static str,
        unit: u8,
        describe: &dyn Fn(&mut Self),
    ) {
        let mut body = Self::default();
        body.name("_HID", &hardware_id);
        body.name("_UID", &unit);
        describe(&mut body);
        self.push(&Device::new(name.into(), vec![&body]));
    }
}

pub fn build(guest: &Description<'_>) -> Sdt {
    let mut bus = Terms::default();
    for vcpu in 0..guest.vcpus {
        bus.device(&format!("CPU{vcpu}"), "ACPI0007", vcpu, &|_| {});
    }
    bus.device("COM0", "ARMH0011", 0, &|uart| {
        uart.resources(&[
            &registers(machine::UART_BASE, machine::UART_BYTES),
            &interrupt(machine::UART_SPI, Trigger::Level),
        ]);
    });
    bus.device("PANC", "QEMU0001", 0, &|panic| {
        panic.resources(&[&registers(machine::PANIC_BASE, machine::PANIC_BYTES)]);
    });
    bus.device("VGEN", "HRTH0001", 0, &generation_id);
    bus.device("PWRB", "PNP0C0C", 0, &|_| {});
    bus.device("GED0", "ACPI0013", 0, &generic_events);
    if guest.profile.has_pci {
        bus.device("PCI0", "PNP0A08", 0, &|root| pci_root(root, guest.devices));
    } else {
        for device in guest.devices {
            bus.device(
                &format!("VR{:02}", device.slot),
                "LNRO0005",
                device.slot,
                &|virtio| virtio_mmio(virtio, *device),
            );
        }
    }
    table(*b"DSDT", 2, &[&Scope::raw("\\_SB_".into(), bus.0)])
}

fn registers(base: u64, bytes: u64) -> Memory32Fixed {
    let is_writable = true;
    Memory32Fixed::new(is_writable, base as u32, bytes as u32)
}

fn interrupt(spi: u32, trigger: Trigger) -> Interrupt {
    let (is_consumer, is_active_low, is_shared) = (true, false, false);
    Interrupt::new(
        is_consumer,
        trigger == Trigger::Edge,
        is_active_low,
        is_shared,
        gsi(spi),
    )
}

fn generation_id(device: &mut Terms) {
    device.name("_CID", &"VM_Gen_Counter");
    device.name("_DDN", &"VM_Gen_Counter");
    device.name(
        "ADDR",
        &Package::new(vec![&(machine::GENERATION_BASE as u32), &ZERO]),
    );
}

/// Each event has an edge-triggered interrupt of its own, so the device needs no status register.
fn generic_events(device: &mut Terms) {
    let (mut interrupts, mut handler) = (Terms::default(), Terms::default());
    for &(spi, target) in &[
        (machine::POWER_BUTTON_SPI, "\\_SB_.PWRB"),
        (machine::GENERATION_SPI, "\\_SB_.VGEN"),
    ] {
        interrupts.push(&interrupt(spi, Trigger::Edge));
        handler.when(
            &Equal::new(&Arg(0), &gsi(spi)),
            &Notify::new(&Path::new(target), &STATUS_CHANGE),
        );
    }
    device.resources(&[&interrupts]);
    device.method("_EVT", 1, &handler);
}

fn virtio_mmio(virtio: &mut Terms, device: BusDevice) {
    virtio.name("_CCA", &ONE);
    virtio.resources(&[
        &registers(machine::virtio_base(device.slot), machine::VIRTIO_BYTES),
        &interrupt(device.spi(), Trigger::Edge),
    ]);
}

fn pci_root(root: &mut Terms, devices: &[BusDevice]) {
    const ANY_FUNCTION: u32 = 0xffff;
    const INTA: u32 = 0;
    root.name("_CID", &"PNP0A03");
    root.name("_SEG", &ZERO);
    root.name("_BBN", &ZERO);
    root.name("_CCA", &ONE);
    let first = machine::PCI_MEMORY_BASE as u32;
    let last = first + machine::PCI_MEMORY_BYTES as u32 - 1;
    root.resources(&[
        &AddressSpace::new_bus_number(0_u16, 0),
        &AddressSpace::new_memory(AddressSpaceCacheable::NotCacheable, true, first, last, None),
        &AddressSpace::new_io(
            0,
            machine::PCI_IO_BYTES as u32 - 1,
            Some(machine::PCI_IO_BASE as u32),
        ),
    ]);
    let mut routes = PackageBuilder::new();
    for device in devices {
        let address = u32::from(device.pci_number) << 16 | ANY_FUNCTION;
        routes.add_element(&Package::new(vec![
            &address,
            &INTA,
            &ZERO,
            &gsi(device.spi()),
        ]));
    }
    if !devices.is_empty() {
        root.name("_PRT", &routes);
    }
    root.method("_OSC", 4, &grant_pci_control());
    // Linux reports a firmware bug unless a motherboard device reserves the configuration space.
    root.device("ECAM", "PNP0C02", 0, &|reservation| {
        reservation.resources(&[&registers(machine::PCI_ECAM_BASE, machine::PCI_ECAM_BYTES)]);
    });
}

/// The firmware handles no PCI event, so the operating system gets all the control that it asks for.
fn grant_pci_control() -> Terms {
    let (uuid, capabilities, status) = (Arg(0), Arg(3), Path::new("STAT"));
    let mut body = Terms::default();
    body.push(&CreateDWordField::new(&status, &capabilities, &ZERO));
    body.when(
        &NotEqual::new(&uuid, &BufferData::new(PCI_HOST_BRIDGE_UUID.to_vec())),
        &Or::new(&status, &status, &UNRECOGNISED_UUID),
    );
    body.push(&Return::new(&capabilities));
    body
}
