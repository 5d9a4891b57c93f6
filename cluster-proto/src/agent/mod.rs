//! The agent drives a [`Node`] and turns its effects into calls on an [`AgentHost`]. The kernel, the witness and the
//! tests each implement that trait, and share everything here.
//!
//! The agent adds what needs no consensus: the peers' addresses ([`peers`]), encryption, fetching [`images`], the time
//! of day ([`clock`]), load reports, and answers to tools' service messages. In a failover it holds the guest's start
//! back until its images are here, calls [`GuestHost::start`], and then passes every renewal of the lease on as a
//! [permit](GuestHost::permit) for the guest's output. Like the node, it touches no clock, socket or heap.
//!
//! The host calls:
//!
//! - [`Agent::receive`] for each datagram;
//! - [`Agent::tick`] by [`Agent::deadline`], and whenever a journal write completes;
//! - [`Agent::local`] when a guest has started or ended, or its migration or standby has made progress.

mod alerts;
mod balancing;
pub mod clock;
mod console;
mod diagnostics;
mod disk;
mod effects;
mod encryption;
mod guest_agent;
mod host;
pub mod images;
mod keeping;
mod load;
mod messages;
mod outage_clock;
pub mod peers;
mod readiness;
mod repairs;
mod services;
#[cfg(test)]
mod tests;
mod twin;
mod upgrade_lock;
mod volume_jobs;

use heapless::Deque;

use crate::encryption::{Peer, is_sealed, sender_of};
use crate::ids::{BoardId, BoardSet, Epoch, GuestId, Micros, MigrationId, Span};
use crate::manifest::ManifestView;
use crate::node::{Arrival, CopyState, Local, Node, Path, Setup};
use crate::service::input::InputStreams;
use crate::state::ClusterState;
use crate::state::types::{Operation, Reason, RequestId, SetChange};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{self, MAX_BODY, Party, Recipient};
use balancing::BalancerState;
use clock::Clock;
use encryption::Sessions;
pub use host::{
    AgentHost, ArrivalStatus, Attention, GuestHost, JournalLost, NoGuests, RestoreProgress,
    StreamPeer,
};
use images::Images;
pub use keeping::KeeperStatus;
use load::Loads;
use outage_clock::OutageClock;
use peers::{Destination, Endpoint, Linked, PeerTable};
use repairs::Repairs;
pub use repairs::{Provision, Reconciled};
use twin::TwinDetector;
use upgrade_lock::UpgradeLock;
pub use volume_jobs::VolumeJobs;

/// How long a start waits without progress for an image, or for a tool's upload.
const START_TIMEOUT: Span = Span::millis(5_000);
/// How long a start waits for a busy host. The guest that it replaces may be waiting for its last disk requests.
const BUSY_TIMEOUT: Span = Span(crate::limits::DISK_TIMEOUT.0 + START_TIMEOUT.0);
/// The delay before a start is retried that the host answered with `Busy`.
const BUSY_RETRY: Span = Span::millis(1);

/// A start that the node has demanded and the host has not accepted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PendingStart {
    epoch: Epoch,
    frozen: bool,
    arrived: Option<MigrationId>,
    /// When the wait began, or last made progress.
    since: Micros,
}

/// Holds a received service message until the node has finished with the datagram.
struct Inbox {
    from: Option<Party>,
    bytes: [u8; MAX_BODY],
    length: usize,
}

