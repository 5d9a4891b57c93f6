//! The names under which earlier releases published this crate's items. All are deprecated: use the new ones.
//!
//! Each `in_*` module holds the former names of one module, which re-exports them. Enums, traits and the like are plain
//! re-exports, since a type alias cannot stand in for them everywhere; the compiler does not warn about those.
#![allow(missing_docs, reason = "each item is documented under its new name")]

use crate::Pace;
use crate::page::Course;

pub mod in_root {

    #[deprecated = "use `instant`"]
    pub mod moment {
        pub use crate::instant::*;
    }
}

impl Pace {
    #[deprecated = "use `timebase`"]
    pub fn course(self, real: u64, lab: u64) -> Course {
        self.timebase(real, lab)
    }
}
