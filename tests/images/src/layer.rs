//! Tar archives whose members may have any name.

use tar::{Builder, EntryType, Header};

/// A tar archive. Its members belong to root unless [`Layer::member`] says otherwise.
pub struct Layer {
    archive: Builder<Vec<u8>>,
    records: Vec<(String, Vec<u8>)>,
}

impl Default for Layer {
    fn default() -> Self {
        Self::new()
    }
}

impl Layer {
    /// An empty archive.
    pub fn new() -> Self {
        Self {
            archive: Builder::new(Vec::new()),
            records: Vec::new(),
        }
    }

    /// Adds a file, which is a whiteout if its name begins with `.wh.`.
    pub fn file(self, path: &str, contents: impl AsRef<[u8]>) -> Self {
        self.member(EntryType::Regular, path, contents.as_ref(), |it| {
            it.set_mode(0o644)
        })
    }

    /// Adds an executable file.
    pub fn program(self, path: &str, contents: impl AsRef<[u8]>) -> Self {
        self.member(EntryType::Regular, path, contents.as_ref(), |_| {})
    }

    /// Adds a folder.
    pub fn folder(self, path: &str) -> Self {
        self.member(EntryType::Directory, path, b"", |_| {})
    }

    /// Adds a symbolic link.
    pub fn symlink(self, path: &str, target: &str) -> Self {
        self.record("linkpath", target)
            .member(EntryType::Symlink, path, b"", |_| {})
    }

    /// Adds another name for the file at `target`.
    pub fn hard_link(self, path: &str, target: &str) -> Self {
        self.record("linkpath", target)
            .member(EntryType::Link, path, b"", |_| {})
    }

    /// Gives the next member a pax record.
    pub fn record(mut self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.records.push((key.into(), value.as_ref().into()));
        self
    }

    /// Adds a member with the mode 755, whose header `adjust` may change.
    pub fn member(
        mut self,
        entry_type: EntryType,
        path: &str,
        contents: &[u8],
        adjust: impl FnOnce(&mut Header),
    ) -> Self {
        let mut header = Header::new_ustar();
        match header.as_old_mut().name.get_mut(..path.len()) {
            Some(name) => name.copy_from_slice(path.as_bytes()),
            None => self = self.record("path", path),
        }
        header.set_entry_type(entry_type);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(contents.len() as u64);
        adjust(&mut header);
        header.set_cksum();
        let records = std::mem::take(&mut self.records);
        self.archive
            .append_pax_extensions(records.iter().map(|it| (&*it.0, &*it.1)))
            .unwrap();
        self.archive.append(&header, contents).unwrap();
        self
    }

    /// The finished archive.
    pub fn into_tar(self) -> Vec<u8> {
        self.archive.into_inner().unwrap()
    }
}
