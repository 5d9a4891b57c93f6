use std::collections::BTreeMap;
use std::{format, vec};

use super::super::checksums::{Block, area};
use super::super::table::UNIT_SECTORS;
use super::*;
use el2_hyp::device::virtio::block::disk::Operation;

/// A disk's checksums with memory for a single page, so that nearly every step waits for the disk.
struct Disk {
    sums: Checksums<'static>,
    pages: BTreeMap<u64, Block>,
    table: Table,
}

impl Disk {
    fn new() -> Self {
        let table = Table::new(256 * UNIT_SECTORS).unwrap();
        let memory = vec![[0; BLOCK_BYTES]].leak();
        Self {
            sums: Checksums::new(area(&table).unwrap(), memory).unwrap(),
            pages: BTreeMap::new(),
            table,
        }
    }

    fn create(&mut self, name: &str, mib: u64) -> Volume {
        let made = self
            .table
            .create(VolumeName::new(name).unwrap(), mib * UNIT_SECTORS, false);
        made.unwrap().clone()
    }

    fn wait<T>(&mut self, mut poll: impl FnMut(&mut Checksums<'static>, &Table) -> Poll<T>) -> T {
        for _ in 0..1_000 {
            if let Poll::Ready(value) = poll(&mut self.sums, &self.table) {
                return value;
            }
            let mut buffer = [0; BLOCK_BYTES];
            match self.sums.next_request(&mut buffer) {
                Some((Operation::Read, at)) => buffer = *self.pages.get(&at.0).unwrap_or(&buffer),
                Some((Operation::Write, at)) => drop(self.pages.insert(at.0, buffer)),
                None => continue,
            }
            self.sums.complete(true, &buffer);
        }
        panic!("it never ends");
    }

    fn load(&mut self, chunk: Extent) -> ChunkSums {
        let mut sums = ChunkSums::NONE;
        self.wait(|store, _| sums.load(store, chunk));
        sums
    }

    /// Gives a chunk the checksums of [`contents`].
    fn write(&mut self, chunk: Extent) {
        let mut sums = ChunkSums::NONE;
        sums.complete(&contents());
        self.wait(|store, _| sums.store(store, chunk));
    }

    fn stamp(&mut self, volume: &Volume) {
        self.wait(|store, table| stamp(store, table, volume));
    }

    fn is_stamped(&mut self, volume: &Volume) -> bool {
        self.wait(|store, _| is_stamped(store, volume))
    }
}

fn contents() -> std::vec::Vec<u8> {
    (0..MAX_NOTED).map(|at| (at / BLOCK_BYTES) as u8).collect()
}

fn chunk(volume: &Volume, number: u64) -> Extent {
    let sectors = CHUNK_BLOCKS as u64 * BLOCK_SECTORS;
    volume.extent().part(number * sectors, sectors).unwrap()
}

#[test]
fn a_copy_keeps_the_checksums_that_show_damage() {
    let mut disk = Disk::new();
    let (source, copy) = (disk.create("data", 8), disk.create("copy", 8));
    disk.write(chunk(&source, 1));
    let mut bytes = contents();
    assert_eq!(disk.load(chunk(&source, 1)).mismatches(&bytes), 0);
    bytes[3 * BLOCK_BYTES + 9] ^= 1;
    assert_eq!(disk.load(chunk(&source, 0)).mismatches(&bytes), 0);
    let mut sums = disk.load(chunk(&source, 1));
    sums.complete(&bytes);
    disk.wait(|store, _| sums.store(store, chunk(&copy, 1)));
    assert_eq!(disk.load(chunk(&copy, 1)).mismatches(&bytes), 1 << 3);
}

#[test]
fn a_chunk_across_two_pages_is_loaded_with_memory_for_one() {
    let mut disk = Disk::new();
    // The first page ends with block 1,019, and this chunk has blocks 1,008 to 1,023.
    let across = chunk(&disk.create("data", 8), 47);
    disk.write(across);
    assert_eq!(disk.load(across).mismatches(&[9; MAX_NOTED]), !(1 << 9));
}

#[test]
fn every_volume_can_have_a_stamp_and_none_inherits_one() {
    let mut disk = Disk::new();
    for round in 0..3 {
        for number in 0..MAX_VOLUMES {
            let volume = disk.create(&format!("v{round}-{number}"), 1);
            assert!(!disk.is_stamped(&volume));
            disk.stamp(&volume);
        }
        for volume in disk.table.clone().volumes() {
            assert!(disk.is_stamped(volume));
            disk.table.remove(volume.name());
        }
    }
}

#[test]
fn erasing_takes_the_stamp_and_the_checksums_of_one_volume() {
    let mut disk = Disk::new();
    let volumes = ["before", "local", "after"].map(|name| disk.create(name, 9));
    for volume in &volumes {
        disk.write(chunk(volume, 0));
        disk.write(chunk(volume, 143));
        disk.stamp(volume);
    }
    let mut eraser = Eraser::new(volumes[1].clone());
    disk.wait(|store, _| eraser.poll(store));
    for (volume, is_kept) in volumes.iter().zip([true, false, true]) {
        assert_eq!(disk.is_stamped(volume), is_kept);
        for number in [0, 143] {
            assert_eq!(
                disk.load(chunk(volume, number)).sums != ChunkSums::NONE.sums,
                is_kept
            );
        }
    }
}
