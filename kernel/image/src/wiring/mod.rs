//! The library's host traits, implemented for a core of this board.

pub mod disk;
mod guests;
mod net;
pub mod streams;
