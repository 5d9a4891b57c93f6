//! A node with hands: the part of a board, or of a witness, that turns what the protocol wants into calls, the same
//! wherever it runs.
//!
//! Datagrams, time and what became of guests go in; a [`AgentHost`] is called. What the protocol leaves to its driver
//! is here: where everybody lives ([`peers`]), images that a guest needs and that are not here ([`images`]), the time
//! of day ([`clock`]), how busy boards are ([`load`]), starts that wait for them, permits published whenever they
//! change, and consoles. It touches no clock, socket or heap, so a test drives several of them over a network of its
//! own.
//!
//! A driver calls [`Agent::receive`] for each datagram, [`Agent::tick`] at [`Agent::deadline`] at the latest and when
//! its disk has written something of the journal, and [`Agent::local`] when one of its guests started or is gone.

mod balancing;
#[cfg(test)]
mod balancing_tests;
pub mod clock;
mod console;
mod host;
#[cfg(test)]
mod image_tests;
pub mod images;
#[cfg(test)]
mod lab;
mod load;
mod messages;
#[cfg(test)]
mod migration_tests;
pub mod peers;
#[cfg(test)]
mod readiness_tests;
#[cfg(test)]
mod repair_tests;
mod repairs;
#[cfg(test)]
mod restore_tests;
#[cfg(test)]
mod service_tests;
mod services;
#[cfg(test)]
mod standby_tests;
#[cfg(test)]
mod tests;
mod twin;
mod upgrade_lock;

use heapless::Deque;

use crate::ids::{BoardId, BoardSet, Epoch, GuestId, Micros, MigrationId, Span};
use crate::manifest::ManifestView;
use crate::node::{Arrival, CopyState, Effect, Local, Node, Path, Setup, Sink};
use crate::service::input::InputStreams;
use crate::state::ClusterState;
use crate::state::types::{Operation, Reason, RequestId, SetChange};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{MAX_BODY, Party, Recipient};
use balancing::BalancerState;
use clock::Clock;
pub use host::{AgentHost, ArrivalStatus, GuestHost, JournalLost, NoGuests, RestoreProgress};
use images::Images;
use load::Loads;
use peers::{Destination, Endpoint, Linked, PeerTable};
pub use repairs::Provision;
use repairs::Repairs;
use twin::TwinDetector;
use upgrade_lock::UpgradeLock;

/// How long a guest waits for an image that it lacks, or for the tool that is to bring it, while nothing comes.
const START_TIMEOUT: Span = Span::millis(5_000);
/// How soon a board that was too busy to start a guest is asked again.
const BUSY_RETRY: Span = Span::millis(1);

/// A copy that is to start and waits for images, or for what a tool brings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PendingStart {
    epoch: Epoch,
    frozen: bool,
    arrived: Option<MigrationId>,
    /// Since when it waits, or when it was last seen to be on its way.
    since: Micros,
}

/// What came beside the protocol, until the node has done with the datagram.
struct Inbox {
    from: Option<Party>,
    bytes: [u8; MAX_BODY],
    length: usize,
}

/// A node and what it needs to live on a board: `B` boards, `G` guests, `D` volumes, `L` log entries.
pub struct Agent<A, const B: usize, const G: usize, const D: usize, const L: usize> {
    node: Node<A, B, G, D, L>,
    peers: PeerTable<B>,
    images: Images,
    clock: Clock,
    loads: Loads<B>,
    balancer: BalancerState<B, G>,
    repairs: Repairs<G>,
    /// How many orders it has given itself.
    own_requests: u64,
    pending: [Option<PendingStart>; G],
    /// When a start for which the board was too busy is tried again.
    retry_at: Option<Micros>,
    poll_backends_at: Micros,
    /// The newest move to here of each guest that lacked an image, and since when it waits for that.
    image_waits: [(MigrationId, Micros); G],
    permits: [(Epoch, Micros); G],
    inbox: Inbox,
    deferred: Deque<Local, G>,
    now: Micros,
    twin: TwinDetector,
    input: InputStreams,
    upgrade_lock: UpgradeLock,
}

