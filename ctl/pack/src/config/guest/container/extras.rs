//! The keys `compose`, `shares` and `files`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use hearth_common::source::resolve;
use hearth_init_protocol::project::MAX_PROJECTS;
use hearth_init_protocol::settings::{MAX_SUPPLIED_BYTES, Secrets, Settings, SuppliedFile};
use hearth_init_protocol::share::{MAX_SHARES, Share};
use toml::de::DeValue;

use super::Container;
use super::settings::parse_path;
use crate::config::guest::disks::Owner;
use crate::config::guest::role::Role;
use crate::config::images::Images;
use crate::config::syntax::keys::Keys;
use crate::formats::container_runtime::has_older_init;

const EXAMPLE_SHARES: &str = "shares = { \"/films\" = \"nfs://nas.lan/volume1/films\" }";
const EXAMPLE_FILES: &str = "files = { \"/etc/app.conf\" = \"app.conf\" }";

impl Container<'_> {
    pub(super) fn read_extras(
        &self,
        keys: &mut Keys<'_, '_, '_>,
        owner: &Owner<'_>,
        images: &mut Images,
        settings: &mut Settings,
    ) {
        if let Some(earlier) = &self.earlier {
            settings.is_compose = earlier.is_compose;
            settings.update.clone_from(&earlier.update);
            settings.files.clone_from(&earlier.files);
        }
        // The folders are read when they are sent, so that a missing one holds nothing else up.
        let projects = keys
            .texts("compose", "compose = [\"./paperless\"]")
            .unwrap_or_default();
        if self.earlier.is_some() && settings.is_compose != self.is_compose() {
            keys.table_problem(
                "a guest cannot change between one container and Compose projects",
                "give the new guest another name. `compose = []` is a Compose guest without projects",
            );
        }
        settings.is_compose = self.is_compose();
        if projects.len() > MAX_PROJECTS {
            keys.table_problem(
                format!("a guest runs at most {MAX_PROJECTS} projects"),
                "add another guest",
            );
        }
        if settings.is_compose {
            if matches!(owner.role, Role::Template { .. }) {
                keys.table_problem("a group cannot run Compose projects", "make it a [[guest]]");
            }
            for key in ["entrypoint", "command", "user", "volumes"] {
                keys.refuse(
                    key,
                    "remove it; with `compose`, each service has its own in the Compose file",
                );
            }
        }
        settings.shares = read_shares(keys, &settings.secrets);
        let is_engines = |path: &String| {
            ["/projects", "/run", "/var/lib/docker"]
                .iter()
                .any(|it| Path::new(path).starts_with(it) || Path::new(it).starts_with(path))
        };
        if let Some(path) = settings
            .shares
            .keys()
            .find(|it| settings.is_compose && is_engines(it))
        {
            keys.table_problem(
                format!("the engine manages {path}, and would delete a share's files there"),
                "mount the share below /mnt, and name that path in the Compose file",
            );
        }
        settings.files = read_files(keys, owner, images, &settings.files);
        let needs_current_init =
            settings.is_compose || !settings.shares.is_empty() || !settings.files.is_empty();
        if needs_current_init
            && self
                .runtime()
                .is_some_and(|it| has_older_init(&it.command_line))
        {
            keys.table_problem(
                "this container's init is too old for `shares` and `files`",
                format!(
                    "run `hearth guest update {}` before you add them",
                    owner.guest
                ),
            );
        }
    }
}

fn read_shares(keys: &mut Keys<'_, '_, '_>, secrets: &Secrets) -> BTreeMap<String, String> {
    let mut shares = BTreeMap::<String, String>::new();
    for (key, value) in keys
        .table("shares", EXAMPLE_SHARES)
        .into_iter()
        .flat_map(|it| it.value)
    {
        let share = parse_path(key.get_ref(), "a share's path").and_then(|path| {
            let url = value.get_ref().as_str().unwrap_or_default();
            let overlaps = |other: &String| Path::new(other).starts_with(&path) || Path::new(&path).starts_with(other);
            match url.parse::<Share>()?.login {
                Some((user, variable)) if !secrets.0.contains_key(&variable) => Err(format!(
                    "the password of {user} is missing: put {variable}=PASSWORD into the container's environment file"
                )),
                _ if shares.keys().any(overlaps) => Err("one share lies inside another: choose another path".into()),
                _ if shares.len() == MAX_SHARES => Err(format!("a guest has at most {MAX_SHARES} shares: remove some")),
                _ => Ok((path, url.to_string())),
            }
        });
        // A mistaken URL may have a password.
        shares.extend(keys.without_quoting("shares", |keys| keys.checked(key.span(), share)));
    }
    shares
}

/// `true` in place of a source stands for the contents that the guest has.
fn read_files(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    images: &mut Images,
    earlier: &BTreeMap<String, SuppliedFile>,
) -> BTreeMap<String, SuppliedFile> {
    let mut files = BTreeMap::new();
    for (key, value) in keys
        .table("files", EXAMPLE_FILES)
        .into_iter()
        .flat_map(|it| it.value)
    {
        let file = parse_path(key.get_ref(), "a file's path").and_then(|path| {
            let source = value.get_ref().as_str().map(|it| resolve(owner.folder, it));
            let file = match (source, value.get_ref(), earlier.get(&path)) {
                (Some(source), _, Some(kept)) if !source.exists() => {
                    images.note(&format!(
                        "{} is missing, so {} keeps its {path}",
                        source.display(),
                        owner.guest
                    ));
                    kept.clone()
                }
                (Some(source), ..) => read_supplied_file(&source)?,
                (None, DeValue::Boolean(true), Some(kept)) => kept.clone(),
                _ => {
                    return Err(format!(
                        "the contents of {path} are not known: write it like {EXAMPLE_FILES}"
                    ));
                }
            };
            Ok((path, file))
        });
        files.extend(keys.checked(key.span(), file));
    }
    if files.values().map(|it| it.bytes().len()).sum::<usize>() > MAX_SUPPLIED_BYTES {
        keys.table_problem(too_large("the `files`"), TOO_LARGE_HELP);
    }
    files
}

const TOO_LARGE_HELP: &str = "copy large files with `hearth guest exec`, or keep them on a share";

fn too_large(what: &str) -> String {
    format!("{what} may have {} KiB", MAX_SUPPLIED_BYTES >> 10)
}

/// Reads a file for the key `files`.
///
/// # Errors
/// It is no regular file, or too large. The message has the form "problem: remedy".
pub fn read_supplied_file(path: &Path) -> Result<SuppliedFile, String> {
    let shown = path.display();
    let unreadable =
        |error| format!("cannot read {shown} ({error}): check its path and permissions");
    let metadata = path.metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(format!(
            "{shown} is not a file: supply a folder's files one by one, or use --compose"
        ));
    }
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    file.take(MAX_SUPPLIED_BYTES as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    match bytes.len() > MAX_SUPPLIED_BYTES {
        true => Err(format!(
            "{}, and {shown} has more: {TOO_LARGE_HELP}",
            too_large("supplied files")
        )),
        false => Ok(SuppliedFile::new(&bytes, metadata.permissions().mode())),
    }
}
