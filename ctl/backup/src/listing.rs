//! The files that one run of restic is shown.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::time::SystemTime;

use hearth_client::Result;
use hearth_client::guest_files::fuse::{Body, Entry, FIXED_TIME};

use super::contents::{SEGMENT_BYTES, SEGMENTS_PER_FOLDER, StoredVolume};

/// Up to this many segments of zeros in a row are one link.
const ZERO_RUN_SEGMENTS: u32 = 16;
const _: () = assert!(SEGMENTS_PER_FOLDER.is_multiple_of(ZERO_RUN_SEGMENTS));

/// One file.
pub struct Item {
    pub path: String,
    pub bytes: u64,
    pub content: Content,
    /// True if the parent has it, so that restic does not read it.
    pub is_stored: bool,
}

/// What a file holds.
pub enum Content {
    /// A segment of the volume at that position.
    Segment {
        volume: usize,
        number: u32,
    },
    /// The image with this SHA-256.
    Image(Box<str>),
    Text(Box<[u8]>),
    Zeros,
    /// The list of what this run and its parents have stored. It is made when restic comes to it, after all segments.
    Progress,
    Link(Box<str>),
}

/// The bytes of a file.
pub enum Data {
    Memory(Vec<u8>),
    File(File),
    Zeros(u64),
}

/// Supplies the files while restic runs.
pub trait Supplier {
    /// Returns `None` for a file that this run is to leave out.
    fn supply(&mut self, item: &Item) -> Result<Option<Data>>;
}

impl Item {
    pub fn new(path: String, bytes: u64, content: Content) -> Self {
        Self {
            path,
            bytes,
            content,
            is_stored: false,
        }
    }

    /// Segments and images have a fixed time, since their name stands for their bytes. The others get `now`, so that
    /// restic always reads them.
    pub fn entry(&self, now: SystemTime) -> Entry<'_> {
        Entry {
            path: &self.path,
            bytes: self.bytes,
            modified: match self.content {
                Content::Segment { .. } | Content::Image(_) => SystemTime::UNIX_EPOCH + FIXED_TIME,
                _ => now,
            },
            link: match &self.content {
                Content::Link(target) => Some(target),
                _ => None,
            },
        }
    }
}

impl Body for Data {
    fn read_at(&mut self, offset: u64, length: usize) -> io::Result<Cow<'_, [u8]>> {
        let within = |size: u64| size.saturating_sub(offset).min(length as u64) as usize;
        Ok(match self {
            Self::Memory(bytes) => {
                let rest = bytes.get(offset as usize..).unwrap_or_default();
                rest[..length.min(rest.len())].into()
            }
            Self::File(file) => {
                let mut bytes = vec![0; within(file.metadata()?.len())];
                file.read_exact_at(&mut bytes, offset)?;
                bytes.into()
            }
            Self::Zeros(size) => vec![0; within(*size)].into(),
        })
    }
}

/// Links that fill the volumes' gaps, so that `cat` gives all of each, and the files of zeros that they lead to.
pub fn zeros(volumes: &[StoredVolume]) -> Vec<Item> {
    let (mut items, mut sizes) = (Vec::new(), BTreeSet::new());
    for volume in volumes {
        let mut number = 0;
        while number < volume.segment_count() {
            let run = number..number + ZERO_RUN_SEGMENTS;
            let is_whole_run = number.is_multiple_of(ZERO_RUN_SEGMENTS)
                && u64::from(run.end) * SEGMENT_BYTES <= volume.bytes
                && volume.segments.range(run.clone()).next().is_none();
            let end = if is_whole_run { run.end } else { number + 1 };
            if !volume.segments.contains_key(&number) {
                let bytes: u64 = (number..end).map(|it| volume.segment_bytes(it)).sum();
                let link = Content::Link(format!("../../../zeros/{bytes}").into());
                items.push(Item::new(volume.path(number, "zeros"), 0, link));
                sizes.insert(bytes);
            }
            number = end;
        }
    }
    items.extend(
        sizes
            .into_iter()
            .map(|it| Item::new(format!("zeros/{it}"), it, Content::Zeros)),
    );
    items
}
