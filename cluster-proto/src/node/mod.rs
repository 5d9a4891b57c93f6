//! One board's part of the protocol as a state machine: Raft, leases, and the supervision of the board's guests.
//!
//! The *driver*, normally an [`Agent`](crate::agent::Agent), calls [`Node::boot`] with a [`Setup`], and then feeds the
//! node through [`Node::tick`], [`Node::receive`], [`Node::local`] and [`Node::command`]. The node answers with
//! [`Effect`]s. This file holds the state and the inputs; each submodule adds the methods for one concern.
//!
//! A failover passes through these, in this order:
//!
//! - `heartbeat`: heartbeats, promises, and the renewal of this board's lease.
//! - `election`: Raft's leader election, with pre-vote.
//! - `outage`: tells an outage of the network from the loss of a board.
//! - `fencing`: the leader fences lost boards.
//! - `leader`: admits boards and places guests, avoiding the boards that `dropouts` finds unsteady.
//! - `log_replication`, `snapshot`: Raft's AppendEntries and InstallSnapshot.
//! - `guests`, `guest_copy`: start, freeze and destroy this board's copies of guests.
//!
//! The others, by subject:
//!
//! - Transport: `session` and `operators` (replay protection), `keys` (key rotation), `unicast` (networks without
//!   multicast), `paths` (boards with two NICs), `encryption`, `other_version`.
//! - Forming a cluster: `bootstrap`, `membership`, and after a majority has lost its state `reform` and `auto_reform`.
//!   `own_package` and `sole_voter` guard a cluster that grows from one board.
//! - Persistence: `journal`, `stable` (what waits for the disk), `durable` and `recovery` (outdated journals),
//!   `participation` (journals that cannot be replayed).
//! - Guests: `migration`, `standbys`, `replicas`, `readiness` and `disks` (volumes), `services`, `balancing`,
//!   `spreading` (soft anti-affinity), `power_button` (shutdowns), `start_order` (guests that wait for others),
//!   `sweep` (the limit on searches for boards).
//! - Operators: `requests` (their commands), `timing` (the length of a lease), `timestamps` (the times of events),
//!   `halting` (a shutdown of the whole cluster).

mod auto_reform;
mod balancing;
mod boot;
mod bootstrap;
mod checks;
mod disks;
mod dropouts;
mod durable;
mod election;
mod encryption;
mod fencing;
mod guest_copy;
mod guests;
mod halting;
mod heartbeat;
mod interface;
mod journal;
mod keys;
mod last_outage;
mod leader;
mod log_replication;
mod membership;
mod migration;
mod operators;
mod other_version;
mod outage;
mod own_package;
mod participation;
mod paths;
mod power_button;
mod readiness;
mod reboots;
mod recovery;
mod reform;
mod replicas;
mod requests;
mod services;
mod session;
mod snapshot;
mod sole_voter;
mod spreading;
mod stable;
mod standbys;
mod start_order;
mod state;
mod sweep;
mod timestamps;
mod timing;
mod unicast;

pub use crate::wire::auth::FrameKey;
pub(crate) use disks::Footprints;
pub use guest_copy::CopyState;
pub use halting::Halt;
#[cfg(feature = "mutations")]
pub use interface::Mutation;
pub use interface::{Effect, Journal, Local, Setup, Sink};
pub use journal::{JournalError, Recovered};
pub use migration::Arrival;
pub use paths::{LinkState, Path};
pub(crate) use state::Random;
pub use state::{Counters, PeerView};

use crate::ids::{
    BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Index, Micros, Span, StorageId, Term,
};
use crate::lease::{Grant, Lease, Promises};
use crate::log::Log;
use crate::state::ClusterState;
use crate::state::types::{Capacity, DiskSummary, Membership, Name, Operation, RequestId};
use crate::timing::Timing;
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};
use crate::wire::message::{Message, Role};
use dropouts::Dropouts;
use durable::Announced;
use guest_copy::{Backoff, CopyReport, GuestCopy};
use keys::Keys;
use outage::Outage;
use readiness::OwnVolumes;
use recovery::Recovery;
use services::ServiceState;
use stable::Stable;
use start_order::StartOrder;
use state::{BootstrapState, Forwarding, IncomingSnapshot, Peer, VoteTally};
use sweep::{PlacementPass, Sweep};

