//! What an owner makes of the cluster state: when its volumes open, for whom its writes wait, and for which in-sync set
//! it asks.
//!
//! It acts on a set when the disks of all members say so, too ([`ReplicaMetadata`]). It never takes back a question
//! that could still be carried out: whoever was to be let in is waited for until the generation has changed.

use heapless::Vec;

use super::fault::Mutation;
use super::members::ClusterView;
use super::owner::Owner;
use super::peer::{Peer, PoolResync, Progress};
use super::staleness::Rounds;
use super::status::FollowerHealth as Takes;
use super::{Board, PEERS, ReplicaMetadata, SECTOR};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet, Micros, Span};
use crate::limits::DISK_TIMEOUT;
use crate::state::types::{Replica, ReplicaRules, Replicas, SetChange};

/// After so long another stream is tried where one was refused.
const RETRY_INTERVAL: Span = Span::millis(10_000);

/// How long an owner waits for the guest to use its volumes before it brings the other replicas in sync anyway. A guest
/// that fails at its start leaves the set as it is.
const UNUSED_TIMEOUT: Span = Span::millis(2_000);

/// Why a guest cannot go on with the volumes of this board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerError {
    /// Another replica has more.
    Older,
    /// The disk is not the one that was in sync.
    Lost,
    /// The disk has failed.
    DiskFailed,
}

impl ReplicaMetadata {
    /// Whether a guest could ever get its volumes on the board whose disk says this. While the cluster state does not
    /// know who is in sync, a copy without a name counts on the first board only.
    #[must_use]
    pub fn may_count(&self, set: &Replicas, board: BoardId) -> bool {
        self.name != 0 || !set.in_sync.is_empty() || set.first == board
    }
}

/// Where an owner stands.
pub(super) struct SetMembership {
    /// The guest has asked for its volumes.
    pub is_wanted: bool,
    /// There is no guest: this owner is a [keeper](crate::state::ClusterState::keeper).
    pub is_keeper: bool,
    /// It may use them.
    pub is_open: bool,
    /// An operator has chosen this copy, which may have been written outside the cluster.
    pub was_forced: bool,
    /// The disk may have lost unflushed writes without a restart of the board, and no set has been committed since.
    pub assumes_restart: bool,
    /// This replica has been seen as a member that has not restarted, so it has every acknowledged write.
    pub is_intact: bool,
    /// The boards for which writes wait.
    pub required: BoardSet,
    /// The set has fewer members than the guest may go on with: it is answered nothing, and nothing more is taken.
    pub lacks_copies: bool,
    /// How long another replica may take for a step.
    pub timeout: Span,
    /// Another member of the set is there, on which the guest can go on.
    pub can_fail_over: bool,
    /// For which set it asks.
    pub proposed: Option<SetChange>,
    /// In which generation it has asked for these boards to be let in.
    admitting: (u32, BoardSet),
    pub error: Option<OwnerError>,
    /// Boards whose streams are to end, since too much of its own volumes could not be read, or a piece could not be
    /// written.
    pub given_up: BoardSet,
    /// In which generation all replicas were found in sync, with their disks saying so. Nothing is to be decided until
    /// that changes, or a stream ends.
    pub stable_in: Option<(u32, ReplicaRules)>,
    rounds: Rounds,
    /// Those for which the peers have places.
    assigned: BoardSet,
    /// Since when the volumes are wanted.
    pub since: Option<Micros>,
    pub began: Micros,
}

impl SetMembership {
    pub fn new(now: Micros, has_failed: bool) -> Self {
        Self {
            is_wanted: false,
            is_keeper: false,
            is_open: false,
            was_forced: false,
            assumes_restart: false,
            is_intact: false,
            // A former owner may have asked to go on without anybody.
            required: BoardSet::ALL,
            lacks_copies: false,
            timeout: ReplicaRules::DEFAULT.timeout(),
            can_fail_over: false,
            proposed: None,
            admitting: (0, BoardSet(0)),
            error: has_failed.then_some(OwnerError::DiskFailed),
            given_up: BoardSet(0),
            stable_in: None,
            rounds: Rounds::default(),
            assigned: BoardSet(0),
            since: None,
            began: now,
        }
    }

