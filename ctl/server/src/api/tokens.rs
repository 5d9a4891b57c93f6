//! Lists, creates and revokes tokens. These are not tasks, since a task's result is stored and a token must not be.

use std::num::NonZeroU32;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Access::Cluster;
use crate::access::Role::{self, Admin};
use crate::access::{NewToken, TokenInfo};
use crate::error::{ApiError, ApiResult};
use crate::http::{Call, Content, NoQuery, Route, blocking, json_response, route, schema_of};

/// Asks for a token.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CreateToken {
    /// The name under which its changes are logged.
    name: String,
    role: Role,
    /// The guests that an operator or a viewer is limited to.
    #[serde(default)]
    guests: Vec<String>,
    /// For how many seconds it is valid. The default and the most is the time that your own token has left.
    lifetime_s: Option<NonZeroU32>,
}

#[derive(Serialize, JsonSchema)]
struct CreatedToken {
    name: String,
    /// The secret, which no other answer has.
    token: String,
}

#[derive(Serialize, JsonSchema)]
struct TokenList {
    tokens: Vec<ListedToken>,
}

#[derive(Serialize, JsonSchema)]
struct ListedToken {
    #[serde(flatten)]
    info: TokenInfo,
    /// The tokens that were created with it, or with those in turn. They are revoked with it.
    descendants: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct RevokedTokens {
    /// The names of the token and its descendants.
    revoked: Vec<String>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_tokens", "GET /tokens")
            .local(Cluster(Admin), list)
            .summary("List the tokens, without their secrets"),
        route("create_token", "POST /tokens")
            .custom(Cluster(Admin), create)
            .summary("Create a token, which ends with your own at the latest")
            .description(
                "It is not a task. The session of a link creates tokens that do not end with it.",
            )
            .taking(Content::Json(schema_of::<CreateToken>))
            .returning(Content::Json(schema_of::<CreatedToken>)),
        route("revoke_token", "DELETE /tokens/{name}")
            .local(Cluster(Admin), revoke)
            .summary("Revoke a token, and those that were created with it")
            .description(
                "It is not a task. The name `local` ends the sessions that links have begun.",
            ),
    ]
}

fn list(call: &Call, NoQuery {}: NoQuery) -> ApiResult<TokenList> {
    let mut tokens = Vec::new();
    for info in call.app.credentials.list()? {
        let descendants = call.app.credentials.descendants(&info.name)?;
        tokens.push(ListedToken { info, descendants });
    }
    Ok(TokenList { tokens })
}

async fn create(call: Call, body: Body) -> ApiResult<Response> {
    call.query::<NoQuery>()?;
    let CreateToken {
        name,
        role,
        guests,
        lifetime_s,
    } = Call::parse(&Call::read_object(&call.parts, body).await?.into())?;
    // Browsers drop these from a path, so the page could not revoke such a token.
    if matches!(name.as_str(), "." | "..") {
        return Err(ApiError::invalid("a token's name cannot be . or .."));
    }
    blocking(move || {
        // The sender may have held the body back until after a revocation.
        if !call.is_still_authorized() {
            return Err(call.app.refuse_login(&call.parts));
        }
        let lifetime = lifetime_s.map(|it| Duration::from_secs(it.get().into()));
        let request = NewToken {
            name: name.clone(),
            role,
            guests,
            lifetime,
        };
        let token = call.app.credentials.create_as(&call.who, &request)?;
        let action = format!("created token {name} with the role {role}");
        call.app.audit(&call.who, None, None, &action);
        Ok(json_response(&CreatedToken { name, token }))
    })
    .await
}

fn revoke(call: &Call, NoQuery {}: NoQuery) -> ApiResult<RevokedTokens> {
    let revoked = call.app.credentials.revoke(call.name("name"))?;
    for name in &revoked {
        call.app
            .audit(&call.who, None, None, &format!("revoked token {name}"));
    }
    Ok(RevokedTokens { revoked })
}
