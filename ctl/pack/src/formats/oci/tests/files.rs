//! Archives, layouts and the documents in them.

use std::fs;
use std::process::Command;

use hearth_init_protocol::image::{HealthCheck, ImageConfig};
use serde_json::json;
use tempfile::{NamedTempFile, tempdir};
use test_images::{Encoding, Image, Layer, Layout, run};

use super::{assert_refused, build, file, merge, merge_image, resolve};
use crate::ImageStore;

#[test]
fn every_kind_of_file_gives_the_same_image() {
    let repeated = Layer::new().file("a", "1").into_tar();
    let image = Image::tiny("1")
        .tar_layer(&repeated, Encoding::Gzip)
        .tar_layer(&repeated, Encoding::Gzip);
    let (layout, folder) = (Layout::of(&[&image]), tempdir().unwrap());
    let path = |name| folder.path().join(name);
    layout.write_archive(&path("oci.tar"));
    run(Command::new("skopeo")
        .args(["--insecure-policy", "copy"])
        .arg(format!("oci:{}", layout.path().display()))
        .arg(format!("docker-archive:{}", path("saved.tar").display())));
    run(Command::new("gzip").arg("-k").arg(path("saved.tar")));
    run(Command::new("zstd").arg(path("oci.tar")));
    let expected = merge(&file(layout.path())).unwrap();
    for name in ["oci.tar", "oci.tar.zst", "saved.tar", "saved.tar.gz"] {
        assert!(merge(&file(&path(name))).unwrap() == expected, "{name}");
    }
    assert_eq!(
        resolve(&file(&path("oci.tar.zst"))).unwrap(),
        image.digest()
    );
}

#[test]
fn docker_save_may_link_a_layer_and_is_verified() {
    let layer = |text| Layer::new().file("a", text).into_tar();
    let image = Image::new().tar_layer(&layer("1"), Encoding::Plain);
    let id = &image.blob_digests()[1];
    let name = format!("{}.json", id.trim_start_matches("sha256:"));
    let archive = NamedTempFile::new().unwrap();
    let save = |text, config_suffix| {
        let members = Layer::new()
            .symlink("2/layer.tar", "../1/layer.tar")
            .file("1/layer.tar", layer(text))
            .file(&name, format!("{}{config_suffix}", image.configuration))
            .file(
                "manifest.json",
                json!([{"Config": name, "Layers": ["2/layer.tar"]}]).to_string(),
            );
        fs::write(&archive, members.into_tar()).unwrap();
        file(archive.path())
    };
    assert_eq!(resolve(&save("1", "")).unwrap(), *id);
    assert!(merge(&save("1", "")).unwrap() == merge_image(&image).unwrap());
    assert_refused(merge(&save("2", "")), "does not match its digest");
    assert_refused(merge(&save("1", " ")), "does not match its digest");
}

#[test]
fn every_digest_is_verified() {
    let mut image = Image::tiny("1");
    for digest in image.blob_digests() {
        let layout = Layout::of(&[&image]);
        // This changes neither the meaning of JSON nor what a layer decompresses to.
        let mut bytes = fs::read(layout.blob_path(&digest)).unwrap();
        bytes.push(b' ');
        fs::write(layout.blob_path(&digest), bytes).unwrap();
        assert_refused(
            merge(&file(layout.path())),
            &format!("{} does not match", &digest[7..19]),
        );
    }
    image.configuration["rootfs"]["diff_ids"][0] = test_images::digest(b"other").into();
    assert_refused(merge_image(&image), "does not match its digest");
    image.configuration["rootfs"]["diff_ids"] = json!([]);
    assert_refused(merge_image(&image), "different numbers of layers");
}

#[test]
fn the_baseline_arm64_image_is_chosen_among_those_present() {
    let [amd64, v9, v8] =
        ["amd64", "arm64/v9", "arm64/v8"].map(|it| Image::tiny("1").architecture(it));
    let layout = Layout::multi_platform(&[&amd64, &v9, &v8]);
    for best in [&v8, &v9] {
        assert_eq!(resolve(&file(layout.path())).unwrap(), best.digest());
        fs::remove_file(layout.blob_path(&best.digest())).unwrap();
    }
    assert_refused(resolve(&file(layout.path())), "only for linux/amd64;");
    assert_eq!(
        resolve(&file(Layout::of(&[&v8, &amd64, &v8]).path())).unwrap(),
        v8.digest()
    );
    assert_refused(
        resolve(&file(Layout::of(&[&v8, &v9]).path())),
        "several images",
    );
    let pinned = build(
        &ImageStore::default(),
        &file(layout.path()),
        &amd64.digest(),
        &(),
    );
    assert_refused(pinned, "only for linux/amd64;");
}

