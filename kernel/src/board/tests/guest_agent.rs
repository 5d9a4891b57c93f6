//! Boards thaw a guest's file systems without any tool. The test plays the agent, directly at the board's session.

use cluster_proto::ids::BoardId;
use cluster_proto::manifest::{Guest, MachineOptions};
use cluster_proto::service::guest_agent::{GuestAgentCommand, GuestAgentRequest, GuestAgentStatus};
use cluster_proto::state::types::{Operation, Protection};
use el2_hyp::guest_agent::testing::FakeAgent;
use el2_hyp::guest_agent::{FREEZE_LEASE_MS, Session};

use super::cluster::Cluster;
use super::protection::ready_standby;
use super::saves::{restore, save};
use super::streams::WEB;
use crate::testing::package::guest;

struct Scene {
    cluster: Cluster,
    agent: FakeAgent,
}

impl Scene {
    /// A tool has frozen a guest on the first board, and has gone away.
    fn frozen(start: fn(Guest) -> Cluster) -> Self {
        let machine = MachineOptions {
            has_agent_port: true,
            ..MachineOptions::KERNEL
        };
        let mut scene = Self {
            cluster: start(Guest {
                machine,
                ..guest("web")
            }),
            agent: FakeAgent::default(),
        };
        with_session(&scene.cluster, 0, |session| session.set_connected(true));
        assert_eq!(
            scene.ask(0, GuestAgentCommand::Freeze),
            GuestAgentStatus::Pending
        );
        assert!(scene.is_frozen_on(0));
        assert_eq!(
            scene.ask(0, GuestAgentCommand::Freeze),
            GuestAgentStatus::Done
        );
        scene
    }

    fn ask(&self, board: usize, command: GuestAgentCommand) -> GuestAgentStatus {
        let (board, request) = (
            &self.cluster.boards[board],
            GuestAgentRequest {
                command,
                token: 7,
                offset: 0,
            },
        );
        board.machine.select();
        board
            .parts
            .guests
            .ask_guest_agent(&board.core, 0, request)
            .status
    }

    fn is_frozen_on(&mut self, board: usize) -> bool {
        with_session(&self.cluster, board, |session| self.agent.serve(session));
        self.agent.is_frozen
    }

    #[track_caller]
    fn expect_thaw_on(&mut self, board: usize) {
        self.cluster.run_until("the guest runs there", |it| {
            it.senders().last() == Some(&board)
        });
        self.cluster.run_ms(10);
        assert!(!self.is_frozen_on(board));
        assert_eq!(
            self.ask(board, GuestAgentCommand::Thaw),
            GuestAgentStatus::Lost
        );
    }
}

pub fn with_session(cluster: &Cluster, board: usize, mut action: impl FnMut(&mut Session)) {
    let board = &cluster.boards[board];
    board.machine.select();
    let guest = &board.parts.guests.find(0).unwrap().guest;
    guest.with_agent(&board.core, &mut |session, _| action(session));
}

#[test]
fn the_board_thaws_when_the_lease_ends() {
    let mut scene = Scene::frozen(|guest| Cluster::start(1, &[guest]));
    scene.cluster.run_ms(FREEZE_LEASE_MS - 500);
    assert!(scene.is_frozen_on(0));
    scene.cluster.run_ms(1_000);
    scene.expect_thaw_on(0);
}

#[test]
fn the_destination_of_a_migration_thaws() {
    let mut scene = Scene::frozen(Cluster::with_first_board_running);
    scene.cluster.execute(Operation::Migrate {
        guest: WEB,
        to: Some(BoardId(1)),
        downtime: None,
    });
    scene.expect_thaw_on(1);
}

#[test]
fn checkpoints_keep_the_freeze_and_a_failover_ends_it() {
    let mut scene = Scene::frozen(Cluster::with_first_board_running);
    scene.cluster.execute(Operation::Protect {
        guest: WEB,
        wanted: Protection::Memory,
    });
    scene
        .cluster
        .run_until("the standby is ready", |it| ready_standby(it, 0).is_some());
    scene.cluster.run_ms(50);
    assert!(scene.is_frozen_on(0));
    let standby = ready_standby(&scene.cluster, 0).unwrap();
    scene.cluster.boards[0].kill();
    scene.expect_thaw_on(standby);
}

#[test]
fn a_guest_that_was_saved_frozen_is_thawed_when_it_is_restored() {
    let mut scene = Scene::frozen(Cluster::with_first_board_running);
    let file = save(&mut scene.cluster);
    restore(&mut scene.cluster, &file);
    scene.expect_thaw_on(1);
}
