//! Boards on one Ethernet segment, with an operator's tool and a client that records what the guests send.

use std::collections::VecDeque;

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::client::{Client, Question, Reply};
use cluster_proto::encryption::{Channel, SendToBoard};
use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::manifest::Guest;
use cluster_proto::node::FrameKey;
use cluster_proto::state::types::{Operation, Outcome};
use cluster_proto::wire::auth::ClusterKey;
use el2_hyp::arch::model;

use super::hardware::TestBoard;
use crate::limits::BoardClusterState;
use crate::net::datagram::{self, FrameBuffer, LocalAddress, PORT};
use crate::testing::disk_program::{Answer, Drive, Io, Ticket};
use crate::testing::{FakeDisk, package, program, tool_program};
use crate::time::{self, AT_ONCE, Ticks, now_micros};

/// The shortest step of the clock, which is also the network's latency.
const MIN_STEP_US: u64 = 50;
/// The default for [`Cluster::max_step_us`].
pub const MAX_STEP_US: u64 = 1_000;
/// How long [`Cluster::run_until`] waits, in virtual time.
const TIMEOUT_US: u64 = 30_000_000;
pub const TOOL: LocalAddress = LocalAddress {
    mac: [2, 0, 0, 0, 1, 2],
    address: [10, 7, 0, 200],
};

/// A frame on its way to one receiver. `None` stands for the tool and the client.
pub struct Hop<'a> {
    pub from: Option<usize>,
    pub to: Option<usize>,
    pub frame: &'a [u8],
}

/// A number that the client has received from a [counting guest](program::COUNTER).
#[derive(Clone, Copy, Debug)]
pub struct Received {
    pub number: u64,
    pub board: usize,
    pub at_us: u64,
}

pub struct Cluster {
    pub boards: Vec<TestBoard>,
    pub received: Vec<Received>,
    /// Decides which frames are lost.
    pub drops: Box<dyn FnMut(&Hop<'_>) -> bool>,
    /// Is called before each step, to keep a guest busy. Steps are then as short as they can be.
    pub each_step: Option<Box<dyn FnMut()>>,
    /// The longest step of the clock. A waiting guest checks its clock and its requests once in each step.
    pub max_step_us: u64,
    pub tool: Client<ClusterKey>,
    /// Without this, the tool sends in the clear, so that a test can build and read its frames.
    channel: Option<Box<Channel>>,
    /// The frames that have reached the tool, and those that it sends in the next step.
    pub to_tool: VecDeque<Vec<u8>>,
    pub from_tool: Vec<Vec<u8>>,
    archives: Vec<&'static [u8]>,
}

impl Cluster {
    /// Boots boards without disks, and waits until all guests run. A single board is standalone.
    pub fn start(boards: u8, guests: &[Guest]) -> Self {
        Self::start_with(boards, guests, || None)
    }

    pub fn start_with(boards: u8, guests: &[Guest], disk: impl Fn() -> Option<FakeDisk>) -> Self {
        let mut cluster = Self::boot(
            (0..boards)
                .map(|board| package::archive(board, boards, guests))
                .collect(),
            disk,
        );
        cluster.run_until("all guests run", |cluster| {
            guests
                .iter()
                .all(|guest| cluster.owner(guest.name.as_str()).is_some())
        });
        cluster
    }

    /// Boots a board from each package.
    pub fn boot(archives: Vec<Vec<u8>>, disk: impl Fn() -> Option<FakeDisk>) -> Self {
        model::set_guest(program::run);
        let archives = Vec::from_iter(archives.into_iter().map(|archive| &*archive.leak()));
        let key = FrameKey::new(package::KEY, package::CLUSTER);
        Self {
            boards: (0..)
                .zip(&archives)
                .map(|(number, archive)| TestBoard::boot(number, archive, disk()))
                .collect(),
            received: Vec::new(),
            drops: Box::new(|_| false),
            each_step: None,
            max_step_us: MAX_STEP_US,
            tool: tool_for(&key, archives.len()),
            channel: None,
            to_tool: VecDeque::new(),
            from_tool: Vec::new(),
            archives,
        }
    }

    /// Power-cycles a board. It keeps only what it had flushed to its disk.
    pub fn reboot(&mut self, board: usize) {
        self.boards[board].kill();
        self.boards[board] = TestBoard::boot_with(
            board as u8,
            self.archives[board],
            self.boards[board].disk.clone(),
            self.boards[board].usb.clone(),
        );
    }

