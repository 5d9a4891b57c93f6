//! The whole protocol of one board as one state machine. Time, frames, local events and commands go in; effects come
//! out.
//!
//! Read [`Setup`] and [`Effect`] first, then the inputs ([`Node::boot`], [`Node::tick`], [`Node::receive`],
//! [`Node::local`], [`Node::command`]). The parts behind them, in the order in which a cluster comes to life: `session`
//! (who lives now), `keys` (under which key), `bootstrap` (the first agreement) and `reform` and `auto_reform` (a new
//! one, by order or by itself), `election`, `log_replication` (the log), `beat` (heartbeats, promises), `unicast`
//! (where there is no multicast), `paths` (boards with two networks), `guests` (this board's copies of guests),
//! `migration` (copies that move while they run), `replicas` and `readiness` (their volumes), `standbys` (their copies
//! on other boards), `lead` (what a leader does), `seats` (who votes), `timestamps` (when things happened), `pace` (how
//! patient the cluster is), `requests` (operators' commands), `operators` (their sessions), `journal` (memory that
//! survives), `stable` (what waits for it), `durable` and `recovery` (a journal that is older than it should be),
//! `services` (announcers and back ends), `spreading` (soft anti-affinity).

mod auto_reform;
mod balancing;
mod bootstrap;
mod durable;
mod election;
mod guest_copy;
mod guests;
mod heartbeat;
mod interface;
mod journal;
mod keys;
mod leader;
mod log_replication;
mod membership;
mod migration;
mod operators;
mod paths;
mod readiness;
mod recovery;
mod reform;
mod replicas;
mod requests;
mod services;
mod session;
mod snapshot;
mod spreading;
mod stable;
mod standbys;
mod state;
mod timestamps;
mod timing;
mod unicast;

pub use guest_copy::CopyState;
#[cfg(feature = "mutations")]
pub use interface::Mutation;
pub use interface::{Effect, Journal, Local, Setup, Sink};
pub(crate) use journal::fnv1a;
pub use journal::{JournalError, Recovered};
pub use keys::FrameKey;
pub use migration::Arrival;
pub use paths::{LinkState, Path};
pub(crate) use session::accept_sequence;
pub(crate) use state::Random;
pub use state::{Counters, PeerView};

use crate::ids::{
    BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Index, Micros, Span, StorageId, Term,
};
use crate::lease::{Grant, Lease, Promises, promise_span};
use crate::log::Log;
use crate::state::ClusterState;
use crate::state::settings::ClusterSettings;
use crate::state::types::{Capacity, Membership, Name, Operation, RequestId};
use crate::timing::Timing;
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};
use crate::wire::message::{Message, Role};
use durable::Announced;
use guest_copy::{Backoff, CopyReport, GuestCopy};
use keys::Keys;
use readiness::OwnVolumes;
use recovery::Recovery;
use services::ServiceState;
use stable::Stable;
use state::{BootstrapState, Forwarding, IncomingSnapshot, Peer, VoteTally};

/// The state machine of one board: `B` boards, `G` guests, `D` volumes, `L` log entries.
#[derive(Clone, Hash)]
pub struct Node<A, const B: usize, const G: usize, const D: usize, const L: usize> {
    keys: Keys<A>,
    board: BoardId,
    incarnation: Incarnation,
    sequence: u64,
    random: Random,
    capacity: Capacity,
    manifest: u64,
    /// The checksum of the whole first cluster state.
    initial_checksum: u64,
    /// The edition of the description in its package, what that calls this board, and whether it is a witness there.
    edition: u32,
    identity: (Name, bool),
    /// Who votes by its package, and whom that names.
    configured_membership: Membership,
    configured_boards: BoardSet,
    /// The other boards on the cluster's own link, if this board is on it.
    links: BoardSet,
    /// Whether what it draws may be no random numbers.
    lacks_entropy: bool,
    /// When it asked last to be made known.
    introduced_at: Micros,
    journaled: bool,
    heartbeat: Span,
    drift_ppm: u32,
    /// How patient its package says that the cluster is to be, and how patient it is.
    configured_timing: Timing,
    timing: Timing,
    promise_span: Span,
    #[cfg(feature = "mutations")]
    mutation: Option<Mutation>,

