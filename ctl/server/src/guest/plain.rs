//! Plain HTTP, which has the guest's health check and sends all other requests on to HTTPS.
//!
//! The check needs neither key nor quorum, since restarting the guest would bring neither.

use std::net::SocketAddr;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::Redirect;
use axum::routing::get;
use hearth_client::{CancelToken, Code, Result};

use super::{HTTPS_PORT, https_url};
use crate::http::{Listener, host_name};
use crate::threads::spawn;

const HTTP_PORT: u16 = 80;

/// Starts the thread for a server at the address `https`, and returns its own URL.
pub fn start(https: SocketAddr, stop: &CancelToken) -> Result<String> {
    let port = if https.port() == HTTPS_PORT {
        HTTP_PORT
    } else {
        0
    };
    let listener = Listener::bind_for_any_host(SocketAddr::new(https.ip(), port), None)?;
    let redirect = move |headers: HeaderMap, uri: Uri| async move {
        let host = headers
            .get(header::HOST)
            .and_then(|it| host_name(it.to_str().ok()?));
        let path = uri.path_and_query().map_or("/", |it| it.as_str());
        // Browsers would remember a permanent redirect when the address has passed to another machine.
        let redirect = host.map(|it| Redirect::temporary(&(https_url(&it, https.port()) + path)));
        redirect.ok_or(StatusCode::BAD_REQUEST)
    };
    let router = Router::new()
        .route("/health", get(|| async { "ok\n" }))
        .fallback(redirect);
    let (url, stop) = (listener.url().to_owned(), stop.clone());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    // If this ends early, the check fails and the cluster restarts the guest.
    let started = runtime.and_then(|it| {
        spawn("plain", move || {
            drop(it.block_on(listener.serve(router, &stop)))
        })
    });
    started.map_err(|error| Code::Failed.error(format!("cannot start the server: {error}")))?;
    Ok(url)
}
