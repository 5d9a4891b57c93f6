//! The names under which earlier releases published this crate's items. All are deprecated: use the new ones.
//!
//! Each `in_*` module holds the former names of one module, which re-exports them. Enums, traits and the like are plain
//! re-exports, since a type alias cannot stand in for them everywhere; the compiler does not warn about those.
#![allow(missing_docs, reason = "each item is documented under its new name")]

#[cfg(feature = "cli")]
pub mod in_process {
    pub use crate::process::read_request as take_order;
    pub use crate::process::report_start as tell;
    pub use crate::process::spawn as begin;
}

pub mod in_whole {
    pub use crate::whole::refuse_existing as not_there;
}
