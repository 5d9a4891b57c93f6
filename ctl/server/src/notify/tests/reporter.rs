//! What is reported, and what is not.

use std::time::Duration;

use hearth_client::boards::health::Throttle;
use hearth_client::events::EventRecord;
use hearth_client::guests::health::SymptomId;
use hearth_client::ids::{ManagerId, PhaseId, ReasonId, TroubleId};
use hearth_client::status::{ClusterStatus, LastBackup, TrialId};
use hearth_client::testing::Scene;
use hearth_client::{SubjectId, Trouble};

use crate::encoding::to_json;
use crate::notify::findings::Finding;
use crate::notify::kind::{Kind, Severity};
use crate::notify::message::Message;
use crate::notify::reporter::{Observation, Reporter};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

/// A reporter, and a cluster whose status the test writes.
struct Site {
    reporter: Reporter,
    status: ClusterStatus,
    events: Vec<EventRecord>,
    of_tasks: Vec<Finding>,
    is_reachable: bool,
}

/// A trouble of the guest or service with which `text` begins, or else of beta if it names that board.
fn trouble(id: TroubleId, text: &str) -> Trouble {
    let trouble = Trouble::new(id, text);
    match text.split_once(':').and_then(|it| it.0.split_once(' ')) {
        Some(("guest", name)) => trouble.of(SubjectId::Guest, name),
        Some(("service", name)) => trouble.of(SubjectId::Service, name),
        _ if text.contains("beta") => trouble.of(SubjectId::Board, "beta"),
        _ => trouble,
    }
}

impl Site {
    fn new() -> Self {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        let web = status.guests[0].clone();
        status.guests = ["web", "db", "mail"].map(|_| web.clone()).into();
        for (guest, name) in status.guests.iter_mut().zip(["web", "db", "mail"]) {
            (guest.name, guest.phase_id, guest.board) =
                (name.into(), PhaseId::Running, Some("alpha".into()));
        }
        status.boards.iter_mut().for_each(|it| it.answers = true);
        let mut site = Self {
            reporter: Reporter::default(),
            status,
            events: Vec::new(),
            of_tasks: Vec::new(),
            is_reachable: true,
        };
        site.troubles(&[]);
        site
    }

    fn troubles(&mut self, troubles: &[(TroubleId, &str)]) {
        let status = &mut self.status;
        status.retain_troubles(|_| false);
        troubles
            .iter()
            .for_each(|it| status.add_trouble(trouble(it.0, it.1)));
        status.well = troubles.is_empty();
    }

    fn event(&mut self, what: &str, reason: ReasonId, board: &str, guest: Option<&str>) {
        self.events.push(EventRecord {
            what: what.into(),
            reason: if what == "damaged" {
                "repaired"
            } else {
                "it happened"
            }
            .into(),
            reason_id: Some(reason),
            board: Some(board.into()),
            guest: guest.map(String::from),
            text: format!("{board} {what}"),
            seen: Some(1),
            ..EventRecord::default()
        });
    }

    fn lose_beta(&mut self) {
        self.status.boards[1].answers = false;
        self.troubles(&[
            (TroubleId::QuorumAtRisk, "2 of 3 voters are there"),
            (TroubleId::BoardSilent, "nobody hears board beta: it is off"),
        ]);
        self.event("fenced", ReasonId::Silent, "beta", None);
    }

    fn heal(&mut self) {
        self.status.boards[1].answers = true;
        self.troubles(&[]);
    }

    /// Lets so many seconds pass, and returns their messages.
    fn run(&mut self, seconds: u64) -> Vec<Message> {
        let mut messages = Vec::new();
        for _ in 0..seconds {
            let events = std::mem::take(&mut self.events);
            let of_tasks = std::mem::take(&mut self.of_tasks);
            let observation = match self.is_reachable {
                true => Observation::Cluster(&self.status, &events, &of_tasks),
                false => Observation::Unreachable("no board answers"),
            };
            messages.extend(self.reporter.observe(Duration::from_secs(1), observation));
        }
        messages
    }

    fn titles(&mut self, seconds: u64) -> Vec<String> {
        self.run(seconds).into_iter().map(|it| it.title).collect()
    }

    #[track_caller]
    fn one(&mut self, seconds: u64) -> Message {
        let mut messages = self.run(seconds);
        assert_eq!(messages.len(), 1, "{messages:#?}");
        messages.remove(0)
    }

    #[track_caller]
    fn none(&mut self, seconds: u64) {
        assert_eq!(self.titles(seconds), [""; 0]);
    }