/// The state machine of one board, with capacity for `B` boards, `G` guests, `D` volumes and `L` log entries.
#[derive(Clone, Hash)]
pub struct Node<A, const B: usize, const G: usize, const D: usize, const L: usize> {
    keys: Keys<A>,
    board: BoardId,
    incarnation: Incarnation,
    sequence: u64,
    random: Random,
    capacity: Capacity,
    /// A digest of the initial cluster state. It is equal on boards that were packed from the same configuration.
    manifest: u64,
    /// The edition (revision number) of the configuration in this board's package.
    edition: u32,
    /// This board's name in its package, and whether it is a witness.
    identity: (Name, bool),
    /// The voters according to this board's package.
    configured_membership: Membership,
    configured_boards: BoardSet,
    package: own_package::OwnPackage,
    participation: participation::Participation,
    /// The other boards on the cluster's own link, if this board is on it.
    links: BoardSet,
    /// True if the board has no source of randomness. Its storage id could repeat, so it gets none and never votes.
    lacks_entropy: bool,
    /// When this board last asked to be added to a cluster that does not know it.
    introduced_at: Micros,
    journaled: bool,
    heartbeat: Span,
    drift_ppm: u32,
    /// The timing in this board's package, which may differ from the one in force.
    configured_timing: Timing,
    timing: Timing,
    promise_span: Span,
    #[cfg(feature = "mutations")]
    mutation: Option<Mutation>,

    booted_at: Micros,
    /// Since when other boards could have been heard: the boot, or when the link came up.
    listening_since: Micros,
    /// When the board's NIC last received a frame, if the host reports that.
    traffic_at: Option<Micros>,
    /// When all promises that this board may have given before its reboot have expired.
    old_promises_end: Micros,
    now: Micros,
    storage_id: StorageId,
    era: Era,
    newest_generation: u32,
    /// True while the cluster state is still the one built from the package.
    has_initial_state: bool,
    bootstrap: BootstrapState,
    /// Since when only [`RETURN_PAUSE`](crate::limits::RETURN_PAUSE) delays an automatic reform.
    returns_since: Option<Micros>,
    era_heard: Micros,
    /// Another era whose leader is heard, with the first and the last time that it was.
    foreign_era: (Era, Micros, Micros),

    term: Term,
    voted_for: Option<BoardId>,
    role: Role,
    leader: Option<BoardId>,
    leader_heard: Micros,
    /// The pre-votes for this board for the next term.
    pre_votes: VoteTally,
    /// The votes for this board in the current term.
    votes: VoteTally,
    election_at: Micros,
    /// As leader: the index of the first entry of its term.
    term_start: Index,
    led_since: Micros,
    /// When this board last resumed after a pause during which it could receive nothing.
    woke_at: Micros,
    /// As leader: when it last knew of no voter that reaches more boards.
    best_connected_at: Micros,
    /// As leader: the newest event without a timestamp, and when it was first seen.
    undated: (Index, Micros),
    /// A reading of this board's clock, and the Unix time in milliseconds at that moment.
    wall_clock: Option<(Micros, u64)>,
    /// As follower: up to where the log is known to match the current leader's.
    verified: Index,

    log: Log<L>,
    commit: Index,
    /// The membership in force: the newest in the log, committed or not. `config_at` is its index.
    config: Membership,
    config_at: Index,
    /// The board whose slot the newest membership changed. It does not count towards committing that change.
    newcomer: Option<BoardId>,
    cluster_state: ClusterState<B, G, D>,
    /// The snapshot that is being sent (as leader) or received (as follower).
    staging: ClusterState<B, G, D>,
    incoming_snapshot: IncomingSnapshot,
    /// The index of the snapshot in `staging` that is being sent; zero for none.
    outgoing_snapshot: Index,
    /// True if `staging` holds a whole cluster state that tools are reading.
    shows_staging: bool,
    /// An upper bound on the sectors appended to the journal since its snapshot.
    journal_growth: u32,
    stable: Stable,
    /// The commit index that was last written to the journal.
    journaled_commit: Index,
    /// True if the journal was replayed, and must be rewritten before anything is appended.
    rewrite: bool,
    /// Set while a replayed journal is not yet known to be current.
    recovery: Option<Recovery>,
    announced: Announced<B>,

    peers: [Peer; B],
    operators: operators::Operators,
    forwards: heapless::Vec<Forwarding, { crate::limits::FORWARDS }>,

    promises: Promises<B>,
    /// The boards with a fence in the log that is not applied yet. They get no new promises.
    pending_fences: BoardSet,
    /// The boards that the leader intends to fence. They get no new promises either.
    to_fence: BoardSet,
    outage: Outage<B>,
    dropouts: [Dropouts; B],
    /// Each guest's CPU demand in thousandths of a core, as reported by the driver.
    cpu_demand: [Option<u16>; G],
    lease: Lease,
    leaseless_since: Micros,
    froze_at: Micros,
    /// When a leader last confirmed that the cluster state here is current. Frozen guests resume only once this is
    /// later than `froze_at`.
    confirmed: Micros,
    copies: [GuestCopy; G],
    /// One more than the highest slot that any cluster state here has used. Copies can outlive their state.
    copy_slots: u16,
    /// Since when each guest has waited for an absent replica that may be newer than the available ones.
    replica_wait_since: [Micros; G],
    volumes: OwnVolumes,
    disk: Option<DiskSummary>,
    footprints: Footprints,
    /// The changes of in-sync sets that this board has requested for its guests.
    set_requests: heapless::Vec<replicas::SetRequest, { crate::limits::BOARD_GUESTS }>,
    shutdown_timers: heapless::Vec<power_button::ShutdownTimer, { crate::limits::BOARD_GUESTS }>,
    /// When this board halts, if the cluster has shut its guests down.
    halt_at: Option<Micros>,
    start_order: StartOrder<G>,
    placement_pass: PlacementPass,
    evacuation_sweep: Sweep,
    standby_sweep: Sweep,
    spreading_sweep: Sweep,
    backoff: [Backoff; G],
    migration_backoff: [Backoff; G],
    /// Each guest's recent resets, as far as this board has seen them as leader.
    resets: [reboots::ResetStreak; G],
    standby_backoff: [Backoff; G],
    services: ServiceState<G>,

