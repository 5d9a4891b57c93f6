//! Boards delete only what the cluster has deleted, and never create a volume empty that has had data.

use simulator::datasets::{BoardBug, COMMITTED_DELETION, NEVER_EMPTY, run};
use simulator::stats::Stats;

use crate::sample::campaign;

/// What the runs must reach.
const REACHED: &[&str] = &[
    "dataset_created",
    "dataset_deleted",
    "dataset_grown",
    "era_left",
    "majority_lost",
    "pool_lost",
    "recalled",
    "reformed",
    "volume_missing",
];

/// The property that the first failing seed breaks.
fn broken_by(bug: BoardBug) -> Option<&'static str> {
    let violation = (1..=20).find_map(|seed| run(seed, Some(bug)).1.err());
    violation.map(|it| it.property)
}

#[test]
fn boards_delete_only_what_was_deleted_and_create_only_what_is_blank() {
    let mut stats = Stats::default();
    for seed in 1..=campaign(100, 1_000) {
        let (seen, result) = run(seed, None);
        assert!(result.is_ok(), "seed {seed}: {result:?}");
        stats.add(&seen);
    }
    assert_eq!(stats.never_seen(REACHED), [""; 0]);
}

#[test]
fn deleting_what_the_state_lacks_is_seen() {
    assert_eq!(
        broken_by(BoardBug::DeletesForeign),
        Some(COMMITTED_DELETION)
    );
}

#[test]
fn creating_a_missing_volume_that_is_not_blank_is_seen() {
    assert_eq!(broken_by(BoardBug::CreatesMissing), Some(NEVER_EMPTY));
}
