//! Reads what is worth a notification from the status and from events.

use std::time::Duration;

use hearth_client::boards::health::Throttle;
use hearth_client::events::EventRecord;
use hearth_client::ids::{ManagerId, ReasonId, TroubleId};
use hearth_client::status::{BoardStatus, ClusterStatus, GuestStatus, TrialId};
use hearth_client::{SubjectId, Trouble};
use hearth_pack::Size;
use serde::{Deserialize, Serialize};

use super::kind::{AT_ONCE, CRASHES, Kind, PATIENT};

/// A Raspberry Pi slows its cores down from this temperature on.
const HOT_CELSIUS: f64 = 80.0;

/// Boards that are fenced within this time of each other have lost their power together.
const POWER_CUT_SPREAD_MS: u64 = 300_000;

/// One thing that is wrong, or has happened.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Finding {
    pub kind: Kind,
    /// Tells it from others of its kind, and stays the same while its wording changes.
    pub subject: String,
    pub title: String,
    pub text: String,
    /// Why, if a task has said so. It stays when the status, which does not know it, renews the finding.
    pub reason: Option<String>,
    pub board: Option<String>,
    pub guest: Option<String>,
    /// How long it may last before it is reported.
    pub grace: Duration,
    /// Whether only `board` can tell, so that its silence does not mean that this is over.
    pub needs_board: bool,
    /// Whether it counts as an occurrence even right after another.
    pub is_counted: bool,
}

impl Finding {
    pub fn new(
        kind: Kind,
        subject: &str,
        title: impl Into<String>,
        text: impl Into<String>,
    ) -> Self {
        Self {
            kind,
            subject: subject.into(),
            title: title.into(),
            text: text.into(),
            reason: None,
            board: None,
            guest: None,
            grace: kind.grace(),
            needs_board: false,
            is_counted: false,
        }
    }

    fn of_guest(kind: Kind, guest: &str, title: &str, text: impl Into<String>) -> Self {
        Self {
            guest: Some(guest.into()),
            ..Self::new(kind, guest, format!("{guest} {title}"), text)
        }
    }

    fn of_board(kind: Kind, board: &str, title: &str, text: impl Into<String>) -> Self {
        Self {
            board: Some(board.into()),
            needs_board: kind != Kind::BoardLost,
            ..Self::new(kind, board, format!("{board} {title}"), text)
        }
    }

    pub fn backup_failed(guest: &str) -> Self {
        let text = format!("the last backup of {guest} has failed");
        Self::of_guest(Kind::BackupFailed, guest, "was not backed up", text)
    }

    pub fn trial_failed(guest: &str) -> Self {
        let text = format!("a backup of {guest} could not be restored, or did not boot");
        let title = "has failed its trial restore";
        Self::of_guest(Kind::TrialFailed, guest, title, text)
    }

    pub fn trial_skipped(guest: &str) -> Self {
        let text = format!("the trial restore of {guest} was skipped");
        Self::of_guest(Kind::TrialFailed, guest, "has had no trial restore", text).about("skipped")
    }

    /// The failure of the schedule's task with that name and number, which the status does not show.
    pub fn chore_failed(name: &str, task: u32) -> Self {
        let title = "a task of the backup schedule has failed";
        let text = format!("task {task} ({name}) has failed");
        Self::new(Kind::ScheduleFailed, name, title, text)
    }

    pub fn because(mut self, reason: &str) -> Self {
        self.reason = Some(reason.into());
        self
    }

    /// Has it count as an occurrence even right after another.
    fn counted(mut self) -> Self {
        self.is_counted = true;
        self
    }

    /// Tells it from others of the same board or guest.
    fn about(mut self, detail: &str) -> Self {
        self.subject = format!("{} {detail}", self.subject);
        self
    }

    fn with_grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    pub fn key(&self) -> String {
        format!("{:?} {}", self.kind, self.subject)
    }
}

/// All that lasts. Each of the status' troubles yields one, so nothing keeps the cluster from being well unreported.
pub fn in_status(status: &ClusterStatus) -> Vec<Finding> {
    let troubles = status.trouble_details.iter();
    let mut all: Vec<_> = troubles.filter_map(|it| of_trouble(status, it)).collect();
    all.extend(status.boards.iter().flat_map(of_board));
    all.extend(status.guests.iter().filter_map(failing_repeatedly));
    all.extend(status.guests.iter().flat_map(of_backups));
    all.extend(status.guests.iter().filter_map(unresponsive));
    all.retain(|it| !is_of_trial(it, status));
    all
}

fn failing_repeatedly(GuestStatus { name, failures, .. }: &GuestStatus) -> Option<Finding> {
    let text = format!("{name} has failed {failures} times in a row");
    (*failures >= CRASHES).then(|| crashing(name, text))
}

