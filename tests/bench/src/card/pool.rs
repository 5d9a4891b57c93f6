//! The figures that take too long on an emulated board. They run on the [host](super::host).

use storage::{BLOCK_BYTES, Geometry};

use super::host::{Host, Pattern};
use crate::disk::DISK_BYTES;
use crate::measure::Measured;

const MIB_BLOCKS: u32 = (1 << 20) / BLOCK_BYTES as u32;
/// A sustained load writes this many lengths of the log.
const LOG_LENGTHS: u32 = 4;

/// Measures everything once.
pub fn all() -> Measured {
    sustained().and(background())
}

/// The bare card's time by the pool's, with all checkpoints and discards, on a filled volume of `mib` MiB.
fn sustained_ratio(pattern: Pattern, mib: u32) -> f64 {
    let mut host = Host::new();
    let mut guest = host.add_user("guest", mib * MIB_BLOCKS);
    guest.start(
        pattern,
        LOG_LENGTHS * Geometry::for_disk(DISK_BYTES).log_blocks,
    );
    let time = host.run(&mut [&mut guest]) + host.settle();
    guest.bare_card.service_time().div_duration_f64(time)
}

/// Measures `hot_ratio`, `scattered_ratio` and `sequential_ratio`.
fn sustained() -> Measured {
    let [writes, reads] =
        [Pattern::SequentialWrites, Pattern::SequentialReads].map(|it| sustained_ratio(it, 2048));
    vec![
        ("hot_ratio", sustained_ratio(Pattern::RandomWrites, 256)),
        (
            "scattered_ratio",
            sustained_ratio(Pattern::RandomWrites, 8192),
        ),
        ("sequential_ratio", writes.min(reads)),
    ]
    .into()
}

/// Measures `background_ratio` and `background_share`, each for the worst of five guests.
fn background() -> Measured {
    let (mut worst_ratio, mut worst_share) = (f64::INFINITY, f64::INFINITY);
    for (pattern, mib) in [
        (Pattern::RandomWrites, 128),
        (Pattern::Commits, 32),
        (Pattern::RandomReads, 64),
        (Pattern::SequentialWrites, 192),
        (Pattern::SequentialReads, 192),
    ] {
        let mut host = Host::new();
        let [mut guest, mut import] =
            ["guest", "import"].map(|it| host.add_user(it, 256 * MIB_BLOCKS));
        guest.start(pattern, mib * MIB_BLOCKS);
        let alone = host.run(&mut [&mut guest]);
        host.settle();
        import.start(Pattern::Import, 128 * MIB_BLOCKS);
        let import_rate = f64::from(import.limit) / host.run(&mut [&mut import]).as_secs_f64();
        host.settle();
        guest.start(pattern, guest.limit);
        import.start(Pattern::Import, u32::MAX);
        let together = host.run(&mut [&mut guest, &mut import]);
        let ratio = alone.div_duration_f64(together);
        let share = f64::from(import.blocks) / together.as_secs_f64() / import_rate;
        eprintln!(
            "{pattern:?} keep {ratio:.3} of their rate, and an import beside them {share:.3}"
        );
        (worst_ratio, worst_share) = (worst_ratio.min(ratio), worst_share.min(share));
    }
    vec![
        ("background_ratio", worst_ratio),
        ("background_share", worst_share),
    ]
    .into()
}
