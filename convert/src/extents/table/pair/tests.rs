use super::super::{COPY_BYTES, UNIT_SECTORS, Volume};
use super::*;
use std::vec::Vec;
use storage::VolumeName;

const DISK: u64 = 64 * UNIT_SECTORS;

/// Writes the first `bytes` of a copy.
fn write(copies: &mut Copies, copy: &CopyWrite, bytes: usize) {
    let (_, place) = copies.each_mut().find(|it| it.0 == copy.start).unwrap();
    place[..bytes].copy_from_slice(&copy.bytes[..bytes]);
}

fn write_pair(copies: &mut Copies, table: &mut Table) {
    for copy in table.commit_pair() {
        write(copies, &copy, COPY_BYTES);
    }
}

fn add(table: &mut Table, name: &str) {
    table
        .create(VolumeName::new(name).unwrap(), 1, false)
        .unwrap();
}

fn inspect(copies: &Copies) -> (Vec<Volume>, Condition) {
    let (table, condition) = Table::inspect(copies, DISK).unwrap();
    (table.volumes, condition)
}

fn duplicate(copies: &Copies) -> Copies {
    Copies(copies.0.clone())
}

/// A disk with one volume, written as a pair.
fn paired() -> (Copies, Table) {
    let (mut copies, mut table) = (Copies::default(), Table::new(DISK).unwrap());
    add(&mut table, "a");
    write_pair(&mut copies, &mut table);
    (copies, table)
}

/// Disks on which an earlier release made the last change, with the newer copy in either place.
fn of_earlier_releases() -> Vec<(Copies, Table)> {
    let blank = || (Copies::default(), Table::new(DISK).unwrap());
    let histories = [(blank(), 3), (blank(), 4), (paired(), 1), (paired(), 2)];
    let disks = histories.map(|((mut copies, mut table), changes)| {
        for name in &["w", "x", "y", "z"][..changes] {
            add(&mut table, name);
            write(&mut copies, &table.commit(), COPY_BYTES);
        }
        (copies, table)
    });
    disks.into()
}

#[test]
fn either_copy_of_a_pair_serves_whatever_happens_to_the_other() {
    let (copies, table) = paired();
    assert_eq!(inspect(&copies), (table.volumes.clone(), Condition::Paired));
    let expected = (table.volumes, Condition::OneDamaged);
    for place in 0..2 {
        for bit in (0..256 * 8).chain([4000 * 8]) {
            let mut damaged = duplicate(&copies);
            damaged.0[place][bit / 8] ^= 1 << (bit % 8);
            assert_eq!(inspect(&damaged), expected, "{place} {bit}");
        }
        let mut unreadable = duplicate(&copies);
        unreadable.0[place].fill(0);
        assert_eq!(inspect(&unreadable), expected);
    }
}

#[test]
fn a_change_that_is_torn_anywhere_leaves_the_old_table_or_the_new_one() {
    let mut disks = of_earlier_releases();
    disks.push(paired());
    for lost in 0..2 {
        let (mut copies, table) = paired();
        copies.0[lost].fill(0xff);
        disks.push((copies, table));
    }
    for (mut copies, old) in disks {
        let (mut new, _) = Table::inspect(&copies, DISK).unwrap();
        add(&mut new, "new");
        for (number, copy) in new.commit_pair().iter().enumerate() {
            for torn in (0..1024).step_by(7).chain([COPY_BYTES]) {
                write(&mut copies, copy, torn);
                // `read` is all that earlier releases do.
                let read = Table::read(&copies, DISK).unwrap().volumes;
                for found in [inspect(&copies).0, read] {
                    assert!(found == new.volumes || number == 0 && found == old.volumes);
                }
            }
        }
        assert_eq!(Table::inspect(&copies, DISK), Ok((new, Condition::Paired)));
    }
}

#[test]
fn the_older_copy_of_an_earlier_release_never_passes_for_the_current_one() {
    for (copies, table) in of_earlier_releases() {
        assert_eq!(
            inspect(&copies),
            (table.volumes.clone(), Condition::Unpaired)
        );
        let newer = codec::place_of(table.sequence);
        let flipped = |place: usize, byte: usize, mask: u8| {
            let mut damaged = duplicate(&copies);
            damaged.0[place][byte] ^= mask;
            inspect(&damaged)
        };
        for (byte, mask) in (0..768).flat_map(|byte| [(byte, 1), (byte, 2)]) {
            let (volumes, condition) = flipped(newer, byte, mask);
            assert!(
                volumes == table.volumes || condition == Condition::MaybeOutdated,
                "{byte}"
            );
        }
        // Most of a copy is padding, and its checksum proves that the rest is intact.
        let current = (table.volumes.clone(), Condition::OneDamaged);
        assert_eq!(flipped(newer, 4000, 1), current);
        assert_eq!(flipped(1 - newer, 130, 1), current);
    }
}

#[test]
fn a_torn_first_pair_leaves_the_table_of_an_earlier_release_in_use() {
    for (mut copies, table) in of_earlier_releases() {
        let [first, _] = table.clone().commit_pair();
        write(&mut copies, &first, 64);
        assert_eq!(inspect(&copies), (table.volumes, Condition::OneDamaged));
    }
}

#[test]
fn an_earlier_releases_change_in_the_place_of_a_lost_half_makes_no_pair() {
    let (mut copies, _) = paired();
    copies.0[1].fill(0);
    let mut table = Table::read(&copies, DISK).unwrap();
    add(&mut table, "later");
    write(&mut copies, &table.commit(), COPY_BYTES);
    assert_eq!(inspect(&copies), (table.volumes, Condition::Unpaired));
}
