//! A store, model clusters, and the real placer and operators between them. Each method is one thing that can happen.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use hearth_client::managed::Subject;
use hearth_fleet::placer::{LeaseState, Outcome, Placer, Settings};
use hearth_fleet::resources::{
    AnyObject, Kind, READY, RESUME_ANNOTATION, WorkloadStatus, condition, site_namespace,
};
use hearth_fleet::site::{SiteOperator, Task};
use hearth_fleet::{Now, Write};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Outside};
use crate::store::{Change, Store};

const FLEET: &str = "hearth";
const LEASE: Duration = Duration::from_secs(10);
pub const REPLACE_AFTER_S: u64 = 120;
/// Nothing that is going to happen by itself takes longer to begin.
const QUIET_S: u64 = 150;

/// A site's operator during one session.
struct Operator {
    core: SiteOperator,
    session: String,
    /// How much of the store's log it has seen.
    seen: usize,
    /// Its task, and whether the order has been recorded.
    task: Option<(Task, bool)>,
}

pub struct Site {
    pub cluster: Cluster,
    operator: Option<Operator>,
}

/// The placer's writes for one subject, of which the first have been made.
struct PendingJob(Option<Subject>, VecDeque<Write>);

pub struct World {
    pub store: Store,
    pub sites: BTreeMap<String, Site>,
    pub outside: Outside,
    placer: Placer,
    /// How much of the store's log the placer has seen of each kind.
    seen: BTreeMap<Kind, usize>,
    jobs: Vec<PendingJob>,
    /// What placers that have lost their Lease have yet to write.
    stale_jobs: Vec<PendingJob>,
    elapsed: Duration,
    sessions: u32,
}

fn new_placer() -> Placer {
    Placer::new(Settings {
        namespace: FLEET.into(),
        replace_after: Duration::from_secs(REPLACE_AFTER_S),
    })
}

/// The template of a guest of 64 MiB, with further keys.
pub fn template(keys: Value) -> Value {
    let mut template =
        json!({ "memory": "64Mi", "kernel": { "url": "http://a/b", "sha256": "0" } });
    let keys = keys.as_object().cloned().unwrap_or_default();
    template.as_object_mut().unwrap().extend(keys);
    template
}

/// The same with the volume `NAME-data`.
pub fn with_volume() -> Value {
    template(json!({ "disks": [{ "name": "data", "size": "16Mi" }] }))
}

impl World {
    /// Sites of 1 GiB, each with its name and its region. All have reported.
    pub fn new(sites: &[(&str, &str)]) -> Self {
        let mut world = Self {
            store: Store::default(),
            sites: BTreeMap::new(),
            outside: Outside::default(),
            placer: new_placer(),
            seen: BTreeMap::new(),
            jobs: Vec::new(),
            stale_jobs: Vec::new(),
            elapsed: Duration::ZERO,
            sessions: 0,
        };
        for (name, region) in sites {
            world.add_site(name, region);
        }
        world.settle();
        world
    }

    pub fn add_site(&mut self, name: &str, region: &str) {
        let cluster = Cluster {
            name: name.into(),
            memory_mib: 1_024,
            ..Cluster::default()
        };
        let operator = None;
        self.sites.insert(name.into(), Site { cluster, operator });
        self.apply_site(name, region, json!({}));
        self.start_operator(name);
    }

    pub fn cluster(&mut self, site: &str) -> &mut Cluster {
        &mut self.sites.get_mut(site).unwrap().cluster
    }

    fn now(&self) -> Now {
        Now {
            elapsed: self.elapsed,
            unix_ms: self.elapsed.as_millis() as u64,
        }
    }

    fn apply_object(&mut self, kind: Kind, metadata: Value, spec: Value) {
        let object = AnyObject::parse(kind, &json!({ "metadata": metadata, "spec": spec }));
        self.store.apply(object.unwrap());
    }

    pub fn apply_site(&mut self, name: &str, region: &str, spec: Value) {
        let namespace = site_namespace(FLEET, name);
        let metadata =
            json!({ "name": name, "namespace": namespace, "labels": { "region": region } });
        self.apply_object(Kind::Site, metadata, spec);
    }

    /// Applies a guest's manifest. Its template is the plain one unless it has another.
    pub fn apply(&mut self, name: &str, mut spec: Value) {
        if spec["template"].is_null() {
            spec["template"] = template(json!({}));
        }
        self.apply_object(
            Kind::Guest,
            json!({ "name": name, "namespace": FLEET }),
            spec,
        );
    }

