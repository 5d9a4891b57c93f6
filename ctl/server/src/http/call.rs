//! One request whose sender is known and allowed: the only way from the router into a handler.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::response::Response;
use hearth_client::Client;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::time::timeout;

use super::Peer;
use super::route::{Handler, Route};
use crate::access::{Access, Principal, Role};
use crate::app::App;
use crate::error::{ApiError, ApiResult};
use crate::limits::{MAX_BODY_BYTES, MAX_NAME_BYTES, READ_TIMEOUT};

/// Browsers cannot set a header on a WebSocket, so they offer a subprotocol of this prefix and the token.
const TOKEN_PROTOCOL: &str = "bearer.";

pub struct Call {
    pub app: Arc<App>,
    pub who: Principal,
    pub route: Arc<Route>,
    pub parts: Parts,
    /// The names in the path, by parameter.
    pub names: BTreeMap<String, String>,
    /// The token or session that it came with.
    pub secret: String,
}

/// Authenticates and authorises a request, and hands it to its route. `names` is `None` if the path is not UTF-8.
pub async fn dispatch(
    app: Arc<App>,
    route: Arc<Route>,
    names: Option<BTreeMap<String, String>>,
    request: Request,
) -> ApiResult<Response> {
    let (parts, body) = request.into_parts();
    let handler = match &route.handler {
        Handler::Public(handler) => return handler(app, parts, body).await,
        Handler::Authorized(handler) => handler,
    };
    let Some(secret) = secret_of(&parts.headers) else {
        return Err(ApiError::unauthorized(
            "send a token as `Authorization: Bearer TOKEN`; `hearth token create` makes one",
        ));
    };
    let sees_cluster = app.monitor.view().is_some();
    let Some(who) = app.authenticate(&secret)? else {
        return Err(app.refuse_login(&parts));
    };
    // Until the server sees the cluster, the names of the token's guests may be those of others.
    let is_overview = route.access == Access::Own(Role::Viewer);
    if who.is_scoped() && !sees_cluster && !is_overview {
        app.monitor.latest().overview.current_status()?;
        return Err(hearth_client::Code::Unreachable
            .error("the cluster has just answered: try again")
            .into());
    }
    let guest = names.as_ref().and_then(|it| it.get("guest"));
    route.access.check(&who, guest.map(String::as_str))?;
    // This only refuses early. The guard of the request's client decides, and does not rely on names.
    if route.access.role() > Some(Role::Viewer) && guest.is_some_and(|it| app.is_server_guest(it)) {
        who.require(
            Role::Admin,
            "the server guest holds the cluster's key, so this",
        )?;
    }
    let names = names.filter(|it| it.values().all(|name| is_name(name)));
    let call = Call {
        names: names
            .ok_or_else(|| ApiError::not_found("nothing can have the name in this path"))?,
        route: route.clone(),
        app,
        who,
        parts,
        secret,
    };
    handler(call, body).await
}

fn secret_of(headers: &HeaderMap) -> Option<String> {
    let text = |name| headers.get(name)?.to_str().ok();
    let bearer = text(header::AUTHORIZATION).and_then(|it| it.split_once(' '));
    let bearer = bearer.filter(|it| it.0.eq_ignore_ascii_case("bearer"));
    let offered = || {
        let mut protocols = text(header::SEC_WEBSOCKET_PROTOCOL)?.split(',');
        protocols.find_map(|it| it.trim().strip_prefix(TOKEN_PROTOCOL))
    };
    bearer
        .map(|it| it.1.trim())
        .or_else(offered)
        .map(String::from)
}

fn is_name(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_graphic())
}

impl App {
    /// The holder of a token or session, with the names that its guests have now.
    fn authenticate(&self, secret: &str) -> hearth_client::Result<Option<Principal>> {
        match self.credentials.authenticate(secret)? {
            Some(who) if who.is_scoped() => {
                self.monitor.follow_guests(&self.credentials)?;
                self.credentials.authenticate(secret)
            }
            other => Ok(other),
        }
    }

