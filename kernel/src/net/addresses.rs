//! Translates the configuration of guests' NICs into the switch's types.

use cluster_proto::manifest::{MAX_NIC_MACS, Name, NicRules};
use cluster_proto::package::Package;
use cluster_proto::state::types::NicAddress;
use el2_hyp::device::virtio::net::feature;
use el2_hyp::frame::{Mac, Vlan};
use el2_hyp::switch::nic_rules::MAX_LISTED;
use el2_hyp::switch::{DhcpLease, NicPolicy, Reserved, Sources, Vlans};

const _: () = assert!(MAX_NIC_MACS == MAX_LISTED);

/// The source addresses, flood rate and VLANs that the switch allows a NIC.
pub fn nic_rules(rules: &NicRules) -> NicPolicy {
    let usual = NicPolicy::USUAL;
    let sources = match rules.macs.is_empty() {
        _ if rules.any => Sources::Any,
        true => Sources::Own,
        false => Sources::Listed(rules.macs.iter().copied().map(Mac).collect()),
    };
    NicPolicy {
        sources,
        floods_per_second: rules.multicast.unwrap_or(usual.floods_per_second),
        vlans: match rules.vlan {
            Some(vlan) => Vlans::One(Vlan::new(vlan)),
            None if rules.trunk => Vlans::All,
            None => usual.vlans,
        },
    }
}

/// The DHCP lease for a NIC of the guest `name`.
pub fn dhcp_lease(configured: &NicAddress, name: &Name) -> DhcpLease {
    DhcpLease {
        address: configured.address.into(),
        prefix: configured.prefix,
        gateway: configured.gateway.map(Into::into),
        dns: configured.dns.iter().copied().map(Into::into).collect(),
        host_name: name.as_str().chars().collect(),
    }
}

/// The virtio features that a NIC offers its driver.
pub fn nic_features(rules: &NicRules) -> u64 {
    match rules.xdp {
        true => feature::KNOWN,
        false => feature::OFFERED,
    }
}

/// The Ethernet addresses and VLANs that a package's boards and guests use, and that no other guest may take.
pub fn reserved_by_package(package: &Package<'_>) -> Reserved {
    let mut reserved = Reserved::default();
    let boards = package.manifest().boards();
    let boards = boards.filter_map(|board| board.mac);
    reserved.owned.extend(boards.map(|mac| Mac(mac.octets())));
    for guest in package.manifest().guests() {
        for nic in &guest.nics {
            let listed = nic.rules.macs.iter().copied();
            reserved.owned.push(Mac(nic.mac.octets()));
            reserved.listed.extend(listed.map(Mac));
            reserved.vlans.extend(nic.rules.vlan.map(Vlan::new));
        }
    }
    reserved
}
