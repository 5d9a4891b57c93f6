//! Agents, tools and streams under reboots, reforms, a bad network and changes of the cluster key. No keystream may be
//! used twice, nothing secret may leave in the clear, and once the faults stop everybody has to understand everybody.

use std::collections::{BTreeMap, HashSet};

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::agent::{Agent, AgentHost, NoGuests};
use cluster_proto::bulk::frame::{Addressee, Body, MAX_FRAME, StreamId, StreamKey, StreamSecret};
use cluster_proto::client::{Client, Question, Reply};
use cluster_proto::encryption::{Channel, Keyring, Plaintext, REKEY_INTERVAL, is_sealed};
use cluster_proto::ids::{
    BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Micros, MigrationId,
};
use cluster_proto::node::{FrameKey, Journal, Setup};
use cluster_proto::state::types::Board;
use cluster_proto::wire::auth::ClusterKey;
use cluster_proto::wire::frame::HEADER;
use cluster_proto::wire::message::has_secrets;
use simulator::dice::Dice;
use vector::aead;

use crate::sample::{campaign, seed};

const BOARDS: usize = 3;
/// The tool's place among the addresses.
const TOOL: usize = BOARDS;
const STEP: u64 = 5_000;
const KIND: usize = 3;
const COUNTER: std::ops::Range<usize> = 12..16;
/// Encrypting it shows the keystream.
const ZEROS: Body<'static> = Body::Chunk {
    number: 0,
    bytes: &[0; 16],
};

fn endpoint(party: usize) -> Endpoint {
    Endpoint {
        address: [10, 7, 0, party as u8],
        port: 7_266,
        station: [0; 6],
    }
}

/// Remembers the start of the keystream of every encrypted frame. Equal keys and nonces would make equal ones.
#[derive(Default)]
struct Oracle(HashSet<[u8; 16]>);

impl Oracle {
    fn record(&mut self, keystream: [u8; 16]) {
        assert!(self.0.insert(keystream), "a key and nonce are used twice");
    }

    /// Finds the key and nonce of a protocol frame by opening it with the sender's keys.
    fn check_frame(&mut self, keyring: &Keyring, frame: &[u8]) {
        assert_eq!(is_sealed(frame), has_secrets(frame[KIND]));
        if !is_sealed(frame) {
            return;
        }
        let (header, rest) = frame.split_at(HEADER);
        let (ciphertext, tag) = rest.split_last_chunk().unwrap();
        let (mut nonce, mut plaintext, mut keystream) = ([0; 12], ciphertext.to_vec(), [0; 16]);
        nonce[4..8].copy_from_slice(&header[COUNTER]);
        let opens =
            |key: &_| aead::open(key, &nonce, header, ciphertext, tag, &mut plaintext).is_ok();
        let key = keyring.sending_keys().into_iter().find(opens).unwrap();
        aead::seal(&key, &nonce, &[], &[0; 16], &mut keystream);
        self.record(keystream);
    }
}

#[derive(Default)]
struct Host {
    keyring: Keyring,
    sent: Vec<(Destination, Vec<u8>)>,
    oracle: Oracle,
}

impl NoGuests for Host {}

impl AgentHost<4, 4, 4> for Host {
    fn send(&mut self, to: Destination, frame: &[u8]) {
        self.oracle.check_frame(&self.keyring, frame);
        self.sent.push((to, frame.to_vec()));
    }

    fn keyring(&self) -> Option<&Keyring> {
        Some(&self.keyring)
    }

    fn persist(&mut self, _: Journal, _: &[u8]) {
        unreachable!("these boards have no disks");
    }
}

struct World {
    now: Micros,
    dice: Dice,
    /// The cluster key that boards are packed with, and the one before it.
    keys: (FrameKey, Option<FrameKey>),
    agents: Vec<Agent<ClusterKey, 4, 4, 4, 32>>,
    hosts: [Host; BOARDS],
    tool: (Client<ClusterKey>, Box<Channel>),
    /// By time of arrival: sender, receiver and bytes.
    in_flight: BTreeMap<(Micros, u64), (usize, usize, Vec<u8>)>,
    /// The chance of a loss, and also that of a duplicate and of a long delay, per million.
    trouble: u32,
    stream: StreamKey,
    oracle: Oracle,
    answers: usize,
}

