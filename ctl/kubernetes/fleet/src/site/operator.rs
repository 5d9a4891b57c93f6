//! The state of a site's operator during one session with the API server.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use hearth_client::events::EventRecord;
use hearth_client::ids::GuestState;
use hearth_client::managed::{BackupReference, PlacementStage, SitePlacement, SiteReport, Subject};
use hearth_client::{Code, Error};

use super::events::EventFilter;
use super::timeline::Timeline;
use super::{Action, Decision, Task, events, reconcile, status};
use crate::resources::{
    AnyObject, Condition, ConditionStatus, Intent, Kind, Placement, PlacementStatus, Problem,
    READY, Site, SiteStatus,
};
use crate::{Event, Now, Reference, Write};

/// How long the cluster may be without an answer before the site says so. An election takes far less.
const OUTAGE_GRACE: Duration = Duration::from_secs(10);
/// The least time between two writes of the site's status that change its condition.
const CONDITION_INTERVAL: Duration = Duration::from_secs(5);
/// The same for those that only change its figures. It is the largest object, and the placer counts its own orders.
const FIGURES_INTERVAL: Duration = Duration::from_secs(30);
/// A status that is about to change again is held back for so long.
const TRANSIENT_DELAY: Duration = Duration::from_secs(2);
/// The pause before a step is repeated. It doubles with each further attempt.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(120);
/// Events that wait to be written. A further one drops the oldest.
const MAX_EVENTS: usize = 256;
const MAX_MESSAGE_BYTES: usize = 2_048;

/// Decides which task runs next at a site, and what is written to the API server.
///
/// One task runs at a time. Its effects are judged only by a report whose poll began after it had ended.
pub struct SiteOperator {
    name: String,
    session: String,
    timeline: Timeline,
    site: Option<Site>,
    placements: BTreeMap<Subject, Tracked>,
    report: Option<SiteReport>,
    /// Since when the cluster has not answered, and the error.
    outage: Option<(Duration, String)>,
    running: Option<Running>,
    /// How many tasks have ended.
    round: u64,
    /// How many had ended when the poll for `report` began.
    report_round: u64,
    /// When the site's status was last written, and the newest departure that it covered.
    site_written: Option<(Duration, Option<u32>)>,
    /// When the session's marker may be announced again.
    announce_at: Duration,
    event_filter: EventFilter,
    events: VecDeque<Event>,
}

/// A placement, and what has not been written to it yet.
struct Tracked {
    /// Its status is the operator's newest.
    object: Placement,
    /// Its status in the API server.
    stored: PlacementStatus,
    decision: Decision,
    /// The round with which its last task ended.
    round: u64,
    /// Since when `object.status` has differed from `stored`.
    differs_since: Option<Duration>,
    last_attempt: Option<Attempt>,
}

struct Attempt {
    step: (u32, Discriminant<Action>),
    pause: Duration,
    ended_at: Duration,
}

struct Running {
    task: Task,
    uid: String,
}

impl Task {
    /// Tells a repetition from the next step.
    fn step(&self) -> (u32, Discriminant<Action>) {
        (self.order.generation, discriminant(&self.action))
    }
}

impl Tracked {
    fn set_problem(&mut self, code: Code, mut message: String) {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        self.object.status.problem = Some(Problem {
            generation: self.object.spec.generation,
            code,
            message,
        });
    }

    fn refresh(&mut self, subject: &Subject, report: &SiteReport, timeline: &Timeline) {
        status::describe(&mut self.object.status, subject, report);
        self.decision = match timeline.is_void(&self.object) {
            true => Decision::Superseded,
            false => reconcile(&self.object, report),
        };
        match &self.decision {
            Decision::Blocked(why) => self.set_problem(Code::Conflict, why.clone()),
            Decision::Superseded => {
                let why = "the site has had a later order, and refuses this one";
                self.set_problem(Code::StalePlan, why.into());
            }
            Decision::Nothing => {
                (self.object.status.problem, self.last_attempt) = (None, None);
            }
            Decision::Do(_) => {}
        }
    }

    fn due_task(&self, now: Now) -> Option<&Task> {
        let Decision::Do(task) = &self.decision else {
            return None;
        };
        let repeats = self
            .last_attempt
            .as_ref()
            .filter(|it| it.step == task.step());
        let is_due = repeats.is_none_or(|it| now.elapsed >= it.ended_at + it.pause);
        is_due.then_some(task)
    }

