//! What people do with kubectl, Helm and OpenTofu while nothing fails.

use std::fs;
use std::path::PathBuf;

use hearth_client::apply::{ApplyRequest, plan_apply};
use hearth_client::create::{CreateGuestRequest, plan_create};
use hearth_client::ids::ManagerId;
use hearth_client::{Plan as _, status};
use kubernetes::{eventually, output, project};
use serde_json::json;

use crate::common::*;

#[test]
fn manifests_make_change_and_delete_guests_and_services() {
    let mut fleet = fleet("manifests", &[("bergen", "west"), ("oslo", "east")]);
    fleet.apply(&database(&fleet, "oslo", "16Mi"));
    fleet.expect("guest db", "Unknown NotSeen");
    let _running = start_all(&mut fleet);
    let db = fleet.expect("guest db", "True Running: at oslo: db is running on ");
    let board = db["status"]["instances"][0]["board"].as_str().unwrap();
    let row = fleet.api.kubectl("get guest db --no-headers");
    assert_eq!(
        Vec::from_iter(row.split_whitespace().take(5)),
        ["db", "1/1", "Running", "oslo", board]
    );
    let (oslo, (_, mac)) = (&fleet.sites["oslo"], machine(&fleet, "oslo", "db"));
    assert_eq!(oslo.volumes(), ["db-data: seed"; 2]);
    oslo.write("db-data", "rows");
    eventually("the site's row", || {
        let row = fleet
            .api
            .kubectl(&format!("get {} --no-headers", site("oslo")));
        let words = Vec::from_iter(row.split_whitespace().take(5));
        (words == ["oslo", "True", "Well", "3/3", "1"])
            .then_some(())
            .ok_or(row.clone())
    });

    let nics = json!({ "nics": [{ "address": "10.7.0.21/24" }] });
    fleet.apply(&fleet.guest("web", &json!({ "everySite": true }), &nics));
    let www = json!({
        "address": "10.7.0.50",
        "siteAddresses": { "oslo": "10.7.0.51" },
        "ports": [{ "port": 80 }],
        "guests": ["web"],
    });
    fleet.apply(&fleet.service("www", &www));
    let www = fleet.expect("guestservice www", "True Serving: it is up at 2 sites");
    assert_eq!(
        www["status"]["instances"][1]["addresses"],
        json!(["10.7.0.51"])
    );
    let web = fleet.expect("guest web", "True Running");
    assert_eq!(
        web["status"]["instances"][0]["addresses"],
        json!(["10.7.0.21"])
    );

    let west = json!({ "siteSelector": { "matchLabels": { "region": "west" } } });
    fleet.apply(&fleet.guest("large", &west, &json!({ "memory": "1Gi" })));
    fleet.expect(
        "guest large",
        "False Unplaceable: at bergen no board has enough free memory",
    );
    let mut wrong = fleet.images.add("other", b"another kernel");
    wrong["sha256"] = "0".repeat(64).into();
    fleet.apply(&fleet.guest("large", &west, &json!({ "kernel": wrong })));
    fleet.expect(
        "guest large",
        "False Failed: at bergen: *has the SHA-256 digest",
    );
    fleet.apply(&fleet.guest("large", &west, &json!({ "state": "Stopped" })));
    fleet.expect("guest large", "True Stopped");

    let mut changed = database(&fleet, "oslo", "32Mi");
    changed["spec"]["template"]["disks"][0]["size"] = "3Mi".into();
    fleet.apply(&changed);
    fleet.expect("guest db", "True Running");
    assert_eq!(machine(&fleet, "oslo", "db"), (32, mac));
    changed["spec"]["template"]["disks"][0]["copies"] = 1.into();
    fleet.apply(&changed);
    fleet.expect("guest db", "False Failed: at oslo: this would destroy data");

    // A new guest goes to the volumes that its predecessor has left, although the other site has more room.
    fleet.api.kubectl("delete guest db");
    assert_eq!(
        (oslo.guest("db"), oslo.volumes()),
        (None, vec!["db-data: rows".into(); 2])
    );
    let mut again = database(&fleet, "oslo", "16Mi");
    again["spec"] = json!({ "siteSelector": {}, "onDelete": "DeleteVolumes", "template": again["spec"]["template"] });
    fleet.apply(&again);
    fleet.expect("guest db", "True Running: at oslo");
    assert_eq!(oslo.volumes(), ["db-data: rows"; 2]);

    let board = oslo.host("db").unwrap();
    oslo.cluster.lock().turn_off(board);
    eventually("an event", || {
        let events = fleet
            .api
            .kubectl("events --namespace=hearth-site-oslo --types=Warning");
        events.contains("Fenced").then_some(()).ok_or(events)
    });
    fleet.expect(&site("oslo"), "False Troubled");
    oslo.cluster.lock().boot(board);
    fleet.expect(&site("oslo"), "True Well");

    fleet.api.kubectl("delete guests,guestservices --all");
    assert_eq!((oslo.count_guests(), oslo.volumes()), ((0, 0), Vec::new()));
    assert_eq!(oslo.cluster.lock().state().services().count(), 0);
    assert_eq!(fleet.api.kubectl("get placements --all-namespaces"), "");
}

