//! `hearth`, the operator's tool. The binary only calls [`main`].
//!
//! Everything that is done to a running cluster is in [`hearth_client`]. Here, `commands` has its options, prompts
//! and Ctrl-C, and `render` turns its answers into text. `help` groups the commands by task.
//!
//! The other commands work on this machine: [`pack`] makes a board's boot package and `show` lists one, `flash`
//! writes an SD card with the board's `image`, `volume` edits a board's disk, `symbolize` resolves a backtrace,
//! and `manual` writes man pages and shell completions. `witness` votes in a cluster, [`lab`] runs boards under
//! QEMU, and [`drill`] judges how they fail.

#[macro_use(text)]
extern crate hearth_client;

#[cfg(test)]
mod advice_tests;
mod always_waits;
mod commands;
#[doc(hidden)]
pub mod embedded;
mod flash;
mod help;
mod image;
mod manual;
mod render;
mod show;
mod symbolize;
mod volume;
mod witness;

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use hearth_client::{Code, Result};
use hearth_common::report;
use hearth_lab::{self as lab, drill};
use hearth_pack as pack;
use tracing::Level;

use commands::output::{Output, adapt, finish, lab_error};

/// Run virtual machines that survive the loss of a board.
#[derive(Parser)]
#[command(name = "hearth", version, max_term_width = 100, after_help = report::EXIT_CODES)]
struct Arguments {
    /// Print the outcome, good or bad, as one JSON object on standard output.
    #[arg(long, global = true)]
    json: bool,
    /// Show epochs and terms, and log requests on standard error; with -vv, every datagram.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    verbose: u8,
    #[command(subcommand)]
    command: Command,
}

/// What to do.
#[derive(Subcommand)]
#[command(defer = true)]
enum Command {
    Apply(commands::apply::Arguments),
    Arm(commands::maintain::Arm),
    Backup(commands::backup::Arguments),
    Balance(commands::balance::Arguments),
    Board(commands::board::Arguments),
    Completions(manual::Completions),
    Compose(commands::container::compose::Arguments),
    Config(commands::config::Arguments),
    Disarm(commands::maintain::Disarm),
    Down(commands::down::Arguments),
    Drain(commands::maintain::Drain),
    Drill(drill::Arguments),
    Events(commands::events::Arguments),
    Flash(flash::Arguments),
    Group(commands::group::Arguments),
    Guest(commands::guest::Arguments),
    Image(commands::image::Arguments),
    Inventory(commands::inventory::Arguments),
    Key(commands::key::Arguments),
    Lab(lab::Arguments),
    Manual(manual::Pages),
    Metrics(commands::metrics::Arguments),
    Migrate(commands::migrate::Arguments),
    New(commands::new::Arguments),
    Notify(commands::notify::Arguments),
    Pack(pack::Arguments),
    Protect(commands::protect::Arguments),
    Reform(commands::maintain::Reform),
    Renumber(commands::renumber::Arguments),
    Report(commands::bug_report::Arguments),
    Scale(commands::scale::Arguments),
    Serve(commands::serve::Serve),
    Server(commands::server::Arguments),
    Service(commands::service::Arguments),
    Show(show::Arguments),
    Shutdown(commands::shutdown::Arguments),
    Status(commands::status::Arguments),
    Symbolize(symbolize::Arguments),
    Token(commands::token::Arguments),
    Top(commands::top::Arguments),
    Undrain(commands::maintain::Undrain),
    Up(Box<commands::up::Up>),
    Upgrade(commands::upgrade::Arguments),
    Volume(commands::volume::Arguments),
    Web(commands::serve::Web),
    Why(commands::why::Arguments),
    Witness(witness::Arguments),
}

/// The command line with the options of all commands, for help and completions.
fn whole_command_line() -> clap::Command {
    let mut built = Arguments::command();
    built.build();
    // clap has copied the commands below `help` before it built them, so start again from the built ones.
    let replace = |it: clap::Command| built.find_subcommand(it.get_name()).cloned().unwrap_or(it);
    help::by_task(Arguments::command().mut_subcommands(replace))
}

/// Building the options of all commands would be most of a start's work, so only those of the named one are built.
fn parse_arguments() -> Arguments {
    let mut tool = Arguments::command();
    let first = std::env::args_os().nth(1).unwrap_or_default();
    if first != "--version" && tool.find_subcommand(first).is_none() {
        tool = whole_command_line();
    }
    let matches = tool.try_get_matches_from_mut(std::env::args_os());
    let mut matches = matches.unwrap_or_else(|error| locate_subcommand(error).exit());
    Arguments::from_arg_matches_mut(&mut matches)
        .unwrap_or_else(|error| error.format(&mut tool).exit())
}

