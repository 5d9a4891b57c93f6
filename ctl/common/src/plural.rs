//! Counts in sentences.

use std::fmt;

/// A number and its noun, which has a regular plural: "1 voter", "3 voters".
pub fn counted(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}
