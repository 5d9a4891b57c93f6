//! `hearth up`: a whole cluster on this machine, boards under QEMU and witnesses beside them.

use std::fmt;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};

use hearth_client::status::ClusterStatus;
use hearth_client::{
    Client, Code, Done, Error, Loss, LossKind, Result, Wait, Waited, WithCode as _, startup,
};
use hearth_common::report::EXIT_CODES;
use hearth_lab as lab;
use hearth_pack::Lock;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::execute::run_plan;
use super::quick::{self, Choice};
use super::{Output, Prompt, Target, WaitOptions, applied, cancel_on_interrupt, confirmed};
use crate::render::Render;

const ABOUT: &str = "\
Starts a lab (see `hearth lab --help`) with the boards of the cluster, a witness process for each [[witness]], and \
waits until there is a leader, all boards have joined, every wanted guest runs, every group has its minimum size, \
and every service has a healthy back end.
It waits for 180 s by default, and creates missing volumes meanwhile; after --no-wait, `hearth apply` creates them. \
Ctrl-C ends only the waiting; `hearth down` ends the lab and its witnesses.

Boards with disks resume their cluster, with the guests that commands have made. Changes to the configuration are then \
applied, with the restarts that they need. If they would destroy data, it asks.

Without a configuration (no argument, no HEARTH_CLUSTER, no cluster.toml here) an empty folder gets one, of three \
boards and a web server, and that is started.";

/// How long a standalone board may take to start a guest.
const FIRST_GUEST_TIMEOUT_MS: u64 = 10_000;
const PROMPT: Prompt = Prompt {
    question: "Apply these changes?",
    unattended: "`hearth apply --restart --yes` carries them out",
};
const DEFAULT_WAIT: Wait = Wait::Seconds(180);
const HTTP_PORT: u16 = 80;

/// Start a cluster on this machine, under QEMU, and wait until it is well.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Up {
    /// The lab's name.
    #[arg(env = "HEARTH_LAB", long, value_name = "LAB")]
    name: Option<String>,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    lab: lab::UpArguments,
}

/// Starts a cluster, and waits until it is well.
pub fn up(arguments: &Up) -> Result<Output> {
    let path = configuration(arguments)?;
    let cluster = lab::cluster_of(&path)?.ok_or_else(|| {
        Code::InvalidRequest.error(text!(
            "{} describes no cluster; `hearth lab up` starts other labs",
            path.display()
        ))
    })?;
    let before = Lock::read(&cluster).ok().flatten();
    let started = lab::up(arguments.name.as_deref(), &arguments.lab, &path);
    before.map_or(Ok(()), |it| keep_board_numbers(&cluster, &it))?;
    let started = started?;
    let mut state: Value = serde_json::from_str(&started.json()).unwrap_or_default();
    let forwards = serde_json::from_value(state["forwards"].take()).unwrap_or_default();
    let Some(name) = state["lab"].as_str().map(str::to_string) else {
        // The lab ran in the foreground, and has ended.
        return Ok(Output::message("the lab is down"));
    };
    cancel_on_interrupt()?;
    let target = Target {
        cluster,
        key: None,
        lab: Some(name.clone()),
        at: Vec::new(),
    };
    let addresses = target.config()?.addresses;
    let has_several_boards = addresses.iter().flatten().count() > 1;
    if addresses.iter().all(Option::is_none) {
        return Ok(Output::message(format!(
            "lab {name} is up; its board has no address, so its status is unknown"
        )));
    }
    let wait = arguments.wait.resolve(DEFAULT_WAIT);
    if let Err(standalone) = target.source().require_cluster() {
        if wait.waits() {
            wait_for_first_guest(&name);
        }
        return Ok(Output::message(format!(
            "lab {name} is up, and {standalone}"
        )));
    }
    let output = |done: Done, guests| {
        let has_failed = done.complete == Some(false);
        let started = Started {
            done,
            forwards,
            guests,
            lab: name.clone(),
            alone: lab::labs().is_ok_and(|labs| labs.len() == 1),
            has_several_boards,
        };
        Output::of(&started).failed_if(has_failed)
    };
    let mut client = target.connect()?;
    if !wait.waits() {
        if outdated_record(&client).is_some() {
            client.note("the cluster resumes from its disks, but may differ from its file: run `hearth apply`");
        }
        let done = Done::new(format!(
            "lab {name} is up, and its boards are starting: see `hearth status`"
        ));
        return Ok(output(done, Vec::new()));
    }
    // No board can answer before that, and its silence would be reported as a trouble.
    lab::wait_for_links(&name, || {
        eprintln!("  waiting for the boards' links to come up")
    })
    .code(Code::Failed)?;
    let cluster = client.outline.cluster.to_string();
    let waited = match catch_up(&mut client, wait, arguments.lab.yes)? {
        Waited::Complete => startup::wait_until_up(&mut client, wait.timeout())?,
        unfinished => unfinished,
    };
    match waited {
        Waited::Complete => {
            let done = Done {
                complete: Some(true),
                ..Done::new(format!(
                    "cluster {cluster} is up in lab {name}: `hearth status` shows it, `hearth down` ends it\n\
                     `hearth web` opens it in a browser"
                ))
            };
            let status = ClusterStatus::of(&cluster, &client.view()?);
            let guests = status.guests.into_iter().filter_map(|guest| {
                Some(RunningGuest {
                    name: guest.name,
                    board: guest.board?,
                    protected: guest.protection.ready,
                })
            });
            Ok(output(done, guests.collect()))
        }
        ref waited @ (Waited::Cancelled(ref left) | Waited::TimedOut(ref left)) => {
            let done = Done {
                complete: Some(false),
                code: waited.code(),
                waits_for: left.clone(),
                ..Done::new(format!(
                    "lab {name} is up, but the cluster is not ready yet:"
                ))
            };
            Ok(output(done, Vec::new()))
        }
    }
}

