//! The lowest layer: errors, identifiers, and what the library takes from its caller. Nothing here talks to a board.

pub(crate) mod advice;
pub mod clock;
pub(crate) mod config;
pub(crate) mod environment;
pub(crate) mod error;
pub mod ids;
pub(crate) mod progress;
pub mod text;
pub mod transport;
pub(crate) mod trouble;
