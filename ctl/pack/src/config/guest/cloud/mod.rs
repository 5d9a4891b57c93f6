//! `[guest.cloud]`, which becomes the seed from which cloud-init sets a guest up at its first start.
//!
//! A new seed depends on this table alone. The instance ID and the host name come from SMBIOS, so that renamed guests,
//! clones and a group's members need no other seed. A guest keeps the seed that an earlier release has made from the
//! same table, and that is not checked again: its first boot is past.

mod own_data;
mod seed;
mod ssh_keys;
mod user_data;

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use hearth_common::source::{Problem, resolve};
use toml::de::DeTable;

use crate::config::guest::role::Role;
use crate::config::images::{FoundImage, Images};
use crate::config::pins::PinnedSeeds;
use crate::config::syntax::keys::{Keys, Located};
use user_data::Settings;

pub(crate) use seed::DISK_BYTES;
pub use seed::{SEED_NAME, user_of};
pub use ssh_keys::{is_inline_key, public_keys};

/// The user that a guest gets unless it names another.
pub const DEFAULT_USER: &str = "hearth";
/// The longest name that `useradd` takes.
const MAX_USER_BYTES: usize = 32;
/// The largest file with keys or user data.
const MAX_FILE_BYTES: u64 = DISK_BYTES / 2;

/// Reads the table, and returns the image of its seed.
pub(crate) fn read_seed(
    table: &Located<&DeTable<'_>>,
    role: Role,
    (folder, images): (&Path, &Images),
    pinned: &PinnedSeeds,
    problems: &mut Vec<Problem>,
) -> Option<FoundImage> {
    let mut keys = Keys::of(table, role.cloud_heading(), problems);
    if let Some(file) = keys.text("seed", "seed = \"seed.img\"") {
        for key in ["user", "ssh_keys", "packages", "user_data"] {
            keys.refuse(key, "a `seed` is used as it is: remove one of the two");
        }
        let path = resolve(folder, file.value);
        let read = || read_file(&path, DISK_BYTES).map(|it| FoundImage::made(SEED_NAME, it));
        let seed = keys.checked(file.span, images.held(&path).map_or_else(read, Ok));
        keys.finish();
        return seed;
    }
    let mut user = keys
        .parsed("user", "user = \"anna\"", parse_user)
        .map(|it| it.value);
    let user_data = match keys.text("user_data", "user_data = \"user-data.yaml\"") {
        Some(path) => {
            for key in ["ssh_keys", "packages"] {
                keys.refuse(
                    key,
                    "`user_data` is used as it is, so put this into that file",
                );
            }
            let read = read_user_data(&resolve(folder, path.value), |it| {
                is_pinned(user.as_deref(), it, pinned)
            });
            keys.checked(path.span, read)
        }
        None => {
            let user = user.get_or_insert_with(|| DEFAULT_USER.into());
            let settings = read_settings(&mut keys, user, folder);
            let text = cloud_config(&settings, pinned).into_bytes();
            let whole = settings
                .ssh_keys
                .iter()
                .try_for_each(|it| ssh_keys::check_whole(it));
            let whole = whole.or_else(|why| {
                is_pinned(Some(user), &text, pinned)
                    .then_some(())
                    .ok_or(why)
            });
            keys.checked(table.span.clone(), whole.map(|()| text))
        }
    };
    let seed = user_data.and_then(|data| {
        let built = seed::build(user.as_deref(), &data);
        keys.checked(
            table.span.clone(),
            built.map_err(|error| format!("the seed cannot hold this ({error}): shorten it")),
        )
    });
    keys.finish();
    seed.map(|it| FoundImage::made(SEED_NAME, it))
}

/// The user data for a table without a file: the first text if that gives the very seed that the guest has, so that a
/// newer tool restarts no guest. New guests and edited tables get the present text.
fn cloud_config(settings: &Settings, pinned: &PinnedSeeds) -> String {
    let first = settings.first_text();
    if is_pinned(Some(&settings.user), first.as_bytes(), pinned) {
        first
    } else {
        settings.text()
    }
}

/// True if the guest has the seed with this user data already.
fn is_pinned(user: Option<&str>, data: &[u8], pinned: &PinnedSeeds) -> bool {
    seed::build(user, data).is_ok_and(|it| pinned.includes(&it))
}

fn read_settings(keys: &mut Keys<'_, '_, '_>, user: &str, folder: &Path) -> Settings {
    let mut ssh_keys = Vec::new();
    for entry in keys
        .texts("ssh_keys", "ssh_keys = [\"~/.ssh/id_ed25519.pub\"]")
        .unwrap_or_default()
    {
        // An error quotes its line, which must not be that of a private key.
        let span = if ssh_keys::is_private(entry.value) {
            keys.span.clone()
        } else {
            entry.span
        };
        ssh_keys.extend(
            keys.checked(span, public_keys(entry.value, folder))
                .unwrap_or_default(),
        );
    }
    let packages = keys
        .texts("packages", "packages = [\"qemu-guest-agent\"]")
        .unwrap_or_default();
    Settings {
        user: user.into(),
        ssh_keys,
        packages: packages.iter().map(|it| it.value.to_string()).collect(),
    }
}

fn parse_user(text: &str) -> Result<String, String> {
    let is_valid = text.len() <= MAX_USER_BYTES
        && text.starts_with(|it: char| it.is_ascii_alphanumeric() || it == '_')
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "_-.".contains(it));
    is_valid.then(|| text.into()).ok_or_else(|| {
        format!("{text:?} cannot be a user's name: use up to {MAX_USER_BYTES} letters, digits, hyphens and underscores")
    })
}

fn read_user_data(path: &Path, is_pinned: impl Fn(&[u8]) -> bool) -> Result<Vec<u8>, String> {
    let bytes = read_file(path, MAX_FILE_BYTES)?;
    match is_pinned(&bytes) {
        true => Ok(bytes),
        false => own_data::checked(bytes).map_err(|why| format!("{} {why}", path.display())),
    }
}

pub(super) fn read_file(path: &Path, max_bytes: u64) -> Result<Vec<u8>, String> {
    let (shown, mut bytes) = (path.display(), Vec::new());
    match File::open(path).and_then(|it| it.take(max_bytes + 1).read_to_end(&mut bytes)) {
        Err(error) => Err(format!("cannot read {shown} ({error}): check the path")),
        Ok(length) if length as u64 > max_bytes => Err(format!(
            "{shown} has more than {} KiB: name a smaller file",
            max_bytes >> 10
        )),
        Ok(_) => Ok(bytes),
    }
}
