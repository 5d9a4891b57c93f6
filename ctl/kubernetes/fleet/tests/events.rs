//! Which of a cluster's events become those of Kubernetes.

use hearth_fleet::resources::{AnyObject, Kind};
use hearth_fleet::site::SiteOperator;
use hearth_fleet::{Now, Write};
use serde_json::json;

/// The events for records that are written as "KIND GUEST", at a site where only `db` has a placement.
fn events(records: &[&str]) -> Vec<String> {
    let site = json!({ "metadata": { "name": "oslo" } });
    let placement = json!({
        "metadata": { "name": "db" },
        "spec": { "generation": 1, "intent": "Observe", "revision": 7 },
    });
    let mut operator = SiteOperator::new("oslo", "1");
    operator.put(AnyObject::parse(Kind::Site, &site).unwrap());
    operator.put(AnyObject::parse(Kind::Placement, &placement).unwrap());
    let records = records.iter().map(|line| {
        let mut words = line.split(' ');
        let (what, guest) = (words.next(), words.next());
        let record = json!({ "index": 1, "what": what, "guest": guest, "reason": "", "epoch": 1, "text": "" });
        serde_json::from_value(record).unwrap()
    });
    operator.happened(&Vec::from_iter(records), Now::default());
    let describe = |write| match write {
        Write::Event(event) => {
            let mark = if event.is_warning { "!" } else { "" };
            format!("{} {}{mark}", event.reason, event.regarding.name)
        }
        other => panic!("{other:?}"),
    };
    Vec::from_iter(operator.writes(Now::default()).into_iter().map(describe))
}

#[test]
fn a_failure_is_a_warning_and_the_echo_of_a_command_is_no_event() {
    assert_eq!(
        events(&["fenced", "started db", "ran db"]),
        ["Fenced oslo!", "Ran db"]
    );
}

#[test]
fn only_the_smooth_first_start_of_a_placed_guest_is_no_event() {
    let first_start = [
        "created db",
        "revised db",
        "started db",
        "owned db",
        "ran db",
    ];
    assert_eq!(events(&first_start), [""; 0]);
    assert_eq!(
        events(&[&first_start[..], &["ran db"]].concat()),
        ["Ran db"]
    );
    assert_eq!(
        events(&["created db", "left db", "ran db"]),
        ["Left db", "Ran db"]
    );
    assert_eq!(events(&["created mine", "ran mine"]), ["Ran oslo"]);
}
