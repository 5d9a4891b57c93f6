//! The keys of a disk that say how its copies are kept. All replicated volumes of a guest change together, so what one
//! disk says counts for all.

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::ReplicaRules;
use hearth_common::units::Unit;

use super::keys::Keys;

/// A year.
const MAX_REPLACE_AFTER_S: u32 = 366 * 24 * 3600;

/// Each key, its unit if it is a time, its least and greatest value, and an example.
const KEYS: [(&str, Option<Unit>, u32, u32, &str); 3] = [
    ("min_copies", None, 1, REPLICAS as u32, "min_copies = 2"),
    (
        "patience",
        Some(Unit::SECONDS),
        1,
        ReplicaRules::MAX_TIMEOUT_S as u32,
        "patience = \"10s\"",
    ),
    (
        "replace_after",
        Some(Unit::SECONDS),
        0,
        MAX_REPLACE_AFTER_S,
        "replace_after = \"10m\"",
    ),
];

/// What a guest's disks have said so far, in the order of the keys.
#[derive(Default)]
pub struct DeclaredRules([Option<u32>; KEYS.len()]);

impl DeclaredRules {
    /// Reads the keys of one more disk, which has so many copies.
    pub fn read(&mut self, keys: &mut Keys<'_, '_, '_>, copies: u8) {
        for ((key, unit, least, most, example), said) in KEYS.into_iter().zip(&mut self.0) {
            let given = match unit {
                Some(unit) => keys.amount(key, unit, least..=most, example),
                None => keys.number(key, least..=most, example),
            };
            let Some(given) = given else {
                continue;
            };
            let first = *said.get_or_insert(given.value);
            if copies == 1 {
                let message = format!("`{key}` is for a volume with several `copies`");
                keys.problem(given.span, message, "add copies = 2, or remove it");
            } else if key == KEYS[0].0 && given.value > copies.into() {
                let message = format!("this volume has only {copies} `copies`");
                keys.problem(given.span, message, "ask for no more than there are");
            } else if first != given.value {
                let message = format!("another disk of this guest has {key} = {first}");
                let help = "say it once: it counts for all volumes of the guest";
                keys.problem(given.span, message, help);
            }
        }
    }

    /// That, and the usual where nothing was said, for so many copies.
    pub fn rules(&self, copies: u8) -> ReplicaRules {
        let ([min_copies, timeout, replace_after], usual) = (self.0, ReplicaRules::DEFAULT);
        // Each was read within its range.
        ReplicaRules {
            copies,
            min_copies: min_copies.map_or(usual.min_copies, |it| it as u8),
            patience_s: timeout.map_or(usual.patience_s, |it| it as u16),
            replace_after_s: replace_after.unwrap_or(usual.replace_after_s),
        }
    }
}
