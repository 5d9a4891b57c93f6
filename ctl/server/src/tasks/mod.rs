//! Every change is a task: a thread that plans it, waits for a confirmation if it destroys something, and executes it.
//!
//! A task is on disk before its thread starts. So no change goes unlogged, and its idempotency key holds across a
//! crash of the server.

mod job;
mod types;

use std::collections::BTreeMap;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use data_encoding::HEXLOWER;
use hearth_client::{CancelToken, Code, Result};
use rusqlite::params;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::access::Principal;
use crate::app::App;
use crate::clock::now_ms;
use crate::database::{Database, json_column};
use crate::encoding::to_json;
use crate::error::{ApiError, ApiResult};
use crate::limits::{ADMIN_TASKS, KEPT_TASKS, MAX_PAGE, MAX_TASKS, MAX_TASKS_PER_TOKEN};
use crate::threads::{lock, spawn};

pub use job::{Job, Work};
pub use types::{Task, TaskState};

/// The finished tasks that stay in memory, for streams that have yet to send their end.
const RECENT_TASKS: usize = 64;
/// How often [`Tasks::shut_down`] looks whether all have ended.
const SHUTDOWN_POLL: Duration = Duration::from_millis(50);

/// Asks for a task.
pub struct NewTask {
    pub operation: &'static str,
    pub title: String,
    pub guest: Option<String>,
    pub board: Option<String>,
    pub request: Value,
    /// Whether it is to stop at its plan even if that destroys nothing.
    pub review: bool,
    /// False if it works without `cluster.lock`, which otherwise tells the boards apart.
    pub needs_lock: bool,
    pub idempotency_key: Option<String>,
}

/// A task in memory.
struct Entry {
    task: Task,
    owner: String,
    cancel: CancelToken,
    decisions: SyncSender<bool>,
    /// The value of the counter of changes when it last changed.
    version: u64,
}

pub struct Tasks {
    database: Arc<Database>,
    entries: Mutex<BTreeMap<u32, Entry>>,
    /// Held from the look-up of an idempotency key until its task is stored. It is true once the server is stopping.
    admission: Mutex<bool>,
    version: watch::Sender<u64>,
}

/// Starts a task, or finds the one that an earlier request with the same idempotency key has started.
pub fn start(app: &Arc<App>, who: &Principal, new: NewTask, work: Work) -> ApiResult<u32> {
    let tasks = &app.tasks;
    let is_stopping = lock(&tasks.admission);
    let fingerprint = HEXLOWER.encode(&Sha256::digest(to_json(&(
        new.operation,
        new.review,
        &new.request,
    ))));
    if let Some(id) = tasks.repeated(who, new.idempotency_key.as_deref(), &fingerprint)? {
        return Ok(id);
    }
    if *is_stopping {
        return Err(Code::Busy.error("the server is stopping").into());
    }
    tasks.check_capacity(who)?;
    let (review, needs_lock) = (new.review, new.needs_lock);
    let task = tasks.store_new(who, new, &fingerprint)?;
    let text = format!("started task {}: {}", task.id, task.title);
    app.audit(who, task.guest.as_deref(), task.board.as_deref(), &text);
    let (id, cancel, (decide, decisions)) = (task.id, CancelToken::default(), sync_channel(1));
    let guest = task.guest.clone();
    let entry = Entry {
        task,
        owner: who.id.clone(),
        cancel: cancel.clone(),
        decisions: decide,
        version: 0,
    };
    lock(&tasks.entries).insert(id, entry);
    tasks.update(id, |_| true);
    let start = job::Start {
        id,
        who: who.clone(),
        cancel,
        decisions,
        review,
        needs_lock,
        guest,
    };
    let shared = app.clone();
    if let Err(error) = spawn("task", move || job::run(&shared, start, work)) {
        let error = ApiError::internal(format!("cannot start a thread: {error}"));
        tasks.finish(id, |task| {
            (task.state, task.error) = (TaskState::Failed, Some(error))
        })?;
    }
    Ok(id)
}

impl Tasks {
    /// Opens the stored tasks. Those that an earlier server left unfinished become `interrupted`.
    pub fn open(database: Arc<Database>) -> Result<Self> {
        let sql = "UPDATE tasks SET finished = 1, task = json_set(task, '$.state', json(?)) WHERE NOT finished";
        database.execute(sql, [to_json(&TaskState::Interrupted)])?;
        Ok(Self {
            database,
            entries: Mutex::default(),
            admission: Mutex::default(),
            version: watch::Sender::new(0),
        })
    }

