//! Erasing the loader's random seeds, from which keys could be reconstructed.

use core::ops::Range;

use heapless::Vec;

use super::TreeError;
use super::blob::{Blob, TOKEN_BYTES, TOKEN_NOP, Token};

/// The names of the properties that are secret.
const SEEDS: [&[u8]; 2] = [b"rng-seed", b"kaslr-seed"];
/// The most that are erased. A loader writes one of each.
const MAX_SEEDS: usize = 8;
/// What precedes a property's value: its token, its length and the offset of its name.
const PROPERTY_HEADER_BYTES: usize = 3 * TOKEN_BYTES;
/// Where the header has the size of the whole tree.
const TOTAL_SIZE: Range<usize> = 4..8;

/// Removes `rng-seed` and `kaslr-seed` from a tree. They become no-operation tokens, so the rest stays in place, and no
/// later reader takes zeros for a seed.
///
/// Returns the tree without its free space, which may hold a seed that the loader has moved, or whatever was in that
/// memory before.
///
/// # Errors
/// If [`Tree::read`](super::Tree::read) would refuse the tree's structure. Nothing is changed then.
pub fn erase_seeds(bytes: &mut [u8]) -> Result<&[u8], TreeError> {
    let [structure, strings] = Blob::new(bytes)?.blocks().map(|it| range_in(bytes, it));
    for property in find(bytes)? {
        for token in bytes[property].as_chunks_mut::<TOKEN_BYTES>().0 {
            token.copy_from_slice(&TOKEN_NOP.to_be_bytes());
        }
    }
    let gap = structure.end.min(strings.end)..structure.start.max(strings.start);
    bytes.get_mut(gap).unwrap_or_default().fill(0);
    let end = structure.end.max(strings.end);
    bytes[TOTAL_SIZE].copy_from_slice(&(end as u32).to_be_bytes());
    Ok(&bytes[..end])
}

fn range_in(bytes: &[u8], part: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - bytes.as_ptr().addr();
    start..start + part.len()
}

/// Where the seeds lie in `bytes`, each with its header and padding.
fn find(bytes: &[u8]) -> Result<Vec<Range<usize>, MAX_SEEDS>, TreeError> {
    let blob = Blob::new(bytes)?;
    let (mut found, mut offset) = (Vec::new(), 0);
    loop {
        let (token, next) = blob.token(offset)?;
        match token {
            Token::Property { name, value } if SEEDS.contains(&name) => {
                let start = range_in(bytes, value).start;
                // Another token follows, so the padding lies within the tree.
                let end = start + value.len().next_multiple_of(TOKEN_BYTES);
                if found.push(start - PROPERTY_HEADER_BYTES..end).is_err() {
                    return Ok(found);
                }
            }
            Token::Last => return Ok(found),
            _ => {}
        }
        offset = next;
    }
}

#[cfg(test)]
mod tests {
    use vm_fdt::FdtWriter;

    use super::*;
    use crate::tree::Tree;

    const SECRET: u8 = 0xa5;

    fn seeded() -> std::vec::Vec<u8> {
        let mut writer = FdtWriter::new().unwrap();
        let root = writer.begin_node("").unwrap();
        let chosen = writer.begin_node("chosen").unwrap();
        writer.property("kaslr-seed", &[SECRET; 8]).unwrap();
        writer.property_string("bootargs", "quiet").unwrap();
        writer.property("rng-seed", &[SECRET; 63]).unwrap();
        writer.end_node(chosen).unwrap();
        writer.end_node(root).unwrap();
        writer.finish().unwrap()
    }

    #[test]
    fn both_seeds_are_erased_and_the_rest_stays() {
        let mut bytes = seeded();
        let mut expected = Tree::read(&bytes, 0).unwrap();
        assert!(expected.rng_seed.take().is_some());
        erase_seeds(&mut bytes).unwrap();
        assert!(!bytes.contains(&SECRET));
        assert_eq!(Tree::read(&bytes, 0).unwrap(), expected);
        assert_eq!(expected.bootargs, "quiet");
    }

    #[test]
    fn nothing_is_left_in_the_free_space() {
        let mut bytes = seeded();
        let strings = range_in(&bytes, Blob::new(&bytes).unwrap().blocks()[1]).start;
        bytes.splice(strings..strings, [SECRET; 16]);
        bytes.extend([SECRET; 100]);
        for (at, value) in [(TOTAL_SIZE.start, bytes.len()), (12, strings + 16)] {
            bytes[at..at + 4].copy_from_slice(&(value as u32).to_be_bytes());
        }
        let erased = erase_seeds(&mut bytes).unwrap();
        assert!(!erased.contains(&SECRET));
        assert_eq!(Tree::read(erased, 0).unwrap().bootargs, "quiet");
    }

    #[test]
    fn no_seed_can_be_read_from_a_damaged_tree_afterwards() {
        for at in 0..seeded().len() {
            for flipped in [1, 4, 0x80] {
                let mut bytes = seeded();
                bytes[at] ^= flipped;
                let _ = erase_seeds(&mut bytes);
                let seed = Tree::read(&bytes, 0).ok().and_then(|tree| tree.rng_seed);
                assert_eq!(seed, None, "byte {at}");
            }
        }
    }
}
