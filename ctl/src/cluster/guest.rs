//! `hearth guest`: guests, one at a time.

use std::fmt;
use std::time::Duration;

use clap::{Args, Subcommand};
use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::state::types::{Operation, Phase, Wanted};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::tell;
use serde::Serialize;

use super::orders::{Done, Waited, order, wait_until};
use super::reach::Reach;
use super::session::{Look, Session};
use super::view::{GuestView, View};
use super::volumes::{board_names, boards_of, names_of};
use super::words::listed;
use super::{addresses, console, create, restore, save, screen, sleep, status, why};
use crate::row;

/// List, start, stop, wake, make, save and restore guests, and type at their consoles.
#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

/// What to do with guests.
#[derive(Subcommand)]
enum Verb {
    /// Show all guests.
    #[command(after_long_help = EXIT_CODES)]
    List(List),
    /// Have a guest run.
    #[command(after_long_help = EXIT_CODES)]
    Start(One),
    /// Have a guest not run: its copy is destroyed, as if its plug were pulled.
    #[command(after_long_help = EXIT_CODES)]
    Stop(One),
    /// Destroy a guest's copy and start it afresh.
    #[command(after_long_help = EXIT_CODES)]
    Restart(One),
    /// Wake a guest that has put itself to sleep (`systemctl suspend` in it).
    #[command(after_long_help = EXIT_CODES)]
    Wake(sleep::Arguments),
    /// Remove a guest that does not run. Its volumes stay on the boards' disks until `hearth volume remove`.
    #[command(after_long_help = EXIT_CODES)]
    Delete(Delete),
    Console(console::Arguments),
    Create(Box<create::Arguments>),
    Save(save::Arguments),
    Restore(restore::Arguments),
}

/// Which cluster.
#[derive(Args)]
struct List {
    #[command(flatten)]
    reach: Reach,
}

/// Which guest, and whether to wait.
#[derive(Args)]
struct One {
    /// The guest.
    guest: String,
    /// Wait until it is so.
    #[arg(long)]
    wait: bool,
    /// Wait no longer than so many seconds; then the exit code is 1.
    #[arg(long, value_name = "SECONDS", requires = "wait", default_value_t = 60)]
    patience: u64,
    #[command(flatten)]
    reach: Reach,
}

/// Which guest.
#[derive(Args)]
struct Delete {
    /// The guest.
    guest: String,
    #[command(flatten)]
    reach: Reach,
}

/// All guests.
#[derive(Debug, Serialize)]
struct Guests {
    guests: Vec<GuestView>,
}

impl fmt::Display for Guests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.guests.is_empty() {
            return writeln!(f, "no guests");
        }
        let mut rows = vec![row![
            "GUEST", "WANTED", "STATE", "BOARD", "EPOCH", "PRIORITY", "VCPUS", "MEMORY", "ADDRESS",
            "MANAGER", "NOTE"
        ]];
        for guest in &self.guests {
            rows.push(row![
                guest.name,
                guest.wanted,
                if guest.suspended {
                    "suspended"
                } else {
                    guest.phase
                },
                guest.board.as_deref().unwrap_or("-"),
                Epoch(guest.epoch),
                guest.priority,
                guest.vcpus,
                format!("{} MiB", guest.memory_mib),
                addresses::cell(&guest.addresses),
                guest.manager,
                guest.note(),
            ]);
        }
        screen::write_guest_table(f, rows)
    }
}

/// Lists guests, or does to one what its verb says.
///
/// # Errors
/// There is no such guest, it is refused, or nobody answers.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    match &arguments.verb {
        Verb::List(list) => {
            let view: View = status::view(&mut list.reach.open()?)?;
            let guests = view.guests;
            Ok(Guests { guests }.into())
        }
        Verb::Start(one) => one.reach.order(|to| want(to, one, Wanted::Running)),
        Verb::Stop(one) => one.reach.order(|to| want(to, one, Wanted::Stopped)),
        Verb::Restart(one) => one.reach.order(|to| restart(to, one)),
        Verb::Wake(arguments) => sleep::wake(arguments),
        Verb::Delete(one) => one.reach.order(|to| remove(to, &one.guest)),
        Verb::Console(arguments) => console::run(arguments, json),
        Verb::Create(arguments) => create::run(arguments),
        Verb::Save(arguments) => save::run(arguments),
        Verb::Restore(arguments) => restore::run(arguments),
    }
}

/// The guest called `name`, unless its group is about to delete it.
fn find(look: &Look, name: &str) -> Result<GuestId, Failure> {
    let guest = look.guest_called(name)?;
    if look.is_retiring(guest) {
        return Err(Failure::Trouble(format!(
            "{name} is being deleted by its group, and only finishes its connections"
        )));
    }
    Ok(guest)
}

