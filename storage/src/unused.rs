//! The erase blocks in which something has been freed. Those that are wholly free are discarded on the device.

use alloc::vec;
use alloc::vec::Vec;

use crate::layout::DataChunks;

pub struct Unused {
    /// A bit for each erase block.
    words: Vec<u32>,
    /// No word before this one has a bit.
    first: usize,
}

impl Unused {
    pub fn new(data: &DataChunks) -> Self {
        let words = Self::table_bytes(data) / size_of::<u32>();
        Self {
            words: vec![0; words],
            first: words,
        }
    }

    pub fn table_bytes(data: &DataChunks) -> usize {
        (data.erase_block_of(data.end) / u32::BITS + 1) as usize * size_of::<u32>()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.first == self.words.len()
    }

    pub fn insert(&mut self, erase_block: u32) {
        let word = (erase_block / u32::BITS) as usize;
        self.words[word] |= 1 << (erase_block % u32::BITS);
        self.first = self.first.min(word);
    }

    pub fn clear(&mut self) {
        self.words.fill(0);
        self.first = self.words.len();
    }

    pub fn pop(&mut self) -> Option<u32> {
        while *self.words.get(self.first)? == 0 {
            self.first += 1;
        }
        let word = &mut self.words[self.first];
        let bit = word.trailing_zeros();
        *word &= *word - 1;
        Some(self.first as u32 * u32::BITS + bit)
    }
}
