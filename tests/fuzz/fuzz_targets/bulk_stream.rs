//! The bulk stream of a guest that moves: frames as a stranger sends them, and what a board with the key may say to
//! either end.
#![no_main]

use cluster_proto::bulk::frame::{Body, Fragment, MAX_FRAME, StreamId, StreamSecret, peek};
use cluster_proto::bulk::{
    Ack, Chunk, MAX_RING, ReceiveWindow, ReceiverStatus, Refusal, SendWindow,
};
use cluster_proto::ids::{Epoch, Era, GuestId, Micros, MigrationId};
use libfuzzer_sys::arbitrary::{self, Arbitrary, Result, Unstructured};
use libfuzzer_sys::fuzz_target;

const NAME: StreamId = StreamId {
    guest: GuestId(1),
    epoch: Epoch(2),
    id: MigrationId(3),
};

#[derive(Arbitrary, Debug)]
enum Step<'a> {
    /// Any bytes from the network.
    Stranger(&'a [u8]),
    /// A chunk that the sender never sent, or sent at any time before.
    Chunk {
        number: u32,
        bytes: &'a [u8],
    },
    /// A part of one, of whatever length.
    Part {
        number: u32,
        index: u8,
        count: u8,
        bytes: &'a [u8],
    },
    Said {
        next: u32,
        beyond: u128,
        verdict: u8,
    },
    Push(&'a [u8]),
    Wait(u16),
}

fn run(steps: Vec<Step>, length: usize) {
    let key = StreamSecret::new(&[7; 32], 9).stream(Era::BLANK, NAME);
    let length = length % MAX_RING + 1;
    let mut into = ReceiveWindow::new(vec![Chunk::EMPTY; length]);
    let mut out = SendWindow::new(vec![Chunk::EMPTY; length], Micros(0));
    let (mut now, mut came, mut room) = (0, 0, [0; MAX_FRAME]);
    for step in steps {
        match step {
            Step::Stranger(bytes) => {
                let _ = peek(bytes);
                assert!(key.read(bytes).is_none());
            }
            Step::Chunk { number, bytes } => {
                let bytes = &bytes[..bytes.len().min(cluster_proto::bulk::CHUNK)];
                let body = Body::Chunk { number, bytes };
                let written = key.write(&body, &mut room);
                assert_eq!(key.read(&room[..written]), Some(body));
                let before = into.ack(ReceiverStatus::Going).next;
                let taken = into.receive_chunk(number, bytes, |_| {
                    came += 1;
                    Ok::<(), ()>(())
                });
                assert!(taken.is_ok());
                let after = into.ack(ReceiverStatus::Going).next;
                assert!(after >= before && after == came && (after - before) as usize <= length);
            }
            Step::Part {
                number,
                index,
                count,
                bytes,
            } => {
                let bytes = &bytes[..bytes.len().min(cluster_proto::bulk::CHUNK)];
                let part = Fragment { index, count };
                let body = Body::Part {
                    number,
                    part,
                    bytes,
                };
                let written = key.write(&body, &mut room);
                assert_eq!(key.read(&room[..written]), Some(body));
                let taken = into.receive(&body, |_| {
                    came += 1;
                    Ok::<(), ()>(())
                });
                assert!(taken.is_ok() && into.ack(ReceiverStatus::Going).next == came);
            }
            Step::Said {
                next,
                beyond,
                verdict,
            } => {
                let verdict = [
                    ReceiverStatus::Going,
                    ReceiverStatus::Whole,
                    ReceiverStatus::Refused(Refusal::Record),
                ][usize::from(verdict % 3)];
                out.on_ack(
                    Micros(now),
                    &Ack {
                        next,
                        beyond,
                        verdict,
                    },
                );
            }
            Step::Push(bytes) => {
                if out.can_send() {
                    let bytes = &bytes[..bytes.len().min(cluster_proto::bulk::CHUNK)];
                    let number = out.push(Micros(now), bytes);
                    assert_eq!(
                        out.frames(number).next(),
                        Some(Body::Chunk { number, bytes })
                    );
                }
            }
            Step::Wait(us) => {
                now += u64::from(us) * 16;
                let mut lost = 0;
                while out.next_lost(Micros(now)).is_some() {
                    lost += 1;
                    // One that has come may go again, to ask.
                    assert!(lost <= length + 1);
                }
            }
        }
    }
}

fuzz_target!(|data: &[u8]| {
    let mut input = Unstructured::new(data);
    let parsed: Result<(usize, Vec<Step>)> = (|| Ok((input.arbitrary()?, input.arbitrary()?)))();
    if let Ok((length, steps)) = parsed {
        run(steps, length);
    }
});
