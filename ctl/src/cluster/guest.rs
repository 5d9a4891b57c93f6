//! `hearth guest`: guests, one at a time.

use std::fmt;
use std::time::Duration;

use clap::{Args, Subcommand};
use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::state::types::{Operation, Phase, Wanted};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::print_notes;
use serde::Serialize;

use super::orders::{Done, Waited, submit, wait_until};
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::view::{ClusterStatus, GuestStatus};
use super::volumes::{board_names, boards_of, names_of};
use super::words::listed;
use super::{addresses, console, create, restore, save, screen, sleep, status, why};
use crate::row;

/// List, start, stop, wake, make, save and restore guests, and type at their consoles.
#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Command,
}

/// What to do with guests.
#[derive(Subcommand)]
enum Command {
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
    reach: Target,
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
    reach: Target,
}

/// Which guest.
#[derive(Args)]
struct Delete {
    /// The guest.
    guest: String,
    #[command(flatten)]
    reach: Target,
}

/// All guests.
#[derive(Debug, Serialize)]
struct GuestList {
    guests: Vec<GuestStatus>,
}

impl fmt::Display for GuestList {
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

/// Lists guests, or does to one what its command says.
///
/// # Errors
/// There is no such guest, it is refused, or nobody answers.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    match &arguments.verb {
        Command::List(list) => {
            let status: ClusterStatus = status::query(&mut list.reach.connect()?)?;
            let guests = status.guests;
            Ok(GuestList { guests }.into())
        }
        Command::Start(one) => one.reach.order(|to| want(to, one, Wanted::Running)),
        Command::Stop(one) => one.reach.order(|to| want(to, one, Wanted::Stopped)),
        Command::Restart(one) => one.reach.order(|to| restart(to, one)),
        Command::Wake(arguments) => sleep::wake(arguments),
        Command::Delete(one) => one.reach.order(|to| remove(to, &one.guest)),
        Command::Console(arguments) => console::run(arguments, json),
        Command::Create(arguments) => create::run(arguments),
        Command::Save(arguments) => save::run(arguments),
        Command::Restore(arguments) => restore::run(arguments),
    }
}

/// The guest called `name`, unless its group is about to delete it.
fn find(view: &ClusterView, name: &str) -> Result<GuestId, Failure> {
    let guest = view.guest_named(name)?;
    if view.is_retiring(guest) {
        return Err(Failure::Trouble(format!(
            "{name} is being deleted by its group, and only finishes its connections"
        )));
    }
    Ok(guest)
}

/// Warnings for the services that have no other healthy back end than this guest.
fn outages(view: &ClusterView, guest: GuestId) -> impl Iterator<Item = String> {
    let name = view.guest_name(guest);
    let alone = view
        .state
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
fn shrink_hint(view: &ClusterView, guest: GuestId) -> Option<String> {
    let group = view.group_name(view.state.group_of(guest)?);
    Some(format!(
        "`hearth group {group} --size N` makes the group smaller"
    ))
}

fn want(client: &mut Session, one: &One, wanted: Wanted) -> Result<Answer, Failure> {
    let view = client.view()?;
    let guest = match wanted {
        Wanted::Running => find(&view, &one.guest)?,
        Wanted::Stopped => view.guest_named(&one.guest)?,
    };
    submit(client, Operation::Want { guest, wanted })?;
    if wanted == Wanted::Stopped {
        print_notes(outages(&view, guest));
        print_notes(
            shrink_hint(&view, guest)
                .map(|it| format!("a group does not replace a stopped member; {it}")),
        );
    }
    let (is_to, phase) = match wanted {
        Wanted::Running => ("is to run", Phase::Running),
        Wanted::Stopped => ("is to stop", Phase::Unowned),
    };
    follow(client, one, guest, is_to, phase, None)
}

fn restart(client: &mut Session, one: &One) -> Result<Answer, Failure> {
    let view = client.view()?;
    let guest = find(&view, &one.guest)?;
    let epoch = view.state.epoch(guest).0;
    submit(client, Operation::Restart { guest })?;
    print_notes(outages(&view, guest));
    let (is_to, phase) = ("is to start afresh", Phase::Running);
    follow(client, one, guest, is_to, phase, Some(epoch))
}

/// Says what was ordered, and waits for it if that is wanted; a restart is done in a newer epoch than `after`.
fn follow(
    client: &mut Session,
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
    let waited = wait_until(client, &interrupt, timeout, &mut |view| {
        let Some(now) = view.state.guest(guest) else {
            // A member that was on its way out is deleted as soon as it has stopped.
            return Vec::from_iter((phase != Phase::Unowned).then(|| format!("{name} is gone")));
        };
        let newer = after.is_none_or(|epoch| view.state.epoch(guest).0 > epoch);
        if now.phase == phase && newer {
            return Vec::new();
        }
        let explained = why::explain(view, guest);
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
        Waited::Cancelled(left) | Waited::TimedOut(left) => {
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

fn remove(client: &mut Session, name: &str) -> Result<Answer, Failure> {
    let view = client.view()?;
    let guest = view.guest_named(name)?;
    let hint = shrink_hint(&view, guest);
    if let Some(hint) = hint.as_ref().filter(|_| view.is_owned(guest)) {
        return Err(Failure::Trouble(format!(
            "{name} is a running member of a group: {hint}. `hearth guest restart {name}` starts it afresh"
        )));
    }
    submit(client, Operation::DeleteGuest { guest })?;
    if let Some(hint) = hint {
        return Ok(Done::new(format!(
            "deleted guest {name}; its group makes a new member ({hint})"
        ))
        .into());
    }
    let served = view
        .state
        .services()
        .filter(|it| view.state.backends(it.0).has(guest));
    let served: String = served
        .map(|it| format!("; removed it from service {}", it.1.spec.name))
        .collect();
    let volumes = names_of(&view.state, guest);
    let volumes: Vec<_> = volumes.iter().map(ToString::to_string).collect();
    let boards = board_names(&view, boards_of(&view.state, guest));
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
