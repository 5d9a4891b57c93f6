//! The names under which earlier releases published this crate's items. All are deprecated: use the new ones.
#![allow(missing_docs, reason = "each item is documented under its new name")]

use crate::Pace;
use crate::page::Timebase;

pub mod in_root {

    #[deprecated = "use `instant`"]
    pub mod moment {
        pub use crate::instant::*;
    }
}

impl Pace {
    #[deprecated = "use `timebase`"]
    pub fn course(self, real: u64, lab: u64) -> Timebase {
        self.timebase(real, lab)
    }
}