#[test]
fn the_guides_commands_upgrade_the_definitions_and_free_a_fleet_without_its_placer() {
    let mut fleet = fleet("removal", &[("oslo", "east")]);
    fleet.apply(&database(&fleet, "oslo", "16Mi"));
    let running = start_all(&mut fleet);
    fleet.expect("guest db", "True Running");
    drop(running);

    let guide = fs::read_to_string(project().join("docs/how-to/kubernetes.md")).unwrap();
    let (_, section) = guide.split_once("## Upgrade, and remove").unwrap();
    for commands in section.split("```").skip(1).step_by(2) {
        let commands = commands.strip_prefix("text\n").unwrap();
        let mut shell = fleet.api.command("bash");
        shell.current_dir(project());
        output(shell.args(["-eo", "pipefail", "-c", commands]), "").unwrap();
    }
    for object in ["guest db", "placement db --namespace=hearth-site-oslo"] {
        fleet.api.kubectl(&format!("delete {object} --wait=false"));
    }
    let left = fleet.api.kubectl("get guests,placements --all-namespaces");
    assert_eq!(left, "");
    assert_eq!(fleet.sites["oslo"].count_guests(), (1, 1));
}

#[test]
fn the_api_server_refuses_what_cannot_work() {
    let fleet = fleet("rules", &[("oslo", "east")]);
    let (oslo, image) = (json!({ "site": "oslo" }), fleet.images.add("disk", b"disk"));
    let volume = json!({ "name": "data", "size": "1Gi" });
    let selector = json!({ "matchExpressions": [{ "key": "region", "operator": "In" }] });
    for (spec, template, complaint) in [
        (json!({}), json!({}), "name a site"),
        (
            json!({ "site": "oslo", "siteSelector": {} }),
            json!({}),
            "names no site",
        ),
        (
            json!({ "site": "oslo", "replicas": 2 }),
            json!({}),
            "at most one instance",
        ),
        (
            json!({ "everySite": true, "replicas": 2 }),
            json!({}),
            "not both",
        ),
        (
            json!({ "siteSelector": selector }),
            json!({}),
            "need values",
        ),
        (
            json!({ "site": "oslo", "allowDuplicates": true }),
            json!({ "disks": [volume] }),
            "would diverge",
        ),
        (
            json!({ "site": "oslo", "onDelete": "Delete" }),
            json!({}),
            "DeleteVolumes",
        ),
        (oslo.clone(), json!({ "memory": "17Mi" }), "even number"),
        (oslo.clone(), json!({ "memory": "1G" }), "Mi|Gi|Ti"),
        (
            oslo.clone(),
            json!({ "vcpus": 9 }),
            "less than or equal to 8",
        ),
        (oslo.clone(), json!({ "memroy": "1Gi" }), "unknown field"),
        (
            oslo.clone(),
            json!({ "kernel": { "url": "/etc/passwd", "sha256": image["sha256"] } }),
            "https?",
        ),
        (
            oslo.clone(),
            json!({ "kernel": { "url": image["url"] } }),
            "sha256",
        ),
        (
            oslo.clone(),
            json!({ "kernel": null }),
            "a disk to boot from",
        ),
        (oslo.clone(), json!({ "cloud": {} }), "without a kernel"),
        (
            oslo.clone(),
            json!({ "disks": [volume, volume] }),
            "a name of its own",
        ),
        (
            oslo.clone(),
            json!({ "disks": [volume, { "name": "b", "size": "1Gi", "copies": 2 }] }),
            "same number",
        ),
        (
            oslo.clone(),
            json!({ "disks": [{ "name": "a", "size": "1Gi", "ephemeral": true }] }),
            "needs an image",
        ),
        (
            oslo.clone(),
            json!({ "disks": [{ "name": "a" }] }),
            "give an image",
        ),
        (
            oslo.clone(),
            json!({ "nics": [{ "gateway": "10.7.0.1" }] }),
            "need an address",
        ),
        (
            oslo.clone(),
            json!({ "nics": [{ "address": "10.7.0.2/24", "gateway": "10.07.0.1" }] }),
            "gateway",
        ),
    ] {
        let refusal = fleet
            .try_apply(&fleet.guest("web", &spec, &template))
            .unwrap_err();
        assert!(refusal.contains(complaint), "{spec} {template}: {refusal}");
    }
    let refusal = fleet
        .try_apply(&fleet.guest("a.b", &oslo, &json!({})))
        .unwrap_err();
    assert!(refusal.contains("no dot"), "{refusal}");
    assert!(
        fleet
            .api
            .kubectl("explain guest.spec.onDelete")
            .contains("its volumes stay")
    );

    let mut values = fleet.values.clone();
    values["sites"]["oslo"]["cordoned"] = true.into();
    fleet.api.install(&values);
    let mut values = fleet.values.clone();
    values["placer"] =
        json!({ "image": "hearth-operator", "args": ["--replace-after-seconds", "600"] });
    fleet.api.install(&values);
    assert_eq!(fleet.get(&site("oslo")).unwrap()["spec"]["cordoned"], false);
    let placer = fleet.get("deployment hearth-placer").unwrap();
    assert_eq!(
        placer["spec"]["template"]["spec"]["containers"][0]["args"],
        json!([
            "placer",
            "--fleet",
            "hearth",
            "--replace-after-seconds",
            "600"
        ])
    );
}