    /// True if its status is likely to change again in a moment.
    fn is_transient(&self) -> bool {
        let Placement { spec, status, .. } = &self.object;
        let state = status.guest.as_ref().map(|it| it.state);
        let is_pending = spec.intent != Intent::Observe && status.completed != spec.generation;
        status.problem.is_none()
            && (is_pending || matches!(state, Some(GuestState::Starting | GuestState::Waiting)))
    }
}

impl SiteOperator {
    /// The operator of the site `name`. `session` differs from that of every earlier session at this site.
    pub fn new(name: &str, session: &str) -> Self {
        Self {
            name: name.into(),
            session: session.into(),
            timeline: Timeline::new(session),
            site: None,
            placements: BTreeMap::new(),
            report: None,
            outage: None,
            running: None,
            round: 0,
            report_round: 0,
            site_written: None,
            announce_at: Duration::ZERO,
            event_filter: EventFilter::default(),
            events: VecDeque::new(),
        }
    }

    /// Begins the next session, and forgets all but the running task. A long transfer thus outlasts a broken watch.
    pub fn restart(&mut self, session: &str) {
        *self = Self {
            running: self.running.take(),
            ..Self::new(&self.name, session)
        };
    }

    /// Takes in an object of the site's namespace. Call this for all of them before anything else.
    pub fn put(&mut self, object: AnyObject) {
        match object {
            AnyObject::Site(site) if site.metadata.name == self.name => {
                let known = self.site.as_ref();
                if known.is_none_or(|it| !site.metadata.is_older_than(&it.metadata)) {
                    self.site = Some(*site);
                }
            }
            AnyObject::Placement(placement) => self.put_placement(*placement),
            _ => {}
        }
    }

    fn put_placement(&mut self, mut object: Placement) {
        let (subject, stored) = (object.subject(), object.status.clone());
        match self.placements.get_mut(&subject) {
            Some(known) if object.metadata.is_older_than(&known.object.metadata) => return,
            Some(known) if known.object.metadata.uid == object.metadata.uid => {
                object.status = std::mem::take(&mut known.object.status);
                (known.object, known.stored) = (object, stored);
            }
            _ => {
                object.status.progress = None;
                let tracked = Tracked {
                    object,
                    stored,
                    decision: Decision::Nothing,
                    // A task for an earlier placement of this name may have ended just now.
                    round: self.round,
                    differs_since: None,
                    last_attempt: None,
                };
                self.placements.insert(subject.clone(), tracked);
            }
        }
        self.refresh(Some(&subject));
    }

    /// Forgets a deleted object. Nothing at the site changes because of that.
    pub fn remove(&mut self, object: &AnyObject) {
        match object {
            AnyObject::Site(site) if site.metadata.name == self.name => self.site = None,
            AnyObject::Placement(placement) => drop(self.placements.remove(&placement.subject())),
            _ => {}
        }
    }

    /// How many tasks have ended. A poll reads this before it begins, and passes it to [`Self::observed`].
    pub fn round(&self) -> u64 {
        self.round
    }

    /// Takes in the result of a poll that began in that round. `None` means that the cluster state has not changed.
    pub fn observed(&mut self, round: u64, report: Option<SiteReport>) {
        let is_news = report.is_some() || round != self.report_round;
        (self.outage, self.report_round) = (None, round);
        self.report = report.or(self.report.take());
        if is_news || !self.timeline.is_marked() {
            self.compare_timelines();
            self.refresh(None);
        }
    }

    fn compare_timelines(&mut self) {
        if let (Some(site), Some(report)) = (&self.site, &self.report) {
            let generations = self.placements.values().map(|it| it.object.spec.generation);
            self.timeline.compare(&site.status, report, generations);
        }
    }

    /// What the next poll must first pass to [`record_marker`](super::record_marker). No task starts, and the site does
    /// not report, until a poll has found it.
    pub fn marker(&self) -> Option<SitePlacement> {
        let stored = &self.site.as_ref()?.status;
        self.timeline.record(stored, self.report.as_ref()?)
    }

    /// Takes in a poll that has failed. Returns true if the one before did not fail in the same way.
    pub fn unanswered(&mut self, error: &Error, now: Now) -> bool {
        let earlier = self.outage.take();
        let since = earlier.as_ref().map_or(now.elapsed, |it| it.0);
        self.outage = Some((since, error.to_string()));
        earlier.is_none_or(|it| error.message != it.1)
    }