    /// Follows a counter of all changes to tasks.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// The tasks of `who` that have changed since the counter had the value `version`.
    pub fn changed_since(&self, who: &Principal, version: u64) -> Vec<Task> {
        let entries = lock(&self.entries);
        let changed = entries.values().filter(|it| it.version > version);
        let visible = changed.filter(|it| it.is_visible_to(who));
        visible.map(|it| it.task.clone()).collect()
    }

    /// Whether `who` has this task, and it has neither ended nor awaits confirmation.
    pub fn is_running(&self, who: &Principal, id: u32) -> bool {
        let is_running = |it: &Entry| it.task.state == TaskState::Running && it.is_visible_to(who);
        lock(&self.entries).get(&id).is_some_and(is_running)
    }

    /// A task of `who`. An admin sees everybody's.
    pub fn get(&self, who: &Principal, id: u32) -> ApiResult<Task> {
        let entries = lock(&self.entries);
        let entry = entries.get(&id).filter(|it| it.is_visible_to(who));
        let current = entry.map(|it| it.task.clone());
        drop(entries);
        let found = match current {
            Some(task) => Some(task),
            None => self
                .list(who, id.checked_add(1), 1)?
                .pop()
                .filter(|it| it.id == id),
        };
        found.ok_or_else(|| ApiError::not_found(format!("token {} has no task {id}", who.name)))
    }

    /// The newest tasks of `who` whose number is below `before`, the newest first.
    pub fn list(&self, who: &Principal, before: Option<u32>, limit: u32) -> Result<Vec<Task>> {
        let sql = "SELECT task FROM tasks WHERE id < ?1 AND (?2 IS NULL OR owner = ?2) ORDER BY id DESC LIMIT ?3";
        let params = params![
            before.unwrap_or(u32::MAX),
            who.owner_filter(),
            limit.min(MAX_PAGE)
        ];
        let stored: Vec<Task> = self.database.rows(sql, params, |row| json_column(row, 0))?;
        let entries = lock(&self.entries);
        let current = |task: Task| entries.get(&task.id).map_or(task, |it| it.task.clone());
        Ok(stored.into_iter().map(current).collect())
    }

    /// Lets a task that awaits confirmation continue. Returns false if it was confirmed before.
    pub fn confirm(&self, who: &Principal, id: u32) -> ApiResult<bool> {
        self.get(who, id)?;
        let mut is_confirmed = false;
        self.change(id, |entry| {
            is_confirmed = entry.task.state == TaskState::AwaitingConfirmation
                && entry.decisions.try_send(true).is_ok();
            if is_confirmed {
                entry.task.state = TaskState::Running;
            }
            is_confirmed
        });
        let task = self.get(who, id)?;
        let why = match task.state {
            _ if is_confirmed => return Ok(true),
            TaskState::Cancelled | TaskState::Interrupted => {
                "has ended: repeat the request for a new plan"
            }
            TaskState::AwaitingConfirmation => "has only just got its plan: read that first",
            _ if task.plan.is_none() => "has no plan to confirm",
            _ => return Ok(false),
        };
        Err(Code::Conflict.error(format!("task {id} {why}")).into())
    }

    /// Asks a task to stop. Returns false if it has ended already.
    pub fn cancel(&self, who: &Principal, id: u32) -> ApiResult<bool> {
        let task = self.get(who, id)?;
        self.change(id, Entry::cancel);
        Ok(!task.state.is_finished())
    }

    /// Admits no more tasks, cancels all, and waits until they have cleaned up.
    pub fn shut_down(&self) {
        *lock(&self.admission) = true;
        for entry in lock(&self.entries).values_mut() {
            entry.cancel.interrupt();
            entry.cancel();
        }
        while self.unfinished(None) > 0 {
            std::thread::sleep(SHUTDOWN_POLL);
        }
    }

    /// Whether [`shut_down`](Self::shut_down) has begun.
    pub fn is_shutting_down(&self) -> bool {
        *lock(&self.admission)
    }

    /// The unfinished tasks of `owner`, or of all.
    fn unfinished(&self, owner: Option<&str>) -> usize {
        let entries = lock(&self.entries);
        let owned = entries
            .values()
            .filter(|it| owner.is_none_or(|owner| owner == it.owner));
        owned.filter(|it| !it.task.state.is_finished()).count()
    }

