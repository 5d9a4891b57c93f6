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
    /// The JSON pointer to where its body may hold secrets. Its task does not keep a body that has anything there.
    pub secrets_at: Option<&'static str>,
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
            secrets_at: None,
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
        self.asking_with_query(access, move |call, client, NoQuery {}| answer(call, client))
    }

    /// The same for a route that takes a query.
    pub fn asking_with_query<Q, A>(
        self,
        access: Access,
        answer: impl Fn(&Call, &mut Client, Q) -> ApiResult<A> + Copy + Send + Sync + 'static,
    ) -> Route
    where
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        A: Serialize + JsonSchema + 'static,
    {
        let handler = move |call: Call, _| {
            call.ask(move |call, client, query| Ok(json_response(&answer(call, client, query)?)))
        };
        self.custom(access, handler)
            .with_query::<Q>()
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

    /// For a task whose body may hold secrets. Its `request` then has only the names in its path and its title.
    pub fn with_secret_body(self) -> Self {
        self.with_secrets_at("")
    }

    /// The same only for those bodies that have something at this JSON pointer.
    pub fn with_secrets_at(mut self, pointer: &'static str) -> Self {
        self.secrets_at = Some(pointer);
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
    pub async fn ask<Q: DeserializeOwned + Send + 'static>(
        self,
        work: impl FnOnce(&Self, &mut Client, Q) -> ApiResult<Response> + Send + 'static,
    ) -> ApiResult<Response> {
        let query = self.query()?;
        // Asking boards that are known to be gone would only make the caller wait.
        let latest = self.app.monitor.latest();
        if latest.overview.unreachable.is_some() {
            latest.overview.current_status()?;
        }
        let slot = wait_for_slot(&self.app.query_slots, "the boards").await?;
        blocking(move || {
            let _slot = slot;
            work(&self, &mut self.client()?, query).map_err(|it| self.who.censor(it))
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
