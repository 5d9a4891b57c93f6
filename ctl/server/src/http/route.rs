//! One route: its path, who may use it, its types and its handler.
//!
//! [`route`] names one, and a method of [`Address`] gives it its handler. That takes the schemas from the handler's
//! signature, so the OpenAPI document cannot disagree with it.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use hearth_client::{Client, Code};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Call, blocking, json_response};
use crate::access::Access;
use crate::app::App;
use crate::error::ApiResult;
use crate::limits::QUERY_QUEUE_TIMEOUT;

type Reply = Pin<Box<dyn Future<Output = ApiResult<Response>> + Send>>;

/// Makes the schema of a type, or a reference to it.
pub type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// A reference to the schema of `T`.
pub fn schema_of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

pub enum Handler {
    Public(fn(Arc<App>, Parts, Body) -> Reply),
    Authorized(Box<dyn Fn(Call, Body) -> Reply + Send + Sync>),
}

/// What a request or a response holds.
#[derive(Clone, Copy)]
pub enum Content {
    Nothing,
    Json(SchemaFn),
    /// A task, whose result has this schema.
    Task(SchemaFn),
    /// Something of this media type.
    Other(&'static str),
    /// An upgrade to a WebSocket, whose text messages have this schema.
    WebSocket(SchemaFn),
}

/// The query of a route that takes none.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NoQuery {}

pub struct Route {
    /// Its `operationId`.
    pub id: &'static str,
    pub method: Method,
    /// The path below [`API_PREFIX`](super::API_PREFIX).
    pub path: &'static str,
    pub access: Access,
    /// One line for the document. For a task it is also the title, in which `{key}` stands for that of the request.
    pub summary: &'static str,
    pub description: &'static str,
    /// The schema of a struct with the query's parameters.
    pub query: SchemaFn,
    pub request: Content,
    pub response: Content,
    /// The keys of the request that the route sets itself.
    pub fixed: Map<String, Value>,
    /// The keys that it sets unless the body has them.
    pub defaults: Map<String, Value>,
    /// Whether its task first checks that `cluster.lock` numbers the boards as the cluster does.
    pub needs_lock: bool,
    /// Whether its body may hold secrets, so that its task must not keep it.
    pub has_secret_body: bool,
    pub handler: Handler,
}

/// A route that has no handler yet.
pub struct Address {
    id: &'static str,
    method: Method,
    path: &'static str,
}

/// Begins a route. `address` is like `"GET /status"`.
pub fn route(id: &'static str, address: &'static str) -> Address {
    let (method, path) = address.split_once(' ').expect("a method and a path");
    let method = method.parse().expect("a method");
    Address { id, method, path }
}

impl Address {
    /// A route that makes its own response.
    pub fn custom<F: Future<Output = ApiResult<Response>> + Send + 'static>(
        self,
        access: Access,
        handler: impl Fn(Call, Body) -> F + Send + Sync + 'static,
    ) -> Route {
        let boxed = move |call, body| -> Reply { Box::pin(handler(call, body)) };
        self.with_handler(access, Handler::Authorized(Box::new(boxed)))
    }

    /// A route that needs no token.
    pub fn public(self, handler: fn(Arc<App>, Parts, Body) -> Reply) -> Route {
        self.with_handler(Access::Public, Handler::Public(handler))
    }

    fn with_handler(self, access: Access, handler: Handler) -> Route {
        Route {
            id: self.id,
            method: self.method,
            path: self.path,
            access,
            summary: "",
            description: "",
            query: NoQuery::json_schema,
            request: Content::Nothing,
            response: Content::Nothing,
            fixed: Map::new(),
            defaults: Map::new(),
            needs_lock: true,
            has_secret_body: false,
            handler,
        }
    }

    /// A route that answers from what the server has.
    pub fn local<Q, A>(self, access: Access, answer: fn(&Call, Q) -> ApiResult<A>) -> Route
    where
        Q: DeserializeOwned + JsonSchema + 'static,
        A: Serialize + JsonSchema + 'static,
    {
        let handler = move |call: Call, _| {
            blocking(move || Ok(json_response(&answer(&call, call.query()?)?)))
        };
        self.custom(access, handler)
            .with_query::<Q>()
            .returning(Content::Json(schema_of::<A>))
    }

    /// A route that asks the boards, and changes nothing.
    pub fn asking<A>(self, access: Access, answer: fn(&Call, &mut Client) -> ApiResult<A>) -> Route
    where
        A: Serialize + JsonSchema + 'static,
    {
        let handler = move |call: Call, _| {
            call.ask(move |call, client| Ok(json_response(&answer(call, client)?)))
        };
        self.custom(access, handler)
            .returning(Content::Json(schema_of::<A>))
    }
}

impl Route {
    pub fn summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    pub fn description(mut self, description: &'static str) -> Self {
        self.description = description;
        self
    }

    pub fn with_query<Q: JsonSchema>(mut self) -> Self {
        self.query = Q::json_schema;
        self
    }

    pub fn taking(self, request: Content) -> Self {
        Self { request, ..self }
    }

    pub fn returning(self, response: Content) -> Self {
        Self { response, ..self }
    }

    /// Sets a key of the request, which the body then must not have.
    pub fn fixing(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.fixed.insert(key.into(), value.into());
        self
    }

    /// Sets the default of the request's `wait`. A task lasts until its change has taken effect, whereas many commands
    /// return at once.
    pub fn waiting(mut self, wait: hearth_client::Wait) -> Self {
        self.defaults.insert("wait".into(), serde_json::json!(wait));
        self
    }

    /// For a task that sends nothing to a particular board, or rebuilds a missing `cluster.lock` itself.
    pub fn without_lock(mut self) -> Self {
        self.needs_lock = false;
        self
    }

    /// For a task whose body may hold secrets. Its `request` then has only the names in the path.
    pub fn with_secret_body(mut self) -> Self {
        self.has_secret_body = true;
        self
    }

    /// The names of the parameters in its path.
    pub fn parameters(&self) -> impl Iterator<Item = &'static str> {
        let segments = self.path.split('/');
        segments.filter_map(|it| it.strip_prefix('{')?.strip_suffix('}'))
    }
}

impl Call {
    /// Runs `work` with a client, once few enough other requests have one.
    pub async fn ask(
        self,
        work: impl FnOnce(&Self, &mut Client) -> ApiResult<Response> + Send + 'static,
    ) -> ApiResult<Response> {
        self.query::<NoQuery>()?;
        // Asking boards that are known to be gone would only make the caller wait.
        let latest = self.app.monitor.latest();
        if latest.overview.unreachable.is_some() {
            latest.overview.current_status()?;
        }
        let slot = wait_for_slot(&self.app.query_slots, "the boards").await?;
        blocking(move || {
            let _slot = slot;
            work(&self, &mut self.app.connector.client()?).map_err(|it| self.who.censor(it))
        })
        .await
    }
}

/// Waits for a turn to ask `whom`, which lasts until the result is dropped.
pub async fn wait_for_slot(slots: &Arc<Semaphore>, whom: &str) -> ApiResult<impl Send + use<>> {
    let slot = timeout(QUERY_QUEUE_TIMEOUT, slots.clone().acquire_owned()).await;
    let busy = |_| Code::Busy.error(format!("too many requests wait for {whom}: try again"));
    Ok(slot.map_err(busy)?)
}
