//! The name and the serial by which a guest tells its disks apart.

use std::collections::HashSet;
use std::path::Path;

use cluster_proto::manifest::{Name, Serial};

use crate::config::guest::disks::Owner;
use crate::config::guest::role::Role;
use crate::config::images::digest;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::config::syntax::values::parse_name;
use crate::formats::image_store::Download;

/// How much of its digest ends a name that is too long.
const DIGEST_BYTES: usize = 4;

/// A disk's `serial`, or else the one that its name gives. It is called as `given`, or else after `source`, its file or
/// volume.
pub fn disk_serial(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    given: Option<Located<&str>>,
    source: &str,
    names: &mut HashSet<String>,
) -> Checked<Serial> {
    let name = match &given {
        Some(given) => parse_name(keys, given, "a name")?.value.to_string(),
        None => label(source),
    };
    let span = given.map_or(keys.span.clone(), |given| given.span);
    if names.insert(name.clone()) {
        if owner.role == Role::Guest
            && let Some(text) = keys.optional_text("serial", "serial = \"web-root\"")?
        {
            let message = format!("\"{}\" cannot be a serial", text.value);
            return Ok(keys
                .accept(text.span, Serial::new(text.value), message)?
                .value);
        }
        return derived_serial(owner.guest.as_str(), &name).ok_or_else(|| {
            keys.problem(
                span,
                format!("\"{name}\" makes no serial"),
                "give the disk another `name`",
            )
        });
    }
    let message = format!("this guest has another disk called \"{name}\"");
    Err(keys.problem(span, message, "give each of its disks a `name` of its own"))
}

/// A path's last part up to its first dot, in letters, digits and hyphens.
pub fn label(path: &str) -> String {
    let file = Path::new(path).file_name().unwrap_or_default();
    let file = file.to_string_lossy().to_lowercase();
    let stem = file.split('.').find(|part| !part.is_empty());
    let is_special = |letter: char| !letter.is_ascii_alphanumeric();
    stem.unwrap_or("disk").replace(is_special, "-")
}

/// `GUEST-DISK`, or as much of it as leaves room for a hyphen and eight digits of its SHA-256.
pub fn derived_serial(guest: &str, disk: &str) -> Option<Serial> {
    Serial::new(&shortened(&format!("{guest}-{disk}"), Serial::MAX_BYTES)?).ok()
}

/// The volume for the UEFI variables of a guest whose first writable volume is `first`.
pub fn variables_name(first: &str) -> Option<Name> {
    volume_name(first, "efivars")
}

/// The volume for an ISO. It has the file's whole name and the start of a download's digest, so that another
/// release gets another volume. A file's contents cannot count, because it may be deleted, and nor can a checksum
/// list's, because reading the configuration fetches nothing for a volume.
pub fn iso_name(owner: &Name, path: &str, download: Option<&Download>) -> Option<Name> {
    let file = Path::new(path)
        .file_name()?
        .to_string_lossy()
        .replace('.', "-");
    let mut suffix = label(&file).trim_matches('-').to_string();
    suffix.extend(download.map(|it| format!("-{:.*}", 2 * DIGEST_BYTES, it.identity())));
    volume_name(owner.as_str(), &suffix)
}

fn volume_name(stem: &str, suffix: &str) -> Option<Name> {
    Name::new(&shortened(&format!("{stem}-{suffix}"), Name::MAX_BYTES)?).ok()
}

/// `whole` in at most `max_bytes`. A part of its digest stands for what is cut off.
pub fn shortened(whole: &str, max_bytes: usize) -> Option<String> {
    if whole.len() <= max_bytes {
        return Some(whole.into());
    }
    let digits = &digest(whole.as_bytes()).to_string()[..2 * DIGEST_BYTES];
    // All of it is ASCII: the guest's name is, and the disk's was made so.
    let kept = whole.get(..max_bytes - 1 - 2 * DIGEST_BYTES)?;
    Some(format!("{kept}-{digits}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serials_are_short_and_tell_disks_apart() {
        let of = |guest, disk| derived_serial(guest, disk).unwrap().as_str().to_string();
        assert_eq!(of("web", "root"), "web-root");
        let long = [
            of("a-rather-long-name", "root"),
            of("a-rather-long-name", "data"),
        ];
        assert!(
            long.iter()
                .all(|serial| serial.len() == 20 && serial.starts_with("a-rather-lo-"))
        );
        assert_ne!(long[0], long[1]);
        assert_eq!(label("../images/Root FS.ext4.img"), "root-fs");
        assert_eq!(label("web-data"), "web-data");
        assert_eq!(label(".."), "disk");
    }
}
