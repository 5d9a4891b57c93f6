//! Recognises a disk that is behind what the cluster knows it had: one that was put back from an image, or that has
//! acknowledged writes and kept none. Its mark has the right name, so the name cannot tell.
//!
//! Other replicas know it by its [barrier number](super::barriers). The cluster state knows it by its generation, which
//! is counted in *rounds* of [`ROUND`]. Changes of the set add one. When the disks of all members have a generation of
//! the current round, the owner *confirms* that: it asks for the same set under the first generation of the next round.
//! So a member whose mark is from before the last confirmed round is stale, whichever release applies the log.
//!
//! The replicas' [summaries](super::summary) also show a disk that lacks a single write.

use super::fault::{Fault, Mutation};
use super::owner::{Owner, OwnerError};
use super::peer::Stream;
use super::status::FollowerHealth;
use super::summary::ReplicaSummary;
use super::{Board, ReplicaMetadata};
use crate::bulk::Chunk;
use crate::ids::BoardId;
use crate::state::types::{Replica, Replicas};

/// Generations in a round: far more than a member's mark can lag behind by changes of the set alone.
const ROUND: u32 = 256;
/// While the guest writes, a round is confirmed after this many barriers: once a minute.
const BARRIERS_PER_ROUND: u32 = 12;
/// How often the guest is left to a pool with later writes. After a power cut those may merely be unflushed, and that
/// board may be unable to run the guest. The leader tries the boards in turn, and that one may defer once itself.
const MAX_DEFERRALS: u8 = 2;

impl ReplicaMetadata {
    /// Whether the cluster state proves that the disk of this member once had a newer mark.
    #[must_use]
    pub fn is_stale(&self, set: &Replicas) -> bool {
        let confirmed_round = (set.generation / ROUND).checked_sub(1);
        confirmed_round.is_some_and(|round| self.generation <= round * ROUND)
    }
}

/// Decides when an owner confirms a round.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rounds {
    current: u32,
    /// Barriers with writes that have begun in it. Without any, an earlier state of a disk holds the same data.
    barriers: u32,
}

impl Rounds {
    /// Takes in the set's generation.
    pub fn follow(&mut self, set: &Replicas) {
        if core::mem::replace(&mut self.current, set.generation / ROUND) != self.current {
            self.barriers = 0;
        }
    }

    pub fn count_barrier(&mut self) {
        self.barriers = self.barriers.saturating_add(1);
    }

