//! Checks changes of groups, and turns them into operations for the cluster's log.

use cluster_proto::ids::{GroupId, GuestId, GuestSet};
use cluster_proto::limits::{GROUP_NAME_BYTES, GROUPS};
use cluster_proto::manifest::Ipv4Net;
use cluster_proto::state::types::{
    Backends, Group, GroupSpec, GuestSettings, Manager, NicAddress, Operation, Wanted,
};
use hearth_pack::parse::{self, GroupSize, Ipv4Range};
use hearth_pack::{AddressMap, Claim, DEFAULT_BUSY_PERCENT, Outline};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::status::services_of;
use crate::cluster::connection::{parse_name, template_name};
use crate::cluster::submit::rehearse;
use crate::cluster::words;
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::operations::guests::addresses::kernel_address;
use crate::plan::batch::Batch;
use crate::{ClusterView, Code, Loss, LossKind, Result, Text, Wait, WithCode as _};

/// The bounds of a group's size.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SizeRange {
    /// The least number of members.
    pub min: u8,
    /// The greatest number of members.
    pub max: u8,
}

/// A change of a group, or a new group. What is left out stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupRequest {
    /// Its name.
    pub name: String,
    /// Its least and greatest size.
    pub size: Option<SizeRange>,
    /// The load above which it grows, in percent of its members' vCPUs.
    pub busy_percent: Option<u8>,
    /// The addresses of its members' first NICs.
    pub addresses: Option<String>,
    /// The guest that members are copies of. For a new group, the default is the guest with the group's name.
    pub from: Option<String>,
    /// Whether to replace all members, one at a time.
    #[serde(default)]
    pub restart: bool,
    /// Whether to wait until all members are ready.
    #[serde(default)]
    pub wait: Wait,
}

/// Plans to create or change a group. The plan is empty if the group is already as requested.
///
/// # Errors
/// What is wrong with the request, and what to do about it.
pub(crate) fn plan_change(
    outline: &Outline,
    view: &ClusterView,
    learned: &LearnedAddressTable,
    request: &GroupRequest,
) -> Result<Batch> {
    let planner = Planner {
        outline,
        view,
        learned,
        request,
    };
    match view.group_named(&request.name) {
        Ok((id, group)) => planner.update(id, group),
        Err(unknown) if request.size.is_none() && request.from.is_none() => Err(unknown),
        Err(_) => planner.create(),
    }
}

/// Plans to delete a group with its members.
///
/// # Errors
/// There is no such group, or a service uses it.
pub(crate) fn plan_delete(view: &ClusterView, name: &str) -> Result<Batch> {
    let (group, state) = view.group_named(name)?;
    if let Some(service) = services_of(view, group).first() {
        return Err(Code::Conflict.error(text!(
            "service {service} uses group {name}: run `hearth service delete {service}` first"
        )));
    }
    let summary = text!(
        "group {name} is being deleted{}",
        words::undone_by_apply(state.spec.manager)
    );
    let members = view
        .in_name_order(state.members)
        .into_iter()
        .map(|it| view.guest_name(it));
    Ok(Batch {
        destroys: members
            .map(|it| format!("guest {it} is stopped and deleted"))
            .map(|text| Loss::new(LossKind::Group, name, text))
            .collect(),
        ..Batch::checked(view, summary, vec![Operation::DeleteGroup { group }])?
    })
}

struct Planner<'a> {
    outline: &'a Outline,
    view: &'a ClusterView,
    learned: &'a LearnedAddressTable,
    request: &'a GroupRequest,
}