/// Points a subcommand that was given in the wrong place, such as a bare `start`, to where it exists. By itself clap
/// suggests whatever is spelt alike.
fn locate_subcommand(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let tool = whole_command_line();
    let parents = tool
        .get_subcommands()
        .filter(|it| !it.is_hide_set() && it.find_subcommand(word).is_some());
    let mut places = Vec::from_iter(tool.find_subcommand(word).map(|_| format!("hearth {word}")));
    places.extend(parents.map(|it| format!("hearth {} {word}", it.get_name())));
    if !places.is_empty() {
        error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::Strings(places),
        );
    }
    error
}

/// Does what the command line says.
pub fn main() -> ExitCode {
    let arguments = parse_arguments();
    start_tracing(arguments.verbose);
    render::VERBOSE.set(arguments.verbose > 0);
    if let Command::Completions(command) = &arguments.command {
        command.print(whole_command_line());
        return ExitCode::SUCCESS;
    }
    finish(execute(&arguments.command, arguments.json), arguments.json)
}

fn execute(command: &Command, json: bool) -> Result<Output> {
    match command {
        Command::Apply(command) => commands::apply::run(command),
        Command::Arm(command) => commands::maintain::set_armed(&command.arming, true),
        Command::Balance(command) => commands::balance::run(command),
        Command::Board(command) => commands::board::run(command, json),
        Command::Key(command) => commands::key::run(command),
        Command::Completions(_) => unreachable!("it has no answer, so `main` prints it"),
        Command::Disarm(command) => commands::maintain::set_armed(&command.arming, false),
        Command::Down(command) => commands::down::run(command).map_err(lab_error),
        Command::Drain(command) => commands::maintain::drain(command),
        Command::Events(command) => commands::events::run(command, json),
        Command::Flash(command) => flash::run(command).map(Output::displayed),
        Command::Group(command) => commands::group::run(command),
        Command::Guest(command) => commands::guest::run(command, json),
        Command::Image(command) => commands::image::run(command),
        Command::Inventory(command) => commands::inventory::run(command),
        Command::Metrics(command) => commands::metrics::run(command),
        Command::Migrate(command) => commands::migrate::run(command),
        Command::New(command) => commands::new::run(command),
        Command::Protect(command) => commands::protect::run(command),
        Command::Scale(command) => commands::scale::run(command),
        Command::Reform(command) => commands::maintain::reform(command),
        Command::Renumber(command) => commands::renumber::run(command),
        Command::Report(command) => commands::bug_report::run(command),
        Command::Serve(command) => commands::serve::serve(command, json),
        Command::Server(command) => commands::server::run(command),
        Command::Token(command) => commands::token::run(command),
        Command::Web(command) => commands::serve::web(command, json),
        Command::Service(command) => commands::service::run(command),
        Command::Backup(command) => commands::backup::run(command),
        Command::Compose(command) => commands::container::compose::run(command, json),
        Command::Config(command) => commands::config::run(command),
        Command::Notify(command) => commands::notify::run(command),
        Command::Shutdown(command) => commands::shutdown::run(command),
        Command::Status(command) => commands::status::run(command, json),
        Command::Top(command) => commands::top::run(command, json),
        Command::Undrain(command) => commands::maintain::undrain(command),
        Command::Up(command) => commands::up::up(command).map_err(lab_error),
        Command::Upgrade(command) => commands::upgrade::run(command),
        Command::Why(command) => commands::why::run(command),
        Command::Witness(command) => witness::run(command, json).map(Output::from),
        Command::Drill(command) => {
            adapt(drill::run(command, json), Code::Failed).map_err(lab_error)
        }
        Command::Lab(command) => adapt(lab::run(command), Code::Failed).map_err(lab_error),
        Command::Manual(command) => adapt(command.write(Arguments::command()), Code::File),
        Command::Pack(command) => adapt(pack::run(command), Code::File),
        Command::Show(command) => adapt(show::run(command), Code::File),
        Command::Symbolize(command) => adapt(symbolize::run(command), Code::File),
        Command::Volume(command) => commands::volume::run(command),
    }
}