    fn restart(&mut self) {
        self.reporter = serde_json::from_str(&to_json(&self.reporter)).unwrap();
    }
}

#[test]
fn a_dead_guest_is_reported_once_although_it_migrates() {
    let mut site = Site::new();
    let dead = [(TroubleId::GuestDead, "guest web: its kernel has panicked")];
    site.troubles(&dead);
    let message = site.one(30);
    assert_eq!(
        (&*message.title, message.severity),
        ("web is dead", Severity::Critical)
    );
    site.troubles(&[]);
    site.none(10);
    site.troubles(&dead);
    site.none(10 * MINUTE);
    site.troubles(&[]);
    assert_eq!(site.one(MINUTE).kind, Kind::Well);
}

#[test]
fn a_guest_that_seems_to_hang_is_a_warning() {
    let mut site = Site::new();
    site.status.guests[0].symptom = Some("its agent has stopped answering".into());
    site.status.guests[0].symptom_id = Some(SymptomId::AgentSilent);
    site.none(MINUTE - 5);
    let message = site.one(20);
    assert_eq!(
        (&*message.title, message.severity),
        ("web seems to hang", Severity::Warning)
    );
    site.status.guests[0].symptom_id = None;
    site.none(MINUTE);
    assert_eq!(site.one(2 * MINUTE).kind, Kind::Resolved);
}

#[test]
fn a_lost_board_and_its_failovers_are_one_message() {
    let mut site = Site::new();
    site.lose_beta();
    site.none(1);
    site.event("left", ReasonId::Silent, "beta", Some("web"));
    site.event("left", ReasonId::Silent, "beta", Some("db"));
    site.none(2);
    site.event("continued", ReasonId::Silent, "alpha", Some("mail"));
    site.status.guests[1].phase_id = PhaseId::Starting;
    let message = site.one(10);
    assert_eq!(
        (message.kind, message.severity),
        (Kind::BoardLost, Severity::Critical)
    );
    assert_eq!(message.title, "beta was lost");
    assert_eq!(
        message.text,
        "- nobody hears board beta: it is off\n\
         - db was on beta, and is starting on alpha\n\
         - mail has resumed from its standby, and now runs on alpha\n\
         - web was on beta, and now runs on alpha\n\
         - 2 of 3 voters are there\n\n\
         What to do: check the power and the cable of beta. It rejoins by itself."
    );

    // A later effect is no news, and a restart of the server repeats nothing.
    site.status.add_trouble(trouble(
        TroubleId::ReplicasDegraded,
        "guest db: beta lacks its copy",
    ));
    site.restart();
    site.none(HOUR);
    site.heal();
    site.restart();
    let message = site.one(HOUR);
    assert_eq!((message.kind, message.well), (Kind::Well, Some(true)));
    assert!(
        message.text.starts_with("- resolved: beta was lost\n"),
        "{}",
        message.text
    );
}

#[test]
fn an_outage_is_news_while_a_board_is_lost() {
    let mut site = Site::new();
    site.lose_beta();
    site.one(HOUR);
    site.status.add_trouble(trouble(
        TroubleId::ServiceDown,
        "service www: no healthy back end",
    ));
    assert_eq!(site.one(HOUR).title, "service www is not well");

    site.troubles(&[(TroubleId::ServiceDown, "service www: no healthy back end")]);
    let message = site.one(HOUR);
    assert_eq!(message.title, "resolved: beta was lost");
    assert!(
        message
            .text
            .ends_with("still wrong: service www: no healthy back end")
    );
    site.heal();
    assert_eq!(site.one(HOUR).kind, Kind::Well);
}

#[test]
fn an_effect_that_outlasts_its_cause_is_reported() {
    let mut site = Site::new();
    site.lose_beta();
    site.one(HOUR);
    site.heal();
    site.troubles(&[(TroubleId::QuorumAtRisk, "2 of 3 voters are there")]);
    let kinds: Vec<_> = site.run(HOUR).iter().map(|it| it.kind).collect();
    assert_eq!(kinds, [Kind::Resolved, Kind::Degraded]);
}

#[test]
fn every_trouble_that_lasts_is_reported_and_so_is_its_end() {
    // The status lists an alert in its board's row as well, and that is what is read.
    for id in TroubleId::ALL
        .iter()
        .filter(|it| **it != TroubleId::BoardAlert)
    {
        for text in ["something of beta", "guest web: something", "something"] {
            let mut site = Site::new();
            site.troubles(&[(*id, text)]);
            let message = site.one(if *id == TroubleId::BackupOverdue {
                2 * HOUR
            } else {
                6 * MINUTE
            });
            assert!(
                message.text.contains(text) && message.text.contains("What to do: "),
                "{id}"
            );
            site.heal();
            assert_eq!(site.one(2 * MINUTE).kind, Kind::Well, "{id}");
        }
    }
}

