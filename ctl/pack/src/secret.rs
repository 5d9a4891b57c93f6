//! The cluster's key: 32 random bytes, as 64 hexadecimal digits in a file that only its owner reads.
//!
//! Who has it commands the cluster. It is made by the first `hearth pack`, goes into every board's package, and is what
//! the operator's commands prove themselves with.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use cluster_proto::package::KEY_BYTES;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use hearth_common::private::{PartialFile, git};
use hearth_common::report::Failure;

use crate::config::lock;
use crate::config::notify::Channel;
use crate::config::plan::Outline;

/// What the key's file is called, beside the configuration of the cluster, where nothing else is said.
pub const KEY_FILE: &str = "cluster.key";
/// The bits of a file's mode that are others' and the group's.
const NOT_OWNER: u32 = 0o077;
/// What to do without the key of existing boards. Version control does not have it.
const FIND_KEY: &str = "Copy the key from the machine that packed the boards, or from your backup";

/// A key and how it was come by.
pub struct Secret {
    /// The key.
    pub key: [u8; KEY_BYTES],
    /// Whether it was made just now.
    pub made: bool,
    /// Whether others than its owner can read its file.
    pub open: bool,
}

/// Reads the key, and makes one first if there is no such file.
///
/// # Errors
/// [`Failure::Trouble`] if the file can be neither read nor made, or holds no key.
pub fn read_or_make(path: &Path) -> Result<Secret, Failure> {
    if let Some(secret) = read(path)? {
        return Ok(secret);
    }
    let key = random_bytes().map_err(Failure::Trouble)?;
    if key_file(&key, path)?.finish_new()? {
        return Ok(Secret {
            key,
            made: true,
            open: false,
        });
    }
    // Somebody else made it meanwhile: theirs is the cluster's.
    read(path)?.ok_or_else(|| Failure::file("read the key", path, "it is a link to nothing"))
}

/// Has Git ignore the private files of a configuration that exist already, since an earlier release or the user has
/// written them. Failures do not count, because a folder that is read-only must stay usable.
pub fn keep_out_of_git(configuration: &Path, key: &Path, outline: Option<&Outline>) {
    let _ = git::protect_configuration(configuration);
    let former = former_path(key);
    let mut secrets = vec![key, &former];
    if let Some(Outline { backup, notify, .. }) = outline {
        for policy in backup
            .default
            .iter()
            .chain(backup.guests.values().flatten())
        {
            secrets.push(&policy.repository.password_file);
            secrets.extend(policy.repository.environment_file.as_deref());
        }
        for target in &notify.targets {
            if let Channel::Webhook(_, endpoint) | Channel::Heartbeat(_, endpoint) = &target.channel
            {
                secrets.push(&endpoint.url_file);
                secrets.extend(endpoint.token_file.as_deref());
            }
        }
    }
    for secret in secrets.into_iter().filter(|it| it.exists()) {
        let _ = git::ignore(secret);
    }
}

/// Reads the key, if there is such a file.
///
/// # Errors
/// [`Failure::Trouble`] if it cannot be read, or holds no key.
pub fn read(path: &Path) -> Result<Option<Secret>, Failure> {
    let text = match hearth_common::source::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Failure::file("read the key", path, error)),
    };
    let key = parse(text.trim()).ok_or_else(|| {
        Failure::Trouble(format!(
            "{} holds no key, which is {} hexadecimal digits: put the cluster's key back",
            path.display(),
            2 * KEY_BYTES
        ))
    })?;
    let mode = fs::metadata(path).map_or(0, |file| file.permissions().mode());
    Ok(Some(Secret {
        key,
        made: false,
        open: mode & NOT_OWNER != 0,
    }))
}

/// The error of a command that talks to the boards of `configuration`, and finds no key at `path`.
pub fn missing_key(configuration: &Path, path: &Path) -> String {
    let (key, lock) = (path.display(), lock::path_of(configuration));
    match lock.exists() {
        true => format!(
            "the cluster's key {key} is missing. {} shows that this cluster has been packed before, and its boards \
             will not accept a new key. {FIND_KEY}, or give its path with --key. If no board has the key, or you pack \
             every board again, `hearth key renew` makes a new one",
            lock.display()
        ),
        false => format!(
            "the cluster's key {key} is missing. {FIND_KEY}, or give its path with --key. For a new cluster, \
             `hearth up`, `flash` or `pack` creates it"
        ),
    }
}

/// Where the former key is while the cluster's is changed.
pub fn former_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".former");
    name.into()
}

/// The key that counts beside the one in `path` while that is new.
///
/// # Errors
/// [`Failure::Trouble`] if it cannot be read, or is none.
pub fn read_former(path: &Path) -> Result<Option<[u8; KEY_BYTES]>, Failure> {
    Ok(read(&former_path(path))?.map(|secret| secret.key))
}

