//! Files that requests name by digest: uploads, downloads, saved guests and exported volumes.
//!
//! Each is `images/DIGEST/NAME`. The name is kept because an ISO's volume is called after its file. A token can use
//! only the images that it has added itself, unless it is an admin's.
//!
//! Each task that makes a file has its own entry, and a deletion takes one. Otherwise deleting an old backup would also
//! delete a newer one with the same bytes.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use data_encoding::HEXLOWER;
use hearth_client::{Code, Environment, Error, Result, Text};
use hearth_common::private;
use hearth_pack::Size;
use rusqlite::params;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::access::Principal;
use crate::clock::now_ms;
use crate::database::{Database, json_column};
use crate::encoding::to_json;
use crate::limits::{MAX_NAME_BYTES, RESERVED_DISK_BYTES};
use crate::threads::lock;

const DIGEST_PREFIX: &str = "sha256:";
/// The subfolder for files that are not complete yet.
const INCOMING: &str = "incoming";
/// How much of a file is hashed at once.
const BUFFER_BYTES: usize = 1 << 20;
/// A run of zeros of this length, or up to the end of what has arrived, becomes a hole.
const HOLE_BYTES: usize = 4_096;
/// The free space is checked again after this many bytes.
const SPACE_CHECK_BYTES: u64 = 32 << 20;

/// The SHA-256 of an image that the server has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub struct ImageDigest(#[schemars(pattern(r"^sha256:[0-9a-f]{64}$"))] String);

impl TryFrom<String> for ImageDigest {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_hex = |it: &str| it.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
        match text.strip_prefix(DIGEST_PREFIX) {
            Some(digits) if digits.len() == 64 && is_hex(digits) => Ok(Self(text)),
            _ => Err(
                "an image is named by its digest, sha256: and 64 hexadecimal digits, as POST /api/v1/images returns it",
            ),
        }
    }
}

impl ImageDigest {
    fn of(hasher: Sha256) -> Self {
        Self(format!(
            "{DIGEST_PREFIX}{}",
            HEXLOWER.encode(&hasher.finalize())
        ))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A file on the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// What requests call it.
    pub digest: ImageDigest,
    /// A name for people.
    pub name: String,
    /// The file's length.
    pub bytes: u64,
    /// The token that has added it.
    pub by: String,
    /// When it was added, in milliseconds since 1970.
    pub added_unix_ms: i64,
}

pub struct ImageStore {
    /// The disk space that images leave free.
    reserved_bytes: u64,
    folder: PathBuf,
    database: Arc<Database>,
    /// Held while a file and its row change together.
    changing: Mutex<()>,
}

impl ImageStore {
    /// Opens the store, and removes what an earlier server left unfinished.
    pub fn open(folder: PathBuf, database: Arc<Database>) -> Result<Self> {
        let incoming = folder.join(INCOMING);
        // It is missing on the first start.
        let _ = fs::remove_dir_all(&incoming);
        private::git::ignore(&folder)
            .and_then(|()| private::create_subfolder(&incoming))
            .map_err(|error| Error::file("create", &incoming, error))?;
        let store = Self {
            reserved_bytes: RESERVED_DISK_BYTES,
            folder,
            database,
            changing: Mutex::default(),
        };
        store.adopt_strays()?;
        Ok(store)
    }

    /// Leaves `bytes` more of the disk free.
    pub fn reserving(mut self, bytes: u64) -> Self {
        self.reserved_bytes += bytes;
        self
    }

    /// Lists the files that have no row for an admin. A crash or a full disk may leave one, and it may be a backup.
    fn adopt_strays(&self) -> Result<()> {
        let entries =
            fs::read_dir(&self.folder).map_err(|it| Error::file("read", &self.folder, it))?;
        let stray = |entry: io::Result<fs::DirEntry>| {
            let digest = format!("{DIGEST_PREFIX}{}", entry.ok()?.file_name().display());
            let digest = ImageDigest::try_from(digest).ok()?;
            let file = self.file_of(&digest)?;
            Some(Image {
                name: safe_name(file.file_name()?.to_str()?),
                bytes: file.metadata().ok()?.len(),
                by: "unknown".into(),
                added_unix_ms: now_ms(),
                digest,
            })
        };
        for image in entries.filter_map(stray) {
            let sql = "INSERT INTO images SELECT ?1, '', 0, ?2
                       WHERE NOT EXISTS (SELECT 1 FROM images WHERE digest = ?1)";
            self.database
                .execute(sql, params![image.digest.0, to_json(&image)])?;
        }
        Ok(())
    }

