//! The HTTP API and the web page of one Hearth cluster: what `hearth serve` and `hearth web` run.
//!
//! The server is a user of [`hearth_client`] like the commands, and no guest or failover depends on it. It knows no
//! command line, signal or lab: its caller supplies a [`Host`]. `docs/internals/server.md` has the design.
//!
//! # Modules, in reading order
//!
//! | subject | modules |
//! |---|---|
//! | vocabulary | `limits`, `quota`, `error`, `host`, `clock`, `encoding`, `threads`, `app` |
//! | from socket to handler | `http` |
//! | who may do what | `access` |
//! | the routes | `api` |
//! | talking to boards | `connector`, `monitor`, `tasks`, `consoles` |
//! | what it does unasked | `schedule`, `notify` |
//! | running in its own cluster | `guest` |
//! | what is stored | `state`, `database`, `history`, `images` |
//! | `hearth metrics --listen`, which needs none of the above | `exporter` |
#![forbid(unsafe_code)]

#[macro_use(text)]
extern crate hearth_client;

mod access;
mod api;
mod app;
mod clock;
mod connector;
mod consoles;
mod database;
mod encoding;
mod error;
mod exporter;
mod guest;
mod history;
mod host;
mod http;
mod images;
mod limits;
mod monitor;
mod notify;
mod quota;
mod schedule;
mod state;
mod tasks;
mod threads;

use std::sync::Arc;

use hearth_client::{CancelToken, Code, ConfigSource, Result};

pub use access::{Credentials, NewToken, Role, TokenInfo};
pub use exporter::Exporter;
pub use guest::GuestServer;
pub use host::{Host, Lab, LabAction, LabBoard};
pub use http::{Listen, TlsFiles};
pub use notify::{TestedTarget, test_notifications};
pub use state::StateFolder;

use app::App;
use http::Listener;
use limits::WORKER_THREADS;
use state::ServerLock;

/// What a server does besides answering requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duties {
    /// Nothing, so that it can run beside the one that has the duties.
    None,
    /// It keeps the schedule of backups, and sends notifications and heartbeats.
    All,
}

/// A server that has its socket and its state folder. It starts no thread before [`run`](Self::run).
pub struct Server {
    app: Arc<App>,
    listener: Listener,
    _lock: ServerLock,
}

impl Server {
    /// Takes the state folder, and listens.
    ///
    /// # Errors
    /// The configuration or key cannot be read, `listen` would expose the API unencrypted, its port is taken
    /// ([`Code::AlreadyExists`]), or another server has the folder ([`Code::Busy`]).
    pub fn bind(
        source: ConfigSource,
        folder: &StateFolder,
        listen: &Listen,
        host: Box<dyn Host>,
    ) -> Result<Self> {
        let mut lock = folder.lock()?;
        let listener = match &listen.tls {
            Some(tls) if host.environment().is_inside_cluster() => {
                Listener::bind_for_any_host(listen.address, Some(tls))?
            }
            _ => Listener::bind(listen)?,
        };
        let app = Arc::new(App::open(source, folder, host)?);
        lock.announce(listener.url())?;
        Ok(Self {
            app,
            listener,
            _lock: lock,
        })
    }

    /// The address of the page, without a trailing slash.
    pub fn url(&self) -> &str {
        self.listener.url()
    }

    /// Serves until `stop` is cancelled. It then cancels the tasks, and waits until they have cleaned up.
    ///
    /// # Errors
    /// Threads cannot be started.
    pub fn run(self, duties: Duties, stop: &CancelToken) -> Result<()> {
        let failed = |error| Code::Failed.error(format!("cannot start the server: {error}"));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(WORKER_THREADS)
            .thread_stack_size(limits::STACK_BYTES)
            .enable_all()
            .build()
            .map_err(failed)?;
        monitor::start(&self.app, stop).map_err(failed)?;
        if duties == Duties::All {
            self.app.monitor.announce_duties();
            notify::start(&self.app, stop).map_err(failed)?;
            schedule::start(&self.app, stop).map_err(failed)?;
        }
        let router = http::router(&self.app, api::routes());
        let served = runtime.block_on(self.listener.serve(router, stop));
        self.app.tasks.shut_down();
        // Open streams and consoles would never end by themselves.
        runtime.shutdown_background();
        served.map_err(failed)
    }
}

/// The API's OpenAPI 3.1 document.
pub fn openapi() -> serde_json::Value {
    http::openapi::document(&api::routes())
}
