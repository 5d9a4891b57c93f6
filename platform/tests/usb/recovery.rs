//! One fault at a time, with the outcome that it must have.

use platform::disk::{Disk as _, Failure, Fault, Operation, Tag};
use platform::usb::{COMMAND_TIMEOUT_US, Error};

use crate::model::bridge::{Glitch, Shortfall, Stage};
use crate::model::device::{Device, Refusal};
use crate::model::{SECOND, drive};
use crate::rig::{DIRECT, Rig, SOCKETS, pattern};

/// The glitches that a retry cures, if need be after reset recovery.
pub const TRANSIENT: [Glitch; 21] = [
    Glitch::Refuse(Stage::Command, Refusal::Stall),
    Glitch::Refuse(Stage::Command, Refusal::Silence),
    Glitch::Refuse(Stage::Command, Refusal::Nak),
    Glitch::Refuse(Stage::Data, Refusal::Stall),
    Glitch::Refuse(Stage::Data, Refusal::Silence),
    Glitch::Refuse(Stage::Data, Refusal::Nak),
    Glitch::Refuse(Stage::Status, Refusal::Stall),
    Glitch::Refuse(Stage::Status, Refusal::Silence),
    Glitch::Refuse(Stage::Status, Refusal::Nak),
    Glitch::Refuse(Stage::Status, Refusal::Babble),
    Glitch::Noise(Stage::Command),
    Glitch::Noise(Stage::Data),
    Glitch::Noise(Stage::Status),
    Glitch::Delay(8 * SECOND),
    Glitch::Delay(COMMAND_TIMEOUT_US + SECOND),
    Glitch::PhaseError,
    Glitch::WrongTag,
    Glitch::Partial,
    Glitch::Fail(drive::MEDIUM_ERROR),
    Glitch::Fail(drive::POWER_ON),
    Glitch::Fail(drive::BECOMING_READY),
];

/// What any command may report when the drive has lost its cache.
pub const CACHE_LOSSES: [drive::Sense; 4] = [
    drive::POWER_ON,
    drive::BECOMING_READY,
    drive::DEFERRED_ERROR,
    drive::ABORTED,
];

/// The faults after which a disk has to be found again.
pub const OUTAGES: [fn(&Rig); 9] = [
    |rig| rig.plug(rig.socket, rig.unplug()),
    |rig| rig.machine().port(rig.socket.0).fail(),
    |rig| rig.machine().port(&rig.socket.0[..1]).fail(),
    // A brown-out restarts the disk or its first hub, and the port does not notice.
    |rig| rig.machine().device(rig.socket.0).lose_power(),
    |rig| rig.machine().device(&rig.socket.0[..1]).lose_power(),
    |rig| rig.bridge(|it| it.glitches.push_back(Glitch::Crash)),
    |rig| rig.machine().xhci.crash(),
    |rig| rig.machine().drop_link(),
    |rig| {
        rig.machine().xhci.hang();
        rig.bridge(|it| it.glitches.push_back(Glitch::Crash));
    },
];

fn retries_transient_glitches(socket: usize, shortfall: Shortfall) {
    let rig = Rig::new(SOCKETS[socket]);
    rig.bridge(|it| it.shortfall = shortfall);
    for glitch in TRANSIENT {
        // The driver stops queueing stages early after an error, so each disk is opened anew and hit twice.
        let (mut disk, data) = (rig.disk(), pattern(rig.now(), 3072));
        for first in [0, 8] {
            rig.bridge(|it| it.glitches.push_back(glitch));
            assert_eq!(rig.write(&mut disk, first, &data), Ok(Ok(())), "{glitch:?}");
            assert_eq!(rig.flush(&mut disk), Ok(Ok(())));
        }
        drop(disk);
        let mut disk = rig.disk();
        for first in [0, 8] {
            rig.bridge(|it| it.glitches.push_back(glitch));
            assert!(
                rig.read(&mut disk, first, 3072) == Ok(Ok(data.clone())),
                "{glitch:?}"
            );
        }
        assert!(rig.bridge(|it| it.glitches.is_empty()));
    }
}

#[test]
fn glitches_are_retried_on_a_root_port() {
    retries_transient_glitches(0, Shortfall::Stall);
    retries_transient_glitches(0, Shortfall::EarlyStatus);
}

#[test]
fn glitches_are_retried_behind_a_hub_and_its_translator() {
    retries_transient_glitches(1, Shortfall::Padding);
    retries_transient_glitches(2, Shortfall::ShortPacket);
}

