//! What a description wants otherwise than the cluster is: worked out from two cluster states, the one that runs and
//! the one with which a cluster of that description would begin.

use cluster_proto::ids::{BoardId, GroupId, GuestId, ServiceId};
use cluster_proto::state::types::{
    DeviceSpec, Digest, Guest, Manager, Protection, ReplicaRules, Wanted,
};
use hearth_pack::{FullClusterState, protect};

use super::groups::GroupChanges;
use super::machine::Machine;
use super::managers::adoption;
use super::services::{self, KeptGuests};
use super::steps::SUCCESSOR_SUFFIX;
use crate::cluster::protect::volume_conflict;

/// One thing to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A board or witness is new, or has another name.
    Admit { board: BoardId, witness: bool },
    /// A board or witness is not described any more.
    Dismiss { board: BoardId },
    /// An image that the cluster state needs is on no board.
    Upload {
        /// The position in the configuration of a guest or template that has it.
        machine: usize,
        digest: Digest,
    },
    /// A guest is new.
    Create,
    /// What can be otherwise while the guest runs.
    Revise { guest: GuestId },
    /// Another protection, while the guest runs.
    Protect { guest: GuestId, wanted: Protection },
    /// Other rules for its replicated volumes, while it runs.
    SetRules { guest: GuestId, rules: ReplicaRules },
    /// What the guest has to start anew for.
    Replace {
        guest: GuestId,
        /// The guest that is described as it should be, and waits already.
        by: Option<GuestId>,
    },
    /// A change that waited for the guest's next start is not wanted any more.
    DropPending { guest: GuestId, by: GuestId },
    /// A guest is not described any more.
    Delete { guest: GuestId },
    /// A group is configured differently, or is new.
    SetGroup {
        group: Option<GroupId>,
        new_template: bool,
    },
    /// A group's outdated members are replaced.
    Roll { group: GroupId },
    /// A group is no longer configured.
    DeleteGroup { group: GroupId },
    /// A service is configured differently, or is new.
    SetService,
    /// A service is no longer configured.
    DeleteService { service: ServiceId },
    /// What follows the boards' packages.
    Pack,
}

impl Step {
    /// What kind of thing it changes. Things of different kinds may have the same name.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Admit { .. } | Self::Dismiss { .. } => "board",
            Self::Create
            | Self::Revise { .. }
            | Self::Protect { .. }
            | Self::SetRules { .. }
            | Self::Replace { .. }
            | Self::DropPending { .. }
            | Self::Delete { .. } => "guest",
            Self::SetGroup { .. } | Self::Roll { .. } | Self::DeleteGroup { .. } => "group",
            Self::SetService | Self::DeleteService { .. } => "service",
            Self::Upload { .. } => "image",
            Self::Pack => "cluster",
        }
    }

    /// Whether boards are to be packed anew for it.
    pub fn concerns_packages(&self) -> bool {
        matches!(self, Self::Admit { .. } | Self::Dismiss { .. } | Self::Pack)
    }
}

/// A step, of what it is, and what it means in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub step: Step,
    /// The name of what it changes in the description, or in the cluster where that names it no more.
    pub name: String,
    pub text: String,
}

/// What the description wants.
pub struct Goal<'a> {
    /// The cluster state with which it begins.
    pub cluster_state: &'a FullClusterState,
    /// Of each of its guests what it was called before, and what it has beyond its description in the cluster state.
    pub guests: Vec<(Option<String>, DeviceSpec)>,
}

