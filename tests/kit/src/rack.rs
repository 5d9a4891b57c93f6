//! Nodes at full capacity with journals on raw areas, on a perfect network. Guests start and migrate at once.

use std::collections::VecDeque;

use cluster_proto::client::{Client, Question, Reply};
use cluster_proto::ids::{BoardId, BoardSet, GuestId, Incarnation, Micros, Span};
use cluster_proto::journal_area::{
    AREA_BYTES, Area, Found, JournalOwner, JournalWriter, SECTOR_BYTES, find,
};
use cluster_proto::limits::{BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::node::{Effect, FrameKey, Local, Node, Setup, Sink};
use cluster_proto::state::page::Cursor;
use cluster_proto::state::types::*;
use cluster_proto::wire::auth::ClusterKey;
use cluster_proto::wire::frame::{Party, Recipient};
use cluster_proto::wire::message::PageHead;

use crate::FullState;

const VOTERS: usize = 3;
const STEP: Span = Span::millis(1);
/// How often each board brings one guest's replicas in sync.
const RESYNC: Span = Span::millis(50);
const TIMEOUT: Span = Span::millis(60_000);

/// A name of the greatest length.
pub fn longest_name(stem: &str, number: usize) -> Name {
    let name = format!("{:x<63}", format!("{stem}{number}"));
    name.as_str().try_into().expect("a short stem")
}

/// The key of every rack.
pub fn rack_key() -> FrameKey {
    FrameKey::new([9; 32], "rack")
}

/// Where a node's effects go.
struct Outputs {
    journal: JournalWriter<'static>,
    frames: Vec<(Recipient, Vec<u8>)>,
    events: VecDeque<Local>,
    outcome: Option<Outcome>,
}

impl Sink for Outputs {
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Send { to, frame } => self.frames.push((to, frame.to_vec())),
            Effect::Persist { place, record } => {
                self.journal.write(place, record).expect("it fits")
            }
            Effect::Start { guest, epoch, .. } => {
                self.events.push_back(Local::Started { guest, epoch })
            }
            Effect::Move {
                guest, epoch, id, ..
            } => self.events.push_back(Local::Ready { guest, epoch, id }),
            Effect::Destroy { guest, epoch } => self.events.push_back(Local::Gone {
                guest,
                epoch,
                reason: Reason::Operator,
            }),
            Effect::Answer { outcome, .. } => self.outcome = Some(outcome),
            _ => {}
        }
    }
}

/// A guest of `owner` with a replica that is not in sync, and the set in which all are.
fn next_resync(state: &FullState, owner: BoardId) -> Option<(GuestId, SetChange)> {
    state.owned_by(owner).find_map(|(guest, ..)| {
        let set = state
            .replicas(guest)
            .filter(|it| it.boards != state.in_sync(guest))?;
        let replica = |board| {
            Some(Replica {
                board,
                incarnation: state.board(board)?.incarnation,
                name: 1,
            })
        };
        let in_sync = set.boards.iter().filter_map(replica).collect();
        Some((
            guest,
            SetChange {
                from: set.generation,
                to: set.generation + 1,
                in_sync,
                sizes: Sizes::new(),
            },
        ))
    })
}

/// An input of the leader passes through here while [`Rack::marks_leader_inputs`], so that a profiler can find it.
#[inline(never)]
fn marked_leader_input(input: &mut dyn FnMut()) {
    input();
    // A tail call would leave the function before the work is done.
    std::hint::black_box(());
}

/// Gives a node an input, which is marked if that is wanted and the node leads.
fn give(node: &mut FullNode, marks: bool, mut input: impl FnMut(&mut FullNode)) {
    match marks && node.leads() {
        true => marked_leader_input(&mut || input(node)),
        false => input(node),
    }
}

/// A node at full capacity.
pub type FullNode = Node<ClusterKey, BOARDS, GUESTS, VOLUMES, LOG>;

/// One board of a [`Rack`].
pub struct Machine {
    /// Its part of the protocol.
    pub node: Box<FullNode>,
    out: Outputs,
    /// Its journal's areas.
    pub areas: [Vec<u8>; 2],
}

