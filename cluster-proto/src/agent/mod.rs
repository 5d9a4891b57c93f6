//! A node with hands: the part of a board, or of a witness, that turns what the protocol wants into calls, the same wherever it runs.
//!
//! Datagrams, time and what became of guests go in; a [`Hands`] is called. What the protocol leaves to its driver is here: where everybody lives
//! ([`book`]), images that a guest needs and that are not here ([`images`]), the time of day ([`clock`]), how busy boards are ([`load`]), starts that wait for them, permits published whenever they change, and consoles.
//! It touches no clock, socket or heap, so a test drives several of them over a network of its own.
//!
//! A driver calls [`Agent::receive`] for each datagram, [`Agent::tick`] at [`Agent::deadline`] at the latest and when its disk has written something of the journal,
//! and [`Agent::local`] when one of its guests started or is gone.

#[cfg(test)]
mod backup_tests;
pub mod book;
mod claim;
pub mod clock;
mod console;
mod hands;
#[cfg(test)]
mod image_tests;
pub mod images;
#[cfg(test)]
mod lab;
mod load;
#[cfg(test)]
mod move_tests;
mod parcels;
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
mod steering;
#[cfg(test)]
mod steering_tests;
#[cfg(test)]
mod tests;
mod twin;

use heapless::Deque;

use crate::ids::{BoardId, BoardSet, Epoch, GuestId, Micros, MigrationId, Span};
use crate::manifest::ManifestView;
use crate::node::{Arrival, CopyState, Effect, Local, Node, Path, Setup, Sink};
use crate::service::input::InputStreams;
use crate::state::ClusterState;
use crate::state::types::{Operation, Reason, RequestId, SetChange};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{MAX_BODY, Party, Recipient};
use book::{Book, Destination, Endpoint, Linked};
use claim::Claim;
use clock::Clock;
pub use hands::{Awaiting, Brought, Guests, Hands, JournalLost, NoGuests};
use images::Images;
use load::Loads;
pub use repairs::Provision;
use repairs::Repairs;
use steering::Helm;
use twin::TwinDetector;

/// How long a guest waits for an image that it lacks, or for the tool that is to bring it, while nothing comes.
const PATIENCE: Span = Span::millis(5_000);
/// How soon a board that was too busy to start a guest is asked again.
const BUSY_GAP: Span = Span::millis(1);

/// A copy that is to start and waits for images, or for what a tool brings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pending {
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
    book: Book<B>,
    images: Images,
    clock: Clock,
    loads: Loads<B>,
    helm: Helm<B, G>,
    repairs: Repairs<G>,
    /// How many orders it has given itself.
    orders: u64,
    pending: [Option<Pending>; G],
    /// When a start for which the board was too busy is tried again.
    retry_at: Option<Micros>,
    poll_backends_at: Micros,
    /// The newest move to here of each guest that lacked an image, and since when it waits for that.
    lacking: [(MigrationId, Micros); G],
    permits: [(Epoch, Micros); G],
    inbox: Inbox,
    later: Deque<Local, G>,
    now: Micros,
    twin: TwinDetector,
    input: InputStreams,
    upgrades: Claim,
}

/// Where effects go while the node is busy.
struct Out<'a, H, const B: usize, const G: usize, const D: usize> {
    hands: &'a mut H,
    book: &'a Book<B>,
    pending: &'a mut [Option<Pending>; G],
    inbox: &'a mut Inbox,
    later: &'a mut Deque<Local, G>,
    now: Micros,
}