impl Planner<'_> {
    fn create(&self) -> Result<Batch> {
        let (view, name) = (self.view, &self.request.name);
        let guest = match &self.request.from {
            Some(from) => view.guest_named(from)?,
            None => view.guest_named(name).map_err(|_| {
                Code::NotFound.error(format!(
                    "there is no group {name}: to create it, name the guest to copy with --from"
                ))
            })?,
        };
        let size = self.request.size;
        let size = size.ok_or_else(|| {
            Code::InvalidRequest.error("a new group needs a size, such as --size 3 or --size 2..5")
        })?;
        let spec = self.changed(GroupSpec {
            name: parse_name(name).map_err(|it| Code::InvalidRequest.error(it.to_string()))?,
            min: size.min,
            max: size.max,
            busy_percent: DEFAULT_BUSY_PERCENT,
            addresses: None,
            manager: Manager::Command,
        })?;
        self.check_new()
            .and_then(|()| self.check_copyable(guest))
            .and_then(|()| self.check_addresses(&spec, guest, GuestSet::EMPTY))
            .code(Code::Conflict)?;
        let original = view.guest_name(guest);
        let mut summary = format!(
            "created group {name}: {}\nits members are copies of guest {original}, which itself stays as it is",
            settings(&spec)
        );
        if spec.addresses.is_none() && view.state.nic_address(guest, 0).is_some() {
            summary += "\nthey do not inherit its address: they need --addresses, or your network's DHCP server";
        }
        if let Some(fixed) = kernel_address(&view.state.definition(guest).command_line) {
            let address = std::net::Ipv4Addr::from(fixed.address);
            summary += &format!(
                "\nthey all inherit `ip={address}` from its command line, and so share one address: \
                 copy a guest without it"
            );
        }
        Batch::checked(
            view,
            summary,
            vec![Operation::CreateGroup {
                spec,
                original: guest,
            }],
        )
    }

    fn update(&self, id: GroupId, group: &Group) -> Result<Batch> {
        let (view, name) = (self.view, &self.request.name);
        if group.deleting {
            return Err(Code::Busy.error(format!(
                "group {name} is being deleted: try again when it is gone"
            )));
        }
        let from = self
            .request
            .from
            .as_ref()
            .map(|it| view.guest_named(it))
            .transpose()?;
        let from = from.filter(|guest| !are_alike(view, *guest, group.template));
        let spec = self.changed(group.spec.clone())?;
        let mut after = view.state.clone();
        let (mut lines, mut operations) = (Vec::new(), Vec::new());
        if from.is_some() || spec != group.spec {
            let model = from.unwrap_or(group.template);
            self.check_copyable(model)
                .and_then(|()| self.check_addresses(&spec, model, group.members))
                .and_then(|()| from.map_or(Ok(()), |guest| self.check_serves(id, guest)))
                .code(Code::Conflict)?;
            lines.push(text!(
                "changed group {name}: {}{}",
                settings(&spec),
                words::undone_by_apply(spec.manager)
            ));
            let update = Operation::UpdateGroup {
                group: id,
                spec,
                original: from,
            };
            rehearse(&mut after, update.clone())?;
            operations.push(update);
        }
        if self.request.restart {
            lines.push(text!(
                "the members of {name} are being replaced, one at a time"
            ));
            // Repeating an interrupted command follows its roll, instead of replacing the new members once more.
            let all = !group.is_rolling();
            operations.push(Operation::RollGroup { group: id, all });
        } else if after
            .group(id)
            .is_some_and(|it| !(it.outdated & (it.active() - it.replacing)).is_empty())
        {
            lines.push(text!(
                "members keep their earlier configuration until `hearth group {name} --restart`"
            ));
        } else if operations.is_empty() {
            lines.push(text!("group {name} already has these settings"));
        }
        Batch::checked(view, Text::join(&lines, "\n"), operations)
    }

    /// `spec` with the requested settings.
    fn changed(&self, mut spec: GroupSpec) -> Result<GroupSpec> {
        if let Some(SizeRange { min, max }) = self.request.size {
            (spec.min, spec.max) = (min, max);
        }
        spec.busy_percent = self.request.busy_percent.unwrap_or(spec.busy_percent);
        let present = spec.addresses.as_ref().map(Ipv4Range::from);
        let requested = self
            .request
            .addresses
            .as_deref()
            .map(parse::range)
            .transpose();
        if let Some(range) = requested.code(Code::InvalidRequest)?.or(present) {
            let mut first = self.outline.nic_address(range.first, range.prefix);
            // Within their subnet, members keep their gateway and name servers, which may not be the cluster's.
            if let Some(former) = spec
                .addresses
                .take()
                .filter(|it| subnet(&it.first) == subnet(&first))
            {
                (first.gateway, first.dns) = (former.first.gateway, former.first.dns);
            }
            let size = GroupSize {
                min: spec.min,
                max: spec.max,
            };
            spec.addresses = Some(range.for_group(first, size).code(Code::InvalidRequest)?);
        }
        Ok(spec)
    }

    fn check_new(&self) -> Result<(), String> {
        let (state, name) = (&self.view.state, self.request.name.as_str());
        if state.groups().count() == GROUPS {
            return Err(format!(
                "a cluster has at most {GROUPS} groups: delete one first"
            ));
        }
        if name.len() > GROUP_NAME_BYTES {
            return Err(format!(
                "a group's name has at most {GROUP_NAME_BYTES} characters"
            ));
        }
        let template = template_name(name);
        if self.view.guest_named(&template).is_ok() {
            return Err(format!(
                "the group needs the name {template} for itself, and a guest has it: choose another name"
            ));
        }
        Ok(())
    }

    fn check_copyable(&self, guest: GuestId) -> Result<(), String> {
        match self.view.state.uncopyable_volume(guest) {
            Some(_) if self.view.state.is_container(guest) => {
                Err("a container guest cannot be copied: give a [[group]] a `container`".into())
            }
            Some(volume) => Err(format!(
                "guest {} has the volume {}, which is not made from a `template`: copy a guest whose disks are \
                 images or have one",
                self.view.guest_name(guest),
                volume.name
            )),
            None => Ok(()),
        }
    }

    /// Checks that copies of `model` have a NIC for each service of the group.
    fn check_serves(&self, group: GroupId, model: GuestId) -> Result<(), String> {
        let state = &self.view.state;
        let mut using = state
            .services()
            .filter(|it| it.1.spec.backends == Backends::Group { group });
        match using.find(|it| state.backend_nic(it.0, model).is_none()) {
            Some((_, service)) => Err(format!(
                "guest {} has no {}, so its copies could not serve {}",
                self.view.guest_name(model),
                words::nic_in(service.spec.vlan),
                service.spec.name
            )),
            None => Ok(()),
        }
    }

    /// Checks that only `members` use the range in the VLAN of `model`'s first NIC.
    fn check_addresses(
        &self,
        spec: &GroupSpec,
        model: GuestId,
        members: GuestSet,
    ) -> Result<(), String> {
        let Some(addresses) = &spec.addresses else {
            return Ok(());
        };
        let (view, range) = (self.view, Ipv4Range::from(addresses));
        let nic = view.state.nics(model).next();
        let vlan = nic
            .ok_or("the members have no NIC, so they cannot have addresses")?
            .vlan;
        AddressMap::of(&self.outline.boards, &view.state)
            .check(&Claim::group(&spec.name, range, vlan))?;
        self.learned
            .check_unused(view, range.first..=range.last, vlan, members)
    }
}

