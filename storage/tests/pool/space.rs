//! Space is promised once, and a caller that asks for some gets an answer whatever the others do.

use storage::*;

use crate::host::{Host, SMALL, properties};

const RESERVED_BLOCKS: u32 = 3200;

/// A pool with the empty volume `reserved`, in which `thin` has taken all other space.
fn full_pool() -> (Host, [DatasetId; 2]) {
    let mut host = Host::new(SMALL, 1, true);
    let reserved = host
        .create("reserved", Kind::Reserved, RESERVED_BLOCKS)
        .unwrap();
    let thin = host.create("thin", Kind::Thin, 1 << 20).unwrap();
    assert_eq!(host.fill(thin, 0..1 << 20, 0), Err(Error::Full));
    host.settle();
    (host, [reserved, thin])
}

/// The size of a reserved volume that takes nearly all that is not promised.
fn available_blocks(host: &Host) -> u32 {
    let usage = host.pool.usage();
    let bytes = usage.capacity.saturating_sub(usage.used + usage.reserved);
    ((bytes / BLOCK_BYTES as u64) as u32)
        .saturating_sub(2 * CHUNK_BLOCKS)
        .max(1)
}

fn assert_promises_are_kept(mut host: Host) {
    _ = host.create("rest", Kind::Reserved, available_blocks(&host));
    host.settle();
    let usage = host.pool.usage();
    assert!(
        usage.used + usage.reserved <= usage.capacity + 4 * CHUNK_BYTES as u64,
        "{usage:?}"
    );
}

/// Writes a block without its data, unless the pool refuses.
fn try_write(host: &mut Host, volume: DatasetId, block: u32) -> Result<()> {
    let write = host
        .pool
        .begin_write(&mut host.io, volume, block, &[0], 1)?;
    host.pool.finish_write(write, Ok(()));
    Ok(())
}

fn answer(host: &mut Host, mut call: impl FnMut(&mut Host) -> Result<()>) -> Option<Result<()>> {
    let mut answers = (0..5000).map(|_| {
        host.step();
        call(host)
    });
    answers.find(|it| *it != Err(Error::Busy))
}

#[test]
fn a_reservation_is_decided_while_another_volume_keeps_writing() {
    for (excess, expected) in [(0, Ok(())), (1000, Err(Error::Full))] {
        let mut host = Host::new(Geometry::for_disk(1 << 28), 1, true);
        let busy = host.create("busy", Kind::Thin, 16).unwrap();
        host.fill(busy, 0..16, 1).unwrap();
        host.settle();
        let wanted = properties(
            "new",
            Kind::Reserved,
            available_blocks(&host) - 240 + excess,
        );
        let found = answer(&mut host, |host| {
            (0..4).for_each(|block| _ = try_write(host, busy, block));
            host.pool.create(wanted.clone(), None).map(drop)
        });
        assert_eq!(found, Some(expected));
    }
}

#[test]
fn a_full_pool_says_so_while_another_volume_keeps_discarding_and_updating() {
    let (mut host, [reserved, thin]) = full_pool();
    let found = answer(&mut host, |host| {
        _ = host.pool.discard(reserved, 0..16, 1);
        _ = host.pool.update(
            reserved,
            properties("reserved", Kind::Reserved, RESERVED_BLOCKS),
        );
        try_write(host, thin, 100_000)
    });
    assert_eq!(found, Some(Err(Error::Full)));
}

#[test]
fn discarding_under_a_snapshot_does_not_take_anothers_reservation() {
    let mut host = Host::new(SMALL, 1, true);
    let [quiet, greedy] =
        ["quiet", "greedy"].map(|it| host.create(it, Kind::Reserved, 3000).unwrap());
    host.fill(greedy, 0..3000, 0).unwrap();
    host.snapshot(greedy, "kept").unwrap();
    host.retry(|pool, _| pool.discard(greedy, 0..3000, 1))
        .unwrap();
    host.settle();
    let refill = host.fill(greedy, 0..3000, 0);
    assert_eq!(
        (refill, host.fill(quiet, 0..3000, 0)),
        (Err(Error::Full), Ok(()))
    );
}

#[test]
fn a_snapshot_alone_costs_no_reservation() {
    let (mut host, [reserved, _]) = full_pool();
    host.snapshot(reserved, "empty").unwrap();
    assert_eq!(host.fill(reserved, 0..RESERVED_BLOCKS, 0), Ok(()));
}

#[test]
fn a_reservation_that_is_given_up_still_covers_its_writes_in_the_log() {
    let (mut host, [reserved, _]) = full_pool();
    (0..30).for_each(|chunk| try_write(&mut host, reserved, chunk * CHUNK_BLOCKS).unwrap());
    host.pool
        .update(
            reserved,
            properties("reserved", Kind::Thin, RESERVED_BLOCKS),
        )
        .unwrap();
    assert_promises_are_kept(host);
}

#[test]
fn a_chunk_that_is_discarded_and_written_again_is_not_promised_to_another() {
    let (mut host, [_, thin]) = full_pool();
    // The read holds up the discard's checkpoint, so that the writes belong to the next one.
    let read = host.hold_read(thin, 0);
    host.pool.discard(thin, 0..30 * CHUNK_BLOCKS, 1).unwrap();
    host.settle();
    (0..30).for_each(|chunk| _ = try_write(&mut host, thin, chunk * CHUNK_BLOCKS));
    host.finish_read(read);
    while host.step() {}
    assert_promises_are_kept(host);
}

#[test]
fn a_deletion_that_is_only_in_the_journal_continues_after_a_restart() {
    let (mut host, [_, thin]) = full_pool();
    host.pool.delete(thin).unwrap();
    host.sync();
    host.restart();
    while host.step() {}
    assert_eq!(host.pool.usage().used, 0);
}

#[test]
fn overwriting_a_full_pool_waits_for_checkpoints_to_return_space() {
    let geometry = Geometry {
        log_blocks: 8192,
        journal_sectors: 2048,
        bytes: 64 << 20,
        ..SMALL
    };
    let mut host = Host::new(geometry, 1, true);
    let blocks = available_blocks(&host);
    let volume = host.create("data", Kind::Reserved, blocks).unwrap();
    host.fill(volume, 0..blocks, 0).unwrap();
    host.settle();
    let refusal = loop {
        match host.pool.begin_write(&mut host.io, volume, 0, &[0; 16], 1) {
            Ok(write) => _ = host.pool.finish_write(write, Ok(())),
            Err(error) => break error,
        }
    };
    host.settle();
    assert_eq!((refusal, host.audit()), (Error::Busy, Audit::default()));
}

#[test]
fn a_deletion_and_the_metadata_that_records_it_are_one_operation() {
    let mut host = Host::new(SMALL, 1, true);
    let [kept, gone] = ["kept", "gone"].map(|it| host.create(it, Kind::Thin, 16).unwrap());
    host.settle();
    let (end, records) = (host.pool.end(), [(kept, [7; _])]);
    for ids in [[gone, gone], [gone, kept]] {
        assert_eq!(host.pool.delete_all(&ids, &records), Err(Error::Invalid));
    }
    assert_eq!(host.pool.end(), end);
    host.pool.delete_all(&[gone], &records).unwrap();
    host.seal();
    host.restart();
    assert!(host.pool.find("gone").is_none());
    assert_eq!(
        host.pool.find("kept").unwrap().properties.metadata,
        records[0].1
    );
}
