//! Public ssh keys, given as text or as a file.

use std::path::Path;

use hearth_common::source::resolve;

/// How the names of OpenSSH's key types begin.
const TYPE_PREFIXES: [&str; 3] = ["ssh-", "ecdsa-", "sk-"];

/// The keys in `entry`, which is either lines of `authorized_keys` or the path of such a file, relative to `folder`.
///
/// # Errors
/// It cannot be read, is a private key, or holds anything but public keys. The message never quotes a file.
pub fn public_keys(entry: &str, folder: &Path) -> Result<Vec<String>, String> {
    let (what, text) = if is_inline_key(entry) {
        ("the ssh key".into(), entry.into())
    } else {
        let path = resolve(folder, entry);
        (
            path.display().to_string(),
            String::from_utf8_lossy(&super::read_file(&path, super::MAX_FILE_BYTES)?).into_owned(),
        )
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

/// Options may precede the type. The Base64 that follows it begins with the length of the type's name, in 32 bits.
fn is_public(line: &str) -> bool {
    let mut pairs = line.split_whitespace().zip(line.split_whitespace().skip(1));
    pairs.any(|(kind, data)| {
        TYPE_PREFIXES.iter().any(|it| kind.starts_with(it))
            && data.starts_with("AAAA")
            && data
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "+/=".contains(it))
    })
}
