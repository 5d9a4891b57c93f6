//! A burst of TCP segments from the wire, with any edits: the coalescer passes on the same frames in the same order.
#![no_main]

use std::cell::RefCell;

use el2_hyp::frame::checksum::Sum;
use el2_hyp::frame::coalesce::{Coalescer, Receiver};
use el2_hyp::frame::{Frame, HEAD, Layers, MAX_WIRE, Mac, Network, Transport};
use libfuzzer_sys::fuzz_target;

/// The input's bytes for each frame: its payload's length, a header byte and its change, and options.
const RECIPE: usize = 4;
const IPV4: [u8; 22] = [
    8, 0, 0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, 6, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2,
];
const IPV6: [u8; 10] = [0x86, 0xdd, 0x60, 0, 0, 0, 0, 0, 6, 64];

/// Collects the wire frames that the delivered ones stand for.
struct Wire(RefCell<Vec<Vec<u8>>>);

impl Receiver for Wire {
    fn max_segments(&self, _: Mac, _: Network) -> usize {
        64
    }

    fn deliver(&self, frame: &Frame) {
        let (mut parts, mut slot) = (frame.finish(), [0; MAX_WIRE]);
        while let Some(length) = parts.write_next(&mut slot) {
            self.0.borrow_mut().push(slot[..length].to_vec());
        }
    }
}

fn segment(shape: u8, sequence: u32, payload: usize) -> Vec<u8> {
    let mut frame = vec![2; 12];
    if shape & 1 != 0 {
        frame.extend([0x81, 0, 0, 7]);
    }
    let length_at = frame.len() + 4;
    let (length_at, length) = if shape & 2 == 0 {
        frame.extend(IPV4);
        (length_at, 40 + payload)
    } else {
        frame.extend(IPV6.into_iter().chain(0..32));
        (length_at + 2, 20 + payload)
    };
    frame[length_at..][..2].copy_from_slice(&(length as u16).to_be_bytes());
    frame.extend([0, 80, 1, 0].into_iter().chain(sequence.to_be_bytes()));
    frame.extend([0, 0, 0, 0, 0x50, 0x10, 1, 0, 0, 0, 0, 0]);
    frame.extend((0..payload).map(|n| (n as u32).wrapping_add(sequence) as u8));
    frame
}

/// Gives a TCP frame the right checksums, and an IPv4 ID of zero: IDs are not kept.
fn normalize(frame: &mut [u8]) {
    let layers = Layers::read(&frame[..frame.len().min(HEAD)]);
    let Transport::Tcp { .. } = layers.transport else {
        return;
    };
    let (ip, tcp) = (
        usize::from(layers.network_at),
        usize::from(layers.transport_at),
    );
    let mut sum = Sum::new();
    if layers.network == Network::V4 {
        frame[ip + 4..ip + 6].fill(0);
        frame[ip + 10..ip + 12].fill(0);
        let mut header = Sum::new();
        header.add(&frame[ip..tcp]);
        frame[ip + 10..ip + 12].copy_from_slice(&header.complement());
        sum.add(&frame[ip + 12..ip + 20]);
    } else {
        sum.add(&frame[ip + 8..ip + 40]);
    }
    sum.add_u16(6);
    sum.add_u16((frame.len() - tcp) as u16);
    frame[tcp + 16..tcp + 18].fill(0);
    sum.add(&frame[tcp..]);
    frame[tcp + 16..tcp + 18].copy_from_slice(&sum.complement());
}

fuzz_target!(|data: &[u8]| {
    let (wire, mut coalescer) = (Wire(RefCell::default()), Coalescer::default());
    let (mut sent, mut sequence) = (Vec::new(), u32::MAX - 5000);
    for &[length, at, change, shape] in data.as_chunks::<RECIPE>().0 {
        let payload = usize::from(length) * 6;
        let mut frame = segment(shape, sequence, payload);
        sequence = sequence.wrapping_add(payload as u32);
        if let Some(byte) = frame.get_mut(usize::from(at)) {
            *byte ^= change;
        }
        if shape & 4 != 0 {
            frame.truncate(at.into());
        }
        normalize(&mut frame);
        if !coalescer.absorb(&frame, &wire) {
            wire.0.borrow_mut().push(frame.clone());
        }
        sent.push(frame);
    }
    coalescer.flush(&wire);
    let mut received = wire.0.into_inner();
    received.iter_mut().for_each(|frame| normalize(frame));
    assert!(received == sent, "the frames have changed");
});
