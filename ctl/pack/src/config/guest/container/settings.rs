//! The keys that end up on a container guest's settings disk.

use std::collections::BTreeMap;
use std::path::Path;

use cluster_proto::manifest::{Backing, Disk, DiskSize, Guest, ImageNumber, Serial};
use cluster_proto::state::types::CONTAINER_SERIAL;
use hearth_common::source::resolve;
use hearth_common::units::Unit;
use hearth_init_protocol::settings::{MAX_SETTINGS_BYTES, Secrets, Settings};
use toml::de::DeValue;

use super::Container;
use super::env_file::{env_file_warning, is_variable_name, read_env_file};
use crate::config::guest::disks::{Owner, PlannedDisk};
use crate::config::images::{FoundImage, Images, digest};
use crate::config::pins::random_salt;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::formats::compose_engine;
use crate::formats::content::Unusable;
use crate::formats::oci::Reference;

/// What messages call the settings disk.
pub const SETTINGS_NAME: &str = "container settings";
/// The size of that disk. The cluster state counts whole MiB.
const DISK_BYTES: u64 = 1 << 20;
const _: () = assert!((MAX_SETTINGS_BYTES as u64) < DISK_BYTES);
/// The longest `stop_timeout`, in seconds.
const MAX_STOP_TIMEOUT_S: u32 = 3600;

const EXAMPLE_ENV: &str = "env = { POSTGRES_DB = \"shop\" }";

impl Container<'_> {
    pub(super) fn read_settings(
        &self,
        keys: &mut Keys<'_, '_, '_>,
        owner: &Owner<'_>,
        images: &mut Images,
    ) -> Checked<Settings> {
        let image = match self.is_compose() && !keys.has("image") {
            true => Ok(Located::new(compose_engine::ARCHIVE, keys.span.clone())),
            false => keys.required_text("image", "image = \"postgres:17\""),
        };
        let stop_timeout = keys.time(
            "stop_timeout",
            Unit::SECONDS,
            0..=MAX_STOP_TIMEOUT_S,
            "stop_timeout = \"30s\"",
        );
        let volumes = keys.parsed_list("volumes", "volumes = [\"/srv\"]", parse_volume);
        let mut settings = Settings {
            previous: self.earlier.as_ref().and_then(|it| it.previous.clone()),
            entrypoint: read_arguments(keys, "entrypoint"),
            command: read_arguments(keys, "command"),
            user: keys
                .text("user", "user = \"1000:1000\"")
                .map(|it| it.value.into()),
            env: read_env(keys),
            secrets: Secrets(self.read_secrets(keys, owner, images).unwrap_or_default()),
            volumes: volumes.into_iter().flatten().map(|it| it.value).collect(),
            stop_timeout_ms: stop_timeout.map(|it| u64::from(it.value) * 1000),
            ..Settings::default()
        };
        self.read_extras(keys, owner, images, &mut settings);
        let image = image?;
        if !settings.secrets.0.is_empty() || !settings.files.is_empty() {
            settings.salt = self.salt(owner).map_err(|why| {
                keys.table_problem(why, "make the configuration's folder writable")
            })?;
        }
        settings.reference = image.value.into();
        settings.digest = match self.pins.iter().find(|it| it.image == image.value) {
            Some(pin) => pin.digest.clone(),
            None => resolve_image(keys, &image, owner.folder, images)?,
        };
        Ok(settings)
    }

    /// The variables of the `env_file`, or those that the guest has already.
    fn read_secrets(
        &self,
        keys: &mut Keys<'_, '_, '_>,
        owner: &Owner<'_>,
        images: &mut Images,
    ) -> Option<BTreeMap<String, String>> {
        let earlier = self
            .earlier
            .as_ref()
            .map(|it| it.secrets.0.clone())
            .unwrap_or_default();
        let Some(file) = keys.text("env_file", "env_file = \"db.env\"") else {
            return keys.without_quoting("secrets", |keys| read_kept_secrets(keys, &earlier));
        };
        keys.refuse("secrets", "remove it; the `env_file` replaces all secrets");
        let (path, guest) = (resolve(owner.folder, file.value), owner.guest);
        if self.earlier.is_some() && !path.exists() {
            images.note(&format!(
                "{} is missing, so {guest} keeps the secrets that it has",
                path.display()
            ));
            return Some(earlier);
        }
        let secrets = keys.checked(file.span, read_env_file(&path))?;
        if secrets != earlier
            && let Some(warning) = env_file_warning(file.value, &secrets)
        {
            images.note(&warning);
        }
        Some(secrets)
    }

    /// Reading a configuration twice has to give the same salt. A guest can read its own, so no two have the same.
    fn salt(&self, owner: &Owner<'_>) -> Result<String, String> {
        match (
            self.earlier.as_ref().filter(|it| !it.salt.is_empty()),
            &self.store,
        ) {
            (Some(earlier), _) => Ok(earlier.salt.clone()),
            (None, Some(store)) => {
                Ok(digest(format!("{}/{}", owner.guest, store.salt()?).as_bytes()).to_string())
            }
            (None, None) => random_salt(),
        }
    }
}

