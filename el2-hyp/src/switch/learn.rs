//! How the switch comes to know the stations behind guests' cards, and forgets them.

use core::sync::atomic::Ordering;

use super::behind::{Station, Stations};
use super::counters::Loss;
use super::nic_rules::{Reserved, Sources, Vlans};
use super::port::{IN_VLAN, PortId};
use super::{NotForwarded, Switch, Ticks};
use crate::frame::{Mac, Vlan};

impl Switch {
    /// Behind which of the cards `among` all ports a station is. It costs nothing where no card may have any.
    #[inline]
    pub(super) fn find_behind(&self, station: Station, among: u64) -> Option<PortId> {
        let mut left = self.wide.load(Ordering::Relaxed) & among;
        while left != 0 {
            let port = PortId(left.trailing_zeros() as u8);
            left &= left - 1;
            if self.ports[port.index()].behind.has(station) {
                return Some(port);
            }
        }
        None
    }

    /// Whether a guest's frame may be from `source`: its card's own address, or a station known behind it, or learned
    /// now.
    pub(super) fn check_guest(
        &self,
        from: PortId,
        source: Station,
        second: u16,
    ) -> Result<(), NotForwarded> {
        let port = &self.ports[from.index()];
        let own = port.mac.load(Ordering::Relaxed);
        let number = source.mac.number();
        if own == number || own == number | IN_VLAN {
            return Ok(());
        }
        let is_wide = self.wide.load(Ordering::Relaxed) & from.bit() != 0;
        if is_wide && port.behind.refresh(source, second) {
            return Ok(());
        }
        let learned = match is_wide {
            true => self.learn(from, source, second),
            false => Err(Loss::Source),
        };
        learned.map_err(|reason| {
            port.counters.refuse(source.mac);
            NotForwarded::Lost(reason)
        })
    }

    #[cold]
    fn learn(&self, from: PortId, source: Station, second: u16) -> Result<(), Loss> {
        let reserved = self.changing.lock();
        let port = &self.ports[from.index()];
        let sources = port.sources.lock();
        let mac = source.mac;
        let may = match &*sources {
            Sources::Own => false,
            Sources::Listed(all) => all.contains(&mac),
            Sources::Any => true,
        };
        let is_attached = self.attached.load(Ordering::Relaxed) & from.bit() != 0;
        if !may || !is_attached || mac.is_group() || mac.number() == 0 {
            return Err(Loss::Source);
        }
        if self.find_home(mac).is_some() || reserved.keeps(mac, &sources) {
            return Err(Loss::Taken);
        }
        port.behind.remove(source);
        let before = self.find_behind(source, u64::MAX);
        if !port.behind.add(source, second) {
            return Err(Loss::Crowd);
        }
        // It has left where it was heard before.
        if let Some(before) = before {
            self.ports[before.index()].behind.remove(source);
        }
        self.stations.forget(mac);
        Ok(())
    }

    /// A station that was behind a card is heard on the wire: it lives there now, as far as anybody can tell.
    #[cold]
    pub(super) fn seen_on_uplink(&self, station: Station) {
        let _changing = self.changing.lock();
        if let Some(port) = self.find_behind(station, u64::MAX) {
            self.ports[port.index()].behind.remove(station);
        }
    }

    /// Forgets an address behind all cards, in all VLANs. The caller holds `changing`.
    pub(super) fn forget_everywhere(&self, mac: Mac) {
        let ports = self.ports.iter();
        ports.for_each(|port| port.behind.remove_all(|station| station.mac == mac));
    }

    /// Says which addresses and VLANs are somebody's in the cluster. Whoever has such an address here that is not his
    /// loses it.
    pub fn reserve_addresses(&self, mut reserved: Reserved) {
        reserved.sort();
        let mut changing = self.changing.lock();
        // What was there is given back without the lock.
        core::mem::swap(&mut *changing, &mut reserved);
        let attached = self.attached.load(Ordering::Relaxed);
        let nics = (0..).map(PortId).take(self.ports.len());
        let nics = nics.filter(|port| attached & port.bit() != 0);
        let here = nics.filter_map(|port| match self.vlans(port) {
            Vlans::One(vlan) => Some(vlan),
            Vlans::Open | Vlans::All => None,
        });
        self.closed.set(changing.vlans.iter().copied().chain(here));
        let mut left = self.wide.load(Ordering::Relaxed);
        while left != 0 {
            let port = &self.ports[left.trailing_zeros() as usize];
            left &= left - 1;
            let sources = port.sources.lock();
            port.behind
                .remove_all(|station| changing.keeps(station.mac, &sources));
        }
    }

    /// The stations behind a card that were heard of late, each in the VLAN whose tag its frames have at the card.
    pub fn behind(&self, port: PortId, now: Ticks) -> Stations {
        let mut stations = self.ports[port.index()].behind.fresh(self.second(now));
        if let Vlans::One(_) = self.vlans(port) {
            let stations = stations.iter_mut();
            stations.for_each(|station| station.vlan = Vlan::NONE);
        }
        stations
    }

    /// Takes on the stations that a guest which has just come brings with it. What its card may not have here is left
    /// out.
    pub fn bring(&self, port: PortId, stations: &[Station], now: Ticks) {
        for &Station { mac, vlan } in stations {
            let vlan = match self.vlans(port) {
                Vlans::One(vlan) => vlan,
                Vlans::Open | Vlans::All => vlan,
            };
            let _ = self.learn(port, Station { mac, vlan }, self.second(now));
        }
    }
}
