//! Guests' volumes.

use super::ClusterState;
use super::records::{Denied, Phase, Volume, VolumeKind};

/// The largest volume, in MiB: that of the largest `DiskSize`.
pub(super) const VOLUME_MIB_MAX: u32 = 1 << 21;

impl ClusterState {
    /// Adds a volume; also how a manifest's volumes come into the first cluster state.
    pub fn create_volume(&mut self, volume: &Volume) -> Result<u16, Denied> {
        if volume.size_mib > VOLUME_MIB_MAX {
            return Err(Denied::Invalid);
        }
        let guest = self.guest(volume.guest).ok_or(Denied::Unknown)?;
        if guest.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        if volume.kind != VolumeKind::Ephemeral && self.board(volume.board).is_none() {
            return Err(Denied::Unknown);
        }
        // A group deletes the volumes of members that it removes, so they may have only those that it gave them.
        let would_be_lost =
            volume.kind != VolumeKind::Ephemeral && self.belongs_to_group(volume.guest);
        if would_be_lost || !self.protection_allows(volume.guest, volume.kind) {
            return Err(Denied::LocalVolume);
        }
        if self
            .volumes_of(volume.guest)
            .any(|it| it.name == volume.name)
        {
            return Err(Denied::Taken);
        }
        let at = self.free_volume_slot().ok_or(Denied::Capacity)?;
        if volume.kind == VolumeKind::Replicated {
            self.expect_replicas(volume.guest, volume.board)?;
        }
        self.volumes.insert(at, volume.clone());
        self.interrupt_keeping(volume.guest);
        self.undo_discard(&volume.name);
        // VOLUMES is a small capacity, far below 65,536.
        Ok(at as u16)
    }

    pub(super) fn free_volume_slot(&self) -> Option<usize> {
        self.volumes[..self.volume_limit()]
            .iter()
            .position(Option::is_none)
    }

    pub(super) fn delete_volume(&mut self, id: u16) -> Result<u16, Denied> {
        let slot = self
            .volumes
            .get(usize::from(id))
            .and_then(Option::as_ref)
            .ok_or(Denied::Unknown)?;
        if self
            .guest(slot.guest)
            .is_some_and(|guest| guest.phase != Phase::Unowned)
        {
            return Err(Denied::Running);
        }
        let (guest, disk) = (
            slot.guest,
            self.volumes_of(slot.guest).position(|it| it == slot),
        );
        if let Some((options, disk)) = self.options.get_mut(guest.at()).zip(disk)
            && disk < options.volumes.len()
        {
            options.volumes.remove(disk);
        }
        self.volumes[usize::from(id)] = None;
        self.interrupt_keeping(guest);
        Ok(id)
    }
}
