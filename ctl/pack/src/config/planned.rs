//! What a package will hold, once its configuration was read.

use std::collections::BTreeSet;
use std::path::Path;

use cluster_proto::ids::BoardId;
use cluster_proto::manifest::{Backing, Board, Guest, Image, ImageNumber, Summary};
use cluster_proto::package::{Settings, settings_digest};
use cluster_proto::state::types::{ServiceSpec, VolumeOptionList};
use hearth_common::report::Failure;
use hearth_init_protocol::settings::Settings as ContainerSettings;

use crate::config::group::PlannedGroup;
use crate::config::guest::PlannedGuest;
use crate::config::guest::container::settings_image;
use crate::config::guest::disks::new_volume::{NewVolume, volume_options};
use crate::config::images::{FoundImage, Images};
use crate::config::pins::{FirmwareStore, seed_image};

/// What a package will hold.
#[derive(Debug)]
pub struct Plan {
    /// The manifest's head.
    pub summary: Summary,
    /// All boards and witnesses, by number.
    pub boards: Vec<Board>,
    /// What the manifest has no place for.
    pub settings: Settings,
    /// All guests.
    pub guests: Vec<PlannedGuest>,
    /// All groups.
    pub groups: Vec<PlannedGroup>,
    /// All services. Their back ends are positions in `guests` and `groups`.
    pub services: Vec<ServiceSpec>,
    /// The images that they need.
    pub images: Images,
}

impl Plan {
    /// The guests and then the groups' templates, as the manifest and the first cluster state list them.
    pub fn machines(&self) -> impl Iterator<Item = &PlannedGuest> {
        self.guests
            .iter()
            .chain(self.groups.iter().map(|it| &it.template))
    }

    /// The guest or template at that position of [`Self::machines`], and its files.
    pub fn files(&self, at: usize) -> Option<GuestFiles> {
        let planned = self.machines().nth(at)?;
        Some(GuestFiles {
            guest: planned.guest.clone(),
            images: self.images.iter().cloned().collect(),
            new_volumes: planned.new_volumes.clone(),
        })
    }

    /// The settings of all guests and groups that have a `container`.
    pub fn containers(&self) -> Vec<ContainerSettings> {
        self.machines()
            .filter_map(|it| self.container(&it.guest))
            .collect()
    }

    pub(crate) fn container(&self, guest: &Guest) -> Option<ContainerSettings> {
        container_of(guest, self.images.iter())
    }

    /// The guests' volumes.
    pub fn new_volumes(&self) -> Vec<NewVolume> {
        let guests = self.guests.iter();
        guests
            .flat_map(|it| it.new_volumes.iter().cloned())
            .collect()
    }

    /// True if its only board runs without a cluster.
    pub fn is_standalone(&self) -> bool {
        self.boards.len() < 2 && !self.summary.is_cluster_of_one
    }

    /// The [digest](settings_digest) that a board reports if it has booted from a package of this plan.
    pub fn settings_digest(&self, board: BoardId) -> Option<u64> {
        let board = self.boards.get(board.at())?;
        Some(settings_digest(board, self.summary.console, &self.settings))
    }

    /// Whether the package is for a witness.
    pub fn is_for_witness(&self) -> bool {
        let number = usize::from(self.summary.board.0);
        self.boards.get(number).is_some_and(|board| board.witness)
    }
}

fn container_of<'a>(
    guest: &Guest,
    mut images: impl Iterator<Item = &'a FoundImage>,
) -> Option<ContainerSettings> {
    ContainerSettings::from_disk(images.nth(settings_image(guest)?.0.into())?.made_bytes()?)
}

/// A guest of its own, and the files of its images.
#[derive(Debug)]
pub struct GuestFiles {
    /// The guest.
    pub guest: Guest,
    /// Its images, by number; others may be among them.
    pub images: Vec<FoundImage>,
    /// Its volumes.
    pub new_volumes: Vec<NewVolume>,
}

impl GuestFiles {
    /// How its volumes are created; empty if none is thin or has a template.
    pub fn volume_options(&self) -> VolumeOptionList {
        volume_options(&self.guest, &self.new_volumes)
    }

    /// What the manifest would say of image `number`.
    pub fn image(&self, number: ImageNumber) -> Option<&Image> {
        let found = self.images.get(usize::from(number.0))?;
        Some(&found.image)
    }

    /// Its settings, if it has a `container`.
    pub fn container(&self) -> Option<ContainerSettings> {
        container_of(&self.guest, self.images.iter())
    }

    /// Copies its firmware and seed, or a container's kernel, initrd and settings, to the store beside `configuration`.
    ///
    /// # Errors
    /// They cannot be written.
    pub fn keep_boot_images(&self, configuration: &Path) -> Result<(), Failure> {
        let numbers = seed_image(&self.guest)
            .into_iter()
            .chain([self.guest.kernel])
            .filter(|_| self.guest.machine.has_firmware());
        let images = numbers.filter_map(|it| self.images.get(usize::from(it.0)));
        let images = match self.container() {
            Some(_) => self.all(),
            None => images.collect(),
        };
        images
            .into_iter()
            .filter(|it| !it.is_held())
            .try_for_each(|it| FirmwareStore::beside(configuration).keep(it))
    }

    /// Its images, each once.
    pub fn all(&self) -> Vec<&FoundImage> {
        let guest = &self.guest;
        let disks = guest.disks.iter().filter_map(|disk| match disk.backing {
            Backing::Ephemeral { image, .. } => Some(image),
            Backing::Local { .. } | Backing::Replicated { .. } => None,
        });
        let all = disks.chain(guest.initrd).chain([guest.kernel]);
        let all: BTreeSet<u16> = all.map(|number| number.0).collect();
        let found = all.into_iter();
        found
            .filter_map(|number| self.images.get(usize::from(number)))
            .collect()
    }
}
