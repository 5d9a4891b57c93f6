//! Each rule by which guests are moved, on three boards of two cores.

use super::*;
use crate::contention::CORE;
use crate::ids::{BoardSet, Incarnation, MigrationId, Tenure};
use crate::service::time::FIRST_MS;
use crate::state::types::{CapLimits, Capacity, Command, NewGuest, Protection, Reason, Standby};

const ALPHA: BoardId = BoardId(0);
const BETA: BoardId = BoardId(1);
const BOARDS: [BoardId; 3] = [ALPHA, BETA, BoardId(2)];
/// Between two times that boards tell of their load.
const GAP: Span = crate::service::load::PERIOD;

struct Scene {
    now: Micros,
    cluster_state: ClusterState<4, 8, 1>,
    balancer: Balancer<4, 8>,
    /// What each guest wants, thousandths of a core.
    wants: [u32; 8],
}

impl Scene {
    /// Guests that want so much, all on the first board.
    fn new(wants: &[u32]) -> Self {
        let mut scene = Self {
            now: Micros(0),
            cluster_state: ClusterState::new(),
            balancer: Balancer::default(),
            wants: [0; 8],
        };
        for board in BOARDS {
            scene.cluster_state.boards[board.at()] = Some(board_of(2));
        }
        for (at, wants) in wants.iter().enumerate() {
            let spec = spec(["web", "db", "log", "mail"][at]);
            let guest = GuestId(scene.cluster_state.create_guest(&spec).unwrap());
            scene.put(guest, ALPHA);
            scene.wants[at] = *wants;
        }
        scene
    }

    fn guest(&mut self, id: GuestId) -> &mut Guest {
        self.cluster_state.guest_mut(id).unwrap()
    }

    fn put(&mut self, id: GuestId, board: BoardId) {
        let guest = self.guest(id);
        (guest.phase, guest.owner) = (Phase::Running, board);
    }

    /// Boards tell of their load for so many seconds. The first move that is wanted, and after how many; it is carried
    /// out.
    fn run(&mut self, seconds: u64) -> Option<(u64, Rebalancing)> {
        let begun = self.now;
        while self.now.since(begun) < Span::millis(seconds * 1_000) {
            self.now = self.now.after(GAP);
            for board in BOARDS {
                self.tell(board);
            }
            if let Some(relief) = self.balancer.best_migration(self.now, &self.cluster_state) {
                let from = self.guest(relief.guest).owner;
                self.balancer
                    .moved(self.now, relief.guest, [from, relief.to]);
                self.put(relief.guest, relief.to);
                return Some((self.now.since(begun).0 / 1_000_000, relief));
            }
        }
        None
    }

    /// All get the same part of what they want.
    fn tell(&mut self, board: BoardId) {
        let there: Vec<_> = self.cluster_state.owned_by(board).map(|it| it.0).collect();
        let all: u32 = there.iter().map(|id| self.wants[id.at()]).sum();
        let served = all.min(2 * CORE);
        let guests = there.iter().map(|&guest| {
            let wants = self.wants[guest.at()];
            let used = wants * served / all.max(1);
            GuestLoad {
                guest,
                used: used as u16,
                waited: (wants - used) as u16,
            }
        });
        let load = BoardLoad {
            cores: 2,
            used: served as u16,
            memory_free_mib: 0,
            guests: guests.collect(),
        };
        self.balancer.observe(self.now, board, &load);
    }
}

fn board_of(cores: u16) -> Board {
    Board {
        incarnation: Incarnation(1),
        tenure: Tenure(1),
        capacity: Capacity::new(4_096, cores),
        ..Board::new(Default::default(), true, false)
    }
}

fn spec(name: &str) -> NewGuest {
    let mut guest = NewGuest::new(name.try_into().unwrap(), 256);
    guest.definition.vcpus = 2;
    guest
}

#[test]
fn a_guest_that_waits_for_a_minute_goes_where_nobody_is_in_its_way() {
    let mut scene = Scene::new(&[1_500, 1_500]);
    let (after, relief) = scene.run(600).unwrap();
    assert!((60..=70).contains(&after), "{after}");
    assert_ne!(relief.to, ALPHA);
    assert_eq!(scene.run(7 * 24 * 3_600), None, "it is well now");
}

