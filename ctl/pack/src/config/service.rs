//! A `[[service]]` of `cluster.toml`.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::ops::Range;

use cluster_proto::ids::{GroupId, GuestId};
use cluster_proto::limits::SERVICE_BACKENDS;
use cluster_proto::limits::SERVICE_PORTS;
use cluster_proto::manifest::{MAX_GUESTS, Name};
use cluster_proto::state::types::{
    Backends, HealthCheck, Manager, SERVICE_MAC_PREFIX, ServicePort, ServiceSpec,
};
use hearth_common::source::Problem;
use sha2::{Digest as _, Sha256};
use toml::de::DeTable;

use crate::config::address_map::Claim;
use crate::config::group::{ReadGroup, is_member_name};
use crate::config::guest::nic::read_vlan;
use crate::config::guest::{ReadGuest, Shared};
use crate::config::lock::Lock;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::parse::{self, Endpoint, port_text};
use crate::config::syntax::values::read_name;

const EXAMPLE_ADDRESS: &str = "address = \"10.7.0.50:80\"";
const EXAMPLE_PORTS: &str = "ports = [80, \"443:8443\", \"53/udp\"]";
const EXAMPLE_TO: &str = "to = [\"web-1\", \"web-2\"], or to = \"group:web\"";
/// What marks a group's name in `to`.
const GROUP_PREFIX: &str = "group:";

/// The MAC address of a service address: the same on every board and every time that it is packed.
///
/// The address's last three bytes are mixed in after hashing, so that two addresses of one network never collide.
pub fn service_mac(lock: &Lock, cluster: &Name, address: Ipv4Addr, vlan: Option<u16>) -> [u8; 6] {
    let cluster = lock.id.as_deref().unwrap_or(cluster.as_str());
    let [first, host @ ..] = address.octets();
    let hash = Sha256::digest(format!("{cluster}/service/{}/{first}", vlan.unwrap_or(0)));
    let [a, b, c] = SERVICE_MAC_PREFIX;
    [
        a,
        b,
        c,
        hash[0] ^ host[0],
        hash[1] ^ host[1],
        hash[2] ^ host[2],
    ]
}

/// Reads all services, and returns the valid ones. Their back ends are positions in `guests` and `groups`.
pub fn read_services(
    tables: &[Located<&DeTable<'_>>],
    guests: &[ReadGuest],
    groups: &[ReadGroup],
    shared: &mut Shared<'_>,
    problems: &mut Vec<Problem>,
) -> Vec<ServiceSpec> {
    let mut reader = ServiceReader {
        guests: guests.iter().take(MAX_GUESTS).collect(),
        groups: groups.iter().map(|it| &it.template).collect(),
        names: HashMap::new(),
        services: Vec::new(),
    };
    for table in tables {
        let mut keys = Keys::of(table, "[[service]]", problems);
        let service = reader.read(&mut keys, shared);
        reader.services.extend(service);
        keys.finish();
    }
    // Without services these addresses stay allowed, as earlier releases allowed them.
    if !tables.is_empty() {
        problems.extend(shared.macs.with_prefix(&SERVICE_MAC_PREFIX).map(|span| {
            let message = "MAC addresses that begin with 06:48:53 are reserved for services";
            Problem::at(span, message, "choose another")
        }));
    }
    reader.services
}

struct ServiceReader<'a> {
    guests: Vec<&'a ReadGuest>,
    /// The groups' templates.
    groups: Vec<&'a ReadGuest>,
    names: HashMap<Name, Range<usize>>,
    services: Vec<ServiceSpec>,
}