#[test]
fn ordinary_operations_are_not_reported() {
    let mut site = Site::new();
    for _ in 0..10 {
        site.troubles(&[(TroubleId::Starting, "guest web: starting on alpha")]);
        site.none(5);
        site.heal();
        site.none(10);
    }
    // An upgrade restarts a drained board.
    site.status.boards[1].drained = true;
    site.lose_beta();
    site.none(2 * MINUTE);
    site.heal();
    site.none(HOUR);
}

#[test]
fn flapping_is_gathered() {
    let mut site = Site::new();
    let mut titles = Vec::new();
    for _ in 0..20 {
        site.lose_beta();
        site.event("left", ReasonId::Silent, "beta", Some("web"));
        titles.extend(site.titles(MINUTE));
        site.heal();
        titles.extend(site.titles(2 * MINUTE));
    }
    assert_eq!(
        titles,
        [
            "beta was lost",
            "the cluster is well again",
            "beta was lost, again"
        ]
    );
    let text = site.one(HOUR).text;
    assert!(
        text.contains("beta was lost (19 times)") && text.contains("web was on beta"),
        "{text}"
    );
}

#[test]
fn a_fault_that_never_lasts_is_reported_if_it_keeps_coming() {
    let mut site = Site::new();
    let mut titles = Vec::new();
    for _ in 0..30 {
        site.troubles(&[(TroubleId::LinkFault, "alpha does not hear beta")]);
        titles.extend(site.titles(1));
        site.heal();
        titles.extend(site.titles(20));
    }
    assert_eq!(titles, ["boards do not hear each other"]);
}

#[test]
fn the_third_crash_is_reported_even_if_the_guest_runs_in_between() {
    let mut site = Site::new();
    for expected in [0, 0, 1, 0, 0] {
        site.event("left", ReasonId::Crashed, "alpha", Some("web"));
        assert_eq!(
            site.titles(20 * MINUTE),
            vec!["web keeps crashing"; expected]
        );
    }
    assert!(site.one(HOUR).text.contains("web keeps crashing (5 times)"));

    site.status.guests[1].failures = 3;
    site.troubles(&[(
        TroubleId::Starting,
        "guest db: starting on alpha after it failed 3 times",
    )]);
    assert_eq!(site.one(HOUR).title, "db keeps crashing");
}

#[test]
fn what_cannot_be_seen_is_not_taken_to_be_over() {
    let mut site = Site::new();
    site.status.boards[1].temperature_c = Some(83.0);
    assert_eq!(site.one(MINUTE).title, "beta is hot");
    site.is_reachable = false;
    site.none(30);
    let message = site.one(HOUR);
    assert_eq!((message.kind, message.well), (Kind::Unreachable, None));

    site.is_reachable = true;
    assert_eq!(site.one(HOUR).kind, Kind::Well);
    site.status.boards[1].temperature_c = None;
    site.lose_beta();
    assert_eq!(site.titles(HOUR), ["beta was lost"]);
}

#[test]
fn warnings_end_without_a_word_of_the_clusters_health() {
    let mut site = Site::new();
    let pool = serde_json::json!({
        "format": "pool", "bytes": 100 << 20, "used_bytes": 90 << 20, "reserved_bytes": 0, "free_bytes": 10 << 20,
        "nearly_full": true, "memory_bytes": 0, "unverified_bytes": 0, "waiting": [],
    });
    site.status.boards[0].storage = serde_json::from_value(pool).unwrap();
    site.status.boards[2].slowed_earlier_by_ids = vec![Throttle::UnderVoltage];
    let message = site.one(MINUTE);
    assert_eq!(
        (message.kind, message.severity),
        (Kind::PoolFull, Severity::Warning)
    );
    for part in [
        "alpha is 90 % full",
        "voltage of gamma",
        "fstrim",
        "give gamma a stronger supply",
    ] {
        assert!(message.text.contains(part), "{}", message.text);
    }
    site.status.boards[0].storage = None;
    assert_eq!(
        site.titles(HOUR),
        ["resolved: alpha is running out of disk space"]
    );
}

