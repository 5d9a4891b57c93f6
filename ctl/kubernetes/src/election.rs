//! Lets one of several processes lead, by a Lease.
//!
//! A candidate takes a Lease over when it has seen it unchanged for its duration, so no two clocks are compared. The
//! Lease only keeps two from getting in each other's way. What is safe does not depend on it, since a process can be
//! paused at any moment.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, SystemTime};

use hearth_fleet::Now;
use hearth_fleet::placer::LeaseState;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::api::{ApiServer, Error, answer, post};

/// The name of the Lease of a site's operator, in the site's namespace.
pub const SITE_LEASE: &str = "hearth-operator";
/// The name of the placer's Lease.
pub const PLACER_LEASE: &str = "hearth-placer";
const SESSION_ANNOTATION: &str = "hearth.internal/session";
/// A Lease is renewed so often within its duration. Its holder gives up one period before it runs out.
const RENEWALS: u32 = 3;
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// How long a process that is ending tries to release its Lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// A process that wants to lead.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// What the Lease calls it.
    pub identity: String,
    /// How long the Lease lasts without a renewal; whole seconds.
    pub lease_duration: Duration,
}

impl Candidate {
    /// A candidate that is named after this machine.
    pub fn new(lease_duration: Duration) -> Self {
        let machine = rustix::system::uname();
        Self {
            identity: format!("{}_{}", machine.nodename().to_string_lossy(), random_id()),
            lease_duration,
        }
    }
}

fn random_id() -> String {
    format!("{:016x}", RandomState::new().hash_one(std::process::id()))
}

/// One term of leading, in which the API server has been the same.
pub struct Session {
    /// No other has had it.
    pub id: String,
    began: Instant,
}

impl Session {
    pub fn now(&self) -> Now {
        let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Now {
            elapsed: self.began.elapsed(),
            unix_ms: since_1970.as_millis().try_into().unwrap_or(u64::MAX),
        }
    }
}

/// What a Lease that somebody holds says to the placer.
pub fn lease_state(lease: &Lease, is_renewal: bool) -> Option<LeaseState> {
    holder(lease)?;
    Some(LeaseState {
        session: lease
            .metadata
            .annotations
            .as_ref()?
            .get(SESSION_ANNOTATION)?
            .clone(),
        duration: duration(lease),
        is_renewal,
    })
}

fn holder(lease: &Lease) -> Option<&str> {
    let holder = lease.spec.as_ref()?.holder_identity.as_deref();
    holder.filter(|it| !it.is_empty())
}

fn duration(lease: &Lease) -> Duration {
    let seconds = lease.spec.as_ref().and_then(|it| it.lease_duration_seconds);
    Duration::from_secs(seconds.unwrap_or(0).unsigned_abs().into())
}

/// A candidate for one Lease.
pub struct Election {
    api: Api<Lease>,
    name: &'static str,
    candidate: Candidate,
    /// Until when nobody else will take the Lease.
    leads_until: watch::Sender<Instant>,
}

impl Election {
    pub fn new(api: &ApiServer, namespace: &str, name: &'static str, candidate: Candidate) -> Self {
        Self {
            api: Api::namespaced(api.0.clone(), namespace),
            name,
            candidate,
            leads_until: watch::Sender::new(Instant::now()),
        }
    }

    fn period(&self) -> Duration {
        self.candidate.lease_duration / RENEWALS
    }

    /// Runs one session after another, each for as long as the Lease is held and the session finds no fault.
    pub async fn lead(
        &self,
        mut run: impl AsyncFnMut(&Session) -> Result<Infallible, Error>,
    ) -> Infallible {
        let (mut pause, mut last_error) = (FIRST_RETRY, String::new());
        loop {
            let (id, tried_at) = (random_id(), Instant::now());
            let Err(error) = match self.acquire(&id).await {
                Ok(lease) => {
                    tracing::info!("leading, as {}", self.candidate.identity);
                    let session = Session {
                        id,
                        began: Instant::now(),
                    };
                    tokio::select! {
                        biased;
                        lost = self.keep(lease, &session.id) => lost,
                        failed = run(&session) => failed,
                    }
                }
                Err(Error::Refused(why)) => Err(Error::Refused(format!(
                    "{why}. Check --fleet, the site's name, and whose kubeconfig this is"
                ))),
                Err(error) => Err(error),
            };
            if tried_at.elapsed() > self.candidate.lease_duration {
                pause = FIRST_RETRY;
                last_error.clear();
            }
            if error.to_string() != last_error {
                last_error = error.to_string();
                tracing::warn!("{error}; trying again");
            }
            sleep(pause).await;
            pause = (2 * pause).min(self.period());
        }
    }

