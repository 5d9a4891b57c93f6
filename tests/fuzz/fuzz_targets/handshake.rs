//! A tool and a board, between which the input drops, repeats and damages frames, and adds its own: any bytes, and
//! handshake messages with a right tag. Nothing secret may leave in the clear.
#![no_main]

use std::collections::VecDeque;

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::agent::{Agent, AgentHost, NoGuests};
use cluster_proto::bulk::frame::{StreamSecret, peek};
use cluster_proto::client::{Client, Question};
use cluster_proto::encryption::{Channel, Keyring, Plaintext, is_sealed};
use cluster_proto::ids::{BoardId, BoardSet, Era, Incarnation, Micros};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::node::{FrameKey, Journal, Setup};
use cluster_proto::wire::auth::{Authenticator, ClusterKey};
use cluster_proto::wire::frame::{self, Envelope, HEADER, Party};
use cluster_proto::wire::message::{KIND_HANDSHAKE, has_secrets};
use libfuzzer_sys::fuzz_target;

const KEY: FrameKey = FrameKey {
    key: [3; 32],
    cluster: 7,
};
const TOOL: Endpoint = Endpoint {
    address: [10, 7, 0, 254],
    port: 9,
    station: [0; 6],
};

#[derive(Default)]
struct Host {
    keyring: Keyring,
    wire: VecDeque<Vec<u8>>,
}

fn post(wire: &mut VecDeque<Vec<u8>>, frame: &[u8]) {
    assert!(is_sealed(frame) || !has_secrets(frame[3]));
    wire.push_back(frame.to_vec());
}

impl NoGuests for Host {}

impl AgentHost<2, 2, 2> for Host {
    fn send(&mut self, to: Destination, frame: &[u8]) {
        if to != Destination::Everyone {
            post(&mut self.wire, frame);
        }
    }

    fn keyring(&self) -> Option<&Keyring> {
        Some(&self.keyring)
    }

    fn persist(&mut self, _: Journal, _: &[u8]) {}
}

/// A handshake frame with this body in place of `original`, as a holder of the key could make it.
fn forge(original: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let view = frame::view(original, KEY.cluster).ok()?;
    let envelope = Envelope {
        cluster: KEY.cluster,
        kind: KIND_HANDSHAKE,
        sender: view.sender,
        recipient: view.recipient,
        incarnation: view.incarnation,
        sequence: view.sequence,
    };
    let (auth, mut buffer) = (ClusterKey::new(&KEY.key), [0; MAX_FRAME]);
    let key = auth.life(view.sender.number(), view.incarnation);
    buffer[HEADER..][..body.len()].copy_from_slice(body);
    let length = frame::seal(&mut buffer, body.len(), &envelope, |it| auth.tag(&key, it));
    Some(buffer[..length].to_vec())
}

fuzz_target!(|data: &[u8]| {
    let (mut now, board) = (Micros(1), BoardId(0));
    let (mut agent, mut host) = (Agent::<ClusterKey, 2, 2, 2, 16>::new(), Host::default());
    let setup = Setup::new(board, KEY, (Incarnation(1), 2));
    agent.boot(&setup, now, |_| {});
    agent.enable_encryption(&setup, &host.keyring, [4; 32], true);
    let mut client = Client::new(ClusterKey::BLANK, &KEY.key, KEY.cluster, BoardSet(1), 5);
    let mut channel = Channel::new(&client, &KEY, [6; 32], true);

    let mut rest = data;
    while let [action, length, tail @ ..] = rest {
        let (bytes, after) = tail.split_at(usize::from(*length).min(tail.len()));
        rest = after;
        now.0 += u64::from(action >> 3) * 2_000;
        agent.tick(now, &mut host);
        let Some(mut frame) = host.wire.pop_front() else {
            let send = &mut |_, frame: &[u8]| post(&mut host.wire, frame);
            channel.drive(&mut client, now, send, |client, send| {
                client.ask(now, Question::Peers { board }, send)
            });
            continue;
        };
        let is_from_tool = matches!(Party::from_number(frame[8]), Some(Party::Operator(_)));
        match action & 7 {
            0 => continue,
            1 => host.wire.push_back(frame.clone()),
            2 => frame
                .iter_mut()
                .zip(bytes)
                .for_each(|(it, mask)| *it ^= mask),
            3 => frame = bytes.to_vec(),
            4 => frame = forge(&frame, bytes).unwrap_or(frame),
            5 if frame[3] == KIND_HANDSHAKE => {
                let body = &frame[HEADER..frame.len() - 16];
                let masks = bytes.iter().chain(std::iter::repeat(&0));
                let body: Vec<u8> = body.iter().zip(masks).map(|(it, mask)| it ^ mask).collect();
                frame = forge(&frame, &body).unwrap_or(frame);
            }
            _ => {}
        }
        if let Some((name, _)) = peek(&frame) {
            let key = StreamSecret::new(&KEY.key, KEY.cluster).stream(Era::BLANK, name);
            assert_eq!(
                Plaintext::new().read(Some(&host.keyring), &key, &frame),
                None
            );
        }
        if is_from_tool {
            agent.receive(now, TOOL, &frame, &mut host);
        } else {
            let send = &mut |_, frame: &[u8]| post(&mut host.wire, frame);
            channel.receive(&mut client, now, &frame, &mut [0; MAX_FRAME], send);
        }
    }
});
