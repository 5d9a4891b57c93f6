//! Soft anti-affinity.

use cluster_proto::placement::{PlacementHints, is_more_crowded, less_crowded_board};

use super::*;
use crate::scene::GUEST;

#[test]
fn guests_that_prefer_to_be_apart_share_a_board_only_while_they_must() {
    let mut cluster = Cluster::without_guests();
    let pair = [
        cluster.stopped("a", 64),
        cluster.running("b", 64, BOARDS[0]),
    ];
    cluster.running("large", 800, BOARDS[1]);
    cluster.fence(BOARDS[2]);
    assert_eq!(choose(&cluster.0, GUEST), Choice::Board(BOARDS[0]));
    for guest in pair {
        cluster.done(revise(&cluster.0, guest, |it| it.prefer_apart = 1));
    }
    assert_eq!(choose(&cluster.0, GUEST), Choice::Board(BOARDS[1]));

    cluster.fence(BOARDS[1]);
    cluster.done(Operation::Restart { guest: GUEST });
    cluster.settle();
    let better =
        |it: &Cluster| pair.map(|guest| less_crowded_board(&it.0, guest, PlacementHints::NOTHING));
    assert!(cluster.0.is_live(GUEST));
    assert_eq!(better(&cluster), [None; 2]);
    cluster.rejoin(BOARDS[1]);
    assert_eq!(better(&cluster), [Some(BOARDS[1]); 2]);

    // An operator separates them, and then puts them together, which the cluster would not do but respects.
    for to in [BOARDS[1], BOARDS[0]] {
        assert_eq!(is_more_crowded(&cluster.0, GUEST, to), to == BOARDS[0]);
        cluster.migrate(Some(to));
        cluster.hand(cluster.epoch(), cluster.moving());
        cluster.observe(GUEST, Observation::Running {});
        assert_eq!(better(&cluster), [None; 2]);
    }
}
