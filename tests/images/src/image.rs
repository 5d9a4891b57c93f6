//! Images, and the OCI layouts that hold them.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::{NamedTempFile, TempDir};

use crate::{Layer, run};

const ZSTD_SKIPPABLE_FRAME: &[u8] = b"\x50\x2a\x4d\x18\x04\0\0\0skip";

/// How a layer is stored.
#[derive(Clone, Copy, Debug)]
pub enum Encoding {
    /// As it is.
    Plain,
    /// In gzip's format, at level 0 to save time.
    Gzip,
    /// In several frames with skippable ones between them, like `zstd:chunked`.
    Zstd,
}

impl Encoding {
    /// Returns the end of the media type, and the blob.
    fn encode(self, tar: &[u8]) -> (&'static str, Vec<u8>) {
        match self {
            Self::Plain => ("layer.v1.tar", tar.into()),
            Self::Gzip => {
                let mut encoder =
                    flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
                encoder.write_all(tar).unwrap();
                ("layer.v1.tar+gzip", encoder.finish().unwrap())
            }
            Self::Zstd => {
                let mut blob = Vec::new();
                for part in tar.chunks(tar.len() / 2 + 1) {
                    let mut file = NamedTempFile::new().unwrap();
                    file.write_all(part).unwrap();
                    blob.extend(run(Command::new("zstd").arg("-c").arg(file.path())));
                    blob.extend(ZSTD_SKIPPABLE_FRAME);
                }
                ("layer.v1.tar+zstd", blob)
            }
        }
    }
}

/// An image in memory. A test may change its documents to make them wrong.
#[derive(Clone)]
pub struct Image {
    /// The whole configuration.
    pub configuration: Value,
    /// The manifest, without the configuration's digest and size.
    pub manifest: Value,
    blobs: Vec<Vec<u8>>,
}

impl Default for Image {
    fn default() -> Self {
        Self::new()
    }
}

impl Image {
    /// An image for linux/arm64 without layers or settings.
    pub fn new() -> Self {
        Self {
            configuration: json!({
                "os": "linux",
                "architecture": "arm64",
                "rootfs": {"type": "layers", "diff_ids": []},
            }),
            manifest: json!({
                "schemaVersion": 2,
                "mediaType": media_type("manifest.v1+json"),
                "config": {"mediaType": media_type("config.v1+json")},
                "layers": [],
            }),
            blobs: Vec::new(),
        }
    }

    /// An image that cannot run, with this text in `/version`.
    pub fn tiny(version: &str) -> Self {
        Self::new()
            .layer(Layer::new().file("version", version))
            .config(json!({"Cmd": ["/bin/app"]}))
    }

    /// Adds a layer above the others.
    pub fn layer(self, layer: Layer) -> Self {
        self.tar_layer(&layer.into_tar(), Encoding::Gzip)
    }

    /// Adds any bytes as a layer.
    pub fn tar_layer(mut self, tar: &[u8], encoding: Encoding) -> Self {
        let (kind, blob) = encoding.encode(tar);
        let push = |list: &mut Value, item: Value| list.as_array_mut().unwrap().push(item);
        push(
            &mut self.configuration["rootfs"]["diff_ids"],
            digest(tar).into(),
        );
        push(&mut self.manifest["layers"], descriptor(kind, &blob));
        self.blobs.push(blob);
        self
    }

    /// Replaces the settings: `Cmd`, `Env`, `Volumes` and so on.
    pub fn config(mut self, settings: Value) -> Self {
        self.configuration["config"] = settings;
        self
    }

    /// Sets the architecture, which a variant may follow: `amd64`, `arm/v7`.
    pub fn architecture(mut self, name: &str) -> Self {
        for (key, value) in ["architecture", "variant"].into_iter().zip(name.split('/')) {
            self.configuration[key] = value.into();
        }
        self
    }

    /// The digest of its manifest.
    pub fn digest(&self) -> String {
        digest(self.manifest_text().as_bytes())
    }

