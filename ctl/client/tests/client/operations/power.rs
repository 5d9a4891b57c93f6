//! Shutdowns of the whole cluster, and `after` in the configuration.

use std::time::Duration;

use cluster_proto::ids::GuestSet;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::apply::plan_apply;
use hearth_client::power::{
    Readiness, cancel_shutdown, plan_shutdown, prepare_power_cut, status_line,
};
use hearth_client::{Client, Code, Plan as _, why};
use test_kit::PowerButton;

use super::rig::*;

const WEB: &str = "[[guest]]\nname = 'web'\nmemory = 16\nkernel = 'count.elf'\nafter = ['db']\n";

fn start(button: PowerButton) -> (Rig, Client) {
    let rig = Rig::founded_with(WEB);
    rig.fake.cluster.lock().script.power_button = button;
    let client = rig.connect();
    (rig, client)
}

fn halted(rig: &Rig) -> usize {
    let cluster = rig.fake.cluster.lock();
    cluster.boards.iter().flat_map(|it| it.halted).count()
}

#[track_caller]
fn assert_why(client: &mut Client, guest: &str, part: &str) {
    let text = format!("{:?}", why::query(client, guest).unwrap());
    assert!(text.contains(part), "{text}");
}

#[test]
fn the_plan_has_the_order_and_the_answer_waits_for_the_boards() {
    let (rig, mut client) = start(PowerButton::Obeyed);
    let request = request!("wake_after_s": 600, "wait": "unlimited");
    let plan = plan_shutdown(&mut client, request).unwrap();
    let preview = plan.preview();
    assert!(preview.steps[0].starts_with("shut down files and web, "));
    assert!(preview.steps[1].starts_with("shut down db, "));
    assert!(preview.steps[2].contains("alpha, beta and gamma; the cluster starts again 10 min"));
    assert_eq!((preview.steps.len(), preview.destroys.len()), (3, 0));

    let report = stored(plan.execute(&mut client));
    assert_eq!((report.done.complete, halted(&rig)), (Some(true), 3));
    assert!(report.unclean.is_empty() && report.absent.is_empty());
}

#[test]
fn hurrying_a_shutdown_keeps_its_time_to_wake() {
    let (_rig, mut client) = start(PowerButton::Ignored);
    let plan = plan_shutdown(&mut client, request!("wake_after_s": 600, "wait": "no"));
    plan.unwrap().execute(&mut client).unwrap();
    let hurried = plan_shutdown(&mut client, request!("force_after_s": 5)).unwrap();
    assert!(hurried.preview().steps.concat().contains("again 10 min"));
}

#[test]
fn the_answer_names_pulled_plugs_and_absent_boards() {
    for (button, why) in [
        (PowerButton::Ignored, "did not shut down in time"),
        (PowerButton::Missing, "has no power button"),
    ] {
        let (rig, mut client) = start(button);
        rig.power(GAMMA, false);
        let request = request!("force_after_s": 3, "wait": "unlimited");
        let plan = plan_shutdown(&mut client, request).unwrap();
        let report = plan.execute(&mut client).unwrap();
        assert_eq!((report.done.complete, halted(&rig)), (Some(true), 2));
        assert_eq!(report.absent, ["gamma"]);
        let unclean = report.unclean.iter().filter(|it| it.why.contains(why));
        assert_eq!(Vec::from_iter(unclean.map(|it| &it.guest)), ["db", "web"]);
    }
}

#[test]
fn a_shutdown_waits_for_no_guest_that_cannot_react() {
    for button in [PowerButton::Disabled, PowerButton::Dead] {
        let (rig, mut client) = start(button);
        let request = request!("force_after_s": 3_600, "wait": { "seconds": 60 });
        let plan = plan_shutdown(&mut client, request).unwrap();
        let report = plan.execute(&mut client).unwrap();
        assert_eq!((report.done.complete, halted(&rig)), (Some(true), 3));
        assert_eq!(report.unclean.len(), 3);
    }
}

#[test]
fn an_interrupted_client_leaves_a_shutdown_that_finishes_or_can_be_cancelled() {
    for cancels in [false, true] {
        let (rig, mut client) = start(PowerButton::Ignored);
        rig.cancel_at("db shuts down after web");
        let plan = plan_shutdown(&mut client, request!("wait": "unlimited")).unwrap();
        let report = plan.execute(&mut client).unwrap();
        assert_eq!(report.done.code, Some(Code::Cancelled));

        let mut client = rig.client();
        let line = status_line(&client.view().unwrap()).unwrap();
        assert!(line.contains("waits for db, files and web: `hearth shutdown --cancel`"));
        assert_why(&mut client, "db", "the cluster is shutting down");
        if cancels {
            cancel_shutdown(&mut client).unwrap();
        }
        rig.fake.cluster.lock().script.power_button = PowerButton::Obeyed;
        // These boards are patient, so they stay for 12 s after the last guest.
        rig.fake.cluster.sleep(Duration::from_secs(27));
        assert_eq!(halted(&rig), if cancels { 0 } else { 3 });
        assert!(!cancels || rig.runs(DB));
    }
}

#[test]
fn a_cluster_that_loses_power_half_way_is_not_reported_as_shut_down() {
    let (rig, mut client) = start(PowerButton::Ignored);
    let cluster = rig.fake.cluster.clone();
    rig.at("db shuts down after web", move |_| {
        (0..3).for_each(|board| cluster.lock().turn_off(board))
    });
    let request = request!("force_after_s": 5, "wait": "unlimited");
    let plan = plan_shutdown(&mut client, request).unwrap();
    let done = plan.execute(&mut client).unwrap().done;
    assert_eq!(
        (done.complete, done.code),
        (Some(false), Some(Code::Timeout))
    );
}