/// Where effects go while the node is busy.
struct EffectSink<'a, H, const B: usize, const G: usize, const D: usize> {
    host: &'a mut H,
    peers: &'a PeerTable<B>,
    pending: &'a mut [Option<PendingStart>; G],
    inbox: &'a mut Inbox,
    deferred: &'a mut Deque<Local, G>,
    now: Micros,
}

impl<H: AgentHost<B, G, D>, const B: usize, const G: usize, const D: usize> Sink
    for EffectSink<'_, H, B, G, D>
{
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Send { to, frame } => {
                if let Some(to) = self.peers.find(to) {
                    self.host.send(to, frame);
                }
            }
            Effect::Persist { place, record } => self.host.persist(place, record),
            Effect::Start {
                guest,
                epoch,
                arrived,
            } => {
                if let Some(slot) = self.pending.get_mut(guest.at()) {
                    *slot = Some(PendingStart {
                        epoch,
                        frozen: false,
                        arrived,
                        since: self.now,
                    });
                }
            }
            Effect::Move {
                guest,
                epoch,
                id,
                to,
                downtime,
            } => {
                if let Some(at) = self.peers.find(Recipient::One(Party::Board(to))) {
                    self.host.send_guest(guest, epoch, id, to, at, downtime);
                }
            }
            Effect::Abandon { guest, epoch, id } => self.host.abandon_move(guest, epoch, id),
            Effect::Protect {
                guest,
                epoch,
                id,
                to,
                wanted,
            } => match self.peers.find(Recipient::One(Party::Board(to))) {
                Some(at @ Destination::One(_)) => {
                    self.host.protect((guest, epoch, id), (to, at), wanted)
                }
                // A guest's memory is not for everybody. The next board has its turn.
                _ => {
                    let reason = Reason::DestinationLost;
                    let unbacked = Local::Unbacked {
                        guest,
                        epoch,
                        id,
                        reason,
                    };
                    let room = self.deferred.push_back(unbacked).is_ok();
                    assert!(room, "more backups are given up than there are guests");
                }
            },
            Effect::Unprotect { guest, epoch, id } => self.host.unprotect(guest, epoch, id),
            Effect::Withdraw { address, vlan } => self.host.withdraw_address(address, vlan),
            Effect::Renew { guest, from, to } => self.host.renew(guest, from, to),
            Effect::Freeze { guest, epoch } => match self.pending_start(guest, epoch) {
                Some(pending) => pending.frozen = true,
                None => self.host.freeze(guest, epoch),
            },
            Effect::Resume { guest, epoch } => {
                let now = self.now;
                match self.pending_start(guest, epoch) {
                    // Nothing was tried while it was frozen, so that time does not count.
                    Some(pending) => (pending.frozen, pending.since) = (false, now),
                    None => self.host.resume(guest, epoch),
                }
            }
            Effect::Destroy { guest, epoch } => {
                if self.pending_start(guest, epoch).is_none() {
                    return self.host.destroy(guest, epoch);
                }
                self.pending[guest.at()] = None;
                let gone = Local::Gone {
                    guest,
                    epoch,
                    reason: Reason::Operator,
                };
                // A guest is destroyed once before the agent settles.
                let room = self.deferred.push_back(gone).is_ok();
                assert!(room, "more guests are gone than there are");
            }
            // The agent's own orders are repeated by need, not by their outcome.
            Effect::Answer { .. } => {}
            Effect::Parcel { from, bytes } => {
                self.inbox.from = Some(from);
                self.inbox.length = bytes.len();
                self.inbox.bytes[..bytes.len()].copy_from_slice(bytes);
            }
        }
    }
}

impl<H, const B: usize, const G: usize, const D: usize> EffectSink<'_, H, B, G, D> {
    fn pending_start(&mut self, guest: GuestId, epoch: Epoch) -> Option<&mut PendingStart> {
        let pending = self.pending.get_mut(guest.at())?.as_mut()?;
        (pending.epoch == epoch).then_some(pending)
    }
}

