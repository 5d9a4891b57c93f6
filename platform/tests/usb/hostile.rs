//! Devices that send anything. The fuzz targets `usb_parsers` and `usb_device` run these functions too.

use platform::disk::Disk as _;
use platform::usb::descriptor::{
    self, Configuration, DeviceDescriptor, Endpoint, Function, HubDescriptor,
};
use platform::usb::scsi::{self, Capacity, Inquiry, Sense, Status};
use platform::usb::{DiskId, Options, Speed};

use super::rig::{Rig, SOCKETS};

/// Checks that no parser panics, and that what they accept is safe for the controller and for a terminal.
pub fn parse(bytes: &[u8]) {
    let check = |endpoint: Endpoint, direction: u8| {
        assert!((1..=15).contains(&(endpoint.address ^ direction)));
        assert!((1..=1024).contains(&endpoint.packet_bytes) && endpoint.burst <= 15);
    };
    for speed in [Speed::Low, Speed::Full, Speed::High, Speed::Super] {
        match Configuration::parse(bytes, speed).map(|it| it.function) {
            Some(Function::Hub(status)) => check(status, 0x80),
            Some(Function::Storage(storage)) => {
                check(storage.input, 0x80);
                check(storage.output, 0);
            }
            _ => {}
        }
    }
    assert!(Configuration::total_bytes(bytes).is_none_or(|total| total >= 9));
    assert!(matches!(
        descriptor::control_packet_bytes(bytes),
        None | Some(8 | 16 | 32 | 64)
    ));
    assert!(
        HubDescriptor::parse(bytes)
            .is_none_or(|hub| (1..=15).contains(&hub.ports) && hub.think_time <= 3)
    );
    let (vendor, product) =
        DeviceDescriptor::parse(bytes).map_or((0, 0), |it| (it.vendor, it.product));
    let id = DiskId {
        vendor,
        product,
        serial: descriptor::serial(bytes),
    };
    assert_eq!(DiskId::parse(&id.to_string()), Some(id));

    if let Some(Inquiry { vendor, model, .. }) = Inquiry::parse(bytes) {
        assert!(
            vendor
                .bytes()
                .chain(model.bytes())
                .all(|byte| matches!(byte, b' '..=b'~'))
        );
    }
    for capacity in [Capacity::parse_short(bytes), Capacity::parse_long(bytes)]
        .iter()
        .flatten()
    {
        assert!(capacity.sectors.checked_mul(capacity.sector_bytes.into()) > Some(0));
    }
    if let Some(status) = Status::parse(bytes, 1) {
        assert!(
            bytes.starts_with(b"USBS\x01\0\0\0") && bytes[12..] == [u8::from(!status.has_passed)]
        );
    }
    assert!(Sense::parse(bytes).is_none_or(|sense| sense.key < 16));
    assert!(scsi::unmap_limit(bytes) == 0 || bytes[1] == 0xb0);
    assert!(!scsi::is_write_protected(bytes) || bytes[2] >= 0x80);
}

/// Changes a byte of an answer, or with the highest offsets its length.
fn edit(answer: &mut Vec<u8>, offset: u8, value: u8) {
    match usize::from(offset).checked_rem(answer.len()) {
        Some(index) if offset < 224 => answer[index] = value,
        _ => answer.resize(usize::from(value) % (answer.len() + 2), 0),
    }
}

/// Uses a disk whose answers, and those of its hubs, are edited. An edit is an answer's number, an offset and a value.
///
/// The driver must neither panic, hang nor misuse the controller, and must work again with honest devices.
pub fn attach(socket: u8, edits: Vec<[u8; 3]>) {
    let rig = Rig::new(SOCKETS[usize::from(socket) % SOCKETS.len()]);
    rig.bridge(|it| it.drive.allows_unmap = true);
    let mut number = 0;
    rig.machine().xhci.tamper = Some(Box::new(move |answer| {
        for &[_, offset, value] in edits.iter().filter(|it| usize::from(it[0]) == number) {
            edit(answer, offset, value);
        }
        number += 1;
    }));
    for info in rig.scan().unwrap() {
        let mut disk = rig.usb.open(
            info.id,
            Options {
                port: Some(info.port),
                unmap: true,
            },
        );
        if rig.connect(&mut disk).is_ok()
            && !disk.is_read_only()
            && let Some(last) = disk.sectors().0.checked_sub(2)
        {
            let _ = rig
                .write(&mut disk, last, &[1; 1024])
                .and_then(|_| rig.read(&mut disk, last, 1024))
                .and_then(|_| rig.flush(&mut disk));
        }
    }
    rig.machine().xhci.tamper = None;
    for port in rig
        .machine()
        .xhci
        .ports
        .iter_mut()
        .filter(|port| port.device.is_some())
    {
        let device = port.unplug();
        port.plug(device);
    }
    rig.round_trip(&mut rig.disk(), 0);
}

#[test]
fn parsers_accept_only_safe_values() {
    for socket in [SOCKETS[2], SOCKETS[3]] {
        let (rig, mut rng) = (Rig::new(socket), fastrand::Rng::with_seed(0));
        // The honest answers of an enumeration are the corpus.
        rig.machine().xhci.tamper = Some(Box::new(move |answer| {
            for length in 0..answer.len().min(128) {
                parse(&answer[..length]);
                let mut edited = answer.clone();
                for value in [0, 0xff, rng.u8(..)] {
                    edited[length] = value;
                    parse(&edited);
                    edit(&mut edited, rng.u8(..224), rng.u8(..));
                }
            }
        }));
        assert_eq!(rig.scan().unwrap().len(), 1);
    }
}

#[test]
fn lying_devices_do_no_lasting_harm() {
    let mut rng = fastrand::Rng::with_seed(0);
    for socket in 0..24 {
        attach(
            socket,
            (0..8)
                .map(|_| [rng.u8(..100), rng.u8(..), rng.u8(..)])
                .collect(),
        );
    }
}
