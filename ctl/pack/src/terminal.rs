//! The crate's entry points for a command-line program: progress and notes go to standard error.

use std::fmt;
use std::io::{Write as _, stderr};
use std::path::Path;
use std::sync::{Arc, Mutex};

use hearth_common::progress::Line;
use hearth_common::report::Failure;
use hearth_common::source::{Problem, Source};

use crate::config::lock::Lock;
use crate::config::plan::{Outline, load_guest};
use crate::config::planned::{GuestFiles, Plan};
use crate::package::operations::{Arguments, load, pack};
use crate::package::packed::Packed;
use crate::progress::Observer;

#[derive(Default)]
struct Terminal(Mutex<Line>);

impl Observer for Terminal {
    fn status(&self, text: fmt::Arguments<'_>) {
        if let Ok(line) = self.0.lock() {
            line.show(|| text);
        }
    }

    fn note(&self, text: &str) {
        print_notes([text]);
    }
}

fn terminal() -> Arc<dyn Observer> {
    Arc::new(Terminal::default())
}

/// Prints each note on a line of standard error.
pub fn print_notes(notes: impl IntoIterator<Item: AsRef<str>>) {
    for note in notes {
        // A closed standard error must not fail the operation.
        let _ = writeln!(stderr(), "note: {}", note.as_ref());
    }
}

/// [`pack`], reporting on the terminal.
pub fn run(arguments: &Arguments) -> Result<Packed, Failure> {
    pack(arguments, &terminal())
}

/// [`load`], reporting on the terminal.
pub fn whole(configuration: &Path) -> Result<(Plan, Lock), Failure> {
    load(configuration, &terminal())
}

/// [`load_guest`], reporting on the terminal.
pub fn one_guest(
    source: &Source,
    folder: &Path,
    outline: &Outline,
) -> Result<GuestFiles, Vec<Problem>> {
    load_guest(source, folder, outline, &terminal())
}
