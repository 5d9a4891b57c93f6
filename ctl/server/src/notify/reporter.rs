//! Decides what is reported, and when. It does no I/O, and knows only how much time has passed, not the time of day.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_client::events::EventRecord;
use hearth_client::status::ClusterStatus;
use serde::{Deserialize, Serialize};

use super::findings::{self, Finding};
use super::kind::Kind;
use super::message::{Item, Message};

/// A message waits until nothing has changed for this long, so that it has a cause with all its effects.
const SETTLE: Duration = Duration::from_secs(4);
/// It waits no longer than this.
const MAX_GATHERING: Duration = Duration::from_secs(30);
/// Trouble that returns within this time after its end was reported is flapping.
const FLAP_WINDOW: Duration = Duration::from_hours(1);
/// How long flapping trouble has to stay away before it counts as over.
const FLAP_CALM: Duration = Duration::from_mins(30);
/// A shorter gap does not make a further occurrence, since the status and the events are not seen at the same moment.
const MIN_GAP: Duration = Duration::from_secs(3);
/// A new reporter takes the events that the boards remember for history, until it has seen the cluster for this long.
const WARM_UP: Duration = Duration::from_secs(10);

/// What the server sees at one moment.
#[derive(Clone, Copy)]
pub enum Observation<'a> {
    /// No board answers, for this reason.
    Unreachable(&'a str),
    /// The status, and the events and the tasks' findings since the last one.
    Cluster(&'a ClusterStatus, &'a [EventRecord], &'a [Finding]),
}

/// What is known to be wrong, and what of it has been reported. It is stored, so that a restart repeats nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reporter {
    entries: BTreeMap<String, Entry>,
    /// For how much longer a return of the trouble with this key counts as flapping.
    recently_over: BTreeMap<String, Duration>,
    /// For how much longer messages of a kind are held back.
    held_back: BTreeMap<Kind, Duration>,
    /// Whether the last word to the reader is that the cluster is not well.
    owes_all_clear: bool,
    /// For how long it has seen the cluster, up to [`WARM_UP`].
    watched: Duration,
    /// For how long a message has been due.
    gathering: Duration,
    /// The time since anything changed that the message would say.
    quiet: Duration,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    finding: Finding,
    stage: Stage,
    /// The time for which it was there, without its gaps.
    present_for: Duration,
    /// Zero while it is there.
    absent_for: Duration,
    occurrences: u32,
    is_flapping: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    /// It may yet pass unreported.
    InGrace,
    Due,
    /// It was reported, and so its end will be.
    Reported,
    /// It is the effect of something that was reported, and gets no message of its own.
    Explained,
    /// Its end has yet to be reported.
    Over,
}

impl Entry {
    fn calm(&self) -> Duration {
        let usual = self.finding.kind.calm();
        if self.is_flapping {
            usual.max(FLAP_CALM)
        } else {
            usual
        }
    }

    fn is_present(&self) -> bool {
        self.absent_for.is_zero()
    }

    fn is_unmentioned_failover(&self) -> bool {
        self.stage == Stage::Explained && self.finding.kind.is_momentary()
    }

    fn item(&self) -> Item<'_> {
        Item {
            finding: &self.finding,
            occurrences: self.occurrences,
            is_flapping: self.is_flapping,
        }
    }
}

/// Whether `effect` is no news to somebody who knows of `cause`. An outage is news, except in a shutdown.
fn explains(cause: &Finding, effect: &Finding) -> bool {
    match effect.kind {
        Kind::ShuttingDown | Kind::BoardFailure | Kind::Damage | Kind::GuestCrashing => false,
        kind if cause.kind == Kind::ShuttingDown => kind <= Kind::NotWell,
        Kind::Degraded | Kind::Network => cause.kind.is_widespread(),
        Kind::GuestFailedOver => cause.kind.is_widespread() && effect.board.is_none(),
        Kind::NotWell => {
            let is_same_guest = effect.guest.is_some() && effect.guest == cause.guest;
            cause.kind == Kind::NoLeader
                || is_same_guest && matches!(cause.kind, Kind::GuestCrashing | Kind::GuestDown)
        }
        _ => false,
    }
}

