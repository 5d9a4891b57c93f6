//! `hearth events`: what the cluster remembers of what happened.

mod reported;

use std::collections::BTreeSet;
use std::fmt;
use std::io::{Write as _, stdout};
use std::time::Duration;

use cluster_proto::ids::{Era, Index};
use cluster_proto::service::time::is_time;
use cluster_proto::state::types::{Event, EventKind, Reason};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use lab_clock::{Instant, instant};
use serde::Serialize;

use super::apply::successor_name;
use super::naming::template_name;
use super::orders::Done;
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::when::{self, FORMATS, LocalTime, TimeSpec};
use super::words;
use reported::ReportedEvents;

/// Between two looks of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the cluster is given to date its newest events, and the pause between two looks meanwhile.
const DATING_TIMEOUT: Duration = Duration::from_secs(3);
const DATING_PAUSE: Duration = Duration::from_millis(100);

const ABOUT: &str = "\
Each line begins with the local time at which that happened, and its date if that is not today's. What happened before anybody told the boards the time has none.
In JSON, `time` is in UTC (RFC 3339), and --follow prints an object a line.";

/// Show what happened: boards that came and went, guests that moved, what operators ordered.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{FORMATS}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// Go on with what happens from now on, until Ctrl-C.
    #[arg(long)]
    follow: bool,
    /// Only what has happened since then.
    #[arg(long, value_name = "MOMENT")]
    since: Option<TimeSpec>,
    /// Only what happened up to then.
    #[arg(long, value_name = "MOMENT", conflicts_with = "follow")]
    until: Option<TimeSpec>,
    #[command(flatten)]
    reach: Target,
}

/// The events that a cluster remembers.
#[derive(Debug, Serialize)]
pub struct EventList {
    /// From the oldest to the newest.
    events: Vec<EventRecord>,
    /// Whether others were left out.
    #[serde(skip)]
    is_part: bool,
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EventRecord {
    /// The log entry that made it happen.
    index: u64,
    /// What happened.
    what: String,
    /// Why.
    reason: &'static str,
    /// To which board.
    board: Option<String>,
    /// To which guest.
    guest: Option<String>,
    /// To which service.
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    /// To which group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// The size that the group should have since then.
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u8>,
    /// In which ownership epoch.
    epoch: u64,
    /// Which cap the guest has since then, if it was given another share; zero for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    cap_percent: Option<u16>,
    /// All of that in words.
    text: String,
    /// When it happened, in UTC, if the cluster knows.
    time: Option<String>,
    /// When this tool first saw it, seconds since 1970; nothing for what was there before.
    seen: Option<u64>,
    /// When it happened, milliseconds since 1970.
    #[serde(skip)]
    at: Option<u64>,
    /// The same in local time.
    #[serde(skip)]
    when: String,
}

/// When the log entry `index` was carried out, milliseconds since 1970, if the cluster knew the time then.
pub fn happened_at(view: &ClusterView, index: Index) -> Option<u64> {
    view.state.happened_at(index).filter(|&at| is_time(at))
}

impl EventRecord {
    fn of(view: &ClusterView, event: &Event, local: &LocalTime) -> Self {
        let at = happened_at(view, event.index);
        let named = || event.guest.is_none() && event.service.is_none() && !event.name.is_empty();
        let board = event.board.map(|board| match named() {
            true => event.name.to_string(),
            false => view.board_name(board),
        });
        let guest = event.guest.map(|_| event.name.to_string());
        let service = view.state.service_name_of(event).map(ToString::to_string);
        let text = match (&service, event.size) {
            (Some(service), _) => service_text(event, service, board.as_deref()),
            (None, Some(size)) => group_text(event, size),
            (None, None) => text(event, board.as_deref(), guest.as_deref()),
        };
        Self {
            index: event.index.0,
            what: format!("{:?}", event.what).to_lowercase(),
            reason: reason(event),
            text,
            service,
            group: event.size.map(|_| event.name.to_string()),
            size: event.size,
            board,
            guest,
            epoch: event.epoch.0,
            cap_percent: event.cap,
            time: at.map(when::rfc3339),
            seen: None,
            at,
            when: at.map_or_else(String::new, |at| local.show(at)),
        }
    }
}

/// Why it happened.
fn reason(event: &Event) -> &'static str {
    match event.what {
        EventKind::Founded if event.reason == Reason::Rebooted => {
            "a majority of its voters had restarted without their state"
        }
        EventKind::Moving | EventKind::Handed => words::migration_reason(event.reason),
        EventKind::Stayed => words::abort_reason(event.reason),
        EventKind::Unbacked => words::standby_loss(event.reason),
        _ => words::reason(event.reason),
    }
}

/// Whether the guest's own board was lost: only then the reason is that of a fence.
fn is_own_loss(event: &Event) -> bool {
    matches!(
        event.reason,
        Reason::Silent | Reason::Leaseless | Reason::Rebooted | Reason::Reformed
    )
}

