//! Journals that are torn, damaged or forged.

use std::thread;

use cluster_proto::node::JournalError;
use cluster_proto::state::ClusterState;
use hearth_convert::journal::read_records;
use hearth_convert::manifest::open_package;

use crate::site::{CHECKSUM_BYTES, ENTRY, SECTOR_BYTES, Site, empty_state, used_area};

const DAMAGED: JournalError = JournalError::Damaged;

/// Gives a changed record the right checksum.
fn seal(record: &mut [u8]) {
    let (body, checksum) = record.split_last_chunk_mut::<CHECKSUM_BYTES>().unwrap();
    let sum = body.iter().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    *checksum = sum.to_le_bytes();
}

#[test]
fn only_a_torn_last_record_is_dropped() {
    let journal = Site::open("384702d/state-9").journal("desk");
    let last = journal
        .records
        .iter()
        .rposition(|it| it[0] == ENTRY)
        .unwrap();
    let mut records = journal.records[..=last].to_vec();
    let mut state = empty_state();
    let whole = journal.read_records(&records, &mut state).unwrap().unwrap();

    *records[last].last_mut().unwrap() ^= 1;
    assert_eq!(journal.read_records(&records, &mut state), Err(DAMAGED));
    *records[last].last_chunk_mut().unwrap() = [0; CHECKSUM_BYTES];
    let torn = journal.read_records(&records, &mut state).unwrap().unwrap();
    assert_eq!(torn.index.next(), whole.index);
    records.push(journal.records[last].clone());
    assert_eq!(journal.read_records(&records, &mut state), Err(DAMAGED));
}

#[test]
fn uncommitted_entries_count_unless_they_were_dropped() {
    const TRUNCATE: u8 = 5;
    const COMMIT: u8 = 6;
    let journal = Site::open("384702d/state-9").journal("desk");
    let (mut expected, mut state) = (empty_state(), empty_state());
    let end = journal.read(&mut expected).unwrap().unwrap();
    let mut records = journal.records.clone();
    records.retain(|it| it[0] != COMMIT);
    assert_eq!(journal.read_records(&records, &mut state), Ok(Some(end)));
    assert!(state == expected);

    let from = end.index.previous();
    let mut truncation = [&[TRUNCATE][..], &from.0.to_le_bytes(), &[0; CHECKSUM_BYTES]].concat();
    seal(&mut truncation);
    records.push(truncation);
    let cut = journal.read_records(&records, &mut state).unwrap().unwrap();
    assert_eq!(cut.index, from.previous());
}

#[test]
fn journal_without_a_state_remembers_nothing() {
    let mut journal = Site::open("384702d/state-5").journal("alpha");
    let mut state = empty_state();
    for records in [0, 1] {
        let outcome = journal.read_records(&journal.records[..records], &mut state);
        assert_eq!(outcome, Ok(None));
    }
    journal.areas = Some([vec![0; 4 * SECTOR_BYTES], Vec::new()]);
    assert_eq!(journal.read(&mut state), Ok(None));
    assert!(state == empty_state());
}

#[test]
fn damaged_or_missing_sector_is_reported() {
    let journal = Site::open("384702d/state-5").journal("alpha");
    let changes: [fn(&mut [u8]); 2] = [|sector| sector[100] ^= 1, |sector| sector.fill(0)];
    for change in changes {
        let mut journal = journal.clone();
        let areas = journal.areas.as_mut().unwrap();
        let area = used_area(areas);
        change(&mut areas[area][SECTOR_BYTES..][..SECTOR_BYTES]);
        assert_eq!(journal.read(&mut empty_state()), Err(DAMAGED));
    }
}

#[test]
fn state_that_does_not_fit_changes_nothing() {
    let journal = Site::open("384702d/state-9").journal("desk");
    let mut state = Box::new(ClusterState::<4, 16, 2>::new());
    let mut records = journal.records.iter().map(Vec::as_slice);
    let outcome = read_records(&mut records, journal.board, None, &mut state);
    assert_eq!(outcome, Err(JournalError::Unknown));
    assert!(*state == ClusterState::new());
}

#[test]
fn journal_is_read_on_a_small_stack() {
    // A board has 128 KiB in all.
    const STACK_BYTES: usize = 48 << 10;
    let journal = Site::open("384702d/state-9").journal("alpha");
    let mut state = empty_state();
    let mut converted = Vec::new();
    let package = open_package(&journal.package, &mut converted).unwrap();
    let mut records = journal.records.iter().map(Vec::as_slice);
    let read = || {
        read_records(
            &mut records,
            journal.board,
            Some(package.manifest()),
            &mut state,
        )
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES);
        let reader = thread.spawn_scoped(scope, read).unwrap();
        assert!(reader.join().unwrap().unwrap().is_some());
    });
}

fn forge(records: &mut Vec<Vec<u8>>, random: &mut fastrand::Rng) {
    let (at, other) = (random.usize(..records.len()), random.usize(..records.len()));
    let record = &mut records[at];
    let byte = random.usize(..record.len() - CHECKSUM_BYTES);
    match random.u8(..8) {
        0 => return drop(records.remove(at)),
        1 => return records.swap(at, other),
        2 => record[byte..][..CHECKSUM_BYTES].fill(u8::MAX),
        3 => record[byte] = random.u8(..),
        _ => record[byte] = random.u8(..8),
    }
    seal(record);
}

#[test]
fn forged_records_are_read_or_change_nothing() {
    const SEEDS: u64 = 200;
    let (mut state, mut before) = (empty_state(), empty_state());
    for name in ["384702d/state-8", "384702d/state-9"] {
        let site = Site::open(name);
        for journal in ["alpha", "beta"].map(|it| site.journal(it)) {
            let mut accepted = 0;
            for seed in 0..SEEDS {
                let mut random = fastrand::Rng::with_seed(seed);
                let mut records = journal.records.clone();
                for _ in 0..random.u8(1..4) {
                    forge(&mut records, &mut random);
                }
                if let Ok(Some(_)) = journal.read_records(&records, &mut state) {
                    accepted += 1;
                    before.clone_from(&state);
                }
                assert!(state == before, "{name}, seed {seed}");
            }
            assert!((SEEDS / 10..SEEDS).contains(&accepted), "{accepted}");
        }
    }
}
