//! A command's answer or failure, as text or JSON, and its exit code.

use std::fmt;
#[cfg(feature = "cli")]
use std::io::{IsTerminal, Write as _, stderr, stdout};
use std::path::Path;
use std::process::ExitCode;

#[cfg(feature = "cli")]
use annotate_snippets::Renderer;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::source::{self, Problem, Source};

/// The section on exit codes in every command's help.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  a mistake in your files, each printed with its line and a remedy; or a check or a wait has failed
  2  a mistake on the command line
  3  a file cannot be read or written, or is damaged; the cluster does not answer, or refuses";

const MISTAKES: u8 = 1;
const TROUBLE: u8 = 3;

/// A command's result, in both output formats.
#[derive(Debug)]
pub struct Answer {
    text: String,
    json: Result<Value, serde_json::Error>,
}

impl<T: fmt::Display + Serialize> From<T> for Answer {
    fn from(answer: T) -> Self {
        Self::new(answer.to_string(), &answer)
    }
}

impl Answer {
    /// An answer with this text for people, and this value for programs.
    pub fn new(text: String, value: &impl Serialize) -> Self {
        Self::with_json(text, serde_json::to_value(value))
    }

    /// The same for a value that has been serialised.
    pub fn with_json(text: String, json: Result<Value, serde_json::Error>) -> Self {
        Self { text, json }
    }

    /// The answer as one JSON object whose `ok` is false.
    pub fn failed_json(self) -> String {
        with_ok(self.json, false)
    }

    /// The answer as one JSON object, for commands that print several.
    pub fn json(self) -> String {
        with_ok(self.json, true)
    }

    /// The answer as JSON or as text.
    pub fn line(self, as_json: bool) -> String {
        if as_json { self.json() } else { self.text }
    }

    /// Adds the name of the lab that the answer is about.
    pub fn in_lab(mut self, lab: &str) -> Self {
        if !self.text.is_empty() {
            self.text = format!("{}\n(in lab {lab})", self.text.trim_end());
        }
        if let Ok(Value::Object(fields)) = &mut self.json {
            fields.insert("lab".into(), lab.into());
        }
        self
    }
}

/// Why a command has failed.
#[derive(Debug)]
pub enum Failure {
    /// Mistakes in the operator's file, at least one.
    Mistakes(Source, Vec<Problem>),
    /// A file cannot be read or written, or is damaged.
    Trouble(String),
    /// The command ran to its end, but what it checked or waited for does not hold.
    Found(Answer),
}

// This is here so that `source` need not know `Failure`.
impl Source {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// It cannot be read, or is not text.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text = source::read(path).map_err(|error| Failure::file("read", path, error))?;
        let path = path.to_path_buf();
        Ok(Self { path, text })
    }
}

impl Failure {
    /// The exit code that [`EXIT_CODES`] promises for this failure.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::Mistakes(..) | Self::Found(_) => MISTAKES,
            Self::Trouble(_) => TROUBLE,
        })
    }

    /// A failed file operation. `doing` is a verb such as "read".
    pub fn file(doing: &str, path: &Path, error: impl fmt::Display) -> Self {
        Self::Trouble(format!("cannot {doing} {}: {error}", path.display()))
    }
}

/// Prints a command's outcome, and returns its exit code.
#[cfg(feature = "cli")]
pub fn print(outcome: Result<Answer, Failure>, as_json: bool) -> ExitCode {
    let code = outcome
        .as_ref()
        .map_or_else(Failure::exit_code, |_| ExitCode::SUCCESS);
    let (text, to_stdout) = match outcome {
        Ok(answer) | Err(Failure::Found(answer)) if !as_json => (answer.text, true),
        Ok(answer) => (with_ok(answer.json, true), true),
        Err(Failure::Found(answer)) => (with_ok(answer.json, false), true),
        Err(failure) if as_json => (with_ok(Ok(to_json(&failure)), false), true),
        Err(failure) => (to_text(&failure), false),
    };
    // A reader that went away, such as `head`, does not change the exit code.
    let _ = if text.is_empty() {
        // cron would mail even an empty line.
        Ok(())
    } else if to_stdout {
        writeln!(stdout(), "{}", text.trim_end())
    } else {
        writeln!(stderr(), "{}", text.trim_end())
    };
    code
}

/// The object with `"ok"` in front; an answer that JSON cannot hold becomes a failure that says so.
fn with_ok(json: Result<Value, serde_json::Error>, ok: bool) -> String {
    let mut object = Map::from_iter([("ok".into(), ok.into())]);
    match json {
        Ok(Value::Object(fields)) => object.extend(fields),
        Ok(other) => drop(object.insert("answer".into(), other)),
        Err(error) => return json!({ "ok": false, "trouble": error.to_string() }).to_string(),
    }
    Value::Object(object).to_string()
}

#[cfg(feature = "cli")]
fn to_json(failure: &Failure) -> Value {
    match failure {
        Failure::Mistakes(source, problems) => {
            let located: Vec<_> = problems
                .iter()
                .map(|problem| source.locate(problem))
                .collect();
            json!({ "problems": located })
        }
        Failure::Trouble(trouble) => json!({ "trouble": trouble }),
        // It is printed as an answer.
        Failure::Found(answer) => json!({ "found": answer.text }),
    }
}

#[cfg(feature = "cli")]
fn to_text(failure: &Failure) -> String {
    match failure {
        Failure::Mistakes(source, problems) => {
            let renderer = if stderr().is_terminal() {
                Renderer::styled()
            } else {
                Renderer::plain()
            };
            let texts = problems
                .iter()
                .map(|problem| source.render(problem, &renderer));
            let count = crate::plural::counted(problems.len(), "mistake");
            let closing = format!("{count} in {}; nothing was written", source.path.display());
            texts.chain([closing]).collect::<Vec<_>>().join("\n\n")
        }
        Failure::Trouble(trouble) => format!("error: {trouble}"),
        Failure::Found(answer) => answer.text.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_names_its_lab() {
        let answer = || Answer::from(json!({ "done": "web is to run" })).in_lab("demo");
        assert!(answer().line(false).ends_with("\n(in lab demo)"));
        let told: Value = serde_json::from_str(&answer().line(true)).unwrap();
        assert_eq!(
            told,
            json!({ "ok": true, "done": "web is to run", "lab": "demo" })
        );
    }
}
