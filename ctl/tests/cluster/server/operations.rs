//! Each route reaches the operation that it is named after. The client library's own tests have the details.

use std::fs;

use cluster_proto::ids::GuestId;
use serde_json::json;

use super::rig::{CLUSTER, Site};
use crate::named;

#[test]
fn guests_and_boards_are_operated() {
    let site = Site::start();
    let admin = site.admin();
    let home = admin.get("/guests/web")["board"]
        .as_str()
        .unwrap()
        .to_string();
    assert!(
        admin.get("/guests/web/why")["summary"]
            .to_string()
            .contains(&home)
    );
    assert_eq!(admin.get("/guests/web/output")["said"], "Welcome\nlogin: ");
    let moved = admin.does("POST /guests/web/migration", json!({}));
    assert_eq!(
        (&moved["from"], &moved["outcome"]),
        (&json!(home), &json!("moved"))
    );
    admin
        .change("DELETE /guests/web/migration", json!({}))
        .expect(409);
    admin.does("PUT /guests/web/protection", json!({ "kind": "memory" }));
    assert_eq!(
        admin.get("/guests/web/protection")["protection"]["ready"],
        true
    );
    admin.does("PUT /guests/web/protection", json!({ "kind": "none" }));
    admin.does("POST /guests/web/scale", json!({ "cpu_cap": 50 }));
    site.boards.sleeps(GuestId(2));
    admin.awaits("/guests/web", |it| {
        it["suspended"] == true && it["cpu_cap"] == 50
    });
    assert!(
        admin.does("POST /guests/web/wake", json!({}))["done"]
            .to_string()
            .contains("wakes")
    );
    admin.does("POST /guests/web/reboot", json!({}));
    admin.does("POST /guests/web/shutdown", json!({}));
    assert_eq!(site.boards.lock().script.presses, 2);
    assert_eq!(
        admin.does("POST /guests/web/start", json!({}))["done"],
        "web runs"
    );
    admin
        .send("GET /guests/typo/why", &[], b"")
        .refused(404, "there is no guest typo");

    admin.does("POST /boards/alpha/drain", json!({ "wait": "no" }));
    admin.does("POST /cluster/disarm", json!({ "board": "beta" }));
    admin.awaits("/status", |it| {
        it["boards"][0]["drained"] == true && it["boards"][1]["disarmed"] == true
    });
    admin.does("POST /boards/alpha/undrain", json!({}));
    admin.does("POST /cluster/arm", json!({ "board": "beta" }));
    admin.does("PUT /cluster/balance", json!({ "on": false }));
    assert_eq!(admin.get("/cluster/balance")["on"], false);
    admin.does("POST /cluster/balance", json!({}));
    site.well();
    assert_eq!(admin.get("/boards/alpha/log")["answers"], true);
    assert_eq!(admin.get("/boards/alpha/log/previous")["reason"], "unknown");
    assert_eq!(admin.get("/top")["guests"].as_array().unwrap().len(), 3);
    assert_eq!(
        admin.get("/inventory")["_meta"]["hostvars"]["db"]["ansible_host"],
        "10.7.0.21"
    );
    let metrics = String::from_utf8(admin.send("GET /metrics", &[], b"").body).unwrap();
    assert!(
        metrics.contains("hearth_cluster_well{cluster=\"home\"} 1"),
        "{metrics}"
    );
    admin
        .change("POST /lab/alpha/kill", json!({}))
        .refused(409, "not in a lab");
}

