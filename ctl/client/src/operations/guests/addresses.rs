//! Guests' IP addresses: those in the cluster state, and those that boards learn from ARP and neighbour discovery.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet};
use cluster_proto::manifest::NicAddress;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::balancing::LearnedAddresses;
use cluster_proto::wire::codec::whole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result};

/// How often a board is asked. A missing answer would let a clash of addresses pass unnoticed.
const ATTEMPTS: usize = 5;
/// The prefix length that is assumed for an `ip=` without one.
const DEFAULT_PREFIX: u8 = 24;

/// The static address on a kernel's command line: Linux's `ip=ADDRESS:SERVER:GATEWAY:NETMASK:…`, or `ip=ADDRESS/24`.
pub(crate) fn kernel_address(command_line: &str) -> Option<NicAddress> {
    let mut words = command_line.split_whitespace();
    let fields = Vec::from_iter(words.find_map(|it| it.strip_prefix("ip="))?.split(':'));
    let field = |index: usize| fields.get(index)?.parse::<Ipv4Addr>().ok();
    let (address, prefix) = match fields[0].split_once('/') {
        Some((address, prefix)) => (address, Some(prefix.parse().ok()?)),
        None => (
            fields[0],
            field(3).map(|mask| mask.to_bits().leading_ones() as u8),
        ),
    };
    let settings = NicAddress {
        address: address.parse::<Ipv4Addr>().ok()?.octets(),
        prefix: prefix.filter(|it| *it > 0).unwrap_or(DEFAULT_PREFIX),
        gateway: field(2).map(|it| it.octets()),
        dns: Default::default(),
    };
    settings.is_valid().then_some(settings)
}

/// How an address is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AddressSource {
    /// The board hands it out by DHCP.
    Configured,
    /// The guest was seen using it.
    Learned,
}

/// One address of one NIC.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GuestAddress {
    /// The NIC's index, from 0.
    pub nic: usize,
    /// The address.
    pub address: IpAddr,
    /// The length of the subnet prefix, for a configured address.
    pub prefix: Option<u8>,
    /// How it is known.
    pub source: AddressSource,
}

impl fmt::Display for GuestAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nic, address, .. } = self;
        match self.prefix {
            Some(prefix) => write!(f, "NIC {nic} has the configured address {address}/{prefix}"),
            None => write!(f, "NIC {nic} was seen using the address {address}"),
        }
    }
}

