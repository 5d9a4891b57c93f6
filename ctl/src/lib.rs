//! `hearth`, the operator's tool: all of it but the program, which calls [`main`].
//!
//! One command a module, each with its clap arguments and a `run`: [`pack`] makes a board's boot package,
//! [`show`] looks into one, [`flash`] makes the card that a board boots from, [`symbolize`] puts names to a board's
//! backtrace, [`volume`] makes the volumes on a board's disk, and [`lab`] runs boards under QEMU, [`drill`] judges what
//! a client of theirs saw; [`cluster`] has the commands that speak with boards, and [`witness`] votes among them.
//! [`image`] is what boards run, [`manual`] prints what a package of the tool has for shells and `man`. What they share
//! is [`hearth_common`].

mod cluster;
mod flash;
mod image;
mod manual;
mod show;
mod symbolize;
mod volume;
mod witness;

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use hearth_common::report;
use hearth_lab::{self as lab, drill};
use hearth_pack as pack;

/// Run virtual machines that survive the loss of a board.
#[derive(Parser)]
#[command(name = "hearth", version, max_term_width = 100, after_help = report::EXIT_CODES)]
struct Arguments {
    /// Print the outcome, good or bad, as one JSON object on standard output.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    verb: Command,
}

/// What to do.
#[derive(Subcommand)]
enum Command {
    Apply(cluster::apply::Arguments),
    /// Turn failover on, for a board or everywhere.
    Arm(cluster::maintain::Arming),
    Balance(cluster::balance::Arguments),
    Board(cluster::board::Arguments),
    Completions(manual::Completions),
    /// Turn failover off, for a board or everywhere.
    Disarm(cluster::maintain::Arming),
    Down(cluster::up::Down),
    Drain(cluster::maintain::Drain),
    Drill(drill::Arguments),
    Events(cluster::events::Arguments),
    Flash(flash::Arguments),
    Group(cluster::group::Arguments),
    Guest(cluster::guest::Arguments),
    Key(cluster::key::Arguments),
    Lab(lab::Arguments),
    Manual(manual::Pages),
    Metrics(cluster::metrics::Arguments),
    Migrate(cluster::migrate::Arguments),
    New(cluster::new::Arguments),
    Pack(pack::Arguments),
    Protect(cluster::protect::Arguments),
    Reform(cluster::maintain::Reform),
    Scale(cluster::scale::Arguments),
    Service(cluster::service::Arguments),
    Show(show::Arguments),
    Status(cluster::status::Arguments),
    Symbolize(symbolize::Arguments),
    Top(cluster::top::Arguments),
    Undrain(cluster::maintain::Undrain),
    Up(Box<cluster::up::Up>),
    Upgrade(cluster::upgrade::Arguments),
    Volume(volume::Arguments),
    Why(cluster::why::Arguments),
    Witness(witness::Arguments),
}

/// Does what the command line says.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let json = arguments.json;
    let outcome = match &arguments.verb {
        Command::Apply(command) => cluster::apply::run(command),
        Command::Arm(command) => cluster::maintain::arming(command, false),
        Command::Balance(command) => cluster::balance::run(command),
        Command::Board(command) => cluster::board::run(command, json),
        Command::Key(command) => cluster::key::run(command),
        Command::Completions(command) => {
            command.print(Arguments::command());
            return ExitCode::SUCCESS;
        }
        Command::Disarm(command) => cluster::maintain::arming(command, true),
        Command::Down(command) => cluster::up::down(command),
        Command::Drain(command) => cluster::maintain::drain(command),
        Command::Events(command) => cluster::events::run(command, json),
        Command::Flash(command) => flash::run(command).map(report::Answer::from),
        Command::Group(command) => cluster::group::run(command),
        Command::Guest(command) => cluster::guest::run(command, json),
        Command::Metrics(command) => cluster::metrics::run(command),
        Command::Migrate(command) => cluster::migrate::run(command),
        Command::New(command) => cluster::new::run(command),
        Command::Protect(command) => cluster::protect::run(command),
        Command::Scale(command) => cluster::scale::run(command),
        Command::Reform(command) => cluster::maintain::reform(command),
        Command::Service(command) => cluster::service::run(command),
        Command::Status(command) => cluster::status::run(command, json),
        Command::Top(command) => cluster::top::run(command, json),
        Command::Undrain(command) => cluster::maintain::undrain(command),
        Command::Up(command) => cluster::up::up(command),
        Command::Upgrade(command) => cluster::upgrade::run(command),
        Command::Why(command) => cluster::why::run(command),
        Command::Witness(command) => witness::run(command, json),
        Command::Drill(command) => drill::run(command, json),
        Command::Lab(command) => lab::run(command),
        Command::Manual(command) => command
            .write(Arguments::command())
            .map(report::Answer::from),
        Command::Pack(command) => pack::run(command).map(report::Answer::from),
        Command::Show(command) => show::run(command).map(report::Answer::from),
        Command::Symbolize(command) => symbolize::run(command).map(report::Answer::from),
        Command::Volume(command) => volume::run(command),
    };
    report::print(outcome, json)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    fn parses(line: &str) -> bool {
        super::Arguments::try_parse_from(line.split(' ')).is_ok()
    }

    #[test]
    fn a_move_is_ordered_followed_or_called_off() {
        assert!(parses("hearth migrate web"));
        assert!(parses("hearth migrate web --to beta --follow --patience 9"));
        assert!(parses("hearth migrate web --follow --timeout 9"));
        assert!(parses("hearth migrate web --cancel --json"));
        for wrong in [
            "hearth migrate",
            "hearth migrate web --patience 9",
            "hearth migrate web --cancel --to beta",
            "hearth migrate web --cancel --follow",
        ] {
            assert!(!parses(wrong), "{wrong}");
        }
    }

    #[test]
    fn a_drain_takes_its_limit_by_either_name() {
        assert!(parses("hearth drain alpha --wait --timeout 9"));
        assert!(parses("hearth drain alpha --wait --patience 9"));
        assert!(parses("hearth drain alpha --timeout 9"));
        assert!(!parses("hearth drain alpha --cancel --timeout 9"));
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
    fn every_released_command_and_option_stays() {
        let mut tool = super::Arguments::command();
        tool.build();
        for line in include_str!("../../tests/releases/d9584c5/options.txt").lines() {
            let (words, options) = line.split_once(": ").expect("a command and its options");
            let found = words
                .split(' ')
                .try_fold(&tool, |it, word| it.find_subcommand(word));
            let command = found.unwrap_or_else(|| panic!("`hearth {words}` is gone"));
            for option in options.split(' ') {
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