/// Splits an agent into its node and the sink for what the node wants.
macro_rules! node_and_out {
    ($agent:expr, $hands:expr) => {
        (
            &mut $agent.node,
            &mut EffectSink {
                host: $hands,
                peers: &$agent.peers,
                pending: &mut $agent.pending,
                inbox: &mut $agent.inbox,
                deferred: &mut $agent.deferred,
                now: $agent.now,
            },
        )
    };
}
use node_and_out;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// One that has not booted. It is a constant, so that it can be a static and is never built on a stack.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            node: Node::new(),
            peers: PeerTable::new(),
            images: Images::new(),
            clock: Clock::new(),
            loads: Loads::new(),
            balancer: BalancerState::NEW,
            repairs: Repairs::NONE,
            own_requests: 0,
            pending: [const { None }; G],
            retry_at: None,
            poll_backends_at: Micros(0),
            image_waits: [(MigrationId(0), Micros(0)); G],
            permits: [(Epoch(0), Micros(0)); G],
            inbox: Inbox {
                from: None,
                bytes: [0; MAX_BODY],
                length: 0,
            },
            deferred: Deque::new(),
            now: Micros(0),
            twin: TwinDetector::NEW,
            input: InputStreams::new(),
            upgrade_lock: UpgradeLock::NONE,
        }
    }

    /// Begins a life, as [`Node::boot`] does.
    pub fn boot(
        &mut self,
        setup: &Setup,
        now: Micros,
        first: impl FnOnce(&mut ClusterState<B, G, D>),
    ) {
        self.peers.clear();
        self.images.forget();
        self.clock = Clock::new();
        self.loads = Loads::new();
        self.balancer = BalancerState::NEW;
        self.repairs = Repairs::NONE;
        self.pending.fill(None);
        self.poll_backends_at = now;
        self.retry_at = None;
        self.image_waits.fill((MigrationId(0), Micros(0)));
        self.permits.fill((Epoch(0), Micros(0)));
        self.deferred.clear();
        (self.now, self.twin, self.upgrade_lock) = (now, TwinDetector::NEW, UpgradeLock::NONE);
        self.input = InputStreams::new();
        self.node.boot(setup, now, first);
    }

    /// Says where the boards and witnesses of a manifest are to be found, until they are heard: at their addresses
    /// there, by the UDP port `port`.
    pub fn expect(&mut self, manifest: &ManifestView<'_>, port: u16) {
        for (at, board) in manifest.boards().enumerate() {
            if let Some(place) = board.address {
                let endpoint = Endpoint {
                    address: place.address().octets(),
                    port,
                    station: [0; 6],
                };
                // A manifest has at most 16 boards.
                self.peers.expect(BoardId(at as u8), endpoint);
            }
        }
    }

    /// Says which boards have a card on the cluster's own link, as [`Node::expect_links`].
    pub fn expect_links(&mut self, boards: BoardSet) {
        self.node.expect_links(boards);
    }

    /// The other boards on the cluster's own link, if this board is on it ([`Node::expect_links`]).
    pub fn linked(&self) -> impl Iterator<Item = Linked> {
        let linked = self.node.linked();
        linked.filter_map(|(board, state)| self.peers.linked(board, state))
    }

    /// The node, to be asked and, by a driver that has a journal, to be given it back.
    #[must_use]
    pub fn node(&self) -> &Node<A, B, G, D, L> {
        &self.node
    }

    /// Where a board is to be found.
    #[must_use]
    pub fn find(&self, board: BoardId) -> Option<Destination> {
        self.peers.find(Recipient::One(Party::Board(board)))
    }

    /// Where another board is that speaks under this one's number, if there is one: both were started with the same
    /// package.
    #[must_use]
    pub fn twin(&self) -> Option<Endpoint> {
        self.twin.twin(self.now)
    }

    /// The Ethernet addresses from which other boards and witnesses were heard; zeros where a socket sees to it.
    pub fn stations(&self) -> impl Iterator<Item = [u8; 6]> {
        self.peers.stations()
    }

    /// The node, for its journal's records.
    pub fn node_mut(&mut self) -> &mut Node<A, B, G, D, L> {
        &mut self.node
    }

    /// A datagram came from `from`. Returns whether it was authentic and fresh.
    pub fn receive<H: AgentHost<B, G, D>>(
        &mut self,
        now: Micros,
        from: Endpoint,
        datagram: &[u8],
        host: &mut H,
    ) -> bool {
        self.receive_by(Path::Network, now, from, datagram, host)
    }

    /// The same, of a board with two networks: by which it came.
    pub fn receive_by<H: AgentHost<B, G, D>>(
        &mut self,
        path: Path,
        now: Micros,
        from: Endpoint,
        datagram: &[u8],
        host: &mut H,
    ) -> bool {
        self.now = self.now.max(now);
        self.peers.begin_datagram(path, datagram, from);
        let (node, out) = node_and_out!(self, host);
        let (twins, twice) = (node.counters().twin, node.counters().twice);
        let accepted = node.receive_by(path, now, datagram, out);
        if node.counters().twin > twins
            && let Some(origin) = crate::wire::frame::origin(datagram)
        {
            self.twin.on_frame(self.now, path, from, origin);
        }
        let is_first = accepted || node.counters().twice > twice;
        let written = self.poll_journal(host);
        self.peers.end_datagram(is_first);
        if let Some(from) = self.inbox.from.take() {
            self.dispatch_message(from, host);
        }
        if accepted || written {
            self.finish_input(host);
        }
        accepted
    }

    /// Time has passed.
    pub fn tick<H: AgentHost<B, G, D>>(&mut self, now: Micros, host: &mut H) {
        self.now = self.now.max(now);
        if self.node.deadline() <= now {
            self.report_volumes(host);
            let (node, out) = node_and_out!(self, host);
            node.tick(now, out);
        }
        self.poll_journal(host);
        self.finish_input(host);
    }

    /// Something became of one of this board's copies.
    pub fn local<H: AgentHost<B, G, D>>(&mut self, now: Micros, event: Local, host: &mut H) {
        self.now = self.now.max(now);
        let (node, out) = node_and_out!(self, host);
        node.local(now, event, out);
        self.poll_journal(host);
        self.finish_input(host);
    }

    /// A guest that runs here asks for another in-sync set of its volumes ([`Node::request_in_sync_set`]).
    pub fn request_in_sync_set<H: AgentHost<B, G, D>>(
        &mut self,
        now: Micros,
        copy: (GuestId, Epoch),
        change: SetChange,
        host: &mut H,
    ) {
        self.now = self.now.max(now);
        let (node, out) = node_and_out!(self, host);
        node.request_in_sync_set(now, copy, change, out);
        self.poll_journal(host);
        self.finish_input(host);
    }

    /// Has something agreed that this board orders itself. What comes of it shows in the cluster state.
    fn submit_operation<H: AgentHost<B, G, D>>(&mut self, operation: Operation, host: &mut H) {
        self.own_requests += 1;
        let id = RequestId {
            operator: self.node.incarnation().0,
            request: self.own_requests,
        };
        let now = self.now;
        let (node, out) = node_and_out!(self, host);
        node.command(now, id, operation, out);
    }

    /// Tells the node what of its journal is durable now, if there is news. That may lead to more of it.
    fn poll_journal<H: AgentHost<B, G, D>>(&mut self, host: &mut H) -> bool {
        let mut written = false;
        loop {
            let progress = host.persisted();
            let (node, out) = node_and_out!(self, host);
            match progress {
                Ok(0) => return written,
                Ok(count) => node.persisted(self.now, count, out),
                Err(JournalLost) => node.lose_journal(self.now, out),
            }
            written = true;
        }
    }

    /// When [`Agent::tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Micros {
        let due = self.node.deadline().min(self.images.deadline());
        self.retry_at.map_or(due, |at| at.min(due))
    }

    /// Does what follows from the input that was just taken in.
    fn finish_input<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        self.poll_images(host);
        self.retry_at = None;
        for at in 0..G {
            if let Some(pending) = self.pending[at].filter(|pending| !pending.frozen) {
                // G is a small capacity, far below 65,536.
                self.try_start(GuestId(at as u16), pending, host);
            }
        }
        self.scan_next_image(host);
        self.share_time(host);
        self.poll_load(host);
        self.poll_replicas(host);
        self.poll_backends(host);
        while let Some(event) = self.deferred.pop_front() {
            let (node, out) = node_and_out!(self, host);
            node.local(self.now, event, out);
        }
        self.publish_permits(host);
    }

    /// Starts a guest whose images are here, or sees to it that the next one comes. What arrived waits for none: the
    /// board took it with all that it needs.
    fn try_start<H: AgentHost<B, G, D>>(
        &mut self,
        guest: GuestId,
        pending: PendingStart,
        host: &mut H,
    ) {
        let (epoch, arrived) = (pending.epoch, pending.arrived);
        let file = arrived.filter(|id| id.is_of_file());
        let brought = file.map_or(RestoreProgress::All, |id| host.brought(guest, epoch, id));
        let is_late = self.now.since(pending.since) >= START_TIMEOUT;
        let state = self.node.cluster_state();
        let stands = state.guest(guest).is_some() && state.epoch(guest) == epoch;
        let missing = || images::first_missing(state, guest, host);
        let missing = if arrived.is_none() { missing() } else { None };
        let outcome = match missing {
            // The cluster state has gone on; what it says now comes as an effect.
            _ if !stands => Err(Reason::StartFailed),
            _ if brought == RestoreProgress::Refused => Err(Reason::NotRestored),
            _ if brought != RestoreProgress::All => match self.wait_for_tool(guest, brought) {
                true => return,
                false => Err(Reason::NotRestored),
            },
            None => match host.start(guest, epoch, arrived, state) {
                // The board is still making room for it, or its copy ready.
                Err(Reason::Busy) if !is_late => {
                    self.retry_at = Some(self.now.after(BUSY_RETRY));
                    return;
                }
                outcome => outcome,
            },
            Some(digest) => match self.await_image(&digest, pending.since, host) {
                Some(since) => {
                    self.pending[guest.at()] = Some(PendingStart { since, ..pending });
                    return;
                }
                None => Err(Reason::NoImage),
            },
        };
        self.pending[guest.at()] = None;
        // A permit that was published while the start waited had no copy to go to.
        self.permits[guest.at()] = (Epoch(0), Micros(0));
        if let Err(reason) = outcome {
            let gone = Local::Gone {
                guest,
                epoch,
                reason,
            };
            let room = self.deferred.push_back(gone).is_ok();
            assert!(room, "more guests are gone than there are");
        }
    }

    /// Whether a guest that a tool is to bring is waited for any longer.
    fn wait_for_tool(&mut self, guest: GuestId, brought: RestoreProgress) -> bool {
        let now = self.now;
        let Some(pending) = &mut self.pending[guest.at()] else {
            return false;
        };
        if brought == RestoreProgress::Some {
            pending.since = now;
        }
        now.since(pending.since) < START_TIMEOUT
    }

    /// Somebody asks whether the copy of a guest that move `id` of epoch `epoch` brings is wanted here. Images that a
    /// guest needs beside it are sent for.
    pub fn await_guest<H: AgentHost<B, G, D>>(
        &mut self,
        now: Micros,
        (guest, epoch, id): (GuestId, Epoch, MigrationId),
        host: &mut H,
    ) -> ArrivalStatus {
        self.now = self.now.max(now);
        match self.node.arrival(guest, epoch, id) {
            Arrival::NotYet => ArrivalStatus::NotYet,
            Arrival::Over => ArrivalStatus::Over,
            Arrival::Awaited => match images::first_missing(self.node.cluster_state(), guest, host)
            {
                None => ArrivalStatus::Here,
                Some(digest) => {
                    let (known, since) = self.image_waits[guest.at()];
                    let since = if known == id { since } else { now };
                    let since = self.await_image(&digest, since, host);
                    self.image_waits[guest.at()] = (id, since.unwrap_or(Micros(0)));
                    since.map_or(ArrivalStatus::Over, |_| ArrivalStatus::NotYet)
                }
            },
        }
    }

    /// Tells the hands which copies may have effects, and until when, wherever that has changed.
    fn publish_permits<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        for at in 0..G {
            // G is a small capacity, far below 65,536.
            let guest = GuestId(at as u16);
            let held = &mut self.permits[at];
            let Some((state, epoch, _)) = self.node.copy(guest) else {
                continue;
            };
            if state == CopyState::None && held.1 == Micros(0) {
                continue;
            }
            let permit = self.node.permit(guest, self.now);
            let until = permit.map_or(Micros(0), |permit| permit.until());
            if *held != (epoch, until) {
                *held = (epoch, until);
                host.permit(guest, epoch, until);
            }
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize> Default
    for Agent<A, B, G, D, L>
{
    fn default() -> Self {
        Self::new()
    }
}
