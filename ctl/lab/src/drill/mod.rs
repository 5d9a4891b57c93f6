//! `hearth drill`: watches a failure from outside, judges what a client saw, and shows it.
//!
//! ```text
//! hearth drill watch ──► watch ── client ──► the guest's service, by the lab
//!                          │├──── journal of the lab, and where the guest's card is heard
//!                          │└──── view ── what the boards say of their cluster
//!                          ▼
//!                     trace.jsonl ──► judge ──► verdict.json ──► page
//! ```
//!
//! A drill itself is a script of this tool's commands (`scripts/drills`). Read `trace`, then `judge`, which is
//! pure logic; `client`, `view` and `watch`, which make the trace; `lane`, `page` and `report`, the
//! report; `failover` and `cost`, the figures. For a service with several back ends, `connections` takes the
//! place of `client`.

mod board_client;
mod client;
mod connections;
mod cost;
mod failover;
mod judge;
mod lane;
mod page;
mod report;
mod trace;
pub(crate) mod view;
mod watch;

use std::fs;
use std::io::{Write as _, stdout};
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use hearth_common::private;
use hearth_common::report::{Answer, Failure};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{absolute, duration};
use connections::verdict::ConnectionLimits;
use judge::Limits;
use trace::{Boots, View};
use view::{LOOK, Viewer};

/// How long it may take to find out who leads, or owns a guest.
const NAME: Duration = Duration::from_secs(30);
/// What was found, in the drill's folder.
const VERDICT: &str = "verdict.json";
/// What boards spend on their cluster, and how late their heartbeats were, beside it.
const COST: &str = "cost.json";
const LATE: &str = "late.json";

/// Measure a failover from outside, and judge it.
#[derive(Args)]
#[command(after_long_help = EXAMPLE)]
pub struct Arguments {
    #[command(subcommand)]
    verb: DrillCommand,
}

const EXAMPLE: &str = "\
For example, with a lab that is up (scripts/drills has whole drills):
  export HEARTH_DRILL=/tmp/drill
  hearth drill watch web --service 10.7.0.11:7007
  hearth lab kill alpha
  sleep 5
  hearth drill judge --stall 2s";

/// What to do.
#[derive(Subcommand)]
enum DrillCommand {
    Watch(Watch),
    Until(Until),
    /// Print the name of the board that owns a guest, or announces a service.
    Owner(Guest),
    /// Print the name of the board that leads.
    Leader(Of),
    /// Print the state of a guest and its cluster at each change, until the lab ends. JSON has one object per line.
    Follow(Guest),
    Judge(Judge),
    Failover(Failover),
    Cost(CostOf),
    Late(LateOf),
    Page(Page),
    /// The watch's process, which `watch` starts.
    #[command(hide = true)]
    Record,
}

/// Start probing a guest's service, and record its answers and the lab's events.
///
/// It sends a numbered question every few milliseconds. The command returns at the first answer; the probing continues
/// until `judge`, or until the lab ends.
#[derive(Args)]
struct Watch {
    /// The guest; with --connections, a guest or a service.
    guest: String,
    /// Its service: the address and port to which datagrams with questions go.
    #[arg(long, value_name = "ADDRESS:PORT")]
    service: SocketAddrV4,
    /// Use TCP: hold this many connections open, and ask each question on a further, new one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(connections::MAX_HELD)))]
    connections: Option<u16>,
    /// The time between two questions.
    #[arg(long, value_name = "TIME", default_value = "10ms", value_parser = duration)]
    every: Duration,
    /// How long to wait for the first answer.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration)]
    timeout: Duration,
    /// Which lab.
    #[arg(env = "HEARTH_LAB", long, value_name = "LAB")]
    lab: Option<String>,
    /// The folder for the recording.
    #[arg(env = "HEARTH_DRILL", long, value_name = "FOLDER")]
    folder: PathBuf,
}

