//! The items of a snapshot that came with version 7. They stand in the head's section, from `FIRST_ITEM` on.

use super::ClusterState;
use super::addresses::NicAddress;
use super::announcers::Announcement;
use super::groups::Group;
use super::options::GuestOptions;
use super::services::{Backends, Service};
use super::volume_options::VolumeOptions;
use crate::journal::frozen::codec::{Malformed, Reader, Wire};
use crate::journal::frozen::limits::{
    BOARDS, DISCARDED_VOLUMES, GROUPS, GUESTS, SERVICES, SITE_PLACEMENTS,
};

/// Beyond all items of version 6, so that the numbers do not depend on the capacity for guests.
pub(super) const FIRST_ITEM: u16 = 0x8000;

const UNREACHABLE: usize = FIRST_ITEM as usize;
const FIRST_ANNOUNCEMENT: usize = UNREACHABLE + 1;
const FIRST_SERVICE: usize = FIRST_ANNOUNCEMENT + SERVICES;
const FIRST_GROUP: usize = FIRST_SERVICE + SERVICES;
const DISKS: usize = FIRST_GROUP + GROUPS;
const EXTRA_GUEST_SLOTS: usize = DISKS + 1;
const CONFIGURATION: usize = EXTRA_GUEST_SLOTS + 1;
const CLUSTER_SHUTDOWN: usize = CONFIGURATION + 1;
const FIRST_DISCARDED: usize = CLUSTER_SHUTDOWN + 1;
/// Discarded volumes in one item.
pub(super) const DISCARDED_RUN: usize = 64;
const PLACEMENT_FLOOR: usize = FIRST_DISCARDED + DISCARDED_VOLUMES.div_ceil(DISCARDED_RUN);
const FIRST_PLACEMENT: usize = PLACEMENT_FLOOR + 1;
/// Site placements in one item.
pub(super) const PLACEMENT_RUN: usize = 16;
pub(super) const FIRST_OPTIONS: usize = FIRST_PLACEMENT + SITE_PLACEMENTS.div_ceil(PLACEMENT_RUN);

pub(super) fn get_valid<T: Wire>(
    from: &mut Reader<'_>,
    is_valid: impl FnOnce(&T) -> bool,
) -> Result<T, Malformed> {
    Some(T::get(from)?).filter(is_valid).ok_or(Malformed::Range)
}

impl ClusterState {
    /// Checks each item by itself. References between items are never trusted, since pages arrive one by one.
    pub(super) fn read_v7_item(
        &mut self,
        item: usize,
        from: &mut Reader<'_>,
    ) -> Result<(), Malformed> {
        match item {
            ..FIRST_ANNOUNCEMENT => self.unreachable = Wire::get(from)?,
            FIRST_ANNOUNCEMENT..FIRST_SERVICE => {
                let announcement = get_valid(from, |new: &Announcement| {
                    let mut known = self.announcements.iter();
                    new.board.at() < BOARDS
                        && known.all(|it| (it.address, it.vlan) != (new.address, new.vlan))
                })?;
                self.announcements
                    .push(announcement)
                    .map_err(|_| Malformed::Range)?;
            }
            FIRST_SERVICE..FIRST_GROUP => {
                self.services[item - FIRST_SERVICE] =
                    Some(get_valid(from, Self::is_valid_service)?);
            }
            FIRST_GROUP..DISKS => {
                self.groups[item - FIRST_GROUP] =
                    Some(get_valid(from, |it: &Group| it.is_valid(GUESTS))?);
            }
            DISKS => self.disks = Wire::get(from)?,
            EXTRA_GUEST_SLOTS => {
                self.extra_guest_slots = self.extra_guest_slots.max(Wire::get(from)?)
            }
            CONFIGURATION => self.configuration = Some(Wire::get(from)?),
            CLUSTER_SHUTDOWN => self.cluster_shutdown = Some(Wire::get(from)?),
            FIRST_DISCARDED..PLACEMENT_FLOOR => {
                while from.left() > 0 {
                    self.discarded.push(Wire::get(from)?);
                }
            }
            PLACEMENT_FLOOR => self.placements.floor = Wire::get(from)?,
            FIRST_PLACEMENT..FIRST_OPTIONS => {
                while from.left() > 0 {
                    if self.placements.records.len() == SITE_PLACEMENTS {
                        return Err(Malformed::Range);
                    }
                    self.placements.records.push(Wire::get(from)?);
                }
            }
            FIRST_OPTIONS.. => {
                let slot = self.options.get_mut(item - FIRST_OPTIONS);
                let is_valid = |it: &GuestOptions| {
                    it.addresses.iter().flatten().all(NicAddress::is_valid)
                        && VolumeOptions::are_valid(&it.volumes)
                        && it.after.iter().all(|slot| usize::from(*slot) < GUESTS)
                };
                *slot.ok_or(Malformed::Range)? = get_valid(from, is_valid)?;
            }
        }
        Ok(())
    }

    fn is_valid_service(service: &Service) -> bool {
        let backends_fit = match service.spec.backends {
            Backends::Guests { guests } => guests.iter().all(|it| it.at() < GUESTS),
            Backends::Group { group } => group.at() < GROUPS,
        };
        service.spec.is_valid()
            && backends_fit
            && service.candidates().iter().all(|it| it.at() < GUESTS)
            && (service.healthy & service.draining).is_empty()
    }
}
