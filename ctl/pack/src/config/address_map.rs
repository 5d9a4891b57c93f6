//! Who has which IPv4 address. Each VLAN is a network of its own, and boards are in the untagged one.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use cluster_proto::manifest::Ipv4Net;
use cluster_proto::manifest::{Board, NicAddress};
use cluster_proto::state::types::AddressRange;
use cluster_proto::state::types::Definition;

use crate::config::full_state::FullClusterState;
use crate::config::syntax::parse::Ipv4Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Board,
    Witness,
    Guest,
    Group,
    Service,
}

/// The addresses that a board, a guest's NIC, a group or a service has or wants.
#[derive(Clone, Debug)]
pub struct Claim {
    kind: Kind,
    name: String,
    addresses: RangeInclusive<Ipv4Addr>,
    vlan: Option<u16>,
    /// A service has no subnet of its own.
    prefix: Option<u8>,
    gateway: Option<Ipv4Addr>,
}

impl Claim {
    /// A service's address.
    pub fn service(name: &str, address: Ipv4Addr, vlan: Option<u16>) -> Self {
        Self {
            kind: Kind::Service,
            name: name.into(),
            addresses: address..=address,
            vlan,
            prefix: None,
            gateway: None,
        }
    }

    /// A group's range.
    pub fn group(name: &str, range: Ipv4Range, vlan: Option<u16>) -> Self {
        Self {
            kind: Kind::Group,
            addresses: range.first..=range.last,
            prefix: Some(range.prefix),
            ..Self::service(name, range.first, vlan)
        }
    }

    /// A group's range, with the gateway that its members get.
    pub fn members(name: &str, range: &AddressRange, vlan: Option<u16>) -> Self {
        Self {
            gateway: range.first.gateway.map(Into::into),
            ..Self::group(name, range.into(), vlan)
        }
    }

    /// The address of a guest's NIC.
    pub fn guest(name: &str, address: &NicAddress, vlan: Option<u16>) -> Self {
        Self {
            kind: Kind::Guest,
            prefix: Some(address.prefix),
            gateway: address.gateway.map(Into::into),
            ..Self::service(name, address.address.into(), vlan)
        }
    }

    /// A board's or witness's address, if it has one.
    pub fn board(board: &Board) -> Option<Self> {
        let address = board.address?;
        Some(Self {
            kind: if board.witness {
                Kind::Witness
            } else {
                Kind::Board
            },
            prefix: Some(address.prefix()),
            gateway: address.gateway(),
            ..Self::service(board.name.as_str(), address.address(), None)
        })
    }

    /// Why this claim cannot stand beside `other`, which is in the same VLAN.
    fn conflict(&self, other: &Self) -> Option<String> {
        let shared = *self.addresses.start().max(other.addresses.start());
        let overlaps = self.addresses.contains(&shared) && other.addresses.contains(&shared);
        if overlaps && (self.kind, other.kind) != (Kind::Service, Kind::Service) {
            return Some(match other.kind {
                Kind::Group => format!("{shared} is in the range of {other}"),
                _ => format!("{shared} is the address of {other}"),
            });
        }
        // A guest or a witness may be the router. A service or a group's member cannot.
        if !matches!(self.kind, Kind::Service | Kind::Group) {
            return None;
        }
        if let Some(gateway) = other.gateway.filter(|it| self.addresses.contains(it)) {
            return Some(format!("{gateway} is the gateway of {other}"));
        }
        // What has a prefix of its own was checked against that.
        let prefix = other.prefix.filter(|_| self.prefix.is_none())?;
        let net = Ipv4Net::new(*other.addresses.start(), prefix).network();
        let special = [(net.address, "network"), (net.broadcast(), "broadcast")];
        let (address, what) = special.iter().find(|it| self.addresses.contains(&it.0))?;
        Some(format!("{address} is the {what} address of {net}"))
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Board => "board",
            Kind::Witness => "witness",
            Kind::Guest => "guest",
            Kind::Group => "group",
            Kind::Service => "service",
        };
        write!(f, "{kind} {}", self.name)
    }
}

/// The configured addresses of a cluster.
#[derive(Clone, Debug, Default)]
pub struct AddressMap(Vec<Claim>);

impl AddressMap {
    /// The addresses of boards and witnesses.
    pub fn of_boards<'a>(boards: impl IntoIterator<Item = &'a Board>) -> Self {
        Self(boards.into_iter().filter_map(Claim::board).collect())
    }

    /// The addresses of `boards` and of everything in the cluster state, also those that wait for a restart.
    pub fn of(boards: &[Board], state: &FullClusterState) -> Self {
        let Self(mut claims) = Self::of_boards(boards);
        for (_, group) in state.groups() {
            let vlan = state.nics(group.template).next().and_then(|it| it.vlan);
            let range = group.spec.addresses.as_ref();
            claims.extend(range.map(|it| Claim::members(&group.spec.name, it, vlan)));
        }
        for (id, _, guest) in state.guests() {
            let group = state.group_of(id).and_then(|it| state.group(it));
            for (address, vlan) in state.definitions_of(id).flat_map(Definition::addresses) {
                let mut claim = Claim::guest(&guest.name, address, vlan);
                // An outdated member may have an address of its group's former range.
                if let Some(group) = group {
                    (claim.kind, claim.name) = (Kind::Group, group.spec.name.to_string());
                }
                claims.push(claim);
            }
        }
        let services = state.services().map(|it| &it.1.spec);
        claims.extend(services.map(|it| Claim::service(&it.name, it.address.into(), it.vlan)));
        Self(claims)
    }

    /// Checks a claim that replaces whatever its holder has now. Services may share an address.
    ///
    /// # Errors
    /// Who has the address, or why no host can have it.
    pub fn check(&self, claim: &Claim) -> Result<(), String> {
        let others = self.0.iter();
        check(
            claim,
            others.filter(|it| (it.kind, &it.name) != (claim.kind, &claim.name)),
        )
    }

    /// A note if subnets are known in a service's VLAN and its address is in none. That is legal, but often a typo.
    pub fn subnet_note(&self, name: &str, address: Ipv4Addr, vlan: Option<u16>) -> Option<String> {
        let mut subnets = BTreeSet::new();
        for claim in self.0.iter().filter(|it| it.vlan == vlan) {
            let Some(prefix) = claim.prefix else { continue };
            let net = Ipv4Net::new(*claim.addresses.start(), prefix).network();
            if net.contains(address) {
                return None;
            }
            subnets.insert(net.to_string());
        }
        (!subnets.is_empty()).then(|| {
            format!(
                "{address} of service {name} is outside the known subnets ({}): correct it, unless it is routed here",
                Vec::from_iter(subnets).join(", ")
            )
        })
    }

    /// Adds a claim, which must not clash with its holder's other ones either.
    pub(crate) fn add(&mut self, claim: Claim) -> Result<(), String> {
        check(&claim, self.0.iter())?;
        self.0.push(claim);
        Ok(())
    }
}

fn check<'a>(claim: &Claim, others: impl Iterator<Item = &'a Claim>) -> Result<(), String> {
    let mut neighbours = others.filter(|it| it.vlan == claim.vlan);
    let Some(conflict) = neighbours.find_map(|it| claim.conflict(it)) else {
        return Ok(());
    };
    let vlan = claim
        .vlan
        .map(|it| format!(" in VLAN {it}"))
        .unwrap_or_default();
    let what = if claim.kind == Kind::Group {
        "range"
    } else {
        "address"
    };
    Err(format!("{conflict}{vlan}: give {claim} another {what}"))
}
