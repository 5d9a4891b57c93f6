//! The digest that a download must have, and the lists in which publishers give it.

use std::fs::File;
use std::io::{Read as _, Seek as _};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256, Sha512};

use super::task::{ImageError, Task};
use crate::formats::content::Unusable;

const BUFFER_BYTES: usize = 1 << 20;
const SHA256_DIGITS: usize = 64;
const SHA512_DIGITS: usize = 128;
/// What `sha256sum --tag`, BSD's programs and OpenSSL call the two. Other algorithms have digests of the same lengths.
const TAGS: [&str; 4] = ["SHA256", "SHA512", "SHA2-256", "SHA2-512"];
const DIGEST_HELP: &str = "give the file's digest instead of the list";

/// A SHA-256 or SHA-512 digest, in lower-case hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FileDigest(String);

impl FileDigest {
    pub fn from_hex(digits: &str) -> Option<Self> {
        let is_valid = [SHA256_DIGITS, SHA512_DIGITS].contains(&digits.len())
            && digits.bytes().all(|it| it.is_ascii_hexdigit());
        is_valid.then(|| Self(digits.to_ascii_lowercase()))
    }

    /// Accepts a digest alone, after `sha256:` or `sha512:`, or as a line of a checksum list.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let digits = match text.split_once(':') {
            Some((tag, digits)) if is_tag(tag) => digits,
            _ => text,
        };
        parse_line(digits).map(|it| it.0)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_sha256(&self) -> bool {
        self.0.len() == SHA256_DIGITS
    }

    pub fn algorithm(&self) -> &'static str {
        if self.is_sha256() {
            "SHA-256"
        } else {
            "SHA-512"
        }
    }

    /// The digest of `file` by the same algorithm.
    pub fn measure(&self, file: &File, task: &Task<'_>) -> Result<Self, ImageError> {
        let bytes = match self.is_sha256() {
            true => hash::<Sha256>(file, task)?,
            false => hash::<Sha512>(file, task)?,
        };
        Ok(Self(HEXLOWER.encode(&bytes)))
    }

    /// Looks up the file whose URL has this decoded `path`.
    ///
    /// # Errors
    /// The list has no digest for it, or contradicts itself.
    pub fn from_list(list: &str, path: &str) -> Result<Self, Unusable> {
        let lines = list.trim_start_matches('\u{feff}').lines();
        let ranked = lines.filter_map(parse_line).filter_map(|(digest, name)| {
            let rank = (closeness(name, path)?, digest.0.len());
            Some((rank, digest))
        });
        let ranked = Vec::from_iter(ranked);
        let file = path.rsplit('/').next().unwrap_or(path);
        let Some((best, digest)) = ranked.iter().max_by_key(|it| it.0) else {
            return Err(Unusable::new(
                format!("has no SHA-256 or SHA-512 digest for {file:?}"),
                format!("take the list from the image's own folder, or {DIGEST_HELP}"),
            ));
        };
        if ranked.iter().any(|it| it.0 == *best && it.1 != *digest) {
            let what = format!("has different digests for {file:?}");
            return Err(Unusable::new(what, DIGEST_HELP));
        }
        Ok(digest.clone())
    }
}

fn is_tag(word: &str) -> bool {
    TAGS.iter().any(|it| it.eq_ignore_ascii_case(word))
}

/// The digest and the name in `DIGEST  NAME` or `TAG (NAME) = DIGEST`. Comments and the armour of a signature are
/// neither.
fn parse_line(line: &str) -> Option<(FileDigest, &str)> {
    // GNU's programs begin a line with a backslash if its name has escapes.
    let line = line.trim().trim_start_matches('\\');
    let (first, name) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    if let Some(digest) = FileDigest::from_hex(first) {
        return Some((digest, name.trim_start().trim_start_matches('*')));
    }
    let (_, rest) = line.split_once('(').filter(|it| is_tag(it.0.trim_end()))?;
    let (name, digits) = rest.rsplit_once(')')?;
    let digits = digits.trim_start().strip_prefix('=')?.trim_start();
    Some((FileDigest::from_hex(digits)?, name))
}

