use super::*;

#[test]
fn a_driver_brings_the_card_up() {
    let s = Scene::new(ALL);
    let read = |offset, width| s.control.read(offset, width, &s.signals);
    assert_eq!(read(8, Width::Word), 1);
    for (n, byte) in MAC.0.into_iter().enumerate() {
        assert_eq!(read(0x100 + n as u64, Width::Byte), byte.into());
    }
    assert_eq!(
        (
            s.status(),
            read(0x108, Width::Half),
            read(0x10a, Width::Half)
        ),
        (1, 1, 1500)
    );
}

#[test]
fn features_that_need_others() {
    for (chosen, accepted) in [
        (0, true),
        (OFFERED, true),
        (OFFERED & !CSUM, false),
        (OFFERED & !GUEST_CSUM, false),
        (OFFERED & !CTRL_VQ, false),
        (HOST_TSO6, false),
        (HOST_TSO6 | CSUM, true),
        (GUEST_TSO4 | CSUM, false),
    ] {
        assert_eq!(accepts(chosen), accepted, "{chosen:#x}");
    }
}

#[test]
fn a_guest_announces_itself_when_it_is_asked() {
    let mut s = Scene::new(ALL);
    let generation = s.control.read(0xfc, Width::Word, &s.signals);
    assert!(s.control.announce(&s.signals));
    assert_ne!(s.control.read(0xfc, Width::Word, &s.signals), generation);
    assert_eq!((s.status(), s.signals.causes()), (3, 2));
    s.signals.acknowledge(2);
    let answer = s.buffer(1);
    for (command, status, result) in [([3, 1], 3, 1), ([0, 0], 3, 1), ([3, 0], 1, 0)] {
        let request = s.buffer(2);
        s.ram.write(request.0, &command).unwrap();
        s.ram.write(answer.0, &[0xee]).unwrap();
        s.drivers[2].enable_interrupts(&s.ram);
        s.drivers[2].add(&s.ram, &[request], &[answer]).unwrap();
        assert!(s.drivers[2].should_notify(&s.ram));
        assert_eq!(s.write(0x50, CONTROL.into()), Written::Nothing);
        assert_eq!(s.signals.causes(), 1);
        s.signals.acknowledge(1);
        assert_eq!(
            s.drivers[2].take(&s.ram).map(|(_, written)| written),
            Some(1)
        );
        let mut byte = [0];
        s.ram.read(answer.0, &mut byte).unwrap();
        assert_eq!((byte[0], s.status()), (result, status), "{command:?}");
    }
    assert!(!s.control.is_announcing());
    // A driver that cannot, or is not there.
    assert!(
        !Scene::new(ALL & !GUEST_ANNOUNCE)
            .control
            .announce(&Signals::new())
    );
    assert!(!Control::new(MAC).announce(&Signals::new()));
}

#[test]
fn a_reset_stops_everything() {
    let mut s = Scene::new(ALL);
    s.control.announce(&s.signals);
    s.give(&[&[2000]]);
    s.queue(&with_header(VirtioNetHeader::default(), &plain(100)), &[]);
    assert_eq!(s.write(0x70, 0), Written::Stop);
    assert_eq!((s.status(), s.signals.causes()), (1, 0));
    assert_eq!(s.sent(64), (Progress::Idle, vec![]));
    let bytes = plain(100);
    let delivered = s.receive.deliver(&s.ram, &Frame::finished(&bytes).unwrap());
    assert_eq!(delivered, Ok(Delivered::Down));
    assert_eq!(s.drivers[1].take(&s.ram), None);
}

#[test]
fn a_broken_rule_stops_the_queue_and_no_other() {
    let mut s = Scene::new(ALL);
    s.drivers[1].make_available(&s.ram, 64);
    assert!(s.transmit.serve(&s.ram, 64, |_| Sent::Done).is_err());
    assert_eq!(s.sent(64), (Progress::Idle, vec![]));
    s.give(&[&[2000]]);
    let bytes = plain(100);
    let delivered = s.receive.deliver(&s.ram, &Frame::finished(&bytes).unwrap());
    assert_eq!(delivered, Ok(Delivered::Whole));
}

/// Gives the control queue a command, and gives what the device answers.
fn command(s: &mut Scene, parts: &[&[u8]]) -> u8 {
    let answer = s.buffer(1);
    let mut request = Vec::new();
    for part in parts {
        let buffer = s.buffer(part.len() as u32);
        s.ram.write(buffer.0, part).unwrap();
        request.push(buffer);
    }
    s.drivers[2].add(&s.ram, &request, &[answer]).unwrap();
    s.write(0x50, CONTROL.into());
    assert!(s.drivers[2].take(&s.ram).is_some());
    let mut byte = [0];
    s.ram.read(answer.0, &mut byte).unwrap();
    byte[0]
}