    /// Updates the statuses and decisions of one placement or all, as far as the report is new enough for them.
    fn refresh(&mut self, only: Option<&Subject>) {
        let Some(report) = &self.report else {
            return;
        };
        for (subject, tracked) in &mut self.placements {
            let is_running = self
                .running
                .as_ref()
                .is_some_and(|it| it.task.subject == *subject);
            let is_current = tracked.round <= self.report_round && !is_running;
            if is_current && only.is_none_or(|it| it == subject) {
                tracked.refresh(subject, report, &self.timeline);
            }
        }
    }

    /// True if the cluster is expected to change in a moment, so that it is worth polling often.
    pub fn is_busy(&self) -> bool {
        let is_changing = |it: &Tracked| it.differs_since.is_some();
        self.report_round != self.round
            || self.placements.values().any(is_changing)
            || self.outage.is_none() && self.marker().is_some()
    }

    /// The task to run now, unless one is running. Placements take turns, so one that keeps failing holds up no other.
    pub fn start_task(&mut self, now: Now) -> Option<Task> {
        if self.running.is_some() || self.outage.is_some() || !self.timeline.is_marked() {
            return None;
        }
        let due = self.placements.values_mut();
        let due = due.filter(|it| it.due_task(now).is_some());
        let tracked = due.min_by_key(|it| (it.last_attempt.is_some(), it.round))?;
        let task = tracked.due_task(now)?.clone();
        tracked.decision = Decision::Nothing;
        self.running = Some(Running {
            task: task.clone(),
            uid: tracked.object.metadata.uid.clone(),
        });
        Some(task)
    }

    fn running_placement(&mut self) -> Option<&mut Tracked> {
        let running = self.running.as_ref()?;
        let tracked = self.placements.get_mut(&running.task.subject)?;
        let order = (&tracked.object.metadata.uid, tracked.object.spec.generation);
        let is_same = order == (&running.uid, running.task.order.generation);
        (is_same && !self.timeline.is_void(&tracked.object)).then_some(tracked)
    }

    /// True if a task is running whose order has been replaced or withdrawn, so that it should be cancelled.
    pub fn is_task_obsolete(&mut self) -> bool {
        self.running.is_some() && self.running_placement().is_none()
    }

    /// Says how far the running task is.
    pub fn progressed(&mut self, text: String) {
        if let Some(tracked) = self.running_placement() {
            tracked.object.status.progress = Some(text);
        }
    }

    /// Passes on a remark of the running task, as an event.
    pub fn noted(&mut self, message: String, now: Now) {
        let subject = self.running.as_ref().map(|it| &it.task.subject);
        let serial = self.running.as_ref().map(|it| it.task.order.generation);
        let event = self.reference(subject).map(|regarding| Event {
            regarding,
            reason: "Note".into(),
            message,
            is_warning: false,
            unix_ms: now.unix_ms,
            serial: serial.unwrap_or(0).into(),
        });
        self.queue(event);
    }

    /// Takes in the result of the running task.
    pub fn finish_task(&mut self, result: Result<Option<BackupReference>, Error>, now: Now) {
        // In another timeline, the task's generation may stand for a different order.
        let is_wanted = self.timeline.is_compared() && self.running_placement().is_some();
        let Some(Running { task, .. }) = self.running.take() else {
            return;
        };
        self.round += 1;
        let Some(tracked) = self.placements.get_mut(&task.subject) else {
            return;
        };
        (tracked.round, tracked.decision) = (self.round, Decision::Nothing);
        tracked.object.status.progress = None;
        if !is_wanted {
            return;
        }
        let repeated = tracked.last_attempt.take_if(|it| it.step == task.step());
        tracked.last_attempt = Some(Attempt {
            step: task.step(),
            pause: repeated.map_or(FIRST_RETRY, |it| (2 * it.pause).min(LONGEST_RETRY)),
            ended_at: now.elapsed,
        });
        let Placement { spec, status, .. } = &mut tracked.object;
        match result {
            Err(error) => tracked.set_problem(error.code, error.message.into()),
            Ok(_) if !task.completes => status.problem = None,
            Ok(backup) => {
                (status.completed, status.problem) = (task.order.generation, None);
                // A backup in the status marks the source of a move.
                status.backup = backup.filter(|_| spec.intent != Intent::Run);
            }
        }
    }

    /// Takes in the cluster's new events.
    pub fn happened(&mut self, records: &[EventRecord], now: Now) {
        for record in records {
            let regarding = self.reference(events::subject(record).as_ref());
            let event = regarding.and_then(|it| self.event_filter.pass(record, it, now));
            self.queue(event);
        }
    }

