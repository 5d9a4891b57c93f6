use core::cell::RefCell;

use super::*;
use crate::frame::coalesce::{Coalescer, MAX_COALESCED, Receiver};

const ACK: u8 = 0x10;
const PSH: u8 = 0x08;

/// Keeps each frame that it is given as the wire frames that it stands for.
struct Recorder {
    max_segments: usize,
    frames: RefCell<Vec<Vec<Vec<u8>>>>,
}

impl Receiver for Recorder {
    fn max_segments(&self, _: Mac, _: Network) -> usize {
        self.max_segments
    }

    fn deliver(&self, frame: &Frame) {
        if frame.offload() != Offload::None {
            assert_is_what_a_guest_would_send(frame);
        }
        self.frames.borrow_mut().push(finish(frame));
    }
}

/// A guest completes the checksum from the field's partial sum, and believes the lengths in the IP header.
fn assert_is_what_a_guest_would_send(frame: &Frame) {
    let mut bytes = vec![0; frame.length()];
    frame.bytes().read(&mut bytes);
    assert!(bytes.len() <= MAX_COALESCED);
    let header = frame.offload().header(frame.layers());
    let checked = Checked::new(frame.head(), bytes.len(), &header, ALL).unwrap();
    assert_eq!(checked.offload, frame.offload());
    assert_eq!(&checked.layers, frame.layers());

    let start = usize::from(header.csum_start);
    let mut sum = Sum::new();
    sum.add(&bytes[start..]);
    bytes[start + 16..][..2].copy_from_slice(&sum.complement());
    let shape = Tcp {
        v6: frame.layers().network == Network::V6,
        tagged: frame.is_tagged(),
        ..bulk(false, 0)
    };
    shape.parse(&bytes);
}

fn bulk(v6: bool, bytes: usize) -> Tcp {
    Tcp {
        v6,
        tagged: false,
        options: [0, 12],
        id: 7,
        sequence: u32::MAX - 3000,
        flags: ACK,
        payload: (0..bytes).map(|n| (n * 13 + n / 251) as u8).collect(),
    }
}

fn segments(packet: &Tcp, size: u16) -> Vec<Vec<u8>> {
    from_guest(&packet.build(), &[], packet.header(size), ALL, |frame| {
        finish(&frame.unwrap())
    })
}

/// Passes one batch through a coalescer, checks that it still holds the same frames, and returns the runs' lengths.
#[track_caller]
fn runs(wire: &[Vec<u8>], max_segments: usize) -> Vec<usize> {
    let recorder = Recorder {
        max_segments,
        frames: RefCell::default(),
    };
    let mut coalescer = Coalescer::default();
    // The connection is the latest one already.
    coalescer.absorb(&wire[0], &recorder);
    coalescer.flush(&recorder);
    recorder.frames.take();
    for frame in wire {
        if !coalescer.absorb(frame, &recorder) {
            recorder.frames.borrow_mut().push(vec![frame.clone()]);
        }
    }
    coalescer.flush(&recorder);
    let frames = recorder.frames.into_inner();
    assert!(frames.concat() == wire, "the frames have changed");
    frames.iter().map(Vec::len).collect()
}

#[test]
fn a_burst_becomes_one_frame() {
    for (v6, tagged) in [(false, false), (false, true), (true, false), (true, true)] {
        let packet = Tcp {
            tagged,
            flags: ACK | PSH,
            ..bulk(v6, 20_001)
        };
        assert_eq!(runs(&segments(&packet, 1428), 64), [15]);
    }
}

#[test]
fn a_run_ends_at_the_receivers_limit() {
    let wire = segments(&bulk(false, 7000), 1000);
    assert_eq!(runs(&wire, 3), [3, 3, 1]);
    assert_eq!(runs(&wire, 1), [1; 7]);
    assert_eq!(runs(&wire, 0), [1; 7]);
}

/// The segments of two packets of one stream.
fn two_packets(first: Tcp, sizes: [u16; 2], change: impl FnOnce(&mut Tcp)) -> Vec<Vec<u8>> {
    let parts = first.payload.len().div_ceil(sizes[0].into());
    let mut second = Tcp {
        id: first.id + parts as u16,
        sequence: first.sequence.wrapping_add(first.payload.len() as u32),
        flags: ACK,
        ..first.clone()
    };
    change(&mut second);
    [segments(&first, sizes[0]), segments(&second, sizes[1])].concat()
}

