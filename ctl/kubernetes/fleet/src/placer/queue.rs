//! Keeps the fleet up to date, and plans a guest or service again when something that it depends on has changed.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::time::Duration;

use hearth_client::managed::Subject;

use super::fleet::{Fleet, Settings};
use super::plan::{Plan, plan};
use super::room::Demand;
use super::site_state::{LeaseState, SiteState};
use super::workload::Workload;
use crate::resources::{
    AnyObject, ConditionStatus, Metadata, Object, Placement, READY, Site, SiteStatus, condition,
    no_operator, site_of_namespace, subject_of,
};
use crate::{Now, Write};

/// After a write, a status that is not ready is held back for so long, since it is about to change.
const STATUS_DELAY: Duration = Duration::from_secs(2);
/// The pause after a write has met a newer object. Usually the watch delivers that sooner.
const CONFLICT_PAUSE: Duration = Duration::from_secs(1);
/// The pause after the API server has refused a write.
const REFUSAL_PAUSE: Duration = Duration::from_secs(15);

/// Writes that are made in order. Different jobs are independent.
#[derive(Clone, Debug)]
pub struct Job {
    /// The guest or service that they are for, if they are not for a site.
    pub subject: Option<Subject>,
    /// The writes. The first that fails ends them.
    pub writes: Vec<Write>,
}

/// How a job has ended. If that is uncertain, the placer must be dropped, and a new one must list all objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All writes were made.
    Done,
    /// An object had changed, had gone, or existed already.
    Conflict,
    /// The API server has refused a write, for this reason.
    Refused(String),
}

/// A queue that holds each subject once.
#[derive(Default)]
struct Queue {
    order: VecDeque<Subject>,
    members: HashSet<Subject>,
}

impl Queue {
    fn push(&mut self, subject: Subject) {
        if self.members.insert(subject.clone()) {
            self.order.push_back(subject);
        }
    }

    fn pop(&mut self) -> Option<Subject> {
        let subject = self.order.pop_front()?;
        self.members.remove(&subject);
        Some(subject)
    }
}

/// The placer during one session with the API server.
pub struct Placer {
    fleet: Fleet,
    changed: Queue,
    /// Those that need only a new status. Orders go before them.
    unreported: Queue,
    watching_all_sites: BTreeSet<Subject>,
    timers: BTreeSet<(Duration, Subject)>,
    /// Those that were written to lately, and until when their status is held back.
    quiet_until: BTreeMap<Subject, Duration>,
    /// Those whose writes were refused, until when they pause, and why.
    refused: BTreeMap<Subject, (Duration, String)>,
    /// The sites whose room is to be worked out again.
    resized: BTreeSet<String>,
    /// The sites whose operators are silent, and when their status was last looked at.
    silent: BTreeMap<String, Option<Duration>>,
}

impl Placer {
    /// A placer that knows no object yet. Give it all of them before asking for jobs.
    pub fn new(settings: Settings) -> Self {
        Self {
            fleet: Fleet::new(settings),
            changed: Queue::default(),
            unreported: Queue::default(),
            watching_all_sites: BTreeSet::new(),
            timers: BTreeSet::new(),
            quiet_until: BTreeMap::new(),
            refused: BTreeMap::new(),
            resized: BTreeSet::new(),
            silent: BTreeMap::new(),
        }
    }

    fn site_of(&self, namespace: &str) -> Option<String> {
        site_of_namespace(&self.fleet.settings.namespace, namespace).map(String::from)
    }

    /// Takes in an object from a watch, or from the answer to a write. Those of other fleets are ignored.
    pub fn put(&mut self, object: AnyObject, now: Now) {
        let site = self.site_of(&object.metadata().namespace);
        let is_own = object.metadata().namespace == self.fleet.settings.namespace;
        match (object, site) {
            (AnyObject::Guest(guest), _) if is_own => {
                self.changed
                    .push(Subject::Guest(guest.metadata.name.clone()));
                put_newer(&mut self.fleet.guests, *guest);
            }
            (AnyObject::GuestService(service), _) if is_own => {
                self.changed
                    .push(Subject::Service(service.metadata.name.clone()));
                put_newer(&mut self.fleet.services, *service);
            }
            (AnyObject::Placement(placement), Some(site)) => {
                self.placement_changed(&site, &placement);
                self.fleet.put_placement(&site, *placement, now.elapsed);
            }
            (AnyObject::Site(object), Some(site)) if object.metadata.name == site => {
                self.put_site(&site, Some(*object), now);
            }
            _ => {}
        }
    }

    /// Forgets a deleted object.
    pub fn remove(&mut self, object: &AnyObject, now: Now) {
        let Metadata {
            name,
            namespace,
            uid,
            ..
        } = object.metadata();
        let is_own = *namespace == self.fleet.settings.namespace;
        match (object, self.site_of(namespace)) {
            (AnyObject::Guest(_), _) if is_own => drop(self.fleet.guests.remove(name)),
            (AnyObject::GuestService(_), _) if is_own => drop(self.fleet.services.remove(name)),
            (AnyObject::Placement(placement), Some(site)) => {
                let subject = placement.subject();
                // The placer may have created the next one already.
                if self
                    .fleet
                    .placement(&subject, &site)
                    .is_some_and(|it| it.metadata.uid == *uid)
                {
                    self.resized.insert(site.clone());
                    self.placement_changed(&site, placement);
                    self.fleet.remove_placement(&site, &subject);
                }
            }
            (AnyObject::Site(_), Some(site)) if *name == site => self.put_site(&site, None, now),
            _ => {}
        }
    }

