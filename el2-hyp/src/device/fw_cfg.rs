//! QEMU's firmware configuration device, from which firmware reads the [tables](crate::tables).
//!
//! The guest writes an item's key to the selector, and reads the item from the data register, up to eight bytes at a
//! time. There is no DMA interface: all items together have a few KiB, so it would save little, and without it the
//! device never touches guest memory.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use crate::exit::Width;
use crate::record::codec::{Decoder, Encoder, Malformed, require};

/// The offset of the data register.
pub const DATA: u64 = 0;
/// The offset of the selector, which has 16 bits and is big-endian.
pub const SELECTOR: u64 = 8;

/// The most that a device holds, headers and directory included.
pub const MAX_BYTES: usize = 16 << 10;
/// The most items that a write to the selector searches.
const MAX_ITEMS: usize = 32;
/// An item is stored behind its key and its length, of 16 bits each.
const ITEM_HEADER_BYTES: usize = 4;
/// The size of a file's name, with its padding of at least one NUL.
const NAME_BYTES: usize = 56;

const SIGNATURE_KEY: u16 = 0;
const FEATURES_KEY: u16 = 1;
const DIRECTORY_KEY: u16 = 0x19;
const FIRST_FILE_KEY: u16 = 0x20;
/// The only feature: the selector and the data register.
const TRADITIONAL_INTERFACE: u32 = 1;

/// The device. The default one has no items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FwCfg {
    /// Shared, so that a checkpoint can clone the device without allocating.
    items: Arc<[u8]>,
    /// What is left of the selected item, as a range of `items`.
    unread: Range<usize>,
}

impl FwCfg {
    /// A load. Data arrives in memory order at any width, and zeros follow the end of an item.
    #[cold]
    #[inline(never)]
    pub fn read(&mut self, offset: u64, width: Width) -> u64 {
        let mut bytes = [0; 8];
        if offset == DATA {
            let wanted = &mut bytes[..width.bytes() as usize];
            for (byte, at) in wanted.iter_mut().zip(&mut self.unread) {
                *byte = self.items[at];
            }
        }
        u64::from_le_bytes(bytes)
    }

    /// A store. An unknown key selects an empty item.
    #[cold]
    #[inline(never)]
    pub fn write(&mut self, offset: u64, width: Width, value: u64) {
        if offset == SELECTOR && width == Width::Half {
            self.unread = self.find((value as u16).swap_bytes()).unwrap_or(0..0);
        }
    }

    fn find(&self, wanted: u16) -> Option<Range<usize>> {
        let (mut items, mut end) = (Decoder::new(&self.items), 0);
        for _ in 0..MAX_ITEMS {
            let (key, length) = (items.u16().ok()?, usize::from(items.u16().ok()?));
            items.bytes(length).ok()?;
            end += ITEM_HEADER_BYTES + length;
            if key == wanted {
                return Some(end - length..end);
            }
        }
        None
    }

    /// Writes the device with its items. The destination cannot rebuild them, since it may run another release, or know
    /// the guest by another name.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        to.u16(self.unread.start as u16);
        to.u16(self.unread.end as u16);
        to.u16(self.items.len() as u16);
        to.bytes(&self.items);
    }

    /// Reads what [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If the items exceed [`MAX_BYTES`], or the read position is outside of them.
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let unread = usize::from(from.u16()?)..usize::from(from.u16()?);
        let length = usize::from(from.u16()?);
        require(length <= MAX_BYTES, "the size of fw_cfg")?;
        let items = from.bytes(length)?;
        require(
            items.get(unread.clone()).is_some(),
            "the position in fw_cfg",
        )?;
        Ok(Self {
            items: items.into(),
            unread,
        })
    }
}

/// Collects the items of a device.
#[derive(Default)]
pub(crate) struct Builder {
    items: Vec<u8>,
    directory: Vec<u8>,
    files: u16,
}

