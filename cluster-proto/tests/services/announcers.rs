//! Addresses are spread over boards, and move only after a fence or a confirmed release.

use cluster_proto::limits::SERVICES;

use super::*;

fn with_addresses(count: u8) -> Cluster {
    let mut cluster = Cluster::without_guests();
    for host in 50..50 + count {
        cluster.serve(service(&format!("s{host}"), host, &[]));
    }
    cluster
}

fn counts(cluster: &Cluster) -> [usize; 3] {
    BOARDS.map(|board| {
        ServiceId::all()
            .filter(|it| cluster.0.announcer(*it) == Some(board))
            .count()
    })
}

fn release(cluster: &mut Cluster, board: BoardId) {
    cluster.change(ServiceChange::Released {
        board,
        applied: cluster.0.index,
    });
}

fn drain(board: BoardId) -> Operation {
    Operation::Drain {
        board,
        on: true,
        downtime: None,
    }
}

#[test]
fn a_fence_moves_addresses_at_once_and_they_return_one_at_a_time() {
    let mut cluster = with_addresses(6);
    assert_eq!(counts(&cluster), [2, 2, 2]);
    cluster.fence(BOARDS[0]);
    assert_eq!(counts(&cluster), [0, 3, 3]);
    cluster.rejoin(BOARDS[0]);
    assert_eq!(counts(&cluster), [0, 3, 2]);
    release(&mut cluster, BOARDS[2]);
    assert_eq!(counts(&cluster), [1, 2, 2]);
    release(&mut cluster, BOARDS[1]);
    assert_eq!(counts(&cluster), [2, 2, 2]);
    cluster.0.reform(BOARDS[1]);
    assert_eq!(counts(&cluster), [0, 6, 0]);
}

#[test]
fn a_planned_hand_over_waits_for_the_former_announcer() {
    let causes: [fn(&mut Cluster); 4] = [
        |it| _ = it.done(drain(BOARDS[0])),
        |it| {
            _ = it.done(Operation::Disarm {
                board: BOARDS[0],
                on: true,
            })
        },
        |it| {
            it.change(ServiceChange::Unreachable {
                boards: BoardSet::of(BOARDS[0]),
            })
        },
        |it| {
            it.done(Operation::DeleteService { service: WWW });
            it.done(drain(BOARDS[0]));
            it.serve(service("again", 50, &[]));
        },
    ];
    for cause in causes {
        let mut cluster = with_addresses(1);
        let (board, applied) = (BOARDS[0], cluster.0.index);
        cause(&mut cluster);
        // Neither a late confirmation of an earlier hand-over counts, nor another board's.
        cluster.change(ServiceChange::Released { board, applied });
        release(&mut cluster, BOARDS[1]);
        assert_eq!(cluster.0.announcer(WWW), None);
        cluster.refuses(Operation::Dismiss { board }, Denied::Busy);
        release(&mut cluster, board);
        assert_eq!(cluster.0.announcer(WWW), Some(BOARDS[1]));
        cluster.done(Operation::Dismiss { board });
    }
}

#[test]
fn a_drained_board_announces_if_no_better_one_is_in() {
    let mut cluster = with_addresses(1);
    cluster.done(drain(BOARDS[2]));
    cluster.fence(BOARDS[0]);
    cluster.fence(BOARDS[1]);
    assert_eq!(cluster.0.announcer(WWW), Some(BOARDS[2]));
}

#[test]
fn a_full_table_delays_a_new_address_until_an_old_one_is_released() {
    let mut cluster = with_addresses(SERVICES as u8);
    let spec = service("new", 99, &[]);
    cluster.refuses(
        Operation::CreateService { spec: spec.clone() },
        Denied::Capacity,
    );
    cluster.done(Operation::DeleteService { service: WWW });
    let new = cluster.serve(spec);
    assert_eq!(cluster.0.announcer(new), None);
    release(&mut cluster, BOARDS[0]);
    assert!(cluster.0.announcer(new).is_some());
}
