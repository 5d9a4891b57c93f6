//! The cluster's guests as a dynamic inventory for Ansible.
//!
//! Ansible evaluates every string of an inventory as a Jinja template, on the operator's machine. So nothing that a
//! guest has chosen gets in as text: only its parsed IP addresses do. All other strings are fixed identifiers, or names
//! from the cluster state, whose alphabet has no braces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::{DesiredState, GuestState, ManagerId, TroubleId, identifiers};
use crate::operations::guests::addresses::{AddressSource, is_plausible};
use crate::queries::status::{ClusterStatus, GuestStatus};

/// The Ansible group of all guests.
const ALL_GUESTS: &str = "hearth";
/// The Ansible group of the guests that have no `ansible_host`.
const NO_ADDRESS: &str = "no_address";

/// What an inventory script prints for `--list`. Ansible takes every key other than `_meta` for a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Inventory {
    /// The hosts' variables.
    #[serde(rename = "_meta")]
    pub meta: InventoryMeta,
    /// The Ansible groups: `hearth`, `no_address`, `board_NAME`, `group_NAME`, `service_NAME` and `state_STATE`.
    #[serde(flatten)]
    pub groups: BTreeMap<String, InventoryGroup>,
}

/// The part of an inventory that saves Ansible from asking about each host.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct InventoryMeta {
    /// The variables of each guest, by its name.
    pub hostvars: BTreeMap<String, HostVariables>,
}

/// An Ansible group.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct InventoryGroup {
    /// The names of its guests.
    pub hosts: BTreeSet<String>,
}

identifiers! {
    /// How the address at which Ansible reaches a guest is known.
    HostAddressSource {
        /// The board hands it out by DHCP.
        Configured = "configured",
        /// The guest was seen using it.
        Learned = "learned",
        /// The guest's agent claims it.
        Agent = "agent",
    }
}

/// The variables of one guest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HostVariables {
    /// The first of `hearth_addresses`. It is absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ansible_host: Option<IpAddr>,
    /// How `ansible_host` is known.
    pub hearth_address_source: Option<HostAddressSource>,
    /// Its usable addresses: configured, then learned, then claimed by its agent; IPv4 first among each of these.
    pub hearth_addresses: Vec<IpAddr>,
    /// The cluster's name.
    pub hearth_cluster: String,
    /// Its board, if it has one.
    pub hearth_board: Option<String>,
    /// The group of which it is a member.
    pub hearth_group: Option<String>,
    /// The services of which it is a back end.
    pub hearth_services: Vec<String>,
    /// Its state.
    pub hearth_state: GuestState,
    /// Its desired state.
    pub hearth_wanted: DesiredState,
    /// What is wrong with it.
    pub hearth_trouble: Option<TroubleId>,
    /// Who manages it.
    pub hearth_manager: ManagerId,
    /// The number of its vCPUs.
    pub hearth_vcpus: u16,
    /// The size of its memory.
    pub hearth_memory_mib: u32,
    /// Whether it can resume on a standby now.
    pub hearth_protected: bool,
}

/// The inventory of a cluster with this status.
pub fn of(status: &ClusterStatus) -> Inventory {
    let mut inventory = Inventory::default();
    // Patterns such as `hearth:!no_address` draw a warning if they name a group that does not exist.
    for name in [ALL_GUESTS, NO_ADDRESS] {
        inventory.groups.entry(name.into()).or_default();
    }
    for guest in &status.guests {
        let host = HostVariables::of(status, guest);
        for name in host.group_names() {
            let group = inventory.groups.entry(name).or_default();
            group.hosts.insert(guest.name.clone());
        }
        inventory.meta.hostvars.insert(guest.name.clone(), host);
    }
    inventory
}

impl HostVariables {
    fn of(status: &ClusterStatus, guest: &GuestStatus) -> Self {
        let addresses = usable_addresses(status, guest);
        let services = status.services.iter();
        let services = services.filter(|it| it.backends.iter().any(|it| it.guest == guest.name));
        Self {
            ansible_host: addresses.first().map(|it| it.1),
            hearth_address_source: addresses.first().map(|it| it.0),
            hearth_addresses: addresses.iter().map(|it| it.1).collect(),
            hearth_cluster: status.cluster.clone(),
            hearth_board: guest.board.clone(),
            hearth_group: guest.group.clone(),
            hearth_services: services.map(|it| it.name.clone()).collect(),
            hearth_state: guest.state(),
            hearth_wanted: guest.wanted,
            hearth_trouble: guest.trouble_id,
            hearth_manager: guest.manager,
            hearth_vcpus: guest.vcpus,
            hearth_memory_mib: guest.memory_mib,
            hearth_protected: guest.protection.ready,
        }
    }

    /// The Ansible groups that the guest belongs to.
    fn group_names(&self) -> Vec<String> {
        let mut names = vec![
            ALL_GUESTS.into(),
            group_name("state", self.hearth_state.as_str()),
        ];
        names.extend(self.ansible_host.is_none().then(|| NO_ADDRESS.into()));
        names.extend(self.hearth_board.iter().map(|it| group_name("board", it)));
        names.extend(self.hearth_group.iter().map(|it| group_name("group", it)));
        names.extend(
            self.hearth_services
                .iter()
                .map(|it| group_name("service", it)),
        );
        names
    }
}

