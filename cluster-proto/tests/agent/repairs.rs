//! Agents of a guest that has lost a copy of its volumes: who makes a new one, and when.

use cluster_proto::agent::Provision;
use cluster_proto::ids::{BoardId, BoardSet, Span};
use cluster_proto::state::types::*;
use test_kit::{BoardSpec, Cluster, Disk, Resync, add_volume, board_endpoint, volume};

use super::{WEB, new_cluster};

const AFTER: Span = Span::millis(20_000);
const SOON: Span = Span::millis(6_000);

/// A guest that runs with a replicated volume which only its owner has; the board that is to have the other copy, and
/// the third one.
fn lacking(replace_after_s: u32) -> (Cluster, [usize; 3]) {
    lacking_in(new_cluster(&[0, 1, 2]), replace_after_s)
}

fn lacking_in(mut cluster: Cluster, replace_after_s: u32) -> (Cluster, [usize; 3]) {
    cluster.run_until("an owner", SOON, |cluster| cluster.owner(WEB).is_some());
    let guest = WEB;
    cluster.submit(Operation::Want {
        guest,
        wanted: Wanted::Stopped,
    });
    cluster.run(Span::millis(500));
    cluster.submit(add_volume(
        cluster.state(),
        guest,
        volume("data", VolumeKind::Replicated, 0),
    ));
    let rules = ReplicaRules {
        replace_after_s,
        ..ReplicaRules::DEFAULT
    };
    assert_eq!(
        cluster.submit(Operation::SetRules { guest, rules }),
        Outcome::Done { number: 0 }
    );
    cluster.submit(Operation::Want {
        guest,
        wanted: Wanted::Running,
    });
    cluster.run_until("an owner", SOON, |cluster| cluster.owner(WEB).is_some());
    let owner = cluster.owner(WEB).expect("just seen");
    let node = cluster.agents[owner].node();
    let own = Replica {
        board: node.board(),
        incarnation: node.incarnation(),
        name: 1,
    };
    let change = SetChange {
        from: 0,
        to: 1,
        in_sync: [own].into_iter().collect(),
        sizes: [8].into_iter().collect(),
    };
    cluster.request_in_sync_set(owner, guest, change);
    cluster.run_until("a set", SOON, |cluster| set(cluster, owner).generation == 1);
    (cluster, [owner, 1 - owner, 2])
}

fn set(cluster: &Cluster, board: usize) -> &Replicas {
    let state = cluster.agents[board].node().cluster_state();
    state.replicas(WEB).expect("it has a volume")
}

fn boards(all: [usize; 2]) -> BoardSet {
    all.into_iter().map(|it| BoardId(it as u8)).collect()
}

#[test]
fn a_board_that_is_there_makes_what_it_lacks_and_keeps_its_place() {
    let (mut cluster, [owner, other, third]) = lacking(20);
    cluster.run(Span(2 * AFTER.0));
    assert_eq!(set(&cluster, owner).boards, boards([owner, other]));
    let asked = [owner, other, third].map(|it| cluster.boards[it].provision);
    assert_eq!(asked, [None, Some(Provision::Make), None]);
}

#[test]
fn the_copy_of_a_board_that_stays_out_is_made_elsewhere_and_may_come_back() {
    let (mut cluster, [owner, other, third]) = lacking(20);
    cluster.turn_off(other);
    cluster.run(AFTER);
    assert_eq!(
        set(&cluster, owner).boards,
        boards([owner, other]),
        "not yet"
    );
    cluster.run_until("another copy", SOON, |cluster| {
        set(cluster, owner).staying() == boards([owner, third])
    });
    assert_eq!(set(&cluster, owner).leaving(), Some(BoardId(other as u8)));
    cluster.boot(other);
    cluster.boards[third].replica_obstacle = Some(ReplicaObstacle::DiskFailed);
    cluster.run(AFTER);
    assert_eq!(
        set(&cluster, owner).staying(),
        boards([owner, third]),
        "the disk may return"
    );
    cluster.run_until("the former copy", Span(2 * SOON.0), |cluster| {
        set(cluster, owner).boards == boards([owner, other])
    });
    assert_eq!(set(&cluster, owner).leaving(), None);
}

#[test]
fn a_board_says_why_it_cannot_and_nobody_without_room_takes_its_place() {
    let (mut cluster, [owner, other, third]) = lacking(20);
    cluster.boards[other].replica_obstacle = Some(ReplicaObstacle::NoDisk);
    cluster.boards[third].replica_obstacle = Some(ReplicaObstacle::NoRoom);
    let said = |cluster: &Cluster| {
        cluster.agents[owner]
            .node()
            .cluster_state()
            .obstacle(WEB, BoardId(other as u8))
    };
    cluster.run(AFTER);
    assert_eq!(said(&cluster), Some(ReplicaObstacle::NoDisk));
    assert_eq!(set(&cluster, owner).boards, boards([owner, other]));
    cluster.boards[other].replica_obstacle = None;
    cluster.run_until("its word", SOON, |cluster| said(cluster).is_none());
}

#[test]
fn nothing_is_replaced_against_the_operator() {
    for (replace_after_s, on) in [(0, false), (20, true)] {
        let (mut cluster, [owner, other, _]) = lacking(replace_after_s);
        cluster.submit(Operation::Disarm {
            board: BoardId(other as u8),
            on,
        });
        cluster.turn_off(other);
        cluster.run(Span(2 * AFTER.0));
        assert_eq!(set(&cluster, owner).boards, boards([owner, other]));
    }
}

#[test]
fn a_vacant_copy_goes_to_the_board_with_the_most_room_that_can_take_it() {
    for (fuller, refuses, taker) in [
        (2, None, 3),
        (3, None, 2),
        (2, Some(ReplicaObstacle::NameTaken), 2),
    ] {
        let mut specs = BoardSpec::example(&[0, 1, 2]);
        specs.extend(BoardSpec::example(&[0, 1, 2]).pop());
        (specs[3].setup.board, specs[3].endpoint) = (BoardId(3), board_endpoint(3));
        for spec in &mut specs {
            spec.initial_state.boards[3] =
                Some(Board::new("four".try_into().expect("short"), false, false));
        }
        let mut cluster = Cluster::new(specs);
        cluster.script.resync = Resync::Manual;
        let (mut cluster, [owner, other, _]) = lacking_in(cluster, 20);
        for board in [2, 3] {
            let bytes = vec![1; usize::from(board == fuller) << 20];
            let disk = cluster.boards[board].disk.insert(Disk::default());
            disk.volumes.entry("ballast".into()).or_default().bytes = bytes;
        }
        cluster.run(Span::millis(2_100));
        cluster.boards[3].replica_obstacle = refuses;
        cluster.boards[other].replica_obstacle = Some(ReplicaObstacle::NoRoom);
        cluster.run_until("another copy", AFTER, |it| {
            set(it, owner).boards != boards([owner, other])
        });
        assert_eq!(set(&cluster, owner).staying(), boards([owner, taker]));
    }
}
