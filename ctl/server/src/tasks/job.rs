//! The thread of one task.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, OnceLock};

use hearth_client::{CancelToken, Client, Code, Plan, Preview, Text};
use serde_json::Value;

use super::{Task, TaskState};
use crate::access::Principal;
use crate::app::App;
use crate::error::{ApiError, ApiResult};
use crate::images::{Image, ImageDigest, Staged};
use crate::limits::CONFIRMATION_TIMEOUT;

/// What a task does. It returns its answer as JSON.
pub type Work = Box<dyn FnOnce(&mut Job) -> ApiResult<Value> + Send>;

/// What a task's thread starts with.
pub struct Start {
    pub id: u32,
    pub who: Principal,
    pub cancel: CancelToken,
    /// Gets true when the plan is confirmed, and false when the task is cancelled.
    pub decisions: Receiver<bool>,
    pub review: bool,
    pub needs_lock: bool,
    pub guest: Option<String>,
}

/// What an operation has at hand.
pub struct Job {
    pub app: Arc<App>,
    pub client: Client,
    pub who: Principal,
    id: u32,
    decisions: Receiver<bool>,
    /// Whether a plan that destroys nothing needs a confirmation, too.
    review: bool,
    is_confirmed: bool,
    is_incomplete: bool,
    /// The guest that the request names.
    guest: Option<String>,
    space: Arc<SpaceWatch>,
}

/// Ends a task whose file is about to fill the server's disk. How large a sparse file gets is not known beforehand.
#[derive(Default)]
struct SpaceWatch {
    is_on: AtomicBool,
    exhausted: OnceLock<hearth_client::Error>,
}

impl Job {
    /// Executes a plan, once it is [approved](Self::approve).
    pub fn run<P: Plan>(&mut self, plan: P) -> ApiResult<P::Output> {
        self.approve(plan.preview())?;
        Ok(plan.execute(&mut self.client)?)
    }

    /// Publishes a plan. If it destroys something or is to be reviewed, waits until it is confirmed.
    ///
    /// The plan itself stays on this thread, so what is confirmed is exactly what was shown.
    pub fn approve(&mut self, mut plan: Preview) -> ApiResult<()> {
        let needs_confirmation = self.review || !plan.destroys.is_empty() && !self.is_confirmed;
        let guest = self.guest.clone().filter(|_| needs_confirmation);
        let planned_in = guest.as_ref().map(|_| self.client.view()).transpose()?;
        for line in plan.steps.iter_mut().chain(&mut plan.destroys) {
            *line = self.app.images.without_paths(line);
        }
        self.app.tasks.update(self.id, |task| {
            task.plan = Some(plan);
            if needs_confirmation {
                (task.state, task.activity) = (TaskState::AwaitingConfirmation, None);
            }
            true
        });
        let decision = match needs_confirmation {
            true => self.decisions.recv_timeout(CONFIRMATION_TIMEOUT),
            false => Ok(true),
        };
        let why = match decision {
            Ok(true) if !self.client.is_cancelled() => {
                return guest.zip(planned_in).map_or(Ok(()), |(name, view)| {
                    Ok(self.client.require_same_guest(&name, &view)?)
                });
            }
            Ok(_) => "cancelled",
            Err(_) => "the plan was not confirmed in time",
        };
        Err(Code::Cancelled
            .error(format!("{why}; nothing was changed"))
            .into())
    }

    /// [Approves](Self::approve) a change that has one step and destroys nothing.
    pub fn approve_step(&mut self, step: impl Into<Text>) -> ApiResult<()> {
        self.approve(Preview::step(step))
    }

    /// Has the plan confirmed even if it destroys nothing.
    pub fn require_review(&mut self) {
        self.review = true;
    }

    /// Lets the plan destroy what it lists without waiting for anybody.
    pub fn confirm_in_advance(&mut self) {
        self.is_confirmed = true;
    }

    /// Marks the answer as one for which the command's exit code is 1. `"complete": false` and `"pending": true` are
    /// recognised without this.
    pub fn incomplete_if(&mut self, is_incomplete: bool) {
        self.is_incomplete |= is_incomplete;
    }

    /// A place for a file that the task writes. The task fails before that fills the disk.
    pub fn stage(&self, name: &str) -> ApiResult<Staged> {
        self.app.images.check_space(1)?;
        self.space.is_on.store(true, Ordering::Relaxed);
        Ok(self.app.images.stage(name)?)
    }