#[test]
fn a_power_cut_is_prepared_by_a_shutdown_that_leaves_the_guests_wanted() {
    let (rig, mut client) = start(PowerButton::Ignored);
    rig.cancel_at("db shuts down after web");
    assert_eq!(
        prepare_power_cut(&mut client).unwrap(),
        Readiness::Cancelled
    );
    let mut client = rig.client();
    let state = client.view().unwrap().state;
    assert!(state.is_shutting_down() && state.guests().all(|it| it.2.wanted == Wanted::Running));

    rig.fake.cluster.lock().script.power_button = PowerButton::Obeyed;
    assert_eq!(
        prepare_power_cut(&mut client).unwrap(),
        Readiness::ShutDown(Vec::new())
    );
    assert_eq!(halted(&rig), 3);
}

#[test]
fn a_power_cut_waits_for_no_guest_without_a_volume() {
    let (rig, mut client) = start(PowerButton::Ignored);
    for name in ["db", "files"] {
        rig.want(
            client.view().unwrap().guest_named(name).unwrap(),
            Wanted::Stopped,
        );
    }
    rig.settle();
    let before = rig.fake.cluster.now();
    assert_eq!(
        prepare_power_cut(&mut client).unwrap(),
        Readiness::NothingToLose
    );
    assert!(rig.fake.cluster.now() < before + Duration::from_secs(1));
    let view = client.view().unwrap();
    assert!(view.is_owned(view.guest_named("web").unwrap()) && !view.state.is_shutting_down());
}

#[test]
fn a_power_cut_does_not_wait_for_a_cluster_that_cannot_shut_down() {
    let (rig, mut client) = start(PowerButton::Obeyed);
    for (boards, why) in [
        (&[BETA, GAMMA][..], "the cluster has no leader"),
        (&[ALPHA], "no board answers"),
    ] {
        boards.iter().for_each(|it| rig.power(*it, false));
        rig.fake.cluster.sleep(Duration::from_secs(10));
        let before = rig.fake.cluster.now();
        assert_eq!(
            prepare_power_cut(&mut client).unwrap(),
            Readiness::NotShutDown(why.into())
        );
        assert!(rig.fake.cluster.now() < before + Duration::from_secs(10));
    }
}

#[test]
fn the_plan_refuses_bad_times_and_names_what_would_be_lost() {
    let (rig, mut client) = start(PowerButton::Obeyed);
    for request in [
        request!("wake_after_s": 0),
        request!("wake_after_s": 1u64 << 32),
        request!("force_after_s": 1 << 16),
    ] {
        assert_fails(plan_shutdown(&mut client, request), Code::InvalidRequest);
    }
    std::fs::write(rig.path("late.bin"), [7; 5_000]).unwrap();
    rig.append("[[guest]]\nname = 'late'\nmemory = 16\nkernel = 'late.bin'\n");
    apply(&mut client, false).unwrap();
    let losses = |client: &mut Client| {
        let plan = plan_shutdown(client, request!()).unwrap();
        plan.preview().destroys.concat()
    };
    assert_eq!(losses(&mut client), "");
    for board in [ALPHA, BETA, GAMMA] {
        rig.disk(board, |it| it.pool.report.unkept_image_bytes = 5_000);
    }
    let notes = hearth_client::status::query(&mut client).unwrap().notes;
    assert!(
        notes.concat().contains("the pool of alpha has no room for"),
        "{notes:?}"
    );
    assert!(losses(&mut client).starts_with("uploaded images of late are only in"));
    let diskless = crate::fake::Fake::example();
    assert!(losses(&mut diskless.connect()).starts_with("no voter has a disk"));
}

#[test]
fn why_names_the_guest_that_another_waits_for() {
    let (rig, mut client) = start(PowerButton::Obeyed);
    rig.edit("after = ['db']", "after = ['files']");
    apply(&mut client, false).unwrap();
    assert_why(&mut client, "web", "it starts after files");
    rig.power(GAMMA, false);
    let web = client.view().unwrap().guest_named("web").unwrap();
    rig.want(web, Wanted::Stopped);
    let start = Operation::Want {
        guest: web,
        wanted: Wanted::Running,
    };
    rig.fake.cluster.lock().submit(start);
    assert_why(&mut client, "web", "it waits for files to run");
}

#[test]
fn apply_reverses_an_order_in_place_and_creates_dependencies_first() {
    let (rig, mut client) = start(PowerButton::Obeyed);
    let before = client.view().unwrap();
    let web = before.guest_named("web").unwrap();
    rig.edit("after = ['db']\n", "");
    rig.edit("name = 'db'\n", "name = 'db'\nafter = ['web', 'cache']\n");
    rig.append("[[guest]]\nname = 'cache'\nmemory = 16\nkernel = 'count.elf'\n");
    apply(&mut client, false).unwrap();

    let view = client.view().unwrap();
    let cache = view.guest_named("cache").unwrap();
    let order = [DB, web].map(|it| view.state.dependencies(it));
    assert_eq!(order, [[web, cache].into_iter().collect(), GuestSet::EMPTY]);
    assert_eq!(view.state.epoch(DB), before.state.epoch(DB));
    let again = plan_apply(&mut client, request!()).unwrap();
    assert_eq!(again.preview().steps, [""; 0]);
}

#[test]
fn a_board_that_is_down_does_not_block_a_shutdown() {
    let fake = crate::fake::Fake::example();
    fake.cluster.lock().turn_off(GAMMA);
    fake.cluster.sleep(Duration::from_secs(2));
    let mut client = fake.connect();
    let request = request!("force_after_s": 1, "wait": "unlimited");
    let plan = plan_shutdown(&mut client, request).unwrap();
    assert_eq!(plan.execute(&mut client).unwrap().done.complete, Some(true));
}
