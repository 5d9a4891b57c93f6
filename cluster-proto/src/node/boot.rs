//! Initialises a node: before its boot, at its boot, and when it leaves an era.

use super::dropouts::Dropouts;
use super::durable::Announced;
use super::guest_copy::{Backoff, GuestCopy};
use super::keys::Keys;
use super::outage::Outage;
use super::own_package::OwnPackage;
use super::participation::Participation;
use super::readiness::OwnVolumes;
use super::reboots::ResetStreak;
use super::services::ServiceState;
use super::stable::Stable;
use super::start_order::StartOrder;
use super::state::{BootstrapState, IncomingSnapshot, Peer, VoteTally};
use super::sweep::{PlacementPass, Sweep};
use super::{Counters, Node, Random, Setup, operators, state};
use crate::ids::{BoardId, BoardSet, Era, Incarnation, Index, Micros, Span, StorageId, Term};
use crate::lease::{Lease, Promises, promise_span};
use crate::log::Log;
use crate::state::ClusterState;
use crate::state::settings::ClusterSettings;
use crate::state::types::{Capacity, Membership, Name};
use crate::timing::Timing;
use crate::wire::auth::Authenticator;
use crate::wire::message::Role;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    const FITS: () = assert!(B <= crate::limits::BOARDS_MAX && G < 0xFFFF && D < 0xFFFF && L >= 8);

    /// A node that has not booted. This is `const` so that a node can be a static, and is never built on a stack.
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
            edition: 0,
            identity: (Name::new(), false),
            configured_membership: Membership::NONE,
            configured_boards: BoardSet(0),
            package: OwnPackage::NEW,
            participation: Participation::Full,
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
            listening_since: Micros(0),
            traffic_at: None,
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
            shows_staging: false,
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
            outage: Outage::new(Micros(0)),
            dropouts: [Dropouts::NONE; B],
            cpu_demand: [None; G],
            lease: Lease::NEW,
            leaseless_since: Micros(0),
            froze_at: Micros(0),
            confirmed: Micros(0),
            copies: [const { GuestCopy::NONE }; G],
            copy_slots: 0,
            replica_wait_since: [const { Micros(0) }; G],
            volumes: OwnVolumes::NONE,
            disk: None,
            footprints: heapless::Vec::new(),
            set_requests: heapless::Vec::new(),
            backoff: [const { Backoff::NONE }; G],
            migration_backoff: [const { Backoff::NONE }; G],
            resets: [ResetStreak::NONE; G],
            standby_backoff: [const { Backoff::NONE }; G],
            services: ServiceState::NEW,
            heartbeat_at: Micros(0),
            leader_poll_at: Micros(0),
            dirty: false,
            standbys_at: None,
            shutdown_timers: heapless::Vec::new(),
            halt_at: None,
            start_order: StartOrder::NEW,
            placement_pass: PlacementPass::NEW,
            evacuation_sweep: Sweep::NEW,
            standby_sweep: Sweep::NEW,
            spreading_sweep: Sweep::NEW,
            counters: Counters::NEW,
        }
    }

    /// Starts a new incarnation.
    ///
    /// `first` fills an empty cluster state from the package's manifest, leaving the voter slots vacant. Boards compare
    /// the checksum of the result to see that they have the same configuration. A voter with a journal must call
    /// [`Node::replay_journal`] next.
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
        (self.booted_at, self.listening_since) = (now, now);
        self.traffic_at = None;
        self.now = now;
        for peer in &mut self.peers {
            *peer = Peer::new(setup.pace);
        }
        self.operators = operators::Operators::NONE;
        self.forwards.clear();
        (self.wall_clock, self.disk) = (None, None);
        self.footprints.clear();
        self.counters = Counters::NEW;
        self.newest_generation = 0;
        self.lacks_entropy = !setup.is_random;
        self.reset_replicated_state(self.storage_id_from(setup.incarnation.0));
        self.cluster_state.settings = ClusterSettings::first(setup.pace);
        first(&mut self.cluster_state);
        self.manifest = self.cluster_state.checksum();
        self.config = self.cluster_state.membership;
        let own = self.cluster_state.board(self.board);
        self.identity = own.map_or_else(Default::default, |own| (own.name.clone(), own.witness));
        self.introduced_at = now;
        self.configured_membership = self.cluster_state.membership;
        self.configured_boards = self.cluster_state.board_set();
        self.package = OwnPackage::NEW;
        self.participation = Participation::Full;
        self.links = BoardSet(0);
        self.has_initial_state = true;
        self.copies.fill(GuestCopy::NONE);
        self.outage = Outage::new(now);
        self.cpu_demand.fill(None);
        self.set_requests.clear();
        self.services = ServiceState::NEW;
        self.standbys_at = None;
        self.shutdown_timers.clear();
        self.promises = Promises::NEW;
        let former = setup.former_pace.max(setup.pace).lease();
        self.old_promises_end = now.after(promise_span(former, setup.drift_ppm));
        self.hold_fences_until(self.old_promises_end);
        // A random delay keeps boards that boot together from sending their heartbeats at the same time.
        self.heartbeat_at = now.after(Span(self.random.below(self.heartbeat.0 / 2)));
    }

    /// Makes a storage id of a random number, or the null id if this board's random numbers may repeat.
    pub(super) fn storage_id_from(&self, name: u64) -> StorageId {
        StorageId(if self.lacks_entropy { 0 } else { name })
    }

    /// A storage id that was never used.
    pub(super) fn new_storage_id(&mut self) -> StorageId {
        let name = self.random.nonzero();
        self.storage_id_from(name)
    }

    /// Drops the log and the cluster state, and continues as a new node with the given storage id.
    pub(super) fn reset_replicated_state(&mut self, storage_id: StorageId) {
        self.has_initial_state = false;
        self.cluster_state.clear();
        self.leave_era(storage_id);
    }

    /// Drops the log, the term and the lease, but keeps the cluster state.
    pub(super) fn leave_era(&mut self, storage_id: StorageId) {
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
        self.dropouts.fill(Dropouts::NONE);
        self.lease = Lease::NEW;
        self.leaseless_since = self.now;
        self.froze_at = self.now;
        self.confirmed = Micros(0);
        self.election_at = self.now.after(self.quorum_timeout());
        self.halt_at = None;
        self.start_order.clear();
        self.backoff.fill(Backoff::NONE);
        self.migration_backoff.fill(Backoff::NONE);
        self.resets.fill(ResetStreak::NONE);
        self.standby_backoff.fill(Backoff::NONE);
        self.replica_wait_since.fill(Micros(0));
        self.volumes = OwnVolumes::NONE;
        self.dirty = true;
        for peer in &mut self.peers {
            peer.progress = state::Progress::NEW;
        }
    }
}