    booted_at: Micros,
    /// When every promise of a former life has run out.
    old_promises_end: Micros,
    now: Micros,
    storage_id: StorageId,
    era: Era,
    newest_generation: u32,
    /// Whether the cluster state is still the manifest's.
    has_initial_state: bool,
    bootstrap: BootstrapState,
    /// Since when nothing but [`RETURN_PAUSE`](crate::limits::RETURN_PAUSE) keeps it from returning.
    returns_since: Option<Micros>,
    era_heard: Micros,
    /// Another history whose leader is heard: since when, and when last.
    foreign_era: (Era, Micros, Micros),

    term: Term,
    voted_for: Option<BoardId>,
    role: Role,
    leader: Option<BoardId>,
    leader_heard: Micros,
    /// Who would vote for this board in the next term,
    pre_votes: VoteTally,
    /// and who has voted for it in the present one, if it stood.
    votes: VoteTally,
    election_at: Micros,
    /// The first entry of the own term, while leading.
    term_start: Index,
    led_since: Micros,
    /// When it last went on after a pause in which it could hear nobody.
    woke_at: Micros,
    /// When it last knew of no voter that reaches more boards, while leading.
    best_connected_at: Micros,
    /// The newest event that is not dated yet, and since when it is known, while leading.
    undated: (Index, Micros),
    /// A moment of this board's clock, and how late it was then: milliseconds since 1970 (UTC).
    wall_clock: Option<(Micros, u64)>,
    /// Up to where the log is known to be the present leader's, while following.
    verified: Index,

    log: Log<L>,
    commit: Index,
    config: Membership,
    config_at: Index,
    /// Who is not counted in what commits the newest configuration.
    newcomer: Option<BoardId>,
    cluster_state: ClusterState<B, G, D>,
    /// While leading, the cluster state that is being sent; else the one that is being received.
    staging: ClusterState<B, G, D>,
    incoming_snapshot: IncomingSnapshot,
    /// The snapshot in `staging` that is being sent; zero: none.
    outgoing_snapshot: Index,
    /// Sectors that the journal may have grown by since it was begun.
    journal_growth: u32,
    stable: Stable,
    /// Which commit the journal knows.
    journaled_commit: Index,
    /// Whether the journal was read back, and is to be begun anew.
    rewrite: bool,
    /// Set while a journal that was read back is not yet known to be current.
    recovery: Option<Recovery>,
    announced: Announced<B>,

    peers: [Peer; B],
    operators: operators::Operators,
    forwards: heapless::Vec<Forwarding, { crate::limits::FORWARDS }>,

    promises: Promises<B>,
    pending_fences: BoardSet,
    to_fence: BoardSet,
    /// What guests want of the cores, thousandths of one, as far as this board's driver knows.
    cpu_demand: [Option<u16>; G],
    lease: Lease,
    leaseless_since: Micros,
    froze_at: Micros,
    confirmed: Micros,
    copies: [GuestCopy; G],
    /// Since when a guest waits for a replica of its volumes that may have more than those that are there.
    replica_wait_since: [Micros; G],
    volumes: OwnVolumes,
    /// The in-sync sets for which copies here ask.
    set_requests: heapless::Vec<replicas::SetRequest, { crate::limits::BOARD_REPLICAS }>,
    backoff: [Backoff; G],
    migration_backoff: [Backoff; G],
    standby_backoff: [Backoff; G],
    services: ServiceState<G>,

    heartbeat_at: Micros,
    lead_at: Micros,
    /// Whether something changed that the agent or the leader should look at.
    dirty: bool,
    /// When the leader is next told of standbys. Guests' output may wait for that, so it does not wait for a heartbeat.
    standbys_at: Option<Micros>,
    counters: Counters,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    const FITS: () = assert!(B <= crate::limits::BOARDS_MAX && G < 0xFFFF && D < 0xFFFF && L >= 8);

