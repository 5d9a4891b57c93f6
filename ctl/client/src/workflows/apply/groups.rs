//! How the configuration's groups differ from the cluster's.

use cluster_proto::ids::{GroupId, GuestId, GuestSet};
use cluster_proto::state::types::{Group, GroupSpec, Manager, Operation};
use hearth_pack::parse::{GroupSize, Ipv4Range};
use hearth_pack::{FullClusterState, options_text, protect};

use super::machine::{Machine, rule_differences};
use super::managers::adoption;
use super::policies::policy_change;
use super::step::{Change, Step};
use crate::operations::groups::endangered_by_size;
use crate::plan::difference;
use crate::{Code, Result};

/// What has to happen to groups.
#[derive(Default)]
pub struct GroupChanges {
    /// Groups that are new or configured differently.
    pub set: Vec<Change>,
    /// Groups that have outdated members, now or after `set`.
    pub rolls: Vec<Change>,
    /// Groups that the file manages and no longer lists.
    pub removed: Vec<Change>,
}

impl GroupChanges {
    pub fn between(now: &FullClusterState, goal: &FullClusterState) -> Self {
        let mut all = Self::default();
        goal.groups().for_each(|it| all.compare(now, goal, it.1));
        for (group, old) in now.groups() {
            let is_dropped = old.spec.manager == Manager::File && !old.deleting;
            // A group that is being deleted has to be gone before the configured one can take its name.
            let text = match named(goal, &old.spec.name) {
                None if is_dropped => {
                    " is removed; its members finish their connections and are deleted"
                }
                Some(_) if old.deleting => " finishes being deleted",
                _ => continue,
            };
            all.removed
                .push(change(Step::DeleteGroup { group }, old, text));
        }
        all
    }

    fn compare(&mut self, now: &FullClusterState, goal: &FullClusterState, new: &Group) {
        let present = now
            .groups()
            .find(|it| it.1.spec.name == new.spec.name && !it.1.deleting);
        let Some((group, old)) = present else {
            let step = Step::SetGroup {
                group: None,
                new_template: true,
            };
            let text = format!(
                " is new: size {}; addresses {}",
                size(&new.spec),
                addresses(&new.spec)
            );
            return self.set.push(change(step, new, &text));
        };
        // This comes before a new template, so that it reaches the present members.
        let policy = goal.guest_policy(new.template);
        self.set
            .extend(policy_change(now, old.template, &new.spec.name, policy));
        let template = template_differences(now, old.template, goal, new.template);
        let new_template = !template.is_empty();
        let keeps_address = |member| match (&new.spec.addresses, now.nic_address(member, 0)) {
            (Some(range), Some(own)) => range.iter().any(|it| it == *own),
            (range, own) => range.is_none() && own.is_none(),
        };
        let outdated = old
            .active()
            .filter(|it| new_template || old.outdated.has(it) || !keeps_address(it));
        let differences = [
            adoption(Manager::File, old.spec.manager),
            difference("size", size(&old.spec), size(&new.spec)),
            difference("busy", old.spec.busy_percent, new.spec.busy_percent),
            difference("addresses", addresses(&old.spec), addresses(&new.spec)),
        ];
        let differences: Vec<_> = differences.into_iter().flatten().chain(template).collect();
        if !differences.is_empty() {
            let step = Step::SetGroup {
                group: Some(group),
                new_template,
            };
            self.set
                .push(change(step, new, &format!(": {}", differences.join("; "))));
        }
        if !outdated.is_empty() || old.is_rolling() {
            let text = ": its outdated members are replaced, one at a time";
            self.rolls.push(change(Step::Roll { group }, new, text));
        }
    }
}

/// The members that `changes` may remove.
pub fn endangered(now: &FullClusterState, goal: &FullClusterState, changes: &[Change]) -> GuestSet {
    let sets = changes.iter().filter_map(|change| match change.step {
        Step::Roll { group } | Step::DeleteGroup { group } => Some(now.group(group)?.active()),
        Step::SetGroup { group, .. } => Some(endangered_by_size(
            now.group(group?)?,
            &named(goal, &change.name)?.spec,
        )),
        _ => None,
    });
    sets.fold(GuestSet::EMPTY, |all, it| all | it)
}

/// A change whose text is the group's name followed by `rest`.
fn change(step: Step, group: &Group, rest: &str) -> Change {
    let name = &group.spec.name;
    step.on(name, format!("group {name}{rest}"))
}

/// The group of that name.
pub fn named<'a>(state: &'a FullClusterState, name: &str) -> Option<&'a Group> {
    state.group(state.group_named(name)?)
}

fn size(&GroupSpec { min, max, .. }: &GroupSpec) -> GroupSize {
    GroupSize { min, max }
}

fn addresses(spec: &GroupSpec) -> String {
    match &spec.addresses {
        Some(range) => format!("{}{}", Ipv4Range::from(range), options_text(&range.first)),
        None => "none".into(),
    }
}

/// How two templates differ. Members copy everything when they are made, so every difference outdates them.
fn template_differences(
    now: &FullClusterState,
    old: GuestId,
    goal: &FullClusterState,
    new: GuestId,
) -> Vec<String> {
    let protection =
        |state: &FullClusterState, id| protect::name(state.protection_state(id).wanted);
    let protection = difference("protect", protection(now, old), protection(goal, new));
    let machines = Machine::of(now, old).zip(Machine::of(goal, new));
    let Some((old, new)) = machines else {
        return Vec::new();
    };
    let mut differences = old.device_differences(&new, &|board| board);
    differences.extend(old.placement_differences(&new));
    differences.extend(old.volume_option_differences(&new));
    if let Some((old, new)) = now.member_rules(old.id).zip(goal.member_rules(new.id)) {
        differences.extend(rule_differences(old, new));
    }
    differences.extend(protection);
    differences
}

/// The operation that changes a group, and leaves it its template.
pub fn update(spec: &GroupSpec, group: Option<GroupId>) -> Result<Operation> {
    let missing = || Code::InvalidRequest.error(format!("group {} has no template", spec.name));
    Ok(Operation::UpdateGroup {
        group: group.ok_or_else(missing)?,
        spec: spec.clone(),
        original: None,
    })
}
