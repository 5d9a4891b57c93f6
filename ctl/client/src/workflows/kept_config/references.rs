//! Finds the values of a configuration that are paths of files which the cluster keeps with it.

use std::collections::BTreeMap;

use hearth_pack::backup::DEFAULT_PASSWORD_FILE;
use hearth_pack::cloud::is_inline_key;
use toml_edit::{DocumentMut, Item, Value};

use crate::workflows::create::configuration::{replace, tables, values};

/// The keys of `[backup]`, `[guest.backup]` and `[[notify]]` that name secret files.
const SECRET_KEYS: [&str; 4] = [
    "password_file",
    "environment_file",
    "url_file",
    "token_file",
];

/// What a file is to its guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Its kernel or firmware.
    Kernel,
    Initrd,
    /// The image behind the disk at this position.
    Disk(usize),
    /// Keys or user data for cloud-init.
    Text,
    /// A password, key or URL for backups or notifications.
    Secret,
}

/// The paths that a configuration names or implies, as it writes them.
pub fn all(document: &DocumentMut) -> BTreeMap<String, Role> {
    let mut all = BTreeMap::new();
    for_each(&mut document.clone(), |_, role, value| {
        all.extend(value.as_str().map(|it| (it.into(), role)));
    });
    let guests = (0..).map_while(|at: usize| document.get("guest")?.get(at));
    let mut backups = guests
        .filter_map(|it| it.get("backup"))
        .chain(document.get("backup"));
    if backups.any(|it| it.get("repository").is_some() && it.get("password_file").is_none()) {
        all.insert(DEFAULT_PASSWORD_FILE.into(), Role::Secret);
    }
    all
}

/// Passes each path through `change`, and returns whether any has changed.
pub fn rewrite(document: &mut DocumentMut, mut change: impl FnMut(&str) -> String) -> bool {
    let mut has_changed = false;
    for_each(document, |_, _, value| {
        let old = value.as_str().unwrap_or_default();
        let new = change(old);
        if new != old {
            replace(value, new.into());
            has_changed = true;
        }
    });
    has_changed
}

/// Calls `visit` with each such value, its role, and the position of its table among the guests and then the groups.
pub fn for_each(document: &mut DocumentMut, mut visit: impl FnMut(usize, Role, &mut Value)) {
    let mut position = 0;
    for key in ["guest", "group"] {
        for table in tables(document.get_mut(key)) {
            let mut found = |role, item: Option<&mut Item>| {
                for value in values(item).into_iter().filter(|it| is_path(it)) {
                    visit(position, role, value);
                }
            };
            for (key, role) in [
                ("kernel", Role::Kernel),
                ("firmware", Role::Kernel),
                ("initrd", Role::Initrd),
            ] {
                found(role, table.get_mut(key));
            }
            // The image of a volume is needed only to create it.
            for (at, disk) in tables(table.get_mut("disk")).into_iter().enumerate() {
                if !disk.contains_key("volume") {
                    found(Role::Disk(at), disk.get_mut("image"));
                }
            }
            if let Some(cloud) = table.get_mut("cloud").and_then(Item::as_table_like_mut) {
                found(Role::Text, cloud.get_mut("ssh_keys"));
                found(Role::Text, cloud.get_mut("user_data"));
            }
            if let Some(backup) = table.get_mut("backup").and_then(Item::as_table_like_mut) {
                SECRET_KEYS
                    .iter()
                    .for_each(|it| found(Role::Secret, backup.get_mut(it)));
            }
            position += 1;
        }
    }
    for (key, item) in document.iter_mut() {
        let tables = match key.get() {
            "backup" => Vec::from_iter(item.as_table_like_mut()),
            "notify" => tables(Some(item)),
            _ => continue,
        };
        let entries = tables.into_iter().flat_map(|it| it.iter_mut());
        let secrets = entries.filter(|it| SECRET_KEYS.contains(&it.0.get()));
        for value in secrets
            .flat_map(|it| values(Some(it.1)))
            .filter(|it| is_path(it))
        {
            visit(position, Role::Secret, value);
        }
    }
}

fn is_path(value: &Value) -> bool {
    let is_url = |it: &str| it.starts_with("http://") || it.starts_with("https://");
    value
        .as_str()
        .is_some_and(|it| !is_url(it) && !is_inline_key(it))
}
