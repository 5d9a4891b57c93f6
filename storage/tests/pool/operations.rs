//! Reservations, a full pool, differences, and refusals.

use storage::*;

use crate::host::{Host, SMALL, properties};

const CHUNK: u64 = CHUNK_BYTES as u64;

#[test]
fn a_full_pool_keeps_its_reservations_and_can_overwrite_discard_and_delete() {
    let mut host = Host::new(SMALL, 1, true);
    let reserved = host.create("reserved", Kind::Reserved, 3200).unwrap();
    let thin = host.create("thin", Kind::Thin, 1 << 20).unwrap();
    assert_eq!(host.fill(thin, 0..1 << 20, 1), Err(Error::Full));
    let usage = host.pool.usage();
    assert!(
        (usage.used + usage.reserved).abs_diff(usage.capacity) < 3 * CHUNK,
        "{usage:?}"
    );
    assert_eq!(host.create("more", Kind::Reserved, 64), Err(Error::Full));
    let grown = properties("reserved", Kind::Reserved, 4000);
    assert_eq!(
        host.retry(|pool, _| pool.update(reserved, grown.clone())),
        Err(Error::Full)
    );
    for value in [2, 3] {
        host.fill(reserved, 0..3200, value).unwrap();
        host.fill(thin, 5..500, value).unwrap();
    }

    let snapshot = host.snapshot(thin, "before").unwrap();
    assert_eq!(host.fill(thin, 0..64, 4), Err(Error::Full));
    host.retry(|pool, _| pool.delete(snapshot)).unwrap();
    host.fill(thin, 0..64, 4).unwrap();
    host.retry(|pool, _| pool.discard(thin, 0..320, 5)).unwrap();
    host.fill(thin, 9000..9160, 6).unwrap();
    host.retry(|pool, _| pool.delete(thin)).unwrap();
    host.retry(|pool, _| pool.update(reserved, grown.clone()))
        .unwrap();
    assert_eq!(host.read(reserved, 3199..3201), [Some(3), Some(0)]);
}

#[test]
fn a_snapshot_holds_exactly_what_was_overwritten_or_discarded_since() {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 4000).unwrap();
    host.fill(volume, 0..1600, 1).unwrap();
    let monday = host.snapshot(volume, "monday").unwrap();
    assert_eq!(host.reclaimable(monday), Ok(0));
    host.fill(volume, 17..18, 2).unwrap();
    host.retry(|pool, _| pool.discard(volume, 800..816, 3))
        .unwrap();
    host.snapshot(volume, "tuesday").unwrap();
    host.settle();
    assert_eq!(
        host.changes("tuesday", 2),
        [Changed::ToData(16..32), Changed::ToZeros(800..816)]
    );
    assert_eq!(host.changes("tuesday", 4), []);
    assert_eq!(host.reclaimable(monday), Ok(2 * CHUNK));
}

#[test]
fn a_refused_change_has_no_effect() {
    let mut host = Host::new(
        Geometry {
            datasets: 4,
            ..SMALL
        },
        1,
        true,
    );
    let [a, b] = ["a", "b"].map(|it| host.create(it, Kind::Thin, 32).unwrap());
    let snapshot = host.snapshot(a, "s").unwrap();
    let end = host.pool.end();
    let of = |volume, name: &str| Snapshot {
        volume,
        name: name.parse().unwrap(),
        metadata: [0; _],
    };
    let pool = &mut host.pool;
    assert_eq!(
        pool.snapshot(&[of(a, "x"), of(b, "y")]),
        Err(Error::TooManyDatasets)
    );
    assert_eq!(
        pool.snapshot(&[of(a, "x"), of(b, "x")]),
        Err(Error::NameTaken)
    );
    assert_eq!(
        pool.update(a, properties("b", Kind::Thin, 32)),
        Err(Error::NameTaken)
    );
    for result in [
        pool.snapshot(&[]),
        pool.snapshot(&[of(snapshot, "x")]),
        pool.rollback(&[Rollback {
            keep: of(a, "x"),
            target: b,
            blocks: 0,
            metadata: [0; _],
        }]),
        pool.update(a, properties("a", Kind::Thin, 31)),
        pool.update(snapshot, properties("s", Kind::Thin, 32)),
        pool.create(properties("", Kind::Thin, 1), None).map(drop),
        pool.create(properties("x", Kind::Thin, MAX_VOLUME_BLOCKS + 1), None)
            .map(drop),
        pool.create(properties("x", Kind::Thin, 31), Some(snapshot))
            .map(drop),
        pool.create(properties("x", Kind::Thin, 32), Some(a))
            .map(drop),
        pool.discard(a, 30..33, 1).map(drop),
        host.fill(a, u32::MAX - 1..u32::MAX, 1),
        host.fill(snapshot, 0..1, 1),
    ] {
        assert_eq!(result, Err(Error::Invalid));
    }
    assert_eq!(host.pool.end(), end);
}

#[test]
fn a_repeated_name_inherits_neither_data_nor_handles() {
    let mut host = Host::new(
        Geometry {
            datasets: 1,
            ..SMALL
        },
        1,
        true,
    );
    let old = host.create("data", Kind::Thin, 16).unwrap();
    host.fill(old, 0..16, 1).unwrap();
    host.pool.delete(old).unwrap();
    let new = host.create("data", Kind::Thin, 16).unwrap();
    host.fill(new, 0..1, 2).unwrap();
    host.settle();
    assert_eq!(host.read(new, 0..2), [Some(2), Some(0)]);
    assert_eq!(host.pool.delete(old), Err(Error::NotFound));
}
