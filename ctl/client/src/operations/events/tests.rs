//! Which events are returned, and in which words.

use cluster_proto::state::types::{
    CapLimits, Command, Event, EventKind, GuestPolicy, Operation, Reason, Wanted,
};

use super::record::text;
use super::*;
use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

fn event(index: u64, text: &str) -> EventRecord {
    EventRecord {
        index,
        text: text.into(),
        ..EventRecord::default()
    }
}

/// Events with these times, of log entries from 1 on.
fn at(times: &[Option<u64>]) -> Vec<EventRecord> {
    let reported = |(index, at): (u64, &Option<u64>)| EventRecord {
        unix_ms: *at,
        ..event(index, "it happened")
    };
    (1..).zip(times).map(reported).collect()
}

#[test]
fn a_period_has_what_happened_in_it() {
    let events = at(&[None, None, Some(10), Some(20), Some(30), None]);
    let chosen = |since, until| {
        let chosen = Period { since, until }.select(events.clone());
        chosen.iter().map(|it| it.index).collect::<Vec<_>>()
    };
    assert_eq!(chosen(None, None), [1, 2, 3, 4, 5, 6]);
    assert_eq!(chosen(Some(5), None), [3, 4, 5, 6]);
    assert_eq!(chosen(Some(20), None), [4, 5, 6]);
    assert_eq!(chosen(Some(31), None), [6]);
    assert_eq!(chosen(None, Some(20)), [1, 2, 3, 4]);
    assert_eq!(chosen(None, Some(99)), [1, 2, 3, 4, 5]);
    assert_eq!(chosen(Some(11), Some(29)), [4]);
    let nobody = at(&[None, None]);
    let since = Some(5);
    assert!(Period { since, until: None }.select(nobody).is_empty());
}

#[test]
fn what_has_just_happened_is_shown_when_it_has_a_time_or_at_the_next_look() {
    let mut deduplicator = Deduplicator::default();
    let shown = |deduplicator: &mut Deduplicator, times: &[Option<u64>]| {
        deduplicator.dated(at(times)).len()
    };
    assert_eq!(shown(&mut deduplicator, &[None, Some(1), None]), 2);
    assert_eq!(shown(&mut deduplicator, &[None, Some(1), Some(2)]), 3);
    assert_eq!(shown(&mut deduplicator, &[None, Some(1), Some(2), None]), 3);
    assert_eq!(
        shown(&mut deduplicator, &[None, Some(1), Some(2), None, None]),
        4
    );
    assert_eq!(
        shown(&mut deduplicator, &[None, Some(1), Some(2), None, None]),
        5
    );
}

#[test]
fn only_what_is_new_is_shown_and_has_a_time() {
    let mut deduplicator = Deduplicator::default();
    let era = |generation| Era {
        generation,
        nonce: 1,
    };
    let (a, b, c) = (event(1, "a"), event(1, "b"), event(2, "c"));
    let first = deduplicator.take(era(1), vec![a.clone()], None);
    assert_eq!((first.len(), &first[0]), (1, &a));
    // Another one of the same log entry.
    let next = deduplicator.take(era(1), vec![a.clone(), b.clone()], Some(7));
    assert_eq!(
        (next.len(), next[0].seen, &next[0].text),
        (1, Some(7), &b.text)
    );
    assert!(deduplicator.take(era(1), vec![a, b], Some(8)).is_empty());
    // The one that was shown last has fallen out of the ring.
    let next = deduplicator.take(era(1), vec![c], Some(9));
    assert_eq!(next.len(), 1);
    // A new era starts over.
    let next = deduplicator.take(era(2), vec![event(1, "d")], Some(9));
    assert_eq!(next.len(), 1);
}

#[test]
fn a_move_and_its_end_have_a_line_each() {
    let mut scene = Scene::new();
    let before = records(&scene.0).len();
    scene.migrate(BETA);
    scene.abort_migration(Reason::DestinationRefused);
    scene.migrate(BETA);
    scene.submit(Operation::CancelMove { guest: WEB });
    scene.migrate(GAMMA);
    scene.hand_over(true, Reason::None);
    let events = records(&scene.0);
    let lines: Vec<_> = events[before..].iter().map(|it| it.text.as_str()).collect();
    assert_eq!(
        lines,
        [
            "web is migrating to beta (requested by an operator)",
            "web was not migrated and stays on alpha: the other board would not take it",
            "web is migrating to beta (requested by an operator)",
            "web was not migrated and stays on alpha: an operator called it off",
            "web is migrating to gamma (requested by an operator)",
            "web migrated from alpha to gamma (requested by an operator)",
        ]
    );
    assert_eq!(events[before + 3].reason, "an operator called it off");
    assert_eq!(events[before + 5].reason, "an operator ordered it");
}