#[test]
fn a_guest_that_was_made_by_hand_is_left_alone_until_it_is_adopted() {
    let mut fleet = fleet("adoption", &[("oslo", "east")]);
    let oslo = fleet.sites["oslo"].clone();
    fs::write(oslo.folder.join("kernel"), [0x14; 4_096]).unwrap();
    let table = "[[guest]]\nname = 'db'\nmemory = 16\nkernel = 'kernel'\nnic = [{ mac = '02:00:00:00:00:07' }]\n\
                 failover_delay = '7s'\ndisk = [{ name = 'data', volume = 'mine', size = 2 }]\n";
    let request = CreateGuestRequest {
        table: table.into(),
        origin: oslo.folder.join("db.toml"),
        stopped: false,
        wait: None,
    };
    let mut client = oslo.client();
    plan_create(&mut client, &request)
        .unwrap()
        .execute(&mut client)
        .unwrap();
    oslo.write("mine", "rows");
    let _running = start_all(&mut fleet);
    let disks = json!({ "nics": [{}], "disks": [{ "name": "data", "volume": "mine" }] });
    let mut guest = fleet.guest(
        "db",
        &json!({ "site": "oslo", "onDelete": "DeleteVolumes" }),
        &disks,
    );
    fleet.apply(&guest);
    fleet.expect(
        "guest db",
        "False Unplaceable: at oslo another guest has its name",
    );
    fleet.api.kubectl("delete guest db");
    let mut row = || status::guests(&mut client).unwrap().guests.remove(0);
    let before = row();
    assert_eq!(
        (before.manager, oslo.volumes()),
        (ManagerId::File, vec!["mine: rows".into(); 2])
    );

    (guest["spec"]["adopt"], guest["spec"]["onDelete"]) = (true.into(), "KeepGuest".into());
    let mut careless = guest.clone();
    careless["spec"]["template"]["disks"] = json!([{ "name": "data", "size": "2Mi" }]);
    fleet.apply(&careless);
    fleet.expect(
        "guest db",
        "False Failed: at oslo: db would give up its volume mine",
    );
    fleet.apply(&guest);
    fleet.expect("guest db", "True Running");
    assert_eq!(
        (row().manager, row().epoch),
        (ManagerId::Kubernetes, before.epoch)
    );
    let view = oslo.client().view().unwrap();
    let policy = view.state.guest_policy(view.guest_named("db").unwrap());
    assert_eq!(policy.failover_delay_ms, 7_000);
    let plan = plan_apply(&mut oslo.client(), &ApplyRequest::default()).unwrap();
    assert_eq!(plan.report.changes, []);
    assert_eq!(
        plan.report.unmanaged[0].to_string(),
        "guest db (managed by Kubernetes)"
    );

    fleet.api.kubectl("delete guest db");
    assert_eq!(
        (row().manager, row().epoch),
        (ManagerId::Command, before.epoch)
    );
}

