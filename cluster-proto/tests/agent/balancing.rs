//! Agents that are told how busy their boards are: which guests leave, and which caps change.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Span};
use cluster_proto::service::guest_health::Symptom;
use cluster_proto::service::load::{GuestTotals, Totals};
use cluster_proto::state::types::{
    CapLimits, EventKind, Operation, Outcome, Overload, Phase, Reason, Wanted,
};
use test_kit::{Cluster, create, new_guest, revise};

use super::{WEB, new_cluster};

const JOB: GuestId = GuestId(1);
/// What each guest wants of a board's two cores, thousandths of one.
type Wants = [(GuestId, u64); 2];
const BUSY: Wants = [(WEB, 900), (JOB, 2_000)];

struct Scene {
    cluster: Cluster,
    /// On whose board both guests are.
    board: usize,
}

/// Three boards of two cores; `job` may run where `web` runs, and nowhere else.
fn scene() -> Scene {
    scene_on(|cluster, board| cluster.owner(WEB) == Some(board))
}

/// The same on a board that `is_chosen` accepts.
fn scene_on(is_chosen: impl Fn(&Cluster, usize) -> bool) -> Scene {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let board = (0..3).find(|it| is_chosen(&cluster, *it)).expect("a board");
    if cluster.owner(WEB) != Some(board) {
        // A migration would start the guest's cooldown, so it is restarted there.
        let want = |wanted| Operation::Want { guest: WEB, wanted };
        cluster.submit(want(Wanted::Stopped));
        cluster.run(Span::millis(1_000));
        cluster.submit(revise(cluster.state(), WEB, |it| {
            it.allowed = BoardSet(1 << board)
        }));
        cluster.submit(want(Wanted::Running));
        cluster.run_until("a restart", Span::millis(3_000), |it| {
            it.owner(WEB) == Some(board)
        });
        cluster.submit(revise(cluster.state(), WEB, |it| it.allowed = BoardSet(0)));
    }
    let kernel = cluster.state().definition(WEB).kernel;
    let mut job = new_guest("job", kernel);
    (job.definition.vcpus, job.settings.allowed) = (2, BoardSet(1 << board));
    let made = cluster.submit(create(job));
    assert_eq!(made, Outcome::Done { number: JOB.0 });
    cluster.run_until("both guests", Span::millis(3_000), |cluster| {
        let job = cluster.state().guest(JOB);
        job.is_some_and(|job| job.phase == Phase::Running)
    });
    Scene { cluster, board }
}

impl Scene {
    /// Lets time pass with guests that want so much, and share their board if that is more than there is.
    fn run(&mut self, seconds: u64, wants: Wants) {
        for _ in 0..seconds * 10 {
            for (at, board) in self.cluster.boards.iter_mut().enumerate() {
                let totals = board.totals.get_or_insert_with(|| Totals {
                    cores: 2,
                    ..Totals::default()
                });
                let wants = wants.into_iter().filter(|_| at == self.board);
                let all = wants.clone().map(|it| it.1).sum::<u64>();
                let served = all.min(2_000);
                totals.idle.0 += 100 * (2_000 - served);
                for (guest, wants) in wants {
                    if !totals.guests.iter().any(|it| it.guest == guest) {
                        let new = GuestTotals {
                            guest,
                            ..GuestTotals::default()
                        };
                        totals.guests.push(new).expect("room");
                    }
                    let its = totals.guests.iter_mut().find(|it| it.guest == guest);
                    let its = its.expect("just added");
                    its.used.0 += 100 * wants * served / all;
                    its.waited.0 += 100 * (wants - wants * served / all);
                }
            }
            self.cluster.run(Span::millis(100));
        }
    }

    fn order(&mut self, operation: Operation) {
        let done = self.cluster.submit(operation);
        assert!(matches!(done, Outcome::Done { .. }), "{done:?}");
    }

    fn cap(&self) -> u16 {
        self.cluster.state().guest(WEB).expect("there").share.cap
    }
}