/// All changes, in the order in which they are made. `geared` says what a guest of the cluster has beyond its
/// description, where the cluster state does not.
pub fn changes(
    now: &FullClusterState,
    goal: &Goal<'_>,
    device_specs: &dyn Fn(GuestId) -> Option<DeviceSpec>,
) -> Vec<Change> {
    let left = now
        .boards()
        .filter(|it| goal.cluster_state.board(it.0).is_none());
    let left = left.map(|(board, it)| Change {
        step: Step::Dismiss { board },
        name: it.name.to_string(),
        text: match it.witness {
            true => format!("witness {} is removed", it.name),
            false => format!("board {} is removed, once its guests have left it", it.name),
        },
    });
    // Another board takes its name, which has to be free for that.
    let is_replaced = |gone: &Change| {
        goal.cluster_state
            .boards()
            .any(|it| it.1.name == gone.name.as_str())
    };
    let (mut all, left): (Vec<_>, Vec<_>) = left.partition(is_replaced);
    all.extend(new_boards(now, goal.cluster_state));
    let mut kept = KeptGuests::new();
    for ((id, _, wanted), (former, device_spec)) in goal.cluster_state.guests().zip(&goal.guests) {
        let names = [Some(wanted.spec.name.as_str()), former.as_deref()];
        let known = names
            .into_iter()
            .flatten()
            .find_map(|name| find_guest(now, name));
        let Some((guest, has)) = known else {
            all.push(Change {
                step: Step::Create,
                name: wanted.spec.name.to_string(),
                text: format!("guest {} is new", wanted.spec.name),
            });
            continue;
        };
        kept.insert(guest, wanted.spec.name.to_string());
        let device_spec_now = now
            .device_spec(guest)
            .cloned()
            .or_else(|| device_specs(guest));
        let device_spec_now = device_spec_now.unwrap_or_else(|| device_spec.clone());
        let present = Machine {
            state: now,
            id: guest,
            spec: &has.spec,
            device_spec: &device_spec_now,
        };
        let configured = Machine {
            state: goal.cluster_state,
            id,
            spec: &wanted.spec,
            device_spec,
        };
        all.extend(live_change(&present, &configured));
        let kind = goal.cluster_state.protection_state(id).wanted;
        let mut protection = protection_change(now, (guest, &wanted.spec.name), kind);
        // It follows the guest's new volumes if its present ones do not allow it.
        let allows = |id| volume_conflict(now, id, kind).is_none();
        all.extend(
            protection.take_if(|_| allows(guest) && now.successor(guest).is_none_or(allows)),
        );
        let rules = goal.cluster_state.replicas(id).map(|it| it.rules);
        all.extend(rules.and_then(|rules| rules_change(now, (guest, &wanted.spec.name), rules)));
        all.extend(restart_change(&present, &configured));
        all.extend(protection);
    }
    let groups = GroupChanges::between(now, goal.cluster_state);
    let new = all.iter().find(|it| it.step == Step::Create);
    let gone = removed_guests(now, &kept, new.map(|it| it.name.as_str()));
    // What an interrupted command left behind has a name that this one may need.
    let (leftovers, gone): (Vec<_>, Vec<_>) = gone
        .into_iter()
        .partition(|it| it.name.ends_with(SUCCESSOR_SUFFIX));
    all.splice(..0, leftovers);
    all.extend(groups.set);
    all.extend(services::removed(now, goal.cluster_state));
    // New members are judged by the new health checks, and back ends leave their services before they are removed.
    all.extend(services::changed(now, goal.cluster_state, &kept));
    all.extend(groups.rolls);
    all.extend(groups.removed);
    all.extend(gone);
    all.extend(left);
    let lease_ms = (now.terms.lease_ms, goal.cluster_state.terms.lease_ms);
    all.extend(difference("patience", lease_ms).map(|timeout| Change {
        step: Step::Pack,
        name: "cluster".into(),
        text: format!("{timeout} ms, once all boards are packed anew"),
    }));
    all
}

/// The file's guests that it no longer has. `new` is the name of one that it adds.
fn removed_guests(now: &FullClusterState, kept: &KeptGuests, new: Option<&str>) -> Vec<Change> {
    let is_gone =
        |id| is_standalone(now, id) && now.manager(id) == Manager::File && !kept.contains_key(&id);
    let change = |guest, name: &str| {
        let mut text = format!("guest {name} is stopped and removed");
        // Whoever gives a guest another name and forgets `was` loses it.
        text.extend(
            new.map(|new| format!(" (if it is called {new} now, write `was = \"{name}\"` there)")),
        );
        let others = now
            .services()
            .filter(|it| it.1.spec.manager != Manager::File);
        let served = others.filter(|it| now.backends(it.0).has(guest));
        text.extend(served.map(|it| format!("; service {} loses this back end", it.1.spec.name)));
        Change {
            step: Step::Delete { guest },
            name: name.into(),
            text,
        }
    };
    let gone = now.guests().filter(|it| is_gone(it.0));
    gone.map(|it| change(it.0, &it.2.spec.name)).collect()
}