    /// Gives a board the package for its next boot.
    pub fn replace_package(&mut self, board: usize, archive: Vec<u8>) {
        self.archives[board] = archive.leak();
    }

    /// Boots one more board.
    pub fn add(&mut self, archive: Vec<u8>, disk: FakeDisk) {
        let (number, archive) = (self.boards.len() as u8, &*archive.leak());
        self.archives.push(archive);
        self.boards
            .push(TestBoard::boot(number, archive, Some(disk)));
    }

    /// Cuts a board off from the other boards. The client still hears it, and so would notice a second copy of a guest.
    pub fn isolate(&mut self, board: usize) {
        self.drops = Box::new(move |hop| {
            hop.from
                .zip(hop.to)
                .is_some_and(|(from, to)| from == board || to == board)
        });
    }

    pub fn heal(&mut self) {
        self.drops = Box::new(|_| false);
    }

    /// The board that runs a guest.
    pub fn owner(&self, guest: &str) -> Option<usize> {
        self.boards.iter().position(|board| board.runs(guest))
    }

    /// Reads one board's copy of the cluster state.
    pub fn state<R>(&self, board: usize, read: impl FnOnce(&BoardClusterState) -> R) -> R {
        self.boards[board]
            .parts
            .member
            .inspect(|agent| read(agent.node().cluster_state()))
    }

    /// Marks a board's dataset as a copy of the guest's volume of that name, as `hearth volume adopt` does.
    pub fn adopt(&mut self, board: usize, name: &str) {
        let find =
            |state: &BoardClusterState| state.volumes().find(|it| it.name == name).map(|it| it.id);
        self.run_until("the board knows the volume", |it| {
            it.state(board, find).is_some()
        });
        let (id, pool) = (
            self.state(board, find).unwrap(),
            self.boards[board].parts.pool,
        );
        loop {
            let marked = pool.lock().unwrap().with_pool(|pool, _| {
                let dataset = pool.find(name).unwrap();
                pool.set_metadata(dataset.id, &dataset.metadata().of_volume(id.0).encode())
            });
            match marked {
                Err(storage::Error::Busy) => self.step(),
                result => return result.unwrap(),
            }
        }
    }

    /// The boards that the client has heard from, in order, without repetitions.
    pub fn senders(&self) -> Vec<usize> {
        self.received
            .chunk_by(|a, b| a.board == b.board)
            .map(|run| run[0].board)
            .collect()
    }

    /// How often the client has seen the count start.
    pub fn boots(&self) -> usize {
        self.received.chunk_by(|a, b| a.number < b.number).count()
    }

    /// The longest time for which the client has heard nothing.
    pub fn longest_gap_ms(&self) -> u64 {
        self.received
            .windows(2)
            .map(|pair| pair[1].at_us - pair[0].at_us)
            .max()
            .unwrap()
            / 1_000
    }

    /// Sends a command as the tool does, and waits for the cluster's answer.
    pub fn submit(&mut self, operation: Operation) -> Outcome {
        let question = Question::Order(operation);
        self.drive_tool(|tool, send| tool.ask(now_micros(), question, send));
        loop {
            self.step();
            while let Some(frame) = self.to_tool.pop_front() {
                if let Some((_, bytes)) = datagram::read(&frame, TOOL, PORT)
                    && let Some(outcome) = self.outcome_in(bytes)
                {
                    return outcome;
                }
            }
            self.drive_tool(|tool, send| tool.tick(now_micros(), send))
                .expect("the cluster answers");
        }
    }

    /// Makes [`Self::submit`] use another cluster's key, and encrypt, as boards with the default settings require.
    pub fn encrypt_commands(&mut self, key: &FrameKey) {
        self.tool = tool_for(key, self.boards.len());
        self.channel = Some(Box::new(Channel::new(&self.tool, key, [1; _], false)));
    }

