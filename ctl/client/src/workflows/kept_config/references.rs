//! Finds the values of a configuration that are paths of files which it cannot be read without.

use hearth_pack::cloud::is_inline_key;
use toml_edit::{DocumentMut, Item, Value};

use crate::workflows::create::configuration::{tables, values};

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
            position += 1;
        }
    }
}

fn is_path(value: &Value) -> bool {
    let is_url = |it: &str| it.starts_with("http://") || it.starts_with("https://");
    value
        .as_str()
        .is_some_and(|it| !is_url(it) && !is_inline_key(it))
}