    /// A node that has not booted. It is a constant, so that it can be a static and is never built on a stack.
    #[must_use]
    pub const fn new() -> Self {
        let () = Self::FITS;
        Self {
            keys: Keys::BLANK,
            board: BoardId(0),
            incarnation: Incarnation(0),
            sequence: 0,
            random: Random(0),
            capacity: Capacity::NONE,
            manifest: 0,
            initial_checksum: 0,
            edition: 0,
            identity: (Name::new(), false),
            configured_membership: Membership::NONE,
            configured_boards: BoardSet(0),
            links: BoardSet(0),
            lacks_entropy: false,
            introduced_at: Micros(0),
            journaled: false,
            heartbeat: Span(0),
            drift_ppm: 0,
            configured_timing: Timing::DEFAULT,
            timing: Timing::DEFAULT,
            promise_span: Span(0),
            #[cfg(feature = "mutations")]
            mutation: None,
            booted_at: Micros(0),
            old_promises_end: Micros(0),
            now: Micros(0),
            storage_id: StorageId(0),
            era: Era::BLANK,
            newest_generation: 0,
            has_initial_state: true,
            bootstrap: BootstrapState::NONE,
            returns_since: None,
            era_heard: Micros(0),
            foreign_era: (Era::BLANK, Micros(0), Micros(0)),
            term: Term(0),
            voted_for: None,
            role: Role::Follower,
            leader: None,
            leader_heard: Micros(0),
            pre_votes: VoteTally::NONE,
            votes: VoteTally::NONE,
            election_at: Micros(0),
            term_start: Index(0),
            led_since: Micros(0),
            woke_at: Micros(0),
            best_connected_at: Micros(0),
            undated: (Index(0), Micros(0)),
            wall_clock: None,
            verified: Index(0),
            log: Log::NEW,
            commit: Index(0),
            config: Membership::NONE,
            config_at: Index(0),
            newcomer: None,
            cluster_state: ClusterState::new(),
            staging: ClusterState::new(),
            incoming_snapshot: IncomingSnapshot::NONE,
            outgoing_snapshot: Index(0),
            journal_growth: 0,
            stable: Stable::NEW,
            journaled_commit: Index(0),
            rewrite: false,
            recovery: None,
            announced: Announced::NONE,
            peers: [const { Peer::NEW }; B],
            operators: operators::Operators::NONE,
            forwards: heapless::Vec::new(),
            promises: Promises::NEW,
            pending_fences: BoardSet(0),
            to_fence: BoardSet(0),
            cpu_demand: [None; G],
            lease: Lease::NEW,
            leaseless_since: Micros(0),
            froze_at: Micros(0),
            confirmed: Micros(0),
            copies: [const { GuestCopy::NONE }; G],
            replica_wait_since: [const { Micros(0) }; G],
            volumes: OwnVolumes::NONE,
            set_requests: heapless::Vec::new(),
            backoff: [const { Backoff::NONE }; G],
            migration_backoff: [const { Backoff::NONE }; G],
            standby_backoff: [const { Backoff::NONE }; G],
            services: ServiceState::NEW,
            heartbeat_at: Micros(0),
            lead_at: Micros(0),
            dirty: false,
            standbys_at: None,
            counters: Counters::NEW,
        }
    }

