//! Write intents across barriers, restarts and failed records.

use super::*;

const EXTENTS: [(u64, u64); 2] = [(2048, 4096), (8192, 4096)];

fn block(volume: u8, first: u64) -> SectorRange {
    SectorRange {
        volume,
        first,
        sectors: 8,
    }
}

fn write_record(intents: &mut WriteIntents) -> IntentRecord {
    assert!(intents.is_due());
    let record = intents.begin_record();
    intents.end_record(true);
    IntentRecord::read(&record.to_bytes()).expect("it was just encoded")
}

fn barrier(intents: &mut WriteIntents, barrier_number: u32) -> IntentRecord {
    intents.begin_barrier();
    intents.flushed(barrier_number);
    assert!(intents.take_save_request());
    intents.checksums_written(true);
    assert!(!intents.is_barrier_done());
    write_record(intents)
}

fn restart(record: IntentRecord) -> WriteIntents {
    WriteIntents::new(&EXTENTS, [Some(record); 2])
}

/// A replica that was compared as a whole and has been idle since, with its record.
fn idle() -> (WriteIntents, IntentRecord) {
    let mut intents = WriteIntents::new(&EXTENTS, [None; 2]);
    intents.settle(true);
    barrier(&mut intents, 1);
    let record = barrier(&mut intents, 2);
    (intents, record)
}

#[test]
fn only_regions_written_in_the_last_turns_are_unsettled_after_a_restart() {
    let (mut intents, _) = idle();
    let (written, idle) = (block(1, 128), block(0, 128));
    assert!(intents.may_write(&written).is_pending());
    let restarted = restart(write_record(&mut intents));
    assert_eq!(intents.may_write(&written), Poll::Ready(true));
    assert!(intents.is_settled(&written));
    assert!(!restarted.is_settled(&written) && restarted.is_settled(&idle));
    assert!(!restart(barrier(&mut intents, 3)).is_settled(&written));
    assert!(intents.wants_barrier());
    let restarted = restart(barrier(&mut intents, 4));
    assert!(restarted.is_settled(&written) && !intents.wants_barrier());
    assert_eq!(restarted.barrier_number(), 4);
}

#[test]
fn a_write_waits_while_its_bit_is_being_cleared() {
    let (mut intents, _) = idle();
    assert!(intents.may_write(&block(0, 0)).is_pending());
    barrier(&mut intents, 3);
    intents.begin_barrier();
    intents.flushed(4);
    assert!(intents.take_save_request());
    intents.checksums_written(true);
    intents.begin_record();
    assert!(intents.may_write(&block(0, 0)).is_pending());
    intents.end_record(true);
    write_record(&mut intents);
    assert_eq!(intents.may_write(&block(0, 0)), Poll::Ready(true));
}

#[test]
fn a_write_fails_if_its_record_does() {
    let (mut intents, _) = idle();
    assert!(intents.may_write(&block(0, 0)).is_pending());
    intents.begin_record();
    intents.end_record(false);
    assert!(!intents.is_due(), "a dead disk is not tried in a loop");
    assert_eq!(intents.may_write(&block(0, 0)), Poll::Ready(false));
    assert!(intents.may_write(&block(0, 0)).is_pending() && intents.is_due());
}

#[test]
fn a_turn_fails_if_its_record_does() {
    let (mut intents, _) = idle();
    intents.begin_barrier();
    intents.flushed(3);
    assert!(intents.take_save_request());
    intents.checksums_written(true);
    intents.begin_record();
    intents.end_record(false);
    assert!(intents.has_barrier_failed() && !intents.is_barrier_done());
    barrier(&mut intents, 4);
    assert!(intents.is_barrier_done());
}

#[test]
fn other_volumes_or_an_earlier_release_leave_everything_unsettled() {
    let (_, record) = idle();
    assert_eq!(IntentRecord::read(&[0; IntentRecord::BYTES]), None);
    let grown = [EXTENTS[0], (8192, 6144)];
    for mut intents in [
        WriteIntents::new(&EXTENTS, [Some(record), None]),
        WriteIntents::new(&grown, [Some(record); 2]),
    ] {
        intents.settle(false);
        assert!(!intents.is_settled(&block(0, 0)));
        intents.settle(true);
        assert!(intents.is_settled(&block(0, 0)));
    }
}

#[test]
fn a_partial_resync_settles_only_what_the_owner_has_tracked() {
    for (barrier_number, is_settled) in [(3, true), (0, false)] {
        let (mut intents, _) = idle();
        assert!(intents.may_write(&block(0, 0)).is_pending());
        let mut restarted = restart(barrier(&mut intents, barrier_number));
        restarted.settle(false);
        assert_eq!(restarted.is_settled(&block(0, 0)), is_settled);
    }
}

#[test]
fn a_record_has_these_bytes() {
    let record = IntentRecord {
        regions: 1 << 63 | 5,
        barrier_number: 0x0102,
        layout: 0x00ab_cdef,
        is_tracked: true,
    };
    let bytes = [0xef, 0xcd, 0xab, 3, 2, 1, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0x80];
    assert_eq!(record.to_bytes(), bytes);
    assert_eq!(IntentRecord::read(&bytes), Some(record));
    assert_eq!(idle().1.layout, 0x10_7828, "the hash is part of the format");
}
