//! The `[guest.container]` of a guest that is edited.

use std::collections::BTreeMap;
use std::path::Path;

use hearth_pack::container::{KnownContainer, env_file_warning, read_env_file};
use toml_edit::{InlineTable, Item, Table, TableLike, value};

use super::editor::Editor;
use super::file::{carry_keys, spell_out};
use super::request::ContainerChange;
use crate::cluster::paths::path_text;
use crate::operations::containers::definition::without_needless_slashes;
use crate::operations::policy::set;
use crate::operations::volumes::disks::volume_sizes;
use crate::plan::executor::refusal;
use crate::workflows::create::configuration::{put, replace};
use crate::workflows::create::from_container::settings_keys;
use crate::workflows::create::image_table::size_text;
use crate::{Code, Result};

/// A container as the cluster has it, with a request's changes.
#[derive(Clone, PartialEq)]
pub struct ContainerTable {
    pub known: KnownContainer,
    /// The file from which a request has read the secrets.
    env_file: Option<String>,
    /// The same for each of the supplied files.
    file_sources: BTreeMap<String, String>,
    /// The size that a request has given the data volume.
    size_mib: Option<u32>,
}

impl ContainerTable {
    pub fn new(known: KnownContainer) -> Self {
        Self {
            known,
            env_file: None,
            file_sources: BTreeMap::new(),
            size_mib: None,
        }
    }

    /// Its keys, without those for replication.
    pub fn keys(&self) -> Table {
        let mut keys = settings_keys(&self.known.settings, &self.file_sources);
        if let Some(file) = &self.env_file {
            keys.remove("secrets");
            keys["env_file"] = value(file);
        }
        set(&mut keys, "volume", self.known.pin.volume.as_ref());
        set(&mut keys, "size", self.size_mib.map(size_text));
        keys
    }

    /// A warning about the environment file that a request has read.
    pub fn warning(&self) -> Option<String> {
        env_file_warning(self.env_file.as_ref()?, &self.known.settings.secrets.0)
    }

    /// Changes the `container` in a file's table of a guest or group, as `before` differs from this.
    pub fn carry(&self, before: &Self, guest: &mut dyn TableLike) {
        let Some(item) = guest.get_mut("container") else {
            return;
        };
        if let Some(table) = item.as_table_like_mut() {
            self.carry_into(before, table);
        } else if let Some(shorthand) = item.as_value_mut() {
            let mut table = InlineTable::from_iter([("image", shorthand.clone())]);
            self.carry_into(before, &mut table);
            table.fmt();
            replace(
                shorthand,
                if table.len() == 1 {
                    table["image"].clone()
                } else {
                    table.into()
                },
            );
        }
    }

    fn carry_into(&self, before: &Self, table: &mut dyn TableLike) {
        let (mut old, mut new) = (before.keys(), self.keys());
        // With its source, the next `apply` would bring a file's old contents back.
        let [old_files, new_files] = [before, self].map(|it| &it.known.settings.files);
        if let Some(files) = old.get_mut("files").and_then(Item::as_table_like_mut) {
            for (path, _) in new_files
                .iter()
                .filter(|it| old_files.get(it.0) != Some(it.1))
            {
                files.remove(path);
            }
        }
        // The other entries of these keep their sources, layout and comments.
        for key in ["env", "shares", "files"] {
            if let Some(entries) = table.get_mut(key).and_then(Item::as_table_like_mut) {
                let [old, new] = [&mut old, &mut new].map(|it| {
                    it.remove(key)
                        .and_then(|it| it.into_table().ok())
                        .unwrap_or_default()
                });
                carry_keys(entries, &old, &new, &|_, _| false);
            }
        }
        carry_keys(table, &old, &new, &|_, _| false);
        // With its environment file, the next `apply` would bring the old secrets back.
        if self.env_file.is_none() && self.known.settings.secrets != before.known.settings.secrets {
            table.remove("env_file");
            if let Some(names) = new.get("secrets") {
                put(table, "secrets", names);
            }
        }
        if let Some(volume) = self
            .known
            .pin
            .volume
            .as_ref()
            .filter(|_| self.known.guest != before.known.guest)
        {
            spell_out(table, "volume", volume);
        }
    }
}