#[test]
fn a_lost_packet_is_retried_without_a_reset_that_could_empty_the_cache() {
    for socket in [DIRECT, SOCKETS[1], SOCKETS[3]] {
        let rig = Rig::new(socket);
        rig.bridge(|it| it.reset_loses_cache = true);
        let mut disk = rig.disk();
        // After the first reset, the driver queues each stage by itself.
        for is_after_reset in [false, true] {
            if is_after_reset {
                rig.bridge(|it| it.glitches.push_back(Glitch::PhaseError));
                rig.round_trip(&mut disk, 0);
            }
            for stage in [Stage::Command, Stage::Data, Stage::Status] {
                let (glitch, data) = (
                    Glitch::Refuse(stage, Refusal::Silence),
                    pattern(rig.now(), 1024),
                );
                assert_eq!(rig.write(&mut disk, 0, &data), Ok(Ok(())));
                rig.bridge(|it| it.glitches.extend([glitch; 3]));
                assert_eq!(rig.write(&mut disk, 2, &data), Ok(Ok(())), "{stage:?}");
                assert!(rig.read(&mut disk, 0, 2048) == Ok(Ok(data.repeat(2))));
                assert_eq!(rig.flush(&mut disk), Ok(Ok(())), "{stage:?}");
                assert!(rig.medium(0, 4) == data.repeat(2));
            }
        }
    }
}

#[test]
fn lasting_noise_with_unflushed_writes_is_a_fault() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Ok(Ok(())));
    rig.bridge(|it| it.glitches.push_back(Glitch::Noise(Stage::Data)));
    assert_eq!(rig.write(&mut disk, 1, &[1; 512]), Err(Fault::Reset));
}

#[test]
fn stalls_are_cleared_at_every_position_of_the_rings() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    for first in 0..150 {
        rig.bridge(|it| {
            it.glitches
                .extend([Stage::Data, Stage::Status].map(|at| Glitch::Refuse(at, Refusal::Stall)))
        });
        rig.round_trip(&mut disk, first);
    }
}

#[test]
fn true_residue_while_probing_does_not_disable_the_check_of_residues() {
    let rig = Rig::new(DIRECT);
    rig.bridge(|it| it.shortfall = Shortfall::Padding);
    rig.bridge(|it| it.glitches.push_back(Glitch::Partial));
    let mut disk = rig.disk();
    rig.bridge(|it| it.glitches.push_back(Glitch::Partial));
    rig.round_trip(&mut disk, 0);
}

#[test]
fn bad_sector_fails_only_its_request() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Ok(Ok(())));
    rig.bridge(|it| it.glitches.extend([Glitch::Fail(drive::MEDIUM_ERROR); 20]));
    assert_eq!(rig.read(&mut disk, 8, 1024), Ok(Err(Failure::Medium)));
    assert!(matches!(disk.take_error(), Some(Error::Scsi(sense)) if sense.key == 3));
    rig.bridge(|it| it.glitches.clear());
    rig.round_trip(&mut disk, 0);
}

#[test]
fn cache_that_is_lost_during_a_read_is_a_fault() {
    let rig = Rig::new(DIRECT);
    rig.bridge(|it| it.reset_loses_cache = true);
    for glitch in CACHE_LOSSES
        .map(Glitch::LoseCache)
        .into_iter()
        .chain([Glitch::PhaseError])
    {
        let mut disk = rig.disk();
        assert_eq!(rig.write(&mut disk, 0, &[1; 1024]), Ok(Ok(())));
        rig.bridge(|it| it.glitches.push_back(glitch));
        assert_eq!(
            rig.read(&mut disk, 0, 1024).err(),
            Some(Fault::Reset),
            "{glitch:?}"
        );
    }
}

/// Failing only the request would let another user's flush succeed for writes that are gone.
#[test]
fn failed_flush_of_cached_writes_is_a_fault() {
    let rig = Rig::new(DIRECT);
    for sense in CACHE_LOSSES
        .into_iter()
        .chain([drive::MEDIUM_ERROR, drive::INVALID_OPCODE])
    {
        let mut disk = rig.disk();
        rig.round_trip(&mut disk, 0);
        assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Ok(Ok(())));
        rig.bridge(|it| it.glitches.push_back(Glitch::LoseCache(sense)));
        assert_eq!(rig.flush(&mut disk), Err(Fault::Reset), "{sense:x?}");
    }
}

