//! Routes that start a task, and those that follow, confirm and cancel one.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hearth_client::text::json_with_advice;
use hearth_client::{Client, Plan, Result};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::access::Access::{self, Own};
use crate::access::Principal;
use crate::access::Role::{Operator, Viewer};
use crate::error::{ApiError, ApiResult};
use crate::http::{
    API_PREFIX, Address, Call, Content, Route, blocking, json_response, route, schema_of,
};
use crate::limits::{MAX_KEY_BYTES, MAX_NAME_BYTES, MAX_RESPONSE_WAIT_S};
use crate::tasks::{self, Job, NewTask, Task, TaskState, Tasks, Work};

/// How long the response to a change waits for its task, in seconds, unless the request says otherwise.
const DEFAULT_TIMEOUT_S: u64 = 10;
const DEFAULT_PAGE: u32 = 50;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct StartQuery {
    /// Respond when the task has ended or awaits confirmation, or else after this many seconds: 10 by default, and
    /// never more than 300. The task continues either way.
    timeout: Option<u64>,
    /// Stop at the plan even if it destroys nothing.
    #[serde(default)]
    review: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WaitQuery {
    /// Respond when the task has ended or awaits confirmation, or else after this many seconds, up to 300.
    timeout: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// Only tasks with a lower `id`.
    before: Option<u32>,
    /// At most this many; 50 by default, and never more than 1,000.
    limit: Option<u32>,
}

/// A page of tasks.
#[derive(Serialize, JsonSchema)]
struct TaskList {
    /// The tasks, the newest first.
    tasks: Vec<Task>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_tasks", "GET /tasks").local(Own(Viewer), |call, query: ListQuery| {
            let limit = query.limit.unwrap_or(DEFAULT_PAGE);
            let tasks = call.app.tasks.list(&call.who, query.before, limit)?;
            Ok(TaskList { tasks })
        })
        .summary("List the token's tasks; for an admin, everybody's"),
        route("get_task", "GET /tasks/{task}").custom(Own(Viewer), async |call: Call, _| {
            let (id, WaitQuery { timeout }) = (task_id(&call)?, call.query()?);
            let task = settled(Arc::new(call), id, timeout.unwrap_or(0)).await?;
            Ok(json_response(&task))
        })
        .summary("Get a task, whatever its state")
        .with_query::<WaitQuery>()
        .returning(Content::Json(schema_of::<Task>)),
        route("confirm_task", "POST /tasks/{task}/confirm").custom(Own(Operator), |call, _| {
            decide(call, "confirmed", Tasks::confirm)
        })
        .summary("Carry out the plan of a task that awaits confirmation")
        .with_query::<WaitQuery>()
        .returning(Content::Task(schema_of::<Value>)),
        route("cancel_task", "POST /tasks/{task}/cancel").custom(Own(Operator), |call, _| {
            decide(call, "cancelled", Tasks::cancel)
        })
        .summary("Cancel a task")
        .description("This ends waits and transfers, like Ctrl-C. It does not undo what the cluster has accepted.")
        .with_query::<WaitQuery>()
        .returning(Content::Task(schema_of::<Value>)),
    ]
}

impl Address {
    /// A route that starts a task. The request `R` is the body, with the names in the path added as further keys.
    pub fn task<R, A>(
        self,
        access: Access,
        work: impl Fn(&mut Job, R) -> ApiResult<A> + Copy + Send + Sync + 'static,
    ) -> Route
    where
        R: DeserializeOwned + JsonSchema + Send + 'static,
        A: Serialize + JsonSchema + 'static,
    {
        let prepare = move |body: &Value| -> ApiResult<Work> {
            let request = Call::parse(body)?;
            Ok(Box::new(move |job| {
                json_with_advice(&work(job, request)?)
                    .map_err(|it| ApiError::internal(it.to_string()))
            }))
        };
        self.starting(access, Arc::new(prepare))
            .taking(Content::Json(schema_of::<R>))
            .returning(Content::Task(schema_of::<A>))
    }

    /// A task that only plans its request with the client library, and runs that plan.
    pub fn planned<R, P>(self, access: Access, plan: fn(&mut Client, &R) -> Result<P>) -> Route
    where
        R: DeserializeOwned + JsonSchema + Send + 'static,
        P: Plan<Output: Serialize + JsonSchema> + 'static,
    {
        self.task(access, move |job, request| {
            let plan = plan(&mut job.client, &request)?;
            job.run(plan)
        })
    }

    /// The part of [`task`](Self::task) that is compiled only once.
    fn starting(self, access: Access, prepare: Prepare) -> Route {
        self.custom(access, move |call, body| start(call, body, prepare.clone()))
            .with_query::<StartQuery>()
    }
}

/// Turns a request into the work that it asks for.
type Prepare = Arc<dyn Fn(&Value) -> ApiResult<Work> + Send + Sync>;

