//! Lists the differences between two cluster states: the running one, and the one with which a cluster of the new
//! configuration would begin.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Manager, Protection, ReplicaRules, Wanted};
use hearth_pack::{FullClusterState, protect};

use super::groups::GroupChanges;
use super::machine::{Machine, rule_differences};
use super::managers::{adoption, may_take};
use super::policies::{grace_change, policy_change};
use super::services::{self, KeptGuests};
use super::step::{Change, Step};
use crate::cluster::standalone::{find_guest, is_independent};
use crate::operations::power::order::start_order;
use crate::plan::difference;

/// What the configuration asks for.
pub struct Goal<'a> {
    /// The state with which its cluster would begin.
    pub state: &'a FullClusterState,
    /// The former name (`was`) of each guest, in the order of that state.
    pub former_names: Vec<Option<String>>,
    /// Whose definitions these are.
    pub manager: Manager,
}

/// All changes, in the order in which they are made.
pub fn changes(now: &FullClusterState, goal: &Goal<'_>) -> Vec<Change> {
    let left = now.boards().filter(|it| goal.state.board(it.0).is_none());
    let left = left.map(|(board, it)| {
        let text = match it.witness {
            true => format!("witness {} is removed", it.name),
            false => format!("board {} is removed, once its guests have left it", it.name),
        };
        Step::Dismiss { board }.on(&it.name, text)
    });
    // A board whose name passes to another is removed first, to free the name.
    let is_replaced = |gone: &Change| goal.state.boards().any(|it| it.1.name == *gone.name);
    let (mut all, left): (Vec<_>, Vec<_>) = left.partition(is_replaced);
    all.extend(new_boards(now, goal.state));
    let mut kept = KeptGuests::new();
    // In this order a guest's dependencies exist by their new names, and no step closes a cycle with an old `after`.
    let order = start_order(goal.state);
    let mut guests: Vec<_> = goal.state.guests().zip(&goal.former_names).collect();
    guests.sort_by_cached_key(|((id, ..), _)| order.iter().position(|it| it == id));
    for ((id, _, wanted), former) in guests {
        let name = wanted.name.as_str();
        let known = find_guest(now, name).or_else(|| find_guest(now, former.as_deref()?));
        let Some((guest, has)) = known else {
            all.push(Step::Create.on(name, format!("guest {name} is new")));
            continue;
        };
        kept.insert(guest, name.into());
        if !may_take(goal.manager, now.manager(guest)) {
            continue;
        }
        let Some((present, configured)) = Machine::of(now, guest).zip(Machine::of(goal.state, id))
        else {
            continue;
        };
        let mut live = live_change(&present, &configured, goal.manager);
        let restart = restart_change(&present, &configured);
        // A stopped guest gets its new devices before it is started, so that it does not boot with the old ones.
        let starts = (has.wanted, wanted.settings.wanted) == (Wanted::Stopped, Wanted::Running)
            && has.settings.wanted == Wanted::Stopped;
        // A stop would put the pending change into effect that is to be replaced or dropped.
        let stops = now.pending(guest).is_some() && wanted.settings.wanted == Wanted::Stopped;
        all.extend(live.take_if(|_| !(starts || stops) || restart.is_none()));
        all.extend(policy_change(now, guest, name, goal.state.guest_policy(id)));
        let kind = goal.state.protection_state(id).wanted;
        let mut protection = protection_change(now, guest, name, kind);
        // If the guest's current volumes rule the protection out, it is set after they have changed.
        all.extend(protection.take_if(|_| now.definitions_of(guest).all(|it| kind.suits(it))));
        let rules = goal.state.replicas(id).map(|it| it.rules);
        all.extend(rules.and_then(|rules| rules_change(now, guest, name, rules)));
        all.extend(restart);
        all.extend(live);
        all.extend(protection);
    }
    let groups = GroupChanges::between(now, goal.state);
    let new = all.iter().find(|it| it.step == Step::Create);
    let gone = removed_guests(now, &kept, new.map(|it| it.name.as_str()));
    all.extend(groups.set);
    all.extend(services::removed(now, goal.state));
    // New members are judged by the new health checks, and back ends leave their services before they are removed.
    all.extend(services::changed(now, goal.state, &kept));
    all.extend(groups.rolls);
    all.extend(groups.removed);
    all.extend(gone);
    all.extend(left);
    all.extend(grace_change(now, goal.state));
    let (old, new) = (now.settings.lease_ms, goal.state.settings.lease_ms);
    if let Some(timeout) = difference("failover_timeout", old, new) {
        let text = format!("{timeout} ms, once all boards are repacked");
        all.push(Step::Pack.on("cluster", text));
    }
    all
}