#[test]
fn uneven_boards_are_no_reason() {
    assert_eq!(
        Scene::new(&[600, 600, 400]).run(3_600),
        None,
        "nobody waits"
    );
    assert_eq!(Scene::new(&[2_000]).run(3_600), None, "it is alone");
    // Wherever one of them went, somebody would wait as much.
    let mut scene = Scene::new(&[2_000, 2_000, 2_000, 2_000]);
    scene.run(600).unwrap();
    scene.run(600).unwrap();
    assert_eq!(scene.run(24 * 3_600), None);
}

#[test]
fn small_guests_go_before_large_ones() {
    let mut scene = Scene::new(&[1_500, 1_500]);
    scene
        .cluster_state
        .definition_mut(GuestId(0))
        .unwrap()
        .memory_mib = 2_048;
    let (_, relief) = scene.run(600).unwrap();
    assert_eq!(relief.guest, GuestId(1));
}

#[test]
fn who_was_moved_rests_and_is_moved_four_times_a_day_at_most() {
    let mut scene = Scene::new(&[1_500, 1_500]);
    scene.guest(GuestId(1)).settings.allowed = BoardSet(ALPHA.bit());
    let mut times = Vec::new();
    while scene.now.0 < DAY.0 && scene.run(DAY.0 / 1_000_000).is_some() {
        times.push(scene.now);
        // Wherever it goes, it is soon where it has to wait.
        scene.put(GuestId(0), ALPHA);
    }
    assert!(
        times
            .windows(2)
            .all(|pair| pair[1].since(pair[0]) >= COOLDOWN)
    );
    let today = times.iter().filter(|time| time.0 < DAY.0).count();
    assert!((2..=MIGRATIONS_PER_DAY).contains(&today), "{today}");
}

#[test]
fn who_is_to_stay_is_left_alone_and_others_go() {
    let mut scene = Scene::new(&[1_500, 1_500]);
    scene.guest(GuestId(0)).settings.stay = true;
    let (_, relief) = scene.run(600).unwrap();
    assert_eq!(relief.guest, GuestId(1));
    let mut scene = Scene::new(&[1_500, 1_500]);
    for id in [0, 1] {
        scene.guest(GuestId(id)).settings.stay = true;
    }
    assert_eq!(scene.run(24 * 3_600), None);
}

#[test]
fn a_protected_guest_is_left_alone_and_keeps_its_backup() {
    let mut scene = Scene::new(&[1_500, 1_500]);
    let protection = &mut scene.guest(GuestId(0)).protection;
    protection.wanted = Protection::Memory;
    protection.backup = Some(Standby {
        id: MigrationId(1),
        board: BETA,
        tenure: Tenure(1),
        ready: true,
    });
    let one = scene.cluster_state.definition(GuestId(0)).memory_mib;
    scene.cluster_state.boards[BETA.at()]
        .as_mut()
        .unwrap()
        .capacity
        .memory_mib = one;
    let (_, relief) = scene.run(600).unwrap();
    assert_eq!((relief.guest, relief.to), (GuestId(1), BOARDS[2]));
}

/// What boards have said, of guests that want so much; `web` has a cap of 50 %, and may have 100.
fn scaling(wants: &[u32], placed: &[usize]) -> (Scene, Controller<4, 8>) {
    let mut scene = Scene::new(wants);
    for (at, board) in placed.iter().enumerate() {
        scene.put(GuestId(at as u16), BOARDS[*board]);
    }
    for board in BOARDS {
        scene.cluster_state.boards[board.at()] = Some(board_of(1));
    }
    for definition in scene.cluster_state.definitions.iter_mut().flatten() {
        definition.vcpus = 1;
    }
    scene.cluster_state.settings.balances = true;
    scene.guest(GuestId(0)).limits = Some(CapLimits {
        least: 50,
        most: 100,
    });
    scene.guest(GuestId(0)).share.cap = 50;
    let steering = Controller::NEW;
    (scene, steering)
}