impl Builder {
    /// Adds an item with a fixed key.
    #[inline(never)]
    pub fn item(&mut self, key: u16, content: &[u8]) {
        let length = content.len() as u16;
        append(
            &mut self.items,
            &[&key.to_le_bytes(), &length.to_le_bytes(), content],
        );
    }

    /// Adds an item that firmware finds by name.
    #[inline(never)]
    pub fn file(&mut self, name: &str, content: &[u8]) {
        let (key, length) = (FIRST_FILE_KEY + self.files, content.len() as u32);
        self.files += 1;
        self.item(key, content);
        append(
            &mut self.directory,
            &[
                &length.to_be_bytes(),
                &key.to_be_bytes(),
                &[0; 2],
                &padded_name(name),
            ],
        );
    }

    /// # Panics
    /// If the items exceed [`MAX_BYTES`].
    pub fn finish(mut self) -> FwCfg {
        let mut directory = Vec::new();
        append(
            &mut directory,
            &[&u32::from(self.files).to_be_bytes(), &self.directory],
        );
        self.item(DIRECTORY_KEY, &directory);
        self.item(SIGNATURE_KEY, b"QEMU");
        self.item(FEATURES_KEY, &TRADITIONAL_INTERFACE.to_le_bytes());
        assert!(self.items.len() <= MAX_BYTES);
        FwCfg {
            items: self.items.as_slice().into(),
            unread: 0..0,
        }
    }
}

/// A file's name as the directory and the table loader store it.
#[inline(never)]
pub(crate) fn padded_name(name: &str) -> [u8; NAME_BYTES] {
    let mut padded = [0; NAME_BYTES];
    padded[..NAME_BYTES - 1][..name.len()].copy_from_slice(name.as_bytes());
    padded
}

/// Appends the fields of a packed structure.
#[inline(never)]
pub(crate) fn append(to: &mut Vec<u8>, fields: &[&[u8]]) {
    fields.iter().for_each(|field| to.extend_from_slice(field));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file_selected() -> FwCfg {
        let mut builder = Builder::default();
        builder.file("first", b"abcdefghi");
        builder.file("second", b"jkl");
        let mut device = builder.finish();
        device.write(SELECTOR, Width::Half, 0x2000);
        device
    }

    #[test]
    fn data_comes_in_memory_order_and_zeros_follow() {
        let mut device = with_file_selected();
        assert_eq!(device.read(DATA, Width::Byte), u64::from(b'a'));
        // None of these moves the position.
        assert_eq!(device.read(SELECTOR, Width::Half), 0);
        device.write(DATA, Width::Half, 0);
        device.write(SELECTOR, Width::Word, 0);
        assert_eq!(
            &device.read(DATA, Width::Word).to_le_bytes(),
            b"bcde\0\0\0\0"
        );
        assert_eq!(
            &device.read(DATA, Width::Double).to_le_bytes(),
            b"fghi\0\0\0\0"
        );
        assert_eq!(device.read(DATA, Width::Double), 0);
    }

    #[test]
    fn selecting_rewinds_and_an_unknown_item_is_empty() {
        let mut device = with_file_selected();
        for (key, first) in [
            (0x2000, b'a'),
            (0x2000, b'a'),
            (0x2200, 0),
            (0x2100, b'j'),
            (0, b'Q'),
        ] {
            device.write(SELECTOR, Width::Half, key);
            assert_eq!(device.read(DATA, Width::Byte), u64::from(first));
        }
    }

    #[test]
    fn a_record_with_a_bad_position_or_size_is_refused() {
        let read = |bytes: &[u8]| FwCfg::from_record(&mut Decoder::new(bytes)).err();
        let position = Some(Malformed::Value("the position in fw_cfg"));
        assert_eq!(read(&[0, 0, 1, 0, 1, 0, 7]), None);
        assert_eq!(read(&[0, 0, 2, 0, 1, 0, 7]), position);
        assert_eq!(read(&[1, 0, 0, 0, 1, 0, 7]), position);
        assert_eq!(
            read(&[0, 0, 0, 0, 1, 0x40]),
            Some(Malformed::Value("the size of fw_cfg"))
        );
    }
}
