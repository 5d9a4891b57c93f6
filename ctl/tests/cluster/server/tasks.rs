//! Plans, confirmations, cancellation and idempotency, also across a restart of the server.

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_kit::PowerButton;

use super::rig::{Site, User};
use crate::boards::Migrations;

fn start_waiting(site: &Site) -> Value {
    site.boards.lock().script.power_button = PowerButton::Ignored;
    let task = site
        .admin()
        .send("POST /guests/web/shutdown?timeout=0", &[], b"")
        .expect(202);
    site.admin()
        .awaits(&format!("/tasks/{}", task["id"]), |it| {
            it["activity"]["text"].is_string()
        })
}

#[test]
fn nothing_is_destroyed_before_its_plan_is_confirmed() {
    let site = Site::start();
    let (admin, has_orphan) = (site.admin(), || {
        site.boards
            .disk("beta", |it| it.volumes.contains_key("orphan"))
    });
    let task = admin.plans("DELETE /volumes/orphan", json!({}));
    assert_eq!(
        task["plan"]["destroys"],
        json!(["whatever is on volume orphan of beta is lost (1 MiB)"])
    );
    let cancelled = admin.change("POST /tasks/1/cancel", json!({})).expect(200);
    assert_eq!(cancelled["state"], "cancelled");
    admin
        .change("POST /tasks/1/confirm", json!({}))
        .refused(409, "has ended");
    assert!(has_orphan());

    // The name passes to a larger volume while the plan waits.
    admin.plans("DELETE /volumes/orphan", json!({}));
    site.boards.disk("beta", |it| {
        it.volumes
            .get_mut("orphan")
            .unwrap()
            .bytes
            .resize(2 << 20, 7)
    });
    assert_eq!(
        admin.change("POST /tasks/2/confirm", json!({})).expect(409)["code"],
        "stale_plan"
    );
    assert!(has_orphan());

    admin.confirms("DELETE /volumes/orphan", json!({}));
    assert!(!has_orphan());
    admin.does("POST /tasks/3/confirm", json!({}));

    let reviewed = admin.plans("POST /cluster/disarm?review=true", json!({}));
    assert_eq!(
        reviewed["plan"],
        json!({ "steps": ["turn failover off for the whole cluster"], "destroys": [] })
    );
    assert!(!site.boards.cluster_state().disarmed);
}

#[test]
fn a_plan_for_a_guest_is_not_applied_to_its_successor() {
    let site = Site::start();
    let admin = site.admin();
    admin
        .change("DELETE /guests/web", json!({}))
        .refused(409, "shut it down before");
    admin.confirms("POST /guests/web/stop", json!({}));
    let stale = &admin.plans("DELETE /guests/web", json!({}))["id"];
    admin.confirms("DELETE /guests/web", json!({}));
    let kernel = admin.upload(&[1; 5_000]);
    admin.does(
        "POST /kernel-guests",
        json!({ "name": "web", "kernel": kernel, "memory_mib": 16, "stopped": true }),
    );
    let refusal = admin.change(&format!("POST /tasks/{stale}/confirm"), json!({}));
    assert_eq!(refusal.expect(409)["code"], "stale_plan");
    admin.awaits("/guests/web", |it| it["memory_mib"] == 16);

    let harmless = admin.plans("POST /guests/web/stop?review=true", json!({}));
    assert_eq!(harmless["plan"]["destroys"], json!([]));
    admin.does("POST /guests/web/start", json!({}));
    admin
        .change(
            &format!("POST /tasks/{}/confirm", harmless["id"]),
            json!({}),
        )
        .refused(409, "started or replaced");
}

#[test]
fn the_status_shows_the_effect_of_a_task_that_has_ended() {
    let site = Site::start();
    let admin = site.admin();
    for _ in 0..3 {
        admin.confirms("POST /guests/web/stop", json!({}));
        assert_eq!(admin.get("/guests/web")["phase_id"], "unowned");
        admin.does("POST /guests/web/start", json!({}));
        assert_eq!(admin.get("/guests/web")["phase_id"], "running");
    }
}