impl Scene {
    /// What a leader does when boards have said for so many seconds that each guest uses so much.
    fn steer(&mut self, steering: &mut Controller<4, 8>, seconds: u64) -> Option<Command> {
        for _ in 0..seconds / 3 {
            self.now = self.now.after(GAP);
            let loads = BOARDS.map(|board| {
                let guests = self.cluster_state.owned_by(board).map(|it| GuestLoad {
                    guest: it.0,
                    used: self.wants[it.0.at()] as u16,
                    waited: 0,
                });
                let guests: heapless::Vec<_, _> = guests.collect();
                BoardLoad {
                    cores: 1,
                    used: guests.iter().map(|it| it.used).sum(),
                    memory_free_mib: 0,
                    guests,
                }
            });
            let told = BOARDS.into_iter().zip(&loads);
            let told = told.map(|(board, load)| (board, self.now, load));
            steering.observe(self.now, &self.cluster_state, told);
        }
        steering.next(self.now, &self.cluster_state, true)
    }
}

#[test]
fn a_guest_beside_an_idle_one_gets_what_it_needs_where_it_is() {
    // Nobody has limited the other: it could have half of the core, and does not want it.
    let (mut scene, mut steering) = scaling(&[500, 10], &[0, 0]);
    let step = scene.steer(&mut steering, 6);
    assert!(
        matches!(step, Some(Command::Cap { cap: 75, .. })),
        "{step:?}"
    );
    // What an operator promised the other is not to be had. After a minute the guest goes where there is more.
    scene.guest(GuestId(1)).share.cap = 60;
    assert_eq!(scene.steer(&mut steering, 30), None);
    let step = scene.steer(&mut steering, 40);
    assert!(matches!(step, Some(Command::Relieve { .. })), "{step:?}");
}

#[test]
fn a_guest_goes_for_its_share_where_most_is_left_afterwards() {
    let (mut scene, mut steering) = scaling(&[500, 500, 60], &[0, 0, 1]);
    let step = scene.steer(&mut steering, 70);
    let Some(Command::Relieve { to, reason, .. }) = step else {
        panic!("{step:?}");
    };
    assert_eq!((to, reason), (BOARDS[2], Reason::Needed));
}

#[test]
fn nothing_moves_while_there_is_trouble() {
    let troubles: [fn(&mut Scene); 4] = [
        |scene| scene.cluster_state.boards[2].as_mut().unwrap().drained = true,
        |scene| scene.cluster_state.boards[2].as_mut().unwrap().tenure = Tenure(0),
        |scene| scene.guest(GuestId(2)).phase = Phase::Unowned,
        |scene| scene.guest(GuestId(2)).phase = Phase::Starting,
    ];
    for trouble in troubles {
        let mut scene = Scene::new(&[1_500, 1_500, 0]);
        trouble(&mut scene);
        assert_eq!(scene.run(3_600), None);
    }
}

#[test]
fn a_board_that_says_nothing_is_no_place_to_go() {
    let mut scene = Scene::new(&[1_500, 1_500]);
    for _ in 0..30 {
        scene.now = scene.now.after(GAP);
        scene.tell(ALPHA);
        assert_eq!(
            scene
                .balancer
                .best_migration(scene.now, &scene.cluster_state),
            None
        );
    }
    scene.tell(BETA);
    let relief = scene
        .balancer
        .best_migration(scene.now, &scene.cluster_state);
    assert_eq!(relief.map(|it| it.to), Some(BETA));
}

/// Who leads next reads in the cluster state how often a guest was moved today.
#[test]
fn a_new_leader_knows_who_was_moved_today() {
    const HOUR_MS: u64 = 3_600_000;
    let moved_at = |hours: &[u64]| {
        let mut scene = Scene::new(&[1_000]);
        scene.guest(GuestId(0)).reason = Reason::Balanced;

        for at in hours {
            let index = scene.cluster_state.index.next();
            scene.cluster_state.index = index;
            scene.guest(GuestId(0)).moves.push(index).unwrap();
            scene
                .cluster_state
                .record_timestamp(FIRST_MS + at * HOUR_MS);
        }
        let mut steering = Controller::<4, 8>::NEW;
        // The new leader's board has been up for less than a day.
        let now = Micros(5 * HOUR_MS * 1_000);
        steering.begin(now, Some(FIRST_MS + 40 * HOUR_MS), &scene.cluster_state);
        let may_go = |later: Span| {
            steering
                .balancer
                .may_migrate(now.after(later), &scene.cluster_state, GuestId(0))
        };
        assert!(!may_go(Span(0)), "it rests");
        may_go(COOLDOWN)
    };
    assert!(moved_at(&[36, 37, 38]));
    assert!(moved_at(&[12, 13, 14, 38]));
    assert!(!moved_at(&[20, 36, 37, 38]));
}