fn service_text(event: &Event, service: &str, board: Option<&str>) -> String {
    let what = words::event(event.what);
    match (event.guest, board) {
        (Some(_), _) => format!("{} {what} in service {service}", event.name),
        (None, Some(board)) => format!("service {service} {what} {board}"),
        (None, None) => format!("service {service} {what}"),
    }
}

fn group_text(event: &Event, size: u8) -> String {
    let text = format!("group {} {}", event.name, words::event(event.what));
    match event.what {
        EventKind::GroupCreated | EventKind::GroupChanged | EventKind::GroupResized => {
            format!("{text}: its size is {size}")
        }
        _ => text,
    }
}

/// An event in words.
fn text(event: &Event, board: Option<&str>, guest: Option<&str>) -> String {
    let what = words::event(event.what);
    let because = match event.reason {
        Reason::None => String::new(),
        _ => format!(": {}", reason(event)),
    };
    let cap = event.cap.filter(|cap| *cap > 0);
    if let (EventKind::Scaled, Some(guest), Some(cap)) = (event.what, guest, cap) {
        let on = board.map_or_else(String::new, |board| format!(" on {board}"));
        return format!("{guest} may use up to {cap} % of a core{on}{because}");
    }
    match (event.what, guest, board) {
        (EventKind::Founded, _, Some(board)) => match event.reason {
            Reason::Operator => format!("{what} anew around {board}, as an operator ordered"),
            Reason::Rebooted => format!("the cluster came back by itself around {board}{because}"),
            // Boards of the previous release give this reason for both of the above.
            Reason::Reformed => format!("{what} anew around {board}"),
            _ => format!("{what} by {board}{because}"),
        },
        (EventKind::Unbacked, Some(guest), Some(board)) if event.reason == Reason::StartFailed => {
            format!(
                "{guest} has lost its memory, and boots anew: it could not go on from its backup on {board} (epoch {})",
                event.epoch
            )
        }
        (EventKind::Unbacked, Some(guest), Some(board)) if is_own_loss(event) => {
            format!(
                "{guest} has lost its memory with {board}, and boots anew, since no backup could take over (epoch {}){because}",
                event.epoch
            )
        }
        (_, Some(guest), Some(board)) => {
            format!("{guest} {what} {board} (epoch {}){because}", event.epoch)
        }
        (_, subject, None) | (_, None, subject) => {
            format!("{} {what}{because}", subject.unwrap_or("the cluster"))
        }
    }
}

/// As wide as a time of day without a date.
const TIME_WIDTH: usize = "00:00:00".len();

impl EventRecord {
    /// Its line, with so much room for when it happened.
    fn line(&self, width: usize) -> String {
        format!("{:width$} {:>6}  {}", self.when, self.index, self.text)
    }
}

impl fmt::Display for EventRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line(TIME_WIDTH))
    }
}

impl fmt::Display for EventList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.events.is_empty() {
            let nothing = match self.is_part {
                true => "nothing happened in that time, as far as the cluster remembers",
                false => "nothing has happened yet",
            };
            return writeln!(f, "{nothing}");
        }
        let widths = self.events.iter().map(|event| event.when.len());
        let width = widths.max().unwrap_or_default().max(TIME_WIDTH);
        let mut lines = self.events.iter().map(|event| event.line(width));
        lines.try_for_each(|line| writeln!(f, "{line}"))
    }
}

fn records(view: &ClusterView) -> Vec<EventRecord> {
    let local = LocalTime::now();
    let templates = template_names(view);
    let events = view.state.events.iter();
    let events = events.filter(|it| !templates.contains(it.name.as_str()));
    events
        .map(|event| EventRecord::of(view, event, &local))
        .collect()
}

/// The names under which `apply` has prepared templates. The group's own event follows, and tells more.
fn template_names(view: &ClusterView) -> BTreeSet<String> {
    let groups = view.state.events.iter().filter(|it| it.size.is_some());
    groups
        .map(|it| successor_name(&template_name(&it.name)))
        .collect()
}

/// A part of the time, milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    since: Option<u64>,
    until: Option<u64>,
}

impl Period {
    fn of(arguments: &Arguments) -> Self {
        let local = LocalTime::now();
        let since = arguments.since.as_ref().map(|it| it.resolve(&local));
        let until = arguments.until.as_ref();
        let until = until.map(|it| it.resolve_end(&local, since));
        Self { since, until }
    }

    /// Those of `events` that happened in it. What has no time is as old as what has one behind it, or else has only
    /// just happened.
    fn select(self, mut events: Vec<EventRecord>) -> Vec<EventRecord> {
        if let Some(since) = self.since {
            let older = events
                .iter()
                .rposition(|it| it.at.is_some_and(|at| at < since));
            let dated = events.iter().position(|it| it.at.is_some());
            let first = older
                .map(|older| older + 1)
                .or(dated)
                .unwrap_or(events.len());
            events.drain(..first);
        }
        if let Some(until) = self.until {
            let newer = events
                .iter()
                .position(|it| it.at.is_some_and(|at| at > until));
            let dated = events.iter().rposition(|it| it.at.is_some());
            let end = newer.or(dated.map(|dated| dated + 1));
            events.truncate(end.unwrap_or(events.len()));
        }
        events
    }
}