/// Puts a new key in the place of the one in `path`, which is kept beside it. Whoever was interrupted in this begins
/// again.
///
/// # Errors
/// There is no key, another is being changed, or the files cannot be written.
pub fn renew(path: &Path) -> Result<(), Failure> {
    let key = read(path)?.ok_or_else(|| {
        Failure::Trouble(format!("there is no key to change: {}", path.display()))
    })?;
    let former = former_path(path);
    match read_former(path)? {
        None if key_file(&key.key, &former)?.finish_new()? => {}
        Some(kept) if kept == key.key => {}
        _ => {
            return Err(Failure::Trouble(format!(
                "the key is being changed already: {} is still there. `hearth status` says who has to be packed again, and `hearth key done` ends it",
                former.display()
            )));
        }
    }
    let new = random().map_err(|error| Failure::file("write", path, error))?;
    key_file(&new, path)?.finish()
}

/// Removes the former key. Returns whether there was one.
///
/// # Errors
/// It cannot be removed.
pub fn forget_former(path: &Path) -> Result<bool, Failure> {
    let former = former_path(path);
    match fs::remove_file(&former) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Failure::file("remove", &former, error)),
    }
}

/// The key of these digits, nothing more or less.
fn parse(digits: &str) -> Option<[u8; KEY_BYTES]> {
    let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?;
    bytes.try_into().ok()
}

/// A file with this key, which gets the name `path` when it is finished.
fn key_file(key: &[u8; KEY_BYTES], path: &Path) -> Result<PartialFile, Failure> {
    let digits = HEXLOWER.encode(key) + "\n";
    let mut file = PartialFile::create(path)?;
    file.write(digits.as_bytes())?;
    Ok(file)
}

/// Random bytes from the system.
///
/// # Errors
/// What the system says.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let mut filled = 0;
    while filled < N {
        filled +=
            rustix::rand::getrandom(&mut bytes[filled..], rustix::rand::GetRandomFlags::empty())?;
    }
    Ok(bytes)
}

/// A random number from the system.
///
/// # Errors
/// It has none, in words.
pub fn random_number() -> Result<u64, String> {
    random_bytes().map(u64::from_le_bytes)
}

/// Like [`random`], with the error as a sentence.
///
/// # Errors
/// The system has no random numbers.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], String> {
    random().map_err(|error| format!("no random numbers: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_made_once_and_for_its_owner() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(KEY_FILE);
        assert!(read(&path).unwrap().is_none());
        let first = read_or_make(&path).unwrap();
        assert!(first.made && !first.open);
        assert_ne!(first.key, [0; KEY_BYTES]);
        let again = read_or_make(&path).unwrap();
        assert!(!again.made && !again.open);
        assert_eq!(again.key, first.key);
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(read(&path).unwrap().unwrap().open);
    }

    #[test]
    fn who_makes_it_at_the_same_time_gets_the_same() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(KEY_FILE);
        let together = std::sync::Barrier::new(8);
        let secrets: Vec<Secret> = std::thread::scope(|scope| {
            let maker = || {
                together.wait();
                read_or_make(&path).unwrap()
            };
            let makers: Vec<_> = (0..8).map(|_| scope.spawn(maker)).collect();
            makers
                .into_iter()
                .map(|maker| maker.join().unwrap())
                .collect()
        });
        assert_eq!(secrets.iter().filter(|secret| secret.made).count(), 1);
        assert!(secrets.iter().all(|secret| secret.key == secrets[0].key));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_key_is_changed_once_at_a_time_and_the_former_kept_until_then() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(KEY_FILE);
        assert!(renew(&path).is_err(), "there is none");
        let first = read_or_make(&path).unwrap().key;
        assert_eq!(read_former(&path).unwrap(), None);
        // Interrupted after the first step.
        key_file(&first, &former_path(&path))
            .unwrap()
            .finish()
            .unwrap();
        renew(&path).unwrap();
        let second = read(&path).unwrap().unwrap();
        assert!(second.key != first && !second.open);
        assert_eq!(read_former(&path).unwrap(), Some(first));
        assert!(renew(&path).is_err(), "one is in flight");
        assert!(forget_former(&path).unwrap() && !forget_former(&path).unwrap());
        renew(&path).unwrap();
        assert_eq!(read_former(&path).unwrap(), Some(second.key));
    }

    #[test]
    fn what_is_no_key_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(KEY_FILE);
        let digits = "0123456789abcdefABCDEF".repeat(3);
        for text in [
            "",
            "00",
            &digits[..62],
            &digits[..66],
            &"+1".repeat(32),
            &"é".repeat(32),
        ] {
            fs::write(&path, text).unwrap();
            let Err(Failure::Trouble(trouble)) = read_or_make(&path) else {
                panic!("{text:?} is a key")
            };
            assert!(trouble.contains("holds no key"), "{trouble}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
        fs::write(&path, format!("\n{}\n", &digits[..64])).unwrap();
        let key = read(&path).unwrap().unwrap().key;
        assert_eq!(key[..4], [0x01, 0x23, 0x45, 0x67]);
    }
}
