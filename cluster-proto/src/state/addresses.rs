//! The IPv4 addresses of guests' NICs, and the rule that an address has one user in each VLAN.

use core::net::Ipv4Addr;

use heapless::Vec;

use super::ClusterState;
use super::definition::Definition;
use super::records::Denied;
use crate::ids::{GroupId, GuestId, ServiceId};
use crate::limits::DNS_SERVERS;
use crate::values::devices::Ipv4Cidr;
use crate::wire::codec::record;

record! {
    /// What a board's DHCP server tells a NIC.
    NicAddress {
        /// The NIC's own address.
        address: [u8; 4],
        /// The length of its subnet's prefix, in bits.
        prefix: u8,
        /// The default router, which is another host of the subnet.
        gateway: Option<[u8; 4]>,
        /// Name servers, in order of preference.
        dns: Vec<[u8; 4], DNS_SERVERS, u8>,
    }
}

impl NicAddress {
    /// True if the address and the gateway are different hosts of the subnet.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let gateway = self.gateway.map(Ipv4Addr::from);
        Ipv4Cidr::new(self.address.into(), self.prefix, gateway).is_ok()
    }
}

record! {
    /// Consecutive addresses of one subnet.
    AddressRange {
        /// The lowest address, with the settings that all share.
        first: NicAddress,
        /// How many addresses there are.
        count: u8,
    }
}

impl AddressRange {
    /// The address at `offset`, counted from 0.
    #[must_use]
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
    #[must_use]
    pub fn last(&self) -> [u8; 4] {
        self.octets(self.count.saturating_sub(1))
    }

    /// True if `address` is in the range.
    #[must_use]
    pub fn contains(&self, address: [u8; 4]) -> bool {
        self.count > 0 && (self.first.address..=self.last()).contains(&address)
    }

    /// True if it is not empty and includes neither the gateway nor an end of the subnet.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.count > 0 && self.iter().all(|it| it.is_valid())
    }

    fn octets(&self, offset: u8) -> [u8; 4] {
        let first = u32::from_be_bytes(self.first.address);
        first.saturating_add(offset.into()).to_be_bytes()
    }
}

/// Who has been given an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressUser {
    /// A NIC of this guest.
    Guest(GuestId),
    /// This service.
    Service(ServiceId),
    /// This group, whose range includes it.
    Group(GroupId),
}

impl Definition {
    /// The configured addresses of its NICs, each with its VLAN.
    pub fn addresses(&self) -> impl Iterator<Item = (&NicAddress, Option<u16>)> {
        let nics = self.nics.iter();
        nics.filter_map(|it| Some((it.address.as_ref()?, it.rules.vlan)))
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The configured address of the NIC with index `nic`.
    #[must_use]
    pub fn nic_address(&self, id: GuestId, nic: usize) -> Option<&NicAddress> {
        self.definition(id).nics.get(nic)?.address.as_ref()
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

    /// The VLAN of the NIC with index `nic`; `None` if it is untagged or a trunk.
    #[must_use]
    pub fn vlan_of(&self, id: GuestId, nic: usize) -> Option<u16> {
        self.definition(id).nics.get(nic)?.rules.vlan
    }

    /// True if a guest has that address now, or gets it at its next start.
    pub(super) fn has_address(&self, id: GuestId, address: [u8; 4], vlan: Option<u16>) -> bool {
        let mut own = self.definitions_of(id).flat_map(Definition::addresses);
        own.any(|it| (it.0.address, it.1) == (address, vlan))
    }

    /// Checks that a definition has no address twice, and none of anybody but the guest `id`.
    pub(super) fn check_addresses(
        &self,
        id: Option<GuestId>,
        definition: &Definition,
    ) -> Result<(), Denied> {
        let wanted = || definition.addresses().map(|it| (it.0.address, it.1));
        let is_own = |user| Some(user) == id.map(AddressUser::Guest);
        for (at, (address, vlan)) in wanted().enumerate() {
            if !self.address_users(address, vlan).all(is_own)
                || wanted().take(at).any(|it| it == (address, vlan))
            {
                return Err(Denied::AddressTaken);
            }
        }
        Ok(())
    }
}
