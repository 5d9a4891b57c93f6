//! The JSON documents of an image, in the OCI's format and in Docker's. Go writes `null` for an empty list, so most
//! fields are optional.

use std::collections::BTreeMap;
use std::fmt;

use hearth_init_protocol::image::{HealthCheck, ImageConfig};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::Digest;
use super::error::{Result, check_count, check_size, damaged, lacks_arm64, printable, refused};
use super::limits::{MAX_DOCUMENT_BYTES, MAX_IMAGE_BYTES, MAX_LAYERS, MAX_SETTINGS_BYTES};

const CONFIG_TYPES: [&str; 3] = [
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
    // Early versions of Docker wrote this.
    "application/octet-stream",
];
const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];
const DEFAULT_HEALTH_INTERVAL_MS: u64 = 30_000;
const DEFAULT_HEALTH_TIMEOUT_MS: u64 = 30_000;
const DEFAULT_HEALTH_RETRIES: u32 = 3;
const NANOSECONDS_PER_MS: u64 = 1_000_000;

pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).map_err(damaged)
}

pub fn parse_verified<T: DeserializeOwned>(bytes: &[u8], digest: &Digest) -> Result<T> {
    match Digest::of(bytes) == *digest {
        true => parse(bytes),
        false => Err(damaged(format_args!(
            "the manifest or configuration {} does not match its digest",
            digest.short()
        ))),
    }
}

/// Refers to a blob.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default)]
    media_type: String,
    pub digest: Digest,
    size: u64,
    pub platform: Option<Platform>,
    urls: Option<Vec<IgnoredAny>>,
}

impl Descriptor {
    pub fn is_index(&self) -> bool {
        self.media_type.contains(".image.index.") || self.media_type.contains(".manifest.list.")
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Platform {
    pub fn is_arm64(&self) -> bool {
        self.os == "linux" && matches!(&*self.architecture, "arm64" | "aarch64")
    }

    /// True if the image asks for no more than Armv8.0, which every board has.
    pub fn is_baseline(&self) -> bool {
        matches!(
            self.variant.as_deref(),
            None | Some("" | "8" | "v8" | "v8.0")
        )
    }

    /// BuildKit lists an image's provenance as a platform of its own.
    pub fn is_attestation(&self) -> bool {
        self.os == "unknown"
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match self.variant.as_deref() {
            None | Some("") => Ok(()),
            Some(variant) => write!(f, "/{variant}"),
        }
    }
}

/// An index, which has `manifests`, or a manifest. Neither has to state its media type.
#[derive(Deserialize)]
pub struct IndexOrManifest {
    pub manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

/// The blobs of an image that is within the limits.
pub struct Manifest {
    pub config: Digest,
    pub layers: Vec<Digest>,
    /// The sum of their declared sizes.
    pub bytes: u64,
}

impl IndexOrManifest {
    /// True for the manifest of a signature, an attestation or anything else that is no image.
    pub fn is_artifact(&self) -> bool {
        let config = self.config.as_ref();
        config.is_some_and(|it| !CONFIG_TYPES.contains(&&*it.media_type))
    }

    pub fn into_manifest(self) -> Result<Manifest> {
        let is_artifact = self.is_artifact();
        let (Some(config), None) = (self.config, self.manifests) else {
            return Err(refused(
                "has no manifest in the OCI's format or in Docker's schema 2",
                "use a newer build of the image",
            ));
        };
        if is_artifact {
            return Err(refused(
                format!(
                    "is an artifact of the type {}",
                    printable(&config.media_type)
                ),
                "name a container image",
            ));
        }
        let layers = self.layers.unwrap_or_default();
        let blobs = || layers.iter().chain([&config]);
        // skopeo would request whatever address the image names.
        let is_external = |it: &Descriptor| it.urls.as_ref().is_some_and(|urls| !urls.is_empty());
        if blobs().any(|it| is_external(it) || it.media_type.ends_with("+encrypted")) {
            return Err(refused(
                "has layers that are encrypted, or stored outside the image",
                "use a build of it with ordinary layers",
            ));
        }
        let bytes = blobs().map(|it| it.size).fold(0, u64::saturating_add);
        check_count(layers.len(), MAX_LAYERS, "layers")?;
        check_size(
            config.size,
            MAX_DOCUMENT_BYTES,
            "a manifest or configuration",
        )?;
        check_size(bytes, MAX_IMAGE_BYTES, "all layers")?;
        Ok(Manifest {
            config: config.digest,
            layers: layers.into_iter().map(|it| it.digest).collect(),
            bytes,
        })
    }
}

/// An entry in the `manifest.json` of `docker save`, which names members of the archive.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SavedImage {
    pub config: String,
    pub layers: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Configuration {
    // Flattening a `Platform` would make serde hold every unknown value in memory.
    os: String,
    architecture: String,
    variant: Option<String>,
    config: Option<Settings>,
    rootfs: RootFs,
}

#[derive(Default, Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

/// Docker ignores the case of keys. The aliases are how people spell them where they write these by hand, as with Nix.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    #[serde(alias = "entrypoint", alias = "EntryPoint")]
    entrypoint: Option<Vec<String>>,
    #[serde(alias = "cmd")]
    cmd: Option<Vec<String>>,
    #[serde(alias = "env")]
    env: Option<Vec<String>>,
    #[serde(alias = "workingDir", alias = "workingdir")]
    working_dir: Option<String>,
    #[serde(alias = "user")]
    user: Option<String>,
    #[serde(alias = "volumes")]
    volumes: Option<BTreeMap<String, IgnoredAny>>,
    stop_signal: Option<String>,
    shell: Option<Vec<String>>,
    #[serde(alias = "HealthCheck")]
    healthcheck: Option<Health>,
}

/// Times are in nanoseconds, and zero stands for the default.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Health {
    test: Option<Vec<String>>,
    interval: u64,
    timeout: u64,
    start_period: u64,
    retries: u32,
}

impl Configuration {
    pub fn platform(&self) -> Platform {
        Platform {
            os: self.os.clone(),
            architecture: self.architecture.clone(),
            variant: self.variant.clone(),
        }
    }

