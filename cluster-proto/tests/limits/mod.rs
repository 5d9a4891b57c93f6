//! A cluster that reaches its limits.

mod poll_cost;
mod shortage;

use cluster_proto::client::gather;
use cluster_proto::ids::*;
use cluster_proto::limits::*;
use cluster_proto::placement::{Choice, choose, free_mib, make_way};
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::size::max_encoded_bytes;
use cluster_proto::state::types::*;
use cluster_proto::wire::codec::Writer;
use test_kit::{FullState, Rack, longest_name as name};

const POOL: DiskSummary = DiskSummary {
    has_pool: true,
    free_mib: 0,
    has_journal: true,
};

fn spec(number: usize) -> GuestSpec {
    GuestSpec {
        wanted: Wanted::Stopped,
        ..GuestSpec::new(name("guest", number), 64)
    }
}

fn volume(guest: usize, number: usize, board: usize) -> Volume {
    Volume {
        name: name("volume", number),
        guest: GuestId(guest as u16),
        kind: VolumeKind::Replicated,
        board: BoardId(board as u8),
        size_mib: 0,
        image: NO_IMAGE,
    }
}

fn create_guest(rack: &mut Rack, number: usize) -> Result<u16, Denied> {
    rack.submit(Operation::CreateGuest { spec: spec(number) })
}

fn create_volume(rack: &mut Rack, volume: Volume) -> Result<u16, Denied> {
    rack.submit(Operation::CreateVolume { volume })
}

#[test]
fn a_replica_beyond_the_reserve_takes_memory() {
    let mut rack = Rack::new(&[POOL; 3]);
    let free = |rack: &Rack| free_mib(rack.state(), BoardId(0));
    let before = free(&rack);
    for guest in 0..=RESERVED_REPLICAS {
        assert_eq!(free(&rack), before);
        create_guest(&mut rack, guest).unwrap();
        create_volume(&mut rack, volume(guest, guest, 0)).unwrap();
    }
    assert_eq!(free(&rack), before - REPLICA_MEMORY_MIB);
}

#[test]
fn a_tool_reads_a_large_state_that_changes_between_all_pages() {
    let mut rack = Rack::new(&[POOL; 3]);
    (0..=FIRST_GUEST_SLOTS).for_each(|guest| _ = create_guest(&mut rack, guest).unwrap());
    for _ in 0..2 {
        let (mut read, mut next) = (Box::<FullState>::default(), Some(Cursor::START));
        let expected = rack.state().checksum();
        while let Some(from) = next {
            let (head, page) = rack.page(from);
            next = gather(&mut read, &head, &page);
            assert_ne!(next, Some(Cursor::START), "it had to start over");
            rack.submit(Operation::DisarmAll { on: false }).unwrap();
        }
        assert_eq!(read.checksum(), expected);
    }
}

#[test]
fn a_full_cluster_runs_again_after_a_power_cut() {
    let mut rack = Rack::new(&[POOL; BOARDS]);
    for guest in 0..=GUESTS {
        assert_eq!(create_guest(&mut rack, guest).is_ok(), guest < GUESTS);
    }
    for number in 0..=VOLUMES {
        let guest = number * (GUESTS - 1) / (VOLUMES - 1);
        assert_eq!(
            create_volume(&mut rack, volume(guest, number, guest % BOARDS)).is_ok(),
            number < VOLUMES
        );
    }
    for guest in (0..GUESTS as u16).map(GuestId) {
        let rules = ReplicaRules {
            copies: 3,
            ..ReplicaRules::DEFAULT
        };
        rack.submit(Operation::SetRules { guest, rules }).unwrap();
        rack.submit(Operation::Want {
            guest,
            wanted: Wanted::Running,
        })
        .unwrap();
    }
    let runs_all = |state: &FullState, epoch| {
        let running = state
            .guests()
            .filter(|it| it.2.phase == Phase::Running && it.1 >= epoch);
        running.count() == GUESTS
    };
    rack.run_until(|it| {
        runs_all(it, Epoch(0)) && it.guests().all(|guest| it.in_sync(guest.0).len() == 3)
    });
    let before = Box::new(rack.state().clone());
    assert!(
        before.guests().all(|it| it.1 == before.epoch(GuestId(0))),
        "every slot starts at the era's first epoch"
    );
    let checksum = before.checksum();
    assert!(
        rack.machines
            .iter()
            .all(|it| it.node.cluster_state().checksum() == checksum)
    );
    assert_eq!(before.replica_count(BoardId(5)), 3 * GUESTS / BOARDS);

    rack.cut_power();
    rack.run_until(|it| runs_all(it, Epoch(before.epoch(GuestId(0)).0 + 1)));
    assert!(
        rack.machines
            .iter()
            .all(|it| it.node.cluster_state().volumes == before.volumes)
    );
}