/// Which lab.
#[derive(Args)]
struct Of {
    /// Which lab.
    #[arg(env = "HEARTH_LAB", long, value_name = "LAB")]
    lab: Option<String>,
}

/// A guest.
#[derive(Args)]
struct Guest {
    /// Its name.
    guest: String,
    #[command(flatten)]
    of: Of,
}

/// Wait until all the given conditions hold at once.
#[derive(Args)]
struct Until {
    /// The guest, or a service. The owner of a service is the board that announces it.
    guest: String,
    /// This many back ends of the service are healthy.
    #[arg(long, value_name = "N")]
    healthy: Option<usize>,
    /// This many boards have joined the cluster, not counting witnesses.
    #[arg(long, value_name = "N")]
    members: Option<usize>,
    /// The guest's owner says that it runs.
    #[arg(long)]
    running: bool,
    /// The guest's owner is this board.
    #[arg(long, value_name = "BOARD")]
    owner: Option<String>,
    /// The guest has an owner, and it is not this board.
    #[arg(long, value_name = "BOARD")]
    not_owner: Option<String>,
    /// There is a leader.
    #[arg(long)]
    led: bool,
    /// There is a leader, and it is not this board.
    #[arg(long, value_name = "BOARD")]
    not_leader: Option<String>,
    /// The guest has booted and answered this many times in all. This needs `watch`.
    #[arg(long, value_name = "N", requires = "folder")]
    boots: Option<usize>,
    /// How long to wait.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    of: Of,
    /// The folder with the recording, for --boots.
    #[arg(env = "HEARTH_DRILL", long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

impl Until {
    /// Whether all that is asked for of the cluster is so.
    fn holds(&self, view: &View) -> bool {
        let other = |is: &Option<String>, not: &Option<String>| {
            not.is_none() || (is.is_some() && is != not)
        };
        self.members
            .is_none_or(|members| view.members.len() == members)
            && (self.healthy.is_none() || self.healthy == view.healthy)
            && (!self.running || view.phase == "running")
            && (self.owner.is_none() || self.owner == view.owner)
            && other(&view.owner, &self.not_owner)
            && (!self.led || view.leader.is_some())
            && other(&view.leader, &self.not_leader)
    }
}

/// Kill the boards of a guest that is watched, again and again, and print how long everything took. The exit code is 1
/// if a figure is over its budget, or `judge` would find a violation.
#[derive(Args)]
struct Failover {
    #[command(flatten)]
    guest: Guest,
    /// How often the guest's board is killed; every other kill is of the board that leads, whether that is the guest's
    /// or not.
    #[arg(long, value_name = "N", default_value_t = 50)]
    kills: usize,
    /// The random seed for the times of the kills.
    #[arg(env = "HEARTH_SEED", long, default_value_t = 1)]
    seed: u64,
    /// The folder for the recording.
    #[arg(env = "HEARTH_DRILL", long, value_name = "FOLDER")]
    folder: PathBuf,
}

/// Count what boards spend on their cluster, and leave it for `failover` to print. Their lab must count instructions:
/// `hearth lab up` with --qemu-arg=-icount --qemu-arg=shift=0.
#[derive(Args)]
struct CostOf {
    /// For how long.
    #[arg(long = "for", value_name = "TIME", default_value = "20s", value_parser = duration)]
    span: Duration,
    #[command(flatten)]
    of: Of,
    /// Where it goes.
    #[arg(env = "HEARTH_DRILL", long, value_name = "FOLDER")]
    folder: PathBuf,
}

/// Print each board's worst heartbeat delay since the last query, by its own clock.
#[derive(Args)]
struct LateOf {
    /// Exit with code 1 if a delay is over its budget. A busy host adds to the delays, unless the boards count
    /// instructions and never idle.
    #[arg(long)]
    judge: bool,
    #[command(flatten)]
    of: Of,
    /// Where it is left for `failover` to print.
    #[arg(env = "HEARTH_DRILL", long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

/// End the watch, and judge the recording.
///
/// The exit code is 1 if two copies of the guest ran at once, an acknowledged answer was lost, or a limit given here
/// was exceeded.
#[derive(Args)]
struct Judge {
    /// The client may be without an answer for this long.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    stall: Option<Duration>,
    /// For power cuts: a stall in which boards start, or their links come up, counts from the last of these events.
    #[arg(long)]
    from_power: bool,
    /// The expected number of boots, including the first.
    #[arg(long, value_name = "N")]
    boots: Option<usize>,
    /// Expect the guest's owner and the leader to stay the same throughout.
    #[arg(long)]
    steady: bool,
    /// The folder with the recording.
    #[arg(env = "HEARTH_DRILL", long, value_name = "FOLDER")]
    folder: PathBuf,
    #[command(flatten)]
    connections: ConnectionLimits,
}

/// Write one HTML page with a timeline for each drill.
#[derive(Args)]
struct Page {
    /// The drills' folders; their names are the drills'.
    #[arg(required = true)]
    folders: Vec<PathBuf>,
    /// The page.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

/// Does what the operator asks for.
///
/// # Errors
/// What keeps it from being done, or a violation that was found.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let answer = match &arguments.verb {
        DrillCommand::Watch(command) => watch(command).map(Answer::from),
        DrillCommand::Until(command) => until(command).map(Answer::from),
        DrillCommand::Owner(Guest { guest, of }) => name(of, guest, |view| view.owner),
        DrillCommand::Leader(of) => name(of, "", |view| view.leader),
        DrillCommand::Follow(guest) => follow(guest, json).map(Answer::from),
        DrillCommand::Judge(command) => return judge(command),
        DrillCommand::Failover(command) => {
            let figures = measure(command).map_err(Failure::Trouble)?;
            return judged(figures.over.is_empty(), figures);
        }
        DrillCommand::Cost(command) => cost(command).map(Answer::from),
        DrillCommand::Late(command) => {
            let late = late(command).map_err(Failure::Trouble)?;
            return judged(!command.judge || late.over().is_none(), late);
        }
        DrillCommand::Page(it) => report::write(&it.folders, &it.output).map(Answer::from),
        DrillCommand::Record => watch::record().map(|()| Answer::from("the watch has ended")),
    };
    answer.map_err(Failure::Trouble)
}

/// An answer that makes the command fail unless its check has `passed`.
fn judged(passed: bool, answer: impl Into<Answer>) -> Result<Answer, Failure> {
    match passed {
        true => Ok(answer.into()),
        false => Err(Failure::Found(answer.into())),
    }
}

fn watch(command: &Watch) -> Result<String, String> {
    let lab = crate::choose(command.lab.as_deref())?;
    watch::begin(&watch::WatchSpec {
        lab,
        guest: command.guest.clone(),
        service: command.service,
        every: command.every,
        connections: command.connections,
        folder: absolute(&command.folder)?,
        patience: command.timeout,
    })?;
    Ok(format!("{} answers, and is watched", command.guest))
}

fn viewer(of: &Of) -> Result<Viewer, String> {
    let lab = crate::choose(of.lab.as_deref())?;
    let viewer = Viewer::of_lab(&lab)?;
    viewer.ok_or_else(|| format!("the boards of lab {lab} are not in a cluster"))
}

fn until(command: &Until) -> Result<View, String> {
    let mut boots = match (command.boots, &command.folder) {
        (Some(wanted), Some(folder)) => Some((wanted, Boots::open(&folder.join(watch::TRACE))?)),
        _ => None,
    };
    let now = viewer(&command.of)?.wait_for(&command.guest, command.timeout, |view| {
        let booted = match &mut boots {
            Some((wanted, boots)) => boots.count()? >= *wanted,
            None => true,
        };
        Ok((booted && command.holds(&view)).then_some(view))
    });
    now.map_err(|trouble| match &boots {
        Some((wanted, boots)) => format!(
            "{trouble}; its service has answered after {} of {wanted} boots",
            boots.seen()
        ),
        None => trouble,
    })
}

/// The name of a board that has a part.
fn name(of: &Of, guest: &str, part: fn(View) -> Option<String>) -> Result<Answer, String> {
    let name = viewer(of)?.wait_for(guest, NAME, |view| Ok(part(view)));
    name.map(Answer::from)
}

/// Prints each change.
fn follow(guest: &Guest, json: bool) -> Result<&'static str, String> {
    let mut viewer = viewer(&guest.of)?;
    let mut before = None;
    loop {
        let Ok(view) = viewer.observe(&guest.guest) else {
            return Ok("the lab has ended");
        };
        if before != view {
            let answer = view
                .as_ref()
                .map_or("no board answers".into(), Answer::from);
            if writeln!(stdout(), "{}", answer.line(json)).is_err() {
                return Ok("the output was closed");
            }
            before = view;
        }
        std::thread::sleep(LOOK);
    }
}

