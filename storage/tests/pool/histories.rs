//! After any history and any power cut, the pool holds a prefix of its operations that includes all durable ones.

use storage::*;

use crate::host::{Host, SMALL, checksum};
use crate::model::Model;
use crate::seeds;

#[test]
fn the_power_is_cut_after_every_write_of_short_histories() {
    let (mut cuts, mut dropped_syncs) = (0, 0);
    for seed in seeds(4) {
        let mut host = Host::new(SMALL, seed, seed % 4 != 0);
        let mut model = Model::new(&host);
        host.cuts = Some(Vec::new());
        (0..60).for_each(|_| model.act(&mut host));
        host.settle();
        for (disk, durable) in host.cuts.unwrap() {
            let mut host = Host::open(disk, seed, checksum).unwrap();
            assert!(host.pool.end() >= durable);
            assert_eq!(host.audit(), Audit::default());
            model.verify(&mut host);
            model.verify_trees(&mut host);
            cuts += 1;
            dropped_syncs += u32::from(host.pool.health().dropped_sync);
        }
    }
    assert!(
        cuts > 200 && dropped_syncs > 0,
        "{cuts} cuts, {dropped_syncs} torn syncs"
    );
}

#[test]
fn long_histories_survive_restarts_and_leak_nothing() {
    for seed in seeds(12) {
        // The first is full most of the time.
        let geometry = [
            Geometry {
                bytes: 20 << 20,
                ..SMALL
            },
            SMALL,
            Geometry::for_disk(1 << 28),
        ][seed as usize % 3];
        let mut host = Host::new(geometry, seed, seed % 4 != 0);
        let mut model = Model::new(&host);
        for _ in 0..40 {
            host.has_straggler = host.rng.u32(..3) == 0;
            (0..host.rng.u32(..120)).for_each(|_| model.act(&mut host));
            let (durable, applied) = (host.pool.durable(), host.pool.applied());
            // A restart need not be a power cut, and the next one may come during its recovery.
            let mut disk = if host.rng.u32(..4) == 0 {
                host.io.disk.clone()
            } else {
                host.power_cut()
            };
            if host.rng.u32(..4) == 0 {
                disk.writes_left = Some(host.rng.u32(..3));
                disk = Host::open(disk, seed, checksum).unwrap().power_cut();
            }
            host = Host::open(disk, host.rng.u64(..), checksum).unwrap();
            assert!(host.pool.end() >= durable && host.pool.applied() >= applied);
            assert_eq!(host.audit(), Audit::default());
            model.rewind(&host);
            model.verify(&mut host);
        }
        model.verify_trees(&mut host);
        for id in Vec::from_iter(host.pool.datasets().map(|it| it.id)) {
            host.retry(|pool, _| pool.delete(id)).unwrap();
        }
        host.settle();
        assert_eq!(host.pool.usage().used, 0);
    }
}

#[test]
fn a_disk_that_stops_writing_loses_nothing_durable() {
    for seed in seeds(30) {
        let mut host = Host::new(SMALL, seed, true);
        let mut model = Model::new(&host);
        model.tolerates_errors = true;
        host.io.disk.writes_left = Some(host.rng.u32(..400));
        while host.pool.health().failure.is_none() {
            model.act(&mut host);
        }
        assert_eq!(host.create("late", Kind::Thin, 1), Err(Error::DiskFailed));
        model.verify(&mut host);
        // Requests in flight fail, too. The power cut would let some succeed, and record a failed write as lost.
        while host.step() {}
        let durable = host.pool.durable();
        host.restart();
        assert!(host.pool.end() >= durable);
        assert_eq!(model.verify(&mut host), 0);
    }
}