fn resolve_image(
    keys: &mut Keys<'_, '_, '_>,
    image: &Located<&str>,
    folder: &Path,
    images: &Images,
) -> Checked<String> {
    let reference = keys.accept(
        image.span.clone(),
        image.value.parse::<Reference>(),
        "this is not a container image",
    )?;
    let resolved = images.store.resolve_container(
        &reference.value.relative_to(folder),
        images.progress.observer(),
    );
    resolved
        .map(|it| it.to_string())
        .map_err(|error| match error.into() {
            Unusable::Refused { what, help } => {
                keys.problem(reference.span, format!("{} {what}", image.value), help)
            }
            Unusable::Io(error) => keys.problem(
                reference.span,
                format!("cannot read {}: {error}", image.value),
                "paths start from the folder of the file that names them",
            ),
        })
}

/// Those of the `earlier` secrets that the key `secrets` names.
fn read_kept_secrets(
    keys: &mut Keys<'_, '_, '_>,
    earlier: &BTreeMap<String, String>,
) -> Option<BTreeMap<String, String>> {
    let names = keys.texts("secrets", "secrets = [\"POSTGRES_PASSWORD\"]")?;
    let find = |name: Located<&str>| {
        let value = match earlier.get(name.value) {
            Some(value) if is_variable_name(name.value) && !value.contains('\0') => {
                Ok(value.clone())
            }
            Some(_) => {
                Err("a secret is invalid: use a name without spaces or =, and a value without NUL")
            }
            None => Err(
                "the value of a secret is not known: give the guest an `env_file` instead, or have `hearth \
                         apply` fetch it from the running guest",
            ),
        };
        Some((
            name.value.into(),
            keys.checked(name.span, value.map_err(String::from))?,
        ))
    };
    names.into_iter().map(find).collect()
}

fn read_arguments(keys: &mut Keys<'_, '_, '_>, key: &'static str) -> Option<Vec<String>> {
    let texts = keys.texts(
        key,
        &format!("{key} = [\"redis-server\", \"--port\", \"6380\"]"),
    )?;
    keys.has(key)
        .then(|| texts.iter().map(|it| it.value.into()).collect())
}

fn read_env(keys: &mut Keys<'_, '_, '_>) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for (key, value) in keys
        .table("env", EXAMPLE_ENV)
        .into_iter()
        .flat_map(|it| it.value)
    {
        let name = key.get_ref().as_ref();
        let text = match value.get_ref() {
            _ if !is_variable_name(name) => Err(format!(
                "{name:?} cannot be a variable's name: leave out spaces and ="
            )),
            DeValue::String(text) if !text.contains('\0') => Ok(text.to_string()),
            DeValue::Integer(number) => Ok(number.to_string()),
            DeValue::Boolean(truth) => Ok(truth.to_string()),
            _ => Err(format!(
                "the value of {name} is not a text: put it in quotes, and also a name that has a dot"
            )),
        };
        variables.extend(
            keys.checked(key.span(), text)
                .map(|it| (name.to_string(), it)),
        );
    }
    variables
}

fn parse_volume(text: &str) -> Result<String, String> {
    match text.contains(':') {
        true => Err(format!(
            "{text:?} names a source, which a volume cannot have: give only the path in the container. --file supplies \
             a file, --share mounts a folder of a NAS, and a project of --compose brings its own folders"
        )),
        false => parse_path(text, "a volume"),
    }
}

/// Checks a path in the container, and drops its needless slashes.
pub(super) fn parse_path(text: &str, what: &str) -> Result<String, String> {
    let parts = Vec::from_iter(text.split('/').filter(|it| !it.is_empty()));
    let is_plain = |part: &&str| ![".", ".."].contains(part) && !part.contains(char::is_control);
    match parts[..] {
        [first, ..]
            if text.starts_with('/')
                && parts.iter().all(is_plain)
                && !["dev", "proc", "sys"].contains(&first) =>
        {
            Ok(format!("/{}", parts.join("/")))
        }
        _ => Err(format!(
            "{text:?} cannot be {what}: give an absolute path such as /srv, outside /dev, /proc and /sys"
        )),
    }
}

pub(super) fn disk(
    keys: &mut Keys<'_, '_, '_>,
    settings: &Settings,
    images: &mut Images,
) -> Checked<PlannedDisk> {
    let bytes = settings.to_disk().ok_or_else(|| {
        let message = format!(
            "the container's settings exceed {} KiB",
            MAX_SETTINGS_BYTES >> 10
        );
        keys.table_problem(message, "keep large values in a file on its volume")
    })?;
    let image = images.insert(FoundImage::made(SETTINGS_NAME, bytes));
    let image = image.ok_or_else(|| {
        keys.table_problem(
            "the container's settings are one image too many",
            "describe fewer guests",
        )
    })?;
    let size = DiskSize::holding(DISK_BYTES).expect("it is a valid size");
    Ok(PlannedDisk {
        disk: Disk {
            backing: Backing::Ephemeral {
                image,
                size,
                overlay: None,
            },
            read_only: true,
            serial: Serial::new(CONTAINER_SERIAL).expect("it is a valid serial"),
        },
        path: Some(SETTINGS_NAME.into()),
        new_volume: None,
    })
}

/// The image of a guest's settings disk, if it has one.
pub(crate) fn settings_image(guest: &Guest) -> Option<ImageNumber> {
    guest.disks.iter().find_map(|disk| match disk.backing {
        Backing::Ephemeral { image, .. } if disk.serial.as_str() == CONTAINER_SERIAL => Some(image),
        _ => None,
    })
}