/// A symptom that is only a guess. A certain one is among the troubles.
fn unresponsive(guest: &GuestStatus) -> Option<Finding> {
    guest.symptom_id.filter(|it| !it.is_certain())?;
    let (kind, name) = (Kind::GuestUnresponsive, &guest.name);
    let text = format!("guest {name}: {}", guest.symptom.as_ref()?);
    Some(Finding::of_guest(kind, name, "seems to hang", text))
}

fn of_backups(guest: &GuestStatus) -> Vec<Finding> {
    let Some(last) = &guest.last_backup else {
        return Vec::new();
    };
    let trial = last.unpassed_trial().map(|outcome| match outcome {
        TrialId::Skipped => Finding::trial_skipped(&guest.name),
        _ => Finding::trial_failed(&guest.name),
    });
    let backup = last
        .is_failing()
        .then(|| Finding::backup_failed(&guest.name));
    backup.into_iter().chain(trial).collect()
}

/// Whatever befalls the guest of a trial restore is reported as that trial's outcome.
fn is_of_trial(finding: &Finding, status: &ClusterStatus) -> bool {
    guest_named(status, finding.guest.as_deref()).is_some_and(|it| it.manager == ManagerId::Trial)
}

/// The status' row for the guest that a finding names, if it names one.
pub fn guest_named<'a>(status: &'a ClusterStatus, name: Option<&str>) -> Option<&'a GuestStatus> {
    status.guests.iter().find(|it| Some(&*it.name) == name)
}

fn shutting_down(text: &str) -> Finding {
    Finding::new(Kind::ShuttingDown, "", "the cluster is shutting down", text)
}

fn crashing(guest: &str, text: String) -> Finding {
    Finding::of_guest(Kind::GuestCrashing, guest, "keeps crashing", text)
}

fn of_trouble(status: &ClusterStatus, trouble: &Trouble) -> Option<Finding> {
    let (id, text) = (trouble.id, trouble.text.as_str());
    if let Some(guest) = trouble.concerns(SubjectId::Guest) {
        let backup = guest_named(status, Some(guest)).and_then(|it| it.last_backup.as_ref());
        let (kind, title) = match id {
            // The guest's row has it.
            TroubleId::TrialFailed if backup.is_some_and(|it| it.unpassed_trial().is_some()) => {
                return None;
            }
            TroubleId::Unplaceable
            | TroubleId::AwaitingVolumes
            | TroubleId::ImageLost
            | TroubleId::WaitsForSpace => (Kind::GuestDown, "cannot run"),
            TroubleId::ReplicasDegraded | TroubleId::Unprotected | TroubleId::SingleCopy => {
                (Kind::Degraded, "lacks a copy")
            }
            TroubleId::GuestDead => (Kind::GuestDead, "is dead"),
            TroubleId::CheckFailing => (Kind::CheckFailing, "fails its check"),
            TroubleId::BackupOverdue => (Kind::BackupOverdue, "has no fresh backup"),
            _ => (Kind::NotWell, "is not well"),
        };
        return Some(Finding::of_guest(kind, guest, title, text));
    }
    let mut boards = status.boards.iter();
    let board = boards.find(|it| trouble.concerns(SubjectId::Board) == Some(&it.name));
    let general = |kind, title| Finding::new(kind, id.as_str(), title, text);
    Some(match (id, board) {
        // The board's row has them with their kinds.
        (TroubleId::BoardAlert, _) => return None,
        (TroubleId::ShuttingDown, _) => shutting_down(text),
        (TroubleId::BackupDamaged, _) => general(Kind::NotWell, "the backups are damaged"),
        (TroubleId::BoardSilent, Some(board)) => {
            let lost = Finding::of_board(Kind::BoardLost, &board.name, "was lost", text);
            // An upgrade drains a board before it restarts it.
            if board.drained {
                lost.with_grace(PATIENT)
            } else {
                lost
            }
        }
        (TroubleId::DiskDamage, Some(board)) => {
            Finding::of_board(Kind::Damage, &board.name, "has damage on its disk", text)
                .about(trouble.volume.as_deref().unwrap_or_default())
        }
        (TroubleId::ServiceDown | TroubleId::GroupDegraded, _) => {
            let name = format!(
                "{} {}",
                trouble.subject,
                trouble.name.as_deref().unwrap_or_default()
            );
            Finding::new(
                Kind::ServiceDown,
                &name,
                format!("{name} is not well"),
                text,
            )
        }
        (TroubleId::NoLeader | TroubleId::NotFounded, _) => {
            general(Kind::NoLeader, "the cluster has no leader")
        }
        (TroubleId::LinkFault | TroubleId::NoLease, _) => {
            general(Kind::Network, "boards do not hear each other")
        }
        (TroubleId::QuorumAtRisk | TroubleId::BoardJoining, _) => {
            general(Kind::Degraded, "the cluster lacks a voter")
        }
        _ => general(Kind::NotWell, "the cluster is not well"),
    })
}