    /// The generation to ask for, if one is due, now that the disks of all members have the set's.
    pub fn next_generation(&self, set: &Replicas) -> Option<u32> {
        match set.generation % ROUND {
            _ if self.barriers == 0 => None,
            // A replica that is away may be of another history, and only its higher generation protects it.
            0 if set.members() != set.boards => None,
            // Marks have to move on within the round before it can be confirmed.
            0 => (self.barriers >= BARRIERS_PER_ROUND).then(|| set.generation.saturating_add(1)),
            _ => set.generation.checked_next_multiple_of(ROUND),
        }
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Notes what the disk says before this owner changes it.
    pub(super) fn note_start(&mut self, board: &mut impl Board) {
        if self.barrier_number_at_start.is_none() {
            self.summary_at_start = ReplicaSummary::of(board.pool());
            let (barriers, is_keeper) = (board.barriers(), self.membership.is_keeper);
            self.may_defer = is_keeper || barriers.deferrals() < MAX_DEFERRALS;
            self.tolerated_barrier_number = match is_keeper {
                true => barriers.number(),
                false => barriers.tolerated_number(),
            };
            self.barrier_number_at_start = Some(barriers.number());
        }
    }

    /// The guest cannot start here, since another replica has more.
    pub(super) fn defer(&mut self, board: &mut impl Board) {
        self.membership.error = Some(OwnerError::Older);
        // A keeper must not use up the deferrals of the guest's next start.
        if !self.membership.is_keeper {
            board.barriers().defer();
        }
    }

    /// Remembers the members' names, which the set forgets when the owner goes on alone.
    pub(super) fn note_member_names(&mut self, set: &Replicas) {
        if self.membership.is_open {
            return;
        }
        for peer in self.peers.iter_mut().filter(|it| it.member_name.is_none()) {
            peer.member_name = peer.board.and_then(|it| Some(set.on(it)?.name));
        }
    }

    /// Whether the first word of the stream in that place shows a replica that has every write which was flushed
    /// before this owner began.
    pub(super) fn shows_recent_replica(&self, at: usize, stream: &Stream<R>) -> bool {
        let Some(its) = stream.status.as_ref().map(|status| status.mark) else {
            return false;
        };
        let own = self.setup.mark;
        // The board may have the disk of a member that was dropped within the last barrier. After a reform no names are
        // known, but such a disk still counts the dropped member in.
        let is_members_disk = match self.peers[at].member_name {
            Some(name) => its.name == name,
            None => own.members.covers(its.members),
        };
        // A power cut may fall between the two boards' writes of a mark.
        let is_level = match (stream.extension, self.barrier_number_at_start) {
            (Some(extension), Some(own @ 1..)) => extension.barrier_number >= own - 1,
            _ => its.generation >= own.generation.saturating_sub(1),
        };
        own.members.has(stream.board) && its.name != 0 && is_members_disk && is_level
    }

    /// Whether that board's present incarnation has [shown](Self::shows_recent_replica) such a replica.
    pub(super) fn was_in_sync_at_start(&self, board: BoardId) -> bool {
        let peer = self.peer_index(board).map(|at| &self.peers[at]);
        peer.is_some_and(|peer| {
            let stream = peer.stream.as_ref();
            stream.is_some_and(|it| peer.recent_in == Some(it.link.to))
        })
    }

    /// Whether the member in that place has come further than this disk. Then it is the better one to start from.
    pub(super) fn is_behind(
        &self,
        at: usize,
        member: &Replica,
        set: &Replicas,
        board: &mut impl Board,
    ) -> bool {
        let Some(stream) = &self.peers[at].stream else {
            return false;
        };
        let is_usable = stream.status.as_ref().is_some_and(|status| {
            let is_member = status.mark.name == member.name && !status.mark.is_stale(set);
            is_member && status.standing == FollowerHealth::Ready
        });
        // Then the cluster state itself has gone back in time.
        let knows_more = (stream.status.as_ref())
            .is_some_and(|it| it.mark.generation > self.least_generation(set));
        knows_more || is_usable && self.has_come_further(stream, board)
    }

    /// Whether the replica at the end of a stream has more than this one had at the start.
    #[cold]
    pub(super) fn has_come_further(&self, stream: &Stream<R>, board: &mut impl Board) -> bool {
        // Every deliberate fault turns this safeguard off, since it would make up for several of them.
        let may_defer =
            self.may_defer && !self.membership.is_open && self.queue.fault == Fault::NONE;
        let theirs = stream.summary().filter(|_| may_defer);
        self.has_later_barrier_number(stream)
            || theirs.is_some_and(|it| it.is_ahead_of(&self.summary_at_start, board.pool()))
    }

    /// While this owner asks for its first set: a board whose later writes it is about to drop, because the guest did
    /// not start there.
    #[must_use]
    #[inline]
    pub fn overruled_copy(&self) -> Option<BoardId> {
        if self.membership.is_open || self.may_defer || self.membership.proposed.is_none() {
            return None;
        }
        let is_ahead = |it: &&Stream<R>| {
            it.summary()
                .is_some_and(|its| its.has_later_writes(&self.summary_at_start))
        };
        self.streams().find(is_ahead).map(|it| it.board)
    }

    /// Whether the replica at the end of a stream has completed a later barrier than this one had at the start.
    fn has_later_barrier_number(&self, stream: &Stream<R>) -> bool {
        stream
            .extension
            .is_some_and(|it| it.barrier_number > self.tolerated_barrier_number)
            && !self.queue.fault.is(Mutation::OwnBarrierIgnored)
    }
}
