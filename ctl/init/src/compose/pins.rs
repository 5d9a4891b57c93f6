//! Keeps a project on the images that it had when it was taken down. The caller holds the engine's lock.
//!
//! Projects share tags, and Compose knows an image only by its tag. So while Compose starts a project with pins, the
//! tags point at the pinned images. The next update that the project takes part in ends that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;

use super::Engine;
use super::docker::Docker;
use super::store::{Project, RUNNING, Stage};
use crate::storage::tree::if_present;

const DOCKER_HUB: &str = "docker.io";
const PINS: &str = "pins";
/// Records where the tags belong while they point at pinned images.
const BORROWED_TAGS: &str = "borrowed-tags";

/// The ID of the image that each reference stands for.
pub type Images = BTreeMap<String, String>;

/// Spells a reference out as Docker does, so that `redis` and `docker.io/library/redis:latest` are equal.
pub fn canonical(reference: &str) -> String {
    let is_registry =
        |it: &str| it == "localhost" || it.contains(['.', ':']) || it.contains(char::is_uppercase);
    let (registry, path) = match reference.split_once('/') {
        Some(("index.docker.io", path)) => (DOCKER_HUB, path),
        Some((registry, path)) if is_registry(registry) => (registry, path),
        _ => (DOCKER_HUB, reference),
    };
    let is_official = registry == DOCKER_HUB && !path.contains('/');
    let namespace = if is_official { "library/" } else { "" };
    let tag = if path.contains(':') { "" } else { ":latest" };
    format!("{registry}/{namespace}{path}{tag}")
}

impl<D: Docker> Engine<D> {
    /// A project's pins, by the references that its files have now.
    pub(super) fn pins(&self, project: &Project) -> io::Result<Images> {
        let recorded: Images = self.store.record(&project.name, PINS)?;
        let pin = |reference: &String| {
            let tag = canonical(reference);
            let (_, id) = recorded.iter().find(|it| canonical(it.0) == tag)?;
            Some((reference.clone(), id.clone()))
        };
        Ok(project.images.values().filter_map(pin).collect())
    }

    /// Pins a project to the images that it has, whatever moves their tags later. It can be repeated.
    pub(super) fn pin_images(&self, project: &Project) -> io::Result<()> {
        let mut pins = self.pins(project)?;
        let containers = match self.store.is_outdated(&project.name) {
            true => Vec::new(),
            false => self.containers_of(project)?,
        };
        // After a failed `up`, the containers have the earlier files' references, to which the user may return.
        let references = project
            .images
            .values()
            .chain(containers.iter().map(|it| &it.image));
        // A reference with a digest cannot move.
        for reference in references.filter(|it| !it.contains('@')) {
            let tag = canonical(reference);
            let users = containers.iter().filter(|it| canonical(&it.image) == tag);
            let mut ids = BTreeSet::from_iter(users.map(|it| it.image_id.clone()));
            let id = match (ids.len(), pins.remove(reference)) {
                (1, _) => ids.pop_first(),
                (_, Some(pinned)) => Some(pinned),
                (_, None) => self.docker.image_id(reference)?,
            };
            pins.extend(id.map(|it| (reference.clone(), it)));
        }
        self.store.set_record(&project.name, PINS, &pins)
    }

    /// Prepares a project for an update that is about to move tags. It takes part unless it is down.
    pub(super) fn update_pins(&self, name: &str) -> io::Result<()> {
        if self.store.first(name, &RUNNING)?.is_none()
            && let Some(project) = self.store.first(name, &[Stage::Down])?
        {
            // Version 0.3.0 took projects down without pinning them.
            return self.pin_images(&project);
        }
        self.store.set_record(name, PINS, &Images::new())
    }

    pub(super) fn with_pinned_images(
        &self,
        project: &Project,
        work: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.return_tags()?;
        let (mut pins, mut tags) = (Images::new(), Images::new());
        for (reference, pinned) in self.pins(project)? {
            let tagged = self.docker.image_id(&reference)?;
            if tagged.as_ref() != Some(&pinned) {
                tags.extend(tagged.map(|it| (reference.clone(), it)));
                pins.insert(reference, pinned);
            }
        }
        match pins.is_empty() {
            true => work()?,
            false => self.with_borrowed_tags(&tags, &pins, work)?,
        }
        // A project that runs follows the tags that have not moved, for example to an image that is built again.
        self.store.set_record(&project.name, PINS, &pins)
    }

    fn with_borrowed_tags(
        &self,
        tags: &Images,
        pins: &Images,
        work: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.store.write_durably(
            &self.store.private(BORROWED_TAGS),
            &serde_json::to_vec(tags)?,
        )?;
        let result = self.move_tags_if_present(pins).and_then(|()| work());
        self.return_tags().and(result)
    }

    /// Moves borrowed tags back, also after a crash.
    pub(super) fn return_tags(&self) -> io::Result<()> {
        let path = self.store.private(BORROWED_TAGS);
        if let Some(json) = if_present(fs::read(&path))? {
            self.move_tags_if_present(&serde_json::from_slice(&json)?)?;
            self.store.flush()?;
            fs::remove_file(path)?;
            self.store.flush()?;
        }
        Ok(())
    }
}