    /// The placement of a guest or service if it has one, and otherwise the site.
    fn reference(&self, subject: Option<&Subject>) -> Option<Reference> {
        match subject.and_then(|it| self.placements.get(it)) {
            Some(tracked) => Some(Reference::to(Kind::Placement, &tracked.object.metadata)),
            None => Some(Reference::to(Kind::Site, &self.site.as_ref()?.metadata)),
        }
    }

    fn queue(&mut self, event: Option<Event>) {
        self.events.extend(event);
        if self.events.len() > MAX_EVENTS {
            self.events.pop_front();
        }
    }

    /// What is to be written now. The caller passes each object that the API server returns to [`Self::put`].
    pub fn writes(&mut self, now: Now) -> Vec<Write> {
        let site = self
            .announcement(now)
            .or_else(|| self.site_update(now))
            .map(|it| AnyObject::Site(Box::new(it)));
        let mut writes = Vec::from_iter(site.map(Write::Status));
        for tracked in self.placements.values_mut() {
            if tracked.object.status == tracked.stored {
                tracked.differs_since = None;
                continue;
            }
            let since = *tracked.differs_since.get_or_insert(now.elapsed);
            let is_held_back = tracked.is_transient() && now.elapsed < since + TRANSIENT_DELAY;
            // A completed order must not be reported beside the guest as it was before.
            if !is_held_back && tracked.round <= self.report_round {
                tracked.differs_since = None;
                let object = AnyObject::Placement(Box::new(tracked.object.clone()));
                writes.push(Write::Status(object));
            }
        }
        writes.extend(self.events.drain(..).map(Write::Event));
        writes
    }

    fn announcement(&mut self, now: Now) -> Option<Site> {
        let (site, report) = (self.site.as_ref()?, self.report.as_ref()?);
        let status = self.timeline.announcement(&site.status, report)?;
        if status == site.status || now.elapsed < self.announce_at {
            return None;
        }
        self.announce_at = now.elapsed + FIRST_RETRY;
        Some(Site {
            status,
            ..site.clone()
        })
    }

    fn site_update(&mut self, now: Now) -> Option<Site> {
        // It may be making a guest that the API server has forgotten, and that the status would have to name.
        if self.is_task_obsolete() {
            return None;
        }
        let site = self.site.as_ref()?;
        let (stored, status) = (&site.status, self.site_status(&site.status, now)?);
        let departure = self.newest_departure();
        // A move count cannot wait, since the site may be lost at any moment.
        let is_urgent = status.new_moves(Some(stored)).next().is_some()
            || (&status.session, status.is_known(), &status.remembered)
                != (&stored.session, stored.is_known(), &stored.remembered);
        let interval = match status.conditions == stored.conditions {
            true => FIGURES_INTERVAL,
            false => CONDITION_INTERVAL,
        };
        let is_due = self
            .site_written
            .is_none_or(|(at, covered)| now.elapsed >= at + interval || covered != departure);
        if status == *stored || !(is_urgent || is_due) {
            return None;
        }
        let site = Site {
            status,
            ..site.clone()
        };
        self.site_written = Some((now.elapsed, departure));
        Some(site)
    }

    /// The placer keeps a removed guest's placement until the site's status shows what became of its volumes.
    fn newest_departure(&self) -> Option<u32> {
        let orders = self.report.as_ref()?.placements.records.iter();
        let departed = orders.filter(|it| it.stage == PlacementStage::Departed);
        departed.map(|it| it.generation).max()
    }

    fn site_status(&self, stored: &SiteStatus, now: Now) -> Option<SiteStatus> {
        if let Some((since, why)) = &self.outage {
            let ready = Condition::new(READY, ConditionStatus::Unknown, "NoAnswer", why.clone());
            return (now.elapsed >= *since + OUTAGE_GRACE).then(|| SiteStatus {
                conditions: vec![ready.following(&stored.conditions, now)],
                ..stored.clone()
            });
        }
        // Until then the site's orders have not all been compared with a report that has their effects.
        let is_compared = self.site_written.is_some() || self.report_round == self.round;
        let may_report = is_compared && self.timeline.is_marked();
        let report = self.report.as_ref().filter(|_| may_report)?;
        let unclaimed = status::managed(report).filter(|it| !self.placements.contains_key(it));
        let superseded = self.placements.iter();
        let superseded = superseded.filter(|it| it.1.decision == Decision::Superseded);
        let unknown: BTreeSet<_> = unclaimed.chain(superseded.map(|it| it.0.clone())).collect();
        let mut status = SiteStatus {
            remembered: status::remembered(report, unknown.into_iter()),
            session: self.session.clone(),
            ..status::site_status(report, stored, now)
        };
        self.timeline.describe(&mut status);
        Some(status)
    }
}