/// Warnings for the services that have no other healthy back end than this guest.
fn outages(look: &Look, guest: GuestId) -> impl Iterator<Item = String> {
    let name = look.guest_name(guest);
    let alone = look
        .ledger
        .services()
        .filter(move |it| it.1.healthy.iter().eq([guest]));
    alone.map(move |it| {
        format!(
            "{name} was the last healthy back end of service {}, whose clients are now refused",
            it.1.spec.name
        )
    })
}

/// How to get rid of a guest for good, if it is a member of a group.
fn shrink_hint(look: &Look, guest: GuestId) -> Option<String> {
    let group = look.group_name(look.ledger.group_of(guest)?);
    Some(format!(
        "`hearth group {group} --size N` makes the group smaller"
    ))
}

fn want(session: &mut Session, one: &One, wanted: Wanted) -> Result<Answer, Failure> {
    let look = session.look()?;
    let guest = match wanted {
        Wanted::Running => find(&look, &one.guest)?,
        Wanted::Stopped => look.guest_called(&one.guest)?,
    };
    order(session, Operation::Want { guest, wanted })?;
    if wanted == Wanted::Stopped {
        tell(outages(&look, guest));
        tell(
            shrink_hint(&look, guest)
                .map(|it| format!("a group does not replace a stopped member; {it}")),
        );
    }
    let (is_to, phase) = match wanted {
        Wanted::Running => ("is to run", Phase::Running),
        Wanted::Stopped => ("is to stop", Phase::Unowned),
    };
    follow(session, one, guest, is_to, phase, None)
}

fn restart(session: &mut Session, one: &One) -> Result<Answer, Failure> {
    let look = session.look()?;
    let guest = find(&look, &one.guest)?;
    let epoch = look.ledger.epoch(guest).0;
    order(session, Operation::Restart { guest })?;
    tell(outages(&look, guest));
    let (is_to, phase) = ("is to start afresh", Phase::Running);
    follow(session, one, guest, is_to, phase, Some(epoch))
}

/// Says what was ordered, and waits for it if that is wanted; a restart is done in a newer epoch than `after`.
fn follow(
    session: &mut Session,
    one: &One,
    guest: GuestId,
    is_to: &str,
    phase: Phase,
    after: Option<u64>,
) -> Result<Answer, Failure> {
    let name = &one.guest;
    if !one.wait {
        return Ok(Done::new(format!("{name} {is_to}")).into());
    }
    let interrupt = Interrupt::catch()?;
    let timeout = Some(Duration::from_secs(one.patience));
    let waited = wait_until(session, &interrupt, timeout, &mut |look| {
        let Some(now) = look.ledger.guest(guest) else {
            // A member that was on its way out is deleted as soon as it has stopped.
            return Vec::from_iter((phase != Phase::Unowned).then(|| format!("{name} is gone")));
        };
        let newer = after.is_none_or(|epoch| look.ledger.epoch(guest).0 > epoch);
        if now.phase == phase && newer {
            return Vec::new();
        }
        let explained = why::explain(look, guest);
        explained.map_or_else(Vec::new, |why| vec![why.in_short()])
    })?;
    match waited {
        Waited::Complete => Ok(Done {
            complete: Some(true),
            ..Done::new(match phase {
                Phase::Running => format!("{name} runs"),
                _ => format!("{name} is stopped"),
            })
        }
        .into()),
        Waited::Interrupted(left) | Waited::TooLong(left) => {
            let done = Done {
                complete: Some(false),
                waits_for: left,
                ..Done::new(format!(
                    "{name} {is_to}, and that stands; it is not so yet:"
                ))
            };
            Err(Failure::Found(done.into()))
        }
    }
}

fn remove(session: &mut Session, name: &str) -> Result<Answer, Failure> {
    let look = session.look()?;
    let guest = look.guest_called(name)?;
    let hint = shrink_hint(&look, guest);
    if let Some(hint) = hint.as_ref().filter(|_| look.is_owned(guest)) {
        return Err(Failure::Trouble(format!(
            "{name} is a running member of a group: {hint}. `hearth guest restart {name}` starts it afresh"
        )));
    }
    order(session, Operation::DeleteGuest { guest })?;
    if let Some(hint) = hint {
        return Ok(Done::new(format!(
            "deleted guest {name}; its group makes a new member ({hint})"
        ))
        .into());
    }
    let served = look
        .ledger
        .services()
        .filter(|it| look.ledger.backends(it.0).has(guest));
    let served: String = served
        .map(|it| format!("; removed it from service {}", it.1.spec.name))
        .collect();
    let volumes = names_of(&look.ledger, guest);
    let volumes: Vec<_> = volumes.iter().map(ToString::to_string).collect();
    let boards = board_names(&look, boards_of(&look.ledger, guest));
    let kept = match &volumes[..] {
        [] => String::new(),
        [one] => {
            format!("; kept its volume {one} on {boards} (`hearth volume remove {one}` removes it)")
        }
        all => format!(
            "; kept its volumes {} on {boards} (`hearth volume remove` removes them)",
            listed(all, "and")
        ),
    };
    Ok(Done::new(format!("deleted guest {name}{served}{kept}")).into())
}
