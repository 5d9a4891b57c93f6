//! Reads single files from a guest's ext4 file system, on the boards or in a backup.
//!
//! `image` presents a file system as a file, through [`fuse`], and fetches its [`Segments`] when they are read.
//! `debugfs` has e2fsprogs parse that, in a process of its own. `tree` gives the files the paths that their guest sees.
//! `live` reads a volume on the boards in this way. All that a file system says is hostile.

mod debugfs;
pub mod fuse;
mod image;
mod live;
mod tree;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use debugfs::{FileSystem, FolderEntry, Inode, MAX_FOLDER_ENTRIES, unreadable};
pub use image::{
    FILE_NAME, ForeignPartition, Image, Partition, SEGMENT_BYTES, Segments, SharedVolume,
};
pub(crate) use live::read_folder;
pub use tree::{Node, Tree};

/// The kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FileKind {
    /// A regular file.
    File,
    /// A folder.
    Folder,
    /// A symbolic link.
    Link,
    /// A device, pipe or socket.
    Other,
}

/// A name as text that is safe on a terminal.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            // The marks for right-to-left text could make one name look like another.
            match character.is_control()
                || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
            {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}
