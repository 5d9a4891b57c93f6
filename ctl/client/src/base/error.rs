//! Errors: a stable code for programs beside a sentence for people.

use std::fmt;
use std::path::Path;

use hearth_common::report::Failure;
use hearth_common::source::{Problem, Source};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::advice::Advice;
use crate::base::ids::identifiers;
use crate::base::text::{Advises, Text};

/// The result of a call into this library.
pub type Result<T, E = Error> = std::result::Result<T, E>;

identifiers! {
    /// The kind of an [`Error`]. Codes keep their meaning from release to release.
    Code {
        /// The configuration has mistakes, or lacks something that the request needs.
        Configuration = "configuration",
        /// The request is malformed or out of range.
        InvalidRequest = "invalid_request",
        /// No guest, board, volume, service, group, disk or lab has that name.
        NotFound = "not_found",
        /// The name, address or port is taken.
        AlreadyExists = "already_exists",
        /// The subject is in a state that does not allow this.
        Conflict = "conflict",
        /// The cluster or a board has refused, for a reason that has no code of its own.
        Refused = "refused",
        /// The cluster has no leader, so it cannot decide anything.
        NoLeader = "no_leader",
        /// The same request may succeed a moment later.
        Busy = "busy",
        /// There is not enough memory, CPU time or disk space, or a table is full.
        NoSpace = "no_space",
        /// A board runs a release that lacks the feature, or its disk has no pool.
        Unsupported = "unsupported",
        /// The cluster, or a board that is needed, does not answer.
        Unreachable = "unreachable",
        /// No result came in time. The change may or may not have taken effect.
        Timeout = "timeout",
        /// Datagrams cannot be sent or received.
        Transport = "transport",
        /// A local file is missing, cannot be read or written, or has unusable contents.
        File = "file",
        /// Data fails its checksum, or is truncated.
        Damaged = "damaged",
        /// A board's disk has failed a request.
        DiskFailed = "disk_failed",
        /// The cluster has changed since the plan was made.
        StalePlan = "stale_plan",
        /// The caller has cancelled the operation.
        Cancelled = "cancelled",
        /// The plan needs a confirmation, and nobody can be asked.
        ConfirmationRequired = "confirmation_required",
        /// Any other failure.
        Failed = "failed",
        /// The client acts for somebody who may not do this.
        Forbidden = "forbidden",
    }
}

impl Code {
    /// Makes an error with this code.
    pub fn error(self, message: impl Into<Text>) -> Error {
        Error::new(self, message)
    }
}

/// Why a call has failed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Error {
    /// The kind of failure.
    #[serde(default)]
    pub code: Code,
    /// What went wrong, and usually what to do about it.
    #[serde(flatten, with = "MessageKeys")]
    #[schemars(with = "MessageKeys")]
    pub message: Text,
    /// The mistakes in a configuration file, if they are the cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ConfigProblem>,
    /// The same mistakes with the file's text, from which a terminal draws annotated excerpts.
    #[serde(skip)]
    mistakes: Option<Box<(Source, Vec<Problem>)>>,
    /// The part of the message that lists the names which exist.
    #[serde(skip)]
    listing: Option<Box<str>>,
}

/// The keys that an error's message has in JSON.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(description = "")]
struct MessageKeys {
    /// What went wrong, and usually what to do about it.
    #[serde(default)]
    trouble: Text,
    /// The commands that `trouble` advises.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    advice: Vec<Advice>,
}

impl MessageKeys {
    fn serialize<S: Serializer>(message: &Text, serializer: S) -> Result<S::Ok, S::Error> {
        let (trouble, advice) = (message.clone(), message.advice().to_vec());
        Serialize::serialize(&Self { trouble, advice }, serializer)
    }

    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        let Self { trouble, advice } = Deserialize::deserialize(deserializer)?;
        Ok(Text::from_parts(trouble.into(), advice))
    }
}

/// A mistake in a configuration file. A mistake in an argument has no position.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConfigProblem {
    /// The file's path.
    pub file: Option<String>,
    /// The line, counted from 1.
    pub line: Option<usize>,
    /// The column in characters, counted from 1.
    pub column: Option<usize>,
    /// The text of that line.
    pub quoted: Option<String>,
    /// What is wrong.
    pub message: String,
    /// How to correct it.
    pub help: String,
}

impl Error {
    /// Makes an error.
    pub fn new(code: Code, message: impl Into<Text>) -> Self {
        Self {
            code,
            message: message.into(),
            problems: Vec::new(),
            mistakes: None,
            listing: None,
        }
    }

    /// A failed file operation. `doing` is a verb such as "read".
    pub fn file(doing: &str, path: &Path, error: impl fmt::Display) -> Self {
        Failure::file(doing, path, error).into()
    }

    /// One or more mistakes in a configuration file.
    pub fn configuration(source: Source, problems: Vec<Problem>) -> Self {
        let path = source.path.display().to_string();
        let locate = |problem: &Problem| {
            let located = source.locate(problem);
            ConfigProblem {
                file: located.line().map(|_| path.clone()),
                line: located.line(),
                column: located.column(),
                quoted: located.quoted().map(String::from),
                message: problem.message.clone(),
                help: problem.help.clone(),
            }
        };
        let messages: Vec<_> = problems.iter().map(|it| it.message.as_str()).collect();
        Self {
            code: Code::Configuration,
            message: text!("{path}: {}", messages.join("; ")),
            problems: problems.iter().map(locate).collect(),
            mistakes: Some(Box::new((source, problems))),
            listing: None,
        }
    }

    /// Appends a clause that lists the guests or other objects which exist.
    pub fn with_listing(mut self, clause: &str) -> Self {
        let listing = format!("; {clause}");
        self.message += &listing;
        self.listing = Some(listing.into());
        self
    }

    /// The message without its list of other objects, for a reader who may not see those; `None` if it lists none.
    #[must_use]
    pub fn message_without_listing(&self) -> Option<Text> {
        let listing = self.listing.as_deref()?;
        Some(self.message.rewritten(|it| it.replace(listing, "")))
    }

    /// Replaces the code, for a caller that knows the cause better.
    #[must_use]
    pub fn with_code(self, code: Code) -> Self {
        Self { code, ..self }
    }

    /// Rewrites the message, and keeps the code.
    #[must_use]
    pub fn map_message(self, rewrite: impl FnOnce(Text) -> Text) -> Self {
        Self {
            message: rewrite(self.message),
            ..self
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message.as_str())
    }
}

impl std::error::Error for Error {}

impl Advises for Error {
    fn advice(&self) -> &[Advice] {
        self.message.advice()
    }
}

impl From<Error> for Text {
    fn from(error: Error) -> Self {
        error.message
    }
}

/// For the failures of `hearth-pack` and `hearth-common`, which work on local files.
impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Mistakes(source, problems) => Self::configuration(source, problems),
            Failure::Trouble(message) => Self::new(Code::File, message),
            Failure::Found(answer) => Self::new(Code::Failed, answer.line(false)),
        }
    }
}

/// The code is lost in this direction.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.mistakes {
            Some(mistakes) => Self::Mistakes(mistakes.0, mistakes.1),
            None => Self::Trouble(error.message.into()),
        }
    }
}

/// Adds a code to a result whose error is only a sentence.
pub trait WithCode<T> {
    /// Turns the sentence into an [`Error`] with that code.
    fn code(self, code: Code) -> Result<T>;
}

impl<T, E: Into<Text>> WithCode<T> for Result<T, E> {
    fn code(self, code: Code) -> Result<T> {
        self.map_err(|message| code.error(message))
    }
}
