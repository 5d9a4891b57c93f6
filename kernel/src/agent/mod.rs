//! The board's part in its cluster.

pub mod addresses;
pub mod arrivals;
pub mod copy;
pub mod departures;
pub mod saves;
pub mod services;
mod source;
pub mod standbys;
pub mod state;