    /// Takes in the Lease of the operator in that namespace.
    pub fn put_lease(&mut self, namespace: &str, lease: LeaseState, now: Now) {
        if let Some(site) = self.site_of(namespace) {
            let state = self.fleet.site_mut(&site, now.elapsed);
            (state.lease, state.last_sign) = (Some(lease), now.elapsed);
            self.silent.remove(&site);
            if state.judge(now.elapsed) {
                self.site_changed(&site);
            }
        }
    }

    fn placement_changed(&mut self, site: &str, placement: &Placement) {
        let subject = placement.subject();
        let known = self.fleet.placement(&subject, site);
        if known.is_none_or(|it| it.spec.generation != placement.spec.generation) {
            self.resized.insert(site.into());
        }
        if let Subject::Guest(name) = &subject {
            let services = self.fleet.services.iter();
            for (service, _) in services.filter(|it| it.1.spec.template.guests.contains(name)) {
                self.changed.push(Subject::Service(service.clone()));
            }
        }
        self.changed.push(subject);
    }

    fn put_site(&mut self, name: &str, object: Option<Site>, now: Now) {
        let state = self.fleet.site_mut(name, now.elapsed);
        let pair = object.as_ref().zip(state.object.as_ref());
        if pair.is_some_and(|(new, old)| new.metadata.is_older_than(&old.metadata)) {
            return;
        }
        let is_same = pair.is_some_and(|(new, old)| {
            (&new.spec, &new.metadata.labels, &new.status.remembered)
                == (&old.spec, &old.metadata.labels, &old.status.remembered)
        });
        let recounted = object
            .as_ref()
            .map(|it| recounted(it, state.object.as_ref()));
        let reported = object.as_ref().map_or(0, |it| it.status.generation);
        (state.generation, state.object) = (state.generation.max(reported), object);
        let has_changed = state.judge(now.elapsed);
        self.resized.insert(name.into());
        // A copy at any other site may have become out of date.
        if let Some(keys) = recounted.filter(|it| !it.is_empty()) {
            let placed = self.fleet.placements.keys();
            for subject in placed.filter(|it| keys.contains(&SiteStatus::moves_key(it.key()))) {
                self.changed.push(subject.clone());
            }
        }
        if has_changed || !is_same {
            return self.site_changed(name);
        }
        // Only its figures have changed, which removals and guests without a site wait for.
        let subjects = self.fleet.sites[name].subjects.iter();
        let removed = subjects.filter(|subject| {
            let placement = self.fleet.placement(subject, name);
            placement.is_some_and(|it| it.spec.removal.is_some())
        });
        for subject in removed.chain(&self.watching_all_sites) {
            self.changed.push(subject.clone());
        }
    }

    fn site_changed(&mut self, name: &str) {
        let state = &self.fleet.sites[name];
        let remembered = state
            .status()
            .into_iter()
            .flat_map(|it| it.remembered.keys());
        let known = state
            .subjects
            .iter()
            .chain(&self.watching_all_sites)
            .cloned();
        for subject in known.chain(remembered.map(|it| subject_of(it))) {
            self.changed.push(subject);
        }
    }

    /// Notices the sites that have fallen silent, and the plans that are due. Call it at least once a second.
    pub fn tick(&mut self, now: Now) {
        let mut changed = Vec::new();
        for (name, state) in &mut self.fleet.sites {
            let falls_silent = state.is_silent(now.elapsed) && !self.silent.contains_key(name);
            if falls_silent {
                self.silent.insert(name.clone(), None);
            }
            if state.judge(now.elapsed) || falls_silent {
                changed.push(name.clone());
            }
        }
        changed.iter().for_each(|it| self.site_changed(it));
        while let Some((_, subject)) = self.timers.first().filter(|it| it.0 <= now.elapsed) {
            self.changed.push(subject.clone());
            self.timers.pop_first();
        }
        self.quiet_until.retain(|_, until| *until > now.elapsed);
        self.refused.retain(|_, it| it.0 > now.elapsed);
    }

    /// Up to `limit` jobs. Report each to [`Self::finish`], and each written object to [`Self::put`] or
    /// [`Self::remove`], before asking for more.
    pub fn jobs(&mut self, limit: usize, now: Now) -> Vec<Job> {
        for site in std::mem::take(&mut self.resized) {
            self.fleet.update_room(&site);
        }
        let mut jobs = self.silent_sites(limit, now);
        while jobs.len() < limit
            && let Some(subject) = self.changed.pop()
        {
            jobs.extend(self.job(subject, false, now));
        }
        while jobs.len() < limit
            && let Some(subject) = self.unreported.pop()
        {
            if jobs.iter().all(|it| it.subject.as_ref() != Some(&subject)) {
                jobs.extend(self.job(subject, true, now));
            }
        }
        jobs
    }