/// The boards, their network and their clock.
pub struct Rack {
    /// The boards that have power, by their numbers.
    pub machines: Vec<Machine>,
    /// What each board reports when it boots.
    disks: Vec<DiskSummary>,
    /// The virtual time.
    pub now: Micros,
    /// Whether the leader's ticks, frames and events go through the function `marked_leader_input`.
    pub marks_leader_inputs: bool,
    buffer: Vec<u8>,
    tool: Client<ClusterKey>,
}

impl Rack {
    /// A cluster without guests that all boards have joined.
    pub fn new(disks: &[DiskSummary]) -> Self {
        let mut rack = Self {
            machines: Vec::new(),
            disks: disks.to_vec(),
            now: Micros(1_000),
            marks_leader_inputs: false,
            buffer: vec![0; AREA_BYTES],
            tool: Client::new(
                ClusterKey::new(&rack_key().key),
                &rack_key().key,
                rack_key().cluster,
                BoardSet(1),
                1,
            ),
        };
        let garbage = || vec![0xa5; AREA_BYTES];
        disks
            .iter()
            .for_each(|_| rack.boot_next([garbage(), garbage()]));
        rack.run_until(|state| state.boards().all(|it| it.1.tenure.0 != 0));
        rack
    }

    fn boot_next(&mut self, areas: [Vec<u8>; 2]) {
        self.boot_with(areas, |node, found| match found {
            Found::Records(records) => _ = node.replay_journal(records).expect("a whole journal"),
            other => assert!(matches!(other, Found::Nothing), "{other:?}"),
        });
    }

