//! Watches the cluster, so that a request for its status never has to ask a board.
//!
//! Four threads feed one [`Overview`]. They are separate because a board that dies holds up whoever is asking it, and
//! the cluster's reaction must show meanwhile.
//!
//! | thread | does |
//! |---|---|
//! | `follow` | keeps the view of the cluster state fresh |
//! | `survey` | asks each board for its load, disk and alerts |
//! | `record` | copies events into the log, and ties new tokens to their guests |
//! | `supervise` | notices an outage, a changed configuration, and a lab's plugs |

mod overview;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hearth_client::connection::Follower;
use hearth_client::events::EventStream;
use hearth_client::status::{BoardLoss, StatusDetails};
use hearth_client::{CancelToken, Client, ClusterView, Result};
use tokio::sync::watch;

use crate::access::Credentials;
use crate::app::App;
use crate::clock::{now_ms, now_s};
use crate::notify::TargetStatus;
use crate::threads::{lock, spawn};

pub use overview::{Outage, Overview, Published};

/// How often each thread looks for work, and so how often the cluster is asked for changes.
const TICK: Duration = Duration::from_millis(80);
/// The pause before a client that has failed is replaced.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often boards are asked for their details.
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);
/// How often guests' agents are asked and pools are listed, and a key is chosen again during a rotation.
const SLOW_INTERVAL: Duration = Duration::from_secs(15);
/// How often the configuration and a lab are looked at, and events are fetched while the cluster changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// The cluster counts as unreachable when no board has answered for this long.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);

pub struct Monitor {
    inputs: Mutex<Inputs>,
    /// When a board last answered, by the boards' clock and by the time of day.
    contact: Mutex<(Option<Duration>, i64)>,
    published: watch::Sender<Arc<Published>>,
    /// How often the cluster has answered whether anything has changed.
    polls: AtomicU64,
}

/// What an overview is made from.
struct Inputs {
    view: Option<Arc<ClusterView>>,
    details: Option<Arc<StatusDetails>>,
    overview: Overview,
}

impl Monitor {
    pub fn new(cluster: String, is_inside: bool) -> Self {
        let overview = Overview {
            cluster,
            is_inside,
            ..Overview::default()
        };
        Self {
            published: watch::Sender::new(Arc::new(Published::new(overview.clone()))),
            polls: AtomicU64::new(0),
            contact: Mutex::new((None, now_ms())),
            inputs: Mutex::new(Inputs {
                view: None,
                details: None,
                overview,
            }),
        }
    }

    pub fn latest(&self) -> Arc<Published> {
        self.published.borrow().clone()
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<Published>> {
        self.published.subscribe()
    }

    pub fn announce_duties(&self) {
        self.update(|inputs| inputs.overview.has_duties = true);
    }

    pub fn set_notify_targets(&self, targets: Vec<TargetStatus>) {
        if targets != self.latest().overview.notify {
            self.update(|inputs| inputs.overview.notify = targets);
        }
    }

    /// The newest view; `None` while the cluster is out of reach.
    pub fn view(&self) -> Option<Arc<ClusterView>> {
        lock(&self.inputs).view.clone()
    }

    /// Brings the guests of tokens up to date with the newest view.
    pub fn follow_guests(&self, credentials: &Credentials) -> Result<()> {
        // The lock keeps an older view from being the last that is recorded.
        let inputs = lock(&self.inputs);
        let view = inputs.view.as_ref();
        view.map_or(Ok(()), |it| credentials.follow_guests(it))
    }

    /// Waits until the overview shows what the cluster has decided by now, the cluster is out of reach, or `gives_up`.
    pub fn catch_up(&self, gives_up: impl Fn() -> bool) {
        // The poll in flight may have been answered already.
        let wanted = self.polls.load(Ordering::Acquire) + 2;
        while self.polls.load(Ordering::Acquire) < wanted && self.view().is_some() && !gives_up() {
            std::thread::sleep(TICK / 8);
        }
    }

    /// Changes an input, and publishes the overview if that differs then. A view alone is not published, since only
    /// the details can tell that the cluster is well.
    fn update(&self, change: impl FnOnce(&mut Inputs)) {
        let inputs = &mut *lock(&self.inputs);
        change(inputs);
        if let (Some(view), Some(details)) = (&inputs.view, &inputs.details) {
            let status = details.status(view);
            inputs.overview.losses = BoardLoss::all(view, &status);
            inputs.overview.status = Some(status);
            inputs.overview.unreachable = None;
        }
        let next = Published::new(inputs.overview.clone());
        if next.overview_json != self.latest().overview_json {
            self.published.send_replace(Arc::new(next));
        }
    }

    fn report_outage(&self, trouble: String) {
        let since_unix_ms = lock(&self.contact).1;
        self.update(|inputs| {
            (inputs.view, inputs.details) = (None, None);
            inputs.overview.unreachable = Some(Outage {
                trouble,
                since_unix_ms,
            });
        });
    }
}

/// Starts the threads, which run until `stop` is cancelled.
pub fn start(app: &Arc<App>, stop: &CancelToken) -> io::Result<()> {
    let threads = [
        ("follow", Watcher::follow as fn(&Watcher)),
        ("survey", Watcher::survey),
        ("record", Watcher::record),
        ("supervise", Watcher::supervise),
    ];
    for (name, work) in threads {
        let (app, stop) = (app.clone(), stop.clone());
        spawn(name, move || work(&Watcher { app, stop }))?;
    }
    Ok(())
}

struct Watcher {
    app: Arc<App>,
    stop: CancelToken,
}

impl Watcher {
    /// Calls `step` every tick. Its client and state are replaced after an error or a change of the configuration.
    fn repeat<S: Default>(
        &self,
        step: impl Fn(&mut Client, &mut S) -> Result<()>,
        on_error: impl Fn(hearth_client::Error),
    ) {
        let connector = &self.app.connector;
        while !self.stop.is_cancelled() {
            let generation = connector.generation();
            let ended = connector.client().and_then(|mut client| {
                let mut state = S::default();
                while !self.stop.is_cancelled() && connector.generation() == generation {
                    step(&mut client, &mut state)?;
                    std::thread::sleep(TICK);
                }
                Ok(())
            });
            if let Err(error) = ended {
                on_error(error);
                std::thread::sleep(RETRY_PAUSE);
            }
        }
    }

