//! Stations behind a guest's card: containers, a bridge, an address that moves between machines.
//!
//! A card has `NicPolicy` from its guest's description. Where they let it send from more addresses than its own, each
//! is learned from what it sends and is a station of this board until it is heard elsewhere. A card has at most
//! [`MAX_BEHIND`] of them, so that no guest fills the tables of the switches outside; one that has been silent for
//! [`AGE_SECONDS`] makes room for another.

use core::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use heapless::Vec;

use super::table::AGE_SECONDS;
use crate::frame::{Mac, Vlan};

/// Most stations behind a card.
pub const MAX_BEHIND: usize = 32;

/// A station behind a card: in another VLAN, the same address may be at another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Station {
    /// Its address.
    pub mac: Mac,
    /// The VLAN in which it was heard.
    pub vlan: Vlan,
}

impl From<Mac> for Station {
    /// One without a VLAN.
    fn from(mac: Mac) -> Self {
        Self {
            mac,
            vlan: Vlan::NONE,
        }
    }
}

impl Station {
    /// A number that no other has, and that is not zero.
    #[inline]
    const fn key(self) -> u64 {
        (self.vlan.key() as u64) << 48 | self.mac.number()
    }

    const fn from_key(key: u64) -> Self {
        Self {
            mac: Mac::from_number(key),
            vlan: Vlan::from_key((key >> 48) as u16),
        }
    }
}

/// Stations behind a card.
pub type Stations = Vec<Station, MAX_BEHIND>;

/// The key of a removed station that has others after it. No station has it, since a VLAN's key has only 13 bits.
const REMOVED: u64 = u64::MAX;

/// The stations behind one card. Changed under a lock of the switch, and read without one. An entry never moves, or a
/// search on another core could miss it.
pub(super) struct NestedStations {
    /// As [`Station::key`] has them; zero is none, and there is none behind the first zero.
    stations: [AtomicU64; MAX_BEHIND],
    /// The low bits of the second in which each was last heard. A core that is late may say so of the one that has the
    /// place now: it stays a little longer.
    heard: [AtomicU16; MAX_BEHIND],
}

impl NestedStations {
    pub(super) const fn new() -> Self {
        Self {
            stations: [const { AtomicU64::new(0) }; MAX_BEHIND],
            heard: [const { AtomicU16::new(0) }; MAX_BEHIND],
        }
    }

    /// The keys that are there, in their places.
    fn keys(&self) -> impl Iterator<Item = u64> {
        let keys = self.stations.iter().map(|key| key.load(Ordering::Relaxed));
        keys.take_while(|key| *key != 0)
    }

    fn slot(&self, station: Station) -> Option<usize> {
        self.keys().position(|key| key == station.key())
    }

    /// Whether a station is there.
    #[inline]
    pub(super) fn has(&self, station: Station) -> bool {
        self.slot(station).is_some()
    }

    /// Hears a station in `second`, if it is there.
    #[inline]
    pub(super) fn refresh(&self, station: Station, second: u16) -> bool {
        let place = self.slot(station);
        if let Some(place) = place {
            self.heard[place].store(second, Ordering::Relaxed);
        }
        place.is_some()
    }

    /// Adds a station that is not there; whether there was room.
    pub(super) fn add(&self, station: Station, second: u16) -> bool {
        let is_taken =
            |&(place, key): &(usize, u64)| key != REMOVED && self.age(place, second) <= AGE_SECONDS;
        let free = self.keys().enumerate().take_while(is_taken).count();
        let Some(key) = self.stations.get(free) else {
            return false;
        };
        self.heard[free].store(second, Ordering::Relaxed);
        key.store(station.key(), Ordering::Relaxed);
        true
    }

    /// Removes a station, if it is there.
    pub(super) fn remove(&self, station: Station) {
        self.remove_all(|it| it == station);
    }

    /// Removes those that are `such`.
    pub(super) fn remove_all(&self, such: impl Fn(Station) -> bool) {
        let mut is_last = true;
        for entry in self.stations[..self.keys().count()].iter().rev() {
            let key = entry.load(Ordering::Relaxed);
            if key == REMOVED || such(Station::from_key(key)) {
                entry.store(if is_last { 0 } else { REMOVED }, Ordering::Relaxed);
            } else {
                is_last = false;
            }
        }
    }

    /// Those that were heard of late.
    pub(super) fn fresh(&self, second: u16) -> Stations {
        let all = self.keys().enumerate().filter(|(_, key)| *key != REMOVED);
        let fresh = all.filter(|(place, _)| self.age(*place, second) <= AGE_SECONDS);
        fresh.map(|(_, key)| Station::from_key(key)).collect()
    }

    /// Seconds since the station at a place was heard.
    fn age(&self, place: usize, second: u16) -> u16 {
        second.wrapping_sub(self.heard[place].load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_entry_is_not_listed_and_is_used_again() {
        let station = |number| Station::from(Mac::from_number(2 + 2 * number as u64));
        let table = NestedStations::new();
        assert!((0..MAX_BEHIND).all(|number| table.add(station(number), 0)));
        table.remove(station(1));
        assert_eq!(table.fresh(0).len(), MAX_BEHIND - 1);
        assert!(table.add(station(MAX_BEHIND), 0) && !table.add(station(1), 0));
        table.remove(station(2));
        table.remove_all(|it| it != station(0));
        assert_eq!(table.keys().count(), 1);
    }
}