fn new_boards(now: &FullClusterState, goal: &FullClusterState) -> Vec<Change> {
    let mut all = Vec::new();
    for (board, wanted) in goal.boards() {
        let (name, role) = (
            &wanted.name,
            if wanted.witness { "witness" } else { "board" },
        );
        let text = match now.board(board) {
            None => format!("{role} {name} is new"),
            Some(known) if known.name != *name => format!("{role} {} is called {name}", known.name),
            Some(_) => continue,
        };
        all.push(Change {
            step: Step::Admit {
                board,
                witness: wanted.witness,
            },
            name: name.to_string(),
            text,
        });
    }
    all
}

/// Whether a guest could be a `[[guest]]`: it belongs to no group, and does not wait to take another's place.
pub fn is_standalone(state: &FullClusterState, id: GuestId) -> bool {
    !state.is_successor(id) && !state.is_template(id) && state.group_of(id).is_none()
}

/// The [standalone](is_standalone) guest of that name.
pub fn find_guest<'a>(state: &'a FullClusterState, name: &str) -> Option<(GuestId, &'a Guest)> {
    let mut guests = state.guests().filter(|it| is_standalone(state, it.0));
    let found = guests.find(|it| it.2.spec.name == name)?;
    Some((found.0, found.2))
}

/// `what: before -> after`, where they differ.
pub fn difference<T: PartialEq + std::fmt::Display>(
    what: &str,
    (now, wanted): (T, T),
) -> Option<String> {
    (now != wanted).then(|| format!("{what} {now} -> {wanted}"))
}

fn protection_change(
    now: &FullClusterState,
    (guest, name): (GuestId, &str),
    wanted: Protection,
) -> Option<Change> {
    let has = now.protection_state(guest).wanted;
    let differences = difference("protect", (protect::name(has), protect::name(wanted)))?;
    Some(Change {
        step: Step::Protect { guest, wanted },
        name: name.into(),
        text: format!("guest {name}: {differences}"),
    })
}

fn rules_change(
    now: &FullClusterState,
    (guest, name): (GuestId, &str),
    rules: ReplicaRules,
) -> Option<Change> {
    let has = now.replicas(guest)?.rules;
    let differences = [
        difference("copies", (has.copies, rules.copies)),
        difference("min_copies", (has.min_copies, rules.min_copies)),
        difference("patience", (has.patience_s, rules.patience_s)),
        difference(
            "replace_after",
            (has.replace_after_s, rules.replace_after_s),
        ),
    ];
    let differences: Vec<_> = differences.into_iter().flatten().collect();
    (!differences.is_empty()).then(|| Change {
        step: Step::SetRules { guest, rules },
        name: name.into(),
        text: format!("guest {name}: its volumes' {}", differences.join("; ")),
    })
}

fn live_change(present: &Machine<'_>, configured: &Machine<'_>) -> Option<Change> {
    let (old, new, guest) = (present.spec, configured.spec, present.id);
    let state = |wanted: Wanted| match wanted {
        Wanted::Running => "running",
        Wanted::Stopped => "stopped",
    };
    let name = (old.name != new.name).then(|| format!("is called {}", new.name));
    let mut differences = Vec::from_iter(adoption(present.state.manager(guest)));
    differences.extend(name);
    differences.extend(present.placement_differences(configured));
    // Whoever stopped or started it by hand did so after that was described.
    if new.wanted != old.wanted && new.wanted != present.state.guest(guest)?.wanted {
        differences.push(format!("is to be {}", state(new.wanted)));
    }
    (!differences.is_empty()).then(|| Change {
        step: Step::Revise { guest },
        name: new.name.to_string(),
        text: format!("guest {}: {}", old.name, differences.join("; ")),
    })
}