    /// Begins a life. `first` makes the first cluster state, with its voter slots vacant, from the package's manifest;
    /// it is called on an empty one. By that cluster state's checksum boards see that they were packed alike.
    /// A voter with a journal calls [`Node::replay_journal`] next, for every record.
    pub fn boot(
        &mut self,
        setup: &Setup,
        now: Micros,
        first: impl FnOnce(&mut ClusterState<B, G, D>),
    ) {
        let life = (setup.board, setup.incarnation);
        self.keys = Keys::new(&setup.key, setup.former_key.as_ref(), life);
        (self.board, self.incarnation) = life;
        self.sequence = 0;
        self.random = Random(setup.seed);
        self.capacity = setup.capacity.clone();
        self.edition = setup.edition;
        self.journaled = setup.journal;
        self.stable = Stable::NEW;
        self.heartbeat = setup.heartbeat;
        (self.configured_timing, self.timing) = (setup.pace, setup.pace);
        (self.drift_ppm, self.promise_span) = (setup.drift_ppm, Span(0));
        #[cfg(feature = "mutations")]
        {
            self.mutation = setup.mutation;
        }
        self.booted_at = now;
        self.now = now;
        for peer in &mut self.peers {
            *peer = Peer::new(setup.pace);
        }
        self.operators = operators::Operators::NONE;
        self.forwards.clear();
        self.wall_clock = None;
        self.counters = Counters::NEW;
        self.newest_generation = 0;
        self.lacks_entropy = !setup.is_random;
        self.reset_replicated_state(self.storage_id_from(setup.incarnation.0));
        self.cluster_state.terms = ClusterSettings::first(setup.pace);
        first(&mut self.cluster_state);
        self.manifest = self.cluster_state.package_digest();
        self.initial_checksum = self.cluster_state.checksum();
        self.config = self.cluster_state.seats;
        let own = self.cluster_state.board(self.board);
        self.identity = own.map_or_else(Default::default, |own| (own.name.clone(), own.witness));
        self.introduced_at = now;
        self.configured_membership = self.cluster_state.seats;
        self.configured_boards = self.cluster_state.board_set();
        self.links = BoardSet(0);
        self.has_initial_state = true;
        for copy in &mut self.copies {
            *copy = GuestCopy::NONE;
        }
        self.cpu_demand.fill(None);
        self.set_requests.clear();
        self.services = ServiceState::NEW;
        self.standbys_at = None;
        self.promises = Promises::NEW;
        let former = setup.former_pace.max(setup.pace).lease();
        self.old_promises_end = now.after(promise_span(former, setup.drift_ppm));
        self.hold_fences_until(self.old_promises_end);
        // Boards that boot together do not all speak at once.
        self.heartbeat_at = now.after(Span(self.random.below(self.heartbeat.0 / 2)));
    }

    /// A memory by that name; none for a board whose names may repeat.
    fn storage_id_from(&self, name: u64) -> StorageId {
        StorageId(if self.lacks_entropy { 0 } else { name })
    }

    /// A memory of nothing, by a name that nobody had.
    fn new_storage_id(&mut self) -> StorageId {
        let name = self.random.nonzero();
        self.storage_id_from(name)
    }

    /// Drops everything that is replicated, and goes on as a newcomer with the memory `storage_id`.
    fn reset_replicated_state(&mut self, storage_id: StorageId) {
        self.has_initial_state = false;
        self.cluster_state.clear();
        self.leave_era(storage_id);
    }

    /// The same, with its cluster state as it is.
    fn leave_era(&mut self, storage_id: StorageId) {
        self.storage_id = storage_id;
        self.era = Era::BLANK;
        self.era_heard = self.now;
        self.foreign_era = (Era::BLANK, Micros(0), Micros(0));
        self.bootstrap = BootstrapState::NONE;
        self.returns_since = None;
        self.term = Term(0);
        self.voted_for = None;
        self.role = Role::Follower;
        self.leader = None;
        self.leader_heard = self.now;
        self.term_start = Index(0);
        self.verified = Index(0);
        self.log.restart(Index(0), Term(0));
        self.commit = Index(0);
        self.adopt_timing();
        self.config = Membership::NONE;
        self.config_at = Index(0);
        self.newcomer = None;
        self.staging_free();
        self.journal_growth = 0;
        self.journaled_commit = Index(0);
        self.rewrite = false;
        (self.recovery, self.announced) = (None, Announced::NONE);
        self.pending_fences = BoardSet(0);
        self.to_fence = BoardSet(0);
        self.lease = Lease::NEW;
        self.leaseless_since = self.now;
        self.froze_at = self.now;
        self.confirmed = Micros(0);
        self.election_at = self.now.after(self.quorum_timeout());
        self.backoff.fill(Backoff::NONE);
        self.migration_backoff.fill(Backoff::NONE);
        self.standby_backoff.fill(Backoff::NONE);
        self.replica_wait_since.fill(Micros(0));
        self.volumes = OwnVolumes::NONE;
        self.dirty = true;
        for peer in &mut self.peers {
            peer.progress = state::Progress::NEW;
        }
    }

