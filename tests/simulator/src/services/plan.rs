//! What operators and clients do to services and groups while a run's faults happen.

use cluster_proto::ids::{BoardId, GroupId, GuestId, GuestSet, ServiceId};
use cluster_proto::state::types::{
    AddressRange, Backends, Draft, GroupSpec, HealthCheck, MachineOptions, Manager, NicAddress,
    Operation, PowerOffAction, Protocol, SERVICE_MAC_PREFIX, ServicePort, ServiceSpec,
};
use cluster_proto::wire::codec::whole;

use crate::dice::Dice;
use crate::machine::GUESTS;
use crate::plan::{Act, Plan};
use crate::world::{ClusterSpec, Workload, World};

/// The group of a run.
pub const GROUP: GroupId = GroupId(0);
/// Its members as back ends.
pub const MEMBERS: Backends = Backends::Group { group: GROUP };
/// Its members are copies of the first guest.
pub const ORIGINAL: GuestId = GuestId(0);

/// Few names and addresses, so that they are shared and reused all the time.
const NAMES: u64 = 6;
const ADDRESSES: u64 = 5;
/// When the first services are created, and by how much faults are put off for them, in microseconds.
const SETUP_AT: u64 = 2_000_000;
const SETUP_TIME: u64 = 6_000_000;
/// How many times slower than in the main campaign faults may come.
const LONGEST_STRETCH: u64 = 16;
/// How often boards and links are repaired where load decides the size, in microseconds.
const REPAIR_PERIOD: usize = 5_000_000;

/// A service with a TCP check on 10.7.0.`host`. Its name and port follow from `number`.
#[must_use]
pub fn service(number: u8, host: u8, backends: Backends) -> ServiceSpec {
    let [a, b, c] = SERVICE_MAC_PREFIX;
    let port = ServicePort {
        protocol: Protocol::Tcp,
        port: 80 + u16::from(number),
        guest_port: 80,
    };
    ServiceSpec {
        name: format!("service{number}")
            .as_str()
            .try_into()
            .unwrap_or_default(),
        address: [10, 7, 0, host],
        mac: [a, b, c, 0, 0, host],
        vlan: None,
        ports: [port].into_iter().collect(),
        backends,
        sticky: false,
        check: HealthCheck::Tcp { port: 80 },
        manager: Manager::Command,
    }
}

/// A group with a target of 70 % and no addresses.
#[must_use]
pub fn group(min: u8, max: u8) -> GroupSpec {
    GroupSpec {
        name: "web".try_into().unwrap_or_default(),
        min,
        max,
        busy_percent: 70,
        addresses: None,
        manager: Manager::Command,
    }
}

/// Lets the first guest, and so the members, share boards.
#[must_use]
pub fn drop_anti_affinity() -> Operation {
    let mut guest = World::new_guest(0);
    guest.settings.apart = 0;
    Operation::Revise {
        guest: ORIGINAL,
        name: guest.name,
        settings: guest.settings,
    }
}

fn random_service(dice: &mut Dice, number: u8) -> ServiceSpec {
    let guests = GuestSet::from_bits([1, dice.below(8)][dice.pick(2)]);
    let backends = [MEMBERS, Backends::Guests { guests }][dice.pick(2)];
    let mut spec = service(number, 50 + dice.below(ADDRESSES) as u8, backends);
    if dice.chance(200_000) {
        spec.check = HealthCheck::None {};
    }
    if dice.chance(150_000) {
        (spec.vlan, spec.mac[4]) = (Some(20), 20);
    }
    spec
}

fn random_group(dice: &mut Dice) -> GroupSpec {
    let min = dice.between(1, 3);
    let max = dice.between(min, 4) as u8;
    let first = NicAddress {
        address: [10, 7, 0, 21 + dice.below(2) as u8],
        prefix: 24,
        gateway: None,
        dns: heapless::Vec::new(),
    };
    let count = max + dice.below(2) as u8;
    GroupSpec {
        addresses: dice
            .chance(500_000)
            .then_some(AddressRange { first, count }),
        ..group(min as u8, max)
    }
}

fn random_workload(dice: &mut Dice) -> Workload {
    Workload {
        demand: [0, dice.below(3_000)][dice.pick(2)],
        failing: GuestSet::from_bits([0, dice.below(1 << GUESTS)][dice.pick(2)]),
        lingers: dice.chance(200_000),
    }
}

