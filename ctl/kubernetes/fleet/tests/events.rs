//! Which of a cluster's events become those of Kubernetes.

use hearth_fleet::resources::{AnyObject, Kind};
use hearth_fleet::site::SiteOperator;
use hearth_fleet::{Now, Write};
use serde_json::json;

#[test]
fn a_failure_is_a_warning_and_the_echo_of_a_command_is_no_event() {
    let site = json!({ "metadata": { "name": "oslo" } });
    let mut operator = SiteOperator::new("oslo", "1");
    operator.put(AnyObject::parse(Kind::Site, &site).unwrap());
    let records = ["fenced", "started", "ran"].map(|what| {
        let record = json!({ "index": 1, "what": what, "reason": "", "epoch": 1, "text": "" });
        serde_json::from_value(record).unwrap()
    });
    operator.happened(&records, Now::default());
    let events = operator
        .writes(Now::default())
        .into_iter()
        .map(|it| match it {
            Write::Event(event) => (event.reason, event.is_warning),
            other => panic!("{other:?}"),
        });
    assert_eq!(
        Vec::from_iter(events),
        [("Fenced".into(), true), ("Ran".into(), false)]
    );
}