impl<H: Hands<B, G, D>, const B: usize, const G: usize, const D: usize> Sink
    for Out<'_, H, B, G, D>
{
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Send { to, frame } => {
                if let Some(to) = self.book.find(to) {
                    self.hands.send(to, frame);
                }
            }
            Effect::Persist { place, record } => self.hands.persist(place, record),
            Effect::Start {
                guest,
                epoch,
                arrived,
            } => {
                if let Some(slot) = self.pending.get_mut(guest.at()) {
                    *slot = Some(Pending {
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
                if let Some(at) = self.book.find(Recipient::One(Party::Board(to))) {
                    self.hands.send_guest(guest, epoch, id, to, at, downtime);
                }
            }
            Effect::Abandon { guest, epoch, id } => self.hands.abandon_move(guest, epoch, id),
            Effect::Protect {
                guest,
                epoch,
                id,
                to,
                wanted,
            } => match self.book.find(Recipient::One(Party::Board(to))) {
                Some(at @ Destination::One(_)) => {
                    self.hands.protect((guest, epoch, id), (to, at), wanted)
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
                    let room = self.later.push_back(unbacked).is_ok();
                    assert!(room, "more backups are given up than there are guests");
                }
            },
            Effect::Unprotect { guest, epoch, id } => self.hands.unprotect(guest, epoch, id),
            Effect::Withdraw { address, vlan } => self.hands.withdraw_address(address, vlan),
            Effect::Renew { guest, from, to } => self.hands.renew(guest, from, to),
            Effect::Freeze { guest, epoch } => match self.waiting(guest, epoch) {
                Some(pending) => pending.frozen = true,
                None => self.hands.freeze(guest, epoch),
            },
            Effect::Resume { guest, epoch } => {
                let now = self.now;
                match self.waiting(guest, epoch) {
                    // Nothing was tried while it was frozen, so that time does not count.
                    Some(pending) => (pending.frozen, pending.since) = (false, now),
                    None => self.hands.resume(guest, epoch),
                }
            }
            Effect::Destroy { guest, epoch } => {
                if self.waiting(guest, epoch).is_none() {
                    return self.hands.destroy(guest, epoch);
                }
                self.pending[guest.at()] = None;
                let gone = Local::Gone {
                    guest,
                    epoch,
                    reason: Reason::Operator,
                };
                // A guest is destroyed once before the agent settles.
                let room = self.later.push_back(gone).is_ok();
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

impl<H, const B: usize, const G: usize, const D: usize> Out<'_, H, B, G, D> {
    fn waiting(&mut self, guest: GuestId, epoch: Epoch) -> Option<&mut Pending> {
        let pending = self.pending.get_mut(guest.at())?.as_mut()?;
        (pending.epoch == epoch).then_some(pending)
    }
}

/// Splits an agent into its node and the sink for what the node wants.
macro_rules! node_and_out {
    ($agent:expr, $hands:expr) => {
        (
            &mut $agent.node,
            &mut Out {
                hands: $hands,
                book: &$agent.book,
                pending: &mut $agent.pending,
                inbox: &mut $agent.inbox,
                later: &mut $agent.later,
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
            book: Book::new(),
            images: Images::new(),
            clock: Clock::new(),
            loads: Loads::new(),
            helm: Helm::NEW,
            repairs: Repairs::NONE,
            orders: 0,
            pending: [const { None }; G],
            retry_at: None,
            poll_backends_at: Micros(0),
            lacking: [(MigrationId(0), Micros(0)); G],
            permits: [(Epoch(0), Micros(0)); G],
            inbox: Inbox {
                from: None,
                bytes: [0; MAX_BODY],
                length: 0,
            },
            later: Deque::new(),
            now: Micros(0),
            twin: TwinDetector::NEW,
            input: InputStreams::new(),
            upgrades: Claim::NONE,
        }
    }

    /// Begins a life, as [`Node::boot`] does.
    pub fn boot(
        &mut self,
        setup: &Setup,
        now: Micros,
        first: impl FnOnce(&mut ClusterState<B, G, D>),
    ) {
        self.book.forget();
        self.images.forget();
        self.clock = Clock::new();
        self.loads = Loads::new();
        self.helm = Helm::NEW;
        self.repairs = Repairs::NONE;
        self.pending.fill(None);
        self.poll_backends_at = now;
        self.retry_at = None;
        self.lacking.fill((MigrationId(0), Micros(0)));
        self.permits.fill((Epoch(0), Micros(0)));
        self.later.clear();
        (self.now, self.twin, self.upgrades) = (now, TwinDetector::NEW, Claim::NONE);
        self.input = InputStreams::new();
        self.node.boot(setup, now, first);
    }

    /// Says where the boards and witnesses of a manifest are to be found, until they are heard: at their addresses there, by the UDP port `port`.
    pub fn expect(&mut self, manifest: &ManifestView<'_>, port: u16) {
        for (at, board) in manifest.boards().enumerate() {
            if let Some(place) = board.address {
                let endpoint = Endpoint {
                    address: place.address().octets(),
                    port,
                    station: [0; 6],
                };
                // A manifest has at most 16 boards.
                self.book.expect(BoardId(at as u8), endpoint);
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
        linked.filter_map(|(board, state)| self.book.linked(board, state))
    }

    /// The node, to be asked and, by a driver that has a journal, to be given it back.
    #[must_use]
    pub fn node(&self) -> &Node<A, B, G, D, L> {
        &self.node
    }

    /// Where a board is to be found.
    #[must_use]
    pub fn find(&self, board: BoardId) -> Option<Destination> {
        self.book.find(Recipient::One(Party::Board(board)))
    }

    /// Where another board is that speaks under this one's number, if there is one: both were started with the same package.
    #[must_use]
    pub fn twin(&self) -> Option<Endpoint> {
        self.twin.twin(self.now)
    }

    /// The Ethernet addresses from which other boards and witnesses were heard; zeros where a socket sees to it.
    pub fn stations(&self) -> impl Iterator<Item = [u8; 6]> {
        self.book.stations()
    }

    /// The node, for its journal's records.
    pub fn node_mut(&mut self) -> &mut Node<A, B, G, D, L> {
        &mut self.node
    }

    /// A datagram came from `from`. Returns whether it was authentic and fresh.
    pub fn receive<H: Hands<B, G, D>>(
        &mut self,
        now: Micros,
        from: Endpoint,
        datagram: &[u8],
        hands: &mut H,
    ) -> bool {
        self.receive_by(Path::Network, now, from, datagram, hands)
    }

    /// The same, of a board with two networks: by which it came.
    pub fn receive_by<H: Hands<B, G, D>>(
        &mut self,
        path: Path,
        now: Micros,
        from: Endpoint,
        datagram: &[u8],
        hands: &mut H,
    ) -> bool {
        self.now = self.now.max(now);
        self.book.begin(path, datagram, from);
        let (node, out) = node_and_out!(self, hands);
        let (twins, twice) = (node.counters().twin, node.counters().twice);
        let accepted = node.receive_by(path, now, datagram, out);
        if node.counters().twin > twins
            && let Some(origin) = crate::wire::frame::origin(datagram)
        {
            self.twin.hear(self.now, path, from, origin);
        }
        let is_first = accepted || node.counters().twice > twice;
        let written = self.ask_disk(hands);
        self.book.end(is_first);
        if let Some(from) = self.inbox.from.take() {
            self.open(from, hands);
        }
        if accepted || written {
            self.settle(hands);
        }
        accepted
    }

    /// Time has passed.
    pub fn tick<H: Hands<B, G, D>>(&mut self, now: Micros, hands: &mut H) {
        self.now = self.now.max(now);
        if self.node.deadline() <= now {
            self.report_volumes(hands);
            let (node, out) = node_and_out!(self, hands);
            node.tick(now, out);
        }
        self.ask_disk(hands);
        self.settle(hands);
    }

    /// Something became of one of this board's copies.
    pub fn local<H: Hands<B, G, D>>(&mut self, now: Micros, event: Local, hands: &mut H) {
        self.now = self.now.max(now);
        let (node, out) = node_and_out!(self, hands);
        node.local(now, event, out);
        self.ask_disk(hands);
        self.settle(hands);
    }

    /// A guest that runs here asks for another in-sync set of its volumes ([`Node::request_in_sync_set`]).
    pub fn ask_for_set<H: Hands<B, G, D>>(
        &mut self,
        now: Micros,
        copy: (GuestId, Epoch),
        change: SetChange,
        hands: &mut H,
    ) {
        self.now = self.now.max(now);
        let (node, out) = node_and_out!(self, hands);
        node.request_in_sync_set(now, copy, change, out);
        self.ask_disk(hands);
        self.settle(hands);
    }

    /// Has something agreed that this board orders itself. What comes of it shows in the cluster state.
    fn order<H: Hands<B, G, D>>(&mut self, operation: Operation, hands: &mut H) {
        self.orders += 1;
        let id = RequestId {
            operator: self.node.incarnation().0,
            request: self.orders,
        };
        let now = self.now;
        let (node, out) = node_and_out!(self, hands);
        node.command(now, id, operation, out);
    }

    /// Tells the node what of its journal is durable now, if there is news. That may lead to more of it.
    fn ask_disk<H: Hands<B, G, D>>(&mut self, hands: &mut H) -> bool {
        let mut written = false;
        loop {
            let progress = hands.persisted();
            let (node, out) = node_and_out!(self, hands);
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
    fn settle<H: Hands<B, G, D>>(&mut self, hands: &mut H) {
        self.tend_images(hands);
        self.retry_at = None;
        for at in 0..G {
            if let Some(pending) = self.pending[at].filter(|pending| !pending.frozen) {
                // G is a small capacity, far below 65,536.
                self.try_start(GuestId(at as u16), pending, hands);
            }
        }
        self.look_at_image(hands);
        self.pass_time_on(hands);
        self.tend_load(hands);
        self.tend_replicas(hands);
        self.poll_backends(hands);
        while let Some(event) = self.later.pop_front() {
            let (node, out) = node_and_out!(self, hands);
            node.local(self.now, event, out);
        }
        self.publish_permits(hands);
    }

    /// Starts a guest whose images are here, or sees to it that the next one comes. What arrived waits for none: the board took it with all that it needs.
    fn try_start<H: Hands<B, G, D>>(&mut self, guest: GuestId, pending: Pending, hands: &mut H) {
        let (epoch, arrived) = (pending.epoch, pending.arrived);
        let file = arrived.filter(|id| id.is_of_file());
        let brought = file.map_or(Brought::All, |id| hands.brought(guest, epoch, id));
        let is_late = self.now.since(pending.since) >= PATIENCE;
        let state = self.node.cluster_state();
        let stands = state.guest(guest).is_some() && state.epoch(guest) == epoch;
        let missing = || images::first_missing(state, guest, hands);
        let missing = if arrived.is_none() { missing() } else { None };
        let outcome = match missing {
            // The cluster state has gone on; what it says now comes as an effect.
            _ if !stands => Err(Reason::StartFailed),
            _ if brought == Brought::Refused => Err(Reason::NotRestored),
            _ if brought != Brought::All => match self.wait_for_tool(guest, brought) {
                true => return,
                false => Err(Reason::NotRestored),
            },
            None => match hands.start(guest, epoch, arrived, state) {
                // The board is still making room for it, or its copy ready.
                Err(Reason::Busy) if !is_late => {
                    self.retry_at = Some(self.now.after(BUSY_GAP));
                    return;
                }
                outcome => outcome,
            },
            Some(digest) => match self.await_image(&digest, pending.since, hands) {
                Some(since) => {
                    self.pending[guest.at()] = Some(Pending { since, ..pending });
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
            let room = self.later.push_back(gone).is_ok();
            assert!(room, "more guests are gone than there are");
        }
    }

    /// Whether a guest that a tool is to bring is waited for any longer.
    fn wait_for_tool(&mut self, guest: GuestId, brought: Brought) -> bool {
        let now = self.now;
        let Some(pending) = &mut self.pending[guest.at()] else {
            return false;
        };
        if brought == Brought::Some {
            pending.since = now;
        }
        now.since(pending.since) < PATIENCE
    }

    /// Somebody asks whether the copy of a guest that move `id` of epoch `epoch` brings is wanted here. Images that a guest needs beside it are sent for.
    pub fn await_guest<H: Hands<B, G, D>>(
        &mut self,
        now: Micros,
        (guest, epoch, id): (GuestId, Epoch, MigrationId),
        hands: &mut H,
    ) -> Awaiting {
        self.now = self.now.max(now);
        match self.node.arrival(guest, epoch, id) {
            Arrival::NotYet => Awaiting::NotYet,
            Arrival::Over => Awaiting::Over,
            Arrival::Awaited => {
                match images::first_missing(self.node.cluster_state(), guest, hands) {
                    None => Awaiting::Here,
                    Some(digest) => {
                        let (known, since) = self.lacking[guest.at()];
                        let since = if known == id { since } else { now };
                        let since = self.await_image(&digest, since, hands);
                        self.lacking[guest.at()] = (id, since.unwrap_or(Micros(0)));
                        since.map_or(Awaiting::Over, |_| Awaiting::NotYet)
                    }
                }
            }
        }
    }

    /// Tells the hands which copies may have effects, and until when, wherever that has changed.
    fn publish_permits<H: Hands<B, G, D>>(&mut self, hands: &mut H) {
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
                hands.permit(guest, epoch, until);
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
