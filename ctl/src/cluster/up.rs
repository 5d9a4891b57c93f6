//! `hearth up` and `down`: a whole cluster on this machine, boards under QEMU and witnesses beside them.

use std::fmt;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::VolumeKind;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_lab as lab;
use hearth_pack as pack;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::orders::{Done, Waited, wait_until};
use super::protect::lack;
use super::quick::{self, Choice};
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::view::{ClusterStatus, GuestStatus};
use super::volumes::from_images;
use super::volumes::provision::{Configured, Growth, Scope, survey};

const ABOUT: &str = "\
Starts a lab (see `hearth lab --help`) with the boards of the cluster, a witness process for each [[witness]], and waits until there is a leader, all boards are let in and
every guest that is wanted runs, every group has its least size, and every service has a healthy back end.
Ctrl-C ends the waiting only; `hearth down` ends the lab and its witnesses.

Without a description (no argument, no HEARTH_CLUSTER, no cluster.toml here) an empty folder gets one, of three boards and a web server, and that is started.";

/// The port of web pages.
const HTTP: u16 = 80;

/// Start a cluster on this machine, under QEMU, and wait until it is well.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Up {
    /// What the lab is called.
    #[arg(env = "HEARTH_LAB", long, value_name = "LAB")]
    name: Option<String>,
    /// Wait no longer than so many seconds; then the exit code is 1, and the lab stays up.
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    patience: u64,
    #[command(flatten)]
    lab: lab::UpArguments,
}

/// End the lab that `up` started, and its witnesses.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Down {
    #[command(flatten)]
    reach: Target,
}

