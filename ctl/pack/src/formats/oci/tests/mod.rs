//! Tests of container images. Every registry that they name is one that they have started on loopback.

mod acls;
mod files;
mod front;
mod layers;
mod references;
mod registries;
mod squashfs;
mod umoci;

use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::{env, fmt, thread};

use test_images::{Image, Layer, Layout};

use super::error::Result;
use super::{ImageConfig, Reference};
use crate::content::Unusable;
use crate::{ImageError, ImageStore, Observer};

fn image_of(layers: impl IntoIterator<Item = Layer>) -> Image {
    layers.into_iter().fold(Image::new(), Image::layer)
}

fn file(path: &Path) -> Reference {
    Reference::File(path.into())
}

/// The merged tar stream of an image, and its settings.
fn merge(reference: &Reference) -> Result<(Vec<u8>, ImageConfig)> {
    let mut tar = Vec::new();
    let config = ImageStore::default().merge_container(reference, &mut tar)?;
    Ok((tar, config))
}

fn merge_image(image: &Image) -> Result<(Vec<u8>, ImageConfig)> {
    merge(&file(Layout::of(&[image]).path()))
}

fn resolve(reference: &Reference) -> Result<String> {
    ImageStore::default()
        .resolve_container(reference, &())
        .map(String::from)
}

/// The bytes of the squashfs.
fn build(
    store: &ImageStore,
    reference: &Reference,
    digest: &str,
    observer: &dyn Observer,
) -> Result<Vec<u8>> {
    let mut disk = store
        .build_container(reference, &digest.parse().unwrap(), observer)?
        .disk;
    let mut bytes = vec![0; disk.length() as usize];
    disk.read_at(&mut bytes, 0).unwrap();
    Ok(bytes)
}

fn build_image(image: &Image) -> Vec<u8> {
    let layout = Layout::of(&[image]);
    build(
        &ImageStore::default(),
        &file(layout.path()),
        &image.digest(),
        &(),
    )
    .unwrap()
}

#[track_caller]
fn assert_refused<T>(result: Result<T>, expected: &str) {
    let Err(ImageError::Unusable(Unusable::Refused { what, help })) = result else {
        panic!(
            "expected a refusal with {expected:?}, but the error is {:?}",
            result.err()
        );
    };
    let message = format!("{what}; {help}");
    assert!(
        message.contains(expected),
        "{expected:?} is not in {message:?}"
    );
    assert!(!message.contains(char::is_control), "{message:?}");
}

/// Runs the calling test again in a child process that has this variable. Returns true in that process.
fn reruns_with(variable: &str, value: &Path) -> bool {
    const MARKER: &str = "HEARTH_TEST_RERUN";
    if env::var_os(MARKER).is_some() {
        return true;
    }
    let output = test_images::run(
        Command::new(env::current_exe().unwrap())
            .args(["--exact", thread::current().name().unwrap(), "--nocapture"])
            .env(MARKER, "1")
            .env(variable, value),
    );
    assert!(String::from_utf8_lossy(&output).contains(" 1 passed"));
    false
}

/// Records the first word of each status, and cancels at the activity in `cancels_at`.
#[derive(Default)]
struct Activities {
    seen: Mutex<Vec<String>>,
    cancels_at: Option<&'static str>,
}

impl Observer for Activities {
    fn status(&self, text: fmt::Arguments<'_>) {
        let mut seen = self.seen.lock().unwrap();
        seen.extend(text.to_string().split(' ').next().map(String::from));
        seen.dedup();
    }

    fn note(&self, _: &str) {}

    fn is_cancelled(&self) -> bool {
        let seen = self.seen.lock().unwrap();
        seen.iter().any(|it| Some(&**it) == self.cancels_at)
    }
}