#[test]
fn an_artifact_beside_the_image_is_ignored() {
    let (image, mut signature) = (Image::tiny("1"), Image::tiny("2"));
    signature.manifest["config"]["mediaType"] = "application/vnd.oci.empty.v1+json".into();
    let layout = Layout::of(&[&signature, &image]);
    assert_eq!(resolve(&file(layout.path())).unwrap(), image.digest());
}

#[test]
fn replaced_truncated_and_foreign_files_are_refused() {
    let archive = NamedTempFile::new().unwrap();
    let reference = file(archive.path());
    Image::tiny("2").write_archive(archive.path());
    let pinned = build(
        &ImageStore::default(),
        &reference,
        &Image::tiny("1").digest(),
        &(),
    );
    assert_refused(pinned, "no longer holds the pinned image");
    let exported = Layer::new().file("etc/motd", [1; 2000]).into_tar();
    for (bytes, expected) in [
        (&exported[..], "docker export"),
        (&exported[..1000], "cut short"),
        (b"<html>", "is not an OCI archive"),
        (b"", "is not an OCI archive"),
    ] {
        fs::write(&archive, bytes).unwrap();
        assert_refused(resolve(&reference), expected);
    }
}

#[test]
fn unusable_documents_are_refused() {
    let changed = |change: fn(&mut Image)| {
        let mut image = Image::tiny("1");
        change(&mut image);
        merge_image(&image)
    };
    assert_refused(
        changed(|it| it.manifest["layers"][0]["urls"] = json!(["elsewhere"])),
        "stored outside",
    );
    assert_refused(
        changed(|it| it.manifest["layers"][0]["size"] = u64::MAX.into()),
        "64 GiB for all layers",
    );
    assert_refused(
        changed(|it| it.manifest["layers"][0]["digest"] = "sha256:../x".into()),
        "a digest is",
    );
    assert_refused(
        changed(|it| it.manifest["config"]["mediaType"] = "chart\n".into()),
        "of the type chart",
    );
    assert_refused(
        changed(|it| it.configuration["comment"] = "x".repeat(4 << 20).into()),
        "4 MiB",
    );
    assert_refused(
        changed(|it| it.configuration["config"]["Env"] = json!(["x".repeat(256 << 10)])),
        "256 KiB",
    );
    assert_refused(
        changed(|it| it.configuration["config"]["Volumes"] = json!({"/\x1b": {}})),
        "control character",
    );
}

#[test]
fn settings_get_dockers_defaults() {
    let config = |settings| merge_image(&Image::new().config(settings)).unwrap().1;
    let words = |text: &str| Vec::from_iter(text.split(' ').map(String::from));
    let empty = json!({"Cmd": null, "Volumes": null, "Healthcheck": {"Test": ["NONE"]}});
    assert_eq!(config(empty), ImageConfig::default());
    let full = json!({
        "Entrypoint": ["/init"], "Cmd": ["a", "b"], "Env": ["A=1"], "WorkingDir": "/srv", "User": "app:app",
        "Volumes": {"/b": {}, "/a": {}}, "StopSignal": "SIGINT",
        "Healthcheck": {"Test": ["CMD-SHELL", "check"], "Interval": 2_000_000_000},
    });
    let expected = ImageConfig {
        entrypoint: words("/init"),
        command: words("a b"),
        env: words("A=1"),
        workdir: "/srv".into(),
        user: "app:app".into(),
        volumes: words("/a /b"),
        stop_signal: "SIGINT".into(),
        health_check: Some(HealthCheck {
            command: words("/bin/sh -c check"),
            interval_ms: 2000,
            timeout_ms: 30_000,
            start_period_ms: 0,
            retries: 3,
        }),
    };
    assert_eq!(config(full), expected);
    let by_hand = config(json!({"user": "app:app", "EntryPoint": ["/init"]}));
    assert_eq!(
        (by_hand.user, by_hand.entrypoint),
        (expected.user, expected.entrypoint)
    );
    for (form, command) in [("CMD", "check"), ("CMD-SHELL", "bash -ec check")] {
        let settings = json!({"Shell": ["bash", "-ec"], "Healthcheck": {"Test": [form, "check"]}});
        assert_eq!(
            config(settings).health_check.unwrap().command,
            words(command)
        );
    }
}
