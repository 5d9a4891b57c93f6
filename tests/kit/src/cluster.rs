//! The event loop that joins agents, fake boards and the network.

use std::collections::BTreeSet;

use cluster_proto::agent::ArrivalStatus;
use cluster_proto::agent::images::StreamRings;
use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::Chunk;
use cluster_proto::bulk::frame::peek;
use cluster_proto::client::Reply;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Incarnation, Micros, MigrationId, Span};
use cluster_proto::node::Path;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Operation, Outcome, Phase, SetChange};
use cluster_proto::wire::frame::{self, Party};
use sha2::Digest as _;

use crate::board::FakeBoard;
use crate::host::Host;
use crate::network::{BULK_PORT, Datagram, Network};
use crate::operator::Operator;
use crate::replicas::resync;
use crate::script::Script;
use crate::spec::BoardSpec;
use crate::{FullAgent, FullState};

/// The default of [`Cluster::min_step`].
const MIN_STEP: Span = Span(250);
/// How long the cluster may take to start or to answer a command.
const TIMEOUT: Span = Span::millis(10_000);
/// The stack of a thread that builds agents. Unoptimised code copies one more often than a test's stack can hold.
pub(crate) const STACK_BYTES: usize = 64 << 20;

/// Agents on fake boards. Time passes only when a test asks for it, and every run is the same.
pub struct Cluster {
    /// The virtual clock, which all boards share.
    pub now: Micros,
    /// The shortest step of the virtual clock. It lets time pass even for an agent that is always due.
    pub min_step: Span,
    /// The boards' agents.
    pub agents: Vec<FullAgent>,
    /// The boards' guests, images and disks.
    pub boards: Vec<FakeBoard>,
    /// What each board boots from next time.
    pub specs: Vec<BoardSpec>,
    /// The boards that do not run. One that is taken out of this set resumes as if it had been paused.
    pub off: BTreeSet<usize>,
    /// How the boards behave.
    pub script: Script,
    /// The network and its faults.
    pub network: Network,
    /// The encoded answers to [`Self::send_message`].
    pub messages: Vec<(BoardId, Vec<u8>)>,
    /// The runs of tools whose frames boards have accepted. Each takes a session.
    pub tools: BTreeSet<u64>,
    /// Datagrams that have arrived for sockets outside the cluster.
    pub(crate) outbox: Vec<Datagram>,
    operator: Operator,
    outcome: Option<Outcome>,
    boots: u64,
}

fn is_image_frame(bytes: &[u8]) -> bool {
    peek(bytes).is_some_and(|(id, _)| id.is_image())
}

fn new_agents(count: usize) -> Vec<FullAgent> {
    let builder = std::thread::Builder::new().stack_size(STACK_BYTES);
    let thread = builder.spawn(move || (0..count).map(|_| const { FullAgent::new() }).collect());
    thread.expect("a thread").join().expect("agents")
}

impl Cluster {
    /// Boots a board for each of `specs`, which are in the order of the boards' numbers.
    #[must_use]
    pub fn new(specs: Vec<BoardSpec>) -> Self {
        let ids = specs.iter().map(|it| it.setup.board).collect();
        let mut cluster = Self {
            min_step: MIN_STEP,
            now: Micros(1_000),
            agents: new_agents(specs.len()),
            boards: specs.iter().map(|_| FakeBoard::default()).collect(),
            off: BTreeSet::new(),
            script: Script::default(),
            network: Network::new(specs.iter().map(|it| it.endpoint).collect()),
            messages: Vec::new(),
            tools: BTreeSet::new(),
            outbox: Vec::new(),
            operator: Operator::new(&specs[0].setup.key, ids),
            outcome: None,
            boots: 0,
            specs,
        };
        (0..cluster.specs.len()).for_each(|board| cluster.boot(board));
        cluster
    }

    /// Boots a board from each package.
    #[must_use]
    pub fn from_packages(packages: &[Vec<u8>]) -> Self {
        Self::new(
            packages
                .iter()
                .map(|it| BoardSpec::from_package(it))
                .collect(),
        )
    }

    /// The cluster of [`BoardSpec::example`], once all boards have joined and `web` runs.
    #[must_use]
    pub fn example() -> Self {
        let mut cluster = Self::new(BoardSpec::example(&[0, 1, 2]));
        cluster.run_until("a running guest", TIMEOUT, |it| {
            it.owner(GuestId(0)).is_some()
        });
        cluster.run(Span::millis(500));
        cluster
    }

    /// Boots or reboots a board as a new incarnation.
    pub fn boot(&mut self, board: usize) {
        self.boots += 1;
        self.off.remove(&board);
        let spec = &mut self.specs[board];
        spec.setup.incarnation = Incarnation(self.boots * 1_000_003);
        spec.setup.seed = self.boots * 77;
        self.boards[board].reboot(&spec.images);
        self.agents[board].boot(&spec.setup, self.now, |state| {
            state.clone_from(&spec.initial_state)
        });
        let seed = sha2::Sha256::digest(self.boots.to_le_bytes()).into();
        let keyring = &self.boards[board].keyring;
        self.agents[board].enable_encryption(&spec.setup, keyring, seed, spec.encrypt);
    }

