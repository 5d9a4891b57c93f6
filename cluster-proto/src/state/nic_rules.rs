//! What a guest's NIC is allowed to send and receive.

use crate::values::devices::{
    MAX_NIC_MACS, MULTICAST_MAX, MULTICAST_MIN, VLAN_MAX, is_station_address,
};
use crate::wire::codec::record;
use heapless::Vec;
use serde::{Deserialize, Serialize};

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
