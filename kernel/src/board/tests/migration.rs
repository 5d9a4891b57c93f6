//! Live migrations between boards, and between two slots of one board.

use cluster_proto::ids::BoardId;
use cluster_proto::service::progress::Step;
use cluster_proto::state::types::Operation;

use super::cluster::Cluster;
use super::streams::WEB;
use crate::migration::Stage;
use crate::testing::package::guest;

const SOURCE: usize = 0;
const DESTINATION: usize = 1;
/// The stages that a small guest passes before its handover is proposed.
const STAGES: [Stage; 8] = [
    Stage::Requested,
    Stage::Connecting,
    Stage::SlotCreated,
    Stage::Accepted,
    Stage::Paused,
    Stage::Sent,
    Stage::Received,
    Stage::Confirmed,
];

fn standalone() -> Cluster {
    let mut cluster = Cluster::start(1, &[guest("web")]);
    cluster.let_guest_check_its_memory();
    cluster
}

fn migrate(cluster: &mut Cluster, to: usize) {
    cluster.execute(Operation::Migrate {
        guest: WEB,
        to: Some(BoardId(to as u8)),
        downtime: None,
    });
}

/// Starts a migration, and runs it up to a breakpoint.
fn held_at(stage: Stage) -> Cluster {
    let mut cluster = Cluster::with_guest_on_first_board();
    for board in &cluster.boards {
        board.command(&format!("h{}", char::from(stage as u8)));
    }
    migrate(&mut cluster, DESTINATION);
    cluster.run_until("the breakpoint is reached", |cluster| {
        cluster
            .boards
            .iter()
            .any(|board| board.logged("hold: guest web waits") > 0)
    });
    cluster
}

/// Waits until the migration has ended one way or the other, and the remaining copy has proved itself.
#[track_caller]
fn settle(cluster: &mut Cluster) {
    cluster.run_ms(10);
    cluster.run_until("one copy is left", |cluster| {
        cluster.copies() == 1
            && cluster.state(2, |state| state.guest(WEB).unwrap().moving.is_none())
    });
    cluster.let_guest_check_its_memory();
}

#[test]
fn a_guest_visits_every_board_without_losing_a_frame_or_leaking_memory() {
    let mut cluster = Cluster::with_guest_on_first_board();
    let free_frames =
        |cluster: &Cluster| [0, 1, 2].map(|board| cluster.boards[board].free_frames());
    let before = free_frames(&cluster);
    for [from, to] in [[0, 1], [1, 2], [2, 0]] {
        migrate(&mut cluster, to);
        settle(&mut cluster);
        let steps = [from, to].map(|board| {
            cluster.boards[board]
                .parts
                .migrations
                .progress
                .of(WEB)
                .unwrap()
                .step
        });
        assert_eq!(steps, [Step::Left, Step::GoesOn]);
    }
    cluster.assert_nothing_lost();
    assert_eq!(cluster.senders(), [0, 1, 2, 0]);
    assert!(cluster.longest_gap_ms() < 15);
    assert_eq!(free_frames(&cluster), before);
}

#[test]
fn a_migration_survives_packet_loss() {
    for percent in [2, 10, 25] {
        let mut cluster = Cluster::with_guest_on_first_board();
        cluster.lose_stream_frames(percent);
        migrate(&mut cluster, DESTINATION);
        settle(&mut cluster);
        cluster.assert_nothing_lost();
        assert_eq!(cluster.senders(), [SOURCE, DESTINATION]);
        assert_eq!(
            cluster.boards[SOURCE].logged(" 0 datagrams were retransmitted"),
            0
        );
    }
}

#[test]
fn a_cancelled_migration_resumes_the_guest_at_every_stage() {
    for stage in STAGES {
        let mut cluster = held_at(stage);
        cluster.execute(Operation::CancelMove { guest: WEB });
        settle(&mut cluster);
        cluster.assert_nothing_lost();
        assert_eq!(cluster.senders(), [SOURCE], "{stage:?}");
    }
}

#[test]
fn losing_the_destination_before_the_handover_costs_nothing() {
    for stage in STAGES {
        let mut cluster = held_at(stage);
        cluster.boards[DESTINATION].kill();
        settle(&mut cluster);
        assert_eq!(
            (cluster.senders(), cluster.boots()),
            (vec![SOURCE], 1),
            "{stage:?}"
        );
    }
}

#[test]
fn a_source_that_is_cut_off_with_a_complete_copy_elsewhere_never_runs_again() {
    let mut cluster = held_at(Stage::Confirmed);
    cluster.isolate(SOURCE);
    cluster.boards[SOURCE].command("h0");
    cluster.run_until("another board sends", |cluster| {
        cluster.senders().len() == 2
    });
    cluster.heal();
    settle(&mut cluster);
    assert_eq!(cluster.senders().len(), 2);
}

#[test]
fn after_the_handover_the_source_is_not_needed() {
    let mut cluster = held_at(Stage::HandedOver);
    cluster.boards[SOURCE].kill();
    cluster.boards[DESTINATION].command("h0");
    settle(&mut cluster);
    assert_eq!(
        (cluster.senders(), cluster.boots()),
        (vec![SOURCE, DESTINATION], 1)
    );
}

#[test]
fn a_stream_that_breaks_during_the_downtime_times_out() {
    let mut cluster = held_at(Stage::Paused);
    cluster.lose_stream_frames(100);
    cluster.boards[SOURCE].command("h0");
    settle(&mut cluster);
    cluster.assert_nothing_lost();
    assert_eq!(
        cluster.boards[SOURCE].logged("stays here: the destination does not answer"),
        1
    );
}

#[test]
fn a_downtime_limit_that_cannot_be_met_never_pauses_the_guest() {
    let mut cluster = Cluster::with_guest_on_first_board();
    // Holding the first round makes the network look slow.
    cluster.boards[SOURCE].command("hl");
    cluster.execute(Operation::Migrate {
        guest: WEB,
        to: None,
        downtime: Some(2),
    });
    cluster.run_ms(500);
    cluster.boards[SOURCE].command("h0");
    settle(&mut cluster);
    assert_eq!(cluster.senders(), [SOURCE]);
    assert_eq!(
        cluster.boards[SOURCE].logged("stays here: its downtime would be at least"),
        1
    );
}

#[test]
fn a_standalone_board_migrates_a_guest_between_its_slots() {
    let mut lab = standalone();
    for slot in [1, 0] {
        lab.boards[0].command("m");
        lab.run_until_logged(0, "guest web has moved");
        lab.run_until("the old copy is gone", |lab| lab.copies() == 1);
        lab.let_guest_check_its_memory();
        let guests = lab.boards[0].parts.guests;
        let slots = guests
            .all()
            .map(|slot| (slot.guest.id, guests.is_running(slot.guest.id)));
        assert_eq!(Vec::from_iter(slots), [(slot, true)]);
    }
    lab.assert_nothing_lost();
    lab.boards[0].command("t");
    lab.run_until_logged(0, "course: that is all");
}

#[test]
fn a_dirty_rate_probe_has_the_dirty_log_to_itself_and_returns_it() {
    let mut lab = standalone();
    lab.boards[0].command("W");
    lab.boards[0].command("m");
    lab.run_until_logged(0, "pages in 2500 ms");
    assert_eq!(
        ["cannot migrate", "wrote 0 pages"].map(|text| lab.boards[0].logged(text)),
        [1, 0]
    );
    lab.boards[0].command("m");
    lab.run_until_logged(0, "guest web has moved");
}
