//! Records with anything in them: an error, or the parts of a guest that are written back to the same bytes.
//!
//! An even first byte: the input is the record. An odd one: a golden record, whose sections the input leaves out,
//! doubles and changes, with their numbers and checksums made right again, so that what is behind those is reached. Its
//! other bits say which: a GICv3 with a console and a source of random bytes, of either guest machine; a GICv2 with a
//! console, a card and a disk in the middle of requests; or that one as a checkpoint.
#![no_main]

use std::cell::RefCell;
use std::sync::LazyLock;

use el2_hyp::device::virtio::DeviceId;
use el2_hyp::device::virtio::block::disk::Limits;
use el2_hyp::device::virtio::block::{self, Block, Serial};
use el2_hyp::device::virtio::testing::Ram;
use el2_hyp::record::device::DeviceKindState;
use el2_hyp::record::intake::{Event, RecordReader, Taken};
use el2_hyp::record::units::{Content, UNIT_BYTES, Units};
use el2_hyp::record::{Decoder, Encoder, Kind, MAX_SECTION, Section, Writer};
use el2_hyp::vgic::{Intid, MappedInterrupt};
use el2_hyp::volume::overlay::{Overlay, OverlayMemory};
use el2_hyp::volume::{Extent, Sector};
use libfuzzer_sys::fuzz_target;

/// A record's sections: kind, index, payload.
type Sections = Vec<(Kind, u16, Vec<u8>)>;

static GOLDEN: LazyLock<[Sections; 5]> = LazyLock::new(|| {
    let disk = sections(include_str!("../../../el2-hyp/src/record/golden-disk.txt"));
    [
        sections(include_str!("../../../el2-hyp/src/record/golden.txt")),
        disk.clone(),
        sections(include_str!("../../../el2-hyp/src/record/golden-3.txt")),
        checkpoint(disk),
        sections(include_str!("../../../el2-hyp/src/record/golden-4.txt")),
    ]
});

/// The sections of a record in hexadecimal digits.
fn sections(text: &str) -> Sections {
    let digits: Vec<u8> = text
        .bytes()
        .filter_map(|byte| (byte as char).to_digit(16).map(|digit| digit as u8))
        .collect();
    let bytes: Vec<u8> = digits
        .chunks(2)
        .map(|pair| pair[0] << 4 | pair[1])
        .collect();
    let (mut sections, mut at) = (Vec::new(), 0);
    while let Some(section) = Section::read(&bytes[at..], sections.len() as u32).expect("sound") {
        sections.push((section.kind, section.index, section.payload.to_vec()));
        at += section.length();
    }
    assert!(sections.last().expect("sections").0 == Kind::End);
    sections
}

/// In a disk's section: where the length of its image is, and a replicated one's most buffers of a request.
const IMAGE: usize = 32;
const SEGMENTS: usize = IMAGE + 8;

/// The record with changed lines of a page, and its disk a replicated one with two requests in flight.
fn checkpoint(mut sections: Sections) -> Sections {
    let mut all = sections.iter_mut();
    let disk = all.find(|it| it.0 == Kind::Device && it.2[0] == DeviceId::Block as u8);
    let (.., disk) = disk.expect("a disk");
    disk[IMAGE..SEGMENTS].fill(0xff);
    disk.insert(SEGMENTS, 2);
    // It neither offers to discard or to write zeros (bits 13 and 14), nor has its driver agreed on that.
    for features in [SEGMENTS + 1, SEGMENTS + 13] {
        disk[features + 1] &= !0x60;
    }
    disk.extend([3, 0, 1, 0]);
    let parts = block::record::Parts::from_record(&mut Decoder::new(&disk[3..])).expect("a disk");
    is_same(&disk[3..], |to| assert!(adopt(parts, to)));
    let words = [&[1, 0, 0, 0, 2][..], &[1, 0, 0, 0, 0, 0, 0, 0x80], &[7; 16]];
    sections.insert(1, (Kind::Changes, 0, words.concat()));
    sections
}