#[test]
fn a_chain_of_migrations_frees_a_slot_beside_a_guests_replicas() {
    let mut scene = crate::scene::Scene::<40, 1>::without_guests();
    let mut add = |allowed: u64, board: Option<u8>| {
        let spec = GuestSpec {
            allowed: BoardSet(allowed),
            ..GuestSpec::new(name("guest", scene.0.guests().count()), 8)
        };
        let guest = GuestId(scene.0.create_guest(&spec).unwrap());
        board.inspect(|it| scene.run(guest, BoardId(*it)));
        guest
    };
    let (near, far, waiting) = (add(0b011, Some(0)), add(0b110, Some(1)), add(0b011, None));
    for board in [0, 1] {
        (1..BOARD_GUESTS).for_each(|_| _ = add(1 << board, Some(board)));
    }
    scene.0.create_volume(&volume(waiting.at(), 0, 0)).unwrap();
    scene.order(Operation::Force {
        guest: waiting,
        board: BoardId(0),
    });
    assert_eq!(make_way(&scene.0, BoardSet(0b100)), None);
    for (guest, to) in [(far, BoardId(2)), (near, BoardId(1))] {
        assert_eq!(
            (choose(&scene.0, waiting), make_way(&scene.0, BoardSet(0))),
            (Choice::Nowhere, Some((guest, to)))
        );
        scene.0.guests[guest.at()].guest.as_mut().unwrap().owner = to;
    }
    assert_eq!(
        (choose(&scene.0, waiting), make_way(&scene.0, BoardSet(0))),
        (Choice::Board(BoardId(0)), None)
    );
}

/// A guest's extensions, with every list full and every option set.
fn longest_extensions() -> GuestExtensions {
    let (board, id) = (BoardId(0), MigrationId(1));
    let disk = DiskSpec {
        read_only: false,
        overlay_mib: Some(2),
        serial: "s".repeat(20).as_str().try_into().unwrap(),
    };
    let rules = cluster_proto::manifest::NicRules {
        macs: filled([2; 6]),
        multicast: Some(500),
        vlan: Some(2),
        ..Default::default()
    };
    let mut extensions = GuestExtensions {
        devices: Some(DeviceSpec {
            cards: filled([2; 6]),
            disks: filled(disk),
            rules: filled(rules),
            ..DeviceSpec::PLAIN
        }),
        successor: Some(GuestId(0)),
        limits: Some(CapLimits { least: 1, most: 2 }),
        strain: Some(Overload {
            board,
            busy: 1,
            waited: 1,
        }),
        replicas: Replicas {
            in_sync: filled(Replica {
                board,
                incarnation: Incarnation(1),
                name: 1,
            }),
            sizes: filled(1),
            declined: filled(Declined {
                board,
                why: ReplicaObstacle::NoRoom,
            }),
            ..Replicas::NONE
        },
        moves: filled(Index(1)),
        described_home: Some(board),
        ..GuestExtensions::NONE
    };
    extensions.protection.backup = Some(Standby {
        id,
        board,
        tenure: Tenure(1),
        ready: true,
    });
    extensions.protection.lapsed_on = Some(board);
    extensions
}

