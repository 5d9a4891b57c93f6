//! Streams a file of a backup as it is, and a folder as a ZIP archive, which every desktop can open.

use std::io::Write;

use hearth_client::guest_files::{FileKind, Inode, Node, Tree, printable};
use hearth_client::{Code, Environment, Error, Result};
use rawzip::ZipArchiveWriter;
use rawzip::time::UtcDateTime;

use super::walk::{Contents, Sink, walk};

/// The archive's file that names what it lacks. It lies beside the folder, and is absent if that is whole.
const REPORT_NAME: &str = "NOT-INCLUDED.txt";
/// The kinds of file in a Unix mode.
const FILE_MODE: u32 = 0o100_000;
const LINK_MODE: u32 = 0o120_000;
const FOLDER_MODE: u32 = 0o040_000;
const OWNER_PERMISSIONS: u32 = 0o700;

/// A file or folder that has been found in a backup.
pub struct Download {
    pub(super) tree: Tree,
    pub(super) node: Node,
    /// That of a regular file.
    pub(super) file: Option<Inode>,
    /// The name of the file or folder.
    pub(super) name: String,
    /// The parts of the backup that were not looked at.
    pub(super) unread: Vec<String>,
    pub(super) environment: Environment,
}

impl Download {
    /// The name to save it under.
    pub fn file_name(&self) -> String {
        match self.node.entry.kind {
            FileKind::Folder => format!("{}.zip", self.name),
            _ => self.name.clone(),
        }
    }

    /// Its size, which is not known for an archive.
    pub fn bytes(&self) -> Option<u64> {
        self.file.as_ref().map(|it| it.bytes)
    }

    /// Writes it.
    ///
    /// # Errors
    /// The repository or the single file cannot be read, or `output` fails. What was written until then is incomplete.
    pub fn write_to(&self, mut output: impl Write) -> Result<()> {
        if let Some(file) = &self.file {
            return self
                .tree
                .file_system
                .read(file, &mut |part| output.write_all(part).map_err(broken));
        }
        let mut archive = Archive {
            zip: ZipArchiveWriter::new(output),
            root: entry_name(self.name.as_bytes()),
        };
        let tally = walk(&self.tree, &self.node, &self.environment, &mut archive)?;
        let remarks = [tally.failed, tally.skipped, self.unread.clone()].concat();
        if !remarks.is_empty() {
            let text = remarks.join("\n") + "\n";
            let name = if archive.root == REPORT_NAME {
                format!("_{REPORT_NAME}")
            } else {
                REPORT_NAME.into()
            };
            archive.add(
                &name,
                FILE_MODE | 0o600,
                (self.environment.unix_ms() / 1000).cast_signed(),
                &mut |sink| sink(text.as_bytes()),
            )?;
        }
        archive
            .zip
            .finish()
            .and_then(|mut it| Ok(it.flush()?))
            .map_err(broken)
    }
}

fn broken(why: impl std::fmt::Display) -> Error {
    Code::Transport.error(format!("the download was broken off: {why}"))
}

/// Windows takes a backslash for a separator, and rawzip drops all before a colon as a drive's name. Either would move
/// a file out of its folder.
fn entry_name(path: &[u8]) -> String {
    printable(path).replace('\\', "%5C").replace(':', "%3A")
}

struct Archive<W> {
    zip: ZipArchiveWriter<W>,
    root: String,
}

impl<W: Write> Archive<W> {
    fn name(&self, path: &[u8]) -> String {
        format!("{}/{}", self.root, entry_name(path))
            .trim_end_matches('/')
            .into()
    }

    /// An entry whose contents fail is left out of the archive's directory.
    fn add(&mut self, name: &str, mode: u32, modified: i64, contents: Contents<'_>) -> Result<()> {
        let file = self.zip.new_file(name).unix_permissions(mode);
        let (mut entry, config) = file
            .last_modified(UtcDateTime::from_unix(modified))
            .start()
            .map_err(broken)?;
        let mut writer = config.wrap(&mut entry);
        contents(&mut |part| writer.write_all(part).map_err(broken))?;
        let (_, descriptor) = writer.finish().map_err(broken)?;
        entry.finish(descriptor).map(drop).map_err(broken)
    }
}

impl<W: Write> Sink for Archive<W> {
    fn open_folder(&mut self, path: &[u8], inode: Option<&Inode>) -> Result<()> {
        let name = self.name(path) + "/";
        let folder = self
            .zip
            .new_dir(name.as_str())
            .unix_permissions(FOLDER_MODE | OWNER_PERMISSIONS);
        let modified = UtcDateTime::from_unix(inode.map_or(0, |it| it.modified));
        folder
            .last_modified(modified)
            .create()
            .map(drop)
            .map_err(broken)
    }

    fn close_folder(&mut self, _: &[u8], _: &Inode) {}

    fn file(&mut self, path: &[u8], inode: &Inode, contents: Contents<'_>) -> Result<()> {
        self.add(
            &self.name(path),
            FILE_MODE | inode.permissions & OWNER_PERMISSIONS,
            inode.modified,
            contents,
        )
    }

    fn link(&mut self, path: &[u8], inode: &Inode, target: &[u8]) -> Result<()> {
        let target = entry_name(target);
        self.add(
            &self.name(path),
            LINK_MODE | 0o777,
            inode.modified,
            &mut |sink| sink(target.as_bytes()),
        )
    }
}
