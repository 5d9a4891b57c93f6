//! The board's part in its cluster.

pub mod copy;
mod source;
pub mod state;