#[test]
fn a_flush_may_take_fifty_seconds() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    rig.bridge(|it| it.reset_loses_cache = true);
    assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Ok(Ok(())));
    rig.bridge(|it| it.glitches.push_back(Glitch::Delay(50 * SECOND)));
    assert_eq!(rig.flush(&mut disk), Ok(Ok(())));
    assert!(rig.medium(0, 1) == [1; 512]);
}

#[test]
fn writes_that_the_bridge_keeps_aborting_are_a_fault_and_such_reads_only_fail() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    rig.bridge(|it| it.glitches.extend([Glitch::Fail(drive::ABORTED); 20]));
    assert_eq!(rig.read(&mut disk, 0, 1024), Ok(Err(Failure::Medium)));
    assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Err(Fault::Gone));
}

#[test]
fn a_disk_that_rejects_flushes_says_so() {
    let rig = Rig::new(DIRECT);
    rig.bridge(|it| it.drive.unsupported = &[drive::SYNCHRONIZE_CACHE]);
    let mut disk = rig.disk();
    assert!(!disk.rejects_flushes());
    rig.round_trip(&mut disk, 0);
    assert!(disk.rejects_flushes());
}

#[test]
fn a_parked_disk_stops_and_starts_again_for_the_next_request() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    disk.park(Tag(0)).unwrap();
    assert_eq!(rig.finish(&mut disk), Ok(Ok(())));
    assert!(rig.bridge(|it| it.drive.is_stopped));
    rig.round_trip(&mut disk, 0);
}

#[test]
fn a_bridge_that_no_reset_revives_has_its_power_cycled() {
    for socket in [DIRECT, SOCKETS[1]] {
        let rig = Rig::new(socket);
        let mut disk = rig.disk();
        rig.machine().device(socket.0).is_latched_up = true;
        assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Err(Fault::Gone));
        rig.reconnect(&mut disk);
        rig.round_trip(&mut disk, 0);
    }
}

#[test]
fn scan_does_not_swallow_a_unit_attention() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Ok(Ok(())));
    rig.bridge(|it| it.drive.restart());
    assert!(rig.scan().unwrap()[0].is_in_use);
    assert_eq!(rig.flush(&mut disk), Err(Fault::Reset));
}

#[test]
fn outage_during_a_read_ends_its_dma_and_the_disk_returns() {
    for &socket in &SOCKETS[..4] {
        let rig = Rig::new(socket);
        for (index, outage) in OUTAGES.iter().enumerate() {
            let (mut disk, segments) = (rig.disk(), [rig.segment(0, 4096)]);
            rig.submit(&mut disk, Tag(0), Operation::Read, 0, &segments, &[0; 4096]);
            disk.kick();
            outage(&rig);
            let start = rig.now();
            assert_eq!(
                rig.finish(&mut disk),
                Err(Fault::Gone),
                "{socket:?} {index}"
            );
            let limit_us = COMMAND_TIMEOUT_US + 13 * SECOND;
            assert!(rig.now() < start + limit_us, "{socket:?} {index}");
            rig.reclaim(&segments);
            rig.reconnect(&mut disk);
            rig.round_trip(&mut disk, 0);
        }
    }
}

#[test]
fn replacement_is_never_written_and_the_disk_is_found_in_another_socket() {
    for (socket, other) in [
        (DIRECT, SOCKETS[3]),
        (SOCKETS[3], DIRECT),
        (SOCKETS[2], SOCKETS[4]),
    ] {
        for is_scanned in [false, true] {
            let mut rig = Rig::new(socket);
            let mut disk = rig.disk();
            let original = rig.unplug();
            rig.plug(socket, Device::disk(socket.1, "STRANGER"));
            rig.machine().advance(SECOND);
            if is_scanned {
                assert_eq!(rig.scan().unwrap()[0].id.serial, "STRANGER");
            }
            assert_eq!(rig.write(&mut disk, 0, &[1; 512]), Err(Fault::Gone));
            assert_eq!(rig.connect(&mut disk), Err(Error::NotFound));
            assert!(rig.bridge(|it| it.drive.cache.is_empty() && it.drive.medium.is_empty()));
            rig.plug(other, original);
            rig.socket = other;
            rig.reconnect(&mut disk);
            rig.round_trip(&mut disk, 0);
        }
    }
}