    /// Adds that file to the images.
    pub fn keep(&self, staged: Staged) -> ApiResult<Image> {
        self.space.is_on.store(false, Ordering::Relaxed);
        Ok(self
            .app
            .images
            .add_file(&self.who, staged, self.id, &self.client)?)
    }

    /// The file of an image that the task's owner can use.
    pub fn image_path(&self, digest: &ImageDigest) -> ApiResult<PathBuf> {
        Ok(self.app.images.find(&self.who, digest)?.1)
    }

    /// The same for an optional image.
    pub fn optional_image(&self, digest: Option<&ImageDigest>) -> ApiResult<Option<PathBuf>> {
        digest.map(|it| self.image_path(it)).transpose()
    }
}

/// Carries a task out, and records how it has ended.
pub fn run(app: &Arc<App>, start: Start, work: Work) {
    let (id, who, cancel) = (start.id, start.who.clone(), start.cancel.clone());
    let outcome = catch_unwind(AssertUnwindSafe(|| perform(app, start, work)));
    let outcome = outcome.unwrap_or_else(|_| Err(ApiError::internal("the task has panicked")));
    // Whoever sees the task end must find its effect in the status.
    if outcome.is_ok() {
        app.monitor.catch_up(|| app.tasks.is_shutting_down());
    }
    let finished = app
        .tasks
        .finish(id, |task| conclude(app, task, outcome, &cancel));
    match finished {
        Ok(Some(task)) if task.state != TaskState::Succeeded => report(app, &who, &task),
        Ok(_) => {}
        Err(error) => app.log(&error.message),
    }
}

fn perform(app: &Arc<App>, start: Start, work: Work) -> ApiResult<(Value, bool)> {
    let (id, observer) = (start.id, app.clone());
    let (space, cancel) = (Arc::<SpaceWatch>::default(), start.cancel.clone());
    let watch = space.clone();
    let progress = move |event| {
        if watch.is_on.load(Ordering::Relaxed)
            && let Err(full) = observer.images.check_space(1)
        {
            watch.exhausted.get_or_init(|| full);
            cancel.cancel();
        }
        let tidy = |text: &str| observer.images.hide_paths(text);
        observer.tasks.update(id, |task| task.advance(event, tidy));
    };
    let mut client = app.connector.client_for_change()?;
    client.restrict(start.who.authority());
    client.observe(Arc::new(progress), start.cancel);
    if start.needs_lock {
        client.check_board_numbers()?;
    }
    let mut job = Job {
        app: app.clone(),
        client,
        who: start.who,
        id,
        decisions: start.decisions,
        review: start.review,
        is_confirmed: false,
        is_incomplete: false,
        guest: start.guest,
        space,
    };
    let result = work(&mut job).map_err(|error| job.who.censor(error));
    if let Some(full) = job.space.exhausted.get().filter(|_| result.is_err()) {
        return Err(full.clone().into());
    }
    let result = result?;
    let is_pending = result["complete"] == false || result["pending"] == true;
    Ok((result, job.is_incomplete || is_pending))
}

fn conclude(app: &App, task: &mut Task, outcome: ApiResult<(Value, bool)>, cancel: &CancelToken) {
    match outcome {
        Ok((result, is_incomplete)) => {
            task.state = match is_incomplete {
                true if cancel.is_cancelled() => TaskState::Cancelled,
                true => TaskState::Incomplete,
                false => TaskState::Succeeded,
            };
            task.result = Some(result);
        }
        Err(error) => {
            task.state = match error.code == Code::Cancelled.as_str() {
                true => TaskState::Cancelled,
                false => TaskState::Failed,
            };
            task.error = Some(ApiError {
                trouble: app.images.hide_paths(&error.trouble),
                advice: Box::from_iter(
                    error
                        .advice
                        .iter()
                        .map(|it| it.rewritten(|word| app.images.hide_paths(word))),
                ),
                task: Some(task.id),
                ..error
            });
        }
    }
}

/// Logs that a task has not done what it was logged to do. The reason stays in the task, which fewer can read.
fn report(app: &App, who: &Principal, task: &Task) {
    let how = match task.state {
        TaskState::Failed => "has failed",
        TaskState::Cancelled => "has ended early",
        _ => "is incomplete",
    };
    let text = format!("task {} of {} {how}: {}", task.id, who.name, task.title);
    app.record(who, task.guest.as_deref(), task.board.as_deref(), text);
}
