//! Two parties' handshakes and keyrings, without nodes. The agent's tests and the simulator have whole clusters.

use std::collections::VecDeque;
use std::vec::Vec;

use super::keyring::REKEY_FRAMES;
use super::noise::{Ephemeral, Origin, Parameters, SessionKeys, nonce};
use super::*;
use crate::bulk::CHUNK;
use crate::bulk::frame::{
    Addressee, Body, Fragment, MAX_FRAME, StreamId, StreamKey, StreamSecret, peek,
};
use crate::ids::{BoardId, Epoch, Era, GuestId, Incarnation, Micros, MigrationId, Span};
use crate::wire::auth::FrameKey;
use crate::wire::frame::Party;
use crate::wire::message::Handshake;

const KEY: FrameKey = FrameKey {
    key: [7; 32],
    cluster: 9,
};
const STREAM: StreamId = StreamId {
    guest: GuestId(3),
    epoch: Epoch(4),
    id: MigrationId(5),
};
const CHUNK_BODY: Body<'static> = Body::Chunk {
    number: 6,
    bytes: &[0x5a; CHUNK],
};

fn board(number: usize) -> Peer {
    Peer {
        party: Party::Board(BoardId(number as u8)),
        incarnation: Incarnation(100 + number as u64),
        support: Support::Streams,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The expected values come from the Python package `noiseprotocol`.
#[test]
fn the_handshake_is_noise_nn_psk0() {
    let parameters = Parameters {
        key: KEY,
        number: 2,
        held: 1,
        initiator: board(0),
        responder: board(1),
    };
    let [first, second] = [1, 2].map(|seed| Ephemeral::draw(&mut [seed; 32]));
    let initiation = parameters.initiate(&first);
    let (response, responders) = parameters.respond(&second, &initiation).unwrap();
    let keys = parameters.finish(&first, &response).unwrap();
    assert!((keys.send, keys.receive) == (responders.receive, responders.send));
    let second_tag = |key| hex(&vector::aead::seal(key, &nonce(1), &[], &[], &mut []));
    assert_eq!(
        [
            hex(&initiation),
            hex(&response),
            second_tag(&keys.send),
            second_tag(&keys.receive)
        ],
        [
            "4407eb75665582ba4dcd9f88f10693ae35ddb13c4abd98e815676b9be80a9c524dacf0bd6c1e3e40dfebdd1316e39613",
            "902cdaf5f22e945b1dc49d54c9693ad05358e4dd4f852f5a131b4ef641aa6043db4073c0a2ef20fbcf511110887c297a",
            "1428ca81a961b63db3ab7b0ed07ac4bd",
            "3051025d34205b9ace801ff86317b418",
        ]
    );

    let key = FrameKey {
        key: [8; 32],
        ..KEY
    };
    let others = [
        Parameters { key, ..parameters },
        Parameters {
            held: 0,
            ..parameters
        },
        Parameters {
            responder: board(2),
            ..parameters
        },
    ];
    for other in others {
        assert!(other.respond(&second, &initiation).is_none());
    }
}

/// Boards 0 and 1, of which the first initiates.
struct Pair {
    now: Micros,
    keyrings: [Keyring; 2],
    handshakes: [Handshakes; 2],
    /// Messages in flight, with their receivers.
    wire: VecDeque<(usize, Handshake)>,
}

impl Pair {
    fn connected() -> Self {
        let mut pair = Self {
            now: Micros(1),
            keyrings: Default::default(),
            handshakes: [Handshakes::new(), Handshakes::new()],
            wire: VecDeque::new(),
        };
        for side in 0..2 {
            let (own, seed) = (board(side), Some([side as u8; 32]));
            let own = (own.party, own.incarnation);
            pair.handshakes[side].reset(&pair.keyrings[side], own, [Some(KEY), None], seed, true);
        }
        pair.exchange(|_| false);
        pair
    }

    fn hear(&mut self, side: usize, message: Option<&Handshake>) {
        let (keyring, handshakes) = (&self.keyrings[side], &mut self.handshakes[side]);
        let send = &mut |_, message| self.wire.push_back((1 - side, message));
        let sender = (board(1 - side), ([0; 4], 0), KEY.cluster);
        handshakes.on_frame(self.now, keyring, sender, message, send);
        while handshakes.is_busy() {
            handshakes.step(self.now, keyring, send);
        }
    }

    /// Both hear a heartbeat, and whatever that causes is delivered unless it `is_lost`.
    fn exchange(&mut self, is_lost: fn(&Handshake) -> bool) {
        self.now = self.now.after(Span::millis(50));
        (0..2).for_each(|side| self.hear(side, None));
        while let Some((side, message)) = self.wire.pop_front() {
            if !is_lost(&message) {
                self.hear(side, Some(&message));
            }
        }
    }

    fn write(&self, side: usize, body: &Body<'_>) -> Option<Vec<u8>> {
        let key = stream_key(Era::BLANK).to(Addressee::Board(BoardId(1 - side as u8)));
        let mut frame = [0; MAX_FRAME];
        let length = self.keyrings[side]
            .prepare_stream(&key, body)?
            .write(&mut frame);
        Some(frame[..length].to_vec())
    }

    fn reads(&self, side: usize, frame: &[u8], body: &Body<'_>) -> bool {
        let (key, mut plaintext) = (stream_key(Era::BLANK), Plaintext::new());
        let read = plaintext.read(Some(&self.keyrings[side]), &key, frame);
        read.inspect(|read| assert_eq!(read, body)).is_some()
    }

    /// Sends a chunk from this side, checks that it arrives, and returns its key ID.
    #[track_caller]
    fn pass(&self, side: usize) -> u16 {
        let frame = self.write(side, &CHUNK_BODY).expect("a session");
        assert!(self.reads(1 - side, &frame, &CHUNK_BODY));
        u16::from_le_bytes([frame[6], frame[7]])
    }
}

fn stream_key(era: Era) -> StreamKey {
    StreamSecret::new(&KEY.key, KEY.cluster).stream(era, STREAM)
}

#[test]
fn a_sealed_frame_hides_its_body_and_no_changed_bit_passes() {
    let pair = Pair::connected();
    let fragment = Body::Part {
        number: 1,
        part: Fragment { index: 2, count: 3 },
        bytes: &[0x5a; 100],
    };
    for body in [CHUNK_BODY, fragment, Body::Word(&[0x5a; 40])] {
        let mut frame = pair.write(0, &body).unwrap();
        assert!(frame.len() <= MAX_FRAME && peek(&frame).unwrap().0 == STREAM);
        assert!(!frame.windows(4).any(|it| it == [0x5a; 4]));
        assert!(pair.reads(1, &frame, &body));
        assert!(!pair.reads(0, &frame, &body), "it is reflected");
        for bit in 0..8 * frame.len() {
            frame[bit / 8] ^= 1 << (bit % 8);
            assert!(!pair.reads(1, &frame, &body), "bit {bit}");
            frame[bit / 8] ^= 1 << (bit % 8);
        }
        assert!((0..frame.len()).all(|length| !pair.reads(1, &frame[..length], &body)));
    }
}

#[test]
fn a_sealed_frame_of_another_era_is_refused() {
    let pair = Pair::connected();
    let frame = pair.write(0, &CHUNK_BODY).unwrap();
    let key = stream_key(Era {
        nonce: 1,
        ..Era::BLANK
    });
    let mut plaintext = Plaintext::new();
    assert_eq!(plaintext.read(Some(&pair.keyrings[1]), &key, &frame), None);
}

#[test]
fn a_chunk_without_a_known_addressee_is_not_sent() {
    let pair = Pair::connected();
    let unknown = [
        Addressee::Nobody,
        Addressee::Board(BoardId(2)),
        Addressee::Tool(Incarnation(1)),
    ];
    for addressee in unknown {
        let key = stream_key(Era::BLANK).to(addressee);
        assert!(pair.keyrings[0].prepare_stream(&key, &CHUNK_BODY).is_none());
    }
}

#[test]
fn no_frame_is_lost_while_a_session_is_replaced() {
    let mut pair = Pair::connected();
    assert_eq!([pair.pass(0), pair.pass(1)], [1, 1]);
    pair.now = pair.now.after(REKEY_INTERVAL);
    pair.exchange(|it| matches!(it, Handshake::Response { .. }));
    assert_eq!([pair.pass(1), pair.pass(0)], [1, 1]);
    pair.exchange(|_| false);
    assert_eq!(pair.pass(1), 1, "the responder has no proof yet");

    // The initiator has sent nothing under the second session when it makes a third.
    pair.now = pair.now.after(REKEY_INTERVAL);
    pair.exchange(|_| false);
    assert_eq!([pair.pass(1), pair.pass(0), pair.pass(1)], [2, 3, 3]);
}

#[test]
fn keys_are_replaced_before_either_counter_runs_out() {
    for side in 0..2 {
        let mut pair = Pair::connected();
        pair.keyrings[side].advance_counters(REKEY_FRAMES);
        pair.exchange(|_| false);
        assert_eq!([pair.pass(0), pair.pass(1)], [2, 2]);
    }
}

#[test]
fn an_exhausted_counter_sends_nothing() {
    let mut pair = Pair::connected();
    pair.keyrings[0].advance_counters(u32::MAX - 1);
    pair.exchange(|_| true);
    assert_eq!(pair.pass(0), 1);
    assert_eq!(pair.write(0, &CHUNK_BODY), None);
    pair.exchange(|_| false);
    assert_eq!(pair.pass(0), 2);
}

/// Gives the first board a session with a tool, and then lets 100 other tools come, with `stream` before each. Returns
/// whether frames of a stream to the first tool still leave. They must never do so in the clear.
fn outlasts_other_tools(stream: impl Fn(&Keyring, &StreamKey)) -> bool {
    let pair = Pair::connected();
    let keyring = &pair.keyrings[0];
    let tool = |run: u64| Peer {
        party: Party::Operator(200),
        incarnation: Incarnation(run),
        support: Support::Streams,
    };
    let (slot, _) = keyring.note(tool(1), ([10, 7, 0, 9], 1)).unwrap();
    let keys = SessionKeys {
        send: [1; 32],
        receive: [2; 32],
        origin: Origin::default(),
    };
    keyring.install(slot, 1, keys, None);
    let key = stream_key(Era::BLANK).to(keyring.tool_at([10, 7, 0, 9], 1));
    for run in 2..102 {
        stream(keyring, &key);
        keyring.note(tool(run), ([10, 7, 0, 9], 2));
    }
    let frame = keyring.prepare_stream(&key, &CHUNK_BODY);
    frame.inspect(|it| assert!(it.is_sealed())).is_some()
}

#[test]
fn a_tool_that_only_streams_keeps_its_keys_while_others_come_and_go() {
    assert!(!outlasts_other_tools(|_, _| ()));
    assert!(outlasts_other_tools(|keyring, key| {
        assert!(
            keyring
                .prepare_stream(key, &CHUNK_BODY)
                .unwrap()
                .is_sealed()
        );
    }));
    let receive = |outcome: fn() -> _| {
        move |keyring: &Keyring, _: &StreamKey| {
            _ = keyring.open(Party::Operator(200), (1, 0), &mut |_, _| outcome())
        }
    };
    assert!(outlasts_other_tools(receive(|| Ok(()))));
    assert!(!outlasts_other_tools(receive(|| Err(
        vector::aead::NotAuthentic
    ))));
}
