//! The bulk stream under arbitrary input: unauthenticated frames, authenticated nonsense for either window, and a
//! sender and a receiver on a hostile network with a slow sink.
#![no_main]

use std::sync::LazyLock;

use cluster_proto::bulk::frame::{
    Body, Fragment, MAX_FRAME, StreamId, StreamKey, StreamSecret, peek,
};
use cluster_proto::bulk::{
    Ack, Chunk, MAX_RING, ReceiveWindow, Receiver, ReceiverStatus, Refusal, SendWindow, Sender,
    Sink,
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

/// What happens next to a sender and a receiver.
#[derive(Arbitrary, Debug)]
enum Event<'a> {
    /// The sender is offered this many bytes.
    Send(u16),
    Ack,
    /// The frame that was sent this many frames ago arrives, perhaps not for the first time.
    Deliver(u8),
    Capacity(Option<u8>),
    /// The sender gets an arbitrary reply, such as a wrong credit.
    Reply(&'a [u8]),
    Wait(u16),
}

/// Checks that it gets exactly the stream's bytes, and none while it is full.
struct CheckingSink<'a> {
    expected: &'a [u8],
    capacity: Option<u32>,
}

impl Sink for CheckingSink<'_> {
    type Error = &'static str;

    fn capacity(&self) -> Option<u32> {
        self.capacity
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), Self::Error> {
        if let Some(capacity) = &mut self.capacity {
            *capacity = capacity.checked_sub(1).ok_or("the sink is full")?;
        }
        self.expected = self.expected.strip_prefix(chunk).ok_or("wrong bytes")?;
        Ok(())
    }
}

fn run_ends(events: Vec<Event>, ring: usize) {
    static DATA: LazyLock<Vec<u8>> =
        LazyLock::new(|| (0..1_u32 << 18).flat_map(u32::to_le_bytes).collect());
    let (key, mut now) = (StreamKey::local(NAME), Micros(0));
    let ring = vec![Chunk::EMPTY; ring % MAX_RING + 1];
    let (mut sender, mut receiver) = (Sender::new(ring.clone(), now), Receiver::new(ring, now));
    let mut unsent = &DATA[..];
    let mut sink = CheckingSink {
        expected: unsent,
        capacity: None,
    };
    let mut frames = Vec::new();
    for event in events {
        let mut transport = |body: &Body<'_>| {
            let mut frame = [0; MAX_FRAME];
            let length = key.write(body, &mut frame);
            frames.push(frame[..length].to_vec());
        };
        match event {
            Event::Send(bytes) => {
                let mut source = &unsent[..unsent.len().min(bytes.into())];
                let Ok(sent) = sender.poll(now, &mut source, &mut transport);
                unsent = &unsent[sent.bytes..];
            }
            Event::Ack => _ = receiver.poll(now, &mut transport),
            Event::Deliver(age) => {
                if let Some(frame) = frames.iter().nth_back(age.into()) {
                    let body = key.read(frame).unwrap();
                    sender.on_frame(now, &body);
                    receiver.on_frame(now, &body, &mut sink).unwrap();
                }
            }
            Event::Capacity(capacity) => {
                sink.capacity = capacity.map(u32::from);
                receiver.deliver(&mut sink).unwrap();
            }
            Event::Reply(bytes) => sender.on_frame(now, &Body::Word(bytes)),
            Event::Wait(us) => now.0 += u64::from(us) * 16,
        }
        assert!(!sender.is_all_acked() || sink.expected.len() == unsent.len());
    }
}

fuzz_target!(|data: &[u8]| {
    if let Ok((ring, events)) = Unstructured::new(data).arbitrary() {
        run_ends(events, ring);
    }
    let mut input = Unstructured::new(data);
    let parsed: Result<(usize, Vec<Step>)> = (|| Ok((input.arbitrary()?, input.arbitrary()?)))();
    if let Ok((length, steps)) = parsed {
        run(steps, length);
    }
});