    /// The images that `who` can use, the newest first.
    pub fn list(&self, who: &Principal) -> Result<Vec<Image>> {
        let sql = "SELECT image, max(rowid) AS newest FROM images WHERE ?1 IS NULL OR owner = ?1
                   GROUP BY digest, task ORDER BY newest DESC";
        (self.database).rows(sql, [who.owner_filter()], |row| json_column(row, 0))
    }

    /// An image that `who` can use, and its file.
    pub fn find(&self, who: &Principal, digest: &ImageDigest) -> Result<(Image, PathBuf)> {
        let image = self.list(who)?.into_iter().find(|it| it.digest == *digest);
        image.zip(self.file_of(digest)).ok_or_else(|| {
            Code::NotFound.error(format!(
                "token {} has no image {}: upload it first",
                who.name, digest.0
            ))
        })
    }

    /// The entries of one image that `who` can use, the newest first.
    pub fn entries(&self, who: &Principal, digest: &ImageDigest) -> Result<Vec<Image>> {
        let mut entries = self.list(who)?;
        entries.retain(|it| it.digest == *digest);
        Ok(entries)
    }

    /// Takes the oldest entry of an image from `who`, or from everybody if that is an admin. The file goes with its
    /// last entry.
    ///
    /// # Errors
    /// [`Code::StalePlan`] unless the `planned` [entries](Self::entries) are still the oldest ones.
    pub fn delete(&self, who: &Principal, digest: &ImageDigest, planned: &[Image]) -> Result<()> {
        let _changing = lock(&self.changing);
        if planned.is_empty() || !self.entries(who, digest)?.ends_with(planned) {
            return Err(Code::StalePlan.error(
                "the image has been deleted since the plan was made, or uploaded again: repeat the request",
            ));
        }
        let sql = "DELETE FROM images WHERE digest = ?1 AND (?2 IS NULL OR owner = ?2) AND task = (
                       SELECT task FROM images WHERE digest = ?1 AND (?2 IS NULL OR owner = ?2)
                       GROUP BY task ORDER BY max(rowid) LIMIT 1)";
        (self.database).execute(sql, params![digest.0, who.owner_filter()])?;
        let sql = "SELECT 1 FROM images WHERE digest = ?";
        let folder = self.folder_of(digest);
        if self.database.rows(sql, [&digest.0], |_| Ok(()))?.is_empty() && folder.exists() {
            fs::remove_dir_all(&folder).map_err(|error| Error::file("remove", &folder, error))?;
        }
        Ok(())
    }

    /// A place for a new file called `name`, which is removed again unless it is added.
    pub fn stage(&self, name: &str) -> Result<Staged> {
        let incoming = self.folder.join(INCOMING);
        let folder = private::temporary_folder(&incoming)
            .map_err(|it| Error::file("write", &incoming, it))?;
        let name = safe_name(name);
        Ok(Staged {
            path: folder.path().join(&name),
            folder,
            name,
        })
    }

    /// Refuses if `bytes` more would leave the disk nearly full.
    pub fn check_space(&self, bytes: u64) -> Result<()> {
        let disk = rustix::fs::statvfs(&self.folder);
        let disk = disk.map_err(|error| Error::file("read", &self.folder, error))?;
        let free =
            (disk.f_bavail.saturating_mul(disk.f_frsize)).saturating_sub(self.reserved_bytes);
        match bytes <= free {
            true => Ok(()),
            false => Err(Code::NoSpace.error(format!(
                "the server's disk has {} left for images: delete some, or use `hearth` with the file",
                Size(free)
            ))),
        }
    }

