//! A guest's NICs, and what each is allowed to send and receive.

use super::ClusterState;
use super::addresses::NicAddress;
use crate::ids::GuestId;
use crate::values::devices::{
    MAX_NIC_MACS, MULTICAST_MAX, MULTICAST_MIN, Mac, VLAN_MAX, is_station_address,
};
use crate::wire::codec::record;
use heapless::Vec;
use serde::{Deserialize, Serialize};

record! {
    /// A guest's network card: a port of its board's switch.
    Nic {
        /// Its address, different from every other in the cluster. It goes where the guest goes.
        mac: Mac,
        /// What it may do beyond the usual.
        rules: NicRules,
        /// What the board's switch answers its DHCP requests with; none: they pass.
        address: Option<NicAddress>,
    }
}

impl From<Mac> for Nic {
    /// One of which nothing else is said.
    fn from(mac: Mac) -> Self {
        Self {
            mac,
            rules: NicRules::default(),
            address: None,
        }
    }
}

impl Nic {
    pub(crate) fn is_valid(&self) -> bool {
        self.rules.is_valid() && self.address.as_ref().is_none_or(NicAddress::is_valid)
    }
}

record! {
    /// A NIC's exceptions from the switch's default rules.
    #[derive(Default, Serialize, Deserialize)]
    NicRules {
        /// True if it may send from any MAC address that is not assigned to someone else.
        any: bool,
        /// Further source addresses that it may use. Other NICs may list the same.
        macs: Vec<[u8; 6], MAX_NIC_MACS>,
        /// Its limit on multicast and flooded frames per second; `None` for the default.
        multicast: Option<u32>,
        /// True if its driver may change the receive offloads at run time, which Linux needs for XDP.
        xdp: bool,
        /// Its access VLAN, 1 to [`VLAN_MAX`], whose tag the guest does not see; `None` for the untagged network.
        vlan: Option<u16>,
        /// True if it is in all VLANs, and the guest sees their tags. This excludes `vlan`.
        trunk: bool,
    }
}

impl NicRules {
    /// As a `vlan`, it leads nowhere: the NIC reaches only its board's DHCP server. IEEE 802.1Q keeps this number off
    /// every wire.
    pub const NOWHERE: u16 = VLAN_MAX + 1;

    /// True if there is no exception.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// True if the values are in range and consistent.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let multicast = self.multicast.unwrap_or(MULTICAST_MIN);
        (!self.any || self.macs.is_empty())
            && self.macs.iter().copied().all(is_station_address)
            && (MULTICAST_MIN..=MULTICAST_MAX).contains(&multicast)
            && self
                .vlan
                .is_none_or(|vlan| (1..=Self::NOWHERE).contains(&vlan) && !self.trunk)
    }
}

/// One of a guest's NICs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuestNic {
    /// Its position among the guest's NICs.
    pub index: usize,
    /// Its MAC address.
    pub mac: [u8; 6],
    /// Its VLAN; `None` if it is untagged or a trunk.
    pub vlan: Option<u16>,
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A guest's NICs, in order.
    pub fn nics(&self, id: GuestId) -> impl Iterator<Item = GuestNic> {
        let nics = self.definition(id).nics.iter().enumerate();
        nics.map(|(index, nic)| GuestNic {
            index,
            mac: nic.mac.octets(),
            vlan: nic.rules.vlan,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn any() -> NicRules {
        NicRules {
            any: true,
            ..NicRules::default()
        }
    }

    #[test]
    fn what_a_description_can_say() {
        let multicast = |rate| NicRules {
            multicast: Some(rate),
            ..NicRules::default()
        };
        let macs = |any, mac| NicRules {
            any,
            macs: [mac].into_iter().collect(),
            ..NicRules::default()
        };
        let vlan = |vlan, trunk| NicRules {
            vlan,
            trunk,
            ..NicRules::default()
        };
        let virtual_router = [0, 0, 0x5e, 0, 1, 5];
        for (rules, sound) in [
            (any(), true),
            (multicast(MULTICAST_MIN), true),
            (multicast(0), false),
            (multicast(MULTICAST_MAX + 1), false),
            (macs(false, virtual_router), true),
            (macs(true, virtual_router), false),
            (macs(false, [1, 0, 0, 0, 0, 0]), false),
            (macs(false, [0; 6]), false),
            (vlan(Some(VLAN_MAX), false), true),
            (vlan(Some(NicRules::NOWHERE), false), true),
            (vlan(Some(NicRules::NOWHERE + 1), false), false),
            (vlan(Some(0), false), false),
            (vlan(None, true), true),
            (vlan(Some(20), true), false),
        ] {
            assert_eq!(rules.is_valid(), sound, "{rules:?}");
        }
    }
}
