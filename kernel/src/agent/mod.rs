//! The board's part in its cluster.

pub mod addresses;
pub mod copy;
pub mod services;
mod source;
pub mod state;
