//! The bytes of a sparse disk, which is cheap to copy. The simulator's disks are made of it too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use storage::BLOCK_BYTES;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// The blocks that are not zeros, by offset.
#[derive(Clone, Default, PartialEq)]
pub struct Image(pub BTreeMap<u64, Rc<[u8; BLOCK_BYTES]>>);

/// Splits a transfer into each block's offset, the part of that block, and the part of the buffer.
pub fn parts(
    offset: u64,
    length: usize,
) -> impl Iterator<Item = (u64, Range<usize>, Range<usize>)> {
    let end = offset + length as u64;
    (offset - offset % BLOCK..end)
        .step_by(BLOCK_BYTES)
        .map(move |block| {
            let from = |base: u64| {
                (offset.max(block) - base) as usize..(end.min(block + BLOCK) - base) as usize
            };
            (block, from(block), from(offset))
        })
}

impl Image {
    /// Fills `buffer` from the byte at `offset` on.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) {
        for (block, inside, part) in parts(offset, buffer.len()) {
            buffer[part]
                .copy_from_slice(&self.0.get(&block).map_or(&[0; BLOCK_BYTES], Rc::as_ref)[inside]);
        }
    }

    /// Stores `data` at `offset`. A whole block of zeros is removed instead.
    pub fn write(&mut self, offset: u64, data: &[u8]) {
        for (block, inside, part) in parts(offset, data.len()) {
            if data[part.clone()] == [0; BLOCK_BYTES] {
                self.0.remove(&block);
            } else {
                let stored = self
                    .0
                    .entry(block)
                    .or_insert_with(|| Rc::new([0; BLOCK_BYTES]));
                Rc::make_mut(stored)[inside].copy_from_slice(&data[part]);
            }
        }
    }
}
