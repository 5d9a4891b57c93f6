//! Load reports between agents.

use cluster_proto::ids::{BoardId, GuestId, Span};
use cluster_proto::service::load::{GuestTotals, Totals};
use test_kit::Cluster;

use super::{WEB, new_cluster};

/// Lets time pass on boards whose cores are busy for so many thousandths.
fn run(cluster: &mut Cluster, seconds: u64, busy: [u64; 3]) {
    for _ in 0..seconds * 10 {
        for (board, busy) in cluster.boards.iter_mut().zip(busy) {
            let totals = board.totals.get_or_insert_with(|| Totals {
                cores: 1,
                ..Totals::default()
            });
            totals.idle.0 += 100 * (1_000 - busy);
            let guests = board.guests.keys().map(|&guest| GuestTotals {
                guest,
                used: Span(totals.idle.0),
                waited: Span(0),
            });
            totals.guests = guests.collect();
        }
        cluster.run(Span::millis(100));
    }
}

fn seen(cluster: &Cluster, by: usize) -> [Option<u16>; 3] {
    let load = |at| cluster.agents[by].load(BoardId(at)).map(|load| load.used);
    [0, 1, 2].map(load)
}

#[test]
fn the_leader_knows_how_busy_all_boards_are() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    run(&mut cluster, 12, [100, 500, 900]);
    let first = cluster.leader().expect("a leader");
    let near = |seen: [Option<u16>; 3]| {
        let near = |(seen, is): (Option<u16>, u16)| seen.is_some_and(|it| it.abs_diff(is) < 40);
        seen.into_iter().zip([100, 500, 900]).all(near)
    };
    assert!(near(seen(&cluster, first)), "{:?}", seen(&cluster, first));
    let runs = cluster.owner(WEB).expect("a guest runs");
    let load = cluster.agents[first]
        .load(BoardId(runs as u8))
        .expect("told");
    assert!(load.guest(GuestId(0)).is_some());

    // The next one does soon, and not for ever of the board that is gone.
    cluster.turn_off(first);
    run(&mut cluster, 12, [100, 500, 900]);
    let next = cluster.leader().expect("a leader");
    let seen = seen(&cluster, next);
    assert_eq!(seen[first], None);
    assert_eq!(seen.iter().flatten().count(), 2, "{seen:?}");
}
