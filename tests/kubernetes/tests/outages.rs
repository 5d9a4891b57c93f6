//! Operators, sites and the API server go away, and the API server comes back without its latest changes.

use std::fs;

use hearth_client::guests::lifecycle::{PowerAction, PowerRequest, plan_power};
use hearth_client::{Code, Plan as _, Wait};
use serde_json::json;

use crate::common::*;

#[test]
fn a_site_goes_on_alone_and_only_a_guest_that_may_be_doubled_leaves_it() {
    let mut fleet = fleet("unreachable", &[("bergen", "west"), ("oslo", "east")]);
    let _watchdog = Watchdog::start(&fleet, "single");
    let mut running = start_all(&mut fleet);
    let apply = |fleet: &kubernetes::Fleet, selector: serde_json::Value| {
        for (name, allowed) in [("single", false), ("double", true)] {
            let spec = json!({ "siteSelector": selector, "allowDuplicates": allowed });
            fleet.apply(&fleet.guest(name, &spec, &json!({})));
        }
    };
    apply(&fleet, json!({ "matchLabels": { "region": "east" } }));
    fleet.expect("guest single", "True Running: at oslo");
    fleet.expect("guest double", "True Running: at oslo");
    apply(&fleet, json!({}));

    let lease = "lease hearth-operator --namespace=hearth-site-oslo";
    let holder =
        |fleet: &kubernetes::Fleet| fleet.get(lease).unwrap()["spec"]["holderIdentity"].clone();
    let (first, mut standby) = (holder(&fleet), fleet.start_operator("oslo"));
    let log = fleet.folder.join("oslo.log");
    wait_for("the standby", || {
        fs::read_to_string(&log).unwrap().contains("standing by")
    });
    drop(running.remove(1));
    wait_for("the standby to lead", || holder(&fleet) != first);
    fleet.apply(&database(&fleet, "oslo", "16Mi"));
    fleet.expect("guest db", "True Running: at oslo");

    standby.signal("TERM");
    wait_for("the standby to end", || standby.exit_code().is_some());
    assert_eq!(
        (standby.exit_code(), holder(&fleet)),
        (Some(0), json!(null))
    );
    fleet.expect(&site("oslo"), "Unknown NoOperator");
    fleet.expect("guest double", "True Running: at bergen");
    fleet.expect(
        "guest single",
        "Unknown Unknown: at oslo: the site is out of reach",
    );
    fleet.apply(&database(&fleet, "bergen", "16Mi"));
    fleet.expect("guest db", "Unknown WaitingForSites: it cannot leave oslo");
    fleet.apply(&database(&fleet, "oslo", "16Mi"));

    fleet.api.stop();
    let oslo = fleet.sites["oslo"].clone();
    let board = oslo.host("db").unwrap();
    oslo.cluster.lock().turn_off(board);
    wait_for("a failover", || {
        oslo.host("db").is_some() && oslo.count_guests() == (3, 3)
    });

    running.push(fleet.start_operator("oslo"));
    fleet.api.start();
    fleet.expect("guest single", "True Running: at oslo");
    wait_for("the duplicate to go", || oslo.guest("double").is_none());
    assert_eq!(fleet.sites["bergen"].count_guests(), (1, 1));
}