#[test]
fn volumes_snapshots_and_templates_are_operated() {
    let site = Site::start();
    let admin = site.admin();
    for snapshot in ["monday", "tuesday"] {
        admin.does("POST /guests/db/snapshots", json!({ "snapshot": snapshot }));
    }
    let rolled_back = admin.confirms("POST /guests/db/snapshots/monday/rollback", json!({}));
    assert_eq!(rolled_back["kept"], "before-rollback-1");
    admin.confirms("DELETE /guests/db/snapshots/tuesday", json!({}));
    assert_eq!(
        admin.get("/guests/db/snapshots")["snapshots"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    site.well();
    admin.does("POST /volumes/data/grow", json!({ "bytes": 2 << 20 }));
    let copies = admin.get("/guests/db/volumes")["boards"].clone();
    assert_eq!(
        (&copies[1]["board"], &copies[1]["volumes"][0]["bytes"]),
        (&json!("beta"), &json!(2 << 20))
    );
    admin.does("POST /guests/db/clone", json!({ "name": "twin" }));
    admin.does(
        "POST /volumes/store/snapshot",
        json!({ "snapshot": "store-copy" }),
    );
    admin.does(
        "POST /volumes",
        json!({ "name": "spare", "bytes": 1 << 20, "boards": ["gamma"] }),
    );
    let gamma = admin.get("/volumes")["boards"][2].clone();
    assert!(
        named(&gamma, "volumes", "spare").is_object()
            && named(&gamma, "volumes", "store-copy").is_object()
    );
    admin.confirms("POST /guests/db/stop", json!({}));
    admin.confirms("POST /guests/db/volumes/force", json!({ "board": "beta" }));
}

#[test]
fn services_groups_and_the_configuration_are_operated() {
    let site = Site::start();
    let admin = site.admin();
    let ports = json!([{ "protocol": "tcp", "port": 80, "guest_port": 80 }]);
    admin.does(
        "POST /services",
        json!({ "name": "www", "address": "10.7.0.50", "ports": ports, "to": ["web"] }),
    );
    admin.awaits("/services", |it| it["services"][0]["state"] == "serving");
    admin.confirms("DELETE /services/www", json!({}));
    let group = json!({ "from": "web", "size": { "min": 2, "max": 2 }, "addresses": "10.7.0.31-10.7.0.39/24" });
    admin.does("PUT /groups/app", group);
    admin.awaits("/groups", |it| it["groups"][0]["ready"] == 2);
    let smaller = admin.plans("PUT /groups/app", json!({ "size": { "min": 1, "max": 1 } }));
    assert_eq!(
        smaller["plan"]["destroys"],
        json!(["1 of its 2 running members lose their memory"])
    );
    assert_eq!(admin.get("/why/app")["group"]["size"], 2);
    admin.confirms("DELETE /groups/app", json!({}));

    let kernel = admin.upload(&[1; 5_000]);
    admin.does(
        "POST /kernel-guests",
        json!({ "name": "extra", "kernel": kernel, "memory_mib": 16, "nics": [{}], "policy": { "check": "tcp:22" } }),
    );
    assert_eq!(admin.get("/guests/extra/why")["policy"]["check"], "tcp:22");
    let removed = admin.does(
        "POST /guests/extra/policy",
        json!({ "policy": { "check": "none" } }),
    );
    assert_eq!(removed["done"], "guest extra: check tcp:22 -> none");
    assert_eq!(
        admin.does("POST /cluster/apply", json!({}))["unmanaged"][0]["manager"],
        "api"
    );
    let configuration = site.boards.path("cluster.toml");
    fs::write(&configuration, CLUSTER.replace("memory = 64", "memory = ")).unwrap();
    let mistake = admin.change("POST /cluster/apply", json!({})).expect(422);
    assert_eq!(mistake["problems"][0]["line"], 21);
    assert_eq!(
        admin.get("/guests/web/why")["guest"],
        "web",
        "reading goes on with the last good configuration"
    );
    fs::write(
        &configuration,
        CLUSTER.replace("memory = 64", "memory = 48"),
    )
    .unwrap();
    admin.confirms("POST /cluster/apply", json!({ "restart": true }));
    admin.awaits("/guests/web", |it| it["memory_mib"] == 48);

    admin.plans("POST /cluster/reform", json!({ "board": "alpha" }));
    assert_eq!(
        admin.does("POST /cluster/convert", json!({}))["complete"],
        true
    );
    admin
        .change("POST /boards/beta/replace", json!({}))
        .expect(409);
}

#[test]
fn the_server_stays_in_touch_while_the_key_changes() {
    let site = Site::start();
    let admin = site.admin();
    admin.confirms("POST /cluster/key/renew", json!({}));
    admin.awaits("/status", |it| {
        it["notes"]
            .to_string()
            .contains("no answer under the new key")
    });
    admin
        .change("POST /cluster/key/done", json!({}))
        .refused(503, "no answer under the new key");
    admin.confirms("POST /guests/web/stop", json!({}));
}

#[test]
fn an_old_plan_does_not_remove_the_key_of_a_later_rotation() {
    let site = Site::start();
    let admin = site.admin();
    admin.confirms("POST /cluster/key/renew", json!({}));
    let stale = &admin.plans("POST /cluster/key/done", json!({ "force": true }))["id"];
    admin.confirms("POST /cluster/key/done", json!({ "force": true }));
    site.boards.says(0, &["key", "renew"]);
    admin
        .change(&format!("POST /tasks/{stale}/confirm"), json!({}))
        .refused(409, "renewed again");
    assert!(site.boards.path("cluster.key.former").exists());
}
