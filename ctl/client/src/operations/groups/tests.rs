//! Judgements that depend on time or on an earlier state, which the tests against boards cannot arrange.

use cluster_proto::ids::{GroupId, GuestId, GuestSet};
use cluster_proto::manifest::Mac;
use cluster_proto::state::timestamps::LogTimestamp;
use cluster_proto::state::types::{
    Backends, GroupSpec, HealthCheck, Manager, Operation, ServiceSpec, Wanted,
};
use hearth_pack::parse;

use super::roll::why_stuck;
use crate::operations::services::recovering;
use crate::queries::status::ClusterStatus;
use crate::testing::{BETA, Scene, WEB};

const APP: GroupId = GroupId(0);

const MINUTE_MS: u64 = 60_000;

/// A group whose only member runs, and is a healthy back end.
fn serving() -> (Scene, GuestId) {
    let mut scene = Scene::new();
    scene
        .definition()
        .nics
        .extend([Mac::new([2; 6]).unwrap().into()]);
    let spec = GroupSpec {
        name: "app".try_into().unwrap(),
        min: 1,
        max: 1,
        busy_percent: 70,
        addresses: None,
        manager: Manager::Command,
    };
    scene.submit(Operation::CreateGroup {
        spec,
        original: WEB,
    });
    let state = &mut scene.0.state;
    let service = ServiceSpec {
        name: "www".try_into().unwrap(),
        address: [10, 7, 0, 50],
        mac: [0x06, 0x48, 0x53, 0, 0, 1],
        vlan: None,
        ports: parse::port("80").into_iter().collect(),
        backends: Backends::Group { group: APP },
        sticky: false,
        check: HealthCheck::Tcp { port: 80 },
        manager: Manager::Command,
    };
    state.create_service(&service).unwrap();
    let member = scene.0.guest_named("app-1").unwrap();
    scene.place(member, BETA);
    scene.0.state.services[0].as_mut().unwrap().healthy = GuestSet::of(member);
    (scene, member)
}

#[test]
fn a_roll_is_stuck_when_its_new_member_takes_too_long_or_keeps_failing() {
    let (mut scene, _) = serving();
    scene.submit(Operation::RollGroup {
        group: APP,
        all: true,
    });
    let (index, at) = (scene.0.state.index, 1_900_000_000_000);
    scene.0.state.timestamps.push(LogTimestamp { index, at });
    let after = |scene: &Scene, minutes| why_stuck(&scene.0, APP, None, at + minutes * MINUTE_MS);
    assert_eq!(after(&scene, 4), None);
    assert_eq!(
        after(&scene, 5).unwrap(),
        "app-2 is not ready after 5 minutes"
    );
    let new = scene.0.guest_named("app-2").unwrap();
    scene.0.state.guest_mut(new).unwrap().failures = 3;
    assert_eq!(after(&scene, 0).unwrap(), "app-2 has failed 3 times");
}

#[test]
fn up_and_upgrade_wait_only_for_back_ends_that_should_come_back() {
    let (mut scene, guest) = serving();
    let before = ClusterStatus::of("home", &scene.0);
    assert!(before.unready_services().is_empty());
    scene.submit(Operation::Restart { guest });
    let restarted = ClusterStatus::of("home", &scene.0);
    assert_eq!(restarted.unready_services().len(), 2);
    assert_eq!(
        recovering(&before.services, &scene.0),
        ["app-1 is not yet healthy again in service www"]
    );
    assert!(recovering(&restarted.services, &scene.0).is_empty());

    scene.submit(Operation::Want {
        guest,
        wanted: Wanted::Stopped,
    });
    let stopped = ClusterStatus::of("home", &scene.0);
    assert!(stopped.services[0].trouble().is_some());
    assert!(stopped.groups[0].trouble().is_some());
    assert!(stopped.unready_services().is_empty());
    assert!(recovering(&before.services, &scene.0).is_empty());
}

#[test]
fn only_a_static_address_on_a_command_line_is_warned_of() {
    use crate::operations::guests::addresses::kernel_address;

    for (line, prefix) in [
        ("quiet ip=10.7.0.11/16", 16),
        ("ip=10.7.0.11:::255.0.0.0", 8),
        ("ip=10.7.0.11", 24),
    ] {
        let found = kernel_address(line).map(|it| (it.address, it.prefix));
        assert_eq!(found, Some(([10, 7, 0, 11], prefix)), "{line}");
    }
    for harmless in ["", "ip=dhcp", "ip=:::::eth0:dhcp", "skip=1"] {
        assert_eq!(kernel_address(harmless), None, "{harmless}");
    }
}