/// A node and its supporting services, with capacity for `B` boards, `G` guests, `D` volumes and `L` log entries.
pub struct Agent<A, const B: usize, const G: usize, const D: usize, const L: usize> {
    node: Node<A, B, G, D, L>,
    peers: PeerTable<B>,
    sessions: Sessions,
    images: Images,
    clock: Clock,
    outages: OutageClock,
    loads: Loads<B>,
    balancer: BalancerState<B, G>,
    repairs: Repairs<G>,
    /// Numbers the operations that this agent submits itself.
    own_requests: u64,
    pending: [Option<PendingStart>; G],
    /// When to retry a start that the host answered with `Busy`.
    retry_at: Option<Micros>,
    poll_backends_at: Micros,
    /// For each guest, the newest incoming migration that lacked an image, and since when it has waited.
    image_waits: [(MigrationId, Micros); G],
    /// The epoch and expiry of the permit that the host was last given for each guest.
    permits: [(Epoch, Micros); G],
    inbox: Inbox,
    /// Events for the node that arose while it was borrowed.
    deferred: Deque<Local, G>,
    now: Micros,
    twin: TwinDetector,
    input: InputStreams,
    upgrade_lock: UpgradeLock,
}

/// Carries out the node's effects. It borrows the agent's other fields while the node itself is borrowed.
struct EffectSink<'a, H, const B: usize, const G: usize, const D: usize> {
    host: &'a mut H,
    peers: &'a PeerTable<B>,
    pending: &'a mut [Option<PendingStart>; G],
    inbox: &'a mut Inbox,
    deferred: &'a mut Deque<Local, G>,
    now: Micros,
}