    pub fn apply_service(&mut self, name: &str, spec: Value) {
        let metadata = json!({ "name": name, "namespace": FLEET });
        self.apply_object(Kind::GuestService, metadata, spec);
    }

    pub fn delete(&mut self, name: &str) {
        self.store.edit(Kind::Guest, name, |it| {
            it.deletion_timestamp = Some("now".into());
        });
    }

    pub fn resume(&mut self, name: &str) {
        self.store.edit(Kind::Guest, name, |it| {
            it.annotations
                .insert(RESUME_ANNOTATION.into(), "true".into());
        });
    }

    pub fn status(&self, name: &str) -> Option<&WorkloadStatus> {
        let find = |kind| self.store.get(kind, FLEET, name);
        match find(Kind::Guest).or(find(Kind::GuestService))? {
            AnyObject::Guest(it) => Some(&it.status),
            AnyObject::GuestService(it) => Some(&it.status),
            _ => None,
        }
    }

    /// The condition Ready of a guest or service, as "STATUS REASON: MESSAGE".
    pub fn ready(&self, name: &str) -> String {
        let ready = self
            .status(name)
            .and_then(|it| condition(&it.conditions, READY));
        ready.map_or("none".into(), |it| {
            format!("{:?} {}: {}", it.status, it.reason, it.message)
        })
    }

    /// Lets things settle, and checks how the condition Ready begins and where the guest runs.
    #[track_caller]
    pub fn expect(&mut self, name: &str, ready: &str, sites: &[&str]) {
        self.settle();
        assert!(self.ready(name).starts_with(ready), "{}", self.ready(name));
        assert_eq!(self.running(name), sites);
    }

    /// The sites that run a guest.
    pub fn running(&self, name: &str) -> Vec<&str> {
        let sites = self.sites.iter().filter(|it| it.1.cluster.runs(name));
        sites.map(|it| it.0.as_str()).collect()
    }

    /// Every volume, as "SITE/NAME".
    pub fn volumes(&self) -> Vec<String> {
        let sites = self.sites.iter();
        let of_site =
            sites.flat_map(|(site, it)| it.cluster.volumes.keys().map(move |it| (site, it)));
        of_site
            .map(|(site, name)| format!("{site}/{name}"))
            .collect()
    }

    /// Kills a site's operator, or cuts the site off.
    pub fn stop_operator(&mut self, site: &str) {
        self.sites.get_mut(site).unwrap().operator = None;
    }

    pub fn has_operator(&self, site: &str) -> bool {
        self.sites[site].operator.is_some()
    }

    pub fn start_operator(&mut self, site: &str) {
        self.sessions += 1;
        let (session, namespace) = (self.sessions.to_string(), site_namespace(FLEET, site));
        let mut core = SiteOperator::new(site, &session);
        let own = self
            .store
            .objects()
            .filter(|it| it.metadata().namespace == namespace);
        own.for_each(|it| core.put(it.clone()));
        self.sites.get_mut(site).unwrap().operator = Some(Operator {
            core,
            session,
            seen: self.store.log.len(),
            task: None,
        });
    }

    /// Replaces the placer. The old one may still make the writes that it has planned.
    pub fn restart_placer(&mut self) {
        self.stale_jobs.append(&mut self.jobs);
        self.placer = new_placer();
        self.seen = Kind::ALL.map(|it| (it, self.store.log.len())).into();
        let now = self.now();
        self.store
            .objects()
            .for_each(|it| self.placer.put(it.clone(), now));
    }

    /// The API server comes back with this store, which ends every session.
    pub fn restore(&mut self, store: Store) {
        self.store = store;
        self.restart_placer();
        self.stale_jobs.clear();
        for site in Vec::from_iter(self.sites.keys().cloned()) {
            if self.has_operator(&site) {
                self.start_operator(&site);
            }
        }
    }

    /// One second passes. Guests write, and operators renew their Leases.
    pub fn tick(&mut self) {
        self.elapsed += Duration::from_secs(1);
        let now = self.now();
        for (name, site) in &mut self.sites {
            site.cluster.tick(&mut self.outside);
            if let Some(operator) = &site.operator {
                let lease = LeaseState {
                    session: operator.session.clone(),
                    duration: LEASE,
                    is_renewal: true,
                };
                self.placer
                    .put_lease(&site_namespace(FLEET, name), lease, now);
            }
        }
        self.placer.tick(now);
    }

    fn tell_placer(&mut self, change: Change) {
        let now = self.now();
        match change {
            Change::Put(object) => self.placer.put(object, now),
            Change::Removed(object) => self.placer.remove(&object, now),
        }
    }

