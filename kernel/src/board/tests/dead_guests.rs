//! Boards notice a panicked guest, wherever it goes, and leave it as it is.

use cluster_proto::ids::BoardId;
use cluster_proto::service::guest_health::Symptom;
use cluster_proto::state::types::{Operation, Protection};

use super::cluster::Cluster;
use super::protection::ready_standby;
use super::streams::WEB;
use crate::testing::program::KEY_PANIC;

fn symptom_on(cluster: &Cluster, board: usize) -> Option<Symptom> {
    cluster.boards[board].parts.guests.symptom(0)
}

#[track_caller]
fn expect_report_on(cluster: &mut Cluster, board: usize) {
    cluster.run_until("the guest is there", |it| it.boards[board].runs("web"));
    cluster.run_until("the panic is reported", |it| {
        symptom_on(it, board) == Some(Symptom::KernelPanic)
    });
}

#[test]
fn the_report_of_a_panic_follows_a_migration_and_a_failover_to_the_standby() {
    let mut cluster = Cluster::with_guest_on_first_board();
    let board = &cluster.boards[0];
    board.machine.select();
    board.parts.guests.offer_input(&board.core, 0, &[KEY_PANIC]);
    expect_report_on(&mut cluster, 0);

    cluster.execute(Operation::Migrate {
        guest: WEB,
        to: Some(BoardId(1)),
        downtime: None,
    });
    expect_report_on(&mut cluster, 1);
    assert_eq!(symptom_on(&cluster, 0), None);

    cluster.execute(Operation::Protect {
        guest: WEB,
        wanted: Protection::Memory,
    });
    cluster.run_until("the standby is ready", |it| ready_standby(it, 1).is_some());
    let standby = ready_standby(&cluster, 1).unwrap();
    cluster.boards[1].kill();
    expect_report_on(&mut cluster, standby);
    assert_eq!(cluster.boots(), 1);
}
