//! The client library's answers and progress events as text. Nothing here talks to a cluster.

pub mod backups;
mod diagnostics;
mod events;
mod groups;
mod media;
mod operations;
pub mod progress;
#[cfg(test)]
mod screens;
mod services;
mod short;
mod snapshots;
mod status;
pub mod table;
pub mod time;
mod top;
mod volumes;
mod why;

use std::cell::Cell;
use std::fmt;

pub(crate) use table::row;

/// An answer that can be shown to people.
pub trait Render {
    /// Writes the answer as text.
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result;
}

thread_local! {
    /// Whether `--verbose` was given. Only then does text show epochs, terms and incarnations.
    pub static VERBOSE: Cell<bool> = const { Cell::new(false) };
}

/// The words that give an ownership epoch, with `--verbose`.
fn epoch_suffix(epoch: u64) -> String {
    match VERBOSE.get() && epoch > 0 {
        true => format!(" (epoch {})", cluster_proto::ids::Epoch(epoch)),
        false => String::new(),
    }
}

/// Writes each item on a line of its own, after `prefix`.
pub fn write_lines(
    f: &mut fmt::Formatter<'_>,
    prefix: &str,
    items: impl IntoIterator<Item: fmt::Display>,
) -> fmt::Result {
    let mut items = items.into_iter();
    items.try_for_each(|item| writeln!(f, "{prefix}{item}"))
}

/// Renders an answer into a string.
pub fn text(answer: &impl Render) -> String {
    fmt::from_fn(|f| answer.render(f)).to_string()
}
