//! Boards set the clock of a guest that has lost time, without any tool. The test plays the agent.

use cluster_proto::ids::{BoardId, Span};
use cluster_proto::manifest::{Backing, Disk, DiskSize, Guest, MachineOptions, Serial};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::time::{FIRST_MS, Source, TimeOfDay};
use cluster_proto::state::types::{CONTAINER_SERIAL, Operation, Protection};
use cluster_proto::wire::codec::Writer;
use el2_hyp::guest_agent::CLOCK_TOLERANCE_MS;
use el2_hyp::guest_agent::testing::ClockedAgent;

use super::cluster::{Cluster, sender};
use super::guest_agent::with_session;
use super::protection::ready_standby;
use super::saves::{restore, save};
use super::streams::WEB;
use crate::testing::package::{SILENT_KERNEL, guest};

const DAY_MS: u64 = 86_400_000;
/// The time that the boards are told. The guest's clock is a day behind it.
const TODAY_MS: u64 = FIRST_MS + DAY_MS;

struct Scene {
    cluster: Cluster,
    agent: ClockedAgent,
}

impl Scene {
    fn without_time() -> Self {
        Self::booting(guest("web"), Cluster::with_first_board_running)
    }

    fn booting(guest: Guest, start: fn(Guest) -> Cluster) -> Self {
        let machine = MachineOptions {
            has_agent_port: true,
            ..MachineOptions::KERNEL
        };
        let cluster = start(Guest { machine, ..guest });
        with_session(&cluster, 0, |session| session.set_connected(true));
        let agent = ClockedAgent {
            unix_ms: FIRST_MS,
            ..ClockedAgent::default()
        };
        Self { cluster, agent }
    }

    fn new() -> Self {
        let mut scene = Self::without_time();
        scene.tell_time();
        scene
    }

    fn tell_time(&mut self) {
        let time = Some(TimeOfDay {
            unix_ms: TODAY_MS,
            source: Source::Tool,
            age: Span(0),
        });
        let mut buffer = [0; 64];
        let mut message = Writer::new(&mut buffer);
        ServiceMessage::Time { time }.put(&mut message).unwrap();
        let Cluster {
            tool, from_tool, ..
        } = &mut self.cluster;
        for board in (0..3).map(BoardId) {
            tool.send_service_message(board, message.bytes(), &mut sender(from_tool));
        }
        self.cluster.run_ms(10);
    }

    fn migrate(&mut self, to: u8) {
        self.cluster.execute(Operation::Migrate {
            guest: WEB,
            to: Some(BoardId(to)),
            downtime: None,
        });
    }

    /// Lets the agent answer for two seconds once the guest runs on `board`.
    fn serve_on(&mut self, board: usize) {
        self.cluster.run_until("the guest runs there", |it| {
            it.senders().last() == Some(&board)
        });
        self.serve(board);
    }

    fn serve(&mut self, board: usize) {
        for _ in 0..20 {
            with_session(&self.cluster, board, |session| self.agent.serve(session));
            self.cluster.run_ms(100);
        }
    }

    #[track_caller]
    fn expect_setting_on(&mut self, board: usize) {
        self.serve_on(board);
        let board = &self.cluster.boards[board];
        board.machine.select();
        let now_ms = board.parts.wall_clock.real_time().unwrap().unix_ms;
        assert!((TODAY_MS..=now_ms).contains(&self.agent.unix_ms));
        assert!(now_ms - self.agent.unix_ms <= CLOCK_TOLERANCE_MS);
        assert_eq!(self.agent.settings, 1);
        assert_eq!(board.logged("s behind, and has been set"), 1);
    }

    /// Takes the whole network down, and returns when the guest runs again.
    fn outage(&mut self, duration_ms: u64) {
        self.cluster.drops = Box::new(|_| true);
        self.cluster.run_ms(duration_ms);
        self.cluster.heal();
        let count = self.cluster.received.len();
        self.cluster
            .run_until("the guest resumes", |it| it.received.len() > count);
    }
}

#[test]
fn a_restored_guest_gets_the_time_once_its_board_knows_it() {
    let mut scene = Scene::without_time();
    let file = save(&mut scene.cluster);
    restore(&mut scene.cluster, &file);
    // Even a guess that is ahead of the guest's clock is not used.
    let board = &scene.cluster.boards[1];
    board.machine.select();
    let guess = (TODAY_MS / 1_000) as u32;
    board.parts.wall_clock.initialise(Some(guess), 0);
    scene.serve_on(1);
    assert_eq!(scene.agent.settings, 0);
    scene.tell_time();
    scene.expect_setting_on(1);
}

#[test]
fn a_long_outage_has_the_clock_set_and_a_short_one_does_not() {
    let mut scene = Scene::new();
    scene.outage(1_000);
    scene.serve_on(0);
    assert_eq!(scene.agent.settings, 0);
    scene.outage(6_000);
    scene.expect_setting_on(0);
    assert_eq!(scene.cluster.boots(), 1);
}

#[test]
fn a_standby_that_takes_over_gets_the_time() {
    for wanted in [Protection::Memory, Protection::Snapshot] {
        let mut scene = Scene::new();
        scene
            .cluster
            .execute(Operation::Protect { guest: WEB, wanted });
        scene
            .cluster
            .run_until("the standby is ready", |it| ready_standby(it, 0).is_some());
        let standby = ready_standby(&scene.cluster, 0).unwrap();
        scene.cluster.boards[0].kill();
        scene.expect_setting_on(standby);
    }
}

#[test]
fn a_migration_sets_only_a_clock_that_is_behind() {
    let mut scene = Scene::new();
    scene.agent.unix_ms = TODAY_MS + DAY_MS;
    scene.migrate(1);
    scene.serve_on(1);
    assert_eq!(scene.agent.settings, 0);
    scene.agent.unix_ms = FIRST_MS;
    scene.migrate(2);
    scene.expect_setting_on(2);
}

#[test]
fn a_container_that_booted_before_its_board_knew_the_time_has_its_clock_set() {
    let mut container = Guest {
        kernel: SILENT_KERNEL,
        allowed: 1,
        ..guest("web")
    };
    let backing = Backing::Ephemeral {
        image: SILENT_KERNEL,
        size: DiskSize::from_sectors(1).unwrap(),
        overlay: None,
    };
    container.disks.extend([Disk {
        backing,
        read_only: true,
        serial: Serial::new(CONTAINER_SERIAL).unwrap(),
    }]);
    let mut scene = Scene::booting(container, |guest| Cluster::start(3, &[guest]));
    // Any command opens the session that the tool needs to tell the time.
    scene.cluster.execute(Operation::Balance { on: false });
    scene.tell_time();
    scene.cluster.run_ms(1_000);
    scene.serve(0);
    assert!(scene.agent.unix_ms >= TODAY_MS);
}
