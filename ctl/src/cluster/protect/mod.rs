//! `hearth protect`: a guest goes on at its standby when its board is lost.
//!
//! [`standing`] is how a protected guest is, [`checkpoints`] what its board measures, and [`lack`] why it has no standby.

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

use super::orders::{AGAIN, Done, order};
use super::reach::Reach;
use super::session::{Look, Session};
use standing::Standing;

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
    reach: Reach,
}

/// How a guest stands.
#[derive(Debug, Serialize)]
struct Told {
    #[serde(flatten)]
    done: Done,
    guest: String,
    protection: Standing,
    /// What it costs, what is in the way, and what would help.
    notes: Vec<String>,
}

impl fmt::Display for Told {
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
            let mut session = arguments.reach.open()?;
            let look = session.look()?;
            let guest = look.guest_called(&arguments.guest)?;
            return Ok(tell(&mut session, &look, guest)?.into());
        }
    };
    arguments
        .reach
        .order(|session| change(session, arguments, wanted))
}

/// Why a guest's volumes do not allow that protection, and what to do.
pub fn against(
    state: &FullClusterState,
    guest: GuestId,
    wanted: Protection,
) -> Option<(&'static str, &'static str)> {
    let has_local = pinned_by_volume(state, guest).is_some();
    protect::against(wanted, has_local, state.replicas(guest).is_some())
}

fn change(
    session: &mut Session,
    arguments: &Arguments,
    wanted: Protection,
) -> Result<Answer, Failure> {
    let (look, name) = (session.look()?, &arguments.guest);
    let guest = look.guest_called(name)?;
    if let Some((why, help)) = against(&look.ledger, guest, wanted) {
        return Err(Failure::Trouble(format!(
            "{name} cannot be protected: {why}; {help}"
        )));
    }
    let next = look.ledger.successor(guest);
    if let Some((why, help)) = next.and_then(|it| against(&look.ledger, it, wanted)) {
        return Err(Failure::Trouble(format!(
            "{name} cannot be protected as it is described for its next start: {why}; {help}"
        )));
    }
    // An order that changes nothing would still shut boards of the last release out.
    if [wanted, look.ledger.protection_state(guest).wanted] != [Protection::None; 2] {
        order(session, Operation::Protect { guest, wanted })?;
    }
    let (interrupt, line, begun) = (Interrupt::catch()?, Line::default(), Instant::now());
    let timeout = arguments.timeout.map_or(Duration::MAX, Duration::from_secs);
    loop {
        let look = session.look()?;
        let known = look
            .ledger
            .guest(guest)
            .ok_or_else(|| look.no_guest(name))?;
        let protection = look.ledger.protection_state(guest);
        let mut told = tell(session, &look, guest)?;
        let needs_none = wanted == Protection::None || known.wanted == Wanted::Stopped;
        if arguments.no_wait || needs_none {
            return Ok(told.into());
        }
        let is_ready = told.protection.ready && protection.wanted == wanted;
        told.done.complete = Some(is_ready);
        if is_ready {
            return Ok(told.into());
        }
        line.show(|| format!("{name}: {}", told.protection.progress()));
        // Only the leader is sure to know of this order, and so of a later one.
        let is_overruled = protection.wanted != wanted && look.leader == Some(look.source);
        let is_stuck = is_overruled || lack::lasts(&look, guest);
        if is_stuck || begun.elapsed() > timeout || interrupt.wait(AGAIN) {
            told.notes.extend(
                (!is_overruled).then(|| {
                    format!("the order stands: `hearth protect {name} --off` takes it back")
                }),
            );
            return Err(Failure::Found(told.into()));
        }
    }
}

fn tell(session: &mut Session, look: &Look, id: GuestId) -> Result<Told, Failure> {
    let (guest, protection) = (look.guest_name(id), Standing::ask(session, look, id)?);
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
    Ok(Told {
        done: Done::new(done),
        notes: protection.notes(look, id),
        guest,
        protection,
    })
}