/// Whether it makes sense to connect to a guest at this address. A guest can claim any address, but must not direct a
/// client at the loopback or link-local services of the operator's machine.
pub fn is_plausible(address: &IpAddr) -> bool {
    // An IPv4-mapped address leads to the same place as the IPv4 address in it.
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(it) => it.is_link_local() || it.is_broadcast(),
        IpAddr::V6(it) => it.is_unicast_link_local(),
    };
    !(is_link_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

/// Refuses fixed addresses, each with its VLAN, if a guest outside `except` uses one that it has got elsewhere, as by
/// DHCP.
///
/// # Errors
/// [`Code::AlreadyExists`] names that guest.
pub fn refuse_if_in_use<'a>(
    client: &mut Client,
    view: &ClusterView,
    addresses: impl IntoIterator<Item = (&'a NicAddress, Option<u16>)>,
    except: GuestSet,
) -> Result<()> {
    let wanted = Vec::from_iter(
        addresses
            .into_iter()
            .map(|(it, vlan)| (Ipv4Addr::from(it.address), vlan)),
    );
    if wanted.is_empty() {
        return Ok(());
    }
    let learned = LearnedAddressTable::ask(client, view)?;
    for (address, vlan) in wanted {
        // Who is configured with it has been checked, and may be about to give it up.
        let has_it = |id: &GuestId| {
            view.state
                .definition(*id)
                .addresses()
                .any(|it| it.0.address == address.octets())
        };
        let configured: GuestSet = view.state.guests().map(|it| it.0).filter(has_it).collect();
        let unused = learned.check_unused(view, address..=address, vlan, except | configured);
        unused.map_err(|why| refusal(Code::AlreadyExists, why))?;
    }
    Ok(())
}

/// The addresses that boards have learned. The default has none.
#[derive(Debug, Default)]
pub(crate) struct LearnedAddressTable(Vec<(GuestId, LearnedAddresses)>);

impl LearnedAddressTable {
    /// Asks the board of each guest that has a NIC.
    pub(crate) fn ask(client: &mut Client, view: &ClusterView) -> Result<Self> {
        let (mut learned, mut silent) = (Vec::new(), BoardSet(0));
        for (guest, _, state) in view.state.guests() {
            let has_nic = view.state.nics(guest).next().is_some();
            let answers = view.answers(state.owner) && !silent.has(state.owner);
            if !has_nic || !view.is_owned(guest) || !answers {
                continue;
            }
            let answer = ask_owner(client, state.owner, guest)?;
            silent.set(state.owner, answer.is_none());
            learned.extend(answer.map(|addresses| (guest, addresses)));
        }
        Ok(Self(learned))
    }

    /// A guest's configured addresses, followed by the other ones that it uses.
    pub(crate) fn addresses(&self, view: &ClusterView, guest: GuestId) -> Vec<GuestAddress> {
        let configured = view.state.definition(guest).nics.iter().enumerate();
        let configured = configured.filter_map(|(nic, it)| {
            it.address.as_ref().map(|it| GuestAddress {
                nic,
                address: it.address.into(),
                prefix: Some(it.prefix),
                source: AddressSource::Configured,
            })
        });
        let mut all: Vec<_> = configured.collect();
        let nics = self
            .0
            .iter()
            .filter(|it| it.0 == guest)
            .flat_map(|it| &it.1);
        for (nic, learned) in nics.enumerate() {
            for address in learned.iter().map(|it| Ipv6Addr::from(*it).to_canonical()) {
                if !all.iter().any(|it| it.nic == nic && it.address == address) {
                    all.push(GuestAddress {
                        nic,
                        address,
                        prefix: None,
                        source: AddressSource::Learned,
                    });
                }
            }
        }
        all
    }

    /// The first IPv4 address of a guest's NIC.
    pub(crate) fn ipv4(&self, view: &ClusterView, guest: GuestId, nic: usize) -> Option<Ipv4Addr> {
        self.addresses(view, guest)
            .iter()
            .find_map(|it| match it.address {
                IpAddr::V4(address) if it.nic == nic => Some(address),
                _ => None,
            })
    }

    /// Checks that no guest outside `except` uses an address of `range` in that VLAN.
    ///
    /// # Errors
    /// Names the guest and the address.
    pub(crate) fn check_unused(
        &self,
        view: &ClusterView,
        range: RangeInclusive<Ipv4Addr>,
        vlan: Option<u16>,
        except: GuestSet,
    ) -> Result<(), String> {
        for guest in self.0.iter().map(|it| it.0).filter(|it| !except.has(*it)) {
            for used in self.addresses(view, guest) {
                let in_vlan = view
                    .state
                    .nics(guest)
                    .any(|it| it.index == used.nic && it.vlan == vlan);
                if in_vlan && matches!(used.address, IpAddr::V4(it) if range.contains(&it)) {
                    let (name, address) = (view.guest_name(guest), used.address);
                    return Err(format!(
                        "guest {name} already uses {address}: choose another address"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// A guest's configured addresses, followed by those that its board has seen it use.
///
/// # Errors
/// The network fails.
pub fn of_guest(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Result<Vec<GuestAddress>> {
    let owner = view.owner(guest).filter(|it| view.answers(*it));
    let learned = owner.map_or(Ok(None), |it| ask_owner(client, it, guest))?;
    Ok(LearnedAddressTable(Vec::from_iter(learned.map(|it| (guest, it)))).addresses(view, guest))
}

fn ask_owner(
    client: &mut Client,
    owner: BoardId,
    guest: GuestId,
) -> Result<Option<LearnedAddresses>> {
    for _ in 0..ATTEMPTS {
        let answer = client.query(
            owner,
            &ServiceMessage::AskAddresses { guest },
            |it| match it {
                ServiceMessage::Addresses {
                    guest: of,
                    addresses,
                } if of == guest => whole(addresses).ok(),
                _ => None,
            },
        )?;
        if answer.is_some() {
            return Ok(answer);
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_that_a_guest_claims_are_ignored() {
        let all = [
            "127.0.0.1",
            "0.0.0.0",
            "169.254.7.7",
            "224.0.0.1",
            "::1",
            "fe80::1",
            "::ffff:127.0.0.1",
            "10.7.0.130",
            "fd00::7",
        ];
        let kept: Vec<_> = all
            .into_iter()
            .filter(|it| is_plausible(&it.parse().unwrap()))
            .collect();
        assert_eq!(kept, ["10.7.0.130", "fd00::7"]);
    }
}
