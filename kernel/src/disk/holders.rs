//! Exclusive access to the volumes on the board's disk.

use alloc::vec::Vec;

use storage::VolumeName;

/// A user of volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The guest in that slot, which has it as a local volume.
    Guest(usize),
    /// The replica group with that index.
    Group(usize),
    /// The job with that ID.
    PoolJob(u64),
}

struct Claim {
    volume: VolumeName,
    holder: Holder,
}

/// The claims on volumes. The oldest claim holds a volume; a job may queue behind a group that is about to release it.
#[derive(Default)]
pub struct Holders {
    claims: Vec<Claim>,
}

impl Holders {
    /// The holder of a volume.
    pub fn of(&self, volume: &VolumeName) -> Option<Holder> {
        self.claims
            .iter()
            .find(|claim| claim.volume == *volume)
            .map(|claim| claim.holder)
    }

    /// Who has made the newest claim on a volume.
    pub fn last_claim(&self, volume: &VolumeName) -> Option<Holder> {
        self.claims
            .iter()
            .rfind(|claim| claim.volume == *volume)
            .map(|claim| claim.holder)
    }

    /// Adds a claim, which takes effect when all earlier claims on the volume are released.
    pub fn add(&mut self, volume: VolumeName, holder: Holder) {
        self.claims.push(Claim { volume, holder });
    }

    /// Returns true if `holder` has claimed any volume.
    pub fn has(&self, holder: Holder) -> bool {
        self.claims.iter().any(|claim| claim.holder == holder)
    }

    /// The number of volumes that replica groups hold.
    pub fn replicas(&self) -> usize {
        self.claims
            .iter()
            .filter(|claim| matches!(claim.holder, Holder::Group(_)))
            .count()
    }

    /// Returns true if one of `holder`'s claims is queued behind another's.
    pub fn is_waiting(&self, holder: Holder) -> bool {
        self.claims
            .iter()
            .any(|claim| claim.holder == holder && self.of(&claim.volume) != Some(holder))
    }

    /// Passes all claims of one holder to another.
    pub fn transfer(&mut self, from: Holder, to: Holder) {
        for claim in self.claims.iter_mut().filter(|claim| claim.holder == from) {
            claim.holder = to;
        }
    }

    /// Drops all claims of `holder`.
    pub fn release(&mut self, holder: Holder) {
        self.claims.retain(|claim| claim.holder != holder);
    }
}
