//! What this cluster remembers of the orders of a controller that places guests among many clusters.
//!
//! The controller's own store can be restored from a backup, so it cannot be what keeps an old order from being carried
//! out again. `docs/internals/kubernetes.md` has the protocol.

use heapless::Vec;

use super::ClusterState;
use super::machine_options::PowerOffAction;
use super::manager::Manager;
use super::operation::Operation;
use super::records::{Denied, NO_NUMBER, Wanted};
use crate::checksum::fnv1a;
use crate::ids::GuestId;
use crate::limits::SITE_PLACEMENTS;
use crate::wire::codec::{choice, record};

choice! {
    /// What the newest order for a guest or service has made of it at this site.
    PlacementStage {
        /// It belongs here.
        Active = 0,
        /// It is moving from or to another site, and must not be started.
        Held = 1,
        /// It is being removed, and must not be started.
        Leaving = 2,
        /// It has been removed. If a controller that was paused creates it again, it must not be started.
        Departed = 3,
    }
}

record! {
    /// The newest order for one guest or service.
    #[derive(Copy)]
    SitePlacement {
        /// [`SitePlacement::guest_key`] or [`SitePlacement::service_key`] of its name.
        key: u64,
        /// The order's number. A later order has a higher one.
        generation: u32,
        /// A digest of the definition that came with the order.
        revision: u32,
        /// What the order has made of it.
        stage: PlacementStage,
    }
}

impl SitePlacement {
    /// The key of the guest with that name.
    #[must_use]
    pub fn guest_key(name: &str) -> u64 {
        fnv1a(name.as_bytes())
    }

    /// The key of the service with that name.
    #[must_use]
    pub fn service_key(name: &str) -> u64 {
        !Self::guest_key(name)
    }

    /// True if this order is later than `earlier`, repeats it, or completes its removal.
    #[must_use]
    pub fn may_follow(&self, earlier: &Self) -> bool {
        let completed = Self {
            stage: PlacementStage::Departed,
            ..*earlier
        };
        self.generation > earlier.generation
            || self == earlier
            || (earlier.stage == PlacementStage::Leaving && *self == completed)
    }
}

/// The newest orders, by guest or service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SitePlacements {
    /// The orders, in no particular sequence.
    pub records: Vec<SitePlacement, SITE_PLACEMENTS>,
    /// The highest generation among the departed that a full table has forgotten. It stands in for all of them.
    pub floor: u32,
    /// The move count of the guest of each record, by the record's position; 0 if it has none.
    pub moves: [u32; SITE_PLACEMENTS],
}

impl Default for SitePlacements {
    fn default() -> Self {
        Self::new()
    }
}

impl SitePlacements {
    /// An empty table.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            records: Vec::new(),
            floor: 0,
            moves: [0; SITE_PLACEMENTS],
        }
    }

    /// The newest order with that key, unless it has been forgotten.
    #[must_use]
    pub fn get(&self, key: u64) -> Option<&SitePlacement> {
        self.records.iter().find(|it| it.key == key)
    }

    /// The keys that have a move count, with their counts.
    pub fn move_counts(&self) -> impl Iterator<Item = (u64, u32)> {
        let keys = self.records.iter().map(|it| it.key);
        keys.zip(self.moves.iter().copied()).filter(|it| it.1 > 0)
    }

    /// The move count with which the guest with that key was last allowed to run here; 0 if it has none.
    #[must_use]
    pub fn move_count(&self, key: u64) -> u32 {
        self.move_counts()
            .find(|it| it.0 == key)
            .map_or(0, |it| it.1)
    }

    /// True unless a later order has been recorded, or may have been.
    #[must_use]
    pub fn admits(&self, order: &SitePlacement) -> bool {
        match self.get(order.key) {
            Some(earlier) => order.may_follow(earlier),
            None => order.generation > self.floor,
        }
    }

    /// Records an order. A full table forgets the oldest departure.
    ///
    /// # Errors
    /// `Superseded` unless the table [admits](Self::admits) it; `Capacity` if the table is full and none has departed.
    pub fn record(&mut self, order: &SitePlacement) -> Result<u16, Denied> {
        self.record_with_moves(order, 0)
    }

    /// Records an order, and raises its guest's move count to `moves`. The count is forgotten only with the record.
    ///
    /// # Errors
    /// Those of [`Self::record`].
    pub fn record_with_moves(&mut self, order: &SitePlacement, moves: u32) -> Result<u16, Denied> {
        if !self.admits(order) {
            return Err(Denied::Superseded);
        }
        if let Some(at) = self.records.iter().position(|it| it.key == order.key) {
            (self.records[at], self.moves[at]) = (*order, self.moves[at].max(moves));
        } else if self.records.push(*order).is_ok() {
            self.moves[self.records.len() - 1] = moves;
        } else {
            let departed = self.records.iter_mut().zip(&mut self.moves);
            let departed = departed.filter(|it| it.0.stage == PlacementStage::Departed);
            let (oldest, count) = departed
                .min_by_key(|it| it.0.generation)
                .ok_or(Denied::Capacity)?;
            self.floor = self.floor.max(oldest.generation);
            (*oldest, *count) = (*order, moves);
        }
        Ok(NO_NUMBER)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// True for a stopped guest that must not be started, because it may be running at another site.
    #[must_use]
    pub fn is_held(&self, id: GuestId) -> bool {
        let stopped = self.guest(id).filter(|it| it.wanted == Wanted::Stopped);
        stopped.is_some_and(|it| self.is_held_name(&it.name, it.manager))
    }

    /// True if a guest of that name and manager may be running at another site.
    pub(super) fn is_held_name(&self, name: &str, manager: Manager) -> bool {
        let placement = || self.placements.get(SitePlacement::guest_key(name));
        manager == Manager::Kubernetes
            && placement().is_some_and(|it| it.stage != PlacementStage::Active)
    }

    pub(super) fn would_start_held_guest(&self, operation: &Operation) -> bool {
        match *operation {
            Operation::Restart { guest } | Operation::Restore { guest, .. } => self.is_held(guest),
            Operation::Stop { guest, then, .. } => {
                then == PowerOffAction::Restart && self.is_held(guest)
            }
            Operation::Want { guest, wanted } => wanted == Wanted::Running && self.is_held(guest),
            Operation::Revise {
                guest, settings, ..
            } => {
                let wanted = settings.wanted;
                let is_new = self
                    .guest(guest)
                    .is_some_and(|it| it.settings.wanted != wanted);
                wanted == Wanted::Running && is_new && self.is_held(guest)
            }
            _ => false,
        }
    }
}