/// Removes the guests that the file manages and no longer lists. `new` is the name of one that it adds.
fn removed_guests(now: &FullClusterState, kept: &KeptGuests, new: Option<&str>) -> Vec<Change> {
    let is_gone =
        |id| is_independent(now, id) && now.manager(id) == Manager::File && !kept.contains_key(&id);
    let change = |guest, name: &str| {
        let mut text = format!("guest {name} is stopped and removed");
        // Renaming a guest without `was` would delete it, so the plan points that out.
        text.extend(
            new.map(|new| format!(" (if it is called {new} now, write `was = \"{name}\"` there)")),
        );
        let others = now
            .services()
            .filter(|it| it.1.spec.manager != Manager::File);
        let served = others.filter(|it| now.backends(it.0).has(guest));
        text.extend(served.map(|it| format!("; service {} loses this back end", it.1.spec.name)));
        Step::Delete { guest }.on(name, text)
    };
    let gone = now.guests().filter(|it| is_gone(it.0));
    gone.map(|it| change(it.0, &it.2.name)).collect()
}

fn new_boards(now: &FullClusterState, goal: &FullClusterState) -> Vec<Change> {
    let mut all = Vec::new();
    for (board, wanted) in goal.boards() {
        let (name, witness) = (&wanted.name, wanted.witness);
        let role = if witness { "witness" } else { "board" };
        let text = match now.board(board) {
            None => format!("{role} {name} is new"),
            Some(known) if known.name != *name => format!("{role} {} is called {name}", known.name),
            Some(_) => continue,
        };
        all.push(Step::Admit { board, witness }.on(name, text));
    }
    all
}

fn protection_change(
    now: &FullClusterState,
    guest: GuestId,
    name: &str,
    wanted: Protection,
) -> Option<Change> {
    let has = now.protection_state(guest).wanted;
    let differences = difference("protect", protect::name(has), protect::name(wanted))?;
    Some(Step::Protect { guest, wanted }.on(name, format!("guest {name}: {differences}")))
}

fn rules_change(
    now: &FullClusterState,
    guest: GuestId,
    name: &str,
    rules: ReplicaRules,
) -> Option<Change> {
    let differences = rule_differences(now.replicas(guest)?.rules, rules);
    let text = format!("guest {name}: its volumes' {}", differences.join("; "));
    (!differences.is_empty()).then(|| Step::SetRules { guest, rules }.on(name, text))
}

fn live_change(
    present: &Machine<'_>,
    configured: &Machine<'_>,
    manager: Manager,
) -> Option<Change> {
    let (old, new, guest) = (present.guest, configured.guest, present.id);
    let state = |wanted: Wanted| match wanted {
        Wanted::Running => "running",
        Wanted::Stopped => "stopped",
    };
    let name = (old.name != new.name).then(|| format!("is called {}", new.name));
    let mut differences = Vec::from_iter(adoption(manager, present.state.manager(guest)));
    differences.extend(name);
    differences.extend(present.placement_differences(configured));
    differences.extend(present.volume_option_differences(configured));
    // A manual start or stop stands until `wanted` changes in the configuration.
    let wanted = new.settings.wanted;
    if wanted != old.settings.wanted && wanted != old.wanted {
        differences.push(format!("is to be {}", state(wanted)));
    }
    let text = format!("guest {}: {}", old.name, differences.join("; "));
    (!differences.is_empty()).then(|| Step::Revise { guest }.on(&new.name, text))
}

