//! Has a running board check its hardware. This file runs the checks, and `verdicts` judges their results.

mod verdicts;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::datasets::DiskReport;
use cluster_proto::service::diagnostics::{Check, CheckState, Reply, Request};
use cluster_proto::wire::codec::whole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disk_io::DiskIo;
use super::{alerts, diagnostics, health};
use crate::base::ids::identifiers;
use crate::{Client, Code, Result, Text, WithCode as _};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

identifiers! {
    /// What was checked.
    CheckId {
        Memory = "memory",
        Core = "core",
        Guest = "guest",
        Dma = "dma",
        Disk = "disk",
        Network = "network",
        Link = "link",
        Cipher = "cipher",
        Spectre = "spectre",
        Temperature = "temperature",
        Voltage = "voltage",
        Alerts = "alerts",
    }
}

identifiers! {
    /// How a check has ended.
    CheckVerdict {
        Pass = "pass",
        /// The board works, but worse than it should.
        Warn = "warn",
        Fail = "fail",
        /// The check cannot run on this board.
        Skip = "skip",
    }
}

/// The result of one check.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckResult {
    /// What was checked.
    pub check: CheckId,
    /// The core's number, or the name of the link's other end.
    pub subject: Option<String>,
    /// How it has ended.
    pub verdict: CheckVerdict,
    /// What was found.
    pub text: String,
    /// What to do about a failure or a warning.
    pub advice: Option<Text>,
    /// What was measured, by the board's clock. A key ends with its unit, unless it is a count.
    pub figures: BTreeMap<String, f64>,
}

impl CheckResult {
    fn label(&self) -> String {
        match &self.subject {
            Some(subject) => format!("{} {subject}", self.check),
            None => self.check.to_string(),
        }
    }
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            CheckVerdict::Fail => "FAIL",
            other => other.as_str(),
        };
        let head = format!("{verdict}  {:11}  ", self.label());
        write!(f, "{head}")?;
        let lines = Vec::from_iter(
            self.text
                .split("; ")
                .chain(self.advice.as_ref().map(Text::as_str)),
        );
        f.write_str(&lines.join(&format!("\n{}", " ".repeat(head.len()))))
    }
}

/// The results of a board's self-test.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SelfTestReport {
    /// The board's name.
    pub board: String,
    /// The lab that emulates it. Its figures then say nothing about real hardware.
    pub lab: Option<String>,
    /// Whether no check has failed.
    pub passed: bool,
    /// Whether the test has ended early, because the board restarted or stopped answering.
    pub board_lost: bool,
    /// The checks, in the order in which they ran.
    pub checks: Vec<CheckResult>,
}

impl SelfTestReport {
    /// The outcome as a sentence.
    pub fn summary(&self) -> String {
        if let Some(last) = self.checks.last().filter(|_| self.board_lost) {
            return format!(
                "{} restarted or stopped answering during the check of its {}",
                self.board,
                last.label()
            );
        }
        let kinds = [
            (CheckVerdict::Fail, "failed"),
            (CheckVerdict::Warn, "warnings"),
            (CheckVerdict::Skip, "skipped"),
        ];
        let outcome = if self.passed { "passed" } else { "failed" };
        let mut text = format!("{} has {outcome} the test", self.board);
        let details = Vec::from_iter(kinds.into_iter().filter_map(|(verdict, heading)| {
            let checks = self.checks.iter().filter(|it| it.verdict == verdict);
            let labels = Vec::from_iter(checks.map(CheckResult::label));
            (!labels.is_empty()).then(|| format!("{heading}: {}", labels.join(", ")))
        }));
        if !details.is_empty() {
            text += &format!(" ({})", details.join("; "));
        }
        text
    }
}

/// Tests a board beside its running guests, and passes each result to `on_result` as soon as it is known.
///
/// # Errors
/// The name is not a board's, the board does not answer at all, or the test was cancelled.
/// A check that fails is no error.
pub fn run(
    client: &mut Client,
    name: &str,
    on_result: &mut dyn FnMut(&CheckResult),
) -> Result<SelfTestReport> {
    let board = client.board(name)?;
    if client.outline.boards[board.at()].witness {
        return Err(Code::InvalidRequest.error(format!(
            "{name} is a witness, which has no self-test. The test of any board checks its link to {name}"
        )));
    }
    let mut checks = Vec::new();
    let is_complete = run_checks(client, board, &mut |result| {
        on_result(&result);
        checks.push(result);
    })?;
    Ok(SelfTestReport {
        board: name.into(),
        lab: client.network_name(),
        passed: checks.iter().all(|it| it.verdict != CheckVerdict::Fail),
        board_lost: !is_complete,
        checks,
    })
}