    /// The digests of its manifest, its configuration and its layers.
    pub fn blob_digests(&self) -> Vec<String> {
        let documents = [
            self.digest(),
            digest(self.configuration.to_string().as_bytes()),
        ];
        documents
            .into_iter()
            .chain(self.blobs.iter().map(|it| digest(it)))
            .collect()
    }

    /// Writes it as an OCI archive.
    pub fn write_archive(&self, path: &Path) {
        Layout::of(&[self]).write_archive(path);
    }

    fn manifest_text(&self) -> String {
        let (mut manifest, configuration) = (self.manifest.clone(), self.configuration.to_string());
        manifest["config"]["digest"] = digest(configuration.as_bytes()).into();
        manifest["config"]["size"] = configuration.len().into();
        manifest.to_string()
    }
}

/// An OCI layout in a temporary folder. Its first entry has the tag `latest`.
pub struct Layout(TempDir);

impl Layout {
    /// A layout that lists these images side by side.
    pub fn of(images: &[&Image]) -> Self {
        Self::with(|layout| images.iter().map(|it| layout.add_image(it)).collect())
    }

    /// A layout with one multi-platform index of these images.
    pub fn multi_platform(images: &[&Image]) -> Self {
        Self::with(|layout| {
            let entries = images.iter().map(|image| {
                let mut entry = layout.add_image(image);
                for key in ["os", "architecture", "variant"] {
                    entry["platform"][key] = image.configuration[key].clone();
                }
                // Debian 13's skopeo would add this, and so could not push the index unchanged.
                if image.manifest_text().contains("+zstd") {
                    entry["annotations"]["io.github.containers.compression.zstd"] = "true".into();
                }
                entry
            });
            vec![layout.add_blob("index.v1+json", index(entries.collect()).as_bytes())]
        })
    }

    /// Its folder.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// The file of the blob with this digest.
    pub fn blob_path(&self, digest: &str) -> PathBuf {
        self.path().join("blobs").join(digest.replace(':', "/"))
    }

    /// Writes it as an OCI archive.
    pub fn write_archive(&self, path: &Path) {
        let mut archive = tar::Builder::new(File::create(path).unwrap());
        archive.sparse(false);
        archive.append_dir_all(".", self.path()).unwrap();
        archive.finish().unwrap();
    }

    fn with(add_entries: impl FnOnce(&Self) -> Vec<Value>) -> Self {
        let layout = Self(TempDir::new().unwrap());
        let path = |name| layout.path().join(name);
        fs::create_dir_all(path("blobs/sha256")).unwrap();
        let mut entries = add_entries(&layout);
        entries[0]["annotations"]["org.opencontainers.image.ref.name"] = "latest".into();
        fs::write(path("index.json"), index(entries)).unwrap();
        fs::write(path("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#).unwrap();
        layout
    }

    fn add_image(&self, image: &Image) -> Value {
        for blob in &image.blobs {
            fs::write(self.blob_path(&digest(blob)), blob).unwrap();
        }
        self.add_blob("config.v1+json", image.configuration.to_string().as_bytes());
        self.add_blob("manifest.v1+json", image.manifest_text().as_bytes())
    }

    fn add_blob(&self, kind: &str, bytes: &[u8]) -> Value {
        fs::write(self.blob_path(&digest(bytes)), bytes).unwrap();
        descriptor(kind, bytes)
    }
}

/// The digest of these bytes, with `sha256:` before it.
pub fn digest(bytes: &[u8]) -> String {
    let digits: String = Sha256::digest(bytes)
        .iter()
        .map(|it| format!("{it:02x}"))
        .collect();
    format!("sha256:{digits}")
}

fn media_type(kind: &str) -> String {
    format!("application/vnd.oci.image.{kind}")
}

fn descriptor(kind: &str, bytes: &[u8]) -> Value {
    json!({"mediaType": media_type(kind), "digest": digest(bytes), "size": bytes.len()})
}

fn index(entries: Vec<Value>) -> String {
    json!({"schemaVersion": 2, "mediaType": media_type("index.v1+json"), "manifests": entries})
        .to_string()
}
