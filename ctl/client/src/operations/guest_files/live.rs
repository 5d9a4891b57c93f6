//! Reads files from a volume on the boards.
//!
//! FUSE asks for its bytes on another thread, and the caller's client cannot go there. So the caller serves the
//! requests, while a further thread runs e2fsprogs.

use std::sync::mpsc::{self, Sender};
use std::thread;

use super::FileKind;
use super::debugfs::FileSystem;
use super::image::{Image, SEGMENT_BYTES, Segments};
use super::tree::Tree;
use crate::{Code, Result};

/// The most files of a folder that are read.
const MAX_FILES: usize = 64;

/// A segment's number, and where it is to go. `None` ends the service.
type Request = Option<(u32, Sender<Result<Vec<u8>>>)>;
/// Names and contents.
type Files = Vec<(Vec<u8>, Vec<u8>)>;

struct Relay {
    bytes: u64,
    requests: Sender<Request>,
}

impl Segments for Relay {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, number: u32) -> Result<Vec<u8>> {
        let (sender, answer) = mpsc::channel();
        // Without a server the sender is dropped, which the next line reports.
        let _ = self.requests.send(Some((number, sender)));
        answer
            .recv()
            .unwrap_or_else(|_| Err(Code::Cancelled.error("cancelled")))
    }

    fn check_cancelled(&self) -> Result<()> {
        Ok(())
    }
}

/// The regular files in one `folder` of the ext4 file system that fills a volume of so many `bytes`, up to `max_bytes`
/// of them. A volume without that folder has none. `read` fills a buffer from an offset on.
pub(crate) fn read_folder(
    bytes: u64,
    read: &mut dyn FnMut(u64, &mut [u8]) -> Result<()>,
    folder: &str,
    max_bytes: u64,
) -> Result<Files> {
    let (requests, queue) = mpsc::channel();
    thread::scope(|scope| {
        let reader = scope.spawn(move || {
            let relay = Relay {
                bytes,
                requests: requests.clone(),
            };
            let files = read_files(relay, folder, max_bytes);
            let _ = requests.send(None);
            files
        });
        for (number, answer) in queue.into_iter().map_while(|it| it) {
            let offset = u64::from(number) * SEGMENT_BYTES;
            let mut buffer = vec![0; bytes.saturating_sub(offset).min(SEGMENT_BYTES) as usize];
            let _ = answer.send(read(offset, &mut buffer).map(|()| buffer));
        }
        reader
            .join()
            .unwrap_or_else(|it| std::panic::resume_unwind(it))
    })
}

fn read_files(relay: Relay, folder: &str, max_bytes: u64) -> Result<Files> {
    let Some(image) = Image::of_volume(relay)? else {
        return Err(Code::NotFound.error("its volume has no file system yet"));
    };
    let tree = Tree::new(FileSystem::open(|| Ok(image))?, false)?;
    let mut entries = tree.children_at(folder.as_bytes())?;
    entries.retain(|it| it.kind == FileKind::File);
    entries.truncate(MAX_FILES);
    let inodes = tree
        .file_system
        .stat(&Vec::from_iter(entries.iter().filter_map(|it| it.inode)))?;
    let (mut files, mut left) = (Vec::new(), max_bytes);
    for entry in entries {
        let inode = entry.inode.and_then(|it| inodes.get(&it));
        if let Some(inode) = inode.filter(|it| it.bytes <= left) {
            let mut contents = Vec::new();
            tree.file_system.read(inode, &mut |bytes| {
                contents.extend(bytes);
                Ok(())
            })?;
            left -= inode.bytes;
            files.push((entry.name, contents));
        }
    }
    Ok(files)
}