fn start_tracing(verbosity: u8) {
    let level = match verbosity {
        0 => return,
        1 => Level::DEBUG,
        _ => Level::TRACE,
    };
    tracing_subscriber::fmt()
        .with_max_level(level)
        .with_target(false)
        .with_timer(tracing_subscriber::fmt::time::uptime())
        .with_writer(std::io::stderr)
        .init();
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    fn parses(line: &str) -> bool {
        super::Arguments::try_parse_from(line.split(' ')).is_ok()
    }

    #[test]
    fn a_double_hyphen_precedes_a_guests_file_or_a_containers_command() {
        assert!(parses("hearth guest create -- web.toml"));
        assert!(parses("hearth guest create a --container b -- sh -c true"));
        assert!(!parses("hearth guest create web.toml -- sh"));
    }

    #[test]
    fn a_command_in_the_wrong_place_is_pointed_to_the_right_one() {
        for (line, tip) in [
            ("hearth start web", "'hearth guest start'"),
            ("hearth guest migrate web", "'hearth migrate'"),
            ("hearth statos", "'status'"),
        ] {
            let refusal = super::whole_command_line().try_get_matches_from(line.split(' '));
            let text = super::locate_subcommand(refusal.unwrap_err()).to_string();
            assert!(text.contains(tip), "{text}");
        }
    }

    #[test]
    fn a_move_is_ordered_followed_or_called_off() {
        assert!(parses("hearth migrate web"));
        assert!(parses("hearth migrate web --to beta --wait --timeout 9"));
        assert!(parses("hearth migrate web --timeout 9"));
        assert!(parses("hearth migrate web --cancel --json"));
        for wrong in [
            "hearth migrate",
            "hearth migrate web --no-wait --timeout 9",
            "hearth migrate web --cancel --to beta",
            "hearth migrate web --cancel --wait",
        ] {
            assert!(!parses(wrong), "{wrong}");
        }
    }

    #[test]
    fn long_operations_share_the_waiting_options() {
        for command in [
            "apply",
            "up",
            "migrate web",
            "guest create web.toml",
            "volume create data --size 1M",
            "volume grow data --size 2M",
            "volume snapshot data old",
            "volume check data --repair",
            "volume copies data 2",
            "volume move web",
        ] {
            for option in ["--wait", "--no-wait", "--timeout 9"] {
                assert!(
                    parses(&format!("hearth {command} {option}")),
                    "{command} {option}"
                );
            }
        }
        // These do their work in this process.
        for command in [
            "upgrade --trial-timeout 9",
            "guest save web",
            "guest restore web --from file",
            "volume import data file",
            "volume export data file",
            "flash cluster.toml -o file",
        ] {
            assert!(parses(&format!("hearth {command} --wait")), "{command}");
            assert!(!parses(&format!("hearth {command} --no-wait")), "{command}");
        }
    }

    #[test]
    fn a_drain_takes_its_limit_by_either_name() {
        assert!(parses("hearth drain alpha --wait --timeout 9"));
        assert!(parses("hearth drain alpha --wait --timeout 9"));
        assert!(parses("hearth drain alpha --timeout 9"));
        assert!(!parses("hearth drain alpha --cancel --timeout 9"));
    }

    #[test]
    fn commands_that_take_time_share_the_options_for_waiting() {
        for command in [
            "guest start web",
            "guest stop web",
            "guest restart web",
            "guest shutdown web",
            "guest reboot web",
            "drain alpha",
            "protect web --on",
            "scale web --cpu-cap 50",
            "balance --now",
            "group web --size 2",
            "service create www 10.7.0.50:80 --to web",
        ] {
            for options in ["--wait", "--no-wait", "--timeout 5m", "--wait --timeout 9"] {
                let line = format!("hearth {command} {options}");
                assert!(parses(&line), "{line}");
            }
            assert!(!parses(&format!("hearth {command} --no-wait --timeout 9")));
        }
    }

    #[test]
    fn malformed_services_and_groups_are_usage_errors() {
        assert!(parses(
            "hearth service create www 10.7.0.50 --port 80,53/udp --to a,b"
        ));
        assert!(parses(
            "hearth group web --size 2..5 --busy 70 --restart --no-wait"
        ));
        for wrong in [
            "hearth service create www 10.7.0.50:80",
            "hearth service create W_W 10.7.0.50:80 --to a",
            "hearth service create www 10.7.0.50:80 --to a --vlan 4095",
            "hearth group --size 3",
            "hearth group --wait",
            "hearth group web --busy 0",
            "hearth group web --delete --size 3",
            "hearth group web --restart --no-wait --timeout 9",
        ] {
            assert!(!parses(wrong), "{wrong}");
        }
    }

    #[test]
    fn the_newest_releases_commands_and_options_stay() {
        // The changelog has the replacement for each of these.
        let removed = [("migrate", "--follow")];
        let mut tool = super::Arguments::command();
        tool.build();
        for line in include_str!("../../tests/releases/384702d/options.txt").lines() {
            let (words, options) = line.split_once(": ").expect("a command and its options");
            let found = words
                .split(' ')
                .try_fold(&tool, |it, word| it.find_subcommand(word));
            let command = found.unwrap_or_else(|| panic!("`hearth {words}` is gone"));
            for option in options
                .split(' ')
                .filter(|it| !removed.contains(&(words, it)))
            {
                let mut names = command.get_arguments().flat_map(|it| {
                    let aliases = it.get_all_aliases().unwrap_or_default();
                    aliases.into_iter().chain(it.get_long())
                });
                let is_known = names.any(|name| option.strip_prefix("--") == Some(name));
                assert!(is_known, "`hearth {words} {option}` is gone");
            }
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        super::Arguments::command().debug_assert();
    }
}