    fn drive_tool<T>(
        &mut self,
        act: impl FnOnce(&mut Client<ClusterKey>, &mut SendToBoard<'_>) -> T,
    ) -> T {
        let send = &mut sender(&mut self.from_tool);
        match &mut self.channel {
            Some(channel) => channel.drive(&mut self.tool, now_micros(), send, act),
            None => act(&mut self.tool, send),
        }
    }

    fn outcome_in(&mut self, datagram: &[u8]) -> Option<Outcome> {
        let (send, buffer) = (&mut sender(&mut self.from_tool), &mut [0; MAX_FRAME]);
        let reply = match &mut self.channel {
            Some(channel) => channel.receive(&mut self.tool, now_micros(), datagram, buffer, send),
            None => self.tool.receive(now_micros(), datagram, send),
        };
        match reply? {
            Reply::Outcome(_, outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Has a guest carry out a request on its disk.
    #[track_caller]
    pub fn io(&mut self, drive: Drive, io: Io) -> Answer {
        self.wait_for(drive.start(io))
    }

    #[track_caller]
    pub fn wait_for(&mut self, ticket: Ticket) -> Answer {
        self.run_until("the guest's disk answers", |_| ticket.answer().is_some());
        ticket.answer().unwrap()
    }

    pub fn run_ms(&mut self, milliseconds: u64) {
        let end = time::after_us(milliseconds * 1_000);
        while time::now() < end {
            self.step();
        }
    }

    #[track_caller]
    pub fn run_until(&mut self, what: &str, is_reached: impl Fn(&Self) -> bool) {
        let end = time::after_us(TIMEOUT_US);
        while !is_reached(self) {
            assert!(time::now() < end, "timed out waiting until {what}");
            self.step();
        }
    }

    /// Runs each board once, delivers their frames, and advances the clock to the next deadline.
    pub fn step(&mut self) {
        let mut frames = Vec::from_iter(self.from_tool.drain(..).map(|frame| (None, frame)));
        let mut due = Ticks::NEVER;
        if let Some(call) = &mut self.each_step {
            call();
            due = AT_ONCE;
        }
        for (number, board) in self
            .boards
            .iter_mut()
            .enumerate()
            .filter(|(_, board)| board.is_on())
        {
            due = due.min(board.step());
            for frame in board.nic.take_sent() {
                frames.push((Some(number), frame));
                // The transmit ring has space again.
                board.parts.net().interrupt();
            }
        }
        for (from, frame) in &frames {
            due = AT_ONCE;
            for to in (0..self.boards.len())
                .map(Some)
                .chain([None])
                .filter(|to| to != from)
            {
                self.deliver(&Hop {
                    from: *from,
                    to,
                    frame,
                });
            }
        }
        model::pass(
            due.since(time::now())
                .clamp(time::ticks(MIN_STEP_US), time::ticks(self.max_step_us))
                .0,
        );
    }

    fn deliver(&mut self, hop: &Hop<'_>) {
        let number = program::number_in(hop.frame);
        let is_multicast = hop.frame[0] & 1 != 0;
        let is_addressed = match hop.to {
            Some(board) => {
                is_multicast
                    || hop.frame.starts_with(&tool_program::ADDRESS.mac)
                    || hop.frame.starts_with(&package::board_mac(board as u8))
            }
            None => number.is_some() || hop.frame.starts_with(&TOOL.mac),
        };
        if !is_addressed || (self.drops)(hop) {
            return;
        }
        match (hop.to, number.zip(hop.from)) {
            (Some(board), _) => {
                self.boards[board].nic.inject(hop.frame);
                self.boards[board].parts.net().interrupt();
            }
            (None, Some((number, board))) => self.received.push(Received {
                number,
                board,
                at_us: now_micros().0,
            }),
            (None, None) => self.to_tool.push_back(hop.frame.to_vec()),
        }
    }
}

fn tool_for(key: &FrameKey, boards: usize) -> Client<ClusterKey> {
    let everyone = BoardSet((1 << boards) - 1);
    Client::new(
        ClusterKey::new(&key.key),
        &key.key,
        key.cluster,
        everyone,
        1,
    )
}

/// A datagram from the tool to a board, between the same port on both.
pub fn tool_frame(board: BoardId, port: u16, bytes: &[u8]) -> Vec<u8> {
    let to = Endpoint {
        address: package::board_address(board.0),
        port,
        station: package::board_mac(board.0),
    };
    let mut buffer = FrameBuffer::EMPTY;
    let frame = datagram::write(Destination::One(to), port, TOOL, &mut buffer, |payload| {
        payload[..bytes.len()].copy_from_slice(bytes);
        bytes.len()
    });
    frame.to_vec()
}

pub fn sender(frames: &mut Vec<Vec<u8>>) -> impl FnMut(BoardId, &[u8]) {
    |board, bytes| frames.push(tool_frame(board, PORT, bytes))
}