fn restart_change(present: &Machine<'_>, wanted: &Machine<'_>) -> Option<Change> {
    let (now, guest) = (present.state, present.id);
    let home = |board| now.current_home(guest, board);
    let differences = present.device_differences(wanted, &home);
    let (name, expected, pending) = (
        &wanted.guest.name,
        present.guest.revision,
        present.pending(),
    );
    if differences.is_empty() {
        let text = format!("guest {name}: stays as it is, also when it starts next");
        return pending.map(|_| Step::DropPending { guest, expected }.on(name, text));
    }
    // Until the guest has replicas, only its pending change knows how they are to be kept.
    let rules = |it: &Machine<'_>| {
        it.state
            .replica_plan(it.id, it.definition)
            .map(|it| it.rules)
    };
    let is_pending = pending.is_some_and(|it| {
        it.device_differences(wanted, &home).is_empty()
            && (now.replicas(guest).is_some() || rules(&it) == rules(wanted))
    });
    let text = format!("guest {name}: {}", differences.join("; "));
    Some(
        Step::Replace {
            guest,
            expected,
            is_pending,
        }
        .on(name, text),
    )
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardSet;
    use cluster_proto::state::types::{Board, Guest};

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// The changes that turn `now` into `goal`, as sentences.
    fn planned(now: &Scene, goal: &Scene, former: Option<&str>) -> Vec<String> {
        let guests = goal.0.state.guests();
        let former_names = guests.map(|_| former.map(String::from)).collect();
        let state = &goal.0.state;
        let manager = Manager::File;
        let all = changes(
            &now.0.state,
            &Goal {
                state,
                former_names,
                manager,
            },
        );
        all.into_iter().map(|change| change.text).collect()
    }

    fn web(scene: &mut Scene) -> &mut Guest {
        scene.0.state.guest_mut(WEB).unwrap()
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
        let settings = &mut web(&mut goal).settings;
        (settings.priority, settings.allowed) = (9, BoardSet(0b11));
        let wanted = goal.definition();
        (wanted.memory_mib, wanted.vcpus) = (500, 2);
        wanted.command_line = "quiet".try_into().unwrap();
        goal.0.state.guest_mut(WEB).unwrap().settings.stay = true;
        assert_eq!(
            planned(&now, &goal, None),
            [
                "guest web: priority 1 -> 9; may run on: everywhere -> alpha, beta; stay false -> true",
                "guest web: memory 400 MiB -> 500 MiB; vCPUs 1 -> 2; another command line"
            ]
        );
    }

    #[test]
    fn a_stopped_guest_is_changed_before_it_is_started() {
        let (mut now, mut goal) = (Scene::new(), Scene::new());
        let stopped = now.0.state.guest_mut(WEB).unwrap();
        (stopped.wanted, stopped.settings.wanted) = (Wanted::Stopped, Wanted::Stopped);
        goal.definition().memory_mib = 500;
        assert_eq!(
            planned(&now, &goal, None),
            [
                "guest web: memory 400 MiB -> 500 MiB",
                "guest web: is to be running"
            ]
        );
    }

    #[test]
    fn a_guest_that_says_what_it_was_is_the_same() {
        let (now, mut goal) = (Scene::new(), Scene::new());
        web(&mut goal).name = "shop".try_into().unwrap();
        assert_eq!(
            planned(&now, &goal, Some("web")),
            ["guest web: is called shop"]
        );
        let apart = planned(&now, &goal, None);
        let removed = "guest web is stopped and removed (if it is called shop now, write `was = \"web\"` there)";
        assert_eq!(apart, ["guest shop is new", removed]);
    }
}
