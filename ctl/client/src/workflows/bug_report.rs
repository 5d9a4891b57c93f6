//! Writes one archive with what a developer needs to understand a fault.
//!
//! The archive is meant to be published. It is built from the queries here alone, and from no file: the configuration
//! can hold passwords. A cluster in trouble answers only some queries, so what is missing is listed, and is no error.

use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_proto::ids::BoardId;
use flate2::Compression;
use flate2::write::GzEncoder;
use hearth_common::private::PartialFile;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::upgrade::running_image;
use crate::base::clock::rfc3339;
use crate::operations::boards::{diagnostics, log, self_test};
use crate::operations::events::{self, Period};
use crate::operations::output_file::replaced_file;
use crate::queries::status;
use crate::{Client, Code, Error, Result};

/// The folder into which the archive unpacks.
const FOLDER: &str = "hearth-report";
/// How long a board that has crashed takes to return. It shows its fault for 10 s first.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
const RESTART_POLL: Duration = Duration::from_secs(1);

/// What to write, and where.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BugReportRequest {
    /// The archive. By default it is in the current folder, and is named after the time.
    pub output: Option<PathBuf>,
    /// Whether an existing file is replaced.
    pub overwrite: bool,
    /// Whether the boards' self-tests are left out.
    pub skips_tests: bool,
}

/// An archive that has been written.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BugReport {
    /// The archive, a tar file compressed with gzip.
    pub file: PathBuf,
    /// Its size.
    pub bytes: u64,
    /// The files in it.
    pub contents: Vec<String>,
    /// What could not be collected, and why.
    pub missing: Vec<String>,
}

#[derive(Default)]
struct Contents {
    files: Vec<(String, Vec<u8>)>,
    summary: Vec<String>,
    missing: Vec<String>,
}

impl Contents {
    /// Notes a failure, unless it is the operator's cancellation.
    fn unless_missing<T>(&mut self, what: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if error.code != Code::Cancelled => {
                self.missing.push(format!("{what}: {error}"));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn add(&mut self, name: String, bytes: Result<Vec<u8>>) -> Result<()> {
        let bytes = self.unless_missing(&name, bytes)?;
        self.files.extend(bytes.map(|it| (name, it)));
        Ok(())
    }

    fn add_previous_log(&mut self, client: &mut Client, board: &str, file: &str) -> Result<()> {
        let previous = log::read_previous(client, board);
        let previous = previous.map(|it| lines(it.lines.iter().chain([&it.text])));
        self.add(format!("{board}/{file}"), previous)
    }

    /// Adds what a board or witness can tell without a test. Returns whether it can be tested.
    fn add_board(&mut self, client: &mut Client, board: BoardId) -> Result<bool> {
        let name = client.board_name(board);
        let report = client.peers(board);
        let report =
            report.and_then(|it| it.ok_or_else(|| diagnostics::unreachable(client, board)));
        if self.unless_missing(&format!("{name}/"), report)?.is_none() {
            return Ok(false);
        }
        let protocol = cluster_proto::wire::frame::VERSION;
        let version = status::versions::ask(client, board).ok().flatten();
        let version = version.as_deref().unwrap_or("unknown");
        if client.outline.boards[board.at()].witness {
            self.summary.push(format!(
                "{name}: a witness, version {version}, protocol {protocol}"
            ));
            return Ok(false);
        }
        let log = log::read(client, &name).map(|it| lines(&it.lines));
        self.add(format!("{name}/log.txt"), log)?;
        self.add_previous_log(client, &name, "previous-log.txt")?;
        let image = running_image(client, board).ok().flatten();
        let image = image.map_or("unknown".into(), |it| format!("{:016x}", it.id));
        let tree = format!("{name}/device-tree.dtb");
        let facts = self.unless_missing(&tree, diagnostics::facts(client, board))?;
        self.summary.push(format!(
            "{name}: version {version}, image {image}, protocol {protocol}"
        ));
        if facts.is_some() {
            self.add(tree, diagnostics::device_tree(client, board))?;
        }
        Ok(facts.is_some())
    }

    /// Returns false if the board was lost during its test.
    fn add_test(&mut self, client: &mut Client, board: BoardId) -> Result<bool> {
        let name = client.board_name(board);
        let file = format!("{name}/test.json");
        client.step(format!("testing {name}, which takes about a minute"));
        let test = self_test::run(client, &name, &mut |_| {});
        let Some(test) = self.unless_missing(&file, test)? else {
            return Ok(true);
        };
        client.step(test.summary());
        self.summary.extend([String::new(), test.summary()]);
        self.summary
            .extend(test.checks.iter().map(ToString::to_string));
        self.add(file, Ok(json(&test)))?;
        if test.board_lost {
            client.step(format!(
                "waiting up to a minute for {name} to return with its log"
            ));
            let deadline = client.deadline(RESTART_TIMEOUT);
            while client.peers(board)?.is_none()
                && !deadline.has_passed()
                && !client.pause(RESTART_POLL)
            {}
        }
        if !test.passed {
            let log = log::read(client, &name).map(|it| lines(&it.lines));
            self.add(format!("{name}/log-after-test.txt"), log)?;
            self.add_previous_log(client, &name, "previous-log-after-test.txt")?;
        }
        Ok(!test.board_lost)
    }

    /// Adds the status and the events, without the paths of HTTP health checks, which may hold a token.
    fn add_status(&mut self, client: &mut Client) -> Result<()> {
        let status = self.unless_missing("status.json and events.json", status::query(client))?;
        let Some(status) = status else { return Ok(()) };
        let of_guests = status
            .guests
            .iter()
            .filter_map(|it| it.policy.check.as_deref());
        let of_services = status
            .services
            .iter()
            .filter_map(|it| it.check.path.as_deref());
        let paths = of_guests
            .chain(of_services)
            .filter_map(|it| Some(it.split_once('/')?.1));
        let mut paths =
            Vec::from_iter(paths.filter(|it| !it.is_empty()).map(|it| format!("/{it}")));
        // One path may contain another.
        paths.sort_by_key(|it| Reverse(it.len()));
        let redacted = |mut answer: Value| {
            paths.iter().for_each(|path| redact(&mut answer, path));
            json(&answer)
        };
        self.add(
            "status.json".into(),
            Ok(redacted(serde_json::json!(status))),
        )?;
        let events = events::list(client, Period::default());
        self.add(
            "events.json".into(),
            events.map(|it| redacted(serde_json::json!(it))),
        )
    }

    fn compress(&self, unix_s: u64) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, bytes) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(unix_s);
            archive.append_data(&mut header, Path::new(FOLDER).join(name), &bytes[..])?;
        }
        archive.into_inner()?.finish()
    }
}

