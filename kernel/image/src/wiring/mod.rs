//! The library's host traits, implemented for a core of this board.

mod guests;