#[test]
fn each_step_of_scaling_names_the_cap() {
    let mut scene = Scene::new();
    let before = records(&scene.0).len();
    let scale = |cap| Operation::Scale {
        guest: WEB,
        weight: None,
        cap: Some(cap),
    };
    scene.submit(scale(60));
    let (least, most) = (50, 100);
    let limits = Some(CapLimits { least, most });
    scene.submit(Operation::Limit { guest: WEB, limits });
    let (guest, epoch, cap) = (WEB, scene.0.state.epoch(WEB), 90);
    scene.apply(Command::Cap { guest, epoch, cap });
    scene.submit(scale(0));
    let events = records(&scene.0);
    let lines: Vec<_> = events[before..].iter().map(|it| it.text.as_str()).collect();
    assert_eq!(
        lines,
        [
            "web may use up to 60 % of a core (requested by an operator)",
            "web may use up to 60 % of a core (requested by an operator)",
            "web may use up to 90 % of a core on alpha: its demand for CPU changed",
            "web was given a new CPU share (requested by an operator)",
        ]
    );
    assert_eq!(events[before + 2].cap_percent, Some(90));
}

#[test]
fn each_order_has_a_line_that_names_what_it_was_and_for_whom() {
    let mut scene = Scene::new();
    let before = records(&scene.0).len();
    let guest = scene.create("old", 10);
    scene.submit(Operation::DeleteGuest { guest });
    // The new guest reuses the deleted one's slot.
    assert_eq!(scene.create("new", 10), guest);
    let (wanted, board) = (Wanted::Running, GAMMA);
    scene.submit(Operation::Want { guest, wanted });
    scene.submit(Operation::Restart { guest: WEB });
    for on in [true, false] {
        scene.submit(Operation::Drain {
            board,
            on,
            downtime: None,
        });
        scene.submit(Operation::Disarm { board, on });
        scene.submit(Operation::DisarmAll { on });
    }
    let events = records(&scene.0);
    let lines: Vec<_> = events[before..].iter().map(|it| it.text.as_str()).collect();
    assert_eq!(
        lines,
        [
            "old was deleted (requested by an operator)",
            "new is starting (requested by an operator)",
            "web is restarting (requested by an operator)",
            "web is being stopped on alpha (requested by an operator)",
            "gamma is being drained (requested by an operator)",
            "gamma was disarmed (requested by an operator)",
            "the cluster was disarmed (requested by an operator)",
            "gamma is no longer drained (requested by an operator)",
            "gamma was armed (requested by an operator)",
            "the cluster was armed (requested by an operator)",
        ]
    );
}

#[test]
fn a_lost_backup_is_told_from_lost_memory() {
    let scene = Scene::new();
    let line = |reason| {
        let last = scene.0.state.events.iter().last().unwrap().clone();
        text(
            &Event {
                what: EventKind::Unbacked,
                reason,
                ..last
            },
            Some("beta"),
            Some("web"),
        )
    };
    assert_eq!(
        line(Reason::DestinationRefused),
        "web has lost its standby on beta: the standby's board had no memory for the copy"
    );
    assert!(line(Reason::StartFailed).contains("could not resume from its standby on beta"));
    assert!(line(Reason::Silent).starts_with("web has lost its memory with beta, and reboots"));
}

#[test]
fn only_an_ordered_reform_is_put_down_to_an_operator() {
    let mut event = Scene::new().0.state.events.iter().last().unwrap().clone();
    event.what = EventKind::Founded;
    let mut reported = |reason| {
        event.reason = reason;
        text(&event, Some("alpha"), None)
    };
    assert!(reported(Reason::Operator).ends_with("around alpha (requested by an operator)"));
    assert!(
        reported(Reason::Rebooted).starts_with("the cluster came back by itself around alpha: a")
    );
    assert!(reported(Reason::Reformed).ends_with("again around alpha"));
}

#[test]
fn a_lost_standby_has_its_released_reason() {
    let view = Scene::new().0;
    let mut event = view.state.events.iter().last().unwrap().clone();
    (event.what, event.reason) = (EventKind::Unbacked, Reason::Drained);
    let record = EventRecord::of(&view, &event);
    assert_eq!(record.reason, "the backup's board is being drained");
    assert!(
        record
            .text
            .ends_with("the standby's board is being drained")
    );
}

#[test]
fn events_name_a_delay_that_has_ended() {
    let mut scene = Scene::new();
    let policy = GuestPolicy {
        failover_delay_ms: 10_000,
        ..GuestPolicy::NONE
    };
    scene.submit(Operation::SetPolicy { guest: WEB, policy });
    scene.fence(ALPHA);
    scene.apply(Command::Retire {
        guest: WEB,
        epoch: scene.0.state.epoch(WEB),
        reason: Reason::Silent,
    });
    let last = |scene: &Scene| records(&scene.0).pop().unwrap().text;
    assert!(last(&scene).starts_with("web has stopped waiting for alpha"));
    let mut without_delay = Scene::new();
    without_delay.fence(ALPHA);
    assert!(!last(&without_delay).contains("waiting"));
}