    /// The placer's watch of one kind delivers up to so many changes.
    pub fn watch(&mut self, kind: Kind, limit: usize) {
        let from = self.seen.get(&kind).copied().unwrap_or(0);
        let log = self.store.log.iter().enumerate().skip(from);
        let log = log.filter(|it| it.1.object().kind() == kind).take(limit);
        for (index, change) in Vec::from_iter(log.map(|it| (it.0, it.1.clone()))) {
            self.seen.insert(kind, index + 1);
            self.tell_placer(change);
        }
    }

    /// The placer plans, or makes one write. Returns false if it has nothing to do.
    pub fn step_placer(&mut self) -> bool {
        let now = self.now();
        let Some(PendingJob(subject, mut writes)) = self.jobs.pop() else {
            let jobs = self.placer.jobs(4, now).into_iter();
            self.jobs = jobs
                .map(|it| PendingJob(it.subject, it.writes.into()))
                .collect();
            return !self.jobs.is_empty();
        };
        let outcome = match writes.pop_front().map(|it| self.store.write(it)) {
            None => Outcome::Done,
            Some(Err(_)) => Outcome::Conflict,
            Some(Ok(change)) => {
                change.into_iter().for_each(|it| self.tell_placer(it));
                self.jobs.push(PendingJob(subject, writes));
                return true;
            }
        };
        subject
            .into_iter()
            .for_each(|it| self.placer.finish(it, outcome.clone(), now));
        true
    }

    /// A placer that has lost its Lease makes one write.
    pub fn step_stale_placer(&mut self) {
        if let Some(mut job) = self.stale_jobs.pop()
            && job
                .1
                .pop_front()
                .is_some_and(|it| self.store.write(it).is_ok())
        {
            self.stale_jobs.push(job);
        }
    }

    /// An operator does one of the four things that it does.
    pub fn step_operator(&mut self, name: &str, step: usize) {
        let (now, site) = (self.now(), self.sites.get_mut(name).unwrap());
        let Some(Operator {
            core, seen, task, ..
        }) = &mut site.operator
        else {
            return;
        };
        match step {
            0 => {
                let namespace = site_namespace(FLEET, name);
                let log = &self.store.log[std::mem::replace(seen, self.store.log.len())..];
                for change in log
                    .iter()
                    .filter(|it| it.object().metadata().namespace == namespace)
                {
                    match change {
                        Change::Put(object) => core.put(object.clone()),
                        Change::Removed(object) => core.remove(object),
                    }
                }
            }
            1 => {
                if let Some(marker) = core.marker() {
                    site.cluster.claim(&marker, 0).unwrap();
                }
                core.observed(core.round(), Some(site.cluster.report()));
            }
            2 => match task.take() {
                None => *task = core.start_task(now).map(|it| (it, false)),
                Some((it, true)) => core.finish_task(site.cluster.act(&it, &mut self.outside), now),
                Some((it, false)) => match site.cluster.claim(&it.order, it.moves) {
                    Ok(()) => *task = Some((it, true)),
                    Err(error) => core.finish_task(Err(error), now),
                },
            },
            _ => {
                for write in core.writes(now) {
                    if let Ok(Some(Change::Put(object))) = self.store.write(write) {
                        core.put(object);
                    }
                }
            }
        }
    }

    /// Everybody works for one second.
    pub fn second(&mut self) {
        self.tick();
        Kind::ALL
            .into_iter()
            .for_each(|it| self.watch(it, usize::MAX));
        while self.step_placer() {}
        for site in Vec::from_iter(self.sites.keys().cloned()) {
            for step in [0, 1, 2, 2, 2, 1, 3] {
                self.step_operator(&site, step);
            }
        }
    }

    #[track_caller]
    pub fn run_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..1_000 {
            if holds(self) {
                return;
            }
            self.second();
        }
        panic!("waited in vain for {what}");
    }

    /// Runs until nothing is written any more.
    #[track_caller]
    pub fn settle(&mut self) {
        let (mut quiet, began) = (0, self.elapsed);
        while quiet < QUIET_S {
            let written = self.store.log.len() + self.store.events.len();
            self.second();
            let is_quiet = written == self.store.log.len() + self.store.events.len();
            quiet = if is_quiet { quiet + 1 } else { 0 };
            assert!(
                (self.elapsed - began).as_secs() < 20 * QUIET_S,
                "the writes never end: {:#?}",
                self.store.log.last().map(Change::object)
            );
        }
    }
}