#[test]
fn a_run_ends_at_the_longest_packet() {
    let wire = two_packets(bulk(false, 32 * 1448), [1448; 2], |_| ());
    assert_eq!(runs(&wire, 256), [45, 19]);
}

#[test]
fn a_run_ends_where_segmentation_could_not_restore_it() {
    let of = |first, sizes, change: fn(&mut Tcp)| runs(&two_packets(first, sizes, change), 64);
    let three = || bulk(false, 3000);
    assert_eq!(of(three(), [1000; 2], |_| ()), [6]);
    let pushed = Tcp {
        flags: ACK | PSH,
        ..three()
    };
    assert_eq!(of(pushed, [1000; 2], |_| ()), [3, 3]);
    assert_eq!(of(bulk(false, 2500), [1000; 2], |_| ()), [3, 3]);
    assert_eq!(of(three(), [1000, 1001], |_| ()), [3, 3]);
    assert_eq!(
        of(three(), [1000; 2], |it| it.sequence =
            it.sequence.wrapping_add(1)),
        [3, 3]
    );
    assert_eq!(of(three(), [1000; 2], |it| it.options[1] = 0), [3, 3]);
    assert_eq!(of(three(), [1000; 2], |it| it.tagged = true), [3, 3]);
    assert_eq!(of(three(), [1000; 2], |it| it.options[0] = 4), [3, 1, 1, 1]);
    // FIN, which is on the last segment only, and ECE.
    assert_eq!(of(three(), [1000; 2], |it| it.flags |= 0x01), [5, 1]);
    assert_eq!(of(three(), [1000; 2], |it| it.flags |= 0x40), [3, 1, 1, 1]);
}

#[test]
fn a_damaged_segment_reaches_the_guest_as_it_came() {
    for v6 in [false, true] {
        let wire = segments(&bulk(v6, 400), 100);
        // Damage that hides a segment's ports leaves the next one alone as well.
        let cases: [(usize, &[&[usize]]); 3] = [
            (0, &[&[1, 3], &[1, 1, 2]]),
            (1, &[&[1, 1, 2], &[1, 1, 1, 1]]),
            (3, &[&[3, 1]]),
        ];
        for (segment, expected) in cases {
            for at in 0..wire[segment].len() {
                let mut wire = wire.clone();
                wire[segment][at] ^= 0x04;
                assert!(
                    expected.contains(&&runs(&wire, 64)[..]),
                    "byte {at} of {segment}"
                );
            }
        }
    }
}

#[test]
fn the_first_segment_after_another_connections_is_not_held() {
    let mut wire = segments(&bulk(false, 600), 100);
    let mut other = wire[0].clone();
    other[34] ^= 1;
    wire.insert(2, other);
    assert_eq!(runs(&wire, 64), [2, 1, 1, 3]);
}

#[test]
fn another_frame_keeps_its_place() {
    let mut wire = segments(&bulk(false, 4000), 1000);
    wire.insert(2, vec![0xff; 60]);
    assert_eq!(runs(&wire, 64), [2, 1, 2]);
}

#[test]
fn a_packet_beyond_the_mtu_is_left_alone() {
    let mut tagged = segments(
        &Tcp {
            tagged: true,
            ..bulk(false, 2896)
        },
        1448,
    );
    for frame in &mut tagged {
        frame.drain(12..16);
    }
    assert_eq!(runs(&tagged, 64), [2]);
    for frame in &mut tagged {
        frame.extend([0; 4]);
        frame[16..18].copy_from_slice(&1504_u16.to_be_bytes());
    }
    assert_eq!(runs(&tagged, 64), [1, 1]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn whatever_arrives_leaves_unchanged_and_in_order(
        packet in tcp(),
        size in 40u16..1400,
        edits in prop::collection::vec(any::<(usize, usize, u8)>(), 0..4),
        max_segments in 0usize..70,
    ) {
        let packet = Tcp { flags: ACK | packet.flags & PSH, ..packet };
        let mut wire = segments(&packet, size);
        for (segment, other, edit) in edits {
            let [segment, other] = [segment, other].map(|it| it % wire.len());
            match edit % 3 {
                0 => wire.swap(segment, other),
                1 => wire.insert(other, wire[segment].clone()),
                _ => wire[segment].truncate(usize::from(edit)),
            }
        }
        prop_assert!(runs(&wire, max_segments).iter().all(|run| *run <= max_segments.max(1)));
    }
}
