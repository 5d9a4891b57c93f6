//! The keys of a disk that say how its copies are kept. A guest's replicated volumes share one in-sync set, so a key of
//! one disk applies to all of them.

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::ReplicaRules;
use hearth_common::units::Unit;

use crate::config::syntax::keys::{Keys, Located};

/// A year.
const MAX_REPLACE_AFTER_S: u32 = 366 * 24 * 3600;

const MIN_COPIES: &str = "min_copies";
const TIMEOUT: &str = "replica_timeout";
const REPLACE_AFTER: &str = "replace_after";

/// The values that a guest's disks have set so far.
#[derive(Default)]
pub struct DeclaredRules {
    min_copies: Option<u32>,
    timeout_s: Option<u32>,
    replace_after_s: Option<u32>,
}

impl DeclaredRules {
    /// Reads the keys of one more disk, which has `copies` copies.
    pub fn read(&mut self, keys: &mut Keys<'_, '_, '_>, copies: u8) {
        let min_copies = keys.number(MIN_COPIES, 1..=REPLICAS as u32, "min_copies = 2");
        let timeout = keys.time(
            TIMEOUT,
            Unit::SECONDS,
            1..=ReplicaRules::MAX_TIMEOUT_S.into(),
            "replica_timeout = \"10s\"",
        );
        let replace_after = keys.amount(
            REPLACE_AFTER,
            Unit::SECONDS,
            0..=MAX_REPLACE_AFTER_S,
            "replace_after = \"10m\"",
        );
        for (key, given, declared) in [
            (MIN_COPIES, min_copies, &mut self.min_copies),
            (TIMEOUT, timeout, &mut self.timeout_s),
            (REPLACE_AFTER, replace_after, &mut self.replace_after_s),
        ] {
            let Some(Located { value, span }) = given else {
                continue;
            };
            let first = *declared.get_or_insert(value);
            if copies == 1 {
                let message = format!("`{key}` is for a volume with several `copies`");
                keys.problem(span, message, "add copies = 2, or remove it");
            } else if key == MIN_COPIES && value > copies.into() {
                let message = format!("this volume has only {copies} `copies`");
                keys.problem(span, message, "ask for no more than there are");
            } else if first != value {
                let unit = if key == TIMEOUT { "s" } else { "" };
                let message = format!("another disk of this guest has {key} = {first}{unit}");
                keys.problem(
                    span,
                    message,
                    "set it once: it applies to all volumes of the guest",
                );
            }
        }
    }

    /// The rules for `copies` copies, with defaults for what no disk has set.
    pub fn rules(&self, copies: u8) -> ReplicaRules {
        let default = ReplicaRules::DEFAULT;
        // The casts lose nothing: each value was read within its range.
        ReplicaRules {
            copies,
            min_copies: self.min_copies.map_or(default.min_copies, |it| it as u8),
            patience_s: self.timeout_s.map_or(default.patience_s, |it| it as u16),
            replace_after_s: self.replace_after_s.unwrap_or(default.replace_after_s),
        }
    }
}