const KINDS: u16 = Kind::Flash as u16;

/// A golden record, changed as the input says: four bytes a change.
fn changed(golden: &Sections, input: &[u8]) -> Vec<u8> {
    let mut sections = golden.clone();
    // Pages and blocks to work on.
    let units = input.get(..64).unwrap_or(input).to_vec();
    // Mostly they are refused, and nothing behind them is reached: so only for half of the inputs.
    if input.len().is_multiple_of(2) {
        sections.insert(1, (Kind::Pages, 0, units));
    }
    for change in input.chunks_exact(4) {
        let [what, which, at, value] = change else {
            continue;
        };
        let which = usize::from(*which) % sections.len();
        match what % 16 {
            0 => drop(sections.remove(which)),
            1 => {
                let twice = sections[which].clone();
                sections.insert(usize::from(*at) % sections.len(), twice);
            }
            2 => sections[which].1 = u16::from(*value),
            3 => {
                sections[which].0 =
                    Kind::from_number(u16::from(*value) % KINDS + 1).expect("a kind")
            }
            4 => sections[which]
                .2
                .truncate(usize::from(*at) * 4 + usize::from(*value % 4)),
            5 => sections[which].2.push(*value),
            _ => {
                let payload = &mut sections[which].2;
                let at = (usize::from(what >> 4) << 8 | usize::from(*at)) % payload.len().max(1);
                if let Some(byte) = payload.get_mut(at) {
                    *byte ^= value;
                }
            }
        }
        if sections.is_empty() {
            break;
        }
    }
    let (mut writer, mut buffer, mut record) = (Writer::new(), vec![0; MAX_SECTION], Vec::new());
    for (kind, index, payload) in &sections {
        let length = if *kind == Kind::End && payload.len() == 4 {
            writer.end(&mut buffer)
        } else {
            writer.section(&mut buffer, *kind, *index, |to| to.bytes(payload))
        };
        record.extend_from_slice(&buffer[..length.expect("small")]);
    }
    record
}

/// What was decoded is written back the same.
fn is_same(payload: &[u8], write: impl FnOnce(&mut Encoder<'_>)) {
    let mut buffer = vec![0; payload.len()];
    let mut encoder = Encoder::new(&mut buffer);
    write(&mut encoder);
    let length = encoder.finish().expect("no more than there was");
    assert!(buffer[..length] == *payload);
}

fn replicated() -> Block<'static> {
    let extent = Extent::new(Sector(0), 1000).expect("an extent");
    let (pieces, flush) = (8, true);
    Block::local(extent, Limits { pieces, flush }, false, Serial::new("it"))
}

thread_local! {
    /// The disks that a board has for the golden records' guests.
    static DISKS: RefCell<[Block<'static>; 2]> = RefCell::new({
        let memory: &Ram = Box::leak(Box::new(Ram::new(1)));
        // SAFETY: the memory is never given back, and nothing else uses it.
        let memory = unsafe { OverlayMemory::new(memory.blocks().iter().collect()) };
        let overlay = Overlay::new(&[0x5a; 9000], 1000, memory).expect("an overlay");
        [Block::ephemeral(overlay, false, Serial::new("it")), replicated()]
    });
}

/// The device over the board's disk, written again, if they belong together.
fn adopt(parts: block::record::Parts, to: &mut Encoder<'_>) -> bool {
    DISKS.with_borrow_mut(|disks| {
        let Some(disk) = disks.iter_mut().find(|it| it.fits(&parts).is_ok()) else {
            return false;
        };
        disk.adopt(parts);
        disk.to_record(to);
        // It has taken on the size of the one that came.
        disks[1] = replicated();
        true
    })
}

