//! Creates and removes a group's members.

use core::fmt::Write as _;

use super::Group;
use super::plan::Step;
use crate::checksum::fnv1a;
use crate::ids::{GroupId, GuestId, GuestSet};
use crate::limits::GROUP_SIZE_MAX;
use crate::state::ClusterState;
use crate::state::addresses::NicAddress;
use crate::state::detached::VolumeFate;
use crate::state::events::EventKind;
use crate::state::guest::GuestSettings;
use crate::state::machine_options::PowerOffAction;
use crate::state::manager::Manager;
use crate::state::records::{Name, Reason, Wanted};
use crate::values::devices::Mac;

/// Steps of one group for one log entry, at most: enough to retire, remove and replace every member.
const MAX_STEPS: usize = 3 * (GROUP_SIZE_MAX as usize + 1) + 1;
/// The first byte of a member's MAC address: unicast, locally administered, and not a service's.
const MAC_FIRST_BYTE: u8 = 0x02;
/// The highest number for which a group's name leaves space.
const LAST_NUMBER: u8 = 99;

pub(super) fn member_name(group: &str, number: u8) -> Name {
    let mut name = Name::new();
    let fits = write!(name, "{group}-{number}").is_ok();
    debug_assert!(fits, "a valid group's name leaves space for a number");
    name
}

/// The original's MAC address makes the result differ between clusters and NICs, and the name between members. A
/// member that is created again gets the same address, so that neighbours' ARP caches stay right.
fn derive_mac(original: Mac, name: &str) -> Mac {
    let seeds = [fnv1a(name.as_bytes()), fnv1a(&original.octets())].map(u64::to_le_bytes);
    let mut mac = [MAC_FIRST_BYTE; 6];
    mac[1..].copy_from_slice(&fnv1a(seeds.as_flattened()).to_be_bytes()[..5]);
    Mac::new(mac).unwrap_or(original)
}

