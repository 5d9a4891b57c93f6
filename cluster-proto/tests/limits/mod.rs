//! A cluster that reaches its limits.

mod poll_cost;
mod shortage;

use cluster_proto::client::gather;
use cluster_proto::ids::*;
use cluster_proto::limits::*;
use cluster_proto::manifest::{MAX_DISKS, MAX_GUEST_DISKS, Serial};
use cluster_proto::placement::{Choice, choose, free_mib, make_way};
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::size::max_encoded_bytes;
use cluster_proto::state::types::*;
use cluster_proto::wire::codec::Writer;
use test_kit::{FullState, Rack, add_volume, create, longest_name as name};

use crate::scene::{nic, stopped_guest};

const POOL: DiskSummary = DiskSummary {
    has_pool: true,
    free_mib: 0,
    has_journal: true,
};

fn guest(number: usize, memory_mib: u32, priority: u8) -> NewGuest {
    let mut guest = NewGuest::new(name("guest", number), memory_mib);
    guest.settings.priority = priority;
    guest
}

fn volume(number: usize, board: usize) -> Volume {
    Volume::new(
        name("volume", number),
        VolumeKind::Replicated,
        BoardId(board as u8),
    )
}

fn create_guest(rack: &mut Rack, number: usize) -> Result<u16, Denied> {
    rack.submit(create(stopped_guest(&name("guest", number), 64)))
}

fn create_volume(rack: &mut Rack, guest: usize, volume: Volume) -> Result<u16, Denied> {
    rack.submit(add_volume(rack.state(), GuestId(guest as u16), volume))
}

#[test]
fn a_replica_beyond_the_reserve_takes_memory() {
    let mut rack = Rack::new(&[POOL; 3]);
    let free = |rack: &Rack| free_mib(rack.state(), BoardId(0));
    let before = free(&rack);
    for guest in 0..=RESERVED_REPLICAS {
        assert_eq!(free(&rack), before);
        create_guest(&mut rack, guest).unwrap();
        create_volume(&mut rack, guest, volume(guest, 0)).unwrap();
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
            create_volume(&mut rack, guest, volume(number, guest % BOARDS)).is_ok(),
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
            .all(|it| it.node.cluster_state().definitions == before.definitions)
    );
}

#[test]
fn a_chain_of_migrations_frees_a_slot_beside_a_guests_replicas() {
    let mut scene = crate::scene::Scene::<40, 1>::without_guests();
    let mut add = |allowed: u64, board: Option<u8>| {
        let mut new = guest(scene.0.guests().count(), 8, 1);
        new.settings.allowed = BoardSet(allowed);
        let guest = GuestId(scene.0.create_guest(&new).unwrap());
        board.inspect(|it| scene.run(guest, BoardId(*it)));
        guest
    };
    let (near, far, waiting) = (add(0b011, Some(0)), add(0b110, Some(1)), add(0b011, None));
    for board in [0, 1] {
        (1..BOARD_GUESTS).for_each(|_| _ = add(1 << board, Some(board)));
    }
    scene.add_volume(waiting, volume(0, 0));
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
        scene.0.guest_mut(guest).unwrap().owner = to;
    }
    assert_eq!(
        (choose(&scene.0, waiting), make_way(&scene.0, BoardSet(0))),
        (Choice::Board(BoardId(0)), None)
    );
}

fn filled<T: Clone, const N: usize, L: heapless::LenType>(item: T) -> heapless::Vec<T, N, L> {
    std::iter::repeat_n(item, N).collect()
}

/// An address with every list full and every option set.
pub fn longest_address(host: u8) -> NicAddress {
    NicAddress {
        address: [10, 7, 0, host],
        prefix: 24,
        gateway: Some([10, 7, 0, 254]),
        dns: filled([10, 7, 0, 253]),
    }
}