#[test]
fn a_repeated_request_is_carried_out_once() {
    let mut site = Site::start();
    let send = |user: &User<'_>, snapshot: &str| {
        let body = json!({ "snapshot": snapshot }).to_string();
        user.send(
            "POST /guests/db/snapshots?timeout=60",
            &["Idempotency-Key: nightly-1"],
            body.as_bytes(),
        )
    };
    let admin = site.admin();
    let tasks = std::thread::scope(|scope| {
        [(); 4]
            .map(|()| scope.spawn(|| send(&admin, "monday").expect(200)))
            .map(|it| it.join().unwrap())
    });
    assert!(
        tasks
            .iter()
            .all(|it| it["state"] == "succeeded" && it["id"] == 1),
        "{tasks:#?}"
    );
    send(&admin, "tuesday").refused(422, "used for a different request");
    // Another token's key is another key, so its request runs, and finds the name taken.
    let other = send(&site.user("otto", &["--role=operator"]), "monday").expect(409);
    assert_eq!(
        (&other["code"], &other["task"]),
        (&json!("already_exists"), &json!(2))
    );

    site.stop(Signal::SIGKILL);
    site.resume();
    assert_eq!(send(&site.admin(), "monday").expect(200), tasks[0]);
    assert_eq!(
        site.admin().get("/guests/db/snapshots")["snapshots"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn a_task_is_cancelled_by_request_or_by_the_servers_end() {
    let mut site = Site::start();
    start_waiting(&site);
    let task = site
        .admin()
        .change("POST /tasks/1/cancel", json!({}))
        .expect(200);
    assert_eq!(
        (&task["state"], &task["result"]["complete"]),
        (&json!("cancelled"), &json!(false))
    );

    start_waiting(&site);
    site.admin().plans("DELETE /volumes/orphan", json!({}));
    assert!(site.stop(Signal::SIGTERM));
    site.resume();
    start_waiting(&site);
    site.stop(Signal::SIGKILL);
    site.resume();
    let tasks = site.admin().get("/tasks")["tasks"].clone();
    let states: Vec<_> = tasks
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["state"].clone())
        .collect();
    assert_eq!(
        states,
        ["interrupted", "cancelled", "cancelled", "cancelled"]
    );

    let timed_out = site.admin().change(
        "POST /guests/web/shutdown",
        json!({ "wait": { "seconds": 1 } }),
    );
    assert_eq!(timed_out.expect(200)["state"], "incomplete");
}

#[test]
fn cancelling_a_migrations_task_keeps_the_guest_where_it_is() {
    let site = Site::start();
    site.boards.moves(Migrations::Endless);
    let admin = site.admin();
    admin
        .send("POST /guests/web/migration?timeout=0", &[], b"")
        .expect(202);
    let home = admin.awaits("/guests/web", |it| it["moves_to"].is_string())["board"].clone();
    admin.change("POST /tasks/1/cancel", json!({}));
    assert_eq!(admin.get("/tasks/1")["state"], "cancelled");
    let guest = admin.awaits("/guests/web", |it| it["moves_to"].is_null());
    assert_eq!(guest["board"], home);
}

#[test]
fn a_drain_that_is_taken_back_does_not_report_an_empty_board() {
    let site = Site::start();
    let admin = site.admin();
    admin
        .send("POST /boards/gamma/drain?timeout=0", &[], b"")
        .expect(202);
    admin.awaits("/tasks/1", |it| {
        it["activity"].to_string().contains("files stays")
    });
    admin.awaits("/status", |it| {
        it["boards"][2]["guests"] == json!(["files"])
    });
    admin.does("POST /boards/gamma/undrain", json!({}));
    let task = admin.awaits("/tasks/1", |it| it["state"] != "running");
    assert_eq!(task["state"], "incomplete");
    assert_eq!(
        task["result"]["done"],
        "gamma was undrained before it was empty: guests may run on it"
    );
}

#[test]
fn each_change_is_logged_with_who_made_it() {
    let site = Site::start();
    let (admin, otto) = (site.admin(), site.user("otto", &["--role=operator"]));
    otto.plans("POST /guests/web/stop", json!({}));
    admin.does("POST /tasks/1/confirm", json!({}));
    otto.change(
        "POST /guests/db/snapshots",
        json!({ "snapshot": "x\nroot \u{1b}[2J" }),
    )
    .expect(400);
    let events = admin.awaits("/events?search=TASK", |it| it["events"][3].is_object());
    let events = events["events"].as_array().unwrap();
    assert_eq!(
        (&events[0]["by"], &events[0]["guest"]),
        (&json!("otto"), &json!("web"))
    );
    assert_eq!(events[1]["text"], "root confirmed task 1: Stop web");
    assert_eq!(
        site.log(),
        "otto started task 1: Stop web\n\
         root confirmed task 1: Stop web\n\
         otto started task 2: Take snapshot x root  [2J of db\n\
         task 2 of otto has failed: Take snapshot x root  [2J of db\n"
    );
}