    /// A barrier begins. If the guest `has_written` since the last one, a [confirmation](super::staleness) may be due.
    pub fn count_barrier(&mut self, has_written: bool) {
        if has_written {
            self.rounds.count_barrier();
            self.stable_in = None;
        }
    }

    /// How long a guest that starts waits for a member's first answer. A former owner gives that only when its disk has
    /// finished its requests, and a member that lacks a volume never does.
    pub fn hello_timeout(&self) -> Span {
        self.timeout.min(DISK_TIMEOUT)
    }

    /// When it is to be looked at again, if nothing happens.
    pub fn deadline(&self, now: Micros) -> Micros {
        let since = self.since.unwrap_or(self.began);
        // An owner that has restarted waits the whole timeout for a first answer.
        if now.since(since) >= self.timeout {
            now.after(self.timeout)
        } else if now.since(since) >= self.hello_timeout() {
            since.after(self.timeout)
        } else {
            since.after(self.hello_timeout())
        }
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Takes in what the cluster state says now.
    pub(super) fn decide(&mut self, now: Micros, view: &ClusterView<'_>, board: &mut impl Board) {
        let set = view.replicas;
        if !self.membership.is_wanted && now.since(self.membership.began) >= UNUSED_TIMEOUT {
            // A board that lacks the volumes never answers, and makes them only once it has left the set.
            // No board can rebuild a lost copy before a proposal has reported the sizes of new volumes.
            let lacks_sizes = set.sizes.is_empty() && !set.in_sync.is_empty();
            self.membership.is_wanted = lacks_sizes || view.others.iter().any(|it| it.is_in);
        }
        let standing = &mut self.membership;
        standing.timeout = set.rules.timeout();
        // An operator waits for the other copies, also if the guest does not use its volumes.
        standing.is_wanted |= set.forced;
        standing.was_forced |= set.forced;
        if standing.is_wanted && standing.since.is_none() {
            standing.since = Some(now);
        }
        if let Some(proposed) = standing.proposed.take_if(|it| it.from != set.generation) {
            standing.assumes_restart &= proposed.to != set.generation;
        }
        if standing.admitting.0 != set.generation {
            standing.admitting = (set.generation, BoardSet(0));
        }
        standing.rounds.follow(set);
        if self.is_closed {
            return;
        }
        self.assign_peer_slots(set.boards.without(self.setup.board));
        self.note_member_names(set);
        (0..PEERS).for_each(|at| self.check_stream(at, now, view));
        self.membership.given_up = BoardSet(0);
        if self.membership.error.is_some() || self.pending_metadata.is_some() {
            return;
        }
        if set.in_sync.is_empty() {
            return self.find_newest(now, set, board);
        }
        if self.membership.stable_in == Some((set.generation, set.rules)) {
            return;
        }
        match set.on(self.setup.board) {
            None => self.membership.error = Some(OwnerError::Older),
            Some(own)
                if own.name != self.metadata.name
                    && !self.queue.fault.is(Mutation::BlankDiskCounts) =>
            {
                self.membership.error = Some(OwnerError::Lost);
            }
            Some(own)
                if !self.is_same_incarnation(own)
                    && self.metadata.is_stale(set)
                    && !self.queue.fault.is(Mutation::StaleMarkCounts) =>
            {
                self.membership.error = Some(OwnerError::Lost);
            }
            Some(own) => self.act_on_set(now, own, view, board),
        }
    }

    /// Whether this board's replica, `own`, still has the unflushed writes that it had as a member.
    fn is_same_incarnation(&self, own: &Replica) -> bool {
        own.incarnation == self.setup.incarnation && !self.membership.assumes_restart
    }

    /// The set is known, and has this board's replica, `own`.
    fn act_on_set(
        &mut self,
        now: Micros,
        own: &Replica,
        view: &ClusterView<'_>,
        board: &mut impl Board,
    ) {
        let (set, fault) = (view.replicas, self.queue.fault);
        let (members, admitting) = (set.members(), self.membership.admitting.1);
        let ready = self.ready() - members;
        // Whoever is to be let in counts as a member: from then on it may go on alone.
        let metadata = ReplicaMetadata {
            name: own.name,
            generation: self.least_generation(set),
            members: members | ready | admitting,
        };
        if metadata != self.metadata {
            self.pending_metadata = Some((metadata, false));
            if !fault.is(Mutation::MarkLater) {
                return;
            }
        }
        let is_same_incarnation = self.is_same_incarnation(own);
        self.membership.is_intact |= is_same_incarnation;
        let others = self.check_members(now, view, metadata, is_same_incarnation, board);
        if others.is_ahead && self.membership.proposed.is_none() {
            return self.defer(board);
        }
        let is_marked = !others.lacks_metadata || fault.is(Mutation::MembersUnmarked);
        let ends = self.peers_where(|it| matches!(it, Progress::Flushing { .. }));
        let forgets = fault.is(Mutation::LateQuestionForgotten);
        let awaited = match forgets {
            true => admitting & self.peers_where(|_| true),
            false => admitting,
        };
        let standing = &mut self.membership;
        let required = (members | awaited | ends).without(own.board);
        standing.required = match &standing.proposed {
            Some(proposed) if fault.is(Mutation::GoesOnUnasked) => {
                let stay: BoardSet = proposed.in_sync.iter().map(|it| it.board).collect();
                (stay | ends).without(own.board)
            }
            _ if is_marked => required,
            _ => standing.required | required,
        };
        standing.lacks_copies =
            set.in_sync.len() < set.rules.min_copies.into() && !fault.is(Mutation::TooFewCopies);
        if others.any_out_of_sync || !is_same_incarnation {
            // Without a guest that uses them nothing happens to the volumes, and any member is as good.
            if standing.is_wanted && !others.may_answer {
                standing.is_open |= fault.is(Mutation::OpensUnasked);
                self.propose(set, &others.in_sync);
            }
            return;
        }
        standing.is_open = true;
        let mut sizes = self.sizes.iter().zip(&set.sizes);
        // Other boards learn from the cluster state that the volumes have grown.
        let have_grown = sizes.any(|(own, view)| mib(*own) > *view) || set.sizes.is_empty();
        // Whoever was to be let in, and has lost its stream, is waited for until the generation has changed.
        if have_grown || !ready.covers(admitting) && !forgets {
            self.propose(set, &others.in_sync);
        } else if !ready.is_empty() && is_marked {
            self.admit(set, others.in_sync, ready);
        } else if let Some(to) = self.membership.rounds.next_generation(set)
            && !others.lacks_metadata
        {
            self.propose(set, &others.in_sync);
            if let Some(proposed) = &mut self.membership.proposed {
                proposed.to = to;
            }
        } else if members == set.boards && !others.lacks_metadata {
            self.membership.stable_in = Some((set.generation, set.rules));
        }
        for at in 0..PEERS {
            if self.peers[at]
                .board
                .is_some_and(|it| !metadata.members.has(it))
            {
                self.resync_peer(at, now, set, have_grown, board);
            }
        }
    }

    /// Gives these boards a place each, and no other.
    fn assign_peer_slots(&mut self, boards: BoardSet) {
        if core::mem::replace(&mut self.membership.assigned, boards) == boards {
            return;
        }
        self.membership.stable_in = None;
        for at in 0..PEERS {
            if self.peers[at].board.is_some_and(|it| !boards.has(it)) {
                self.disconnect(at);
                self.peers[at] = Peer::VACANT;
            }
        }
        for board in boards.iter() {
            if self.peer_index(board).is_none()
                && let Some(peer) = self.peers.iter_mut().find(|it| it.board.is_none())
            {
                peer.board = Some(board);
            }
        }
    }

    /// Looks whether the stream to the peer in that place is of use, and whether one is wanted.
    fn check_stream(&mut self, at: usize, now: Micros, view: &ClusterView<'_>) {
        let incarnation = self.peers[at].board.and_then(|it| view.incarnation_of(it));
        let owes = self.peers[at].stream.as_ref().map(|it| self.awaits(it));
        let Peer {
            stream,
            retry_at: rest_until,
            ..
        } = &mut self.peers[at];
        if let Some(stream) = stream {
            if owes == Some(false) {
                stream.progress_at = now;
            }
            let health = (stream.status.as_ref()).map_or(Takes::Ready, |it| it.standing);
            // A copy that has missed a growth may lack the space for it, so it counts as full.
            let must_grow = health == Takes::NoVolumes
                && self.membership.is_open
                && !self.membership.required.has(stream.board);
            stream.is_full |= must_grow;
            let takes = health == Takes::Ready || must_grow;
            // A full follower first learns which snapshots to delete, since that may give it space.
            let has_told_all =
                stream.progress != Progress::None || stream.is_pruned() && self.membership.is_open;
            let takes = takes && !(stream.is_full && has_told_all);
            let is_replicated = incarnation == Some(stream.link.to);
            let is_slow = stream.has_timed_out(now, self.membership.timeout);
            let is_over = self.membership.given_up.has(stream.board);
            if !takes || !is_replicated || is_slow || is_over {
                // One that has answered, and was sent nothing since, is only asked anew: two have to be heard at the
                // same time.
                let is_idle = takes && stream.status.is_some() && stream.progress == Progress::None;
                if is_replicated && !is_idle {
                    *rest_until = now.after(RETRY_INTERVAL);
                }
                self.disconnect(at);
            }
        }
        let peer = &mut self.peers[at];
        peer.connect_to = incarnation.filter(|_| now >= peer.retry_at);
    }

    /// The replicas that were brought up to date and have flushed that. So have all members: none of these has less
    /// than such a one.
    fn ready(&self) -> BoardSet {
        let streams = self.streams().filter(|it| {
            matches!(it.progress, Progress::Flushing { flush } if it.flushed.min(self.confirmed) >= flush)
        });
        streams.map(|it| it.board).collect()
    }

    /// The highest generation that the cluster state or any disk that has answered knows.
    pub(super) fn newest_generation(&self, set: &Replicas) -> u32 {
        let words = self.streams().filter_map(|it| it.status.as_ref());
        let view = words.map(|it| it.mark.generation);
        view.fold(
            self.least_generation(set).max(self.metadata.generation),
            u32::max,
        )
    }

    /// The generation of the set, or the higher one that the disks record for it while a volume joins it.
    pub(super) fn least_generation(&self, set: &Replicas) -> u32 {
        set.generation.max(self.setup.joining_generation)
    }

    /// Asks for a set of this board and `others`.
    pub(super) fn propose(&mut self, set: &Replicas, others: &[Replica]) {
        let newest = self.newest_generation(set);
        let own = [self.own_replica()];
        self.membership.proposed = Some(SetChange {
            from: set.generation,
            // With the highest number there is none that the cluster state takes.
            to: newest.saturating_add(1),
            in_sync: own.iter().chain(others).copied().collect(),
            sizes: self.sizes.iter().map(|sectors| mib(*sectors)).collect(),
        });
    }

    /// Asks for a set that has the replicas of these boards, too.
    fn admit(&mut self, set: &Replicas, mut others: Vec<Replica, PEERS>, boards: BoardSet) {
        let streams = self.streams().filter(|it| boards.has(it.board));
        others.extend(streams.map(|it| Replica {
            board: it.board,
            incarnation: it.link.to,
            name: it.name,
        }));
        self.membership.admitting.1 = boards;
        self.propose(set, &others);
    }

    /// The peer in that place is no member: it is brought up to date, once the cluster state knows that the volumes
    /// `have_grown`.
    fn resync_peer(
        &mut self,
        at: usize,
        now: Micros,
        set: &Replicas,
        have_grown: bool,
        board: &mut impl Board,
    ) {
        let is_changing = self.is_changing();
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        let Some(metadata) = stream.status.as_ref().map(|it| it.mark) else {
            return;
        };
        match stream.progress {
            Progress::None if have_grown || is_changing || stream.is_full => {}
            Progress::None if metadata.generation > set.generation => {
                // It knows more than the cluster state: it is not overwritten.
                self.peers[at].retry_at = now.after(RETRY_INTERVAL);
                self.disconnect(at);
            }
            Progress::None => {
                stream.pool_resync.get_or_insert_with(PoolResync::new);
                if self.keep_diverged_copy(at, board) {
                    self.begin_resync(at, metadata.generation);
                }
            }
            // It was left out, and has everything all the same.
            Progress::InSync => self.end_resync(at),
            Progress::Resyncing { .. } | Progress::Flushing { .. } => {}
        }
    }
}

/// So many sectors in whole MiB.
fn mib(sectors: u64) -> u32 {
    u32::try_from(sectors.div_ceil((1 << 20) / SECTOR as u64)).unwrap_or(u32::MAX)
}