    fn follow(&self) {
        let monitor = &self.app.monitor;
        let step = |client: &mut Client, follower: &mut Follower| {
            let view = follower.poll(client)?;
            *lock(&monitor.contact) = (Some(client.clock.monotonic()), now_ms());
            if view.is_some() {
                monitor.update(|inputs| inputs.view = view);
            }
            monitor.polls.fetch_add(1, Ordering::Release);
            Ok(())
        };
        self.repeat(step, |error| monitor.report_outage(error.message.into()));
    }

    fn survey(&self) {
        let App { monitor, load, .. } = &*self.app;
        let step = |client: &mut Client, (quick, slow): &mut (Timer, Timer)| {
            let earlier = lock(&monitor.inputs).details.clone();
            let is_due = |_: &_| quick.is_due(client, SURVEY_INTERVAL) || earlier.is_none();
            let Some(view) = monitor.view().filter(is_due) else {
                return Ok(());
            };
            let mut details = StatusDetails::ask(client, &view)?;
            match earlier {
                Some(earlier) => {
                    details.keep_expensive(&earlier);
                    if slow.is_due(client, SLOW_INTERVAL) {
                        details.ask_expensive(client, &view)?;
                    }
                }
                // The first status should not wait for guests' agents.
                None => (*quick, *slow) = Default::default(),
            }
            monitor.update(|inputs| inputs.details = inputs.view.is_some().then(|| details.into()));
            if let Ok(status) = monitor.latest().overview.current_status() {
                self.app.log_failure(load.record(status, now_s()));
            }
            Ok(())
        };
        // The follower meets the same error, and reports it.
        self.repeat(step, drop);
    }

    fn record(&self) {
        let step = |client: &mut Client, state: &mut Recorder| {
            let Some(view) = self.app.monitor.view() else {
                return Ok(());
            };
            let interval = match state.index == view.state.index.0 {
                true => SURVEY_INTERVAL,
                false => CHECK_INTERVAL,
            };
            if state.timer.is_due(client, interval) {
                state.index = view.state.index.0;
                let App {
                    monitor,
                    credentials,
                    ..
                } = &*self.app;
                self.app.log_failure(monitor.follow_guests(credentials));
                let events = state.stream.poll_view(client, &view);
                let era = format!("{}-{}", view.era.generation, view.era.nonce);
                if !events.is_empty() {
                    // After a failure the stream starts over, and offers these events again.
                    self.app.events.add(&era, &events, view.unix_ms)?;
                }
            }
            Ok(())
        };
        self.repeat(step, |error| {
            if error.code == hearth_client::Code::Failed {
                self.app.log(&error.message);
            }
        });
    }

    fn supervise(&self) {
        let (monitor, connector) = (&self.app.monitor, &self.app.connector);
        let environment = connector.environment();
        let (started, mut rotation) = (environment.clock.monotonic(), Timer::default());
        while !self.stop.is_cancelled() {
            self.app.log_failure(connector.reload());
            if rotation.is_due(environment, SLOW_INTERVAL) {
                connector.choose_key_again();
            }
            let latest = monitor.latest();
            let contact = lock(&monitor.contact).0.unwrap_or(started);
            let silence = environment.clock.monotonic().saturating_sub(contact);
            if silence > OUTAGE_AFTER && latest.overview.unreachable.is_none() {
                let cluster = &latest.overview.cluster;
                monitor.report_outage(format!("no board of cluster {cluster} answers"));
            }
            let lab = self.app.host.lab().and_then(|lab| lab.boards().ok());
            if lab != latest.overview.lab {
                monitor.update(|inputs| inputs.overview.lab = lab);
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    }
}

#[derive(Default)]
struct Recorder {
    stream: EventStream,
    timer: Timer,
    /// The log index of the view that was looked at last.
    index: u64,
}

/// Paces something that repeats, by the boards' clock. It is due at first.
#[derive(Default)]
struct Timer(Option<Duration>);

impl Timer {
    fn is_due(&mut self, environment: &hearth_client::Environment, interval: Duration) -> bool {
        let now = environment.clock.monotonic();
        let is_due = self
            .0
            .is_none_or(|last| now.saturating_sub(last) >= interval);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}
