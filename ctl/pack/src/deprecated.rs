//! The names under which earlier releases published this crate's items. All are deprecated: use the new ones.
//!
//! Each `in_*` module holds the former names of one module, which re-exports them. Enums, traits and the like are plain
//! re-exports, since a type alias cannot stand in for them everywhere; the compiler does not warn about those.
#![allow(missing_docs, reason = "each item is documented under its new name")]

use crate::formats::content::Unusable;
use crate::{FullClusterState, Plan};
use hearth_common::report::Failure;
use std::path::Path;

pub mod in_root {
    pub use crate::FullClusterState as FullLedger;
    #[cfg(feature = "cli")]
    pub use crate::print_notes as tell;
}

pub mod in_disk {
    pub use crate::board_disk::disk::VolumeRegion as Room;
}

impl Plan {
    #[deprecated = "use `first_cluster_state`"]
    pub fn first_ledger(&self) -> Result<Box<FullClusterState>, String> {
        self.first_cluster_state()
    }
}

impl Unusable {
    #[deprecated = "use `into_failure`"]
    pub fn told(self, path: &Path) -> Failure {
        self.into_failure(path)
    }
}