impl ServiceReader<'_> {
    fn read(
        &mut self,
        keys: &mut Keys<'_, '_, '_>,
        shared: &mut Shared<'_>,
    ) -> Option<ServiceSpec> {
        let name = read_name(keys, "name = \"www\"", &mut self.names, "service").ok();
        keys.require("address", EXAMPLE_ADDRESS);
        let endpoint = keys.parsed("address", EXAMPLE_ADDRESS, parse::endpoint);
        let placed_ports = read_ports(keys, endpoint.as_ref());
        let ports: Vec<_> = placed_ports.iter().map(|it| it.value).collect();
        keys.require("to", EXAMPLE_TO);
        let to = keys.parsed_list("to", EXAMPLE_TO, |it| Ok(it.to_string()));
        let vlan = read_vlan(keys);
        let sticky = keys.truth("sticky", false);
        let check = read_check(keys, &ports);
        if vlan.is_none() && keys.has("vlan") {
            return None;
        }
        let backends = to.and_then(|to| self.backends(keys, &to, vlan));

        let (name, endpoint) = (name?.value, endpoint?);
        let address = endpoint.value.address;
        let claimed = shared
            .addresses
            .add(Claim::service(name.as_str(), address, vlan));
        keys.checked(endpoint.span, claimed);
        if let Some(note) = shared.addresses.subnet_note(name.as_str(), address, vlan) {
            shared.images.note(&note);
        }
        let others = self.services.iter();
        for other in others.filter(|it| it.is_at(address.octets(), vlan)) {
            for port in placed_ports
                .iter()
                .filter(|it| has_port(&other.ports, &it.value))
            {
                let message = format!(
                    "service {} has port {} of {address} already",
                    other.name, port.value.port
                );
                keys.problem(port.span.clone(), message, "use another port or address");
            }
        }
        Some(ServiceSpec {
            name: name.as_str().try_into().ok()?,
            address: address.octets(),
            mac: service_mac(shared.lock, shared.cluster.ok()?, address, vlan),
            vlan,
            ports: ports.as_slice().try_into().ok()?,
            backends: backends?,
            sticky: sticky?.value,
            check: check?,
            manager: Manager::File,
        })
    }

    fn backends(
        &self,
        keys: &mut Keys<'_, '_, '_>,
        to: &[Located<String>],
        vlan: Option<u16>,
    ) -> Option<Backends> {
        if to.is_empty() {
            let help = format!("name them like this: {EXAMPLE_TO}");
            keys.table_problem("this service has no back ends", help);
        }
        if to.len() > SERVICE_BACKENDS {
            let message = format!("a service has at most {SERVICE_BACKENDS} back ends");
            keys.table_problem(message, "split it into several services");
        }
        if let [only] = to
            && let Some(name) = only.value.strip_prefix(GROUP_PREFIX)
        {
            let at = keys.checked(only.span.clone(), find("group", &self.groups, name, vlan))?;
            return Some(Backends::Group { group: GroupId(at) });
        }
        let guests = to
            .iter()
            .filter_map(|it| keys.checked(it.span.clone(), self.guest(&it.value, vlan)));
        Some(Backends::Guests {
            guests: guests.collect(),
        })
    }

    fn guest(&self, name: &str, vlan: Option<u16>) -> Result<GuestId, String> {
        if name.starts_with(GROUP_PREFIX) {
            return Err(
                "a group cannot be one of several back ends: name one group, or only guests".into(),
            );
        }
        let group = names(&self.groups).find(|it| *it == name || is_member_name(it, name));
        match group.filter(|_| names(&self.guests).all(|it| it != name)) {
            Some(group) => Err(format!(
                "there is no [[guest]] called \"{name}\": for the group's members, write to = \"{GROUP_PREFIX}{group}\""
            )),
            None => find("guest", &self.guests, name, vlan).map(|at| GuestId(at.into())),
        }
    }
}

/// The names in their order; empty for one that is invalid.
fn names<'a>(all: &'a [&ReadGuest]) -> impl Iterator<Item = &'a str> {
    all.iter()
        .map(|it| it.name.as_ref().map_or("", Name::as_str))
}

/// The position of the guest or group called `name`, which must have a NIC in `vlan`.
fn find(kind: &str, all: &[&ReadGuest], name: &str, vlan: Option<u16>) -> Result<u8, String> {
    let Some((at, _)) = (0..=u8::MAX).zip(names(all)).find(|it| it.1 == name) else {
        let help = match all {
            [] => format!("add a [[{kind}]]"),
            _ => format!("name one of {}", names(all).collect::<Vec<_>>().join(", ")),
        };
        return Err(format!("there is no {kind} called \"{name}\": {help}"));
    };
    // One that is invalid has been reported already.
    let nics = all[usize::from(at)]
        .planned
        .as_ref()
        .ok()
        .map(|it| &it.guest.nics);
    if nics.is_none_or(|nics| nics.iter().any(|it| it.rules.vlan == vlan)) {
        return Ok(at);
    }
    let network = vlan.map_or("the untagged network".into(), |it| format!("VLAN {it}"));
    Err(format!(
        "{kind} {name} has no NIC in {network}: give it a [[{kind}.nic]] with the same `vlan` as the service"
    ))
}

/// Whether clients would reach one of `ports` where they reach `port`.
pub fn has_port(ports: &[ServicePort], port: &ServicePort) -> bool {
    ports.iter().any(|it| it.clashes_with(port))
}

/// The port behind the address, and those of `ports`.
fn read_ports(
    keys: &mut Keys<'_, '_, '_>,
    endpoint: Option<&Located<Endpoint>>,
) -> Vec<Located<ServicePort>> {
    let listed = keys.parsed_list("ports", EXAMPLE_PORTS, parse::port);
    let is_reported = endpoint.is_none() || (listed.is_none() && keys.has("ports"));
    let first = endpoint.and_then(|it| Some(Located::new(it.value.port?, it.span.clone())));
    let ports: Vec<_> = first
        .into_iter()
        .chain(listed.into_iter().flatten())
        .collect();
    if ports.is_empty() && !is_reported {
        let help = format!("write {EXAMPLE_ADDRESS}, or add {EXAMPLE_PORTS}");
        keys.table_problem("this service has no port", help);
    }
    if let Some(extra) = ports.get(SERVICE_PORTS) {
        let help = format!(
            "a service has at most {SERVICE_PORTS}; a second one on the same address can have more"
        );
        keys.problem(extra.span.clone(), format!("{} ports", ports.len()), help);
    }
    let mut seen = Vec::new();
    for Located { value, span } in &ports {
        if has_port(&seen, value) {
            let message = format!("port {} is given twice", port_text(value));
            keys.problem(span.clone(), message, "remove one");
        }
        seen.push(*value);
    }
    ports
}

fn read_check(keys: &mut Keys<'_, '_, '_>, ports: &[ServicePort]) -> Option<HealthCheck> {
    let http = keys.parsed("http", "http = \"/health\"", parse::http_path);
    let port = keys.number("check_port", 1..=u16::MAX, "check_port = 8080");
    if ports.is_empty() || (port.is_none() && keys.has("check_port")) {
        return None;
    }
    let port = port.map(|it| it.value);
    let (path, span) = http.map(|it| (it.value, it.span)).unzip();
    keys.checked(span.unwrap_or_default(), parse::check(ports, path, port))
}