/// A valid guest with so many disks, every other list full, and every option set. Its NICs are in a VLAN of its own.
pub fn longest_guest(number: usize, disks: usize) -> NewGuest {
    let rules = NicRules {
        macs: filled([2; 6]),
        multicast: Some(500),
        vlan: Some(2 + number as u16),
        ..Default::default()
    };
    let nic = |host| Nic {
        rules: rules.clone(),
        address: Some(longest_address(host)),
        ..nic(host)
    };
    let disk = |at| Volume {
        kind: VolumeKind::Ephemeral,
        overlay_mib: Some(2),
        serial: "s".repeat(Serial::MAX_BYTES).as_str().try_into().unwrap(),
        options: VolumeOptions {
            template: (at < MAX_DISKS).then(|| name("template", 0)),
            ..Default::default()
        },
        ..volume(at, 0)
    };
    let mut new = guest(number, 64, 1);
    let path = "/".repeat(CHECK_PATH_BYTES).as_str().try_into().unwrap();
    new.policy.check = Some(GuestCheck::new(CheckProbe::Http { port: 80, path }));
    let definition = &mut new.definition;
    definition.command_line = "c"
        .repeat(definition.command_line.capacity())
        .as_str()
        .try_into()
        .unwrap();
    definition.described_home = Some(BoardId(0));
    definition.nics = (1..).map(nic).take(definition.nics.capacity()).collect();
    definition.volumes = (0..disks).map(disk).collect();
    new
}

/// Fills every list of a guest's record, and sets every option.
fn lengthen(guest: &mut Guest) {
    let (board, id, tenure) = (BoardId(0), MigrationId(1), Tenure(1));
    // A real pending change takes the slot of another guest's definition, which leaves the state shorter.
    guest.pending = Some(PendingChange {
        definition: guest.definition,
        replicas: Some(ReplicaPlan {
            boards: BoardSet(1),
            first: board,
            rules: ReplicaRules::DEFAULT,
        }),
    });
    guest.after = (0..DEPENDENCIES as u8).collect();
    guest.limits = Some(CapLimits { least: 1, most: 2 });
    guest.origin = Origin::Arrived { id };
    guest.shutdown = Some(Shutdown {
        id: Index(1),
        then: PowerOffAction::Stop,
        mode: ShutdownMode::Force,
        timeout_s: 1,
        reason: Reason::Operator,
    });
    let failure = CheckFailure::Status { code: 503 };
    guest.check.verdict = CheckVerdict::Failing { failure };
    guest.moving = Some(Migration {
        id,
        to: board,
        tenure,
        reason: Reason::None,
        downtime: Some(9),
    });
    guest.moves = filled(Index(1));
    guest.strain = Some(Overload {
        board,
        busy: 1,
        waited: 1,
    });
    guest.protection.backup = Some(Standby {
        id,
        board,
        tenure,
        ready: true,
    });
    guest.protection.lapsed_on = Some(board);
    guest.replicas = Replicas {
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
    };
    guest.keeping.keeper = Some(board);
}

#[test]
fn the_longest_guests_and_volumes_are_within_the_bound_and_are_read_back() {
    let mut state = Box::<FullState>::default();
    // Each guest has all the disks that may have a template, and the first ones have as many as a guest can.
    let mut spare = VOLUMES - GUESTS * MAX_DISKS;
    for at in 0..GUESTS {
        let further = spare.min(MAX_GUEST_DISKS - MAX_DISKS);
        spare -= further;
        state
            .create_guest(&longest_guest(at, MAX_DISKS + further))
            .unwrap();
    }
    assert_eq!(state.volumes().count(), VOLUMES);
    state
        .guests
        .iter_mut()
        .flat_map(|it| &mut it.guest)
        .for_each(lengthen);
    let bytes = read_back(&state) - read_back(&Box::default());
    let bound = max_encoded_bytes(GUESTS, VOLUMES) - max_encoded_bytes(0, 0);
    assert!(bytes <= bound, "{bytes} bytes exceed {bound}");

    state.staged = filled(DraftPart {
        draft: 1,
        number: 0,
        bytes: filled(1),
    });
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
    bytes
}