/// Borrows an agent as its node and the sink for that node's effects.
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
    /// An agent that has not booted. This is `const` so that it can be a static, and is never built on a stack.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            node: Node::new(),
            peers: PeerTable::new(),
            sessions: Sessions::new(),
            images: Images::new(),
            clock: Clock::new(),
            outages: OutageClock::new(Micros(0)),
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

    /// Starts a new incarnation; see [`Node::boot`].
    pub fn boot(
        &mut self,
        setup: &Setup,
        now: Micros,
        first: impl FnOnce(&mut ClusterState<B, G, D>),
    ) {
        self.peers.clear();
        self.sessions.stop();
        self.images.reset(setup);
        self.clock = Clock::new();
        self.outages = OutageClock::new(now);
        self.loads = Loads::new();
        self.balancer.reset();
        self.repairs.reset();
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

    /// Takes the peers' addresses from the manifest, with UDP port `port`. Each is used until that peer is heard.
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

    /// Sets which boards have a NIC on the cluster's own link; see [`Node::expect_links`].
    pub fn expect_links(&mut self, boards: BoardSet) {
        self.node.expect_links(boards);
    }

    /// The other boards on the cluster's own link, if this board is on it ([`Node::expect_links`]).
    pub fn linked(&self) -> impl Iterator<Item = Linked> {
        let linked = self.node.linked();
        linked.filter_map(|(board, state)| self.peers.linked(board, state))
    }

    /// The node, for queries.
    #[must_use]
    pub fn node(&self) -> &Node<A, B, G, D, L> {
        &self.node
    }

    /// The time since the boot that no timeout for another board may count, because the network was down. It grows
    /// only in [`tick`](Self::tick).
    #[must_use]
    pub fn outage_time(&self) -> Span {
        self.outages.total()
    }

    /// Where frames for `board` are sent.
    #[must_use]
    pub fn find(&self, board: BoardId) -> Option<Destination> {
        self.peers.find(Recipient::One(Party::Board(board)))
    }

    /// The address of another board that uses this board's number, which happens if both boot the same package.
    #[must_use]
    pub fn twin(&self) -> Option<Endpoint> {
        self.twin.twin(self.now)
    }

    /// The MAC addresses from which peers were heard. They are zeros if the host uses a socket.
    pub fn stations(&self) -> impl Iterator<Item = [u8; 6]> {
        self.peers.stations()
    }

    /// The node, for replaying its journal.
    pub fn node_mut(&mut self) -> &mut Node<A, B, G, D, L> {
        &mut self.node
    }

    /// Handles a datagram, and returns true if it was authentic and fresh.
    pub fn receive<H: AgentHost<B, G, D>>(
        &mut self,
        now: Micros,
        from: Endpoint,
        datagram: &[u8],
        host: &mut H,
    ) -> bool {
        self.receive_by(Path::Network, now, from, datagram, host)
    }

    /// Like [`Agent::receive`], for a board with two networks. `path` is the one on which the datagram arrived.
    pub fn receive_by<H: AgentHost<B, G, D>>(
        &mut self,
        path: Path,
        now: Micros,
        from: Endpoint,
        datagram: &[u8],
        host: &mut H,
    ) -> bool {
        self.now = self.now.max(now);
        match is_sealed(datagram) {
            true => self.receive_sealed(path, from, datagram, host),
            false => self.receive_frame(path, from, datagram, host),
        }
    }

    /// Handles a frame that has come in the clear, or has been opened.
    fn receive_frame<H: AgentHost<B, G, D>>(
        &mut self,
        path: Path,
        from: Endpoint,
        datagram: &[u8],
        host: &mut H,
    ) -> bool {
        let (now, cluster) = (self.now, sender_of(datagram).map_or(0, |it| it.1));
        let view = frame::view(datagram, cluster).ok();
        if let Some((view, keyring)) = view.as_ref().zip(host.keyring())
            && keyring.refuses(&Peer::of(view))
        {
            return false;
        }
        self.peers.begin_datagram(path, datagram, from);
        let (node, out) = node_and_out!(self, host);
        let (twins, twice) = (node.counters().twin, node.counters().twice);
        let accepted = node.receive_by(path, now, datagram, out);
        if node.counters().twin > twins
            && let Some(origin) = frame::origin(datagram)
        {
            self.twin.on_frame(self.now, path, from, origin);
        }
        let is_first = accepted || node.counters().twice > twice;
        let written = self.poll_journal(host);
        if let Some(view) = view.filter(|_| accepted) {
            self.note_sender(&view, cluster, from, host);
        }
        self.peers.end_datagram(is_first);
        if let Some(from) = self.inbox.from.take() {
            self.dispatch_message(from, host);
        }
        if accepted || written {
            self.finish_input(host);
        }
        accepted
    }

    /// Runs the timers, and picks up completed journal writes.
    pub fn tick<H: AgentHost<B, G, D>>(&mut self, now: Micros, host: &mut H) {
        self.now = self.now.max(now);
        let is_due = self.node.deadline() <= now;
        if is_due {
            self.report_volumes(host);
            let (node, out) = node_and_out!(self, host);
            node.tick(now, out);
            self.outages
                .update(self.now, self.node.outage_time(), self.node.lease().until());
        }
        self.step_handshakes(is_due, host);
        self.poll_journal(host);
        self.finish_input(host);
    }

    /// Handles the host's report about one of this board's guests.
    pub fn local<H: AgentHost<B, G, D>>(&mut self, now: Micros, event: Local, host: &mut H) {
        self.now = self.now.max(now);
        let (node, out) = node_and_out!(self, host);
        node.local(now, event, out);
        self.poll_journal(host);
        self.finish_input(host);
    }

    /// Requests another in-sync set for the volumes of a guest that runs here; see [`Node::request_in_sync_set`].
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

    /// Requests the migration of a guest that runs here, because this board's disk has failed.
    #[cold]
    pub fn evacuate<H: AgentHost<B, G, D>>(&mut self, guest: GuestId, epoch: Epoch, host: &mut H) {
        self.submit_operation(
            Operation::Evacuate {
                guest,
                epoch,
                to: None,
            },
            host,
        );
        self.poll_journal(host);
        self.finish_input(host);
    }

    /// Submits an operation that the caller repeats until its result shows in the cluster state, if there is room.
    fn request_operation<H: AgentHost<B, G, D>>(&mut self, operation: Operation, host: &mut H) {
        if self.node.has_room_for_own(&operation) {
            self.submit_operation(operation, host);
        }
    }

    /// Submits an operation of this board's own. Its result shows in the cluster state.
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

    /// Tells the node which journal records have become durable, which may make it write more. Returns true if there
    /// was news.
    fn poll_journal<H: AgentHost<B, G, D>>(&mut self, host: &mut H) -> bool {
        let mut written = false;
        loop {
            let progress = host.persisted();
            let may_recover = progress.is_err() && host.may_journal_recover();
            let has_recovered = progress == Ok(0) && host.take_journal_recovery();
            let (node, out) = node_and_out!(self, host);
            match progress {
                Ok(0) if has_recovered => node.resume_journal(self.now, out),
                Ok(0) => return written,
                Ok(count) => node.persisted(self.now, count, out),
                Err(JournalLost) if may_recover => node.interrupt_journal(self.now, out),
                Err(JournalLost) => node.lose_journal(self.now, out),
            }
            written = true;
        }
    }

    /// When [`Agent::tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Micros {
        let due = self.node.deadline().min(self.images.deadline());
        let others = [self.retry_at, self.sessions.deadline(self.now)];
        others.into_iter().flatten().fold(due, Ord::min)
    }

    /// When the next heartbeat is due. It leaves with the first [`tick`](Self::tick) from then on.
    #[must_use]
    pub fn heartbeat_deadline(&self) -> Micros {
        self.node.heartbeat_at()
    }

    /// Runs after every input, and does the work that the input has made due.
    fn finish_input<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        self.poll_images(host);
        self.retry_at = None;
        for at in 0..self.node.copy_slots() {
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

    /// Starts a guest if its images are here, and otherwise fetches the next one. A guest that resumes from a migration
    /// or a standby needs none, since the board fetched them before it accepted the copy.
    fn try_start<H: AgentHost<B, G, D>>(
        &mut self,
        guest: GuestId,
        pending: PendingStart,
        host: &mut H,
    ) {
        let (epoch, arrived) = (pending.epoch, pending.arrived);
        let file = arrived.filter(|id| id.is_of_file());
        let restored = file.map_or(RestoreProgress::All, |id| host.brought(guest, epoch, id));
        let is_late = self.now.since(pending.since) >= BUSY_TIMEOUT;
        let state = self.node.cluster_state();
        let is_current = state.guest(guest).is_some() && state.epoch(guest) == epoch;
        let missing = || images::first_missing(state, guest, host);
        let missing = if arrived.is_none() { missing() } else { None };
        let outcome = match missing {
            // The cluster state has moved on, and the node will emit whatever it demands now.
            _ if !is_current => Err(Reason::StartFailed),
            _ if restored == RestoreProgress::Refused => Err(Reason::NotRestored),
            _ if restored != RestoreProgress::All => match self.wait_for_tool(guest, restored) {
                true => return,
                false => Err(Reason::NotRestored),
            },
            None => match host.start(guest, epoch, arrived, state) {
                // The host is still freeing memory for the guest, or preparing its copy.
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
        // Publish the permit again: while the start was pending, the host had no copy to apply it to.
        self.permits[guest.at()] = (Epoch(0), Micros(0));
        if let Err(reason) = outcome {
            let gone = Local::Gone {
                guest,
                epoch,
                reason,
            };
            let is_queued = self.deferred.push_back(gone).is_ok();
            assert!(is_queued, "more guests are gone than there are");
        }
    }

    /// True if a restore should keep waiting for the tool's upload.
    fn wait_for_tool(&mut self, guest: GuestId, restored: RestoreProgress) -> bool {
        let now = self.now;
        let Some(pending) = &mut self.pending[guest.at()] else {
            return false;
        };
        if restored == RestoreProgress::Some {
            pending.since = now;
        }
        now.since(pending.since) < START_TIMEOUT
    }

    /// Says whether this board accepts the incoming migration `id` of a guest in `epoch`, and starts to fetch any image
    /// that the guest needs.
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

    /// Passes each guest's permit for output to the host, if it has changed.
    fn publish_permits<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        for at in 0..self.node.copy_slots() {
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
