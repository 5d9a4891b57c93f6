//! One request by `curl`.

use std::fs::File;
use std::io::Write as _;
use std::process::Command;

use super::task::ImageError;
use crate::formats::content::Unusable;
use crate::formats::helper::{Helper, path_of, read_output};

/// How long a server may be silent.
const TIMEOUT_SECONDS: &str = "60";
/// curl's exit code when the response is not the range that it has asked for.
const RANGE_ERROR: i32 = 33;
/// The status of a response to a range that begins at or beyond the file's end.
const RANGE_NOT_SATISFIABLE: &str = "416";

pub struct Request<'a> {
    pub url: &'a str,
    /// The response is written at this file's position.
    pub to: &'a File,
    /// The first byte to ask for.
    pub offset: u64,
    /// An https URL may not redirect to an http one.
    pub keeps_encryption: bool,
}

pub enum Ending {
    /// The server has nothing more.
    Complete,
    /// The server does not send parts of this file. Nothing has been written.
    CannotResume,
    /// What curl has said. What had arrived by then has been written.
    Failed(String),
}

impl Request<'_> {
    /// Runs the request, unless `tick` fails first. That gets the length of the response's body once it is known.
    pub fn run(
        &self,
        mut tick: impl FnMut(Option<u64>) -> Result<(), ImageError>,
    ) -> Result<Ending, ImageError> {
        let is_https = |scheme: &str| scheme.eq_ignore_ascii_case("https:");
        let protocols = match self.keeps_encryption && self.url.get(..6).is_some_and(is_https) {
            true => "=https",
            false => "=http,https",
        };
        let headers = tempfile::tempfile()?;
        let mut command = Command::new("curl");
        command
            .args(["--disable", "--silent", "--show-error", "--fail"])
            .args(["--location", "--globoff", "--no-buffer"])
            .args(["--proto", protocols, "--proto-redir", protocols])
            .args(["--connect-timeout", TIMEOUT_SECONDS])
            .args(["--speed-time", TIMEOUT_SECONDS])
            .args(["--continue-at", &self.offset.to_string()])
            .args(["--config", "-", "--dump-header"])
            .arg(path_of(&headers)?)
            .stdout(self.to.try_clone()?);
        let (curl, mut input) = Helper::spawn_with_input(&mut command).map_err(|error| {
            Unusable::new(
                format!("needs curl, which does not start ({error})"),
                "install it, or download the file yourself",
            )
        })?;
        // A URL may hold a password or a signature, and every user of this machine can read a process's arguments.
        // If curl has ended already, its own error says more.
        let _ = input.write_all(url_option(self.url).as_bytes());
        drop(input);
        let outcome = curl.wait(|| tick(content_length(&read_output(&headers)?)))?;
        let is_beyond_end =
            self.offset > 0 && status(&read_output(&headers)?) == Some(RANGE_NOT_SATISFIABLE);
        Ok(match outcome.status.code() {
            Some(0) => Ending::Complete,
            _ if is_beyond_end => Ending::Complete,
            Some(RANGE_ERROR) => Ending::CannotResume,
            _ => Ending::Failed(outcome.errors),
        })
    }
}

/// The line of curl's configuration that names this URL.
fn url_option(url: &str) -> String {
    let escaped = url.replace('\\', r"\\").replace('"', r#"\""#);
    format!(
        "url = \"{}\"\n",
        escaped.replace('\n', r"\n").replace('\r', r"\r")
    )
}

/// The status of the last response. Those before it are redirects.
fn status(headers: &str) -> Option<&str> {
    let line = headers.lines().rfind(|it| it.starts_with("HTTP/"))?;
    line.split_whitespace().nth(1)
}

/// The length of the last response, if that is the file or a part of it.
fn content_length(headers: &str) -> Option<u64> {
    status(headers).filter(|it| it.starts_with('2'))?;
    let lines = headers
        .lines()
        .rev()
        .take_while(|it| !it.starts_with("HTTP/"));
    let (_, value) = lines
        .filter_map(|it| it.split_once(':'))
        .find(|it| it.0.eq_ignore_ascii_case("content-length"))?;
    value.trim().parse().ok()
}
