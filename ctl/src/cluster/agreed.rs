//! Whoever is at the terminal is asked before much changes.

use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _, stderr, stdin};

use hearth_common::report::Failure;

/// What is asked.
#[derive(Clone, Copy)]
pub struct Prompt {
    /// Whether to do it.
    pub question: &'static str,
    /// What to do where nobody can be asked.
    pub unattended: &'static str,
}

/// Prints a plan to standard error, a line each.
pub fn show(plan: &[impl Display]) {
    for line in plan {
        // Nobody may be reading.
        let _ = writeln!(stderr(), "  {line}");
    }
}

/// Prints a plan, and asks whether to carry it out unless `--yes` has said so. The plan is the same either way, so
/// that a script's log shows what was destroyed.
///
/// # Errors
/// Nobody is there to ask.
pub fn confirmed(plan: &[impl Display], prompt: Prompt, yes: bool) -> Result<bool, Failure> {
    show(plan);
    if yes {
        return Ok(true);
    }
    let mut out = stderr();
    if !stdin().is_terminal() {
        return Err(Failure::Trouble(format!(
            "nobody is there to ask: {}",
            prompt.unattended
        )));
    }
    let _ = write!(out, "{} [y/N] ", prompt.question);
    let mut answer = String::new();
    let read = stdin().read_line(&mut answer);
    read.map_err(|error| Failure::Trouble(format!("no answer: {error}")))?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
