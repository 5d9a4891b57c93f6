//! Rolling replacement of a group's members.

use proptest::prelude::*;

use super::*;

/// Gives the group a template with that much memory, and replaces the members.
fn roll_to(cluster: &mut Cluster, memory_mib: u32) {
    cluster.update(cluster.web().spec.clone(), Some(template(memory_mib)));
    cluster.done(Operation::RollGroup {
        group: WEB,
        all: false,
    });
}

fn memory_of_ready(cluster: &Cluster) -> Vec<u32> {
    let ready = cluster.0.ready_members(WEB).iter();
    ready
        .map(|it| cluster.0.definition(it).memory_mib)
        .collect()
}

#[test]
fn a_roll_adds_before_it_removes_and_ends_spread_over_the_boards() {
    for size in 1..=3 {
        let mut cluster = Cluster::with_group(group(size, 9), 64);
        roll_to(&mut cluster, 128);
        assert_eq!(cluster.settle(), usize::from(size));
        assert_eq!(memory_of_ready(&cluster), vec![128; size.into()]);
        assert!(BOARDS.iter().all(|it| cluster.0.owned_by(*it).count() <= 1));
        assert_eq!(
            cluster.0.events.iter().last().unwrap().what,
            EventKind::RollFinished
        );
    }
}

#[test]
fn without_a_spare_address_or_room_members_are_replaced_in_place() {
    for (addresses, memory_mib) in [(3, 64), (9, 600)] {
        let mut cluster = Cluster::with_group(group(3, addresses), memory_mib);
        roll_to(&mut cluster, memory_mib + 2);
        assert_eq!(cluster.settle(), 2);
        assert_eq!(memory_of_ready(&cluster), [memory_mib + 2; 3]);
    }
}

#[test]
fn a_template_that_fits_nowhere_costs_no_member() {
    let mut cluster = Cluster::with_group(group(3, 9), 64);
    roll_to(&mut cluster, 2_000);
    assert_eq!(cluster.settle(), 3);
    assert_eq!(cluster.0.group_obstacle(WEB), Some(GroupObstacle::NoRoom));
    cluster.update(group(2, 9), None);
    assert_eq!(cluster.settle(), 2);
}

#[test]
fn a_template_that_fits_replaces_members_that_do_not() {
    let mut cluster = Cluster::with_group(group(1, 9), 64);
    cluster.update(group(2, 9), Some(template(2_000)));
    cluster.settle();
    assert_eq!(cluster.0.group_obstacle(WEB), Some(GroupObstacle::NoRoom));
    cluster.update(group(2, 9), Some(template(128)));
    cluster.settle();
    assert_eq!(cluster.0.group_obstacle(WEB), None);
    assert_eq!(memory_of_ready(&cluster).iter().sum::<u32>(), 64 + 128);
}

#[test]
fn a_roll_halts_at_an_unhealthy_member_and_the_next_roll_replaces_that_first() {
    let mut cluster = Cluster::with_group(group(2, 9), 64);
    roll_to(&mut cluster, 2);
    cluster.advance(cluster.named("web-3"));
    assert!(cluster.web().retiring.is_empty());
    roll_to(&mut cluster, 128);
    assert_eq!(cluster.names(cluster.web().retiring), ["web-3"]);
    assert_eq!(cluster.settle(), 2);
    assert_eq!(memory_of_ready(&cluster), [128; 2]);
}

#[test]
fn a_smaller_size_neither_ends_a_roll_nor_takes_its_booting_member() {
    let mut cluster = Cluster::with_group(group(3, 9), 64);
    roll_to(&mut cluster, 128);
    cluster.update(group(1, 9), None);
    assert_eq!(cluster.names(cluster.web().active()), ["web-1", "web-4"]);
    assert_eq!(cluster.settle(), 1);
    assert_eq!(memory_of_ready(&cluster), [128]);
    assert!(!cluster.web().is_rolling());
}

#[test]
fn a_new_template_without_a_roll_affects_only_new_members() {
    let mut cluster = Cluster::with_group(group(1, 1), 64);
    cluster.update(group(1, 9), None);
    assert!(
        cluster.web().outdated.is_empty(),
        "its address is still in the range"
    );
    cluster.update(group(2, 9), Some(template(128)));
    cluster.settle();
    assert_eq!(memory_of_ready(&cluster).iter().sum::<u32>(), 64 + 128);
    assert_eq!(cluster.names(cluster.web().outdated), ["web-1"]);
}

#[test]
fn a_second_roll_keeps_the_warm_member_and_drops_the_one_that_boots() {
    let mut cluster = Cluster::with_group(group(1, 9), 64);
    cluster.done(Operation::DeleteService { service: WWW });
    let guest = cluster.named("web-1");
    cluster.change(ServiceChange::Warm {
        guest,
        epoch: cluster.0.epoch(guest),
    });
    roll_to(&mut cluster, 128);
    cluster.settle();
    cluster.done(Operation::RollGroup {
        group: WEB,
        all: true,
    });
    assert_eq!(cluster.names(cluster.web().retiring), ["web-2"]);
}

#[test]
fn a_new_service_does_not_make_serving_members_expendable() {
    let mut cluster = Cluster::with_group(group(4, 9), 600);
    roll_to(&mut cluster, 602);
    cluster.serve(ServiceSpec {
        backends: Backends::Group { group: WEB },
        ..service("api", 51, &[])
    });
    assert_eq!(cluster.www().healthy.len(), 3);
}

#[test]
fn a_roll_waits_for_a_stopped_member_but_not_for_a_service_in_another_vlan() {
    let mut cluster = Cluster::with_group(group(1, 9), 64);
    cluster.serve(ServiceSpec {
        backends: Backends::Group { group: WEB },
        vlan: Some(20),
        ..service("api", 51, &[])
    });
    roll_to(&mut cluster, 128);
    let guest = cluster.named("web-2");
    cluster.stop(guest);
    cluster.settle();
    assert_eq!(cluster.0.member_halting_roll(WEB), Some(guest));
    cluster.done(Operation::Restart { guest });
    assert_eq!(cluster.settle(), 1);
    assert_eq!(memory_of_ready(&cluster), [128]);
}

proptest! {
    #[test]
    fn any_mix_of_rolls_resizes_and_crashes_keeps_the_limit_and_ends(
        addresses in 4..6u8,
        steps in prop::collection::vec((0..12, 0..7u8), 0..120),
    ) {
        let mut cluster = Cluster::with_group(GroupSpec { min: 1, ..group(4, addresses) }, 64);
        let mut memory_mib = 64;
        for (kind, number) in steps {
            let (before, guest) = (cluster.0.ready_members(WEB).len(), GuestId(number.into()));
            match kind {
                0 => {
                    cluster.end(guest);
                    continue;
                }
                1 => {
                    memory_mib += 2;
                    roll_to(&mut cluster, memory_mib);
                }
                2 => cluster.change(ServiceChange::Resize { group: WEB, from: cluster.web().size, to: number }),
                _ => _ = cluster.advance(guest),
            }
            let needed = cluster.web().size.min(addresses - 1);
            prop_assert!(cluster.0.ready_members(WEB).len() >= before.min(needed.into()));
            prop_assert!(cluster.web().members.len() <= 4 + usize::from(cluster.web().is_rolling()));
        }
        cluster.settle();
        prop_assert_eq!(memory_of_ready(&cluster), vec![memory_mib; cluster.web().size.into()]);
        prop_assert_eq!(cluster.web().members, cluster.www().healthy);
    }
}
