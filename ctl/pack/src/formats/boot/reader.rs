//! Reads sectors of an untrusted image. A budget ends every loop that its tables could cause.

use crate::formats::disk_image::DiskImage;

pub const SECTOR_BYTES: u64 = 512;
const MAX_READS: u32 = 4096;

/// The image is damaged or cut short, or the budget is spent.
pub struct Unreadable;

pub struct Reader<'a> {
    image: &'a mut DiskImage,
    reads_left: u32,
}

impl<'a> Reader<'a> {
    pub fn new(image: &'a mut DiskImage) -> Self {
        Self {
            image,
            reads_left: MAX_READS,
        }
    }

    /// True if the image has a whole sector at this byte offset.
    pub fn contains(&self, offset: u64) -> bool {
        offset.saturating_add(SECTOR_BYTES) <= self.image.length().min(i64::MAX as u64)
    }

    /// The sector at a byte offset, which need not be aligned.
    pub fn sector(&mut self, offset: u64) -> Result<[u8; SECTOR_BYTES as usize], Unreadable> {
        self.reads_left = self
            .reads_left
            .checked_sub(1)
            .filter(|_| self.contains(offset))
            .ok_or(Unreadable)?;
        let mut bytes = [0; SECTOR_BYTES as usize];
        self.image
            .read_at(&mut bytes, offset)
            .map_err(|_| Unreadable)?;
        Ok(bytes)
    }

    /// True if the image has `magic` at this byte offset.
    pub fn has(&mut self, offset: u64, magic: &[u8]) -> Result<bool, Unreadable> {
        Ok(self.contains(offset) && self.sector(offset)?.starts_with(magic))
    }
}

/// A little-endian field of up to eight bytes.
pub fn number(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .rfold(0, |sum, byte| sum << 8 | u64::from(*byte))
}
