//! Opens disk and container images with the client's progress sink, cancel token and error codes.

use std::fmt;
use std::path::{Path, PathBuf};

use hearth_init_protocol::image::ImageConfig;
use hearth_pack::oci::{ContainerImage, Digest, Reference};
use hearth_pack::{DiskImage, ImageError, ImageSource, ImageStore, Observer};

use crate::{Client, Code, Environment, Error, Meter, Result};

impl Client {
    /// Opens an image. What had to be unpacked stays in a scratch file for later calls, until the client is dropped.
    ///
    /// # Errors
    /// Those of [`Environment::open_image_in`].
    pub fn open_image(&self, source: &ImageSource, max_bytes: Option<u64>) -> Result<DiskImage> {
        self.open_image_in(&self.images, source, max_bytes)
    }

    /// The digest that a container image has now. No layer is fetched.
    ///
    /// # Errors
    /// Those of [`ImageStore::resolve_container`].
    pub fn resolve_container(&self, reference: &Reference) -> Result<Digest> {
        self.images
            .resolve_container(reference, &Reporter::new(self))
            .map_err(|error| named_error(&reference.to_string(), error))
    }

    /// The settings of a pinned container image. No layer is fetched.
    ///
    /// # Errors
    /// Those of [`ImageStore::container_config`].
    pub fn container_config(&self, reference: &Reference, digest: &Digest) -> Result<ImageConfig> {
        self.images
            .container_config(reference, digest, &Reporter::new(self))
            .map_err(|error| named_error(&reference.to_string(), error))
    }

    /// Pulls a pinned container image. Its squashfs stays in a scratch file until the client is dropped.
    ///
    /// # Errors
    /// Those of [`ImageStore::build_container`].
    pub fn build_container(
        &self,
        reference: &Reference,
        digest: &Digest,
    ) -> Result<ContainerImage> {
        self.images
            .build_container(reference, digest, &Reporter::new(self))
            .map_err(|error| named_error(&reference.to_string(), error))
    }
}

impl Environment {
    /// Opens an image, which `store` fetches and unpacks unless it has done so before. See [`ImageStore::open`].
    ///
    /// # Errors
    /// It cannot be fetched or read, is not a disk, or unpacks to more than `max_bytes`.
    pub fn open_image_in(
        &self,
        store: &ImageStore,
        source: &ImageSource,
        max_bytes: Option<u64>,
    ) -> Result<DiskImage> {
        store
            .open(source, max_bytes, &Reporter::new(self))
            .map_err(|error| image_error(source, error))
    }

    /// The file that holds an image. A URL is downloaded into the cache, unless it is there.
    ///
    /// # Errors
    /// The download fails, or has another digest.
    pub fn fetch_image(&self, source: &ImageSource) -> Result<PathBuf> {
        ImageStore::default()
            .fetch(source, &Reporter::new(self))
            .map_err(|error| image_error(source, error))
    }
}

fn image_error(source: &ImageSource, error: ImageError) -> Error {
    let name = source.to_string();
    match error {
        ImageError::Cancelled if matches!(source, ImageSource::Url(_)) => Code::Cancelled.error(format!(
            "cancelled while reading {name}; an unfinished download resumes when you repeat the command"
        )),
        error => named_error(&name, error),
    }
}

fn named_error(name: &str, error: ImageError) -> Error {
    match error {
        ImageError::Unusable(why) => why.into_failure(Path::new(name)).into(),
        ImageError::NoSpace(why) => {
            Error::from(why.into_failure(Path::new(name))).with_code(Code::NoSpace)
        }
        ImageError::Cancelled => Code::Cancelled.error(format!("cancelled while reading {name}")),
    }
}

struct Reporter<'a> {
    environment: &'a Environment,
    meter: Meter,
}

impl<'a> Reporter<'a> {
    fn new(environment: &'a Environment) -> Self {
        Self {
            environment,
            meter: environment.meter("preparing an image"),
        }
    }
}

impl Observer for Reporter<'_> {
    fn status(&self, text: fmt::Arguments<'_>) {
        self.meter.status(text.to_string());
    }

    fn note(&self, text: &str) {
        self.environment.note(text);
    }

    fn is_cancelled(&self) -> bool {
        self.environment.is_cancelled()
    }
}