impl Reporter {
    /// Takes an observation that is `elapsed` later than the last one, and returns the messages to send.
    pub fn observe(&mut self, elapsed: Duration, observation: Observation<'_>) -> Vec<Message> {
        let before = self.stages();
        self.recently_over
            .retain(|_, left| count_down(left, elapsed));
        self.held_back.retain(|_, left| count_down(left, elapsed));
        let (status, found) = self.findings(elapsed, observation);
        self.age(elapsed, status, &found);
        found.into_iter().for_each(|it| self.add(it));
        self.advance();
        self.quiet = if self.stages() == before {
            self.quiet + elapsed
        } else {
            Duration::ZERO
        };

        let (has_news, is_well_again) = (self.news().next().is_some(), self.is_well_again(status));
        if !has_news && !is_well_again && self.at(Stage::Over).next().is_none() {
            self.gathering = Duration::ZERO;
            return Vec::new();
        }
        self.gathering += elapsed;
        let is_more_ending = !has_news && self.at(Stage::Reported).any(|it| !it.is_present());
        if (self.quiet < SETTLE || is_more_ending) && self.gathering < MAX_GATHERING {
            return Vec::new();
        }
        self.gathering = Duration::ZERO;
        let recovery = self.report_ends(status, is_well_again);
        recovery
            .into_iter()
            .chain(has_news.then(|| self.report_news(status)).flatten())
            .collect()
    }

    /// Takes all further events for news, even if the warm-up is not over.
    pub fn end_warm_up(&mut self) {
        self.watched = WARM_UP;
    }

    /// Changes whenever the reporter is worth storing, which the mere passing of time does not make it.
    pub fn fingerprint(&self) -> impl Eq + use<> {
        let mut stages = self.stages();
        // After a restart, these are found again.
        stages.retain(|it| it.1 != Stage::InGrace);
        (
            stages,
            self.watched == WARM_UP,
            self.recently_over.len(),
            self.held_back.len(),
        )
    }

    fn stages(&self) -> Vec<(String, Stage)> {
        self.entries
            .iter()
            .map(|(key, it)| (key.clone(), it.stage))
            .collect()
    }

