//! The ledger does not know who is in step, before the first use or after a reform: the [marks](super::Mark) on the disks have to say it.
//!
//! Nothing is acknowledged without a member before the disks of all who stay say so, and nobody is let in before the disks of all members name it. So a replica has everything if all whom
//! its mark names answer, and none of them knows a later generation.

use super::Mark;
use super::owner::Owner;
use super::standing::{GREETING, Unfit};
use crate::bulk::Chunk;
use crate::ids::{BoardSet, Micros};
use crate::ledger::types::Replicas;

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Asks for a set of this replica alone, if it turns out to be the newest.
    pub(super) fn find_newest(&mut self, now: Micros, set: &Replicas) {
        if !self.standing.is_wanted {
            return;
        }
        let (own, board) = (self.mark, self.setup.board);
        let (is_first, others) = (set.first == board, set.boards.without(board));
        let heard = self.answering(|_| true);
        if set.forced && is_first {
            // Other replicas may have a higher generation, and are to be overwritten all the same.
            let may_say = self.peers.iter().filter(|it| it.connects.is_some());
            let may_say: BoardSet = may_say.filter_map(|it| it.board).collect();
            let since = self.standing.since.unwrap_or(now);
            if heard.covers(may_say) || now.since(since) >= GREETING {
                self.found(set);
            }
            return;
        }
        let is_member = own.name != 0 && own.members.has(board);
        let fellows = own.members.without(board);
        if is_member && fellows.is_empty() {
            return self.ask(set, &[]);
        }
        let is_new = own.generation == 0 && is_first;
        let may_count = is_member || is_new;
        let is_newer = |its: &Mark| match may_count {
            true => its.generation > own.generation,
            false => its.generation >= own.generation,
        };
        if !self.answering(is_newer).is_empty() {
            self.standing.unfit = Some(Unfit::Older);
        } else if is_new {
            if heard.covers(others) {
                self.found(set);
            }
        } else if is_member {
            // A member whose disk says nothing of it has lost its replica, which may have been the newest.
            let kept = self.answering(|its| its.name != 0 || its.generation >= own.generation);
            // Where a member's copy was given up, any board may have gone on from it. If this disk knows more than the ledger, that member itself may have the newest.
            let is_sure = others.covers(fellows)
                || self.answering(|its| its.generation != 0).covers(others)
                    && own.generation <= set.generation;
            if is_sure && kept.covers(fellows & others) {
                self.ask(set, &[]);
            }
        }
    }

    /// The boards that have answered with such a mark.
    fn answering(&self, is_so: impl Fn(&Mark) -> bool) -> BoardSet {
        let streams = self.streams();
        let those = streams.filter(|it| it.word.as_ref().is_some_and(|word| is_so(&word.mark)));
        those.map(|it| it.board).collect()
    }

    /// What this board has is what counts. Its replica has a name on its disk before the ledger knows that.
    fn found(&mut self, set: &Replicas) {
        if self.mark.name != 0 {
            return self.ask(set, &[]);
        }
        let name = self.setup.name;
        self.marking = Some((Mark { name, ..self.mark }, false));
    }
}
