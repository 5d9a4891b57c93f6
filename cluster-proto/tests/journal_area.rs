//! A journal on a raw disk: whenever the power fails, what was durable is read back.

use cluster_proto::ids::BoardId;
use cluster_proto::journal_area::{
    AREA_BYTES, Area, FORMAT, Found, Full, JournalOwner, JournalWriter, Newest, SECTOR_BYTES,
    Write, find,
};
use cluster_proto::limits::{JOURNAL_GROWTH, MAX_RECORD};
use cluster_proto::node::Journal;
use proptest::prelude::*;

const OWNER: u8 = 7;

fn owner(board: u8) -> JournalOwner {
    JournalOwner::new(BoardId(board), "home", ([1; 32], None), [2; 6])
}

/// The two areas, and what they are told to write.
struct Disk {
    areas: [Vec<u8>; 2],
    room: Vec<u8>,
}

impl Disk {
    /// Full of what somebody else left.
    fn of(byte: u8) -> Self {
        Self {
            areas: [vec![byte; AREA_BYTES], vec![byte; AREA_BYTES]],
            room: vec![0; AREA_BYTES],
        }
    }

    /// Writes those sectors of a `write` that `reach` it.
    fn write(&mut self, write: &Write, reach: impl Fn(usize) -> bool) {
        let at = usize::from(write.area == Area::Second);
        for (place, sector) in self.room[..write.bytes].chunks(SECTOR_BYTES).enumerate() {
            if reach(place) {
                let start = (write.first + place) * SECTOR_BYTES;
                self.areas[at][start..start + SECTOR_BYTES].copy_from_slice(sector);
            }
        }
    }

    /// What a boot finds: the records, if any can be read.
    fn find(&self, board: u8) -> (Option<Vec<Vec<u8>>>, Newest) {
        let [mut first, mut second] = self.areas.clone();
        let located = find([&mut first, &mut second], Some(&owner(board)));
        let records = match located.found {
            Found::Records(records) => Some(records.map(<[u8]>::to_vec).collect()),
            _ => None,
        };
        (records, located.newest)
    }
}

/// A scribe on a disk, with all records that it was ever given, by journal.
struct Desk<'a> {
    disk: Disk,
    journal_writer: JournalWriter<'a>,
    journals: Vec<Vec<Vec<u8>>>,
    given: u32,
    durable: u32,
}

impl<'a> Desk<'a> {
    fn new(disk: Disk, salt: u64, staging: &'a mut [u8]) -> Self {
        let (_, newest) = disk.find(OWNER);
        Self {
            disk,
            journal_writer: JournalWriter::new(owner(OWNER), salt, newest, staging),
            journals: Vec::new(),
            given: 0,
            durable: 0,
        }
    }

    /// Each record is told from all others by its number.
    fn give(&mut self, place: Journal, length: usize) {
        self.given += 1;
        let mut record = vec![self.given as u8; length.max(4)];
        record[..4].copy_from_slice(&self.given.to_le_bytes());
        self.journal_writer.write(place, &record).expect("room");
        if place == Journal::Begin {
            self.journals.push(Vec::new());
        }
        self.journals.last_mut().expect("begun").push(record);
    }

    fn begin(&mut self, lengths: &[usize]) {
        self.give(Journal::Begin, 30);
        for length in lengths {
            self.give(Journal::Append, *length);
        }
        self.give(Journal::Complete, 20);
    }

    fn next(&mut self) -> Option<Write> {
        self.journal_writer.next(&mut self.disk.room).expect("room")
    }

    fn step(&mut self) -> bool {
        let Some(write) = self.next() else {
            return false;
        };
        self.disk.write(&write, |_| true);
        self.durable += self.journal_writer.done();
        true
    }

    fn finish(&mut self) {
        while self.step() {}
        assert_eq!(self.durable, self.given);
    }

    /// What is found begins one of the journals, and everything durable is in it or in one that it replaced.
    fn check(&self) {
        let (found, _) = self.disk.find(OWNER);
        let Some(found) = found else {
            assert_eq!(self.durable, 0, "all is lost");
            return;
        };
        let is_it = |journal: &&Vec<Vec<u8>>| journal.first() == found.first();
        let journal = self.journals.iter().find(is_it).expect("a journal");
        assert!(journal.starts_with(&found));
        let last = found.last().and_then(|last| last.first_chunk());
        let last = u32::from_le_bytes(*last.expect("a number"));
        assert!(last >= self.durable, "{last} of {}", self.durable);
    }
}

#[derive(Clone, Debug)]
enum Act {
    Append(usize),
    Begin(Vec<usize>),
    Step,
}