fn unpack(units: Units<'_>) {
    let mut next = 0;
    for (number, content) in units {
        assert!(number >= next);
        next = number + 1;
        let mut scratch = [0; UNIT_BYTES];
        if let (Content::Zeros(_), Err(_)) = (content, content.unpack(&mut scratch)) {
            unreachable!("zeros are zeros");
        }
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((&first, input)) = input.split_first() else {
        return;
    };
    let record = if first & 1 == 0 {
        input.to_vec()
    } else {
        changed(&GOLDEN[usize::from(first >> 1) % GOLDEN.len()], input)
    };
    let mapped = MappedInterrupt {
        virtual_intid: Intid::VIRTUAL_TIMER,
        physical_intid: 27,
    };
    let (mut intake, mut at, mut payloads) = (RecordReader::new(mapped), 0, Vec::new());
    loop {
        let Ok(Taken::Section(length, event)) = intake.take(&record[at..]) else {
            break;
        };
        match event {
            Event::Pages(units) | Event::Blocks(_, units) | Event::Flash(units) => unpack(units),
            Event::Changes(changes) => changes.for_each(|it| assert!(it.words.span().end <= 4096)),
            _ => {}
        }
        let section = Section::read(&record[at..], payloads.len() as u32)
            .expect("taken")
            .expect("whole");
        payloads.push(section);
        at += length;
    }
    let Ok(parts) = intake.finish(0) else {
        return;
    };
    let find = |kind, index: usize| {
        let found = payloads
            .iter()
            .find(|it| it.kind == kind && usize::from(it.index) == index);
        found.expect("it was there").payload
    };
    is_same(find(Kind::Header, 0), |to| parts.header.to_record(to));
    is_same(find(Kind::Time, 0), |to| {
        to.u64(parts.time);
        if parts.header.machine >= el2_hyp::machine::Version::V3 {
            parts.clock.to_record(to);
            to.bytes(&parts.generation);
        }
    });
    is_same(find(Kind::Uart, 0), |to| parts.uart.to_record(to));
    is_same(find(Kind::Watchdog, 0), |to| parts.watchdog.to_record(to));
    for (index, vcpu) in parts.vcpus.iter().enumerate() {
        is_same(find(Kind::Vcpu, index), |to| {
            vcpu.to_record(to, parts.header.machine)
        });
    }
    for (index, device) in parts.devices.into_iter().enumerate() {
        let payload = find(Kind::Device, index);
        is_same(payload, |to| {
            to.u8(payload[0]);
            device.signals.to_record(to);
            match device.parts {
                DeviceKindState::Console(console) => console.to_record(to),
                DeviceKindState::Entropy(entropy) => entropy.to_record(to),
                DeviceKindState::AgentPort(port) => port.to_record(to),
                DeviceKindState::PowerKey(key) => key.to_record(to),
                DeviceKindState::Network(card) => {
                    use el2_hyp::device::virtio::net::record::{stations_to_record, to_record};
                    to_record(&card.control, &card.transmit, &card.receive, to);
                    if parts.header.machine >= el2_hyp::machine::Version::V3 {
                        card.addresses.to_record(to);
                    }
                    stations_to_record(&card.behind, to);
                }
                DeviceKindState::Block(parts) => {
                    // A replicated disk that takes no buffer is read as taking one.
                    let is_repaired = payload[SEGMENTS - 1..=SEGMENTS] == [0xff, 0];
                    if is_repaired || !adopt(*parts, to) {
                        to.bytes(&payload[3..]);
                    }
                }
            }
        });
    }
    // What a controller works out anew may differ from what was claimed, but only once.
    let mut buffer = vec![0; MAX_SECTION];
    let mut encoder = Encoder::new(&mut buffer);
    parts.vgic.to_record(&mut encoder);
    let length = encoder.finish().expect("room");
    let (gic, vcpus) = (parts.header.gic, parts.header.vcpus.into());
    let mut decoder = Decoder::new(&buffer[..length]);
    let again =
        el2_hyp::vgic::Vgic::from_record(&mut decoder, gic, vcpus, mapped).expect("a controller");
    is_same(&buffer[..length], |to| again.to_record(to));
});