/// Starts a cluster and waits for it.
///
/// # Errors
/// What is wrong with its description, or why the lab does not run.
pub fn up(arguments: &Up) -> Result<Answer, Failure> {
    let description = configuration(arguments)?;
    let cluster = lab::cluster_of(&description)?.ok_or_else(|| {
        Failure::Trouble(format!(
            "{} describes no cluster; `hearth lab up` starts other labs",
            description.display()
        ))
    })?;
    let target = |lab| Target {
        cluster: cluster.clone(),
        key: None,
        lab,
        at: Vec::new(),
    };
    let started = lab::up(arguments.name.as_deref(), &arguments.lab, &description)?;
    let mut state: Value = serde_json::from_str(&started.json()).unwrap_or_default();
    let forwards = serde_json::from_value(state["forwards"].take()).unwrap_or_default();
    let Some(name) = state["lab"].as_str().map(str::to_string) else {
        // It stayed in the terminal, and has ended.
        return Ok(Done::new("the lab is down").into());
    };
    let interrupt = Interrupt::catch()?;
    let target = target(Some(name.clone()));
    let known = target.config()?;
    let addressed = known.addresses.iter().any(Option::is_some);
    if !addressed {
        return Ok(Done::new(format!(
            "lab {name} is up; its board has no address, so there is nobody to ask how it is"
        ))
        .into());
    }
    let mut client = target.connect()?;
    let timeout = Some(Duration::from_secs(arguments.patience));
    let cluster = client.outline.cluster.to_string();
    let mut want_volumes = false;
    let mut waited = wait_until(&mut client, &interrupt, timeout, &mut |look| {
        want_volumes = can_provide_volumes(look);
        if want_volumes {
            return Vec::new();
        }
        pending_startup(&cluster, look)
    })?;
    if waited == Waited::Complete && want_volumes {
        provide_volumes(&mut client, &target.cluster)?;
        waited = wait_until(&mut client, &interrupt, timeout, &mut |look| {
            pending_startup(&cluster, look)
        })?;
    }
    let begun = |done, guests| Started {
        done,
        forwards,
        guests,
        lab: name.clone(),
        alone: lab::labs().is_ok_and(|labs| labs.len() == 1),
    };
    match waited {
        Waited::Complete => {
            let done = Done {
                complete: Some(true),
                ..Done::new(format!(
                    "cluster {cluster} is up in lab {name}: `hearth status` shows it, `hearth down` ends it"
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
            Ok(begun(done, guests.collect()).into())
        }
        Waited::Cancelled(left) | Waited::TimedOut(left) => {
            let done = Done {
                complete: Some(false),
                waits_for: left,
                ..Done::new(format!("lab {name} is up, and the cluster is not yet:"))
            };
            Err(Failure::Found(begun(done, Vec::new()).into()))
        }
    }
}

/// The description to start, which is made if there is none and the folder is empty. Nothing is written before it is
/// clear that it can be started.
fn configuration(arguments: &Up) -> Result<PathBuf, Failure> {
    let variable = std::env::var_os("HEARTH_CLUSTER").map(PathBuf::from);
    let here = Path::new("");
    let choice = quick::choose(arguments.lab.description.as_deref(), variable, here)?;
    let old = lab::check_emulator(&arguments.lab).map_err(Failure::Trouble)?;
    match (choice, old) {
        (Choice::First, Some(old)) => Err(Failure::Trouble(old)),
        (Choice::First, None) => {
            let name = arguments.name.as_deref().unwrap_or(quick::NAME);
            lab::check_free(name).map_err(Failure::Trouble)?;
            let made = quick::write(here, quick::FIRST)?;
            eprintln!(
                "made {}: three boards, and a web server on one of them; they start",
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

/// A port of this machine that leads to a guest's.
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

/// What has been started, and what one can do with it.
#[derive(Debug, Serialize)]
struct Started {
    #[serde(flatten)]
    done: Done,
    lab: String,
    forwards: Vec<Forwarded>,
    guests: Vec<RunningGuest>,
    /// Whether other labs are up, which then have to be told apart.
    #[serde(skip)]
    alone: bool,
}

impl fmt::Display for Started {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.done.fmt(f)?;
        if self.forwards.is_empty() {
            return Ok(());
        }
        writeln!(f)?;
        for Forwarded { listen, to } in &self.forwards {
            match to.port() {
                HTTP => writeln!(f, "  http://{listen}/")?,
                _ => writeln!(f, "  {listen} leads to {to}")?,
            }
        }
        let Some(RunningGuest {
            name: guest,
            board,
            protected,
        }) = self.guests.first()
        else {
            return Ok(());
        };
        let lab = match self.alone {
            true => String::new(),
            false => format!(" --name {}", self.lab),
        };
        let then = if *protected { "goes on" } else { "starts anew" };
        writeln!(
            f,
            "\n{guest} runs on board {board}. Pull its plug, and {guest} {then} on another one:\n"
        )?;
        writeln!(f, "  hearth lab kill{lab} {board}")?;
        writeln!(f, "  hearth lab restart{lab} {board}")
    }
}

/// Whether all boards are there, and any guest has a volume.
fn can_provide_volumes(view: &ClusterView) -> bool {
    let boards = view.state.boards();
    let mut hosts = boards.filter(|it| !it.1.witness);
    let are_in = view.leader.is_some() && hosts.all(|it| it.1.tenure.0 != 0);
    let mut volumes = view.state.volumes.iter().flatten();
    are_in && volumes.any(|it| it.kind != VolumeKind::Ephemeral)
}

/// Creates the volumes that the cluster's guests have never had. The cluster state says which and where; the
/// configuration only supplies their images, since changing the cluster is left to `hearth apply`.
fn provide_volumes(client: &mut Session, configuration: &Path) -> Result<(), Failure> {
    let (plan, view) = (pack::whole(configuration)?.0, client.view()?);
    let mut configured = Vec::new();
    for planned in &plan.guests {
        if let Ok(id) = view.guest_named(planned.guest.name.as_str()) {
            let (guest, sources) = (&planned.guest, &planned.new_volumes);
            configured.extend(Configured::of((&view.state, id), Some(id), guest, sources));
        }
    }
    let volumes = survey(client, &view, &configured, Scope::Listed)?;
    pack::print_notes(volumes.notes);
    pack::print_notes(volumes.small.iter().map(Growth::advice));
    from_images::make(client, volumes.new)
}

/// What a cluster that is coming up still lacks.
pub fn pending_startup(cluster: &str, look: &ClusterView) -> Vec<String> {
    let status = ClusterStatus::of(cluster, look);
    let quorum = &status.quorum;
    if !status.founded {
        return vec![format!(
            "waits for all voters: {} of {} are there",
            quorum.present, quorum.voters
        )];
    }
    if status.leader.is_none() {
        return vec!["waits for a leader".into()];
    }
    let boards = status.boards.iter().filter(|board| board.state == "out");
    let boards = boards.map(|board| format!("{} is not let in yet", board.name));
    let is_backed_soon = |guest: &GuestStatus| {
        guest.board.is_some()
            && guest.protection.lacks.is_some()
            && !lack::is_permanent(look, GuestId(guest.number))
    };
    let guests = status
        .guests
        .iter()
        .filter(|guest| !guest.settled() || is_backed_soon(guest));
    let guests = guests.map(|guest| {
        let trouble = guest.trouble.as_deref().unwrap_or(guest.phase);
        format!("guest {}: {trouble}", guest.name)
    });
    boards
        .chain(guests)
        .chain(status.unready_services())
        .collect()
}

/// Ends a lab.
///
/// # Errors
/// There is none.
pub fn down(arguments: &Down) -> Result<Answer, Failure> {
    let named = arguments.reach.lab.clone();
    let named = match named {
        Some(name) => Some(name),
        None => {
            let known = arguments.reach.config()?;
            let found = arguments.reach.lab_of(&known.outline);
            found.map_err(Failure::Trouble)?
        }
    };
    let name = named.ok_or_else(|| {
        Failure::Trouble("no lab with these boards is up; `hearth lab list` shows all".into())
    })?;
    lab::down(&name).map_err(Failure::Trouble)?;
    Ok(Done::new(format!("lab {name} is down")).into())
}
