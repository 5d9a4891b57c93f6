//! The time of day spreads between agents, and dates the cluster's events.

use cluster_proto::ids::{BoardId, Span};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::time::{Source, TimeOfDay, is_time};
use cluster_proto::state::types::Operation;
use test_kit::Cluster;

use super::new_cluster;

/// A day of 2026, in milliseconds since 1970.
const DAY: u64 = 1_797_818_400_000;
const HOUR: u64 = 3_600_000;

/// The dates of events, hours behind [`DAY`], as the leader's cluster state has them.
fn dates(cluster: &Cluster) -> Vec<Option<u64>> {
    let state = cluster.state();
    let events = state.events.iter();
    let date = |index| state.happened_at(index).filter(|&at| is_time(at));
    events
        .map(|event| Some((date(event.index)? - DAY) / HOUR))
        .collect()
}

#[test]
fn one_board_that_is_told_dates_what_happens_whoever_leads() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run(Span::millis(2_000));
    let follower = (0..3).find(|&at| !cluster.agents[at].node().leads());
    let follower = follower.expect("two of them");
    let now = cluster.now;
    cluster.agents[follower].set_time(now, Source::Ntp, DAY + HOUR + 10_000);
    cluster.run(Span::millis(1_000));
    let all = dates(&cluster);
    assert!(
        !all.is_empty() && all.iter().all(|it| *it == Some(1)),
        "{all:?}"
    );
    // The third has heard of it, too, and is the only one left to know it.
    let knows = |cluster: &Cluster, at: usize| cluster.agents[at].time_of_day(cluster.now);
    assert!((0..3).all(|at| knows(&cluster, at).is_some_and(|it| it.source == Source::Ntp)));
    let third = (0..3).find(|&at| at != follower && !cluster.agents[at].node().leads());
    let third = third.expect("one of three");
    for at in (0..3).filter(|&at| at != third) {
        cluster.turn_off(at);
        cluster.run(Span::millis(3_000));
        cluster.boot(at);
        cluster.run(Span::millis(3_000));
    }
    assert!((0..3).all(|at| knows(&cluster, at).is_some()));
    assert!(dates(&cluster).iter().all(Option::is_some));
}

#[test]
fn what_happened_before_anybody_knew_the_time_has_none() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run(Span::millis(65_000));
    let before = dates(&cluster).len();
    let (board, on) = (BoardId(1), true);
    let tool = TimeOfDay {
        unix_ms: DAY + 2 * HOUR,
        source: Source::Ntp,
        age: Span(0),
    };
    while !cluster.send_message(0, &ServiceMessage::Time { time: Some(tool) }) {
        cluster.run(Span::millis(5));
    }
    cluster.run(Span::millis(1_000));
    let time = cluster.agents[0].time_of_day(cluster.now);
    assert_eq!(time.map(|it| it.source), Some(Source::Tool));
    cluster.submit(Operation::Disarm { board, on });
    cluster.run(Span::millis(1_000));
    let all = dates(&cluster);
    assert!(all[..before].iter().all(Option::is_none), "{all:?}");
    assert_eq!(all[before..], [Some(2)]);
    cluster.messages.clear();
    cluster.send_message(0, &ServiceMessage::AskTime {});
    cluster.run(Span::millis(5));
    let answer = ServiceMessage::get(&cluster.messages[0].1);
    let Ok(ServiceMessage::Time { time: Some(time) }) = answer else {
        panic!("{answer:?}");
    };
    assert!(time.unix_ms.abs_diff(DAY + 2 * HOUR) < 10_000);
}