/// Packing frees the numbers of boards that the file has lost, but the cluster has those until the file is applied. If
/// that is refused and they are put back, they must get their own numbers.
fn keep_board_numbers(cluster: &Path, before: &Lock) -> Result<()> {
    let Some(mut lock) = Lock::read(cluster)? else {
        return Ok(());
    };
    let packed = lock.boards.clone();
    for (slot, name) in lock.boards.iter_mut().zip(&before.boards) {
        if slot.is_empty() && !packed.contains(name) {
            slot.clone_from(name);
        }
    }
    if lock.boards != packed {
        lock.write(cluster)?;
    }
    Ok(())
}

/// The console is all that a standalone board shows.
fn wait_for_first_guest(lab: &str) {
    for board in lab::boards(lab).unwrap_or_default() {
        if lab::wait_for(lab, &board, "first guest entered", FIRST_GUEST_TIMEOUT_MS).is_err() {
            eprintln!("note: no guest has started yet: `hearth lab log {board}` says why");
        }
    }
}

/// The lab's record of its last configuration, if the file has changed since.
fn outdated_record(client: &Client) -> Option<lab::AppliedConfiguration> {
    applied::of(client).filter(lab::AppliedConfiguration::is_outdated)
}

/// Applies to a resumed cluster what has changed in its file while the lab was down.
fn catch_up(client: &mut Client, wait: Wait, yes: bool) -> Result<Waited> {
    let Some(record) = outdated_record(client) else {
        return Ok(Waited::Complete);
    };
    let waited = startup::wait_until_resumed(client, wait.timeout())?;
    if waited != Waited::Complete {
        return Ok(waited);
    }
    let unapplied = |error: Error| {
        error.map_message(|why| {
            text!("the lab is up, but the changes to its file are not applied: {why}")
        })
    };
    let plan = startup::plan_catch_up(client, &record.guests()).map_err(unapplied)?;
    // Whoever has removed these from the file has asked for that, and guests have only just booted.
    let is_asked_for = |loss: &Loss| {
        matches!(
            loss.kind,
            LossKind::Memory | LossKind::Guest | LossKind::Group | LossKind::Service
        )
    };
    let is_harmless = plan.destroys.iter().all(is_asked_for);
    if confirmed(&plan.report.changes, PROMPT, yes || is_harmless).map_err(unapplied)? {
        let digest = plan.configuration.clone();
        let report = run_plan(client, plan).map_err(unapplied)?;
        client.notes(
            report
                .lost_volumes
                .iter()
                .map(|it| format!("no board has the volume {it} any more")),
        );
        applied::record(client, &digest);
    }
    Ok(Waited::Complete)
}

/// The configuration to start. In an empty folder one is created, but only once it is clear that it can be started.
fn configuration(arguments: &Up) -> Result<PathBuf> {
    let variable = std::env::var_os("HEARTH_CLUSTER").map(PathBuf::from);
    let here = Path::new("");
    let choice = quick::choose(arguments.lab.description.as_deref(), variable, here)?;
    let old = lab::check_emulator(&arguments.lab).code(Code::Failed)?;
    match (choice, old) {
        (Choice::First, Some(old)) => Err(Code::Unsupported.error(old)),
        (Choice::First, None) => {
            let name = arguments.name.as_deref().unwrap_or(quick::NAME);
            lab::check_free(name).code(Code::AlreadyExists)?;
            let made = quick::write(here, quick::FIRST)?;
            eprintln!(
                "made {}: three boards, and a web server on one of them. Starting them",
                made.join(" and ")
            );
            Ok(here.join(quick::CONFIGURATION))
        }
        (Choice::Existing(path), old) => {
            if let Some(old) = old {
                eprintln!("warning: {old}");
            }
            Ok(path)
        }
    }
}

/// A port of this machine that is forwarded to a guest.
#[derive(Debug, Serialize, Deserialize)]
struct Forwarded {
    listen: SocketAddr,
    to: SocketAddrV4,
}

/// Where a guest runs.
#[derive(Debug, Serialize)]
struct RunningGuest {
    name: String,
    board: String,
    /// Whether its standby is ready.
    protected: bool,
}

/// The answer of `hearth up`.
#[derive(Debug, Serialize)]
struct Started {
    #[serde(flatten)]
    done: Done,
    lab: String,
    forwards: Vec<Forwarded>,
    guests: Vec<RunningGuest>,
    /// True if no other lab is up, so that commands need not name this one.
    #[serde(skip)]
    alone: bool,
    #[serde(skip)]
    has_several_boards: bool,
}

impl Render for Started {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.done.render(f)?;
        if self.forwards.is_empty() {
            return Ok(());
        }
        writeln!(f)?;
        for Forwarded { listen, to } in &self.forwards {
            match to.port() {
                HTTP_PORT => writeln!(f, "  http://{listen}/")?,
                _ => writeln!(f, "  {listen} leads to {to}")?,
            }
        }
        let Some(first) = self.guests.first().filter(|_| self.has_several_boards) else {
            return Ok(());
        };
        let (guest, board) = (&first.name, &first.board);
        let lab = match self.alone {
            true => String::new(),
            false => format!(" --name {}", self.lab),
        };
        let then = if first.protected {
            "keeps running"
        } else {
            "restarts"
        };
        writeln!(
            f,
            "\n{guest} runs on board {board}. Pull its plug, and {guest} {then} on another one:\n"
        )?;
        writeln!(f, "  hearth lab kill{lab} {board}")?;
        writeln!(f, "  hearth lab restart{lab} {board}")
    }
}
