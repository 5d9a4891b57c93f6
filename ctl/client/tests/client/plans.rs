//! Plans, progress, cancellation and error codes.

use std::fs;
use std::sync::{Arc, mpsc};

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Operation;
use hearth_client::boards::drain::{DrainRequest, plan_drain};
use hearth_client::guests::lifecycle::{PowerAction, PowerRequest, plan_delete, plan_power};
use hearth_client::scheduling::scale::{ScaleRequest, Scaled, plan_scale};
use hearth_client::submit::submit;
use hearth_client::{
    CancelToken, Client, Code, Done, Plan as _, Progress, Wait, groups, services, status,
};
use serde_json::{from_value, json};
use test_kit::{example_kernel, new_guest};

use crate::fake::Fake;
use crate::json::round_trip;

const WEB: GuestId = GuestId(0);

fn power(guest: &str, action: PowerAction) -> PowerRequest {
    PowerRequest {
        guest: guest.into(),
        action,
        force: false,
        wait: Wait::Seconds(60),
    }
}

fn drain(client: &mut Client, board: &str, wait: Wait) -> Done {
    let request = DrainRequest {
        board: board.into(),
        downtime_ms: None,
        wait,
    };
    plan_drain(client, &request)
        .unwrap()
        .execute(client)
        .unwrap()
}

/// Drains the boards that do not run `web`, and returns the name of the one that does.
fn drain_others(client: &mut Client) -> String {
    let status = status::query(client).unwrap();
    for board in status.boards.iter().filter(|it| it.guests.is_empty()) {
        drain(client, &board.name, Wait::No);
    }
    status.guests[0].board.clone().unwrap()
}

fn create(client: &mut Client, name: &str) -> GuestId {
    let guest = new_guest(name, example_kernel().0);
    GuestId(submit(client, test_kit::create(guest)).unwrap())
}

#[test]
fn a_plan_changes_nothing_until_it_is_executed_on_any_thread() {
    let fake = Fake::example();
    let mut client = fake.connect();
    let request = from_value(round_trip(&power("web", PowerAction::Stop))).unwrap();
    let plan = plan_power(&mut client, &request).unwrap();
    assert_eq!(plan.preview().destroys, ["web loses its memory"]);
    assert!(client.view().unwrap().is_owned(WEB));
    let done = std::thread::spawn(move || plan.execute(&mut client))
        .join()
        .unwrap();
    assert_eq!(done.unwrap().complete, Some(true));
    assert_eq!(fake.cluster.lock().owner(WEB), None);
}

#[test]
fn a_plan_that_is_cancelled_in_time_changes_nothing() {
    let fake = Fake::example();
    let client = &mut fake.connect();
    let plan = plan_power(client, &power("web", PowerAction::Stop)).unwrap();
    client.cancel_token().cancel();
    assert_eq!(plan.execute(client).unwrap_err().code, Code::Cancelled);
    assert!(client.view().unwrap().is_owned(WEB));
}

#[test]
fn a_stale_plan_spares_the_guest_that_has_taken_its_slot() {
    let fake = Fake::example();
    let client = &mut fake.connect();
    let stop = power("web", PowerAction::Stop);
    let stale = plan_power(client, &stop).unwrap();
    plan_power(client, &stop).unwrap().execute(client).unwrap();
    plan_delete(client, "web").unwrap().execute(client).unwrap();
    assert_eq!(create(client, "db"), WEB);
    assert_eq!(stale.execute(client).unwrap_err().code, Code::StalePlan);
}

#[test]
fn a_wait_times_out_by_the_given_clock_and_can_be_cancelled() {
    let fake = Fake::example();
    let client = &mut fake.connect();
    let home = drain_others(client);
    let stopwatch = client.stopwatch();
    let done = drain(client, &home, Wait::Seconds(20));
    assert_eq!(
        (done.complete, done.code),
        (Some(false), Some(Code::Timeout))
    );
    assert!((20..23).contains(&stopwatch.elapsed().as_secs()));

    let (sender, events) = mpsc::channel();
    let token = CancelToken::default();
    let canceller = token.clone();
    client.observe(
        Arc::new(move |event| {
            sender.send(event).unwrap();
            canceller.cancel();
        }),
        token,
    );
    let text = drain(client, &home, Wait::Unlimited).waits_for.remove(0);
    assert!(text.starts_with("web stays"), "{text}");
    assert_eq!(
        Vec::from_iter(events.try_iter()),
        [Progress::Waiting { text }]
    );
}

