//! Starting the controllers, and finding disks.

use std::task::Poll;

use platform::disk::{Disk as _, Sector};
use platform::pci;
use platform::usb::{Error, MAX_DEVICES, Options};

use crate::model::bridge::{Bridge, Glitch, Stage};
use crate::model::device::{Device, Function, Refusal, Speed};
use crate::model::{MS, SECOND, drive};
use crate::rig::{DIRECT, Rig, SERIAL, SOCKETS, Socket, Stepping};

const FOUR_TERABYTES: u64 = 7_814_037_168;

#[test]
fn nothing_is_touched_before_the_first_poll() {
    let rig = Rig::new(DIRECT);
    drop((rig.usb.scan(), rig.open(SERIAL, Options::default())));
    assert_eq!(rig.now(), 0, "every register access takes time");
}

#[test]
fn disk_works_in_every_socket_with_either_window_and_context_size() {
    let deepest = Socket(&[2, 1, 2, 3, 4, 1], Speed::Super, Speed::Super);
    for socket in SOCKETS.into_iter().chain([deepest]) {
        for (stepping, context_bytes) in [(Stepping::B0, 32), (Stepping::C0, 64)] {
            let rig = Rig::on(stepping, socket);
            rig.machine().xhci.context_bytes = context_bytes;
            let [info] = &rig.scan().unwrap()[..] else {
                panic!("{socket:?}")
            };
            assert_eq!((info.port.numbers(), info.unusable), (socket.0, None));
            assert_eq!(info.id.to_string(), "152d:0578:S3Z9NB0K");
            assert_eq!(
                (&*info.vendor, &*info.model, info.bytes()),
                ("Model", "Portable SSD", 256_060_514_304)
            );
            assert!(rig.bridge(|it| it.drive.cache.is_empty() && it.drive.medium.is_empty()));
            rig.round_trip(&mut rig.disk(), 7);
        }
    }
}

#[test]
fn missing_link_or_firmware_is_reported_and_retried() {
    let rig = Rig::new(DIRECT);
    rig.machine().pcie.is_link_broken = true;
    assert_eq!(rig.scan(), Err(Error::Pci(pci::Error::LinkDown)));
    rig.machine().pcie.is_link_broken = false;
    let firmware = rig.machine().pcie.firmware.take();
    assert_eq!(rig.scan(), Err(Error::NoFirmware));
    rig.machine().pcie.eeprom = firmware;
    rig.round_trip(&mut rig.disk(), 0);
}

#[test]
fn firmware_that_reports_no_version_is_used() {
    let rig = Rig::new(DIRECT);
    rig.machine().pcie.firmware = Some(0);
    rig.round_trip(&mut rig.disk(), 0);
}

#[test]
fn slowly_starting_firmware_is_awaited() {
    let rig = Rig::new(DIRECT);
    rig.machine().pcie.firmware_start_us = 80 * MS;
    assert_eq!(rig.scan().unwrap().len(), 1);
}

#[test]
fn old_firmware_refuses_only_disks_behind_a_translator() {
    let rig = Rig::new(SOCKETS[1]);
    rig.plug(SOCKETS[2], Device::disk(Speed::Full, "STICK"));
    rig.machine().pcie.firmware = Some(0x0137ad);
    let errors: Vec<_> = rig.scan().unwrap().iter().map(|it| it.unusable).collect();
    assert_eq!(errors, [None, Some(Error::OldFirmware)]);
}

#[test]
fn stick_with_small_control_packets_is_found_beside_a_keyboard() {
    let rig = Rig::new(SOCKETS[2]);
    rig.machine().device(rig.socket.0).control_packet = 8;
    rig.plug(
        SOCKETS[1],
        Device::new(Speed::Low, [1, 2], Function::Keyboard),
    );
    assert_eq!(rig.scan().unwrap().len(), 1);
    rig.round_trip(&mut rig.disk(), 0);
}

#[test]
fn device_that_breaks_during_enumeration_harms_no_other() {
    let rig = Rig::new(SOCKETS[2]);
    let mut disk = rig.disk();
    for refusal in [Refusal::Stall, Refusal::Silence, Refusal::Nak] {
        for requests in 0..7 {
            let mut broken = Device::disk(Speed::High, "BROKEN");
            broken.breaks_after = Some((requests, refusal));
            rig.plug(SOCKETS[1], broken);
            rig.machine().advance(SECOND);
            assert!(
                rig.scan().unwrap()[0].unusable.is_some(),
                "{refusal:?} {requests}"
            );
            assert_eq!(rig.machine().xhci.enabled_slots(), 2);
            rig.round_trip(&mut disk, 0);
            rig.machine().port(SOCKETS[1].0).unplug();
        }
    }
}

#[test]
fn device_that_takes_no_address_is_not_left_listening_to_address_zero() {
    let rig = Rig::new(SOCKETS[2]);
    let mut broken = Device::disk(Speed::High, "BROKEN");
    broken.breaks_after = Some((0, Refusal::Silence));
    rig.plug(SOCKETS[1], broken);
    rig.round_trip(&mut rig.disk(), 0);
}

#[test]
fn surplus_devices_are_named() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    for hub in 1..=4 {
        rig.machine().port(&[1, hub]).plug(Device::hub(Speed::High));
        for port in 1..=3 {
            rig.machine()
                .port(&[1, hub, port])
                .plug(Device::disk(Speed::High, ""));
        }
    }
    rig.machine().advance(SECOND);
    let errors: Vec<_> = rig
        .scan()
        .unwrap()
        .iter()
        .filter_map(|it| it.unusable)
        .collect();
    assert_eq!(errors, [Error::TooManyDevices; 18 - MAX_DEVICES as usize]);
    rig.round_trip(&mut disk, 0);
}