    /// Lets a board transfer images as bulk streams. Without this it uses pieces.
    pub fn enable_image_streams(&mut self, board: usize) {
        let rings = vec![Chunk::EMPTY; size_of::<StreamRings>() / size_of::<Chunk>()].leak();
        self.agents[board].enable_image_streams(rings.try_into().expect("as many chunks"));
    }

    /// Pulls a board's plug.
    pub fn turn_off(&mut self, board: usize) {
        self.off.insert(board);
    }

    /// The boards that are on.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.boards.len()).filter(|board| !self.off.contains(board))
    }

    /// The board that leads.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        self.running()
            .find(|&board| self.agents[board].node().leads())
    }

    /// The newest cluster state that a running board has applied.
    #[must_use]
    pub fn state(&self) -> &FullState {
        let states = self
            .running()
            .map(|board| self.agents[board].node().cluster_state());
        states.max_by_key(|it| it.index).expect("a running board")
    }

    /// The board on which the leader knows a guest to be running.
    #[must_use]
    pub fn owner(&self, guest: GuestId) -> Option<usize> {
        let guest = self.agents[self.leader()?]
            .node()
            .cluster_state()
            .guest(guest)?;
        (guest.phase == Phase::Running).then_some(guest.owner.at())
    }

    /// Lets virtual time pass.
    pub fn run(&mut self, span: Span) {
        self.wait(span, &mut |_| false);
    }

    /// Runs until `condition` holds. Panics, naming `what`, if that takes longer than `timeout`.
    #[track_caller]
    pub fn run_until(
        &mut self,
        what: &str,
        timeout: Span,
        mut condition: impl FnMut(&Self) -> bool,
    ) {
        assert!(
            self.wait(timeout, &mut condition),
            "timed out waiting for {what}"
        );
    }

    /// Jumps from event to event until `condition` holds. Returns false if `timeout` passes first.
    pub(crate) fn wait(&mut self, timeout: Span, condition: &mut dyn FnMut(&Self) -> bool) -> bool {
        let end = self.now.after(timeout);
        while !condition(self) {
            if self.now >= end {
                return false;
            }
            self.step(self.deadline().max(self.now.after(self.min_step)).min(end));
        }
        true
    }

    /// When the next step has something to do.
    pub(crate) fn deadline(&self) -> Micros {
        let boards = self.running().map(|board| {
            let FakeBoard { events, sent, .. } = &self.boards[board];
            if events.is_empty() && sent.is_empty() {
                self.agents[board].deadline()
            } else {
                self.now
            }
        });
        let jobs = self
            .running()
            .filter_map(|board| Some(self.boards[board].jobs.as_ref()?.deadline()));
        let all = boards
            .chain(jobs)
            .chain(self.network.deadline())
            .chain(self.operator.deadline());
        all.min().unwrap_or(Micros(u64::MAX))
    }

    /// Sets the clock to `now`, and does everything that is due.
    pub(crate) fn step(&mut self, now: Micros) {
        self.now = now;
        for datagram in self.network.take_due(now) {
            self.deliver(datagram);
        }
        for board in self.running().collect::<Vec<_>>() {
            self.poll_board(board);
        }
        self.operator.tick(now, &mut self.network);
        self.assert_one_permit_per_guest();
    }

    fn deliver(&mut self, datagram: Datagram) {
        let bytes = &datagram.bytes;
        match datagram.board {
            Some(board) if self.off.contains(&board) => {}
            Some(board) if is_image_frame(bytes) => {
                let now = self.now;
                let (agent, mut host) = self.agent_and_host(board);
                agent.receive_stream(now, bytes, &mut host);
            }
            Some(board) if datagram.to.port == BULK_PORT => {
                self.receive_job_frame(board, datagram.from, bytes)
            }
            Some(board) => _ = self.receive(board, datagram.path, datagram.from, bytes),
            None if datagram.to != Operator::ENDPOINT => self.outbox.push(datagram),
            None => match self
                .operator
                .receive(self.now, bytes, &mut [0; _], &mut self.network)
            {
                Some(Reply::Outcome(_, outcome)) => self.outcome = Some(outcome),
                Some(Reply::Parcel(board, message)) => {
                    self.messages.push((board, message.to_vec()))
                }
                _ => {}
            },
        }
    }

    /// Hands a frame to a board's imports and exports. They ignore one of another stream.
    pub(crate) fn receive_job_frame(&mut self, board: usize, from: Endpoint, frame: &[u8]) {
        let (fake, spec) = (&mut self.boards[board], &self.specs[board]);
        if let Some(export) = &mut fake.export {
            export.receive(self.now, &spec.setup.key, frame);
        }
        if let Some(jobs) = &fake.jobs {
            jobs.receive(&fake.keyring, frame, from.port);
        } else if let Some(disk) = &mut fake.disk
            && let Some(mut import) = disk.import.take()
        {
            let keys = (&spec.setup.key, &fake.keyring);
            if let Some(ack) = import.receive(self.now, keys, frame, disk) {
                let own = Endpoint {
                    port: BULK_PORT,
                    ..spec.endpoint
                };
                self.network
                    .send(self.now, own, Destination::One(from), &ack);
            }
            disk.import = Some(import);
        }
    }

    fn poll_board(&mut self, board: usize) {
        let now = self.now;
        let from = Endpoint {
            port: BULK_PORT,
            ..self.network.endpoints()[board]
        };
        if let Some(export) = &mut self.boards[board].export {
            let to = Destination::One(export.tool);
            export.poll(now, &self.specs[board].setup.key, &mut |frame| {
                self.network.send(now, from, to, frame);
            });
        }
        if let Some(jobs) = &self.boards[board].jobs {
            jobs.poll(now, &mut |to, frame| {
                self.network.send(now, from, Destination::One(to), frame)
            });
        }
        let (agent, mut host) = self.agent_and_host(board);
        if let Some(lost) = host.script.lost_image_length {
            host.board
                .images
                .retain(|_, it| !it.is_complete || it.bytes.len() != lost);
        }
        host.poll_containers(now);
        while let Some(event) = host.board.events.pop_front() {
            agent.local(now, event, &mut host);
        }
        if agent.deadline() <= now {
            agent.tick(now, &mut host);
        }
        for guest in self.boards[board]
            .guests
            .keys()
            .copied()
            .collect::<Vec<_>>()
        {
            let node = self.agents[board].node();
            if let Some(change) = resync(
                &mut self.boards,
                &self.script,
                node.cluster_state(),
                guest,
                node.board(),
            ) {
                self.request_in_sync_set(board, guest, change);
            }
        }
        for (to, frame) in self.boards[board].sent.drain(..) {
            let mut from = self.specs[board].endpoint;
            if is_image_frame(&frame) {
                from.port = BULK_PORT;
            }
            self.network.send(now, from, to, &frame);
        }
        if let Some(halt) = self.agents[board].node().halt() {
            self.boards[board].halted = Some(halt);
            self.turn_off(board);
        }
    }

    /// Boards that are off count too, since they may only be paused.
    fn assert_one_permit_per_guest(&self) {
        let mut permitted = BTreeSet::new();
        for (guest, copy) in self.boards.iter().flat_map(|board| &board.guests) {
            assert!(
                copy.until <= self.now || permitted.insert(guest),
                "two copies of guest {guest} may send output"
            );
        }
    }

    fn agent_and_host(&mut self, board: usize) -> (&mut FullAgent, Host<'_>) {
        let host = Host {
            id: self.specs[board].setup.board,
            board: &mut self.boards[board],
            script: &mut self.script,
        };
        (&mut self.agents[board], host)
    }

    /// Hands a datagram straight to a board's agent. Returns true if it was authentic and fresh.
    pub fn receive(&mut self, board: usize, path: Path, from: Endpoint, bytes: &[u8]) -> bool {
        let now = self.now;
        let (agent, mut host) = self.agent_and_host(board);
        let is_accepted = agent.receive_by(path, now, from, bytes, &mut host);
        if let Ok(frame) = frame::view(bytes, self.specs[board].setup.key.cluster)
            && is_accepted
            && matches!(frame.sender, Party::Operator(_))
        {
            self.tools.insert(frame.incarnation.0);
        }
        is_accepted
    }

    /// Asks a board whether it expects a migration, as that migration's first frame would.
    pub fn await_guest(
        &mut self,
        board: usize,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
    ) -> ArrivalStatus {
        let now = self.now;
        let (agent, mut host) = self.agent_and_host(board);
        agent.await_guest(now, (guest, epoch, id), &mut host)
    }

    /// Has a board request another in-sync set for a guest, if it has a copy of that guest.
    pub fn request_in_sync_set(&mut self, board: usize, guest: GuestId, change: SetChange) {
        let now = self.now;
        let (agent, mut host) = self.agent_and_host(board);
        if let Some(copy) = host.board.guests.get(&guest) {
            agent.request_in_sync_set(now, (guest, copy.epoch), change, &mut host);
        }
    }

    /// Sends an operator's command, and runs until it is answered.
    #[track_caller]
    pub fn submit(&mut self, operation: Operation) -> Outcome {
        self.operator.submit(self.now, operation, &mut self.network);
        self.run_until("an outcome", TIMEOUT, |it| it.outcome.is_some());
        self.outcome.take().expect("an outcome")
    }

    /// Sends a service message as an operator; answers appear in [`Self::messages`]. Without a session with that board
    /// it only requests one, and returns false.
    pub fn send_message(&mut self, board: usize, message: &ServiceMessage<'_>) -> bool {
        self.operator
            .send(self.now, BoardId(board as u8), message, &mut self.network)
    }
}
