//! Pulls from `docker-registry`.

use std::process::Command;
use std::{env, fs};

use serde_json::json;
use tempfile::tempdir;
use test_images::{Encoding, Image, Layer, Layout, Registry, run};

use super::front::{Fault, Front};
use super::{
    Activities, assert_refused, build, build_image, merge, merge_image, reruns_with, resolve,
};
use crate::oci::Reference;
use crate::oci::pull_folder::PullFolder;
use crate::oci::registry::explain;
use crate::{ImageError, ImageStore};

const ACTIVITIES: [&str; 5] = ["looking", "pulling", "verifying", "reading", "merging"];

fn push(registry: &Registry, image: &Image) -> Reference {
    registry.push("app:1", image).parse().unwrap()
}

#[test]
fn a_pinned_image_is_pulled_once_even_after_its_tag_has_moved() {
    let registry = Registry::start();
    let image = Image::tiny("1")
        .tar_layer(&Layer::new().file("a", "1").into_tar(), Encoding::Zstd)
        .config(json!({"Healthcheck": {"Test": ["CMD", "check"]}}));
    let layout = Layout::multi_platform(&[&Image::tiny("1").architecture("amd64"), &image]);
    let reference = registry
        .push_layout("app:1", layout.path())
        .parse()
        .unwrap();
    let digest = resolve(&reference).unwrap();
    assert_eq!(digest, image.digest());

    push(&registry, &Image::tiny("2"));
    assert_eq!(resolve(&reference).unwrap(), Image::tiny("2").digest());
    assert_eq!(
        resolve(&format!("{reference}@{digest}").parse().unwrap()).unwrap(),
        digest
    );
    let (store, activities) = (ImageStore::default(), Activities::default());
    let config = store.container_config(&reference, &digest.parse().unwrap(), &());
    assert_eq!(config.unwrap().health_check.unwrap().command, ["check"]);
    let expected = build_image(&image);
    for _ in 0..2 {
        assert!(build(&store, &reference, &digest, &activities).unwrap() == expected);
        assert_eq!(*activities.seen.lock().unwrap(), ACTIVITIES);
    }
}

#[test]
fn dockers_own_manifest_list_is_pulled() {
    let (registry, image) = (Registry::start(), Image::tiny("1"));
    let layout = Layout::multi_platform(&[&Image::tiny("2").architecture("amd64"), &image]);
    let name = format!("{}/app", registry.host());
    run(Command::new("skopeo")
        .args([
            "--insecure-policy",
            "copy",
            "--all",
            "--format=v2s2",
            "--dest-tls-verify=false",
        ])
        .args([
            format!("oci:{}", layout.path().display()),
            format!("docker://{name}"),
        ]));
    assert!(merge(&name.parse().unwrap()).unwrap() == merge_image(&image).unwrap());
}

#[test]
fn missing_tags_and_platforms_are_named() {
    let registry = Registry::start();
    let [amd64, arm, mut attestation] =
        ["amd64", "arm/v7", "unknown"].map(|it| Image::tiny("1").architecture(it));
    attestation.configuration["os"] = "unknown".into();
    let layout = Layout::multi_platform(&[&amd64, &arm, &attestation]);
    let index = registry.push_layout("app:all", layout.path());
    assert_refused(
        resolve(&index.parse().unwrap()),
        "only for linux/amd64, linux/arm/v7;",
    );
    assert_refused(resolve(&push(&registry, &amd64)), "only for linux/amd64;");
    assert_refused(
        resolve(&format!("{index}-typo").parse().unwrap()),
        "check its name, and its tag",
    );
}

#[test]
fn a_corrupted_blob_is_refused() {
    let (registry, image) = (Registry::start(), Image::tiny("1"));
    let reference = push(&registry, &image);
    for digest in image.blob_digests().iter().rev() {
        let mut bytes = fs::read(registry.blob_path(digest)).unwrap();
        bytes.push(b' ');
        fs::write(registry.blob_path(digest), bytes).unwrap();
        assert_refused(
            build(&ImageStore::default(), &reference, &image.digest(), &()),
            "does not match its digest",
        );
    }
}

#[test]
fn credentials_come_from_dockers_file() {
    if !reruns_with("DOCKER_CONFIG", tempdir().unwrap().path()) {
        return;
    }
    let (registry, image) = (Registry::start_private(), Image::tiny("1"));
    let reference = push(&registry, &image);
    assert_refused(
        resolve(&reference),
        &format!("`skopeo login {}`", registry.host()),
    );
    fs::write(
        env::var("DOCKER_CONFIG").unwrap() + "/config.json",
        registry.docker_config(),
    )
    .unwrap();
    assert!(merge(&reference).unwrap() == merge_image(&image).unwrap());
}

#[test]
fn tokens_redirects_rate_limits_and_oversized_blobs_are_handled() {
    let (registry, image) = (Registry::start(), Image::tiny("1"));
    push(&registry, &image);
    let pull = |fault| merge(&Front::start(registry.host(), fault).reference("app:1"));
    assert!(pull(Fault::None).unwrap() == merge_image(&image).unwrap());
    assert_refused(pull(Fault::RateLimit), "the rate limit of 127.0.0.1");
    let layer = image.blob_digests().pop().unwrap();
    assert_refused(
        pull(Fault::OversizedBlob(layer)),
        "more than the manifest declares",
    );
}

#[test]
fn cancelling_leaves_no_file_or_process() {
    let (registry, image, folder) = (Registry::start(), Image::tiny("1"), tempdir().unwrap());
    let (reference, store) = (
        push(&registry, &image),
        ImageStore::in_folder(folder.path()),
    );
    let children = || fs::read_to_string("/proc/thread-self/children").ok();
    let children_before = children();
    for activity in ACTIVITIES {
        let observer = Activities {
            cancels_at: Some(activity),
            ..Activities::default()
        };
        let result = build(&store, &reference, &image.digest(), &observer);
        assert!(matches!(result, Err(ImageError::Cancelled)), "{activity}");
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0, "{activity}");
        assert_eq!(children(), children_before, "{activity}");
    }
}

#[test]
fn a_pull_removes_only_the_folders_of_killed_pulls() {
    let parent = tempdir().unwrap();
    let running = PullFolder::create(parent.path()).unwrap();
    let [killed, other] = ["hearth-pull-killed", "other"].map(|it| parent.path().join(it));
    for folder in [&killed, &other] {
        fs::create_dir_all(folder.join("blobs/sha256")).unwrap();
    }
    PullFolder::create(parent.path()).unwrap();
    assert!(running.blobs().exists() && other.exists() && !killed.exists());
}

#[test]
fn tls_failures_come_with_their_remedies() {
    for (cause, remedy) in [
        (
            "http: server gave HTTP response to HTTPS client",
            "`location = \"nas:5000\"` and `insecure = true`",
        ),
        (
            "x509: certificate signed by unknown authority",
            "certs.d/nas:5000/ca.crt",
        ),
        (
            r"dial tcp:\u001b no such host",
            "(dial tcp:  no such host); check the registry's name",
        ),
    ] {
        let errors = format!(
            r#"time="now" level=fatal msg="Error parsing image name \"docker://nas:5000/a\": {cause}""#
        );
        assert_refused::<()>(Err(explain("nas:5000", &errors)), remedy);
    }
}
