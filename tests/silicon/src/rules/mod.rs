//! The five rules. Each takes events, and adds to a [`Report`](crate::report::Report).

pub mod code;
pub mod dma;
pub mod instructions;
pub mod stage2;
pub mod uncached;
