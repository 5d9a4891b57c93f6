//! A group's next step, as a pure function of the cluster state.
//!
//! Nothing records how far a roll has come but the set of members that it has yet to remove. So a new size, a new
//! template or the loss of a board needs no special case, whenever it happens.

use core::cmp::Reverse;

use super::Group;
use crate::ids::{GroupId, GuestId, GuestSet, ServiceId};
use crate::placement::{crowding, fits_instead_of, fits_somewhere, has_disk_volumes};
use crate::state::ClusterState;
use crate::state::checks::CheckVerdict;
use crate::state::policy::CheckProbe;
use crate::state::records::{Phase, Wanted};
use crate::state::services::HealthCheck;

/// Why a group cannot get the new member that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupObstacle {
    /// The cluster's table of guests or of volumes is full.
    NoSlot,
    /// Every address of its range is in use.
    NoAddress,
    /// No board can run the member.
    NoRoom,
    /// Too few boards with a pool can take its volumes.
    NoPool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Add,
    Retire(GuestId),
    ShutDown(GuestId),
    Remove(GuestId),
    Delete,
    /// The group is as it should be, or a member has yet to start, drain or stop.
    Wait,
    Blocked(GroupObstacle),
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The members that run, are not retiring, and are healthy as containers and in all their services.
    #[must_use]
    pub fn ready_members(&self, id: GroupId) -> GuestSet {
        self.group(id)
            .map_or(GuestSet::EMPTY, |group| self.ready(group))
    }

    /// What keeps a group from growing or rolling until an operator or a returning board helps.
    #[must_use]
    pub fn group_obstacle(&self, id: GroupId) -> Option<GroupObstacle> {
        let group = self.group(id).filter(|it| it.retiring.is_empty())?;
        match self.next_step(group) {
            Step::Blocked(obstacle) => Some(obstacle),
            _ => group
                .members
                .iter()
                .any(|member| self.fits_nowhere(member))
                .then_some(GroupObstacle::NoRoom),
        }
    }

    /// True if a member should run, and no board can take it.
    fn fits_nowhere(&self, member: GuestId) -> bool {
        self.needs_board(member) && !fits_somewhere(self, member)
    }

    /// A new member that an operator has stopped. The group's roll waits until it is started or deleted.
    #[must_use]
    pub fn member_halting_roll(&self, id: GroupId) -> Option<GuestId> {
        let group = self.group(id).filter(|it| it.is_rolling())?;
        let mut new = (group.active() - group.replacing).iter();
        new.find(|member| {
            self.guest(*member)
                .is_some_and(|it| it.wanted == Wanted::Stopped)
        })
    }

    /// The guests that a service with a health check has as back ends.
    pub(crate) fn checked_guests(&self) -> GuestSet {
        let checking = self
            .services()
            .filter(|it| it.1.spec.check != HealthCheck::None {});
        checking.fold(GuestSet::EMPTY, |all, it| all | self.judged_by(it.0))
    }

    /// The running members of all groups of which only time can tell that they have booted.
    pub(crate) fn warming_members(&self) -> GuestSet {
        let cold = self
            .groups()
            .fold(GuestSet::EMPTY, |all, it| all | (it.1.active() - it.1.warm));
        (cold - self.checked_guests()).filter(|member| self.can_serve(member))
    }

    /// The back ends of a service, unless none has a NIC in its VLAN: such a service says nothing about them.
    fn judged_by(&self, id: ServiceId) -> GuestSet {
        let backends = self.backends(id);
        match backends.iter().any(|it| self.backend_nic(id, it).is_some()) {
            true => backends,
            false => GuestSet::EMPTY,
        }
    }

    /// The members on which clients may depend, even if a service that was just added has yet to check them.
    fn in_use(&self, group: &Group) -> GuestSet {
        let checking = self
            .services()
            .filter(|it| it.1.spec.check != HealthCheck::None {});
        checking.fold(group.warm, |all, it| all | it.1.healthy)
            & group.members.filter(|it| !self.awaits_board(it))
    }

    /// True until a member's container is healthy. Its guest runs even if the image is broken.
    fn awaits_container(&self, member: GuestId) -> bool {
        self.guest_check(member)
            .is_some_and(|it| matches!(it.probe, CheckProbe::Container {}))
            && self
                .check_status(member)
                .is_some_and(|it| it.verdict != CheckVerdict::Passing {})
    }

    fn ready(&self, group: &Group) -> GuestSet {
        let live = group
            .active()
            .filter(|it| self.can_serve(it) && !self.awaits_container(it));
        self.services().fold(live, |ready, (id, it)| {
            ready - (self.judged_by(id) - it.healthy)
        })
    }

    pub(super) fn next_step(&self, group: &Group) -> Step {
        if let Some(step) = group
            .retiring
            .iter()
            .find_map(|it| self.retirement_step(it))
        {
            return step;
        }
        if group.deleting && group.members.is_empty() {
            return Step::Delete;
        }
        let (active, size) = (group.active(), usize::from(group.size));
        // Nobody depends on a member that cannot start, so a template that can replaces it without waiting for a roll.
        // One that only waits for the board with its volumes is kept.
        let has_data = |member| has_disk_volumes(self, member) && !self.is_new_member(member);
        let mut outdated = (active & group.outdated).iter();
        if let Some(member) = outdated.find(|it| !has_data(*it) && self.fits_nowhere(*it))
            && fits_somewhere(self, group.template)
        {
            return Step::Retire(member);
        }
        if let Some(member) = active.iter().find(|it| self.is_stranded(group, *it)) {
            return Step::Retire(member);
        }
        if active.len() < size {
            return self.growth_step(group);
        }
        let surplus = active.len() - size;
        let old = active & group.replacing;
        let serving = self.ready(group) - self.warming_members();
        let new_ones_serve = (active - old - serving).is_empty();
        let retire = |among| {
            self.least_useful(group, among)
                .map_or(Step::Wait, Step::Retire)
        };
        match surplus {
            0 if !old.is_empty() && new_ones_serve && group.retiring.is_empty() => {
                self.roll_step(group)
            }
            0 => Step::Wait,
            _ if old.is_empty() => retire(active),
            _ if new_ones_serve || serving.len() > size => retire(old),
            // The extra member of a roll has yet to prove itself.
            1 => Step::Wait,
            _ => retire(active - serving),
        }
    }

    fn retirement_step(&self, member: GuestId) -> Option<Step> {
        match self.guest(member).map(|it| it.phase) {
            None | Some(Phase::Unowned) => Some(Step::Remove(member)),
            Some(Phase::Leaving) => None,
            Some(Phase::Starting | Phase::Running) => {
                let is_draining = self.services().any(|it| it.1.draining.has(member));
                let is_stopping = self.forced_shutdown(member).is_some();
                (!is_draining && !is_stopping).then_some(Step::ShutDown(member))
            }
        }
    }

    fn growth_step(&self, group: &Group) -> Step {
        // A retiring member still counts against the limit, and its room is better than a displaced guest's.
        let is_full = group.members.len() >= usize::from(group.spec.max);
        if !group.retiring.is_empty() && (is_full || !fits_somewhere(self, group.template)) {
            return Step::Wait;
        }
        self.shortage(group).map_or(Step::Add, Step::Blocked)
    }

    /// Starts the next replacement: the new member first if possible, else in the place of an old one.
    fn roll_step(&self, group: &Group) -> Step {
        let has_room = fits_somewhere(self, group.template);
        let obstacle = match self.shortage(group) {
            // Removing an old member would not help.
            Some(GroupObstacle::NoPool) => return Step::Blocked(GroupObstacle::NoPool),
            Some(obstacle) => obstacle,
            None if has_room => return Step::Add,
            None => GroupObstacle::NoRoom,
        };
        // No member that serves is given up while another is down, or for one that could not start.
        let down = [self.in_use(group), self.ready(group)].map(|up| group.replacing - up);
        let first = down
            .into_iter()
            .find(|it| !it.is_empty())
            .unwrap_or(group.replacing);
        let replaceable = first.filter(|old| {
            self.has_slots_for(1, group.template, Some(old))
                && (has_room || fits_instead_of(self, group.template, old))
        });
        self.least_useful(group, replaceable)
            .map_or(Step::Blocked(obstacle), Step::Retire)
    }

    /// What a further member would lack in the cluster state.
    fn shortage(&self, group: &Group) -> Option<GroupObstacle> {
        if self.member_rules(group.template).is_some() && self.boards_for_member(group).is_none() {
            return Some(GroupObstacle::NoPool);
        }
        if !self.has_slots_for(1, group.template, None) {
            return Some(GroupObstacle::NoSlot);
        }
        let lacks_address = group.spec.addresses.is_some() && self.free_address(group, 0).is_none();
        lacks_address.then_some(GroupObstacle::NoAddress)
    }

    /// The member to retire first: one that is down, outdated, or on a crowded board; else the highest number.
    fn least_useful(&self, group: &Group, among: GuestSet) -> Option<GuestId> {
        let (in_use, ready) = (self.in_use(group), self.ready(group));
        among.iter().min_by_key(|&id| {
            let guest = self.guest(id)?;
            let merits = [
                in_use.has(id),
                ready.has(id),
                self.is_live(id),
                !group.outdated.has(id),
            ];
            let name = guest.name.as_str();
            Some((
                merits,
                Reverse((crowding(self, id, guest.owner), name.len(), name)),
            ))
        })
    }
}