#[test]
fn disk_that_appears_or_becomes_ready_ten_seconds_late_is_found() {
    for socket in [DIRECT, SOCKETS[1]] {
        for (connect_us, ready_at, error) in [
            (10 * SECOND, 0, Error::NotFound),
            (0, 10 * SECOND, Error::NotReady),
        ] {
            let rig = Rig::new(socket);
            rig.machine().device(socket.0).connect_us = connect_us;
            rig.bridge(|it| it.drive.ready_at = ready_at);
            let mut disk = rig.open(SERIAL, Options::default());
            assert_eq!(rig.connect(&mut disk), Err(error));
            rig.reconnect(&mut disk);
            assert!(rig.now() < 14 * SECOND);
            rig.round_trip(&mut disk, 0);
        }
    }
}

#[test]
fn scan_resets_a_bridge_that_stays_unready() {
    let rig = Rig::new(DIRECT);
    let error_after = |seconds: u64| {
        rig.machine().advance(seconds * SECOND);
        rig.scan().unwrap()[0].unusable
    };
    rig.bridge(|it| it.drive.ready_at = u64::MAX);
    assert_eq!(error_after(0), Some(Error::NotReady));
    rig.bridge(|it| it.reset_makes_ready = true);
    assert_eq!(error_after(10), Some(Error::NotReady));
    assert_eq!(error_after(3), None);
}

#[test]
fn disk_whose_serial_number_comes_late_is_found() {
    let rig = Rig::new(DIRECT);
    rig.machine().device(DIRECT.0).serial = "";
    assert_eq!(rig.scan().unwrap()[0].id.serial, "");
    rig.machine().device(DIRECT.0).serial = SERIAL;
    rig.round_trip(&mut rig.disk(), 0);
}

#[test]
fn unusable_disks_are_refused_by_name() {
    let refusal = |change: fn(&mut Bridge)| {
        let rig = Rig::new(DIRECT);
        rig.bridge(change);
        rig.connect(&mut rig.open(SERIAL, Options::default()))
    };
    assert_eq!(
        refusal(|it| it.drive.sector_bytes = 4096),
        Err(Error::SectorSize(4096))
    );
    assert_eq!(refusal(|it| it.drive.sectors = 0), Err(Error::NoMedium));
}

#[test]
fn disks_around_and_over_two_tebibytes_work_to_their_end() {
    let rig = Rig::new(DIRECT);
    for sectors in [
        (1 << 32) - 1,
        1 << 32,
        (1 << 32) + 1,
        FOUR_TERABYTES,
        1 << 33,
    ] {
        for wraps in [false, true] {
            rig.bridge(|it| (it.drive.sectors, it.drive.wraps_capacity) = (sectors, wraps));
            let mut disk = rig.disk();
            assert_eq!(disk.sectors(), Sector(sectors));
            rig.round_trip(&mut disk, sectors - 4);
        }
    }
}

#[test]
fn glitch_while_probing_does_not_shrink_a_disk() {
    for wraps in [false, true] {
        let rig = Rig::new(DIRECT);
        rig.bridge(|it| {
            (it.drive.sectors, it.drive.wraps_capacity) = (FOUR_TERABYTES, wraps);
            it.target = Some(drive::READ_CAPACITY_16);
            it.glitches
                .push_back(Glitch::Refuse(Stage::Data, Refusal::Nak));
        });
        assert_eq!(rig.disk().sectors(), Sector(FOUR_TERABYTES));
    }
}

#[test]
fn open_disk_is_exclusive_and_its_twin_is_never_taken_for_it() {
    let rig = Rig::new(DIRECT);
    rig.plug(SOCKETS[1], Device::disk(Speed::High, SERIAL));
    assert_eq!(
        rig.connect(&mut rig.open(SERIAL, Options::default())),
        Err(Error::Ambiguous)
    );
    let options = Options {
        port: Some(rig.scan().unwrap()[1].port),
        ..Options::default()
    };
    let mut disk = rig.open(SERIAL, options);
    rig.reconnect(&mut disk);
    assert_eq!(
        rig.connect(&mut rig.open(SERIAL, options)),
        Err(Error::InUse)
    );
    rig.round_trip(&mut disk, 0);
    rig.unplug();
    assert!(rig.flush(&mut disk).is_err());
    assert_eq!(rig.connect(&mut disk), Err(Error::NotFound));
}

/// Calls `disturb` after each number of polls of a scan that finds a new disk, then expects the disk to work.
fn disturb_scans(socket: Socket, disturb: impl Fn(&Rig)) {
    let rig = Rig::new(socket);
    rig.scan().unwrap();
    for polls in (1..).step_by(3) {
        rig.plug(socket, rig.unplug());
        let mut scan = rig.usb.scan();
        let is_complete = (0..polls).any(|_| {
            rig.machine().advance(100 * MS);
            scan.poll() != Poll::Pending
        });
        disturb(&rig);
        rig.round_trip(&mut rig.disk(), 0);
        assert_eq!(rig.machine().xhci.enabled_slots(), 2);
        if is_complete {
            break;
        }
    }
}

#[test]
fn scan_may_be_abandoned_at_any_point() {
    disturb_scans(DIRECT, |rig| rig.machine().advance(3600 * SECOND));
}

#[test]
fn disk_may_be_replugged_at_any_point_of_a_scan() {
    for socket in [DIRECT, SOCKETS[2]] {
        disturb_scans(socket, |rig| rig.plug(socket, rig.unplug()));
    }
}
