//! What the pool reads, writes and occupies, counted at the simulated disk. `--nocapture` shows the figures.

use storage::*;

use crate::disk::{BLOCK, Counts};
use crate::host::{Host, checksum, properties};

const MIB: u64 = 1 << 20;
const GIB_BLOCKS: u32 = 1 << 18;
const CARD_BYTES: u64 = 32_000_000_000;

fn card(has_cache: bool) -> Host {
    Host::new(Geometry::for_disk(CARD_BYTES), 1, has_cache)
}

/// The cost of `work`, including its checkpoints.
fn cost(host: &mut Host, work: impl FnOnce(&mut Host)) -> Counts {
    host.settle();
    let before = host.io.disk.counts;
    work(host);
    host.settle();
    let after = host.io.disk.counts;
    Counts {
        read: after.read - before.read,
        written: after.written - before.written,
        flushes: after.flushes - before.flushes,
    }
}

#[track_caller]
fn at_most<T: PartialOrd + std::fmt::Display>(name: &str, value: T, limit: T) {
    println!("{name}: {value:.3}");
    assert!(value <= limit, "{name} exceeds {limit}");
}

#[test]
fn creating_snapshotting_cloning_and_growing_cost_the_same_at_any_size() {
    let [small, large] = [32, 320].map(|gib| {
        let (host, blocks) = (&mut card(true), gib * GIB_BLOCKS);
        let create = cost(host, |it| {
            _ = it.create("data", Kind::Thin, blocks).unwrap()
        });
        let volume = host.id("data");
        (0..gib).for_each(|it| {
            host.fill(volume, it * GIB_BLOCKS..it * GIB_BLOCKS + 1, 1)
                .unwrap()
        });
        let snapshot = cost(host, |it| _ = it.snapshot(volume, "s").unwrap());
        let origin = Some(host.id("s"));
        let clone = cost(host, |it| {
            _ = it
                .pool
                .create(properties("c", Kind::Thin, blocks), origin)
                .unwrap()
        });
        let grow = cost(host, |it| {
            it.pool
                .update(volume, properties("data", Kind::Thin, 2 * blocks))
                .unwrap()
        });
        [create, snapshot, clone, grow].map(|it| it.written)
    });
    assert_eq!(small, large);
    at_most(
        "create, snapshot, clone or grow, bytes",
        small.into_iter().max().unwrap(),
        MIB,
    );
}

#[test]
fn writes_are_amplified_little() {
    let blocks = GIB_BLOCKS * std::env::var("HEARTH_LONG").map_or(4, |_| 12);
    let (host, sums) = (&mut card(false), [checksum(&[0; BLOCK_BYTES]); 16]);
    let volume = host.create("data", Kind::Reserved, blocks).unwrap();
    let ratio =
        |counts: Counts, blocks: u32| counts.written as f64 / (u64::from(blocks) * BLOCK) as f64;
    let sequential = |host: &mut Host| {
        ratio(
            cost(host, |it| {
                (0..blocks)
                    .step_by(16)
                    .for_each(|block| it.count_write(volume, block, &sums))
            }),
            blocks,
        )
    };
    let random = |host: &mut Host, count| {
        let targets: Vec<_> = (0..count).map(|_| host.rng.u32(..blocks)).collect();
        ratio(
            cost(host, |it| {
                targets
                    .iter()
                    .for_each(|block| it.count_write(volume, *block, &sums[..1]))
            }),
            count,
        )
    };
    sequential(host);
    at_most("sequential", sequential(host), 1.1);
    at_most("random", random(host, GIB_BLOCKS), 2.5);
    let snapshot = host.snapshot(volume, "first").unwrap();
    at_most("sequential after a snapshot", sequential(host), 1.1);
    host.pool.delete(snapshot).unwrap();
    host.snapshot(volume, "second").unwrap();
    // The first write to a shared chunk copies all 16 blocks, and may have a leaf to itself.
    at_most("random after a snapshot", random(host, 10_000), 19.0);
}

#[test]
fn a_sync_is_one_flush() {
    const SYNCS: u32 = 20_000;
    let host = &mut card(true);
    let volume = host.create("data", Kind::Thin, SYNCS).unwrap();
    let counts = cost(host, |host| {
        for block in 0..SYNCS {
            host.fill(volume, block..block + 1, 0).unwrap();
            host.sync();
        }
    });
    at_most(
        "flushes for a sync",
        counts.flushes as f64 / f64::from(SYNCS),
        1.1,
    );
}

#[test]
fn opening_with_a_full_journal_and_the_longest_sync_reads_little() {
    let (host, sums) = (&mut card(true), [checksum(&[0; BLOCK_BYTES]); 16]);
    let volume = host.create("data", Kind::Thin, GIB_BLOCKS).unwrap();
    host.fill(volume, 0..1, 0).unwrap();
    // A read that never ends keeps checkpoints from emptying the journal.
    let _read = host.pool.begin_read(&mut host.io, volume, 0..1).unwrap();
    for block in 0..32_200 {
        host.count_write(volume, block, &sums[..1]);
        host.sync();
    }
    while let Ok(write) = host.pool.begin_write(&mut host.io, volume, 0, &sums, 1) {
        host.pool.finish_write(write, Ok(()));
    }
    host.sync();
    let end = host.pool.end();
    host.restart();
    assert_eq!(host.pool.end(), end);
    at_most("opening, bytes", host.io.disk.counts.read, 80 * MIB);
}

#[test]
fn memory_is_bounded() {
    for (bytes, limit) in [
        (64 * MIB, 3 * MIB),
        (1 << 30, 5 * MIB),
        (8 << 30, 10 * MIB),
        (CARD_BYTES, 16 * MIB),
        (MAX_POOL_BYTES, 64 * MIB),
    ] {
        let host = Host::new(Geometry::for_disk(bytes), 1, true);
        at_most(
            &format!("memory for a disk of {bytes} bytes"),
            requests::Requests::new(host.pool).memory_bytes() as u64,
            limit,
        );
    }
}

#[test]
fn snapshots_do_not_slow_reads() {
    let [none, many] = [0, 64].map(|snapshots| {
        let host = &mut card(true);
        let volume = host.create("data", Kind::Thin, 1024).unwrap();
        for chunk in 0..64 {
            host.fill(volume, 16 * chunk..16 * chunk + 16, 1).unwrap();
            if chunk < snapshots {
                host.snapshot(volume, &chunk.to_string()).unwrap();
            }
        }
        assert_eq!(host.pool.datasets().count(), 1 + snapshots as usize);
        host.settle();
        host.restart();
        cost(host, |it| {
            assert_eq!(it.read(volume, 0..1024), [Some(1); 1024])
        })
        .read
    });
    assert_eq!(none, many);
}

#[test]
fn a_disk_of_8_gib_holds_60_volumes_with_64_snapshots_each() {
    let host = Host::new(Geometry::for_disk(8 << 30), 1, true);
    assert!(host.pool.free_datasets() >= 60 * (1 + dataset_info::MAX_SNAPSHOTS));
}

#[test]
fn small_disks_lose_little_space() {
    for (mib, limit) in [(64, 19), (1024, 45), (8192, 290)] {
        let host = Host::new(Geometry::for_disk(mib * MIB), 1, true);
        at_most(
            &format!("overhead on {mib} MiB"),
            mib - host.pool.usage().capacity / MIB,
            limit,
        );
    }
}
