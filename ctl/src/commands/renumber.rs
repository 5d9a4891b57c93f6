//! `hearth renumber`.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use hearth_client::renumber::{RenumberRequest, plan_renumber, renumber_guests, renumber_services};
use hearth_client::startup::plan_catch_up;
use hearth_client::upgrade::{UpgradeRequest, plan_upgrade};
use hearth_client::{Client, Code, LossKind, Preview, Result, Text};
use hearth_common::report::EXIT_CODES;

use super::confirm::{Prompt, confirmed, lines, show};
use super::execute::{declined, dry_run, run_plan};
use super::upgrade::BootFiles;
use super::{Output, Target, applied, cancel_on_interrupt};
use crate::always_waits::AlwaysWaits;
use crate::image::BoardImage;

const ABOUT: &str = "\
Every address of the old subnet gets the same host number in the new one: those of boards, guests, groups and \
services, and gateways, name servers and the time server. It rewrites cluster.toml, restarts the boards one after \
another as `hearth upgrade` does, and then restarts the guests whose addresses have changed.

It also works after the old router is gone, from a machine on the same switch as the boards.

A guest that gets its address from your router needs no change here. Repositories and notifications are left alone.";

const PROMPT: Prompt = Prompt {
    question: "Renumber the cluster?",
    unattended: "--yes carries it out, --dry-run only shows it",
};

/// Move the cluster to another subnet.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The new subnet, such as 192.168.8.0/24.
    network: String,
    /// The new router's address, if its host number is not the old one's.
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<Ipv4Addr>,
    /// The old subnet; by default that of the first board in cluster.toml.
    #[arg(long, value_name = "NETWORK")]
    from: Option<String>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    /// The boards' image; otherwise the one of this program.
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// A folder with the Raspberry Pi's firmware; otherwise as for `hearth flash`.
    #[arg(long, value_name = "FOLDER")]
    firmware: Option<PathBuf>,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let request = RenumberRequest {
        to: arguments.network.clone(),
        from: arguments.from.clone(),
        gateway: arguments.gateway,
    };
    arguments.target.change(|client| {
        let host = BootFiles {
            target: arguments.target.clone(),
            firmware: arguments.firmware.clone(),
            image: BoardImage::find(arguments.image.as_deref())?,
            lab: client.network_name(),
        };
        let plan = plan_renumber(client, &request)?;
        // The file stays as it is if the boards could not follow it.
        let all = UpgradeRequest {
            all: true,
            ..UpgradeRequest::default()
        };
        let mut steps = plan.steps.clone();
        steps.extend(lines(plan_upgrade(client, &all, &host)?.preview()));
        steps.push("guests whose addresses change are restarted, and other changes of the file are applied".into());
        if !confirmed(&steps, PROMPT, arguments.yes || arguments.dry_run)? {
            return Ok(declined());
        }
        if arguments.dry_run {
            return Ok(dry_run(Preview { steps, destroys: Vec::new() }));
        }
        let request = plan.request.clone();
        run_plan(client, plan)?;
        let mut left = follow_file(client, &host, &request, arguments.yes).map_err(|error| {
            let (to, from) = (&request.to, request.from.as_deref().unwrap_or_default());
            error.map_message(|why| text!("{why}. `hearth renumber {to} --from {from}` continues from here"))
        })?;
        let forwards = "the lab's forwarded ports follow after `hearth down` and `hearth up`";
        left.extend(host.lab.as_ref().map(|_| forwards.into()));
        let done = [text!("the cluster is in {}", request.to)].into_iter().chain(left);
        Ok(Output::message(Text::join(done, "\n")))
    })
}

/// Brings boards and guests to the rewritten file, and returns what is left for the operator.
fn follow_file(
    client: &mut Client,
    host: &BootFiles,
    request: &RenumberRequest,
    yes: bool,
) -> Result<Vec<Text>> {
    cancel_on_interrupt()?;
    let upgraded = plan_upgrade(client, &UpgradeRequest::default(), host)?.execute(client, host)?;
    if !upgraded.complete {
        let why = [upgraded.done].into_iter().chain(upgraded.next);
        return Err(Code::Failed.error(Text::join(why, ". ")));
    }
    client.reconnect()?;
    let for_services = renumber_services(client, request)?;
    let plan = plan_catch_up(client, &[])?;
    // The first question was about restarts, and about nothing that is removed.
    if plan.destroys.iter().all(|it| it.kind == LossKind::Memory) {
        show(&plan.report.changes);
    } else if !confirmed(&plan.report.changes, PROMPT, yes)? {
        return Err(Code::Cancelled.error("the guests keep their old addresses"));
    }
    let digest = plan.configuration.clone();
    let applied = run_plan(client, plan)?;
    applied::record(client, &digest);
    Ok([
        upgraded.next,
        applied.next,
        for_services,
        renumber_guests(client, request)?,
    ]
    .concat())
}