    /// The digests of the decompressed layers, from the lowest to the highest.
    pub fn diff_ids(&self) -> &[Digest] {
        self.rootfs.diff_ids.as_deref().unwrap_or_default()
    }

    pub fn into_image_config(self) -> Result<ImageConfig> {
        if !self.platform().is_arm64() {
            return Err(lacks_arm64(&[self.platform().to_string()]));
        }
        let settings = self.config.unwrap_or_default();
        let config = ImageConfig {
            entrypoint: settings.entrypoint.unwrap_or_default(),
            command: settings.cmd.unwrap_or_default(),
            env: settings.env.unwrap_or_default(),
            workdir: settings.working_dir.unwrap_or_default(),
            user: settings.user.unwrap_or_default(),
            volumes: settings.volumes.unwrap_or_default().into_keys().collect(),
            stop_signal: settings.stop_signal.unwrap_or_default(),
            health_check: settings
                .healthcheck
                .and_then(|it| it.into_check(settings.shell)),
        };
        let names = [&config.workdir, &config.user, &config.stop_signal];
        let mut names = names.iter().copied().chain(&config.volumes);
        if names.any(|it| it.contains(char::is_control)) {
            return Err(damaged(
                "its WORKDIR, USER, STOPSIGNAL or VOLUME has a control character",
            ));
        }
        let bytes = serde_json::to_vec(&config).map_err(damaged)?.len();
        check_size(
            bytes as u64,
            MAX_SETTINGS_BYTES as u64,
            "ENV, CMD and the other settings",
        )?;
        Ok(config)
    }
}

impl Health {
    fn into_check(self, shell: Option<Vec<String>>) -> Option<HealthCheck> {
        let test = self.test?;
        let (form, words) = test.split_first().filter(|it| !it.1.is_empty())?;
        let mut command = match (&**form, shell) {
            ("CMD", _) => Vec::new(),
            ("CMD-SHELL", Some(shell)) if !shell.is_empty() => shell,
            ("CMD-SHELL", _) => DEFAULT_SHELL.map(String::from).into(),
            _ => return None,
        };
        command.extend_from_slice(words);
        let milliseconds = |nanoseconds: u64, default| match nanoseconds {
            0 => default,
            _ => nanoseconds.div_ceil(NANOSECONDS_PER_MS),
        };
        Some(HealthCheck {
            command,
            interval_ms: milliseconds(self.interval, DEFAULT_HEALTH_INTERVAL_MS),
            timeout_ms: milliseconds(self.timeout, DEFAULT_HEALTH_TIMEOUT_MS),
            start_period_ms: milliseconds(self.start_period, 0),
            retries: match self.retries {
                0 => DEFAULT_HEALTH_RETRIES,
                retries => retries,
            },
        })
    }
}
