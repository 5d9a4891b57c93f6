//! What this cluster remembers of the orders of a controller that places guests among many clusters.

use alloc::vec;
use alloc::vec::Vec;

use cluster_proto::ids::GuestId;

use super::ClusterState;
use super::operation::Operation;
use super::options::Manager;
use super::records::{Denied, NO_NUMBER, Wanted};
use crate::journal::frozen::checksum::fnv1a;
use crate::journal::frozen::codec::{choice, record};
use crate::journal::frozen::limits::SITE_PLACEMENTS;

choice! {
    /// What the newest order for a guest or service has made of it at this site.
    PlacementStage {
        Active = 0,
        Held = 1,
        Leaving = 2,
        Departed = 3,
    }
}

record! {
    /// The newest order for one guest or service.
    #[derive(Copy)]
    SitePlacement {
        key: u64,
        generation: u32,
        revision: u32,
        stage: PlacementStage,
    }
}

impl SitePlacement {
    /// The key of the guest with that name.
    pub fn guest_key(name: &str) -> u64 {
        fnv1a(name.as_bytes())
    }

    /// True if this order is later than `earlier`, repeats it, or completes its removal.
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
pub struct SitePlacements {
    pub records: Vec<SitePlacement>,
    pub floor: u32,
    pub moves: Vec<u32>,
}

impl SitePlacements {
    /// An empty table.
    pub fn new() -> Self {
        Self {
            records: Vec::new(),
            floor: 0,
            moves: vec![0; SITE_PLACEMENTS],
        }
    }

    /// The newest order with that key, unless it has been forgotten.
    pub fn get(&self, key: u64) -> Option<&SitePlacement> {
        self.records.iter().find(|it| it.key == key)
    }

    /// True unless a later order has been recorded, or may have been.
    pub fn admits(&self, order: &SitePlacement) -> bool {
        match self.get(order.key) {
            Some(earlier) => order.may_follow(earlier),
            None => order.generation > self.floor,
        }
    }

    /// Records an order. A full table forgets the oldest departure.
    pub fn record(&mut self, order: &SitePlacement) -> Result<u16, Denied> {
        self.record_with_moves(order, 0)
    }

    /// Records an order, and raises its guest's move count to `moves`. The count is forgotten only with the record.
    pub fn record_with_moves(&mut self, order: &SitePlacement, moves: u32) -> Result<u16, Denied> {
        if !self.admits(order) {
            return Err(Denied::Superseded);
        }
        if let Some(at) = self.records.iter().position(|it| it.key == order.key) {
            (self.records[at], self.moves[at]) = (*order, self.moves[at].max(moves));
        } else if self.records.len() < SITE_PLACEMENTS {
            self.records.push(*order);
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

impl ClusterState {
    /// True for a stopped guest that must not be started, because it may be running at another site.
    pub fn is_held(&self, id: GuestId) -> bool {
        let stopped = self.guest(id).filter(|it| it.wanted == Wanted::Stopped);
        let managed = stopped.filter(|_| self.manager(id) == Manager::Kubernetes);
        managed
            .and_then(|it| self.placements.get(SitePlacement::guest_key(&it.spec.name)))
            .is_some_and(|it| it.stage != PlacementStage::Active)
    }

    pub(super) fn would_start_held_guest(&self, operation: &Operation) -> bool {
        match *operation {
            Operation::Restart { guest } | Operation::Restore { guest, .. } => self.is_held(guest),
            Operation::Want { guest, wanted } => wanted == Wanted::Running && self.is_held(guest),
            Operation::Revise { guest, wanted, .. } => {
                let is_new = self.guest(guest).is_some_and(|it| it.spec.wanted != wanted);
                wanted == Wanted::Running && is_new && self.is_held(guest)
            }
            _ => false,
        }
    }
}
