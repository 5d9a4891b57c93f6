//! Answers that cover many kinds of things at once. They change nothing.

pub mod inventory;
pub mod metrics;
pub mod status;
