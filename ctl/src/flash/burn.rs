//! From an image to a card: written, read back and compared, in an order in which nothing half written boots.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use el2_hyp::volume::SECTOR_BYTES;
use rustix::fs::{Advice, fadvise};

/// How much is written before it is made safe: progress is then what the card has taken, and Ctrl-C is heard soon.
const CHUNK: usize = 4 << 20;
const NOTHING: [u8; SECTOR_BYTES as usize] = [0; _];

/// Why a card is not written.
#[derive(Debug)]
pub enum WriteError {
    /// The operator wants no more of it.
    Cancelled,
    /// The system says no, while this was done.
    System(&'static str, io::Error),
    /// What the card gives back at this byte is not what it was given.
    Mismatch(u64),
}

/// Who wants to know how far it is: what is done, bytes of how many. Whether to go on.
pub type OnProgress<'a> = dyn FnMut(&'static str, u64, u64) -> bool + 'a;

/// Writes these ranges of `image` to the same places of `card`. The first sector of each of the first `guarded` ranges
/// is taken away first and written last. Those are the partition table, or the file systems' headers: a loader finds
/// nothing without them.
///
/// # Errors
/// [`WriteError`]; the card lacks those sectors then, unless they could not be written at all.
pub fn burn(
    image: &File,
    (ranges, guarded): (&[Range<u64>], usize),
    card: &File,
    on_progress: &mut OnProgress<'_>,
) -> Result<(), WriteError> {
    let write = |at, bytes: &[u8]| {
        let written = card.write_all_at(bytes, at).and_then(|()| card.sync_data());
        written.map_err(|error| WriteError::System("writing", error))
    };
    let guards = &Vec::from_iter(ranges[..guarded].iter().map(|it| it.start));
    let remove_guards = || guards.iter().try_for_each(|at| write(*at, &NOTHING));
    remove_guards()?;

    for_each_chunk(image, ranges, guards, "writing", on_progress, write)?;
    drop_cache(card)?;
    let mut back = vec![0; CHUNK];
    for_each_chunk(
        image,
        ranges,
        guards,
        "checking",
        on_progress,
        |at, bytes| compare(card, at, bytes, &mut back),
    )?;

    let checked = guards.iter().rev().try_for_each(|&at| {
        let mut bytes = NOTHING;
        write(at, read(image, &(at..at + SECTOR_BYTES), &mut bytes)?)?;
        drop_cache(card)?;
        compare(card, at, &bytes, &mut back)
    });
    // A card that fails here fails with this, too; what is told is why.
    checked.inspect_err(|_| drop(remove_guards()))
}

/// Has this system read the card itself from now on, and not what it remembers of it.
fn drop_cache(card: &File) -> Result<(), WriteError> {
    let forgotten = fadvise(card, 0, None, Advice::DontNeed);
    forgotten.map_err(|error| WriteError::System("reading", error.into()))
}

/// Calls `each` with the offset and the bytes of every [`CHUNK`] of these ranges, with zeros at the `guards`.
fn for_each_chunk(
    image: &File,
    ranges: &[Range<u64>],
    guards: &[u64],
    activity: &'static str,
    on_progress: &mut OnProgress<'_>,
    mut each: impl FnMut(u64, &[u8]) -> Result<(), WriteError>,
) -> Result<(), WriteError> {
    let total = ranges.iter().map(|range| range.end - range.start).sum();
    let (mut buffer, mut done) = (vec![0; CHUNK], 0);
    for range in ranges {
        for start in range.clone().step_by(CHUNK) {
            if !on_progress(activity, done, total) {
                return Err(WriteError::Cancelled);
            }
            let end = range.end.min(start + CHUNK as u64);
            let bytes = read(image, &(start..end), &mut buffer)?;
            if guards.contains(&start) {
                bytes[..SECTOR_BYTES as usize].fill(0);
            }
            each(start, bytes)?;
            done += end - start;
        }
    }
    Ok(())
}

