use std::collections::BTreeMap;
use std::vec;

use proptest::collection;
use proptest::prelude::*;

use super::*;
use storage::VolumeName;

/// Of a disk of 32 MiB, whose checksums take 9 pages.
const SECTORS: u64 = 64 << 10;

/// The pages of the area, by their sectors; what was never written is noise.
#[derive(Default)]
struct Disk {
    pages: BTreeMap<u64, Block>,
    underway: Option<(Operation, Sector, Block)>,
}

impl Disk {
    /// Ends its request, or takes the next; false if there is none.
    fn step(&mut self, sums: &mut Checksums<'_>) -> bool {
        let Some((operation, at, mut buffer)) = self.underway.take() else {
            let mut buffer = [0; _];
            self.underway = sums
                .next_request(&mut buffer)
                .map(|it| (it.0, it.1, buffer));
            return self.underway.is_some();
        };
        assert!((whole_area().first()..whole_area().end()).contains(&at));
        match operation {
            Operation::Read => buffer = self.pages.get(&at.0).copied().unwrap_or([7; _]),
            Operation::Write => drop(self.pages.insert(at.0, buffer)),
        }
        sums.complete(true, &buffer);
        true
    }

    fn find(&mut self, sums: &mut Checksums<'_>, block: u64) -> Option<Sum> {
        loop {
            match sums.find(Sector(block * BLOCK_SECTORS)) {
                Poll::Ready(sum) => return sum,
                Poll::Pending => assert!(self.step(sums), "it waits for nothing"),
            }
        }
    }

    fn writes_back(&mut self, sums: &mut Checksums<'_>) {
        // One that has begun may have passed what has changed since.
        for _ in 0..2 {
            sums.write_back();
            while self.step(sums) {}
        }
    }
}

fn whole_area() -> Extent {
    area(&Table::new(SECTORS).unwrap()).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    /// With memory for few pages, and a disk that answers whenever it likes.
    #[test]
    fn the_newest_checksum_is_found_also_after_a_restart(
        slots in 1..4_usize,
        writes in collection::vec((0..7_u64, 8_000..8_300_u64, 1..=128_usize, 0..3_usize), 1..80),
    ) {
        let (mut memory, mut disk) = (vec![[0xee; BLOCK_BYTES]; slots], Disk::default());
        let mut sums = Checksums::new(whole_area(), &mut memory).unwrap();
        let mut wanted = BTreeMap::new();
        for (fill, (page, first, sectors, steps)) in (0..).zip(writes) {
            let first = page * PER_PAGE * BLOCK_SECTORS + first;
            while !sums.has_room() {
                prop_assert!(disk.step(&mut sums));
            }
            sums.note(Sector(first), &vec![fill; sectors * SECTOR_BYTES as usize]);
            let end = first + sectors as u64;
            for block in first / 8..end.div_ceil(8) {
                let is_whole = first <= block * 8 && block * 8 + 8 <= end;
                wanted.insert(block, is_whole.then(|| Sum::of(&[fill; BLOCK_BYTES])));
            }
            if steps == 2 {
                sums.write_back();
                let (block, sum) = wanted.iter().nth(sectors % wanted.len()).unwrap();
                prop_assert_eq!(disk.find(&mut sums, *block), *sum);
            }
            (0..steps).for_each(|_| _ = disk.step(&mut sums));
        }
        disk.writes_back(&mut sums);
        let mut sums = Checksums::new(whole_area(), &mut memory).unwrap();
        prop_assert_eq!(disk.find(&mut sums, 300), None);
        for (block, sum) in wanted {
            prop_assert_eq!(disk.find(&mut sums, block), sum);
        }
    }
}

#[test]
fn a_page_that_is_damaged_or_in_another_place_holds_none() {
    let (mut memory, mut disk) = ([[0; BLOCK_BYTES]], Disk::default());
    let mut sums = Checksums::new(whole_area(), &mut memory).unwrap();
    sums.note(Sector((PER_PAGE + 1) * BLOCK_SECTORS), &[0; BLOCK_BYTES]);
    disk.writes_back(&mut sums);
    let at = SECTORS - 8 * BLOCK_SECTORS;
    let page = disk.pages[&at];
    assert_eq!(page[4..16], *b"HCS1\x01\0\0\0\0\0\0\0");
    assert_eq!(page[16..24], [0, 0, 0, 0, 0x89, 0x41, 0xf9, 0x98]);
    disk.pages.insert(at + BLOCK_SECTORS, page);
    assert_eq!(disk.find(&mut sums, 2 * PER_PAGE + 1), None);
    assert!(disk.find(&mut sums, PER_PAGE + 1).is_some());
    for byte in [0, 5, 8, 20, BLOCK_BYTES - 1] {
        let mut damaged = page;
        damaged[byte] ^= 1;
        disk.pages.insert(at, damaged);
        assert_eq!(disk.find(&mut sums, 1), None, "the slot has another page");
        assert_eq!(disk.find(&mut sums, PER_PAGE + 1), None, "{byte}");
    }
}

#[test]
fn a_save_writes_all_earlier_changes_while_later_ones_keep_coming() {
    let (mut memory, mut disk) = ([[0; BLOCK_BYTES]; 2], Disk::default());
    let mut sums = Checksums::new(whole_area(), &mut memory).unwrap();
    let blocks = [1, PER_PAGE + 1, 2 * PER_PAGE + 1];
    for block in blocks {
        sums.note(Sector(block * BLOCK_SECTORS), &[1; BLOCK_BYTES]);
    }
    let save = sums.request_save();
    for fill in 0.. {
        if sums.poll_save(save) == Poll::Ready(true) {
            break;
        }
        assert!(disk.step(&mut sums) && fill < 100);
        sums.note(Sector((PER_PAGE + 2) * BLOCK_SECTORS), &[fill; BLOCK_BYTES]);
    }
    disk.underway = None;
    let mut sums = Checksums::new(whole_area(), &mut memory).unwrap();
    for block in blocks {
        assert_eq!(
            disk.find(&mut sums, block),
            Some(Sum::of(&[1; BLOCK_BYTES]))
        );
    }

    sums.clear(Sector(blocks[2] * BLOCK_SECTORS));
    let save = sums.request_save();
    let request = sums.next_request(&mut [0; _]);
    assert!(matches!(request, Some((Operation::Write, _))));
    assert!(sums.poll_save(save).is_pending());
    sums.complete(false, &[0; _]);
    assert_eq!(sums.poll_save(save), Poll::Ready(false));
}

#[test]
fn a_volume_takes_their_room() {
    let mut table = Table::new(SECTORS).unwrap();
    let name = |text| VolumeName::new(text).unwrap();
    table.create(name("most"), 30 << 11, false).unwrap();
    assert_eq!(area(&table), Extent::new(Sector(SECTORS - 72), 72));
    table.create(name("last"), 1, false).unwrap();
    assert_eq!(area(&table), None);
}
