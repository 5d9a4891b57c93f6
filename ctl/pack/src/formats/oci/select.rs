//! Finds the image for linux/arm64 in an index.

use std::collections::BTreeSet;

use super::Digest;
use super::documents::{Configuration, Descriptor, IndexOrManifest, Manifest, Platform};
use super::error::{Result, check_count, lacks_arm64, printable, refused};
use super::limits::MAX_MANIFESTS;
use crate::formats::image_store::ImageError;

/// Supplies an image's documents, verified against their digests.
pub trait Source {
    /// False if an archive's index lists a platform that was not exported.
    fn has(&self, digest: &Digest) -> bool;
    fn manifest(&self, digest: &Digest) -> Result<IndexOrManifest>;
    /// `digest` is that of the manifest.
    fn configuration(&self, digest: &Digest, manifest: &Manifest) -> Result<Configuration>;
}

/// Collects the images for arm64, and the names of the other platforms.
#[derive(Default)]
pub struct Selection {
    found: Vec<Digest>,
    other_platforms: BTreeSet<String>,
    manifests_read: usize,
    /// Why an entry was passed over. Archives can list signatures and attestations beside the image.
    artifact_error: Option<ImageError>,
}

impl Selection {
    pub fn add_image(&mut self, digest: &Digest, platform: &Platform) {
        if platform.is_arm64() {
            self.found.push(digest.clone());
        } else if !platform.is_attestation() {
            self.other_platforms
                .insert(printable(&platform.to_string()));
        }
    }

    /// Adds a manifest's image, or the best one of an index.
    pub fn add_document(
        &mut self,
        source: &dyn Source,
        digest: &Digest,
        document: IndexOrManifest,
    ) -> Result<()> {
        let Some(mut entries) = document.manifests else {
            let configuration = source.configuration(digest, &document.into_manifest()?)?;
            self.add_image(digest, &configuration.platform());
            return Ok(());
        };
        entries.sort_by_key(|it| !it.platform.as_ref().is_some_and(Platform::is_baseline));
        let found_before = self.found.len();
        for entry in &entries {
            self.add_entry(source, entry)?;
            if self.found.len() > found_before {
                break;
            }
        }
        Ok(())
    }

    /// Believes the platform that an index states, since registries ration manifests. A build checks it again.
    pub fn add_entry(&mut self, source: &dyn Source, entry: &Descriptor) -> Result<()> {
        match &entry.platform {
            _ if !source.has(&entry.digest) => {}
            Some(platform) if !entry.is_index() => self.add_image(&entry.digest, platform),
            _ => {
                self.manifests_read += 1;
                check_count(self.manifests_read, MAX_MANIFESTS, "manifests")?;
                let document = source.manifest(&entry.digest)?;
                match document.is_artifact() {
                    true => self.artifact_error = document.into_manifest().err(),
                    false => self.add_document(source, &entry.digest, document)?,
                }
            }
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<Digest> {
        // An archive lists an image once for each of its tags.
        self.found.dedup();
        match &self.found[..] {
            [] => Err(match self.artifact_error {
                Some(error) if self.other_platforms.is_empty() => error,
                _ => lacks_arm64(&Vec::from_iter(self.other_platforms)),
            }),
            [digest] => Ok(digest.clone()),
            _ => Err(refused(
                "holds several images for linux/arm64",
                "export only one, for example with `docker save NAME:TAG`",
            )),
        }
    }
}
