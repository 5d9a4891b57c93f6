//! The threads that keep the server guest's configuration and certificate current.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_client::kept_config::{follow, is_followed};
use hearth_client::{CancelToken, Code, Result};

use super::GuestServer;
use crate::Server;
use crate::app::App;
use crate::threads::spawn;

const TICK: Duration = Duration::from_millis(500);
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// How often the self-signed certificate is compared with the clock and the address.
const RENEWAL_INTERVAL: Duration = Duration::from_mins(1);

/// Starts the threads, which run until `stop` is cancelled.
pub fn start(guest: GuestServer, server: &Server, stop: &CancelToken) -> Result<()> {
    let (path, mut checked) = (guest.source.cluster.clone(), None);
    repeat("configuration", &server.app, stop, move |app| {
        // Without a leader, a board's state may name an older configuration.
        let Some(view) = app.monitor.view().filter(|it| it.leader.is_some()) else {
            return Ok(());
        };
        let version = Some((view.state.index, app.connector.generation()));
        // A configuration that was delivered lacks the firmware that its lock names.
        if checked.is_none() || version != checked && !is_followed(&path, &view)? {
            let merged = follow(&mut app.connector.client_for_change()?)?;
            for name in merged.taken.iter().chain(&merged.conflicts) {
                app.log(&format!("took {name} from the cluster's configuration"));
            }
        }
        checked = version;
        Ok(())
    })?;

    let (tls, certificates) = (server.listener.tls(), guest.certificates());
    let (mut renewed, mut loaded) = (Instant::now(), None);
    repeat("certificate", &server.app, stop, move |_| {
        if renewed.elapsed() >= RENEWAL_INTERVAL {
            renewed = Instant::now();
            guest.renew_certificate()?;
        }
        let contents = Some(certificates.contents());
        if contents != loaded {
            tls.load(&certificates.current())?;
            loaded = contents;
        }
        Ok(())
    })
}

/// Calls `step` every tick, on a thread of its own. An error that repeats is logged once.
fn repeat(
    name: &str,
    app: &Arc<App>,
    stop: &CancelToken,
    mut step: impl FnMut(&App) -> Result<()> + Send + 'static,
) -> Result<()> {
    let (app, stop, mut logged) = (app.clone(), stop.clone(), None);
    let work = move || {
        while !stop.is_cancelled() {
            let trouble = step(&app).err().map(|it| it.message);
            if let Some(line) = trouble.as_ref().filter(|_| trouble != logged) {
                app.log(line);
            }
            std::thread::sleep(if trouble.is_some() {
                FAILURE_PAUSE
            } else {
                TICK
            });
            logged = trouble;
        }
    };
    spawn(name, work).map_err(|error| Code::Failed.error(format!("cannot start a thread: {error}")))
}
