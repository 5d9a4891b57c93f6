//! Addresses: where boards are on the network, and what NICs are called.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::ops::Range;

use cluster_proto::manifest::Ipv4Net;
use cluster_proto::manifest::{Ipv4Cidr, MAX_NICS, Mac, Name, Nic, OutOfRange};
use hearth_common::source::Problem;
use sha2::{Digest as _, Sha256};
use toml::de::DeTable;

use crate::config::address_map::Claim;
use crate::config::guest::Shared;
use crate::config::guest::nic::{Listed, read_rules};
use crate::config::guest::nic_address::read_settings;
use crate::config::guest::role::Role;
use crate::config::lock::Lock;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::config::syntax::values::limit;
use crate::config::uuid::Uuid;

/// A line with a board's address.
pub const EXAMPLE_ADDRESS: &str = "address = \"10.7.0.1/24\"";
const EXAMPLE_GATEWAY: &str = "gateway = \"10.7.0.254\"";
const EXAMPLE_MAC: &str = "mac = \"02:00:5e:10:20:30\"";

/// The `address` and `gateway` of a board, if it has any that are sound.
pub fn read_ipv4_settings(
    keys: &mut Keys<'_, '_, '_>,
    seen: &mut HashMap<Ipv4Addr, Range<usize>>,
) -> Option<Ipv4Cidr> {
    let address = keys.text("address", EXAMPLE_ADDRESS);
    let gateway = keys.text("gateway", EXAMPLE_GATEWAY);
    let Some(address) = address else {
        if let (Some(gateway), false) = (gateway, keys.has("address")) {
            let help = format!("give the board an address, too: {EXAMPLE_ADDRESS}");
            keys.problem(gateway.span, "a gateway without an `address`", help);
        }
        return None;
    };
    let unusable = |text: &str| format!("\"{text}\" cannot be used here");
    let place = address
        .value
        .parse()
        .and_then(|it: Ipv4Net| Ipv4Cidr::new(it.address, it.prefix, None));
    let place = keys.accept(address.span.clone(), place, unusable(address.value));
    let place = place.ok()?.value;
    if seen.insert(place.address(), address.span.clone()).is_some() {
        let message = format!("another board has the address {}", place.address());
        keys.problem(
            address.span,
            message,
            "give each board an address of its own",
        );
    }
    let Some(gateway) = gateway else {
        return (!keys.has("gateway")).then_some(place);
    };
    let through = gateway
        .value
        .parse()
        .map_err(|_| OutOfRange::Gateway)
        .and_then(|ip| Ipv4Cidr::new(place.address(), place.prefix(), Some(ip)));
    let through = keys.accept(gateway.span, through, unusable(gateway.value));
    Some(through.ok()?.value)
}

/// The `mac` of a table, if it has a sound one.
pub fn read_mac(keys: &mut Keys<'_, '_, '_>) -> Option<Located<Mac>> {
    let text = keys.text("mac", EXAMPLE_MAC)?;
    let message = format!("\"{}\" cannot be a NIC's address", text.value);
    keys.accept(text.span, text.value.parse(), message).ok()
}

/// The Ethernet addresses that have been given.
#[derive(Default)]
pub struct Macs {
    owned: HashMap<Mac, Range<usize>>,
    /// Those that cards may send from besides.
    pub listed: Listed,
}

impl Macs {
    /// Takes `mac`, unless someone has it; notes that. One that is made from a guest's name may be that of a guest that
    /// had the name before.
    pub fn take(&mut self, keys: &mut Keys<'_, '_, '_>, mac: &Located<Mac>, is_made: bool) -> bool {
        let free = self.owned.insert(mac.value, mac.span.clone()).is_none();
        if !free {
            let message = format!("{} is another NIC's address already", mac.value);
            let why = if is_made {
                "it was made from this guest's name, which another guest had before and keeps it; "
            } else {
                ""
            };
            let help = format!("{why}give this one another; a line is {EXAMPLE_MAC}");
            keys.problem(mac.span.clone(), message, help);
        }
        free
    }

    /// Whether an address is a card's or a board's own.
    pub fn has(&self, mac: Mac) -> bool {
        self.owned.contains_key(&mac)
    }

    /// Where addresses that begin with `prefix` are given or listed.
    pub fn with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = Range<usize>> {
        let owned = self
            .owned
            .iter()
            .map(|(mac, span)| (mac.octets(), span.clone()));
        let all = owned.chain(self.listed.iter().cloned());
        all.filter(|it| it.0.starts_with(prefix)).map(|it| it.1)
    }
}

/// Notes each listed address that is a card's or board's own: nobody else can have it.
pub fn check_listed(macs: &Macs, problems: &mut Vec<Problem>) {
    for (octets, span) in &macs.listed {
        if let Ok(mac) = Mac::new(*octets)
            && macs.has(mac)
        {
            let message = format!("{mac} is a NIC's own address already");
            let help = "no other NIC can send from it; list an address that is nobody's";
            problems.push(Problem::at(span.clone(), message, help));
        }
    }
}

/// From what a guest's addresses are made: the cluster's id, or its name where it has none, and the name that the guest
/// had first.
pub struct Seed {
    text: Checked<String>,
    /// The addresses that the lock records for the guest, which take precedence.
    pinned: Vec<String>,
}

