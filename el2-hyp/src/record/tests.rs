//! Whole records.

use proptest::prelude::*;
use std::format;
use std::string::String;
use std::vec::Vec;

use super::content::{put_pages, write_pages};
use super::header::Header;
use super::header::tests::header;
use super::images::{self, Digest};
use super::intake::{Error, Event, GuestState, MAX_BACKLOG, RecordReader, Taken};
use super::units::Packer;
use super::vcpu::VcpuState;
use super::vcpu::tests::{a_debugging_vcpu, a_vcpu};
use super::{Kind, MAX_SECTION, Malformed, SectionError, Writer, checksum, device};
use crate::addr::Ipa;
use crate::device::pl011::{Pl011, Sink};
use crate::device::pl031::Pl031;
use crate::device::virtio::DeviceId;
use crate::device::virtio::console::Console;
use crate::device::virtio::entropy::Entropy;
use crate::device::virtio::signals::Signals;
use crate::device::virtio::testing::Ram;
use crate::device::watchdog::{Expiry, Frame, Watchdog};
use crate::machine;
use crate::vgic::{Intid, MappedInterrupt, VcpuId, Version, Vgic};

const MAPPED: MappedInterrupt = MappedInterrupt {
    virtual_intid: Intid::VIRTUAL_TIMER,
    physical_intid: 27,
};
const SLOTS: [DeviceId; 2] = [DeviceId::Console, DeviceId::Entropy];
const VCPUS: u8 = 2;
/// A kernel, and no initial RAM disk.
const IMAGES: [Digest; 2] = [[0xab; 32], [0; 32]];

const PLATFORM: [&[u8]; 6] = [
    // The alarm is armed and enabled.
    &[1, 1, 0],
    // fw_cfg has one item, half of which has been read.
    &[6, 0, 8, 0, 8, 0, 0, 0, 4, 0, 81, 69, 77, 85],
    // Two PCI functions.
    &[2, 6, 0, 0, 0, 0, 16, 48, 0, 4, 0, 0, 0, 2, 0, 0, 0],
    &[2, 0, 0, 16, 0, 16, 49, 0, 8, 0, 0, 0, 4, 0, 0, 0],
    // The flash has one of a buffer's two words.
    &[8, 1, 32, 1, 0, 0, 2, 1, 4, 3, 2, 1],
    // Its pages 3 and 4 have to be written.
    &[2, 3, 5, 0],
];

/// What guest the records are of.
fn of(machine: machine::Version) -> Header {
    let has_all = machine >= machine::Version::V4;
    Header {
        machine,
        profile: machine::Profile {
            has_firmware: has_all,
            has_acpi: has_all,
            has_pci: has_all,
        },
        ..header(Version::V3, VCPUS, &SLOTS)
    }
}

fn vcpu(machine: machine::Version, index: u16) -> VcpuState {
    match machine {
        machine::Version::V2 => a_vcpu(u64::from(index) + 1),
        machine::Version::V3 | machine::Version::V4 => a_debugging_vcpu(u64::from(index) + 1),
    }
}

/// The clock of a guest that has set it.
fn clock() -> Pl031 {
    let mut clock = Pl031::new();
    clock.write(4, 0x0102_0304, 0);
    clock.write(8, 0x1112_1314, 9);
    clock
}

/// The sections of a guest, each as bytes.
struct Record {
    machine: machine::Version,
    writer: Writer,
    sections: Vec<Vec<u8>>,
}

impl Record {
    fn new(machine: machine::Version) -> Self {
        Self {
            machine,
            writer: Writer::new(),
            sections: Vec::new(),
        }
    }

