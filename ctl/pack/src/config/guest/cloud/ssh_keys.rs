//! Public ssh keys, given as text or as a file.

use std::path::Path;

use hearth_common::source::{decode, resolve};
use ssh_key::PublicKey;

/// How the names of OpenSSH's key types begin.
const TYPE_PREFIXES: [&str; 3] = ["ssh-", "ecdsa-", "sk-"];
/// How much of a damaged public key an error repeats.
const QUOTED_BYTES: usize = 6;

/// The keys in `entry`, which is either lines of `authorized_keys` or the path of such a file, relative to `folder`.
///
/// # Errors
/// It cannot be read, is a private key, or holds anything but public keys. The message never quotes a file.
pub fn public_keys(entry: &str, folder: &Path) -> Result<Vec<String>, String> {
    let (what, text) = if is_inline_key(entry) {
        ("the ssh key".into(), entry.into())
    } else {
        let path = resolve(folder, entry);
        let bytes = super::read_file(&path, super::MAX_FILE_BYTES)?;
        // A comment may be in any encoding.
        let text = decode(&bytes).unwrap_or_else(|| String::from_utf8_lossy(&bytes).into_owned());
        (path.display().to_string(), text)
    };
    if is_private(&text) {
        return Err(format!(
            "{what} is a private key, which must stay secret: give the public one, whose file ends in .pub"
        ));
    }
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|it| !it.is_empty() && !it.starts_with('#'));
    let keys: Vec<_> = lines.map(String::from).collect();
    match !keys.is_empty() && keys.iter().all(|it| is_public(it)) {
        true => Ok(keys),
        false => Err(format!(
            "{what} is not a public key in OpenSSH's format: each line must be like \"ssh-ed25519 AAAA...\""
        )),
    }
}

/// Whether [`public_keys`] takes `entry` for the text of a key, and so opens no file.
pub fn is_inline_key(entry: &str) -> bool {
    is_private(entry) || is_public(entry)
}

pub fn is_private(text: &str) -> bool {
    ["PRIVATE KEY-", "PRIVATE KEY -", "PuTTY-User-Key-File"]
        .iter()
        .any(|it| text.contains(it))
}

/// Checks that a line which looks like a public key holds all of one.
///
/// # Errors
/// It does not, as when it was cut short by copying.
pub fn check_whole(line: &str) -> Result<(), String> {
    let (kind, data) = key_in(line).unwrap_or_default();
    PublicKey::from_openssh(&format!("{kind} {data}")).map(drop).map_err(|_| {
        let end = &data[data.len().saturating_sub(QUOTED_BYTES)..];
        format!("the ssh key that ends in {end} is damaged or cut short, so it would let nobody in: copy it again")
    })
}

fn is_public(line: &str) -> bool {
    key_in(line).is_some()
}

/// Options may precede the type. The Base64 that follows it begins with the length of the type's name, in 32 bits.
fn key_in(line: &str) -> Option<(&str, &str)> {
    let mut pairs = line.split_whitespace().zip(line.split_whitespace().skip(1));
    pairs.find(|(kind, data)| {
        TYPE_PREFIXES.iter().any(|it| kind.starts_with(it))
            && data.starts_with("AAAA")
            && data
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "+/=".contains(it))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_cut_short_anywhere_is_refused() {
        let key =
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIN0YS2PLMhB5v0sso6W2CWtCBp1gLb2SbODPFYAB+dt1";
        check_whole(&format!("no-pty,from=\"10.0.0.1\" {key}  anna at home")).unwrap();
        assert!((16..key.len()).all(|it| check_whole(&key[..it]).is_err()));
    }
}