impl Seed {
    /// That of `guest`, which was called `former` before.
    pub fn of(
        lock: &Lock,
        cluster: Checked<&Name>,
        guest: Checked<&Name>,
        former: Option<&Name>,
    ) -> Self {
        let cluster = lock.id.as_deref().map_or(cluster.map(Name::as_str), Ok);
        let first = |guest: &Name| match (lock.names.get(guest.as_str()), former) {
            (None, Some(former)) => lock.seed(former.as_str()).to_string(),
            _ => lock.seed(guest.as_str()).to_string(),
        };
        let mut names = lock.pin_names(guest.ok(), former);
        let pinned = names.find_map(|name| lock.addresses.get(name.as_str()));
        Self {
            text: cluster.and_then(|cluster| Ok(format!("{cluster}/{}", first(guest?)))),
            pinned: pinned.cloned().unwrap_or_default(),
        }
    }

    /// The UUID of a new guest. It changes when the addresses do: cloud-init ties a guest's network configuration to
    /// those, and writes it again only for a new instance.
    pub fn uuid(&self) -> Option<Uuid> {
        Some(Uuid::derived(&format!("{}/uuid", self.text.as_ref().ok()?)))
    }

    /// The address of NIC `index` if the configuration gives none: the same whenever and wherever it is packed.
    /// 02, and the first five bytes of the SHA-256 of `CLUSTER/GUEST/INDEX`.
    fn mac(&self, index: usize) -> Checked<Mac> {
        // A lock with a malformed address is refused when it is read.
        if let Some(pinned) = self.pinned.get(index).and_then(|it| it.parse().ok()) {
            return Ok(pinned);
        }
        let hash = Sha256::digest(format!("{}/{index}", self.text.clone()?));
        let octets = [2, hash[0], hash[1], hash[2], hash[3], hash[4]];
        Ok(Mac::new(octets).expect("02 begins a locally administered unicast address"))
    }
}

/// The NICs of a guest, if all are sound. Those without a seed are only read.
pub fn read_nics(
    tables: &[Located<&DeTable<'_>>],
    guest: &str,
    role: Role,
    seed: &Seed,
    shared: &mut Shared<'_>,
    problems: &mut Vec<Problem>,
) -> Checked<Vec<Nic>> {
    let mut nics = Vec::new();
    for (index, table) in tables.iter().enumerate().take(MAX_NICS) {
        let mut keys = Keys::of(table, role.nic_heading(), problems);
        if role != Role::Guest {
            keys.refuse("mac", "remove it; the cluster gives each member its own");
        } else {
            keys.skip("pci");
        }
        let given = read_mac(&mut keys);
        let mac = keys.optional("mac", given).and_then(|given| {
            let (is_made, span) = (given.is_none(), table.span.clone());
            let mac =
                given.map_or_else(|| seed.mac(index).map(|value| Located { value, span }), Ok)?;
            shared.macs.take(&mut keys, &mac, is_made);
            Ok(mac.value)
        });
        let rules = read_rules(&mut keys, &mut shared.macs.listed);
        let address = read_settings(&mut keys, role, index, &shared.dhcp);
        if let (Role::Guest, Some(address)) = (role, &address) {
            let claim = Claim::guest(guest, &address.value, rules.vlan);
            keys.checked(address.span.clone(), shared.addresses.add(claim));
            if let Some(note) = shared.dhcp.gateway_note(guest, &address.value) {
                shared.images.note(&note);
            }
        }
        keys.finish();
        nics.push(mac.map(|mac| Nic {
            mac,
            rules,
            address: address.map(|it| it.value),
        }));
    }
    nics.into_iter().collect()
}

/// The tables of a guest's NICs.
pub fn nic_tables<'a, 'i>(
    keys: &mut Keys<'_, 'a, 'i>,
    role: Role,
) -> Vec<Located<&'a DeTable<'i>>> {
    let tables = keys.tables("nic", role.nic_heading());
    limit(keys, &tables, MAX_NICS, ("a guest", "NICs"));
    tables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_addresses_stay_as_they_are() {
        // Guests' leases and neighbours' tables know them: a change of the rule would be a change of every cluster.
        let name = |text: &'static str| Name::new(text).unwrap();
        let mac = |lock: &Lock, guest: &'static str, former: Option<&'static str>, index| {
            let (former, guest) = (former.map(name), name(guest));
            let seed = Seed::of(lock, Ok(&name("home")), Ok(&guest), former.as_ref());
            seed.mac(index).unwrap()
        };
        let mut lock = Lock::default();
        let web = mac(&lock, "web", None, 0);
        assert_eq!(web.to_string(), "02:45:9e:db:4a:a1");
        assert_ne!(web, mac(&lock, "web", None, 1));
        assert_ne!(web, mac(&lock, "db", None, 0));
        assert_eq!(web, mac(&lock, "shop", Some("web"), 0));
        lock.names.insert("shop".into(), "web".into());
        assert_eq!(web, mac(&lock, "shop", None, 0));
        lock.id = Some("0123456789abcdef".into());
        let other = mac(&lock, "web", None, 0);
        assert_ne!(web, other, "two clusters of one name on one network");
        assert_eq!(other, mac(&lock, "shop", None, 0));
        lock.pin("web", &[web.octets()]);
        assert_eq!(web, mac(&lock, "web", None, 0));
        assert_eq!(web, mac(&lock, "store", Some("web"), 0));
        assert_ne!(web, mac(&lock, "web", None, 1));
    }
}
