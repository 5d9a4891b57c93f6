//! Differences are no larger than they must be, and cheap operations stay cheap. The model checks that they are right.

use storage::Changed::{ToData, ToZeros};
use storage::requests::{OnFailure, Requests, Sectors};
use storage::*;

use crate::host::{Host, SMALL, checksum, properties};

const LEAF_BLOCKS: u32 = 46 * CHUNK_BLOCKS;

#[test]
fn changes_in_the_log_are_found_by_block_and_without_a_checkpoint() {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, MAX_VOLUME_BLOCKS).unwrap();
    host.fill(volume, 0..64, 1).unwrap();
    host.settle();
    let (applied, far) = (host.pool.applied(), 1 << 29);
    host.fill(volume, 60..61, 2).unwrap();
    host.fill(volume, far..far + 2, 3).unwrap();
    host.pool.discard(volume, 17..30, 4).unwrap();
    host.fill(volume, 20..21, 5).unwrap();
    assert_eq!(
        host.changes("data", 3),
        [
            ToZeros(17..20),
            ToData(20..21),
            ToZeros(21..30),
            ToData(far..far + 2)
        ]
    );
    assert_eq!(host.pool.applied(), applied);
}

#[test]
fn new_snapshots_and_clones_are_walked_without_a_checkpoint() {
    let mut host = Host::new(Geometry::for_disk(1 << 30), 1, true);
    let volume = host.create("data", Kind::Thin, LEAF_BLOCKS).unwrap();
    host.fill(volume, 0..16, 1).unwrap();
    host.settle();
    let applied = host.pool.applied();
    host.fill(volume, 16..48, 2).unwrap();
    let old = host.snapshot(volume, "old").unwrap();
    host.pool.discard(volume, 32..LEAF_BLOCKS, 3).unwrap();
    host.fill(volume, 70..71, 4).unwrap();
    host.snapshot(volume, "new").unwrap();
    host.fill(volume, 90..91, 5).unwrap();
    let clone = host
        .pool
        .create(properties("clone", Kind::Thin, LEAF_BLOCKS), Some(old))
        .unwrap();
    host.fill(clone, 3..4, 6).unwrap();
    assert_eq!(
        host.difference("old", "new"),
        [ToZeros(32..48), ToZeros(64..70), ToData(70..71)]
    );
    assert_eq!(
        host.difference("new", "data"),
        [ToZeros(80..90), ToData(90..91)]
    );
    assert_eq!(host.difference("old", "clone"), [ToData(3..4)]);
    assert_eq!(
        host.changes("clone", 2),
        [ToData(3..4), ToData(16..32), ToData(32..48)]
    );
    assert_eq!(host.pool.applied(), applied);
}

#[test]
fn the_backlog_foresees_what_a_checkpoint_will_find() {
    let mut host = Host::new(Geometry::for_disk(1 << 30), 1, true);
    let thin = host.create("thin", Kind::Thin, LEAF_BLOCKS).unwrap();
    let small = host.create("small", Kind::Reserved, 32).unwrap();
    host.fill(small, 0..16, 1).unwrap();
    host.settle();
    let mut backlog = Backlog::default();
    for _ in 0..3 {
        host.fill(thin, 0..33, 2).unwrap();
        host.fill(small, 15..17, 2).unwrap();
        backlog.update(&host.pool);
    }
    let template = host.snapshot(thin, "template").unwrap();
    host.snapshot(small, "old").unwrap();
    host.fill(small, 0..1, 3).unwrap();
    let mut chunks = |pool: &Pool| {
        backlog.update(pool);
        let [thin, template, small] = [thin, template, small].map(|it| backlog.forecast(pool, it));
        let growth = backlog.usage(pool).used - pool.usage().used;
        [
            thin.mapped_bytes,
            template.mapped_bytes,
            small.mapped_bytes,
            small.displaced_bytes,
            growth,
        ]
        .map(|it| it / CHUNK_BYTES as u64)
    };
    assert_eq!(chunks(&host.pool), [3, 3, 2, 1, 5]);
    host.settle();
    assert_eq!(chunks(&host.pool), [3, 3, 2, 0, 0]);
    assert_eq!(backlog.steps(), 0);
}

#[test]
fn two_branches_differ_in_what_either_has_changed() {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 100 * LEAF_BLOCKS).unwrap();
    for block in (0..50).map(|it| it * LEAF_BLOCKS) {
        host.fill(volume, block..block + 1, 1).unwrap();
    }
    let base = host.snapshot(volume, "base").unwrap();
    let clone = host
        .pool
        .create(
            properties("clone", Kind::Thin, 200 * LEAF_BLOCKS),
            Some(base),
        )
        .unwrap();
    host.fill(volume, 16..17, 2).unwrap();
    let left = host.snapshot(volume, "left").unwrap();
    host.fill(clone, 0..1, 2).unwrap();
    host.settle();
    host.restart();
    let before = host.io.disk.counts.read;
    assert_eq!(
        host.difference("left", "clone"),
        [ToData(0..16), ToZeros(16..32)]
    );
    assert_eq!(
        host.io.disk.counts.read - before,
        8 * BLOCK_BYTES as u64,
        "one path of each tree"
    );

    // Both snapshots hold the first chunk, so deleting either would not free it.
    host.fill(volume, 0..32, 3).unwrap();
    host.settle();
    for snapshot in [base, left] {
        let mut count = Reclaimable::default();
        let step = || {
            host.retry(|pool, io| pool.count_snapshot_only(io, snapshot, volume, &mut count))
                .unwrap()
        };
        assert_eq!(
            std::iter::repeat_with(step).flatten().next(),
            Some(CHUNK_BYTES as u64)
        );
    }
}