fn of_board(board: &BoardStatus) -> Vec<Finding> {
    let name = &board.name;
    let finding = |kind, title, text| Finding::of_board(kind, name, title, text);
    let mut all = Vec::new();
    for alert in &board.alerts {
        let (kind, title) = match alert.failure {
            true => (Kind::BoardFailure, "reports a failure"),
            false => (Kind::BoardWarning, "reports a fault"),
        };
        all.push(finding(kind, title, alert.to_string()).about(&alert.kind));
    }
    if let Some(pool) = board.storage.as_ref().filter(|it| it.nearly_full) {
        let (percent, free) = (pool.full_percent(), Size(pool.free_bytes));
        let text = format!("the pool of {name} is {percent} % full, with {free} left");
        all.push(finding(
            Kind::PoolFull,
            "is running out of disk space",
            text,
        ));
    }
    let is_at_limit = board.slowed_by_ids.contains(&Throttle::TemperatureLimit);
    let is_hot = |celsius: &f64| *celsius >= HOT_CELSIUS || is_at_limit;
    if let Some(celsius) = board.temperature_c.filter(is_hot) {
        let text = format!(
            "{name} is at {celsius:.0} degrees Celsius, and slows its cores down to stay below its limit"
        );
        all.push(finding(Kind::Hot, "is hot", text));
    }
    // A dip is over before anybody asks, but the firmware remembers it until the board reboots.
    let mut causes = board
        .slowed_by_ids
        .iter()
        .chain(&board.slowed_earlier_by_ids);
    if causes.any(|it| *it == Throttle::UnderVoltage) {
        let text =
            format!("the supply voltage of {name} has been too low since it booted, at least once");
        all.push(finding(Kind::Underpowered, "is underpowered", text));
    }
    all
}

/// A power cut that a server has not seen, because it was off too. Boards with disks do not found the cluster again,
/// so all that shows is that each was fenced.
pub fn power_cut(events: &[&EventRecord], status: &ClusterStatus) -> Option<Finding> {
    let last_fence = |board: &BoardStatus| {
        events
            .iter()
            .rfind(|it| it.what == "fenced" && it.board.as_ref() == Some(&board.name))
    };
    let hosts = status.boards.iter().filter(|it| !it.witness && !it.drained);
    let fences: Vec<_> = hosts.map(last_fence).collect::<Option<_>>()?;
    let times = || fences.iter().filter_map(|it| it.unix_ms);
    let spread = times().max().unwrap_or(0) - times().min().unwrap_or(0);
    let has_rebooted = fences
        .iter()
        .any(|it| it.reason_id == Some(ReasonId::Rebooted));
    (has_rebooted && spread <= POWER_CUT_SPREAD_MS)
        .then(|| restarted("all boards were lost at the same time"))
}

fn restarted(text: &str) -> Finding {
    Finding::new(
        Kind::ClusterRestarted,
        "",
        "the cluster has restarted",
        text,
    )
}

/// What an event adds. It may be over before any status shows it.
pub fn in_event(event: &EventRecord, status: &ClusterStatus) -> Option<Finding> {
    let (board, guest) = (event.board.as_deref(), event.guest.as_deref());
    let reason = event.reason_id.unwrap_or_default();
    let is_loss = matches!(
        reason,
        ReasonId::Silent | ReasonId::Leaseless | ReasonId::Rebooted
    );
    let is_crash = matches!(
        reason,
        ReasonId::Crashed | ReasonId::Hung | ReasonId::StartFailed
    );
    let is_drained = |name| status.boards.iter().any(|it| it.name == name && it.drained);
    let failed_over =
        |guest, text| Finding::of_guest(Kind::GuestFailedOver, guest, "has failed over", text);
    Some(match (event.what.as_str(), board, guest) {
        ("fenced", Some(board), _) if is_loss && !is_drained(board) => {
            let text = format!("{board} was fenced: {}", event.reason);
            Finding::of_board(Kind::BoardLost, board, "was lost", text).with_grace(AT_ONCE)
        }
        ("left", Some(board), Some(guest)) if is_loss => {
            failed_over(guest, format!("{guest} was on {board}"))
        }
        ("continued", _, Some(guest)) => Finding {
            // It has a board only if no lost board explains it.
            board: board.filter(|_| !is_loss).map(String::from),
            ..failed_over(guest, format!("{guest} has resumed from its standby"))
        },
        ("left", _, Some(guest)) if is_crash => {
            let text = format!("{guest} keeps failing; the last time, {}", event.reason);
            crashing(guest, text).with_grace(Duration::MAX).counted()
        }
        ("checkfailed", _, Some(guest)) => {
            Finding::of_guest(Kind::CheckFailing, guest, "fails its check", &event.text)
        }
        ("clusterstopping", ..) => shutting_down(&event.text),
        ("founded", ..) if reason == ReasonId::Rebooted => restarted(&event.text),
        ("damaged", Some(board), _) if event.reason == "repaired" => {
            let title = "has repaired damage on its disk";
            Finding::of_board(Kind::DamageRepaired, board, title, &event.text).counted()
        }
        _ => return None,
    })
    .filter(|it| !is_of_trial(it, status))
}
