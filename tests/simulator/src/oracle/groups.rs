//! The oracle for groups and back ends. It compares the cluster state before and after every committed log entry.

use std::collections::BTreeSet;

use cluster_proto::balance::group_scaler::SHRINK_DELAY;
use cluster_proto::ids::{BoardSet, Era, GroupId, GuestSet};
use cluster_proto::limits::GROUPS;
use cluster_proto::placement::fits_except;
use cluster_proto::service::load::{PERIOD, STALE};
use cluster_proto::state::types::{
    Backends, Command, Group, GroupObstacle, HealthCheck, Observation, Operation, Phase,
    ServiceChange, Wanted,
};

use crate::machine::{GUESTS, SimNode, SimState};
use crate::stats::Stats;
use crate::violation::{Violation, violation};

/// [`SHRINK_DELAY`] on the fastest clock of any run, in microseconds.
const SHORTEST_SHRINK_DELAY: u64 = SHRINK_DELAY.0 * 100 / 105;

/// A change of size that load has caused.
#[derive(Clone, Copy, Debug)]
struct Resize {
    at: u64,
    grew: bool,
}

/// What the oracle remembers of groups.
#[derive(Debug, Default)]
pub struct Groups {
    era: Era,
    /// The newest cluster state. A node may apply several entries in one step, so they are replayed on this copy.
    state: Box<SimState>,
    /// Each group's last resize since an operator changed it.
    resizes: [Option<Resize>; GROUPS],
    /// From when on all samples show the present demand.
    steady_since: u64,
}

impl Groups {
    pub(crate) fn demand_changed(&mut self, now: u64) {
        self.steady_since = now + STALE.0 + PERIOD.0;
    }

    /// Checks the entries that `node`, which is in the newest era, is the first to have applied.
    pub(crate) fn check(
        &mut self,
        node: &SimNode,
        now: u64,
        stats: &mut Stats,
    ) -> Result<(), Violation> {
        while self.era != node.era() || self.state.index < node.cluster_state().index {
            let index = self.state.index.next();
            if let Some(entry) = node.entry(index).filter(|_| self.era == node.era()) {
                let before = self.state.clone();
                self.state.apply(index, entry);
                check_state(&self.state)?;
                for id in GroupId::all() {
                    self.check_resize(&before, id, now, stats)?;
                    check_retirements(&before, &self.state, &entry.command, id, stats)?;
                }
            } else {
                (*self.state).clone_from(node.cluster_state());
                (self.era, self.resizes) = (node.era(), [None; GROUPS]);
            }
        }
        Ok(())
    }

    fn check_resize(
        &mut self,
        before: &SimState,
        id: GroupId,
        now: u64,
        stats: &mut Stats,
    ) -> Result<(), Violation> {
        let both = before.group(id).zip(self.state.group(id));
        let Some((old, new)) = both.filter(|(old, new)| old.spec == new.spec && !new.deleting)
        else {
            self.resizes[id.at()] = None;
            return Ok(());
        };
        if old.size == new.size {
            return Ok(());
        }
        let grew = new.size > old.size;
        stats.see(if grew { "group_grew" } else { "group_shrank" });
        let Some(last) = self.resizes[id.at()].replace(Resize { at: now, grew }) else {
            return Ok(());
        };
        let reverses = last.grew != grew && last.at >= self.steady_since;
        if reverses || (!grew && now - last.at < SHORTEST_SHRINK_DELAY) {
            return violation(
                "no oscillation",
                format!(
                    "{} to {} members at {now}, after {last:?}",
                    old.size, new.size
                ),
            );
        }
        Ok(())
    }
}

/// The members on which clients can rely. No simulated guest has a NIC in a VLAN.
fn serving(state: &SimState, id: GroupId, group: &Group) -> GuestSet {
    let services = || {
        state.services().map(|it| it.1).filter(|it| {
            it.spec.backends == Backends::Group { group: id } && it.spec.vlan.is_none()
        })
    };
    let is_checked = services().any(|it| it.spec.check != HealthCheck::None {});
    let booted = if is_checked {
        group.members
    } else {
        group.warm
    };
    services().fold(booted - group.retiring, |all, it| all & it.healthy)
}

/// True if a further member would have a slot, an address and a board.
fn can_surge(state: &SimState, group: &Group) -> bool {
    let range = group.spec.addresses.as_ref();
    state.guests().count() < GUESTS
        && range.is_none_or(|it| group.members.len() < it.count.into())
        && fits_except(state, group.template, BoardSet(0))
}

