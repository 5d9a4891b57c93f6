//! The site's function alone, in cases that no placer leads to by itself.

use hearth_client::Code;
use hearth_client::ids::{GuestState, ManagerId};
use hearth_client::managed::{ObservedGuest, PlacementStage, SitePlacement, SiteReport};
use hearth_fleet::resources::{AnyObject, Kind};
use hearth_fleet::site::{Action, Decision, reconcile};
use serde_json::{Value, json};

use crate::world::with_volume;

use GuestState::{Running, Stopped};
use ManagerId::{File, Kubernetes};
use PlacementStage::{Active, Departed, Held, Leaving};

/// The decision on order 5 for `db`, at a site with that guest and that record. `completed` is the placement's.
fn decide(
    intent: &str,
    guest: Option<(ManagerId, GuestState)>,
    record: Option<(u32, PlacementStage)>,
    completed: u32,
) -> String {
    let placement = json!({
        "metadata": { "name": "db" },
        "spec": { "generation": 5, "intent": intent, "revision": 7, "guest": with_volume() },
        "status": { "completed": completed },
    });
    decide_on(&placement, guest, record)
}

fn decide_on(
    placement: &Value,
    guest: Option<(ManagerId, GuestState)>,
    record: Option<(u32, PlacementStage)>,
) -> String {
    let Ok(AnyObject::Placement(placement)) = AnyObject::parse(Kind::Placement, placement) else {
        panic!("it is a placement");
    };
    let mut site = SiteReport::default();
    if let Some((manager, state)) = guest {
        let mut guest = ObservedGuest::default();
        (guest.manager, guest.report.state) = (manager, state);
        site.guests.insert("db".into(), guest);
    }
    if let Some((generation, stage)) = record {
        let order = SitePlacement {
            key: SitePlacement::guest_key("db"),
            generation,
            revision: 7,
            stage,
        };
        site.placements.record(&order).unwrap();
    }
    match reconcile(&placement, &site) {
        Decision::Do(task) => format!("{}, {:?}", task.action, task.order.stage),
        other => format!("{other:?}"),
    }
}

#[test]
fn no_order_is_carried_out_after_a_later_one_even_when_the_guest_has_left() {
    for intent in [
        "Run", "BackUp", "HandOver", "Expect", "Receive", "Remove", "Observe",
    ] {
        assert_eq!(decide(intent, None, Some((6, Departed)), 0), "Superseded");
        let guest = Some((Kubernetes, Running));
        assert_eq!(decide(intent, guest, Some((6, Active)), 5), "Superseded");
    }
    assert_eq!(decide("Run", None, Some((5, Departed)), 0), "Superseded");
    assert_eq!(decide("Remove", None, Some((5, Active)), 0), "Superseded");
}

#[test]
fn a_guest_of_somebody_else_is_never_touched() {
    for intent in ["Run", "Expect", "Receive"] {
        let decision = decide(intent, Some((File, Running)), None, 0);
        assert!(decision.starts_with("Blocked"), "{decision}");
    }
    for intent in ["Remove", "HandOver"] {
        let decision = decide(intent, Some((File, Running)), None, 0);
        assert!(decision.starts_with("recording the order"), "{decision}");
    }
}

#[test]
fn a_stop_at_the_site_stands_and_a_missing_guest_is_made_again() {
    let record = Some((5, Active));
    assert_eq!(
        decide("Run", Some((Kubernetes, Stopped)), record, 5),
        "Nothing"
    );
    assert_eq!(
        decide("Run", None, record, 5),
        "applying its template, Active"
    );
}

#[test]
fn a_guest_is_removed_or_handed_over_only_once_it_is_stopped_and_held() {
    let (running, stopped) = (Some((Kubernetes, Running)), Some((Kubernetes, Stopped)));
    assert_eq!(
        decide("Remove", running, None, 0),
        "shutting it down, Leaving"
    );
    assert_eq!(
        decide("Remove", stopped, Some((5, Leaving)), 0),
        "removing it, Leaving"
    );
    assert_eq!(
        decide("HandOver", running, Some((5, Held)), 5),
        "shutting it down, Held"
    );
    assert_eq!(
        decide("HandOver", stopped, Some((4, Active)), 0),
        "recording the order, Held"
    );
}

#[test]
fn a_guest_that_is_to_be_kept_is_not_stopped_and_may_be_gone_already() {
    let placement = json!({
        "metadata": { "name": "db" },
        "spec": { "generation": 5, "intent": "Remove", "revision": 7, "removal": { "release": true } },
    });
    let decide = |guest| decide_on(&placement, guest, Some((4, Active)));
    assert_eq!(decide(Some((Kubernetes, Running))), "releasing it, Leaving");
    assert_eq!(decide(None), "recording the order, Leaving");
}

#[test]
fn the_clean_up_after_a_move_spares_a_guest_that_has_run_since() {
    let removal =
        json!({ "volumes": [{ "name": "db-data", "boards": ["alpha"] }], "leftByMove": true });
    let placement = json!({
        "metadata": { "name": "db" },
        "spec": { "generation": 5, "intent": "Remove", "revision": 7, "removal": removal },
    });
    let decide = |stage| decide_on(&placement, Some((Kubernetes, Stopped)), Some((4, stage)));
    assert_eq!(decide(Held), "removing it, Leaving");
    assert!(decide(Active).contains("it has run here since"));
}

#[test]
fn a_task_gets_its_user_data_from_the_secret_or_fails() {
    let mut guest = with_volume();
    guest["cloud"] = json!({ "userDataSecretRef": { "name": "till" } });
    for intent in ["Run", "Expect", "Receive"] {
        let placement = json!({
            "metadata": { "name": "db" },
            "spec": { "generation": 5, "intent": intent, "revision": 7, "guest": guest },
            "status": {},
        });
        let placement = serde_json::from_value(placement).unwrap();
        let Decision::Do(task) = reconcile(&placement, &SiteReport::default()) else {
            panic!("{intent} needs a step");
        };
        let missing = task
            .clone()
            .with_user_data(|_| Err(Code::NotFound.error("gone")));
        assert_eq!(missing.unwrap_err().code, Code::NotFound);

        let task = task.with_user_data(|name| Ok(format!("data of {name}")));
        let (Action::Apply { template, .. } | Action::Check(template, _)) = task.unwrap().action
        else {
            panic!("{intent} needs the template");
        };
        assert_eq!(json!(template.cloud), json!({ "userData": "data of till" }));
    }
}