#[test]
fn an_older_or_empty_store_undoes_nothing() {
    let mut fleet = fleet("restored", &[("bergen", "west"), ("oslo", "east")]);
    let _watchdogs = ["db", "late"].map(|it| Watchdog::start(&fleet, it));
    let running = start_all(&mut fleet);
    let [bergen, oslo] = ["bergen", "oslo"].map(|it| fleet.sites[it].clone());
    let mut doomed = fleet.guest(
        "doomed",
        &json!({ "site": "oslo", "onDelete": "DeleteVolumes" }),
        &json!({}),
    );
    doomed["spec"]["template"]["disks"] = json!([{ "name": "data", "size": "1Mi" }]);
    fleet.apply(&doomed);
    fleet.apply(&database(&fleet, "oslo", "16Mi"));
    fleet.expect("guest db", "True Running: at oslo");
    fleet.expect("guest doomed", "True Running: at oslo");

    // The copy of the store has a deletion that the site has not seen yet.
    fleet.bridge("oslo").allow(0);
    fleet.api.kubectl("delete guest doomed --wait=false");
    fleet.expect("guest doomed", "*Deleting");
    fleet.api.back_up("monday");
    fleet.bridge("oslo").allow(usize::MAX);
    wait_for("the deletion", || fleet.get("guest doomed").is_err());
    fleet.apply(&doomed);
    fleet.expect("guest doomed", "True Running");
    oslo.write("doomed-data", "new");
    let late = fleet.guest("late", &json!({ "site": "oslo" }), &json!({}));
    fleet.apply(&late);
    let mut current = database(&fleet, "bergen", "32Mi");
    current["spec"]["rollout"]["settleSeconds"] = 86_400.into();
    fleet.apply(&current);
    fleet.expect(
        "guest db",
        "False Moving: *the old copy stays*at bergen: db is running",
    );
    let start = PowerRequest {
        guest: "db".into(),
        action: PowerAction::Start,
        force: false,
        wait: Wait::No,
    };
    let mut client = oslo.client();
    let refusal = plan_power(&mut client, &start)
        .unwrap()
        .execute(&mut client)
        .unwrap_err();
    assert_eq!(refusal.code, Code::Conflict, "{refusal}");
    let current = database(&fleet, "bergen", "32Mi");
    fleet.apply(&current);
    fleet.expect("guest db", "True Running: at bergen");
    wait_for("the old copy to go", || {
        oslo.volumes() == ["doomed-data: new"; 2]
    });
    fleet.expect("guest late", "True Running");
    bergen.write("db-data", "rows");
    let state = || {
        let epochs = |site: &kubernetes::FakeSite| {
            Vec::from_iter(site.cluster.lock().state().guests().map(|it| it.1))
        };
        [&bergen, &oslo].map(|it| (epochs(it), it.count_guests(), it.volumes()))
    };
    let before = state();

    fleet.api.restore(Some("monday"));
    fleet.expect(
        "guest db",
        "False Superseded: *the manifest does not have it at bergen",
    );
    wait_for("the old deletion to end", || {
        fleet.get("guest doomed").is_err()
    });
    let remembered = fleet.get(&site("oslo")).unwrap()["status"]["remembered"].clone();
    assert_eq!(
        (
            &remembered["doomed"]["present"],
            &remembered["late"]["present"]
        ),
        (&json!(true), &json!(true))
    );
    fleet.apply(&current);
    fleet.expect("guest db", "True Running: at bergen");
    assert_eq!(state(), before);

    drop(running);
    fleet.api.restore(None);
    fleet.install();
    let mut running = vec![fleet.start_operator("bergen"), fleet.start_placer(&[])];
    // Bergen has room for it, and only Oslo knows that it runs there.
    fleet.apply(&fleet.guest("late", &json!({ "siteSelector": {} }), &json!({})));
    fleet.apply(&database(&fleet, "bergen", "16Mi"));
    fleet.expect(
        "guest db",
        "False Superseded: *it has another template at bergen",
    );
    fleet.expect("guest late", "False WaitingForSites: no report from oslo");
    running.push(fleet.start_operator("oslo"));
    fleet.expect("guest late", "True Running: at oslo");
    assert_eq!(state(), before);

    fleet
        .api
        .kubectl("annotate guest db hearth.internal/resume=true");
    fleet.expect("guest db", "True Running: at bergen");
    assert_eq!(
        (machine(&fleet, "bergen", "db").0, bergen.volumes()),
        (16, vec!["db-data: rows".into(); 2])
    );
}

#[test]
fn a_move_that_the_new_site_cannot_take_stops_nothing_and_can_be_called_off() {
    let mut fleet = fleet("refused-move", &[("bergen", "west"), ("oslo", "east")]);
    let _watchdog = Watchdog::start(&fleet, "db");
    let configuration = fleet.sites["bergen"].folder.join("cluster.toml");
    let whole = fs::read_to_string(&configuration).unwrap();
    fs::write(&configuration, whole.split("[backup]").next().unwrap()).unwrap();
    let _running = start_all(&mut fleet);
    let [bergen, oslo] = ["bergen", "oslo"].map(|it| fleet.sites[it].clone());
    fleet.apply(&database(&fleet, "oslo", "16Mi"));
    fleet.expect("guest db", "True Running: at oslo");
    oslo.write("db-data", "rows");
    fleet.apply(&database(&fleet, "bergen", "16Mi"));
    fleet.expect(
        "guest db",
        "False Moving: *at bergen: *Both sites need the same [backup] repository",
    );
    assert_eq!(oslo.cluster.lock().script.presses, 0);

    // Now the restore fails, after the guest was shut down.
    for board in &mut bergen.cluster.lock().boards {
        board.disk.as_mut().unwrap().pool.fails = Some(|_| true);
    }
    bergen.cluster.lock().script.image_capacity = Some(0);
    let mut mistaken = database(&fleet, "bergen", "16Mi");
    mistaken["spec"]["template"]["kernel"]["sha256"] = "0".repeat(64).into();
    fleet.apply(&mistaken);
    fs::write(&configuration, whole).unwrap();
    fleet.expect(
        "guest db",
        "False Moving: *at bergen: *has the SHA-256 digest",
    );
    assert_eq!(oslo.cluster.lock().script.presses, 0);
    fleet.apply(&database(&fleet, "bergen", "16Mi"));
    fleet.expect(
        "guest db",
        "False Moving: *it is restored at the new site; at bergen",
    );
    assert_eq!(oslo.host("db"), None);
    fleet.apply(&database(&fleet, "oslo", "16Mi"));
    let guest = fleet.expect("guest db", "True Running: at oslo");
    assert!(guest["status"]["instances"][0]["lastBackup"].is_string());
    assert_eq!(
        (oslo.volumes(), bergen.guest("db")),
        (vec!["db-data: rows".into(); 2], None)
    );
}
