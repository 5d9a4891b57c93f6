//! `hearth status`: one screen of how a cluster is.

use std::io::{IsTerminal as _, Write as _, stdout};
use std::time::Duration;

use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};

use super::group::view::Sources;
use super::protect::checkpoints;
use super::reach::Target;
use super::service::view::ServiceReports;
use super::session::{ClusterView, Session};
use super::troubles::clock_note;
use super::view::ClusterStatus;
use super::{load, overlays, replicas, silent};

/// Between two looks of `--watch`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// To the terminal's top left corner, all below cleared (ECMA-48, CUP and ED).
const FROM_THE_TOP: &str = "\x1b[H\x1b[J";

/// Show how the cluster is: boards, links, who leads and votes, guests, services, and why anything is not well.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// Show it again every second, until Ctrl-C.
    #[arg(long)]
    watch: bool,
    /// End with exit code 1 if anything is not well.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    reach: Target,
}

/// Shows how the cluster is.
///
/// # Errors
/// Nobody answers, or with `--check` that something is not well.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let mut client = arguments.reach.connect()?;
    if arguments.watch {
        watch(&mut client, json)?;
    }
    let mut status = query(&mut client)?;
    if let Some(silent) = arguments.reach.without_new_key()? {
        status.notes.push(match silent.is_empty() {
            true => "all have the new key: `hearth key done` removes the former one".into(),
            false => format!(
                "{}: no answer under the new key; pack and start them anew, one after another",
                silent.join(", ")
            ),
        });
    }
    let well = status.well;
    let answer = Answer::from(status);
    if arguments.check && !well {
        return Err(Failure::Found(answer));
    }
    Ok(answer)
}

/// How the cluster is now.
///
/// # Errors
/// Nobody answers.
pub fn query(client: &mut Session) -> Result<ClusterStatus, Failure> {
    query_with_view(client).map(|(status, _)| status)
}

/// The same, with what it was worked out from.
///
/// # Errors
/// Nobody answers.
pub fn query_with_view(client: &mut Session) -> Result<(ClusterStatus, ClusterView), Failure> {
    let look = client.view()?;
    let clock = client.cluster_time(look.source)?;
    let (reports, loads) = (
        &ServiceReports::ask(client, &look)?,
        &load::ask_all(client, &look)?,
    );
    let sources = Sources {
        view: &look,
        reports,
        loads,
    };
    let mut status = ClusterStatus {
        lab: client.lab.clone(),
        clock,
        ..ClusterStatus::from_sources(client.outline.cluster.as_str(), &sources)
    };
    status.notes.extend(clock_note(&status, &look));
    for (board, load) in loads {
        status.add_load(&client.board_name(*board), load);
    }
    status.ask_alerts(client, &look)?;
    status.ask_health(client, &look)?;
    status.ask_damage(client, &look)?;
    for (guest, seconds) in silent::ask(client, &look, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.silent_s = Some(seconds);
        }
    }
    for (guest, disk) in overlays::ask(client, &look, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.full_disks.push(disk);
        }
    }
    for (guest, renewing) in replicas::ask_resyncs(client, &look, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.volumes_renewing = Some(renewing);
        }
    }
    for (guest, measured) in checkpoints::ask(client, &look, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.protection.measured = measured;
        }
    }
    Ok((status, look))
}

/// Shows it again and again until Ctrl-C: on a terminal in place, in JSON an object a line.
fn watch(client: &mut Session, json: bool) -> Result<(), Failure> {
    let interrupt = Interrupt::catch()?;
    loop {
        let text = match query(client) {
            Ok(status) => Answer::from(status).line(json),
            Err(Failure::Trouble(trouble)) => trouble,
            Err(other) => return Err(other),
        };
        let top = if stdout().is_terminal() && !json {
            FROM_THE_TOP
        } else {
            ""
        };
        let shown = writeln!(stdout(), "{top}{}", text.trim_end());
        if shown.is_err() || interrupt.wait(POLL_INTERVAL) {
            return Ok(());
        }
    }
}
