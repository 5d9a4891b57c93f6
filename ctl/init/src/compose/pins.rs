//! Keeps a project on its images when an update moves their tags while it is down. The caller holds the engine's lock.
//!
//! Projects share tags, and Compose knows an image only by its tag. So while Compose starts a project with pins, the
//! tags point at the pinned images. The next update that the project takes part in ends that.

use std::collections::BTreeMap;
use std::fs;
use std::io;

use super::Engine;
use super::docker::Docker;
use super::store::{Project, RUNNING, Stage};
use crate::storage::tree::if_present;

const PINS: &str = "pins";
/// Records where the tags belong while they point at pinned images.
const BORROWED_TAGS: &str = "borrowed-tags";

/// The ID of the image that each reference stands for.
pub type Images = BTreeMap<String, String>;

impl<D: Docker> Engine<D> {
    pub(super) fn pins(&self, project: &Project) -> io::Result<Images> {
        let mut pins: Images = self.store.record(&project.name, PINS)?;
        pins.retain(|reference, _| project.images.values().any(|it| it == reference));
        Ok(pins)
    }

    /// Prepares a project for an update that moves the tags from the `old` images to the `new`. It can be repeated.
    pub(super) fn update_pins(&self, name: &str, old: &Images, new: &Images) -> io::Result<()> {
        let mut pins = Images::new();
        if self.store.first(name, &RUNNING)?.is_none()
            && let Some(project) = self.store.first(name, &[Stage::Down])?
        {
            pins = self.pins(&project)?;
            for reference in project.images.values() {
                if let Some(id) = old
                    .get(reference)
                    .filter(|it| new.get(reference) != Some(it))
                {
                    pins.entry(reference.clone()).or_insert_with(|| id.clone());
                }
            }
        }
        self.store.set_record(name, PINS, &pins)
    }

    pub(super) fn with_pinned_images(
        &self,
        project: &Project,
        work: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let pins = self.pins(project)?;
        if pins.is_empty() {
            return work();
        }
        self.return_tags()?;
        let mut tags = Images::new();
        for reference in pins.keys() {
            tags.extend(
                self.docker
                    .image_id(reference)?
                    .map(|it| (reference.clone(), it)),
            );
        }
        self.store.write_durably(
            &self.store.private(BORROWED_TAGS),
            &serde_json::to_vec(&tags)?,
        )?;
        let result = self.move_tags_if_present(&pins).and_then(|()| work());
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
