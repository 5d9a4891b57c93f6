//! How a command ends: its answer or error as text or JSON, and its exit code.

use std::io::{Write as _, stdout};
use std::process::ExitCode;

use hearth_client::text::json_with_advice;
use hearth_client::{Code, Done, Error, Result, Text};
use hearth_common::report::{self, Answer, Failure};
use serde::Serialize;

use crate::render::{self, Render};

/// A command's answer, ready to be printed either way.
#[derive(Debug)]
pub struct Output {
    answer: Answer,
    /// What was checked or waited for is not so, and the exit code is 1.
    has_failed: bool,
}

impl From<Answer> for Output {
    fn from(answer: Answer) -> Self {
        Self {
            answer,
            has_failed: false,
        }
    }
}

impl Output {
    /// A successful answer.
    pub fn of(answer: &(impl Render + Serialize)) -> Self {
        Self::worded(render::text(answer), answer)
    }

    /// A successful answer with this text for people.
    pub fn worded(text: String, answer: &impl Serialize) -> Self {
        Answer::with_json(text, json_with_advice(answer)).into()
    }

    /// A successful answer that formats itself.
    pub fn displayed(answer: impl Into<Answer>) -> Self {
        Self::from(answer.into())
    }

    /// An answer whose text is JSON too, since it is meant for another program.
    pub fn document(answer: &impl Serialize) -> Result<Self> {
        let text = serde_json::to_string_pretty(answer)
            .map_err(|error| Code::Failed.error(error.to_string()))?;
        Ok(Answer::new(text, answer).into())
    }

    /// The answer of a change, which has failed if its wait has ended early.
    pub fn done(done: &Done) -> Self {
        Self::of(done).failed_if(done.complete == Some(false))
    }

    /// A successful answer that is only a sentence.
    pub fn message(text: impl Into<Text>) -> Self {
        Self::of(&Done::new(text))
    }

    /// Sets whether the exit code is 1.
    pub fn failed_if(self, has_failed: bool) -> Self {
        Self { has_failed, ..self }
    }

    /// Whether the exit code is 1.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Adds the name of the lab, so that nobody takes the answer for that of real boards.
    pub fn in_lab(self, lab: &str) -> Self {
        Self {
            answer: self.answer.in_lab(lab),
            ..self
        }
    }

    /// The answer as one JSON object, or as text.
    pub fn into_string(self, json: bool) -> String {
        self.answer.line(json)
    }

    /// Prints one answer of a stream, and returns whether anybody still reads it.
    pub fn emit(self, json: bool) -> bool {
        self.into_string(json)
            .lines()
            .all(|line| writeln!(stdout(), "{line}").is_ok())
    }
}

/// Adapts the outcome of a command that does not use the client library. Its errors get `code`.
pub fn adapt(outcome: Result<impl Into<Answer>, Failure>, code: Code) -> Result<Output> {
    match outcome {
        Ok(answer) => Ok(Output::displayed(answer)),
        Err(Failure::Found(answer)) => Ok(Output::from(answer).failed_if(true)),
        Err(Failure::Trouble(message)) => Err(code.error(message)),
        Err(mistakes) => Err(mistakes.into()),
    }
}

/// Gives a lab's error its code. A lab's control protocol carries only the sentence, so that has to be recognised.
pub fn lab_error(error: Error) -> Error {
    const CODES: [(&str, Code); 7] = [
        (" does not answer: `hearth lab links`", Code::Timeout),
        ("` in time: ", Code::Timeout),
        ("do not begin to run within", Code::Timeout),
        ("no lab is up", Code::NotFound),
        ("there is no lab ", Code::NotFound),
        (" has no board ", Code::NotFound),
        (" is up already", Code::AlreadyExists),
    ];
    match CODES.iter().find(|it| error.message.contains(it.0)) {
        Some(&(_, code)) if error.problems.is_empty() => error.with_code(code),
        _ => error,
    }
}

/// Formats one round of a command that refreshes its answer, and so continues after an error.
pub fn refreshed(outcome: &Result<impl Render + Serialize>, json: bool) -> String {
    match outcome {
        Ok(answer) => Output::of(answer).into_string(json),
        Err(error) if json => Answer::from(error).failed_json(),
        Err(error) => error.to_string(),
    }
}

/// Prints a command's outcome, and returns its exit code.
pub fn finish(outcome: Result<Output>, json: bool) -> ExitCode {
    match outcome {
        Ok(output) if output.has_failed => report::print(Err(Failure::Found(output.answer)), json),
        Ok(output) => report::print(Ok(output.answer), json),
        Err(error) if json => {
            // A reader that has gone away, such as `head`, does not change the exit code.
            let _ = writeln!(stdout(), "{}", Answer::from(&error).failed_json());
            Failure::from(error).exit_code()
        }
        Err(error) => report::print(Err(error.into()), false),
    }
}