async fn start(call: Call, body: Body, prepare: Prepare) -> ApiResult<Response> {
    let StartQuery { timeout, review } = call.query()?;
    let request = complete_request(&call, body).await?;
    let work = prepare(&request)?;
    let request = without_secrets(&call, request);
    let new = NewTask {
        operation: call.route.id,
        title: title(call.route.summary, &request),
        guest: request["guest"].as_str().map(shortened),
        board: request["board"].as_str().map(shortened),
        idempotency_key: idempotency_key(&call)?,
        needs_lock: call.route.needs_lock,
        request,
        review,
    };
    let call = Arc::new(call);
    let starter = call.clone();
    let id = blocking(move || tasks::start(&starter.app, &starter.who, new, work)).await?;
    respond(settled(call, id, timeout.unwrap_or(DEFAULT_TIMEOUT_S)).await?)
}

/// Reads the body, and adds the keys that the path and the route supply. The body cannot override those, since access
/// was granted by the path.
async fn complete_request(call: &Call, body: Body) -> ApiResult<Value> {
    let mut request = Call::read_object(&call.parts, body).await?;
    let names = (call.names.iter()).map(|(key, name)| (key.clone(), name.as_str().into()));
    for (key, value) in names.chain(call.route.fixed.clone()) {
        if request.insert(key.clone(), value).is_some() {
            return Err(ApiError::invalid(format!(
                "in the body: {key} follows from the path, so leave it out"
            )));
        }
    }
    for (key, value) in &call.route.defaults {
        request.entry(key).or_insert_with(|| value.clone());
    }
    Ok(request.into())
}

/// What a task keeps of its request. Only names stay, since a secret may also have been typed into the wrong field.
fn without_secrets(call: &Call, mut request: Value) -> Value {
    let Route {
        secrets_at,
        summary,
        ..
    } = *call.route;
    // A struct can also be sent as an array of its fields, which a pointer would miss.
    let has_secrets = secrets_at.is_some_and(|pointer| {
        let parent = pointer.rsplit_once('/').unwrap_or_default().0;
        request.pointer(pointer).is_some() || request.pointer(parent).is_some_and(Value::is_array)
    });
    if has_secrets && let Some(keys) = request.as_object_mut() {
        keys.retain(|key, _| {
            call.names.contains_key(key) || summary.contains(&format!("{{{key}}}"))
        });
    }
    request
}

fn idempotency_key(call: &Call) -> ApiResult<Option<String>> {
    let Some(key) = call.parts.headers.get("idempotency-key") else {
        return Ok(None);
    };
    let is_valid = |it: &&str| {
        (1..=MAX_KEY_BYTES).contains(&it.len()) && it.bytes().all(|it| it.is_ascii_graphic())
    };
    let key = key.to_str().ok().filter(is_valid).ok_or_else(|| {
        ApiError::invalid(format!(
            "an Idempotency-Key has 1 to {MAX_KEY_BYTES} visible ASCII characters"
        ))
    })?;
    Ok(Some(key.into()))
}

/// Replaces each `{key}` in `template` with that key of the request.
fn title(template: &str, request: &Value) -> String {
    let parts = template.split(['{', '}']).enumerate();
    let fill = |(index, part): (usize, &str)| match index % 2 {
        0 => part.into(),
        _ => shortened(request[part].as_str().unwrap_or_default()),
    };
    parts.map(fill).collect()
}

/// A name that has not been checked yet, cut to a length that suits a log.
fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME_BYTES).collect()
}

fn task_id(call: &Call) -> ApiResult<u32> {
    (call.name("task").parse()).map_err(|_| ApiError::not_found("a task is named by its number"))
}

/// Confirms or cancels a task. `decision` returns whether it has had an effect, which is then logged as `verb`.
async fn decide(
    call: Call,
    verb: &'static str,
    decision: fn(&Tasks, &Principal, u32) -> ApiResult<bool>,
) -> ApiResult<Response> {
    let (id, WaitQuery { timeout }) = (task_id(&call)?, call.query()?);
    let call = Arc::new(call);
    let decider = call.clone();
    blocking(move || {
        let Call { app, who, .. } = &*decider;
        let task = app.tasks.get(who, id)?;
        if decision(&app.tasks, who, id)? {
            let text = format!("{verb} task {id}: {}", task.title);
            app.audit(who, task.guest.as_deref(), task.board.as_deref(), &text);
        }
        Ok(())
    })
    .await?;
    respond(settled(call, id, timeout.unwrap_or(DEFAULT_TIMEOUT_S)).await?)
}

/// The task once it is no longer running, or as it is after `timeout_s`.
async fn settled(call: Arc<Call>, id: u32, timeout_s: u64) -> ApiResult<Task> {
    let deadline = Instant::now() + Duration::from_secs(timeout_s.min(MAX_RESPONSE_WAIT_S));
    let mut changes = call.app.tasks.subscribe();
    while call.app.tasks.is_running(&call.who, id) && Instant::now() < deadline {
        // Reaching the deadline ends the loop.
        let _ = timeout_at(deadline, changes.changed()).await;
    }
    blocking(move || call.app.tasks.get(&call.who, id)).await
}

/// A failed task becomes an error response, so that a script cannot overlook it.
fn respond(task: Task) -> ApiResult<Response> {
    let status = match (task.state, &task.error) {
        (TaskState::Failed, Some(error)) => return Err(error.clone()),
        (state, _) if state.is_finished() => StatusCode::OK,
        _ => StatusCode::ACCEPTED,
    };
    let location = [(header::LOCATION, format!("{API_PREFIX}/tasks/{}", task.id))];
    Ok((status, location, json_response(&task)).into_response())
}
