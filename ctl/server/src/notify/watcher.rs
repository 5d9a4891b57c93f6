//! The thread that shows the reporter what the monitor sees, and keeps a courier running for each target.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_client::{CancelToken, Code, Result};
use hearth_pack::notify::NotifyTarget;

use super::courier::Courier;
use super::format::Notification;
use super::outbox::Progress;
use super::reporter::Observation;
use super::send::send;
use crate::app::App;
use crate::clock::now_ms;
use crate::history::EventFilter;
use crate::limits::{DELIVERY_TIMEOUT, LONGEST_RETRY, MAX_PAGE};
use crate::threads::spawn;

const TICK: Duration = Duration::from_millis(500);
/// A longer time between two observations counts as this long. The server was stalled, and has seen nothing meanwhile.
const MAX_STEP: Duration = Duration::from_secs(2);

/// Starts the thread, which runs until `stop` is cancelled.
pub fn start(app: &Arc<App>, stop: &CancelToken) -> io::Result<()> {
    let mut watcher = Watcher {
        app: app.clone(),
        couriers: None,
        progress: None,
    };
    let stop = stop.clone();
    spawn("notify", move || {
        let clock = watcher.app.connector.environment().clock.clone();
        let (mut last, mut logged) = (clock.monotonic(), None);
        while !stop.is_cancelled() {
            let now = clock.monotonic();
            let stepped = watcher.step(now.saturating_sub(last).min(MAX_STEP));
            let trouble = stepped.err().map(|it| it.message);
            if let Some(line) = trouble.as_ref().filter(|_| trouble != logged) {
                watcher.app.log(line);
            }
            (last, logged) = (now, trouble);
            std::thread::sleep(TICK);
        }
    })
}

struct Watcher {
    app: Arc<App>,
    /// `None` until the configuration has been looked at. A courier's thread ends when it is no longer listed here.
    couriers: Option<Vec<Arc<Courier>>>,
    progress: Option<Progress>,
}

impl Watcher {
    fn step(&mut self, elapsed: Duration) -> Result<()> {
        self.follow_configuration()?;
        let couriers = self.couriers.clone().unwrap_or_default();
        let readers = couriers.iter().filter(|it| !it.is_heartbeat());
        let readers: Vec<_> = readers.map(|it| &it.target).collect();
        match readers.is_empty() {
            true => (self.progress, _) = (None, self.app.inbox.take()),
            false => self.observe(elapsed, &readers)?,
        }
        let statuses = couriers.iter().map(|it| it.status(&self.app.outbox));
        self.app
            .monitor
            .set_notify_targets(statuses.collect::<Result<_>>()?);
        Ok(())
    }

    fn follow_configuration(&mut self) -> Result<()> {
        let targets = self.app.connector.outline(|it| it.notify.targets.clone());
        let is_current =
            |couriers: &Vec<Arc<Courier>>| couriers.iter().map(|it| &it.target).eq(&targets);
        if self.couriers.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        let running = self.couriers.take().unwrap_or_default();
        let mut couriers = Vec::new();
        for target in targets {
            couriers.push(match running.iter().find(|it| it.target == target) {
                Some(courier) => courier.clone(),
                None => start_courier(&self.app, target)?,
            });
        }
        let readers = couriers.iter().filter(|it| !it.is_heartbeat());
        let names: Vec<_> = readers.map(|it| it.target.name.as_str()).collect();
        let dropped = self.app.outbox.keep_only(&names);
        self.couriers = Some(couriers);
        dropped
    }

    fn observe(&mut self, elapsed: Duration, targets: &[&NotifyTarget]) -> Result<()> {
        let (events, outbox) = (&self.app.events, &self.app.outbox);
        let newest = *events.subscribe().borrow();
        let is_first = self.progress.is_none();
        let progress = match &mut self.progress {
            Some(progress) => progress,
            empty => empty.insert(match outbox.progress()? {
                // If the event log was replaced, its numbers have started over.
                Some(mut stored) if stored.event <= newest => {
                    // The boards' history is behind it. What follows may be the loss of this server's own board.
                    if stored.event > 0 {
                        stored.reporter.end_warm_up();
                    }
                    stored
                }
                _ => Progress {
                    event: newest,
                    ..Progress::default()
                },
            }),
        };
        if is_first {
            outbox.commit(progress, &[], &[])?;
        }
        let (latest, mut records) = (self.app.monitor.latest(), Vec::new());
        let overview = &latest.overview;
        let of_tasks;
        let observation = match (&overview.unreachable, &overview.status) {
            (Some(outage), _) => Observation::Unreachable(&outage.trouble),
            (None, None) => return Ok(()),
            (None, Some(status)) => {
                let filter = EventFilter {
                    after: Some(progress.event),
                    limit: Some(MAX_PAGE),
                    ..EventFilter::default()
                };
                for event in events.list(&filter, &[])? {
                    progress.event = event.id;
                    records.push(event.record);
                }
                of_tasks = self.app.inbox.take();
                Observation::Cluster(status, &records, &of_tasks)
            }
        };
        let before = progress.reporter.fingerprint();
        let messages = progress.reporter.observe(elapsed, observation);
        // Events that are not stored as seen would be news again after a restart.
        if messages.is_empty() && records.is_empty() && progress.reporter.fingerprint() == before {
            return Ok(());
        }
        let lab = self.app.connector.environment().network_name();
        let now = now_ms().cast_unsigned();
        let date = |it| Notification::new(overview.cluster.clone(), lab.clone(), now, it);
        let notifications: Vec<_> = messages.into_iter().map(date).collect();
        for notification in &notifications {
            self.app
                .log(&format!("notification: {}", notification.message.title));
        }
        let names: Vec<_> = targets.iter().map(|it| it.name.as_str()).collect();
        outbox
            .commit(progress, &notifications, &names)
            .inspect_err(|_| {
                // A full disk must not silence the server. Each gets one attempt, since nothing can be kept.
                for notification in &notifications {
                    targets
                        .iter()
                        .for_each(|it| _ = send(&it.channel, notification, DELIVERY_TIMEOUT));
                }
            })
    }
}

fn start_courier(app: &Arc<App>, target: NotifyTarget) -> Result<Arc<Courier>> {
    let courier = Arc::new(Courier::new(target, DELIVERY_TIMEOUT));
    let (app, listed) = (app.clone(), Arc::downgrade(&courier));
    let work = move || {
        let (mut due, mut newest) = (Instant::now(), None);
        while let Some(courier) = listed.upgrade() {
            // A new message does not wait for the pause that an old one has earned.
            let queued = app.outbox.newest(&courier.target.name).unwrap_or(newest);
            if Instant::now() >= due || queued != newest {
                newest = queued;
                let pause = courier.attempt(&app.outbox, |line| app.log(line));
                due = Instant::now()
                    + pause
                        .inspect_err(|it| app.log(&it.message))
                        .unwrap_or(LONGEST_RETRY);
            }
            drop(courier);
            std::thread::sleep(TICK);
        }
    };
    spawn("courier", work)
        .map_err(|error| Code::Failed.error(format!("cannot start a thread: {error}")))?;
    Ok(courier)
}
