//! Types command lines, and keeps the transcript of a history.

use hearth::embedded;
use hearth_client::{Advice, Code};
use serde_json::Value;

use crate::advice::untyped_command;
use crate::folder::BOARD_IMAGE;
use crate::rack::{self, Virtual};

/// Why a command has ended with an exit code other than 0.
#[derive(Debug)]
pub struct Refusal {
    pub code: Code,
    pub message: String,
    pub advice: Vec<Advice>,
}

pub struct Terminal {
    tool: clap::Command,
    /// What the owner has done, a line each.
    pub transcript: Vec<String>,
    /// The first sentence that has quoted a command without its advice.
    pub untyped: Option<String>,
}

impl Terminal {
    pub fn new() -> Self {
        Self {
            tool: embedded::command_line(),
            transcript: Vec::new(),
            untyped: None,
        }
    }

    /// Adds a line to the transcript, and to the log between the boards' own lines.
    pub fn record(&mut self, line: impl Into<String>) {
        let line = line.into();
        println!("{:>9} == {line}", rack::now().as_micros());
        self.transcript.push(line);
    }

    /// Notes a sentence whose `advice` lacks a command that it quotes.
    pub fn check_advice(&mut self, sentence: &str, advice: &[Advice]) {
        if let Some(command) = untyped_command(sentence, advice) {
            self.untyped
                .get_or_insert_with(|| format!("`{command}` in: {sentence}"));
        }
    }

    /// The command that `line` names, such as `guest disk add`.
    fn find(&self, line: &str) -> &clap::Command {
        let mut command = &self.tool;
        for word in line.split(' ') {
            let Some(next) = command.find_subcommand(word) else {
                // As in `compose GUEST down`, an argument may come before the subcommand.
                if command.has_subcommands() && command.get_positionals().next().is_some() {
                    continue;
                }
                break;
            };
            command = next;
        }
        command
    }

    /// Parses `line`, which lacks the program's name. It adds consent to the plan, and the boards' image.
    pub fn parse(&mut self, line: &str) -> Result<clap::ArgMatches, clap::Error> {
        let mut words = Vec::from_iter(["hearth"].into_iter().chain(line.split(' ')));
        let options = Vec::from_iter(self.find(line).get_arguments());
        let has = |name: &str| options.iter().any(|it| it.get_long() == Some(name));
        if has("yes") && !words.contains(&"--yes") {
            words.push("--yes");
        }
        if has("image") && has("dry-run") {
            words.extend(["--image", BOARD_IMAGE]);
        }
        self.tool.try_get_matches_from_mut(words)
    }

    /// Runs a command without recording it, and returns its answer.
    pub fn ask(&mut self, line: &str) -> Result<Value, Refusal> {
        self.execute(line, None).0
    }

    /// Runs a command, and records it with its outcome.
    pub fn run(&mut self, line: &str) -> Result<Value, Refusal> {
        self.run_with(line, None).0
    }

    /// Like [`Self::run`]. Also returns the mishap if it has struck before the command ended.
    pub fn run_with(
        &mut self,
        line: &str,
        mishap: Option<(rack::Mishap, u32)>,
    ) -> (Result<Value, Refusal>, Option<rack::Mishap>) {
        self.record(format!("hearth {line}"));
        let (outcome, struck) = self.execute(line, mishap);
        if let Some(mishap) = struck {
            self.record(format!("    meanwhile: {mishap:?}"));
        }
        if let Err(Refusal { code, message, .. }) = &outcome {
            self.record(format!("    {code}: {message}"));
        }
        (outcome, struck)
    }

    fn execute(
        &mut self,
        line: &str,
        mishap: Option<(rack::Mishap, u32)>,
    ) -> (Result<Value, Refusal>, Option<rack::Mishap>) {
        let matches = self.parse(line);
        let matches = matches.unwrap_or_else(|error| panic!("`hearth {line}`: {error}"));
        rack::with(|it| it.begin_command(line, mishap));
        let outcome = run_parsed(&matches);
        let was_spared = rack::with(rack::Rack::end_command);
        // A mistake in a file is found by `hearth-pack`, whose remedies are only words.
        if let Some(refusal) = outcome
            .as_ref()
            .err()
            .filter(|it| it.code != Code::Configuration)
        {
            self.check_advice(&refusal.message, &refusal.advice);
        }
        (outcome, mishap.map(|it| it.0).filter(|_| !was_spared))
    }
}

/// Runs a command. Unless that needs no cluster, the rack must have booted.
pub fn run_parsed(matches: &clap::ArgMatches) -> Result<Value, Refusal> {
    let answer = embedded::run(&Virtual, matches).map_err(|error| {
        // A terminal shows the remedy for each mistake in a file too.
        let remedies = error.problems.iter().map(|it| format!("; {}", it.help));
        Refusal {
            code: error.code,
            message: format!("{}{}", error.message, String::from_iter(remedies)),
            advice: error.message.advice().to_vec(),
        }
    })?;
    let json: Value = serde_json::from_str(&answer.json).expect("an answer is JSON");
    if !answer.has_failed {
        return Ok(json);
    }
    let sentences = [&json["done"]].into_iter().chain(list(&json["next"]));
    let sentences = Vec::from_iter(sentences.filter_map(Value::as_str));
    Err(Refusal {
        code: Code::Failed,
        advice: serde_json::from_value(json["advice"].clone()).unwrap_or_default(),
        message: match sentences.is_empty() {
            true => answer.json,
            false => sentences.join(" "),
        },
    })
}

/// The elements of a JSON array, or none.
pub fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