    heartbeat_at: Micros,
    leader_poll_at: Micros,
    /// True if this board's copies of guests must be reconciled with the cluster state.
    dirty: bool,
    /// When to report on standbys next. Guests' output may wait for that report, so it does not wait for a heartbeat.
    standbys_at: Option<Micros>,
    counters: Counters,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    #[cfg(feature = "mutations")]
    fn mutated(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    /// Refuses all fences for the length of a promise. That covers promises that this voter does not know of, or that
    /// were given under another membership.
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

    /// Runs before every input. Time never goes back: an earlier `now` leaves the clock as it is.
    fn advance_clock(&mut self, now: Micros, out: &mut dyn Sink) {
        if now.since(self.now).0 > 2 * self.heartbeat.0 {
            self.woke_at = now;
        }
        self.now = self.now.max(now);
        if self.rewrite || self.journal_growth > crate::limits::JOURNAL_GROWTH {
            // A replayed journal may end in a torn record, after which nothing may be appended.
            self.rewrite = false;
            self.persist_snapshot(out);
        }
        if !self.outage.has_contact(self.now) {
            self.poll_outage();
        }
        self.freeze_if_leaseless(out);
    }

    /// Runs the timers. Call it at [`Node::deadline`], or more often.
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

    /// Handles a datagram, and returns true if it was authentic and fresh. [`Node::counters`] records why one was not.
    pub fn receive(&mut self, now: Micros, datagram: &[u8], out: &mut dyn Sink) -> bool {
        self.receive_by(Path::Network, now, datagram, out)
    }

    /// Sets which boards have a second NIC on the cluster's own link. By default none has.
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

    /// Like [`Node::receive`], for a board with two networks. `path` is the one on which the datagram arrived.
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

    /// Handles the driver's report about one of this board's copies of guests.
    pub fn local(&mut self, now: Micros, event: Local, out: &mut dyn Sink) {
        self.advance_clock(now, out);
        match event {
            Local::Started { guest, epoch } => self.on_copy_started(guest, epoch),
            Local::Gone {
                guest,
                epoch,
                reason,
            } => self.on_copy_gone(guest, epoch, reason),
            Local::NoButton { guest, epoch } => self.on_button_missing(guest, epoch),
            Local::PressUnheard {
                guest,
                epoch,
                is_dead,
            } => self.on_press_unheard(guest, epoch, is_dead),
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
                self.on_standby_event(guest, epoch, id, Ok(()));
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
                self.on_standby_event(guest, epoch, id, Err(reason));
            }
        }
        self.finish_input(out);
    }

    /// Submits an operation from this board itself. The outcome is emitted as [`Effect::Answer`], unless it remains
    /// unknown whether the operation will commit.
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

    /// Sends an encoded [service message](crate::service) to a board or an operator. A receiver without a session drops
    /// it and replies with a challenge.
    ///
    /// # Panics
    /// If it is longer than [`MAX_BODY`](crate::wire::frame::MAX_BODY).
    pub fn send_service_message(&mut self, to: Party, bytes: &[u8], out: &mut dyn Sink) {
        assert!(bytes.len() <= crate::wire::frame::MAX_BODY);
        self.send(Recipient::One(to), &Message::Parcel(bytes), out);
    }

    /// Requests a reform: a new era that starts from this board's state. The operator vouches that the voters in `lost`
    /// are off and have lost their state; all other voters must be reachable. The outcome is emitted as
    /// [`Effect::Answer`].
    pub fn reform(&mut self, now: Micros, id: RequestId, lost: BoardSet, out: &mut dyn Sink) {
        self.advance_clock(now, out);
        self.request_reform(id, lost, None, out);
        self.finish_input(out);
    }

    /// Runs after every input, and does the work that the input has made due.
    fn finish_input(&mut self, out: &mut dyn Sink) {
        if self.role == Role::Leader {
            self.poll_leader(out);
        }
        self.poll_services(out);
        if self.dirty {
            self.dirty = false;
            self.reconcile_copies(out);
        }
    }

    /// The permit for this board's copy of `guest` to send output, if the copy runs and the lease holds.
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
            due = due.min(self.leader_poll_at);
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

    /// The leader, if that is another board.
    fn report_to(&self) -> Option<BoardId> {
        if self.role == Role::Leader {
            None
        } else {
            self.leader
        }
    }

    /// Queues a report to the leader about this board's copy of `guest`, unless `epoch` is stale.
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