fn read<'a>(
    image: &File,
    range: &Range<u64>,
    bytes: &'a mut [u8],
) -> Result<&'a mut [u8], WriteError> {
    let bytes = &mut bytes[..(range.end - range.start) as usize];
    let read = image.read_exact_at(bytes, range.start);
    read.map_err(|error| WriteError::System("reading the image", error))?;
    Ok(bytes)
}

fn compare(card: &File, at: u64, bytes: &[u8], back: &mut [u8]) -> Result<(), WriteError> {
    let back = &mut back[..bytes.len()];
    let read = card.read_exact_at(back, at);
    read.map_err(|error| WriteError::System("reading", error))?;
    match std::iter::zip(bytes, &*back).position(|(one, other)| one != other) {
        Some(extent) => Err(WriteError::Mismatch(at + extent as u64)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A file of 32 MiB in which every byte is `byte`.
    fn full(byte: u8) -> File {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&vec![byte; 32 * MIB as usize], 0)
            .unwrap();
        file
    }

    fn byte(file: &File, at: u64) -> u8 {
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        byte[0]
    }

    fn ranges() -> [Range<u64>; 3] {
        [0..MIB, 4 * MIB..13 * MIB + 512, 31 * MIB..32 * MIB]
    }

    #[test]
    fn what_has_a_meaning_is_copied_and_nothing_else() {
        let (image, card) = (full(1), full(2));
        let mut seen = Vec::new();
        burn(&image, (&ranges(), 1), &card, &mut |what, done, total| {
            seen.push((what, done, total));
            true
        })
        .unwrap();
        for at in 0..64 * 32 {
            let at = at * MIB / 64;
            let copied = ranges().iter().any(|range| range.contains(&at));
            assert_eq!(byte(&card, at), if copied { 1 } else { 2 }, "{at}");
        }
        let total = 11 * MIB + 512;
        assert_eq!(
            (seen[0], seen[1]),
            (("writing", 0, total), ("writing", MIB, total))
        );
        assert!(seen.iter().any(|it| it.0 == "checking"));
    }

    #[test]
    fn whenever_it_is_stopped_the_card_has_no_partition_table() {
        let (image, card) = (full(1), full(2));
        for steps in 0.. {
            card.write_all_at(&[2; 512], 0).unwrap();
            let mut left = steps;
            let done = burn(&image, (&ranges(), 1), &card, &mut |_, _, _| {
                left -= 1;
                left >= 0
            });
            let start: Vec<_> = (0..512).map(|at| byte(&card, at)).collect();
            if done.is_ok() {
                assert!(steps > 8 && start == [1; 512]);
                return;
            }
            assert!(matches!(done, Err(WriteError::Cancelled)));
            assert_eq!(start, [0; 512], "after {steps} steps");
        }
    }

    #[test]
    fn whenever_an_update_is_stopped_the_card_has_its_partition_table_and_no_file_system() {
        let (image, card, [_, systems @ ..]) = (full(1), full(2), ranges());
        for steps in 0.. {
            let mut left = steps;
            let done = burn(&image, (&systems, 2), &card, &mut |_, _, _| {
                left -= 1;
                left >= 0
            });
            let headers = systems.each_ref().map(|it| byte(&card, it.start + 511));
            assert_eq!((byte(&card, 511), headers), (2, [done.is_ok().into(); 2]));
            if done.is_ok() {
                return assert!(steps > 6);
            }
        }
    }

    #[test]
    fn a_card_that_forgets_is_found_out() {
        let (image, card) = (full(1), full(2));
        let worn = 5 * MIB + 7;
        let done = burn(&image, (&ranges(), 1), &card, &mut |what, _, _| {
            if what == "checking" {
                card.write_all_at(&[9], worn).unwrap();
            }
            true
        });
        assert!(
            matches!(done, Err(WriteError::Mismatch(at)) if at == worn),
            "{done:?}"
        );
        assert_eq!(byte(&card, 511), 0);
    }
}
