//! The cluster state does not know who is in sync, before the first use or after a reform: the
//! [marks](super::ReplicaMetadata) on the disks have to say it.
//!
//! Nothing is acknowledged without a member before the disks of all who stay say so, and nobody is let in before the
//! disks of all members name it. So a replica has everything if all whom its mark names answer, and none of them knows
//! a later generation.

use super::membership::OwnerError;
use super::owner::Owner;
use super::{Board, ReplicaMetadata};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet, Micros, Span};
use crate::limits::BOARDS;
use crate::state::types::Replicas;

/// How long a forced copy waits to hear the generations of the others. They are overwritten in any case.
const FORCED_TIMEOUT: Span = Span::millis(1_000);

/// No board has this number. Among the members of a copy without a name, it marks the copy as incomplete.
const INCOMPLETE_FLAG: BoardId = BoardId(63);
const _: () = assert!(BOARDS <= INCOMPLETE_FLAG.0 as usize);

impl ReplicaMetadata {
    /// The metadata of a copy that a resync has yet to fill, or is overwriting. No set has all boards as its members.
    pub const INCOMPLETE: Self = Self {
        members: BoardSet::ALL,
        ..Self::NONE
    };

    /// Whether the volumes hold no state that the guest ever had, so that nothing but a resync may use them.
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        // Release 0.3.0 began a resync by clearing all but the generation.
        let is_from_old_resync = self.members.is_empty() && self.generation != 0;
        self.name == 0 && (self.members.has(INCOMPLETE_FLAG) || is_from_old_resync)
    }

    /// Whether a resync may overwrite the copy unexamined: it was created for one, or was examined before its
    /// unfinished resync. One whose volumes come from different replicas has no name either, but has members.
    #[must_use]
    pub fn is_disposable(&self) -> bool {
        self.is_incomplete() && [BoardSet(0), BoardSet::ALL].contains(&self.members)
    }

    /// The metadata of this copy together with a volume that has data, and has never been a replica.
    #[must_use]
    pub fn with_unreplicated_data(mut self) -> Self {
        if self.is_disposable() {
            self.members = BoardSet::of(INCOMPLETE_FLAG);
        }
        self
    }

    /// The metadata of this copy together with an incomplete volume of that `generation`. The whole is incomplete, but
    /// the other volumes may still have writes that exist nowhere else.
    #[must_use]
    pub fn with_incomplete_volume(self, generation: u32) -> Self {
        Self {
            name: 0,
            generation: self.generation.max(generation),
            members: match self.is_disposable() || self == Self::NONE {
                true => Self::INCOMPLETE.members,
                false => self.members | BoardSet::of(INCOMPLETE_FLAG),
            },
        }
    }

    /// Whether `board` was the only member of the in-sync set, or its copy has never been in one.
    pub(super) fn was_alone(&self, board: BoardId) -> bool {
        let members = self.members.without(INCOMPLETE_FLAG);
        members == BoardSet::of(board) || members.is_empty() && self.name == 0
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Asks for a set of this replica alone, if it turns out to be the newest.
    pub(super) fn find_newest(&mut self, now: Micros, set: &Replicas, disk: &mut impl Board) {
        let (own, board) = (self.metadata, self.setup.board);
        let (is_first, others) = (set.first == board, set.boards.without(board));
        let heard = self.answering(|_| true);
        if own.is_incomplete() {
            // Not even an operator can choose it: the resync would spread its gaps to every other copy.
            self.membership.error = Some(OwnerError::Lost);
            return;
        }
        if set.forced && is_first {
            // The disk records the operator's choice first, so that it survives the loss of the cluster state.
            let statuses = self.streams().filter_map(|it| it.status.as_ref());
            let outdone = statuses
                .map(|it| it.mark.generation)
                .fold(set.generation, u32::max);
            let chosen = ReplicaMetadata {
                name: self.replica_name(),
                generation: (own.generation.max(outdone.saturating_add(1)))
                    .max(self.setup.joining_generation),
                members: BoardSet::of(board),
            };
            if chosen != own {
                self.pending_metadata = Some((chosen, false));
                return;
            }
            // Other replicas may have a higher generation, and are to be overwritten all the same.
            let may_say = self.peers.iter().filter(|it| it.connect_to.is_some());
            let may_say: BoardSet = may_say.filter_map(|it| it.board).collect();
            let since = self.membership.since.unwrap_or(now);
            if heard.covers(may_say) || now.since(since) >= FORCED_TIMEOUT {
                self.found(set);
            }
            return;
        }
        let is_member = own.name != 0 && own.members.has(board);
        let fellows = own.members.without(board);
        if is_member && fellows.is_empty() {
            return self.claim(set);
        }
        let is_new = own.generation == 0 && is_first;
        let may_count = is_member || is_new;
        let is_newer = |its: &ReplicaMetadata| match may_count {
            true => its.generation > own.generation,
            false => its.generation >= own.generation,
        };
        // Within a generation only another member can tell that this disk has gone back in time.
        let fellow_is_ahead = self.streams().any(|stream| {
            let its = stream.status.as_ref().map(|status| status.mark);
            let is_member = |its: ReplicaMetadata| its.name != 0 && its.members.has(stream.board);
            its.is_some_and(|its| its.generation == own.generation && is_member(its))
                && self.has_come_further(stream, disk)
        });
        if !self.answering(is_newer).is_empty() || fellow_is_ahead {
            return self.defer(disk);
        }
        if is_new && heard.covers(others) {
            return self.claim(set);
        }
        if is_member {
            // A member whose disk says nothing of it has lost its replica, which may have been the newest.
            let kept = self.answering(|its| its.name != 0 || its.generation >= own.generation);
            // Where a member's copy was given up, any board may have gone on from it. If this disk knows more than the
            // cluster state, that member itself may have the newest.
            let is_sure = others.covers(fellows)
                || self.answering(|its| its.generation != 0).covers(others)
                    && own.generation <= set.generation;
            if is_sure && kept.covers(fellows & others) {
                return self.claim(set);
            }
        }
        // Nobody is left to ask, as when two disks have changed boards. The guest must not seem to run meanwhile.
        if heard.covers(others) {
            self.membership.error = Some(OwnerError::Lost);
        }
    }

    /// This replica is the newest. Until the guest wants its volumes, any other that is as new will do, too.
    fn claim(&mut self, set: &Replicas) {
        if self.membership.is_wanted {
            self.found(set);
        }
    }

    /// The boards that have answered with such a mark.
    fn answering(&self, predicate: impl Fn(&ReplicaMetadata) -> bool) -> BoardSet {
        let streams = self.streams();
        let those = streams.filter(|it| {
            it.status
                .as_ref()
                .is_some_and(|status| predicate(&status.mark))
        });
        those.map(|it| it.board).collect()
    }

    /// The identity that this replica has, or is to get.
    fn replica_name(&self) -> u32 {
        match self.metadata.name {
            0 => self.setup.name,
            name => name,
        }
    }

    /// What this board has is what counts. Its replica has a name on its disk before the cluster state knows that.
    fn found(&mut self, set: &Replicas) {
        let metadata = ReplicaMetadata {
            name: self.replica_name(),
            generation: self.metadata.generation.max(self.setup.joining_generation),
            ..self.metadata
        };
        match metadata == self.metadata {
            true => self.propose(set, &[]),
            false => self.pending_metadata = Some((metadata, false)),
        }
    }
}