fn act() -> impl Strategy<Value = Act> {
    let length = 1..=MAX_RECORD;
    prop_oneof![
        4 => length.clone().prop_map(Act::Append),
        1 => prop::collection::vec(length, 0..40).prop_map(Act::Begin),
        4 => Just(Act::Step),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn what_was_durable_outlives_a_loss_of_power(
        junk in prop_oneof![Just(0), any::<u8>()],
        acts in prop::collection::vec(act(), 1..60),
        reaches in any::<u64>(),
        second_life in prop::collection::vec(1..=MAX_RECORD, 0..5),
    ) {
        let (mut staging, mut again) = (vec![0; AREA_BYTES], vec![0; AREA_BYTES]);
        let mut desk = Desk::new(Disk::of(junk), 99, &mut staging);
        desk.begin(&[100]);
        for act in acts {
            match act {
                Act::Append(length) => desk.give(Journal::Append, length),
                Act::Begin(lengths) => desk.begin(&lengths),
                Act::Step => { desk.step(); }
            }
        }
        // Any of the sectors that are being written get there.
        if let Some(write) = desk.next() {
            desk.disk.write(&write, |place| reaches >> (place % 64) & 1 != 0);
        }
        desk.check();
        // The next life writes it anew, beside what is left of this one.
        let disk = std::mem::replace(&mut desk.disk, Disk::of(0));
        let mut next = Desk::new(disk, 1_234, &mut again);
        next.begin(&second_life);
        next.finish();
        next.check();
        let (found, _) = next.disk.find(OWNER);
        prop_assert_eq!(found.as_ref(), next.journals.last());
    }

    #[test]
    fn damage_is_never_taken_for_the_end(place in 0..20usize, bit in 0..SECTOR_BYTES * 8) {
        let mut staging = vec![0; AREA_BYTES];
        let mut desk = Desk::new(Disk::of(0), 99, &mut staging);
        desk.begin(&[1_000; 5]);
        desk.finish();
        desk.begin(&[1_000; 5]);
        desk.finish();
        for _ in 0..9 {
            desk.give(Journal::Append, 700);
            desk.finish();
        }
        let area = &mut desk.disk.areas[1];
        area[place * SECTOR_BYTES + bit / 8] ^= 1 << (bit % 8);
        prop_assert_eq!(desk.disk.find(OWNER).0, None);
    }
}

#[test]
fn a_disk_that_is_full_of_anything_takes_a_journal() {
    for byte in [0, 0xff, 0x5a] {
        let mut staging = vec![0; AREA_BYTES];
        let mut desk = Desk::new(Disk::of(byte), 5, &mut staging);
        assert_eq!(desk.disk.find(OWNER).0, None);
        desk.begin(&[1_400; 3]);
        desk.finish();
        desk.check();
        assert_eq!(desk.disk.find(OWNER + 1).0, None, "another board's");
    }
}

#[test]
fn a_journal_that_outgrows_its_area_says_so() {
    let mut staging = vec![0; AREA_BYTES];
    let mut desk = Desk::new(Disk::of(0), 5, &mut staging);
    desk.begin(&[]);
    desk.finish();
    let mut grown = 0;
    loop {
        desk.journal_writer
            .write(Journal::Append, &[1])
            .expect("room");
        match desk.journal_writer.next(&mut desk.disk.room) {
            Ok(Some(_)) => desk.journal_writer.done(),
            other => break assert_eq!(other, Err(Full)),
        };
        grown += 1;
    }
    assert!(grown > 2 * JOURNAL_GROWTH, "{grown}");
}

/// Both areas of a disk with one journal, whose head is in the first.
fn written_areas() -> [Vec<u8>; 2] {
    let mut staging = vec![0; AREA_BYTES];
    let mut desk = Desk::new(Disk::of(0), 5, &mut staging);
    desk.begin(&[100]);
    desk.finish();
    desk.disk.areas
}

#[test]
fn a_journal_whose_head_is_damaged_is_not_blank() {
    let [mut first, mut second] = written_areas();
    first[40] ^= 1;
    let found = find([&mut first, &mut second], Some(&owner(OWNER))).found;
    assert!(matches!(found, Found::Damaged), "{found:?}");
}

#[test]
fn a_journal_of_a_later_format_is_neither_blank_nor_foreign() {
    let [mut first, mut second] = written_areas();
    first[16..20].copy_from_slice(&(FORMAT + 1).to_le_bytes());
    let (covered, sum) = first[..SECTOR_BYTES].split_at_mut(SECTOR_BYTES - 8);
    let fnv1a = covered.iter().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    sum.copy_from_slice(&fnv1a.to_le_bytes());
    let found = find([&mut first, &mut second], Some(&owner(OWNER + 1))).found;
    assert!(matches!(found, Found::OtherFormat { format, .. } if format == FORMAT + 1));
}