fn redact(value: &mut Value, path: &str) {
    match value {
        Value::String(text) => *text = text.replace(path, "/<redacted>"),
        Value::Array(items) => items.iter_mut().for_each(|it| redact(it, path)),
        Value::Object(fields) => fields.values_mut().for_each(|it| redact(it, path)),
        _ => {}
    }
}

fn json(answer: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec_pretty(answer).expect("answers have only text keys")
}

fn lines<'a>(all: impl IntoIterator<Item = &'a String>) -> Vec<u8> {
    let ended = all.into_iter().flat_map(|it| it.bytes().chain(*b"\n"));
    ended.collect()
}

fn collect(client: &mut Client, skips_tests: bool) -> Result<Contents> {
    let mut contents = Contents::default();
    let (os, architecture) = (std::env::consts::OS, std::env::consts::ARCH);
    let place = client.network_name().map_or("", |_| ", emulated by a lab");
    contents.summary.extend([
        format!(
            "cluster {}{place}, {}",
            client.outline.cluster,
            rfc3339(client.unix_ms())
        ),
        format!(
            "the tool: version {} on {os} {architecture}",
            env!("CARGO_PKG_VERSION")
        ),
    ]);
    client.step("collecting the status, the logs and the device trees");
    contents.add_status(client)?;
    let boards = (0..).map(BoardId).zip(&client.outline.boards);
    let mut testable = Vec::new();
    for board in Vec::from_iter(boards.filter(|it| !it.1.is_unused()).map(|it| it.0)) {
        if contents.add_board(client, board)? && !skips_tests {
            testable.push(board);
        }
    }
    // The tests come last, since a board that one of them crashes loses the log of its previous boot.
    let mut is_safe = true;
    for board in testable {
        match is_safe {
            true => is_safe = contents.add_test(client, board)?,
            false => contents.missing.push(format!(
                "{}/test.json: it was not tested, since the test may have crashed another board",
                client.board_name(board)
            )),
        }
    }
    if !contents.missing.is_empty() {
        contents.summary.extend([String::new(), "Missing:".into()]);
    }
    let summary = lines(contents.summary.iter().chain(&contents.missing));
    contents.files.insert(0, ("summary.txt".into(), summary));
    Ok(contents)
}

/// Collects versions, status, events, and each board's logs, device tree and self-test, and writes the archive.
///
/// # Errors
/// The file exists or cannot be written, or the operation was cancelled. No file is left behind then.
pub fn write(client: &mut Client, request: &BugReportRequest) -> Result<BugReport> {
    let unix_s = client.unix_ms() / 1_000;
    let file = request.output.clone().unwrap_or_else(|| {
        let time = rfc3339(unix_s * 1_000).replace(['-', ':'], "");
        format!("{FOLDER}-{}.tar.gz", time.replace(".000", "")).into()
    });
    if file.metadata().is_ok_and(|it| !it.is_file()) {
        let message = format!("{} exists and is not a regular file", file.display());
        return Err(Code::InvalidRequest.error(message));
    }
    replaced_file(&file, request.overwrite)?;
    let mut partial = PartialFile::create(&file)?;
    let contents = collect(client, request.skips_tests);
    if client.is_cancelled() {
        return Err(Code::Cancelled.error("cancelled: no archive was written"));
    }
    let contents = contents?;
    let archive = contents.compress(unix_s);
    let archive = archive.map_err(|error| Error::file("write", &file, error))?;
    partial.write(&archive)?;
    partial.finish()?;
    Ok(BugReport {
        file,
        bytes: archive.len() as u64,
        contents: contents.files.into_iter().map(|it| it.0).collect(),
        missing: contents.missing,
    })
}
