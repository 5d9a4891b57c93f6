use super::RegisterAccess::{Read, Write};
use super::*;
use crate::machine::FakeMachine;
use crate::rules::dma::Buffer;
use crate::rules::dma::Handover::{ToDevice, ToDriver};

/// A decoder over memory with these words.
fn decoder(
    kind: &str,
    words: &[(u64, u64)],
) -> impl FnMut(RegisterAccess) -> Vec<Handover> + use<> {
    let mut device = Device::new(kind, 0).unwrap();
    let mut machine = FakeMachine::default();
    machine.words.extend(words.iter().copied());
    move |access| device.decoder.decode(access, &machine)
}

fn buffer(range: Range<u64>, device_writes: bool) -> Buffer {
    Buffer {
        range,
        device_writes,
    }
}

#[test]
fn an_sd_command_owns_its_linked_descriptors_and_data_until_the_transfer_is_complete() {
    let table = [
        (0x100, 0x8000_0200_0021),
        (0x108, 0x0200_0000_0031),
        (0x200, 0x9000_0000_0023),
    ];
    let mut decode = decoder("sdhci", &table);
    let buffers = [
        buffer(0x100..0x108, false),
        buffer(0x8000..0x8200, true),
        buffer(0x108..0x110, false),
        buffer(0x200..0x208, false),
        buffer(0x9000..0x1_9000, true),
    ];
    decode(Write(0x58, 0x100));
    assert_eq!(decode(Write(0x0c, 13 << 24)), []);
    for end in [Read(0x30, 3), Write(0x2c, 1 << 26)] {
        assert_eq!(
            decode(Write(0x0c, 18 << 24 | 1 << 21 | 0x11)),
            buffers.clone().map(ToDevice)
        );
        assert_eq!(decode(Read(0x30, 1)), []);
        assert_eq!(decode(end), buffers.clone().map(ToDriver));
    }
}

#[test]
fn a_message_is_the_firmwares_until_its_own_answer_is_read() {
    let mut decode = decoder("mailbox", &[(0x1000, 1 << 63 | 128)]);
    let message = buffer(0x1000..0x1080, true);
    assert_eq!(
        decode(Write(0x20, 0xc000_1008)),
        [ToDevice(message.clone())]
    );
    assert_eq!(decode(Read(0, 0xc000_2008)), []);
    assert_eq!(decode(Read(0, 0xc000_1008)), [ToDriver(message)]);
}

#[test]
fn a_frame_is_the_transmitters_between_the_two_indices_also_where_they_wrap() {
    let mut decode = decoder("genet", &[]);
    let last = 0x4000 + 12 * 255;
    let frame = buffer(0x1_0000_8000..0x1_0000_807c, false);
    let start = [
        Read(0x5008, 0xffff),
        Write(0x500c, 0xffff),
        Write(0x5044, 1),
    ];
    let descriptor = [
        Write(last, 124 << 16),
        Write(last + 4, 0x8000),
        Write(last + 8, 1),
    ];
    assert!(
        start
            .into_iter()
            .chain(descriptor)
            .all(|it| decode(it).is_empty())
    );
    assert_eq!(decode(Write(0x500c, 0)), [ToDevice(frame.clone())]);
    assert_eq!(decode(Read(0x5008, 0xffff)), []);
    assert_eq!(decode(Read(0x5008, 0)), [ToDriver(frame)]);
}

#[test]
fn the_receiver_has_a_whole_ring_until_it_is_seen_to_have_stopped() {
    let mut decode = decoder("genet", &[]);
    decode(Write(0x2004, 0x8000));
    decode(Write(0x3010, 256 << 16 | 2048));
    let first = buffer(0x8000..0x8800, true);
    assert_eq!(decode(Write(0x3044, 1)).len(), 256);
    assert_eq!(decode(Read(0x3008, 7 << 16 | 1)), [ToDriver(first.clone())]);
    assert_eq!(decode(Write(0x300c, 1)), [ToDevice(first)]);
    assert_eq!(decode(Write(0x3044, 0)), []);
    assert_eq!(decode(Read(0x3048, 1)).len(), 256);
}

#[test]
fn a_usb_transfer_owns_its_data_until_the_driver_loads_its_event() {
    let (mut xhci, mut machine) = (
        Device::new("xhci", 0).unwrap().decoder,
        FakeMachine::default(),
    );
    let trb =
        |at, parameter, control: u64, length| [(at, parameter), (at + 8, control << 32 | length)];
    let words = [
        // The event segment, and a command that gives endpoint 1 IN of slot 1 a ring.
        trb(0x100, 0x1000, 0, 16),
        trb(0x2000, 0x3001, 1 << 24 | 3 << 16 | 16 << 10 | 1, 0),
        // A link that toggles the cycle bit, and the transfer.
        trb(0x3000, 0x4000, 6 << 10 | 3, 0),
        trb(0x4000, 0x8000, 1 << 10 | 1 << 5, 0x200),
        trb(0x4010, 0, 1, 0),
    ];
    machine.words.extend(words.concat());
    let capabilities = [Read(0, 0x40), Read(0x14, 0x2000), Read(0x18, 0x1000)];
    let start = [
        (0x58, 0x2001),
        (0x5c, 0),
        (0x1030, 0x100),
        (0x40, 1),
        (0x2000, 0),
    ];
    for access in capabilities
        .into_iter()
        .chain(start.map(|(at, value)| Write(at, value)))
    {
        xhci.decode(access, &machine);
    }
    let (data, event) = (buffer(0x8000..0x8200, true), buffer(0x1000..0x1010, true));
    let handovers = xhci.decode(Write(0x2004, 3), &machine);
    assert!(
        handovers.contains(&ToDevice(data.clone())) && !handovers.contains(&ToDriver(data.clone()))
    );
    assert_eq!(
        xhci.poll(&machine),
        [ToDevice(event.clone()), ToDriver(event)]
    );
    machine.words.extend(trb(0x1000, 0x4000, 32 << 10 | 1, 0));
    assert_eq!(xhci.poll(&machine), [ToDriver(data)]);
    assert_eq!(xhci.polled_address(), Some(0x101c));
}
