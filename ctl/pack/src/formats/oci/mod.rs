//! Turns a container image into a squashfs, without root and without unpacking it (`docs/internals/containers.md`).
//!
//! [`ImageStore::resolve_container`] finds the [`Digest`] that a [`Reference`] stands for now, and
//! [`ImageStore::build_container`] makes the squashfs of that digest.
//!
//! An image comes from a `registry` or from a `layout` in files. `select` finds the one for arm64 among its
//! `documents`. `blob` verifies and reads its layers, `tree` applies them to each other, `merge` writes the result as a
//! tar stream, and `squashfs` converts that. All of it is a stranger's input, within `limits`.

mod acl;
mod blob;
mod digest;
mod documents;
mod error;
mod inode;
mod layout;
mod limits;
mod merge;
mod path;
mod pull_folder;
mod reference;
mod registry;
mod select;
mod squashfs;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};

use hearth_init_protocol::image::ImageConfig;

use crate::formats::compose_engine;
use crate::formats::content::Content;
use crate::formats::disk_image::DiskImage;
use crate::formats::image_store::task::Task;
use crate::formats::image_store::{FileVersion, ImageStore};
use crate::progress::Observer;
pub use digest::Digest;
use error::Result;
use layout::{Layout, StoredImage};
use merge::MergedImage;
pub use reference::{MAX_REFERENCE_BYTES, Reference, RegistryReference};
use registry::Registry;
use select::Source as _;

/// A container image that is ready to become a template.
pub struct ContainerImage {
    /// The squashfs, as a raw disk whose length is a multiple of 4 KiB.
    pub disk: DiskImage,
    /// How the image wants to be run. The squashfs has a copy.
    pub config: ImageConfig,
}

/// The work that an [`ImageStore`] does not repeat.
#[derive(Debug, Default)]
pub(super) struct Cache {
    /// The last one that was opened, since a compressed archive has to be unpacked.
    layout: Option<(FileVersion, Layout)>,
    configs: HashMap<Digest, ImageConfig>,
    file_systems: HashMap<Digest, File>,
}

impl Cache {
    fn layout(&mut self, path: &Path, task: &Task<'_>) -> Result<&Layout> {
        let metadata = fs::metadata(path)?;
        // Opening a pipe would block, and it could be read only once.
        if !metadata.is_dir() && !metadata.is_file() {
            return Err(layout::not_an_image());
        }
        let file = File::open(path)?;
        let version = FileVersion::of(&file)?;
        let layout = match self.layout.take().filter(|it| it.0 == version) {
            _ if metadata.is_dir() => Layout::Folder(path.into()),
            Some((_, layout)) => layout,
            None => Layout::of_archive(file, task)?,
        };
        Ok(&self.layout.insert((version, layout)).1)
    }

    fn fetch(
        &mut self,
        reference: &Reference,
        digest: &Digest,
        task: &Task<'_>,
    ) -> Result<StoredImage> {
        match reference {
            Reference::Registry(reference) => Registry { reference, task }.pull(digest),
            Reference::File(path) => self.layout(path, task)?.image(digest),
        }
    }
}

impl ImageStore {
    /// The digest to pin, which is that of the manifest for linux/arm64. The older format of `docker save` has no
    /// manifest, so it gives the image's ID. A registry is asked every time, but for no layer.
    ///
    /// # Errors
    /// The image cannot be found or read, or has no build for arm64; or `observer` has cancelled.
    pub fn resolve_container(
        &self,
        reference: &Reference,
        observer: &dyn Observer,
    ) -> Result<Digest> {
        let task = &self.container_task(reference, observer);
        match reference {
            Reference::Registry(reference) => Registry { reference, task }.resolve(),
            Reference::File(path) if path.ends_with(compose_engine::ARCHIVE) && !path.exists() => {
                let problem = match compose_engine::fetch(path, observer) {
                    Ok(true) => return self.container_cache().layout(path, task)?.resolve(),
                    Ok(false) => "is missing, and has the engine that Compose guests run".into(),
                    Err(error) => format!(
                        "has the engine that Compose guests run, and cannot be made from Debian's packages ({error})"
                    ),
                };
                Err(error::refused(problem, compose_engine::HOW_TO_GET))
            }
            Reference::File(path) => self.container_cache().layout(path, task)?.resolve(),
        }
    }

    /// The settings of the image with a pinned `digest`. No layer is fetched.
    ///
    /// # Errors
    /// Those of [`Self::resolve_container`], or its source no longer has that digest.
    pub fn container_config(
        &self,
        reference: &Reference,
        digest: &Digest,
        observer: &dyn Observer,
    ) -> Result<ImageConfig> {
        let mut cache = self.container_cache();
        if let Some(config) = cache.configs.get(digest) {
            return Ok(config.clone());
        }
        let task = &self.container_task(reference, observer);
        let configuration = match reference {
            Reference::Registry(reference) => {
                let registry = Registry { reference, task };
                registry.configuration(digest, &registry.manifest(digest)?.into_manifest()?)?
            }
            Reference::File(_) => cache.fetch(reference, digest, task)?.configuration,
        };
        let config = configuration.into_image_config()?;
        cache.configs.insert(digest.clone(), config.clone());
        Ok(config)
    }

    /// Fetches, verifies and converts the image with a pinned `digest`, unless this store has done so before.
    ///
    /// # Errors
    /// Those of [`Self::container_config`]; the image is damaged or beyond a limit; or the scratch folder is full.
    pub fn build_container(
        &self,
        reference: &Reference,
        digest: &Digest,
        observer: &dyn Observer,
    ) -> Result<ContainerImage> {
        let task = &self.container_task(reference, observer);
        let mut cache = self.container_cache();
        if !cache.file_systems.contains_key(digest) {
            squashfs::check_installed()?;
            let image = MergedImage::read(cache.fetch(reference, digest, task)?, task)?;
            let file = squashfs::make(&image, task)?;
            cache.configs.insert(digest.clone(), image.config);
            cache.file_systems.insert(digest.clone(), file);
        }
        let file = &cache.file_systems[digest];
        let content = Content::part(file.try_clone()?, 0, file.metadata()?.len());
        Ok(ContainerImage {
            disk: DiskImage::new(content, Path::new(&task.name), None)?,
            config: cache.configs[digest].clone(),
        })
    }

    /// Writes the tar stream that a build would convert. It lets tests and fuzzers do without `mksquashfs`.
    #[doc(hidden)]
    pub fn merge_container(
        &self,
        reference: &Reference,
        output: &mut dyn Write,
    ) -> Result<ImageConfig> {
        let digest = self.resolve_container(reference, &())?;
        let task = &self.container_task(reference, &());
        let mut cache = self.container_cache();
        let image = MergedImage::read(cache.fetch(reference, &digest, task)?, task)?;
        image.write(output, task)?;
        Ok(image.config)
    }

    fn container_task<'a>(&'a self, reference: &Reference, observer: &'a dyn Observer) -> Task<'a> {
        let file_name = reference.path().and_then(Path::file_name);
        Task {
            name: file_name.map_or_else(|| reference.to_string(), |it| it.display().to_string()),
            max_bytes: limits::MAX_IMAGE_BYTES,
            folder: self.folder.as_deref(),
            observer,
        }
    }

    /// The lock is held while an archive is read, because all its blobs share one file position.
    fn container_cache(&self) -> MutexGuard<'_, Cache> {
        self.containers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