    #[cfg(feature = "mutations")]
    fn mutated(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    /// Accepts no fence for as long as a promise may last that this voter does not know of, or that was given under
    /// another configuration.
    fn hold_fences(&mut self) {
        self.hold_fences_until(self.now.after(self.promise_span));
    }

    fn hold_fences_until(&mut self, until: Micros) {
        #[cfg(feature = "mutations")]
        if self.mutated(Mutation::NoQuietTime) {
            return;
        }
        self.promises.hold_all(until);
    }

    /// Takes the time in. A clock never goes back; if it does, it stands.
    fn advance_clock(&mut self, now: Micros, out: &mut dyn Sink) {
        if now.since(self.now).0 > 2 * self.heartbeat.0 {
            self.woke_at = now;
        }
        self.now = self.now.max(now);
        if self.rewrite || self.journal_growth > crate::limits::JOURNAL_GROWTH {
            // One that was read back may end in a torn record, behind which nothing may be written.
            self.rewrite = false;
            self.persist_snapshot(out);
        }
        self.freeze_if_leaseless(out);
    }

    /// Time has passed. To be called at [`Node::deadline`], or more often.
    pub fn tick(&mut self, now: Micros, out: &mut dyn Sink) {
        self.advance_clock(now, out);
        self.poll_bootstrap(out);
        self.abandon_storage_id(out);
        self.poll_election(out);
        self.dirty |= self.standbys_at.is_some_and(|at| at <= self.now);
        if self.now >= self.heartbeat_at {
            self.send_heartbeat(out);
        }
        self.finish_input(out);
    }

    /// A datagram came. What it is not allowed to do, it does not do; [`Node::counters`] says why. Returns whether it
    /// was authentic and fresh.
    pub fn receive(&mut self, now: Micros, datagram: &[u8], out: &mut dyn Sink) -> bool {
        self.receive_by(Path::Network, now, datagram, out)
    }

    /// Which boards have a card on the cluster's own link, by the package. Until this is said, none has.
    pub fn expect_links(&mut self, boards: BoardSet) {
        self.links = match boards.has(self.board) {
            true => boards.without(self.board),
            false => BoardSet(0),
        };
    }

    /// The other boards on the cluster's own link, if this board is on it.
    pub fn linked(&self) -> impl Iterator<Item = (BoardId, LinkState)> {
        self.links.iter().filter_map(|board| {
            let peer = self.peers.get(board.at())?;
            let hears = peer.reached.has_link() && peer.detector.is_alive(self.now);
            let state = match peer.histories.is_link_doubtful(self.now, self.heartbeat) {
                _ if !hears => LinkState::Silent,
                true => LinkState::Doubtful,
                false => LinkState::Sound,
            };
            Some((board, state))
        })
    }

    /// The same, of a board with two networks: by which it came.
    pub fn receive_by(
        &mut self,
        path: Path,
        now: Micros,
        datagram: &[u8],
        out: &mut dyn Sink,
    ) -> bool {
        self.advance_clock(now, out);
        let accepted = self.on_datagram(path, datagram, out);
        if accepted {
            self.finish_input(out);
        }
        accepted
    }

    /// Something happened to one of this board's copies.
    pub fn local(&mut self, now: Micros, event: Local, out: &mut dyn Sink) {
        self.advance_clock(now, out);
        match event {
            Local::Started { guest, epoch } => self.on_copy_started(guest, epoch),
            Local::Gone {
                guest,
                epoch,
                reason,
            } => self.on_copy_gone(guest, epoch, reason),
            Local::Ready { guest, epoch, id } => self.on_migration_ready(guest, epoch, id),
            Local::Stays {
                guest,
                epoch,
                id,
                reason,
            } => {
                #[cfg(feature = "mutations")]
                self.resume_unconfirmed(guest, id, out);
                self.on_migration_aborted(guest, epoch, id, reason);
            }
            Local::Backed { guest, epoch, id } => {
                self.on_standby_event((guest, epoch, id), Ok(()));
            }
            Local::Unbacked {
                guest,
                epoch,
                id,
                reason,
            } => {
                #[cfg(feature = "mutations")]
                if self.mutated(Mutation::UnbackedAtOnce) {
                    out.emit(Effect::Unprotect { guest, epoch, id });
                }
                self.on_standby_event((guest, epoch, id), Err(reason));
            }
        }
        self.finish_input(out);
    }

    /// An operator's command from this board itself. Its outcome comes as [`Effect::Answer`], unless nobody can say
    /// whether it will be carried out.
    pub fn command(
        &mut self,
        now: Micros,
        id: RequestId,
        operation: Operation,
        out: &mut dyn Sink,
    ) {
        self.advance_clock(now, out);
        self.submit_operation(id, operation, None, out);
        self.finish_input(out);
    }

    /// Sends bytes beside the protocol to a board, or to an operator who has a session. One who has none challenges,
    /// and the bytes are lost.
    ///
    /// # Panics
    /// If they are more than [`MAX_BODY`](crate::wire::frame::MAX_BODY).
    pub fn send_service_message(&mut self, to: Party, bytes: &[u8], out: &mut dyn Sink) {
        assert!(bytes.len() <= crate::wire::frame::MAX_BODY);
        self.send(Recipient::One(to), &Message::Parcel(bytes), out);
    }

    /// Orders a new founding around this board, from this board itself. `lost` are voters that are off and of whose
    /// memory nothing is left: the operator vouches for it, and every other voter has to be heard. The outcome comes as
    /// [`Effect::Answer`].
    pub fn reform(&mut self, now: Micros, id: RequestId, lost: BoardSet, out: &mut dyn Sink) {
        self.advance_clock(now, out);
        self.request_reform(id, lost, None, out);
        self.finish_input(out);
    }

    /// Does what follows from the input that was just taken in.
    fn finish_input(&mut self, out: &mut dyn Sink) {
        if self.role == Role::Leader {
            self.poll_leader(out);
        }
        if self.cluster_state.is_version_7() {
            self.poll_services(out);
        }
        if self.dirty {
            self.dirty = false;
            self.reconcile_copies(out);
        }
    }

    /// Leave for the copy of `guest` to have effects, if this board may give it now.
    #[must_use]
    pub fn permit(&self, guest: GuestId, now: Micros) -> Option<Grant> {
        let copy = self.copies.get(guest.at())?;
        let live = copy.runs();
        #[cfg(feature = "mutations")]
        let live = live || (self.mutated(Mutation::AskedRuns) && copy.handover.is_some());
        let permit = Grant::new(self.lease.until(), copy.epoch);
        (live && copy.tenure == self.lease.tenure() && permit.valid(now)).then_some(permit)
    }

    /// When [`Node::tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Micros {
        let mut due = self
            .standbys_at
            .map_or(self.heartbeat_at, |at| at.min(self.heartbeat_at));
        if self.may_vote() && self.role != Role::Leader {
            due = due.min(self.election_at);
        }
        if self.role == Role::Leader {
            due = due.min(self.lead_at);
        }
        if let Some(reform) = &self.bootstrap.reform {
            due = due.min(reform.due);
        }
        if self.any_copy_runs() {
            due = due.min(self.lease.until().max(self.now));
        }
        due.max(Micros(self.now.0 + 1))
    }

    fn may_vote(&self) -> bool {
        !self.era.is_blank() && self.config.votes(self.board, self.storage_id)
    }

    fn report_to(&self) -> Option<BoardId> {
        if self.role == Role::Leader {
            None
        } else {
            self.leader
        }
    }

    fn queue_observation(&mut self, guest: GuestId, epoch: Epoch, seen: CopyReport) {
        if let Some(copy) = self.copies.get_mut(guest.at())
            && copy.epoch == epoch
        {
            copy.report = Some(seen);
            copy.report_at = self.now;
            self.dirty = true;
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize> Default
    for Node<A, B, G, D, L>
{
    fn default() -> Self {
        Self::new()
    }
}