fn measure(command: &Failover) -> Result<failover::Figures, String> {
    let (Guest { guest, of }, folder) = (&command.guest, &command.folder);
    let lab = crate::choose(of.lab.as_deref())?;
    let boards = crate::boards(&lab)?;
    let mut viewer = viewer(of)?;
    let mut booted = Boots::open(&folder.join(watch::TRACE))?;
    let so = (boards.len(), command.kills, command.seed);
    failover::kill_often(&lab, &mut viewer, guest, &mut booted, so)?;
    let records = trace::read(&watch::end(folder)?)?;
    let mut figures = failover::figures(&records, guest);
    figures.add(left(folder, COST)?, left(folder, LATE)?);
    let verdict = judge::judge(&records, &Limits::default());
    figures.over.extend(verdict.violations);
    Ok(figures)
}

fn cost(command: &CostOf) -> Result<cost::Cost, String> {
    let lab = crate::choose(command.of.lab.as_deref())?;
    let cost = cost::count(&lab, command.span)?;
    leave(&command.folder, COST, &cost)?;
    Ok(cost)
}

fn late(command: &LateOf) -> Result<cost::Late, String> {
    let lab = crate::choose(command.of.lab.as_deref())?;
    let late = cost::late(&lab)?;
    if let Some(folder) = &command.folder {
        leave(folder, LATE, &late)?;
    }
    Ok(late)
}

