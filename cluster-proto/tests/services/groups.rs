//! Groups create and remove their members.

use std::collections::BTreeSet;

use cluster_proto::guest_from_state::manifest_guest;

use super::*;

fn disk(name: &str, kind: VolumeKind) -> Volume {
    Volume {
        size_mib: 2,
        image: [7; 32],
        ..volume(name, kind, 0)
    }
}

#[test]
fn members_are_copies_with_their_own_names_and_addresses() {
    let mut cluster = Cluster::without_guests();
    let mut original = connected("web-2", 64);
    original.definition.nics.extend([nic(2)]);
    original.definition.volumes = ["root", "cache"]
        .map(|name| disk(name, VolumeKind::Ephemeral))
        .into();
    let guest = cluster.create(original);
    cluster.done(Operation::CreateGroup {
        spec: group(3, 3),
        original: guest,
    });
    assert_eq!(
        cluster.names(cluster.web().members),
        ["web-1", "web-3", "web-4"]
    );
    let disks = |id| {
        manifest_guest(&cluster.0, id, cluster.0.definition(id))
            .unwrap()
            .guest
            .disks
    };
    for (member, host) in cluster.web().members.iter().zip([21, 23, 22]) {
        assert_eq!(
            [0, 1].map(|nic| cluster.0.nic_address(member, nic)),
            [Some(&address(host)), None]
        );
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
        revise(&cluster.0, guest, |it| it.wanted = Wanted::Running),
        redefine(&cluster.0, guest, |it| {
            it.volumes = [disk("data", VolumeKind::Local)].into()
        }),
        redefine(&cluster.0, cluster.named("web-1"), |it| it.memory_mib = 128),
        Operation::SetManager {
            guest,
            manager: Manager::File,
        },
    ] {
        cluster.refuses(operation, Denied::Invalid);
    }
    cluster.add_volume(other, disk("data", VolumeKind::Local));
    cluster.refuses(
        Operation::UpdateGroup {
            group: WEB,
            spec: group(1, 1),
            original: Some(other),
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
    let described = |it: &Cluster| {
        let member = it.0.guest(guest).unwrap();
        (
            member.name.clone(),
            member.settings,
            it.0.definition(guest).clone(),
        )
    };
    let before = described(&cluster);
    cluster.stop(guest);
    cluster.settle();
    assert_eq!(cluster.names(cluster.www().healthy), ["web-2"]);
    cluster.done(Operation::DeleteGuest { guest });
    cluster.settle();
    assert_eq!(cluster.names(cluster.www().healthy), ["web-1", "web-2"]);
    assert_eq!(described(&cluster), before);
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