    fn add(&mut self, kind: Kind, index: u16, payload: impl FnOnce(&mut super::Encoder<'_>)) {
        let mut buffer = vec![0; MAX_SECTION];
        let length = self
            .writer
            .section(&mut buffer, kind, index, payload)
            .unwrap();
        buffer.truncate(length);
        self.sections.push(buffer);
    }

    fn end(&mut self) {
        let mut buffer = vec![0; 64];
        let length = self.writer.end(&mut buffer).unwrap();
        buffer.truncate(length);
        self.sections.push(buffer);
    }

    fn pages(&mut self, ram: &Ram, pages: impl IntoIterator<Item = u32>, packs: bool) {
        let (mut buffer, mut packer) = (vec![0; MAX_SECTION], Packer::new());
        let mut pages = pages.into_iter();
        loop {
            let packer = packs.then_some(&mut packer);
            let written =
                write_pages(&mut self.writer, &mut buffer, ram, || pages.next(), packer).unwrap();
            if written.bytes == 0 {
                return;
            }
            self.sections.push(buffer[..written.bytes].to_vec());
        }
    }

    /// A part of a guest that has a value everywhere.
    fn part(&mut self, kind: Kind, index: u16) {
        let machine = self.machine;
        match kind {
            Kind::Header => self.add(kind, index, |to| of(machine).to_record(to)),
            Kind::Vcpu => self.add(kind, index, |to| {
                vcpu(machine, index).to_record(to, machine)
            }),
            Kind::Interrupts => {
                let vgic = Vgic::with_distinct_fields(Version::V3, VCPUS.into(), MAPPED);
                self.add(kind, index, |to| vgic.to_record(to));
            }
            Kind::Uart => self.add(kind, index, |to| {
                Pl011::with_distinct_fields().to_record(to)
            }),
            Kind::Watchdog => self.add(kind, index, |to| {
                Watchdog::with_distinct_fields().to_record(to)
            }),
            Kind::Device => self.add(kind, index, |to| {
                let device = SLOTS[usize::from(index) % 2];
                device::begin(device, &Signals::new(), to);
                match device {
                    DeviceId::Console => Console::new().to_record(to),
                    _ => Entropy::new().to_record(to),
                }
            }),
            Kind::Time => self.add(kind, index, |to| {
                to.u64(123_456_789);
                if machine >= machine::Version::V3 {
                    clock().to_record(to);
                    to.bytes(b"generation ID 16");
                }
            }),
            Kind::Images => self.add(kind, index, |to| images::to_record(&IMAGES, to)),
            Kind::Backlog => self.add(kind, index, |to| {
                to.u64(0);
                to.bytes(b"login: ");
            }),
            Kind::Changes | Kind::Connections => self.add(kind, index, |_| {}),
            Kind::Platform => self.add(kind, index, |to| to.bytes(&PLATFORM.concat())),
            // 16 erased pages.
            Kind::Flash => self.add(kind, index, |to| to.bytes(&[64, 0, 0, 0, 0, 16, 0])),
            Kind::End => self.end(),
            Kind::Pages | Kind::Blocks => self.add(kind, index, |to| to.bytes(&[0; 7])),
        }
    }

    fn bytes(&self) -> Vec<u8> {
        self.sections.concat()
    }
}

const WHOLE: [(Kind, u16); 12] = [
    (Kind::Header, 0),
    (Kind::Images, 0),
    (Kind::Time, 0),
    (Kind::Uart, 0),
    (Kind::Watchdog, 0),
    (Kind::Interrupts, 0),
    (Kind::Vcpu, 0),
    (Kind::Vcpu, 1),
    (Kind::Device, 0),
    (Kind::Device, 1),
    (Kind::Backlog, 0),
    (Kind::End, 0),
];

fn record(parts: &[(Kind, u16)]) -> Record {
    record_of(machine::Version::V2, parts)
}

fn record_of(machine: machine::Version, parts: &[(Kind, u16)]) -> Record {
    let mut record = Record::new(machine);
    parts
        .iter()
        .for_each(|(kind, index)| record.part(*kind, *index));
    record
}

/// Takes a record in as it comes over a line, `chunk` bytes at a time. Pages go to `ram`.
fn take(bytes: &[u8], chunk: usize, ram: Option<&Ram>) -> Result<GuestState, Error> {
    let mut intake = RecordReader::new(MAPPED);
    let (mut there, mut at) = (0, 0);
    while there < bytes.len() {
        there = (there + chunk).min(bytes.len());
        while let Taken::Section(length, event) = intake.take(&bytes[at..there])? {
            at += length;
            match event {
                Event::Pages(units) => {
                    if let Some(ram) = ram {
                        put_pages(units, ram)
                            .map_err(|error| Error::Malformed(Kind::Pages, error))?;
                    }
                }
                Event::Backlog(from, said) => assert_eq!((from, said), (0, &b"login: "[..])),
                _ => {}
            }
        }
    }
    intake.finish(77)
}

#[test]
fn a_record_comes_back_and_looks_like_this() {
    comes_back(machine::Version::V2, GOLDEN);
    comes_back(machine::Version::V3, GOLDEN_V3);
}

#[test]
fn machine_4_adds_its_profile_a_platform_section_and_flash() {
    let machine = machine::Version::V4;
    let more = [(Kind::Platform, 0), (Kind::Flash, 0), (Kind::End, 0)];
    let record = record_of(machine, &[&WHOLE[..WHOLE.len() - 1], &more].concat());
    assert_eq!(
        hex(&record),
        include_str!("golden-4.txt"),
        "the format has changed"
    );
    let parts = take(&record.bytes(), 100, None).ok().unwrap();
    assert_eq!(parts.header, of(machine));
    let mut again = Record::new(machine);
    again.add(Kind::Platform, 0, |to| {
        parts.platform.to_record(to, parts.header.profile)
    });
    assert_eq!(
        again.bytes()[super::section::HEAD_BYTES..],
        PLATFORM.concat()
    );
    let without = take(&record_of(machine, &WHOLE).bytes(), 100, None);
    assert_eq!(without.err(), Some(Error::Missing(Kind::Platform)));
}

fn comes_back(machine: machine::Version, golden: &str) {
    let record = record_of(machine, &WHOLE);
    let bytes = record.bytes();
    for chunk in [1, 7, 100, bytes.len()] {
        let parts = take(&bytes, chunk, None).ok().unwrap();
        assert_eq!(parts.header, of(machine));
        assert_eq!((parts.time, parts.since), (123_456_789, 77));
        assert_eq!(*parts.vcpus[0], vcpu(machine, 0));
        assert_eq!(*parts.vcpus[1], vcpu(machine, 1));
        assert_eq!(parts.devices.len(), 2);
        // Written again, it is the same.
        let mut again = Record::new(machine);
        again.add(Kind::Header, 0, |to| parts.header.to_record(to));
        again.add(Kind::Images, 0, |to| images::to_record(&IMAGES, to));
        again.add(Kind::Time, 0, |to| {
            to.u64(parts.time);
            if machine >= machine::Version::V3 {
                parts.clock.to_record(to);
                to.bytes(&parts.generation);
            }
        });
        again.add(Kind::Uart, 0, |to| parts.uart.to_record(to));
        again.add(Kind::Watchdog, 0, |to| parts.watchdog.to_record(to));
        again.add(Kind::Interrupts, 0, |to| parts.vgic.to_record(to));
        for (index, vcpu) in parts.vcpus.iter().enumerate() {
            again.add(Kind::Vcpu, index as u16, |to| vcpu.to_record(to, machine));
        }
        assert!(bytes.starts_with(&again.bytes()));
    }
    assert_eq!(hex(&record), golden, "the format has changed");
}

/// The record above, a section a paragraph. A change of it is a change of the format, and of its version; records of
/// the old one are then to be refused, or read by a reader that is kept for them.
const GOLDEN: &str = include_str!("golden.txt");
/// The same of a guest machine of version 3.
const GOLDEN_V3: &str = include_str!("golden-3.txt");

fn hex(record: &Record) -> String {
    let line =
        |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let section = |section: &Vec<u8>| {
        let lines: Vec<_> = section.chunks(64).map(line).collect();
        lines.join("\n") + "\n"
    };
    record
        .sections
        .iter()
        .map(section)
        .collect::<Vec<_>>()
        .join("\n")
}

/// Once the interrupt controller was written before the lines rose, once before they fell.
#[test]
fn a_line_that_moved_meanwhile_is_as_its_device_has_it() {
    let lines = [
        machine::UART_SPI,
        machine::WATCHDOG_SPI,
        machine::VIRTIO_SPI,
    ]
    .map(Intid::shared);
    for (known, is_up) in [(false, true), (true, false)] {
        let mut it = record(&WHOLE[..3]);
        let mut uart = Pl011::new();
        let mut watchdog = Watchdog::new();
        let signals = Signals::new();
        if is_up {
            raise(&mut uart, &mut watchdog, &signals);
        }
        it.add(Kind::Uart, 0, |to| uart.to_record(to));
        it.add(Kind::Watchdog, 0, |to| watchdog.to_record(to));
        let mut vgic = Vgic::new(Version::V3, VCPUS.into(), MAPPED).unwrap();
        for line in lines {
            let _ = vgic.set_line(line, VcpuId::ANY, known);
        }
        it.add(Kind::Interrupts, 0, |to| vgic.to_record(to));
        it.part(Kind::Vcpu, 0);
        it.part(Kind::Vcpu, 1);
        it.add(Kind::Device, 0, |to| {
            device::begin(SLOTS[0], &signals, to);
            Console::new().to_record(to);
        });
        it.part(Kind::Device, 1);
        it.end();
        let mut parts = take(&it.bytes(), 5000, None).ok().unwrap();
        parts.settle_lines();
        for line in lines {
            assert_eq!(parts.vgic.line(line, VcpuId::ANY), is_up, "{line:?}");
        }
        assert_eq!(parts.uart.take_line_change(), None);
    }
}

/// Has each device raise its line, which its board has told its interrupt controller of.
fn raise(uart: &mut Pl011, watchdog: &mut Watchdog, signals: &Signals) {
    /// UARTIMSC, and the interrupt of a byte that waits.
    const MASK: (u64, u32) = (0x38, 1 << 6);
    /// WCS, and that the watchdog is on.
    const STATUS: (u64, u64) = (0, 1);
    uart.write(MASK.0, MASK.1, &mut Nowhere);
    uart.receive(b'x').unwrap();
    assert_eq!(uart.take_line_change(), Some(true));
    watchdog.write((Frame::Control, STATUS.0), STATUS.1, false, 0);
    assert_eq!(watchdog.expire(1), Expiry::First);
    signals.used();
    assert_eq!(signals.take_line_change(), Some(true));
}

struct Nowhere;

impl Sink for Nowhere {
    fn put(&mut self, _: u8) {}
    fn waiting(&self) -> usize {
        0
    }
}

#[test]
fn what_is_out_of_place_is_refused() {
    let whole = WHOLE.to_vec();
    // Nothing before the header, and no second of anything.
    assert_eq!(
        take(&record(&whole[1..]).bytes(), 100, None).err(),
        Some(Error::Misplaced(Kind::Images))
    );
    for (at, part) in whole.iter().enumerate() {
        let mut twice = whole.clone();
        twice.insert(at, *part);
        assert_eq!(
            take(&record(&twice).bytes(), 5000, None).err(),
            Some(Error::Misplaced(part.0)),
            "{part:?}"
        );
    }
    // Nothing that the guest does not have.
    for part in [
        (Kind::Vcpu, 2),
        (Kind::Device, 2),
        (Kind::Device, 500),
        (Kind::Time, 1),
        (Kind::Uart, 1),
        (Kind::Interrupts, 1),
        (Kind::Images, 1),
        (Kind::Blocks, 0),
        (Kind::Blocks, 9),
        (Kind::Pages, 1),
        (Kind::Flash, 0),
        (Kind::Platform, 0),
        (Kind::Backlog, 1),
    ] {
        let more = [(Kind::Header, 0), part];
        assert_eq!(
            take(&record(&more).bytes(), 5000, None).err(),
            Some(Error::Misplaced(part.0)),
            "{part:?}"
        );
    }
    // A device of another kind than the header says.
    let exchanged = record(&[(Kind::Header, 0), (Kind::Device, 2)]);
    let mut bytes = exchanged.bytes();
    assert_eq!(
        bytes.len(),
        exchanged.sections[0].len() + exchanged.sections[1].len()
    );
    let second = exchanged.sections[0].len();
    bytes[second + 2] = 1;
    let crc = checksum::checksum([&bytes[second..second + 12], &bytes[second + 16..]]);
    bytes[second + 12..second + 16].copy_from_slice(&crc.to_le_bytes());
    assert_eq!(
        take(&bytes, 5000, None).err(),
        Some(Error::Malformed(
            Kind::Device,
            Malformed::Value("the kind of a device")
        ))
    );
}

#[test]
fn what_is_missing_is_refused() {
    for without in 1..WHOLE.len() - 1 {
        let mut parts = WHOLE.to_vec();
        let (kind, _) = parts.remove(without);
        let taken = take(&record(&parts).bytes(), 5000, None);
        if kind == Kind::Backlog {
            assert!(taken.is_ok());
        } else {
            assert_eq!(taken.err(), Some(Error::Missing(kind)));
        }
    }
    let unended = record(&WHOLE[..11]).bytes();
    assert_eq!(
        take(&unended, 5000, None).err(),
        Some(Error::Missing(Kind::End))
    );
}

#[test]
fn a_section_more_or_less_is_found() {
    let whole = record(&WHOLE);
    for lost in 0..WHOLE.len() - 1 {
        let mut sections = whole.sections.clone();
        sections.remove(lost);
        let number = lost as u32 + 1;
        assert_eq!(
            take(&sections.concat(), 5000, None).err(),
            Some(Error::Broken(SectionError::Number(number)))
        );
        let mut sections = whole.sections.clone();
        sections.swap(lost, lost + 1);
        assert_eq!(
            take(&sections.concat(), 5000, None).err(),
            Some(Error::Broken(SectionError::Number(number)))
        );
    }
}

#[test]
fn a_backlog_is_all_or_as_much_as_is_kept() {
    let refused = |from: u64, length: usize| {
        let mut it = record(&WHOLE[..1]);
        it.add(Kind::Backlog, 0, |to| {
            to.u64(from);
            to.bytes(&vec![0; length]);
        });
        take(&it.bytes(), 100_000, None).err()
    };
    let wrong = |what| Some(Error::Malformed(Kind::Backlog, Malformed::Value(what)));
    let length = wrong("the length of a backlog");
    assert_eq!(refused(0, MAX_BACKLOG + 1), length);
    assert_eq!(refused(1, MAX_BACKLOG - 1), length);
    assert_eq!(
        refused(u64::MAX, MAX_BACKLOG),
        wrong("the position of a backlog")
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// Pages in rounds, some of them more than once, arrive as they were last.
    #[test]
    fn memory_arrives(writes in prop::collection::vec((0..1000_u32, any::<u8>(), 1..9000_usize), 1..12), packs: bool, chunk in 1000..100_000_usize) {
        let (from, to) = (Ram::new(2), Ram::new(2));
        // What was there before does not shine through.
        to.write(Ipa(to.base().0 + 5 * 4096), &[9; 5000]).unwrap();
        let mut it = record(&WHOLE[..1]);
        it.pages(&from, 0..1024, packs);
        for (page, byte, length) in writes {
            let at = Ipa(from.base().0 + u64::from(page) * 4096 + 100);
            from.write(at, &vec![byte; length]).unwrap();
            let last = (u64::from(page) * 4096 + 100 + length as u64 - 1) / 4096;
            it.pages(&from, page..=last as u32, packs);
        }
        WHOLE[1..].iter().for_each(|(kind, index)| it.part(*kind, *index));
        prop_assert!(take(&it.bytes(), chunk, Some(&to)).is_ok());
        prop_assert!(to.bytes() == from.bytes());
    }

    #[test]
    fn a_flipped_bit_anywhere_is_refused(at: prop::sample::Index, bit in 0..8_u8) {
        let mut bytes = record(&WHOLE).bytes();
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        prop_assert!(take(&bytes, 5000, None).is_err());
    }
}

#[test]
fn pages_beyond_ram_are_refused() {
    let mut it = record(&WHOLE[..1]);
    // The guest of this header has 1,024 pages.
    it.add(Kind::Pages, 0, |to| {
        to.u32(1023);
        to.u8(0);
        to.u16(2);
    });
    let error = take(&it.bytes(), 5000, None).err();
    assert_eq!(
        error,
        Some(Error::Malformed(
            Kind::Pages,
            Malformed::Value("the number of a unit")
        ))
    );
}