#[test]
fn a_new_cluster_has_a_guest_leave_a_busy_board_and_says_why() {
    let mut scene = scene();
    scene.run(50, BUSY);
    assert!(scene.cluster.state().settings.balances);
    assert_eq!(
        scene.cluster.state().guest(WEB).expect("there").moving,
        None
    );
    scene.run(30, BUSY);
    let state = scene.cluster.state();
    let order = state.guest(WEB).expect("there").moving.clone();
    let order = order.expect("it has been busy for more than a minute");
    assert_eq!(order.reason, Reason::Balanced);
    assert_ne!(order.to.at(), scene.board);
    let strain = state.guest(WEB).expect("there").strain.clone();
    let Some(Overload {
        board,
        busy,
        waited,
    }) = strain
    else {
        panic!("nobody knows why");
    };
    assert_eq!(board, BoardId(scene.board as u8));
    assert!((950..=1_000).contains(&busy) && (200..400).contains(&waited));
}

#[test]
fn a_dead_guest_is_not_migrated_whichever_board_leads() {
    for owner_leads in [true, false] {
        let mut scene =
            scene_on(|cluster, board| cluster.agents[board].node().leads() == owner_leads);
        let is_migrating =
            |scene: &Scene| scene.cluster.state().guest(WEB).unwrap().moving.is_some();
        scene
            .cluster
            .script
            .symptoms
            .insert(WEB, Symptom::KernelPanic);
        scene.run(90, BUSY);
        assert!(!is_migrating(&scene));
        scene.cluster.script.symptoms.clear();
        scene.run(15, BUSY);
        assert!(is_migrating(&scene));
    }
}

#[test]
fn a_new_cluster_balances_itself_whoever_leads_it() {
    let leader = |cluster: &Cluster| {
        (0..3).find(|at| !cluster.off.contains(at) && cluster.agents[*at].node().leads())
    };
    // The first leader is lost when it has said nothing yet, or a little, or all.
    for said_for in [0, 1_000, 100_000] {
        let mut cluster = new_cluster(&[0, 1, 2]);
        cluster.run_until("a leader", Span::millis(3_000), |cluster| {
            leader(cluster).is_some()
        });
        cluster.run(Span(said_for));
        let first = leader(&cluster).expect("just seen");
        cluster.turn_off(first);
        cluster.run_until("another one", Span::millis(5_000), |cluster| {
            leader(cluster).is_some()
        });
        cluster.run(Span::millis(1_000));
        let next = leader(&cluster).expect("just seen");
        let balances = cluster.agents[next]
            .node()
            .cluster_state()
            .settings
            .balances;
        assert!(balances, "its first leader led for {said_for} us");
    }
}

#[test]
fn nobody_moves_while_a_board_does_not_hear_another() {
    let mut scene = scene();
    scene.run(5, BUSY);
    let leads = |at: &usize| scene.cluster.agents[*at].node().leads();
    let others: Vec<_> = (0..3).filter(|at| !leads(at)).collect();
    scene.cluster.network.cuts.insert((others[0], others[1]));
    scene.run(120, BUSY);
    let moving = |scene: &Scene| {
        scene
            .cluster
            .state()
            .guest(WEB)
            .expect("there")
            .moving
            .clone()
    };
    assert_eq!(moving(&scene), None);
    scene.cluster.network.cuts.clear();
    scene.run(10, BUSY);
    assert!(moving(&scene).is_some());
}