    /// Adds a staged file that task `id` has written.
    pub fn add_file(
        &self,
        who: &Principal,
        staged: Staged,
        id: u32,
        task: &Environment,
    ) -> Result<Image> {
        let failed = |error| Error::file("read", &staged.path, error);
        let mut file = File::open(&staged.path).map_err(failed)?;
        let total = file.metadata().map_err(failed)?.len();
        let (mut hasher, mut buffer, mut done) = (Sha256::new(), vec![0; BUFFER_BYTES], 0);
        let meter = task.meter("computing the digest");
        while let length @ 1.. = file.read(&mut buffer).map_err(failed)? {
            if task.is_cancelled() {
                return Err(Code::Cancelled.error("cancelled; no image was added"));
            }
            hasher.update(&buffer[..length]);
            done += length as u64;
            meter.show_part(done, total);
        }
        self.add(who, staged, id, ImageDigest::of(hasher))
    }

    fn add(
        &self,
        who: &Principal,
        staged: Staged,
        task: u32,
        digest: ImageDigest,
    ) -> Result<Image> {
        let failed = |error| Error::file("write", &self.folder, error);
        let sync = |path: &Path| File::open(path).and_then(|it| it.sync_all());
        // After a power cut, a file that has its digest's name must have its contents, too.
        (sync(&staged.path).and_then(|()| sync(staged.folder.path()))).map_err(failed)?;
        let image = Image {
            bytes: fs::metadata(&staged.path).map_err(failed)?.len(),
            name: staged.name,
            by: who.name.clone(),
            added_unix_ms: now_ms(),
            digest,
        };
        let _changing = lock(&self.changing);
        // An existing file is replaced, so that uploading it again repairs it.
        let moved = match self.file_of(&image.digest) {
            Some(existing) => fs::rename(&staged.path, existing),
            None => fs::rename(staged.folder.path(), self.folder_of(&image.digest)),
        };
        moved.and_then(|()| sync(&self.folder)).map_err(failed)?;
        self.database.execute(
            "INSERT OR REPLACE INTO images VALUES (?, ?, ?, ?)",
            params![image.digest.0, who.id, task, to_json(&image)],
        )?;
        Ok(image)
    }

    fn folder_of(&self, digest: &ImageDigest) -> PathBuf {
        self.folder.join(&digest.0[DIGEST_PREFIX.len()..])
    }

    fn file_of(&self, digest: &ImageDigest) -> Option<PathBuf> {
        let first = fs::read_dir(self.folder_of(digest)).ok()?.next()?;
        Some(first.ok()?.path())
    }

    /// Shortens the paths of stored files in a message to their names, which is all that the API's user knows.
    pub fn hide_paths(&self, text: &str) -> String {
        // Some messages give a path from the configuration's folder, in which the state folder is.
        let project = self.folder.ancestors().nth(2).unwrap_or(Path::new(""));
        let relative = self.folder.strip_prefix(project).unwrap_or(&self.folder);
        shorten_paths(&shorten_paths(text, &self.folder), relative)
    }

    /// The same for a text and its advice.
    pub fn without_paths(&self, text: &Text) -> Text {
        text.rewritten(|it| self.hide_paths(it))
    }
}

/// Replaces each `STORE/SUBFOLDER/NAME` in `text` by `NAME`.
fn shorten_paths(text: &str, store: &Path) -> String {
    let prefix = format!("{}/", store.display());
    let mut parts = text.split(&prefix);
    let first = parts.next().unwrap_or_default();
    let names = parts.map(|rest| {
        let rest = rest
            .strip_prefix(INCOMING)
            .and_then(|it| it.get(1..))
            .unwrap_or(rest);
        rest.split_once('/').map_or(rest, |it| it.1)
    });
    [first].into_iter().chain(names).collect()
}

/// A file that is on its way into the store.
pub struct Staged {
    folder: TempDir,
    name: String,
    pub path: PathBuf,
}

/// Writes an upload as it arrives, with holes for its zeros.
pub struct Upload<'a> {
    store: &'a ImageStore,
    staged: Staged,
    file: File,
    hasher: Sha256,
    length: u64,
    /// The length at which the free space is checked next.
    check_at: u64,
}

