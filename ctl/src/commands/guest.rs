//! `hearth guest`.

use clap::{Args, Subcommand};
use hearth_client::edit::{Edit, show};
use hearth_client::guests::lifecycle::{self, PowerAction, PowerRequest};
use hearth_client::guests::shutdown::{ShutdownRequest, plan_shutdown};
use hearth_client::{Plan as _, Result, Wait, managed, status};
use hearth_common::report::EXIT_CODES;

use super::execute::confirm_and_run;
use super::{Output, Target, WaitOptions, console, execute};
use super::{clone, container, create, edit, restore, save, snapshot, ssh};

/// The limit of `--wait` without `--timeout`.
const DEFAULT_TIMEOUT: Wait = Wait::Seconds(60);
/// How long `shutdown` and `reboot` wait without `--timeout`, beyond any `--force-after`, in seconds.
const SHUTDOWN_WAIT_S: u64 = 120;

const POWER_BUTTON: &str = "\
The guest needs a program that handles the button, such as systemd-logind or acpid. The cluster repeats the press for \
15 minutes, or until --force-after, even if this command has ended. `hearth guest start` withdraws the request.

A container gets its STOPSIGNAL.";

const STOPPING: &str = "\
The guest is asked to shut down by its power button. Its plug is pulled after 2 minutes, or a minute after a \
container's stop_timeout if that is later, even if this command has ended. A guest that is dead, or has enabled \
neither its button nor its agent, stops at once.";

