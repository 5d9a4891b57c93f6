//! The IPv4 addresses of guests' NICs, and the rule that an address has one user in each VLAN.

use core::net::Ipv4Addr;

use cluster_proto::ids::{GroupId, GuestId, ServiceId};
use heapless::Vec;

use super::ClusterState;
use super::records::{Denied, Phase};
use crate::journal::frozen::codec::record;
use crate::journal::frozen::limits::DNS_SERVERS;
use crate::journal::frozen::values::devices::{Ipv4Cidr, MAX_NICS};

record! {
    /// What a board's DHCP server tells a NIC.
    NicAddress {
        address: [u8; 4],
        prefix: u8,
        gateway: Option<[u8; 4]>,
        dns: Vec<[u8; 4], DNS_SERVERS, u8>,
    }
}

impl NicAddress {
    /// True if the address and the gateway are different hosts of the subnet.
    pub fn is_valid(&self) -> bool {
        let gateway = self.gateway.map(Ipv4Addr::from);
        Ipv4Cidr::new(self.address.into(), self.prefix, gateway).is_ok()
    }
}

/// A guest's configured addresses, by NIC index. NICs beyond the end have none.
pub type NicAddresses = Vec<Option<NicAddress>, MAX_NICS, u8>;

record! {
    /// Consecutive addresses of one subnet.
    AddressRange {
        first: NicAddress,
        count: u8,
    }
}

impl AddressRange {
    /// The address at `offset`, counted from 0.
    pub fn get(&self, offset: u8) -> Option<NicAddress> {
        (offset < self.count).then(|| NicAddress {
            address: self.octets(offset),
            ..self.first.clone()
        })
    }

    /// All addresses, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = NicAddress> {
        (0..self.count).filter_map(|offset| self.get(offset))
    }

    /// The highest address.
    pub fn last(&self) -> [u8; 4] {
        self.octets(self.count.saturating_sub(1))
    }

    /// True if `address` is in the range.
    pub fn contains(&self, address: [u8; 4]) -> bool {
        self.count > 0 && (self.first.address..=self.last()).contains(&address)
    }

    /// True if it is not empty and includes neither the gateway nor an end of the subnet.
    pub fn is_valid(&self) -> bool {
        self.count > 0 && self.iter().all(|it| it.is_valid())
    }

    fn octets(&self, offset: u8) -> [u8; 4] {
        let first = u32::from_be_bytes(self.first.address);
        first.saturating_add(offset.into()).to_be_bytes()
    }
}

/// One of a guest's NICs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct GuestNic {
    pub index: usize,
    pub mac: [u8; 6],
    pub vlan: Option<u16>,
}

/// Who has been given an address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressUser {
    Guest(GuestId),
    Service(ServiceId),
    Group(GroupId),
}

impl ClusterState {
    /// A guest's NICs, in order.
    pub fn nics(&self, id: GuestId) -> impl Iterator<Item = GuestNic> {
        let device_spec = self.device_spec(id);
        let first = self.guest(id).map(|guest| &guest.spec.mac);
        let macs = first
            .into_iter()
            .chain(device_spec.map_or(&[][..], |it| &it.cards));
        let macs = macs.filter(|mac| **mac != [0; 6]).enumerate();
        macs.map(move |(index, &mac)| GuestNic {
            index,
            mac,
            vlan: device_spec.and_then(|it| it.rules.get(index)?.vlan),
        })
    }

    /// A guest's configured addresses, by NIC index. The last entry is never `None`.
    pub fn nic_addresses(&self, id: GuestId) -> &[Option<NicAddress>] {
        self.options.get(id.at()).map_or(&[], |it| &it.addresses)
    }

    /// The configured address of the NIC with index `nic`.
    pub fn nic_address(&self, id: GuestId, nic: usize) -> Option<&NicAddress> {
        self.nic_addresses(id).get(nic)?.as_ref()
    }

    /// Everybody who has been given `address` in `vlan`. Boards' addresses are not in the cluster state.
    pub(crate) fn address_users(
        &self,
        address: [u8; 4],
        vlan: Option<u16>,
    ) -> impl Iterator<Item = AddressUser> {
        let guests = self.guests().map(|it| it.0);
        let guests = guests.filter(move |id| self.has_address(*id, address, vlan));
        let services = self
            .services()
            .filter(move |it| it.1.spec.is_at(address, vlan));
        let groups = self.groups().filter(move |(_, group)| {
            let range = group.spec.addresses.as_ref();
            range.is_some_and(|it| it.contains(address)) && self.vlan_of(group.template, 0) == vlan
        });
        (guests.map(AddressUser::Guest))
            .chain(services.map(|it| AddressUser::Service(it.0)))
            .chain(groups.map(|it| AddressUser::Group(it.0)))
    }

    pub(super) fn vlan_of(&self, id: GuestId, nic: usize) -> Option<u16> {
        self.device_spec(id)?.rules.get(nic)?.vlan
    }

    pub(super) fn has_address(&self, id: GuestId, address: [u8; 4], vlan: Option<u16>) -> bool {
        self.nic_addresses(id).iter().enumerate().any(|(nic, own)| {
            own.as_ref().is_some_and(|it| it.address == address) && self.vlan_of(id, nic) == vlan
        })
    }

    /// Sets the addresses of a guest without an owner. It may share them with the guest that it `replaces`.
    pub(crate) fn set_addresses(
        &mut self,
        id: GuestId,
        addresses: &NicAddresses,
        replaces: Option<GuestId>,
    ) -> Result<u16, Denied> {
        if self.guest(id).ok_or(Denied::Unknown)?.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        let used = addresses
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |last| last + 1);
        let are_valid = addresses.iter().flatten().all(NicAddress::is_valid);
        if !are_valid || used > self.nics(id).count() || self.belongs_to_group(id) {
            return Err(Denied::Invalid);
        }
        let sharers = [
            Some(id),
            replaces,
            replaces.and_then(|it| self.successor(it)),
        ];
        let may_share =
            |user| matches!(user, AddressUser::Guest(other) if sharers.contains(&Some(other)));
        let wanted = |nic: usize| Some((addresses[nic].as_ref()?.address, self.vlan_of(id, nic)));
        for nic in 0..used {
            if let Some((address, vlan)) = wanted(nic)
                && (!self.address_users(address, vlan).all(may_share)
                    || (0..nic).any(|it| wanted(it) == wanted(nic)))
            {
                return Err(Denied::AddressTaken);
            }
        }
        self.options_mut(id)?.addresses = addresses.iter().take(used).cloned().collect();
        Ok(id.0)
    }
}