    /// Marks the sites whose operators are silent as Unknown.
    fn silent_sites(&mut self, limit: usize, now: Now) -> Vec<Job> {
        let mut jobs = Vec::new();
        for (name, tried_at) in &mut self.silent {
            let is_due = tried_at.is_none_or(|it| now.elapsed >= it + REFUSAL_PAUSE);
            let site = self
                .fleet
                .sites
                .get(name)
                .filter(|_| is_due && jobs.len() < limit);
            if let Some(site) = site.and_then(|it| marked_silent(it, now)) {
                *tried_at = Some(now.elapsed);
                jobs.push(Job {
                    subject: None,
                    writes: vec![Write::Status(AnyObject::Site(Box::new(site)))],
                });
            }
        }
        jobs
    }

    fn job(&mut self, subject: Subject, may_report: bool, now: Now) -> Option<Job> {
        self.watching_all_sites.remove(&subject);
        let mut plan = plan(&self.fleet, &subject, now)?;
        if plan.watches_all_sites {
            self.watching_all_sites.insert(subject.clone());
        }
        self.timers
            .extend(plan.recheck_at.map(|at| (at, subject.clone())));
        if let Some((_, why)) = self
            .refused
            .get(&subject)
            .filter(|_| !plan.writes.is_empty())
        {
            show_refusal(&mut plan, why);
        }
        if plan.writes.is_empty() {
            let workload = Workload::of(&self.fleet, &subject)?;
            if plan.status == *workload.status() {
                return None;
            }
            let ready = condition(&plan.status.conditions, READY).map(|it| it.status);
            let quiet_until = self.quiet_until.get(&subject);
            if let Some(until) = quiet_until.filter(|_| ready != Some(ConditionStatus::True)) {
                self.timers.insert((*until, subject));
                return None;
            }
            if !may_report {
                self.unreported.push(subject);
                return None;
            }
            plan.writes
                .push(Write::Status(workload.with_status(plan.status)));
        }
        self.reserve_room(&plan.writes);
        Some(Job {
            subject: Some(subject),
            writes: plan.writes,
        })
    }

    /// The next job of this batch must not count on the room that this one takes.
    fn reserve_room(&mut self, writes: &[Write]) {
        for write in writes {
            if let Write::Create(placement) = write
                && let Some(template) = &placement.spec.guest
                && let Some(site) = self.site_of(&placement.metadata.namespace)
                && let Some(state) = self.fleet.sites.get_mut(&site)
            {
                state.room.take(&Demand::of(template));
                self.resized.insert(site);
            }
        }
    }

    /// Takes in how the job for a guest or service has ended.
    pub fn finish(&mut self, subject: Subject, outcome: Outcome, now: Now) {
        let pause = match outcome {
            Outcome::Done => {
                self.quiet_until
                    .insert(subject.clone(), now.elapsed + STATUS_DELAY);
                return self.changed.push(subject);
            }
            Outcome::Conflict => CONFLICT_PAUSE,
            Outcome::Refused(why) => {
                let first = self
                    .refused
                    .insert(subject.clone(), (now.elapsed + REFUSAL_PAUSE, why));
                // The second refusal is that of the status which tells of the first.
                if first.is_none() {
                    self.changed.push(subject.clone());
                }
                REFUSAL_PAUSE
            }
        };
        self.timers.insert((now.elapsed + pause, subject));
    }
}

/// The keys of the move counts that are new in a site's status, and can outdate a copy.
fn recounted(new: &Site, old: Option<&Site>) -> BTreeSet<String> {
    let old = old.map(|it| &it.status);
    new.status.new_moves(old).cloned().collect()
}

fn put_newer<A, B>(objects: &mut BTreeMap<String, Object<A, B>>, object: Object<A, B>) {
    let known = objects.get(&object.metadata.name);
    if known.is_none_or(|it| !object.metadata.is_older_than(&it.metadata)) {
        objects.insert(object.metadata.name.clone(), object);
    }
}

/// Replaces a plan's writes by a status that says why they were refused.
fn show_refusal(plan: &mut Plan, why: &str) {
    plan.writes.clear();
    for ready in plan
        .status
        .conditions
        .iter_mut()
        .filter(|it| it.r#type == READY)
    {
        (ready.status, ready.reason) = (ConditionStatus::False, "WriteRefused".into());
        ready.message = format!("the API server refuses the placer: {why}");
    }
}

/// The site with a status that says that its operator is silent, unless it says so.
fn marked_silent(state: &SiteState, now: Now) -> Option<Site> {
    let site = state.object.as_ref()?;
    let conditions = vec![no_operator().following(&site.status.conditions, now)];
    (conditions != site.status.conditions).then(|| Site {
        status: SiteStatus {
            conditions,
            ..site.status.clone()
        },
        ..site.clone()
    })
}
