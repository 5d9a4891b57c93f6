//! Any access to ECAM and the PCI windows. Identities never change, each interrupt line follows its function's status
//! and command, every state survives a record, and a driver can still set each device up afterwards.
#![no_main]

use std::cell::{Cell, RefCell};

use el2_hyp::addr::Ipa;
use el2_hyp::device::pci::{Address, Bus, BusState, Role, number_devices};
use el2_hyp::device::virtio::DeviceId;
use el2_hyp::device::virtio::signals::Signals;
use el2_hyp::device::virtio::transport::Transport;
use el2_hyp::device::virtio::transport::pci::{Busy, Registers};
use el2_hyp::machine::{PCI_ECAM_BASE, PCI_MEMORY_BASE};
use el2_hyp::record::codec::{Decoder, Encoder};
use el2_hyp::vgic::Width::{self, Byte, Double, Half, Word};
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;

/// The configuration spaces of the two devices.
const FUNCTIONS: [u64; 2] = [PCI_ECAM_BASE + (1 << 15), PCI_ECAM_BASE + (2 << 15)];

struct Device {
    transport: RefCell<Transport<3>>,
    signals: Signals,
    /// The line as the interrupt controller has it.
    line: Cell<bool>,
}

impl Device {
    fn update_line(&self) {
        while let Some(level) = self.signals.take_line_change() {
            self.line.set(level);
        }
    }
}

impl Registers for &Device {
    fn read(&self, offset: u64, width: Width) -> u64 {
        self.transport
            .borrow()
            .read(offset, width, b"configuration", &self.signals)
    }

    fn write(&self, offset: u64, width: Width, value: u64) -> std::result::Result<(), Busy> {
        assert!(
            offset < 0x200,
            "a device gets only the writes that virtio-mmio can make"
        );
        self.transport
            .borrow_mut()
            .write(offset, width, value, &self.signals);
        self.update_line();
        Ok(())
    }

    fn set_masked(&self, is_masked: bool) {
        self.signals.set_masked(is_masked);
        self.update_line();
    }
}

struct Machine {
    bus: Bus,
    devices: [Device; 2],
}

fn new_bus() -> Bus {
    Bus::new(number_devices(0, [Some(Role::Nic); 2].into_iter()))
}

impl Machine {
    fn read(&self, at: u64, width: Width) -> u64 {
        let read = |address| {
            self.bus
                .read(address, width, |slot| &self.devices[usize::from(slot)])
        };
        Address::of(Ipa(at)).map_or(0, read)
    }

    fn write(&self, at: u64, width: Width, value: u64) {
        if let Some(address) = Address::of(Ipa(at)) {
            self.bus
                .write(address, width, value & width.mask(), |slot| {
                    &self.devices[usize::from(slot)]
                })
                .unwrap();
        }
    }

    /// Replaces the bus by that of a record, if that is valid.
    fn restore(&mut self, record: &[u8]) {
        if let Ok(state) = BusState::from_record(&mut Decoder::new(record))
            && self.bus.fits(&state)
        {
            self.bus = new_bus();
            self.bus
                .adopt(&state, |slot| &self.devices[usize::from(slot)].signals);
            assert_eq!(self.bus.state(), state);
        }
    }

    fn step(&mut self, u: &mut Unstructured<'_>) -> Result<()> {
        let slot = u.choose_index(2)?;
        let at = match u.int_in_range(0..=4)? {
            0 => u.arbitrary::<u32>()?.into(),
            1 => FUNCTIONS[slot] + u.int_in_range(0..=0x107)?,
            2 => FUNCTIONS[slot] + u.choose(&[0x04, 0x10, 0x98, 0x9c, 0xa0])?,
            3 => self.read(FUNCTIONS[slot] + 0x10, Word) + u.int_in_range(0..=0x57)?,
            _ => PCI_MEMORY_BASE + u.int_in_range(0..=0x2fff)?,
        };
        let width = *u.choose(&[Byte, Half, Word, Double])?;
        match u.int_in_range(0..=7)? {
            0 => self.devices[slot].signals.used(),
            1 => self.restore(u.bytes(33)?),
            2 => self.set_up(slot),
            3 => assert_eq!(self.read(at, width) & !width.mask(), 0),
            4 => self.write(at, width, u.arbitrary()?),
            5 => self.write(at, width, 1 << u.int_in_range(0..=31)?),
            _ => self.write(at, width, u.arbitrary::<u8>()?.into()),
        }
        self.check();
        Ok(())
    }

    fn check(&self) {
        for (function, device) in FUNCTIONS.into_iter().zip(&self.devices) {
            device.update_line();
            assert_eq!(self.read(function, Word), 0x1041_1af4);
            let is_pending = self.read(function + 6, Half) & 8 != 0;
            let is_disabled = self.read(function + 4, Half) & 0x400 != 0;
            assert_eq!(is_pending, device.signals.causes() != 0);
            assert_eq!(device.line.get(), is_pending && !is_disabled);
        }
        let (state, mut record) = (self.bus.state(), [0; 33]);
        state.to_record(&mut Encoder::new(&mut record));
        assert_eq!(BusState::from_record(&mut Decoder::new(&record)), Ok(state));
    }

    /// Assigns the BARs, resets a device, and starts it with one queue.
    fn set_up(&self, slot: usize) {
        self.write(FUNCTIONS[1 - slot] + 0x10, Word, PCI_MEMORY_BASE + 0x1000);
        self.write(FUNCTIONS[slot] + 0x10, Word, PCI_MEMORY_BASE);
        self.write(FUNCTIONS[slot] + 4, Half, 6);
        for (at, width, value) in [
            (0x14, Byte, 0),
            (0x08, Word, 1),
            (0x0c, Word, 1),
            (0x1c, Half, 1),
            (0x14, Byte, 0xf),
        ] {
            self.write(PCI_MEMORY_BASE + at, width, value);
        }
        let transport = self.devices[slot].transport.borrow();
        assert!(transport.is_running() && transport.layout(0).is_some());
    }
}

fuzz_target!(|data: &[u8]| {
    let devices = [(); 2].map(|()| Device {
        transport: Transport::new(DeviceId::Network, 0, |_| true).into(),
        signals: Signals::new(),
        line: Cell::new(false),
    });
    let mut machine = Machine {
        bus: new_bus(),
        devices,
    };
    let mut u = Unstructured::new(data);
    while !u.is_empty() && machine.step(&mut u).is_ok() {}
    (0..2).for_each(|slot| machine.set_up(slot));
});
