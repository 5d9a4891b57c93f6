//! Groups create and remove their members.

use std::collections::BTreeSet;

use cluster_proto::guest_from_state::guest_definition;

use super::*;

fn disk(guest: GuestId, name: &str, kind: VolumeKind) -> Operation {
    let volume = Volume {
        name: name.try_into().unwrap(),
        guest,
        kind,
        board: BOARDS[0],
        size_mib: 2,
        image: [7; 32],
    };
    Operation::CreateVolume { volume }
}

#[test]
fn members_are_copies_with_their_own_names_and_addresses() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.stopped("web-2", 64);
    cluster.done(Operation::Equip {
        guest,
        devices: DeviceSpec {
            cards: [[2, 0, 0, 0, 0, 2]].into(),
            ..DeviceSpec::PLAIN
        },
    });
    for name in ["root", "cache"] {
        cluster.done(disk(guest, name, VolumeKind::Ephemeral));
    }
    cluster.done(Operation::CreateGroup {
        spec: group(3, 3),
        template: Template::Copy { guest },
    });
    assert_eq!(
        cluster.names(cluster.web().members),
        ["web-1", "web-3", "web-4"]
    );
    let disks = |id| guest_definition(&cluster.0, id).unwrap().guest.disks;
    for (member, host) in cluster.web().members.iter().zip([21, 23, 22]) {
        assert_eq!(cluster.0.nic_addresses(member), [Some(address(host))]);
        assert_eq!(cluster.0.manager(member), Manager::Group);
        assert_eq!(disks(member), disks(guest));
    }
    let nics = cluster.0.guests().flat_map(|it| cluster.0.nics(it.0));
    assert_eq!(nics.map(|it| it.mac).collect::<BTreeSet<_>>().len(), 2 * 5);
    cluster.done(Operation::DeleteGuest { guest });
    cluster.update(group(0, 3), None);
    assert!(cluster.web().members.is_empty() && cluster.0.names_image(&[7; 32]));
}

#[test]
fn a_template_never_runs_and_no_guest_of_a_group_holds_data() {
    let mut cluster = Cluster::with_group(group(1, 1), 64);
    let guest = cluster.named("web-0");
    assert!(cluster.0.is_template(guest));
    let other = cluster.stopped("db", 64);
    for operation in [
        Operation::Restart { guest },
        Operation::CreateService {
            spec: service("api", 51, &[cluster.named("web-1")]),
        },
        Operation::DeleteGuest { guest },
        Operation::revise(guest, GuestSpec::new("x".try_into().unwrap(), 64), false),
        Operation::Replace {
            guest: other,
            by: guest,
            now: true,
        },
        Operation::Replace {
            guest: cluster.named("web-1"),
            by: other,
            now: true,
        },
        Operation::SetManager {
            guest,
            manager: Manager::File,
        },
    ] {
        cluster.refuses(operation, Denied::Invalid);
    }
    cluster.refuses(disk(guest, "data", VolumeKind::Local), Denied::LocalVolume);
    cluster.done(disk(other, "data", VolumeKind::Local));
    let template = Some(Template::Copy { guest: other });
    cluster.refuses(
        Operation::UpdateGroup {
            group: WEB,
            spec: group(1, 1),
            template,
        },
        Denied::LocalVolume,
    );
}

#[test]
fn a_surplus_member_drains_before_it_stops() {
    let mut cluster = Cluster::with_group(
        GroupSpec {
            min: 2,
            ..group(3, 3)
        },
        64,
    );
    let resize = |from, to| ServiceChange::Resize {
        group: WEB,
        from,
        to,
    };
    for (from, to, size) in [(2, 4, 2), (2, 1, 2), (1, 3, 2), (2, 3, 3)] {
        cluster.change(resize(from, to));
        assert_eq!(cluster.web().members.len(), size);
    }
    cluster.settle();
    cluster.change(resize(3, 2));
    assert_eq!(cluster.names(cluster.www().draining), ["web-3"]);
    assert!(cluster.0.is_live(cluster.named("web-3")));
    assert_eq!(cluster.settle(), 2);
    assert_eq!(cluster.names(cluster.web().members), ["web-1", "web-2"]);
}

#[test]
fn a_stopped_member_stays_stopped_and_a_deleted_one_is_made_again() {
    let mut cluster = Cluster::with_group(group(2, 2), 64);
    let guest = cluster.named("web-1");
    let spec = cluster.0.guest(guest).unwrap().spec.clone();
    cluster.stop(guest);
    cluster.settle();
    assert_eq!(cluster.names(cluster.www().healthy), ["web-2"]);
    cluster.done(Operation::DeleteGuest { guest });
    cluster.settle();
    assert_eq!(cluster.names(cluster.www().healthy), ["web-1", "web-2"]);
    assert_eq!(cluster.0.guest(guest).unwrap().spec, spec);
}

#[test]
fn a_group_that_cannot_grow_says_why() {
    let mut cluster = Cluster::with_group(group(4, 20), 600);
    assert_eq!(cluster.0.group_obstacle(WEB), Some(GroupObstacle::NoRoom));
    cluster.update(group(20, 20), None);
    assert_eq!(cluster.0.group_obstacle(WEB), Some(GroupObstacle::NoSlot));
    cluster.update(group(3, 20), None);
    assert_eq!((cluster.settle(), cluster.0.group_obstacle(WEB)), (3, None));
}

#[test]
fn a_deleted_group_leaves_nothing_behind() {
    let mut cluster = Cluster::with_group(group(3, 3), 64);
    cluster.refuses(Operation::DeleteGroup { group: WEB }, Denied::InUse);
    cluster.done(Operation::DeleteService { service: WWW });
    cluster.done(Operation::DeleteGroup { group: WEB });
    cluster.settle();
    assert_eq!(
        (cluster.0.groups().count(), cluster.0.guests().count()),
        (0, 0)
    );
}
