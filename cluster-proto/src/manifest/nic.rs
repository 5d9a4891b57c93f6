//! A guest's network card, and what its description lets it do.

use heapless::Vec;

use super::{MAX_NICS, Mac};
use crate::state::nic_rules::NicRules;
use crate::state::types::{NicAddress, NicAddresses};
use crate::wire::codec::record;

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
    pub(super) fn is_valid(&self) -> bool {
        self.rules.is_valid() && self.address.as_ref().is_none_or(NicAddress::is_valid)
    }
}

/// The rules of a guest's cards in their order; none if all are as usual.
#[must_use]
pub fn rules_of(nics: &[Nic]) -> Vec<NicRules, MAX_NICS> {
    let rules = nics.iter().map(|nic| nic.rules.clone());
    match nics.iter().all(|nic| nic.rules.is_default()) {
        true => Vec::new(),
        false => rules.take(MAX_NICS).collect(),
    }
}

/// The addresses of a guest's NICs in their order; empty if none has one.
#[must_use]
pub fn addresses_of(nics: &[Nic]) -> NicAddresses {
    let addresses = nics.iter().map(|nic| nic.address.clone());
    match nics.iter().all(|nic| nic.address.is_none()) {
        true => Vec::new(),
        false => addresses.take(MAX_NICS).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::*;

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