    fn at(&self, stage: Stage) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(move |it| it.stage == stage)
    }

    fn findings<'a>(
        &mut self,
        elapsed: Duration,
        seen: Observation<'a>,
    ) -> (Option<&'a ClusterStatus>, Vec<Finding>) {
        match seen {
            Observation::Unreachable(why) => {
                let title = "the cluster cannot be reached";
                (None, vec![Finding::new(Kind::Unreachable, "", title, why)])
            }
            Observation::Cluster(status, events, of_tasks) => {
                self.watched = WARM_UP.min(self.watched + elapsed);
                let news = events
                    .iter()
                    .filter(|it| it.seen.is_some() || self.watched == WARM_UP);
                let missed = Vec::from_iter(news.clone().filter(|it| it.seen.is_none()));
                let mut found = Vec::from_iter(findings::power_cut(&missed, status));
                found.extend(news.filter_map(|it| findings::in_event(it, status)));
                found.extend_from_slice(of_tasks);
                found.extend(findings::in_status(status));
                (Some(status), found)
            }
        }
    }

    /// Lets time pass, except for what cannot be seen just now.
    fn age(&mut self, elapsed: Duration, status: Option<&ClusterStatus>, found: &[Finding]) {
        let keys: Vec<_> = found.iter().map(Finding::key).collect();
        for (key, entry) in &mut self.entries {
            let board = entry.finding.board.as_ref();
            let is_hidden = status.is_none_or(|status| {
                let mut silent = status.boards.iter().filter(|it| !it.answers);
                entry.finding.needs_board && silent.any(|it| Some(&it.name) == board)
            });
            if keys.contains(key) {
                entry.present_for += elapsed;
            } else if !is_hidden {
                entry.absent_for += elapsed;
            }
        }
    }

    fn add(&mut self, mut finding: Finding) {
        let key = finding.key();
        let is_flapping = self.recently_over.contains_key(&key);
        let entry = self.entries.entry(key).or_insert_with(|| Entry {
            finding: finding.clone(),
            stage: Stage::InGrace,
            present_for: Duration::ZERO,
            absent_for: Duration::MAX,
            occurrences: 0,
            is_flapping,
        });
        if finding.is_counted || entry.absent_for >= MIN_GAP {
            entry.occurrences = entry.occurrences.saturating_add(1);
        }
        let is_frequent = finding
            .kind
            .occurrences()
            .is_some_and(|it| entry.occurrences >= it);
        entry.stage = match entry.stage {
            Stage::InGrace if is_frequent || entry.present_for >= finding.grace => Stage::Due,
            Stage::Over => Stage::Reported,
            other => other,
        };
        finding.reason = finding.reason.or(entry.finding.reason.take());
        (entry.finding, entry.absent_for) = (finding, Duration::ZERO);
    }

    /// Moves on what has ended, and what a reported cause explains.
    fn advance(&mut self) {
        let causes: Vec<_> = self
            .at(Stage::Reported)
            .map(|it| it.finding.clone())
            .collect();
        self.entries.retain(|_, entry| {
            let has_ended = entry.absent_for >= entry.calm();
            let is_explained = causes.iter().any(|it| explains(it, &entry.finding));
            match entry.stage {
                Stage::InGrace | Stage::Due if is_explained => entry.stage = Stage::Explained,
                // A failover waits for the next message.
                Stage::Explained if entry.finding.kind.is_momentary() => {}
                Stage::InGrace | Stage::Explained if has_ended => return false,
                // What outlasts its cause is trouble of its own.
                Stage::Explained if causes.is_empty() && entry.is_present() => {
                    (entry.stage, entry.present_for) = (Stage::InGrace, Duration::ZERO);
                }
                Stage::Reported if has_ended => entry.stage = Stage::Over,
                _ => {}
            }
            true
        });
    }

    fn is_news(&self, entry: &Entry) -> bool {
        entry.stage == Stage::Due && !self.held_back.contains_key(&entry.finding.kind)
    }

    fn news(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(|it| self.is_news(it))
    }

    fn is_well_again(&self, status: Option<&ClusterStatus>) -> bool {
        let mut open = self.at(Stage::Reported).chain(self.news());
        self.owes_all_clear
            && status.is_some_and(|it| it.well)
            && !open.any(|it| it.finding.kind.is_unwell())
    }

    fn report_ends(
        &mut self,
        status: Option<&ClusterStatus>,
        is_well_again: bool,
    ) -> Option<Message> {
        let over: Vec<_> = self.at(Stage::Over).map(Entry::item).collect();
        if over.is_empty() && !is_well_again {
            return None;
        }
        let failovers = self
            .entries
            .values()
            .filter(|it| it.is_unmentioned_failover());
        let failovers: Vec<_> = failovers.map(Entry::item).collect();
        let message = Message::of_recovery(&over, &failovers, status, is_well_again);
        self.owes_all_clear &= !is_well_again;
        self.entries.retain(|key, entry| {
            if entry.stage == Stage::Over {
                self.recently_over.insert(key.clone(), FLAP_WINDOW);
            }
            let is_done =
                entry.stage == Stage::Over || is_well_again && entry.stage == Stage::Explained;
            !is_done && !entry.is_unmentioned_failover()
        });
        Some(message)
    }

    fn report_news(&mut self, status: Option<&ClusterStatus>) -> Option<Message> {
        let is_widespread = self.news().any(|it| it.finding.kind.is_widespread());
        let has_restarted = self
            .news()
            .any(|it| it.finding.kind == Kind::ClusterRestarted);
        let is_effect = |it: &Entry| {
            let is_open =
                it.stage == Stage::InGrace && it.is_present() && it.finding.kind.is_unwell();
            // Another board that is silent, or a guest that has crashed once, may become a cause of its own.
            is_widespread && is_open && (Kind::GuestDown..=Kind::NotWell).contains(&it.finding.kind)
        };
        let is_told =
            |it: &Entry| self.is_news(it) || is_effect(it) || it.is_unmentioned_failover();
        let mut told: Vec<_> = self.entries.iter().filter(|it| is_told(it.1)).collect();
        told.sort_by_key(|(_, it)| (!self.is_news(it), it.finding.kind));
        let items: Vec<_> = told.iter().map(|it| it.1.item()).collect();
        let message = Message::of_trouble(&items, status);
        let keys: Vec<_> = told.iter().map(|it| it.0.clone()).collect();
        for key in keys {
            let mut entry = self.entries.remove(&key)?;
            let kind = entry.finding.kind;
            self.owes_all_clear |= kind.is_unwell();
            if !kind.spacing().is_zero() {
                self.held_back.insert(kind, kind.spacing());
            }
            entry.stage = if entry.stage == Stage::Due {
                Stage::Reported
            } else {
                Stage::Explained
            };
            // A board that has returned with the whole cluster had no alert of its own, so there is none to resolve.
            let is_back = has_restarted && kind == Kind::BoardLost && !entry.is_present();
            if !kind.is_momentary() && !is_back {
                self.entries.insert(key, entry);
            }
        }
        message
    }
}

/// Returns whether any time is left.
fn count_down(left: &mut Duration, elapsed: Duration) -> bool {
    *left = left.saturating_sub(elapsed);
    !left.is_zero()
}
