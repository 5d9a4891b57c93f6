//! From a socket to a route's handler.
//!
//! `listen` accepts connections, `guard` checks where a request comes from, and `call` checks who sends it. `route`
//! describes one route, from which both the router and `openapi` are made. `page` serves the web page's files.

mod call;
mod guard;
mod listen;
pub mod openapi;
mod page;
mod route;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use hearth_client::Code;
use serde::Serialize;

use crate::app::App;
use crate::encoding::to_json;
use crate::error::ApiError;
use crate::limits::LOGIN_WINDOW;

pub use call::{Call, blocking};
pub use guard::{Peer, host_name};
pub use listen::{Listen, Listener, TlsFiles};
pub use route::{Address, Content, NoQuery, Route, route, schema_of, wait_for_slot};

/// What the paths of all routes begin with.
pub const API_PREFIX: &str = "/api/v1";

pub fn router(app: &Arc<App>, routes: Vec<Route>) -> Router {
    let mut router = page::router();
    for route in routes {
        let (app, path) = (app.clone(), format!("{API_PREFIX}{}", route.path));
        let method = MethodFilter::try_from(route.method.clone()).expect("a standard method");
        let route = Arc::new(route);
        let handler = |names: Result<Path<_>, PathRejection>, request: Request| async move {
            let names = names.ok().map(|it| it.0);
            call::dispatch(app, route, names, request)
                .await
                .into_response()
        };
        router = router.route(&path, on(method, handler));
    }
    let advice = format!("{API_PREFIX}/openapi.json lists the routes");
    let no_route = ApiError::not_found(format!("there is no such path: {advice}"));
    let no_method = ApiError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        Code::InvalidRequest.as_str(),
        format!("this path does not take this method: {advice}"),
    );
    router
        .fallback(|| async { no_route })
        .method_not_allowed_fallback(|| async { no_method })
}

pub fn json_response(value: &impl Serialize) -> Response {
    typed_response("application/json", to_json(value) + "\n")
}

pub fn typed_response(content_type: &'static str, body: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, content_type)], body.into()).into_response()
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, json_response(&self)).into_response();
        let headers = response.headers_mut();
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        } else if status == StatusCode::TOO_MANY_REQUESTS {
            headers.insert(header::RETRY_AFTER, LOGIN_WINDOW.as_secs().into());
        }
        response
    }
}
