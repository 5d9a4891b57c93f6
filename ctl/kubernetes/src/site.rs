//! Runs the operator of one site.

use std::convert::Infallible;
use std::time::Duration;

use hearth_client::{ConfigSource, Environment};
use hearth_fleet::resources::{Kind, site_namespace};
use hearth_fleet::site::SiteOperator;
use hearth_fleet::{Now, Write};
use tokio::runtime::Handle;
use tokio::sync::oneshot::Receiver;
use tokio::time::{sleep, timeout};

use crate::api::{ApiServer, Error, Written};
use crate::cluster::{Cluster, Ended, Polled};
use crate::election::{Candidate, Election, SITE_LEASE, Session};
use crate::user_data;
use crate::watch::{Change, Watches};

/// The pause between two polls while the cluster is about to change, and otherwise.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a poll also asks for what is not in the cluster state, such as learned addresses and free space.
const THOROUGH_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often a long task's progress is written.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a write has failed without harm to the session.
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);
const REFUSAL_PAUSE: Duration = Duration::from_secs(15);
/// How long an operator that is ending waits for its cancelled task to clean up.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// Which site an operator is for, and how it reaches its cluster.
#[derive(Clone)]
pub struct Settings {
    /// The namespace of the fleet's guests.
    pub fleet: String,
    /// The name of the `Site`.
    pub site: String,
    /// The cluster's configuration and key.
    pub source: ConfigSource,
    /// Its clock and network.
    pub environment: Environment,
}

/// Operates a site whenever this process leads, until `stop` completes.
///
/// # Errors
/// A thread cannot be started.
pub async fn run(
    api: ApiServer,
    settings: Settings,
    candidate: Candidate,
    stop: impl Future,
) -> std::io::Result<()> {
    let namespace = site_namespace(&settings.fleet, &settings.site);
    let election = Election::new(&api, &namespace, SITE_LEASE, candidate);
    let cluster = Cluster::new(&settings.source, &settings.environment)?;
    let mut runner = Runner {
        api: &api,
        namespace: &namespace,
        cluster: &cluster,
        operator: SiteOperator::new(&settings.site, ""),
        task: None,
    };
    tokio::select! {
        biased;
        never = election.guard(|| cluster.cancel()) => match never {},
        never = election.lead(async |session| runner.operate(session).await) => match never {},
        _ = stop => {}
    }
    cluster.cancel();
    // A standby must not begin while the task is still at work.
    if timeout(CLEAN_UP_TIMEOUT, async { runner.task?.await.ok() })
        .await
        .is_ok()
    {
        election.release().await;
    }
    Ok(())
}

/// What outlasts a session.
struct Runner<'a> {
    api: &'a ApiServer,
    namespace: &'a str,
    cluster: &'a Cluster,
    operator: SiteOperator,
    task: Option<Receiver<Ended>>,
}

/// When things were last done in a session, or may be done next.
#[derive(Default)]
struct Schedule {
    polled_at: Option<Duration>,
    thorough_poll_at: Duration,
    progress_at: Duration,
    writes_at: Duration,
}

/// Waits for a thread's answer, or for ever if none is due.
async fn reply<T>(receiver: Option<&mut Receiver<T>>) -> T {
    match receiver {
        Some(receiver) => receiver.await.expect("the cluster's threads do not panic"),
        None => std::future::pending().await,
    }
}