/// Returns false if the board is lost on the way.
fn run_checks(
    client: &mut Client,
    board: BoardId,
    add: &mut dyn FnMut(CheckResult),
) -> Result<bool> {
    let name = client.board_name(board);
    let (incarnation, facts) = diagnostics::facts(client, board)?;
    let report =
        client.query_reliably(board, &ServiceMessage::AskDisk {}, |reply| match reply {
            ServiceMessage::Disk { report } => whole::<DiskReport>(report).ok(),
            _ => None,
        })?;
    let disk_io = report.map(|it| DiskIo::new(&it.activity));
    let boards = (0..).map(BoardId).zip(&client.outline.boards);
    let peers = boards.filter(|(id, it)| *id != board && !it.is_unused());
    let mut checks = vec![Check::Memory {}];
    checks.extend((0..facts.cores).map(|core| Check::Core { core }));
    checks.extend([
        Check::Guest {},
        Check::Cipher {},
        Check::Dma {},
        Check::Disk {},
    ]);
    checks.extend(peers.map(|(peer, _)| Check::Link { peer }));
    for check in checks {
        let result = blank_result(client, check);
        // The tool's own view of a peer tells a broken link from a peer that is off.
        let is_peer_off = match check {
            Check::Link { peer } => client.peers(peer)?.is_none(),
            _ => false,
        };
        match await_check(client, (board, incarnation), check, &result.label())? {
            None | Some(CheckState::Restarted {}) => {
                add(verdicts::board_lost(result, &name));
                return Ok(false);
            }
            Some(CheckState::Link { returned, .. }) if returned.amount == 0 && is_peer_off => {
                add(result.skipped("it does not answer this machine either, so it seems to be off"));
            }
            Some(state) => add(verdicts::of_state(result, &state, &name, disk_io.as_ref())),
        }
    }
    add(verdicts::network(&facts));
    add(verdicts::spectre(&facts, client.network_name().is_some()));
    let reports = health::ask(client, board)?.zip(alerts::ask(client, board, &name)?);
    let Some((health, alerts)) = reports else {
        add(verdicts::board_lost(
            CheckResult::of(CheckId::Alerts),
            &name,
        ));
        return Ok(false);
    };
    add(verdicts::temperature(health));
    add(verdicts::voltage(health));
    add(verdicts::alerts(&alerts));
    Ok(true)
}

fn blank_result(client: &Client, check: Check) -> CheckResult {
    let (check, subject) = match check {
        Check::Memory {} => (CheckId::Memory, None),
        Check::Core { core } => (CheckId::Core, Some(core.to_string())),
        Check::Guest {} => (CheckId::Guest, None),
        Check::Dma {} => (CheckId::Dma, None),
        Check::Disk {} => (CheckId::Disk, None),
        Check::Link { peer } => (CheckId::Link, Some(client.board_name(peer))),
        Check::Cipher {} => (CheckId::Cipher, None),
    };
    CheckResult {
        subject,
        ..CheckResult::of(check)
    }
}

/// Runs one check to its end; `None` if the board stops answering.
fn await_check(
    client: &mut Client,
    (board, incarnation): (BoardId, Incarnation),
    check: Check,
    label: &str,
) -> Result<Option<CheckState>> {
    let own_id = hearth_pack::secret::random_number().code(Code::Failed)?;
    let request = Request::Check {
        incarnation,
        id: own_id,
        check,
    };
    let (meter, name) = (client.meter(label), client.board_name(board));
    loop {
        let state = diagnostics::ask(client, board, &request, |_, reply| match reply {
            Reply::Check { id, state } if id == own_id => Some(state),
            _ => None,
        })?;
        meter.status(match state {
            Some(CheckState::Running { percent }) => {
                format!("testing {name}: {label}, {percent} %")
            }
            Some(CheckState::Busy {}) => format!("waiting for another test of {name}"),
            ended => return Ok(ended),
        });
        client.sleep(POLL_INTERVAL);
    }
}