#[test]
fn a_change_stops_at_the_first_site_where_the_guest_does_not_come_up() {
    let mut fleet = fleet("rollout", &[("a", "east"), ("b", "east"), ("c", "west")]);
    let _running = start_all(&mut fleet);
    let spec = json!({ "everySite": true, "rollout": { "sitesAtOnce": 1, "settleSeconds": 1 } });
    let apply =
        |memory: &str| fleet.apply(&fleet.guest("till", &spec, &json!({ "memory": memory })));
    let memories = || ["a", "b", "c"].map(|it| machine(&fleet, it, "till").0);
    apply("16Mi");
    fleet.expect("guest till", "True Running: it is up at 3 sites");

    fleet.sites["b"].cluster.lock().script.start_error = Some("no such device");
    apply("32Mi");
    fleet.expect(
        "guest till",
        "False RolloutStopped: 2 of 3 sites have the change, and it is not up at b",
    );
    assert_eq!(memories(), [32, 32, 16]);

    fleet.sites["b"].cluster.lock().script.start_error = None;
    apply("24Mi");
    fleet.expect("guest till", "True Running: it is up at 3 sites");
    assert_eq!(memories(), [24; 3]);
}

#[test]
fn opentofu_creates_a_guest_and_finds_nothing_to_change() {
    let Some(plugins) = std::env::var_os("HEARTH_TOFU_PLUGINS").map(PathBuf::from) else {
        return eprintln!(
            "TEST SKIPPED: OpenTofu and its provider for Kubernetes come only with micromamba"
        );
    };
    let mut fleet = fleet("tofu", &[("oslo", "east")]);
    let _running = start_all(&mut fleet);
    let module = json!({
        "terraform": { "required_providers": { "kubernetes": { "source": "registry.terraform.io/hashicorp/kubernetes" } } },
        "provider": { "kubernetes": { "config_path": fleet.api.kubeconfig() } },
        "resource": { "kubernetes_manifest": { "db": {
            "manifest": database(&fleet, "oslo", "16Mi"),
            "wait": { "condition": { "type": "Ready", "status": "True" } },
        }}},
    });
    fs::write(fleet.folder.join("main.tf.json"), module.to_string()).unwrap();
    let tofu = |arguments: &[&str]| {
        let mut tofu = fleet.api.command("tofu");
        output(
            tofu.current_dir(&fleet.folder)
                .args(arguments)
                .arg("-no-color"),
            "",
        )
        .unwrap()
    };
    tofu(&["init", &format!("-plugin-dir={}", plugins.display())]);
    tofu(&["apply", "-auto-approve"]);
    assert!(fleet.sites["oslo"].host("db").is_some());
    tofu(&["plan", "-detailed-exitcode"]);
    tofu(&["destroy", "-auto-approve"]);
    assert_eq!(fleet.sites["oslo"].guest("db"), None);
}
