//! Reads the images of disks that earlier releases have left.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{SeekFrom, seek};

const SECTOR_BYTES: u64 = 512;

/// The parts of a sparse image that are no holes, each with its first sector.
#[must_use]
pub fn sparse_parts(image: &File) -> Vec<(u64, Vec<u8>)> {
    let (mut parts, mut end) = (Vec::new(), 0);
    while let Ok(start) = seek(image, SeekFrom::Data(end)) {
        end = seek(image, SeekFrom::Hole(start)).expect("the end is a hole");
        let mut bytes = vec![0; (end - start) as usize];
        image
            .read_exact_at(&mut bytes, start)
            .expect("a readable file");
        parts.push((start / SECTOR_BYTES, bytes));
    }
    parts
}