fn random_bytes(dice: &mut Dice) -> [u8; 32] {
    std::array::from_fn(|_| dice.roll() as u8)
}

fn new_tool(dice: &mut Dice, key: &FrameKey) -> (Client<ClusterKey>, Box<Channel>) {
    let auth = ClusterKey::new(&key.key);
    let client = Client::new(auth, &key.key, key.cluster, BoardSet(0b111), dice.roll());
    let channel = Box::new(Channel::new(&client, key, random_bytes(dice), true));
    (client, channel)
}

impl World {
    fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let key = FrameKey::new(random_bytes(&mut dice), "simulated");
        let name = StreamId {
            guest: GuestId(0),
            epoch: Epoch(1),
            id: MigrationId(1),
        };
        let mut world = Self {
            now: Micros(1),
            keys: (key, None),
            agents: (0..BOARDS).map(|_| Agent::new()).collect(),
            hosts: Default::default(),
            tool: new_tool(&mut dice, &key),
            in_flight: BTreeMap::new(),
            trouble: 0,
            stream: StreamSecret::new(&key.key, key.cluster).stream(Era::BLANK, name),
            oracle: Oracle::default(),
            answers: 0,
            dice,
        };
        (0..BOARDS).for_each(|board| world.boot(board));
        world
    }

    fn boot(&mut self, board: usize) {
        let life = (Incarnation(self.dice.roll() | 1), self.dice.roll());
        let setup = Setup {
            former_key: self.keys.1,
            ..Setup::new(BoardId(board as u8), self.keys.0, life)
        };
        self.agents[board].boot(&setup, self.now, |state| {
            for (board, name) in (0..).map(BoardId).zip(["a", "b", "c"]) {
                state.boards[board.at()] = Some(Board::new(name.try_into().unwrap(), true, false));
                assert!(state.membership.add(board));
            }
        });
        let seed = random_bytes(&mut self.dice);
        self.agents[board].enable_encryption(&setup, &self.hosts[board].keyring, seed, true);
    }

    fn post(&mut self, from: usize, to: usize, frame: &[u8]) {
        let copies = 1 + u64::from(self.dice.chance(self.trouble));
        for _ in u64::from(self.dice.chance(self.trouble))..copies {
            let longest = if self.dice.chance(self.trouble) {
                300_000
            } else {
                1_000
            };
            let due = Micros(self.now.0 + self.dice.between(100, longest));
            self.in_flight
                .insert((due, self.dice.roll()), (from, to, frame.to_vec()));
        }
    }

    fn with_board(
        &mut self,
        board: usize,
        act: impl FnOnce(&mut Agent<ClusterKey, 4, 4, 4, 32>, &mut Host),
    ) {
        let host = &mut self.hosts[board];
        std::mem::swap(&mut host.oracle, &mut self.oracle);
        act(&mut self.agents[board], host);
        std::mem::swap(&mut host.oracle, &mut self.oracle);
        for (to, frame) in std::mem::take(&mut host.sent) {
            match to {
                Destination::One(to) => self.post(board, to.address[3].into(), &frame),
                Destination::Everyone => (0..BOARDS)
                    .filter(|to| *to != board)
                    .for_each(|to| self.post(board, to, &frame)),
            }
        }
    }

    /// Gives the tool a datagram, or lets it ask or repeat a question.
    fn run_tool(&mut self, datagram: Option<&[u8]>) {
        let ((client, channel), now, mut sent) = (&mut self.tool, self.now, Vec::new());
        let send = &mut |board: BoardId, frame: &[u8]| sent.push((board.at(), frame.to_vec()));
        if let Some(datagram) = datagram {
            let mut buffer = [0; _];
            let reply = channel.receive(client, now, datagram, &mut buffer, send);
            self.answers += usize::from(matches!(reply, Some(Reply::Peers(..))));
        } else if client.is_waiting() {
            // A question that is given up is replaced by the next.
            channel.drive(client, now, send, |client, send| {
                client.tick(now, send).ok()
            });
        } else if self.dice.chance(100_000) {
            let board = BoardId((self.answers % BOARDS) as u8);
            channel.drive(client, now, send, |client, send| {
                client.ask(now, Question::Peers { board }, send)
            });
        }
        for (board, frame) in sent {
            self.oracle.check_frame(self.tool.1.keyring(), &frame);
            self.post(TOOL, board, &frame);
        }
    }

    /// Sends the same chunk once more, and returns whether the other board can read it.
    fn send_chunk(&mut self, from: usize, to: usize) -> bool {
        let key = self.stream.clone().to(Addressee::Board(BoardId(to as u8)));
        let Some(prepared) = self.hosts[from].keyring.prepare_stream(&key, &ZEROS) else {
            return false;
        };
        let mut frame = [0; MAX_FRAME];
        let length = prepared.write(&mut frame);
        self.oracle.record(frame[32..48].try_into().unwrap());
        Plaintext::new().read(Some(&self.hosts[to].keyring), &key, &frame[..length]) == Some(ZEROS)
    }

    fn run(&mut self, microseconds: u64) {
        for _ in 0..microseconds / STEP {
            self.now.0 += STEP;
            let now = self.now;
            while let Some(entry) = self.in_flight.first_entry().filter(|it| it.key().0 <= now) {
                match entry.remove() {
                    (_, TOOL, frame) => self.run_tool(Some(&frame)),
                    (from, to, frame) => self.with_board(to, |agent, host| {
                        agent.receive(now, endpoint(from), &frame, host);
                    }),
                }
            }
            for board in 0..BOARDS {
                if self.agents[board].deadline() <= now {
                    self.with_board(board, |agent, host| agent.tick(now, host));
                }
            }
            self.run_tool(None);
            let from = self.dice.pick(BOARDS);
            let to = (from + 1 + self.dice.pick(BOARDS - 1)) % BOARDS;
            self.send_chunk(from, to);
        }
    }

    fn strike(&mut self) {
        let board = self.dice.pick(BOARDS);
        match self.dice.below(6) {
            0 => self.boot(board),
            // The cluster is reformed in a new era.
            1 => (0..BOARDS)
                .filter(|it| *it != board)
                .for_each(|it| self.boot(it)),
            2 => self.tool = new_tool(&mut self.dice, &self.keys.0),
            3 => self.hosts[board]
                .keyring
                .advance_counters(u32::MAX - self.dice.below(100) as u32),
            4 => self.now = self.now.after(REKEY_INTERVAL),
            _ => {
                let key = FrameKey::new(random_bytes(&mut self.dice), "simulated");
                self.keys = (key, Some(self.keys.0));
                for board in 0..BOARDS {
                    self.boot(board);
                    self.run(400_000);
                }
                self.tool = new_tool(&mut self.dice, &key);
            }
        }
    }
}

#[test]
fn no_key_and_nonce_are_used_twice_and_all_sessions_recover() {
    let mut eras = HashSet::new();
    let runs = campaign(20, 1_000);
    for seed in (seed()..).take(runs) {
        println!("seed {seed}");
        let mut world = World::new(seed);
        for _ in 0..20 {
            world.trouble = [0, 50_000, 300_000][world.dice.pick(3)];
            let span = world.dice.below(2_000_000);
            world.run(span);
            eras.insert(world.agents[0].node().era());
            world.strike();
        }
        world.trouble = 0;
        world.run(3_000_000);
        let answers = world.answers;
        world.run(3_000_000);
        assert!(world.answers >= answers + BOARDS, "the tool is locked out");
        for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            assert!(world.send_chunk(from, to), "{from} cannot reach {to}");
        }
        assert!(world.oracle.0.len() > 1_000);
    }
    assert!(eras.len() > runs, "too few reforms");
}