impl Editor<'_> {
    pub(super) fn set_container(
        &mut self,
        change: &ContainerChange,
        env_file: Option<&Path>,
    ) -> Result<()> {
        if env_file.is_none() && *change == ContainerChange::default() {
            return Ok(());
        }
        let (name, invalid) = (&self.table.name, |why| refusal(Code::InvalidRequest, why));
        let Some(container) = &mut self.table.container else {
            return Err(invalid(format!(
                "{name} runs no container, so these settings do not apply to it"
            )));
        };
        if let Some(mib) = change.size_mib {
            let bytes = volume_sizes(self.client, self.view, self.guest)?
                .first()
                .and_then(|it| it.bytes);
            let bytes = bytes.ok_or_else(|| {
                refusal(
                    Code::Unreachable,
                    text!("no board with its volume answers: see `hearth status`"),
                )
            })?;
            if bytes >> 20 > u64::from(mib) {
                return Err(invalid(format!(
                    "the volume of {name} has {} MiB, and cannot shrink",
                    bytes >> 20
                )));
            }
        }
        // The settings keep more than variables under such a name.
        if change
            .env
            .keys()
            .chain(&change.unset)
            .any(|it| it.contains(' '))
        {
            return Err(invalid("a variable's name cannot have a space".into()));
        }
        container.size_mib = change.size_mib;
        let settings = &mut container.known.settings;
        for variable in &change.unset {
            if [&mut settings.env, &mut settings.secrets.0].map(|it| it.remove(variable))
                == [None, None]
            {
                return Err(refusal(
                    Code::NotFound,
                    text!(
                        "{name} has no such variable to unset: `hearth guest show {name}` lists them"
                    ),
                ));
            }
        }
        if let Some(file) = env_file {
            if !change.secrets.0.is_empty() {
                return Err(invalid(
                    "give either an environment file or secrets, not both".into(),
                ));
            }
            container.env_file = Some(path_text(self.client, file)?);
            settings.secrets.0 = read_env_file(file).map_err(invalid)?;
        }
        // A plain variable would override a new secret of its name.
        settings
            .env
            .retain(|it, _| !change.secrets.0.contains_key(it));
        settings.env.extend(change.env.clone());
        settings.secrets.0.extend(change.secrets.0.clone());
        for path in change.remove.iter().map(|it| without_needless_slashes(it)) {
            if settings.shares.remove(&path).is_none() && settings.files.remove(&path).is_none() {
                let why = text!(
                    "{name} has no share or supplied file at {path}: `hearth guest show {name}` lists them"
                );
                return Err(refusal(Code::NotFound, why));
            }
        }
        let shares = change.shares.iter();
        settings
            .shares
            .extend(shares.map(|(path, url)| (without_needless_slashes(path), url.clone())));
        container.file_sources = change.files.add_to(self.client, settings)?;
        if let Some(volumes) = &change.volumes {
            settings.volumes.clone_from(volumes);
        }
        set_override(&mut settings.command, change.command.clone());
        set_override(&mut settings.entrypoint, change.entrypoint.clone());
        set_override(&mut settings.user, change.user.clone());
        settings.stop_timeout_ms = change
            .stop_timeout_s
            .map(|it| u64::from(it) * 1000)
            .or(settings.stop_timeout_ms);
        Ok(())
    }
}

/// An empty value brings the image's own back.
fn set_override<T: Default + PartialEq>(setting: &mut Option<T>, given: Option<T>) {
    if given.is_some() {
        *setting = given.filter(|it| *it != T::default());
    }
}
