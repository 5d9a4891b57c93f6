//! Reads tables and values, and ensures that every refusal has a diagnostic.

pub(crate) mod keys;
pub mod parse;
pub(crate) mod reported;
pub(crate) mod values;