fn filled<T: Clone, const N: usize, L: heapless::LenType>(item: T) -> heapless::Vec<T, N, L> {
    std::iter::repeat_n(item, N).collect()
}

#[test]
fn the_longest_guests_and_volumes_are_within_the_bound_and_are_read_back() {
    let mut state = Box::<FullState>::default();

    let address = NicAddress {
        address: [10, 7, 0, 1],
        prefix: 24,
        gateway: Some([10, 7, 0, 254]),
        dns: filled([10, 7, 0, 253]),
    };
    for at in 0..GUESTS {
        let command_line = "c".repeat(1_024).as_str().try_into().unwrap();
        state
            .create_guest(&GuestSpec {
                command_line,
                ..spec(at)
            })
            .unwrap();
        let (guest, id) = (state.guests[at].guest.as_mut().unwrap(), MigrationId(1));
        guest.origin = Origin::Arrived { id };
        guest.moving = Some(Migration {
            id,
            to: BoardId(0),
            tenure: Tenure(1),
            reason: Reason::None,
            downtime: Some(9),
        });
        state.extensions[at] = longest_extensions();
        let path = "/".repeat(CHECK_PATH_BYTES).as_str().try_into().unwrap();
        state.policies[at].check = Some(GuestCheck::new(CheckProbe::Http { port: 80, path }));
        let failure = CheckFailure::Status { code: 503 };
        state.checks[at].verdict = CheckVerdict::Failing { failure };
        state.options[at].addresses = filled(Some(address.clone()));
        state.options[at].volumes = filled(VolumeOptions {
            is_single_copy_chosen: false,
            template: Some(name("template", 0)),
            ..Default::default()
        });
        state.options[at].volumes[cluster_proto::manifest::MAX_DISKS..]
            .fill(VolumeOptions::default());
        state.options[at].after = (0..DEPENDENCIES as u8).collect();
        state.options[at].shutdown = Some(Shutdown {
            id: Index(1),
            then: PowerOffAction::Stop,
            mode: ShutdownMode::Force,
            timeout_s: 1,
            reason: Reason::Operator,
        });
    }
    (0..VOLUMES).for_each(|at| state.volumes[at] = Some(volume(at % GUESTS, at, 0)));
    let bytes = read_back(&state) - read_back(&Box::default());
    let bound = max_encoded_bytes(GUESTS, VOLUMES) - max_encoded_bytes(0, 0);
    assert!(bytes <= bound, "{bytes} bytes exceed {bound}");

    (0..DISCARDED_VOLUMES as u64).for_each(|hash| state.discarded.push(hash));
    state.placements.floor = 1;
    state.placements.moves.fill(4);
    state.placements.records = filled(SitePlacement {
        key: 1,
        generation: 2,
        revision: 3,
        stage: PlacementStage::Departed,
    });
    assert!(read_back(&state) - bytes <= max_encoded_bytes(0, 0));
}

/// Checks that a state's pages give the same state again, and returns their size in bytes.
fn read_back(state: &FullState) -> usize {
    let (mut copy, mut at, mut bytes) = (Box::<FullState>::default(), Cursor::START, 0);
    while at != Cursor::END {
        let mut page = [0; PATH_FRAME - FRAME_HEADS];
        let mut to = Writer::new(&mut page);
        at = state.write_page(at, &mut to);
        assert_ne!(to.used(), 0, "an item outgrew a page");
        copy.read_page(to.bytes()).unwrap();
        bytes += to.used();
    }
    assert!(*copy == *state);
    assert!(
        GuestSet::ALL
            .iter()
            .all(|it| copy.volumes_of(it).eq(state.volumes_of(it))),
        "with and without the index"
    );
    bytes
}