    /// Waits until the Lease is free, and takes it.
    async fn acquire(&self, session: &str) -> Result<Lease, Error> {
        let mut seen: Option<(Option<String>, Instant)> = None;
        loop {
            let lease = answer(self.api.get_opt(self.name))
                .await?
                .unwrap_or_default();
            let version = &lease.metadata.resource_version;
            let other = holder(&lease).filter(|it| *it != self.candidate.identity);
            if let (Some(other), None) = (other, &seen) {
                tracing::info!("standing by, since {other} leads");
            }
            let since = seen
                .filter(|it| it.0 == *version)
                .map_or_else(Instant::now, |it| it.1);
            seen = Some((version.clone(), since));
            if other.is_none() || since.elapsed() >= duration(&lease) {
                match self.write(&lease, session).await {
                    Err(Error::Conflict) => {}
                    result => return result,
                }
            }
            sleep(self.period() / 2).await;
        }
    }

    /// Renews the Lease until that fails.
    async fn keep(&self, mut lease: Lease, session: &str) -> Result<Infallible, Error> {
        loop {
            let deadline = *self.leads_until.borrow();
            sleep_until(deadline - self.period()).await;
            lease = match timeout_at(deadline, self.write(&lease, session)).await {
                Ok(Err(Error::Conflict)) => return Err(Error::Broken("the Lease is lost".into())),
                Ok(result) => result?,
                Err(_) => return Err(Error::Broken("the Lease was not renewed in time".into())),
            };
        }
    }

    /// Takes or renews the Lease, unless it has changed since it was read.
    async fn write(&self, read: &Lease, session: &str) -> Result<Lease, Error> {
        let (sent_at, mut lease) = (Instant::now(), read.clone());
        lease.metadata.name = Some(self.name.into());
        lease.metadata.annotations = Some(BTreeMap::from([(
            SESSION_ANNOTATION.into(),
            session.into(),
        )]));
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.candidate.identity.clone()),
            lease_duration_seconds: self.candidate.lease_duration.as_secs().try_into().ok(),
            renew_time: Some(MicroTime(Timestamp::now())),
            ..LeaseSpec::default()
        });
        let written = match lease.metadata.resource_version {
            Some(_) => answer(self.api.replace(self.name, &post(), &lease)).await?,
            None => answer(self.api.create(&post(), &lease)).await?,
        };
        self.leads_until
            .send_replace(sent_at + (RENEWALS - 1) * self.period());
        Ok(written)
    }

    /// Calls `on_loss` whenever the Lease has gone without a renewal for too long, also between sessions.
    pub async fn guard(&self, on_loss: impl Fn()) -> Infallible {
        let mut deadlines = self.leads_until.subscribe();
        loop {
            let deadline = *deadlines.borrow_and_update();
            if timeout_at(deadline, deadlines.changed()).await.is_err() {
                on_loss();
                // The sender is a part of `self`, so this cannot fail.
                let _ = deadlines.changed().await;
            }
        }
    }

    /// Lets a standby take over at once. If that fails, the Lease runs out.
    pub async fn release(&self) {
        let release = async {
            let mut lease = answer(self.api.get(self.name)).await?;
            if holder(&lease) == Some(&self.candidate.identity) {
                lease.spec.get_or_insert_default().holder_identity = None;
                answer(self.api.replace(self.name, &post(), &lease)).await?;
            }
            Ok::<(), Error>(())
        };
        let _ = timeout(RELEASE_TIMEOUT, release).await;
    }
}
