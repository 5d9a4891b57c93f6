//! How boards create a guest's volumes: thin or not, and from which template.

use heapless::Vec;

use super::ClusterState;
use super::records::{Denied, Name, Volume};
use super::volumes::VOLUME_MIB_MAX;
use crate::ids::{GuestId, GuestSet};
use crate::values::devices::{MAX_DISKS, MAX_GUEST_DISKS};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// The bits of the first byte of encoded [`VolumeOptions`].
const THIN: u8 = 1 << 0;
const SINGLE_COPY_CHOSEN: u8 = 1 << 1;

/// How a volume is created on a pool. It has no effect on a volume that exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct VolumeOptions {
    /// No space is reserved for it.
    pub is_thin: bool,
    /// An operator has chosen to keep a single copy. This counts for all volumes of its guest, and only tools read it.
    pub is_single_copy_chosen: bool,
    /// The template of which it starts as a clone.
    pub template: Option<Name>,
    /// The size of that clone in MiB; zero for the template's own.
    pub size_mib: u32,
}

impl Wire for VolumeOptions {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        let flags = flag(self.is_thin, THIN) | flag(self.is_single_copy_chosen, SINGLE_COPY_CHOSEN);
        flags.put(to)?;
        self.template.put(to)?;
        self.size_mib.put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let flags = u8::get(from)?;
        if flags & !(THIN | SINGLE_COPY_CHOSEN) != 0 {
            return Err(Malformed::Range);
        }
        Ok(Self {
            is_thin: flags & THIN != 0,
            is_single_copy_chosen: flags & SINGLE_COPY_CHOSEN != 0,
            template: Wire::get(from)?,
            size_mib: Wire::get(from)?,
        })
    }
}

impl VolumeOptions {
    /// True if every value is in its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_label = |name: &Name| crate::values::Name::new(name).is_ok();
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

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A volume's position among its guest's disks.
    pub(super) fn disk_index(&self, volume: &Volume) -> Option<usize> {
        self.volumes_of(volume.guest)
            .position(|it| it.name == volume.name)
    }

    /// The options of a volume, if its guest has any.
    #[must_use]
    pub fn volume_options(&self, volume: &Volume) -> Option<&VolumeOptions> {
        let at = self.disk_index(volume)?;
        self.options.get(volume.guest.at())?.volumes.get(at)
    }

    /// True if a new copy of a volume reserves no space.
    #[must_use]
    pub fn is_thin(&self, volume: &Volume) -> bool {
        self.volume_options(volume).is_some_and(|it| it.is_thin)
    }

    /// True if an operator has chosen to keep a single copy of a guest's volumes.
    #[must_use]
    pub fn is_single_copy_chosen(&self, id: GuestId) -> bool {
        let options = self.options.get(id.at());
        options.is_some_and(|it| it.volumes.iter().any(|it| it.is_single_copy_chosen))
    }

    /// The template of which a volume starts as a clone.
    #[must_use]
    pub fn volume_template(&self, volume: &Volume) -> Option<&Name> {
        self.volume_options(volume)?.template.as_ref()
    }

    /// The guests with a volume that starts from the template `name`, including those that groups copy.
    #[must_use]
    pub fn template_users(&self, name: &str) -> GuestSet {
        let uses = |volume: &&Volume| self.volume_template(volume).is_some_and(|it| it == name);
        self.volumes.all().filter(uses).map(|it| it.guest).collect()
    }

    /// Sets the options of a guest's volumes.
    ///
    /// # Errors
    /// `Unknown` if there is no such guest; `Invalid` for a value out of range, and for a guest of a group.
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
