//! The owner's simulator: `scripts/simulate --owner`. `docs/reference/owner-simulator.md` explains it.
//!
//! It types the commands that ship, against whole boards in virtual time, and checks each result.
//!
//! Read [`steps`] first, which lists what can happen. [`owner`] makes the requests and follows [`advice`], and the
//! [`oracle`] judges them by the disks and the [`facts`]. [`rack`], [`folder`] and [`terminal`] are the owner's
//! surroundings. A [`history`] is one cluster's life, and a [`campaign`] runs many and adds up their [`coverage`].
#![forbid(unsafe_code)]

mod advice;
mod campaign;
mod converted;
mod coverage;
mod facts;
mod folder;
mod history;
mod oracle;
mod owner;
mod rack;
mod steps;
mod terminal;
mod trail;

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::process::{self, ExitCode};
use std::{fs, io, thread};

use clap::Parser;

use campaign::{Launcher, Summary};
use history::{Order, Report};

/// The files in a history's folder through which its process gets its order, and reports.
const ORDER_FILE: &str = "order.json";
const REPORT_FILE: &str = "report.json";
/// Boards and commands keep several cluster states, of most of a megabyte each, on the stack.
const STACK_BYTES: usize = 128 << 20;
/// Random seeds are short enough to be typed.
const MAX_RANDOM_SEED: u64 = 1_000_000_000;

/// Live an owner's years with a cluster, in virtual time. The exit code is 1 if a history breaks a rule.
#[derive(Parser)]
#[command(name = "scripts/simulate --owner")]
struct Arguments {
    /// The first history's seed; by default a random one. The others count on from it.
    #[arg(long)]
    seed: Option<u32>,
    /// How many histories to run.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    histories: u32,
    /// How many of them, the last ones, also make backups. They need restic.
    #[arg(long, default_value_t = 0, value_name = "HISTORIES")]
    restic: u32,
    /// The steps of each history.
    #[arg(long, default_value_t = 40)]
    steps: usize,
    /// Shrink each failure to a short list of commands, which takes up to 60 further runs.
    #[arg(long)]
    shrink: bool,
    /// The folder for the logs of failed histories.
    #[arg(long, default_value = "target/owner", value_name = "FOLDER")]
    logs: PathBuf,
    /// Also fail if the histories cover too few pairs, or take too long.
    #[arg(long)]
    budgets: bool,
    /// Print the figures and the failures as one JSON object.
    #[arg(long)]
    json: bool,
    /// Be the process of the history in this folder.
    #[arg(long, hide = true)]
    child: Option<PathBuf>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match arguments.child.clone() {
        Some(root) => be_child(root),
        None => run_campaign(&arguments),
    };
    result.unwrap_or_else(|error| {
        eprintln!("simulate: {error}");
        ExitCode::from(2)
    })
}

fn be_child(root: PathBuf) -> io::Result<ExitCode> {
    let order: Order = serde_json::from_slice(&fs::read(root.join(ORDER_FILE))?)?;
    let live = move || -> io::Result<ExitCode> {
        let report = history::live(&order, &root);
        fs::write(root.join(REPORT_FILE), serde_json::to_vec(&report)?)?;
        // Ending the thread would drop the boards.
        process::exit(0)
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(live)?;
    thread.join().unwrap_or(Ok(ExitCode::FAILURE))
}

fn run_campaign(arguments: &Arguments) -> io::Result<ExitCode> {
    let random = || RandomState::new().hash_one(()) % MAX_RANDOM_SEED;
    let first_seed = arguments.seed.map_or_else(random, u64::from);
    let orders = (0..arguments.histories).map(|number| Order {
        seed: first_seed + u64::from(number),
        has_backups: arguments.histories - number <= arguments.restic,
        replay: Vec::new(),
        steps: arguments.steps,
    });
    let launcher = Launcher {
        logs: arguments.logs.clone(),
    };
    let mut all = launcher.run_all(orders.collect(), print_progress)?;
    if arguments.shrink {
        let shrink = |(order, report): (Order, Report)| match report.violation {
            Some(_) => {
                eprintln!("shrinking history {}", order.seed);
                Ok((order.clone(), launcher.shrink(&order, report)?))
            }
            None => Ok((order, report)),
        };
        all = all.into_iter().map(shrink).collect::<io::Result<_>>()?;
    }
    let summary = Summary::of(all);
    match arguments.json {
        true => println!("{}", serde_json::to_string(&summary)?),
        false => print_summary(&summary, &launcher, arguments),
    }
    let has_failed = summary.violations > 0 || arguments.budgets && !summary.meets_budgets();
    Ok(ExitCode::from(u8::from(has_failed)))
}

fn print_progress(order: &Order, report: &Report) {
    let verdict = report.violation.as_ref();
    let verdict = verdict.map_or("ok".into(), |it| format!("{:?}: {}", it.rule, it.details));
    let (steps, seconds) = (report.steps.len(), report.cpu_seconds);
    eprintln!(
        "history {} ({steps} steps, {seconds:.1} s): {verdict}",
        order.seed
    );
}

fn print_summary(summary: &Summary, launcher: &Launcher, arguments: &Arguments) {
    for failure in &summary.failures {
        let (seed, steps, restic) = (failure.seed, arguments.steps, u8::from(failure.has_backups));
        println!("\nHistory {seed} breaks {:?}:", failure.violation.rule);
        failure.transcript.iter().for_each(|it| println!("  {it}"));
        println!("  => {}", failure.violation.details);
        println!("The boards' log is in {}.", launcher.log_of(seed).display());
        println!(
            "To shrink it: scripts/simulate --owner --seed {seed} --steps {steps} --restic {restic} --shrink"
        );
    }
    println!(
        "{} histories, {} violations; {:.0} % of the pairs of a request and a state were met",
        summary.histories,
        summary.violations,
        100.0 * summary.pairs_covered
    );
    if let Some(seconds) = summary.cpu_seconds {
        println!("A whole history without restic took {seconds:.1} s of CPU time.");
    }
}
