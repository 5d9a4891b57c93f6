//! `hearth backup`.

mod files;
mod repository;
mod restore;

use hearth_backup::{
    AdoptRequest, BackedUp, BackupRequest, Creation, PruneRequest, Pruned, Store, TimeZone,
    TrialRequest, TrialResult, VerifyRequest, check_may_prune, plan_adopt, plan_backup,
    plan_repair, plan_scheduled_backups, plan_scheduled_trial, plan_scheduled_verification,
    record_removal,
};
use hearth_client::backup_schedule;
use hearth_client::{Client, Plan as _, Planned, Preview, Result};
use hearth_common::report::EXIT_CODES;

use super::confirm::{Prompt, confirmed, show};
use super::execute::{confirm_and_run, declined, run_plan};
use super::{Output, Target, cancel_on_interrupt};
use crate::render::backups::Scheduled;
use repository::RepositoryOptions;

const ABOUT: &str = "\
[backup] in cluster.toml names the repository, and `hearth backup init` creates it. From then on `hearth serve` backs \
every guest up each night; so does `hearth backup run --due` from cron. The program restic must be installed, and can \
read the backups by itself.";

/// Back guests up to a restic repository, and restore them.
#[derive(clap::Args)]
#[command(after_help = ABOUT, after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create the repository, and a password for it unless its file exists.
    Init {
        /// Create it although the cluster has made backups at that location, since those are lost for good.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        repository: RepositoryOptions,
    },
    /// Back guests up now. Only what has changed is read from the boards.
    Run {
        /// The guests; by default all.
        guests: Vec<String>,
        /// Read everything from the boards again.
        #[arg(long)]
        full: bool,
        /// Do what `hearth serve` would: the backups that are due, then pruning, trials and verification.
        #[arg(long, conflicts_with_all = ["guests", "full"])]
        due: bool,
        #[command(flatten)]
        target: Target,
    },
    /// List the complete backups.
    List {
        /// Only this guest's.
        guest: Option<String>,
        #[command(flatten)]
        repository: RepositoryOptions,
    },
    /// Check the repository, and read each guest's newest backup whole.
    Verify {
        /// Only this guest's.
        guest: Option<String>,
        /// Read the earlier backups too.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        repository: RepositoryOptions,
    },
    /// Repair a damaged repository, and back up again.
    ///
    /// It reads the whole repository, and takes the damaged files out. The new backups bring back what the guests still
    /// have. Earlier backups that lack data even then are removed; it names them first, and asks.
    Repair {
        /// Do not ask. The plan is printed all the same.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Remove the backups that the retention does not keep, and free their space.
    Prune {
        /// Also remove all backups of this guest, or of the deleted one that had its name; may be given several times.
        #[arg(long, value_name = "GUEST")]
        forget: Vec<String>,
        /// Prune although a repository is damaged. The backups that go may be the only sound ones.
        #[arg(long)]
        force: bool,
        /// Do not ask. The plan is printed all the same.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        repository: RepositoryOptions,
    },
    /// Take over the backups of a lost cluster, so that they are pruned like this one's.
    Adopt {
        /// That cluster's name or ID; by default the only other one of this name.
        #[arg(long, value_name = "NAME")]
        from_cluster: Option<String>,
        /// Do not ask. The plan is printed all the same.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
    Restore(restore::Arguments),
    Files(files::List),
    Get(files::Get),
    /// Test a guest's newest backup: boot it as an isolated guest, and remove that again.
    Try {
        /// The guest.
        guest: String,
        #[command(flatten)]
        target: Target,
    },
}

/// Runs one of the commands for backups.
pub fn run(arguments: &Arguments) -> Result<Output> {
    match &arguments.command {
        Command::Init { force, repository } => {
            let (store, client) =
                repository.store_with_cluster("whether it has backups there already")?;
            let done = store.init(if *force {
                Creation::Always
            } else {
                Creation::UnlessKnown
            })?;
            client.map_or(Ok(()), |mut it| store.reconcile(&mut it))?;
            Ok(Output::done(&done))
        }
        Command::Adopt {
            from_cluster,
            yes,
            target,
        } => target.change(|client| {
            let plan = plan_adopt(
                client,
                &AdoptRequest {
                    from_cluster: from_cluster.clone(),
                },
            )?;
            confirm_and_run(client, plan, "Take them over?", *yes, Output::done)
        }),
        Command::Run {
            due: true, target, ..
        } => target.change(run_due),
        Command::Run {
            guests,
            full,
            target,
            ..
        } => target.change(|client| {
            let answer = back_up(client, guests.clone(), *full)?;
            Ok(Output::of(&answer).failed_if(!answer.failed.is_empty()))
        }),
        Command::List { guest, repository } => {
            Ok(Output::of(&repository.store()?.list(guest.as_deref())?))
        }
        Command::Verify {
            guest,
            all,
            repository,
        } => {
            let (store, guest) = (repository.store()?, guest.clone());
            cancel_on_interrupt()?;
            let answer = store.verify(&VerifyRequest { guest, all: *all })?;
            if !answer.problems.is_empty() {
                repository.record_damage();
            }
            Ok(Output::of(&answer).failed_if(!answer.problems.is_empty()))
        }
        Command::Repair { yes, target } => target.change(|client| {
            let plan = plan_repair(client)?;
            let preview = plan.preview();
            if preview.destroys.is_empty() {
                show(&preview.steps);
            }
            confirm_and_run(client, plan, "Repair it?", *yes, |it| {
                Output::of(it).failed_if(!it.problems.is_empty())
            })
        }),
        Command::Prune {
            forget,
            force,
            yes,
            repository,
        } => {
            let question =
                "whether the repository is damaged (if in doubt, run `hearth backup verify` first)";
            let (store, mut client) = repository.store_with_cluster(question)?;
            if let Some(client) = client.as_mut().filter(|_| !force) {
                check_may_prune(client)?;
            }
            let pruned = prune(&store, forget.clone(), *yes)?;
            // Retention alone never removes a guest's newest backup.
            if let Some(pruned) = pruned.as_ref().filter(|_| !forget.is_empty()) {
                repository.tell_cluster(|client| record_removal(client, &pruned.removed));
            }
            Ok(pruned.as_ref().map_or_else(declined, Output::of))
        }
        Command::Restore(restore) => restore.run(),
        Command::Files(list) => list.run(),
        Command::Get(get) => get.run(),
        Command::Try { guest, target } => target.change(|client| {
            let answer = run_plan(
                client,
                Planned::lossless(TrialRequest {
                    guest: guest.clone(),
                }),
            )?;
            Ok(Output::of(&answer).failed_if(!answer.result.has_booted()))
        }),
    }
}

fn back_up(client: &mut Client, guests: Vec<String>, full: bool) -> Result<BackedUp> {
    let plan = plan_backup(client, &BackupRequest { guests, full })?;
    run_plan(client, plan)
}

/// Returns `None` if the user declines.
fn prune(store: &Store, forget: Vec<String>, yes: bool) -> Result<Option<Pruned>> {
    let plan = store.plan_prune(&PruneRequest { forget })?;
    let Preview { steps, destroys } = plan.preview();
    let prompt = Prompt {
        question: "Remove them?",
        unattended: "--yes carries it out",
    };
    if !plan.destroys.is_empty() && !confirmed(&[destroys, steps].concat(), prompt, yes)? {
        return Ok(None);
    }
    cancel_on_interrupt()?;
    store.prune(&plan).map(Some)
}

fn run_due(client: &mut Client) -> Result<Output> {
    // A configuration without a repository is a mistake here, and not a night with nothing to do.
    plan_backup(client, &BackupRequest::default())?;
    let due = |client: &mut Client| {
        let (state, now) = (client.view()?.state, client.unix_ms() / 1000);
        let (config, zone) = (&client.outline.backup, TimeZone::system());
        Result::<_>::Ok(backup_schedule::due(&state, config, now, &zone))
    };
    let (guests, mut answer) = (due(client)?.backups, Scheduled::default());
    let mut has_failed = false;
    if !guests.is_empty() {
        let plan = plan_scheduled_backups(client, guests)?;
        let backed_up = run_plan(client, plan)?;
        has_failed |= !backed_up.failed.is_empty();
        if !backed_up.guests.is_empty() {
            match check_may_prune(client)
                .and_then(|()| prune(&Store::of(client)?, Vec::new(), true))
            {
                Ok(pruned) => answer.pruned = pruned,
                Err(error) => answer.prune_error = Some(error),
            }
        }
        answer.backed_up = Some(backed_up);
    }
    for guest in due(client)?.trials {
        let plan = plan_scheduled_trial(client, guest)?;
        let tried = run_plan(client, plan)?;
        has_failed |= tried.result == TrialResult::Failed;
        answer.trials.push(tried);
    }
    if backup_schedule::is_verification_due(
        &client.view()?,
        &client.outline.backup,
        client.unix_ms() / 1000,
    ) {
        match plan_scheduled_verification(client).and_then(|plan| run_plan(client, plan)) {
            Ok(verified) => answer.verified = Some(verified),
            Err(error) => answer.verify_error = Some(error),
        }
    }
    has_failed |= answer.prune_error.is_some() || answer.verify_error.is_some();
    Ok(Output::of(&answer).failed_if(has_failed))
}
