//! Disks that rot, lose writes, go back in time or change boards, and what may and may not come of that.

use cluster_proto::ids::Micros;
use cluster_proto::replication::comparison::Comparison;

pub use super::disk::Decay;
use super::world::World;
use crate::violation::{Violation, violation};

/// How long a check of the volumes may take, in microseconds.
const CHECK_TIME: u64 = 20_000_000;

impl World {
    /// Two boards are switched off, and their disks change places.
    pub fn swap_disks(&mut self, one: usize, other: usize) {
        self.kill(one);
        self.kill(other);
        self.proposals.clear();
        let [one, other] = (self.boards.get_disjoint_mut([one, other])).expect("two boards");
        std::mem::swap(&mut one.disk, &mut other.disk);
    }

    /// Whether a disk has done anything that could leave a block without a good copy.
    pub(super) fn has_seen_damage(&self) -> bool {
        self.is_damaged || self.boards.iter().any(|it| it.disk.has_failed_a_transfer)
    }

    /// Has an operator check the volumes, which repairs what can be.
    ///
    /// # Errors
    /// A property that does not hold meanwhile, or `wholeness` if the check does not end.
    pub(super) fn check_volumes(&mut self) -> Result<(), Violation> {
        let (end, mut id) = (Micros(self.now.0 + CHECK_TIME), None);
        while self.now < end {
            let owner = self.boards.iter_mut().find_map(|it| it.owner.as_mut());
            let found = owner.and_then(|it| it.it.compare(*id.get_or_insert(self.now.0), false));
            match found {
                Some(found) if found.done == Comparison::DONE => return Ok(()),
                Some(found) if !found.is_broken => {}
                _ => id = None,
            }
            self.step()?;
        }
        violation("wholeness", "the check does not end".into())
    }
}