#[test]
fn repairs_that_trickle_in_are_reported_once_an_hour() {
    let mut site = Site::new();
    let mut messages = Vec::new();
    for _ in 0..70 {
        site.event("damaged", ReasonId::Unknown, "beta", None);
        messages.extend(site.run(MINUTE));
    }
    assert_eq!(messages.len(), 2);
    assert!(
        messages[1].text.starts_with("- beta damaged (60 times)"),
        "{}",
        messages[1].text
    );
}

#[test]
fn history_is_not_reported_but_what_a_stopped_server_has_missed_is() {
    let mut site = Site::new();
    for expected in [0, 1] {
        site.event("fenced", ReasonId::Rebooted, "beta", None);
        site.events[0].seen = None;
        assert_eq!(site.titles(20), vec!["beta was lost"; expected]);
        site.restart();
    }
}

#[test]
fn a_message_has_a_limit_however_much_is_wrong() {
    let mut site = Site::new();
    let texts: Vec<_> = (0..500)
        .map(|it| format!("guest g{it}: {}", "é".repeat(it * 2)))
        .collect();
    let troubles: Vec<_> = texts
        .iter()
        .map(|it| (TroubleId::Unplaceable, it.as_str()))
        .collect();
    site.troubles(&troubles);
    let message = site.one(30);
    assert_eq!(message.title, "g0 cannot run (and 499 more)");
    assert!(message.text.len() < 3_000 && message.text.contains("more: see `hearth status`"));
}

#[test]
fn backups_that_fail_one_after_another_are_gathered() {
    let mut site = Site::new();
    let last = |failed, trial| LastBackup {
        schedule: Some("03:00".into()),
        time: Some(1),
        failed,
        overdue: false,
        trial_time: Some(1),
        trial: Some(trial),
        trial_passed: None,
        trial_partial: false,
    };
    site.status.guests[0].last_backup = Some(last(Some(2), TrialId::Passed));
    site.none(1);
    site.of_tasks
        .push(Finding::backup_failed("web").because("the repository is full"));
    let text = site.one(10 * MINUTE).text;
    assert!(
        text.starts_with("- the last backup of web has failed: the repository is full\n"),
        "{text}"
    );
    for guest in 1..3 {
        site.status.guests[guest].last_backup = Some(last(Some(2), TrialId::Passed));
        site.none(10 * MINUTE);
    }
    assert_eq!(site.titles(3 * HOUR), ["db was not backed up (and 1 more)"]);

    site.status
        .guests
        .iter_mut()
        .for_each(|it| it.last_backup = Some(last(None, TrialId::Passed)));
    assert_eq!(site.one(HOUR).kind, Kind::Resolved);
    site.status.guests[0].last_backup = Some(last(None, TrialId::Skipped));
    assert_eq!(site.titles(2 * HOUR), ["web has had no trial restore"]);
    site.status.guests[1].last_backup = Some(last(None, TrialId::Failed));
    assert_eq!(site.titles(HOUR), ["db has failed its trial restore"]);
}

#[test]
fn the_guest_of_a_trial_may_crash() {
    let mut site = Site::new();
    (
        site.status.guests[0].manager,
        site.status.guests[0].failures,
    ) = (ManagerId::Trial, 9);
    site.troubles(&[(TroubleId::Starting, "guest web: starting on alpha")]);
    for _ in 0..5 {
        site.event("left", ReasonId::Crashed, "alpha", Some("web"));
        site.none(2 * MINUTE);
    }
}

#[test]
fn a_shutdown_is_one_message_and_so_is_the_return_from_it() {
    let mut site = Site::new();
    site.troubles(&[
        (TroubleId::ShuttingDown, "the guests are being shut down"),
        (TroubleId::ServiceDown, "service www: no healthy back end"),
    ]);
    assert_eq!(site.titles(3 * MINUTE), ["the cluster is shutting down"]);
    site.is_reachable = false;
    site.none(HOUR);
    site.restart();
    site.is_reachable = true;
    site.lose_beta();
    site.none(10);
    site.heal();
    assert_eq!(site.one(HOUR).kind, Kind::Well);
}

#[test]
fn a_power_cut_resolves_no_board_that_had_no_alert() {
    let mut site = Site::new();
    // After this, beta counts as flapping, and its next loss would end later than the others'.
    site.lose_beta();
    site.one(MINUTE);
    site.heal();
    site.one(MINUTE);
    for board in ["alpha", "beta", "gamma"] {
        site.event("fenced", ReasonId::Rebooted, board, None);
    }
    site.events.iter_mut().for_each(|it| it.seen = None);
    site.restart();
    assert_eq!(
        site.titles(MINUTE),
        ["the cluster has restarted", "the cluster is well again"]
    );
    site.none(HOUR);
}