/// Create, change, start, stop, snapshot and log in to guests.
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
    /// Print a guest's table for cluster.toml, and its pending changes.
    #[command(after_long_help = EXIT_CODES)]
    Show(OneGuest),
    /// Start a guest.
    #[command(after_long_help = EXIT_CODES)]
    Start(Power),
    /// Press a guest's power button, and wait until it has shut down. It then stays off.
    #[command(after_long_help = format!("{POWER_BUTTON}\n\n{EXIT_CODES}"))]
    Shutdown(PowerButton),
    /// Press a guest's power button, and start it again when it has shut down.
    #[command(after_long_help = format!("{POWER_BUTTON}\n\n{EXIT_CODES}"))]
    Reboot(PowerButton),
    /// Shut a guest down, and pull its plug if it does not react.
    #[command(after_long_help = format!("{STOPPING}\n\n{EXIT_CODES}"))]
    Stop(Stop),
    /// Stop a guest in the same way, and boot it again.
    #[command(after_long_help = format!("{STOPPING}\n\n{EXIT_CODES}"))]
    Restart(Stop),
    /// Wake a guest that has suspended itself (`systemctl suspend`).
    #[command(after_long_help = EXIT_CODES)]
    Wake(OneGuest),
    /// Delete a stopped guest. Without --volumes, those stay on the boards' disks until `hearth volume remove`.
    #[command(after_long_help = EXIT_CODES)]
    Delete(Delete),
    /// Take a guest from Kubernetes, and leave it as it is. `hearth apply` can then take it over, or use its name.
    #[command(after_long_help = EXIT_CODES)]
    Release(OneGuest),
    Console(console::Arguments),
    Ssh(ssh::Arguments),
    Logs(container::logs::Arguments),
    Exec(container::exec::Arguments),
    Update(container::update::Arguments),
    Create(Box<create::Arguments>),
    Set(Box<edit::Set>),
    #[command(subcommand)]
    Disk(edit::Disk),
    #[command(subcommand)]
    Nic(edit::Nic),
    Eject(edit::Eject),
    Rename(edit::Rename),
    /// Drop the changes that wait for a guest's next start.
    #[command(after_long_help = edit::long_help())]
    Revert(OneGuest),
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
#[command(mut_arg("wait", |it| it.help("Wait until the guest runs, by default for at most 60 seconds")))]
struct Power {
    /// The guest.
    guest: String,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

#[derive(Args)]
#[command(mut_arg("wait", |it| it.help("Wait for the result (the default), for at most the guest's time plus a minute")))]
struct Stop {
    /// The guest.
    guest: String,
    /// Pull its plug at once, even during a stop. It loses what it has not written to its disks.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

#[derive(Args)]
#[command(mut_arg("wait", |it| it.help("Wait for the result (the default), for at most 2 minutes plus --force-after")))]
struct PowerButton {
    /// The guest.
    guest: String,
    /// Pull its plug if it still runs after this long (90, or 2m), or at once if it has no power button.
    #[arg(long, value_name = "SECONDS", value_parser = super::waiting::seconds)]
    force_after: Option<u64>,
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

#[derive(Args)]
struct Delete {
    /// The guest.
    guest: String,
    /// Delete its volumes and their snapshots too, except those that another guest has. Its backups stay.
    #[arg(long)]
    volumes: bool,
    /// Do not ask before that.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs a subcommand.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    match &arguments.command {
        Command::List(list) => list.target.query(status::guests),
        Command::Show(OneGuest { guest, target }) => target.query(|client| show(client, guest)),
        Command::Start(options) => start(options),
        Command::Shutdown(options) => press_button(options, false),
        Command::Reboot(options) => press_button(options, true),
        Command::Stop(options) => stop(options, PowerAction::Stop),
        Command::Restart(options) => stop(options, PowerAction::Restart),
        Command::Wake(OneGuest { guest, target }) => {
            target.change(|client| Ok(Output::done(&lifecycle::wake(client, guest)?)))
        }
        Command::Delete(options) => delete(options),
        Command::Release(OneGuest { guest, target }) => {
            target.change(|client| Ok(Output::done(&managed::release(client, guest)?)))
        }
        Command::Ssh(arguments) => ssh::run(arguments),
        Command::Logs(arguments) => container::logs::run(arguments, json),
        Command::Exec(arguments) => container::exec::run(arguments, json),
        Command::Update(arguments) => container::update::run(arguments),
        Command::Console(arguments) => console::run(arguments, json),
        Command::Create(arguments) => create::run(arguments),
        Command::Set(arguments) => arguments.run(),
        Command::Disk(command) => command.run(),
        Command::Nic(command) => command.run(),
        Command::Eject(arguments) => arguments.run(),
        Command::Rename(arguments) => arguments.run(),
        Command::Revert(OneGuest { guest, target }) => {
            edit::without_restart(target, guest, Edit::Revert)
        }
        Command::Clone(arguments) => clone::run(arguments),
        Command::Snapshot(arguments) => arguments.run(),
        Command::Rollback(arguments) => arguments.run(),
        Command::Save(arguments) => save::run(arguments),
        Command::Restore(arguments) => restore::run(arguments),
    }
}

fn delete(options: &Delete) -> Result<Output> {
    options.target.change(|client| {
        if !options.volumes {
            let plan = lifecycle::plan_delete(client, &options.guest)?;
            return Ok(Output::done(&plan.execute(client)?));
        }
        let plan = lifecycle::plan_delete_with_volumes(client, &options.guest)?;
        confirm_and_run(
            client,
            plan,
            "Delete the guest and its data?",
            options.yes,
            Output::done,
        )
    })
}

fn press_button(options: &PowerButton, reboot: bool) -> Result<Output> {
    let default_s = SHUTDOWN_WAIT_S.saturating_add(options.force_after.unwrap_or(0));
    let request = ShutdownRequest {
        guest: options.guest.clone(),
        reboot,
        force_after_s: options.force_after,
        wait: options.wait.resolve(Wait::Seconds(default_s)),
    };
    options.target.change(|client| {
        let plan = plan_shutdown(client, &request)?;
        Ok(Output::done(&execute(client, plan, request.wait)?))
    })
}

fn start(options: &Power) -> Result<Output> {
    let wait = match options.wait.resolve(Wait::No) {
        Wait::Unlimited => DEFAULT_TIMEOUT,
        other => other,
    };
    let request = PowerRequest {
        guest: options.guest.clone(),
        action: PowerAction::Start,
        force: false,
        wait,
    };
    options.target.change(|client| {
        let plan = lifecycle::plan_power(client, &request)?;
        Ok(Output::done(&execute(client, plan, wait)?))
    })
}

fn stop(options: &Stop, action: PowerAction) -> Result<Output> {
    options.target.change(|client| {
        let wait = match options.wait.resolve(Wait::Unlimited) {
            Wait::Unlimited if options.force => DEFAULT_TIMEOUT,
            Wait::Unlimited => lifecycle::wait_for_stop(client, &options.guest)?,
            other => other,
        };
        let request = PowerRequest {
            guest: options.guest.clone(),
            action,
            force: options.force,
            wait,
        };
        let plan = lifecycle::plan_power(client, &request)?;
        Ok(Output::done(&execute(client, plan, wait)?))
    })
}
