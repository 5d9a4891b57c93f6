//! Keeps the schedule of backups: runs what is due as ordinary tasks, one at a time. `agenda` chooses them.

mod agenda;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hearth_backup::{TimeZone, plan_scheduled_verification};
use hearth_client::backup_schedule::{due, is_verification_due};
use hearth_client::{CancelToken, Code};
use serde_json::{Value, json};

use crate::access::Principal;
use crate::api::backups::{back_up_on_schedule, prune, try_on_schedule};
use crate::app::App;
use crate::error::ApiResult;
use crate::notify::Finding;
use crate::tasks::{self, NewTask, Task, TaskState, Work};
use crate::threads::spawn;
use agenda::{Agenda, Chore};

/// How often the schedule is consulted, and a running task is looked at.
const TICK: Duration = Duration::from_millis(500);
/// The pause after a task could not even be started.
const REFUSAL_PAUSE: Duration = Duration::from_secs(30);
/// Who its tasks are logged under. No token can have this name, since it has a space.
const NAME: &str = "the schedule";

/// Starts the thread, which runs until `stop` is cancelled.
pub fn start(app: &Arc<App>, stop: &CancelToken) -> io::Result<()> {
    let (app, stop) = (app.clone(), stop.clone());
    spawn("schedule", move || {
        let (mut agenda, clock) = (Agenda::default(), &app.connector.environment().clock);
        while !stop.is_cancelled() {
            if let Some(chore) = next(&app, &mut agenda) {
                match run(&app, &chore) {
                    Ok(task) => {
                        report(&app, &chore, &task);
                        agenda.record(chore, task.result.is_some(), clock.monotonic());
                    }
                    Err(error) => {
                        app.log(&format!(
                            "the schedule cannot start a task: {}",
                            error.trouble
                        ));
                        std::thread::sleep(REFUSAL_PAUSE);
                    }
                }
            }
            std::thread::sleep(TICK);
        }
    })
}

/// Nothing is due while the cluster could not record it, or is shutting down.
fn next(app: &App, agenda: &mut Agenda) -> Option<Chore> {
    let view = app
        .monitor
        .view()
        .filter(|it| it.leader.is_some() && !it.state.is_shutting_down())?;
    let environment = app.connector.environment();
    let config = app.connector.outline(|it| it.backup.clone());
    let now_s = environment.unix_ms() / 1_000;
    let due = due(&view.state, &config, now_s, &TimeZone::system());
    let is_verification_due = is_verification_due(&view, &config, now_s);
    agenda.next(due, is_verification_due, environment.clock.monotonic())
}

/// Runs a chore, and returns its task once that has ended.
fn run(app: &Arc<App>, chore: &Chore) -> ApiResult<Task> {
    let who = Principal::built_in(NAME);
    let (operation, title, guest) = match chore {
        Chore::Backup(guest) => ("back_up_guest", format!("Back up {guest}"), Some(guest)),
        Chore::Trial(guest) => (
            "try_restore",
            format!("Try a restore of {guest}"),
            Some(guest),
        ),
        Chore::Prune => ("prune_backups", "Prune the backups".into(), None),
        Chore::Verify => (
            "verify_backups",
            "Read a part of the backups back".into(),
            None,
        ),
    };
    let new = NewTask {
        operation,
        title,
        request: guest.map_or(json!({}), |it| json!({ "guest": it })),
        guest: guest.cloned(),
        board: None,
        review: false,
        needs_lock: guest.is_some(),
        idempotency_key: None,
    };
    let id = tasks::start(app, &who, new, work(chore.clone()))?;
    while app.tasks.is_running(&who, id) {
        std::thread::sleep(TICK);
    }
    app.tasks.get(&who, id)
}

fn work(chore: Chore) -> Work {
    Box::new(move |job| {
        Ok(match chore {
            Chore::Backup(guest) => json!(back_up_on_schedule(job, &guest)?),
            Chore::Trial(guest) => json!(try_on_schedule(job, guest)?),
            Chore::Verify => {
                let plan = plan_scheduled_verification(&mut job.client)?;
                json!(job.run(plan)?)
            }
            Chore::Prune => {
                // The retention in the configuration is the confirmation.
                job.confirm_in_advance();
                json!(prune(job, Vec::new())?)
            }
        })
    })
}

/// Tells the notifications what only the task knows: the reason for a failure, and failures that leave no record.
fn report(app: &App, chore: &Chore, task: &Task) {
    let result = task.result.as_ref().unwrap_or(&Value::Null);
    let finding = match (chore, task.state, &task.error) {
        // Another backup was running, so this one is still due.
        (.., Some(error)) if error.code == Code::Busy.as_str() => return,
        (_, TaskState::Failed, Some(error)) => match chore {
            Chore::Backup(guest) if has_recorded_failure(app, guest, task) => {
                Finding::backup_failed(guest).because(&error.trouble)
            }
            _ => Finding::chore_failed(&task.title, task.id).because(&error.trouble),
        },
        (Chore::Backup(_), TaskState::Incomplete, _) => {
            let mut errors = result["failed"].as_object().into_iter().flatten();
            let why = errors.find_map(|(_, error)| error["trouble"].as_str());
            Finding::chore_failed("Back up the site's configuration", task.id)
                .because(why.unwrap_or_default())
        }
        // The reason may quote the guest's console, which a viewer must not read.
        (Chore::Trial(guest), TaskState::Incomplete, _) if result["result"] == "failed" => {
            Finding::trial_failed(guest).because(&format!("task {} has the reason", task.id))
        }
        (Chore::Trial(guest), TaskState::Incomplete, _) => {
            Finding::trial_skipped(guest).because(result["reason"].as_str().unwrap_or_default())
        }
        _ => return,
    };
    app.inbox.add(finding);
}

/// Whether the status shows the failure of `task`, and so will show its end.
fn has_recorded_failure(app: &App, guest: &str, task: &Task) -> bool {
    let record = || {
        let view = app.connector.client().ok()?.view().ok()?;
        Some(view.state.backup_record(view.guest_named(guest).ok()?))
    };
    task.plan.is_some() && record().is_some_and(|it| it.failed_at != 0)
}
