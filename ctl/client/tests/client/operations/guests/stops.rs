//! Operations that have to stop a guest ask it first, whatever it boots from.

use std::time::Duration;

use cluster_proto::state::types::Operation;
use hearth_client::clone::plan_clone;
use hearth_client::guests::lifecycle::wait_for_stop;
use hearth_client::snapshots::plan_rollback;
use hearth_client::submit::submit;
use hearth_client::{Client, Plan as _, Wait, events, groups};
use test_images::Image;
use test_kit::PowerButton;

use crate::operations::container_definitions::{create, new_container};
use crate::operations::container_streams::{MACHINE, start_with};
use crate::operations::rig::*;
use crate::operations::snapshots::take;

/// How many events about `guest` have that text.
fn count_events(client: &mut Client, guest: &str, part: &str) -> usize {
    let events = events::list(client, events::Period::default())
        .unwrap()
        .events;
    events
        .iter()
        .filter(|it| it.text.starts_with(guest) && it.text.contains(part))
        .count()
}

fn count_shutdowns(client: &mut Client, guest: &str) -> usize {
    count_events(
        client,
        guest,
        "shut down after its power button was pressed",
    )
}

#[test]
fn a_rollback_and_apply_let_a_kernel_guest_shut_down() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    take(client, "db", "old").unwrap();
    let rollback = plan_rollback(client, request!("guest": "db", "snapshot": "old"));
    rollback.unwrap().execute(client).unwrap();
    assert_eq!(count_shutdowns(client, "db"), 1);

    rig.edit("memory = 16", "memory = 24");
    apply(client, true).unwrap();
    assert_eq!(count_shutdowns(client, "db"), 2);

    rig.edit("memory = 24", "memory = 24\nwanted = 'stopped'");
    apply(client, false).unwrap();
    assert_eq!(count_shutdowns(client, "db"), 3);
}

#[test]
fn a_rollback_outwaits_a_guest_that_ignores_its_button_and_the_events_say_so() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    take(client, "db", "old").unwrap();
    rig.fake.cluster.lock().script.power_button = PowerButton::Ignored;
    let before = rig.fake.cluster.now();
    let rollback = plan_rollback(client, request!("guest": "db", "snapshot": "old"));
    assert!(rollback.unwrap().execute(client).unwrap().running);
    assert!(rig.fake.cluster.now() >= before + Duration::from_secs(120));
    assert_eq!(count_events(client, "db", "so its plug is pulled"), 1);
}

#[test]
fn a_group_lets_a_surplus_member_shut_down() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.append("[[group]]\nname = 'web'\nsize = 2\nmemory = 16\nkernel = 'count.elf'\n");
    apply(client, false).unwrap();
    let shrink = groups::plan_change(
        client,
        request!("name": "web", "size": { "min": 1, "max": 1 }),
    );
    shrink.unwrap().execute(client).unwrap();
    rig.settle();
    assert_eq!(count_shutdowns(client, "web-"), 1);
}

#[test]
fn apply_and_the_start_of_a_cluster_record_the_timeouts_that_it_lacks() {
    let machine = MACHINE.replace("size = 32", "size = 32, stop_timeout = '10m'");
    let (rig, client) = &mut start_with(&format!("[[guest]]\n{machine}"), &Image::tiny("v1"));
    let guest = client.view().unwrap().guest_named("app").unwrap();
    let recorded = |client: &mut Client| client.view().unwrap().state.stop_timeout_s(guest);
    assert_eq!(recorded(client), 660);

    for is_start in [false, true] {
        // This is how a container from a boot package begins.
        submit(
            client,
            Operation::SetStopTimeout {
                guest,
                timeout_s: 0,
            },
        )
        .unwrap();
        assert_eq!(recorded(client), 120);
        match is_start {
            true => drop(rig.connect()),
            false => assert!(apply(client, false).unwrap().changes.is_empty()),
        }
        assert_eq!(recorded(client), 660);
    }
}

#[test]
fn a_containers_stop_timeout_counts_for_commands_and_for_the_cluster() {
    let rig = Rig::real("");
    let (client, mut request) = (&mut rig.connect(), new_container(&rig, "app"));
    request.stop_timeout_s = Some(600);
    create(client, &request);
    let view = client.view().unwrap();
    assert_eq!(
        view.state.stop_timeout_s(view.guest_named("app").unwrap()),
        660
    );
    assert_eq!(wait_for_stop(client, "app").unwrap(), Wait::Seconds(720));

    let plan = plan_clone(
        client,
        request!("guest": "app", "name": "twin", "stopped": true, "no_freeze": true),
    );
    plan.unwrap().execute(client).unwrap();
    let view = client.view().unwrap();
    assert_eq!(
        view.state.stop_timeout_s(view.guest_named("twin").unwrap()),
        660
    );
}
