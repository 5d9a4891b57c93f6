//! Hands one notification to `curl` or `sendmail`.
//!
//! URLs and tokens reach `curl` through a pipe, since anybody can read a program's arguments. Its error messages are
//! discarded, since they quote the URL.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use hearth_pack::notify::{Channel, Endpoint, Mail};
use serde_json::Value;
use tempfile::NamedTempFile;

use super::format::{Notification, Request};
use super::message::one_line;
use crate::limits::MAX_SECRET_BYTES;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How much of a program's output is kept.
const MAX_OUTPUT_BYTES: usize = 300;
/// How much of an answer's body is looked at. The refusals that come with the status of a success are far shorter.
const MAX_ANSWER_BYTES: u64 = 64 << 10;

/// Why a target has not taken a notification.
#[derive(Debug)]
pub struct Undelivered {
    /// What went wrong and what to check, without any secret.
    pub trouble: String,
    /// Whether the target objects to this message, and may take others.
    pub is_about_message: bool,
    /// Whether the target asks for fewer requests.
    pub is_rate_limited: bool,
}

impl From<String> for Undelivered {
    fn from(trouble: String) -> Self {
        Self {
            trouble,
            is_about_message: false,
            is_rate_limited: false,
        }
    }
}

/// Sends a notification, and gives up after `timeout`. A heartbeat's URL is only fetched.
pub fn send(
    channel: &Channel,
    notification: &Notification,
    timeout: Duration,
) -> Result<(), Undelivered> {
    match channel {
        Channel::Webhook(format, endpoint) => {
            fetch(endpoint, &notification.request(*format), timeout)
        }
        Channel::Heartbeat(_, endpoint) => fetch(endpoint, &Request::default(), timeout),
        Channel::Mail(mail) => Ok(send_mail(mail, &notification.mail(mail), timeout)?),
    }
}

/// Makes a request. Redirects are not followed, since they would turn it into a GET that seems to succeed.
pub fn fetch(endpoint: &Endpoint, request: &Request, timeout: Duration) -> Result<(), Undelivered> {
    let answer =
        NamedTempFile::new().map_err(|error| format!("cannot create a temporary file: {error}"))?;
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--globoff"])
        .args(["--proto", "=http,https"])
        .arg("--output")
        .arg(answer.path())
        .args(["--max-filesize", &MAX_ANSWER_BYTES.to_string()])
        .args(["--write-out", "%{http_code}", "--config", "-"])
        // This ends curl even if the server is killed first.
        .args(["--max-time", &(timeout.as_secs() + 1).to_string()]);
    let ended = run(&mut curl, &curl_options(endpoint, request)?, timeout, false)
        .map_err(|error| format!("curl does not start ({error}): install it"))?;
    let check = format!("check the URL in {}", endpoint.url_file.display());
    let (code, status) = match &ended {
        Some((exit, output)) => (exit.code(), output.parse().unwrap_or(0)),
        None => (Some(28), 0),
    };
    // The numbers are curl's exit codes.
    let trouble = match (code, status) {
        (_, 200..300) => return check_answer(answer.as_file(), &check),
        (_, 300..400) => format!("it redirects (HTTP {status}): {check}"),
        (_, 401 | 403) => format!("it denies access (HTTP {status}): {check}, and the token"),
        (_, 400 | 413 | 415 | 422) => {
            return Err(Undelivered {
                is_about_message: true,
                ..Undelivered::from(format!(
                    "it refuses the message (HTTP {status}): check `kind`"
                ))
            });
        }
        (_, 429) => return Err(rate_limited("HTTP 429")),
        (_, 500..) => format!("it is busy or out of order (HTTP {status})"),
        (_, 400..) => format!("it refuses the request (HTTP {status}): {check}"),
        (Some(5 | 6), _) => format!("its host name is not found: {check}, and this machine's DNS"),
        (Some(7), _) => format!("it takes no connection: {check}, and the network"),
        (Some(28), _) => format!("it has not answered within {timeout:?}"),
        (Some(35 | 60), _) => {
            format!("its TLS or its certificate is not accepted: {check}, and this machine's clock")
        }
        (Some(code), _) => format!("curl has failed with exit code {code}: {check}"),
        (None, _) => "curl was ended by a signal".into(),
    };
    Err(trouble.into())
}

/// Finds the refusals that services send with the status of a success. No part of the body is repeated in an error,
/// since it may quote the URL.
fn check_answer(answer: &File, check: &str) -> Result<(), Undelivered> {
    let body = read_start(answer, MAX_ANSWER_BYTES)
        .map_err(|error| format!("cannot read its answer: {error}"))?;
    let is_not_ok = |json: Value| json.get("ok").and_then(Value::as_bool) == Some(false);
    match body.trim_ascii() {
        // These two come from healthchecks.io.
        b"OK (not found)" => Err(format!("it knows no such check: {check}").into()),
        b"OK (rate limited)" => Err(rate_limited("it has dropped this one")),
        // This comes from Slack's Web API, and from older releases of Uptime Kuma.
        other if serde_json::from_slice(other).is_ok_and(is_not_ok) => {
            Err(format!("its answer reports a failure: {check}, and the token").into())
        }
        _ => Ok(()),
    }
}

