//! Draws progress events on standard error.

use std::collections::BTreeMap;
use std::io::{Write as _, stderr};
use std::sync::{Arc, Mutex, PoisonError};

use hearth_client::{Environment, Progress, ProgressSink, Text};
use hearth_common::progress::{Bar, Line};

/// The lines that are redrawn in place, by their activity's label. Dropping one erases it.
#[derive(Default)]
struct Activities {
    bars: BTreeMap<String, Bar>,
    lines: BTreeMap<String, Line>,
}

impl Activities {
    fn draw(&mut self, event: Progress) {
        // A closed standard error must not stop the operation.
        let print = |prefix: &str, text: Text| drop(writeln!(stderr(), "{prefix}{text}"));
        match event {
            Progress::Step { text } => print("", text),
            Progress::Note { text } => print("note: ", text),
            Progress::Waiting { text } => print("  ", text),
            Progress::Transfer {
                label,
                percent,
                bytes,
            } => {
                let bar = self
                    .bars
                    .entry(label)
                    .or_insert_with_key(|label| Bar::new(label));
                bar.show(percent, bytes);
            }
            Progress::Status { label, text } => self.lines.entry(label).or_default().show(|| text),
            Progress::Ended { label } => {
                self.bars.remove(&label);
                self.lines.remove(&label);
            }
        }
    }
}

/// The environment of work that needs no cluster, with its progress on standard error.
pub fn terminal_environment() -> Environment {
    Environment {
        progress: to_stderr(),
        ..Environment::default()
    }
}

/// A sink that prints steps and notes, and draws bars if standard error is a terminal.
pub fn to_stderr() -> ProgressSink {
    let activities = Mutex::new(Activities::default());
    Arc::new(move |event| {
        activities
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .draw(event)
    })
}
