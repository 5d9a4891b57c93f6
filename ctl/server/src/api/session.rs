//! Signing in and out, and the OpenAPI document.

use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::access::Access::Own;
use crate::access::Principal;
use crate::access::Role::Viewer;
use crate::app::App;
use crate::encoding::to_json;
use crate::error::ApiResult;
use crate::http::{
    Call, Content, NoQuery, Route, blocking, json_response, route, schema_of, typed_response,
};

const SIGN_IN: &str =
    "The page does this so as not to keep the token. Programs send their token directly.";

static DOCUMENT: LazyLock<String> = LazyLock::new(|| to_json(&crate::openapi()));

/// Asks for a session.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SignIn {
    /// A token, or the code in a link of `hearth web`.
    token: String,
}

/// A browser's session.
#[derive(Serialize, JsonSchema)]
struct Session {
    /// It is used like a token, and ends with its token, or after a week.
    session: String,
    /// Whose it is.
    user: Principal,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("openapi", "GET /openapi.json")
            .public(|_, _, _| {
                Box::pin(blocking(|| {
                    Ok(typed_response("application/json", DOCUMENT.as_str()))
                }))
            })
            .summary("Get this document")
            .returning(Content::Json(schema_of::<Value>)),
        route("sign_in", "POST /session")
            .public(|app, parts, body| Box::pin(sign_in(app, parts, body)))
            .summary("Exchange a token or a link's code for a session")
            .description(SIGN_IN)
            .taking(Content::Json(schema_of::<SignIn>))
            .returning(Content::Json(schema_of::<Session>)),
        route("whoami", "GET /session")
            .local(Own(Viewer), |call, NoQuery {}| Ok(call.who.clone()))
            .summary("Show the token's name, role and guests"),
        route("sign_out", "DELETE /session")
            .custom(Own(Viewer), |call: Call, _| {
                blocking(move || {
                    call.query::<NoQuery>()?;
                    call.app.credentials.sign_out(&call.secret)?;
                    Ok(StatusCode::NO_CONTENT.into_response())
                })
            })
            .summary("End a session; a token stays valid"),
    ]
}

async fn sign_in(app: Arc<App>, parts: Parts, body: Body) -> ApiResult<Response> {
    app.check_login_rate(&parts)?;
    let SignIn { token } = Call::parse(&Call::read_object(&parts, body).await?.into())?;
    blocking(move || {
        let found = app.credentials.sign_in(token.trim())?;
        let (session, user) = found.ok_or_else(|| app.refuse_login(&parts))?;
        app.audit(&user, None, None, "signed in");
        Ok(json_response(&Session { session, user }))
    })
    .await
}