impl Runner<'_> {
    async fn operate(&mut self, session: &Session) -> Result<Infallible, Error> {
        self.operator.restart(&session.id);
        let mut watches = Watches::new(self.api);
        watches.follow(Kind::Site, Some(self.namespace));
        watches.follow(Kind::Placement, Some(self.namespace));
        while !watches.has_listed() {
            self.take_in(watches.next().await?);
        }
        let (mut schedule, mut poll) = (Schedule::default(), None);
        loop {
            while let Some(change) = watches.try_next()? {
                self.take_in(change);
            }
            self.tend_task(&mut schedule, session.now());
            let pause = self.tend_poll(&mut poll, &mut schedule, session.now());
            self.write(&mut schedule, session).await?;
            tokio::select! {
                change = watches.next() => self.take_in(change?),
                ended = reply(self.task.as_mut()) => self.finish_task(ended, session.now()),
                polled = reply(poll.as_mut().map(|it| &mut it.1)) => {
                    let round = poll.take().map_or(0, |it| it.0);
                    self.finish_poll(round, polled, &mut schedule, session.now());
                }
                () = sleep(pause) => {}
            }
        }
    }

    fn take_in(&mut self, change: Change) {
        match change {
            Change::Put(object) => self.operator.put(object),
            Change::Removed(object) => self.operator.remove(&object),
            Change::Lease(..) | Change::Listed => {}
        }
    }

    /// Starts the next task, or looks after the one that runs.
    fn tend_task(&mut self, schedule: &mut Schedule, now: Now) {
        if let Some(task) = self.operator.start_task(now) {
            let generation = task.order.generation;
            tracing::info!("{}, generation {generation}: {}", task.subject, task.action);
            let (api, namespace) = (self.api.clone(), self.namespace.to_string());
            let runtime = Handle::current();
            let read = move |name: &str| runtime.block_on(user_data::read(&api, &namespace, name));
            self.task = Some(self.cluster.start(task, read));
            schedule.progress_at = now.elapsed + PROGRESS_INTERVAL;
        } else if self.operator.is_task_obsolete() {
            self.cluster.cancel();
        } else if self.task.is_some() && now.elapsed >= schedule.progress_at {
            schedule.progress_at = now.elapsed + PROGRESS_INTERVAL;
            self.pass_on_remarks(now);
        }
    }

    fn pass_on_remarks(&mut self, now: Now) {
        let remarks = self.cluster.take_remarks();
        if let Some(progress) = remarks.progress {
            self.operator.progressed(progress);
        }
        for note in remarks.notes {
            tracing::info!("{note}");
            self.operator.noted(note, now);
        }
    }

    fn finish_task(&mut self, ended: Ended, now: Now) {
        self.task = None;
        self.pass_on_remarks(now);
        if let Err(error) = &ended {
            tracing::warn!("{error}");
        }
        self.operator.finish_task(ended, now);
    }

    /// Starts a poll if one is due. Returns how long the loop may sleep.
    fn tend_poll(
        &mut self,
        poll: &mut Option<(u64, Receiver<Polled>)>,
        schedule: &mut Schedule,
        now: Now,
    ) -> Duration {
        let interval = match self.operator.is_busy() {
            true => BUSY_POLL_INTERVAL,
            false => IDLE_POLL_INTERVAL,
        };
        let due_at = schedule
            .polled_at
            .map_or(Duration::ZERO, |it| it + interval);
        if poll.is_none() && now.elapsed >= due_at {
            let thorough = now.elapsed >= schedule.thorough_poll_at;
            if thorough {
                schedule.thorough_poll_at = now.elapsed + THOROUGH_POLL_INTERVAL;
            }
            let polled = self.cluster.poll(thorough, self.operator.marker());
            *poll = Some((self.operator.round(), polled));
        }
        match poll {
            Some(_) => interval,
            None => due_at - now.elapsed,
        }
    }

    fn finish_poll(&mut self, round: u64, polled: Polled, schedule: &mut Schedule, now: Now) {
        schedule.polled_at = Some(now.elapsed);
        match polled {
            Ok(found) => {
                let (report, events) = found.unzip();
                self.operator.observed(round, report);
                self.operator.happened(&events.unwrap_or_default(), now);
            }
            Err(error) => {
                if self.operator.unanswered(&error, now) {
                    tracing::warn!("{error}");
                }
                schedule.thorough_poll_at = Duration::ZERO;
            }
        }
    }

    async fn write(&mut self, schedule: &mut Schedule, session: &Session) -> Result<(), Error> {
        if session.now().elapsed < schedule.writes_at {
            return Ok(());
        }
        let writes: Vec<Write> = self.operator.writes(session.now());
        for write in &writes {
            let pause = match self.api.write(write).await {
                Ok(Written::Put(object)) => {
                    self.operator.put(object);
                    continue;
                }
                Ok(_) => continue,
                Err(Error::Conflict) => CONFLICT_PAUSE,
                Err(Error::Refused(why)) => {
                    tracing::warn!("the API server refuses: {why}");
                    REFUSAL_PAUSE
                }
                Err(error @ Error::Broken(_)) => return Err(error),
            };
            schedule.writes_at = schedule.writes_at.max(session.now().elapsed + pause);
        }
        Ok(())
    }
}
