//! Any bytes as a pool: with a checksum that accepts everything, mutated metadata causes no panic and no hang.

use crate::{forgery, seeds};

#[test]
fn forged_metadata_is_refused_or_harmless() {
    let mut opened = [0; 2];
    for seed in seeds(4) {
        let (disk, mut rng) = (forgery::original(seed), fastrand::Rng::with_seed(seed));
        let metadata = forgery::metadata(&disk);
        for _ in 0..250 {
            let mut forged = disk.clone();
            for _ in 0..rng.u32(1..40) {
                let offset = rng.choice(&metadata).unwrap();
                let block = &disk.current.0[offset];
                let last = block.iter().rposition(|it| *it != 0).unwrap();
                let field = (rng.usize(..=last)..).find(|at| block[*at] != 0).unwrap();
                let value = [0, 0xff, rng.u8(..8), rng.u8(..), block[field] ^ 1][rng.usize(..5)];
                forged.corrupt(
                    offset + field as u64 + rng.u64(..2) * rng.u64(..16),
                    &[value; 8][..1 << (rng.u32(..8) / 6 * 3)],
                );
            }
            opened[usize::from(forgery::exercise(forged, seed))] += 1;
        }
    }
    assert!(opened.iter().all(|it| *it > 0), "{opened:?}");
}

#[test]
fn any_requests_complete() {
    let succeeded = seeds(30).map(|seed| {
        let mut steps = [0; 2000];
        fastrand::Rng::with_seed(seed).fill(&mut steps);
        crate::any_requests::exercise(&steps)
    });
    assert!(succeeded.sum::<usize>() > 500);
}