/// Whether the leader has yet to date the newest events. It does so a moment after the last of them, and after a
/// power cut only when it has been told the time, perhaps by this very command.
fn awaits_date(view: &ClusterView) -> bool {
    let newest = view.state.events.iter().last().map(|event| event.index);
    let dated = view.state.marks.iter().last().map(|mark| mark.index);
    view.leader.is_some() && newest > dated
}

/// Looks at the cluster once its newest events have their time, or after [`DATING_TIMEOUT`].
fn dated_view(client: &mut Session) -> Result<ClusterView, Failure> {
    let mut view = client.view()?;
    let until = Instant::now() + DATING_TIMEOUT;
    while awaits_date(&view) && Instant::now() < until {
        std::thread::sleep(DATING_PAUSE);
        view = client.view()?;
    }
    Ok(view)
}

/// Shows what happened.
///
/// # Errors
/// Nobody answers.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let mut client = arguments.reach.connect()?;
    let interrupt = arguments.follow.then(Interrupt::catch).transpose()?;
    let view = dated_view(&mut client)?;
    let period = Period::of(arguments);
    let mut reported = ReportedEvents::default();
    let Some(interrupt) = interrupt else {
        let all = records(&view);
        let count = all.len();
        let mut events = period.select(all);
        let is_part = events.len() < count;
        reported.merge(&mut client, &view, period, &mut events)?;
        return Ok(EventList { events, is_part }.into());
    };
    let mut follower = Deduplicator::default();
    let mut show = |client: &mut Session, view: &ClusterView, now| {
        let mut shown = Ok(());
        let events = match now {
            None => follower.begin(period.select(records(view))),
            Some(_) => follower.dated(records(view)),
        };
        let mut events = follower.take(view.era, events, now);
        // A board that cannot be asked now is asked again at the next look.
        let _ = reported.merge(client, view, period, &mut events);
        for event in stamped(events, now) {
            let line = Answer::from(event).line(json);
            shown = shown.and_then(|()| writeln!(stdout(), "{line}"));
        }
        shown.is_ok()
    };
    let mut going = show(&mut client, &view, None);
    while going && !interrupt.wait(POLL_INTERVAL) {
        // A moment without a leader, or without an answer, is no end.
        if let Ok(view) = client.view() {
            going = show(&mut client, &view, Some(now()));
        }
    }
    Ok(Done::new("no longer following").into())
}

fn now() -> u64 {
    instant::since_epoch().as_secs()
}

/// Tells new events from those that were shown.
#[derive(Default)]
struct Deduplicator {
    era: Era,
    /// The last that was shown: its log entry, and what it said.
    newest: Option<(u64, String)>,
    /// The newest event that had no time yet when it was seen first.
    undated: u64,
}

impl Deduplicator {
    /// What was there before is shown, whether it has a time or not.
    fn begin(&mut self, events: Vec<EventRecord>) -> Vec<EventRecord> {
        self.undated = events.last().map_or(0, |event| event.index);
        events
    }

    /// Leaves out what has happened just now: the cluster dates it in a moment. At the next look it is shown in any
    /// case.
    fn dated(&mut self, mut events: Vec<EventRecord>) -> Vec<EventRecord> {
        let newest = events.last().filter(|event| event.at.is_none());
        let newest = newest.map_or(0, |event| event.index);
        let shown = std::mem::replace(&mut self.undated, newest);
        let is_due = |event: &EventRecord| event.at.is_some() || event.index <= shown;
        let end = events.iter().rposition(is_due).map_or(0, |last| last + 1);
        events.truncate(end);
        events
    }

    /// Those of `events` that are new. A new history begins anew.
    fn take(&mut self, era: Era, events: Vec<EventRecord>, now: Option<u64>) -> Vec<EventRecord> {
        if self.era != era {
            (self.era, self.newest) = (era, None);
        }
        let newest = self.newest.clone();
        let last = events.last().map(|event| (event.index, event.text.clone()));
        self.newest = last.or(newest.clone());
        let Some((index, text)) = newest else {
            return stamped(events, now);
        };
        // Several events may be of one log entry, so the last that was shown is looked for itself.
        let is_last = |event: &EventRecord| event.index == index && event.text == text;
        let new = match events.iter().rposition(is_last) {
            Some(at) => events.into_iter().skip(at + 1).collect(),
            None => {
                let later = |event: &EventRecord| event.index > index;
                events.into_iter().filter(later).collect()
            }
        };
        stamped(new, now)
    }
}

fn stamped(mut events: Vec<EventRecord>, now: Option<u64>) -> Vec<EventRecord> {
    for event in &mut events {
        event.seen = now;
    }
    events
}

#[cfg(test)]
mod tests;