#[test]
fn updates_of_metadata_force_no_checkpoint() {
    let mut host = Host::new(Geometry::for_disk(8 << 30), 1, true);
    let volume = host.create("data", Kind::Thin, 1).unwrap();
    let (applied, mut wanted) = (host.pool.applied(), properties("data", Kind::Thin, 1));
    for barrier in 0..2000u64 {
        wanted.metadata[40..48].copy_from_slice(&barrier.to_le_bytes());
        host.pool.update(volume, wanted.clone()).unwrap();
        host.sync();
    }
    host.restart();
    assert_eq!(
        (
            host.pool.applied(),
            host.pool.get(volume).unwrap().properties
        ),
        (applied, &wanted)
    );
}

#[test]
fn a_power_cut_takes_back_at_most_64_mib_of_chunks() {
    let mut host = Host::new(Geometry::for_disk(8 << 30), 1, true);
    let volume = host.create("data", Kind::Thin, 1).unwrap();
    let mut unsynced = 0;
    while let Ok(write) = host.pool.begin_write(&mut host.io, volume, 0, &[0], 1) {
        host.pool.finish_write(write, Ok(()));
        unsynced += CHUNK_BYTES;
    }
    while host.step() {}
    assert_eq!((unsynced, host.pool.durable()), (64 << 20, host.pool.end()));
}

#[test]
fn a_huge_discard_is_spread_over_checkpoints_and_holds_up_no_write() {
    let mut host = Host::new(Geometry::for_disk(8 << 30), 1, true);
    let [huge, other] =
        ["huge", "other"].map(|it| host.create(it, Kind::Thin, MAX_VOLUME_BLOCKS).unwrap());
    let discard = |pool: &mut Pool, io: &mut dyn Queue, from| {
        pool.discard_part(io, huge, from..MAX_VOLUME_BLOCKS, 2)
    };
    assert_eq!(
        discard(&mut host.pool, &mut host.io, 0),
        Ok(MAX_VOLUME_BLOCKS)
    );
    (0..3000).for_each(|leaf| host.count_write(huge, leaf * LEAF_BLOCKS, &[0]));
    host.settle();
    let mut next = host.retry(|pool, io| discard(pool, io, 0)).unwrap();
    while let Ok(end) = discard(&mut host.pool, &mut host.io, next) {
        next = end;
    }
    assert!((2000..2300).contains(&(next / LEAF_BLOCKS)));
    let write = host
        .pool
        .begin_write(&mut host.io, other, 0, &[0], 1)
        .unwrap();
    host.pool.finish_write(write, Ok(()));
    while next < MAX_VOLUME_BLOCKS {
        next = host.retry(|pool, io| discard(pool, io, next)).unwrap();
    }
    host.settle();
    assert_eq!(
        (host.pool.get(huge).unwrap().mapped_bytes, host.audit()),
        Default::default()
    );
}

#[test]
fn a_request_that_is_logged_in_part_does_not_reach_its_position() {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 1 << 20).unwrap();
    let mut queue = Requests::new(host.pool);
    let client = queue.open_client(OnFailure::Stop).unwrap();
    // Each write overwrites the end of one chunk and starts another, until there is no space for that.
    for chunk in 0.. {
        let (at, position) = (
            Sectors::of_blocks(volume, 16 * chunk + 15..16 * chunk + 17),
            2 * u64::from(chunk) + 2,
        );
        queue
            .write(client, 0, at, position, &[0; 2 * BLOCK_BYTES])
            .unwrap();
        queue.run(&mut host.io.disk);
        let is_full = queue.take_completion(client).unwrap().result == Err(Error::Full);
        assert_eq!(
            queue.pool().get(volume).unwrap().position,
            position - u64::from(is_full)
        );
        if is_full {
            break;
        }
        if chunk == 0 {
            queue.flush(client, 0).unwrap();
            queue.run(&mut host.io.disk);
            queue.take_completion(client).unwrap();
            let reopened =
                Pool::open(&mut host.io.disk.clone(), Checksums::uniform(checksum)).unwrap();
            assert_eq!(reopened.get(volume).unwrap().position, position);
        }
    }
}

#[test]
fn a_failed_write_of_a_stream_counts_as_changed_after_all_others() {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 1 << 20).unwrap();
    let mut queue = Requests::new(host.pool);
    let client = queue.open_client(OnFailure::Stop).unwrap();
    for (blocks, position) in [(0..1, 2), (16..32, 4)] {
        let data = vec![1; blocks.len() * BLOCK_BYTES];
        queue
            .write(
                client,
                0,
                Sectors::of_blocks(volume, blocks),
                position,
                &data,
            )
            .unwrap();
    }
    while queue.poll() {}
    let first = queue.next_command().unwrap();
    queue.complete(first.tag, Err(DiskError));
    while let Some(command) = queue.next_command() {
        match command == first {
            true => queue.complete(first.tag, Err(DiskError)),
            false => queue.execute(command, &mut host.io.disk),
        }
    }
    queue.run(&mut host.io.disk);
    assert_eq!(queue.pool().get(volume).unwrap().position, 5);
    assert_eq!(
        queue.with_pool(|pool, io| pool.next_change(io, volume, 0, 5)),
        Ok(ToData(0..1))
    );
}
