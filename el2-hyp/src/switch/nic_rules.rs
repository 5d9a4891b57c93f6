//! What the description of a guest's card lets it do, and which addresses are somebody else's.

use alloc::collections::BinaryHeap;
use core::mem;

use heapless::Vec;

use super::storm::FLOODS_PER_SECOND;
use crate::frame::{Mac, Vlan};

/// Most addresses that a card's rules list.
pub const MAX_LISTED: usize = 8;

/// In which VLANs a card is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vlans {
    /// In those that no card of the cluster is in by its rules, and in the untagged network.
    Open,
    /// In this one, whose tag its guest does not see.
    One(Vlan),
    /// In all, and in the untagged network.
    All,
}

impl Vlans {
    /// How a port keeps them: no VLAN's key is so high.
    const ALL: u16 = u16::MAX;

    pub(super) fn to_word(self) -> u16 {
        match self {
            Self::Open => Vlan::NONE.key(),
            Self::One(vlan) => vlan.key(),
            Self::All => Self::ALL,
        }
    }

    pub(super) fn from_word(word: u16) -> Self {
        match word {
            Self::ALL => Self::All,
            word if word == Vlan::NONE.key() => Self::Open,
            word => Self::One(Vlan::from_key(word)),
        }
    }
}

/// From which addresses a card may send besides its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sources {
    /// None.
    Own,
    /// These, unless one is another card's or a board's.
    Listed(Vec<Mac, MAX_LISTED>),
    /// All that are not somebody else's.
    Any,
}

/// What the description of a guest's card lets it do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NicPolicy {
    /// From where it may send.
    pub sources: Sources,
    /// Frames to groups and to stations that were not heard of late, a second; 1 or more.
    pub floods_per_second: u32,
    /// In which VLANs it is.
    pub vlans: Vlans,
}

impl NicPolicy {
    /// Those of a card of which nothing is said.
    pub const USUAL: Self = Self {
        sources: Sources::Own,
        floods_per_second: FLOODS_PER_SECOND,
        vlans: Vlans::Open,
    };
}

/// Addresses that no card here may take, since they are somebody's in the cluster.
#[derive(Default)]
pub struct Reserved {
    /// Cards' and boards': nobody else's in any case.
    pub owned: alloc::vec::Vec<Mac>,
    /// Those that cards' rules list: for cards that list them, too.
    pub listed: alloc::vec::Vec<Mac>,
    /// The VLANs that cards are in by their rules: closed to all others.
    pub vlans: alloc::vec::Vec<Vlan>,
}

impl Reserved {
    /// In order, so that it is looked up quickly.
    pub(super) fn sort(&mut self) {
        // By a heap, which does for some hundred addresses: a slice's own sorting is ten kilobytes of code.
        for all in [&mut self.owned, &mut self.listed] {
            *all = BinaryHeap::from(mem::take(all)).into_sorted_vec();
        }
    }

    /// Whether an address is not for a card with these rules.
    pub(super) fn keeps(&self, mac: Mac, sources: &Sources) -> bool {
        let has = |all: &[Mac]| all.binary_search(&mac).is_ok();
        has(&self.owned) || (*sources == Sources::Any && has(&self.listed))
    }
}