/// How well a list's `name` fits a URL's `path`, if at all; greater is better. A name may have the folders below the
/// list, or those of the publisher's own machine. A digest without a name fits any file.
fn closeness(name: &str, path: &str) -> Option<(usize, bool)> {
    if ["", "-", "stdin"].contains(&name) {
        return Some((0, false));
    }
    let parts = || name.rsplit('/').filter(|it| *it != ".");
    let pairs = parts().zip(path.rsplit('/'));
    let shared = pairs.take_while(|it| it.0 == it.1).count();
    (shared > 0).then(|| (shared, shared == parts().count()))
}

fn hash<D: Digest>(mut file: &File, task: &Task<'_>) -> Result<Vec<u8>, ImageError> {
    let (mut hash, mut buffer) = (D::new(), vec![0; BUFFER_BYTES]);
    let total = file.metadata()?.len();
    file.rewind()?;
    while let count @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..count]);
        task.report("verifying", file.stream_position()?, Some(total))?;
    }
    Ok(hash.finalize().to_vec())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PATH: &str = "/images/arm64/my disk (1).img";

    /// Looks `PATH` up in a list in which `@a` stands for a SHA-256 digest of that digit, and `@@a` for a SHA-512 one.
    fn look_up(list: &str) -> Result<String, String> {
        let mut list = list.replace("NAME", "my disk (1).img");
        for digit in ["a", "B"] {
            list = list.replace(&format!("@@{digit}"), &digit.repeat(SHA512_DIGITS));
            list = list.replace(&format!("@{digit}"), &digit.repeat(SHA256_DIGITS));
        }
        let found = FileDigest::from_list(&list, PATH);
        found.map(|it| it.0).map_err(|it| format!("{it:?}"))
    }

    #[test]
    fn lists_are_read_as_publishers_write_them() {
        for (list, digits) in [
            ("@@a  other.img\n@@B  NAME\n@@a  NAME.xz\n", SHA512_DIGITS),
            ("\u{feff}@B *NAME\r\n@a *old-NAME\r\n", SHA256_DIGITS),
            ("@B\tNAME", SHA256_DIGITS),
            ("@@B\n", SHA512_DIGITS),
            ("@B  -\n", SHA256_DIGITS),
            ("@B  /home/builder/out/NAME", SHA256_DIGITS),
            ("@a  ./amd64/NAME\n@B  ./arm64/NAME\n", SHA256_DIGITS),
            ("@a  ./gtk/NAME\n@B  ./NAME\n", SHA256_DIGITS),
            ("SHA256 (NAME) = @a\nSHA512 (NAME) = @@B\n", SHA512_DIGITS),
            ("SHA2-256(NAME)= @B\nBLAKE2b (NAME) = @@a\n", SHA256_DIGITS),
            (
                "-----BEGIN PGP SIGNED MESSAGE-----\r\nHash: SHA256\r\n\r\n# NAME: 5 bytes\r\nSHA256 (NAME) = @B\r\n\
                 -----BEGIN PGP SIGNATURE-----\r\n\r\niQIz\r\n=AbCd\r\n-----END PGP SIGNATURE-----\r\n",
                SHA256_DIGITS,
            ),
        ] {
            assert_eq!(look_up(list), Ok("b".repeat(digits)), "{list}");
        }
    }

    #[test]
    fn a_list_that_does_not_settle_the_digest_is_refused() {
        for (list, expected) in [
            ("", "has no SHA-256"),
            ("@a  other.img", "has no SHA-256"),
            ("d41d8cd98f00b204e9800998ecf8427e  NAME", "has no SHA-256"),
            ("@a  NAME\n@B  NAME", "different digests"),
            ("@a  one/NAME\n@B  two/NAME", "different digests"),
        ] {
            assert!(look_up(list).unwrap_err().contains(expected), "{list}");
        }
    }

    proptest! {
        #[test]
        fn other_lines_never_change_the_digest(
            lines in prop::collection::vec(r"(SHA256|@a|@@a|[ ()=*/.\\é\r]|x)*", 0..8),
            position in 0..8usize,
        ) {
            let mut lines = lines;
            lines.insert(position.min(lines.len()), "@B  NAME".into());
            prop_assert_eq!(look_up(&lines.join("\n")), Ok("b".repeat(SHA256_DIGITS)));
        }
    }
}
