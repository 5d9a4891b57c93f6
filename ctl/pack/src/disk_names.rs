//! The name and the serial by which a guest tells its disks apart.

use std::collections::HashSet;
use std::path::Path;

use cluster_proto::manifest::{Name, Serial};
use sha2::{Digest as _, Sha256};

use super::keys::{Keys, Located};

/// How much of a serial that is too long stays readable before a part of its digest.
const SERIAL_KEPT_BYTES: usize = Serial::MAX_BYTES - 1 - 2 * SERIAL_DIGEST_BYTES;
const SERIAL_DIGEST_BYTES: usize = 4;

/// What the disk is called in its guest: as given, else as its file or volume, made a label.
pub fn disk_name(
    keys: &mut Keys<'_, '_, '_>,
    given: Option<Located<&str>>,
    source: Option<&Located<&str>>,
    names: &mut HashSet<String>,
) -> Option<String> {
    let name = match &given {
        Some(given) => Name::new(given.value)
            .map_err(|rule| {
                let message = format!("\"{}\" cannot be a name", given.value);
                keys.problem(given.span.clone(), message, rule.to_string());
            })
            .ok()?
            .to_string(),
        None if keys.has("name") => return None,
        None => label(source?.value),
    };
    let span = given.map_or(keys.span.clone(), |given| given.span);
    if names.insert(name.clone()) {
        return Some(name);
    }
    let message = format!("this guest has another disk called \"{name}\"");
    keys.problem(span, message, "give each of its disks a `name` of its own");
    None
}

/// A path's last part up to its first dot, in letters, digits and hyphens.
fn label(path: &str) -> String {
    let file = Path::new(path).file_name().unwrap_or_default();
    let file = file.to_string_lossy().to_lowercase();
    let stem = file.split('.').find(|part| !part.is_empty());
    let plain = |letter: char| {
        if letter.is_ascii_alphanumeric() {
            letter
        } else {
            '-'
        }
    };
    stem.unwrap_or("disk").chars().map(plain).collect()
}

/// `GUEST-DISK`, or as much of it as leaves room for a hyphen and eight digits of its SHA-256.
pub fn serial(guest: &Name, disk: &str) -> Option<Serial> {
    let whole = format!("{guest}-{disk}");
    if whole.len() <= Serial::MAX_BYTES {
        return Serial::new(&whole).ok();
    }
    let hash = Sha256::digest(&whole);
    let digits: String = hash[..SERIAL_DIGEST_BYTES]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    // All of it is ASCII: the guest's name is, and the disk's was made so.
    let kept = whole.get(..SERIAL_KEPT_BYTES)?;
    Serial::new(&format!("{kept}-{digits}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serials_are_short_and_tell_disks_apart() {
        let of = |guest, disk| {
            let guest = Name::new(guest).unwrap();
            serial(&guest, disk).unwrap().as_str().to_string()
        };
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
