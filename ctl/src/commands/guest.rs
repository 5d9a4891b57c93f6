//! `hearth guest`.

use clap::{Args, Subcommand};
use hearth_client::guests::lifecycle::{self, PowerAction, PowerRequest};
use hearth_client::{Plan as _, Result, Wait, status};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, WaitOptions, console, execute};
use super::{clone, create, restore, save, snapshot};

/// The limit of `--wait` without `--timeout`.
const DEFAULT_TIMEOUT: Wait = Wait::Seconds(60);

/// List, start, stop, wake, create, clone, snapshot, save and restore guests, and attach to their consoles.
#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// What to do with guests.
#[derive(Subcommand)]
enum Command {
    /// Show all guests.
    #[command(after_long_help = EXIT_CODES)]
    List(List),
    /// Start a guest.
    #[command(after_long_help = EXIT_CODES)]
    Start(Power),
    /// Stop a guest at once, as if its plug were pulled.
    #[command(after_long_help = EXIT_CODES)]
    Stop(Power),
    /// Stop a guest at once, and boot it again.
    #[command(after_long_help = EXIT_CODES)]
    Restart(Power),
    /// Wake a guest that has suspended itself (`systemctl suspend`).
    #[command(after_long_help = EXIT_CODES)]
    Wake(OneGuest),
    /// Delete a stopped guest. Its volumes stay on the boards' disks until `hearth volume remove`.
    #[command(after_long_help = EXIT_CODES)]
    Delete(OneGuest),
    Console(console::Arguments),
    Create(Box<create::Arguments>),
    Clone(clone::Arguments),
    Snapshot(snapshot::Snapshot),
    Rollback(snapshot::Rollback),
    Save(save::Arguments),
    Restore(restore::Arguments),
}

/// Which cluster.
#[derive(Args)]
struct List {
    #[command(flatten)]
    target: Target,
}

#[derive(Args)]
#[command(mut_arg("wait", |it| it.help("Wait until the guest runs or has stopped, by default for at most 60 seconds")))]
struct Power {
    /// The guest.
    guest: String,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

#[derive(Args)]
struct OneGuest {
    /// The guest.
    guest: String,
    #[command(flatten)]
    target: Target,
}

/// Runs a subcommand.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    match &arguments.command {
        Command::List(list) => Ok(Output::of(&status::guests(&mut list.target.connect()?)?)),
        Command::Start(options) => power(options, PowerAction::Start),
        Command::Stop(options) => power(options, PowerAction::Stop),
        Command::Restart(options) => power(options, PowerAction::Restart),
        Command::Wake(OneGuest { guest, target }) => {
            target.change(|client| Ok(Output::done(&lifecycle::wake(client, guest)?)))
        }
        Command::Delete(OneGuest { guest, target }) => target.change(|client| {
            let plan = lifecycle::plan_delete(client, guest)?;
            Ok(Output::done(&plan.execute(client)?))
        }),
        Command::Console(arguments) => console::run(arguments, json),
        Command::Create(arguments) => create::run(arguments),
        Command::Clone(arguments) => clone::run(arguments),
        Command::Snapshot(arguments) => arguments.run(),
        Command::Rollback(arguments) => arguments.run(),
        Command::Save(arguments) => save::run(arguments),
        Command::Restore(arguments) => restore::run(arguments),
    }
}

fn power(options: &Power, action: PowerAction) -> Result<Output> {
    let wait = match options.wait.resolve(Wait::No) {
        Wait::Unlimited => DEFAULT_TIMEOUT,
        other => other,
    };
    let request = PowerRequest {
        guest: options.guest.clone(),
        action,
        wait,
    };
    options.target.change(|client| {
        let plan = lifecycle::plan_power(client, &request)?;
        Ok(Output::done(&execute(client, plan, wait)?))
    })
}
