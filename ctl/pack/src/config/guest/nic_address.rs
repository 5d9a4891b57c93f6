//! The IPv4 settings that a NIC gets by DHCP: `address`, `gateway` and `dns`, with the defaults of `[cluster]`.

use std::net::Ipv4Addr;

use cluster_proto::limits::DNS_SERVERS;
use cluster_proto::manifest::{Ipv4Cidr, NicAddress};

use crate::config::guest::role::Role;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::parse;

const EXAMPLE_ADDRESS: &str = "address = \"10.7.0.21/24\"";
const EXAMPLE_GATEWAY: &str = "gateway = \"10.7.0.254\"";
const EXAMPLE_DNS: &str = "dns = [\"10.7.0.254\"]";

/// The `gateway` and `dns` of `[cluster]` or of a NIC.
#[derive(Clone, Debug, Default)]
pub struct DhcpOptions {
    gateway: Option<Located<Ipv4Addr>>,
    /// An empty list on a NIC overrides the cluster's.
    dns: Option<Vec<Ipv4Addr>>,
}

impl DhcpOptions {
    pub(crate) fn read(keys: &mut Keys<'_, '_, '_>) -> Self {
        let gateway = keys.parsed("gateway", EXAMPLE_GATEWAY, parse::host);
        let dns = keys.parsed_list("dns", EXAMPLE_DNS, parse::host);
        if let Some(extra) = dns.as_ref().and_then(|it| it.get(DNS_SERVERS)) {
            let help = format!("list at most {DNS_SERVERS}");
            keys.problem(extra.span.clone(), "too many name servers", help);
        }
        let dns = dns.map(|all| all.into_iter().map(|it| it.value).collect());
        Self { gateway, dns }
    }

    /// A note if a guest has the gateway's address, which is right only for a router.
    pub(crate) fn gateway_note(&self, guest: &str, nic: &NicAddress) -> Option<String> {
        let gateway = self.gateway.as_ref()?.value;
        (gateway.octets() == nic.address).then(|| {
            format!("{gateway} of guest {guest} is the cluster's gateway: correct it, unless this guest is the router")
        })
    }

    /// The settings of a NIC with this address. It gets the gateway only if that is another host of its subnet.
    pub(crate) fn for_address(&self, address: Ipv4Addr, prefix: u8) -> NicAddress {
        let gateway = self.gateway.as_ref().map(|it| it.value);
        let gateway = gateway.filter(|it| Ipv4Cidr::new(address, prefix, Some(*it)).is_ok());
        let dns = self.dns.iter().flatten().take(DNS_SERVERS);
        NicAddress {
            address: address.octets(),
            prefix,
            gateway: gateway.map(|it| it.octets()),
            dns: dns.map(Ipv4Addr::octets).collect(),
        }
    }
}

/// Reads the settings of NIC `index`, if it has an address. A template's first NIC gets those of its range's start.
pub fn read_settings(
    keys: &mut Keys<'_, '_, '_>,
    role: Role,
    index: usize,
    defaults: &DhcpOptions,
) -> Option<Located<NicAddress>> {
    let (address, lacks) = match role {
        Role::Guest => (
            keys.parsed("address", EXAMPLE_ADDRESS, parse::cidr),
            (!keys.has("address")).then_some("give the NIC an `address`, or remove it"),
        ),
        Role::Template {
            has_range, range, ..
        } => {
            keys.refuse(
                "address",
                "each member needs its own; give the [[group]] a range of `addresses`",
            );
            let first = range.and_then(|it| Ipv4Cidr::new(it.first, it.prefix, None).ok());
            let span = keys.span.clone();
            (
                first.map(|value| Located { value, span }),
                (!has_range || index > 0)
                    .then_some("it is for the first NIC of a group with `addresses`"),
            )
        }
    };
    let own = DhcpOptions::read(keys);
    if let Some(help) = lacks {
        keys.refuse("gateway", help);
        keys.refuse("dns", help);
        return None;
    }
    let Located {
        value: address,
        span,
    } = address?;
    let merged = DhcpOptions {
        gateway: own.gateway.clone().or(defaults.gateway.clone()),
        dns: own.dns.or(defaults.dns.clone()),
    };
    let value = merged.for_address(address.address(), address.prefix());
    // One guest may be the cluster's gateway, and then has none. A group's members would all lose theirs.
    let in_range = merged
        .gateway
        .filter(|it| role != Role::Guest && it.value == address.address());
    if let (Some(gateway), None) = (own.gateway.or(in_range), value.gateway) {
        let message = format!("{} cannot be the gateway of {address}", gateway.value);
        keys.problem(
            gateway.span,
            message,
            "name another host of the NIC's subnet",
        );
    }
    Some(Located { value, span })
}

/// A NIC's settings in words.
pub fn address_text(settings: &NicAddress) -> String {
    let address = Ipv4Addr::from(settings.address);
    format!("{address}/{}{}", settings.prefix, options_text(settings))
}

/// The gateway and name servers in words, each behind a comma; empty if there are none.
pub fn options_text(settings: &NicAddress) -> String {
    let gateway = settings.gateway.iter().map(|it| ("gateway", it));
    let all = gateway.chain(settings.dns.iter().map(|it| ("DNS", it)));
    all.map(|(what, it)| format!(", {what} {}", Ipv4Addr::from(*it)))
        .collect()
}
