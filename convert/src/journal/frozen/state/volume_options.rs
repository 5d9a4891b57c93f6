//! How boards create a guest's volumes: thin or not, and from which template.

use cluster_proto::ids::GuestId;
use heapless::Vec;

use super::ClusterState;
use super::records::{Denied, Name, Volume};
use super::volumes::VOLUME_MIB_MAX;
use crate::journal::frozen::codec::record;
use crate::journal::frozen::values::devices::{MAX_DISKS, MAX_GUEST_DISKS};

record! {
    /// How a volume is created on a pool. It has no effect on a volume that exists.
    VolumeOptions {
        is_thin: bool,
        template: Option<Name>,
        size_mib: u32,
    }
}

impl VolumeOptions {
    /// True if every value is in its range.
    pub fn is_valid(&self) -> bool {
        let is_label = |name: &Name| crate::journal::frozen::values::Name::new(name).is_ok();
        self.size_mib <= VOLUME_MIB_MAX && self.template.as_ref().is_none_or(is_label)
    }

    /// True if these can be one guest's. Only its configured disks have templates, and the journal has space for no
    /// more.
    pub(crate) fn are_valid(list: &[Self]) -> bool {
        list.iter().all(Self::is_valid)
            && list.iter().filter(|it| it.template.is_some()).count() <= MAX_DISKS
    }
}

/// The options of a guest's volumes, in the order of its disks; empty if all have the defaults.
pub type VolumeOptionList = Vec<VolumeOptions, MAX_GUEST_DISKS, u8>;

impl ClusterState {
    /// A volume's position among its guest's disks.
    pub(super) fn disk_index(&self, volume: &Volume) -> Option<usize> {
        self.volumes_of(volume.guest)
            .position(|it| it.name == volume.name)
    }

    /// The options of a volume, if its guest has any.
    pub fn volume_options(&self, volume: &Volume) -> Option<&VolumeOptions> {
        let at = self.disk_index(volume)?;
        self.options.get(volume.guest.at())?.volumes.get(at)
    }

    /// The template of which a volume starts as a clone.
    pub fn volume_template(&self, volume: &Volume) -> Option<&Name> {
        self.volume_options(volume)?.template.as_ref()
    }

    /// Sets the options of a guest's volumes.
    pub(crate) fn set_volume_options(
        &mut self,
        id: GuestId,
        options: &VolumeOptionList,
    ) -> Result<u16, Denied> {
        if self.belongs_to_group(id) || !VolumeOptions::are_valid(options) {
            return Err(Denied::Invalid);
        }
        self.options_mut(id)?.volumes.clone_from(options);
        Ok(id.0)
    }
}
