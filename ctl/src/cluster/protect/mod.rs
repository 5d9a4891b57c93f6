//! `hearth protect`: a guest goes on at its standby when its board is lost.
//!
//! [`standing`] is how a protected guest is, [`checkpoints`] what its board measures, and [`lack`] why it has no
//! standby.

pub mod checkpoints;
pub mod lack;
pub mod standing;

use std::fmt;
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::{Operation, Protection, Wanted};
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Line;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::{FullClusterState, protect};
use lab_clock::Instant;
use serde::Serialize;

use super::orders::{Done, POLL_INTERVAL, submit};
use super::reach::Target;
use super::session::{ClusterView, Session};
use standing::ProtectionStatus;

const ABOUT: &str = "\
Another board, the guest's backup, keeps a copy of it. If the guest's board is lost, the guest goes on there instead of booting anew. Without an option this tells how the guest stands.

--on and --snapshot wait until the backup is ready. If there can be none as things are, they say why, and the exit code is 1. The order stands then, and after Ctrl-C, too: the guest gets a backup as soon as it can.

Write `protect = \"memory\"` or `\"snapshot\"` under its [[guest]] in cluster.toml, too: `hearth apply` sets what the description says.";

/// Have a guest go on, with its memory, when its board is lost.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// Protect its memory: it loses nothing, and its connections go on. Its answers wait for the standby.
    #[arg(long, group = "kind")]
    on: bool,
    /// Copy it every few seconds: it loses those, and nothing waits. For guests without volumes.
    #[arg(long, group = "kind")]
    snapshot: bool,
    /// Do not protect it: it boots anew when its board is lost.
    #[arg(long, group = "kind")]
    off: bool,
    /// Do not wait until the standby is ready.
    #[arg(long, requires = "kind")]
    no_wait: bool,
    /// Wait no longer than so many seconds; then the exit code is 1.
    #[arg(
        long,
        value_name = "SECONDS",
        requires = "kind",
        conflicts_with = "no_wait"
    )]
    timeout: Option<u64>,
    #[command(flatten)]
    reach: Target,
}

/// How a guest stands.
#[derive(Debug, Serialize)]
struct ProtectionReport {
    #[serde(flatten)]
    done: Done,
    guest: String,
    protection: ProtectionStatus,
    /// What it costs, what is in the way, and what would help.
    notes: Vec<String>,
}

impl fmt::Display for ProtectionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.done.fmt(f)?;
        self.notes.iter().try_for_each(|it| writeln!(f, "  {it}"))
    }
}

/// Changes a guest's protection, or tells of it.
///
/// # Errors
/// It is refused, nobody answers, or the standby that was waited for is not ready.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let wanted = match arguments {
        Arguments { on: true, .. } => Protection::Memory,
        Arguments { snapshot: true, .. } => Protection::Snapshot,
        Arguments { off: true, .. } => Protection::None,
        _ => {
            let mut client = arguments.reach.connect()?;
            let view = client.view()?;
            let guest = view.guest_named(&arguments.guest)?;
            return Ok(report(&mut client, &view, guest)?.into());
        }
    };
    arguments
        .reach
        .order(|client| change(client, arguments, wanted))
}

/// Why a guest's volumes do not allow that protection, and what to do.
pub fn volume_conflict(
    state: &FullClusterState,
    guest: GuestId,
    wanted: Protection,
) -> Option<(&'static str, &'static str)> {
    let has_local = pinned_by_volume(state, guest).is_some();
    protect::against(wanted, has_local, state.replicas(guest).is_some())
}

fn change(
    client: &mut Session,
    arguments: &Arguments,
    wanted: Protection,
) -> Result<Answer, Failure> {
    let (view, name) = (client.view()?, &arguments.guest);
    let guest = view.guest_named(name)?;
    if let Some((why, help)) = volume_conflict(&view.state, guest, wanted) {
        return Err(Failure::Trouble(format!(
            "{name} cannot be protected: {why}; {help}"
        )));
    }
    let next = view.state.successor(guest);
    if let Some((why, help)) = next.and_then(|it| volume_conflict(&view.state, it, wanted)) {
        return Err(Failure::Trouble(format!(
            "{name} cannot be protected as it is described for its next start: {why}; {help}"
        )));
    }
    // An order that changes nothing would still shut boards of the last release out.
    if [wanted, view.state.protection_state(guest).wanted] != [Protection::None; 2] {
        submit(client, Operation::Protect { guest, wanted })?;
    }
    let (interrupt, line, started) = (Interrupt::catch()?, Line::default(), Instant::now());
    let timeout = arguments.timeout.map_or(Duration::MAX, Duration::from_secs);
    loop {
        let view = client.view()?;
        let known = view.state.guest(guest).ok_or_else(|| view.no_guest(name))?;
        let protection = view.state.protection_state(guest);
        let mut reported = report(client, &view, guest)?;
        let needs_none = wanted == Protection::None || known.wanted == Wanted::Stopped;
        if arguments.no_wait || needs_none {
            return Ok(reported.into());
        }
        let is_ready = reported.protection.ready && protection.wanted == wanted;
        reported.done.complete = Some(is_ready);
        if is_ready {
            return Ok(reported.into());
        }
        line.show(|| format!("{name}: {}", reported.protection.progress()));
        // Only the leader is sure to know of this order, and so of a later one.
        let is_overruled = protection.wanted != wanted && view.leader == Some(view.source);
        let is_stuck = is_overruled || lack::is_permanent(&view, guest);
        if is_stuck || started.elapsed() > timeout || interrupt.wait(POLL_INTERVAL) {
            reported.notes.extend(
                (!is_overruled).then(|| {
                    format!("the order stands: `hearth protect {name} --off` takes it back")
                }),
            );
            return Err(Failure::Found(reported.into()));
        }
    }
}

fn report(
    client: &mut Session,
    view: &ClusterView,
    id: GuestId,
) -> Result<ProtectionReport, Failure> {
    let (guest, protection) = (
        view.guest_name(id),
        ProtectionStatus::ask(client, view, id)?,
    );
    let kind = protection.kind;
    let done = match (protection.outlook(), &protection.lacks) {
        (Some(outlook), _) => {
            format!("{guest} is protected ({kind}): if its board is lost, {outlook}")
        }
        (_, Some(why)) => format!("{guest} is to be protected ({kind}), and is not yet: {why}"),
        _ => format!(
            "{guest} is not protected: if its board is lost, so is its memory (`hearth protect {guest} --on`)"
        ),
    };
    Ok(ProtectionReport {
        done: Done::new(done),
        notes: protection.notes(view, id),
        guest,
        protection,
    })
}