    fn is_server_guest(&self, name: &str) -> bool {
        let latest = self.monitor.latest();
        let mut guests = latest.overview.status.iter().flat_map(|it| &it.guests);
        guests.any(|it| it.holds_key && it.name == name)
    }

    /// Refuses a sign-in if its address has had too many failed ones.
    pub fn check_login_rate(&self, parts: &Parts) -> ApiResult<()> {
        match self.throttle.is_blocked(peer_of(parts), Instant::now()) {
            true => Err(ApiError::too_many(
                "too many failed sign-ins from this address: try again in a minute",
            )),
            false => Ok(()),
        }
    }

    /// Counts and logs a secret that is not valid. Valid tokens from the same address keep working.
    pub fn refuse_login(&self, parts: &Parts) -> ApiError {
        if let Err(blocked) = self.check_login_rate(parts) {
            return blocked;
        }
        self.throttle.count_failure(peer_of(parts), Instant::now());
        self.log(&format!("failed sign-in from {}", peer_of(parts)));
        ApiError::unauthorized("the token is unknown, has expired, or was revoked")
    }
}

fn peer_of(parts: &Parts) -> IpAddr {
    let peer = parts.extensions.get::<Peer>();
    peer.map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.0)
}

impl Call {
    /// The name that the path has for `parameter`.
    pub fn name(&self, parameter: &str) -> &str {
        self.names.get(parameter).map_or("", String::as_str)
    }

    /// A client for reading, with no more authority than the token has.
    pub fn client(&self) -> ApiResult<Client> {
        let mut client = self.app.connector.client()?;
        client.restrict(self.who.authority());
        Ok(client)
    }

    pub fn query<Q: DeserializeOwned>(&self) -> ApiResult<Q> {
        let query = self.parts.uri.query().unwrap_or_default();
        serde_urlencoded::from_str(query)
            .map_err(|it| ApiError::invalid(format!("in the query: {it}")))
    }

    /// Whether the token has neither expired nor been revoked since the request came, and its guests have their names.
    pub fn is_still_authorized(&self) -> bool {
        matches!(self.app.authenticate(&self.secret), Ok(Some(it)) if it.guests == self.who.guests)
    }

    /// Reads a body that is a JSON object. An empty one counts as `{}`.
    pub async fn read_object(parts: &Parts, body: Body) -> ApiResult<Map<String, Value>> {
        let too_large =
            || ApiError::too_large(format!("a JSON body has at most {MAX_BODY_BYTES} bytes"));
        if Self::declared_length(parts).is_some_and(|it| it > MAX_BODY_BYTES as u64) {
            return Err(too_large());
        }
        let read = timeout(READ_TIMEOUT, axum::body::to_bytes(body, MAX_BODY_BYTES)).await;
        let bytes = read.map_err(|_| ApiError::too_slow("the body did not arrive in time"))?;
        match bytes.map_err(|_| too_large())? {
            bytes if bytes.is_empty() => Ok(Map::new()),
            bytes => serde_json::from_slice(&bytes).map_err(|error| {
                ApiError::invalid(format!("the body is not a JSON object: {error}"))
            }),
        }
    }

    pub fn declared_length(parts: &Parts) -> Option<u64> {
        let length = parts.headers.get(header::CONTENT_LENGTH)?;
        length.to_str().ok()?.parse().ok()
    }

    /// Converts a body. The error names the key that is wrong.
    pub fn parse<R: DeserializeOwned>(body: &Value) -> ApiResult<R> {
        serde_path_to_error::deserialize(body)
            .map_err(|it| ApiError::invalid(format!("in the body: {it}")))
    }
}

/// Runs `work` on a thread that may block.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> ApiResult<T> + Send + 'static,
) -> ApiResult<T> {
    let joined = tokio::task::spawn_blocking(work).await;
    joined.map_err(|error| ApiError::internal(format!("the request has failed: {error}")))?
}