/// A member's UUID, which like its MAC addresses depends only on the original's and on its name.
fn derive_uuid(original: [u8; 16], name: &str) -> [u8; 16] {
    let (of_name, of_original) = (fnv1a(name.as_bytes()), fnv1a(&original));
    let hash = |seeds: [u64; 2]| u128::from(fnv1a(seeds.map(u64::to_le_bytes).as_flattened()));
    let mut uuid =
        (hash([of_name, of_original]) << u64::BITS | hash([of_original, of_name])).to_be_bytes();
    // Version 8, for custom schemes, and the standard variant (RFC 9562, sections 4.1 and 4.2).
    (uuid[6], uuid[8]) = (uuid[6] & 0x0f | 0x80, uuid[8] & 0x3f | 0x80);
    uuid
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Takes all steps of a group that have nothing to wait for.
    pub(in crate::state) fn reconcile_group(&mut self, id: GroupId) {
        let warm = self
            .group(id)
            .map(|it| it.warm.filter(|member| self.is_live(member)));
        if let Some((group, warm)) = self.group_mut(id).zip(warm) {
            group.warm = warm;
        }
        for _ in 0..MAX_STEPS {
            let step = self.group(id).map(|group| self.next_step(group));
            if step.and_then(|step| self.take_step(id, step)).is_none() {
                return;
            }
        }
    }

    /// Returns `None` if nothing was done.
    fn take_step(&mut self, id: GroupId, step: Step) -> Option<()> {
        match step {
            Step::Wait | Step::Blocked(_) => return None,
            Step::Add => self.add_member(id)?,
            Step::Retire(member) => {
                self.group_mut(id)?.retiring.set(member, true);
                self.record_member_event(EventKind::MemberRetiring, member);
                self.reconcile_backends();
            }
            Step::ShutDown(member) => {
                self.stop(
                    member,
                    PowerOffAction::Stop,
                    Reason::None,
                    self.stop_timeout_s(member),
                );
            }

            Step::Remove(member) => {
                self.record_member_event(EventKind::MemberRemoved, member);
                self.remove_guest(member, VolumeFate::DeletedUnlessSnapshot);
            }
            Step::Delete => {
                self.record_group_event(EventKind::GroupDeleted, Reason::Operator, id);
                let template = self.groups[id.at()].take()?.template;
                self.remove_guest(template, VolumeFate::Kept);
            }
        }
        Some(())
    }

    fn add_member(&mut self, id: GroupId) -> Option<()> {
        let group = self.group(id)?;
        let mut names =
            (1..=LAST_NUMBER).map(|number| (number, member_name(&group.spec.name, number)));
        let (number, name) = names.find(|(_, name)| self.guests().all(|it| it.2.name != *name))?;
        let address = self.free_address(group, number - 1);
        let volumes = self
            .boards_for_member(group)
            .zip(self.member_rules(group.template));
        let member = self.copy_guest(group.template, name, Wanted::Running)?;
        if let Some((boards, rules)) = volumes {
            self.give_volumes(member, boards, rules);
        }
        if let Some(nic) = self.definition_mut(member)?.nics.first_mut() {
            nic.address = address;
        }
        self.group_mut(id)?.members.set(member, true);
        self.record_member_event(EventKind::MemberAdded, member);
        Some(())
    }

    /// An address of the group's range that no member has: the one at offset `preferred`, or else the lowest.
    pub(super) fn free_address(&self, group: &Group, preferred: u8) -> Option<NicAddress> {
        let range = group.spec.addresses.as_ref()?;
        let vlan = self.vlan_of(group.template, 0);
        let mut all = range.get(preferred).into_iter().chain(range.iter());
        all.find(|it| {
            !group
                .members
                .iter()
                .any(|member| self.has_address(member, it.address, vlan))
        })
    }

    /// True if the tables of guests and volumes can hold `copies` copies of `original` once `leaving` is removed.
    pub(super) fn has_slots_for(
        &self,
        copies: usize,
        original: GuestId,
        leaving: Option<GuestId>,
    ) -> bool {
        let volumes_of = |guest| self.volumes_of(guest).len();
        let free_volumes = self.free_volume_slots();
        copies <= self.free_definition_slots() + usize::from(leaving.is_some())
            && copies * volumes_of(original) <= free_volumes + leaving.map_or(0, volumes_of)
    }

    /// Adds a guest that is configured like `original`, with a UUID and MAC addresses of its own and no IP address.
    // Not inlined, so that its large values are not on the stack for every log entry.
    #[inline(never)]
    pub(super) fn copy_guest(
        &mut self,
        original: GuestId,
        name: Name,
        wanted: Wanted,
    ) -> Option<GuestId> {
        self.has_slots_for(1, original, None).then_some(())?;
        let mut definition = self.definition(original).clone();
        if definition.machine.uuid != [0; 16] {
            definition.machine.uuid = derive_uuid(definition.machine.uuid, &name);
        }
        for nic in &mut definition.nics {
            (nic.mac, nic.address) = (derive_mac(nic.mac, &name), None);
        }
        definition.described_home = None;
        let from = self.guest(original)?;
        let (share, limits, policy) = (from.share, from.limits, from.policy.clone());
        let protection = from.protection.wanted;
        let settings = GuestSettings {
            wanted,
            ..from.settings
        };
        let id = self.insert_guest(&name, settings, &definition).ok()?;
        self.note_new_volumes(&definition);
        let guest = self.guest_mut(id)?;
        (guest.share, guest.limits, guest.policy) = (share, limits, policy);
        (guest.manager, guest.protection.wanted) = (Manager::Group, protection);
        Some(id)
    }

    /// Takes a guest that is being removed out of its group, if it has one.
    pub(in crate::state) fn leave_group(&mut self, guest: GuestId) {
        let Some(id) = self.group_of(guest) else {
            return;
        };
        let Some(group) = self.group_mut(id) else {
            return;
        };
        let ends_roll = group.replacing == GuestSet::of(guest);
        for set in [
            &mut group.members,
            &mut group.outdated,
            &mut group.replacing,
            &mut group.retiring,
            &mut group.warm,
        ] {
            set.set(guest, false);
        }
        if ends_roll {
            self.record_group_event(EventKind::RollFinished, Reason::None, id);
        }
    }
}