/// Its board led the cluster, and nobody has told the next leader since how things are.
#[test]
fn a_guest_whose_board_is_lost_goes_where_cores_are_free() {
    let mut scene = scene();
    let lost = scene.board;
    let [busy, idle] = [1, 2].map(|step| (lost + step) % 3);
    let kernel = scene.cluster.state().definition(WEB).kernel;
    // By its memory the busy board is the better one.
    for (name, board, memory_mib) in [("busy", busy, 32), ("idle", idle, 128)] {
        let mut guest = new_guest(name, kernel);
        (guest.definition.vcpus, guest.definition.memory_mib) = (2, memory_mib);
        guest.settings.allowed = BoardSet(1 << board);
        scene.order(create(guest));
    }
    scene.order(Operation::Balance { on: false });
    for _ in 0..150 {
        for (at, board) in scene.cluster.boards.iter_mut().enumerate() {
            let totals = board.totals.get_or_insert_with(|| Totals {
                cores: 2,
                ..Totals::default()
            });
            let guests = board.guests.keys().map(|&guest| {
                let wants = if at == idle { 10 } else { 900 };
                let before = totals.guests.iter().find(|it| it.guest == guest);
                let used = before.map_or(0, |it| it.used.0) + 100 * wants;
                GuestTotals {
                    guest,
                    used: Span(used),
                    waited: Span(0),
                }
            });
            totals.guests = guests.collect();
        }
        scene.cluster.run(Span::millis(100));
    }
    scene.cluster.turn_off(lost);
    let went = |cluster: &Cluster| cluster.owner(WEB).is_some_and(|owner| owner != lost);
    scene
        .cluster
        .run_until("its next board", Span::millis(5_000), went);
    assert_eq!(scene.cluster.owner(WEB), Some(idle));
}

#[test]
fn who_does_not_want_it_has_it_off() {
    let mut scene = scene();
    scene.run(10, BUSY);
    scene.order(Operation::Balance { on: false });
    scene.run(150, BUSY);
    let state = scene.cluster.state();
    assert_eq!(state.guest(WEB).expect("there").moving, None);
    let off = |it: &cluster_proto::state::types::Event| it.what == EventKind::Unbalancing;
    assert!(state.events.iter().any(off));
}

#[test]
fn a_cap_follows_its_guests_need() {
    let mut scene = scene();
    scene.order(Operation::Balance { on: false });
    let (guest, limits) = (
        WEB,
        Some(CapLimits {
            least: 20,
            most: 80,
        }),
    );
    scene.order(Operation::Limit { guest, limits });
    assert_eq!(scene.cap(), 20);
    // Beside a guest that wants little there is room for all that it may have.
    scene.run(12, [(WEB, 200), (JOB, 100)]);
    assert_eq!(scene.cap(), 30);
    scene.run(12, [(WEB, 300), (JOB, 100)]);
    assert_eq!(scene.cap(), 45);
    scene.run(315, [(WEB, 50), (JOB, 100)]);
    assert_eq!(scene.cap(), 20);
    let by_itself = |it: &&cluster_proto::state::types::Event| {
        (it.what, it.reason) == (EventKind::Scaled, Reason::Needed)
    };
    assert_eq!(
        scene
            .cluster
            .state()
            .events
            .iter()
            .filter(by_itself)
            .count(),
        3
    );
    // What an operator says then counts.
    let (weight, cap) = (None, Some(50));
    scene.order(Operation::Scale { guest, weight, cap });
    scene.run(10, [(WEB, 500), (JOB, 100)]);
    assert_eq!((scene.cap(), scene.cluster.state().limits(WEB)), (50, None));
}

#[test]
fn who_is_to_stay_goes_when_an_operator_wants_it() {
    let mut scene = scene();
    scene.order(revise(scene.cluster.state(), WEB, |it| it.stay = true));
    // Neither a busy board nor a need that this one cannot meet has it moved.
    let limits = Some(CapLimits {
        least: 20,
        most: 100,
    });
    scene.order(Operation::Limit { guest: WEB, limits });
    scene.run(150, BUSY);
    let moving = |scene: &Scene| {
        scene
            .cluster
            .state()
            .guest(WEB)
            .expect("there")
            .moving
            .clone()
    };
    assert_eq!(moving(&scene), None);
    scene.order(Operation::Migrate {
        guest: WEB,
        to: None,
        downtime: None,
    });
    assert_eq!(moving(&scene).expect("an order").reason, Reason::Operator);
    scene.order(Operation::CancelMove { guest: WEB });
    scene.order(Operation::Drain {
        board: BoardId(scene.board as u8),
        on: true,
        downtime: None,
    });
    scene.run(1, BUSY);
    assert_eq!(moving(&scene).expect("an order").reason, Reason::Drained);
}
