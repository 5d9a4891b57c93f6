//! `hearth status`: one screen of how a cluster is.

use std::io::{IsTerminal as _, Write as _, stdout};
use std::time::Duration;

use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};

use super::group::view::Sources;
use super::protect::checkpoints;
use super::reach::Reach;
use super::service::view::Reports;
use super::session::{Look, Session};
use super::troubles::clock_note;
use super::view::View;
use super::{load, overlays, replicas, silent};

/// Between two looks of `--watch`.
const AGAIN: Duration = Duration::from_secs(1);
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
    reach: Reach,
}

/// Shows how the cluster is.
///
/// # Errors
/// Nobody answers, or with `--check` that something is not well.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let mut session = arguments.reach.open()?;
    if arguments.watch {
        watch(&mut session, json)?;
    }
    let mut view = view(&mut session)?;
    if let Some(silent) = arguments.reach.without_new_key()? {
        view.notes.push(match silent.is_empty() {
            true => "all have the new key: `hearth key done` removes the former one".into(),
            false => format!(
                "{}: no answer under the new key; pack and start them anew, one after another",
                silent.join(", ")
            ),
        });
    }
    let well = view.well;
    let answer = Answer::from(view);
    if arguments.check && !well {
        return Err(Failure::Found(answer));
    }
    Ok(answer)
}

/// How the cluster is now.
///
/// # Errors
/// Nobody answers.
pub fn view(session: &mut Session) -> Result<View, Failure> {
    view_and_look(session).map(|(view, _)| view)
}

/// The same, with what it was worked out from.
///
/// # Errors
/// Nobody answers.
pub fn view_and_look(session: &mut Session) -> Result<(View, Look), Failure> {
    let look = session.look()?;
    let clock = session.cluster_time(look.source)?;
    let (reports, loads) = (
        &Reports::ask(session, &look)?,
        &load::ask_all(session, &look)?,
    );
    let sources = Sources {
        look: &look,
        reports,
        loads,
    };
    let mut view = View {
        lab: session.lab.clone(),
        clock,
        ..View::from_sources(session.outline.cluster.as_str(), &sources)
    };
    view.notes.extend(clock_note(&view, &look));
    for (board, load) in loads {
        view.take_load(&session.name(*board), load);
    }
    view.ask_alerts(session, &look)?;
    view.ask_health(session, &look)?;
    view.ask_damage(session, &look)?;
    for (guest, seconds) in silent::ask(session, &look, None)? {
        if let Some(row) = view.guest_mut(guest) {
            row.silent_s = Some(seconds);
        }
    }
    for (guest, disk) in overlays::ask(session, &look, None)? {
        if let Some(row) = view.guest_mut(guest) {
            row.full_disks.push(disk);
        }
    }
    for (guest, renewing) in replicas::renewing(session, &look, None)? {
        if let Some(row) = view.guest_mut(guest) {
            row.volumes_renewing = Some(renewing);
        }
    }
    for (guest, measured) in checkpoints::ask(session, &look, None)? {
        if let Some(row) = view.guest_mut(guest) {
            row.protection.measured = measured;
        }
    }
    Ok((view, look))
}

/// Shows it again and again until Ctrl-C: on a terminal in place, in JSON an object a line.
fn watch(session: &mut Session, json: bool) -> Result<(), Failure> {
    let interrupt = Interrupt::catch()?;
    loop {
        let text = match view(session) {
            Ok(view) => Answer::from(view).line(json),
            Err(Failure::Trouble(trouble)) => trouble,
            Err(other) => return Err(other),
        };
        let top = if stdout().is_terminal() && !json {
            FROM_THE_TOP
        } else {
            ""
        };
        let shown = writeln!(stdout(), "{top}{}", text.trim_end());
        if shown.is_err() || interrupt.wait(AGAIN) {
            return Ok(());
        }
    }
}
