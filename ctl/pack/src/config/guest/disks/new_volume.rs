//! How a configured volume is created if no board has it yet.

use std::path::PathBuf;

use cluster_proto::manifest::{Backing, Disk, Guest, Name};
use cluster_proto::state::types::{VolumeOptionList, VolumeOptions};

use crate::formats::image_store::{Download, ImageSource};

/// A volume of a guest, and how it is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewVolume {
    /// Its name.
    pub name: Name,
    /// What it holds at first.
    pub origin: VolumeOrigin,
    /// The file of [`VolumeOrigin::Image`], unless that is missing.
    pub image: Option<PathBuf>,
    /// That file's format is not detected.
    pub is_raw: bool,
    /// Its URL instead.
    pub download: Option<Download>,
    /// The size that it is created with: its `size`, or else its image's; 0 if neither is known.
    pub bytes: u64,
    /// Its `size` in bytes, if the configuration gives one. Unlike an image's size, it applies to an existing volume.
    pub size: Option<u64>,
    /// No space is reserved for it.
    pub thin: bool,
    /// An operator has chosen to keep a single copy of it.
    pub is_single_copy_chosen: bool,
}

/// Where the first contents of a configured volume come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeOrigin {
    /// It has only a name, so the operator creates it.
    Manual,
    /// It has only a `size`, and starts empty.
    Zeros,
    /// It has an `image`, and cannot be created while that file is missing.
    Image,
    /// It is a clone of this template.
    Template(Name),
}

impl NewVolume {
    /// A volume of `bytes` that is not thin, and has no `size` and no image yet.
    pub(crate) fn new(name: Name, origin: VolumeOrigin, bytes: u64) -> Self {
        Self {
            name,
            origin,
            image: None,
            is_raw: false,
            download: None,
            bytes,
            size: None,
            thin: false,
            is_single_copy_chosen: false,
        }
    }

    /// The same, with this file or URL as its image.
    pub(crate) fn with_source(mut self, source: Option<ImageSource>) -> Self {
        match source {
            Some(ImageSource::File(path)) => self.image = Some(path),
            Some(ImageSource::Raw(path)) => (self.image, self.is_raw) = (Some(path), true),
            Some(ImageSource::Url(download)) => self.download = Some(download),
            None => {}
        }
        self
    }

    /// The file or URL of its image.
    pub fn image_source(&self) -> Option<ImageSource> {
        self.image
            .as_ref()
            .map(|it| ImageSource::file(it, self.is_raw))
            .or_else(|| self.download.clone().map(ImageSource::Url))
    }

    /// The template of which it is a clone.
    pub fn template(&self) -> Option<&Name> {
        match &self.origin {
            VolumeOrigin::Template(name) => Some(name),
            _ => None,
        }
    }
}

/// What the cluster state records about the creation of a guest's `volumes`.
pub fn volume_options(guest: &Guest, volumes: &[NewVolume]) -> VolumeOptionList {
    let of_disk = |disk: &Disk| {
        let (Backing::Local { volume } | Backing::Replicated { volume, .. }) = &disk.backing else {
            return None;
        };
        let new = volumes.iter().find(|it| it.name == *volume)?;
        let size = new.size.filter(|_| new.template().is_some()).unwrap_or(0);
        Some(VolumeOptions {
            is_thin: new.thin,
            is_single_copy_chosen: new.is_single_copy_chosen,
            template: new.template().and_then(|it| it.as_str().try_into().ok()),
            size_mib: u32::try_from(size >> 20).ok()?,
        })
    };
    let mut all: VolumeOptionList = guest
        .disks
        .iter()
        .map(|it| of_disk(it).unwrap_or_default())
        .collect();
    while all.last() == Some(&VolumeOptions::default()) {
        all.pop();
    }
    all
}
