//! A `[[group]]` of `cluster.toml`: a guest's keys, and how many copies of it run.

use std::collections::HashMap;
use std::ops::Range;

use cluster_proto::limits::GROUP_NAME_BYTES;
use cluster_proto::manifest::{MAX_GUESTS, Name, Nic};
use cluster_proto::state::types::{AddressRange, GroupSpec, Manager};
use hearth_common::source::Problem;
use toml::de::DeTable;

use crate::config::address_map::Claim;
use crate::config::guest::role::Role;
use crate::config::guest::{PlannedGuest, ReadGuest, Shared, read_machine};
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::parse::{self, GroupSize, Ipv4Range};
use crate::config::syntax::reported::Checked;
use crate::config::syntax::values::read_name;

/// The load at which a group grows unless it says otherwise, in percent of its members' vCPUs.
pub const DEFAULT_BUSY_PERCENT: u8 = 70;

const HEADING: &str = "[[group]]";
const EXAMPLE_SIZE: &str = "size = \"2..5\"";
const EXAMPLE_ADDRESSES: &str = "addresses = \"10.7.0.21-10.7.0.29/24\"";

/// A group, and the guest that its members are copies of.
#[derive(Debug)]
pub struct PlannedGroup {
    /// As the cluster state has it.
    pub spec: GroupSpec,
    /// Its template.
    pub template: PlannedGuest,
}

/// A group as far as it could be read.
pub struct ReadGroup {
    /// The group, if all of it is valid.
    pub spec: Checked<GroupSpec>,
    /// Its template, under the group's name.
    pub template: ReadGuest,
}

impl ReadGroup {
    pub fn planned(self) -> Checked<PlannedGroup> {
        Ok(PlannedGroup {
            spec: self.spec?,
            template: self.template.planned?,
        })
    }
}

/// Whether a member or the template of `group` could be called `name`.
pub fn is_member_name(group: &str, name: &str) -> bool {
    let number = name.strip_prefix(group).and_then(|it| it.strip_prefix('-'));
    number.is_some_and(|it| (0..=MAX_GUESTS).any(|n| n.to_string() == it))
}

/// Reads all groups. The guests have been read.
pub fn read_groups(
    tables: &[Located<&DeTable<'_>>],
    shared: &mut Shared<'_>,
    problems: &mut Vec<Problem>,
) -> Vec<ReadGroup> {
    let (mut names, mut groups) = (HashMap::new(), Vec::new());
    let (mut least, mut most) = (shared.names.len(), shared.names.len());
    for table in tables {
        let group = read_group(table, &mut names, shared, problems);
        if let Ok(spec) = &group.spec {
            least += 1 + usize::from(spec.min);
            most += 1 + usize::from(spec.max);
            if least > MAX_GUESTS {
                let message = format!("with group {} there are at least {least} guests", spec.name);
                let help = format!(
                    "a cluster has at most {MAX_GUESTS}, and a group takes one more than its size; lower its `size`"
                );
                problems.push(Problem::at(table.span.clone(), message, help));
            }
        }
        groups.push(group);
    }
    if least <= MAX_GUESTS && most > MAX_GUESTS {
        shared.images.note(&format!(
            "the groups cannot all grow to their largest sizes: that takes {most} guests, and a \
             cluster has {MAX_GUESTS}"
        ));
    }
    groups
}

fn read_group(
    table: &Located<&DeTable<'_>>,
    names: &mut HashMap<Name, Range<usize>>,
    shared: &mut Shared<'_>,
    problems: &mut Vec<Problem>,
) -> ReadGroup {
    let mut keys = Keys::of(table, HEADING, problems);
    let name = read_name(&mut keys, "name = \"web\"", names, "group");
    if let Ok(name) = &name {
        check_name(&mut keys, name, shared);
    }
    let size = keys
        .parsed("size", EXAMPLE_SIZE, parse::size)
        .map(|it| it.value);
    let size = keys.required("size", EXAMPLE_SIZE, size);
    let busy = keys.number("busy", 1..=100, "busy = 70");
    let range = keys.parsed("addresses", EXAMPLE_ADDRESSES, parse::range);
    keys.refuse("was", "remove it; a group with another name is a new group");
    keys.refuse(
        "board",
        "list the boards that its members may run on in `allowed`",
    );
    keys.refuse("uuid", "remove it; the cluster gives each member its own");
    keys.refuse("wanted", "remove it; `size` says how many members run");
    let role = Role::Template {
        scales: size.is_ok_and(|it| it.min < it.max),
        has_range: keys.has("addresses"),
        range: range.as_ref().map(|it| it.value),
    };
    let mut template = read_machine(keys, name.map(|it| it.value), role, shared);
    template.copies = size.map_or(1, |it| it.min.into());

    let mut keys = Keys::of(table, HEADING, problems);
    let mut spec = || {
        let (name, size) = (template.name.clone()?, size?);
        let name = name.as_str();
        let planned = template.planned.as_mut().map_err(|it| *it)?;
        let nic = planned.guest.nics.first_mut();
        let addresses = match &range {
            Some(Located { value, span }) => {
                let claimed = claim_range(name, *value, size, nic, shared);
                Some(claimed.map_err(|error| keys.error(span.clone(), &error))?)
            }
            None => None,
        };
        Ok(GroupSpec {
            name: name.try_into().unwrap_or_default(),
            min: size.min,
            max: size.max,
            busy_percent: busy.as_ref().map_or(DEFAULT_BUSY_PERCENT, |it| it.value),
            addresses,
            manager: Manager::File,
        })
    };
    ReadGroup {
        spec: spec(),
        template,
    }
}

/// Notes a name from which members' names cannot be made.
fn check_name(keys: &mut Keys<'_, '_, '_>, name: &Located<Name>, shared: &Shared<'_>) {
    let group = name.value.as_str();
    if group.len() > GROUP_NAME_BYTES {
        let help = format!("shorten it to {GROUP_NAME_BYTES} characters");
        keys.problem(
            name.span.clone(),
            "this name leaves no space for members' numbers",
            help,
        );
    }
    for (guest, span) in &shared.names {
        if is_member_name(group, guest.as_str()) {
            let message = format!("the name \"{guest}\" belongs to group {group}");
            let help = format!(
                "its members are {group}-1, {group}-2 and so on; rename the guest or the group"
            );
            keys.problem(span.clone(), message, help);
        }
    }
}

/// Reserves a group's range. The settings of its first address move there from the template's first NIC.
fn claim_range(
    name: &str,
    range: Ipv4Range,
    size: GroupSize,
    nic: Option<&mut Nic>,
    shared: &mut Shared<'_>,
) -> Result<AddressRange, String> {
    let (vlan, first) = nic
        .and_then(|nic| Some((nic.rules.vlan, nic.address.take()?)))
        .ok_or("the group has no NIC for these addresses: add a line [[group.nic]]")?;
    let addresses = range.for_group(first, size)?;
    shared
        .addresses
        .add(Claim::members(name, &addresses, vlan))?;
    Ok(addresses)
}