impl<'a> Upload<'a> {
    pub fn begin(store: &'a ImageStore, name: &str) -> Result<Self> {
        let staged = store.stage(name)?;
        Ok(Self {
            file: private::options()
                .create_new(true)
                .open(&staged.path)
                .map_err(upload_error)?,
            hasher: Sha256::new(),
            length: 0,
            check_at: 0,
            store,
            staged,
        })
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        if self.length >= self.check_at {
            self.store.check_space(SPACE_CHECK_BYTES)?;
            self.check_at = self.length + SPACE_CHECK_BYTES;
        }
        self.hasher.update(bytes);
        let mut rest = bytes;
        while !rest.is_empty() {
            let is_hole = |block: &[u8]| block == &[0; HOLE_BYTES][..block.len()];
            let data = rest.chunks(HOLE_BYTES).take_while(|it| !is_hole(it));
            let data: usize = data.map(<[u8]>::len).sum();
            (self.file.write_all_at(&rest[..data], self.length)).map_err(upload_error)?;
            let passed = (data + HOLE_BYTES).min(rest.len());
            self.length += passed as u64;
            rest = &rest[passed..];
        }
        Ok(())
    }

    /// Adds the file to the store, unless it is empty or lacks the `expected` digest.
    pub fn finish(self, who: &Principal, expected: Option<&ImageDigest>) -> Result<Image> {
        self.file.set_len(self.length).map_err(upload_error)?;
        let digest = ImageDigest::of(self.hasher);
        if self.length == 0 {
            return Err(Code::InvalidRequest
                .error("the upload is empty: send the file as the request's body"));
        }
        if let Some(expected) = expected.filter(|it| **it != digest) {
            return Err(Code::Damaged.error(format!(
                "the upload has the digest {}, not {}: it was not kept",
                digest.0, expected.0
            )));
        }
        self.store.add(who, self.staged, 0, digest)
    }
}

fn upload_error(error: io::Error) -> Error {
    let code = match error.kind() {
        io::ErrorKind::StorageFull => Code::NoSpace,
        _ => Code::Failed,
    };
    code.error(format!("the server cannot write the upload: {error}"))
}

/// Reduces a user's name for a file to one that is harmless in a path, a header and a terminal.
fn safe_name(name: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-+".contains(it);
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let plain = last.replace(|it| !is_plain(it), "_");
    match plain.trim_start_matches(['.', '-']) {
        "" => "image".into(),
        name => name.chars().take(MAX_NAME_BYTES).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_planned_entry_is_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(&folder.path().join("db"), crate::history::SCHEMA).unwrap();
        let store = ImageStore::open(folder.path().join("images"), database.into()).unwrap();
        let who = Principal {
            id: "1".into(),
            name: "root".into(),
            role: crate::Role::Admin,
            guests: Vec::new(),
        };
        let add = |name: &str, task| {
            let staged = store.stage(name).unwrap();
            fs::write(&staged.path, "the same bytes").unwrap();
            let image = store.add_file(&who, staged, task, &Environment::default());
            image.unwrap().digest
        };
        let digest = add("monday", 1);
        let entries = || store.entries(&who, &digest).unwrap();
        let planned = entries();

        // A later entry does not disturb the plan. A second task with the same plan must not take that entry.
        add("tuesday", 2);
        store.delete(&who, &digest, &planned).unwrap();
        let repeated = store.delete(&who, &digest, &planned);
        assert_eq!(repeated.unwrap_err().code, Code::StalePlan);
        assert_eq!(store.find(&who, &digest).unwrap().0.name, "tuesday");

        store.delete(&who, &digest, &entries()).unwrap();
        assert!(store.file_of(&digest).is_none());
    }

    #[test]
    fn a_name_cannot_leave_its_folder() {
        for (name, safe) in [
            ("debian-13.qcow2", "debian-13.qcow2"),
            ("../../cluster.key", "cluster.key"),
            ("C:\\Users\\me\\my disk.vhdx", "my_disk.vhdx"),
            ("..", "image"),
            ("-rf\r\n\"é", "rf____"),
        ] {
            assert_eq!(safe_name(name), safe);
        }
    }
}