#[test]
fn a_driver_says_anew_what_it_takes() {
    let agreed = GUEST_CSUM | GUEST_TSO4 | CSUM | CTRL_VQ;
    let mut s = Scene::offering(KNOWN, agreed | CTRL_GUEST_OFFLOADS);
    let all = s.receive.taken;
    assert!(all.checksum && all.tcp4 && !all.tcp6);
    let set = |s: &mut Scene, offloads: u64| command(s, &[&[5, 0], &offloads.to_le_bytes()]);
    assert_eq!(set(&mut s, 0), 0);
    assert_eq!(s.receive.taken, AcceptedOffloads::default());
    // What was not agreed on, is no such thing, or does not go together.
    for wrong in [GUEST_CSUM | GUEST_TSO6, CSUM, 1 << 63, GUEST_TSO4] {
        assert_eq!(set(&mut s, wrong), 1, "{wrong:#x}");
    }
    assert_eq!(command(&mut s, &[&[5, 0], &[0; 7]]), 1);
    assert_eq!(command(&mut s, &[&[5, 1], &[0; 8]]), 1);
    assert_eq!(s.receive.taken, AcceptedOffloads::default());
    assert_eq!(set(&mut s, GUEST_CSUM), 0);
    assert!(s.receive.taken.checksum && !s.receive.taken.tcp4);
    assert_eq!(set(&mut s, GUEST_CSUM | GUEST_TSO4), 0);
    assert_eq!(s.receive.taken, all);

    let mut without = Scene::new(ALL);
    assert_eq!(set(&mut without, 0), 1);
    assert!(without.receive.taken.tcp6);
}

#[test]
fn what_a_driver_takes_goes_with_it_and_so_do_its_stations() {
    use crate::frame::Vlan;
    use crate::frame::wake::Addresses;
    use crate::machine::Version;
    use crate::record::codec::{Decoder, Encoder};
    use crate::switch::{Station, Stations};
    let mut s = Scene::offering(KNOWN, ALL);
    command(&mut s, &[&[5, 0], &GUEST_CSUM.to_le_bytes()]);
    let stations = [Mac([2, 0, 0, 0, 0, 7]), Mac([2, 0, 0, 0, 0, 8])];
    let mut stations: Stations = stations.into_iter().map(Station::from).collect();
    stations[1].vlan = Vlan::new(20);
    let mut buffer = [0; 1000];
    let mut to = Encoder::new(&mut buffer);
    record::to_record(&s.control, &s.transmit, &s.receive, &mut to);
    record::stations_to_record(&stations, &mut to);
    let length = to.finish().unwrap();
    let read = |bytes: &[u8]| record::Parts::from_record(&mut Decoder::new(bytes), Version::V2);
    let there = read(&buffer[..length]).ok().unwrap();
    assert_eq!(there.receive.taken, s.receive.taken);
    assert_eq!(there.behind, stations);
    // One fewer than it says, none where there are some, a group, more than there can be.
    assert!(read(&buffer[..length - 1]).is_err());
    let count = length - 17;
    for (at, wrong) in [(count, 0), (count + 1, 3), (count, 33), (length - 1, 0x20)] {
        let mut forged = buffer;
        forged[at] = wrong;
        assert!(read(&forged[..length]).is_err(), "{at}: {wrong}");
    }
    // Of a newer guest machine its IP addresses stand before the stations.
    let addresses = [&[1_u8][..], &[7; 16]].concat();
    let addresses = Addresses::from_record(&mut Decoder::new(&addresses)).unwrap();
    let mut newer = [0; 1000];
    let mut to = Encoder::new(&mut newer);
    record::to_record(&s.control, &s.transmit, &s.receive, &mut to);
    addresses.to_record(&mut to);
    record::stations_to_record(&stations, &mut to);
    let length = to.finish().unwrap();
    let newer = &mut Decoder::new(&newer[..length]);
    let there = record::Parts::from_record(newer, Version::V3).ok().unwrap();
    assert_eq!((there.addresses, there.behind), (addresses, stations));
    // A board of an older release takes a card that has neither: it offers all that this one does.
    let plain = Scene::new(ALL);
    let mut to = Encoder::new(&mut buffer);
    record::to_record(&plain.control, &plain.transmit, &plain.receive, &mut to);
    record::stations_to_record(&Default::default(), &mut to);
    let offered = u64::from_le_bytes(*buffer[7..].first_chunk().unwrap());
    assert_eq!(offered & CTRL_GUEST_OFFLOADS, 0);
}