/// The guests that a log entry itself takes out of service. Their group loses nothing by retiring them.
fn taken_down(state: &SimState, command: &Command) -> GuestSet {
    match *command {
        Command::Retire { guest, .. }
        | Command::Stop { guest, .. }
        | Command::Observe {
            guest,
            seen: Observation::ShutdownFailed { .. },
            ..
        }
        | Command::Operate {
            operation: Operation::Restart { guest } | Operation::Want { guest, .. },
            ..
        }
        | Command::Service {
            change: ServiceChange::Backend { guest, .. },
        } => GuestSet::of(guest),
        Command::Service {
            change: ServiceChange::Unreachable { boards },
        } => boards
            .iter()
            .flat_map(|it| state.owned_by(it))
            .map(|it| it.0)
            .collect(),
        _ => GuestSet::EMPTY,
    }
}

/// A member that serves retires only if enough others do: the group's size, or one less if it is replaced in place.
fn check_retirements(
    before: &SimState,
    after: &SimState,
    command: &Command,
    id: GroupId,
    stats: &mut Stats,
) -> Result<(), Violation> {
    let Some((old, new)) = before.group(id).zip(after.group(id)) else {
        return Ok(());
    };
    if old.is_rolling() && !new.is_rolling() {
        stats.see("roll_ended");
    }
    if old.is_rolling() && new.size < old.size {
        stats.see("shrunk_during_roll");
    }
    let added = new.members - old.members;
    if !added.is_empty()
        && new.members.len() > usize::from(new.spec.max) + usize::from(new.is_rolling())
    {
        return violation(
            "group limits",
            format!("entry {} added a member to {new:?}", after.index),
        );
    }
    if ((serving(before, id, old) & new.retiring) - taken_down(before, command)).is_empty() {
        return Ok(());
    }
    match usize::from(new.size).saturating_sub(serving(after, id, new).len()) {
        0 => stats.see("member_retired"),
        1 if new.is_rolling() && !can_surge(after, new) => stats.see("member_replaced_in_place"),
        _ => {
            return violation(
                "serving members",
                format!("entry {} turned {old:?} into {new:?}", after.index),
            );
        }
    }
    Ok(())
}

fn check_state(state: &SimState) -> Result<(), Violation> {
    for (_, group) in state.groups() {
        let is_allowed = group.deleting || (group.spec.min..=group.spec.max).contains(&group.size);
        if !is_allowed
            || group.active().len() > usize::from(group.size) + usize::from(group.is_rolling())
        {
            return violation("group limits", format!("{group:?}"));
        }
        let template_rests = state
            .guest(group.template)
            .is_some_and(|it| it.phase == Phase::Unowned);
        if !template_rests || group.members.iter().any(|it| state.guest(it).is_none()) {
            return violation("group slots", format!("{group:?}"));
        }
    }
    for (id, service) in state.services() {
        let all_run = service.candidates().iter().all(|it| state.is_live(it));
        if !all_run || !(service.healthy - state.backends(id)).is_empty() {
            return violation("back ends run", format!("{service:?}"));
        }
    }
    let mut seen = BTreeSet::new();
    let mut addresses = state.guests().filter_map(|it| state.nic_address(it.0, 0));
    match addresses.find(|it| !seen.insert(it.address)) {
        Some(twice) => violation("one guest an address", format!("{twice:?}")),
        None => Ok(()),
    }
}

/// What groups and back ends of a healed cluster have yet to do, if anything.
pub(crate) fn unsettled(state: &SimState) -> Option<String> {
    for (id, group) in state.groups() {
        let is_stopped = |member| {
            state
                .guest(member)
                .is_some_and(|it| it.wanted == Wanted::Stopped)
        };
        let is_done = !group.deleting
            && !group.is_rolling()
            && group.members.len() == usize::from(group.size);
        // Only an obstacle that is both real and reported excuses a group.
        let is_excused = match state.group_obstacle(id) {
            None => state.member_halting_roll(id).is_some_and(is_stopped),
            // No simulated member has volumes.
            Some(GroupObstacle::NoPool) => false,
            Some(GroupObstacle::NoSlot) => state.guests().count() == GUESTS,
            Some(_) => !can_surge(state, group),
        };
        if !group.retiring.is_empty() || !(is_done || is_excused) {
            return Some(format!("{group:?} is not done"));
        }
    }
    state.services().find_map(|(id, service)| {
        let expected = state
            .backends(id)
            .filter(|it| state.is_live(it) && state.backend_nic(id, it).is_some());
        (service.healthy != expected || !service.draining.is_empty())
            .then(|| format!("{service:?} should have {expected:?}"))
    })
}