#[test]
fn scaling_migrates_a_guest_whether_it_waits_or_not() {
    for wait in [Wait::Seconds(60), Wait::No] {
        let fake = Fake::example();
        let client = &mut fake.connect();
        let home = drain_others(client);
        for name in ["a", "b"] {
            create(client, name);
            plan_power(client, &power(name, PowerAction::Start))
                .unwrap()
                .execute(client)
                .unwrap();
        }
        for board in ["one", "two", "three"] {
            hearth_client::boards::drain::undrain(client, board).unwrap();
        }
        let request = ScaleRequest {
            guest: "web".into(),
            cpu_cap: Some(90),
            weight: None,
            auto: None,
            wait,
        };
        let plan = plan_scale(client, &request).unwrap();
        assert!(plan.preview().steps[0].starts_with("migrate web to"));
        let answer = plan.execute(client).unwrap();
        assert!(matches!(answer, Scaled::Done(_)), "{answer:?}");
        client.sleep(std::time::Duration::from_secs(5));
        let web = status::query(client).unwrap().guests.remove(0);
        assert_eq!(web.cpu_cap, 90);
        assert_ne!(web.board.unwrap(), home);
    }
}

#[test]
fn each_kind_of_failure_has_its_code() {
    let fake = Fake::example();
    let client = &mut fake.connect();
    assert_eq!(
        plan_delete(client, "nobody").unwrap_err().code,
        Code::NotFound
    );
    let running = plan_delete(client, "web").unwrap().execute(client);
    assert_eq!(running.unwrap_err().code, Code::Conflict);

    (0..3).for_each(|board| fake.cluster.lock().turn_off(board));
    assert_eq!(status::query(client).unwrap_err().code, Code::Unreachable);
    assert_eq!(
        submit(client, Operation::Restart { guest: WEB })
            .unwrap_err()
            .code,
        Code::Timeout
    );

    fs::remove_file(&client.config().key_file).unwrap();
    assert_eq!(client.reconnect().unwrap_err().code, Code::File);
    fs::write(&client.config().path, "\ncluster = ").unwrap();
    let error = round_trip(&client.reconnect().unwrap_err());
    assert_eq!(error["code"], "configuration");
    assert_eq!(error["problems"][0]["line"], 2);
}

#[test]
fn requests_are_checked_without_a_command_line() {
    let fake = Fake::example();
    let client = &mut fake.connect();
    assert!(from_value::<ScaleRequest>(json!({ "guest": "web", "cap": 50 })).is_err());
    for request in [
        json!({ "guest": "web" }),
        json!({ "guest": "web", "weight": 0 }),
        json!({ "guest": "web", "cpu_cap": 101 }),
        json!({ "guest": "web", "auto": { "between": { "least": 60, "most": 50 } } }),
    ] {
        let error = plan_scale(client, &from_value(request).unwrap()).unwrap_err();
        assert_eq!(error.code, Code::InvalidRequest, "{error}");
    }
    for request in [
        json!({ "name": "W_W", "from": "web", "size": { "min": 1, "max": 1 } }),
        json!({ "name": "web", "size": { "min": 3, "max": 2 } }),
        json!({ "name": "web", "size": { "min": 1, "max": 2 }, "busy_percent": 0 }),
        json!({ "name": "web", "size": { "min": 1, "max": 2 }, "addresses": "many" }),
    ] {
        let error = groups::plan_change(client, &from_value(request).unwrap()).unwrap_err();
        assert_eq!(error.code, Code::InvalidRequest, "{error}");
    }
    for (name, address, port) in [
        ("W_W", "10.7.0.50", 80),
        ("www", "224.0.0.1", 80),
        ("www", "10.7.0.50", 0),
    ] {
        let ports = [json!({ "protocol": "tcp", "port": port, "guest_port": port })];
        let request = json!({ "name": name, "address": address, "ports": ports, "to": [] });
        let error = services::plan_create(client, &from_value(request).unwrap()).unwrap_err();
        assert_eq!(error.code, Code::InvalidRequest, "{error}");
    }
}