/// Ansible allows only letters, digits and underscores in the name of a group.
fn group_name(kind: &str, name: &str) -> String {
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
    format!("{kind}_{name}")
}

/// The addresses at which a guest may be reached, the most trustworthy first.
fn usable_addresses(
    status: &ClusterStatus,
    guest: &GuestStatus,
) -> Vec<(HostAddressSource, IpAddr)> {
    let known = guest.addresses.iter().map(|it| match it.source {
        AddressSource::Configured => (HostAddressSource::Configured, it.address),
        AddressSource::Learned => (HostAddressSource::Learned, it.address),
    });
    // An interface that is no NIC, such as a bridge for containers, cannot be reached from outside.
    let claimed = guest.agent_addresses.iter().filter(|it| it.nic.is_some());
    let claimed = claimed.map(|it| (HostAddressSource::Agent, it.address.to_canonical()));
    let mut all: Vec<_> = known.chain(claimed).collect();
    all.sort_by_key(|(source, address)| (*source as u8, address.is_ipv6()));
    let mut seen = BTreeSet::new();
    all.retain(|&(source, address)| {
        is_plausible(&address)
            && !belongs_to_another(status, guest, source, address)
            && seen.insert(address)
    });
    all
}

/// Whether a service, or another guest with better evidence, has the address. A guest that uses or claims such an
/// address must not get its plays run there.
fn belongs_to_another(
    status: &ClusterStatus,
    guest: &GuestStatus,
    source: HostAddressSource,
    address: IpAddr,
) -> bool {
    if source == HostAddressSource::Configured {
        return false;
    }
    let others = status.guests.iter().filter(|it| it.name != guest.name);
    let mut theirs = others
        .flat_map(|it| &it.addresses)
        .filter(|it| it.address == address);
    theirs.any(|it| it.source == AddressSource::Configured || source == HostAddressSource::Agent)
        || status.services.iter().any(|it| it.address == address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::guest_agent::ClaimedAddress;
    use crate::operations::guests::addresses::GuestAddress;
    use crate::testing::Scene;

    fn known(source: AddressSource, address: &str) -> GuestAddress {
        GuestAddress {
            nic: 0,
            address: address.parse().unwrap(),
            prefix: None,
            source,
        }
    }

    fn claimed(address: &str) -> ClaimedAddress {
        ClaimedAddress {
            interface: "{{ 6 * 7 }}".into(),
            nic: Some(0),
            address: address.parse().unwrap(),
        }
    }

    /// A cluster with the guests `web` and `other`.
    fn cluster() -> ClusterStatus {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        let guest = status.guests.remove(0);
        let named = |name: &str| GuestStatus {
            name: name.into(),
            ..guest.clone()
        };
        status.guests = vec![named("web"), named("other")];
        status
    }

    fn addresses_of_web(status: &ClusterStatus) -> Vec<String> {
        let addresses = &of(status).meta.hostvars["web"].hearth_addresses;
        addresses.iter().map(IpAddr::to_string).collect()
    }

    #[test]
    fn addresses_are_ordered_by_trust() {
        let mut status = cluster();
        status.guests[0].agent_addresses = ["10.7.0.3", "10.7.0.2"].map(claimed).into();
        status.guests[0].addresses = vec![
            known(AddressSource::Learned, "fd00::2"),
            known(AddressSource::Learned, "10.7.0.2"),
            known(AddressSource::Configured, "10.7.0.9"),
        ];
        assert_eq!(
            addresses_of_web(&status),
            ["10.7.0.9", "10.7.0.2", "fd00::2", "10.7.0.3"]
        );
    }

    #[test]
    fn local_and_foreign_addresses_are_left_out() {
        let mut status = cluster();
        status.guests[1].addresses = vec![
            known(AddressSource::Configured, "10.7.0.8"),
            known(AddressSource::Learned, "10.7.0.7"),
        ];
        let web = &mut status.guests[0];
        web.addresses = ["fe80::1", "10.7.0.8"]
            .map(|it| known(AddressSource::Learned, it))
            .into();
        web.agent_addresses = [
            "169.254.7.7",
            "::ffff:127.0.0.1",
            "::ffff:10.7.0.8",
            "10.7.0.7",
        ]
        .map(claimed)
        .into();
        web.agent_addresses.push(ClaimedAddress {
            nic: None,
            ..claimed("172.17.0.1")
        });
        assert_eq!(addresses_of_web(&status), [""; 0]);
        assert!(of(&status).groups[NO_ADDRESS].hosts.contains("web"));
    }

    #[test]
    fn no_text_of_a_guest_gets_in() {
        let mut status = cluster();
        status.guests[0].agent_addresses = vec![claimed("10.7.0.3")];
        status.guests[0].trouble = Some("{{ 6 * 7 }}".into());
        let json = serde_json::to_string(&of(&status)).unwrap();
        assert!(!json.contains("6 * 7"), "{json}");
        let read: Inventory = serde_json::from_str(&json).unwrap();
        let web = &read.meta.hostvars["web"];
        assert_eq!(web.ansible_host, "10.7.0.3".parse().ok());
        assert_eq!(web.hearth_address_source, Some(HostAddressSource::Agent));
    }
}
