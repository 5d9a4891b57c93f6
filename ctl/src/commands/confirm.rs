//! Shows a plan, and asks the operator to confirm it.

use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _, stderr, stdin};

use hearth_client::{Code, Preview, Result, Text};

/// A request for confirmation.
#[derive(Clone, Copy)]
pub struct Prompt {
    /// The yes-or-no question.
    pub question: &'static str,
    /// The advice to give if standard input is not a terminal.
    pub unattended: &'static str,
}

/// A preview's steps, and then what it destroys.
pub fn lines(preview: Preview) -> Vec<Text> {
    [preview.steps, preview.destroys].concat()
}

/// Prints a plan to standard error, a line each.
pub fn show(plan: &[impl Display]) {
    for line in plan {
        // A closed output must not stop the command.
        let _ = writeln!(stderr(), "  {line}");
    }
}

/// Prints a plan, and asks whether to carry it out unless `--yes` has said so. The plan is the same either way, so
/// that a script's log shows what was destroyed.
///
/// # Errors
/// Nobody is there to ask.
pub fn confirmed(plan: &[impl Display], prompt: Prompt, yes: bool) -> Result<bool> {
    show(plan);
    if yes {
        return Ok(true);
    }
    let mut out = stderr();
    if !stdin().is_terminal() {
        return Err(Code::ConfirmationRequired.error(format!(
            "cannot ask without a terminal: {}",
            prompt.unattended
        )));
    }
    let _ = write!(out, "{} [y/N] ", prompt.question);
    let mut answer = String::new();
    let read = stdin().read_line(&mut answer);
    read.map_err(|error| Code::ConfirmationRequired.error(format!("no answer: {error}")))?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