fn rate_limited(sign: &str) -> Undelivered {
    Undelivered {
        is_rate_limited: true,
        ..Undelivered::from(format!("it gets too many requests ({sign})"))
    }
}

/// The request in the syntax of `curl --config`.
fn curl_options(endpoint: &Endpoint, request: &Request) -> Result<String, String> {
    let url = read_secret("url_file", &endpoint.url_file)?;
    if !url.starts_with("https://") && !url.starts_with("http://") {
        let path = endpoint.url_file.display();
        return Err(format!(
            "{path} holds no URL: it must begin with https:// or http://"
        ));
    }
    let mut options = String::new();
    let mut add = |option: &str, value: &str| {
        let value = value
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('\n', "\\n");
        // Writing to a string cannot fail.
        let _ = writeln!(options, "{option} = \"{value}\"");
    };
    add("url", &url);
    add("user-agent", "hearth");
    // Some receivers never answer curl's request for permission to send a long body.
    add("header", "Expect:");
    request.headers.iter().for_each(|it| add("header", it));
    if let Some(path) = &endpoint.token_file {
        let token = read_secret("token_file", path)?;
        add("header", &format!("Authorization: Bearer {token}"));
    }
    request.body.iter().for_each(|it| add("data-raw", it));
    Ok(options)
}

/// The one word in a file. It is read for each request, so a change needs no restart.
fn read_secret(key: &str, path: &Path) -> Result<String, String> {
    let read = File::open(path).and_then(|it| read_start(&it, MAX_SECRET_BYTES as u64 + 1));
    // The path is not repeated: it may be the secret itself, written there by mistake.
    let bytes =
        read.map_err(|error| format!("cannot read the file that `{key}` names: {error}"))?;
    let word = bytes.trim_ascii();
    if word.is_empty() || bytes.len() > MAX_SECRET_BYTES || !word.iter().all(u8::is_ascii_graphic) {
        return Err(format!(
            "{} must hold one line of up to {MAX_SECRET_BYTES} ASCII characters, without spaces",
            path.display()
        ));
    }
    Ok(String::from_utf8_lossy(word).into_owned())
}

fn send_mail(mail: &Mail, text: &str, timeout: Duration) -> Result<(), String> {
    let mut sendmail = Command::new(&mail.sendmail);
    // Without -i, a line with a single dot would end the mail.
    sendmail
        .arg("-i")
        .args(mail.from.iter().flat_map(|it| ["-f", it]))
        .arg("--")
        .args(&mail.to);
    let program = mail.sendmail.display();
    match run(&mut sendmail, text, timeout, true) {
        Ok(Some((exit, _))) if exit.success() => Ok(()),
        Ok(Some((_, output))) if output.contains("account default not found") => Err(
            "msmtp has no SMTP server: enter one in the target's settings on the page, or in /etc/msmtprc if the \
             server runs outside the cluster".into(),
        ),
        Ok(Some((exit, output))) => Err(format!("{program} has failed ({exit}): {output}")),
        Ok(None) => Err(format!("{program} has not ended within {timeout:?}")),
        Err(error) => Err(format!(
            "{program} does not start ({error}): install one, such as msmtp-mta, or name it with `sendmail`"
        )),
    }
}

/// Runs a program, and returns how it has ended and the start of its output; `None` if it was killed after `timeout`.
fn run(
    command: &mut Command,
    input: &str,
    timeout: Duration,
    keeps_errors: bool,
) -> io::Result<Option<(ExitStatus, String)>> {
    let mut output = tempfile::tempfile()?;
    let errors = if keeps_errors {
        output.try_clone()?.into()
    } else {
        Stdio::null()
    };
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(output.try_clone()?)
        .stderr(errors)
        .spawn()?;
    if let Some(mut pipe) = child.stdin.take() {
        // A message fits into a pipe's buffer, so this does not block. If it fails, the exit code says why.
        let _ = pipe.write_all(input.as_bytes());
    }
    let started = Instant::now();
    let exit = loop {
        match child.try_wait()? {
            Some(exit) => break exit,
            None if started.elapsed() < timeout => std::thread::sleep(POLL_INTERVAL),
            None => {
                // A program that has changed its user cannot be killed, and must not be waited for then.
                let _ = child.kill().and_then(|()| child.wait());
                return Ok(None);
            }
        }
    };
    output.rewind()?;
    let bytes = read_start(&output, MAX_OUTPUT_BYTES as u64)?;
    let line = one_line(String::from_utf8_lossy(&bytes).trim(), MAX_OUTPUT_BYTES);
    Ok(Some((exit, line)))
}

fn read_start(file: &File, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(max_bytes).read_to_end(&mut bytes)?;
    Ok(bytes)
}