/// Leaves in a drill's folder what `failover` is to print.
fn leave(folder: &Path, name: &str, what: &impl Serialize) -> Result<(), String> {
    let path = folder.join(name);
    let text = serde_json::to_string(what).map_err(|error| error.to_string())?;
    private::write(&path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// What was left there, if anything was.
fn left<T: DeserializeOwned>(folder: &Path, name: &str) -> Result<Option<T>, String> {
    let Ok(text) = fs::read_to_string(folder.join(name)) else {
        return Ok(None);
    };
    let what = serde_json::from_str(&text).map_err(|error| format!("{name}: {error}"))?;
    Ok(Some(what))
}

fn judge(command: &Judge) -> Result<Answer, Failure> {
    let trace = watch::end(&command.folder).map_err(Failure::Trouble)?;
    let records = trace::read(&trace).map_err(Failure::Trouble)?;
    // 584,000 years fit.
    let micros = |time: Duration| time.as_micros() as u64;
    let limits = Limits {
        stall: command.stall.map(micros),
        from_power: command.from_power,
        boots: command.boots,
        steady: command.steady,
        connections: command.connections.clone(),
    };
    let verdict = judge::judge(&records, &limits);
    let path = command.folder.join(VERDICT);
    let text = serde_json::to_string_pretty(&verdict)
        .map_err(|error| Failure::file("write", &path, error))?;
    private::write(&path, text).map_err(|error| Failure::file("write", &path, error))?;
    judged(verdict.violations.is_empty(), verdict)
}