    fn boot_with(&mut self, areas: [Vec<u8>; 2], recover: impl FnOnce(&mut FullNode, Found<'_>)) {
        let board = BoardId(self.machines.len() as u8);
        let seed = self.now.0 * 100 + u64::from(board.0);
        let setup = Setup {
            capacity: Capacity::new(4_096, 4),
            journal: true,
            ..Setup::new(board, rack_key(), (Incarnation(seed), seed))
        };
        let mut node = Box::new(const { Node::new() });
        node.boot(&setup, self.now, |state: &mut FullState| {
            for at in 0..self.disks.len() {
                state.boards[at] = Some(Board::new(longest_name("board", at), at < VOTERS, false));
                assert!(at >= VOTERS || state.membership.add(BoardId(at as u8)));
            }
        });
        let [mut first, mut second] = areas.clone();
        let owner = JournalOwner::new(board, "rack", (rack_key().key, None), [2; 6]);
        let located = find([&mut first, &mut second], Some(&owner));
        let newest = located.newest;
        recover(&mut node, located.found);
        node.report_disk(self.disks[board.at()]);
        let out = Outputs {
            journal: JournalWriter::new(owner, seed, newest, first.leak()),
            frames: Vec::new(),
            events: VecDeque::new(),
            outcome: None,
        };
        self.machines.push(Machine { node, out, areas });
    }

    /// Boots all boards again, with nothing but what has reached their disks.
    pub fn cut_power(&mut self) {
        for machine in std::mem::take(&mut self.machines) {
            self.boot_next(machine.areas);
        }
    }

    /// Boots a board that was taken off the end of [`Self::machines`].
    pub fn bring_back(&mut self, machine: Machine) {
        self.boot_next(machine.areas);
    }

    /// Like [`Self::bring_back`], but `recover` takes the place of the journal's replay.
    pub fn bring_back_with(&mut self, machine: Machine, recover: impl FnOnce(&mut FullNode)) {
        self.boot_with(machine.areas, |node, _| recover(node));
    }

    /// Hands a frame to the first board, and returns what that sends in response.
    pub fn inject(&mut self, frame: &[u8]) -> Vec<Vec<u8>> {
        let Machine { node, out, .. } = &mut self.machines[0];
        let before = out.frames.len();
        node.receive(self.now, frame, out);
        out.frames[before..].iter().map(|it| it.1.clone()).collect()
    }

    /// Orders a reform around the first board, and waits for its outcome.
    pub fn reform(&mut self, lost: BoardSet) -> Result<u16, Denied> {
        let id = self.request_id();
        let Machine { node, out, .. } = &mut self.machines[0];
        node.reform(self.now, id, lost, out);
        self.await_outcome()
    }

    fn request_id(&self) -> RequestId {
        RequestId {
            operator: 1,
            request: self.now.0,
        }
    }

    fn step(&mut self) {
        self.now = self.now.after(STEP);
        let (now, marks) = (self.now, self.marks_leader_inputs);
        for from in 0..self.machines.len() {
            let Machine { node, out, areas } = &mut self.machines[from];
            while let Some(event) = out.events.pop_front() {
                give(node, marks, |it| it.local(now, event, out));
            }
            if self.now.0.is_multiple_of(RESYNC.0)
                && let Some((guest, change)) = next_resync(node.cluster_state(), node.board())
            {
                node.request_in_sync_set(
                    self.now,
                    (guest, node.cluster_state().epoch(guest)),
                    change,
                    out,
                );
            }
            // A deadline is never earlier than a microsecond after the last input.
            if node.deadline() <= self.now.after(Span(1)) {
                give(node, marks, |it| it.tick(now, out));
            }
            if let Some(write) = out.journal.next(&mut self.buffer).expect("it fits") {
                let area = &mut areas[usize::from(write.area == Area::Second)];
                area[write.first * SECTOR_BYTES..][..write.bytes]
                    .copy_from_slice(&self.buffer[..write.bytes]);
                give(node, marks, |it| it.persisted(now, out.journal.done(), out));
            }
            for (to, frame) in std::mem::take(&mut out.frames) {
                for Machine { node, out, .. } in &mut self.machines {
                    let is_meant =
                        [Recipient::All, Recipient::One(Party::Board(node.board()))].contains(&to);
                    if is_meant && node.board().at() != from {
                        give(node, marks, |it| _ = it.receive(now, &frame, out));
                    }
                }
            }
        }
    }

    /// The first board's cluster state.
    pub fn state(&self) -> &FullState {
        self.machines[0].node.cluster_state()
    }

    /// How far each board is, and the guests that the first one does not know to run.
    fn summary(&self) -> String {
        let indexes = Vec::from_iter(
            self.machines
                .iter()
                .map(|it| it.node.cluster_state().index.0),
        );
        let waiting = self
            .state()
            .guests()
            .filter(|it| it.2.phase != Phase::Running);
        let waiting = Vec::from_iter(waiting.map(|it| (it.0, it.2.phase, it.2.reason)));
        format!("{indexes:?}, {waiting:?}")
    }

    #[track_caller]
    fn wait(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = self.now.after(TIMEOUT);
        while !is_done(self) {
            assert!(self.now < end, "timed out: {}", self.summary());
            self.step();
        }
    }

    /// Runs until `holds` is true of every board's cluster state.
    #[track_caller]
    pub fn run_until(&mut self, holds: impl Fn(&FullState) -> bool) {
        self.wait(|rack| {
            rack.machines
                .iter()
                .all(|it| holds(it.node.cluster_state()))
        });
    }

    /// Lets time pass.
    pub fn run_for(&mut self, span: Span) {
        let end = self.now.after(span);
        self.wait(|rack| rack.now >= end);
    }

    /// Reads a page of the first board's cluster state, as a tool does.
    pub fn page(&mut self, from: Cursor) -> (PageHead, Vec<u8>) {
        let mut sent = Vec::new();
        let question = Question::Show { from };
        self.tool.ask(self.now, question, &mut |_, frame: &[u8]| {
            sent.push(frame.to_vec())
        });
        loop {
            self.step();
            let Machine { node, out, .. } = &mut self.machines[0];
            sent.drain(..)
                .for_each(|frame| _ = node.receive(self.now, &frame, out));
            let send = &mut |_, frame: &[u8]| sent.push(frame.to_vec());
            for (_, frame) in &out.frames {
                if let Some(Reply::Page(head, page)) = self.tool.receive(self.now, frame, send) {
                    return (head, page.to_vec());
                }
            }
            self.tool.tick(self.now, send).expect("an answer");
        }
    }

    /// Submits an operation on the first board, and waits for its outcome.
    pub fn submit(&mut self, operation: Operation) -> Result<u16, Denied> {
        let id = self.request_id();
        let Machine { node, out, .. } = &mut self.machines[0];
        node.command(self.now, id, operation, out);
        self.await_outcome()
    }

    fn await_outcome(&mut self) -> Result<u16, Denied> {
        self.step();
        self.wait(|rack| rack.machines[0].out.outcome.is_some());
        match self.machines[0].out.outcome.take().expect("just seen") {
            Outcome::Done { number } => Ok(number),
            Outcome::Refused { why } => Err(why),
        }
    }
}