fn restart_change(present: &Machine<'_>, wanted: &Machine<'_>) -> Option<Change> {
    let (now, guest) = (present.state, present.id);
    let home = |board| now.current_home(guest, board);
    let differences = present.device_differences(wanted, &home);
    let name = wanted.spec.name.to_string();
    let pending = now.successor(guest);
    if differences.is_empty() {
        return pending.map(|by| Change {
            step: Step::DropPending { guest, by },
            text: format!("guest {name}: stays as it is, also when it starts next"),
            name,
        });
    }
    let same = |by: &GuestId| {
        let successor = now
            .device_spec(*by)
            .and_then(|device_spec| Machine::of(now, *by, device_spec));
        successor.is_some_and(|successor| successor.device_differences(wanted, &home).is_empty())
    };
    Some(Change {
        step: Step::Replace {
            guest,
            by: pending.filter(same),
        },
        text: format!("guest {name}: {}", differences.join("; ")),
        name,
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardSet;
    use cluster_proto::state::types::{Board, GuestSpec};

    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// What there is to do so that `now` is as `goal`, in words.
    fn planned(now: &Scene, goal: &Scene, former: Option<&str>) -> Vec<String> {
        let guests = goal.0.state.guests();
        let guests = guests
            .map(|_| (former.map(String::from), DeviceSpec::PLAIN))
            .collect();
        let state = &goal.0.state;
        let all = changes(
            &now.0.state,
            &Goal {
                cluster_state: state,
                guests,
            },
            &|_| Some(DeviceSpec::PLAIN),
        );
        all.into_iter().map(|change| change.text).collect()
    }

    fn spec(scene: &mut Scene) -> &mut GuestSpec {
        let guest = scene.0.state.guests[WEB.at()].guest.as_mut();
        &mut guest.expect("it is there").spec
    }

    #[test]
    fn a_cluster_that_is_as_described_needs_nothing() {
        assert_eq!(planned(&Scene::new(), &Scene::new(), None), [""; 0]);
    }

    #[test]
    fn boards_and_guests_come_and_go() {
        let (mut now, mut goal) = (Scene::new(), Scene::new());
        now.create("old", 100);
        goal.0.state.boards[GAMMA.at()] = None;
        goal.0.state.boards[5] = Some(Board {
            name: "delta".try_into().unwrap(),
            ..goal.board(ALPHA).clone()
        });
        goal.board(BETA).name = "bert".try_into().unwrap();
        goal.create("db", 100);
        assert_eq!(
            planned(&now, &goal, None),
            [
                "board beta is called bert",
                "board delta is new",
                "guest db is new",
                "guest old is stopped and removed (if it is called db now, write `was = \"old\"` there)",
                "board gamma is removed, once its guests have left it"
            ]
        );
    }

    #[test]
    fn what_waits_for_a_start_is_told_from_what_does_not() {
        let (now, mut goal) = (Scene::new(), Scene::new());
        let wanted = spec(&mut goal);
        (wanted.priority, wanted.allowed) = (9, BoardSet(0b11));
        (wanted.memory_mib, wanted.vcpus) = (500, 2);
        wanted.command_line = "quiet".try_into().unwrap();
        goal.0.state.outfits[WEB.at()].stay = true;
        assert_eq!(
            planned(&now, &goal, None),
            [
                "guest web: priority 1 -> 9; may run on: everywhere -> alpha, beta; stay false -> true",
                "guest web: memory 400 MiB -> 500 MiB; vCPUs 1 -> 2; another command line"
            ]
        );
    }

    #[test]
    fn a_guest_that_says_what_it_was_is_the_same() {
        let (now, mut goal) = (Scene::new(), Scene::new());
        spec(&mut goal).name = "shop".try_into().unwrap();
        assert_eq!(
            planned(&now, &goal, Some("web")),
            ["guest web: is called shop"]
        );
        let apart = planned(&now, &goal, None);
        let removed = "guest web is stopped and removed (if it is called shop now, write `was = \"web\"` there)";
        assert_eq!(apart, ["guest shop is new", removed]);
    }
}