fn subnet(nic: &NicAddress) -> Ipv4Net {
    Ipv4Net::new(nic.address.into(), nic.prefix).network()
}

/// A group's size and addresses in words.
pub fn settings(spec: &GroupSpec) -> String {
    let GroupSpec {
        min,
        max,
        busy_percent,
        ..
    } = spec;
    let size = match min == max {
        true => format!("size {min}"),
        false => format!("size {min}..{max}, growing above {busy_percent} % busy"),
    };
    match &spec.addresses {
        Some(range) => format!("{size}, addresses {}", Ipv4Range::from(range)),
        None => size,
    }
}

/// Whether copies of one guest would be like those of the other.
fn are_alike(view: &ClusterView, one: GuestId, other: GuestId) -> bool {
    let state = &view.state;
    let inherited = |id| {
        let (guest, it) = (state.guest(id)?, state.definition(id));
        let settings = GuestSettings {
            wanted: Wanted::Stopped,
            ..guest.settings
        };
        let boot = (
            it.memory_mib,
            it.vcpus,
            it.kernel,
            it.initrd,
            &it.command_line,
        );
        let nics = Vec::from_iter(it.nics.iter().map(|nic| &nic.rules));
        let disks = Vec::from_iter(it.volumes.iter().map(|it| {
            (
                if it.is_stored() { 0 } else { it.size_mib },
                it.image,
                it.read_only,
                it.overlay_mib,
                &it.serial,
                &it.options,
            )
        }));
        let devices = (it.virtio_console, it.entropy, nics, disks);
        let scheduling = (guest.share, guest.limits, guest.protection.wanted);
        Some((settings, boot, devices, state.member_rules(id), scheduling))
    };
    inherited(one) == inherited(other)
}