/// Operations that follow each other closely.
fn random_operations(dice: &mut Dice, cast: &ClusterSpec) -> Vec<Operation> {
    let number = dice.below(NAMES) as u8;
    let (service, spec) = (ServiceId(number), random_service(dice, number));
    let (board, on) = (
        BoardId(dice.below(cast.boards.into()) as u8),
        dice.chance(400_000),
    );
    let create = Operation::CreateGroup {
        spec: random_group(dice),
        original: ORIGINAL,
    };
    let update = Operation::UpdateGroup {
        group: GROUP,
        spec: random_group(dice),
        original: on.then_some(ORIGINAL),
    };
    let roll = Operation::RollGroup {
        group: GROUP,
        all: dice.chance(700_000),
    };
    match dice.below(16) {
        0..=2 => vec![create, Operation::CreateService { spec }],
        3..=5 => vec![
            Operation::DeleteService { service },
            Operation::CreateService { spec },
        ],
        6 => vec![Operation::UpdateService { service, spec }],
        7 => vec![
            Operation::DeleteService { service },
            Operation::DeleteGroup { group: GROUP },
        ],
        8 => vec![update],
        9 => vec![update, roll],
        10 | 11 => vec![roll],
        12 => vec![Operation::Drain {
            board,
            on,
            downtime: None,
        }],
        13 => vec![Operation::Disarm { board, on }],
        14 => vec![Operation::Dismiss { board }],
        _ => vec![
            Operation::DisarmAll { on: true },
            Operation::DisarmAll { on: false },
        ],
    }
}

/// Gives the group wide limits that stay, and a demand that falls after a third of the time until `end`.
fn leave_size_to_load(dice: &mut Dice, plan: &mut Plan, end: u64) {
    plan.retain(|it| {
        !matches!(
            it.1,
            Act::Workload(_) | Act::Order(_, Operation::UpdateGroup { .. })
        )
    });
    for (_, act) in plan.iter_mut() {
        if let Act::Order(_, Operation::CreateGroup { spec, .. }) = act {
            *spec = group(1, 3);
        }
    }
    for at in (0..end).step_by(REPAIR_PERIOD) {
        plan.extend([(at, Act::Repair), (at, Act::BootAll)]);
    }
    for (at, demand) in [(0, dice.between(700, 3_000)), (end / 3, dice.below(1_200))] {
        plan.push((
            at,
            Act::Workload(Workload {
                demand,
                ..Workload::default()
            }),
        ));
    }
}

/// Gives new guests firmware, and turns stops and restarts into shutdowns, each half of the time.
pub(super) fn add_shutdowns(dice: &mut Dice, plan: &mut Plan) {
    for (_, act) in plan {
        let Act::Order(_, operation) = act else {
            continue;
        };
        let action = [PowerOffAction::Restart, PowerOffAction::Stop][dice.pick(2)];
        *operation = match &*operation {
            _ if dice.chance(500_000) => continue,
            Operation::Commit { part } => {
                let Ok(Draft::Create { mut guest }) = whole(&part.bytes) else {
                    continue;
                };
                guest.definition.machine = MachineOptions::uefi([1; 16]);
                test_kit::create(guest)
            }
            &Operation::CancelMove { guest } => Operation::SetPowerOffAction { guest, action },
            &(Operation::Restart { guest } | Operation::Want { guest, .. }) => {
                Operation::Shutdown {
                    guest,
                    then: action,
                    timeout_s: dice.below(8) as u16,
                    force: dice.chance(500_000),
                }
            }
            _ => continue,
        };
    }
}

/// Adds services and a group to a plan of faults. Some plans are stretched to minutes, so that timeouts expire.
pub(super) fn add_services(dice: &mut Dice, cast: &ClusterSpec, plan: &mut Plan) {
    let stretch = [1, 1, 3, LONGEST_STRETCH][dice.pick(4)];
    plan.iter_mut()
        .for_each(|(at, _)| *at = SETUP_TIME + *at * stretch);
    let end = plan.last().map_or(0, |(at, _)| *at);
    plan.push((0, Act::Workload(random_workload(dice))));
    let mut operations = Vec::from_iter(dice.chance(800_000).then(drop_anti_affinity));
    operations.push(Operation::CreateGroup {
        spec: random_group(dice),
        original: ORIGINAL,
    });
    for number in 0..dice.between(1, NAMES) as u8 {
        operations.push(Operation::CreateService {
            spec: random_service(dice, number),
        });
    }
    let mut at = SETUP_AT;
    // An operator who keeps changing the group would never leave it the minute that shrinking takes.
    let is_load_driven = stretch == LONGEST_STRETCH && dice.chance(500_000);
    while at < end {
        let board = dice.pick(cast.boards.into());
        for operation in operations {
            plan.push((at, Act::Order(board, operation)));
            at += [0, dice.below(100_000)][dice.pick(2)];
        }
        at += dice.below(1_000_000 * stretch);
        if dice.chance(100_000) {
            plan.push((at, Act::Workload(random_workload(dice))));
        }
        operations = random_operations(dice, cast);
    }
    if is_load_driven {
        leave_size_to_load(dice, plan, end);
    }
    plan.sort_by_key(|(at, _)| *at);
}
