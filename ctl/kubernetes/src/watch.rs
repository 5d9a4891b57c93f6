//! Lists objects, and follows their changes.

use std::fmt::Debug;
use std::pin::pin;

use futures_util::StreamExt as _;
use hearth_fleet::placer::LeaseState;
use hearth_fleet::resources::{AnyObject, Kind};
use k8s_openapi::serde::de::DeserializeOwned;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Resource};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::api::{ApiServer, Error, parse};
use crate::election::{SITE_LEASE, lease_state};
use crate::site_lease::SiteLease;

/// Something that a watch has seen.
pub enum Change {
    Put(AnyObject),
    Removed(AnyObject),
    /// The Lease of the site with that namespace.
    Lease(String, LeaseState),
    /// One of the watches has delivered all objects that there were when it began.
    Listed,
}

/// Several watches, which end when this is dropped.
pub struct Watches {
    api: ApiServer,
    tasks: JoinSet<()>,
    sender: mpsc::UnboundedSender<Result<Change, Error>>,
    changes: mpsc::UnboundedReceiver<Result<Change, Error>>,
    /// How many have not delivered their first list.
    listing: usize,
}

impl Watches {
    pub fn new(api: &ApiServer) -> Self {
        let (sender, changes) = mpsc::unbounded_channel();
        Self {
            api: api.clone(),
            tasks: JoinSet::new(),
            sender,
            changes,
            listing: 0,
        }
    }

    /// Follows the objects of a kind, in one namespace or in all.
    pub fn follow(&mut self, kind: Kind, namespace: Option<&str>) {
        let api = self.api.objects(kind, namespace);
        self.spawn(api, watcher::Config::default(), move |event| match event {
            Event::Apply(object) | Event::InitApply(object) => parse(kind, object).map(Change::Put),
            Event::Delete(object) => parse(kind, object).map(Change::Removed),
            Event::Init | Event::InitDone => None,
        });
    }

    /// Follows the Leases of all sites' operators.
    pub fn follow_leases(&mut self) {
        let config = watcher::Config::default().fields(&format!("metadata.name={SITE_LEASE}"));
        self.spawn(Api::<SiteLease>::all(self.api.0.clone()), config, |event| {
            let (lease, is_renewal) = match event {
                Event::InitApply(SiteLease(lease)) => (lease, false),
                Event::Apply(SiteLease(lease)) => (lease, true),
                _ => return None,
            };
            let state = lease_state(&lease, is_renewal)?;
            Some(Change::Lease(lease.metadata.namespace?, state))
        });
    }

    /// A watch is not resumed after an error. Against a restored store it would wait in silence for a version that is
    /// far in the future.
    fn spawn<K>(
        &mut self,
        api: Api<K>,
        config: watcher::Config,
        convert: impl Fn(Event<K>) -> Option<Change> + Send + 'static,
    ) where
        K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let sender = self.sender.clone();
        self.listing += 1;
        self.tasks.spawn(async move {
            let mut events = pin!(watcher(api, config));
            while let Some(event) = events.next().await {
                let change = match event {
                    Ok(Event::InitDone) => Some(Ok(Change::Listed)),
                    Ok(event) => convert(event).map(Ok),
                    Err(error) => Some(Err(watch_error(&error))),
                };
                let is_last = matches!(change, Some(Err(_)));
                if change.is_some_and(|it| sender.send(it).is_err()) || is_last {
                    return;
                }
            }
        });
    }

    /// True once every watch has delivered its first list.
    pub fn has_listed(&self) -> bool {
        self.listing == 0
    }

    /// Waits for the next change. Dropping the future loses none.
    pub async fn next(&mut self) -> Result<Change, Error> {
        match self.changes.recv().await {
            Some(change) => self.count(change),
            None => Err(Error::Broken("the watches have ended".into())),
        }
    }

    /// The next change, if one has come.
    pub fn try_next(&mut self) -> Result<Option<Change>, Error> {
        let change = self.changes.try_recv().ok();
        change.map(|it| self.count(it)).transpose()
    }

    fn count(&mut self, change: Result<Change, Error>) -> Result<Change, Error> {
        if matches!(change, Ok(Change::Listed)) {
            self.listing = self.listing.saturating_sub(1);
        }
        change
    }
}

fn watch_error(error: &watcher::Error) -> Error {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status)) if status.code == 404 => {
            Error::Broken("the API server lacks Hearth's resources: install the chart".into())
        }
        _ => Error::broken(error),
    }
}
