//! Stations behind a guest's card: containers, a bridge, an address that moves between machines.
//!
//! A card has [`NicPolicy`] from its guest's description. Where they let it send from more addresses than its own, each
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

/// The stations behind one card. Changed under a lock of the switch, and read without one.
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
        let silent = |place: usize| self.age(place, second) > AGE_SECONDS;
        let count = self.keys().count();
        let free = (0..count).find(|place| silent(*place)).unwrap_or(count);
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
        // From the last on, since the last takes the place of one that goes.
        for place in (0..self.keys().count()).rev() {
            let key = self.stations[place].load(Ordering::Relaxed);
            if such(Station::from_key(key)) {
                let last = self.keys().count() - 1;
                let heard = self.heard[last].load(Ordering::Relaxed);
                self.heard[place].store(heard, Ordering::Relaxed);
                let key = self.stations[last].load(Ordering::Relaxed);
                self.stations[place].store(key, Ordering::Relaxed);
                self.stations[last].store(0, Ordering::Relaxed);
            }
        }
    }

    /// Those that were heard of late.
    pub(super) fn fresh(&self, second: u16) -> Stations {
        let all = self.keys().enumerate();
        let fresh = all.filter(|(place, _)| self.age(*place, second) <= AGE_SECONDS);
        fresh.map(|(_, key)| Station::from_key(key)).collect()
    }

    /// Seconds since the station at a place was heard.
    fn age(&self, place: usize, second: u16) -> u16 {
        second.wrapping_sub(self.heard[place].load(Ordering::Relaxed))
    }
}
