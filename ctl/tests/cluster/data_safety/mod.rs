//! No command costs data or identity unasked: one table of what operators do, run against boards with real pools.
//!
//! Each [row](rows) starts from the same cluster, takes a few steps, and lists everything that may differ afterwards.
//! The [`rig`] runs a row, and the [`guard`] fails when a command, a key or a file has none.
//! `HEARTH_ROW=lock` runs only the rows with that word in their title.

mod fleet;
mod guard;
pub mod rig;
mod rows;

use std::sync::Mutex;
use std::thread;

/// Rows that run at once. They mostly wait for their boards.
const WORKERS: usize = 6;

/// One thing that an operator does.
pub struct Row {
    title: &'static str,
    /// The commands ("guest create"), keys ("guest.disk.size") and files ("cluster.lock") that it is about, separated
    /// by commas.
    covers: &'static str,
    steps: &'static [Step],
    /// All entries of the [inventory](rig::Rig::inventory) that differ afterwards.
    changes: &'static [&'static str],
}

/// A step of a row. Commands are followed by a text that their output must contain.
pub enum Step {
    /// Replaces the first occurrence of a text in `cluster.toml`.
    Edit(&'static str, &'static str),
    /// Writes a file.
    Write(&'static str, &'static str),
    /// Copies a file.
    Copy(&'static str, &'static str),
    /// Removes a file.
    Lose(&'static str),
    /// Gives a board a volume of that name that begins with a word, or overwrites the word.
    Put(&'static str, &'static str, &'static str),
    /// As the first step, has the row run on the kit's boards. Their guests can be saved, start by firmware, pass
    /// health checks and obey the power button.
    Scripted,
    /// Adds a template `base` that begins with that word.
    Template,
    /// Writes the archive of a container image. Each name gives another image.
    Archive(&'static str),
    /// A guest writes a word to the start of its disk.
    Writes(&'static str, &'static str),
    /// Gives a board a blank disk.
    Wipe(&'static str),
    /// Attaches a blank USB disk to a board, and one with a pool.
    Plug(&'static str),
    /// Cuts a board's power, and waits until the cluster has noticed.
    Off(&'static str),
    /// Restores a board's power, and waits until it is in the cluster.
    On(&'static str),
    /// From now on guests do not use their volumes, so no new in-sync set is formed.
    Idle,
    /// Waits until the inventory has this entry.
    Await(&'static str),
    /// Waits until the cluster is well.
    Well,
    /// A command succeeds without asking.
    Run(&'static str, &'static str),
    /// A command ends with this exit code, and has changed neither the inventory nor the lock.
    Refused(&'static str, i32, &'static str),
    /// A command prints a plan with this text and asks. With `--yes` it prints the same plan, and ends with this code.
    Asks(&'static str, i32, &'static str),
    /// A command gets Ctrl-C while it fills a volume, and has changed nothing.
    Interrupted(&'static str),
    /// A command that does not speak with the cluster ends with this exit code.
    Offline(&'static str, i32, &'static str),
}

#[test]
fn no_command_costs_data_unasked() {
    let only = std::env::var("HEARTH_ROW").unwrap_or_default();
    let rows = Mutex::new(rows::all().filter(|row| row.title.contains(&only)));
    let next = || rows.lock().unwrap().next();
    let failed = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                while let Some(row) = next() {
                    // A thread of its own puts the row's title into its panic, and lets the other rows go on.
                    let thread = thread::Builder::new().name(row.title.into());
                    if thread.spawn(move || rig::run(row)).unwrap().join().is_err() {
                        failed.lock().unwrap().push(row.title);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these rows failed: {failed:#?}");
}