    fn check_capacity(&self, who: &Principal) -> ApiResult<()> {
        let limit = MAX_TASKS - if who.is_admin() { 0 } else { ADMIN_TASKS };
        let which = if self.unfinished(None) >= limit {
            format!("{limit} tasks")
        } else if !who.is_admin() && self.unfinished(Some(&who.id)) >= MAX_TASKS_PER_TOKEN {
            format!("{MAX_TASKS_PER_TOKEN} tasks of this token")
        } else {
            return Ok(());
        };
        Err(ApiError::too_many(format!(
            "{which} are running or await confirmation: wait for one, or cancel one"
        )))
    }

    /// The task that `who` has started with this idempotency key.
    fn repeated(
        &self,
        who: &Principal,
        key: Option<&str>,
        fingerprint: &str,
    ) -> ApiResult<Option<u32>> {
        let sql = "SELECT id, fingerprint = ? FROM tasks WHERE owner = ? AND idempotency_key = ?";
        let params = params![fingerprint, who.id, key];
        match self
            .database
            .rows(sql, params, |row| Ok((row.get(0)?, row.get(1)?)))?
            .pop()
        {
            Some((id, false)) => Err(ApiError::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                Code::InvalidRequest.as_str(),
                format!(
                    "this Idempotency-Key was used for a different request, task {id}: choose a new key"
                ),
            )),
            found => Ok(found.map(|it| it.0)),
        }
    }

    fn store_new(&self, who: &Principal, new: NewTask, fingerprint: &str) -> Result<Task> {
        let mut task = Task {
            id: 0,
            operation: new.operation.into(),
            title: new.title,
            guest: new.guest,
            board: new.board,
            by: who.name.clone(),
            request: new.request,
            state: TaskState::Running,
            started_unix_ms: now_ms(),
            ended_unix_ms: None,
            plan: None,
            activity: None,
            messages: Vec::new(),
            result: None,
            error: None,
        };
        self.database.with(|connection| {
            let transaction = connection.transaction()?;
            let sql = "INSERT INTO tasks VALUES (NULL, ?, ?, ?, 0, '') RETURNING id";
            let params = params![who.id, new.idempotency_key, fingerprint];
            task.id = transaction.query_row(sql, params, |row| row.get(0))?;
            let sql = "UPDATE tasks SET task = ? WHERE id = ?";
            transaction.execute(sql, params![to_json(&task), task.id])?;
            let sql = "DELETE FROM tasks WHERE finished AND id <= ?";
            transaction.execute(sql, [task.id.saturating_sub(KEPT_TASKS)])?;
            transaction.commit()
        })?;
        Ok(task)
    }

    /// Changes a task in memory. `change` returns whether streams should send it again.
    fn update(&self, id: u32, change: impl FnOnce(&mut Task) -> bool) {
        self.change(id, |entry| change(&mut entry.task));
    }

    fn change(&self, id: u32, change: impl FnOnce(&mut Entry) -> bool) {
        let mut entries = lock(&self.entries);
        if let Some(entry) = entries.get_mut(&id)
            && change(entry)
        {
            entry.version = *self.version.borrow() + 1;
            self.version.send_replace(entry.version);
        }
    }

    /// Ends a task. It is stored before anybody can see that, so that a restart does not turn it into `interrupted`.
    fn finish(&self, id: u32, conclude: impl FnOnce(&mut Task)) -> Result<Option<Task>> {
        let Some(mut task) = lock(&self.entries).get(&id).map(|it| it.task.clone()) else {
            return Ok(None);
        };
        conclude(&mut task);
        (task.ended_unix_ms, task.activity) = (Some(now_ms()), None);
        let sql = "UPDATE tasks SET finished = 1, task = ? WHERE id = ?";
        let stored = self.database.execute(sql, params![to_json(&task), id]);
        self.update(id, |current| {
            current.clone_from(&task);
            true
        });
        let mut entries = lock(&self.entries);
        let finished = entries.values().filter(|it| it.task.state.is_finished());
        if finished.clone().count() > RECENT_TASKS
            && let Some(oldest) = finished.min_by_key(|it| it.version).map(|it| it.task.id)
        {
            entries.remove(&oldest);
        }
        stored.map(|_| Some(task))
    }
}

impl Entry {
    fn is_visible_to(&self, who: &Principal) -> bool {
        who.owner_filter().is_none_or(|owner| owner == self.owner)
    }

    /// Returns whether the task's state has changed.
    fn cancel(&mut self) -> bool {
        self.cancel.cancel();
        // If the queue is full, its thread wakes up anyway, and then sees the token.
        let _ = self.decisions.try_send(false);
        let was_waiting = self.task.state == TaskState::AwaitingConfirmation;
        if was_waiting {
            // It can no longer be confirmed, and whoever waits for it to settle now waits for its end.
            self.task.state = TaskState::Running;
        }
        was_waiting
    }
}
